//! What the replicas of this broker have lost, or may have lost (rule S9).
//!
//! [`Losses`] is the only record of it. The broker reads it from the file `ketcd-damage` before it opens a log, and stores a loss before the
//! change that hides it in the log. So a restart at any moment finds the loss again, in the log or in the file.
//!
//! For example, the volume of an only replica is restored from a snapshot that ends at offset 10. At its start, the broker notes that the log
//! may be short. A group has committed offset 30, so it notes the loss of the offsets from 10 to 30, and then skips them in the log. When the
//! replica begins to lead, health reports the loss, until an operator accepts it.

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

/// The losses of all replicas of a broker. Reading them takes no lock.
#[derive(Default)]
pub struct Losses {
    by_partition: ArcSwap<OrdMap<PartitionId, ReplicaLosses>>,
    /// The callers of [`Losses::store`] that wait for the next write of the file.
    waiting: Mutex<Vec<oneshot::Sender<()>>>,
    store_requested: Notify,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct ReplicaLosses {
    /// The log of this only replica may be shorter than it was. It has not been compared with the committed offsets of the groups yet.
    may_be_short: bool,
    /// The end that the log has lost. It is reported only when the replica leads, because another replica may turn out to have the records.
    unreported: Option<Missing>,
    /// An earlier process has found `unreported`. It may have led afterwards, and ended before it could store that.
    is_inherited: bool,
    /// The oldest records, whose files are gone. Consumers need this also after an operator has accepted the loss.
    lost_start: Option<Missing>,
    /// The ranges that health reports. An empty range stands for a log of unknown length.
    reported: BTreeSet<(Offset, Offset)>,
}

impl ReplicaLosses {
    fn report(&mut self, Missing { from, to }: Missing) {
        self.reported.insert((from.min(to), to));
    }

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

    fn add_lost_start(&mut self, missing: Missing) {
        let continued = self.lost_start.filter(|earlier| (earlier.from..=earlier.to).contains(&missing.from));
        self.lost_start = Some(Missing { from: continued.unwrap_or(missing).from, to: missing.to });
    }

    /// Whether a lost range contains the offset `from` and ends at `to`.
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
    /// The present state. It is cheap to take and to compare, although a new disk may have lost 100,000 logs.
    pub fn snapshot(&self) -> LossesSnapshot {
        LossesSnapshot(self.by_partition.load_full())
    }

    /// Takes over the state of the last run. Of a replica that has moved away, only the report remains.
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

    /// Asks the broker to write the file, and waits for that attempt. The caller goes on even if the write fails, which the broker then
    /// repeats: on a full disk, only a partition that is online can free space.
    pub async fn store(&self) {
        let (waiter, attempted) = oneshot::channel();
        self.waiting.lock().push(waiter);
        self.store_requested.notify_one();
        let _ = attempted.await;
    }

    /// Waits until a change has to be stored at once. Cancel safe.
    pub async fn store_requested(&self) {
        self.store_requested.notified().await;
    }

    /// Runs `write`, which stores a new snapshot, and then ends the waits of [`Losses::store`] that began before it.
    pub async fn store_with(&self, write: impl Future<Output = ()>) {
        let waiting = std::mem::take(&mut *self.waiting.lock());
        write.await;
        drop(waiting);
    }

    /// Notes that the log of an only replica may be shorter than it was, until the replica leads.
    pub fn note_may_be_short(&self, id: PartitionId) {
        self.change(id, |losses| losses.may_be_short = true);
    }

    pub fn may_be_short(&self, id: PartitionId) -> bool {
        self.read(id, |losses| losses.may_be_short)
    }

    /// Notes that no other replica is known to have these records at the end of a log.
    pub fn note_lost_end(&self, id: PartitionId, missing: Missing) {
        self.change(id, |losses| losses.add_unreported(missing));
    }

    /// Forgets the lost end of a replica, because another replica has the records.
    pub fn forget_lost_end(&self, id: PartitionId) {
        if self.lost_end(id).is_some() {
            self.change(id, |losses| losses.unreported = None);
        }
    }

    /// Notes and reports that no replica has these oldest records of a log.
    pub fn report_lost_start(&self, id: PartitionId, missing: Missing) {
        self.change(id, |losses| {
            losses.add_lost_start(missing);
            losses.report(missing);
        });
    }

    /// The losses that health reports, in order.
    pub fn reported(&self) -> Vec<(PartitionId, Range<i64>)> {
        let mut reported = Vec::new();
        for (id, losses) in self.by_partition.load().iter() {
            reported.extend(losses.reported.iter().map(|(from, to)| (*id, from.get()..to.get())));
        }
        reported
    }

    /// Ends the report of the loss with exactly these offsets. Returns whether there was one.
    pub fn accept(&self, id: PartitionId, offsets: &Range<i64>) -> bool {
        let Some(range) = Offset::new(offsets.start).zip(Offset::new(offsets.end)) else { return false };
        let is_reported = self.read(id, |losses| losses.reported.contains(&range));
        if is_reported {
            self.change(id, |losses| losses.reported.retain(|other| *other != range));
        }
        is_reported
    }

    /// The end that a replica has lost since it last led.
    fn lost_end(&self, id: PartitionId) -> Option<Missing> {
        self.read(id, |losses| losses.unreported)
    }

    /// The default for a replica without losses.
    fn read<T: Default>(&self, id: PartitionId, read: impl FnOnce(&ReplicaLosses) -> T) -> T {
        self.by_partition.load().get(&id).map(read).unwrap_or_default()
    }

    fn change(&self, id: PartitionId, change: impl Fn(&mut ReplicaLosses)) {
        self.by_partition.rcu(|all| {
            let mut losses = all.get(&id).cloned().unwrap_or_default();
            change(&mut losses);
            if losses.is_empty() { all.without(&id) } else { all.update(id, losses) }
        });
    }
}

/// The state of [`Losses`] at one moment, as its file stores it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredLosses", into = "StoredLosses")]
pub struct LossesSnapshot(Arc<OrdMap<PartitionId, ReplicaLosses>>);

/// The names of the fields are stored in `ketcd-damage`. Version 0.6.0 knows only `losses`, and ignores the others.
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
    /// Notes and logs that the log goes on without records that no other replica has. An empty range means that the log is new, and the number
    /// of records in the old one is unknown.
    pub fn note_lost(&self, missing: Missing) {
        if missing.is_empty() {
            warn!(partition = %self.name, "an empty log replaces a missing one: no other replica has its records, if it had any");
        } else {
            error!(
                partition = %self.name, from = %missing.from, to = %missing.to,
                "records are lost: this log had them, at least up to there, and no other replica is known to have them"
            );
            events::LOST_RECORDS.add((missing.to.get() - missing.from.get()) as f64);
        }
        self.losses.note_lost_end(self.id(), missing);
    }

    /// The end that this replica has lost since it last led.
    pub fn lost(&self) -> Option<Missing> {
        self.losses.lost_end(self.id())
    }

    /// As [`Partition::lost`], but `None` if an earlier process may have appended records after the loss.
    pub(super) fn lost_at_log_end(&self) -> Option<Missing> {
        let log_end = self.log.log_end_offset();
        self.losses.read(self.id(), |losses| {
            losses.unreported.filter(|lost| !losses.is_inherited || log_end <= lost.to)
        })
    }

    /// Changes what is known of the lost end, because the bucket has some of its records.
    pub(super) fn correct_lost(&self, correct: impl Fn(Missing) -> Option<Missing>) {
        self.losses.change(self.id(), |losses| losses.unreported = losses.unreported.and_then(&correct));
    }

    /// After a power failure, the winner of the `election` may have had the records that this replica took for lost.
    pub(super) fn forget_repaired_loss(&self, election: Option<LeaderEpoch>) {
        let Some(lost) = self.lost() else { return };
        let last = Offset::new(lost.to.get() - 1).unwrap_or_default();
        if last < self.log.log_end_offset() && self.log.epoch_of(last) < election {
            self.losses.forget_lost_end(self.id());
        }
    }

    /// Reports the part of the lost end that the winner of the `election` lacked too, and of which the winner may know nothing. To be called
    /// for a follower in the ISR, because only that has all records that the winner had.
    pub(super) fn report_unrepaired_loss(&self, election: LeaderEpoch) {
        if self.lost().is_none() {
            return;
        }

        self.forget_repaired_loss(Some(election));
        let before_election = self.log.end_offset_for_epoch(LeaderEpoch(election.get() - 1));
        self.note_recovered(before_election.map_or_else(|| self.log.log_end_offset(), |(_, end)| end));
        self.report_loss();
    }

    /// To be called when the replica begins to lead: from now on, consumers do not get the lost records.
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

    /// To be called before a follower adopts the log start of its leader. If that skips only files which the follower has lost, the follower
    /// will treat consumers as the leader does when it leads itself. Only the leader reports the loss.
    pub(super) fn note_lost_start_before(&self, leader_start: Offset) {
        let start = self.log.log_start_offset();
        if start < leader_start
            && leader_start.get() <= holes::end_of_missing_files(start.get(), &self.log.holes())
        {
            self.note_lost_start(Missing { from: start, to: leader_start });
        }
    }

    /// Notes, as a follower, that no replica has these oldest records.
    pub fn note_lost_start(&self, missing: Missing) {
        self.losses.change(self.id(), |losses| losses.add_lost_start(missing));
        self.losses.store_requested.notify_one();
    }

    /// The first of the lost offsets, if the log has lost the records just before `start`.
    pub fn lost_before(&self, start: Offset) -> Option<Offset> {
        let lost = self.losses.read(self.id(), |losses| losses.lost_start)?;
        (lost.to == start).then_some(lost.from)
    }

    /// Whether only lost records lie between the offset `from` and the first record. A consumer there reads on: as out of range, most would
    /// skip the whole log. In an empty log it is out of range, because no record would move it to the end.
    pub fn is_lost_before_first_record(&self, from: Offset) -> bool {
        let start = self.log.log_start_offset();
        from < start
            && start < self.log.log_end_offset()
            && self.losses.read(self.id(), |losses| losses.has_range(from, start))
    }

    /// Makes the next leadership wait for `end`, which the log has once reached, and skip the offsets that it lacks. To be called before
    /// [`Partition::apply`].
    pub fn set_least_end(&self, end: BoxFuture<'static, Offset>) {
        *self.least_end.lock() = Some(end.shared());
    }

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

            // ORDER: the log no longer shows the loss after the skip.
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
