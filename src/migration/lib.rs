//! Reads and writes the metadata of Apache Kafka, so that a cluster can move from Kafka to ketcd and back.
//!
//! ketcd stores records in Kafka's format, so it can take over Kafka's log directories. Only the metadata
//! must be translated. The crate `ketcd_adoption` uses this crate for that.
//!
//! | module | subject |
//! |---|---|
//! | [`kraft`] | a cluster's metadata, as Kafka's log `__cluster_metadata` has it |
//! | [`kraft_records`] | the format of the records in that log |
//! | [`zookeeper`] | the same metadata, as older versions of Kafka keep it in ZooKeeper |
//! | [`mode`] | which of the two has the current metadata of a broker that began with ZooKeeper |
//! | [`replicas`] | how the logs in existing directories become the replicas of a cluster |
//!
//! Begin reading at [`kraft`], and then read [`replicas`].
#![cfg(unix)]
#![deny(unsafe_code)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::cast_possible_truncation))]

pub mod kraft;
pub mod kraft_records;
pub mod mode;
pub mod replicas;
pub mod zookeeper;
