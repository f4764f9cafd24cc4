//! The cluster's metadata in etcd: brokers, topics, the state of partitions, settings and credentials.
//!
//! All communication with etcd happens in this crate. The other crates read the metadata from an *image*, and
//! request changes through [`Metadata`]. This crate knows nothing of logs, client requests or the roles of
//! replicas.
//!
//! It runs two threads. The session thread has a runtime and a connection to etcd of its own.
//!
//! ```text
//! ketcd-session:   get a lease -> register the broker -> renew the lease, again and again
//! ketcd-metadata:  read all keys -> watch -> apply each change -> publish a new image
//!                  (the calls that admin requests make to etcd run here too, as tasks)
//! ```
//!
//! | module | subject |
//! |---|---|
//! | [`keys`] | every key and its value |
//! | [`image`] | the snapshot that the broker reads |
//! | [`txn`], [`changes`] | the transactions that change the metadata |
//! | [`session`], [`watch`] | the work of the two threads |
//! | [`etcd`], [`outage`] | the connection to etcd, its maintenance, and its failures |
//! | [`features`], [`tiers`] | feature levels; what etcd knows of tiered storage |
//! | [`restore`] | detecting that etcd has gone back to an earlier state |
//! | [`backup`], [`copy`], [`inspect`] | backing up, copying and printing the keys |
//!
//! Begin reading at [`keys`]. Then read [`image`] and [`image::apply`], which do no I/O, and then
//! [`Metadata`].
//!
//! # The image
//!
//! All keys of a cluster begin with `/ketcd/<cluster>/`, and their values are JSON. Each broker holds all of
//! them in one immutable snapshot, the image. It builds the first image from one full read, and then watches
//! etcd from the next revision on.
//!
//! Requests read the image without a lock, and never wait for etcd. Admin requests are the exception: they
//! write to etcd, and get their response when this broker has applied the image that contains the change. The
//! number of writes to etcd depends on the topology of the cluster, never on the number of records. So an
//! outage of etcd stops changes, but producers and consumers are still served.
//!
//! # Clusters with many topics
//!
//! A new image shares everything that did not change with the previous image, and the difference between the
//! two names the topics that the broker must check. So a change of one topic costs the same when there are
//! 100,000 other topics. Only a change of the brokers or of their configuration visits all topics. The
//! broker's timers do not visit all topics either: logs that are in use, and partitions whose followers are
//! behind, put themselves on a list.
//!
//! The leader and the ISR of a partition are stored in its *partition record*, but a new partition has no
//! such record. The topic's value implies that the first replica leads, and it lists the broker epochs of the
//! replicas that are in sync. An offline broker has the epoch 0 there. `changes/new_partitions.rs` writes a
//! partition record only if the first replica is offline.
//!
//! # Brokers of two releases
//!
//! This release can share a cluster with the previous one, and a broker can go back to it. A broker does not
//! start beside brokers of an older release (`session/old_brokers.rs`), but it reads what any release has
//! stored. [`features`] says how to add data that the previous release would misread. The files in a log
//! directory need no feature level, and the head of the crate `ketcd_log` says why.
//!
//! # Restores
//!
//! An etcd that was restored from a backup may lack changes on which brokers have already acted. So at its
//! start, and after each full read of the watch, a broker checks whether etcd continues what the broker has
//! seen. One function without I/O decides that: `classify` in `restore/continuity.rs`. It has three kinds of
//! evidence:
//!
//! - the broker's image or, at the start, its stored copy of the metadata;
//! - how far the index of etcd's raft log is ahead of its revision, which a restore from a snapshot reduces;
//! - whether etcd's history has the last write that the broker has seen.
//!
//! The result is one of these:
//!
//! - **`Continues`**: Nothing contradicts what the broker has seen, so the broker follows etcd. A compacted
//!   history alone is no contradiction.
//! - **`LacksKeys`**: A topic that is in use, or a key with settings, is gone. Brokers only empty a key with
//!   settings, so another program must have deleted it. The broker *holds* the topic's name or the settings,
//!   which means that it keeps them in force until an operator decides.
//! - **`Restored`**: etcd comes from a snapshot that lacks no value. The broker marks all partition records
//!   as restored.
//! - **`Refused`**: etcd has lost a change, has a topic without some of its keys, has another cluster or no
//!   cluster, or is in the middle of a replacement. The broker keeps its image and fences itself. If etcd was
//!   rolled back, the broker also stores its refusal, and tells the other brokers through a lease
//!   (`restore/refusal.rs`).
//! - **`Accepted`**: etcd has lost a change of this cluster, but `etcd.accept.rollback` is set. The broker
//!   begins a new *generation* of the metadata, which is a number that grows whenever an operator restores a
//!   backup or accepts a rollback.
//! - **`Replaced`**: etcd has a later generation, such as `ketcd meta restore` writes. Where the operator has
//!   not seen that a restored value differs, the broker holds the safer of the two values (rule E16).
//!
//! `ketcd meta restore` builds one plan, prints it and applies it (`src/cli/meta/restore/plan.rs`). A
//! restored partition record names no leader. The brokers compare their logs to elect the leader
//! (`src/broker/election/after_restore/`). Logs that are left over become *strays*, which are kept on the
//! disk but not served (rules E17, E18).
#![cfg(unix)]
#![deny(unsafe_code)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::cast_possible_truncation))]

pub mod adoption;
pub mod backup;
mod changes;
mod connect;
mod context;
pub mod copy;
mod error;
pub mod etcd;
pub mod features;
mod handle;
pub mod image;
pub mod inspect;
pub mod keys;
pub mod limits;
mod options;
mod outage;
pub mod parts;
pub mod restore;
pub mod restored_offsets;
mod session;
mod state_file;
pub mod tiers;
pub mod txn;
mod watch;

pub use changes::audit::{AuditTrail, BYTES_KEPT as AUDIT_BYTES_KEPT};
pub use changes::mirrors::{MarkError, check_new_mark, mark_after};
pub use changes::partitions::PartitionOutcome;
#[cfg(any(test, feature = "testing"))]
pub use changes::producer_ids::next_block as next_producer_ids;
pub use changes::topics::{DeletionStep, NewTopic};
pub use context::MetadataCounters;
pub use error::{MetadataError, RESTORE_HINT, Remedy};
pub use etcd::certificates::EtcdCertificates;
pub use etcd::maintenance::EtcdDatabase;
pub use etcd::start_wait::WaitReason;
pub use handle::Metadata;
pub use keys::first_after_rollback;
pub use options::{
    ConnectionOptions, MaintenanceOptions, MetadataOptions, Password, REQUEST_TIMEOUT, SESSION_TTL,
    TlsOptions,
};
pub use session::{Directories, SessionState};
pub use state_file::has_refused_rollback;
