//! Metrics of tiered storage. Only leaders report their partitions, so that the metrics of all brokers can be
//! summed.

use ketcd_base::telemetry::metrics::{Scrape, report};
use ketcd_broker::{Broker, tiering};
use ketcd_client::reports::TierReport;

use super::topics::TOPICS_MAX;

pub fn write(scrape: &mut Scrape<'_>, broker: &Broker) {
    let Some(storage) = broker.tiering.started() else { return };
    let topics = broker.cx.partitions.topics();
    let tiered = topics.iter().map(|topic| ([("topic", topic.name.as_str())], tiering::reports(topic)));
    let tiered: Vec<_> = tiered.filter(|(_, tiers)| !tiers.is_empty()).take(TOPICS_MAX).collect();

    let sums = |value: fn(&TierReport) -> u64| {
        tiered.iter().map(move |(topic, tiers)| (*topic, tiers.iter().map(value).sum::<u64>() as f64))
    };
    let now = broker.cx.clock.now_ms();
    let ages = tiered.iter().map(|(topic, tiers)| {
        let oldest = tiers.iter().filter_map(|tier| tier.oldest_uncopied_ms).fold(now, i64::min);
        (*topic, now.saturating_sub(oldest) as f64 / 1000.0)
    });
    let lags = tiered.iter().map(|(topic, tiers)| {
        (*topic, tiers.iter().map(|tier| tier.copy_lag_ms).fold(0, i64::max) as f64 / 1000.0)
    });

    report! { scrape =>
        /// Bytes of record batches in the bucket
        /// (kafka.server:type=BrokerTopicMetrics,name=RemoteLogSizeBytes)
        gauge ketcd_remote_size_bytes each sums(|tier| tier.remote.map_or(0, |remote| remote.size_bytes));
        /// Bytes that are not in the bucket yet, also those of active segments
        gauge ketcd_remote_uncopied_bytes each sums(|tier| tier.uncopied_bytes);
        /// Age of the oldest record that is not in the bucket yet, by its timestamp
        gauge ketcd_remote_oldest_uncopied_seconds each ages;
        /// How long the oldest uncopied record has waited on its leader; remote.storage.copy.lag.max.ms is
        /// the limit
        gauge ketcd_remote_copy_lag_seconds each lags;
        /// Memory that downloaded records hold
        gauge ketcd_remote_cache_bytes = storage.cache_bytes();
        /// Most memory that downloaded records may hold
        gauge ketcd_remote_cache_max_bytes = storage.cache_max_bytes;
    }
}
