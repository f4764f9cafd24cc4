//! Finds records for the web UI, within limits of time and memory. The browser continues where a response
//! ends.

use std::collections::BTreeMap;
use std::sync::Arc;

use ketcd_base::types::Millis;
use ketcd_operations::client::no_such_partition;
use ketcd_operations::client::start::{Position, Start};
use ketcd_operations::prelude::*;
use ketcd_records::search::filter::{Filter, Part};
use ketcd_records::search::page::{Direction, Page};
use ketcd_records::search::{BYTES_MAX, Finder, RECORDS_MAX};
use ketcd_schemas::Decoder;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::starts::Starts;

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
    /// The `seeking` of a response: the time in `from` is looked for from there on.
    seeking: Option<String>,
    limit: Option<usize>,
}

#[derive(Debug, Default, Serialize)]
pub struct Found {
    /// The records that were found, oldest first, in the format of `ketcd topic consume -o json`.
    records: Vec<Box<RawValue>>,
    /// The offsets that this response covers, and those that are left in its direction.
    searched: u64,
    left: u64,
    /// Where newer and where older records continue: `PARTITION:OFFSET,...`.
    next: String,
    previous: String,
    /// How far the first records of the time in `from` have been looked for, if they are not found yet. The
    /// response then has no records.
    seeking: Option<String>,
    /// The time that `from` stands for.
    from_ms: Option<Millis>,
    /// Why `from` may be a mistake.
    hint: Option<String>,
    /// The number of offsets after the `next` of the request that were deleted meanwhile.
    deleted: i64,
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
        let from = self.from.as_deref().filter(|from| *from != "newest").map(position).transpose()?;
        let filter = Filter::new(self.word.as_deref(), self.part, self.name.clone(), self.exact)?;
        let topic = self.partitions(cluster).await?;
        let mut starts = Starts::look_up(cluster, &topic, from.unwrap_or(Start::End)).await;
        let from_ms = from.and_then(Start::since);
        let topic_id = topic.topic_id.to_string();

        if let Some(since) = from_ms.filter(|_| self.next.is_none() && self.previous.is_none())
            && !starts.seek(cluster, &topic, since, &offsets(self.seeking.as_deref())?).await
        {
            let reached = starts.positions.iter().map(|(index, it)| (*index, it.offset)).collect();
            let left = starts.positions.values().map(|it| it.end.abs_diff(it.offset)).sum();
            return Ok(Found {
                seeking: Some(text_of(&reached)),
                left,
                from_ms,
                topic_id,
                ..Found::default()
            });
        }

        let hint = from.and_then(|from| starts.hint(from));
        let direction =
            if from.is_some() && self.previous.is_none() { Direction::Newer } else { Direction::Older };
        let read = self.read_page(cluster, &topic, direction, starts, (filter, decoder)).await?;
        Ok(Found { from_ms, hint, topic_id, ..read })
    }

    /// Reads one page in `direction`, from where the request continues, or else from `starts`.
    async fn read_page(
        &self,
        cluster: &mut Cluster,
        topic: &MetadataResponseTopic,
        direction: Direction,
        Starts { positions, failed }: Starts,
        (filter, decoder): (Option<Filter>, Option<Arc<Decoder>>),
    ) -> Outcome<Found> {
        let mut next = offsets(self.next.as_deref())?;
        let mut previous = offsets(self.previous.as_deref())?;
        let deleted = positions
            .iter()
            .filter_map(|(index, it)| Some(it.start.saturating_sub(*next.get(index)?).max(0)));
        let deleted = deleted.fold(0, i64::saturating_add);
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
        let finder = Finder::new(page, filter, decoder, failed);
        let Finder { page, failed, too_large, undecoded, .. } = finder.fill(cluster, topic).await?;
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
            deleted,
            ..Found::default()
        })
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

/// Reads a position as `ketcd topic consume --from` does.
pub fn position(text: &str) -> Outcome<Start> {
    text.parse().map(Start::fixed).map_err(|why| Error::invalid(format!("{text:?} is not a position: {why}")))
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
