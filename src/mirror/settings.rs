//! Gives mirrors the settings of their topics in the source.
//!
//! The values in effect are copied, and not only the topic's own. For example, a topic that follows the
//! source's default of 90 days would otherwise lose most of its records to ketcd's default after the
//! promotion.

use std::collections::BTreeMap;

use ketcd_client::requests::configs::{self, ConfigValue, Resource};
use ketcd_config::registry::TOPIC_KEYS;
use ketcd_config::{ConfigSource, value};
use ketcd_operations::prelude::*;

use crate::clusters::{Clusters, at_source};

/// The beginnings of the settings that depend on the brokers of a cluster: replication and tiered storage.
const NOT_COPIED: [&str; 6] = [
    "follower.replication.",
    "leader.replication.",
    "min.insync.replicas",
    "unclean.leader.election.enable",
    "local.retention.",
    "remote.",
];

/// The settings of a topic in the source.
#[derive(Debug, Clone)]
pub struct SourceSettings {
    values: Vec<ConfigValue>,
}

impl SourceSettings {
    /// Reads the settings of each topic.
    pub async fn read(source: &mut Cluster, topics: &[&str]) -> Outcome<BTreeMap<String, Outcome<Self>>> {
        let described = describe(source, topics).await.map_err(at_source)?;
        let wrap = |values: Outcome<_>| values.map(|values| Self { values }).map_err(at_source);
        Ok(described.into_iter().map(|(topic, values)| (topic, wrap(values))).collect())
    }

    /// Returns `delete.retention.ms` if the source compacts the topic.
    pub fn tombstone_retention_ms(&self) -> Option<i64> {
        let text = |key| self.values.iter().find(|one| one.key == key)?.value.as_deref();
        if !text("cleanup.policy")?.contains("compact") {
            return None;
        }
        text("delete.retention.ms")?.parse().ok()
    }

    /// Returns the settings that a mirror needs, if the values `current` are in effect for it. These are the
    /// values that differ, and the topic's own values, which a later change of the target's defaults must not
    /// affect.
    pub fn needed_beside(&self, current: &[ConfigValue]) -> Vec<(String, String)> {
        let mut needed = Vec::new();
        for (one, text) in self.copied().filter(|(one, text)| refusal(&one.key, text).is_none()) {
            let is_in_effect = current.iter().find(|now| now.key == one.key).is_some_and(|now| {
                let is_kept = one.source != ConfigSource::Topic || now.source == ConfigSource::Topic;
                is_kept && now.value.as_deref().is_some_and(|now| is_same(&one.key, now, text))
            });
            if !is_in_effect {
                needed.push((one.key.clone(), text.to_owned()));
            }
        }
        needed
    }

    /// Returns a warning for each value that ketcd does not accept.
    pub fn warnings(&self, topic: &str) -> impl Iterator<Item = Error> {
        self.copied().filter_map(move |(one, text)| {
            let reason = refusal(&one.key, text)?;
            Some(Error::failure(format!("{topic}: the source's {}={text} is not copied: {reason}", one.key)))
        })
    }

    /// The settings that ketcd knows, except for the settings in [`NOT_COPIED`].
    fn copied(&self) -> impl Iterator<Item = (&ConfigValue, &str)> {
        let is_copied = |one: &&ConfigValue| {
            let is_known = TOPIC_KEYS.get(&one.key).is_some_and(|key| key.takes_effect());
            is_known && !NOT_COPIED.iter().any(|start| one.key.starts_with(start))
        };
        self.values.iter().filter(is_copied).filter_map(|one| Some((one, one.value.as_deref()?)))
    }
}

fn refusal(name: &str, text: &str) -> Option<String> {
    value::parse(TOPIC_KEYS.get(name)?, text).err()
}

fn is_same(name: &str, one: &str, other: &str) -> bool {
    let canonical = |text| Some(value::parse(TOPIC_KEYS.get(name)?, text).ok()?.to_text());
    canonical(one) == canonical(other)
}

/// Brings the settings of mirrors up to date. Returns the settings of each topic in the source, and adds what
/// could not be copied to `problems`.
pub async fn copy(
    clusters: &mut Clusters,
    topics: &[&str],
    problems: &mut Vec<Error>,
) -> Outcome<BTreeMap<String, SourceSettings>> {
    let mut current = describe(&mut clusters.target, topics).await?;
    let mut read = BTreeMap::new();
    for (topic, settings) in SourceSettings::read(&mut clusters.source, topics).await? {
        let copied = async {
            let settings = read.entry(topic.clone()).or_insert(settings?);
            let needed = settings.needed_beside(&current.remove(&topic).transpose()?.unwrap_or_default());
            if needed.is_empty() {
                return Ok(());
            }
            let changes = needed.iter().map(|(key, value)| (key.as_str(), Some(value.as_str())));
            clusters.target.alter_configs(&Resource::Topic(topic), changes).await
        };
        problems.extend(copied.await.err());
    }
    Ok(read)
}

async fn describe(
    cluster: &mut Cluster,
    topics: &[&str],
) -> Outcome<BTreeMap<String, Outcome<Vec<ConfigValue>>>> {
    let resources: Vec<_> = topics.iter().map(|topic| Resource::Topic((*topic).to_owned())).collect();
    let described = configs::describe_each(&mut cluster.first, &resources, None).await?;
    Ok(described.into_iter().map(|(topic, values)| (topic, values.map_err(Error::from))).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values(of: &[(&str, &str, ConfigSource)]) -> Vec<ConfigValue> {
        let value = |(key, value, source): &(&str, &str, ConfigSource)| ConfigValue {
            key: (*key).to_owned(),
            value: Some((*value).to_owned()),
            source: *source,
            read_only: false,
            is_hidden: false,
        };
        of.iter().map(value).collect()
    }

    #[test]
    fn own_values_and_other_defaults_are_copied_but_not_replication_or_unknown_keys() {
        let source = SourceSettings {
            values: values(&[
                ("retention.ms", "7776000000", ConfigSource::Default),
                ("segment.ms", "604800000", ConfigSource::Default),
                ("cleanup.policy", "delete", ConfigSource::Topic),
                ("min.insync.replicas", "2", ConfigSource::Topic),
                ("remote.storage.enable", "true", ConfigSource::Topic),
                ("confluent.tier.enable", "true", ConfigSource::Topic),
            ]),
        };
        let current = values(&[
            ("retention.ms", "604800000", ConfigSource::Default),
            ("segment.ms", "604800000", ConfigSource::Default),
            ("cleanup.policy", "delete", ConfigSource::Default),
        ]);
        let needed: Vec<_> = source.needed_beside(&current).into_iter().map(|(key, _)| key).collect();
        assert_eq!(needed, ["retention.ms", "cleanup.policy"]);
        assert_eq!(source.needed_beside(&source.values), []);
    }

    #[test]
    fn value_that_ketcd_refuses_is_left_out_with_a_warning() {
        let source =
            SourceSettings { values: values(&[("compression.type", "brotli", ConfigSource::Topic)]) };
        assert_eq!(source.needed_beside(&[]), []);
        assert!(source.warnings("t").next().unwrap().cause.contains("compression.type=brotli is not copied"));
    }
}
