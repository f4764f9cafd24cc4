//! What the leader of a tiered partition copies, evicts from its disk, and deletes. Pure.

use std::ops::Range;

use super::manifest::{Manifest, Piece};
use crate::config::TopicConfig;
use crate::log::{RemovalReason, SegmentSummary};
use crate::types::mutation::{Mutation, mutated};
use crate::types::{LeaderEpoch, Millis, Offset};

/// The local log, as far as decisions need it.
#[derive(Debug, Clone, Default)]
pub struct Local {
    pub start: Offset,
    pub last_stable_offset: Offset,
    pub high_watermark: Offset,
    /// The records after the manifest's end, by segment. So each offset counts once, wherever the replicas have rolled.
    pub uncopied: Vec<SegmentSummary>,
    /// The log has had no append since this time.
    pub idle_since_ms: Millis,
}

impl Local {
    pub fn uncopied_bytes(&self) -> u64 {
        self.uncopied.iter().map(|segment| segment.size_bytes).sum()
    }
}

/// The state of a partition at the time `now`.
#[derive(Debug, Clone, Copy)]
pub struct Planner<'a> {
    pub manifest: &'a Manifest,
    pub local: &'a Local,
    pub config: &'a TopicConfig,
    pub now: Millis,
}

/// Records that retention removes together.
struct Extent {
    end: Offset,
    size_bytes: u64,
    ages_from: Millis,
}

impl Extent {
    const fn of_piece(piece: &Piece) -> Self {
        let ages_from = if piece.largest_timestamp < 0 { piece.uploaded_ms } else { piece.largest_timestamp };
        Self { end: piece.end, size_bytes: piece.size_bytes, ages_from }
    }

    const fn of_segment(segment: &SegmentSummary) -> Self {
        Self { end: segment.end, size_bytes: segment.size_bytes, ages_from: segment.last_written_ms }
    }
}

impl Planner<'_> {
    /// The first offset that `retention.ms` and `retention.bytes` keep, in either tier.
    pub fn retained_from(self) -> Offset {
        let excess = self.config.retention_bytes.map_or(0, |most| self.size_bytes().saturating_sub(most));
        let released = self.released(self.extents(), excess, self.config.retention_ms);
        released.filter(|_| self.config.cleanup_delete).unwrap_or(self.manifest.start)
    }

    /// The evidence for [`Planner::retained_from`].
    pub fn retention_reason(self) -> RemovalReason {
        let start = self.retained_from();
        let released = self.extents().take_while(|extent| extent.end <= start);
        let newest = released.filter(|extent| extent.size_bytes > 0).map(|extent| extent.ages_from).max();
        newest.map_or(RemovalReason::Unused, |newest| {
            RemovalReason::of_retention(self.config, self.now.saturating_sub(newest), self.size_bytes())
        })
    }

    fn extents(self) -> impl Iterator<Item = Extent> {
        let pieces = self.manifest.pieces.iter().map(Extent::of_piece);
        pieces.chain(self.local.uncopied.iter().map(Extent::of_segment))
    }

    fn size_bytes(self) -> u64 {
        self.manifest.size_bytes() + self.local.uncopied_bytes()
    }

    /// The first offset that the local log keeps. The manifest must be confirmed (rule R2).
    pub fn local_from(self) -> Offset {
        let pieces = self.manifest.pieces_from(self.local.start);
        let local_bytes = || pieces.iter().map(|it| it.size_bytes).sum::<u64>() + self.local.uncopied_bytes();
        let excess = self.config.local_retention_bytes.map_or(0, |most| local_bytes().saturating_sub(most));
        let mut copied_end = self.local.start.max(self.manifest.start);
        // This log may have records that a gap in the bucket lacks.
        let without_gap =
            pieces.iter().take_while(|it| it.start <= std::mem::replace(&mut copied_end, it.end));
        // A timestamp in the future must not keep records on the disk.
        let extents = without_gap.map(|piece| {
            let extent = Extent::of_piece(piece);
            Extent { ages_from: extent.ages_from.min(piece.uploaded_ms), ..extent }
        });
        let released = self.released(extents, excess, self.config.local_retention_ms);
        // While copying is disabled, the bucket is on its way out.
        released.filter(|_| !self.config.remote_copy_disable).unwrap_or(self.local.start)
    }

    /// The end of the first `extents` that are too old, or fit into the `excess` of bytes (`UnifiedLog.deleteOldSegments`).
    fn released(
        self,
        extents: impl Iterator<Item = Extent>,
        mut excess: u64,
        age_max: Option<Millis>,
    ) -> Option<Offset> {
        let released = extents.take_while(|extent| {
            let is_surplus = excess >= extent.size_bytes;
            excess = excess.saturating_sub(extent.size_bytes);
            let is_old = age_max.is_some_and(|most| self.now.saturating_sub(extent.ages_from) > most);
            (is_surplus || is_old) && extent.end <= self.local.high_watermark
        });
        released.last().map(|extent| extent.end)
    }

    /// Whether the active segment is sealed now. Otherwise the last records of an idle partition would never be copied.
    pub fn should_roll(self) -> bool {
        let age_max = self.config.local_retention_ms.unwrap_or(Millis::MAX).min(self.config.segment_ms);
        let is_due = |active: &SegmentSummary| {
            let age = self.now.saturating_sub(active.last_written_ms.min(self.local.idle_since_ms));
            age > age_max || self.config.local_retention_bytes == Some(0)
        };
        // While earlier segments wait, another one would only be small.
        matches!(self.local.uncopied.as_slice(), [only] if !only.is_sealed && is_due(only))
            && !self.config.remote_copy_disable
    }

    /// The offsets of the next piece: the rest of a sealed segment, if its records are committed and their transactions decided (rule R1).
    pub fn next_piece(self) -> Option<Range<Offset>> {
        let first = self.local.uncopied.first().filter(|first| first.is_sealed)?;
        let is_stable = first.end <= self.local.last_stable_offset || mutated(Mutation::R1Unstable);
        (is_stable && !self.config.remote_copy_disable)
            .then(|| self.manifest.end.max(self.local.start)..first.end)
    }
}

/// The first offset of a partition in either tier. `None` if only the missing manifest could tell (rule R4).
pub fn start(manifest: Option<&Manifest>, local_start: Offset) -> Option<Offset> {
    match manifest {
        Some(manifest) if manifest.pieces.is_empty() => Some(local_start),
        Some(manifest) => Some(manifest.start.min(local_start)),
        None => (local_start == Offset::ZERO || mutated(Mutation::R4UnknownIsDeleted)).then_some(local_start),
    }
}

/// The offsets that neither tier has, although earlier ones are kept.
pub fn first_gap(manifest: &Manifest, local_start: Offset) -> Option<Range<Offset>> {
    let ends = std::iter::once(manifest.start).chain(manifest.pieces.iter().map(|piece| piece.end));
    let starts = manifest.pieces.iter().map(|piece| piece.start.min(local_start)).chain([local_start]);
    let mut between = ends.zip(starts).map(|(end, start)| end..start);
    between.find(|gap| !gap.is_empty()).filter(|_| !manifest.pieces.is_empty())
}

/// How a leader's log relates to the bucket (rule R6).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Comparison {
    /// It has the same history, up to the manifest's end.
    Continues,
    /// It ends earlier, and the bucket has or had all of its records.
    Behind,
    /// It may have records that the bucket lacks, at offsets that the bucket has used.
    Diverges,
}

/// Compares a log with these `offsets` and the manifest, by the epoch of the last record that both have.
pub fn compare(
    manifest: &Manifest,
    offsets: Range<Offset>,
    epoch_of: impl Fn(Offset) -> Option<LeaderEpoch>,
) -> Comparison {
    let last = Offset::new(offsets.end.min(manifest.end).get() - 1).filter(|last| offsets.contains(last));
    let epochs = last.and_then(|last| epoch_of(last).zip(manifest.epoch_of(last)));
    match epochs {
        Some((local, remote)) if local != remote && !mutated(Mutation::R6AnyEpoch) => Comparison::Diverges,
        _ if offsets.end < manifest.end && !mutated(Mutation::R6ShortLog) => Comparison::Behind,
        _ => Comparison::Continues,
    }
}
