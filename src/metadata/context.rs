//! The state that all tasks of the metadata module use.

use std::sync::Arc;

use ketcd_base::types::Clock;
use parking_lot::Mutex;

use super::changes::key_locks::KeyLocks;
use super::changes::shared_requests::SharedRequests;
use super::etcd::client::Connector;
use super::keys::Keys;
use super::session::Session;
use super::watch::cell::ImageCell;

/// Cheap to clone.
#[derive(Clone)]
pub(super) struct EtcdContext {
    pub connector: Connector,
    pub keys: Keys,
    pub cell: Arc<ImageCell>,
    pub session: Arc<Session>,
    pub counters: Arc<Mutex<MetadataCounters>>,
    pub key_locks: Arc<KeyLocks>,
    pub requests: SharedRequests,
    pub clock: Clock,
}

/// Counters of this module, for metrics. They never decrease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct MetadataCounters {
    /// Images published.
    pub images: u64,
    /// Full reads after the first.
    pub resyncs: u64,
    /// Entries where a full read differed from the image; always 0 on healthy servers.
    pub divergences: u64,
    /// Keys or values that could not be read.
    pub unreadable: u64,
    /// Audit entries that were lost.
    pub audit_dropped: u64,
    /// Total time without etcd, milliseconds.
    pub outage_ms: u64,
}
