//! Compares the holes of a partition's replicas: which replica should lead, and whether any replica has the
//! records of a hole (rule S9). A *hole* is a range of offsets whose records are missing or damaged. This
//! module does no I/O.
//!
//! Only a follower can fetch records again, and only from a leader that has no later hole. So the replica
//! with the earliest holes should lead. For example, if broker 1 lacks offset 40 and broker 2 lacks offset 5,
//! broker 2 leads first, and broker 1 fetches from offset 40 on. This order of the replicas is total, so the
//! leadership does not go back and forth.
//!
//! A follower cuts a segment before its first hole. So if broker 2 also lacks offset 60 in the segment of
//! offset 5, neither replica can be repaired from the other. Both then keep their files.

use std::cmp::Reverse;
use std::ops::Range;

use ketcd_base::types::{BrokerId, Offset};
use ketcd_client::reports::ReplicaHoles;
use ketcd_log::{Hole, HoleKind};

/// What each other assigned replica reports about its holes. The report is `None` for a replica that cannot
/// tell now.
pub type Others = [(BrokerId, Option<ReplicaHoles>)];

/// Returns the replicas that would be better leaders than the replica with the report `own`, the best first.
pub fn better_leaders(own: &ReplicaHoles, others: &Others) -> Vec<BrokerId> {
    let rank = |report: &ReplicaHoles| -> Vec<_> {
        report.holes.iter().rev().map(|hole| (hole.end, Reverse(hole.start))).collect()
    };
    let mut ranked: Vec<_> =
        others.iter().filter_map(|(id, report)| Some((rank(report.as_ref()?), *id))).collect();
    ranked.sort_by(|(one, _), (other, _)| one.cmp(other));

    let own = rank(own);
    ranked.into_iter().take_while(|(other, _)| *other < own).map(|(_, id)| id).collect()
}

/// Returns the first offset at or after `log_start` for which a log with these `holes` has a segment file.
pub fn end_of_missing_files(log_start: i64, holes: &[Hole]) -> i64 {
    let mut end = log_start;
    for hole in holes {
        if hole.kind == HoleKind::MissingFile && hole.offsets.start == end {
            end = hole.offsets.end;
        }
    }
    end
}

/// Returns the first offset for which any replica has a segment file, or `None` unless all replicas have
/// reported.
pub fn first_with_file(own: &ReplicaHoles, others: &Others) -> Option<i64> {
    others.iter().try_fold(own.with_files.start, |first, (_, report)| {
        let offsets = &report.as_ref()?.with_files;
        Some(if offsets.is_empty() { first } else { first.min(offsets.start) })
    })
}

/// Returns whether the bucket has all records of `hole`, given the end of the records that were `copied`
/// there. Such a hole is never given up, because the empty batches that fill it would hide those records.
pub fn is_in_bucket(hole: &Hole, copied: Option<Offset>) -> bool {
    copied.is_some_and(|copied| hole.offsets.end <= copied.get())
}

/// Why the records of a hole must not be given up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Objection {
    #[error("broker {0} has these records")]
    Has(BrokerId),
    #[error("broker {0} may have these records, and cannot tell now")]
    MayHave(BrokerId),
}

/// Returns why the records at `offsets` must not be given up, or `None` if every other replica is known to
/// lack at least some of them.
pub fn objection(offsets: &Range<i64>, others: &Others) -> Option<Objection> {
    others.iter().find_map(|(id, report)| {
        let Some(report) = report else { return Some(Objection::MayHave(*id)) };
        let covers = report.with_files.start <= offsets.start && offsets.end <= report.with_files.end;
        (covers && !report.has_hole_in(offsets)).then_some(Objection::Has(*id))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(with_files: Range<i64>, holes: &[(i64, i64)]) -> ReplicaHoles {
        let holes = holes.iter().map(|(start, end)| *start..*end).collect();
        ReplicaHoles { with_files, holes, is_checked: false }
    }

    fn others(second: ReplicaHoles, third: Option<ReplicaHoles>) -> [(BrokerId, Option<ReplicaHoles>); 2] {
        [(BrokerId(2), Some(second)), (BrokerId(3), third)]
    }

    #[test]
    fn replica_with_the_earliest_holes_leads() {
        let with = |holes| report(0..90, holes);
        let both = others(with(&[(5, 6)]), Some(with(&[])));
        assert_eq!(better_leaders(&with(&[(40, 41)]), &both), [BrokerId(3), BrokerId(2)]);

        let late = others(with(&[(40, 41)]), None);
        assert_eq!(better_leaders(&with(&[(5, 6)]), &late), []);
        assert_eq!(better_leaders(&with(&[(40, 41)]), &late), []);
        assert_eq!(better_leaders(&with(&[(5, 6), (40, 41)]), &late), [BrokerId(2)]);
    }

    #[test]
    fn log_begins_only_after_the_files_that_all_replicas_are_known_to_lack() {
        let first = |third| first_with_file(&report(40..90, &[]), &others(report(20..90, &[]), third));
        assert_eq!(first(Some(report(0..90, &[]))), Some(0));
        assert_eq!(first(Some(report(0..0, &[]))), Some(20));
        assert_eq!(first(None), None);
    }

    #[test]
    fn records_are_given_up_only_if_no_replica_has_them() {
        let with_third = |third| objection(&(5..9), &others(report(0..90, &[(5, 9)]), third));
        assert_eq!(with_third(Some(report(0..5, &[]))), None);
        assert_eq!(with_third(Some(report(0..90, &[(9, 12)]))), Some(Objection::Has(BrokerId(3))));
        assert_eq!(with_third(None), Some(Objection::MayHave(BrokerId(3))));
    }
}
