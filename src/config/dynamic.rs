//! Values that can change while the broker runs.

use std::collections::BTreeMap;

use ketcd_base::types::memory::MemoryPool;

use super::key::{Key, Synonym};
use super::load::Config;
use super::merge::Settings;
use super::registry::{
    BROKER_KEYS, Balancing, CleanerConfig, ConnectionLimits, DeadLetterConfig, GroupConfig, RemoteLimits,
    TOPIC_KEYS, TopicConfig, TransactionConfig,
};
use super::value::{self, Value};

/// Log directories that get no new replicas (KIP-1066).
pub const CORDONED_LOG_DIRS: &str = "cordoned.log.dirs";

/// A topic configuration that deletes no records. It replaces values in etcd that cannot be parsed.
pub const KEEP_ALL_RECORDS: [(&str, &str); 3] =
    [("cleanup.policy", "delete"), ("retention.ms", "-1"), ("retention.bytes", "-1")];
/// The broker keys with which topics that have no values of their own delete no records. These values replace
/// values in etcd that cannot be parsed.
pub const KEEP_ALL_RECORDS_BY_DEFAULT: [(&str, &str); 3] =
    [("log.cleanup.policy", "delete"), ("log.retention.ms", "-1"), ("log.retention.bytes", "-1")];

/// Replaces a local retention in etcd that cannot be parsed.
const KEEP_LOCAL_RECORDS: [(&str, &str); 4] = [
    ("local.retention.ms", "-1"),
    ("local.retention.bytes", "-1"),
    ("log.local.retention.ms", "-1"),
    ("log.local.retention.bytes", "-1"),
];

/// The dynamic configuration of a broker: its own values, and the defaults for all brokers. Either may be
/// absent.
#[derive(Debug, Clone, Copy, Default)]
pub struct Dynamic<'a> {
    /// `ConfigEntity` of this broker.
    pub broker: Option<&'a BTreeMap<String, String>>,
    /// `ConfigEntity` of all brokers.
    pub cluster: Option<&'a BTreeMap<String, String>>,
}

impl Dynamic<'_> {
    /// Returns the dynamic value of a broker key: this broker's own value, or else the default for all
    /// brokers. Invalid values are ignored, unless records could then be deleted.
    pub(super) fn get(&self, key: &Key) -> Option<Value> {
        let of = |values: Option<&BTreeMap<String, String>>| {
            parse(key, values?.get(key.name)?, &KEEP_ALL_RECORDS_BY_DEFAULT)
        };
        of(self.broker).or_else(|| of(self.cluster))
    }
}

/// Parses a value from etcd. An invalid one is replaced by that in `instead`, if the key is there.
fn parse(key: &Key, text: &str, instead: &[(&str, &str)]) -> Option<Value> {
    value::parse(key, text).ok().or_else(|| {
        let (_, safe) = instead.iter().chain(&KEEP_LOCAL_RECORDS).find(|(name, _)| *name == key.name)?;
        value::parse(key, safe).ok()
    })
}

/// Returns the key of topics whose default comes from the broker key `name`.
fn topic_key_with_default_from(name: &str) -> Option<&'static Key> {
    TOPIC_KEYS.iter().find(|key| key.synonyms.iter().any(|synonym| synonym.name == name))
}

/// Returns the broker key whose dynamic value overrides the broker key `name`. That is `name` itself, or the
/// same setting in its finest unit: `log.retention.ms` for `log.retention.hours`.
pub fn overriding_key(name: &str) -> &str {
    let first = topic_key_with_default_from(name).and_then(|key| key.synonyms.first());
    first.map_or(name, |synonym| synonym.name)
}

impl Settings {
    /// Returns the value that a dynamic value of the broker key `name` overrides. The settings may have it
    /// in another unit, such as `log.retention.hours` for `log.retention.ms`.
    pub fn overridden_by(&self, name: &str) -> String {
        let of_topics = topic_key_with_default_from(name);
        let value = of_topics.and_then(|key| self.topic_default(key, &Dynamic::default()));
        value.unwrap_or_else(|| self.value(name)).to_text()
    }

    /// Returns the value of a key of topics or groups for those that do not set it, in the unit of that key.
    pub(super) fn topic_default(&self, key: &Key, dynamic: &Dynamic<'_>) -> Option<Value> {
        let set = key.synonyms.iter().find_map(|synonym| {
            let set = dynamic.get(BROKER_KEYS.get(synonym.name)?);
            let value = set.or_else(|| Some(self.layers(synonym.name).next()?.value.clone()))?;
            Some(converted(value, *synonym))
        });
        // If no broker key is set, the topic key's default applies, which equals the broker key's default.
        set.or_else(|| key.default_value())
    }
}

impl Config {
    /// Returns a topic's configuration. `overrides` are the topic's own keys; unknown keys and invalid values
    /// are ignored, as in [`Dynamic`].
    ///
    /// # Cost
    /// A few microseconds and some allocations: once per change of a configuration, not per request.
    pub fn topic_config(&self, overrides: &BTreeMap<String, String>, dynamic: &Dynamic<'_>) -> TopicConfig {
        let value = |name: &str| {
            let key = TOPIC_KEYS.get(name).expect("the caller names a key of the registry");
            let own = overrides.get(name).and_then(|text| parse(key, text, &KEEP_ALL_RECORDS));
            own.or_else(|| self.settings().topic_default(key, dynamic)).unwrap_or(Value::UNSET)
        };
        let mut topic = TopicConfig::new(&value);
        if overrides.contains_key("internal.segment.bytes") {
            topic.segment_bytes = value("internal.segment.bytes").into();
        }
        topic
    }

    /// Returns the effective value of a broker key.
    fn effective(&self, name: &str, dynamic: &Dynamic<'_>) -> Value {
        let key = BROKER_KEYS.get(name).expect("the caller names a key of the registry");
        dynamic.get(key).unwrap_or_else(|| self.settings().value(name))
    }

    /// The group coordinator's configuration.
    pub fn groups(&self, dynamic: &Dynamic<'_>) -> GroupConfig {
        GroupConfig::new(&|name| self.effective(name, dynamic))
    }

    /// The transaction coordinator's configuration.
    pub fn transactions(&self, dynamic: &Dynamic<'_>) -> TransactionConfig {
        TransactionConfig::new(&|name| self.effective(name, dynamic))
    }

    /// The log cleaner's configuration.
    pub fn cleaner(&self, dynamic: &Dynamic<'_>) -> CleanerConfig {
        let memory_bytes = MemoryPool::Cleaner.of(self.broker().memory_limit_bytes);
        CleanerConfig::new(&|name| self.effective(name, dynamic)).within(memory_bytes)
    }

    /// The limits for new connections.
    pub fn connection_limits(&self, dynamic: &Dynamic<'_>) -> ConnectionLimits {
        ConnectionLimits::new(&|name| self.effective(name, dynamic))
    }

    /// How fast the store of tiered topics is used, and how long ListOffsets waits for it.
    pub fn remote_limits(&self, dynamic: &Dynamic<'_>) -> RemoteLimits {
        RemoteLimits::new(&|name| self.effective(name, dynamic))
    }

    /// Which topics share groups may use for dead letters.
    pub fn dead_letters(&self, dynamic: &Dynamic<'_>) -> DeadLetterConfig {
        DeadLetterConfig::new(&|name| self.effective(name, dynamic))
    }

    /// `producer.id.expiration.ms`.
    pub fn producer_id_expiration_ms(&self, dynamic: &Dynamic<'_>) -> i64 {
        self.effective("producer.id.expiration.ms", dynamic).into()
    }

    /// When and how fast the controller moves replicas by itself.
    pub fn balancing(&self, dynamic: &Dynamic<'_>) -> Balancing {
        Balancing::new(&|name| self.effective(name, dynamic))
    }

    /// Whether the broker transfers its leaderships to others: `ketcd.draining` or `ketcd.leaving`.
    pub fn is_draining(&self, dynamic: &Dynamic<'_>) -> bool {
        ["ketcd.draining", "ketcd.leaving"].iter().any(|name| self.effective(name, dynamic).into())
    }

    /// `follower.replication.throttled.rate`: bytes per second.
    pub fn copy_rate(&self, dynamic: &Dynamic<'_>) -> f64 {
        u64::from(self.effective("follower.replication.throttled.rate", dynamic)) as f64
    }

    /// `leader.replication.throttled.rate`: bytes per second.
    pub fn send_rate(&self, dynamic: &Dynamic<'_>) -> f64 {
        u64::from(self.effective("leader.replication.throttled.rate", dynamic)) as f64
    }

    /// `replica.alter.log.dirs.io.max.bytes.per.second`.
    pub fn move_rate(&self, dynamic: &Dynamic<'_>) -> f64 {
        u64::from(self.effective("replica.alter.log.dirs.io.max.bytes.per.second", dynamic)) as f64
    }

    pub fn cordoned_log_dirs(&self, dynamic: &Dynamic<'_>) -> Vec<String> {
        self.effective(CORDONED_LOG_DIRS, dynamic).into()
    }

    /// `delete.undo.ms`.
    pub fn delete_undo_ms(&self, dynamic: &Dynamic<'_>) -> i64 {
        self.effective("delete.undo.ms", dynamic).into()
    }

    /// `delete.internal.topics.enable`.
    pub fn may_delete_internal_topics(&self, dynamic: &Dynamic<'_>) -> bool {
        self.effective("delete.internal.topics.enable", dynamic).into()
    }
}

/// Converts a broker value to the unit of its topic key.
pub(super) fn converted(value: Value, synonym: Synonym) -> Value {
    match value {
        Value::Integer(number) if synonym.factor != 1 => {
            Value::Integer(if number < 0 { -1 } else { number.saturating_mul(synonym.factor) })
        }
        other => other,
    }
}
