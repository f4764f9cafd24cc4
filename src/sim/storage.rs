//! Storage threads: a log accepts changes at once and in order, and executes them later. Roles may change and
//! processes may die in between.

use ketcd_base::types::{LeaderEpoch, Offset};
use ketcd_replication::follower::Truncation;
use support::Random;

use super::message::ClientRequest;

/// A log change that was passed to a storage thread.
#[derive(Debug)]
pub enum Write {
    /// A record of the leader of `epoch`.
    Lead { epoch: LeaderEpoch, request: ClientRequest, acks_all: bool },
    /// Records from the leader of `epoch`.
    Follow { epoch: LeaderEpoch, batch: Batch },
    /// The truncation at which the leader's log diverges.
    Cut(Truncation),
}

/// Records of a leader, and its high watermark.
#[derive(Debug)]
pub struct Batch {
    pub base: Offset,
    pub records: Vec<(i32, u64)>,
    pub high_watermark: Offset,
}

/// Longest time of a deletion, in milliseconds.
const DELETION_MAX: u64 = 2_500;

/// How often and how long storage threads are busy.
#[derive(Debug)]
pub struct Disks {
    /// Percentage of writes that wait for the disk.
    pub slow: u64,
    /// Longest time of a write, in milliseconds.
    pub slow_max: u64,
    random: Random,
}

impl Disks {
    /// Disks that never wait.
    pub const fn fast(seed: u64) -> Self {
        Self { slow: 0, slow_max: 1, random: Random::new(seed) }
    }

    /// Whether the next write waits for its disk.
    pub fn is_slow(&mut self) -> bool {
        self.slow > 0 && self.random.chance(self.slow)
    }

    /// Whether writes ever wait.
    pub const fn is_ever_slow(&self) -> bool {
        self.slow > 0
    }

    /// How long a deletion takes, in milliseconds.
    pub fn deletion_time(&mut self) -> u64 {
        self.random.between(1, DELETION_MAX)
    }

    /// After how long a replica whose log is being deleted is assigned again, if it is.
    pub fn returns_after(&mut self) -> Option<u64> {
        self.random.chance(40).then(|| self.random.between(1, DELETION_MAX / 4))
    }

    /// How long a write takes, in milliseconds.
    pub fn time(&mut self) -> u64 {
        self.random.between(1, self.slow_max)
    }
}
