//! The configuration of share groups: the broker's values, and the effective values for a single group.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::{SignedDuration, Span, SpanRelativeTo};
use ketcd_base::types::{Backoff, Millis};

use super::groups::Range;
use super::table::keys;
use crate::value::is_true;

/// The default of `share.record.retry.backoff.max.ms`.
const BACKOFF_MAX_MS: Millis = 300_000;

keys! {
    /// Configuration of share groups and of the share coordinator.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct ShareConfig {
        ["Share groups"]
        /// Maximum number of members of a share group.
        max_size: usize = "group.share.max.size = 200 (int 1..1000)";
        /// Maximum number of share sessions on a broker.
        sessions_max: usize = "group.share.max.share.sessions = 2000 (int >=1)";
        /// `group.share.session.timeout.ms` and its bounds.
        session_timeout_ms: Range, |values| Range::of("share.session.timeout.ms", values);
        /// `group.share.heartbeat.interval.ms` and its bounds.
        heartbeat_interval_ms: Range, |values| Range::of("share.heartbeat.interval.ms", values);
        /// `group.share.assignment.interval.ms` and its bounds.
        assignment_interval_ms: Range, |values| Range::of("share.assignment.interval.ms", values);
        /// `group.share.delivery.count.limit` and its bounds.
        deliveries_max: Range, |values| Range::of("share.delivery.count.limit", values);
        /// `group.share.record.lock.duration.ms` and its bounds.
        lock_ms: Range, |values| Range::of("share.record.lock.duration.ms", values);
        /// `group.share.partition.max.record.locks` and its bounds.
        locks_max: Range, |values| Range::of("share.partition.max.record.locks", values);
        /// Number of partitions of __share_group_state. It cannot change once the topic exists.
        state_topic_partitions: i32 = "share.coordinator.state.topic.num.partitions = 50 (int >=1 high)";
        /// Number of replicas of __share_group_state. With fewer brokers, the topic is created with fewer
        /// replicas.
        state_topic_replication_factor: i16 =
            "share.coordinator.state.topic.replication.factor = 3 (short >=1 high)";
        /// Minimum number of in-sync replicas for writes to __share_group_state, at most its number of
        /// replicas.
        state_topic_min_isr: i16 = "share.coordinator.state.topic.min.isr = 2 (short >=1 high)";
        /// Segment size of __share_group_state.
        state_topic_segment_bytes: u32 =
            "share.coordinator.state.topic.segment.bytes = 104857600 (int >=1 high)";
        /// Compression of __share_group_state. 0: none, 1: gzip, 2: snappy, 3: lz4, 4: zstd.
        state_topic_compression_codec: u8 = "share.coordinator.state.topic.compression.codec = 0 (int high)";
        /// Maximum bytes per read when the coordinator loads the state of share groups.
        load_buffer_size: usize = "share.coordinator.load.buffer.size = 5242880 (int >=1 high)";
        /// Maximum time that a write of the share coordinator waits for replicas.
        write_timeout: Duration = "share.coordinator.write.timeout.ms = 5000 (int >=1 high)";
    }
}

keys! {
    /// Which topics share groups may use for dead letters (KIP-1191).
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct DeadLetterConfig {
        ["Share groups"]
        /// Create the dead-letter topic of a share group if it does not exist.
        creates_topics: bool =
            "errors.deadletterqueue.auto.create.topics.enable = false (boolean cluster-wide)";
        /// The names of dead-letter topics must begin with this.
        name_prefix: String = "errors.deadletterqueue.topic.name.prefix = dlq. (string cluster-wide)";
    }
}

/// The key of a group that names its dead-letter topic.
pub const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";

/// The dead-letter topic of a group.
#[derive(Debug, Clone, Copy)]
pub struct DeadLetterTopic<'a> {
    pub name: &'a str,
    /// Whether dead letters contain the key and value of the record, besides the headers that identify it.
    pub has_copies: bool,
}

impl<'a> DeadLetterTopic<'a> {
    /// The dead-letter topic of a group with these configuration overrides.
    pub fn of(group: Option<&'a BTreeMap<String, String>>) -> Option<Self> {
        let has_copies = is_true(own(group, "errors.deadletterqueue.copy.record.enable"));
        Some(Self { name: own(group, DEAD_LETTER_TOPIC), has_copies }).filter(|topic| !topic.name.is_empty())
    }
}

/// A group's own value of a key; empty if it has none.
fn own<'a>(group: Option<&'a BTreeMap<String, String>>, key: &str) -> &'a str {
    group.and_then(|group| group.get(key)).map_or("", |value| value.trim())
}

/// How the records of one share group are delivered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeliveryRules {
    pub offset_reset: OffsetReset,
    pub read_committed: bool,
    /// How long an acquired record is locked.
    pub lock_ms: i32,
    pub may_renew: bool,
    /// A record is archived when this many deliveries have failed.
    pub deliveries_max: i16,
    /// New records are acquired only up to this distance from the start offset.
    pub locks_max: i64,
    /// The pause after the first delivery of a record, and the longest one.
    pub backoff_ms: Millis,
    pub backoff_max_ms: Millis,
    pub has_dead_letter_topic: bool,
}

impl DeliveryRules {
    /// The pause of a record after this many deliveries.
    pub fn pause_ms(&self, deliveries: i16) -> Millis {
        let longest_ms = self.backoff_max_ms.max(self.backoff_ms);
        let backoff = Backoff::from_millis(self.backoff_ms.unsigned_abs(), longest_ms.unsigned_abs());
        let pause = backoff.after(deliveries.max(1).unsigned_abs().into());
        Millis::try_from(pause.as_millis()).unwrap_or(longest_ms)
    }
}

impl ShareConfig {
    /// The delivery rules of a group with these configuration overrides.
    pub fn delivery_rules(&self, group: Option<&BTreeMap<String, String>>) -> DeliveryRules {
        let text = |key| own(group, key);
        DeliveryRules {
            offset_reset: OffsetReset::parse(text("share.auto.offset.reset")).unwrap_or(OffsetReset::Latest),
            read_committed: text("share.isolation.level") == "read_committed",
            lock_ms: self.lock_ms.in_group(group),
            may_renew: !text("share.renew.acknowledge.enable").eq_ignore_ascii_case("false"),
            deliveries_max: i16::try_from(self.deliveries_max.in_group(group)).unwrap_or(i16::MAX),
            locks_max: self.locks_max.in_group(group).into(),
            backoff_ms: text("share.record.retry.backoff.ms").parse().unwrap_or(0),
            backoff_max_ms: text("share.record.retry.backoff.max.ms").parse().unwrap_or(BACKOFF_MAX_MS),
            has_dead_letter_topic: DeadLetterTopic::of(group).is_some(),
        }
    }
}

/// Where a share group begins in a partition that it has not read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OffsetReset {
    Earliest,
    Latest,
    /// At the first record that is not older than this.
    Age(Millis),
}

impl OffsetReset {
    /// Reads a value of `share.auto.offset.reset`. Its duration has the format of ISO 8601, such as `PT1H`.
    /// Unlike Kafka, ketcd also accepts a duration such as `1h`.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        match text {
            "earliest" => Some(Self::Earliest),
            "latest" => Some(Self::Latest),
            _ => {
                let span: Span = text.strip_prefix("by_duration:")?.parse().ok()?;
                let age = span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
                Millis::try_from(age.as_millis()).ok().filter(|age| *age >= 0).map(Self::Age)
            }
        }
    }

    /// Writes the duration in `text` in a form that Apache Kafka reads too. `None` if `text` has no duration.
    pub fn duration_for_kafka(text: &str) -> Option<String> {
        let Self::Age(age) = Self::parse(text)? else { return None };
        Some(format!("by_duration:{}", SignedDuration::from_millis(age)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offset_reset_takes_durations_up_to_days() {
        assert_eq!(OffsetReset::parse("by_duration:P1DT2H"), Some(OffsetReset::Age(26 * 3_600_000)));
        assert_eq!(OffsetReset::parse("by_duration:PT0.5S"), Some(OffsetReset::Age(500)));
        for wrong in ["none", "by_duration", "by_duration:", "by_duration:-PT1H", "by_duration:P1M"] {
            assert_eq!(OffsetReset::parse(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn values_of_a_group_stay_within_the_bounds_of_the_broker() {
        let own = [("share.record.lock.duration.ms", "1000"), ("share.delivery.count.limit", " 7")];
        let own = own.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        let rules = ShareConfig::default().delivery_rules(Some(&own));
        assert_eq!((rules.lock_ms, rules.deliveries_max, rules.locks_max), (15_000, 7, 2_000));
    }
}
