//! All configuration keys. Each one is declared once, in the form that `table.rs` describes.
//!
//! Names, types, defaults, checks and update modes are Kafka's. `tests` compares them with the output of
//! Apache Kafka's own definitions and lists the few deliberate differences.

mod broker;
mod cleaner;
mod connections;
mod groups;
mod quotas;
mod replication;
mod share;
mod store;
mod table;
#[cfg(test)]
mod tests;
mod topic;
mod transactions;

use std::collections::BTreeMap;
use std::sync::LazyLock;

pub use broker::{AdvertisedListener, BrokerConfig, EtcdConfig, EtcdEndpoints, ListenerConfig, OutageAcks};
pub use cleaner::CleanerConfig;
pub use connections::ConnectionLimits;
pub(super) use connections::connection_overrides;
pub use groups::{GroupConfig, Range, StreamsConfig};
pub use quotas::QuotaConfig;
pub use replication::{Balancing, ReplicationConfig};
pub use share::{
    DEAD_LETTER_TOPIC, DeadLetterConfig, DeadLetterTopic, DeliveryRules, OffsetReset, ShareConfig,
};
pub use store::{RemoteLimits, StoreConfig};
use strsim::osa_distance;
pub use topic::{CompressionType, TopicConfig};
pub use transactions::TransactionConfig;

use super::key::{Key, Update};
use super::value::Value;

/// The keys of brokers, of topics or of groups.
pub struct Scope {
    /// In the order of their declaration.
    pub(super) keys: Vec<Key>,
    /// Positions in `keys`.
    by_name: BTreeMap<&'static str, usize>,
}

impl Scope {
    fn new(update: Update, texts: &[&'static str]) -> Self {
        let keys: Vec<Key> = texts.iter().flat_map(|text| table::read(text, update)).collect();
        let by_name = keys.iter().enumerate().map(|(position, key)| (key.name, position)).collect();
        Self { keys, by_name }
    }

    /// The key called `name`.
    pub fn get(&self, name: &str) -> Option<&Key> {
        self.keys.get(*self.by_name.get(name)?)
    }

    /// The keys, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = &Key> {
        self.by_name.values().filter_map(|position| self.keys.get(*position))
    }

    /// Returns the known name that is most similar to `name`, if it is similar enough.
    pub fn nearest(&self, name: &str) -> Option<&'static str> {
        nearest(name, self.by_name.keys().copied())
    }

    /// Returns the known name that `name` is with a typing error.
    pub fn misspelt(&self, name: &str) -> Option<&'static str> {
        misspelt(name, self.by_name.keys().copied())
    }
}

/// Broker keys of Kafka and ketcd, and some that Kafka has removed.
pub static BROKER_KEYS: LazyLock<Scope> = LazyLock::new(|| {
    let mut scope = Scope::new(
        Update::ReadOnly,
        &[
            BrokerConfig::KEYS,
            EtcdConfig::KEYS,
            ConnectionLimits::KEYS,
            QuotaConfig::KEYS,
            ReplicationConfig::KEYS,
            Balancing::KEYS,
            CleanerConfig::KEYS,
            GroupConfig::KEYS,
            ShareConfig::KEYS,
            DeadLetterConfig::KEYS,
            StreamsConfig::KEYS,
            TransactionConfig::KEYS,
            StoreConfig::KEYS,
            RemoteLimits::KEYS,
            include_str!("broker.txt"),
        ],
    );
    for key in scope.keys.iter_mut().filter(|key| key.doc.is_empty()) {
        key.doc = topic_synonym_of(key.name).map_or("", |topic_key| topic_key.doc);
    }
    scope
});

/// Topic keys.
pub static TOPIC_KEYS: LazyLock<Scope> =
    LazyLock::new(|| Scope::new(Update::Topic, &[TopicConfig::KEYS, include_str!("topic.txt")]));

/// Keys of a single group.
pub static GROUP_KEYS: LazyLock<Scope> =
    LazyLock::new(|| Scope::new(Update::Group, &[include_str!("group.txt")]));

/// Returns the topic key that `broker_key` sets for topics without their own value.
pub fn topic_synonym_of(broker_key: &str) -> Option<&'static Key> {
    TOPIC_KEYS.iter().find(|key| key.synonyms.iter().any(|synonym| synonym.name == broker_key))
}

/// The default of the key called `name`. Keys of brokers and topics with the same name have the same default.
fn default_value(name: &str) -> Value {
    let key = TOPIC_KEYS.get(name).or_else(|| BROKER_KEYS.get(name));
    key.and_then(Key::default_value).unwrap_or(Value::UNSET)
}

/// The candidate with the fewest edits from `name`, at most a third of its length.
pub(super) fn nearest<'a>(name: &str, candidates: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let most = (name.len() / 3).clamp(1, 6);
    candidates
        .map(|candidate| (osa_distance(name, candidate), candidate))
        .filter(|(distance, _)| *distance <= most)
        .min()
        .map(|(_, candidate)| candidate)
}

/// The candidate that `name` is with a typing error: one or two edits, or its last word is missing. Stricter
/// than `nearest`, because other programs have settings with similar names.
pub fn misspelt<'a>(name: &str, candidates: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    nearest(name, candidates).filter(|near| {
        let lacks_word = near.strip_prefix(name).is_some_and(|rest| rest.starts_with('.'));
        lacks_word || (1..=2).contains(&osa_distance(name, near))
    })
}
