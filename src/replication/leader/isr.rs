//! The changes of the ISR that a leader proposes, and their outcomes (rules L4 to L6).

use std::time::Duration;

use ketcd_base::types::mutation::{Mutation, mutated};
use ketcd_base::types::{BrokerEpoch, BrokerId, PartitionEpoch};
use ketcd_metadata::PartitionOutcome;
use ketcd_metadata::image::{ClusterImage, ReplicaData, ReplicaEntry};
use ketcd_metadata::txn::partition_ref::PartitionRef;
use ketcd_metadata::txn::partitions::{PartitionChange, Precondition};

use super::{Follower, Leader, Pending};
use crate::{election, members};

impl Leader {
    /// Whether this follower can now join the ISR. Cheap: called after every fetch.
    pub fn may_grow(&self, id: BrokerId) -> bool {
        let near = |follower: &Follower| {
            !follower.in_isr
                && follower.may_join
                && self.has_joining_position(follower)
                && !self.waits_for_link(follower)
        };
        self.in_flight.is_none() && self.pending.is_none() && self.follower(id).is_some_and(near)
    }

    /// Whether no change of the record is under way, and none can become due before the next append, fetch or image.
    pub fn is_idle(&self) -> bool {
        let rests = |follower: &Follower| match follower.log_end {
            Some(log_end) if follower.in_isr => follower.may_join && log_end >= self.log_end,
            log_end => !follower.in_isr && log_end.is_none(),
        };
        let is_settled = self.pending.is_none() && self.in_flight.is_none() && !self.committed.recovering;
        is_settled && self.followers.iter().all(rests) && !self.is_cut_off()
    }

    /// To be called before the first append after a pause. Followers do not repeat their positions of idle partitions, so those that have all
    /// records get a third of `replica.lag.time.max.ms` to fetch the new ones (rule L6).
    pub fn end_idle(&mut self, now: Duration) {
        let at_least = now.saturating_sub(self.rules.lag_max - self.rules.lag_max / 3);
        for follower in self.followers.iter_mut().filter(|follower| follower.log_end >= Some(self.log_end)) {
            follower.caught_up_at = follower.caught_up_at.max(Some(at_least));
            follower.last_fetch = Some((now, self.log_end));
        }
    }

    /// The next change of the record that this leader needs, if any: a hand-over (rule L15), members that leave (rules L6, L14), followers
    /// that join (rule L5), the end of the recovery (rule L13), the removal of the ELR (rule U2), or a write that settles an unknown
    /// outcome (rule E9). The caller reports the change as sent ([`Leader::sent`]) and later its outcome ([`Leader::outcome`]). `image`
    /// must contain the record that was observed last. `None` while an outcome is outstanding.
    pub fn propose(&self, at: PartitionRef<'_>, now: Duration) -> Option<PartitionChange> {
        let image = at.image;
        let waits =
            self.in_flight.is_some() && (self.pending.is_some() || !mutated(Mutation::L4OtherOutcome));
        if waits || !image.is_registered(self.me) {
            return None;
        }
        if let Some(pending) = &self.pending {
            return pending.outcome_unknown.then(|| self.rewrite_unchanged(at)).flatten();
        }
        let shown = image.partition(at.topic, at.partition)?;
        if shown.partition_epoch != self.committed.partition_epoch || shown.leader_epoch != self.epoch {
            return None;
        }
        if let Some(hand_over) = self.hand_over {
            return election::hand_over_when_cut_off(
                at,
                self.me,
                hand_over.to,
                self.rules.min_insync_replicas,
            );
        }

        let mut preconditions = vec![Precondition::BrokerEpochCurrent(self.me)];
        let mut reasons: Vec<String> = Vec::new();
        let mut isr = self.remaining_members(image, now, &mut reasons);
        preconditions.extend(members::intact(
            isr.iter().filter(|entry| entry.id != self.me.id || entry.epoch != self.me.epoch),
        ));
        if !self.committed.recovering || mutated(Mutation::L13ExpandBeforeRecovered) {
            for follower in &self.followers {
                let id = &follower.id;
                // A member that lags may still be at the high watermark, because it holds it back. It leaves in this change and may
                // join in a later one. A member that lost data leaves and joins in the same change.
                let lags = self
                    .committed
                    .isr
                    .iter()
                    .any(|entry| entry.id == *id && image.replica_data(*entry) != ReplicaData::MaybeLost);
                if !lags
                    && isr.iter().all(|entry| entry.id != *id)
                    && let Some(epoch) = self.joining_epoch(*id, follower, image)
                {
                    isr.push(ReplicaEntry { id: *id, epoch });
                    reasons.push(format!("{id} has caught up"));
                    // The broker has the epoch that fetched, and has neither begun to shut down nor restarted since (rule E4).
                    if !mutated(Mutation::E4NoEpoch) {
                        preconditions.push(Precondition::RegistrationUnchanged {
                            broker: *id,
                            mod_revision: follower.registration,
                        });
                    }
                }
            }
        } else {
            reasons.push("the leader has recovered".to_owned());
        }
        if !self.committed.elr.is_empty() && isr.len() >= self.min_isr() && !mutated(Mutation::U2NoClear) {
            reasons.push("min.insync.replicas is met, the ELR is cleared".to_owned());
        }
        if reasons.is_empty() {
            return None;
        }
        let elr = members::next_elr(image, &self.committed, &isr, self.min_isr());
        preconditions.extend(members::intact(&elr));
        at.change(preconditions, |value| {
            value.isr = isr;
            value.elr = elr;
            value.recovering = false;
            value.why = format!("leader {}: {}", self.me.id, reasons.join(", "));
        })
    }

    /// The members that stay in the ISR. Adds to `reasons` why the others leave.
    fn remaining_members(
        &self,
        image: &ClusterImage,
        now: Duration,
        reasons: &mut Vec<String>,
    ) -> Vec<ReplicaEntry> {
        let mut isr = Vec::new();
        for entry in &self.committed.isr {
            match self.removal_reason(*entry, image, now) {
                Some(why) => reasons.push(format!("{} leaves: {why}", entry.id)),
                None => isr.push(*entry),
            }
        }

        while let Some(place) = isr.iter().position(|entry| self.leaves_early(entry.id, &isr)) {
            reasons.push(format!("{} leaves: its link to the leader is broken", isr.remove(place).id));
        }
        isr
    }

    /// Why an entry is removed from the ISR; `None` if it stays. The leader itself stays (rule L6).
    fn removal_reason(
        &self,
        entry: ReplicaEntry,
        image: &ClusterImage,
        now: Duration,
    ) -> Option<&'static str> {
        if entry.id == self.me.id {
            return mutated(Mutation::L6RemovesItself).then_some("seeded");
        }
        if !self.committed.replicas.contains(&entry.id) {
            return Some("it is no longer a replica");
        }
        match image.replica_data(entry) {
            ReplicaData::MaybeLost => return Some("it may have lost data"),
            ReplicaData::BrokerOffline => return Some("its lease has ended"),
            ReplicaData::Intact => {}
        }
        if image.brokers.get(&entry.id).is_some_and(|live| live.stopping) {
            return Some("it is stopping");
        }
        let follower = self.follower(entry.id)?;
        // A follower that has all records does not lag, even if it has not fetched recently (`ReplicaState.isCaughtUp`).
        let has_all = follower.log_end.is_some_and(|log_end| log_end >= self.log_end);
        (!has_all && !follower.is_caught_up(now, self.rules.lag_max)).then_some("it lags behind")
    }

    /// The broker epoch with which a follower may join now (rule L5); `None` if it may not.
    fn joining_epoch(&self, id: BrokerId, follower: &Follower, image: &ClusterImage) -> Option<BrokerEpoch> {
        let registered = follower.registered?;
        let current = image.brokers.get(&id).is_some_and(|live| live.epoch == registered);
        if !follower.may_join || !current || self.waits_for_link(follower) {
            return None;
        }
        self.has_joining_position(follower).then_some(registered)
    }

    /// Whether the follower has caught up (rule L5): its position is known in this epoch, and is neither below the
    /// high watermark nor below the start of the epoch. Before that start the high watermark may be stale.
    fn has_joining_position(&self, follower: &Follower) -> bool {
        let log_end = match follower.log_end {
            Some(log_end) => log_end,
            None if mutated(Mutation::L5NotThisEpoch) => self.log_end,
            None => return false,
        };
        (log_end >= self.high_watermark || mutated(Mutation::L5BelowHighWatermark))
            && (log_end >= self.epoch_start || mutated(Mutation::L5BelowEpochStart))
            && follower.log_start >= self.deleted_before
            && !self.fetches_backlog(follower)
    }

    /// Rewrites the record without a change, comparing the same partition epoch as the change with the unknown outcome. Afterwards
    /// the record has changed, so that outcome is settled. The entries' data is not compared: nothing new is decided, and an entry
    /// that lost data meanwhile must not make this write fail.
    fn rewrite_unchanged(&self, at: PartitionRef<'_>) -> Option<PartitionChange> {
        let preconditions = vec![Precondition::BrokerEpochCurrent(self.me)];
        let change = at.change(preconditions, |value| {
            value.why = format!("leader {}: settles the unknown outcome of a change", self.me.id);
        })?;
        (change.read == self.pending.as_ref()?.read).then_some(change)
    }

    /// Marks `change`, which this leader has just proposed, as sent: its ISR belongs to the maximal ISR from now on (rule L4), and
    /// the caller must report its outcome in every case. No other call may come between the proposal and this one, else the high
    /// watermark could pass a joining follower.
    pub fn sent(&mut self, change: &PartitionChange) {
        if self.pending.is_none() {
            let isr = change.value.value.isr.clone();
            self.pending = Some(Pending { read: change.read, isr, outcome_unknown: false });
        }
        self.in_flight = Some(change.read);
    }

    /// Applies the outcome of a change that compares `read`. An outcome of an earlier change is ignored: this leader was interrupted in its
    /// epoch after it sent that change, and has settled it since ([`Leader::resume`]).
    pub fn outcome(&mut self, read: PartitionEpoch, outcome: &PartitionOutcome) {
        if self.in_flight != Some(read) && !mutated(Mutation::L4OtherOutcome) {
            return;
        }
        self.in_flight = None;
        // An image has already shown a newer record.
        let Some(pending) = &mut self.pending else { return };
        match outcome {
            // The record has changed. The change stays pending until the image shows it; until then the maximal ISR applies (rule
            // L4).
            PartitionOutcome::Written(_) => {}
            PartitionOutcome::Unknown { .. } if !mutated(Mutation::E9UnknownIsRejected) => {
                pending.outcome_unknown = true
            }
            // The rewrite failed, which does not reveal the outcome of the change before it. A newer image or the next rewrite does
            // (rule E9).
            _ if pending.outcome_unknown => {}
            _ => self.pending = None,
        }
    }
}
