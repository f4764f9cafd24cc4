//! Tiered storage: old records of a partition in a bucket.
//!
//! The local log, its recovery and its replication do not know about the bucket. The leader copies sealed
//! segments there, and then raises the start of its log as DeleteRecords does. Followers adopt that start, so
//! a new replica fetches only the local part. The list of what is copied lies in the bucket too: etcd's load
//! does not grow with the records, and tiering goes on without etcd.
//!
//! ```text
//! store/<cluster id>.<store id>                    empty; shows that this is the cluster's bucket
//! topics/<topic id>/<generation>/<partition>/      for the generation see `metadata::tiers`
//!     manifests/<term>-<number>                    the list of the remote segments; number 0 is a leader's claim
//!     pieces/<first offset>-<term>-<number>.log    batches, unchanged
//!     pieces/<first offset>-<term>-<number>.meta   their index and checksums, aborted transactions, producers
//!     pieces/<end offset>-<term>-<number>.base     the older part of a long manifest
//! ```
//!
//! The stored names say `pieces` for what Kafka, and this code, call remote segments.
//!
//! | module | subject |
//! |---|---|
//! | [`connect`], `store`, `upload` | the client of S3, GCS, Azure or a folder; calls with deadlines; uploads that keep their progress |
//! | `manifest`, `remote_segment`, `remote_segment_writer` | the formats |
//! | [`salvage`] | how unreadable records are given up |
//! | [`fence`] | how a leader changes the manifest, although an earlier leader may still run |
//! | [`plan`] | what is copied, evicted and deleted. Pure |
//! | `storage`, `cache` | what the partitions of a broker share: threads, rates, downloaded blocks |
//! | `leader` | one leadership of one partition: its rounds, uploads and reads |
//! | `replica` | the tier of a replica, whatever its role |
//! | [`backup`], [`log_backup`] | the backups of the metadata, of offsets and of small topics, below `backup/` |
//!
//! Read first: [`fence`], [`plan`], then `leader/round.rs`. The rules are R1 to R8 of
//! [`ketcd_base::types::rules`].
#![cfg(unix)]
#![deny(unsafe_code)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::cast_possible_truncation))]

pub mod backup;
mod cache;
pub mod connect;
mod error;
pub mod fence;
mod leader;
pub mod log_backup;
mod manifest;
pub mod plan;
mod remote_segment;
mod remote_segment_writer;
mod replica;
pub mod salvage;
mod storage;
mod store;
#[cfg(test)]
mod tests;
mod upload;

pub use error::{TierError, TierResult};
pub use fence::newest_manifest;
pub use leader::{Backlog, Leadership, Listener, Loss, Status, TierFailure, TierLeader};
pub use manifest::{Base, Manifest, RemoteSegment, Term, Version};
pub use remote_segment::{Block, RemoteSegmentMeta};
pub use replica::Tier;
pub use storage::RemoteStorage;
pub use store::{Bucket, Marker, Owner, Sizes, Store, prefix_of, prefix_of_generation};
pub use upload::PART_BYTES;
