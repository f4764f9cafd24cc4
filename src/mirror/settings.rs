//! Gives mirrors and groups the settings that they have in the source.
//!
//! The values in effect are copied, and not only the topic's own. For example, a topic that follows the
//! source's default of 90 days would otherwise lose most of its records to ketcd's default after the
//! promotion.
//!
//! The two settings that protect acknowledged records are only ever made stricter, so a mirror is as safe as
//! both its source and the target's defaults.

use std::collections::{BTreeMap, BTreeSet};

use ketcd_base::types::mirror::MirrorMark;
use ketcd_client::requests::configs::{self, ConfigValue, Resource};
use ketcd_client::requests::replicas::MIN_IN_SYNC;
use ketcd_config::registry::TOPIC_KEYS;
use ketcd_config::{ConfigSource, value};
use ketcd_operations::group::list::ListedGroup;
use ketcd_operations::group::members;
use ketcd_operations::prelude::*;
use ketcd_protocol::messages::consumer_group::ConsumerGroupDescribe;

use crate::clusters::{Clusters, Mirror, at_source};
use crate::groups::is_share;

const UNCLEAN_ELECTIONS: &str = "unclean.leader.election.enable";

/// The beginnings of the settings that depend on the brokers of a cluster: replication and tiered storage.
const NOT_COPIED: [&str; 6] = [
    "follower.replication.",
    "leader.replication.",
    MIN_IN_SYNC,
    UNCLEAN_ELECTIONS,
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
        let described = describe(source, topics, Resource::Topic).await.map_err(at_source)?;
        let wrap = |values: Outcome<_>| values.map(|values| Self { values }).map_err(at_source);
        Ok(described.into_iter().map(|(topic, values)| (topic, wrap(values))).collect())
    }

    /// Returns `delete.retention.ms` if the source compacts the topic.
    pub fn tombstone_retention_ms(&self) -> Option<i64> {
        let text = |key| text_of(&self.values, key);
        if !text("cleanup.policy")?.contains("compact") {
            return None;
        }
        text("delete.retention.ms")?.parse().ok()
    }

    /// Returns the settings that a mirror with this many `replicas` needs, if the values `current` are in
    /// effect for it. These are the values that differ, and the topic's own values, which a later change of
    /// the target's defaults must not affect.
    pub fn needed_beside(
        &self,
        current: &[ConfigValue],
        replicas: usize,
        mark: &MirrorMark,
    ) -> Vec<(String, String)> {
        let mut needed = self.stricter_than(current, replicas);
        for (one, text) in self.copied().filter(|(one, text)| refusal(&one.key, text).is_none()) {
            let is_in_effect = current.iter().find(|now| now.key == one.key).is_some_and(|now| {
                let is_kept = one.source != ConfigSource::Topic || now.source == ConfigSource::Topic;
                is_kept && now.value.as_deref().is_some_and(|now| is_same(&one.key, now, text))
            });
            if !is_in_effect {
                needed.push((one.key.clone(), text.to_owned()));
            }
        }
        needed.retain(|(key, _)| !mark.own_settings.contains(key));
        needed
    }

    /// Returns the settings that make a mirror as safe as its source, as far as its `replicas` allow.
    fn stricter_than(&self, current: &[ConfigValue], replicas: usize) -> Vec<(String, String)> {
        let mut needed = Vec::new();
        let wanted = configs::number(&self.values, MIN_IN_SYNC).unwrap_or(1).min(replicas);
        let present = configs::number(current, MIN_IN_SYNC).unwrap_or(1);
        let is_own = current.iter().any(|it| it.key == MIN_IN_SYNC && it.source == ConfigSource::Topic);
        if wanted > present || (wanted == present && wanted > 1 && !is_own) {
            needed.push((MIN_IN_SYNC.to_owned(), wanted.to_string()));
        }

        let allows_unclean = |values| text_of(values, UNCLEAN_ELECTIONS) == Some("true");
        if allows_unclean(current) && !allows_unclean(&self.values) {
            needed.push((UNCLEAN_ELECTIONS.to_owned(), false.to_string()));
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

fn text_of<'a>(values: &'a [ConfigValue], key: &str) -> Option<&'a str> {
    values.iter().find(|one| one.key == key)?.value.as_deref()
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
    mirrors: &[&Mirror],
    problems: &mut Vec<Error>,
) -> Outcome<BTreeMap<String, SourceSettings>> {
    let topics: Vec<&str> = mirrors.iter().map(|mirror| mirror.name.as_str()).collect();
    let mut current = describe(&mut clusters.target, &topics, Resource::Topic).await?;
    let mut at_source = SourceSettings::read(&mut clusters.source, &topics).await?;
    let mut read = BTreeMap::new();
    for Mirror { name, mark, topic } in mirrors {
        let Some(settings) = at_source.remove(name) else { continue };
        let copied = async {
            let settings = read.entry(name.clone()).or_insert(settings?);
            let replicas = topic.partitions.iter().map(|it| it.replica_nodes.len()).min().unwrap_or(1);
            let current = current.remove(name).transpose()?.unwrap_or_default();
            let needed = settings.needed_beside(&current, replicas, mark);
            set(&mut clusters.target, &Resource::Topic(name.clone()), &needed).await
        };
        problems.extend(copied.await.err());
    }
    Ok(read)
}

/// Gives groups the settings of their own that they have at the source, as far as ketcd knows them. These are
/// the groups whose offsets are `copied`, and the `listed` share groups that the target lacks: without start
/// offsets, their settings decide where they begin. It copies as much as it can, and returns the first error.
pub async fn copy_of_groups<'g>(
    clusters: &mut Clusters,
    mut copied: BTreeSet<&'g str>,
    listed: &'g [ListedGroup],
) -> Outcome {
    // The settings of groups came with KIP-848.
    if !clusters.source.first.serves::<ConsumerGroupDescribe>() {
        return Ok(());
    }

    let mut first_error = None;
    for ListedGroup { group, .. } in listed.iter().filter(|it| is_share(it)) {
        if !copied.contains(group.as_str()) {
            match members::describe(&mut clusters.target, group).await {
                Ok(described) => copied.extend(described.is_none().then_some(group.as_str())),
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }
    }

    let copied = Vec::from_iter(copied);
    let originals = describe(&mut clusters.source, &copied, Resource::Group).await.map_err(at_source)?;
    let mut copies = describe(&mut clusters.target, &copied, Resource::Group).await?;
    for (group, values) in originals {
        let outcome = match (values, copies.remove(&group)) {
            // Kafka 3.7 to 3.9 has a preview of that protocol, without settings.
            (Err(error), _) if error.is(ErrorCode::InvalidRequest) => Ok(()),
            (Err(error), _) => Err(at_source(error)),
            (Ok(values), Some(Ok(current))) => {
                copy_of_group(&mut clusters.target, &Resource::Group(group), &values, &current).await
            }
            (Ok(_), current) => current.transpose().map(drop),
        };
        first_error = first_error.or(outcome.err());
    }
    first_error.map_or(Ok(()), |error| {
        Err(Error { cause: format!("the settings of groups cannot be copied: {}", error.cause), ..error })
    })
}

/// Sets or removes each key that both clusters know, and in which the group's `current` settings differ.
async fn copy_of_group(
    target: &mut Cluster,
    group: &Resource,
    at_source: &[ConfigValue],
    current: &[ConfigValue],
) -> Outcome {
    fn own(entry: &ConfigValue) -> Option<&str> {
        if entry.source == ConfigSource::Group { entry.value.as_deref() } else { None }
    }

    let differs =
        |wanted: &&ConfigValue| current.iter().any(|it| it.key == wanted.key && own(it) != own(wanted));
    let changes = Vec::from_iter(at_source.iter().filter(differs).map(|it| (it.key.as_str(), own(it))));
    if changes.is_empty() { Ok(()) } else { target.alter_configs(group, changes).await }
}

async fn set(target: &mut Cluster, resource: &Resource, values: &[(String, String)]) -> Outcome {
    if values.is_empty() {
        return Ok(());
    }
    target
        .alter_configs(resource, values.iter().map(|(key, value)| (key.as_str(), Some(value.as_str()))))
        .await
}

async fn describe(
    cluster: &mut Cluster,
    names: &[&str],
    resource: fn(String) -> Resource,
) -> Outcome<BTreeMap<String, Outcome<Vec<ConfigValue>>>> {
    let resources: Vec<_> = names.iter().map(|name| resource((*name).to_owned())).collect();
    let described = configs::describe_each(&mut cluster.first, &resources, None).await?;
    Ok(described.into_iter().map(|(name, values)| (name, values.map_err(Error::from))).collect())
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
        let needed = |mark| source.needed_beside(&current, 1, &mark).into_iter().map(|(key, _)| key);
        assert!(needed(MirrorMark::default()).eq(["retention.ms", "cleanup.policy"]));
        let own_settings = ["retention.ms".to_owned()].into();
        assert!(needed(MirrorMark { own_settings, ..MirrorMark::default() }).eq(["cleanup.policy"]));
        assert_eq!(source.needed_beside(&source.values, 3, &MirrorMark::default()), []);
    }

    #[test]
    fn mirror_is_as_safe_as_its_source_and_the_defaults_as_far_as_its_replicas_allow() {
        let needed = |key, at_source, default, replicas| {
            let source = SourceSettings { values: values(&[(key, at_source, ConfigSource::Default)]) };
            let current = values(&[(key, default, ConfigSource::Default)]);
            source.stricter_than(&current, replicas).pop().map(|(_, value)| value).unwrap_or_default()
        };
        let cases =
            [("2", "1", 3), ("2", "2", 3), ("3", "1", 2), ("2", "1", 1), ("1", "2", 3), ("2", "3", 3)];
        let min_in_sync =
            cases.map(|(at_source, default, replicas)| needed(MIN_IN_SYNC, at_source, default, replicas));
        assert_eq!(min_in_sync, ["2", "2", "2", "", "", ""]);
        assert_eq!(needed(UNCLEAN_ELECTIONS, "false", "true", 3), "false");
        assert_eq!(needed(UNCLEAN_ELECTIONS, "true", "false", 3), "");
    }

    #[test]
    fn value_that_ketcd_refuses_is_left_out_with_a_warning() {
        let source =
            SourceSettings { values: values(&[("compression.type", "brotli", ConfigSource::Topic)]) };
        assert_eq!(source.needed_beside(&[], 1, &MirrorMark::default()), []);
        assert!(source.warnings("t").next().unwrap().cause.contains("compression.type=brotli is not copied"));
    }
}
