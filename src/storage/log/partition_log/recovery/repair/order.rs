//! Decides which base offsets and leader epochs are wrong. No checksum covers them, but in an intact log they ascend. Where they do not,
//! as many batches as possible count as right.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::runs::Run;
use crate::protocol::records::batch::BatchHeader;

/// The weight of a batch. It is higher than any [`Doubt`], which only decides between equally many batches.
const BATCH: u64 = 16;
/// The extra weight of batches that begin at the base offset of their segment, or reach its end. It is more than all batches of a segment
/// weigh together, so the repair prefers them to any others with the same offsets.
const CONFIRMED: u64 = BATCH << 32;

/// How likely it is that a run has the wrong offsets, if it overlaps a neighbour.
enum Doubt {
    /// It has several batches, or its neighbours leave no room for it.
    None,
    FitsBetweenNeighbours,
    FitsAndOverlapsPrevious,
    FitsExactly,
}

/// What is known about a segment without its batches.
pub(super) struct SegmentBounds {
    /// The offsets that it can have.
    pub offsets: Range<i64>,
    /// Offsets at which its last batch may end.
    pub known_ends: Vec<i64>,
    pub size_bytes: usize,
}

impl SegmentBounds {
    /// The runs whose offsets are right.
    pub fn runs_in_order(&self, runs: Vec<Run>) -> Vec<Run> {
        let candidates = runs.iter().enumerate().filter_map(|(index, run)| {
            let is_confirmed = self.confirms(run);
            let previous = index.checked_sub(1).and_then(|index| runs.get(index));
            let next = runs.get(index + 1);
            let is_wrong = !self.contains(run) || (next.is_none() && self.misses_known_end(run, previous));
            if is_wrong && !is_confirmed {
                return None;
            }

            let weight = u64::from(run.batches) * BATCH;
            let weight = if is_confirmed {
                weight + CONFIRMED
            } else {
                weight - self.doubt(run, previous, next) as u64
            };
            Some(Candidate { index, values: run.offsets.clone(), weight })
        });

        let right = heaviest_ascending(candidates);
        runs.into_iter().enumerate().filter(|(index, _)| right.contains(index)).map(|(_, run)| run).collect()
    }

    fn contains(&self, run: &Run) -> bool {
        self.offsets.start <= run.offsets.start && run.offsets.end <= self.offsets.end
    }

    /// Whether the run begins or ends the segment. Such a run outweighs any number of batches from the value of a destroyed record.
    fn confirms(&self, run: &Run) -> bool {
        if !self.offsets.contains(&run.offsets.start) {
            return false;
        }
        if run.bytes.start == 0 && run.offsets.start == self.offsets.start {
            return true;
        }

        let ends_file = run.bytes.end == self.size_bytes;
        let has_known_end = self.known_ends.contains(&run.offsets.end);
        // A batch with a wrong offset is a run of its own, and may do either by chance.
        if run.batches == 1 { ends_file && has_known_end } else { ends_file || has_known_end }
    }

    /// Whether the last run is one batch that would have a known end only without the gap before it.
    fn misses_known_end(&self, run: &Run, previous: Option<&Run>) -> bool {
        run.batches == 1
            && run.directly_follows(previous)
            && self.known_ends.contains(&self.end_without_gap(run, previous))
            && !self.known_ends.contains(&run.offsets.end)
    }

    fn doubt(&self, run: &Run, previous: Option<&Run>, next: Option<&Run>) -> Doubt {
        let end = self.end_without_gap(run, previous);
        let limit = next.map_or(self.offsets.end, |next| next.offsets.start);
        let touches_both =
            run.directly_follows(previous) && next.is_none_or(|next| next.directly_follows(Some(run)));

        if run.batches > 1 || end > limit {
            Doubt::None
        } else if end == limit && touches_both {
            Doubt::FitsExactly
        } else if run.offsets.end < end {
            Doubt::FitsAndOverlapsPrevious
        } else {
            Doubt::FitsBetweenNeighbours
        }
    }

    /// Where the run would end if it began at the end of the previous one.
    fn end_without_gap(&self, run: &Run, previous: Option<&Run>) -> i64 {
        let start = previous.map_or(self.offsets.start, |previous| previous.offsets.end);
        start.saturating_add(run.offsets.end - run.offsets.start)
    }
}

/// The leader epochs of the batches of a log.
#[derive(Default)]
pub(super) struct LeaderEpochs(Vec<BatchesOfEpoch>);

struct BatchesOfEpoch {
    epoch: i64,
    offsets: Range<i64>,
    batches: u64,
}

impl LeaderEpochs {
    pub fn add(&mut self, header: &BatchHeader) {
        let epoch = i64::from(header.partition_leader_epoch);
        match self.0.last_mut() {
            Some(last) if last.epoch == epoch => {
                last.offsets.end = header.next_offset();
                last.batches += 1;
            }
            _ => self.0.push(BatchesOfEpoch {
                epoch,
                offsets: header.base_offset..header.next_offset(),
                batches: 1,
            }),
        }
    }

    /// The offsets of the batches whose leader epoch is wrong.
    pub fn out_of_order(&self) -> Vec<Range<i64>> {
        let all = || self.0.iter().enumerate();
        // A batch without a leader epoch has -1.
        let possible = all().filter(|(_, it)| it.epoch >= -1);
        let right = heaviest_ascending(possible.map(|(index, it)| Candidate {
            index,
            values: it.epoch..it.epoch,
            weight: it.batches,
        }));
        all().filter(|(index, _)| !right.contains(index)).map(|(_, it)| it.offsets.clone()).collect()
    }
}

struct Candidate {
    index: usize,
    values: Range<i64>,
    weight: u64,
}

#[derive(Clone, Copy)]
struct Subsequence {
    last: usize,
    weight: u64,
}

/// The indexes of the heaviest subsequence in which no candidate begins before the previous one ends. Of equal ones, the lower end wins.
fn heaviest_ascending(candidates: impl Iterator<Item = Candidate>) -> BTreeSet<usize> {
    // A subsequence stays here only while it is heavier than all that have a lower end.
    let mut by_end: BTreeMap<i64, Subsequence> = BTreeMap::new();
    let mut predecessors = BTreeMap::new();

    for Candidate { index, values, weight } in candidates {
        let heaviest_until = |end| by_end.range(..=end).next_back().map(|(_, subsequence)| *subsequence);
        let before = heaviest_until(values.start);
        let weight = weight + before.map_or(0, |before| before.weight);
        if heaviest_until(values.end).is_some_and(|other| other.weight >= weight) {
            continue;
        }

        while let Some((&end, other)) = by_end.range(values.end..).next()
            && other.weight <= weight
        {
            by_end.remove(&end);
        }
        by_end.insert(values.end, Subsequence { last: index, weight });
        predecessors.extend(before.map(|before| (index, before.last)));
    }

    let last = by_end.values().next_back().map(|heaviest| heaviest.last);
    std::iter::successors(last, |index| predecessors.get(index).copied()).collect()
}
