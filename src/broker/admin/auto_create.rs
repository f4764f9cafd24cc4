//! Limits how many topics clients create by requesting their metadata, per request and per second. A client
//! that requests more gets the rest when it asks again.

use std::time::Duration;

use ketcd_base::types::throttle::Throttle;
use parking_lot::Mutex;

/// The most topics that one request creates.
const REQUEST_MAX: usize = 100;
/// The sustained rate of topic creations per second.
const PER_SECOND: f64 = 20.0;
/// After an idle period, a burst may create as many topics as the rate allows in this time.
const BURST: Duration = Duration::from_secs(25);

/// Counts the topics that this broker creates automatically. All requests share it.
#[derive(Debug, Default)]
pub struct AutoCreations(Mutex<Throttle>);

impl AutoCreations {
    /// How many of `wanted` topics one request may create at `now`, a time of
    /// [`ketcd_base::types::Clock::elapsed`]. They count as created.
    #[allow(clippy::cast_possible_truncation, reason = "at most REQUEST_MAX")]
    pub fn admit(&self, wanted: usize, now: Duration) -> usize {
        let mut created = self.0.lock();
        let free = PER_SECOND * BURST.as_secs_f64() - created.left(now);
        let taken = wanted.min(REQUEST_MAX).min(free as usize);
        created.add(taken as f64, PER_SECOND, now);
        taken
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn automatic_topic_creation_is_limited_per_request_and_per_second() {
        let creations = AutoCreations::default();
        let at = Duration::from_secs;
        let mut made = 0;
        for _ in 0..10 {
            let taken = creations.admit(20_000, at(0));
            assert!(taken <= REQUEST_MAX);
            made += taken;
        }
        assert_eq!(made, 500);
        assert_eq!(creations.admit(1, at(0)), 0);
        assert_eq!(creations.admit(30, at(1)), 20);
        assert_eq!(creations.admit(3, at(1000)), 3);
    }
}
