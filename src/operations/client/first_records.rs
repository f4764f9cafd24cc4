//! Finds the first record from an offset on, by reading batches. ListOffsets cannot do that, because it takes
//! the markers of transactions for records.
//!
//! A marker has the time of the broker's clock. So in a topic whose records have earlier event times, a
//! broker answers every later time with the offset of the first marker.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use ketcd_base::types::Millis;
use ketcd_protocol::records::batch::{BatchError, split};
use ketcd_protocol::records::walk;

use super::records::{fetch_request, records, timestamp, version_max};
use super::{by_leader, no_leader};
use crate::prelude::*;

/// The bytes that the first fetch asks of each partition. Usually the first batch has the record, so only
/// later fetches ask for more.
const PARTITION_BYTES_MIN: i32 = 16 << 10;
const PARTITION_BYTES_MAX: i32 = 4 << 20;
const RESPONSE_BYTES: i32 = 4 << 20;
/// How long a fetch waits for records that the broker has to download.
const DOWNLOAD_WAIT: Duration = Duration::from_millis(500);

/// What the search in one partition has found so far.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// The offsets that may have the record. If the record is found, they begin with it.
    pub offsets: Range<i64>,
    /// The timestamp of the record, once it is found.
    pub timestamp: Option<Millis>,
    /// Why the search has ended early.
    pub error: Option<Error>,
}

impl Finding {
    fn is_open(&self) -> bool {
        !self.offsets.is_empty() && self.timestamp.is_none() && self.error.is_none()
    }

    /// Whether the offsets had no such record.
    pub fn has_none(&self) -> bool {
        self.offsets.is_empty()
    }

    /// Passes the batches in `fetched` up to the first record that is not older than `since`.
    fn read(&mut self, fetched: &Bytes, since: Millis) -> Result<(), String> {
        for found in split(fetched) {
            let (header, batch) = match found {
                // The next fetch returns all of this batch.
                Err(BatchError::Truncated { .. }) => break,
                found => found.map_err(|error| error.to_string())?,
            };
            if !header.is_control() && header.max_timestamp >= since {
                for record in walk(&records(&header, &batch)?, header.record_count) {
                    let record = record.map_err(|error| error.to_string())?;
                    let offset = header.base_offset + i64::from(record.offset_delta);
                    if self.offsets.contains(&offset) && timestamp(&header, &record) >= since {
                        self.offsets.start = offset;
                        self.timestamp = Some(timestamp(&header, &record));
                        return Ok(());
                    }
                }
            }
            self.offsets.start = self.offsets.start.max(header.next_offset().min(self.offsets.end));
        }
        Ok(())
    }
}

/// A search in several partitions of a topic, each for its first record that is not older than a time.
#[derive(Debug)]
pub struct FirstRecords<'a> {
    topic: &'a MetadataResponseTopic,
    since: Millis,
    partition_bytes: i32,
    /// By partition.
    pub findings: BTreeMap<i32, Finding>,
}

impl<'a> FirstRecords<'a> {
    /// Begins a search within these offsets of each partition. With [`Millis::MIN`], every record counts.
    pub fn new(
        topic: &'a MetadataResponseTopic,
        since: Millis,
        within: impl IntoIterator<Item = (i32, Range<i64>)>,
    ) -> Self {
        let begun = |(partition, offsets)| (partition, Finding { offsets, timestamp: None, error: None });
        let findings = within.into_iter().map(begun).collect();
        Self { topic, since, partition_bytes: PARTITION_BYTES_MIN, findings }
    }

    pub fn is_done(&self) -> bool {
        !self.findings.values().any(Finding::is_open)
    }

    /// Sends one fetch to each leader. Returns whether the search has got any further.
    pub async fn step(&mut self, cluster: &mut Cluster) -> bool {
        Self::step_all(std::slice::from_mut(self), cluster).await
    }

    /// The same for searches in different topics, which share their fetches.
    pub async fn step_all(searches: &mut [Self], cluster: &mut Cluster) -> bool {
        let before = Vec::from_iter(searches.iter().map(|search| search.findings.clone()));
        let mut requests: BTreeMap<i32, FetchRequest> = BTreeMap::new();
        for (leader, mut own) in searches.iter().flat_map(Self::requests) {
            let topics = std::mem::take(&mut own.topics);
            requests.entry(leader).or_insert(own).topics.extend(topics);
        }

        let version = searches.iter().map(|search| version_max(search.topic)).min().unwrap_or(i16::MAX);
        for (leader, response) in cluster.call_brokers(Vec::from_iter(requests), version).await {
            match response {
                Ok(response) => Self::read_all(searches, &response),
                Err(error) => searches.iter_mut().for_each(|search| search.fail_at(leader, &error)),
            }
        }

        searches.iter_mut().for_each(Self::end_step);
        searches.iter().map(|search| &search.findings).ne(&before)
    }

    /// A request for each leader of a partition in which the search goes on.
    fn requests(&self) -> impl Iterator<Item = (i32, FetchRequest)> {
        by_leader(self.topic).into_iter().filter_map(|(leader, partitions)| {
            let next =
                |index| Some((index, self.findings.get(&index).filter(|it| it.is_open())?.offsets.start));
            let from: Vec<_> = partitions.into_iter().filter_map(next).collect();
            from.first()?;
            let request = fetch_request(self.topic, from, self.partition_bytes, DOWNLOAD_WAIT);
            Some((leader, request.with_max_bytes(RESPONSE_BYTES)))
        })
    }

    fn read_all(searches: &mut [Self], response: &FetchResponse) {
        // A response has either the ids of topics or their names.
        let by_id = BTreeMap::from_iter(response.responses.iter().map(|it| (it.topic_id, it)));
        let by_name = BTreeMap::from_iter(response.responses.iter().map(|it| (&it.topic, it)));
        for search in searches {
            let topic = search.topic;
            let named = topic.name.as_ref().and_then(|name| by_name.get(name));
            if let Some(fetched) = named.or(by_id.get(&topic.topic_id).filter(|it| !it.topic_id.is_nil())) {
                fetched.partitions.iter().for_each(|data| search.read(data));
            }
        }
    }

    fn read(&mut self, data: &fetch_response::PartitionData) {
        let Some(finding) = self.findings.get_mut(&data.partition_index) else { return };
        let place = format!("{}-{}", name_of(self.topic), data.partition_index);
        let read = check(format_args!("fetch from {place}"), data.error_code, None).and_then(|()| {
            let read = finding.read(&data.records.clone().unwrap_or_default(), self.since);
            read.map_err(|why| Error::failure(format!("{place}: offset {}: {why}", finding.offsets.start)))
        });
        finding.error = read.err();
    }

    /// Ends the search in the partitions of a `leader` that has not responded.
    fn fail_at(&mut self, leader: i32, error: &Error) {
        for partition in self.topic.partitions.iter().filter(|it| it.leader_id.0 == leader) {
            self.fail(partition.partition_index, error);
        }
    }

    fn end_step(&mut self) {
        for partition in self.topic.partitions.iter().filter(|it| it.leader_id.0 < 0) {
            let index = partition.partition_index;
            self.fail(index, &no_leader(&name_of(self.topic), index));
        }
        self.partition_bytes = PARTITION_BYTES_MAX.min(self.partition_bytes * 4);
    }

    fn fail(&mut self, partition: i32, error: &Error) {
        if let Some(finding) = self.findings.get_mut(&partition).filter(|it| it.is_open()) {
            finding.error = Some(error.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use ketcd_base::types::{Producer, ProducerEpoch, ProducerId};
    use ketcd_protocol::records::marker::EndMarker;
    use ketcd_protocol::records::{BatchBuilder, NewRecord};

    use super::*;

    /// Offsets 0 and 1 have the times 10 and 20, offset 2 is a marker of the time 900, and the offsets 3 to 5
    /// have the times 30, 50 and 40.
    fn log() -> Bytes {
        let at = |base: i64, batch: &[u8]| [&base.to_be_bytes(), &batch[8..]].concat();
        let batch = |times: &[Millis]| {
            let mut batch = BatchBuilder::new();
            for &timestamp in times {
                batch.push(NewRecord { timestamp, ..NewRecord::default() }).unwrap();
            }
            batch.build()
        };
        let producer = Producer { id: ProducerId(1), epoch: ProducerEpoch(0) };
        let marker = EndMarker { commits: true, coordinator_epoch: 0 }.batch(producer, 900);
        [at(0, &batch(&[10, 20])), at(2, &marker), at(3, &batch(&[30, 50, 40]))].concat().into()
    }

    fn found(offsets: Range<i64>, since: Millis) -> (i64, Option<Millis>) {
        let mut finding = Finding { offsets, timestamp: None, error: None };
        finding.read(&log(), since).unwrap();
        (finding.offsets.start, finding.timestamp)
    }

    #[test]
    fn marker_is_no_record_whatever_its_time() {
        assert_eq!(found(2..6, 35), (4, Some(50)));
        assert_eq!(found(2..6, 60), (6, None));
        assert_eq!(found(2..3, Millis::MIN), (3, None));
    }

    #[test]
    fn records_before_the_first_offset_do_not_count() {
        assert_eq!(found(1..6, Millis::MIN), (1, Some(20)));
        assert_eq!(found(5..6, 35), (5, Some(40)));
    }
}
