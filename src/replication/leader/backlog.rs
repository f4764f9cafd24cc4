//! Tracks the records that a returning follower must fetch before it joins the ISR (rule L5).
//!
//! While the ISR is smaller than `min.insync.replicas`, the high watermark does not move, but writes with
//! `acks=0` or `acks=1` continue. If a follower joined as soon as it reached the high watermark, it could be
//! elected as the preferred leader, and those records would be lost.

use ketcd_base::types::Offset;

/// The records that a follower lacked at one of its fetches.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Backlog {
    /// The leader's log end offset at that fetch. The follower has fetched the backlog when it reaches this
    /// offset.
    pub end: Offset,
    /// The number of offsets that the follower lacked at that fetch.
    records: i64,
}

impl Backlog {
    pub const fn between(position: Offset, leader_end: Offset) -> Self {
        Self { end: leader_end, records: leader_end.get() - position.get() }
    }

    /// Returns the backlog after a fetch from `position`.
    ///
    /// When the follower has fetched this backlog, the records that were written in the meantime become the
    /// next backlog, but only if they are fewer than three quarters of this one. So a follower that can never
    /// catch up completely still joins the ISR, and consumers can read the records that it has.
    pub fn after_fetch(self, position: Offset, leader_end: Offset) -> Self {
        let next = Self::between(position, leader_end);
        if position >= self.end && next.records < self.records / 4 * 3 { next } else { self }
    }
}
