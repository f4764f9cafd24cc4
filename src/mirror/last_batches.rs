//! Compares the last batch of mirrors with the batch that the source has at that offset.
//!
//! Compaction may have removed that batch from the source. The source could then have been truncated and
//! written again unnoticed, so the last batch that it still has before the mirror's end is compared instead.

use std::collections::BTreeMap;
use std::time::Duration;

use ketcd_operations::client::offsets::ByPartition;
use ketcd_operations::prelude::*;
use ketcd_protocol::records::batch::BatchHeader;

use crate::batches::{first_header, mirrored};
use crate::clusters::{Clusters, at_source};
use crate::fetch::{Place, Wanted, fetch};
use crate::verdict::{Extent, LastBatch};

/// The most bytes of a response.
const RESPONSE_BYTES_MAX: i32 = 4 << 20;
/// The size of a last batch that is expected. A larger batch only needs more requests.
const LAST_BATCH_BYTES: i32 = 1 << 20;
/// The size of a compacted batch that is expected. A response has this much although one batch is wanted.
const COMPACTED_BATCH_BYTES: i32 = 64 << 10;
/// How long a broker may wait for a batch that it has to read from a disk or a bucket.
const BATCH_WAIT: Duration = Duration::from_millis(500);
/// The number of responses in a row without any batch after which a broker is no longer asked.
const EMPTY_RESPONSES_MAX: usize = 6;

/// A partition in both clusters.
#[derive(Debug, Clone)]
pub struct Sides {
    pub in_target: Place,
    pub in_source: Place,
    pub mirror: Extent,
    pub source: Extent,
}

/// Compares the last batch of each partition. The result leaves out the mirrors without records.
pub async fn compare(clusters: &mut Clusters, partitions: &[&Sides]) -> ByPartition<Outcome<LastBatch>> {
    let with_records = partitions.iter().filter(|sides| sides.mirror.start < sides.mirror.end);
    let wanted = with_records.clone().map(|sides| Wanted {
        place: &sides.in_target,
        offset: sides.mirror.end - 1,
        bytes_max: LAST_BATCH_BYTES,
    });
    let mut copies = first_headers(&mut clusters.target, wanted).await;

    let wanted = with_records.clone().filter_map(|sides| {
        let offset = sides.mirror.end - 1;
        // The size of the copy limits the response, which would otherwise have the backlog of each partition.
        let size_bytes = copies.get(&sides.in_target.key())?.as_ref().ok()?.size_bytes();
        let wanted = Wanted { place: &sides.in_source, offset, bytes_max: i32::try_from(size_bytes).ok()? };
        (sides.source.start..sides.source.end).contains(&offset).then_some(wanted)
    });
    let mut originals = first_headers(&mut clusters.source, wanted).await;

    let mut compared = ByPartition::new();
    let mut compacted = Vec::new();
    for sides in with_records {
        let key = sides.in_target.key();
        let Some(copy) = copies.remove(&key) else { continue };
        let original = originals.remove(&key).transpose().map_err(at_source);
        if matches!(&original, Ok(Some(later)) if later.base_offset >= sides.mirror.end) {
            compacted.push(*sides);
        }

        let offset = sides.mirror.end - 1;
        let last =
            copy.and_then(|copy| Ok(LastBatch::compare(offset, &copy, original?.map(mirrored).as_ref())));
        compared.insert(key, last);
    }

    compared.extend(earlier_differences(clusters, &compacted).await);
    compared
}

/// Compares the last batch that the source still has before the end of each mirror. Returns only differences
/// and errors, because a batch that is the same says nothing about the offsets after it.
async fn earlier_differences(
    clusters: &mut Clusters,
    partitions: &[&Sides],
) -> ByPartition<Outcome<LastBatch>> {
    let mut originals = last_surviving(&mut clusters.source, partitions).await;
    let wanted = partitions.iter().filter_map(|sides| {
        let offset =
            originals.get(&sides.in_source.key())?.as_ref().ok()?.base_offset.max(sides.mirror.start);
        Some(Wanted { place: &sides.in_target, offset, bytes_max: COMPACTED_BATCH_BYTES })
    });
    let mut copies = first_headers(&mut clusters.target, wanted).await;

    let difference = |sides: &&Sides| {
        let key = sides.in_target.key();
        let compared = originals.remove(&key)?.map_err(at_source).and_then(|original| {
            let Some(copy) = copies.remove(&key).transpose()? else { return Ok(LastBatch::Unknown) };
            let offset = original.base_offset.max(sides.mirror.start);
            Ok(LastBatch::compare(offset, &copy, Some(&mirrored(original))))
        });
        let is_harmless = matches!(compared, Ok(LastBatch::Same | LastBatch::Unknown));
        (!is_harmless).then_some((key, compared))
    };
    partitions.iter().filter_map(difference).collect()
}

/// Returns the last batch of the source that begins before the end of each mirror, if there is one.
async fn last_surviving(source: &mut Cluster, partitions: &[&Sides]) -> ByPartition<Outcome<BatchHeader>> {
    let search = |sides: &Sides| Search::new(sides.mirror.start.max(sides.source.start), sides.mirror.end);
    let mut searches: Vec<_> = partitions.iter().map(|sides| (&sides.in_source, search(sides))).collect();
    let mut found = ByPartition::new();
    while !searches.is_empty() {
        let wanted = searches.iter().filter_map(|(place, search)| {
            Some(Wanted { place, offset: search.next_offset()?, bytes_max: COMPACTED_BATCH_BYTES })
        });
        let mut headers = first_headers(source, wanted).await;

        searches.retain_mut(|(place, search)| {
            let Some(header) = headers.remove(&place.key()) else { return false };
            let goes_on = header.is_ok();
            if header.as_ref().map_or(true, |header| search.narrow(header)) {
                found.insert(place.key(), header);
            }
            goes_on
        });
    }
    found
}

/// Searches for the last batch that begins before an offset, with fetches that only return later batches. It
/// steps back ever further, and then bisects.
#[derive(Debug)]
struct Search {
    /// The batches before this offset need no look.
    low: i64,
    /// A fetch at this offset or a later one returns no wanted batch.
    high: i64,
    /// The wanted batches begin before this offset.
    end: i64,
    step: i64,
}

impl Search {
    /// The caller knows that no batch has the offset `end - 1`.
    const fn new(start: i64, end: i64) -> Self {
        Self { low: start, high: end - 1, end, step: 1 }
    }

    fn next_offset(&self) -> Option<i64> {
        let middle = self.low + (self.high - self.low) / 2;
        (self.low < self.high).then(|| middle.max(self.high.saturating_sub(self.step)))
    }

    /// Takes the first batch of a fetch at [`Search::next_offset`]. Returns whether it is the best one so
    /// far.
    fn narrow(&mut self, first: &BatchHeader) -> bool {
        if first.base_offset < self.end {
            self.low = first.next_offset();
            return true;
        }

        self.high = self.next_offset().unwrap_or(self.low);
        self.step = self.step.saturating_mul(4);
        false
    }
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

        empty_responses = if missing.len() == asked { empty_responses + 1 } else { 0 };
        if empty_responses == EMPTY_RESPONSES_MAX {
            let why = if fetched.throttle.is_zero() { "" } else { ", because its quota is too low" };
            return Err(Error::new(ErrorKind::Temporary, format!("the broker does not return a batch{why}")));
        }
        tokio::time::sleep(fetched.throttle).await;
    }
    Ok(())
}

fn header_in(data: fetch_response::PartitionData, offset: i64) -> Outcome<Option<BatchHeader>> {
    first_header(&data.records.unwrap_or_default())
        .map_err(|_| Error::failure(format!("the batch at offset {offset} has a wrong checksum")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batches::tests::header;

    /// Searches a log with batches of one record at these `offsets`. Returns the result and the number of
    /// fetches.
    fn search(offsets: &[i64], end: i64) -> (Option<i64>, usize) {
        let mut search = Search::new(0, end);
        let mut best = None;
        let mut fetches = 0;
        while let Some(offset) = search.next_offset() {
            let first = *offsets.iter().find(|first| **first >= offset).unwrap();
            if search.narrow(&header(first..first + 1, -1)) {
                best = Some(first);
            }
            fetches += 1;
        }
        (best, fetches)
    }

    #[test]
    fn search_finds_the_last_batch_before_the_end_among_any_batches() {
        for kept in 0..1_u32 << 9 {
            let mut offsets: Vec<i64> = (0..9).filter(|offset| kept >> offset & 1 == 1).collect();
            let last = offsets.last().copied();
            offsets.push(10);
            assert_eq!(search(&offsets, 10).0, last, "{offsets:?}");
        }
    }

    #[test]
    fn search_needs_few_fetches_for_a_wide_gap() {
        let end = 1_000_000_000;
        let (found, fetches) = search(&[3, 70, 71, end], end);
        assert!(found == Some(71) && fetches < 50, "{found:?} after {fetches}");
    }
}
