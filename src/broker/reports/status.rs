//! What a broker reports about itself (its version, and its clients' traffic in the last ten minutes), and
//! the machine of each registered broker.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use ketcd_base::telemetry::metrics::{Flow, total};
use ketcd_base::types::Millis;
use ketcd_client::reports::{Sample, Status};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::Reports;

/// Samples of the traffic are taken at multiples of this interval, so that the samples of several brokers
/// have the same times and can be summed.
const INTERVAL_MS: Millis = 5_000;
const SAMPLES_MAX: usize = 120;
const FLOWS: [Flow; 4] =
    [Flow::ProducedRecords, Flow::ProducedBytes, Flow::FetchedRecords, Flow::FetchedBytes];

/// The last [`SAMPLES_MAX`] samples of the clients' traffic, the oldest first.
#[derive(Debug, Default)]
pub(crate) struct Traffic(Mutex<VecDeque<Sample>>);

impl Traffic {
    /// Adds a sample for the multiple of [`INTERVAL_MS`] that is nearest to `now_ms`. `counted` has the
    /// counts of [`FLOWS`] during `elapsed`. The sample has them as rates per second, rounded to one decimal.
    fn add(&self, now_ms: Millis, elapsed: Duration, counted: [u64; 4]) {
        let at_ms = (now_ms + INTERVAL_MS / 2) / INTERVAL_MS * INTERVAL_MS;
        let [records_in, bytes_in, records_out, bytes_out] =
            counted.map(|count| (count as f64 / elapsed.as_secs_f64() * 10.0).round() / 10.0);
        let mut samples = self.0.lock();
        // Drop the samples that are not older than the new sample. They exist if the clock was set back.
        samples.retain(|sample| sample.at_ms < at_ms);
        if samples.len() == SAMPLES_MAX {
            samples.pop_front();
        }
        samples.push_back(Sample { at_ms, records_in, bytes_in, records_out, bytes_out });
    }
}

impl Reports {
    pub fn status(&self) -> Status {
        let traffic = self.traffic.0.lock().iter().copied().collect();
        let topics = self.cx.broker_config().access.is_some().then(|| self.cx.image().topic_names.len());
        Status { version: env!("CARGO_PKG_VERSION").to_owned(), traffic, topics }
    }

    /// Returns the machine (`broker.node`) of each registered broker that has named its machine, by broker
    /// id. Kafka's Metadata response has only the racks.
    pub fn nodes(&self) -> BTreeMap<i32, String> {
        self.cx
            .image()
            .brokers
            .values()
            .filter_map(|live| Some((live.id.get(), live.node.clone()?)))
            .collect()
    }
}

/// Takes a sample of the traffic every 5 seconds, until `stop` is cancelled.
pub async fn run(reports: Arc<Reports>, stop: CancellationToken) {
    let clock = &reports.cx.clock;
    loop {
        let begun = clock.moment();
        let before = FLOWS.map(total);
        if stop.run_until_cancelled(tokio::time::sleep(until_next(clock.now_ms()))).await.is_none() {
            return;
        }
        let mut counted = FLOWS.map(total);
        counted.iter_mut().zip(before).for_each(|(count, before)| *count = count.wrapping_sub(before));
        reports.traffic.add(clock.now_ms(), clock.moment() - begun, counted);
    }
}

/// Returns the time until the next multiple of [`INTERVAL_MS`]. Skips a multiple that is at most 500 ms away,
/// so that a timer that fired early does not cause two samples.
fn until_next(now_ms: Millis) -> Duration {
    let next_ms = (now_ms + INTERVAL_MS / 10) / INTERVAL_MS * INTERVAL_MS + INTERVAL_MS;
    Duration::from_millis((next_ms - now_ms).unsigned_abs())
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: Duration = Duration::from_secs(5);

    #[test]
    fn last_ten_minutes_are_kept_as_rates_at_common_times() {
        let traffic = Traffic::default();
        (1..=200).for_each(|index| traffic.add(index * INTERVAL_MS + 7, INTERVAL, [10, 1_000, 1, 0]));
        let samples = traffic.0.lock();
        let last =
            Sample { at_ms: 1_000_000, records_in: 2.0, bytes_in: 200.0, records_out: 0.2, bytes_out: 0.0 };
        assert_eq!((samples.len(), samples[0].at_ms, samples[119]), (120, 405_000, last));
    }

    #[test]
    fn samples_stay_in_order_when_the_clock_is_set_back() {
        let traffic = Traffic::default();
        [5_000, 10_000, 15_000, 10_000].into_iter().for_each(|now_ms| traffic.add(now_ms, INTERVAL, [0; 4]));
        assert_eq!(traffic.0.lock().iter().map(|sample| sample.at_ms).collect::<Vec<_>>(), [5_000, 10_000]);
    }

    #[test]
    fn next_sample_is_due_at_a_multiple_of_the_interval() {
        assert_eq!([5_001, 7_000, 9_999].map(|now_ms| until_next(now_ms).as_millis()), [4_999, 3_000, 5_001]);
    }
}
