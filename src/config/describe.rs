//! The rows of DescribeConfigs: every key with its value, source, synonyms and documentation.

use std::collections::BTreeMap;

use ketcd_base::types::{BrokerId, enumeration};
use serde::Serialize;

use super::dynamic::Dynamic;
use super::key::{Key, Kind, Update};
use super::load::Config;
use super::registry::{BROKER_KEYS, GROUP_KEYS, TOPIC_KEYS};

/// Kafka lists these keys only while they are set. Tools that remove a throttle wait until it has left the
/// list.
const THROTTLES: [&str; 3] = [
    "leader.replication.throttled.rate",
    "follower.replication.throttled.rate",
    "replica.alter.log.dirs.io.max.bytes.per.second",
];

enumeration! {
    /// Where a value comes from, by Kafka's numbers (`DescribeConfigsResponse.ConfigSource`).
    #[derive(Serialize)]
    #[serde(rename_all = "kebab-case")]
    pub enum ConfigSource {
        /// Another source, or one that an old broker does not name.
        Other = 0 => "other",
        /// The topic's own configuration.
        Topic = 1 => "topic",
        /// The dynamic configuration of this broker.
        Broker = 2 => "broker",
        /// The dynamic configuration of all brokers.
        AllBrokers = 3 => "all brokers",
        /// File, environment or flags.
        Start = 4 => "broker's start",
        /// The key's default.
        Default = 5 => "default",
        /// The level of a logger in a running broker.
        BrokerLogger = 6 => "broker's logger",
        /// The group's own configuration.
        Group = 8 => "group",
    }
}

impl ConfigSource {
    /// Whether the value is set at run time, for this resource or for all brokers.
    pub const fn is_dynamic(self) -> bool {
        matches!(self, Self::Topic | Self::Group | Self::Broker | Self::AllBrokers)
    }
}

/// One of the values that are set for a key. They are ordered by precedence.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Synonym {
    /// The key that sets it: for a topic key, possibly one of its broker keys.
    pub name: &'static str,
    /// The value; `None` if it is a secret.
    pub value: Option<String>,
    /// Where it comes from.
    pub source: ConfigSource,
}

/// One row of DescribeConfigs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigRow {
    /// The key.
    pub name: &'static str,
    /// Its value in Kafka's text form; `None` if it is a secret or has none.
    pub value: Option<String>,
    /// Whether it can only change by a restart.
    pub read_only: bool,
    /// Where the value comes from.
    pub source: ConfigSource,
    /// Whether it is a secret.
    pub sensitive: bool,
    /// All values that are set for the key, highest precedence first, including the effective one.
    pub synonyms: Vec<Synonym>,
    /// Type of the value.
    pub kind: Kind,
    /// Documentation for users.
    pub documentation: &'static str,
}

impl Config {
    /// The rows of a topic whose keys are wanted: tools ask for one key of all topics. Cost of all rows: as
    /// [`Config::topic_config`].
    pub fn describe_topic(
        &self,
        overrides: &BTreeMap<String, String>,
        dynamic: &Dynamic<'_>,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Vec<ConfigRow> {
        let shown =
            |key: &&'static Key| is_wanted(key.name) && (!key.internal || overrides.contains_key(key.name));
        let row = |key| self.own_row(key, overrides, ConfigSource::Topic, dynamic);
        TOPIC_KEYS.iter().filter(shown).map(row).collect()
    }

    /// Returns the rows of a group, with or without its own configuration. A call costs a few microseconds
    /// and some allocations, like [`Config::topic_config`].
    pub fn describe_group(
        &self,
        overrides: &BTreeMap<String, String>,
        dynamic: &Dynamic<'_>,
    ) -> Vec<ConfigRow> {
        let row = |key: &'static Key| {
            let mut row = self.own_row(key, overrides, ConfigSource::Group, dynamic);
            // As in Kafka, a key without a broker key lists its own default.
            if key.synonyms.is_empty() {
                row.synonyms.push(Synonym {
                    name: key.name,
                    value: key.default.map(str::to_owned),
                    source: ConfigSource::Default,
                });
            }
            row
        };
        GROUP_KEYS
            .iter()
            .filter(|key| key.takes_effect() || overrides.contains_key(key.name))
            .map(row)
            .collect()
    }

    /// Returns the row of a key that a topic or group can set itself: the source is then `own`.
    fn own_row(
        &self,
        key: &'static Key,
        overrides: &BTreeMap<String, String>,
        own: ConfigSource,
        dynamic: &Dynamic<'_>,
    ) -> ConfigRow {
        let set = overrides.get(key.name);
        let own = set.map(|text| Synonym { name: key.name, value: Some(text.clone()), source: own });
        let broker_keys = key.synonyms.iter().filter_map(|synonym| BROKER_KEYS.get(synonym.name));
        let others = broker_keys.flat_map(|broker_key| self.synonyms_of(broker_key, dynamic));
        let mut synonyms: Vec<Synonym> = own.into_iter().chain(others).collect();
        // Kafka lists no default of a coarser synonym.
        let finest = key.synonyms.first().map(|synonym| synonym.name);
        synonyms.retain(|synonym| synonym.source != ConfigSource::Default || Some(synonym.name) == finest);

        // The default of a coarser synonym does not apply if a finer synonym is set. Source and value follow
        // topic_config.
        let source = synonyms.iter().map(|it| it.source).find(|source| *source != ConfigSource::Default);
        let value = set.cloned().or_else(|| Some(self.settings().topic_default(key, dynamic)?.to_text()));
        row(key, value, source.unwrap_or(ConfigSource::Default), synonyms)
    }

    /// Returns the rows of a broker. `broker_id` is its effective id, configured or assigned.
    pub fn describe_broker(&self, broker_id: BrokerId, dynamic: &Dynamic<'_>) -> Vec<ConfigRow> {
        let shown = |key: &&'static Key| {
            let is_set = self.settings().is_set_by_user(key.name) || dynamic.get(key).is_some();
            is_set || !(key.internal || THROTTLES.contains(&key.name))
        };
        let row = |key: &'static Key| {
            let synonyms = self.synonyms_of(key, dynamic);
            let source = synonyms.first().map_or(ConfigSource::Default, |synonym| synonym.source);
            let set = dynamic.get(key).or_else(|| Some(self.settings().get(key.name)?.value));
            let value = match key.name {
                "node.id" | "broker.id" => Some(broker_id.to_string()),
                name => set.map(|value| value.to_text()).or_else(|| self.derived_value(name)),
            };
            row(key, value, source, synonyms)
        };
        BROKER_KEYS.iter().filter(shown).map(row).collect()
    }

    /// Returns the rows of "all brokers": only the values that are set for them, as in Kafka.
    pub fn describe_cluster_default(&self, cluster: &BTreeMap<String, String>) -> Vec<ConfigRow> {
        cluster
            .iter()
            .filter_map(|(name, text)| {
                let key = BROKER_KEYS.get(name)?;
                let source = ConfigSource::AllBrokers;
                let value = Some(text.clone());
                let synonym = Synonym { name: key.name, value: value.clone(), source };
                Some(row(key, value, source, vec![synonym]))
            })
            .collect()
    }

    /// Everything that is set for a broker key, and its default, highest precedence first.
    fn synonyms_of(&self, key: &Key, dynamic: &Dynamic<'_>) -> Vec<Synonym> {
        let synonym = |text: String, source| Synonym { name: key.name, value: Some(text), source };
        let of = |values: Option<&BTreeMap<String, String>>, source| {
            values.and_then(|values| values.get(key.name)).map(|text| synonym(text.clone(), source))
        };
        let mut synonyms = Vec::new();
        synonyms.extend(of(dynamic.broker, ConfigSource::Broker));
        let for_all = of(dynamic.cluster, ConfigSource::AllBrokers);
        let has_own_for_all = for_all.is_some();
        synonyms.extend(for_all);
        let set = self.settings().layers(key.name).next().map(|setting| setting.value.to_text());
        let default = key.default_value().map(|value| value.to_text());
        if key.name == "min.insync.replicas" && !has_own_for_all {
            // Kafka's controller copies the static value to all brokers (KIP-966).
            let copied = set.clone().or_else(|| default.clone());
            synonyms.extend(copied.map(|text| synonym(text, ConfigSource::AllBrokers)));
        }
        // Values that a mode sets are reported as static, so that clients do not take them for Kafka's
        // defaults.
        synonyms.extend(set.map(|text| synonym(text, ConfigSource::Start)));
        synonyms.extend(default.map(|text| synonym(text, ConfigSource::Default)));
        synonyms
    }

    /// Values of keys without a default that are derived from other keys.
    fn derived_value(&self, name: &str) -> Option<String> {
        let broker = self.broker();
        match name {
            "log.dirs" => Some(joined(&broker.log_dirs, |dir| dir.display().to_string())),
            "advertised.listeners" => Some(joined(&broker.advertised_listeners, |one| {
                format!("{}://{}:{}", one.name, one.host, one.port)
            })),
            "etcd.prefix" => Some(broker.etcd.prefix.clone()),
            "log.flush.interval.ms" => {
                Some(self.settings().integer("log.flush.scheduler.interval.ms").to_string())
            }
            _ => None,
        }
    }
}

/// A list in Kafka's text form.
fn joined<T>(entries: &[T], text: impl Fn(&T) -> String) -> String {
    entries.iter().map(text).collect::<Vec<_>>().join(",")
}

/// Makes the row of `key`, and removes the secrets from its values.
fn row(key: &'static Key, value: Option<String>, source: ConfigSource, synonyms: Vec<Synonym>) -> ConfigRow {
    let shown = |value: Option<String>| value.filter(|_| !key.sensitive()).map(|text| key.shown(&text));
    let synonyms = synonyms.into_iter().map(|one| Synonym { value: shown(one.value), ..one }).collect();
    ConfigRow {
        name: key.name,
        value: shown(value),
        read_only: key.update == Update::ReadOnly,
        source,
        sensitive: key.sensitive(),
        synonyms,
        kind: key.kind,
        documentation: key.doc,
    }
}
