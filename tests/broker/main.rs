//! End-to-end tests of a broker in the test process: raw frames and typed requests over TCP, one module per API.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::cast_possible_truncation,
    clippy::disallowed_methods
)]

#[path = "../common/certificates.rs"]
mod certificates;
mod fixture;
mod member;
mod sample;
mod sample_security;
mod sample_share;
mod sample_transactions;
#[path = "../common/share_member.rs"]
mod share_member;
mod shared;
mod strays;
mod wire;

mod api_versions;
mod bad_batches;
mod bad_frames;
mod bad_names;
mod bad_requests;
mod configs;
mod configs_take_effect;
mod delete_records;
mod describe;
mod disks;
mod features;
mod fetch;
mod fetch_sessions;
mod find_coordinator;
mod groups;
mod groups_consumer;
mod groups_hostile;
mod groups_offsets;
mod list_offsets;
mod log_dirs;
mod metadata;
mod nearby;
mod problems;
mod produce;
mod producers;
mod quotas;
mod registry;
mod registry_security;
mod registry_share;
mod registry_transactions;
mod replicas;
mod replication;
mod request_order;
mod restart;
mod security;
mod share;
mod throttles;
mod topics;
mod transactions;
