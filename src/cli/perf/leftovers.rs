//! Bounds the records that a run leaves in the default topic, and tells the user where they are.
//!
//! A run of ten seconds can write several gigabytes. The default topic gets a retention by size, which also
//! limits a long or a killed run. Brokers apply it only every five minutes, so a run that ends also deletes
//! its older records itself.

use std::collections::BTreeMap;

use ketcd_client::requests::configs::{ConfigValue, Resource};
use ketcd_config::ConfigSource;
use ketcd_operations::client::offsets::END;
use ketcd_operations::topic::trim;
use ketcd_perf::run::Totals;

use super::setup::{self, DEFAULT_TOPIC, RunArgs};
use crate::prelude::*;

/// A run keeps this much of each partition, for `ketcd perf consume`.
const KEPT_BYTES: u64 = 64 << 20;
/// The settings of a bounded topic. The retention is above what a run keeps, so that it deletes nothing under
/// a later consumer.
const BOUNDS: [(&str, &str); 3] =
    [("retention.bytes", "201326592"), ("segment.bytes", "67108864"), ("file.delete.delay.ms", "0")];

/// The topic of a run that writes.
pub struct Leftovers {
    pub topic: MetadataResponseTopic,
    is_bounded: bool,
    /// Only `ketcd perf` has written to the topic, so it is safe to advise its deletion.
    is_own: bool,
}

impl Leftovers {
    /// Creates the topic if it is missing. `keeps_all`: the user has asked for a number of records, which
    /// must all stay.
    pub async fn prepare(cluster: &mut Cluster, args: &RunArgs, keeps_all: bool) -> Outcome<Self> {
        let is_default = args.topic == DEFAULT_TOPIC;
        let is_own = is_default || cluster.topic(&args.topic).await.is_err();
        let topic = setup::topic(cluster, args).await?;

        let mut is_bounded = false;
        if is_default {
            match set_bounds(cluster, args, keeps_all).await {
                Ok(has_bounds) => is_bounded = has_bounds,
                Err(error) => {
                    message!("warning: the retention of topic {} stays as it is: {error}", args.topic)
                }
            }
        }

        let kept = if is_bounded {
            format!("the last {} of each partition", words::bytes(KEPT_BYTES))
        } else {
            "all records".to_owned()
        };
        message!("writing to topic {}, which will keep {kept}", args.topic);
        Ok(Self { topic, is_bounded, is_own })
    }

    /// Deletes the older records of a bounded topic, and returns the line that says what is left.
    pub async fn finish(&self, cluster: &mut Cluster, written: Totals) -> String {
        let mut left = "the records stay".to_owned();
        if self.is_bounded {
            match self.trim(cluster, written).await {
                Ok(()) => left = format!("the last {} of each partition stay", words::bytes(KEPT_BYTES)),
                Err(error) => {
                    message!("warning: the older records stay until the retention deletes them: {error}")
                }
            }
        }

        let name = name_of(&self.topic);
        if !self.is_own {
            return format!("{left} in topic {name}\n");
        }
        format!(
            "{left} in topic {name}; delete it: ketcd topic delete {name} --now -b {}\n",
            cluster.address()
        )
    }

    async fn trim(&self, cluster: &mut Cluster, written: Totals) -> Outcome {
        let Some(record_bytes) = written.bytes.checked_div(written.records) else { return Ok(()) };
        let kept = i64::try_from(KEPT_BYTES / record_bytes.max(1)).unwrap_or(i64::MAX).max(1);

        let topic = cluster.topic(&name_of(&self.topic)).await?;
        let ends = cluster.offsets(&topic, END).await?;
        let long = ends.into_iter().filter(|(_, end)| *end > kept);
        let requests = long.map(|(index, end)| (index, trim::before(end - kept))).collect();
        trim::trim(cluster, &topic, &requests).await.map(drop)
    }
}

/// Gives the default topic the settings that bound its size, or removes the bounds that an earlier run set.
/// Returns whether the topic is bounded now.
async fn set_bounds(cluster: &mut Cluster, args: &RunArgs, keeps_all: bool) -> Outcome<bool> {
    let resource = Resource::Topic(args.topic.clone());
    let mut present = cluster.describe_configs(&resource).await?;
    present.retain(|config| config.source == ConfigSource::Topic);
    let (of_earlier_run, of_user): (Vec<_>, Vec<_>) = present.iter().partition(|config| is_bound(config));

    let asked = args.configs.iter().filter(|(key, _)| decides_retention(key));
    let asked: Vec<_> = asked.map(|(key, value)| (key.as_str(), Some(value.as_str()))).collect();
    let is_bounded =
        !keeps_all && asked.is_empty() && !of_user.iter().any(|config| decides_retention(&config.key));

    let mut changes = BTreeMap::new();
    if is_bounded {
        let missing = BOUNDS.iter().filter(|(key, _)| present.iter().all(|config| config.key != *key));
        changes.extend(missing.map(|(key, value)| (*key, Some(*value))));
    } else if of_earlier_run.iter().any(|config| decides_retention(&config.key)) {
        changes.extend(of_earlier_run.iter().map(|config| (config.key.as_str(), None)));
        changes.extend(asked);
    }

    if !changes.is_empty() {
        cluster.alter_configs(&resource, changes).await?;
    }
    Ok(is_bounded)
}

fn is_bound(config: &ConfigValue) -> bool {
    BOUNDS.iter().any(|(key, value)| config.key == *key && config.value.as_deref() == Some(value))
}

fn decides_retention(key: &str) -> bool {
    key.contains("retention.") || key == "cleanup.policy" || key == "remote.storage.enable"
}
