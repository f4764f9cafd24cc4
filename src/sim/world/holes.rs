//! A model of the questions about damaged records that the controller asks the replicas (rule U4). It uses no
//! random numbers.

use std::collections::BTreeMap;

use ketcd_base::types::BrokerId;
use ketcd_client::reports::ReplicaHoles;
use ketcd_replication::reassignment::{KnownHoles, Question};

use super::World;
use crate::at;
use crate::process::Process;

impl World {
    /// The damage that `asker` would learn of before a preferred election, or when it has holes itself.
    pub(super) fn known_holes(&self, asker: BrokerId) -> BTreeMap<i32, KnownHoles> {
        let mut holes = BTreeMap::<i32, KnownHoles>::new();
        let asks = |process: &Process| {
            !process.wishes.is_empty() || process.replicas.values().any(|it| it.log.scrubbed.is_some())
        };
        if !self.nodes[&asker].process.as_ref().is_some_and(asks) {
            return holes;
        }

        for process in self.nodes.values().filter_map(|node| node.process.as_ref()) {
            for (partition, replica) in &process.replicas {
                holes.entry(*partition).or_default().insert(process.id, replica.log.holes());
            }
        }
        holes
    }

    /// Runs one round of the log checks of the controller on `host`.
    pub(super) fn check_logs(&mut self, host: BrokerId) {
        let mut checks = std::mem::take(&mut self.process_mut(host.get()).log_checks);
        for (partition, check) in &mut checks {
            for question in check.questions() {
                if let Some(report) = self.read_log(host, *partition, &question) {
                    check.note(&question, report);
                }
            }
        }
        self.process_mut(host.get()).log_checks = checks;
    }

    /// Lets a replica read the offsets of the question. `None` if it cannot respond.
    fn read_log(&mut self, asker: BrokerId, partition: i32, question: &Question) -> Option<ReplicaHoles> {
        let is_cut = self.net.cut.contains(&(asker, question.broker))
            || self.net.cut.contains(&(question.broker, asker));
        let node = self.nodes.get_mut(&question.broker).filter(|node| !node.paused && !is_cut)?;
        let replica = node.process.as_mut()?.replicas.get_mut(&partition)?;
        if replica.is_out_of_service() || replica.ready_at > self.now {
            return None;
        }

        let log = &mut replica.log;
        let found = log.flipped.take_if(|index| question.offsets.contains(&at(*index).get()));
        log.scrubbed = log.scrubbed.or(found);

        let report = ReplicaHoles { with_files: 0..log.end().get(), holes: log.holes(), is_checked: false };
        Some(ReplicaHoles { is_checked: !report.has_hole_in(&question.offsets), ..report })
    }
}
