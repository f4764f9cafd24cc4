//! Tiered storage: broker processes with a real etcd and a real S3 server, whose calls pass a proxy with
//! faults.
//!
//! Read `fixture.rs` and `partition.rs` first. A segment has two records, and only the active one stays on
//! disk: after seven records, the remote segments begin at 0, 2 and 4, and the local start is 6.

mod fixture;
mod partition;

mod clients;
mod commands;
mod copying;
mod deletion;
mod eviction;
mod kafka;
mod reading;
mod replicas;
mod restore;
mod returning_disk;
mod store;
mod way_back;
