//! A model of the questions about damaged records that the controller asks the replicas (rule U4). It uses no
//! random numbers.

use std::collections::BTreeMap;
use std::ops::Range;

use ketcd_base::types::BrokerId;
use ketcd_client::reports::ReplicaHoles;
use ketcd_replication::reassignment::{KnownHoles, Question};

use super::World;
use crate::at;
use crate::log::Log;

fn holes_of(log: &Log) -> Vec<Range<i64>> {
    log.scrubbed.iter().map(|index| at(*index).get()..at(index + 1).get()).collect()
}

impl World {
    /// The damage that `asker` would learn of before a preferred election.
    pub(super) fn known_holes(&self, asker: BrokerId) -> BTreeMap<i32, KnownHoles> {
        let mut holes = BTreeMap::<i32, KnownHoles>::new();
        if self.nodes[&asker].process.as_ref().is_none_or(|process| process.wishes.is_empty()) {
            return holes;
        }

        for process in self.nodes.values().filter_map(|node| node.process.as_ref()) {
            for (partition, replica) in &process.replicas {
                holes.entry(*partition).or_default().insert(process.id, holes_of(&replica.log));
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

        let report = ReplicaHoles { with_files: 0..log.end().get(), holes: holes_of(log), is_checked: false };
        Some(ReplicaHoles { is_checked: !report.has_hole_in(&question.offsets), ..report })
    }
}
