//! The configuration of the group coordinator.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ketcd_base::types::Millis;

use super::BROKER_KEYS;
use super::share::ShareConfig;
use super::table::{Values, keys};
use crate::key::Key;
use crate::value::Value;

keys! {
    /// Configuration of the group coordinator.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct GroupConfig {
        ["Consumer groups"]
        /// Maximum time that the first rebalance of an empty group waits for more members.
        initial_rebalance_delay_ms: Millis = "group.initial.rebalance.delay.ms = 3000 (int)";
        /// Minimum session timeout of members of classic groups.
        min_session_timeout_ms: i32 = "group.min.session.timeout.ms = 6000 (int)";
        /// Maximum session timeout of members of classic groups.
        max_session_timeout_ms: i32 = "group.max.session.timeout.ms = 1800000 (int)";
        /// Maximum number of members of a classic group.
        max_size: usize = "group.max.size = 2147483647 (int >=1)";
        /// Maximum size of the members of a classic group, metadata and assignments together: the group is
        /// one record, which must fit into a segment of its log. Kafka has no such key; there the log refuses
        /// the record.
        group_bytes_max: usize, |values| {
            GROUP_BYTES_MAX.min(usize::from(values("offsets.topic.segment.bytes")) / 2)
        };
        /// Enabled group protocols. classic cannot be disabled.
        consumer_protocol_enabled: bool = "group.coordinator.rebalance.protocols = classic,consumer,streams \
            (list consumer|classic|share|streams not-empty)",
            |protocols| protocols.includes("consumer");
        /// `group.consumer.session.timeout.ms`, and its bounds for single groups.
        consumer_session_timeout_ms: Range, |values| Range::of("consumer.session.timeout.ms", values);
        /// `group.consumer.heartbeat.interval.ms`, and its bounds for single groups.
        consumer_heartbeat_interval_ms: Range, |values| Range::of("consumer.heartbeat.interval.ms", values);
        /// `group.consumer.assignment.interval.ms`, and its bounds for single groups.
        consumer_assignment_interval_ms: Range, |values| Range::of("consumer.assignment.interval.ms", values);
        /// Maximum number of members of a consumer group.
        consumer_max_size: usize = "group.consumer.max.size = 2147483647 (int >=1)";
        /// Assignors of consumer groups. The first one is the default.
        consumer_assignors: Vec<Arc<str>> =
            "group.consumer.assignors = uniform,range (list not-empty)", assignors;
        /// Allowed conversions between classic groups and consumer groups. upgrade: to consumer. downgrade:
        /// to classic.
        consumer_upgrade: bool = "group.consumer.migration.policy = bidirectional \
            (string any-case=DISABLED|DOWNGRADE|UPGRADE|BIDIRECTIONAL)",
            |policy| allows(&policy, "upgrade");
        /// `group.consumer.migration.policy` allows conversions to classic groups.
        consumer_downgrade: bool, |values| allows(&values("group.consumer.migration.policy"), "downgrade");
        /// Interval between evaluations of subscribed regular expressions.
        consumer_regex_refresh_interval_ms: Millis =
            "group.consumer.regex.refresh.interval.ms = 600000 (int >=10000 internal)";
        /// Maximum size of the metadata that a client commits with an offset.
        offset_metadata_max_bytes: usize = "offset.metadata.max.bytes = 4096 (int high)";
        /// Maximum bytes per read when the coordinator loads groups and offsets.
        offsets_load_buffer_size: usize = "offsets.load.buffer.size = 5242880 (int >=1 high)";
        /// Time after which the offsets of an empty group are deleted.
        offsets_retention_ms: Millis = "offsets.retention.minutes = 10080 (int >=1 high)",
            |minutes| minutes.integer().saturating_mul(60_000);
        /// Interval between checks for expired offsets.
        offsets_retention_check_interval_ms: Millis =
            "offsets.retention.check.interval.ms = 600000 (long >=1 high)";
        /// Maximum time that an offset commit waits for the replicas of __consumer_offsets.
        offsets_commit_timeout: Duration = "offsets.commit.timeout.ms = 5000 (int >=1 high)";
        /// Number of partitions of __consumer_offsets. It cannot change once the topic exists.
        offsets_topic_num_partitions: i32 = "offsets.topic.num.partitions = 50 (int >=1 high)";
        /// Number of replicas of __consumer_offsets. With fewer brokers, the topic is created with fewer
        /// replicas.
        offsets_topic_replication_factor: i16 = "offsets.topic.replication.factor = 3 (short >=1 high)";
        /// Segment size of __consumer_offsets.
        offsets_topic_segment_bytes: u32 = "offsets.topic.segment.bytes = 104857600 (int >=1 high)";
        /// Compression of __consumer_offsets. 0: none, 1: gzip, 2: snappy, 3: lz4, 4: zstd.
        offsets_topic_compression_codec: u8 = "offsets.topic.compression.codec = 0 (int high)";
        /// `group.share.*` and `share.*`.
        share: ShareConfig, ShareConfig::new;
        /// `group.streams.*`.
        streams: StreamsConfig, StreamsConfig::new;
    }
}

keys! {
    /// Configuration of streams groups.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct StreamsConfig {
        ["Streams groups"]
        /// Maximum number of members of a streams group.
        max_size: usize = "group.streams.max.size = 2147483647 (int >=1)";
        /// `group.coordinator.rebalance.protocols` has `streams`.
        is_enabled: bool, |values| values("group.coordinator.rebalance.protocols").includes("streams");
        /// `group.streams.session.timeout.ms` and its bounds.
        session_timeout_ms: Range, |values| Range::of("streams.session.timeout.ms", values);
        /// `group.streams.heartbeat.interval.ms` and its bounds.
        heartbeat_interval_ms: Range, |values| Range::of("streams.heartbeat.interval.ms", values);
        /// `group.streams.assignment.interval.ms` and its bounds.
        assignment_interval_ms: Range, |values| Range::of("streams.assignment.interval.ms", values);
        /// `group.streams.initial.rebalance.delay.ms`.
        initial_delay_ms: Range, |values| Range::of("streams.initial.rebalance.delay.ms", values);
        /// `group.streams.num.standby.replicas` and its maximum.
        standby_replicas: Range, |values| Range::of("streams.num.standby.replicas", values);
        /// `group.streams.task.offset.interval.ms` and its minimum.
        task_offset_interval_ms: Range, |values| Range::of("streams.task.offset.interval.ms", values);
    }
}

/// The limit of [`GroupConfig::group_bytes_max`]. A group of 10,000 consumers with a kilobyte of metadata
/// each uses a third.
const GROUP_BYTES_MAX: usize = 32 << 20;

/// A value with its bounds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Range {
    /// The key with which a single group sets the value.
    pub key: &'static str,
    /// Value if nothing else is set.
    pub default: i32,
    /// Minimum.
    pub min: i32,
    /// Maximum.
    pub max: i32,
}

impl Range {
    /// The broker's values for the key `key` of groups.
    pub(super) fn of(key: &'static str, values: Values<'_>) -> Self {
        let bound = |which| Self::bound_of(key, which).map(|bound| values(bound.name).into());
        let default = values(&format!("group.{key}")).into();
        Self { key, default, min: bound("min").unwrap_or(0), max: bound("max").unwrap_or(i32::MAX) }
    }

    /// The broker's key with the `"min"` or the `"max"` of a key of groups, if there is one.
    pub(crate) fn bound_of(key: &str, which: &str) -> Option<&'static Key> {
        let (protocol, name) = key.split_once('.')?;
        BROKER_KEYS.get(&format!("group.{protocol}.{which}.{}", name.trim_start_matches("num.")))
    }

    /// The value for a group with these configuration overrides.
    pub fn in_group(&self, group: Option<&BTreeMap<String, String>>) -> i32 {
        let value = group.and_then(|group| group.get(self.key)?.trim().parse::<i32>().ok());
        value.map_or(self.default, |value| value.max(self.min).min(self.max))
    }
}

/// Returns the names of assignors. Kafka's own may also be configured by their class.
fn assignors(names: Value) -> Vec<Arc<str>> {
    const PACKAGE: &str = "org.apache.kafka.coordinator.group.assignor.";
    let short = |name: String| {
        let class = name.strip_prefix(PACKAGE).and_then(|class| class.strip_suffix("Assignor"));
        class.map_or_else(|| name.clone(), str::to_ascii_lowercase).into()
    };
    Vec::<String>::from(names).into_iter().map(short).collect()
}

/// Whether a migration policy allows conversions in this direction.
fn allows(policy: &Value, direction: &str) -> bool {
    let policy = policy.to_text();
    policy.eq_ignore_ascii_case(direction) || policy.eq_ignore_ascii_case("bidirectional")
}
