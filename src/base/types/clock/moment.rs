//! Readings of the monotonic clock.

use std::ops::{Add, AddAssign, Sub};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use super::Millis;

/// A reading of the monotonic clock, [`super::Clock::moment`]. It is never stored on a disk or sent to
/// another machine.
///
/// Unlike an `Instant`, a moment counts the time in which the machine sleeps, and a test can construct it.
/// All its arithmetic saturates, so the time from a later moment to an earlier one is zero.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Moment {
    nanos_since_boot: u64,
}

impl Moment {
    /// The start of the machine, which is before every reading.
    pub const BOOT: Self = Self { nanos_since_boot: 0 };
    /// A deadline that never passes.
    pub const NEVER: Self = Self { nanos_since_boot: u64::MAX };

    /// Returns the moment `time` after the start of the machine.
    pub const fn after_boot(time: Duration) -> Self {
        Self { nanos_since_boot: nanos(time) }
    }

    /// Returns the moment `seconds` after the start of the machine.
    pub const fn from_secs(seconds: u64) -> Self {
        Self::after_boot(Duration::from_secs(seconds))
    }

    /// Returns the moment `ms` milliseconds after the start of the machine.
    pub const fn from_millis(ms: u64) -> Self {
        Self::after_boot(Duration::from_millis(ms))
    }

    /// Adds a time that a Kafka setting or request gives in milliseconds, and that may be negative.
    #[must_use]
    pub const fn plus_ms(self, ms: Millis) -> Self {
        Self { nanos_since_boot: self.nanos_since_boot.saturating_add_signed(ms.saturating_mul(1_000_000)) }
    }

    /// Returns the moment at which this second began.
    #[must_use]
    pub const fn whole_second(self) -> Self {
        Self::from_secs(self.nanos_since_boot / 1_000_000_000)
    }

    /// Returns the whole milliseconds since the start of the machine.
    pub const fn ms_since_boot(self) -> Millis {
        (self.nanos_since_boot / 1_000_000).cast_signed()
    }
}

const fn nanos(time: Duration) -> u64 {
    time.as_secs().saturating_mul(1_000_000_000).saturating_add(time.subsec_nanos() as u64)
}

impl Add<Duration> for Moment {
    type Output = Self;

    #[inline]
    fn add(self, time: Duration) -> Self {
        Self { nanos_since_boot: self.nanos_since_boot.saturating_add(nanos(time)) }
    }
}

impl AddAssign<Duration> for Moment {
    fn add_assign(&mut self, time: Duration) {
        *self = *self + time;
    }
}

impl Sub<Duration> for Moment {
    type Output = Self;

    #[inline]
    fn sub(self, time: Duration) -> Self {
        Self { nanos_since_boot: self.nanos_since_boot.saturating_sub(nanos(time)) }
    }
}

impl Sub for Moment {
    type Output = Duration;

    #[inline]
    fn sub(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.nanos_since_boot.saturating_sub(earlier.nanos_since_boot))
    }
}

/// A [`Moment`] that threads share without a lock. All its operations are sequentially consistent.
#[derive(Debug, Default)]
pub struct AtomicMoment(AtomicU64);

impl AtomicMoment {
    pub const fn new(moment: Moment) -> Self {
        Self(AtomicU64::new(moment.nanos_since_boot))
    }

    #[inline]
    pub fn get(&self) -> Moment {
        Moment { nanos_since_boot: self.0.load(Ordering::SeqCst) }
    }

    #[inline]
    pub fn set(&self, moment: Moment) {
        self.0.store(moment.nanos_since_boot, Ordering::SeqCst);
    }

    /// Stores `moment` if it is earlier than the stored one, and returns whether it was.
    pub fn set_if_earlier(&self, moment: Moment) -> bool {
        moment.nanos_since_boot < self.0.fetch_min(moment.nanos_since_boot, Ordering::SeqCst)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arithmetic_saturates_in_both_directions() {
        let [early, late] = [1, 3].map(Moment::from_secs);
        assert_eq!((late - early, early - late), (Duration::from_secs(2), Duration::ZERO));
        assert_eq!((early + Duration::MAX, early - Duration::MAX), (Moment::NEVER, Moment::BOOT));
        assert_eq!((early.plus_ms(2_000), late.plus_ms(-2_000)), (late, early));
        assert_eq!(early.plus_ms(Millis::MIN), Moment::BOOT);
        assert!(early.plus_ms(Millis::MAX) - early > Duration::from_hours(24 * 365 * 200));
    }

    #[test]
    fn shared_moment_keeps_the_earlier_one() {
        let shared = AtomicMoment::new(Moment::NEVER);
        assert_eq!(
            [2, 3, 2, 1].map(|at| shared.set_if_earlier(Moment::from_secs(at))),
            [true, false, false, true]
        );
        assert_eq!(shared.get(), Moment::from_secs(1));
    }
}
