//! Decides whether the connections that carry records share one data thread, and whether the cores are full.
//! This module does no I/O.
//!
//! A small batch passes the connections of its producer, its followers and its consumers. Each has a few
//! microseconds of work, which is less than it costs to wake another thread and to fill the caches of its
//! core. So they share a thread for as long as that has time to spare.

use std::time::Duration;

use ketcd_base::types::Moment;

/// The load is the average over this time.
const INTERVAL: Duration = Duration::from_millis(100);
/// Above this part of one core, requests would begin to wait for each other on one thread.
const HIGH: f64 = 0.6;
/// After a high load, the thread is shared again when the load has been below this for [`LOW_FOR`].
const LOW: f64 = 0.4;
const LOW_FOR: Duration = Duration::from_secs(2);
/// The cores count as full for this time after the threads have waited longer for them than they have run.
const FULL_FOR: Duration = Duration::from_millis(300);

/// The times of one or more threads.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct ThreadTimes {
    pub(super) running: Duration,
    /// Ready to run, but without a core.
    pub(super) waiting: Duration,
}

/// The load of all data threads together.
#[derive(Debug, Default)]
pub(super) struct Load {
    interval_start: Moment,
    in_interval: ThreadTimes,
    /// Until when each connection stays on its own thread.
    spread_until: Moment,
    full_until: Moment,
}

impl Load {
    /// Adds the times of a thread since its last call.
    pub(super) fn add(&mut self, times: ThreadTimes, now: Moment) {
        self.in_interval.running += times.running;
        self.in_interval.waiting += times.waiting;
        let elapsed = now - self.interval_start;
        if elapsed < INTERVAL {
            return;
        }

        let ThreadTimes { running, waiting } = std::mem::take(&mut self.in_interval);
        self.interval_start = now;

        let limit = if self.fits_one_thread(now) { HIGH } else { LOW };
        if running > elapsed.mul_f64(limit) {
            self.spread_until = now + LOW_FOR;
        }
        if waiting > running {
            self.full_until = now + FULL_FOR;
        }
    }

    pub(super) fn fits_one_thread(&self, now: Moment) -> bool {
        now >= self.spread_until
    }

    pub(super) fn are_cores_full(&self, now: Moment) -> bool {
        now < self.full_until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether the load fits one thread after each interval, in which two threads have used these percents of
    /// a core together.
    fn fits(percents: impl IntoIterator<Item = u32>) -> Vec<bool> {
        let mut load = Load::default();
        let mut now = Moment::BOOT;
        let interval = |percent| {
            for _thread in 0..2 {
                now += INTERVAL / 2;
                load.add(ThreadTimes { running: INTERVAL * percent / 200, waiting: Duration::ZERO }, now);
            }
            load.fits_one_thread(now)
        };
        percents.into_iter().map(interval).collect()
    }

    #[test]
    fn one_interval_of_high_load_spreads_the_connections() {
        assert_eq!(fits([10, 55, 55, 65]), [true, true, true, false]);
    }

    #[test]
    fn thread_is_shared_again_only_after_the_load_has_stayed_low() {
        assert_eq!(fits([100].into_iter().chain([50; 100])).last(), Some(&false));

        let after_peak = fits([100].into_iter().chain([30; 100]));
        assert_eq!(after_peak.iter().position(|fits| *fits), Some(20));
    }

    #[test]
    fn cores_are_full_while_the_threads_wait_longer_than_they_run() {
        let mut load = Load::default();
        let running = INTERVAL / 4;
        load.add(ThreadTimes { running, waiting: running / 2 }, Moment::after_boot(INTERVAL));
        assert!(!load.are_cores_full(Moment::after_boot(INTERVAL)));

        load.add(ThreadTimes { running, waiting: running * 2 }, Moment::after_boot(INTERVAL * 2));
        assert!(load.are_cores_full(Moment::after_boot(INTERVAL * 2)));
        assert!(!load.are_cores_full(Moment::after_boot(INTERVAL * 2 + FULL_FOR)));
    }
}
