//! Decides the offsets of the batches that were found among damaged bytes. This module does no I/O.
//!
//! No checksum of a batch covers its base offset, but batches that follow each other confirm their offsets.
//! Each batch of a [`Run`] *votes* for the offset at which the run would begin if it had no gaps. So does
//! each known offset at which the run begins or ends.
//!
//! For example, a run has four batches of ten records, with the stored base offsets 100, 110, 121 and 130.
//! Their votes are 100, 100, 101 and 100. Gaps can only raise the later votes, so the last two contradict
//! each other, and are both dropped. The remaining votes agree, and the third batch gets the offset 120.
//!
//! If the remaining votes differ, compaction may have left gaps before the topic was tiered. The batches then
//! keep their stored offsets, and a batch whose offset is in doubt is given up.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use crc_fast::{CrcAlgorithm, Digest};
use ketcd_base::types::checksum::crc32c;
use ketcd_log::format::leader_epochs::Epochs;
use ketcd_protocol::records::batch::{self, BATCH_HEADER_BYTES};

use super::find::{self, Batch, Run};

/// A part of a `.log` object, with what is known about it.
pub(super) struct Stretch {
    pub bytes: Bytes,
    /// Its batches lie within these offsets.
    pub offsets: Range<i64>,
    /// Whether it begins the object. Its first batch may then begin before `offsets`, because the log may
    /// have begun in the middle of that batch. Otherwise the batch before it ends where `offsets` begin.
    pub is_first: bool,
    /// Whether a batch that ends with `bytes` ends with `offsets`.
    pub has_exact_end: bool,
    /// The checksum that `bytes` had when they were uploaded.
    pub crc32c: Option<u32>,
}

/// What limits the offsets of one run.
struct Room {
    offsets: Range<i64>,
    /// No bytes are lost between the start of `offsets` and the run.
    touches_start: bool,
    /// No bytes are lost between the run and the end of `offsets`.
    touches_end: bool,
}

impl Stretch {
    /// Returns the batches that can be saved, in their order, each with the position after it. They have
    /// their true offsets, and the leader epochs that `epochs` has for these offsets.
    pub fn batches(&self, epochs: &Epochs) -> Vec<(Batch, usize)> {
        if self.crc32c == Some(crc32c(&self.bytes)) {
            return self.stored_batches();
        }

        let mut runs = find::runs(&self.bytes, !self.has_exact_end);
        // A batch that was found inside a damaged record must not take the offsets of a longer run.
        runs.sort_by_key(|run| Reverse(run.bytes.len()));

        let mut placed: BTreeMap<usize, Batch> = BTreeMap::new();
        for run in runs {
            let before = placed.range(..=run.bytes.start).next_back().map(|(_, it)| it.header.next_offset());
            let after = placed.range(run.bytes.end..).next().map(|(_, it)| it.header.base_offset);
            let mut room = Room {
                offsets: before.unwrap_or(self.offsets.start)..after.unwrap_or(self.offsets.end),
                touches_start: run.bytes.start == 0,
                touches_end: run.bytes.end == self.bytes.len() && self.has_exact_end,
            };
            if room.touches_start && self.is_first {
                room.offsets.start = start_of_object(&run, &room);
            }

            let mut position = run.bytes.start;
            for (batch, base_offset) in run.batches.iter().zip(self.offsets_of(&run, &room, epochs)) {
                position += batch.header.size_bytes();
                placed.extend(base_offset.map(|base_offset| (position, moved(batch, base_offset, epochs))));
            }
        }
        placed.into_iter().map(|(position, batch)| (batch, position)).collect()
    }

    fn stored_batches(&self) -> Vec<(Batch, usize)> {
        let mut position = 0;
        let with_end = |(header, bytes): (_, Bytes)| {
            position += bytes.len();
            (Batch { header, records: bytes.slice(BATCH_HEADER_BYTES..) }, position)
        };
        batch::split(&self.bytes).map_while(Result::ok).map(with_end).collect()
    }

    /// Returns the base offset of each batch of `run`, or `None` for a batch that is given up.
    fn offsets_of(&self, run: &Run, room: &Room, epochs: &Epochs) -> Vec<Option<i64>> {
        let uploaded = match self.crc32c {
            Some(uploaded) if run.bytes.len() == self.bytes.len() => uploaded,
            _ => return by_votes(run, room, false),
        };

        // All batches are there, so the checksum of the block can prove their offsets.
        let without_gaps = Vec::from_iter(distances(run).map(|distance| room.offsets.start + distance));
        let stored = Vec::from_iter(run.batches.iter().map(|batch| batch.header.base_offset));
        match [without_gaps, stored].into_iter().find(|it| checksum(run, it, epochs) == u64::from(uploaded)) {
            Some(proven) => proven.into_iter().map(Some).collect(),
            None => by_votes(run, room, true),
        }
    }
}

fn moved(batch: &Batch, base_offset: i64, epochs: &Epochs) -> Batch {
    let mut moved = batch.clone();
    moved.header.base_offset = base_offset;
    if let Some(epoch) = epochs.epoch_of(moved.header.last_offset()) {
        moved.header.partition_leader_epoch = epoch;
    }
    moved
}

/// The checksum of the bytes of `run`, if its batches had these base offsets.
fn checksum(run: &Run, base_offsets: &[i64], epochs: &Epochs) -> u64 {
    let mut checksum = Digest::new(CrcAlgorithm::Crc32Iscsi);
    for (batch, base_offset) in run.batches.iter().zip(base_offsets) {
        checksum.update(&moved(batch, *base_offset, epochs).header.to_bytes());
        checksum.update(&batch.records);
    }
    checksum.finalize()
}

/// For each batch of `run`, the number of the offsets in the batches before it.
fn distances(run: &Run) -> impl Iterator<Item = i64> {
    run.batches.iter().scan(0, |sum: &mut i64, batch| Some(std::mem::replace(sum, *sum + batch.span())))
}

/// The vote of each batch of `run`.
fn votes(run: &Run) -> impl Iterator<Item = i64> {
    run.batches
        .iter()
        .zip(distances(run))
        .map(|(it, distance)| it.header.base_offset.saturating_sub(distance))
}

/// The highest offset at which `run` can begin. The end of `room` votes for it.
fn latest_start(run: &Run, room: &Room) -> i64 {
    room.offsets.end - run.batches.iter().map(Batch::span).sum::<i64>()
}

/// The base offset of an object's first batch: of those with which that batch has the object's first offset,
/// the one with the most votes.
fn start_of_object(run: &Run, room: &Room) -> i64 {
    let start = room.offsets.start;
    let possible = (start + 1 - run.batches.first().map_or(1, Batch::span)).max(0)..=start;

    // Among several batches, the vote of the first batch alone is not enough for an earlier offset.
    let mut counts = BTreeMap::from([(start, usize::from(run.batches.len() > 1))]);
    let of_end = room.touches_end.then(|| latest_start(run, room));
    for vote in votes(run).chain(of_end).filter(|vote| possible.contains(vote)) {
        *counts.entry(vote).or_default() += 1;
    }
    counts.into_iter().max_by_key(|(_, count)| *count).map_or(start, |(vote, _)| vote)
}

/// The votes that fit into `room` and that no other vote contradicts, each with the index of its batch.
fn consistent_votes(run: &Run, room: &Room) -> Vec<(usize, i64)> {
    let possible = room.offsets.start..=latest_start(run, room);
    let mut kept: Vec<(usize, i64)> = Vec::new();
    for (index, vote) in votes(run).enumerate().filter(|(_, vote)| possible.contains(vote)) {
        if kept.pop_if(|(_, earlier)| *earlier > vote).is_none() {
            kept.push((index, vote));
        }
    }
    kept
}

/// Decides the base offsets of `run` by its votes. `has_wrong_offset` says that a stored offset is known to
/// be wrong.
fn by_votes(run: &Run, room: &Room, has_wrong_offset: bool) -> Vec<Option<i64>> {
    let kept = consistent_votes(run, room);
    let latest_start = latest_start(run, room);
    let of_start = room.touches_start.then_some(room.offsets.start);
    let of_end = room.touches_end.then_some(latest_start);
    let all = Vec::from_iter(of_start.into_iter().chain(kept.iter().map(|(_, vote)| *vote)).chain(of_end));
    let groups = all.chunk_by(PartialEq::eq).count();

    // Several batches of which none has a possible offset come from another object.
    let is_foreign = kept.is_empty() && run.batches.len() > 1;
    if groups == 1
        && !is_foreign
        && let Some(start) = all.first()
    {
        let fits = room.offsets.start <= latest_start;
        return distances(run).map(|distance| fits.then_some(start + distance)).collect();
    }

    // A single gap beside damaged bytes may be more of that damage.
    let last = run.batches.len() - 1;
    let is_beside_damage =
        |index| (index == 0 && !room.touches_start) || (index == last && !room.touches_end);
    let is_unexplained = has_wrong_offset && kept.len() == run.batches.len();

    let mut offsets = vec![None; run.batches.len()];
    for (index, vote) in kept {
        let is_confirmed = all.partition_point(|it| *it <= vote) - all.partition_point(|it| *it < vote) > 1;
        let is_in_doubt = !is_confirmed && (is_unexplained || (groups == 2 && is_beside_damage(index)));
        if let Some((offset, batch)) = offsets.get_mut(index).zip(run.batches.get(index)) {
            *offset = (!is_in_doubt).then_some(batch.header.base_offset);
        }
    }
    offsets
}
