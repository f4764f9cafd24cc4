//! What a follower that was away has to fetch before it joins the ISR (rule L5).
//!
//! Below `min.insync.replicas` the high watermark stands, but writes with acks=0 or 1 go on. A follower that joined at the high watermark
//! could be elected as the preferred leader, and those records would be lost.

use ketcd_base::types::Offset;

/// The records that a follower lacked at one of its fetches.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Backlog {
    pub end: Offset,
    records: i64,
}

impl Backlog {
    pub const fn between(position: Offset, leader_end: Offset) -> Self {
        Self { end: leader_end, records: leader_end.get() - position.get() }
    }

    /// What was written while the follower fetched this backlog is the next one, if it is clearly smaller. So a follower that can never
    /// catch up joins too, and consumers can read what it has.
    pub fn after_fetch(self, position: Offset, leader_end: Offset) -> Self {
        let next = Self::between(position, leader_end);
        if position >= self.end && next.records < self.records / 4 * 3 { next } else { self }
    }
}
