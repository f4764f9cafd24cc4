//! The coordinators of consumer groups, transactions and share groups.
//!
//! A coordinator keeps state that many clients share. It holds that state in memory, and stores each change
//! as a record of an internal topic, such as `__consumer_offsets`. When this broker becomes the leader of a
//! partition of that topic, [`runtime`] loads the state by replaying the records. It then appends the records
//! of each request, and sends the response when they are below the high watermark.
//!
//! The logic for one partition of an internal topic is a [`runtime::Shard`]. A shard has no I/O, no clock and
//! no randomness, so tests and the simulation can run it unchanged. The runtime reaches the log through a
//! trait that the crate `ketcd_broker` implements. This crate does not depend on the handlers, on the types
//! of requests and responses, or on the broker's table of partitions.
//!
//! | module | subject |
//! |---|---|
//! | [`runtime`] | runs a coordinator of any kind |
//! | [`group`] | the members, assignments and committed offsets of groups |
//! | [`transaction`] | the state of transactional ids |
//! | [`share`] | which records a share group has finished |
//! | [`schema`] | the format of keys and values in the internal topics |
//! | [`restored`] | offsets that were restored from a bucket |
//!
//! Begin reading at [`runtime::Shard`], and then read [`group::command`] and [`group::shard`].
//!
//! # Transactions
//!
//! A transaction needs its coordinator, and also the leaders of its partitions, whose side is in
//! `src/broker/transactions/`.
//!
//! 1. InitProducerId gives a producer id and an epoch to a transactional id. It fences the earlier instances
//!    of the producer, and aborts their open transaction.
//! 2. Before the first batch of a transaction in a partition, the partition's leader asks the coordinator to
//!    add the partition to the transaction. Clients before Kafka 4 add the partition themselves, so for them
//!    the leader only asks whether it was added (rule T2). The partitions of a transaction share these
//!    requests. TxnOffsetCommit works in the same way.
//! 3. EndTxn gets its response when the decision is stored. The producer gets a new epoch (KIP-890), so that
//!    a delayed request cannot become a part of its next transaction.
//! 4. The coordinator writes a marker to every partition of the transaction. After a failover, the new
//!    coordinator writes the markers again (rule T5).
//!
//! # Share groups
//!
//! Up to three brokers take part when a share group reads a partition:
//!
//! - The *group coordinator* knows the members. It assigns a partition to them once the state of that
//!   partition is initialized ([`group::share`]).
//! - The *partition leader* hands out the records, and keeps the locks on them (`src/broker/share/`).
//! - The *share coordinator* stores which records are finished ([`share`]). The leader responds to an
//!   acknowledgement only after it is stored (rule G4).
//!
//! The leader talks to the share coordinator only from background tasks, so a request serves the partitions
//! that are ready and does not wait for the others.
//!
//! A new leader may lack records that its predecessor has delivered. So when the leader loads a partition, it
//! cuts the stored state at the end of the leader epoch in which that state was written, as a follower
//! truncates its log.
#![cfg(unix)]
#![deny(unsafe_code)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::cast_possible_truncation))]

pub mod group;
pub mod restored;
pub mod runtime;
pub mod schema;
pub mod share;
pub mod transaction;
