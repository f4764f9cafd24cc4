//! The plan as an operator sees it.

use std::fmt;
use std::path::Path;

use ketcd_base::types::BrokerId;
use ketcd_base::types::words::bytes;
use ketcd_metadata::image::{ClusterImage, ConfigEntity};
use ketcd_migration::replicas::Difference;
use serde::Deserialize;

use super::plan::Plan;
use super::source::SourceKind;
use crate::prelude::*;

/// The plan as `-o json` prints it.
#[derive(Debug, Serialize)]
pub struct Summary {
    cluster_id: String,
    from: &'static str,
    brokers: Vec<BrokerSummary>,
    topics: usize,
    partitions: usize,
    size_bytes: u64,
    copy_bytes: u64,
    configurations: usize,
    users: usize,
    access_rules: usize,
    quotas: usize,
    differences: Vec<Difference>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct BrokerSummary {
    id: i32,
    directories: Vec<String>,
    was_stopped_cleanly: bool,
    logs: usize,
    size_bytes: u64,
    copy_bytes: u64,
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

impl fmt::Display for BrokerSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let stop = if self.was_stopped_cleanly { "stopped cleanly" } else { "was killed" };
        write!(
            f,
            "broker {}: {} in {}; {stop}",
            self.id,
            count(self.logs, "log"),
            self.directories.join(", ")
        )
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

    pub fn print(&self, targets: &[impl AsRef<Path>], output: OutputArgs) -> Outcome {
        output.print(self, |_| self.text(targets))
    }

    pub fn text(&self, targets: &[impl AsRef<Path>]) -> Screen {
        let mut text = Screen::line(format!("{} cluster {}", self.from, self.cluster_id));
        for broker in &self.brokers {
            text.push(format!("  {broker}"));
        }

        let targets = words::list(targets.iter().map(|path| path.as_ref().display()));
        text = text.and("").and(format!("To be imported into {targets}"));
        text.push(format!(
            "  {} with {}, {}: {} linked to the old files, {} to copy",
            count(self.topics, "topic"),
            count(self.partitions, "partition"),
            bytes(self.size_bytes),
            bytes(self.size_bytes.saturating_sub(self.copy_bytes)),
            bytes(self.copy_bytes),
        ));
        text.push(format!(
            "  {}, {}, {}, {}",
            count(self.configurations, "configuration"),
            count(self.users, "user"),
            count(self.access_rules, "ACL"),
            count(self.quotas, "quota"),
        ));

        with_differences(text, &self.differences)
    }
}

pub fn with_differences(text: Screen, differences: &[Difference]) -> Screen {
    with_section(text, "Differs", differences)
}

/// Adds a heading and its lines. Neighbours with the same reason share a line, so that hundreds of partitions
/// do not hide the other lines.
pub fn with_section(mut text: Screen, heading: &str, differences: &[Difference]) -> Screen {
    if !differences.is_empty() {
        text = text.and("").and(heading);
    }
    for same in differences.chunk_by(|one, next| one.why == next.why) {
        let [Difference { why, .. }, ..] = same else { continue };
        let names: Vec<&str> = same.iter().map(|one| one.what.as_str()).collect();
        text.push(format!("  {}: {why}", names.join(", ")));
    }
    text
}
