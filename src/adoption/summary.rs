//! The plan as an operator sees it.

use ketcd_base::types::BrokerId;
use ketcd_metadata::image::{ClusterImage, ConfigEntity};
use ketcd_migration::replicas::Difference;
use ketcd_operations::prelude::*;
use serde::Deserialize;

use super::plan::Plan;
use super::source::SourceKind;

/// The numbers and the differences of a plan. `-o json` prints these fields.
#[derive(Debug, Serialize)]
pub struct Summary {
    pub cluster_id: String,
    pub from: &'static str,
    pub brokers: Vec<BrokerSummary>,
    pub topics: usize,
    pub partitions: usize,
    pub size_bytes: u64,
    pub copy_bytes: u64,
    pub configurations: usize,
    pub users: usize,
    pub access_rules: usize,
    pub quotas: usize,
    pub differences: Vec<Difference>,
}

/// The share of one broker in a plan.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct BrokerSummary {
    pub id: i32,
    pub directories: Vec<String>,
    pub was_stopped_cleanly: bool,
    pub logs: usize,
    pub size_bytes: u64,
    pub copy_bytes: u64,
}

impl BrokerSummary {
    pub fn of(plan: &Plan, broker: BrokerId) -> Self {
        let directories = || plan.original.directories_of(broker);
        Self {
            id: broker.get(),
            directories: directories().map(|it| it.path().display().to_string()).collect(),
            was_stopped_cleanly: directories().all(|it| it.was_clean || it.logs.is_empty()),
            logs: directories().map(|it| it.logs.len()).sum(),
            size_bytes: plan.logs_of(broker).map(|(_, log)| log.size_bytes()).sum(),
            copy_bytes: plan.disks.copy_bytes(broker),
        }
    }
}

impl Summary {
    pub fn of(plan: &Plan) -> Self {
        let brokers = plan.brokers().map(|broker| BrokerSummary::of(plan, broker)).collect();
        Self::new(
            &plan.original.cluster_id,
            plan.original.system,
            &plan.image,
            brokers,
            plan.differences.clone(),
        )
    }

    pub fn new(
        cluster_id: &str,
        system: SourceKind,
        image: &ClusterImage,
        brokers: Vec<BrokerSummary>,
        differences: Vec<Difference>,
    ) -> Self {
        let configs =
            |is_kind: fn(&ConfigEntity) -> bool| image.configs.keys().filter(|it| is_kind(it)).count();
        Self {
            cluster_id: cluster_id.to_owned(),
            from: if system == SourceKind::Ketcd { "ketcd" } else { "Apache Kafka" },
            topics: image.topics.len(),
            partitions: image.topics.values().map(|topic| topic.partitions.len()).sum(),
            size_bytes: brokers.iter().map(|broker| broker.size_bytes).sum(),
            copy_bytes: brokers.iter().map(|broker| broker.copy_bytes).sum(),
            configurations: configs(|it| !matches!(it, ConfigEntity::User(_) | ConfigEntity::Quota(_))),
            users: image.user_count(),
            access_rules: image.acls.values().map(|entries| entries.len()).sum(),
            quotas: configs(|it| matches!(it, ConfigEntity::Quota(_))),
            brokers,
            differences,
        }
    }
}
