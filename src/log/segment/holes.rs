//! The parts of a segment that are missing or wrong.

use std::ops::Range;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::Segment;
use crate::error::ReadError;
use crate::format::offset;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HoleKind {
    /// Batches are damaged or missing.
    Batches,
    /// The batches are intact, except that one has a wrong leader epoch.
    LeaderEpoch,
    /// One batch of the segment has a wrong offset or leader epoch, and nothing shows which. All are served.
    Ambiguous,
    /// The segment has no file.
    MissingFile,
    UnreadableFile,
}

/// A range of a log that is not as it was written.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hole {
    /// Base offset of the segment.
    pub segment: i64,
    /// The positions in its file; none if the batches are missing.
    pub bytes: Range<u32>,
    /// From the end of the intact batch before it to the next one; none if the bytes do not belong to the log.
    pub offsets: Range<i64>,
    pub kind: HoleKind,
    pub reason: String,
}

impl Hole {
    /// The records before the first segment of a log.
    pub(crate) fn before_first_segment(offsets: Range<i64>) -> Self {
        let reason = "the segment is missing".to_owned();
        Self { segment: offsets.start, bytes: 0..0, offsets, kind: HoleKind::MissingFile, reason }
    }

    /// Whether a reader that begins at the offset `from` meets it.
    pub const fn is_ahead_of(&self, from: i64) -> bool {
        from < self.offsets.end || from == self.offsets.start
    }

    /// The offsets whose records a repair without another replica gives up.
    pub fn lost_offsets(&self) -> Range<i64> {
        match self.kind {
            HoleKind::LeaderEpoch | HoleKind::Ambiguous => self.offsets.start..self.offsets.start,
            HoleKind::Batches | HoleKind::MissingFile | HoleKind::UnreadableFile => self.offsets.clone(),
        }
    }

    /// The error of a read that reaches it.
    pub(crate) fn error(&self) -> ReadError {
        let segment = offset(self.segment);
        ReadError::Damaged { segment, position: self.bytes.start, reason: self.reason.as_str().into() }
    }
}

impl Segment {
    /// The holes that were found, in order.
    pub fn holes(&self) -> Vec<Hole> {
        self.holes.load().as_deref().cloned().unwrap_or_default()
    }

    pub fn has_holes(&self) -> bool {
        self.holes.load().is_some()
    }

    pub fn set_holes(&self, holes: Vec<Hole>) {
        self.holes.store((!holes.is_empty()).then(|| Arc::new(holes)));
    }

    /// The first hole at which a reader stops that begins at the offset `from`.
    pub fn hole_ahead_of(&self, from: i64) -> Option<Hole> {
        let holes = self.holes.load();
        holes
            .as_ref()?
            .iter()
            .find(|hole| hole.is_ahead_of(from) && hole.kind != HoleKind::Ambiguous)
            .cloned()
    }

    /// The position after the last hole before `offset`, or 0.
    pub(super) fn end_of_holes_before(&self, offset: i64) -> u32 {
        let holes = self.holes.load();
        let last = holes.as_ref().and_then(|all| all.iter().rfind(|hole| !hole.is_ahead_of(offset)));
        last.map_or(0, |hole| hole.bytes.end)
    }

    pub fn has_hole_at(&self, position: u32) -> bool {
        self.holes().iter().any(|hole| hole.bytes.start == position || hole.bytes.contains(&position))
    }
}
