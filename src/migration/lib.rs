//! Migration from and to Apache Kafka: its metadata in a log ([`kraft`]) or in [`zookeeper`], and how
//! existing logs become the replicas of a cluster ([`replicas`]).
#![cfg(unix)]
#![deny(unsafe_code)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::cast_possible_truncation))]

pub mod kraft;
pub mod kraft_records;
pub mod replicas;
pub mod zookeeper;
