//! Detects log directories whose disk does not respond, so that their replicas can go offline (rule B5).
//!
//! Housekeeping writes and syncs a file in each directory every second, so a disk that hangs soon has a
//! pending call. One thread, which never touches a disk, checks the pending calls of all directories.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ketcd_base::{error, info};
use parking_lot::Mutex;

use super::LogDir;

/// Interval between two checks of the pending calls.
pub(crate) const TICK: Duration = Duration::from_millis(250);
/// Once a call has been pending for this number of ticks, only storage threads write to the directory.
const SLOW_TICKS: u32 = 3;
/// Other brokers learn of a hang this number of ticks before the limit. Disks that stop at the same time
/// reach the limit up to a second apart, and their leaderships must not move from one to the other.
const NOTICE_TICKS: u32 = 6;
/// The longest probation, as a multiple of the limit.
const PROBATION_MAX: u32 = 32;

/// The state of a directory that is offline because of a hang.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hang {
    /// This system call has not returned for this long.
    Pending(&'static str, Duration),
    /// The disk responds again, and must keep responding for this long.
    Probation(Duration),
}

impl Hang {
    pub const fn is_pending(self) -> bool {
        matches!(self, Self::Pending(..))
    }
}

/// How responsive the disk of a directory is.
#[derive(Debug, Default)]
pub(crate) struct Responsiveness {
    is_slow: AtomicBool,
    is_near_limit: AtomicBool,
    may_have_blocked_threads: AtomicBool,
    hang: Mutex<Option<Hang>>,
}

impl Responsiveness {
    /// Whether a write would probably wait for the disk. Costs one atomic load.
    pub fn is_slow(&self) -> bool {
        self.is_slow.load(Ordering::Relaxed)
    }

    /// Whether a call has been pending for so long that the directory is about to go offline.
    pub fn is_near_limit(&self) -> bool {
        self.is_near_limit.load(Ordering::Relaxed)
    }

    /// Whether threads are about to be replaced because they wait for the disk, or have just been.
    pub fn may_have_blocked_threads(&self) -> bool {
        self.may_have_blocked_threads.load(Ordering::Relaxed)
    }

    pub fn hang(&self) -> Option<Hang> {
        *self.hang.lock()
    }
}

/// Decides when a directory is offline. Pure; all times are ticks.
///
/// After a single hang it is back within a second. The probation grows with each hang that follows soon, so
/// that a disk that is too slow again and again does not make leaderships move back and forth.
#[derive(Debug)]
pub(crate) struct Detector {
    limit: u32,
    /// The probation after the last hang; 0 if that is long ago.
    probation: u32,
    /// The time since a call was last pending for half of the limit.
    quiet: u32,
    is_out: bool,
}

impl Detector {
    pub fn with_limit(limit: Duration) -> Self {
        Self::new(u32::try_from(limit.as_millis() / TICK.as_millis()).unwrap_or(u32::MAX).max(SLOW_TICKS))
    }

    const fn new(limit: u32) -> Self {
        Self { limit, probation: 0, quiet: 0, is_out: false }
    }

    /// Takes the age of the oldest pending call. Returns the probation that is left, if the directory is
    /// offline.
    fn tick(&mut self, pending: u32) -> Option<u32> {
        let is_quiet = pending <= self.limit / 2;
        self.quiet = if is_quiet { self.quiet.saturating_add(1) } else { 0 };
        let quiet = self.quiet;
        let longest = self.limit.saturating_mul(PROBATION_MAX);
        if pending >= self.limit && !self.is_out {
            self.is_out = true;
            self.probation = match self.probation {
                0 => SLOW_TICKS,
                last => last.saturating_mul(2).clamp(self.limit.saturating_mul(2), longest),
            };
        }
        self.is_out &= quiet < self.probation;
        if quiet / 2 >= longest {
            self.probation = 0;
        }
        self.is_out.then(|| self.probation - quiet)
    }
}

/// Updates the state of a directory by one tick. Returns whether its disk has just begun to hang.
pub(crate) fn begins_to_hang(log_dir: &LogDir, detector: &mut Detector) -> bool {
    let (call, ticks) = log_dir.volume.pending().tick().map_or(("", 0), |call| (call.name, call.ticks));
    let hang = detector.tick(ticks).map(|left| match ticks >= detector.limit {
        true => Hang::Pending(call, TICK * ticks),
        false => Hang::Probation(TICK * left),
    });
    let is_near_limit = ticks >= detector.limit.saturating_sub(NOTICE_TICKS).max(detector.limit / 2);
    let state = &log_dir.responsiveness;
    state.is_slow.store(ticks >= SLOW_TICKS, Ordering::Relaxed);
    state.may_have_blocked_threads.store(is_near_limit && ticks / 2 < detector.limit, Ordering::Relaxed);
    let was_near_limit = state.is_near_limit.swap(is_near_limit, Ordering::Relaxed);
    let before = std::mem::replace(&mut *state.hang.lock(), hang);
    if before.is_some() != hang.is_some() || was_near_limit != is_near_limit {
        log_dir.health_changed();
    }
    let begins = hang.is_some_and(Hang::is_pending) && !before.is_some_and(Hang::is_pending);
    if begins {
        error!(
            directory = %log_dir.path().display(), call, seconds = (TICK * ticks).as_secs(),
            "the disk of a log directory does not respond"
        );
    } else if before.is_some() && hang.is_none() {
        info!(directory = %log_dir.path().display(), "the disk of a log directory responds again");
    }
    begins
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: u32 = 36;

    /// A call is pending for `pending` ticks, and none for `quiet` ticks. Returns whether the directory is
    /// out of service after each tick.
    fn stall(detector: &mut Detector, pending: u32, quiet: usize) -> Vec<bool> {
        (1..=pending).chain(std::iter::repeat_n(0, quiet)).map(|age| detector.tick(age).is_some()).collect()
    }

    #[test]
    fn slow_disk_stays_in_service() {
        let mut detector = Detector::new(LIMIT);
        assert!((0..100).flat_map(|_| stall(&mut detector, LIMIT - 1, 0)).all(|is_out| !is_out));
    }

    #[test]
    fn directory_is_out_of_service_from_the_limit_until_shortly_after_the_call_has_returned() {
        let out = stall(&mut Detector::new(LIMIT), 100, 10);
        assert_eq!(out.iter().position(|is_out| *is_out), Some(LIMIT as usize - 1));
        assert_eq!(out.iter().rposition(|is_out| *is_out), Some(101));
    }

    #[test]
    fn disk_that_hangs_again_and_again_stays_out_of_service_until_it_has_been_quiet() {
        let mut detector = Detector::new(LIMIT);
        let out: Vec<bool> = (0..100).flat_map(|_| stall(&mut detector, LIMIT + 4, 120)).collect();
        assert_eq!(out.windows(2).filter(|pair| *pair == [false, true]).count(), 3);
        assert_eq!(stall(&mut detector, 0, 2 * (LIMIT * PROBATION_MAX) as usize).last(), Some(&false));
        assert_eq!(stall(&mut detector, LIMIT, 3).last(), Some(&false), "the earlier hangs are forgotten");
    }
}
