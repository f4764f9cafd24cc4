//! A restore of etcd from a backup (rule E13): brokers that notice it refuse etcd, until an operator restarts
//! them with `etcd.accept.rollback`.
//!
//! These notice it: a process whose image is newer than etcd, a process whose disk records a higher revision,
//! and a replica whose log has a newer leader epoch than its record. A broker that was down since before the
//! backup, or that lost its disk, cannot notice it. Neither can a broker that had seen only a few of the lost
//! revisions, if etcd reaches the same revision again before the broker has checked often enough. So the
//! simulated operator restarts such brokers with `etcd.accept.rollback` at once, and all others later.

use std::collections::BTreeMap;

use ketcd_base::types::BrokerId;
use ketcd_replication::restored::{ComparedLog, ComparedLogs};

use super::{Event, World};
use crate::etcd::State;
use crate::node::Loss;
use crate::topic_id;

/// The steps, in order; the last one repeats.
#[derive(Debug, Clone, Copy)]
pub enum Step {
    Backup,
    Restore,
    /// The operator restarts a broker with `etcd.accept.rollback`.
    Accept,
}

/// A lead in revisions that etcd may make up before a broker has noticed the restore.
const SMALL_REVISION_LEAD: i64 = 12;

/// The progress of a restore.
#[derive(Debug, Default)]
pub struct Restoring {
    backup: Option<State>,
    /// Every process that starts from now on accepts the restored etcd.
    accepting: bool,
}

impl World {
    /// Schedules a backup at `from` and its restore at `to`.
    pub fn goes_back(&mut self, from: u64, to: u64) {
        self.at(from, Event::Restoring(Step::Backup));
        self.at(to, Event::Restoring(Step::Restore));
    }

    pub(super) fn restoring_goes_on(&mut self, step: Step) {
        match step {
            _ if self.chaos.is_none() => {} // every fault has ended
            Step::Backup => self.backup(),
            Step::Restore if self.forgets() < 2 * SMALL_REVISION_LEAD => {
                let at = self.now + 150;
                self.at(at, Event::Restoring(Step::Restore));
            }
            Step::Restore => {
                self.restore();
                let ids = self.brokers();
                let noticed = self.etcd.state.revision + SMALL_REVISION_LEAD;
                for id in ids {
                    let running = self.nodes[&id].process.as_ref();
                    if running.is_some_and(|process| process.image.revision <= noticed) {
                        self.accept(id);
                    }
                }
                let at = self.now + self.random.between(400, 2_500);
                self.at(at, Event::Restoring(Step::Accept));
            }
            Step::Accept => {
                let brokers = self.brokers();
                let next = self.random.pick(&brokers);
                self.accept(next);
                let at = self.now + self.random.between(50, 600);
                self.at(at, Event::Restoring(Step::Accept));
            }
        }
    }

    /// The logs that brokers list to each other after a restore.
    pub(super) fn logs_to_compare(&self) -> BTreeMap<i32, ComparedLogs> {
        let mut logs = BTreeMap::<i32, ComparedLogs>::new();
        let nodes = self.nodes.values().filter(|node| self.etcd.generation > 0 && !node.paused);
        for process in
            nodes.filter_map(|node| node.process.as_ref()).filter(|process| !process.is_fenced(self.now))
        {
            let image = &process.image;
            let Some(topic) = image.topics.get(&topic_id()) else { continue };
            for replica in process.replicas.values().filter(|replica| replica.ready_at <= self.now) {
                let state = topic.partition(replica.partition);
                let is_restored = state.is_some_and(|state| image.is_from_backup(topic, state));
                if is_restored && let Some(log) = replica.compared_log() {
                    logs.entry(replica.partition).or_default().insert(process.id, log);
                }
            }
            for (partition, state) in (0..).zip(&topic.partitions) {
                let has_log = process.replicas.contains_key(&partition);
                if image.is_from_backup(topic, state) && !state.replicas.contains(&process.id) && !has_log {
                    logs.entry(partition).or_default().insert(process.id, ComparedLog::NONE);
                }
            }
        }
        logs
    }

    /// Returns the logs that `candidate` would learn of if it asked the brokers about each of its partitions
    /// without a leader.
    pub(super) fn leaderless_logs(&self, candidate: BrokerId) -> BTreeMap<i32, ComparedLogs> {
        let logs_of = |partition: i32| {
            // A process on a copied disk is not registered, so no candidate asks it.
            let asked = self.nodes.values().filter(|node| !node.paused && node.host == node.id.get());
            let running = asked.filter_map(|node| node.process.as_ref());
            let logs = running.filter_map(|process| match process.replicas.get(&partition) {
                Some(replica) => (replica.ready_at <= self.now).then(|| (process.id, replica.intact_log())),
                None => Some((process.id, ComparedLog::OFFLINE)),
            });
            (partition, logs.collect())
        };
        let replicas = self.nodes[&candidate].process.iter().flat_map(|process| process.replicas.values());
        replicas
            .filter(|replica| replica.campaign.vacant_since.is_some())
            .map(|replica| logs_of(replica.partition))
            .collect()
    }

    /// How many revisions a restore would lose.
    fn forgets(&self) -> i64 {
        self.restoring.backup.as_ref().map_or(0, |backup| self.etcd.state.revision - backup.revision)
    }

    /// Keeps a copy of the current state of etcd.
    pub fn backup(&mut self) {
        self.restoring.backup = Some(self.etcd.state.clone());
    }

    /// Restores the backup. The etcd members are new: pending requests are dropped.
    pub fn restore(&mut self) {
        let Some(state) = self.restoring.backup.take() else { return };
        self.note(|| format!("-- etcd goes back to revision {}", state.revision));
        self.queue.retain(|_, event| !matches!(event, Event::Request { .. }));
        self.held.retain(|event| !matches!(event, Event::Request { .. }));
        let now = self.now;
        self.etcd.restore(state, now);
        self.checker.restored(&self.etcd);
        self.nodes.values_mut().flat_map(|node| &mut node.process).for_each(|process| process.wishes.clear());
        let ids: Vec<BrokerId> = self.nodes.keys().copied().collect();
        for id in ids {
            self.notify(id);
        }
    }

    /// The operator restarts a broker with `etcd.accept.rollback`, unless it already runs with that.
    pub fn accept(&mut self, id: BrokerId) {
        self.restoring.accepting = true;
        let accepts = self.nodes[&id].process.as_ref().is_some_and(|process| process.accepts);
        if !accepts {
            self.crash(id, Loss::Nothing);
            self.start(id);
        }
    }

    /// Restarts brokers that have not noticed the restore yet, before etcd reaches the revision that they
    /// have seen.
    pub(super) fn evidence_wears_off(&mut self) {
        if self.etcd.generation == 0 || self.chaos.is_none() {
            return;
        }
        let soon = self.etcd.state.revision + SMALL_REVISION_LEAD;
        for id in self.brokers() {
            let unsure =
                self.nodes[&id].process.as_ref().filter(|process| !process.accepts && !process.refused);
            if unsure.is_some_and(|process| process.seen.max(process.image.revision) <= soon) {
                self.accept(id);
            }
        }
    }

    /// The operator's last step, after all faults have ended.
    pub(crate) fn heal_the_past(&mut self, id: BrokerId) {
        let refused = self.nodes[&id].process.as_ref().is_some_and(|process| process.refused);
        if self.etcd.generation > 0 {
            self.accept(id);
        } else if refused {
            // etcd only seemed to have gone back: a lagging member answered the reads.
            self.crash(id, Loss::Nothing);
        }
    }

    /// Whether a process that starts now accepts the restored etcd.
    pub(super) fn begins_with_acceptance(&mut self, id: BrokerId) -> bool {
        let notices = self.nodes[&id].disk.highest > self.etcd.state.revision + SMALL_REVISION_LEAD;
        let accepts = self.etcd.generation > 0 && (self.restoring.accepting || !notices);
        self.restoring.accepting |= accepts;
        accepts
    }
}
