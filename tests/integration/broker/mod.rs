//! End-to-end tests of a broker in the test process: raw frames and typed requests over TCP, one module per
//! API.

pub mod fixture;
pub mod member;
pub mod sample;
mod shared;
mod strays;
mod waiting_fetch;
pub mod wire;

mod api_versions;
mod bad_names;
mod cold_reads;
mod concurrent_changes;
mod configs;
mod configs_take_effect;
mod delete_records;
mod describe;
mod disks;
mod features;
mod fetch;
mod fetch_sessions;
mod find_coordinator;
mod follower_fetching;
mod groups;
mod list_offsets;
mod log_dirs;
mod loggers;
mod metadata;
mod oauth;
mod outage;
mod problems;
mod produce;
mod producers;
mod quotas;
mod reauthentication;
mod registry;
mod replicas;
mod replication;
mod request_order;
mod restart;
mod security;
mod share;
mod share_dead_letters;
mod throttles;
mod topics;
mod transactions;
