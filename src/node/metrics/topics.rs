//! Metrics of topics and partitions, by name. A series ends when this broker no longer has a replica of the
//! partition.

use std::cmp::Reverse;
use std::sync::Arc;

use ketcd_base::telemetry::metrics::{Scrape, report};
use ketcd_broker::Broker;
use ketcd_broker::context::partitions::Topic;
use ketcd_metadata::image::PartitionImage;
use ketcd_replication::traffic::Totals;
use ketcd_replication::{Partition, election, members};

/// A broker with more partitions reports only topics: a scrape would otherwise take megabytes.
const PARTITIONS_MAX: usize = 5_000;
/// A broker with more topics reports those with the most bytes since its start, at most this many.
pub(super) const TOPICS_MAX: usize = 5_000;

/// Reports all metrics of single topics and partitions.
pub fn write(scrape: &mut Scrape<'_>, broker: &Broker) {
    let topics = broker.cx.partitions.topics();
    report_traffic(scrape, &topics);
    let held = topics.iter().flat_map(|topic| topic.partitions()).take(PARTITIONS_MAX + 1);
    let held: Vec<LabelledPartition<'_>> = held.map(|partition| LabelledPartition::new(partition)).collect();
    let is_cut = held.len() > PARTITIONS_MAX;
    report! { scrape =>
        /// 1 if this broker has too many partitions to report each of them
        gauge ketcd_partition_series_cut = u8::from(is_cut);
    }
    if !is_cut {
        report_logs(scrape, &held);
        report_led(scrape, broker, &held);
    }
}

fn report_traffic(scrape: &mut Scrape<'_>, topics: &[Arc<Topic>]) {
    let totals = topics.iter().map(|topic| {
        let mut totals = Totals::default();
        topic.partitions().for_each(|partition| partition.traffic().add_to(&mut totals));
        ([("topic", topic.name.as_str())], totals)
    });
    let mut totals: Vec<_> = totals.collect();
    let is_cut = totals.len() > TOPICS_MAX;
    if is_cut {
        totals.retain(|(_, totals)| totals.produced_bytes > 0 || totals.fetched_bytes > 0);
        totals.sort_by_key(|(_, totals)| Reverse(totals.produced_bytes.saturating_add(totals.fetched_bytes)));
        totals.truncate(TOPICS_MAX);
    }
    let each =
        |value: fn(&Totals) -> u64| totals.iter().map(move |(topic, totals)| (*topic, value(totals) as f64));
    report! { scrape =>
        /// 1 if this broker has too many topics to report each of them
        gauge ketcd_topic_series_cut = u8::from(is_cut);
        /// Records that producers have written to this broker, by topic
        /// (kafka.server:type=BrokerTopicMetrics,name=MessagesInPerSec)
        counter ketcd_topic_produced_records each each(|totals| totals.produced_records);
        /// Bytes of record batches that producers have written to this broker, by topic
        /// (kafka.server:type=BrokerTopicMetrics,name=BytesInPerSec)
        counter ketcd_topic_produced_bytes each each(|totals| totals.produced_bytes);
        /// Bytes of record batches that consumers have fetched from this broker, by topic
        /// (kafka.server:type=BrokerTopicMetrics,name=BytesOutPerSec)
        counter ketcd_topic_fetched_bytes each each(|totals| totals.fetched_bytes);
    }
}

/// A partition, and the text of its label `partition`.
struct LabelledPartition<'a> {
    partition: &'a Partition,
    index: String,
}

impl<'a> LabelledPartition<'a> {
    fn new(partition: &'a Partition) -> Self {
        Self { partition, index: partition.name().partition.to_string() }
    }

    fn labels(&self) -> [(&'static str, &str); 2] {
        [("topic", self.partition.name().topic.as_str()), ("partition", &self.index)]
    }
}

fn report_logs(scrape: &mut Scrape<'_>, held: &[LabelledPartition<'_>]) {
    let each =
        |value: fn(&Partition) -> f64| held.iter().map(move |one| (one.labels(), value(one.partition)));
    report! { scrape =>
        /// Bytes of a partition's log on this broker (kafka.log:type=Log,name=Size)
        gauge ketcd_partition_size_bytes each each(|one| one.log().size_bytes() as f64);
        /// Log start offset of a replica. For a tiered topic, the leader includes the records in the bucket,
        /// and followers report 0 (kafka.log:type=Log,name=LogStartOffset)
        gauge ketcd_partition_start_offset each each(|one| one.start_or_zero().get() as f64);
        /// Log end offset of a replica (kafka.log:type=Log,name=LogEndOffset)
        gauge ketcd_partition_end_offset each each(|one| one.log().log_end_offset().get() as f64);
    }
}

/// The metric names of kafka_exporter. Only the leader reports them, so that each series exists once per
/// cluster.
fn report_led(scrape: &mut Scrape<'_>, broker: &Broker, held: &[LabelledPartition<'_>]) {
    let image = broker.image();
    let led = held.iter().filter_map(|one| {
        let state = image.partition(one.partition.topic_id(), one.partition.name().partition)?;
        (election::leader_now(&image, state) == Some(broker.id())).then_some((one, state))
    });
    let led: Vec<_> = led.collect();
    let logs = |value: fn(&Partition) -> i64| {
        led.iter().map(move |(one, _)| (one.labels(), value(one.partition) as f64))
    };
    let states = |value: &dyn Fn(&PartitionImage) -> f64| {
        led.iter().map(|(one, state)| (one.labels(), value(state))).collect::<Vec<_>>()
    };
    let in_sync = |state: &PartitionImage| members::isr_size(&image, &state.isr);
    report! { scrape =>
        /// The high watermark
        gauge kafka_topic_partition_current_offset each logs(|one| one.log().high_watermark().get());
        /// The first offset
        gauge kafka_topic_partition_oldest_offset each logs(|one| one.start_or_zero().get());
        /// The broker that leads
        gauge kafka_topic_partition_leader each
            states(&|state| state.leader.map_or(-1.0, |leader| f64::from(leader.id.get())));
        /// 1 if the first replica leads
        gauge kafka_topic_partition_leader_is_preferred each
            states(&|state| {
                u8::from(state.leader.map(|one| one.id) == state.replicas.first().copied()).into()
            });
        /// Replicas
        gauge kafka_topic_partition_replicas each states(&|state| state.replicas.len() as f64);
        /// Replicas in sync
        gauge kafka_topic_partition_in_sync_replica each states(&|state| in_sync(state) as f64);
        /// 1 if a replica is not in sync
        gauge kafka_topic_partition_under_replicated_partition each
            states(&|state| u8::from(in_sync(state) < state.replicas.len()).into());
    }
}
