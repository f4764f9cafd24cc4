//! Decides which changes of the ISR a leader writes to etcd, and handles their outcomes (rules L4 to L6).
//!
//! Each change replaces the partition record, which is the partition's state in etcd. The caller gets a
//! change from [`Leader::propose`], marks it with [`Leader::sent`], and reports etcd's answer to
//! [`Leader::outcome`].

use ketcd_base::types::mutation::{Mutation, mutated};
use ketcd_base::types::{BrokerEpoch, BrokerId, Moment, PartitionEpoch};
use ketcd_metadata::PartitionOutcome;
use ketcd_metadata::image::{ClusterImage, ReplicaData, ReplicaEntry};
use ketcd_metadata::txn::partition_ref::PartitionRef;
use ketcd_metadata::txn::partitions::{PartitionChange, Precondition};

use super::{Follower, Leader, Pending};
use crate::{election, members};

impl Leader {
    /// Returns whether the follower `id` can join the ISR now. This runs after every fetch, so it must stay
    /// cheap.
    pub fn may_grow(&self, id: BrokerId) -> bool {
        let near = |follower: &Follower| {
            !follower.in_isr
                && follower.may_join
                && self.has_joining_position(follower)
                && !self.waits_for_link(follower)
        };
        self.in_flight.is_none() && self.pending.is_none() && self.follower(id).is_some_and(near)
    }

    /// Returns whether no change of the partition record is under way, and no change can become due before
    /// the next append, fetch or image.
    pub fn is_idle(&self) -> bool {
        let rests = |follower: &Follower| match follower.log_end {
            Some(log_end) if follower.in_isr => follower.may_join && log_end >= self.log_end,
            log_end => !follower.in_isr && log_end.is_none(),
        };
        let is_settled = self.pending.is_none() && self.in_flight.is_none() && !self.committed.recovering;
        is_settled && self.followers.iter().all(rests) && !self.is_cut_off()
    }

    /// Gives each follower that has all records at least a third of `replica.lag.time.max.ms` to fetch the
    /// next ones (rule L6).
    ///
    /// Call this before the first append after a pause. Followers do not repeat their positions for idle
    /// partitions, so they would otherwise seem to have lagged for the whole pause.
    pub fn end_idle(&mut self, now: Moment) {
        let at_least = now - (self.rules.lag_max - self.rules.lag_max / 3);
        for follower in self.followers.iter_mut().filter(|follower| follower.log_end >= Some(self.log_end)) {
            follower.caught_up_at = follower.caught_up_at.max(Some(at_least));
            follower.last_fetch = Some((now, self.log_end));
        }
    }

    /// Returns the next change of the partition record that this leader needs. It can be:
    ///
    /// - a hand-over of the leadership (rule L15),
    /// - the removal of members from the ISR (rules L6, L14), or the addition of followers (rule L5),
    /// - the end of the recovery after an unclean election (rule L13),
    /// - the clearing of the ELR (rule U2), or
    /// - a write that settles the unknown outcome of an earlier change (rule E9).
    ///
    /// Returns `None` if nothing is needed, or while the outcome of a change is outstanding. The image in
    /// `at` must contain the partition record that was observed last. The caller reports the change as sent
    /// ([`Leader::sent`]), and later reports its outcome ([`Leader::outcome`]).
    pub fn propose(&self, at: PartitionRef<'_>, now: Moment) -> Option<PartitionChange> {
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
                // A member that lags may still be at the high watermark, because it holds the high watermark
                // back. So it leaves in this change, and may rejoin only in a later one. A member that may
                // have lost data can leave and rejoin in the same change.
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
                    // etcd must confirm that the broker still has the epoch with which it fetched, and has
                    // neither restarted nor begun to shut down since (rule E4).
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

    /// Returns the members that stay in the ISR, and adds to `reasons` why each other member leaves.
    fn remaining_members(
        &self,
        image: &ClusterImage,
        now: Moment,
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

    /// Returns why `entry` must leave the ISR, or `None` if it stays. The leader never removes itself
    /// (rule L6).
    fn removal_reason(&self, entry: ReplicaEntry, image: &ClusterImage, now: Moment) -> Option<&'static str> {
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
        // A follower that has all records does not lag, even if it has not fetched recently
        // (`ReplicaState.isCaughtUp` in Kafka).
        let has_all = follower.log_end.is_some_and(|log_end| log_end >= self.log_end);
        (!has_all && !follower.is_caught_up(now, self.rules.lag_max)).then_some("it lags behind")
    }

    /// Returns the broker epoch with which a follower may join the ISR now, or `None` if it may not join
    /// (rule L5).
    fn joining_epoch(&self, id: BrokerId, follower: &Follower, image: &ClusterImage) -> Option<BrokerEpoch> {
        let registered = follower.registered?;
        let current = image.brokers.get(&id).is_some_and(|live| live.epoch == registered);
        if !follower.may_join || !current || self.waits_for_link(follower) {
            return None;
        }
        self.has_joining_position(follower).then_some(registered)
    }

    /// Returns whether the follower has caught up far enough to join the ISR (rule L5).
    ///
    /// Its position must be known in this epoch, and must have reached both the high watermark and the start
    /// of the epoch, because a high watermark below that start may be stale. The follower must also have
    /// dropped the records that DeleteRecords has deleted, and fetched its backlog.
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

    /// Returns a change that writes the partition record again with the same leader and members, to settle an
    /// earlier change whose outcome is unknown.
    ///
    /// Both changes compare the same partition epoch, so the earlier change can no longer be committed after
    /// this one. The rewrite does not check whether members have lost data: it decides nothing new, and such
    /// a loss must not make it fail.
    fn rewrite_unchanged(&self, at: PartitionRef<'_>) -> Option<PartitionChange> {
        let preconditions = vec![Precondition::BrokerEpochCurrent(self.me)];
        let change = at.change(preconditions, |value| {
            value.why = format!("leader {}: settles the unknown outcome of a change", self.me.id);
        })?;
        (change.read == self.pending.as_ref()?.read).then_some(change)
    }

    /// Marks `change`, which this leader has just proposed, as sent. From now on, the ISR in `change` belongs
    /// to the maximal ISR (rule L4). The caller must report the outcome in every case.
    ///
    /// No other call may come between [`Leader::propose`] and this call. Otherwise the high watermark could
    /// pass a follower that is joining.
    pub fn sent(&mut self, change: &PartitionChange) {
        if self.pending.is_none() {
            let isr = change.value.value.isr.clone();
            self.pending = Some(Pending { read: change.read, isr, outcome_unknown: false });
        }
        self.in_flight = Some(change.read);
    }

    /// Applies the outcome of the change that compared the partition epoch `read`.
    ///
    /// The outcome of an earlier change is ignored. Such an outcome arrives if the leader's role was
    /// interrupted after it sent that change, and the leader has settled the change since
    /// ([`Leader::resume`]).
    pub fn outcome(&mut self, read: PartitionEpoch, outcome: &PartitionOutcome) {
        if self.in_flight != Some(read) && !mutated(Mutation::L4OtherOutcome) {
            return;
        }
        self.in_flight = None;
        // If nothing is pending, an image has already shown a newer partition record.
        let Some(pending) = &mut self.pending else { return };
        match outcome {
            // The change stays pending until an image shows the new partition record. Until then, the maximal
            // ISR applies (rule L4).
            PartitionOutcome::Written(_) => {}
            PartitionOutcome::Unknown { .. } if !mutated(Mutation::E9UnknownIsRejected) => {
                pending.outcome_unknown = true
            }
            // The rewrite has failed, which says nothing about the change that it was meant to settle. A
            // newer image or the next rewrite will settle that change (rule E9).
            _ if pending.outcome_unknown => {}
            _ => self.pending = None,
        }
    }
}
