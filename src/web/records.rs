//! Finds records for the web UI, within limits of time and memory. The browser continues where a response
//! ends.

use std::collections::BTreeMap;
use std::sync::Arc;

use ketcd_operations::client::no_such_partition;
use ketcd_operations::client::offsets::{END, START};
use ketcd_operations::client::start::{Position, Start};
use ketcd_operations::prelude::*;
use ketcd_records::search::filter::{Filter, Part};
use ketcd_records::search::page::{Direction, Page};
use ketcd_records::search::{BYTES_MAX, Finder, RECORDS_MAX};
use ketcd_schemas::Decoder;
use serde::Deserialize;
use serde_json::value::RawValue;

/// The query of `/api/records`.
#[derive(Debug, Deserialize)]
pub struct Search {
    pub topic: String,
    partition: Option<i32>,
    /// The position at which the search starts, in the syntax of `ketcd topic consume --from`. If it is
    /// absent or `newest`, the search returns the newest records.
    from: Option<String>,
    /// Part of a key, a header or a value, in upper or lower case.
    word: Option<String>,
    /// The word is all of a key, a header, a value or a field, and its case counts.
    #[serde(default)]
    exact: bool,
    #[serde(default, rename = "in")]
    part: Part,
    /// The header, or the field of JSON, that must have the word.
    name: Option<String>,
    /// The `next` of a response: only records after it.
    next: Option<String>,
    /// The `previous` of a response: the records before it.
    previous: Option<String>,
    limit: Option<usize>,
}

#[derive(Debug, Serialize)]
pub struct Found {
    /// The records that were found, oldest first, in the format of `ketcd topic consume -o json`.
    records: Vec<Box<RawValue>>,
    /// The offsets that this response covers, and those that are left in its direction.
    searched: u64,
    left: u64,
    /// Where newer and where older records continue: `PARTITION:OFFSET,...`.
    next: String,
    previous: String,
    at_end: bool,
    at_start: bool,
    /// Partitions without a leader.
    leaderless: Vec<i32>,
    /// Other partitions that cannot be read now, with the cause.
    failed: Vec<(i32, String)>,
    /// Partition and offset of some records that were left out.
    too_large: Vec<(i32, i64)>,
    /// Why the word may be in records that were not found: they could not be decoded.
    undecoded: Option<String>,
    /// Offsets mean nothing in another topic of the same name.
    topic_id: String,
}

type Offsets = BTreeMap<i32, i64>;

impl Search {
    pub async fn run(self, cluster: &mut Cluster, decoder: Option<Arc<Decoder>>) -> Outcome<Found> {
        let from = self.start()?;
        let mut next = offsets(self.next.as_deref())?;
        let mut previous = offsets(self.previous.as_deref())?;
        let filter = Filter::new(self.word.as_deref(), self.part, self.name.clone(), self.exact)?;
        let topic = self.partitions(cluster).await?;
        let (positions, failed) = positions(cluster, &topic, from.unwrap_or(Start::End)).await;
        let direction =
            if from.is_some() && self.previous.is_none() { Direction::Newer } else { Direction::Older };
        let ways = positions.iter().map(|(index, &Position { start, offset, end })| {
            let within = |given: &Offsets, otherwise: i64| {
                given.get(index).unwrap_or(&otherwise).to_owned().clamp(start, end)
            };
            let way = match direction {
                Direction::Newer => (within(&next, offset), end),
                Direction::Older => {
                    (within(&previous, end), within(&next, start).min(within(&previous, end)))
                }
            };
            (*index, way)
        });
        let ways: BTreeMap<_, _> = ways.collect();
        let room = (self.limit.map_or(RECORDS_MAX, |limit| limit.min(RECORDS_MAX)), BYTES_MAX);
        let page = Page::new(direction, ways.clone(), room);
        let finder = Finder { page, filter, decoder, failed, too_large: Vec::new(), undecoded: None };
        let Finder { page, failed, too_large, undecoded, .. } = finder.fill(cluster, &topic).await?;
        let finished = page.finish();
        let (ahead, behind) = if direction == Direction::Newer {
            (&mut next, &mut previous)
        } else {
            (&mut previous, &mut next)
        };
        ahead.extend(finished.next);
        behind.extend(ways.iter().map(|(index, (first, _))| (*index, *first)));
        let readable = || positions.iter().filter(|(index, _)| !failed.contains_key(index));
        Ok(Found {
            records: finished.records,
            searched: finished.searched,
            left: finished.left,
            at_end: readable().all(|(index, position)| next.get(index) == Some(&position.end)),
            at_start: readable().all(|(index, position)| previous.get(index) == Some(&position.start)),
            next: text_of(&next),
            previous: text_of(&previous),
            leaderless: topic
                .partitions
                .iter()
                .filter(|it| it.leader_id.0 < 0)
                .map(|it| it.partition_index)
                .collect(),
            failed: failed.into_iter().collect(),
            too_large,
            undecoded,
            topic_id: topic.topic_id.to_string(),
        })
    }

    /// `None`: the newest records.
    fn start(&self) -> Outcome<Option<Start>> {
        let Some(from) = self.from.as_deref().filter(|from| *from != "newest") else { return Ok(None) };
        from.parse().map(Some).map_err(|why| Error::invalid(format!("{from:?} is not a position: {why}")))
    }

    /// The topic with only the partitions to read.
    async fn partitions(&self, cluster: &mut Cluster) -> Outcome<MetadataResponseTopic> {
        let mut topic = cluster.topic(&self.topic).await?;
        if let Some(wanted) = self.partition {
            let missing = no_such_partition(&topic, wanted);
            topic.partitions.retain(|one| one.partition_index == wanted);
            topic.partitions.first().ok_or(missing)?;
        }
        Ok(topic)
    }
}

/// The position in each partition with a leader, or why it is unknown.
async fn positions(
    cluster: &mut Cluster,
    topic: &MetadataResponseTopic,
    from: Start,
) -> (BTreeMap<i32, Position>, BTreeMap<i32, String>) {
    let topics = std::slice::from_ref(topic);
    let isolation = cluster.isolation;
    let ends = cluster.offsets_of(topics, END, isolation).await;
    let mut newer = BTreeMap::new();
    if let Some(since) = from.since() {
        newer = cluster.offsets_of(topics, since, isolation).await;
    }
    let mut starts = cluster.offsets_of(topics, START, isolation).await;
    let mut positions = BTreeMap::new();
    let mut failed = BTreeMap::new();
    for (key, end) in ends {
        let position = async {
            let start = from.log_start(starts.remove(&key))?;
            let end = match end {
                Ok(end) => end,
                Err(error) => cluster.high_watermark(topic, key.1, start).await.ok_or(error)?,
            };
            let newer = newer.remove(&key).transpose()?;
            let end = end.max(start);
            Outcome::Ok(Position { start, offset: from.offset(start, newer, end), end })
        };
        match position.await {
            Ok(position) => positions.extend([(key.1, position)]),
            Err(error) => failed.extend([(key.1, error.cause)]),
        }
    }
    (positions, failed)
}

fn offsets(text: Option<&str>) -> Outcome<Offsets> {
    let parse = |part: &str| {
        let (partition, offset) = part.split_once(':')?;
        Some((partition.parse().ok()?, offset.parse().ok()?))
    };
    let all: Option<_> = text.unwrap_or_default().split_terminator(',').map(parse).collect();
    all.ok_or_else(|| Error::invalid("next and previous are lists of PARTITION:OFFSET"))
}

fn text_of(offsets: &Offsets) -> String {
    words::list(offsets.iter().map(|(index, offset)| format!("{index}:{offset}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn malformed_position_to_continue_at_is_refused() {
        assert_eq!(offsets(Some("0:5,2:7")), Ok(BTreeMap::from([(0, 5), (2, 7)])));
        assert!(["0", "0:x", ",", "0:1:2"].iter().all(|next| offsets(Some(next)).is_err()));
    }
}
