//! Records latencies, and gives their percentiles.

use std::time::Duration;

use hdrhistogram::Histogram;
use ketcd_operations::prelude::*;

/// The longest latency that is recorded, in nanoseconds: one minute. Longer ones count as one minute.
const LATENCY_NS_MAX: u64 = 60_000_000_000;

/// Latencies in nanoseconds, with three significant digits.
#[derive(Debug)]
pub struct Latencies(Option<Histogram<u64>>);

impl Default for Latencies {
    fn default() -> Self {
        // The bounds are valid constants. If the library rejected them, nothing would be recorded.
        Self(Histogram::new_with_bounds(1, LATENCY_NS_MAX, 3).ok())
    }
}

impl Latencies {
    pub fn record(&mut self, latency: Duration) {
        if let Some(histogram) = &mut self.0 {
            histogram.saturating_record(u64::try_from(latency.as_nanos()).unwrap_or(LATENCY_NS_MAX).max(1));
        }
    }

    /// Percentiles in microseconds; `None` if nothing was recorded.
    pub fn summary(&self) -> Option<LatencySummary> {
        let histogram = self.0.as_ref().filter(|histogram| !histogram.is_empty())?;
        let us = |quantile: f64| round(histogram.value_at_quantile(quantile) as f64 / 1000.0, 1);
        Some(LatencySummary {
            count: histogram.len(),
            mean: round(histogram.mean() / 1000.0, 1),
            p50: us(0.5),
            p90: us(0.9),
            p99: us(0.99),
            p99_9: us(0.999),
            max: round(histogram.max() as f64 / 1000.0, 1),
        })
    }
}

/// Percentiles in microseconds.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub struct LatencySummary {
    /// Number of recorded latencies.
    pub count: u64,
    pub mean: f64,
    /// The median.
    pub p50: f64,
    /// 90 of 100 are at most this.
    pub p90: f64,
    /// 99 of 100.
    pub p99: f64,
    /// 999 of 1000.
    pub p99_9: f64,
    /// The largest.
    pub max: f64,
}

/// Rounds to a number of digits after the point.
pub fn round(number: f64, digits: i32) -> f64 {
    let factor = 10_f64.powi(digits);
    (number * factor).round() / factor
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_in_microseconds() {
        let mut latencies = Latencies::default();
        assert_eq!(latencies.summary(), None);
        (1..=1000).for_each(|us| latencies.record(Duration::from_micros(us)));
        let summary = latencies.summary().unwrap();
        assert_eq!(summary.count, 1000);
        assert!((summary.p50 - 500.0).abs() < 1.0, "{summary:?}");
        assert!((summary.p99_9 - 999.0).abs() < 1.5, "{summary:?}");
    }
}
