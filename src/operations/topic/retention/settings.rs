//! Works out what a change of settings means for the records of one topic on one broker. This module does no
//! I/O.
//!
//! For example, a topic has `retention.ms=-1`, and a broker's file has `log.retention.hours=24`. If an edit
//! removes the topic's value, the broker's value applies, and the [`Shift`] of that topic goes from no limit
//! to 86,400,000 ms.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::once;

use ketcd_base::types::Millis;
use ketcd_client::requests::configs::Resource;
use ketcd_config::compare::{RETENTION_KEYS, keeps_less};
use ketcd_config::key::Key;
use ketcd_config::registry::TOPIC_KEYS;
use ketcd_config::{ConfigSource, value};
use ketcd_metadata::tiers::ENABLE as TIERED;

const POLICY: &str = "cleanup.policy";
const AGE: &str = "retention.ms";
const SIZE: &str = "retention.bytes";
const COMPACTION_LAG: &str = "min.compaction.lag.ms";

/// A resource, the name of one of its settings, and the new value. `None` removes the value.
pub type Edit<'a> = (&'a Resource, &'a str, Option<&'a str>);

/// The topic settings that decide which records a topic keeps. The local retention of a tiered topic is not
/// among them, because it evicts only records that the bucket has.
pub(super) fn topic_keys() -> impl Iterator<Item = &'static Key> {
    RETENTION_KEYS.into_iter().chain([TIERED]).filter_map(|name| TOPIC_KEYS.get(name))
}

/// The names of the broker settings that give [`topic_keys`] their defaults, in all units.
pub(super) fn broker_keys() -> impl Iterator<Item = &'static str> {
    topic_keys().flat_map(|key| key.synonyms.iter().map(|synonym| synonym.name))
}

/// Whether an edit can change which records a topic keeps.
pub fn concerns_records(edit: &Edit<'_>) -> bool {
    let (resource, name, _) = *edit;
    match resource {
        Resource::Topic(_) => topic_keys().any(|key| key.name == name),
        Resource::Broker(_) | Resource::AllBrokers => broker_keys().any(|key| key == name),
        Resource::Group(_) | Resource::BrokerLoggers(_) | Resource::Applied(_) | Resource::Limits(_) => false,
    }
}

/// A value that is set for a topic or for brokers. Another value may override it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Layer {
    pub name: String,
    pub source: ConfigSource,
    pub value: String,
}

/// The values from which one broker derives the settings of one topic, in any order.
#[derive(Debug, Clone, Default)]
pub(super) struct Layers(pub Vec<Layer>);

impl Layers {
    fn get(&self, name: &str, source: ConfigSource) -> Option<&Layer> {
        self.0.iter().find(|layer| layer.name == name && layer.source == source)
    }

    /// Returns the layer that gives `key` its value, and the factor from the layer's unit to the key's unit.
    fn deciding(&self, key: &Key) -> Option<(&Layer, i64)> {
        let sources = [ConfigSource::Broker, ConfigSource::AllBrokers, ConfigSource::Start];
        let defaults = key.synonyms.iter().flat_map(|it| sources.map(|source| (it.name, source, it.factor)));
        let mut places = once((key.name, ConfigSource::Topic, 1)).chain(defaults);
        places.find_map(|(name, source, factor)| Some((self.get(name, source)?, factor)))
    }

    fn effective(&self, key: &Key) -> String {
        let Some((layer, factor)) = self.deciding(key) else {
            return key.default.unwrap_or_default().to_owned();
        };
        match layer.value.trim().parse::<i64>() {
            Ok(number) => number.saturating_mul(factor).max(-1).to_string(),
            Err(_) => layer.value.clone(),
        }
    }

    fn retention(&self) -> Retention {
        Retention(topic_keys().map(|key| (key.name, self.effective(key))).collect())
    }

    fn set(&mut self, name: &str, source: ConfigSource, value: Option<String>) {
        self.0.retain(|layer| layer.name != name || layer.source != source);
        self.0.extend(value.map(|value| Layer { name: name.to_owned(), source, value }));
    }

    /// Assumes that a broker which cannot be asked has its own value of `name`, and keeps all records with
    /// it. So every edit of that value is judged by what it keeps afterwards.
    pub fn assume_unlimited(&mut self, name: &str) {
        let unlimited = if name.ends_with(POLICY) { "" } else { "-1" };
        self.set(name, ConfigSource::Broker, Some(unlimited.to_owned()));
    }

    /// Returns what `edits` do to the topic. They must all be for this topic, this broker or all brokers.
    pub fn shift<'a>(&self, edits: impl Iterator<Item = Edit<'a>>) -> Shift {
        let mut edited = self.clone();
        for (resource, name, text) in edits {
            let source = match resource {
                Resource::Topic(_) => ConfigSource::Topic,
                Resource::Broker(_) => ConfigSource::Broker,
                _ => ConfigSource::AllBrokers,
            };
            let parsed = |text: &str| value::parse_human(resource.key(name)?, text).ok();
            match text.map(parsed) {
                // The broker refuses an invalid value, so it changes nothing.
                Some(None) => {}
                value => edited.set(name, source, value.flatten().map(|value| value.to_text())),
            }
        }

        let falls_back = |key: &&'static Key| {
            self.deciding(key).is_some_and(|(layer, _)| edited.get(&layer.name, layer.source).is_none())
                && edited.get(key.name, ConfigSource::Topic).is_none()
        };
        let omitted = topic_keys().filter(falls_back).map(|key| key.name).collect();
        Shift { before: self.retention(), after: edited.retention(), omitted }
    }
}

/// The effective values of [`topic_keys`].
#[derive(Debug)]
struct Retention(BTreeMap<&'static str, String>);

impl Retention {
    fn value(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    fn policies(&self) -> BTreeSet<&str> {
        self.value(POLICY).split(',').map(str::trim).collect()
    }

    fn is_tiered(&self) -> bool {
        value::is_true(self.value(TIERED))
    }

    fn deletes(&self) -> bool {
        self.policies().contains("delete")
    }

    fn compacts(&self) -> bool {
        self.policies().contains("compact") && !self.is_tiered()
    }

    /// Returns the limit of the age or of the size, or `None` if that setting deletes nothing.
    fn limit(&self, name: &str) -> Option<i64> {
        self.value(name).parse().ok().filter(|limit: &i64| *limit >= 0 && self.deletes())
    }
}

/// The settings of a topic before and after some edits.
#[derive(Debug)]
pub(super) struct Shift {
    before: Retention,
    after: Retention,
    /// The keys whose value was removed, so that they fall back to a default.
    omitted: Vec<&'static str>,
}

impl Shift {
    /// Describes each removed value without which the topic has a shorter retention or another cleanup
    /// policy.
    pub fn harmful_omissions(&self) -> Vec<String> {
        let Self { before, after, omitted } = self;
        let is_harmful = |name: &str| match name {
            POLICY => before.policies() != after.policies(),
            TIERED => before.is_tiered() && !after.is_tiered(),
            AGE | SIZE => after.deletes() && keeps_less(before.value(name), after.value(name)),
            _ => after.compacts() && keeps_less(before.value(name), after.value(name)),
        };
        let describe =
            |name: &str| format!("{name} would be {} instead of {}", after.value(name), before.value(name));
        omitted.iter().copied().filter(|name| is_harmful(name)).map(describe).collect()
    }

    /// Returns the rules by which the edits delete records that the topic has kept so far.
    pub fn cut(&self) -> Cut {
        let Self { before, after, .. } = self;
        let lowered =
            |name: &str| after.limit(name).filter(|new| before.limit(name).is_none_or(|old| *new < old));
        let compacts_sooner = keeps_less(before.value(COMPACTION_LAG), after.value(COMPACTION_LAG));
        Cut {
            age_ms: lowered(AGE),
            size_bytes: lowered(SIZE),
            compacts: after.compacts() && (!before.compacts() || compacts_sooner),
            empties_bucket: before.is_tiered() && !after.is_tiered(),
        }
    }
}

/// The rules by which a topic loses stored records. The default loses none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Cut {
    /// The new `retention.ms`, if it is shorter than the limit before.
    pub age_ms: Option<Millis>,
    /// The new `retention.bytes`, if it is smaller than the limit before.
    pub size_bytes: Option<i64>,
    /// Compaction reaches records that it has spared so far.
    pub compacts: bool,
    /// The topic is no longer tiered, so the records that are only in the bucket are deleted.
    pub empties_bucket: bool,
}

impl Cut {
    /// Combines the cuts of two brokers, each of which may lead the partition.
    pub fn and(self, other: Self) -> Self {
        let lower = |one: Option<i64>, other: Option<i64>| one.into_iter().chain(other).min();
        Self {
            age_ms: lower(self.age_ms, other.age_ms),
            size_bytes: lower(self.size_bytes, other.size_bytes),
            compacts: self.compacts || other.compacts,
            empties_bucket: self.empties_bucket || other.empties_bucket,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each word is `PLACE:KEY=VALUE`. An edit without `=VALUE` is a removal.
    fn shift(layers: &str, edits: &str) -> Shift {
        let parts = |word: &str| {
            let (place, setting) = word.split_once(':').unwrap();
            let (name, value) = setting.split_once('=').map_or((setting, None), |(k, v)| (k, Some(v)));
            let (source, resource) = match place {
                "topic" => (ConfigSource::Topic, Resource::Topic("t".to_owned())),
                "broker" => (ConfigSource::Broker, Resource::Broker(1)),
                "all" => (ConfigSource::AllBrokers, Resource::AllBrokers),
                _ => (ConfigSource::Start, Resource::AllBrokers),
            };
            (source, resource, name.to_owned(), value.map(str::to_owned))
        };
        let layers = layers.split_whitespace().map(parts);
        let layers = layers.map(|(source, _, name, value)| Layer { name, source, value: value.unwrap() });
        let edits: Vec<_> = edits.split_whitespace().map(parts).collect();
        Layers(layers.collect())
            .shift(edits.iter().map(|(_, of, name, value)| (of, &**name, value.as_deref())))
    }

    #[test]
    fn omission_is_harmful_if_the_default_that_then_applies_keeps_less() {
        for (layers, edits, is_harmful) in [
            ("topic:retention.ms=-1", "topic:retention.ms", true),
            ("topic:retention.ms=1000", "topic:retention.ms", false),
            ("topic:retention.ms=-1 file:log.retention.hours=-1", "topic:retention.ms", false),
            ("topic:retention.ms=7200000 file:log.retention.hours=1", "topic:retention.ms", true),
            ("topic:retention.ms=-1", "topic:retention.ms all:log.retention.ms=-1", false),
            ("topic:retention.ms=604800000", "topic:retention.ms all:log.retention.ms=1d", true),
            ("topic:retention.ms=-1", "topic:retention.ms=1", false),
            ("topic:retention.bytes=-1 broker:log.retention.bytes=5", "topic:retention.bytes", true),
            ("all:log.retention.ms=-1", "all:log.retention.ms", true),
            ("all:log.retention.ms=-1 topic:retention.ms=-1", "all:log.retention.ms", false),
            ("topic:cleanup.policy=compact", "topic:cleanup.policy", true),
            ("topic:cleanup.policy=delete", "topic:cleanup.policy", false),
            ("topic:cleanup.policy=delete file:log.cleanup.policy=compact", "topic:cleanup.policy", true),
            ("topic:cleanup.policy=compact topic:retention.ms=-1", "topic:retention.ms", false),
            (
                "topic:cleanup.policy=compact topic:min.compaction.lag.ms=9",
                "topic:min.compaction.lag.ms",
                true,
            ),
            ("topic:min.compaction.lag.ms=9", "topic:min.compaction.lag.ms", false),
        ] {
            assert_eq!(!shift(layers, edits).harmful_omissions().is_empty(), is_harmful, "{layers}: {edits}");
        }
    }

    #[test]
    fn cut_has_only_the_rules_that_become_stricter() {
        let none = Cut::default();
        for (layers, edits, cut) in [
            ("", "topic:retention.ms=1h", Cut { age_ms: Some(3_600_000), ..none }),
            ("", "topic:retention.ms=8d", none),
            ("", "topic:retention.ms=soon", none),
            ("broker:log.retention.ms=-1", "all:log.retention.ms=1", none),
            ("", "broker:log.retention.bytes=1KiB", Cut { size_bytes: Some(1024), ..none }),
            ("topic:cleanup.policy=compact", "topic:retention.ms=1", none),
            (
                "topic:cleanup.policy=compact",
                "topic:cleanup.policy=compact,delete",
                Cut { age_ms: Some(604_800_000), ..none },
            ),
            ("", "all:log.cleanup.policy=compact", Cut { compacts: true, ..none }),
            ("topic:remote.storage.enable=true", "all:log.cleanup.policy=compact", none),
            (
                "topic:remote.storage.enable=true",
                "topic:remote.storage.enable=false",
                Cut { empties_bucket: true, ..none },
            ),
        ] {
            assert_eq!(shift(layers, edits).cut(), cut, "{layers}: {edits}");
        }
    }
}
