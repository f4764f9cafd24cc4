//! Holes: the ranges of a log that are damaged or missing.
//!
//! [`super::judge`] finds holes, and has an example. A [`Segment`] remembers its holes, so that a read stops
//! before a hole and the batches after the hole can still be served.

use std::ops::Range;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::Segment;
use crate::error::ReadError;
use crate::format::offset;

/// What is wrong in a [`Hole`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HoleKind {
    /// Batches are damaged or missing.
    Batches,
    /// The batches are intact, except that one of them has a wrong leader epoch.
    LeaderEpoch,
    /// One batch of the segment has a wrong offset or leader epoch, and nothing shows which batch.
    Ambiguous,
    /// The segment has no file.
    MissingFile,
    /// The segment's file exists but cannot be used, for example because it was cut or access is denied.
    UnreadableFile,
}

/// A range of a log that is damaged or missing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hole {
    /// The base offset of the segment that has the hole.
    pub segment: i64,
    /// The positions of the bad bytes in the segment's file. The range is empty if batches are missing
    /// without a trace, or if it is unknown which bytes are bad.
    pub bytes: Range<u32>,
    /// The offsets from the end of the intact batch before the hole to the start of the next intact batch.
    /// The range is empty if the bad bytes take the place of no record.
    pub offsets: Range<i64>,
    pub kind: HoleKind,
    pub reason: String,
}

impl Hole {
    /// Creates the hole for `offsets` that a log should have before its first remaining segment.
    pub(crate) fn before_first_segment(offsets: Range<i64>) -> Self {
        let reason = "the segment is missing".to_owned();
        Self { segment: offsets.start, bytes: 0..0, offsets, kind: HoleKind::MissingFile, reason }
    }

    /// Whether a reader that begins at the offset `from` runs into this hole.
    pub const fn is_ahead_of(&self, from: i64) -> bool {
        from < self.offsets.end || from == self.offsets.start
    }

    /// Returns the offsets whose records a repair gives up if it cannot copy them from another replica.
    pub fn lost_offsets(&self) -> Range<i64> {
        match self.kind {
            HoleKind::LeaderEpoch | HoleKind::Ambiguous => self.offsets.start..self.offsets.start,
            HoleKind::Batches | HoleKind::MissingFile | HoleKind::UnreadableFile => self.offsets.clone(),
        }
    }

    /// Returns the error for a read that reaches this hole.
    pub(crate) fn error(&self) -> ReadError {
        let segment = offset(self.segment);
        ReadError::Damaged { segment, position: self.bytes.start, reason: self.reason.as_str().into() }
    }
}

impl Segment {
    /// Returns the holes that have been found in this segment so far, in the order of their positions.
    pub fn holes(&self) -> Vec<Hole> {
        self.holes.load().as_deref().cloned().unwrap_or_default()
    }

    pub fn has_holes(&self) -> bool {
        self.holes.load().is_some()
    }

    pub fn set_holes(&self, holes: Vec<Hole>) {
        self.holes.store((!holes.is_empty()).then(|| Arc::new(holes)));
    }

    /// Returns the first hole that stops a reader which begins at the offset `from`.
    pub fn hole_ahead_of(&self, from: i64) -> Option<Hole> {
        let holes = self.holes.load();
        holes.as_ref()?.iter().find(|hole| hole.is_ahead_of(from)).cloned()
    }

    /// Returns the position after the last hole before `offset`, or 0 if there is no such hole.
    pub(super) fn end_of_holes_before(&self, offset: i64) -> u32 {
        let holes = self.holes.load();
        let last = holes.as_ref().and_then(|all| all.iter().rfind(|hole| !hole.is_ahead_of(offset)));
        last.map_or(0, |hole| hole.bytes.end)
    }

    pub fn has_hole_at(&self, position: u32) -> bool {
        self.holes().iter().any(|hole| hole.bytes.start == position || hole.bytes.contains(&position))
    }
}
