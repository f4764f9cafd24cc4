//! An offline replica: its broker removes it from the partition's record (rules S9, B5).

use std::sync::atomic::Ordering;

use ketcd_base::types::LeaderEpoch;
use ketcd_base::{info, warn};
use ketcd_metadata::image::{ClusterImage, ReplicaEntry};
use ketcd_metadata::txn::partitions::PartitionChange;
use tokio::sync::watch;

use super::Partition;
use crate::election::ElectionRules;
use crate::offline::{self, Decision, OfflineReason, Stage};

pub(super) struct OfflineReplica {
    reason: OfflineReason,
    /// The newest leader epoch in which it led or followed.
    last_role: LeaderEpoch,
    stage: watch::Sender<Stage>,
    /// The role was applied since the replica went offline, so it does not fetch any more. Before that, the leader could add it to
    /// the ISR again.
    pub applied: bool,
    in_flight: bool,
}

impl Partition {
    /// Takes this replica offline for `reason`: it neither leads nor follows nor sends ballots, and its broker removes it
    /// from the record in etcd ([`offline::decide`]), with retries. The offline state is not stored on the disk: after a restart the
    /// reason must be found again, so the damaged files must stay until [`Stage::Replaceable`].
    ///
    /// The returned receiver follows the [`Stage`]. At [`Stage::Replaceable`] another replica leads: the caller repairs the log, for
    /// example by truncating it before the damage, and calls [`Partition::rejoin`]. Any stage can follow any other: a last copy
    /// becomes replaceable as soon as another replica leads. A second call can only replace a temporary reason by one that needs a repair.
    pub fn take_offline(&self, reason: OfflineReason) -> watch::Receiver<Stage> {
        let mut assigned = self.assigned.write();
        if let Some(offline_state) = &mut assigned.offline_state {
            if offline_state.reason.is_temporary() && !reason.is_temporary() {
                offline_state.reason = reason;
                // For a temporary reason, the replica has stayed in the ELR.
                offline_state.stage.send_replace(Stage::Pending);
                self.partition_events.busy.add(self);
            }
            return offline_state.stage.subscribe();
        }
        // A new disk lacks all logs: the caller logs one line for them.
        if reason != OfflineReason::Gone {
            warn!(partition = %self.name, reason = reason.reason(), "replica is offline");
        }
        let (stage, stages) = watch::channel(Stage::Pending);
        let last_role = assigned.last_begun;
        assigned.offline_state =
            Some(OfflineReplica { reason, last_role, stage, applied: false, in_flight: false });
        self.end_role(assigned);
        self.partition_events.troubled.add(self);
        self.partition_events.request_roles();
        stages
    }

    /// Why the replica must go offline after the opening of its log has found damage.
    pub(super) fn kind_of_damage(&self) -> OfflineReason {
        if self.log.lacks_directory() {
            OfflineReason::Gone
        } else if self.log.lacks_end() {
            OfflineReason::Shortened
        } else {
            OfflineReason::Damaged
        }
    }

    /// Why this replica is offline; `None` if it is online.
    pub fn offline_state(&self) -> Option<(OfflineReason, Stage)> {
        let assigned = self.assigned.read();
        assigned.offline_state.as_ref().map(|it| (it.reason, *it.stage.borrow()))
    }

    /// Follows the [`Stage`] of a replica that is offline until it is repaired. `None` if it is online, or offline for a temporary reason.
    pub fn stages_of_repair(&self) -> Option<watch::Receiver<Stage>> {
        let assigned = self.assigned.read();
        assigned.offline_state.as_ref().filter(|it| !it.reason.is_temporary()).map(|it| it.stage.subscribe())
    }

    /// Brings the replica back online: it takes its role from the newest image. The log must be intact to its end, or be the best copy
    /// that exists.
    pub fn rejoin(&self) {
        let Some(offline_state) = self.assigned.write().offline_state.take() else { return };
        self.has_missed_removals.store(false, Ordering::Relaxed);
        if offline_state.reason != OfflineReason::Gone {
            info!(partition = %self.name, "replica is online again");
        }
        self.partition_events.request_roles();
    }

    /// Returns the change that removes this replica from the record, if `image` requires one, and marks it as sent until
    /// [`Partition::end_offline_change`].
    pub fn next_offline_change(
        &self,
        image: &ClusterImage,
        me: ReplicaEntry,
        rules: ElectionRules,
    ) -> Option<PartitionChange> {
        let mut assigned = self.assigned.write();
        let offline_state = assigned.offline_state.as_mut().filter(|it| it.applied && !it.in_flight)?;
        let at = image.at(self.topic_id, self.name.partition);
        let reason = offline_state.reason;
        let last_role = offline_state.last_role;
        match offline::decide(at, me, reason, last_role, rules) {
            Decision::Write(change) => {
                offline_state.in_flight = true;
                offline_state.stage.send_replace(Stage::Pending);
                Some(*change)
            }
            Decision::Reached(stage) => {
                let is_new =
                    offline_state.stage.send_if_modified(|known| std::mem::replace(known, stage) != stage);
                if is_new && stage == Stage::LastCopy {
                    warn!(partition = %self.name, reason = reason.reason(), "no other replica has the committed records");
                }
                if !reason.is_temporary() {
                    self.partition_events.to_repair.add(self);
                }
                None
            }
        }
    }

    /// Call this when the change has an outcome, also an unknown one. The image shows the outcome.
    pub fn end_offline_change(&self) {
        if let Some(offline_state) = &mut self.assigned.write().offline_state {
            offline_state.in_flight = false;
        }
    }
}
