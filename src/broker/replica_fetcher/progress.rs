//! Decides whether a replica is far behind its leader, and so which worker fetches it. This module does no
//! I/O.

use std::time::Duration;

use ketcd_base::types::Moment;

/// A replica that has reached the high watermark gets this time to join the ISR. Each change of the worker
/// sets it back a little.
const TIME_TO_JOIN: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum WorkerKind {
    /// For replicas that are in sync, or nearly. Producers wait for its fetches.
    Live,
    /// For replicas that are far behind. Its responses are large, and may wait for the leader's disk.
    Copy,
}

impl WorkerKind {
    pub const ALL: [Self; 2] = [Self::Live, Self::Copy];
}

/// What is known of a replica outside of the ISR.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Progress {
    Unknown,
    Behind,
    CaughtUpAt(Moment),
}

impl Progress {
    pub fn after_response(self, has_reached_high_watermark: bool, now: Moment) -> Self {
        match self {
            _ if has_reached_high_watermark => Self::CaughtUpAt(now),
            Self::CaughtUpAt(then) if now < then + TIME_TO_JOIN => self,
            _ => Self::Behind,
        }
    }

    pub fn worker(self, in_sync: bool) -> WorkerKind {
        if self == Self::Behind && !in_sync { WorkerKind::Copy } else { WorkerKind::Live }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replica_that_has_caught_up_becomes_a_copy_again_only_if_it_stays_behind() {
        let behind = Progress::Unknown.after_response(false, Moment::BOOT);
        assert_eq!([behind.worker(false), behind.worker(true)], [WorkerKind::Copy, WorkerKind::Live]);

        let caught_up = behind.after_response(true, Moment::BOOT);
        assert_eq!(
            caught_up.after_response(false, Moment::after_boot(TIME_TO_JOIN / 2)).worker(false),
            WorkerKind::Live
        );
        assert_eq!(
            caught_up.after_response(false, Moment::after_boot(TIME_TO_JOIN)).worker(false),
            WorkerKind::Copy
        );
    }
}
