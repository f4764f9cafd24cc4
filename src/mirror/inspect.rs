//! Asks both clusters for what [`crate::verdict`] needs to know about partitions of mirrors.

use std::collections::BTreeMap;
use std::time::Duration;

use ketcd_admin::client::offsets::{ByPartition, END, Isolation, START};
use ketcd_admin::prelude::*;
use ketcd_base::types::mirror::{Stop, StopCause};
use ketcd_protocol::records::batch::BatchHeader;

use crate::batches::{first_header, mirrored};
use crate::clusters::{Clusters, Mirror, Original, SourceTopics, at_source};
use crate::fetch::{Place, Wanted, fetch};
use crate::verdict::{Extent, LastBatch, Verdict, judge};

/// The most bytes of a response with last batches.
const RESPONSE_BYTES_MAX: i32 = 4 << 20;
/// The size of a last batch that is expected. A larger batch only needs more requests.
const BATCH_BYTES_MAX: i32 = 1 << 20;
/// How long a broker may wait for a batch that it has to read from a disk or a bucket.
const BATCH_WAIT: Duration = Duration::from_millis(500);
/// The number of responses without any batch after which a broker is no longer asked.
const EMPTY_RESPONSES_MAX: usize = 4;

/// A partition in both clusters.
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
    let mut both = ByPartition::new();
    for (key, source) in of_source {
        let Some(mirror) = of_mirrors.get(&key).cloned() else { continue };
        both.insert(key, mirror.and_then(|mirror| Ok((mirror, source.map_err(at_source)?))));
    }
    let mut last_batches = compare_last_batches(clusters, &copies, &originals, &both).await;

    let mut inspections = ByPartition::new();
    for mirror in mirrors {
        let is_recreated = matches!(source_topics.original_of(mirror), Original::Recreated);
        for key in Place::all_of(&mirror.topic).map(|place| place.key()) {
            let inspection = if is_recreated {
                of_mirrors.get(&key).cloned().map(|extent| extent.map(of_recreated_topic))
            } else {
                both.remove(&key).map(|extents| {
                    let (copied, source) = extents?;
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
            offsets.remove(&key).unwrap_or_else(|| Err(ketcd_admin::client::no_leader(&key.0, key.1)))
        };
        let extent = take(&mut starts)
            .and_then(|start| Ok(Extent { start, stable: take(&mut stable)?, end: take(&mut ends)? }));
        (key, extent)
    };
    topics.iter().flat_map(Place::all_of).map(extent).collect()
}

/// Compares the last batch of each partition of the mirrors with the source. The result leaves out the
/// mirrors without records.
async fn compare_last_batches(
    clusters: &mut Clusters,
    copies: &[MetadataResponseTopic],
    originals: &[MetadataResponseTopic],
    extents: &ByPartition<Outcome<(Extent, Extent)>>,
) -> ByPartition<Outcome<LastBatch>> {
    let extents_of = |place: &Place| extents.get(&place.key())?.as_ref().ok().copied();

    let places: Vec<Place> = copies.iter().flat_map(Place::all_of).collect();
    let of_mirror = |place| {
        let (mirror, _) = extents_of(place)?;
        (mirror.start < mirror.end).then_some(Wanted {
            place,
            offset: mirror.end - 1,
            bytes_max: BATCH_BYTES_MAX,
        })
    };
    let mut copied = first_headers(&mut clusters.target, places.iter().filter_map(of_mirror)).await;

    // The size of the copy limits the response, which would otherwise have the backlog of each partition too.
    let places: Vec<Place> = originals.iter().flat_map(Place::all_of).collect();
    let of_source = |place| {
        let (mirror, source) = extents_of(place)?;
        let offset = mirror.end - 1;
        let bytes_max =
            i32::try_from(copied.get(&place.key())?.as_ref().ok()?.size_bytes()).unwrap_or(i32::MAX);
        (source.start..source.end).contains(&offset).then_some(Wanted { place, offset, bytes_max })
    };
    let mut original = first_headers(&mut clusters.source, places.iter().filter_map(of_source)).await;

    let compare = |place: &Place| {
        let key = place.key();
        let (mirror, _) = extents_of(place)?;
        let compared = copied.remove(&key)?.and_then(|copy| {
            let original = original.remove(&key).transpose().map_err(at_source)?;
            Ok(LastBatch::compare(mirror.end - 1, &copy, original.map(mirrored).as_ref()))
        });
        Some((key, compared))
    };
    places.iter().filter_map(compare).collect()
}

/// Returns the header of the first batch that each fetch returns.
async fn first_headers(
    cluster: &mut Cluster,
    wanted: impl Iterator<Item = Wanted<'_>>,
) -> ByPartition<Outcome<BatchHeader>> {
    let mut by_leader: BTreeMap<i32, Vec<Wanted<'_>>> = BTreeMap::new();
    for one in wanted {
        by_leader.entry(one.place.leader).or_default().push(one);
    }

    let mut headers = ByPartition::new();
    for (leader, mut missing) in by_leader {
        if let Err(error) = fetch_headers(cluster, leader, &mut missing, &mut headers).await {
            cluster.disconnect(leader);
            headers.extend(missing.iter().map(|one| (one.place.key(), Err(error.clone()))));
        }
    }
    headers
}

/// Moves partitions from `missing` to `headers`. A response has room for only some batches, so this asks
/// until it has all of them.
async fn fetch_headers(
    cluster: &mut Cluster,
    leader: i32,
    missing: &mut Vec<Wanted<'_>>,
    headers: &mut ByPartition<Outcome<BatchHeader>>,
) -> Outcome {
    let peer = cluster.broker(leader).await?;
    let mut empty_responses = 0;
    while !missing.is_empty() {
        let fetched = fetch(peer, missing, RESPONSE_BYTES_MAX, BATCH_WAIT).await?;
        let asked = missing.len();
        for (wanted, data) in std::mem::take(missing).into_iter().zip(fetched.partitions) {
            match data.and_then(|data| header_in(data, wanted.offset)).transpose() {
                Some(header) => drop(headers.insert(wanted.place.key(), header)),
                None => missing.push(wanted),
            }
        }

        if missing.len() == asked && fetched.throttle.is_zero() {
            empty_responses += 1;
        }
        if empty_responses == EMPTY_RESPONSES_MAX {
            return Err(Error::new(ErrorKind::Temporary, "the broker does not return the last copied batch"));
        }
        tokio::time::sleep(fetched.throttle).await;
    }
    Ok(())
}

fn header_in(data: fetch_response::PartitionData, offset: i64) -> Outcome<Option<BatchHeader>> {
    first_header(&data.records.unwrap_or_default())
        .map_err(|_| Error::failure(format!("the batch at offset {offset} has a wrong checksum")))
}
