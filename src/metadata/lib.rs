//! Metadata in etcd: the session, keys, transactions, watch and image.
//!
//! This module does all communication with etcd: the broker's lease and registration, the schema of the keys,
//! the guarded transactions, and the image that the other modules read. It does not depend on logs, requests
//! or roles; other modules request changes through [`Metadata`]. The request path never waits for etcd: it
//! reads the image.
//!
//! ```text
//!   session thread:  lease -> register -> renew .. (supervisor)      own runtime, own connection
//!   metadata thread: full read -> watch -> apply -> image (feed)     and all admin calls, as tasks
//! ```
//!
//! Read first: [`keys`], then [`image`] and [`image::apply`] (pure), then [`Metadata`].
#![cfg(unix)]
#![deny(unsafe_code)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::cast_possible_truncation))]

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

pub use changes::audit::KEPT as AUDIT_ENTRIES_KEPT;
pub use changes::partitions::PartitionOutcome;
#[cfg(any(test, feature = "testing"))]
pub use changes::producer_ids::next_block as next_producer_ids;
pub use changes::topics::{DeletionStep, NewTopic};
pub use context::MetadataCounters;
pub use error::{MetadataError, RESTORE_HINT, Remedy};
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
