//! Reads the records of a topic: one long-polling Fetch to each leader at a time.

use std::collections::BTreeMap;
use std::ops::RangeBounds as _;
use std::time::Duration;

use bytes::Bytes;
use ketcd_operations::client::by_leader;
use ketcd_operations::client::offsets::Isolation;
use ketcd_operations::client::range::{ALL_TIMES, Times};
use ketcd_operations::client::records::{fetch_request, records, timestamp, timestamp_type, version_max};
use ketcd_operations::client::start::Position;
use ketcd_operations::prelude::*;
use ketcd_protocol::records::batch::{BatchError, BatchHeader, split};
use ketcd_protocol::records::walk;
use tokio::time::Instant;

use super::format::{Header, RecordView, Text};
use super::transactions::{TransactionState, states};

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
    /// Whether records get the state of their transaction, which can cost a second fetch.
    const MARKS_TRANSACTIONS: bool = false;

    /// Whether it takes no more records.
    fn is_full(&self) -> bool;

    /// Whether it has not taken the last record, which therefore stays unread. It is then full.
    fn has_refused(&self) -> bool {
        false
    }

    /// Whether it leaves out the record at this offset, which has `bytes` without compression.
    fn skips(&mut self, _partition: i32, _offset: i64, _bytes: usize) -> bool {
        false
    }

    /// Whether it does without the rest of a partition after this error. Otherwise the fetch is repeated, or
    /// the reading fails.
    fn gives_up(&mut self, _partition: i32, _error: &Error) -> bool {
        false
    }

    fn take(&mut self, record: RecordView<'_>) -> impl Future<Output = Outcome>;

    /// Completes the records that it has taken. It is called after each partition of a response.
    fn flush(&mut self) -> impl Future<Output = Outcome> {
        async { Ok(()) }
    }
}

/// How far a topic has been read.
pub struct TopicReader<S> {
    pub name: String,
    pub topic: MetadataResponseTopic,
    /// The offset to fetch next, by partition.
    pub next: BTreeMap<i32, i64>,
    /// Where to end, by partition.
    pub ends: Option<BTreeMap<i32, i64>>,
    /// The records of other times are left out.
    times: Times,
    /// As last fetched, by partition. With `read_committed` they are the last stable offsets.
    pub high_watermarks: BTreeMap<i32, i64>,
    pub sink: S,
    /// The next fetch must return the list of aborted transactions.
    needs_aborted: bool,
    /// Since when each fetch of a partition has returned a storage error.
    unreadable_since: BTreeMap<i32, Instant>,
}

impl<S: Sink> TopicReader<S> {
    pub fn new(
        topic: MetadataResponseTopic,
        next: BTreeMap<i32, i64>,
        ends: Option<BTreeMap<i32, i64>>,
        sink: S,
    ) -> Self {
        Self {
            name: name_of(&topic),
            topic,
            next,
            ends,
            times: ALL_TIMES,
            high_watermarks: BTreeMap::new(),
            sink,
            needs_aborted: false,
            unreadable_since: BTreeMap::new(),
        }
    }

    /// Leaves out the records of other times.
    pub fn within(self, times: Times) -> Self {
        Self { times, ..self }
    }

    /// Also reads this partition from now on.
    pub fn add(&mut self, partition: i32, position: Position) {
        self.next.insert(partition, position.offset);
        if let Some(ends) = &mut self.ends {
            ends.entry(partition).or_insert(position.end);
        }
    }

    pub const fn needs_aborted(&self) -> bool {
        self.needs_aborted
    }

    pub fn is_done(&self) -> bool {
        self.sink.is_full() || self.is_at_end()
    }

    pub fn is_at_end(&self) -> bool {
        self.ends.is_some() && !self.next.keys().any(|partition| self.wants(*partition))
    }

    /// Whether a leader has more of the wanted records. It returns none while it downloads them from the
    /// bucket.
    pub fn is_behind(&self) -> bool {
        self.next.iter().any(|(index, next)| {
            self.wants(*index) && self.high_watermarks.get(index).is_some_and(|end| next < end)
        })
    }

    fn wants(&self, partition: i32) -> bool {
        let Some(next) = self.next.get(&partition) else { return false };
        self.ends.as_ref().is_none_or(|ends| ends.get(&partition).is_some_and(|end| next < end))
    }

    fn waits_for_leader(&self) -> bool {
        self.topic
            .partitions
            .iter()
            .any(|partition| partition.leader_id.0 < 0 && self.wants(partition.partition_index))
    }

    /// Sends one fetch to every leader.
    pub async fn round(&mut self, cluster: &mut Cluster) -> Outcome {
        let needs_aborted = std::mem::take(&mut self.needs_aborted);
        let isolation = if needs_aborted { Isolation::ReadCommitted } else { cluster.isolation };
        let leaders = by_leader(&self.topic);
        // With several leaders, one without data must not delay the others for long.
        let wait = if leaders.len() > 1 { WAIT / 4 } else { WAIT }.min(cluster.timeout / 2);
        let wait = if needs_aborted { Duration::ZERO } else { wait };
        let request = |(leader, partitions): (&i32, &Vec<i32>)| {
            Some((*leader, self.request(partitions, wait, isolation)?))
        };
        let requests: Vec<_> = leaders.iter().filter_map(request).collect();
        let mut is_stale = requests.is_empty() || self.waits_for_leader();
        let mut lost = Ok(());
        for (leader, response) in cluster.call_brokers(requests, version_max(&self.topic)).await {
            match response {
                Ok(response) => is_stale |= self.read(&response, isolation, cluster.timeout).await?,
                Err(error)
                    if leaders.get(&leader).into_iter().flatten().all(|it| self.gives_up(*it, &error)) => {}
                Err(error) if error.kind == ErrorKind::Unreachable => lost = Err(error),
                Err(error) => return Err(error),
            }
        }
        if (is_stale || lost.is_err()) && !self.is_done() {
            tokio::time::sleep(RETRY_PAUSE).await;
            self.topic = cluster.topic(&self.name).await?;
        }
        lost
    }

    /// `None` if none of the partitions is wanted.
    fn request(&self, partitions: &[i32], wait: Duration, isolation: Isolation) -> Option<FetchRequest> {
        let wanted = partitions.iter().filter(|partition| self.wants(**partition));
        let from: Vec<_> =
            wanted.filter_map(|partition| Some((*partition, *self.next.get(partition)?))).collect();
        from.first()?;
        let request = fetch_request(&self.topic, from, PARTITION_BYTES, wait);
        Some(request.with_max_bytes(S::RESPONSE_BYTES).with_isolation_level(isolation as i8))
    }

    fn gives_up(&mut self, partition: i32, error: &Error) -> bool {
        let gives_up = self.sink.gives_up(partition, error);
        if gives_up {
            self.next.remove(&partition);
        }
        gives_up
    }

    /// Reads a response. Returns true if the metadata is stale. A read with an end gives up after `timeout`
    /// of storage errors.
    async fn read(
        &mut self,
        response: &FetchResponse,
        isolation: Isolation,
        timeout: Duration,
    ) -> Outcome<bool> {
        check("fetch", response.error_code, None)?;
        let mut is_stale = false;
        for partition in response.responses.iter().flat_map(|topic| &topic.partitions) {
            let index = partition.partition_index;
            let code = ErrorCode::from_code(partition.error_code).unwrap_or(ErrorCode::UnknownServerError);
            let read = match code {
                ErrorCode::None => self.read_partition(partition, isolation).await,
                // Retention deleted it, or it was never written.
                ErrorCode::OffsetOutOfRange => {
                    let offset = self.next.get(&index).copied().unwrap_or_default();
                    Err(Error::failure(format!("{}-{index} has no offset {offset}", self.name))
                        .help(format!("show its offsets: ketcd topic describe {}", self.name))
                        .help("begin elsewhere: --from start"))
                }
                _ => {
                    Err(Error::from_code(format_args!("fetch from {}-{index}", self.name), code.code(), None))
                }
            };
            self.sink.flush().await?;

            let unreadable_for = self.note_storage_error(index, code);
            match read {
                Ok(()) => {}
                Err(error) if self.gives_up(index, &error) => {}
                // Corrupt records have this code too, and without another replica no retry gets past them.
                Err(error) if self.ends.is_some() && unreadable_for > timeout => {
                    return Err(error.help("find the cause: ketcd cluster health"));
                }
                Err(_) if code.retriable() => is_stale = true,
                Err(error) => return Err(error),
            }
        }
        Ok(is_stale)
    }

    /// Returns for how long the partition has had storage errors, after a fetch with this `code`.
    fn note_storage_error(&mut self, partition: i32, code: ErrorCode) -> Duration {
        if code != ErrorCode::KafkaStorageError {
            self.unreadable_since.remove(&partition);
            return Duration::ZERO;
        }
        self.unreadable_since.entry(partition).or_insert_with(Instant::now).elapsed()
    }

    async fn read_partition(
        &mut self,
        data: &fetch_response::PartitionData,
        isolation: Isolation,
    ) -> Outcome {
        let index = data.partition_index;
        let Some(next) = self.next.get(&index).copied() else { return Ok(()) };
        let reads_committed = isolation == Isolation::ReadCommitted;
        self.high_watermarks
            .insert(index, if reads_committed { data.last_stable_offset } else { data.high_watermark });
        let (batches, damage) = whole_batches(data);
        let aborted =
            data.aborted_transactions.iter().flatten().map(|it| (it.producer_id.0, it.first_offset));
        let aborted: Option<Vec<_>> = reads_committed.then(|| aborted.collect());
        let states = states(&batches, data.last_stable_offset, aborted.as_deref());
        let mut position = next;
        for ((header, batch), state) in
            batches.iter().zip(states).filter(|((it, _), _)| it.next_offset() > next)
        {
            let mark = if S::MARKS_TRANSACTIONS { state } else { None };
            self.needs_aborted |= mark == Some(TransactionState::Unknown);
            if self.sink.is_full() || mark == Some(TransactionState::Unknown) {
                return Ok(());
            }
            let is_hidden =
                reads_committed && !S::MARKS_TRANSACTIONS && state == Some(TransactionState::Aborted);
            let unread = if header.is_control() || is_hidden {
                None
            } else {
                self.read_batch(index, header, batch, next, mark).await?
            };
            position = unread.unwrap_or_else(|| header.next_offset());
            self.next.insert(index, position);
            if unread.is_some() {
                return Ok(());
            }
        }
        damage.map_or(Ok(()), |error| Err(self.corrupt(index, position, error)))
    }

    /// Passes on the records of a batch from the offset `next` on, up to the limits. Returns the offset of
    /// the first record beyond them.
    async fn read_batch(
        &mut self,
        partition: i32,
        header: &BatchHeader,
        batch: &Bytes,
        next: i64,
        transaction: Option<TransactionState>,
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
            let timestamp = timestamp(header, &record);
            if !self.times.contains(&timestamp) || self.sink.skips(partition, offset, record.raw.len()) {
                continue;
            }
            let shown = RecordView {
                topic: &self.name,
                partition,
                offset,
                timestamp: Some(timestamp).filter(|ms| *ms >= 0),
                timestamp_type: timestamp_type(header),
                key: record.key.map(Text),
                value: record.value.map(Text),
                headers: record
                    .headers()
                    .map(|one| Header { key: Text(one.key), value: one.value.map(Text) })
                    .collect(),
                transaction,
                key_decoded: None,
                value_decoded: None,
            };
            self.sink.take(shown).await?;
            if self.sink.has_refused() {
                return Ok(Some(offset));
            }
        }
        Ok(None)
    }

    fn corrupt(&self, partition: i32, base_offset: i64, why: impl std::fmt::Display) -> Error {
        Error::failure(format!("{}-{partition}: batch at offset {base_offset}: {why}", self.name))
            .help("check the broker's files: ketcd log verify DIR")
    }
}

/// The batches of a response up to the first damaged one, and its error.
fn whole_batches(data: &fetch_response::PartitionData) -> (Vec<(BatchHeader, Bytes)>, Option<BatchError>) {
    let mut batches = Vec::new();
    for batch in split(data.records.as_ref().unwrap_or(&Bytes::new())) {
        match batch {
            Ok(batch) => batches.push(batch),
            // A partial last batch is normal: the next fetch returns all of it.
            Err(BatchError::Truncated { .. }) => break,
            Err(error) => return (batches, Some(error)),
        }
    }
    (batches, None)
}
