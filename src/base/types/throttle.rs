//! Limits a rate: of a client's requests, of replication, of the log cleaner, of moves between directories.

use std::time::Duration;

use crate::types::Moment;

use parking_lot::Mutex;

/// The amount that was used beyond what the rate has allowed so far.
#[derive(Debug, Clone, Copy, Default)]
pub struct Throttle {
    amount: f64,
    per_second: f64,
    since: Moment,
}

impl Throttle {
    /// Counts `amount` at the time `now`. Returns how long to pause so that `per_second` is used on average.
    /// Idle time earns no credit.
    pub fn add(&mut self, amount: f64, per_second: f64, now: Moment) -> Duration {
        *self = Self { amount: self.left(now) + amount, per_second, since: now };
        match self.amount {
            0.0 => Duration::ZERO,
            amount => Duration::try_from_secs_f64(amount / per_second).unwrap_or(Duration::MAX),
        }
    }

    /// Counts `amount` against a Kafka quota at the time `now`, and returns how long to pause. What the rate
    /// `per_second` allows within `burst` may be used without a pause. `burst` is also the longest pause, so
    /// an excess that would need a longer pause is not counted.
    pub fn add_with_burst(&mut self, amount: f64, per_second: f64, burst: Duration, now: Moment) -> Duration {
        self.add(amount, per_second, now);
        let at_once = per_second * burst.as_secs_f64();
        self.amount = self.amount.min(at_once * 2.0);
        let excess = (self.amount - at_once).max(0.0);
        Duration::try_from_secs_f64(excess / per_second).unwrap_or(burst).min(burst)
    }

    /// The amount that still counts at the time `now`.
    pub fn left(&self, now: Moment) -> f64 {
        (self.amount - (now - self.since).as_secs_f64() * self.per_second).max(0.0)
    }
}

/// A throttle of bytes that several threads share, with a rate that can change. It begins without a limit.
#[derive(Debug)]
pub struct SharedThrottle(Mutex<RatedThrottle>);

#[derive(Debug)]
struct RatedThrottle {
    bytes_per_second: f64,
    throttle: Throttle,
}

impl Default for SharedThrottle {
    fn default() -> Self {
        Self(Mutex::new(RatedThrottle { bytes_per_second: f64::MAX, throttle: Throttle::default() }))
    }
}

impl SharedThrottle {
    pub fn set_rate(&self, bytes_per_second: f64) {
        self.0.lock().bytes_per_second = bytes_per_second;
    }

    /// Counts `bytes` at the time `now`, and returns how long to pause to keep to the rate. With a `burst`,
    /// what the rate allows within that time needs no pause (see [`Throttle::add_with_burst`]).
    pub fn add(&self, bytes: usize, burst: Option<Duration>, now: Moment) -> Duration {
        let RatedThrottle { bytes_per_second, throttle } = &mut *self.0.lock();
        match burst {
            Some(burst) => throttle.add_with_burst(bytes as f64, *bytes_per_second, burst, now),
            None => throttle.add(bytes as f64, *bytes_per_second, now),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(millis: u64) -> Moment {
        Moment::from_millis(1_000_000 + millis)
    }

    #[test]
    fn throttle_delays_bytes_above_rate() {
        let mut throttle = Throttle::default();
        assert_eq!(throttle.add(500.0, 1000.0, at(0)), Duration::from_millis(500));
        assert_eq!(throttle.add(500.0, 1000.0, at(500)), Duration::from_millis(500));
        assert_eq!(throttle.add(0.0, 1000.0, at(1000)), Duration::ZERO);
        // A long pause does not allow more bytes later.
        assert_eq!(throttle.add(1000.0, 1000.0, at(60_000)), Duration::from_millis(1000));
    }

    #[test]
    fn kafkas_default_rate_does_not_limit() {
        let mut throttle = Throttle::default();
        for rate in [f64::MAX, f64::INFINITY] {
            assert_eq!(throttle.add(1e9, rate, Moment::BOOT), Duration::ZERO);
        }
    }

    #[test]
    fn new_rate_applies_to_what_is_left() {
        let mut throttle = Throttle::default();
        assert_eq!(throttle.add(10_000.0, 1000.0, at(0)), Duration::from_secs(10));
        assert_eq!(throttle.add(0.0, 1e6, at(1000)), Duration::from_millis(9));
        assert_eq!(throttle.add(0.0, 0.0, at(2000)), Duration::ZERO);
        assert_eq!(throttle.add(1.0, 0.0, at(2000)), Duration::MAX, "a rate of 0 allows nothing");
    }

    #[test]
    fn records_wait_until_the_rate_allows_for_sent_bytes() {
        let throttle = SharedThrottle::default();
        let burst = Duration::from_secs(10);
        let add = |bytes, seconds| throttle.add(bytes, Some(burst), Moment::from_secs(seconds));
        assert_eq!(add(1 << 40, 0), Duration::ZERO, "without a limit");
        throttle.set_rate(0.0);
        assert_eq!(add(0, 0), burst, "a rate of 0 allows nothing");
        throttle.set_rate(100.0);
        assert_eq!(add(0, 100), Duration::ZERO);
        add(1_200, 100);
        assert_eq!(add(0, 100), Duration::from_secs(2));
        assert_eq!(add(0, 102), Duration::ZERO);
    }

    #[test]
    fn client_may_use_burst_at_once_and_then_pauses() {
        let mut usage = Throttle::default();
        let burst = Duration::from_secs(10);
        let at = |seconds: u64| Moment::from_secs(100 + seconds);
        assert_eq!(usage.add_with_burst(1000.0, 100.0, burst, at(0)), Duration::ZERO);
        assert_eq!(usage.add_with_burst(100.0, 100.0, burst, at(0)), Duration::from_secs(1));
        assert_eq!(usage.add_with_burst(0.0, 100.0, burst, at(1)), Duration::ZERO);
        assert_eq!(usage.add_with_burst(1e9, 100.0, burst, at(1)), burst, "the longest pause");
        assert_eq!(
            usage.add_with_burst(0.0, 100.0, burst, at(11)),
            Duration::ZERO,
            "the rest does not count"
        );
        let mut usage = Throttle::default();
        usage.add_with_burst(500.0, 100.0, burst, at(0));
        assert!(usage.left(at(3)) > 199.0 && usage.left(at(5)) <= 0.0);
    }
}
