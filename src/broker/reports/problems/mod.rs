//! Problems of this broker that an operator should know and solve. They are collected on request.
//!
//! `/readyz?verbose` and the metrics `ketcd_problems` and `ketcd_warnings` show them. `ketcd cluster health`
//! reads them from every broker, in the reports [`PROBLEMS`](ketcd_client::reports::PROBLEMS) and
//! [`WARNINGS`](ketcd_client::reports::WARNINGS).
//!
//! To add one, add a [`ProblemKind`] and a function that [`Reports::problems`] or [`Reports::warnings`]
//! calls. It may read a disk, but must not use the network: what a task finds there, it keeps with
//! [`Health::set`](crate::context::health::Health::set).

mod disks;
mod etcd;
mod limits;
mod logs;
pub(super) mod mirrors;
mod placement;
mod replication;

use std::sync::Arc;

use ketcd_base::types::words::count_with_first;
use ketcd_client::reports::{Message, Problem, ProblemKind, Severity};
use ketcd_controller::kept_logs;
use ketcd_replication::Partition;

use super::Reports;
use crate::admin::leaving::is_leaving;

impl Reports {
    /// Returns the problems that make the cluster unhealthy. May wait for a disk. Cost: only partitions with
    /// a problem are visited.
    pub fn problems(&self) -> Vec<Problem> {
        let mut problems: Vec<_> = self.of_etcd().collect();
        problems.extend(disks::of_directories(&self.cx.log_dirs.directories()));
        problems.extend(disks::of_logs(&self.cx.log_dirs.failing()));
        problems.extend(self.of_replication());
        problems.extend(self.of_logs());
        problems.extend(self.records_on_other_disks());
        problems.extend(self.drained());
        problems.extend(self.stopped_mirrors());
        problems.extend(self.share_groups.share_problems());
        problems.extend(self.cx.health.found(Severity::Failure));
        problems
    }

    /// Returns the problems that are not yet failures. Cost: the topics that have changed since the last
    /// call, and those with a warning.
    pub fn warnings(&self) -> Vec<Problem> {
        let database = self.cx.metadata.etcd_database();

        let mut warnings = Vec::new();
        warnings.extend(self.shared_racks());
        warnings.extend(self.shared_nodes());
        warnings.extend(etcd::refusals(&database));
        warnings.extend(etcd::outdated_endpoints(&database.members.outdated_endpoints));
        warnings.extend(etcd::without_authentication(&database));
        warnings.extend(self.leaderships_drained());
        warnings.extend(self.records_set_aside());
        warnings.extend(self.many_producers());
        warnings.extend(self.open_logs_limited());
        warnings.extend(self.compaction_behind());
        warnings.extend(limits::of_prefixes(&self.cx.prefix_sizes.all()));
        warnings.extend(self.cx.health.found(Severity::Warning));
        warnings
    }

    fn records_on_other_disks(&self) -> Option<Problem> {
        let missing = self.replicas.on_other_disks();
        let partitions = count_with_first(missing.len(), "partition", missing.first()?);

        let problem = Message {
            fact: &format!(
                "a broker with this id has run on other log directories, as the only in-sync replica of \
                 {partitions}. Either two brokers have one node.id, or these directories are from an older \
                 snapshot"
            ),
            consequence: "any records that it has accepted are missing here",
            repair: "keep the other directories, print their records with `ketcd log dump`, and produce them \
                again. `ketcd cluster accept-loss` lists all partitions, and ends this report",
        }
        .of(ProblemKind::RecordsOnOtherDisks, missing.len());
        Some(problem)
    }

    /// A drain outlasts a restart, so it is easy to forget.
    fn leaderships_drained(&self) -> Option<Problem> {
        let image = self.cx.image();
        let id = self.cx.id();
        if !self.cx.config.is_draining(&self.cx.dynamic(&image)) || is_leaving(&image, id) {
            return None;
        }

        let warning = Message {
            fact: "it is drained of leaderships, so it only follows",
            consequence: "the other brokers lead its partitions",
            repair: &format!(
                "after the maintenance, run `ketcd cluster drain {id} --undo` and `ketcd cluster elect`. If \
                 the broker's file has ketcd.draining or ketcd.leaving, first remove that and restart it"
            ),
        }
        .of(ProblemKind::LeadershipsDrained, 1);
        Some(warning)
    }

    fn drained(&self) -> Option<Problem> {
        let image = self.cx.image();
        let id = self.cx.id();
        let is_empty = || self.cx.replica_counts.lock().of(&image).get(&id).is_none_or(|count| *count == 0);
        if !(is_leaving(&image, id) && is_empty()) {
            return None;
        }

        let when = if kept_logs::is_needed(&image, id) {
            " when no topic of `ketcd topic list --deleted` needs its logs any more"
        } else {
            ""
        };
        let problem = Message {
            fact: "it is drained",
            consequence: "it takes no replicas",
            repair: &format!(
                "stop it permanently{when}. To use it again, run `ketcd cluster drain {id} --undo` and \
                 `ketcd cluster rebalance`"
            ),
        }
        .of(ProblemKind::Drained, 1);
        Some(problem)
    }

    /// The partitions of this broker that have had a problem since the start.
    fn troubled(&self) -> Vec<Arc<Partition>> {
        let mut partitions = self.replicas.partition_events.troubled.all();
        partitions.retain(|one| {
            let held = self.cx.partitions.partition(one.name().topic.as_str(), one.name().partition);
            held.is_some_and(|held| Arc::ptr_eq(&held, one))
        });
        partitions
    }
}
