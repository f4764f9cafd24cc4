//! Finds records for the web UI, within limits of time and memory. The browser continues where a response ends.

use std::collections::BTreeMap;
use std::time::Duration;

use regex::bytes::{Regex, RegexBuilder};
use serde::Deserialize;
use serde_json::value::{RawValue, to_raw_value};

use crate::cli::client::start::Start;
use crate::cli::prelude::*;
use crate::cli::topic::consume::format::RecordView;
use crate::cli::topic::consume::reading::{Sink, TopicReader};
use crate::types::{Clock, Millis};

/// The most records of a response, and their size as JSON. A single record may have this size before it becomes JSON.
const RECORDS_MAX: usize = 100;
const BYTES_MAX: usize = 2 << 20;
/// No more fetches are sent after this time.
const TIME_MAX: Duration = Duration::from_secs(1);
/// How many of the last records of all partitions together are read to find the newest, without and with a word.
const LAST: i64 = 10_000;
const LAST_SEARCHED: i64 = 100_000;

/// The query of `/api/records`.
#[derive(Debug, Deserialize)]
pub struct Search {
    pub topic: String,
    partition: Option<i32>,
    /// As `--from`. Without it: the newest records.
    from: Option<String>,
    /// Part of a key, a header or a value, in upper or lower case.
    word: Option<String>,
    /// The `next` of the previous response.
    next: Option<String>,
}

#[derive(Debug, Serialize)]
pub struct Found {
    /// As `ketcd topic consume -o json` prints them.
    records: Vec<Box<RawValue>>,
    /// Including those without the word.
    searched: u64,
    /// Where to continue: `PARTITION:OFFSET,...`.
    next: String,
    at_end: bool,
    /// Partitions that cannot be read now.
    leaderless: Vec<i32>,
    /// Partition and offset of some records that were left out.
    too_large: Vec<(i32, i64)>,
}

impl Search {
    pub async fn run(self, cluster: &mut Cluster) -> Outcome<Found> {
        let (clock, mut next) = (Clock::system(), offsets(self.next.as_deref().unwrap_or_default())?);
        let deadline = clock.elapsed() + TIME_MAX;
        let topic = cluster.topic(&self.topic).await?;
        let is_wanted = |index: &i32| self.partition.is_none_or(|wanted| wanted == *index);
        let all = topic.partitions.iter().map(|partition| partition.partition_index).filter(is_wanted);
        let places = self
            .start(all.clone().count())?
            .resolve_available(cluster, &topic, self.partition.as_slice())
            .await?;
        let leaderless = all.filter(|index| !places.contains_key(index)).collect();
        let firsts = places.iter().map(|(index, place)| {
            let first = match next.get(index) {
                // The newest records may come faster than they are shown.
                Some(next) if self.from.is_none() => place.offset.max(*next),
                Some(next) => *next,
                None => place.offset,
            };
            (*index, first.clamp(place.start, place.end))
        });
        let ends = places.iter().map(|(index, place)| (*index, place.end)).collect();
        let mut reading = TopicReader::new(topic, firsts.collect(), Some(ends), self.finder()?);
        while !reading.is_done() {
            reading.round(cluster).await?;
            if clock.elapsed() > deadline {
                break;
            }
        }
        next.extend(&reading.next);
        Ok(Found {
            next: output::list(next.iter().map(|(index, offset)| format!("{index}:{offset}"))),
            at_end: reading.is_at_end(),
            leaderless,
            too_large: reading.sink.too_large,
            searched: reading.sink.searched,
            records: reading.sink.kept.into_values().collect(),
        })
    }

    fn start(&self, partitions: usize) -> Outcome<Start> {
        if let Some(from) = &self.from {
            return from.parse().map_err(|why| CliError::usage(format!("{from:?} is not a position: {why}")));
        }
        let partitions = i64::try_from(partitions).unwrap_or(i64::MAX).max(1);
        let each = match self.word {
            Some(_) => LAST_SEARCHED / partitions,
            None => (LAST / partitions).min(RECORDS_MAX as i64),
        };
        Ok(Start::Last(each.max(1)))
    }

    fn finder(&self) -> Outcome<Finder> {
        let pattern =
            |word| RegexBuilder::new(&regex::escape(word)).case_insensitive(true).size_limit(1 << 20).build();
        let word = self.word.as_deref().map(pattern).transpose();
        let word = word.map_err(|_| CliError::usage("the search text is too long"))?;
        Ok(Finder { word, keeps_newest: self.from.is_none(), ..Finder::default() })
    }
}

fn offsets(next: &str) -> Outcome<BTreeMap<i32, i64>> {
    let parse = |part: &str| {
        let (partition, offset) = part.split_once(':')?;
        Some((partition.parse().ok()?, offset.parse().ok()?))
    };
    let all: Option<_> = next.split_terminator(',').map(parse).collect();
    all.ok_or_else(|| CliError::usage("next is not a list of PARTITION:OFFSET"))
}

/// Keeps the first records that have the word, or the newest.
#[derive(Debug, Default)]
struct Finder {
    word: Option<Regex>,
    keeps_newest: bool,
    /// By timestamp, partition and offset. Without `keeps_newest`, the order of a partition counts and not its timestamps.
    kept: BTreeMap<(Option<Millis>, i32, i64), Box<RawValue>>,
    bytes: usize,
    searched: u64,
    too_large: Vec<(i32, i64)>,
}

impl Sink for Finder {
    const RESPONSE_BYTES: i32 = 4 << 20;

    fn is_full(&self) -> bool {
        !self.keeps_newest && (self.kept.len() >= RECORDS_MAX || self.bytes >= BYTES_MAX)
    }

    /// A small compressed batch can hold a record whose JSON needs more memory than the broker has.
    fn skips(&mut self, partition: i32, offset: i64, bytes: usize) -> bool {
        if bytes > BYTES_MAX && self.too_large.len() < RECORDS_MAX {
            self.too_large.push((partition, offset));
        }
        bytes > BYTES_MAX
    }

    fn take(&mut self, record: &RecordView<'_>) -> Outcome {
        self.searched += 1;
        let headers = record.headers.iter().flat_map(|header| [Some(header.key), header.value]);
        let mut texts = [record.key, record.value].into_iter().chain(headers).flatten();
        if self.word.as_ref().is_some_and(|word| !texts.any(|text| word.is_match(text.0))) {
            return Ok(());
        }
        let json = to_raw_value(record)?;
        self.bytes += json.get().len();
        self.kept
            .insert((record.timestamp.filter(|_| self.keeps_newest), record.partition, record.offset), json);
        while self.keeps_newest
            && (self.kept.len() > RECORDS_MAX || self.bytes > BYTES_MAX && self.kept.len() > 1)
        {
            self.bytes -= self.kept.pop_first().map_or(0, |(_, oldest)| oldest.get().len());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::topic::consume::format::{Header, Text};

    fn finder(from: Option<&str>, word: Option<&str>) -> Finder {
        let (from, word) = (from.map(str::to_owned), word.map(str::to_owned));
        Search { topic: "t".to_owned(), partition: None, from, word, next: None }.finder().unwrap()
    }

    fn record(offset: i64, value: &[u8]) -> RecordView<'_> {
        RecordView {
            topic: "t",
            partition: 0,
            offset,
            timestamp: Some(offset),
            timestamp_type: "CreateTime",
            key: None,
            value: Some(Text(value)),
            headers: Vec::new(),
        }
    }

    fn kept(finder: &Finder) -> Vec<i64> {
        finder.kept.keys().map(|(_, _, offset)| *offset).collect()
    }

    #[test]
    fn word_is_plain_text_in_any_case_and_in_any_part() {
        let mut finder = finder(Some("start"), Some("ä.c"));
        let in_header = RecordView {
            headers: vec![Header { key: Text(b"k"), value: Some(Text("Ä.C".as_bytes())) }],
            ..record(2, b"")
        };
        for record in [record(0, b"\xff\xc3\xa4.c"), record(1, "äbc".as_bytes()), in_header] {
            finder.take(&record).unwrap();
        }
        assert_eq!((kept(&finder), finder.searched), (vec![0, 2], 3));
    }

    #[test]
    fn newest_records_displace_older_ones_by_count_and_by_size() {
        let mut finder = finder(None, None);
        (0..150).for_each(|offset| finder.take(&record(offset, b"v")).unwrap());
        assert_eq!(kept(&finder), (50..150).collect::<Vec<_>>());
        finder.take(&record(150, &vec![b'v'; BYTES_MAX])).unwrap();
        assert_eq!((kept(&finder), finder.is_full()), (vec![150], false));
    }

    #[test]
    fn malformed_position_to_continue_at_is_refused() {
        assert_eq!(offsets("0:5,2:7"), Ok(BTreeMap::from([(0, 5), (2, 7)])));
        assert!(["0", "0:x", ",", "0:1:2"].iter().all(|next| offsets(next).is_err()));
    }
}
