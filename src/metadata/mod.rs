//! Metadata in etcd: the session, keys, transactions, watch and image.
//!
//! This module does all communication with etcd: the broker's lease and registration, the schema of the keys, the guarded
//! transactions, and the image that the other modules read. It does not depend on logs, requests or roles; other modules request
//! changes through [`Metadata`]. The request path never waits for etcd: it reads the image.
//!
//! ```text
//!   session thread:  lease -> register -> renew .. (supervisor)      own runtime, own connection
//!   metadata thread: full read -> watch -> apply -> image (feed)     and all admin calls, as tasks
//! ```
//!
//! Read first: [`keys`], then [`image`] and [`image::apply`] (pure), then [`Metadata`].

pub mod backup;
mod changes;
mod connect;
mod context;
mod error;
pub mod etcd;
pub mod features;
mod handle;
pub mod image;
pub mod keys;
mod options;
pub mod restore;
mod session;
pub mod txn;
mod watch;

pub use changes::audit::KEPT as AUDIT_ENTRIES_KEPT;
pub use changes::partitions::PartitionOutcome;
pub use changes::producer_ids::first_after_rollback;
#[cfg(test)]
pub use changes::producer_ids::next_block as next_producer_ids;
pub use changes::topics::NewTopic;
pub use context::MetadataCounters;
pub use error::{MetadataError, Remedy};
pub use etcd::start_wait::WaitReason;
pub use etcd::upkeep::EtcdDatabase;
pub use handle::Metadata;
pub use options::{
    ConnectionOptions, MaintenanceOptions, MetadataOptions, Password, REQUEST_TIMEOUT, SESSION_TTL,
    TlsOptions,
};
pub use session::{Directories, SessionState};
