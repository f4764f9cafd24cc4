//! Repairs one bad replica: takes it offline, cuts its log before the damage, and lets it fetch the records
//! again (rules S9, F9). [`ketcd_replication::repair`] decides each step, and this file carries the steps
//! out.
//!
//! For example, a follower has a hole, a range of damaged records, at offset 40. The leader checks its own
//! records from 40 on, and agrees to the cut. The follower goes offline, waits until the partition record in
//! etcd no longer counts on it, truncates its log at 40, and comes back online. If the leader changes before
//! the cut, the agreement is void, and the follower comes back with its log as it is.

use std::sync::Arc;

use ketcd_base::types::{BrokerId, Offset};
use ketcd_base::{debug, error, info};
use ketcd_log::{Missing, Unusable};
use ketcd_replication::repair::{Cause, Step, next_step};
use ketcd_replication::{OfflineReason, Partition, Stage};

use super::PACE;
use super::checks::leader_of;
use crate::replicas::Replicas;

/// What is wrong with a replica, and where its repair has to begin.
#[derive(Clone, Copy)]
struct Fault {
    cause: Cause,
    /// The replica has to fetch the records from this offset on again.
    from: Offset,
}

/// A leader has shown that it can serve the records that the repair of `fault` cuts.
#[derive(Clone, Copy)]
struct Agreement {
    fault: Fault,
    leader: BrokerId,
}

/// The state of the task that repairs one replica which does not lead.
pub(super) struct Repair {
    replicas: Arc<Replicas>,
    partition: Arc<Partition>,
    agreement: Option<Agreement>,
    /// The segment before this offset has already been checked for holes. A repair may wait for days, and
    /// must not read that segment again each second.
    checked_before: Option<Offset>,
    /// Whether a step has already failed. Only the first failure is logged as an error.
    has_failed: bool,
}

impl Repair {
    pub fn new(replicas: Arc<Replicas>, partition: Arc<Partition>) -> Self {
        Self { replicas, partition, agreement: None, checked_before: None, has_failed: false }
    }

    /// Takes steps of the repair until the replica is online without a fault, becomes the leader, or is no
    /// longer assigned to this broker.
    pub async fn run(mut self) {
        while self.is_held() && self.partition.check_leader(None).is_err() {
            let stage = self.stage();
            match self.fault(stage) {
                Some(fault) => self.take_step(fault, stage).await,
                // A log does not show its damage while a storage thread works on it.
                None if stage.is_some() => self.wait(stage).await,
                None => return,
            }
        }
    }

    async fn take_step(&mut self, fault: Fault, stage: Option<Stage>) {
        let agreed_from = self.agreed_from(fault);
        let outcome = match next_step(fault.cause, stage, agreed_from.is_some()) {
            Step::Wait => return self.wait(stage).await,
            Step::AskLeader => {
                self.agreement = self.ask_leader(fault).await;
                if self.agreement.is_none() {
                    self.wait(stage).await;
                }
                return;
            }
            Step::GoOffline => return self.go_offline(fault.cause),
            Step::Rejoin => return self.rejoin_uncut(fault).await,
            Step::Cut => self.cut(fault.cause, agreed_from.unwrap_or(fault.from)).await,
            Step::GiveUpEnd => self.give_up_end().await,
        };

        if let Err(cause) = outcome {
            self.log_failure(&cause);
            self.wait(self.stage()).await;
        }
    }

    /// Returns whether this broker still hosts the replica that is being repaired.
    fn is_held(&self) -> bool {
        self.replicas.held(self.partition.id()).is_some_and(|held| Arc::ptr_eq(&held, &self.partition))
    }

    fn stage(&self) -> Option<Stage> {
        self.partition.stages_of_repair().map(|stages| *stages.borrow())
    }

    fn fault(&self, stage: Option<Stage>) -> Option<Fault> {
        let found = match self.partition.log().damage() {
            Some(Unusable::EndMissing { end, .. }) => Some(Fault { cause: Cause::MissingEnd, from: end }),
            Some(Unusable::Corrupt(hole)) => {
                let from = Offset::new(hole.offsets.start).unwrap_or_default();
                Some(Fault { cause: Cause::HoleInClosedLog, from })
            }
            _ => {
                let cause =
                    if self.partition.has_missed_removals() { Cause::MissedRemovals } else { Cause::Hole };
                self.partition.start_of_repair().map(|from| Fault { cause, from })
            }
        };

        // After a cut has failed, the log is opened again and no longer knows its holes. The agreement still
        // has the fault.
        let agreed = self.agreement.map(|agreement| agreement.fault);
        found.or(agreed.filter(|fault| stage.is_some() && fault.cause.leaves_log_open()))
    }

    /// Returns the offset at which the current leader has agreed to a cut, if that cut removes `fault`.
    /// Returns `None` while etcd is unreachable, because this broker then does not know who leads.
    fn agreed_from(&self, fault: Fault) -> Option<Offset> {
        let cx = &self.replicas.cx;
        let agreement = self.agreement?;
        let is_current = cx.is_etcd_reachable() && leader_of(cx, &self.partition) == Some(agreement.leader);
        (is_current && agreement.fault.from <= fault.from).then_some(agreement.fault.from)
    }

    async fn ask_leader(&mut self, fault: Fault) -> Option<Agreement> {
        let is_open = fault.cause.leaves_log_open();
        if is_open && !self.confirm_start(fault.from).await {
            return None;
        }
        // Without etcd the replica could not leave the ISR, so going offline would hold back the high
        // watermark.
        let Self { replicas, partition, .. } = &*self;
        if !replicas.cx.is_etcd_reachable() {
            return None;
        }

        let leader = replicas.leader_that_serves(partition, fault.from).await?;
        // The leader also checks that writes can go on without this replica, but a leader of an earlier
        // version does not do so in all cases.
        let stops_writes = is_open
            && replicas.is_needed_for_writes(&replicas.cx.image(), self.partition.id(), replicas.cx.id());
        (!stops_writes).then_some(Agreement { fault, leader })
    }

    /// Returns whether the repair of an open log still has to begin at `from`. That offset can move for two
    /// reasons: an unreadable file may have become readable, and the segment that becomes the active segment
    /// after the cut may have a hole too.
    async fn confirm_start(&mut self, from: Offset) -> bool {
        let log = self.partition.log();
        if log.retry_bad_files().await.is_err() {
            return false;
        }

        if self.checked_before != Some(from) {
            if log.check_offsets(from.get() - 1..from.get()).await.is_err() {
                return false;
            }
            self.checked_before = Some(from);
        }
        self.partition.start_of_repair() == Some(from)
    }

    /// Waits for the next attempt, or until the replica has left the stage `seen`.
    async fn wait(&self, seen: Option<Stage>) {
        match self.partition.stages_of_repair() {
            Some(mut stages) => {
                let has_left = async { stages.wait_for(|stage| Some(*stage) != seen).await.is_ok() };
                let _ = tokio::time::timeout(PACE, has_left).await;
            }
            None => tokio::time::sleep(PACE).await,
        }
    }

    fn go_offline(&self, cause: Cause) {
        let reason = if cause == Cause::MissedRemovals {
            OfflineReason::MissedRemovals
        } else {
            OfflineReason::Damaged
        };
        drop(self.partition.take_offline(reason));
    }

    async fn cut(&mut self, cause: Cause, from: Offset) -> Result<(), Unusable> {
        let partition = &self.partition;
        partition.set_damaged_records_aside().await?;
        if cause.leaves_log_open() {
            partition.log().cut_from(from).await?;
        } else {
            partition.log().accept_damage(None).await?;
        }

        if cause == Cause::MissingEnd {
            self.replicas.losses.forget_lost_end(partition.id());
        }

        let name = partition.name();
        let end = partition.log().log_end_offset();
        if cause == Cause::MissedRemovals {
            info!(
                partition = %name,
                "the log may have missed tombstones or transaction markers, and is copied from the leader \
                 again"
            );
        } else if !matches!(partition.offline_state(), Some((OfflineReason::Gone, _))) {
            info!(
                partition = %name, %end,
                "the log is truncated before its damage; the rest is fetched from the leader"
            );
        }
        self.rejoin();
        Ok(())
    }

    /// Brings the last copy of a partition back online without the missing end of its log, and notes that
    /// those records are lost.
    async fn give_up_end(&mut self) -> Result<(), Unusable> {
        let Some(Unusable::EndMissing { end, known }) = self.partition.log().damage() else { return Ok(()) };
        // The loss is stored before the wait for the group coordinators. The broker may stop during that
        // wait, and its next start would not know that a log directory was missing.
        self.store_lost_end(Missing { from: end, to: known }).await;

        let skip_to = self.end_for_only_replica().await;
        if let Some(to) = skip_to.filter(|to| *to > known) {
            self.store_lost_end(Missing { from: end, to }).await;
        }
        // Another replica may have begun to lead meanwhile.
        if self.stage() != Some(Stage::LastCopy) {
            return Ok(());
        }

        if let Some(missing) = self.partition.log().accept_damage(skip_to).await? {
            self.partition.note_lost(missing);
        }
        self.rejoin();
        Ok(())
    }

    async fn store_lost_end(&self, missing: Missing) {
        self.replicas.losses.note_lost_end(self.partition.id(), missing);
        self.replicas.losses.store().await;
    }

    /// Returns the offset to which a partition's only replica skips, so that no consumed offset is used
    /// twice. Returns `None` for a replicated partition, whose replicas compare leader epochs instead, and
    /// for a mirror, which gets the same records again (rule M5).
    async fn end_for_only_replica(&self) -> Option<Offset> {
        if self.partition.log().config().is_mirror {
            return None;
        }

        let (topic, index) = self.partition.id();
        let is_only_replica = self.replicas.cx.image().partition(topic, index)?.has_one_copy();
        if is_only_replica { Some(self.replicas.largest_committed(&self.partition).await) } else { None }
    }

    /// Brings the replica back online with its log as it is, because the repair cannot go on now.
    async fn rejoin_uncut(&mut self, fault: Fault) {
        self.rejoin();

        // If a cut has failed, the log was opened again. It has then either forgotten its hole, which a check
        // must find again, or stayed closed because of the hole.
        let log = self.partition.log();
        if log.settled().await.is_err_and(|error| error.is_damage()) {
            return self.go_offline(Cause::HoleInClosedLog);
        }
        if fault.cause == Cause::Hole && log.holes().is_empty() {
            let _ = log.check_offsets(fault.from.get()..fault.from.get() + 1).await;
        }
    }

    fn rejoin(&mut self) {
        self.agreement = None;
        self.checked_before = None;
        self.has_failed = false;
        self.partition.rejoin();
    }

    fn log_failure(&mut self, cause: &Unusable) {
        let name = self.partition.name();
        if std::mem::replace(&mut self.has_failed, true) {
            debug!(partition = %name, %cause, "the log still cannot be repaired");
        } else {
            error!(
                partition = %name, %cause,
                "the log cannot be repaired; the broker tries again each second"
            );
        }
    }
}
