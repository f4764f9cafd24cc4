//! What a broker reports about itself to operators.

pub mod history;
pub mod problems;
mod removals;
pub mod status;
pub mod why;

use std::sync::Arc;

use ketcd_metadata::image::SelectedTopics;
use parking_lot::Mutex;

use self::problems::mirrors::is_stopped_mirror;
use self::status::Traffic;
use super::context::BrokerContext;
use super::controller::locations::{Selection, shares_node, shares_rack};
use super::election::after_restore::AfterRestore;
use super::replicas::Replicas;
use super::share::ShareGroups;
use super::strays::StrayLogs;

/// Collects the problems, the warnings and the status of this broker.
pub struct Reports {
    cx: Arc<BrokerContext>,
    strays: Arc<StrayLogs>,
    restore: Arc<AfterRestore>,
    share_groups: Arc<ShareGroups>,
    replicas: Arc<Replicas>,
    sharing_racks: Mutex<Selection>,
    sharing_nodes: Mutex<Selection>,
    stopped_mirrors: Mutex<SelectedTopics>,
    traffic: Traffic,
}

impl Reports {
    pub fn new(
        cx: Arc<BrokerContext>,
        strays: Arc<StrayLogs>,
        restore: Arc<AfterRestore>,
        share_groups: Arc<ShareGroups>,
        replicas: Arc<Replicas>,
    ) -> Arc<Self> {
        Arc::new(Self {
            cx,
            strays,
            restore,
            share_groups,
            replicas,
            sharing_racks: Mutex::new(Selection::new(shares_rack)),
            sharing_nodes: Mutex::new(Selection::new(shares_node)),
            stopped_mirrors: Mutex::new(SelectedTopics::new(is_stopped_mirror)),
            traffic: Traffic::default(),
        })
    }
}
