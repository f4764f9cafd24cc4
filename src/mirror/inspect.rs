//! Asks both clusters for what [`crate::verdict`] needs to know about partitions of mirrors.

use std::collections::{BTreeMap, BTreeSet};

use ketcd_base::types::mirror::{Stop, StopCause};
use ketcd_base::types::{Producer, ProducerEpoch, ProducerId};
use ketcd_operations::client::no_leader;
use ketcd_operations::client::offsets::{ByPartition, END, Isolation, START};
use ketcd_operations::prelude::*;
use ketcd_operations::txn::open::open_in;

use crate::batches::Abandoned;
use crate::clusters::{Clusters, Mirror, Original, SourceTopics, at_source};
use crate::fetch::Place;
use crate::last_batches::{self, Sides};
use crate::verdict::{Extent, LastBatch, Verdict, judge};

/// What an inspection has found out about a partition.
#[derive(Debug, Clone)]
pub struct Inspection {
    pub mirror: Extent,
    /// It is all zeros if the source's topic was created again.
    pub source: Extent,
    pub verdict: Verdict,
}

impl Inspection {
    /// The number of offsets that the mirror has yet to copy.
    pub fn lag(&self) -> i64 {
        (self.source.end - self.mirror.end.max(self.source.start)).max(0)
    }
}

/// Inspects the partitions in the metadata of `mirrors`. The result leaves out the mirrors without a topic in
/// the source, and the partitions that the source's topic lacks.
pub async fn inspect(
    clusters: &mut Clusters,
    source_topics: &SourceTopics,
    mirrors: &[Mirror],
) -> ByPartition<Outcome<Inspection>> {
    let copies: Vec<_> = mirrors.iter().map(|mirror| mirror.topic.clone()).collect();
    let originals: Vec<_> =
        mirrors.iter().filter_map(|mirror| original_part(source_topics, mirror)).collect();

    // ORDER: first the mirrors. A mirror that grew in between would otherwise seem to be ahead of its source.
    let of_mirrors = extents(&mut clusters.target, &copies).await;
    let of_source = extents(&mut clusters.source, &originals).await;
    let mut both = pair(&copies, &of_mirrors, &originals, of_source);
    let answered: Vec<&Sides> = both.values().flatten().collect();
    let mut last_batches = last_batches::compare(clusters, &answered).await;

    let mut inspections = ByPartition::new();
    for mirror in mirrors {
        let is_recreated = matches!(source_topics.original_of(mirror), Original::Recreated);
        for key in Place::all_of(&mirror.topic).map(|place| place.key()) {
            let inspection = if is_recreated {
                of_mirrors.get(&key).cloned().map(|extent| extent.map(of_recreated_topic))
            } else {
                both.remove(&key).map(|sides| {
                    let Sides { mirror: copied, source, .. } = sides?;
                    let last = last_batches.remove(&key).unwrap_or(Ok(LastBatch::Unknown))?;
                    let verdict = judge(&mirror.mark, key.1, copied, source, last);
                    Ok(Inspection { mirror: copied, source, verdict })
                })
            };
            inspections.extend(inspection.map(|inspection| (key, inspection)));
        }
    }
    inspections
}

/// Returns the open transactions of those `inspected` partitions of `mirror` whose source has deleted all
/// their records. The last stable offset does not show a transaction that begins before the log.
///
/// The answer may be about a later end than the inspected one. The mirror then refuses the next batches.
pub async fn abandoned_transactions(
    target: &mut Cluster,
    mirror: &Mirror,
    inspected: &[(i32, Inspection)],
) -> Outcome<BTreeMap<i32, Vec<Abandoned>>> {
    let given_up = inspected.iter().filter(|(_, it)| (1..=it.source.start).contains(&it.mirror.end));
    let given_up: BTreeSet<i32> = given_up.map(|(partition, _)| *partition).collect();
    let mut abandoned: BTreeMap<i32, Vec<Abandoned>> = BTreeMap::new();
    if given_up.is_empty() {
        return Ok(abandoned);
    }

    let mut topic = mirror.topic.clone();
    topic.partitions.retain(|partition| given_up.contains(&partition.partition_index));
    for open in open_in(target, &topic).await? {
        abandoned.entry(open.partition).or_default().push(Abandoned {
            producer: Producer {
                id: ProducerId(open.producer_id),
                epoch: ProducerEpoch(open.producer_epoch),
            },
            coordinator_epoch: open.coordinator_epoch,
            timestamp: open.last_timestamp,
            goes_on: false,
        });
    }
    Ok(abandoned)
}

/// Joins the places and the offsets of each partition that both clusters have.
fn pair(
    copies: &[MetadataResponseTopic],
    of_mirrors: &ByPartition<Outcome<Extent>>,
    originals: &[MetadataResponseTopic],
    mut of_source: ByPartition<Outcome<Extent>>,
) -> ByPartition<Outcome<Sides>> {
    let mut in_target: ByPartition<Place> =
        copies.iter().flat_map(Place::all_of).map(|it| (it.key(), it)).collect();
    let join = |in_source: Place| {
        let key = in_source.key();
        let in_target = in_target.remove(&key)?;
        let source = of_source.remove(&key)?.map_err(at_source);
        let mirror = of_mirrors.get(&key)?.clone();
        Some((key, mirror.and_then(|mirror| Ok(Sides { in_target, in_source, mirror, source: source? }))))
    };
    originals.iter().flat_map(Place::all_of).filter_map(join).collect()
}

/// Returns the metadata of the source's topic, with only the partitions that `mirror` lists.
fn original_part(source_topics: &SourceTopics, mirror: &Mirror) -> Option<MetadataResponseTopic> {
    let Original::Found(original) = source_topics.original_of(mirror) else { return None };
    let mut listed: Vec<i32> = mirror.topic.partitions.iter().map(|it| it.partition_index).collect();
    listed.sort_unstable();

    let mut part = original.clone();
    part.partitions.retain(|partition| listed.binary_search(&partition.partition_index).is_ok());
    Some(part)
}

fn of_recreated_topic(mirror: Extent) -> Inspection {
    let stop = Stop { cause: StopCause::Recreated, mirror_end: mirror.end, source_offset: 0 };
    Inspection { mirror, source: Extent::default(), verdict: Verdict::Stop(stop) }
}

/// Returns the offsets of each partition in the metadata of `topics`.
pub async fn extents(
    cluster: &mut Cluster,
    topics: &[MetadataResponseTopic],
) -> ByPartition<Outcome<Extent>> {
    // ORDER: the offsets only grow, so this order keeps start <= stable <= end.
    let mut starts = cluster.offsets_of(topics, START, Isolation::ReadUncommitted).await;
    let mut stable = cluster.offsets_of(topics, END, Isolation::ReadCommitted).await;
    let mut ends = cluster.offsets_of(topics, END, Isolation::ReadUncommitted).await;

    let extent = |place: Place| {
        let key = place.key();
        let take = |offsets: &mut ByPartition<Outcome<i64>>| {
            offsets.remove(&key).unwrap_or_else(|| Err(no_leader(&key.0, key.1)))
        };
        let extent = take(&mut starts)
            .and_then(|start| Ok(Extent { start, stable: take(&mut stable)?, end: take(&mut ends)? }));
        (key, extent)
    };
    topics.iter().flat_map(Place::all_of).map(extent).collect()
}
