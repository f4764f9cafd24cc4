//! The background work on this broker's replicas: changes of the ISR, failed disks, repairs and removal.
//!
//! [`ketcd_replication`] makes the decisions. The code here carries them out in etcd, on the disks and
//! with other brokers. It works with *partition records*, which hold each partition's leader, ISR and
//! eligible leader replicas (ELR) in etcd, and it reads those from the *image*, the copy of the metadata in
//! this broker's memory.
//!
//! | files | subject |
//! |---|---|
//! | `lives.rs` | passes events to each replica's [life](ketcd_replication::lifecycle), and acts for it |
//! | `isr.rs`, `links.rs`, `offline.rs`, `trims.rs` | write changes of partition records to etcd |
//! | `failed_disks.rs`, `full_followers.rs` | announce bad disks; free space on full disks |
//! | `damage/`, `committed.rs` | run the jobs of repairs, and report lost records |
//! | `removal.rs`, `stray_expiry.rs` | delete logs and strays that are no longer needed |

mod committed;
pub mod damage;
pub mod failed_disks;
pub(super) mod full_followers;
pub mod isr;
mod links;
pub(super) mod lives;
mod offline;
mod removal;
pub(super) mod stray_expiry;
mod trims;

use std::sync::Arc;

use ketcd_base::types::memory::MemoryPool;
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

/// The state that is shared by the tasks which keep this broker's replicas in sync, repair them, and keep
/// their partition records in etcd current.
pub struct Replicas {
    cx: Arc<BrokerContext>,
    peers: Arc<Peers>,
    elections: Arc<Elections>,
    coordinators: Arc<Coordinators>,
    share_groups: Arc<ShareGroups>,
    /// The partitions that have requested work, such as a check of their ISR or a repair.
    pub(super) partition_events: Arc<PartitionEvents>,
    pub(super) losses: Arc<Losses>,
    pub fetchers: Fetchers,
    log_checks: LogChecks,
    reported: Reported,
    /// The last query of all group coordinators for their committed offsets, which other partitions join
    /// while it runs.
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
            MemoryPool::ReplicaFetches.of(cx.broker_config().memory_limit_bytes),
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
