//! The only module that reads the system clocks.
//!
//! Wall-clock time is for record timestamps and retention. Deadlines and waits use [`Clock::elapsed`], which never goes back and
//! includes the time while the machine sleeps (CLOCK_BOOTTIME): after a suspend, the lease has expired.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

/// Milliseconds since the Unix epoch, as Kafka's timestamps.
pub type Millis = i64;

/// The system clock, or a clock that a test advances. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Clock(Source);

#[derive(Debug, Clone, Default)]
enum Source {
    #[default]
    System,
    Manual(Arc<AtomicI64>),
}

impl Clock {
    /// The system's clocks.
    pub const fn system() -> Self {
        Self(Source::System)
    }

    /// A clock that stays at `now_ms` until [`Clock::advance`].
    pub fn manual(now_ms: Millis) -> Self {
        Self(Source::Manual(Arc::new(AtomicI64::new(now_ms))))
    }

    /// Wall-clock time. It may jump in both directions.
    pub fn now_ms(&self) -> Millis {
        match &self.0 {
            Source::System => {
                let now = rustix::time::clock_gettime(rustix::time::ClockId::Realtime);
                now.tv_sec * 1000 + now.tv_nsec / 1_000_000
            }
            Source::Manual(now) => now.load(Ordering::Relaxed),
        }
    }

    /// Time since boot, including suspended time. It never goes back.
    pub fn elapsed(&self) -> Duration {
        match &self.0 {
            Source::System => {
                let now = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
                Duration::new(
                    u64::try_from(now.tv_sec).unwrap_or_default(),
                    u32::try_from(now.tv_nsec).unwrap_or_default(),
                )
            }
            Source::Manual(now) => {
                Duration::from_millis(u64::try_from(now.load(Ordering::Relaxed)).unwrap_or_default())
            }
        }
    }

    /// [`Clock::elapsed`] in milliseconds.
    pub fn elapsed_ms(&self) -> Millis {
        Millis::try_from(self.elapsed().as_millis()).unwrap_or(Millis::MAX)
    }

    /// Advances a manual clock. Has no effect on the system clock.
    pub fn advance(&self, by: Duration) {
        if let Source::Manual(now) = &self.0 {
            now.fetch_add(i64::try_from(by.as_millis()).unwrap_or(i64::MAX), Ordering::Relaxed);
        }
    }
}
