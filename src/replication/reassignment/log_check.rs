//! Makes one of the remaining replicas read its whole log before a reassignment leaves fewer copies
//! (rule U4). This module only decides what to ask, and does no I/O.
//!
//! A replica can have a *hole*, a range of missing or damaged records, without knowing it. The replicas that
//! leave may then have the only readable copies of those records.
//!
//! For example, the replicas `[1, 2, 3]` are reduced to `[1]`. Broker 1 reads its log, and finds a hole at
//! offset 5. It reads the rest, and then brokers 2 and 3 read their logs. If both lack offset 5 too, their
//! removal loses nothing, and the check passes. Otherwise the reassignment waits until broker 1 has fetched
//! offset 5 again (rule S9). That repair changes the partition's state in etcd, so a new check begins.
//!
//! The check passes only when each remaining replica has responded, because a broker that has just gone
//! silent stays in the ISR until its lease ends.

use std::collections::BTreeMap;
use std::ops::Range;

use ketcd_base::types::{BrokerId, PartitionEpoch};
use ketcd_client::reports::ReplicaHoles;
use ketcd_metadata::image::PartitionImage;
use ketcd_metadata::txn::partition_ref::PartitionRef;
use ketcd_metadata::txn::partitions::{PartitionChange, Precondition};

use super::{Copies, complete_with, is_covered};

/// A question about its log that the controller sends to a replica. The controller repeats it until a
/// response changes the state of the check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Question {
    pub broker: BrokerId,
    /// The offsets that the replica should read. It reads nothing if it already knows of a hole among them.
    pub offsets: Range<i64>,
    /// Whether the question only finds out if a known hole still exists, or if the replica responds. Such a
    /// question does not count towards reading the whole log.
    pub is_quick: bool,
}

/// The progress of the check that a remaining replica of one partition can read all records.
#[derive(Debug)]
pub struct LogCheck {
    /// The revision of the partition record for which the check counts. In a later revision, a replica may
    /// have cut its log.
    partition_epoch: PartitionEpoch,
    remaining: Vec<BrokerId>,
    leaving: Vec<BrokerId>,
    scans: BTreeMap<BrokerId, Scan>,
}

/// How far one replica has read its log.
#[derive(Debug)]
struct Scan {
    /// Each offset below this one was read, or lies in a hole that `report` lists.
    read_end: i64,
    report: ReplicaHoles,
}

impl Scan {
    /// Returns the next unread offsets up to the following hole, or `None` when the whole log was read.
    fn unread(&self) -> Option<Range<i64>> {
        let mut start = self.read_end;
        for hole in &self.report.holes {
            if hole.start > start {
                return Some(start..hole.start);
            }
            // A hole with an empty range would stop a read that begins at it, so at least one offset is
            // skipped.
            start = start.max(hole.end).max(hole.start.saturating_add(1));
        }
        (start < i64::MAX).then_some(start..i64::MAX)
    }

    /// Returns whether the replica can serve none of these offsets.
    fn lacks(&self, offsets: &Range<i64>) -> bool {
        let mut unserved = self.report.holes.clone();
        unserved.extend([i64::MIN..self.report.with_files.start, self.report.with_files.end..i64::MAX]);
        unserved.sort_by_key(|range| range.start);
        is_covered(offsets, &unserved)
    }
}

impl LogCheck {
    pub fn new(state: &PartitionImage) -> Self {
        let (leaving, remaining) = state.replicas.iter().copied().partition(|id| state.removing.contains(id));
        Self { partition_epoch: state.partition_epoch, remaining, leaving, scans: BTreeMap::new() }
    }

    /// Returns whether this check belongs to the revision of the partition record in `state`.
    pub fn is_for(&self, state: &PartitionImage) -> bool {
        self.partition_epoch == state.partition_epoch
    }

    /// Returns the questions to ask now. The replicas read their logs one after another, and only until the
    /// check has passed.
    pub fn questions(&self) -> Vec<Question> {
        if self.keeps_all_records() {
            return self.unheard().map(|broker| Question { broker, offsets: 0..1, is_quick: true }).collect();
        }

        let mut questions = Vec::new();
        for broker in self.remaining.iter().chain(&self.leaving).copied() {
            let scan = self.scans.get(&broker);
            if let Some(offsets) = scan.map_or(Some(0..i64::MAX), Scan::unread) {
                questions.push(Question { broker, offsets, is_quick: false });
                break;
            }

            // A hole can disappear without a repair, for example through retention, so the controller keeps
            // asking about it.
            let hole = scan.and_then(|scan| scan.report.holes.first());
            questions.extend(hole.map(|hole| Question { broker, offsets: hole.clone(), is_quick: true }));
        }
        questions
    }

    /// Notes a replica's response to one of the [`LogCheck::questions`].
    pub fn note(&mut self, question: &Question, report: ReplicaHoles) {
        let earlier = self.scans.get(&question.broker);
        // If a hole has disappeared, the replica reads its log again from the start, because it had skipped
        // the offsets of that hole.
        let has_hole_ended =
            earlier.is_some_and(|scan| scan.report.holes.iter().any(|hole| !is_covered(hole, &report.holes)));

        let read_end = if has_hole_ended {
            0
        } else if report.is_checked && !question.is_quick {
            question.offsets.end
        } else {
            earlier.map_or(0, |scan| scan.read_end)
        };
        self.scans.insert(question.broker, Scan { read_end, report });
    }

    /// Returns the change by which the controller completes the reassignment, if the check has passed for the
    /// partition record in `at`.
    pub fn complete(
        &self,
        at: PartitionRef<'_>,
        min_insync_replicas: usize,
        sender: Precondition,
    ) -> Option<PartitionChange> {
        let (_, state) = at.found()?;
        if !self.is_for(state) || !self.has_passed() {
            return None;
        }
        complete_with(at, min_insync_replicas, sender, Copies::FewerChecked).ok()?
    }

    fn has_passed(&self) -> bool {
        self.keeps_all_records() && self.unheard().next().is_none()
    }

    /// Returns the remaining replicas that have not responded to any question.
    fn unheard(&self) -> impl Iterator<Item = BrokerId> {
        self.remaining.iter().copied().filter(|id| !self.scans.contains_key(id))
    }

    /// Returns whether a remaining replica has read its whole log, and no leaving replica has records that
    /// this replica lacks.
    fn keeps_all_records(&self) -> bool {
        let finished = |id: &BrokerId| self.scans.get(id).filter(|scan| scan.unread().is_none());
        let is_shared = |hole: &Range<i64>| {
            self.leaving.iter().all(|id| finished(id).is_some_and(|scan| scan.lacks(hole)))
        };
        self.remaining.iter().filter_map(finished).any(|scan| scan.report.holes.iter().all(is_shared))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Returns a check for a partition whose replicas 1, 2 and 3 are reduced to `remaining`.
    fn check(remaining: &[i32]) -> LogCheck {
        let replicas: Vec<_> = (1..=3).map(BrokerId).collect();
        let removing = replicas.iter().copied().filter(|id| !remaining.contains(&id.get())).collect();
        LogCheck::new(&PartitionImage { replicas, removing, ..PartitionImage::default() })
    }

    /// Runs the check against three logs with these `holes`. A replica learns of a hole only when it reads
    /// it. Returns the brokers that have read their logs.
    fn run(check: &mut LogCheck, holes: [&[(i64, i64)]; 3]) -> Vec<i32> {
        let mut found = BTreeSet::new();
        let mut asked = BTreeSet::new();
        for _ in 0..50 {
            for question in check.questions() {
                let broker = question.broker.get();
                let own = holes[usize::try_from(broker - 1).unwrap()];
                let known = own.iter().filter(|(start, _)| found.contains(&(broker, *start)));
                let mut report = ReplicaHoles {
                    with_files: 0..90,
                    holes: known.map(|(start, end)| *start..*end).collect(),
                    is_checked: false,
                };

                if !report.has_hole_in(&question.offsets) {
                    let reached = own.iter().find(|(start, _)| question.offsets.contains(start));
                    report.is_checked = reached.is_none();
                    found.extend(reached.map(|(start, _)| (broker, *start)));
                }
                if !question.is_quick {
                    asked.insert(broker);
                }
                check.note(&question, report);
            }
        }
        asked.into_iter().collect()
    }

    #[test]
    fn one_intact_remaining_replica_is_enough() {
        let mut first_is_intact = check(&[1, 2]);
        assert_eq!(run(&mut first_is_intact, [&[], &[(5, 6)], &[]]), [1]);
        assert!(first_is_intact.has_passed());

        let mut second_is_intact = check(&[1, 2]);
        assert_eq!(run(&mut second_is_intact, [&[(5, 6)], &[], &[]]), [1, 2]);
        assert!(second_is_intact.has_passed());
    }

    #[test]
    fn silent_remaining_replica_keeps_the_leaving_copy() {
        let intact = || ReplicaHoles { with_files: 0..90, holes: Vec::new(), is_checked: true };
        let mut check = check(&[1, 3]);
        check.note(&check.questions()[0], intact());
        assert!(!check.has_passed());

        let questions = check.questions();
        assert_eq!(questions, [Question { broker: BrokerId(3), offsets: 0..1, is_quick: true }]);
        check.note(&questions[0], intact());
        assert!(check.has_passed());
    }

    #[test]
    fn damage_that_all_replicas_share_blocks_nothing() {
        let shared: &[_] = &[(0, 2), (5, 6), (40, 40)];
        let mut check = check(&[1]);
        run(&mut check, [shared, shared, &[(0, 3), (3, 50)]]);
        assert!(check.has_passed());
    }

    #[test]
    fn shared_hole_does_not_hide_records_that_only_a_leaving_replica_has() {
        for own in [&[(5, 6), (40, 41)][..], &[(5, 7)]] {
            let mut check = check(&[1]);
            run(&mut check, [own, own, &[(5, 6)]]);
            assert!(!check.has_passed(), "{own:?}");
        }
    }

    #[test]
    fn check_passes_when_the_hole_has_ended() {
        let mut check = check(&[1]);
        run(&mut check, [&[(5, 6)], &[], &[]]);
        assert!(!check.has_passed());
        assert!(check.questions().iter().all(|question| question.is_quick), "no log is read again");

        run(&mut check, [&[], &[], &[]]);
        assert!(check.has_passed());
    }
}
