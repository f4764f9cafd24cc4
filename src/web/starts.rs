//! Finds where a search for records begins in each partition. A partition that fails does not stop the
//! others.

use std::collections::BTreeMap;
use std::time::Duration;

use ketcd_base::types::{Clock, Millis};
use ketcd_operations::client::first_records::FirstRecords;
use ketcd_operations::client::offsets::{END, START};
use ketcd_operations::client::start::{Position, Start};
use ketcd_operations::prelude::*;

/// How long one request looks for the first records of a time.
const SEEK_MAX: Duration = Duration::from_secs(1);
/// A number above this one is more likely a time in milliseconds than an offset.
const MILLISECONDS_MIN: i64 = 1_000_000_000_000;

/// The position in each partition that has a leader, or why it is unknown.
#[derive(Debug, Default)]
pub struct Starts {
    pub positions: BTreeMap<i32, Position>,
    pub failed: BTreeMap<i32, String>,
}

impl Starts {
    /// Asks the leaders for the offsets of `from`. For a time, [`Starts::seek`] must follow.
    pub async fn look_up(cluster: &mut Cluster, topic: &MetadataResponseTopic, from: Start) -> Self {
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
        Self { positions, failed }
    }

    /// Moves the positions on to the first records that are not older than `since`, beginning at the offsets
    /// that an earlier request has `reached`. Returns false if that takes more time than one request has.
    pub async fn seek(
        &mut self,
        cluster: &mut Cluster,
        topic: &MetadataResponseTopic,
        since: Millis,
        reached: &BTreeMap<i32, i64>,
    ) -> bool {
        let within = self.positions.iter().map(|(index, it)| {
            (
                *index,
                reached.get(index).map_or(it.offset, |reached| it.offset.max(*reached)).min(it.end)..it.end,
            )
        });
        let mut search = FirstRecords::new(topic, since, within);
        let deadline = Clock::system().moment() + SEEK_MAX;
        while !search.is_done() && Clock::system().moment() < deadline {
            search.step(cluster).await;
        }

        let is_done = search.is_done();
        for (index, finding) in search.findings {
            if let Some(error) = finding.error {
                self.positions.remove(&index);
                self.failed.insert(index, error.cause);
            } else if let Some(position) = self.positions.get_mut(&index) {
                position.offset = finding.offsets.start;
            }
        }
        is_done
    }

    /// Says why no record can follow `from`, if that is probably a mistake.
    pub fn hint(&self, from: Start) -> Option<String> {
        let end = self.positions.values().map(|position| position.end).max()?;
        match from {
            Start::Offset(offset) if offset > end.max(MILLISECONDS_MIN) => {
                Some(format!("{offset} is read as an offset; a time in milliseconds needs an @: @{offset}"))
            }
            Start::Offset(offset) if offset > end => {
                Some(format!("offset {offset} is beyond the end: the highest end offset is {end}"))
            }
            _ => None,
        }
    }
}
