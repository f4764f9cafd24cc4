//! How often a consumer without a session fetches, while records keep arriving and the cores are full.
//!
//! Each of its requests and responses names all its partitions, so a fetch costs both sides about the same
//! with one record as with hundreds. At full speed such a consumer takes all the CPU time that is left, and
//! producers then wait for a core at each step of replication. So after a response with records of many
//! partitions, its next fetch is held for a time that grows with the idle ones.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::fetched::Fetched;

/// librdkafka and the broker together need about 2 µs of CPU time for an idle partition, so these then take a
/// twentieth of a core.
const PAUSE_FOR_IDLE: Duration = Duration::from_micros(40);
/// A pause must gather records at least this often, or the next one is shorter. Callers that each wait for
/// their record before they send the next one would otherwise keep a long pause going, and spend all their
/// time in it.
const PAUSE_FOR_RECORDS: Duration = Duration::from_micros(700);
/// The first partitions with records add nothing to the pause, because a few callers alone already write to
/// several.
const UNCOUNTED_PARTITIONS: u32 = 2;
/// Timers are not more exact than this, so a shorter pause is left out.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(25);

/// The earliest time for the next fetch of a connection.
#[derive(Debug, Default)]
pub struct FetchPace {
    earliest: Mutex<Option<Instant>>,
    are_cores_full: Arc<AtomicBool>,
    /// The connection has had a fetch whose partitions were all unknown or denied.
    has_failed_entirely: AtomicBool,
}

impl FetchPace {
    pub const fn new(are_cores_full: Arc<AtomicBool>) -> Self {
        Self { earliest: Mutex::new(None), are_cores_full, has_failed_entirely: AtomicBool::new(false) }
    }

    /// Notes a fetch whose partitions are all unknown or denied. Returns whether the connection has had such
    /// a fetch before.
    pub(super) fn note_entire_failure(&self) -> bool {
        self.has_failed_entirely.swap(true, Ordering::Relaxed)
    }

    pub(super) fn note_response(&self, fetched: &[Fetched]) {
        if self.are_cores_full.load(Ordering::Relaxed) {
            self.begin_pause(Summary::of(fetched));
        }
    }

    fn begin_pause(&self, response: Summary) {
        *self.earliest.lock() = response.pause().map(|pause| Instant::now() + pause);
    }

    /// Waits until the pause after the last response is over, or until `latest`.
    pub(super) async fn hold(&self, latest: Instant) {
        let earliest = self.earliest.lock().take();
        if let Some(earliest) = earliest {
            tokio::time::sleep_until(earliest.min(latest)).await;
        }
    }
}

/// The partitions of a response.
#[derive(Debug, Clone, Copy, Default)]
struct Summary {
    idle: u32,
    /// Those with records up to their end.
    caught_up: u32,
    /// Whether one has more records, an error or anything else that the client reacts to.
    has_others: bool,
}

impl Summary {
    fn of(fetched: &[Fetched]) -> Self {
        let mut summary = Self::default();
        for one in fetched {
            if one.is_idle() {
                summary.idle += 1;
            } else if one.records().is_some_and(|records| !records.is_cut()) {
                summary.caught_up += 1;
            } else {
                summary.has_others = true;
            }
        }
        summary
    }

    fn pause(self) -> Option<Duration> {
        let for_idle = PAUSE_FOR_IDLE * self.idle;
        let for_records = PAUSE_FOR_RECORDS * self.caught_up.saturating_sub(UNCOUNTED_PARTITIONS);
        let pause = for_idle.min(for_records).min(PAUSE_MAX);
        (pause >= PAUSE_MIN && !self.has_others).then_some(pause)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    const STREAMING: Summary = Summary { idle: 400, caught_up: 50, has_others: false };

    #[test]
    fn pause_grows_with_the_idle_partitions_up_to_a_limit() {
        let pause = |idle| Summary { idle, ..STREAMING }.pause();
        assert_eq!(pause(20), None);
        assert_eq!(pause(400), Some(Duration::from_millis(16)));
        assert_eq!(pause(100_000), Some(PAUSE_MAX));
    }

    #[test]
    fn few_records_are_followed_by_no_pause_or_a_short_one() {
        let pause = |caught_up| Summary { caught_up, ..STREAMING }.pause();
        assert_eq!([1, 2, 3].map(pause), [None; 3]);
        assert_eq!(pause(4), Some(Duration::from_micros(1_400)));
    }

    #[tokio::test]
    async fn next_fetch_is_held_for_the_pause_and_the_one_after_it_is_not() {
        let pace = FetchPace::default();
        let responded = Instant::now();
        let latest = responded + Duration::from_secs(3_600);

        pace.begin_pause(STREAMING);
        pace.hold(latest).await;
        assert!(responded.elapsed() >= STREAMING.pause().unwrap());
        assert!(pace.hold(latest).now_or_never().is_some());
    }

    #[tokio::test]
    async fn fetch_is_not_held_beyond_its_own_time_limit() {
        let now = Instant::now();
        let earliest = now + Duration::from_secs(3_600);
        let pace = FetchPace { earliest: Mutex::new(Some(earliest)), ..FetchPace::default() };

        assert!(tokio::time::timeout(Duration::from_secs(60), pace.hold(now)).await.is_ok());
    }

    #[test]
    fn consumer_that_is_behind_or_has_an_error_is_not_held() {
        assert_eq!(Summary { has_others: true, ..STREAMING }.pause(), None);
    }
}
