//! How often a consumer without a session fetches, while records keep arriving and the cores are full.
//!
//! Each of its requests and responses names all its partitions, so a fetch costs both sides about the same with one record as with hundreds.
//! At full speed such a consumer takes all the CPU time that is left, and producers then wait for a core at each step of replication. So
//! after a response with records of many partitions, its next fetch is held for a time that grows with the idle ones.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::fetched::Fetched;

/// A few times the CPU time that librdkafka and the broker need for an idle partition.
const PAUSE_FOR_IDLE: Duration = Duration::from_micros(15);
/// A pause must gather records at least this often, or the next one is shorter. Callers that each wait for their record before they send
/// the next one would otherwise keep a long pause going, and spend all their time in it.
const PAUSE_FOR_RECORDS: Duration = Duration::from_micros(700);
/// So many partitions with records cause no pause.
const FEW: u32 = 2;
/// The resolution of timers.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(25);

/// The earliest time for the next fetch of a connection.
#[derive(Debug, Default)]
pub struct FetchPace {
    earliest: Mutex<Option<Instant>>,
    are_cores_full: Arc<AtomicBool>,
}

impl FetchPace {
    pub const fn new(are_cores_full: Arc<AtomicBool>) -> Self {
        Self { earliest: Mutex::new(None), are_cores_full }
    }

    pub(super) fn note_response(&self, fetched: &[Fetched]) {
        if self.are_cores_full.load(Ordering::Relaxed) {
            *self.earliest.lock() = Summary::of(fetched).pause().map(|pause| Instant::now() + pause);
        }
    }

    pub(super) fn take_earliest(&self) -> Option<Instant> {
        self.earliest.lock().take()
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
        let for_records = PAUSE_FOR_RECORDS * self.caught_up.saturating_sub(FEW);
        let pause = for_idle.min(for_records).min(PAUSE_MAX);
        (pause >= PAUSE_MIN && !self.has_others).then_some(pause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STREAMING: Summary = Summary { idle: 400, caught_up: 50, has_others: false };

    #[test]
    fn pause_grows_with_the_idle_partitions_up_to_a_limit() {
        let pause = |idle| Summary { idle, ..STREAMING }.pause();
        assert_eq!(pause(60), None);
        assert_eq!(pause(400), Some(Duration::from_millis(6)));
        assert_eq!(pause(100_000), Some(PAUSE_MAX));
    }

    #[test]
    fn few_records_are_followed_by_no_pause_or_a_short_one() {
        let pause = |caught_up| Summary { caught_up, ..STREAMING }.pause();
        assert_eq!([1, 2, 3].map(pause), [None; 3]);
        assert_eq!(pause(4), Some(Duration::from_micros(1_400)));
    }

    #[test]
    fn consumer_that_is_behind_or_has_an_error_is_not_held() {
        assert_eq!(Summary { has_others: true, ..STREAMING }.pause(), None);
    }
}
