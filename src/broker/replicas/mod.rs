//! The lifecycle of this broker's replicas: ISR changes, failed disks, repairs and removal.

mod committed;
pub mod damage;
pub mod failed_disks;
pub(super) mod full_followers;
pub mod isr;
mod links;
mod offline;
pub mod removal;
pub(super) mod set_aside;

use std::sync::Arc;

use ketcd_config::Dynamic;
use ketcd_replication::{Losses, PartitionEvents};
use parking_lot::Mutex;

use self::committed::Collection;
use self::damage::checks::LogChecks;
use self::damage::reported::Reported;
use super::context::BrokerContext;
use super::coordinators::Coordinators;
use super::election::Elections;
use super::peers::Peers;
use super::replica_fetcher::Fetchers;
use super::share::ShareGroups;

/// Keeps the replicas of this broker in sync, and their states in etcd current.
pub struct Replicas {
    cx: Arc<BrokerContext>,
    peers: Arc<Peers>,
    elections: Arc<Elections>,
    coordinators: Arc<Coordinators>,
    share_groups: Arc<ShareGroups>,
    /// Partitions whose ISR must be checked.
    pub(super) partition_events: Arc<PartitionEvents>,
    pub(super) losses: Arc<Losses>,
    pub fetchers: Fetchers,
    log_checks: LogChecks,
    reported: Reported,
    collection: Mutex<Option<Collection>>,
}

impl Replicas {
    pub fn new(
        cx: Arc<BrokerContext>,
        peers: Arc<Peers>,
        elections: Arc<Elections>,
        coordinators: Arc<Coordinators>,
        share_groups: Arc<ShareGroups>,
    ) -> Arc<Self> {
        let fetchers = Fetchers::new(
            cx.id(),
            cx.broker_config().replication.clone(),
            Arc::clone(&peers.security),
            Arc::clone(&cx.links),
        );
        fetchers.set_copy_rate(cx.config.copy_rate(&Dynamic::default()));
        Arc::new(Self {
            cx,
            peers,
            elections,
            coordinators,
            share_groups,
            partition_events: Arc::default(),
            losses: Arc::default(),
            fetchers,
            log_checks: LogChecks::default(),
            reported: Reported::default(),
            collection: Mutex::default(),
        })
    }
}
