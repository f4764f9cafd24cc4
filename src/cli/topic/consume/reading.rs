//! Reads the records of a topic: one long-polling Fetch to each leader at a time.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;

use super::format::{Header, RecordView, Text};
use crate::cli::client::by_leader;
use crate::cli::client::records::{fetch_request, records, timestamp, timestamp_type, version_max};
use crate::cli::prelude::*;
use crate::protocol::records::batch::{BatchError, BatchHeader, split};
use crate::protocol::records::walk;

/// How long a broker may hold a fetch without data.
const WAIT: Duration = Duration::from_millis(500);
/// Pause before the next request after an error.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// Bytes requested from one partition at a time.
const PARTITION_BYTES: i32 = 1 << 20;

/// Where the records go.
pub trait Sink {
    /// The most bytes of one response.
    const RESPONSE_BYTES: i32;

    /// Whether it takes no more records.
    fn is_full(&self) -> bool;

    /// Whether it leaves out the record at this offset, which has `bytes` without compression.
    fn skips(&mut self, _partition: i32, _offset: i64, _bytes: usize) -> bool {
        false
    }

    fn take(&mut self, record: &RecordView<'_>) -> Outcome;
}

/// How far a topic has been read.
pub struct TopicReader<S> {
    pub name: String,
    pub topic: MetadataResponseTopic,
    /// The offset to fetch next, by partition.
    pub next: BTreeMap<i32, i64>,
    /// Where to end, by partition.
    pub ends: Option<BTreeMap<i32, i64>>,
    /// As last fetched, by partition.
    pub high_watermarks: BTreeMap<i32, i64>,
    pub sink: S,
}

impl<S: Sink> TopicReader<S> {
    pub fn new(
        topic: MetadataResponseTopic,
        next: BTreeMap<i32, i64>,
        ends: Option<BTreeMap<i32, i64>>,
        sink: S,
    ) -> Self {
        Self { name: name_of(&topic), topic, next, ends, high_watermarks: BTreeMap::new(), sink }
    }

    pub fn is_done(&self) -> bool {
        self.sink.is_full() || self.is_at_end()
    }

    pub fn is_at_end(&self) -> bool {
        self.ends.is_some() && !self.next.keys().any(|partition| self.wants(*partition))
    }

    fn wants(&self, partition: i32) -> bool {
        let Some(next) = self.next.get(&partition) else { return false };
        self.ends.as_ref().is_none_or(|ends| ends.get(&partition).is_some_and(|end| next < end))
    }

    /// Sends one fetch to every leader.
    pub async fn round(&mut self, cluster: &mut Cluster) -> Outcome {
        let mut requests = Vec::new();
        let leaders = by_leader(&self.topic);
        // With several leaders, one without data must not delay the others for long.
        let wait = if leaders.len() > 1 { WAIT / 4 } else { WAIT }.min(cluster.timeout / 2);
        for (leader, partitions) in leaders {
            let wanted = partitions.into_iter().filter(|partition| self.wants(*partition));
            let from = wanted.filter_map(|partition| Some((partition, *self.next.get(&partition)?)));
            let request =
                fetch_request(&self.topic, from, PARTITION_BYTES, wait).with_max_bytes(S::RESPONSE_BYTES);
            if request.topics.iter().any(|topic| !topic.partitions.is_empty()) {
                requests.push((leader, request));
            }
        }
        let mut is_stale = requests.is_empty();
        let mut lost = Ok(());
        for (_, response) in cluster.call_brokers(requests, version_max(&self.topic)).await {
            match response {
                Ok(response) => is_stale |= self.read(&response)?,
                Err(error) if error.exit == Exit::Unreachable => lost = Err(error),
                Err(error) => return Err(error),
            }
        }
        if (is_stale || lost.is_err()) && !self.is_done() {
            tokio::time::sleep(RETRY_PAUSE).await;
            self.topic = cluster.topic(&self.name).await?;
        }
        lost
    }

    /// Reads a response. Returns true if the metadata is stale.
    fn read(&mut self, response: &FetchResponse) -> Outcome<bool> {
        check("fetch", response.error_code, None)?;
        let mut is_stale = false;
        for partition in response.responses.iter().flat_map(|topic| &topic.partitions) {
            let index = partition.partition_index;
            match ErrorCode::from_code(partition.error_code).unwrap_or(ErrorCode::UnknownServerError) {
                ErrorCode::None => self.read_partition(partition)?,
                // Retention deleted it, or it was never written.
                ErrorCode::OffsetOutOfRange => {
                    let offset = self.next.get(&index).copied().unwrap_or_default();
                    return Err(CliError::failure(format!("{}-{index} has no offset {offset}", self.name))
                        .help(format!("show its offsets: ketcd topic describe {}", self.name))
                        .help("begin elsewhere: --from start"));
                }
                error if error.retriable() => is_stale = true,
                error => {
                    let what = format_args!("fetch from {}-{index}", self.name);
                    return Err(CliError::from_code(what, error.code(), None));
                }
            }
        }
        Ok(is_stale)
    }

    fn read_partition(&mut self, data: &fetch_response::PartitionData) -> Outcome {
        let index = data.partition_index;
        let Some(next) = self.next.get(&index).copied() else { return Ok(()) };
        self.high_watermarks.insert(index, data.high_watermark);
        let mut position = next;
        for batch in split(data.records.as_ref().unwrap_or(&Bytes::new())) {
            let (header, batch) = match batch {
                Ok(batch) => batch,
                // A partial last batch is normal: the next fetch returns all of it.
                Err(BatchError::Truncated { .. }) => break,
                Err(error) => return Err(self.corrupt(index, position, error)),
            };
            if header.next_offset() <= next {
                continue;
            }
            if self.sink.is_full() {
                break;
            }
            let unread =
                if header.is_control() { None } else { self.read_batch(index, &header, &batch, next)? };
            position = unread.unwrap_or_else(|| header.next_offset());
            if unread.is_some() {
                break;
            }
        }
        self.next.insert(index, position);
        Ok(())
    }

    /// Passes on the records of a batch from the offset `next` on, up to the limits. Returns the offset of the first record beyond them.
    fn read_batch(
        &mut self,
        partition: i32,
        header: &BatchHeader,
        batch: &Bytes,
        next: i64,
    ) -> Outcome<Option<i64>> {
        let end = self.ends.as_ref().and_then(|ends| ends.get(&partition).copied()).unwrap_or(i64::MAX);
        header.verify_crc(batch).map_err(|error| self.corrupt(partition, header.base_offset, error))?;
        let section =
            records(header, batch).map_err(|error| self.corrupt(partition, header.base_offset, error))?;
        for record in walk(&section, header.record_count) {
            let record = record.map_err(|error| self.corrupt(partition, header.base_offset, error))?;
            let offset = header.base_offset + i64::from(record.offset_delta);
            if offset < next {
                continue;
            }
            if offset >= end || self.sink.is_full() {
                return Ok(Some(offset));
            }
            if self.sink.skips(partition, offset, record.raw.len()) {
                continue;
            }
            let shown = RecordView {
                topic: &self.name,
                partition,
                offset,
                timestamp: Some(timestamp(header, &record)).filter(|ms| *ms >= 0),
                timestamp_type: timestamp_type(header),
                key: record.key.map(Text),
                value: record.value.map(Text),
                headers: record
                    .headers()
                    .map(|one| Header { key: Text(one.key), value: one.value.map(Text) })
                    .collect(),
            };
            self.sink.take(&shown)?;
        }
        Ok(None)
    }

    fn corrupt(&self, partition: i32, base_offset: i64, why: impl std::fmt::Display) -> CliError {
        CliError::failure(format!("{}-{partition}: batch at offset {base_offset}: {why}", self.name))
            .help("check the broker's files: ketcd log verify DIR")
    }
}
