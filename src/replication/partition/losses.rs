//! Tracks the *losses* of this broker's replicas: the records that a log once had, or may have had, and that
//! no other replica is known to have (rule S9).
//!
//! A loss at the end of a log is first *unreported*, and is forgotten if the replica gets the records back.
//! It is *reported* when the replica begins to lead, or when the winner of an unclean election lacked the
//! records too. The health report then shows the loss until an operator *accepts* it. A loss at the start of
//! a log is reported at once, and only by the leader.
//!
//! [`Losses`] holds the losses of all replicas. The broker reads them from the file `ketcd-damage` before it
//! opens a log. It tries to store each loss before it makes the change that hides the loss in the log, so
//! that a restart finds the loss in the log or in the file. If that write fails, the change is made anyway
//! (see [`Losses::store`]). Until a later write succeeds, a restart may forget the loss.
//!
//! # Example
//!
//! The volume of a partition's only replica is restored from a snapshot that has the offsets 0 to 9. A
//! consumer group has committed offset 30.
//!
//! 1. The broker starts, and notes that the log may be short ([`Losses::note_may_be_short`]).
//! 2. Before the replica leads, the broker learns of the committed offset 30 ([`Partition::set_least_end`]).
//! 3. The broker stores the loss of the offsets 10 to 29, and then moves the end of the log to offset 30.
//! 4. The replica begins to lead, and the loss is reported.
//! 5. An operator runs `ketcd cluster accept-loss`, which ends the report ([`Losses::accept`]).

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use arc_swap::ArcSwap;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use imbl::OrdMap;
use ketcd_base::telemetry::events;
use ketcd_base::types::{LeaderEpoch, MaybeFuture, Offset, TopicId};
use ketcd_base::{error, warn};
use ketcd_log::{Missing, Unusable};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, oneshot};

use super::Partition;
use super::transition::RoleTransition;
use crate::holes;

type PartitionId = (TopicId, i32);

/// The records that the replicas of a broker have lost, by partition. Reading them takes no lock.
#[derive(Default)]
pub struct Losses {
    by_partition: ArcSwap<OrdMap<PartitionId, ReplicaLosses>>,
    /// The callers of [`Losses::store`] that wait for the next write of the file.
    waiting: Mutex<Vec<oneshot::Sender<()>>>,
    /// Wakes the task that writes the file.
    store_requested: Notify,
}

/// The losses of one replica. A loss is *reported* if the health report shows it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct ReplicaLosses {
    /// Whether this is the partition's only replica and its log may be shorter than it was. The log has not
    /// been compared with the committed offsets of the consumer groups yet.
    may_be_short: bool,
    /// The offsets that the log has lost at its end. They are not reported yet, because another replica may
    /// turn out to have the records.
    unreported: Option<Missing>,
    /// Whether `unreported` was read from `ketcd-damage`. The earlier process may have led and appended
    /// records, and ended before it could store that the loss is reported. So the loss need not be at the end
    /// of the log any more.
    is_inherited: bool,
    /// The offsets of the oldest records, whose files are gone. Consumers' fetches need this range even after
    /// an operator has accepted the loss.
    lost_start: Option<Missing>,
    /// The lost ranges that the health report shows. An empty range stands for a lost log of unknown length.
    reported: BTreeSet<(Offset, Offset)>,
}

impl ReplicaLosses {
    fn report(&mut self, Missing { from, to }: Missing) {
        self.reported.insert((from.min(to), to));
    }

    /// Joins `missing` with the unreported loss if the two ranges touch. Otherwise the earlier loss is
    /// reported now, so that it is not forgotten.
    fn add_unreported(&mut self, missing: Missing) {
        let mut joined = missing;
        match self.unreported {
            Some(earlier) if earlier.from <= missing.to && missing.from <= earlier.to => {
                joined = Missing { from: earlier.from.min(missing.from), to: earlier.to.max(missing.to) };
            }
            Some(earlier) => self.report(earlier),
            None => {}
        }
        self.unreported = Some(joined);
        self.is_inherited = false;
    }

    /// Sets the lost start to `missing`. If `missing` continues the earlier lost start, the two ranges are
    /// joined.
    fn add_lost_start(&mut self, missing: Missing) {
        let continued = self.lost_start.filter(|earlier| (earlier.from..=earlier.to).contains(&missing.from));
        self.lost_start = Some(Missing { from: continued.unwrap_or(missing).from, to: missing.to });
    }

    /// Returns whether the lost start, or a reported range, contains the offset `from` and ends at `to`.
    fn has_range(&self, from: Offset, to: Offset) -> bool {
        let lost_start = self.lost_start.map(|lost| (lost.from, lost.to));
        lost_start.iter().chain(&self.reported).any(|lost| lost.0 <= from && lost.1 == to)
    }

    fn is_empty(&self) -> bool {
        !self.may_be_short
            && self.unreported.is_none()
            && self.lost_start.is_none()
            && self.reported.is_empty()
    }
}

impl Losses {
    /// Returns the current losses. A snapshot is cheap to take and to compare, even if a replaced disk has
    /// lost 100,000 logs.
    pub fn snapshot(&self) -> LossesSnapshot {
        LossesSnapshot(self.by_partition.load_full())
    }

    /// Takes over the losses that the last run of the broker has stored. For a replica that is no longer
    /// assigned to this broker, only the reported ranges remain.
    pub fn restore(&self, stored: &LossesSnapshot, is_assigned: impl Fn(PartitionId) -> bool) {
        for (id, stored) in stored.0.iter() {
            self.change(*id, |losses| {
                if is_assigned(*id) {
                    losses.clone_from(stored);
                } else {
                    losses.reported.clone_from(&stored.reported);
                }
            });
        }
    }

    /// Asks the broker to write the file `ketcd-damage`, and waits for that attempt. The caller goes on even
    /// if the write fails, because on a full disk only a partition that is online can free space. The broker
    /// repeats a failed write.
    pub async fn store(&self) {
        let (waiter, attempted) = oneshot::channel();
        self.waiting.lock().push(waiter);
        self.store_requested.notify_one();
        let _ = attempted.await;
    }

    /// Waits until a change of the losses has to be stored at once. This function is cancel safe.
    pub async fn store_requested(&self) {
        self.store_requested.notified().await;
    }

    /// Runs `write`, which must take and store a new snapshot. Then wakes the callers of [`Losses::store`]
    /// that were already waiting when `write` began.
    pub async fn store_with(&self, write: impl Future<Output = ()>) {
        let waiting = std::mem::take(&mut *self.waiting.lock());
        write.await;
        drop(waiting);
    }

    /// Notes that the log of a partition's only replica may be shorter than it was. [`Losses::may_be_short`]
    /// then returns true until the replica leads.
    pub fn note_may_be_short(&self, id: PartitionId) {
        self.change(id, |losses| losses.may_be_short = true);
    }

    pub fn may_be_short(&self, id: PartitionId) -> bool {
        self.read(id, |losses| losses.may_be_short)
    }

    /// Notes that a log has lost the records `missing` at its end, and that no other replica is known to have
    /// them. The loss is reported when the replica leads.
    pub fn note_lost_end(&self, id: PartitionId, missing: Missing) {
        self.change(id, |losses| losses.add_unreported(missing));
    }

    /// Forgets the unreported loss at the end of a log, because another replica has the records.
    pub fn forget_lost_end(&self, id: PartitionId) {
        if self.lost_end(id).is_some() {
            self.change(id, |losses| losses.unreported = None);
        }
    }

    /// Notes that no replica has the records `missing` at the start of a log, and adds them to the health
    /// report.
    pub fn report_lost_start(&self, id: PartitionId, missing: Missing) {
        self.change(id, |losses| {
            losses.add_lost_start(missing);
            losses.report(missing);
        });
    }

    /// Returns the lost ranges that the health report shows, ordered by partition and offset.
    pub fn reported(&self) -> Vec<(PartitionId, Range<i64>)> {
        let mut reported = Vec::new();
        for (id, losses) in self.by_partition.load().iter() {
            reported.extend(losses.reported.iter().map(|(from, to)| (*id, from.get()..to.get())));
        }
        reported
    }

    /// Removes the loss with exactly these offsets from the health report, because an operator has accepted
    /// it. Returns whether such a loss was reported.
    pub fn accept(&self, id: PartitionId, offsets: &Range<i64>) -> bool {
        let Some(range) = Offset::new(offsets.start).zip(Offset::new(offsets.end)) else { return false };
        let is_reported = self.read(id, |losses| losses.reported.contains(&range));
        if is_reported {
            self.change(id, |losses| losses.reported.retain(|other| *other != range));
        }
        is_reported
    }

    /// Returns the offsets that a replica has lost at the end of its log since it last led.
    fn lost_end(&self, id: PartitionId) -> Option<Missing> {
        self.read(id, |losses| losses.unreported)
    }

    /// Calls `read` with the losses of a replica. Returns the default of `T` if the replica has no losses.
    fn read<T: Default>(&self, id: PartitionId, read: impl FnOnce(&ReplicaLosses) -> T) -> T {
        self.by_partition.load().get(&id).map(read).unwrap_or_default()
    }

    /// Applies `change` to the losses of a replica, in memory only. `change` runs again if another thread has
    /// changed the losses meanwhile.
    fn change(&self, id: PartitionId, change: impl Fn(&mut ReplicaLosses)) {
        self.by_partition.rcu(|all| {
            let mut losses = all.get(&id).cloned().unwrap_or_default();
            change(&mut losses);
            if losses.is_empty() { all.without(&id) } else { all.update(id, losses) }
        });
    }
}

/// The state of [`Losses`] at one moment. It is serialized as a part of the file `ketcd-damage`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredLosses", into = "StoredLosses")]
pub struct LossesSnapshot(Arc<OrdMap<PartitionId, ReplicaLosses>>);

/// The losses as the file `ketcd-damage` has them. The names of the fields are part of that format. A file
/// of release 0.6.0 has only `losses`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct StoredLosses {
    losses: Vec<(PartitionId, Offset, Offset)>,
    unreported: Vec<(PartitionId, Offset, Offset)>,
    lost_starts: Vec<(PartitionId, Offset, Offset)>,
    may_be_short: Vec<PartitionId>,
}

impl From<LossesSnapshot> for StoredLosses {
    fn from(snapshot: LossesSnapshot) -> Self {
        let mut stored = Self::default();
        for (id, losses) in snapshot.0.iter() {
            stored.losses.extend(losses.reported.iter().map(|(from, to)| (*id, *from, *to)));
            stored.unreported.extend(losses.unreported.map(|lost| (*id, lost.from, lost.to)));
            stored.lost_starts.extend(losses.lost_start.map(|lost| (*id, lost.from, lost.to)));
            stored.may_be_short.extend(losses.may_be_short.then_some(*id));
        }
        stored
    }
}

impl From<StoredLosses> for LossesSnapshot {
    fn from(stored: StoredLosses) -> Self {
        let mut all: OrdMap<PartitionId, ReplicaLosses> = OrdMap::new();
        for (id, from, to) in stored.losses {
            all.entry(id).or_default().report(Missing { from, to });
        }
        for (id, from, to) in stored.unreported {
            let losses = all.entry(id).or_default();
            losses.unreported = Some(Missing { from, to });
            losses.is_inherited = true;
        }
        for (id, from, to) in stored.lost_starts {
            all.entry(id).or_default().lost_start = Some(Missing { from, to });
        }
        for id in stored.may_be_short {
            all.entry(id).or_default().may_be_short = true;
        }
        Self(Arc::new(all))
    }
}

impl Partition {
    /// Notes that the log goes on without the records `missing`, which no other replica has, and logs a
    /// message about it. An empty range means that a new log replaces a missing log with an unknown number of
    /// records.
    pub fn note_lost(&self, missing: Missing) {
        if missing.is_empty() {
            warn!(
                partition = %self.name,
                "an empty log replaces a missing one: no other replica has its records, if it had any"
            );
        } else {
            error!(
                partition = %self.name, from = %missing.from, to = %missing.to,
                "records are lost: this log had them, at least up to there, and no other replica is known to \
                 have them"
            );
            events::LOST_RECORDS.add((missing.to.get() - missing.from.get()) as f64);
        }
        self.losses.note_lost_end(self.id(), missing);
    }

    /// Returns the offsets that this replica has lost at the end of its log since it last led.
    pub fn lost(&self) -> Option<Missing> {
        self.losses.lost_end(self.id())
    }

    /// Returns the unreported loss, unless it was read from `ketcd-damage` and the log now ends beyond it. In
    /// that case, an earlier process may have appended records after the loss.
    pub(super) fn lost_at_log_end(&self) -> Option<Missing> {
        let log_end = self.log.log_end_offset();
        self.losses.read(self.id(), |losses| {
            losses.unreported.filter(|lost| !losses.is_inherited || log_end <= lost.to)
        })
    }

    /// Replaces the unreported loss by the result of `correct`. Call this when the log has got some of the
    /// lost records back from the bucket or from the leader.
    pub(super) fn correct_lost(&self, correct: impl Fn(Missing) -> Option<Missing>) {
        self.losses.change(self.id(), |losses| losses.unreported = losses.unreported.and_then(&correct));
    }

    /// Forgets the unreported loss if this follower has fetched the lost records again. After a power
    /// failure, the winner of an unclean election may still have had them.
    ///
    /// `election` is the leader epoch of the last unclean election. With `None`, nothing is forgotten. The
    /// record at the last lost offset must be from an earlier epoch, because later records merely reuse the
    /// offsets.
    pub(super) fn forget_repaired_loss(&self, election: Option<LeaderEpoch>) {
        let Some(lost) = self.lost() else { return };
        // The range of a missing log of unknown length may end at 0. In that case, check the record at
        // offset 0.
        let last = Offset::new(lost.to.get() - 1).unwrap_or_default();
        if last < self.log.log_end_offset() && self.log.epoch_of(last) < election {
            self.losses.forget_lost_end(self.id());
        }
    }

    /// Reports the part of the unreported loss that the winner of an unclean election lacked too, because the
    /// winner may not know that these records existed. `election` is the leader epoch of that election.
    ///
    /// Call this only for a follower in the ISR, because only such a follower has all records that the winner
    /// had.
    pub(super) fn report_unrepaired_loss(&self, election: LeaderEpoch) {
        if self.lost().is_none() {
            return;
        }

        self.forget_repaired_loss(Some(election));
        // The records from before the election are back in the log. Only the rest of the range is lost.
        let before_election = self.log.end_offset_for_epoch(LeaderEpoch(election.get() - 1));
        self.note_recovered(before_election.map_or_else(|| self.log.log_end_offset(), |(_, end)| end));
        self.report_loss();
    }

    /// Moves the unreported loss to the health report, and clears `may_be_short`. Call this when the replica
    /// begins to lead, because from then on consumers miss the lost records.
    pub(super) fn report_loss(&self) {
        if self.losses.read(self.id(), |losses| losses.may_be_short || losses.unreported.is_some()) {
            self.losses.change(self.id(), |losses| {
                losses.may_be_short = false;
                if let Some(missing) = losses.unreported.take() {
                    losses.report(missing);
                }
            });
        }
    }

    /// Notes a lost start if the leader's log starts later than this follower's log, and all offsets in
    /// between are in segment files that this follower lacks too. If the follower leads later, it then lets
    /// consumers skip these offsets, as the present leader does. Only the leader reports the loss.
    ///
    /// Call this before the follower adopts `leader_start`.
    pub(super) fn note_lost_start_before(&self, leader_start: Offset) {
        let start = self.log.log_start_offset();
        if start < leader_start
            && leader_start.get() <= holes::end_of_missing_files(start.get(), &self.log.holes())
        {
            self.note_lost_start(Missing { from: start, to: leader_start });
        }
    }

    /// Notes on a follower that no replica has the records `missing` at the start of the log. The follower
    /// stores the loss and does not report it.
    pub fn note_lost_start(&self, missing: Missing) {
        self.losses.change(self.id(), |losses| losses.add_lost_start(missing));
        self.losses.store_requested.notify_one();
    }

    /// Returns the first lost offset, if the log has lost the records just before `start`.
    pub fn lost_before(&self, start: Offset) -> Option<Offset> {
        let lost = self.losses.read(self.id(), |losses| losses.lost_start)?;
        (lost.to == start).then_some(lost.from)
    }

    /// Returns whether all offsets from `from` up to the first record of the log are lost. A consumer at
    /// `from` then gets the first record instead of OFFSET_OUT_OF_RANGE, after which most consumers would
    /// skip the whole log.
    ///
    /// Returns false for an empty log, which has no record that could advance the consumer's position.
    pub fn is_lost_before_first_record(&self, from: Offset) -> bool {
        let start = self.log.log_start_offset();
        from < start
            && start < self.log.log_end_offset()
            && self.losses.read(self.id(), |losses| losses.has_range(from, start))
    }

    /// Sets the future `end`, which yields an offset that the log is known to have reached once. The replica
    /// awaits the future before it leads. If the log ends before that offset, the replica skips to it, so
    /// that no offset is used twice. Call this before [`Partition::apply`].
    pub fn set_least_end(&self, end: BoxFuture<'static, Offset>) {
        *self.least_end.lock() = Some(end.shared());
    }

    /// Waits for `settled`, the work on the log that must end before the role change `start` can finish. If
    /// the replica is about to lead, it then skips to the offset from [`Partition::set_least_end`], and notes
    /// the skipped offsets as lost.
    pub(super) fn then_skip_to_least_end(
        self: &Arc<Self>,
        settled: MaybeFuture<Result<(), Unusable>>,
        start: &Arc<RoleTransition>,
    ) -> MaybeFuture<Result<(), Unusable>> {
        let Some(least_end) = self.least_end.lock().clone() else { return settled };
        let this = Arc::clone(self);
        let start = Arc::downgrade(start);
        MaybeFuture::Pending(Box::pin(async move {
            if this.check_leader(None).is_err() {
                return settled.await;
            }

            let (settled, to) = tokio::join!(settled.into_future(), least_end);
            settled?;
            let missing = Missing { from: this.log.log_end_offset(), to };
            if missing.is_empty() {
                return Ok(());
            }

            // ORDER: the loss is stored first, because the log no longer shows it after the skip.
            this.losses.note_lost_end(this.id(), missing);
            this.losses.store().await;
            this.while_starting(&start, |epoch| {
                this.note_lost(missing);
                this.log.skip_to(to, epoch)
            })
            .await
        }))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::{at, topic};

    fn missing(from: i64, to: i64) -> Missing {
        Missing { from: at(from), to: at(to) }
    }

    fn started_with(file: serde_json::Value, is_assigned: bool) -> Losses {
        let losses = Losses::default();
        losses.restore(&serde_json::from_value(file).unwrap(), |_| is_assigned);
        losses
    }

    #[test]
    fn all_kinds_of_loss_survive_a_restart_and_only_the_report_survives_a_move() {
        let id = (topic(), 0);
        let losses = Losses::default();
        losses.note_may_be_short(id);
        losses.note_lost_end(id, missing(10, 30));
        losses.report_lost_start(id, missing(0, 4));

        for is_assigned in [true, false] {
            let restarted = started_with(json!(losses.snapshot()), is_assigned);
            assert_eq!(restarted.may_be_short(id), is_assigned);
            assert_eq!(restarted.lost_end(id), is_assigned.then(|| missing(10, 30)));
            assert_eq!(restarted.reported(), [(id, 0..4)]);
        }
    }

    #[test]
    fn lost_start_stays_known_when_it_grows_and_after_it_is_accepted() {
        let id = (topic(), 0);
        let losses = Losses::default();
        for (from, to) in [(0, 4), (4, 8), (4, 8)] {
            losses.report_lost_start(id, missing(from, to));
        }
        assert_eq!([0..4, 4..8, 4..8].map(|offsets| losses.accept(id, &offsets)), [true, true, false]);

        let restarted = started_with(json!(losses.snapshot()), true);
        assert_eq!(restarted.reported(), []);
        assert!(restarted.read(id, |losses| losses.has_range(at(1), at(8))));
        assert!(
            !restarted.read(id, |losses| losses.has_range(at(1), at(9))),
            "retention has removed offset 8"
        );
    }

    #[test]
    fn second_lost_end_does_not_replace_the_first() {
        let id = (topic(), 0);
        let losses = Losses::default();
        losses.note_lost_end(id, missing(10, 30));
        losses.note_lost_end(id, missing(30, 35));
        assert_eq!(losses.lost_end(id), Some(missing(10, 35)));

        losses.note_lost_end(id, missing(50, 60));
        assert_eq!((losses.reported(), losses.lost_end(id)), (vec![(id, 10..35)], Some(missing(50, 60))));
    }

    #[test]
    fn reported_losses_are_read_and_written_as_in_version_0_6() {
        let id = (topic(), 0);
        let reported = json!([[id, 0, 4]]);
        let losses = started_with(json!({ "losses": reported }), true);

        assert!(losses.read(id, |losses| losses.has_range(at(1), at(4))));
        assert_eq!(json!(losses.snapshot()).get("losses"), Some(&reported));
    }
}
