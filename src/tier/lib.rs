//! Tiered storage: keeps the old records of a partition in a bucket of S3, GCS or Azure, or in a folder.
//!
//! The leader of a partition copies sealed segments to the bucket. It then *evicts* them from its disk by
//! raising the start of its local log, as DeleteRecords does. Followers adopt that start, so a new replica
//! fetches only the local part. The local log, its recovery and its replication know nothing of the bucket.
//!
//! A *manifest* lists the remote segments of a partition. It is stored in the bucket too, so the load on etcd
//! does not grow with the records, and tiering goes on while etcd is down. etcd knows only the id of the
//! store and the *generation* of each topic's tier, which grows when tiering is disabled or the topic is
//! deleted (`src/metadata/tiers.rs`).
//!
//! | module | subject |
//! |---|---|
//! | [`connect`], [`store`], [`upload`] | the client of the store; calls with deadlines; uploads that keep their progress |
//! | [`manifest`], [`remote_segment`], [`remote_segment_writer`] | the formats of the objects |
//! | [`salvage`] | giving up records that cannot be read |
//! | [`fence`] | changing the manifest while an earlier leader may still run |
//! | [`plan`] | what is copied, evicted and deleted, decided without I/O |
//! | [`storage`], [`cache`] | what a broker's partitions share: threads, rates, downloaded blocks |
//! | [`leader`] | one leadership of one partition: its rounds, uploads and reads |
//! | [`replica`] | the tier of a replica, whatever its role |
//! | [`backup`], [`log_backup`] | backups of the metadata, of offsets and of small topics, below `backup/` |
//!
//! Begin reading at [`fence`] and [`plan`], and then read `leader/round.rs`. The rules of this crate are R1
//! to R8 in `src/RULES.md`.
//!
//! # The layout of the bucket
//!
//! ```text
//! store/<cluster id>.<store id>                    empty; shows that this is the cluster's bucket
//! topics/<topic id>/<generation>/<partition>/
//!     manifests/<term>-<number>                    the remote segments; number 0 is a leader's claim
//!     pieces/<first offset>-<term>-<number>.log    batches, unchanged
//!     pieces/<first offset>-<term>-<number>.meta   their index, checksums, aborted transactions, producers
//!     pieces/<end offset>-<term>-<number>.base     the older part of a long manifest
//!     pieces/<name of a .log or .meta>.damaged     what was left of that object when records were given up
//! ```
//!
//! The stored names say `pieces` for what Kafka and this code call remote segments. A [`Term`] identifies one
//! leadership, and [`fence`] explains claims.
//!
//! A manifest is never rebuilt from the objects. An object that no manifest lists may come from an earlier
//! leader whose records were later replaced.
//!
//! # A tiered partition has two start offsets
//!
//! A log knows only the start of its local records, which is the start that followers adopt. Clients get
//! `Partition::start` of the crate `ketcd_replication`. That offset includes the bucket, and it is unknown
//! until the leader has loaded the manifest. Code that takes the log's start for the partition's start skips
//! records.
//!
//! # Memory
//!
//! A broker may lead thousands of partitions with thousands of remote segments each. So the rows of a
//! manifest are packed ([`RemoteSegments`]), a listing is compared page by page (`fence/listing.rs`), and
//! partitions take turns for all calls that grow with their remote segments (`store/bulk.rs`).
//!
//! # When a role waits for the store
//!
//! A replica waits for the store before it begins its role in only two cases (rule R6):
//!
//! - Its log may lack records that the bucket has (`src/replication/partition/tiered.rs`).
//! - Its log is being restored from a backup in the bucket (`src/replication/partition/backup.rs`).
//!
//! Besides, the first append after a broker's start may wait for a few seconds (`leader/admission.rs`).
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
pub use manifest::{Base, Manifest, Object, RemoteSegment, RemoteSegments, Term, Version};
pub use remote_segment::{Block, RemoteSegmentMeta};
pub use replica::Tier;
pub use storage::RemoteStorage;
pub use store::{Bucket, Marker, Owner, Sizes, Store, prefix_of, prefix_of_generation};
pub use upload::PART_BYTES;
