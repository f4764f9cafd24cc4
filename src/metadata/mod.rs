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
//! Read first: [`keys`], then [`image`] and [`apply`] (pure), then [`Metadata`].

pub mod adoption;
pub mod apply;
pub mod backup;
mod call_error;
mod changes;
mod channel;
mod client;
pub mod compare;
mod connect;
mod context;
pub mod copy;
pub mod difference;
pub mod embedded;
mod error;
pub mod features;
mod handle;
pub mod held;
mod history;
pub mod image;
pub mod inspect;
pub mod kafka;
pub mod keys;
mod login;
pub mod member_data;
pub mod members;
mod options;
mod restored;
mod session;
mod start_wait;
mod state_file;
mod tls;
pub mod txn;
mod upkeep;
mod watch;

pub use changes::audit::KEPT as AUDIT_ENTRIES_KEPT;
pub use changes::partitions::PartitionOutcome;
pub use changes::producer_ids::first_after_rollback;
#[cfg(test)]
pub use changes::producer_ids::next_block as next_producer_ids;
pub use changes::topics::NewTopic;
pub use context::MetadataCounters;
pub use error::{MetadataError, Remedy};
pub use handle::Metadata;
pub use options::{
    ConnectionOptions, MetadataOptions, Password, REQUEST_TIMEOUT, SESSION_TTL, TlsOptions, UpkeepOptions,
};
pub use session::{Directories, SessionState};
pub use start_wait::WaitReason;
pub use upkeep::EtcdDatabase;
