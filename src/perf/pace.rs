//! Waits for a moment with a higher precision than tokio's timer (1 ms).

use std::io;
use std::time::Duration;

use ketcd_base::sys::PreciseTimer;
use ketcd_base::types::{Clock, Moment};

/// Waits for moments on the time line of [`Clock::moment`].
#[derive(Debug)]
pub struct Pacer {
    clock: Clock,
    timer: PreciseTimer,
}

impl Pacer {
    /// Creates a pacer. Each waiting task needs its own.
    pub fn new() -> io::Result<Self> {
        Ok(Self { clock: Clock::system(), timer: PreciseTimer::new()? })
    }

    /// Returns at `moment`, or immediately if it has passed.
    pub async fn until(&self, moment: Moment) -> io::Result<()> {
        let idle = moment - (self.clock.moment() + PreciseTimer::LATENESS);
        if !idle.is_zero() {
            self.timer.sleep(idle).await?;
        }

        // The last part of a wait is a busy loop that yields to the sockets.
        while self.clock.moment() < moment {
            tokio::task::yield_now().await;
        }
        Ok(())
    }
}

/// The schedule of an open loop: `rate` requests per second in total, of which this task sends one in
/// `shares`.
#[derive(Debug, Clone, Copy)]
pub struct Schedule {
    start: Moment,
    rate: f64,
    share: u32,
    shares: u32,
}

impl Schedule {
    /// The schedule of task number `share`.
    pub const fn new(start: Moment, rate: f64, share: u32, shares: u32) -> Self {
        Self { start, rate, share, shares }
    }

    /// The intended time of this task's request with number `index`.
    pub fn moment(&self, index: u32) -> Moment {
        let number = f64::from(index) * f64::from(self.shares) + f64::from(self.share);
        self.start + Duration::from_secs_f64(number / self.rate)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tasks_alternate_in_a_schedule() {
        let ms = Moment::from_millis;
        let second = Schedule::new(ms(100), 1000.0, 1, 4);
        assert_eq!(second.moment(0), ms(101));
        assert_eq!(second.moment(1), ms(105));
    }

    #[tokio::test]
    async fn wait_never_ends_early_and_past_moment_returns_at_once() {
        let clock = Clock::system();
        let pacer = Pacer::new().unwrap();
        let moment = clock.moment() + Duration::from_millis(5);
        pacer.until(moment).await.unwrap();
        assert!(clock.moment() >= moment);
        pacer.until(Moment::BOOT).await.unwrap();
    }
}
