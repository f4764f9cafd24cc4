//! Takes a replica offline, and brings it back online (rules S9, B5).
//!
//! An offline replica neither leads nor follows. Its broker removes it from the ISR in the partition record,
//! which is the partition's state in etcd, so that the other replicas go on without it. [`offline::decide`]
//! computes that change.

use std::sync::atomic::Ordering;

use ketcd_base::types::LeaderEpoch;
use ketcd_base::{info, warn};
use ketcd_metadata::image::{ClusterImage, ReplicaEntry};
use ketcd_metadata::txn::partitions::PartitionChange;
use tokio::sync::watch;

use super::Partition;
use crate::election::ElectionRules;
use crate::offline::{self, Decision, OfflineReason, Stage};

/// Why a replica is offline, and how far its removal from the partition record has come.
pub(super) struct OfflineReplica {
    reason: OfflineReason,
    /// The leader epoch of the last role that had begun when the replica went offline.
    last_role: LeaderEpoch,
    stage: watch::Sender<Stage>,
    /// Whether an image was applied since the replica went offline, which stops its fetches. Until then, the
    /// leader could add the replica to the ISR again.
    pub applied: bool,
    /// Whether a change of the partition record has been sent to etcd and has no outcome yet.
    in_flight: bool,
}

impl Partition {
    /// Takes this replica offline for `reason`. It then neither leads nor follows, and does not try to be
    /// elected. Its broker removes it from the partition record in etcd ([`offline::decide`]), and retries
    /// until that succeeds. The offline state is not stored on the disk. A restart must find the reason
    /// again, so the damaged files must stay until [`Stage::Replaceable`].
    ///
    /// The returned receiver shows the [`Stage`] of the removal. At [`Stage::Replaceable`] another replica
    /// leads, so the replica's [life](crate::lifecycle) may repair the log, and then lets it
    /// [rejoin](Partition::rejoin). Any stage can follow any other: the last copy becomes replaceable as
    /// soon as another replica leads.
    ///
    /// If the replica is already offline, this call can only replace a temporary reason by a reason that
    /// needs a repair.
    pub fn take_offline(&self, reason: OfflineReason) -> watch::Receiver<Stage> {
        let mut assigned = self.assigned.write();
        if let Some(offline_state) = &mut assigned.offline_state {
            if offline_state.reason.is_temporary() && !reason.is_temporary() {
                offline_state.reason = reason;
                // The temporary reason has let the replica stay in the ELR, which it must now leave.
                offline_state.stage.send_replace(Stage::Pending);
                self.partition_events.busy.add(self);
            }
            return offline_state.stage.subscribe();
        }
        // A new disk lacks all logs, so the caller writes one log line for all of them.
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

    /// Returns why this replica is offline and how far its removal from the partition record has come, or
    /// `None` if the replica is online.
    pub fn offline_state(&self) -> Option<(OfflineReason, Stage)> {
        let assigned = self.assigned.read();
        assigned.offline_state.as_ref().map(|it| (it.reason, *it.stage.borrow()))
    }

    /// Brings the replica back online, and asks the broker to assign its role from the newest image. The log
    /// must be intact to its end, or be the best copy that exists.
    pub fn rejoin(&self) {
        let Some(offline_state) = self.assigned.write().offline_state.take() else { return };
        self.has_missed_removals.store(false, Ordering::Relaxed);
        if offline_state.reason != OfflineReason::Gone {
            info!(partition = %self.name, "replica is online again");
        }
        self.partition_events.request_roles();
    }

    /// Returns the change that removes this offline replica from the partition record, if `image` requires a
    /// change. No further change is returned until [`Partition::end_offline_change`] is called. If nothing
    /// has to be written, this updates the replica's [`Stage`].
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
                    warn!(
                        partition = %self.name, reason = reason.reason(),
                        "no other replica has the committed records"
                    );
                }
                if !reason.is_temporary() {
                    self.partition_events.to_observe.add(self);
                }
                None
            }
        }
    }

    /// Lets [`Partition::next_offline_change`] return a change again. Call this when the last change has an
    /// outcome, even an unknown outcome: the image shows whether the change was written.
    pub fn end_offline_change(&self) {
        if let Some(offline_state) = &mut self.assigned.write().offline_state {
            offline_state.in_flight = false;
        }
    }
}
