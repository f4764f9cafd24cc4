//! Decides where a follower fetches, where it truncates its log, and what its high watermark is
//! (rules F1 to F8). This module does no I/O.
//!
//! Each fetch carries the follower's log end offset and its last leader epoch. The leader compares them with
//! its own log, and answers with a *diverging epoch* instead of records if the logs differ. The follower then
//! truncates its log and fetches again (KIP-101, KIP-279).
//!
//! # Example
//!
//! After two quick failovers, the logs have records of these leader epochs:
//!
//! | offsets | 0 to 9 | 10 to 14 | 15 to 19 | 20 to 24 | 25 to 29 |
//! |---|---|---|---|---|---|
//! | leader | 1 | 2 | 2 | 4 | 4 |
//! | follower | 1 | 1 | 3 | 3 | |
//!
//! 1. The follower fetches from offset 25 with epoch 3 ([`position`]). The leader never had epoch 3, so it
//!    answers that epoch 2 ends at offset 20 ([`divergence`]).
//! 2. The follower never had epoch 2, so it truncates to offset 15, where its own epoch 1 ends
//!    ([`truncation`]).
//! 3. The follower fetches from offset 15 with epoch 1. The leader answers that epoch 1 ends at offset 10,
//!    and the follower truncates to that offset.
//! 4. The fetch from offset 10 with epoch 1 agrees with the leader's log, and gets records.

use std::ops::Range;

use ketcd_base::types::mutation::{Mutation, mutated};
use ketcd_base::types::{LeaderEpoch, Offset};
use ketcd_log::Diverged;

/// A log's end offset and its history of leader epochs.
pub trait EpochLog {
    fn log_end(&self) -> Offset;
    /// Returns the epoch of the last record, or the newest epoch that began after that record. Returns `None`
    /// if the log never had an epoch.
    fn latest_epoch(&self) -> Option<LeaderEpoch>;
    /// Returns the largest epoch of the log that is not above `epoch`, and the offset at which it ends
    /// (`LeaderEpochFileCache.endOffsetFor` in Kafka).
    ///
    /// Returns `None` if `epoch` is above all epochs of the log. If `epoch` is below all of them, returns
    /// `epoch` itself and the start offset of the log's first epoch.
    fn end_offset_for(&self, epoch: LeaderEpoch) -> Option<(LeaderEpoch, Offset)>;
}

/// The position from which a follower fetches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FetchPosition {
    /// The follower's log end offset.
    pub offset: Offset,
    /// The latest leader epoch in the follower's log, or `None` if the log never had an epoch.
    pub last_fetched_epoch: Option<LeaderEpoch>,
}

/// Returns the position of the follower's next fetch. The leader returns records only if both logs agree up
/// to this position (rule F1).
pub fn position(log: &impl EpochLog) -> FetchPosition {
    FetchPosition { offset: log.log_end(), last_fetched_epoch: log.latest_epoch() }
}

/// Checks on the leader whether the log of a follower that fetches at `from` diverges from the leader's log
/// (rule L10). A follower that diverges gets no records, and its position does not move the high watermark
/// (rule L3).
///
/// Returns the diverging epoch and its end offset in the leader's log. Returns `None` if the logs agree, or
/// if the request has no epoch.
///
/// An epoch above all epochs of the leader diverges at the leader's log end, where Kafka returns
/// `OFFSET_OUT_OF_RANGE`. That case cannot occur between brokers: the leader has begun its epoch, and no
/// follower fetches in that epoch with records of a later one (rule F7).
#[inline]
pub fn divergence(leader: &impl EpochLog, from: FetchPosition) -> Option<(LeaderEpoch, Offset)> {
    if mutated(Mutation::L10NoDivergence) {
        return None;
    }

    let last = from.last_fetched_epoch?;
    let (epoch, end) = leader
        .end_offset_for(last)
        .unwrap_or_else(|| (leader.latest_epoch().unwrap_or(LeaderEpoch(-1)), leader.log_end()));
    (epoch < last || (end < from.offset && !mutated(Mutation::F2OneRound))).then_some((epoch, end))
}

/// Says where a follower must truncate its log.
///
/// The caller must apply it even if [`Truncation::to`] is the log end. That removes an epoch which began
/// there without a record, and which would otherwise diverge again at the next fetch. If `to` is below the
/// log start offset, the log is emptied and restarts at `to`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Truncation {
    /// The new log end offset.
    pub to: Offset,
    /// Whether the new end is below this replica's high watermark. Unless there was an unclean election, that
    /// means that an invariant of replication is broken (rule F3).
    pub below_high_watermark: bool,
}

/// Computes where a follower truncates its log. The result depends on the leader epochs, never on the high
/// watermark (rule F2).
///
/// `diverging` is the leader's answer: the diverging epoch, and its end offset in the leader's log. Several
/// rounds of fetching and truncating may be needed (KIP-279).
pub fn truncation(
    log: &impl EpochLog,
    high_watermark: Offset,
    diverging: (LeaderEpoch, Offset),
) -> Truncation {
    let (epoch, leader_end) = diverging;
    let to = match log.end_offset_for(epoch) {
        _ if mutated(Mutation::F2ToHighWatermark) => high_watermark,
        // All records of this log have earlier epochs, or the log has no epochs.
        None => leader_end,
        Some((known, end)) if known == epoch => end.min(leader_end),
        // This log never had the diverging epoch, so it is truncated to the end of the epoch before that. The
        // next fetch compares the logs again.
        Some((_, end)) => end,
    };
    let to = to.min(log.log_end());
    Truncation { to, below_high_watermark: to < high_watermark }
}

/// Decides whether the records that a follower has and the leader of `epoch` lacks may have been acknowledged
/// (rule F3). The first of these records was written in the epoch `written_in`, and `is_committed` says
/// whether it is below the follower's high watermark.
///
/// `doubtful_epoch` is the last epoch whose leader may have lacked acknowledged records. Records from before
/// that epoch may have been acknowledged even if they are not committed here, because a follower's high
/// watermark lags, and a power failure lowers it.
pub fn diverged(
    written_in: Option<LeaderEpoch>,
    is_committed: bool,
    epoch: LeaderEpoch,
    doubtful_epoch: Option<LeaderEpoch>,
) -> Diverged {
    match doubtful_epoch {
        Some(election) if written_in < Some(election) => Diverged::MaybeAcknowledged { election },
        // An earlier version of ketcd does not record its unclean elections.
        _ if is_committed => Diverged::MaybeAcknowledged { election: epoch },
        _ => Diverged::Uncommitted { epoch },
    }
}

/// Returns a follower's high watermark: the leader's high watermark, limited to the follower's log end offset
/// (rule F6).
pub fn high_watermark(leaders: Offset, log_end: Offset) -> Offset {
    leaders.min(log_end)
}

/// What a follower does if its fetch position is outside the leader's log (rule F8).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OutOfRange {
    /// Empty the log, and restart it at this offset, where the leader's log starts. Either the follower's log
    /// ends before this offset, or it never had a record and begins after this offset.
    StartAt(Offset),
    /// Truncate the log to this offset, where the leader's log ends, and fetch again. If the offset is below
    /// the follower's high watermark, an invariant of replication is broken (rule F3).
    TruncateTo(Offset),
    /// Fetch again without a change, because the position is within the leader's log.
    Retry,
}

/// Returns whether a follower's log never had a record, but begins after the leader's log start. Such a
/// follower lacks the leader's first records, and must not join the ISR without them (rule F8). A log that
/// retention has emptied is not affected, because it keeps the epoch of its last record.
pub fn begins_too_late(from: FetchPosition, leader_start: Offset) -> bool {
    from.last_fetched_epoch.is_none() && from.offset > leader_start
}

/// Returns whether a follower's log, which has the offsets `log`, has records and ends exactly where the
/// leader's log starts. The two logs then have no offset in common, so their epochs cannot show a divergence.
/// Such a follower begins again before it joins the ISR (rule F8).
pub fn ends_at_leader_start(log: Range<Offset>, leader_start: Offset) -> bool {
    !log.is_empty() && log.end == leader_start
}

/// Decides what a follower does after `OFFSET_OUT_OF_RANGE`, given the start and the end of the leader's log
/// (rule F8).
pub fn out_of_range(from: FetchPosition, leader_start: Offset, leader_end: Offset) -> OutOfRange {
    let log_end = from.offset;
    if leader_start > log_end || begins_too_late(from, leader_start) {
        OutOfRange::StartAt(leader_start)
    } else if leader_end < log_end {
        OutOfRange::TruncateTo(leader_end)
    } else {
        OutOfRange::Retry
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{at, guarded};

    /// A model of a log: each leader epoch with its start offset, and the log end offset.
    #[derive(Debug, Clone)]
    struct Epochs(Vec<(i32, i64)>, i64);

    impl EpochLog for Epochs {
        fn log_end(&self) -> Offset {
            at(self.1)
        }

        fn latest_epoch(&self) -> Option<LeaderEpoch> {
            self.0.last().map(|(epoch, _)| LeaderEpoch(*epoch))
        }

        fn end_offset_for(&self, epoch: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
            let (latest, _) = *self.0.last()?;
            if epoch.get() >= latest {
                return (epoch.get() == latest).then(|| (epoch, at(self.1)));
            }
            let next = self.0.iter().position(|(known, _)| *known > epoch.get())?;
            let before = next.checked_sub(1).map_or(epoch, |before| LeaderEpoch(self.0[before].0));
            Some((before, at(self.0[next].1)))
        }
    }

    impl Epochs {
        fn cut(&mut self, to: Offset) {
            self.1 = self.1.min(to.get());
            self.0.retain(|(_, start)| *start < to.get());
        }
    }

    /// Fetches and truncates until both logs agree. Returns the number of truncations and the follower's log
    /// end.
    fn reconcile(leader: &Epochs, follower: &mut Epochs, high_watermark: i64) -> (usize, Offset) {
        for round in 0..10 {
            match divergence(leader, position(follower)) {
                Some(diverging) => follower.cut(truncation(follower, at(high_watermark), diverging).to),
                None => return (round, follower.log_end()),
            }
        }
        panic!("{follower:?} does not converge on {leader:?}");
    }

    fn respond(leader: &Epochs, offset: i64, epoch: i32) -> Option<(i32, i64)> {
        let from = FetchPosition { offset: at(offset), last_fetched_epoch: Some(LeaderEpoch(epoch)) };
        divergence(leader, from).map(|(epoch, end)| (epoch.get(), end.get()))
    }

    #[test]
    fn only_records_from_before_an_unclean_election_or_committed_ones_are_set_aside() {
        let is_kept = |written_in, is_committed, unclean: Option<i32>| {
            let records = diverged(
                Some(LeaderEpoch(written_in)),
                is_committed,
                LeaderEpoch(9),
                unclean.map(LeaderEpoch),
            );
            matches!(records, Diverged::MaybeAcknowledged { .. })
        };
        assert!(is_kept(4, false, Some(5)));
        assert!(is_kept(4, true, None));
        assert!(!is_kept(4, false, None), "an ordinary failover");
        assert!(!is_kept(5, false, Some(5)), "an ordinary failover after the unclean election");
    }

    #[test]
    fn fetch_position_is_log_end_and_its_last_epoch() {
        assert_eq!(
            position(&Epochs(vec![(2, 0), (5, 7)], 9)),
            FetchPosition { offset: at(9), last_fetched_epoch: Some(LeaderEpoch(5)) }
        );
        assert_eq!(position(&Epochs(vec![], 0)), FetchPosition { offset: at(0), last_fetched_epoch: None });
    }

    #[test]
    fn leader_finds_where_follower_log_diverges() {
        guarded(&[Mutation::L10NoDivergence], || {
            let leader = Epochs(vec![(1, 0), (3, 10), (5, 20)], 30);
            assert_eq!(respond(&leader, 12, 1), Some((1, 10)), "longer than the leader's in that epoch");
            assert_eq!(respond(&leader, 12, 2), Some((1, 10)), "an epoch that the leader never had");
            assert_eq!(respond(&leader, 8, 2), Some((1, 10)), "also if the follower's log is shorter");
            assert_eq!(respond(&leader, 30, 6), Some((5, 30)), "above all epochs of the leader");
            assert_eq!(respond(&leader, 31, 5), Some((5, 30)));
        });
        let leader = Epochs(vec![(1, 0), (3, 10), (5, 20)], 30);
        for (offset, epoch) in [(10, 1), (9, 1), (15, 3), (20, 3), (20, 5), (30, 5)] {
            assert_eq!(
                respond(&leader, offset, epoch),
                None,
                "offset {offset} in epoch {epoch} is in the leader's log"
            );
        }
        assert_eq!(divergence(&leader, FetchPosition { offset: at(9), last_fetched_epoch: None }), None);
    }

    #[test]
    fn epochs_that_retention_removed_on_leader_do_not_diverge() {
        let leader = Epochs(vec![(5, 100)], 130);
        assert_eq!(respond(&leader, 100, 3), None);
        assert_eq!(respond(&leader, 101, 3), Some((3, 100)));
    }

    /// Covers scenario N2 of the simulation.
    #[test]
    fn follower_keeps_common_records_above_its_high_watermark() {
        guarded(&[Mutation::F2ToHighWatermark], || {
            // The follower led in epoch 3 without writing a record. All ten records are committed, but its
            // high watermark is only 5.
            let leader = Epochs(vec![(2, 0), (4, 10)], 12);
            let mut follower = Epochs(vec![(2, 0), (3, 10)], 10);
            assert_eq!(reconcile(&leader, &mut follower, 5), (1, at(10)));
        });
    }

    /// Covers scenario N3 of the simulation.
    #[test]
    fn follower_truncates_where_its_log_diverges() {
        let leader = Epochs(vec![(1, 0), (3, 10)], 15);
        let mut follower = Epochs(vec![(1, 0), (2, 8)], 20);
        assert_eq!(reconcile(&leader, &mut follower, 8), (1, at(8)));
        let mut longer = Epochs(vec![(1, 0)], 20);
        assert_eq!(reconcile(&leader, &mut longer, 8), (1, at(10)));
    }

    // Covers scenario N4 of the simulation (KIP-279).
    #[test]
    fn two_quick_failovers_need_two_truncations() {
        guarded(&[Mutation::F2OneRound], || {
            let leader = Epochs(vec![(1, 0), (2, 10), (4, 20)], 30);
            let mut follower = Epochs(vec![(1, 0), (3, 15)], 25);
            assert_eq!(reconcile(&leader, &mut follower, 10), (2, at(10)));
        });
    }

    #[test]
    fn truncation_offset_is_never_above_log_end() {
        let follower = Epochs(vec![(1, 0), (3, 15)], 25);
        let cut = |diverging: (i32, i64)| {
            truncation(&follower, at(0), (LeaderEpoch(diverging.0), at(diverging.1))).to.get()
        };
        assert_eq!(cut((3, 90)), 25);
        assert_eq!(cut((3, 20)), 20);
        assert_eq!(cut((9, 90)), 25, "an epoch above all of the follower's");
        assert_eq!(
            cut((2, 18)),
            15,
            "an epoch that the follower does not have: to the end of the one before"
        );
        assert_eq!(truncation(&Epochs(vec![], 4), at(0), (LeaderEpoch(2), at(3))).to, at(3));
    }

    #[test]
    fn truncation_reports_if_it_is_below_high_watermark() {
        let follower = Epochs(vec![(1, 0)], 25);
        let diverging = (LeaderEpoch(1), at(20));
        assert!(truncation(&follower, at(21), diverging).below_high_watermark);
        assert!(!truncation(&follower, at(20), diverging).below_high_watermark);
    }

    #[test]
    fn follower_limits_high_watermark_to_its_log_end() {
        assert_eq!(high_watermark(at(7), at(5)), at(5));
        assert_eq!(high_watermark(at(5), at(7)), at(5));
    }

    #[test]
    fn follower_restarts_its_log_only_if_it_ends_below_leader_log_start() {
        let from = |offset| FetchPosition { offset: at(offset), last_fetched_epoch: Some(LeaderEpoch(1)) };
        assert_eq!(out_of_range(from(5), at(6), at(9)), OutOfRange::StartAt(at(6)));
        assert_eq!(out_of_range(from(9), at(2), at(7)), OutOfRange::TruncateTo(at(7)));
        assert_eq!(out_of_range(from(6), at(6), at(9)), OutOfRange::Retry);
        assert_eq!(out_of_range(from(9), at(6), at(9)), OutOfRange::Retry);
    }

    #[test]
    fn follower_without_records_restarts_its_log_where_the_leader_begins() {
        let from = FetchPosition { offset: at(9), last_fetched_epoch: None };
        assert_eq!(out_of_range(from, at(2), at(30)), OutOfRange::StartAt(at(2)));
        assert_eq!(out_of_range(from, at(2), at(7)), OutOfRange::StartAt(at(2)));
        assert_eq!(out_of_range(from, at(9), at(30)), OutOfRange::Retry);
    }

    mod any_logs {
        use proptest::prelude::*;

        use super::*;

        /// Builds the epochs of a log from the epoch of each record.
        fn epochs_of(records: &[i32]) -> Epochs {
            let mut starts: Vec<(i32, i64)> = Vec::new();
            for (offset, epoch) in (0..).zip(records) {
                if starts.last().is_none_or(|(last, _)| last != epoch) {
                    starts.push((*epoch, offset));
                }
            }
            Epochs(starts, i64::try_from(records.len()).unwrap())
        }

        /// Generates two logs that have a common prefix and no common epoch after it, and the length of that
        /// prefix.
        fn logs() -> impl Strategy<Value = (Vec<i32>, Vec<i32>, usize)> {
            let runs = || proptest::collection::vec((1..4_i32, 0..4_usize), 0..5);
            (runs(), runs(), runs()).prop_map(|(shared, left, right)| {
                let mut epoch = 0;
                let mut grow = |log: &mut Vec<i32>, parity: i32, runs: &[(i32, usize)]| {
                    for (step, count) in runs {
                        epoch += 2 * step;
                        log.extend(std::iter::repeat_n(epoch + parity, *count));
                    }
                };
                let mut both = Vec::new();
                grow(&mut both, 0, &shared);
                let prefix = both.len();
                let mut follower = both.clone();
                let mut leader = both;
                // The two logs share no epoch after the prefix, because an epoch has only one leader
                // (rule E1).
                grow(&mut follower, 1, &left);
                grow(&mut leader, 0, &right);
                (leader, follower, prefix)
            })
        }

        proptest! {
            #![proptest_config(support::property(256))]

            #[test]
            fn converge_on_common_prefix((leader, follower, prefix) in logs()) {
                let leader_log = {
                    // The leader has begun its epoch (rule L1).
                    let mut log = epochs_of(&leader);
                    log.0.push((99, log.1));
                    log
                };
                let mut follower_log = epochs_of(&follower);
                let (_, end) = reconcile(&leader_log, &mut follower_log, 0);
                let end = usize::try_from(end.get()).unwrap();
                prop_assert_eq!(
                    &follower[..end],
                    &leader[..end],
                    "the remaining log differs from the leader's"
                );
                prop_assert!(end >= prefix, "common records were truncated");
            }
        }
    }
}
