//! A position in a topic: start, end, an offset, a timestamp, the last N records.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::time::Duration;

use jiff::SpanRelativeTo;
use jiff::fmt::temporal::{Pieces, SpanParser};
use jiff::tz::Offset;
use ketcd_base::types::{Clock, Millis};

use super::first_records::FirstRecords;
use super::no_such_partition;
use super::offsets::{END, START};
use crate::prelude::*;

/// A position in every partition of a topic, as `--from` and `--before` accept it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Start {
    /// `start`: the log start offset.
    Start,
    /// `end`: the log end offset.
    #[default]
    End,
    Offset(i64),
    /// A negative number: that many records before the end of each partition.
    Last(i64),
    /// `@MILLIS`, or a date and time in ISO 8601: the first record with this timestamp or a later one.
    Time(Millis),
    /// A duration such as `10m`: the first record that is not older.
    Ago(Duration),
}

/// The offset of a position in one partition, and the partition's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position {
    /// The log start offset.
    pub start: i64,
    /// The position. An offset that the user named may be outside of the log.
    pub offset: i64,
    /// The log end offset before the position was looked up: records that were written meanwhile are after
    /// it.
    pub end: i64,
}

impl FromStr for Start {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "start" | "beginning" | "earliest" => return Ok(Self::Start),
            "end" | "latest" => return Ok(Self::End),
            _ => {}
        }
        if let Some(ms) = text.strip_prefix('@') {
            return ms.parse().map(Self::Time).map_err(|_| format!("{ms:?} is not a number of milliseconds"));
        }
        if let Ok(number) = text.parse::<i64>() {
            return Ok(if number < 0 { Self::Last(number.saturating_neg()) } else { Self::Offset(number) });
        }
        timestamp(text).map(Self::Time).or_else(|| duration(text).map(Self::Ago)).ok_or_else(|| {
            "give start, end, OFFSET, -N (the last N), @MILLIS, a time like 2026-01-31T12:00:00Z, or an age \
             like 10m"
                .to_owned()
        })
    }
}

/// A date and time in ISO 8601 or RFC 3339; without an offset it is in UTC, without a time it is midnight.
fn timestamp(text: &str) -> Option<Millis> {
    // The offset of a named zone, as in `[Europe/Berlin]`, is not known here.
    let pieces = Pieces::parse(text).ok().filter(|pieces| pieces.time_zone_annotation().is_none())?;
    let offset = pieces.to_numeric_offset().unwrap_or(Offset::UTC);
    let time = pieces.date().to_datetime(pieces.time().unwrap_or_default());
    Some(offset.to_timestamp(time).ok()?.as_millisecond())
}

/// A duration as people write it (`90m`), or in ISO 8601 (`PT1H30M`) without months and years, whose length
/// differs.
pub fn duration(text: &str) -> Option<Duration> {
    let iso =
        || SpanParser::new().parse_span(text).ok()?.to_duration(SpanRelativeTo::days_are_24_hours()).ok();
    humantime::parse_duration(text).ok().or_else(|| iso()?.try_into().ok())
}

impl Start {
    /// The position in each of `partitions` (all, if empty). Fails if one of them has no leader.
    pub async fn resolve(
        self,
        cluster: &mut Cluster,
        topic: &MetadataResponseTopic,
        partitions: &[i32],
    ) -> Outcome<BTreeMap<i32, Position>> {
        self.resolve_available(cluster, topic, &all_if_empty(topic, partitions)).await
    }

    /// Returns the position in each of `partitions` (all, if empty), for the deletion of the records before
    /// it.
    ///
    /// A new leader does not tell its end until its followers have caught up (KIP-207), which they never do
    /// on full disks. Its high watermark then counts as the end. That may be too low, so fewer records are
    /// deleted than the user has asked for, and never more.
    pub async fn resolve_for_deletion(
        self,
        cluster: &mut Cluster,
        topic: &MetadataResponseTopic,
        partitions: &[i32],
    ) -> Outcome<BTreeMap<i32, Position>> {
        match self.resolve(cluster, topic, partitions).await {
            Err(error) if is_not_available(&error) => {}
            resolved => return resolved,
        }

        let mut topic = topic.clone();
        topic.partitions.retain(|one| partitions.is_empty() || partitions.contains(&one.partition_index));
        let mut positions = BTreeMap::new();
        for (partition, start) in cluster.offsets(&topic, START).await? {
            let untold = || {
                let cause = format!("the leader of {}-{partition} does not tell its end", name_of(&topic));
                Error::new(ErrorKind::Temporary, cause).help("find out why: ketcd cluster health")
            };
            let end = cluster.high_watermark(&topic, partition, start).await.ok_or_else(untold)?;
            positions.insert(partition, Position { start, offset: self.offset(start, None, end), end });
        }

        let Some(since) = self.since() else { return Ok(positions) };
        for ((_, partition), newer) in cluster.each_offset(&topic, since).await {
            match (newer, positions.get_mut(&partition)) {
                (Ok(newer), Some(position)) => position.offset = newer.max(position.start),
                // With this error, the leader says that all committed records are older.
                (Err(error), _) if !is_not_available(&error) => return Err(error),
                _ => {}
            }
        }
        Ok(positions)
    }

    /// Returns the position in each of `partitions`, and fails if a named partition has no leader. If
    /// `partitions` is empty, it returns the position in every partition that has a leader.
    pub async fn resolve_available(
        self,
        cluster: &mut Cluster,
        topic: &MetadataResponseTopic,
        partitions: &[i32],
    ) -> Outcome<BTreeMap<i32, Position>> {
        let fixed = self.fixed();
        let mut positions = fixed.look_up(cluster, topic, partitions).await?;
        if let Some(since) = fixed.since() {
            pass_older_records(cluster, topic, since, &mut positions).await?;
        }
        Ok(positions)
    }

    /// Works like [`Start::resolve_available`], but reads no records. So the position of a time may be too
    /// early: see [`FirstRecords`].
    pub(super) async fn look_up(
        self,
        cluster: &mut Cluster,
        topic: &MetadataResponseTopic,
        partitions: &[i32],
    ) -> Outcome<BTreeMap<i32, Position>> {
        let name = name_of(topic);
        for wanted in partitions {
            match topic.partitions.iter().find(|partition| partition.partition_index == *wanted) {
                Some(partition) if partition.leader_id.0 >= 0 => {}
                Some(_) => return Err(Error::failure(format!("{name}-{wanted} has no leader now"))),
                None => return Err(no_such_partition(topic, *wanted)),
            }
        }
        let mut topic = topic.clone();
        topic.partitions.retain(|one| partitions.is_empty() || partitions.contains(&one.partition_index));
        // The end comes first. If no record is as new as `since`, the position is the end, and a record that
        // is written between the requests must not be before it.
        let ends = cluster.offsets(&topic, END).await?;
        let newer = match self.since() {
            Some(ms) => cluster.offsets(&topic, ms).await?,
            None => BTreeMap::new(),
        };
        let mut starts = cluster.each_offset(&topic, START).await;
        let places = ends.into_iter().map(|(partition, end)| {
            let start = self.log_start(starts.remove(&(name.clone(), partition)))?;
            let end = end.max(start);
            let offset = self.offset(start, newer.get(&partition).copied(), end);
            Outcome::Ok((partition, Position { start, offset, end }))
        });
        places.collect()
    }

    /// The log start offset in a response. A tiered partition does not know it without its manifest. It then
    /// counts as 0 if the position does not depend on it: the local start would make a group skip records.
    pub fn log_start(self, listed: Option<Outcome<i64>>) -> Outcome<i64> {
        let codes = [ErrorCode::KafkaStorageError, ErrorCode::LeaderNotAvailable];
        match listed {
            Some(Err(error)) if self != Self::Start && codes.iter().any(|code| error.is(*code)) => Ok(0),
            listed => listed.unwrap_or(Ok(0)),
        }
    }

    /// Turns an age into a time, so that the position does not move later.
    pub fn fixed(self) -> Self {
        self.since().map_or(self, Self::Time)
    }

    /// The timestamp to look up, if the position is a time.
    pub fn since(self) -> Option<Millis> {
        match self {
            Self::Time(ms) => Some(ms.max(0)),
            Self::Ago(age) => {
                let age_ms = i64::try_from(age.as_millis()).unwrap_or(i64::MAX);
                Some(Clock::system().now_ms().saturating_sub(age_ms).max(0))
            }
            _ => None,
        }
    }

    /// The offset in a log from `start` to `end`; `newer` is the offset of the first record that is new
    /// enough.
    pub fn offset(self, start: i64, newer: Option<i64>, end: i64) -> i64 {
        match self {
            Self::Start => start,
            Self::End => end,
            Self::Offset(offset) => offset,
            Self::Last(count) => end.saturating_sub(count).max(start),
            Self::Time(_) | Self::Ago(_) => newer.unwrap_or(end).max(start),
        }
    }
}

/// Returns the `named` partitions, or all partitions of `topic` if none is named.
pub(super) fn all_if_empty(topic: &MetadataResponseTopic, named: &[i32]) -> Vec<i32> {
    if named.is_empty() {
        topic.partitions.iter().map(|it| it.partition_index).collect()
    } else {
        named.to_vec()
    }
}

/// Moves each position on to the first record that is not older than `since`. For a user who may not read the
/// topic, the positions stay, so they skip no record.
async fn pass_older_records(
    cluster: &mut Cluster,
    topic: &MetadataResponseTopic,
    since: Millis,
    positions: &mut BTreeMap<i32, Position>,
) -> Outcome {
    let mut search =
        FirstRecords::new(topic, since, positions.iter().map(|(index, it)| (*index, it.offset..it.end)));
    let clock = Clock::system();
    let mut advanced_at = clock.moment();
    while !search.is_done() {
        if search.step(cluster).await {
            advanced_at = clock.moment();
        } else if clock.moment() - advanced_at > cluster.timeout {
            let cause = format!("the brokers return no records of {} from that time on", name_of(topic));
            return Err(Error::new(ErrorKind::Temporary, cause).help("find out why: ketcd cluster health"));
        }
    }

    for (position, finding) in positions.values_mut().zip(search.findings.into_values()) {
        finding.error.filter(|error| !error.is(ErrorCode::TopicAuthorizationFailed)).map_or(Ok(()), Err)?;
        position.offset = finding.offsets.start;
    }
    Ok(())
}

fn is_not_available(error: &Error) -> bool {
    error.is(ErrorCode::OffsetNotAvailable)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_forms_of_a_position_parse() {
        for (text, meaning) in [
            ("start", Start::Start),
            ("end", Start::End),
            ("12", Start::Offset(12)),
            ("-5", Start::Last(5)),
            ("@1700000000000", Start::Time(1_700_000_000_000)),
            ("2023-11-14T22:13:20Z", Start::Time(1_700_000_000_000)),
            ("10m", Start::Ago(Duration::from_secs(600))),
            ("PT10M", Start::Ago(Duration::from_secs(600))),
        ] {
            assert_eq!(text.parse::<Start>(), Ok(meaning), "{text}");
        }
        assert!("soon".parse::<Start>().unwrap_err().contains("@MILLIS"));
        assert!("@x".parse::<Start>().is_err());
    }

    #[test]
    fn timestamp_is_read_with_its_fraction_and_offset() {
        for text in [
            "2026-12-20T12:00:00.000+02:00",
            "2026-12-20T12:00:00+02:00",
            "2026-12-20T12:00:00,000+0200",
            "2026-12-20T04:30:00.000000-05:30",
            "2026-12-20T10:00:00.000Z",
            "2026-12-20T10:00:00+00:00",
            "2026-12-20 10:00:00.0",
            "2026-12-20 10:00:00",
            "2026-12-20T10:00",
        ] {
            assert_eq!(timestamp(text), Some(1_797_760_800_000), "{text}");
        }
        assert_eq!(timestamp("2026-12-20"), Some(1_797_724_800_000));
    }

    #[test]
    fn ambiguous_or_partly_understood_times_are_refused() {
        for text in [
            "2026-12-20T12:00:00[Europe/Berlin]",
            "2026-12-20T12:00:00 +02:00",
            "2026-12-20T12:00:00+02:00 or so",
            "2026-02-30",
            "12/20/2026",
            "12:00:00",
            "P1M",
            "P1Y",
            "P1D2H",
            "-PT5M",
            "P",
        ] {
            assert!(text.parse::<Start>().is_err(), "{text}");
        }
    }
}
