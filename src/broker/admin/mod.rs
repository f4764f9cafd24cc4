//! Changes of the cluster that clients request. Each is checked here, and then written to etcd.

pub mod adoption;
pub mod assignment;
pub mod auto_create;
pub mod change_partitions;
mod cluster;
mod collisions;
pub mod configs;
pub mod delete_topics;
pub mod elect_leaders;
pub mod initial_topics;
pub mod leaving;
pub mod limits;
pub mod reassignments;
mod refusals;
pub mod streams_topics;
pub mod topics;
pub mod undelete;

use std::sync::Arc;

use ketcd_base::sys::files::lock::ignores_case;

use self::auto_create::{AutoCreations, KeptNames};
use self::collisions::Collisions;
use self::streams_topics::CreatingGroups;
use self::topics::replica_limit::ReplicaLimit;
use super::context::BrokerContext;
use super::election::after_restore::AfterRestore;
use super::peers::Peers;
use super::strays::StrayLogs;
use super::tiering::Tiering;

/// Carries out the changes of topics, partitions, configurations and brokers that clients request.
pub struct Admin {
    cx: Arc<BrokerContext>,
    peers: Arc<Peers>,
    strays: Arc<StrayLogs>,
    restore: Arc<AfterRestore>,
    tiering: Arc<Tiering>,
    collisions: Collisions,
    replica_limit: ReplicaLimit,
    /// Held while partitions are added under a limit of partitions.
    limited_creations: tokio::sync::Mutex<()>,
    /// The limit of topics that Metadata requests create.
    pub auto_creations: AutoCreations,
    pub kept_names: KeptNames,
    pub creating_groups: CreatingGroups,
}

impl Admin {
    pub fn new(
        cx: Arc<BrokerContext>,
        peers: Arc<Peers>,
        strays: Arc<StrayLogs>,
        restore: Arc<AfterRestore>,
        tiering: Arc<Tiering>,
    ) -> Arc<Self> {
        let folders_ignore_case = cx.broker_config().log_dirs.iter().any(|directory| ignores_case(directory));
        Arc::new(Self {
            replica_limit: ReplicaLimit::new(Arc::clone(&cx)),
            limited_creations: tokio::sync::Mutex::default(),
            cx,
            peers,
            strays,
            restore,
            tiering,
            collisions: Collisions::new(folders_ignore_case),
            auto_creations: AutoCreations::default(),
            kept_names: KeptNames::default(),
            creating_groups: CreatingGroups::default(),
        })
    }
}
