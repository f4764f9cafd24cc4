//! Limits for a prefix of topic names: sets them, reports their use, and refuses the changes that break them.
//!
//! [`rules`] decides about a single topic, and [`ketcd_metadata::limits`] counts the partitions of a prefix.
//! [`bytes`] measures its size, and [`arrivals`] the replicas that a request would add. No prefix may match
//! an internal topic, so these never have a limit.

mod arrivals;
mod bytes;
mod rules;

use std::collections::BTreeMap;
use std::sync::Arc;

use ketcd_base::types::TopicName;
use ketcd_client::reports::LimitReport;
use ketcd_config::limits::{Limit, Limits};
use ketcd_config::{AlterOp, Change, Config, Dynamic};
use ketcd_metadata::NewTopic;
use ketcd_metadata::image::{ClusterImage, ConfigEntity, TopicImage};
use ketcd_protocol::error::ErrorCode;
use tokio::sync::MutexGuard;

pub use self::bytes::measure_bytes;
use self::rules::{FOR_EVER, TopicFacts};
use super::Admin;
use super::configs::{ConfigChange, entries};
use super::topics::INTERNAL_TOPICS;
use crate::context::dynamic;
use crate::context::setting_changes::Entries;
use crate::errors::ApiError;

/// The most breaches that the report of one prefix describes.
const BREACHES_LISTED_MAX: usize = 100;

impl Admin {
    /// Sets or removes limits of a prefix. The topics that break them stay as they are.
    pub async fn alter_limits(
        &self,
        prefix: &str,
        change: ConfigChange,
        validate_only: bool,
        who: &str,
    ) -> Result<(), ApiError> {
        let prefix = checked_prefix(prefix)?;
        let values: Vec<_> = change.keys.iter().map(stored_value).collect::<Result<_, _>>()?;
        if validate_only {
            return Ok(self.cx.image().check_limits()?);
        }

        let changed = move |current: &Entries| {
            let mut entries = if change.replace { Entries::new() } else { current.clone() };
            for (limit, value) in &values {
                match value {
                    Some(value) => entries.insert(limit.name().to_owned(), value.clone()),
                    None => entries.remove(limit.name()),
                };
            }
            Ok(entries)
        };
        self.cx.change_settings(ConfigEntity::Limit(prefix), changed, who).await.map(drop)
    }

    /// Describes limits with their use. `sees` says whether the reader may see the topic of a name. The
    /// reader gets a prefix if it may see one of its topics, or a topic that is named like the prefix.
    ///
    /// This takes too long for a thread that serves requests.
    pub fn limit_reports(&self, sees: impl Fn(&str) -> bool) -> Vec<LimitReport> {
        let image = self.cx.image();
        let report = |(prefix, stored): (&TopicName, &Entries)| {
            let topics: Vec<_> = image.topics_under(prefix).filter(|it| sees(it.name.as_str())).collect();
            let is_seen = !topics.is_empty() || sees(prefix.as_str());
            is_seen.then(|| self.limit_report(&image, prefix, stored, &topics))
        };
        image.stored_limits().filter_map(report).collect()
    }

    /// Describes the limits of one prefix. The partitions and the bytes count all topics of the prefix. The
    /// other figures count only `topics`.
    fn limit_report(
        &self,
        image: &ClusterImage,
        prefix: &TopicName,
        stored: &Entries,
        topics: &[&Arc<TopicImage>],
    ) -> LimitReport {
        let limits = Limits::of(stored);
        let dynamic = self.cx.dynamic(image);
        let facts: Vec<_> = topics.iter().map(|it| facts_of(&self.cx.config, image, &dynamic, it)).collect();
        let mut breaches = topics.iter().zip(&facts).flat_map(|(topic, facts)| {
            facts.breaches(&limits).into_iter().map(|breach| format!("topic {} breaks {breach}", topic.name))
        });
        let longest_ms = facts.iter().map(TopicFacts::kept_ms).max();
        LimitReport {
            prefix: prefix.to_string(),
            limits: stored.clone(),
            partitions: image.partitions_under(prefix),
            bytes: self.cx.partitions.size_bytes_under(prefix),
            replicas: facts.iter().map(|facts| facts.replicas).min(),
            retention_ms: longest_ms.map(|ms| if ms == FOR_EVER { -1 } else { ms }),
            breaches: breaches.by_ref().take(BREACHES_LISTED_MAX).collect(),
            more_breaches: breaches.count(),
        }
    }

    /// Lets the creations under a limit of partitions take turns, because etcd would let only one of them
    /// succeed at a time. The image is current afterwards, so the room of a topic that was just deleted is
    /// free.
    pub(super) async fn turn_under_limits(&self, topic: &str) -> Option<MutexGuard<'_, ()>> {
        if self.cx.image().limits_of(topic).all(|(_, limits)| limits.partitions.is_none()) {
            return None;
        }
        let turn = self.limited_creations.lock().await;
        // Without etcd, the creation itself fails.
        let _ = self.cx.metadata.catch_up().await;
        Some(turn)
    }

    /// Refuses a new or an undeleted topic that breaks a limit.
    pub(super) fn check_limits_of_new(&self, image: &ClusterImage, topic: &NewTopic) -> Result<(), ApiError> {
        if !topic.is_subject_to_limits() {
            return Ok(());
        }
        let replicas = topic.assignment.iter().map(Vec::len).min().unwrap_or(0);
        let new = || (None, facts(&self.cx.config, &self.cx.dynamic(image), &topic.configs, replicas));
        check(image, &topic.name, new)?;
        Ok(image.check_partition_limits(topic.name.as_str(), topic.assignment.len())?)
    }

    /// Refuses to give a partition of `topic` a number of replicas that breaks a limit more than `before`.
    pub(super) fn check_limits_of_replicas(
        image: &ClusterImage,
        topic: &TopicName,
        before: Option<usize>,
        after: usize,
    ) -> Result<(), ApiError> {
        let with =
            |replicas| TopicFacts { replicas, retention_ms: 0, deletes: true, overrides: BTreeMap::new() };
        check(image, topic, || (before.map(with), with(after)))
    }
}

/// Refuses to replace the settings `before` of `entity` by `after`, if that makes a topic break a limit more.
/// The settings of brokers count for the topics that inherit them.
pub(super) fn check_settings(
    config: &Config,
    image: &ClusterImage,
    own: &Dynamic<'_>,
    entity: &ConfigEntity,
    [before, after]: [&Entries; 2],
) -> Result<(), ApiError> {
    let defaults = match entity {
        ConfigEntity::Topic(name) => {
            // The number of replicas stays the same, so it cannot get worse.
            let [before, after] = [before, after].map(|settings| move || facts(config, own, settings, 0));
            return check(image, name, || (Some(before()), after()));
        }
        ConfigEntity::ClusterDefault => [before, after].map(|it| Dynamic { broker: None, cluster: Some(it) }),
        ConfigEntity::Broker(id) => {
            [before, after].map(|it| Dynamic { broker: Some(it), ..dynamic(image, *id) })
        }
        _ => return Ok(()),
    };

    let with_retention =
        image.stored_limits().filter(|(_, stored)| Limits::of(stored).retention_ms.is_some());
    for topic in with_retention.flat_map(|(prefix, _)| image.topics_under(prefix)) {
        // A locked setting is the operator's to change for the cluster.
        let [before, after] = defaults.each_ref().map(|defaults| TopicFacts {
            overrides: BTreeMap::new(),
            ..facts_of(config, image, defaults, topic)
        });
        check(image, &topic.name, || (Some(before), after))?;
    }
    Ok(())
}

/// Fails with POLICY_VIOLATION if a change makes `topic` break a limit, or break it more. `change` returns
/// the topic before and after that, and is called only if the topic has limits.
fn check(
    image: &ClusterImage,
    topic: &TopicName,
    change: impl FnOnce() -> (Option<TopicFacts>, TopicFacts),
) -> Result<(), ApiError> {
    let prefixes: Vec<_> = image.limits_of(topic.as_str()).collect();
    if prefixes.is_empty() {
        return Ok(());
    }

    let (before, after) = change();
    let breaches = prefixes.iter().flat_map(|(prefix, limits)| {
        let worse = after.worse_breaches(before.as_ref(), limits).into_iter();
        worse.map(move |breach| format!("topic {topic} would break the limit of prefix {prefix} {breach}"))
    });
    let breaches: Vec<String> = breaches.collect();
    if breaches.is_empty() {
        Ok(())
    } else {
        Err(ApiError::new(ErrorCode::PolicyViolation, breaches.join("; ")))
    }
}

fn facts_of(config: &Config, image: &ClusterImage, defaults: &Dynamic<'_>, topic: &TopicImage) -> TopicFacts {
    // The replicas that a reassignment removes do not count.
    let staying =
        topic.partitions.iter().map(|state| state.replicas.len().saturating_sub(state.removing.len()));
    facts(
        config,
        defaults,
        entries(image, &ConfigEntity::Topic(topic.name.clone())),
        staying.min().unwrap_or(0),
    )
}

/// Returns the facts of a topic with the settings `own`.
fn facts(config: &Config, defaults: &Dynamic<'_>, own: &Entries, replicas: usize) -> TopicFacts {
    const RETENTION: &str = "retention.ms";
    const POLICY: &str = "cleanup.policy";

    let values = |settings: &Entries| -> BTreeMap<&str, String> {
        let is_wanted = |key: &str| key == RETENTION || key == POLICY || own.contains_key(key);
        let rows = config.describe_topic(settings, defaults, is_wanted).into_iter();
        rows.map(|row| (row.name, row.value.unwrap_or_default())).collect()
    };
    let effective = values(own);
    let mut inherited = values(&Entries::new());

    let retention_ms = effective.get(RETENTION).and_then(|ms| ms.parse().ok()).filter(|ms| *ms >= 0);
    let overrides = effective.iter().filter_map(|(key, value)| {
        let of_cluster = inherited.remove(key).unwrap_or_default();
        (*value != of_cluster).then(|| ((*key).to_owned(), (value.clone(), of_cluster)))
    });
    TopicFacts {
        replicas,
        retention_ms: retention_ms.unwrap_or(FOR_EVER),
        deletes: effective.get(POLICY).is_some_and(|policy| policy.contains("delete")),
        overrides: overrides.collect(),
    }
}

fn checked_prefix(prefix: &str) -> Result<TopicName, ApiError> {
    let name = TopicName::new(prefix)
        .map_err(|why| ApiError::invalid(format!("no topic's name can begin with {prefix:.300?}: {why}")))?;
    match INTERNAL_TOPICS.iter().find(|topic| topic.starts_with(prefix)) {
        Some(topic) => {
            Err(ApiError::invalid(format!("the prefix {prefix} matches the internal topic {topic}")))
        }
        None => Ok(name),
    }
}

/// Returns the limit that `change` names, and its new value unless it is removed.
fn stored_value(change: &Change) -> Result<(Limit, Option<String>), ApiError> {
    let invalid = |why| ApiError::new(ErrorCode::InvalidConfig, why);
    let limit = Limit::parse(&change.name).map_err(invalid)?;
    match (change.op, &change.value) {
        (AlterOp::Delete, _) => Ok((limit, None)),
        (AlterOp::Set, Some(text)) => Ok((limit, Some(limit.stored(text).map_err(invalid)?))),
        _ => Err(ApiError::invalid("a limit can only be set to a value, or deleted")),
    }
}
