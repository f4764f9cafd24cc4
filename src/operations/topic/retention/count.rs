//! Estimates how many records partitions have, and how many of them a [`Cut`] deletes.
//!
//! The numbers are differences of offsets, so they include transaction markers and the gaps of compaction.
//! They also include records that stay until the rest of their segment is due.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use ketcd_base::types::{Clock, Millis};
use ketcd_client::reports::TierReport;

use super::settings::Cut;
use crate::client::offsets::{ByPartition, END, Isolation, START};
use crate::prelude::*;
use crate::topic::tiers;
use crate::topic::usage::{UsageQuery, Usages};

/// A number of records, to which some partitions may not have contributed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Records {
    counted: usize,
    /// Some partitions have no leader, or their leader did not respond or refused. They may have records.
    is_incomplete: bool,
}

impl Records {
    /// Adds up the number that `of` returns for each partition of `topic`. `None` is an unknown number.
    pub(super) fn of(topic: &MetadataResponseTopic, of: impl Fn(&(String, i32)) -> Option<i64>) -> Self {
        // The metadata of a topic that the user may not describe has no partitions.
        let mut records = Self { counted: 0, is_incomplete: topic.partitions.is_empty() };
        for partition in &topic.partitions {
            match of(&(name_of(topic), partition.partition_index)) {
                Some(number) => records.counted += usize::try_from(number).unwrap_or(0),
                None => records.is_incomplete = true,
            }
        }
        records
    }

    /// Whether it is certain that there is no record.
    pub const fn is_none(self) -> bool {
        self.counted == 0 && !self.is_incomplete
    }

    /// Returns the sum of both numbers.
    pub const fn and(self, other: Self) -> Self {
        Self {
            counted: self.counted.saturating_add(other.counted),
            is_incomplete: self.is_incomplete || other.is_incomplete,
        }
    }
}

impl fmt::Display for Records {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counted = count(self.counted, "record");
        match (self.counted, self.is_incomplete) {
            (_, false) => write!(f, "about {counted}"),
            (0, true) => write!(f, "records that cannot be counted now"),
            (_, true) => write!(f, "about {counted} and others that cannot be counted now"),
        }
    }
}

/// Returns the offsets that each partition has, in both tiers. A partition is left out if they are unknown.
pub(super) async fn ranges(
    cluster: &mut Cluster,
    topics: &[MetadataResponseTopic],
) -> ByPartition<Range<i64>> {
    let starts = cluster.offsets_of(topics, START, Isolation::ReadUncommitted).await;
    let ends = cluster.offsets_of(topics, END, Isolation::ReadUncommitted).await;
    let known = ends.into_iter().filter_map(|(partition, end)| {
        let start = *starts.get(&partition)?.as_ref().ok()?;
        Some((partition, start..end.ok()?))
    });
    known.collect()
}

/// What the brokers have told about the partitions that cuts apply to.
pub(super) struct Contents {
    ranges: ByPartition<Range<i64>>,
    /// The first offset that is young enough to stay. A partition without such a record is left out.
    first_young: ByPartition<Outcome<i64>>,
    sizes: Usages,
    tiers: BTreeMap<String, BTreeMap<i32, TierReport>>,
}

impl Contents {
    /// Asks only for what the cut of each topic depends on.
    pub async fn read(cluster: &mut Cluster, cuts: &[(MetadataResponseTopic, Cut)]) -> Self {
        let topics = |needs: fn(&Cut) -> bool| -> Vec<MetadataResponseTopic> {
            cuts.iter().filter(|(_, cut)| needs(cut)).map(|(topic, _)| topic.clone()).collect()
        };
        let by_size = topics(|cut| cut.size_bytes.is_some());
        let query = UsageQuery { size: !by_size.is_empty(), rate: None };
        Self {
            ranges: ranges(cluster, &topics(|_| true)).await,
            first_young: first_young(cluster, cuts).await,
            tiers: tiers::reports(cluster, &topics(|cut| cut.size_bytes.is_some() || cut.empties_bucket))
                .await,
            sizes: query.measure(cluster, &by_size).await.unwrap_or_default(),
        }
    }

    /// Returns how many records the partition has, if that is known.
    pub fn stored(&self, partition: &(String, i32)) -> Option<i64> {
        self.ranges.get(partition).map(|range| range.end - range.start)
    }

    /// Returns how many of the partition's oldest records `cut` deletes, if that is known.
    pub fn deleted(&self, partition: &(String, i32), cut: Cut) -> Option<i64> {
        let Range { start, end } = *self.ranges.get(partition)?;
        if start >= end {
            return Some(0);
        }

        let tier = self.tiers.get(&partition.0).and_then(|reports| reports.get(&partition.1));
        let mut kept_from = start;
        if cut.age_ms.is_some() {
            let young = self.first_young.get(partition).map_or(Some(&end), |found| found.as_ref().ok());
            kept_from = kept_from.max(*young?);
        }
        if let Some(limit) = cut.size_bytes {
            let size = match tier {
                Some(tier) => tier.remote?.size_bytes + tier.uncopied_bytes,
                None => self.sizes.largest_replica(partition)?,
            };
            kept_from = kept_from.max(end - fitting(end - start, size, limit));
        }
        if cut.empties_bucket {
            kept_from = kept_from.max(tier?.local_start.get());
        }
        Some(kept_from.min(end) - start)
    }
}

async fn first_young(
    cluster: &mut Cluster,
    cuts: &[(MetadataResponseTopic, Cut)],
) -> ByPartition<Outcome<i64>> {
    let mut by_age: BTreeMap<Millis, Vec<MetadataResponseTopic>> = BTreeMap::new();
    for (topic, cut) in cuts {
        if let Some(age_ms) = cut.age_ms {
            by_age.entry(age_ms).or_default().push(topic.clone());
        }
    }

    let now = Clock::system().now_ms();
    let mut found = ByPartition::new();
    for (age_ms, topics) in by_age {
        // A negative timestamp would ask for the start or the end of the log.
        let oldest = now.saturating_sub(age_ms).max(0);
        found.extend(cluster.offsets_of(&topics, oldest, Isolation::ReadUncommitted).await);
    }
    found
}

/// Returns how many of `records`, which take `size_bytes` together, fit into `limit_bytes`.
fn fitting(records: i64, size_bytes: u64, limit_bytes: i64) -> i64 {
    let fitting = (i128::from(records) * i128::from(limit_bytes)).checked_div(i128::from(size_bytes));
    fitting.and_then(|fitting| i64::try_from(fitting).ok()).unwrap_or(records).min(records)
}
