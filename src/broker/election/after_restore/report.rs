//! What brokers tell each other about their logs after a restore of etcd, as read-only entries of their
//! configuration.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ketcd_base::debug;
use ketcd_base::types::{BrokerId, Offset, TopicId};
use ketcd_client::reports::{RESTORED_LOGS, RestoredLogs};
use ketcd_metadata::image::ClusterImage;
use ketcd_replication::restored::{ComparedLog, ComparedLogs};
use ketcd_replication::{OfflineReason, Partition, Role};

use super::AfterRestore;
use crate::context::partitions::PartitionId;
use crate::election::by_logs::{add_report, restored_log};

/// The reports of the brokers that have responded.
#[derive(Debug, Default)]
pub struct LogReports {
    logs: BTreeMap<PartitionId, ComparedLogs>,
    /// The brokers with complete reports, and their unknown partitions.
    complete: BTreeMap<BrokerId, BTreeSet<PartitionId>>,
}

impl LogReports {
    fn add(&mut self, broker: BrokerId, report: RestoredLogs) {
        add_report(&mut self.logs, broker, report.logs);
        if report.is_complete {
            self.complete.insert(broker, report.unknown);
        }
    }

    /// What the brokers report about one partition.
    pub fn of(&self, image: &ClusterImage, partition: PartitionId) -> ComparedLogs {
        let knowing = self.complete.iter().filter(|(_, unknown)| !unknown.contains(&partition));
        let mut logs: ComparedLogs = knowing.map(|(broker, _)| (*broker, ComparedLog::NONE)).collect();

        // A replica of the backup may be on a broker that has been removed since.
        let (topic, index) = partition;
        let replicas = image.partition(topic, index).into_iter().flat_map(|state| &state.replicas);
        logs.extend(replicas.filter(|id| !image.knows(**id)).map(|id| (*id, ComparedLog::NONE)));
        logs.extend(self.logs.get(&partition).into_iter().flatten());
        logs
    }

    /// How many partitions a topic has at least, by the logs with records.
    pub fn partitions_of(&self, topic: TopicId) -> i32 {
        let mut partitions = self.logs.range((topic, 0)..=(topic, i32::MAX)).rev();
        let last = partitions.find(|(_, logs)| logs.values().any(|log| log.extent.end > Offset::ZERO));
        last.map_or(0, |((_, index), _)| index.saturating_add(1))
    }
}

impl AfterRestore {
    /// Whether this broker has applied the restore in `image`, and renamed the logs that it does not assign
    /// here. Until then, a log may be under neither of its names.
    pub(super) fn has_renamed_logs(&self, image: &ClusterImage) -> bool {
        *self.renamed_after.lock() == Some(image.position().restore())
    }

    /// This broker's report. Waits for the disks.
    pub fn report_logs(&self) -> Option<RestoredLogs> {
        let image = self.cx.image();
        if self.cx.metadata.is_fenced() || !self.has_renamed_logs(&image) {
            return None;
        }

        let is_complete = self.cx.log_dirs.directories().iter().all(|directory| directory.failed.is_none());
        let mut report =
            RestoredLogs { restore: image.position().restore(), is_complete, ..RestoredLogs::default() };

        let mut logs = self.logs_of_replicas(&image);
        let strays = self.renamed_strays().into_iter();
        for (partition, stray) in strays.filter(|((id, _), _)| image.topic_by_id(*id).is_some()) {
            let log = match logs.get(&partition) {
                None => self.cx.log_dirs.extent(&stray).ok().map(|extent| ComparedLog {
                    extent,
                    start: stray.start,
                    may_lead: true,
                }),
                // Only a restart puts a stray in the place of a new, empty log.
                Some(Some(log)) if !log.exists() => None,
                Some(_) => continue,
            };
            logs.insert(partition, log);
        }

        for (partition, log) in logs {
            match log {
                Some(log) => report.logs.push(restored_log(partition, log)),
                None => report.unknown.extend([partition]),
            }
        }
        Some(report)
    }

    /// The logs of the partitions that restored records assign to this broker; `None` for those that cannot
    /// be compared now.
    fn logs_of_replicas(&self, image: &Arc<ClusterImage>) -> BTreeMap<PartitionId, Option<ComparedLog>> {
        let log =
            |(id, index): PartitionId| settled_log(self.cx.partitions.topic_by_id(id)?.partition(index)?);
        self.restored_replicas(image).map(|partition| (partition, log(partition))).collect()
    }

    /// The reports of all registered brokers about the restore in `image`.
    pub(crate) async fn reports(self: &Arc<Self>, image: &Arc<ClusterImage>) -> LogReports {
        let here = Arc::clone(self);
        let own = self.cx.log_dirs.on_storage_thread(move || here.report_logs()).await;
        let others = self.peers.reports_of_others(&RESTORED_LOGS).await;

        let mut reports = LogReports::default();
        for (broker, list) in others.into_iter().chain([(self.cx.id(), Ok(vec![own]))]) {
            match list.map(|mut list| list.pop().flatten()) {
                Ok(Some(report)) if report.restore == image.position().restore() => {
                    reports.add(broker, report)
                }
                Ok(_) => {}
                Err(error) => debug!(%error, "elections after the restore of etcd wait for a broker"),
            }
        }
        reports
    }

    /// The partitions that restored records assign to this broker.
    fn restored_replicas(&self, image: &Arc<ClusterImage>) -> impl Iterator<Item = PartitionId> {
        let is_replica = move |(id, index): &PartitionId| {
            image.partition(*id, *index).is_some_and(|state| state.replicas.contains(&self.cx.id()))
        };
        self.restored_partitions(image).into_iter().filter(is_replica)
    }
}

/// `None` while the log may still grow, or is being recovered. Waits for the disk.
fn settled_log(partition: &Arc<Partition>) -> Option<ComparedLog> {
    let has_no_leader = matches!(partition.role(), Role::NotLeader { leader: None, .. });
    match partition.offline_state() {
        Some((OfflineReason::Gone, _)) => Some(ComparedLog::OFFLINE),
        // The log cannot be opened before the election has shown whether another replica has its end.
        Some((OfflineReason::Shortened, _)) => {
            Some(ComparedLog { extent: partition.log().extent_before_missing_end()?, ..ComparedLog::OFFLINE })
        }
        _ if has_no_leader && partition.log().is_settled() => partition.compared_log(),
        _ => None,
    }
}
