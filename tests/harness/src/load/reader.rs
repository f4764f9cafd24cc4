//! A reader without a client library: reads one partition from its start, in order, and requests its latest
//! offset.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

use ketcd::client::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ketcd::client::messages::{BrokerId, ListOffsetsRequest};
use ketcd::client::{BrokerConn, ClientError};
use ketcd::protocol::error::ErrorCode;
use ketcd::protocol::records::{batch, walk};

use super::history::{History, Op, runs};
use super::leaders::Leaders;
use crate::TIMEOUT;
use crate::client::{code, fetch_partition, fetch_request, named};

/// The time of a reader grows with the length of the run, but one that only crawls fails.
const RECORDS_PER_TIMEOUT: i64 = 10_000;

/// The last version that identifies topics by name.
const FETCH_VERSION: i16 = 12;
const LIST_OFFSETS_VERSION: i16 = 7;
/// How long a fetch waits at the broker.
const FETCH_WAIT: Duration = Duration::from_millis(300);
/// Time between two attempts.
const BACKOFF: Duration = Duration::from_millis(100);
/// Time between two requests for the latest offset.
const LIST_OFFSETS_INTERVAL: Duration = Duration::from_millis(700);
/// How long a broker may take to answer before the leader is looked up again.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// Reads one partition until it has reached the end that it was given.
pub struct Reader {
    client: String,
    partition: i32,
    leaders: Arc<Leaders>,
    history: Arc<History>,
    peer: Option<(String, BrokerConn)>,
    next: i64,
}

/// One record: offset, producer and number.
type Record = (i64, i64, i64);

impl Reader {
    pub fn new(client: &str, partition: i32, leaders: &Arc<Leaders>, history: &Arc<History>) -> Self {
        history.note(client, Op::Assign { partition, offset: Some(0) });
        Self {
            client: client.to_owned(),
            partition,
            leaders: Arc::clone(leaders),
            history: Arc::clone(history),
            peer: None,
            next: 0,
        }
    }

    /// Reads until `end` is reached; `end` is negative until it is known. `false` if it then needs more than
    /// [`TIMEOUT`] for `RECORDS_PER_TIMEOUT` records.
    pub async fn run(mut self, end: Arc<AtomicI64>) -> bool {
        let mut asked = Instant::now();
        let mut waits_since = None;
        let mut waits_for = self.next + RECORDS_PER_TIMEOUT;
        loop {
            let end = end.load(Ordering::Relaxed);
            if end >= 0 {
                if self.next >= end {
                    return true;
                }
                if waits_since.get_or_insert_with(Instant::now).elapsed() > TIMEOUT {
                    return false;
                }
            }

            let polled = self.poll().await;
            if self.next >= waits_for {
                waits_since = None;
                waits_for = self.next + RECORDS_PER_TIMEOUT;
            }

            if let Err(again) = polled {
                self.peer = None;
                if !again {
                    return false;
                }
                self.leaders.refresh(BACKOFF).await;
                tokio::time::sleep(BACKOFF).await;
            } else if asked.elapsed() > LIST_OFFSETS_INTERVAL {
                asked = Instant::now();
                if let Ok(Ok(offset)) = self.latest().await {
                    let op = Op::Latest { partition: self.partition, offset };
                    self.history.note(&self.client, op);
                } else {
                    self.peer = None;
                }
            }
        }
    }

    /// Sends one fetch. On an error, returns whether to retry.
    async fn poll(&mut self) -> Result<(), bool> {
        let epoch = self.connect().await.map_err(|_| true)?;
        let (_, peer) = self.peer.as_mut().ok_or(true)?;
        let topic = &self.leaders.topic;
        let found = fetch(peer, topic, self.partition, self.next, epoch).await.map_err(|_| true)?;
        match found {
            Ok(records) => {
                let Some(last) = records.last() else { return Ok(()) };
                self.next = last.0 + 1;
                let op = Op::Poll { partition: self.partition, runs: runs(records) };
                self.history.note(&self.client, op);
                Ok(())
            }
            Err(error) if error.retriable() => Err(true),
            Err(error) => {
                let why = format!("fetch of {} at {}: {error:?}", self.partition, self.next);
                self.history.note(&self.client, Op::Error { why });
                Err(false)
            }
        }
    }

    async fn latest(&mut self) -> Result<Result<i64, ErrorCode>, ClientError> {
        let epoch = self.connect().await?;
        let (_, peer) = self.peer.as_mut().expect("just connected");
        end(peer, &self.leaders.topic, self.partition, epoch, Isolation::ReadUncommitted).await
    }

    /// Connects to the leader and returns its leader epoch.
    async fn connect(&mut self) -> Result<i32, ClientError> {
        let Some((_, address, epoch)) = self.leaders.leader(self.partition) else {
            return Err(ClientError::NotServed { address: "no broker".into(), api: "a leader" });
        };
        if self.peer.as_ref().is_none_or(|(to, _)| *to != address) {
            let peer = BrokerConn::connect(&address, &self.client, REQUEST_TIMEOUT).await?;
            self.peer = Some((address, peer));
        }
        Ok(epoch)
    }
}

/// The isolation level of a request.
#[derive(Debug, Clone, Copy)]
pub enum Isolation {
    ReadUncommitted = 0,
    ReadCommitted = 1,
}

/// The latest offset or the last stable offset of a partition, from the leader of `epoch`.
pub async fn end(
    peer: &mut BrokerConn,
    topic: &str,
    partition: i32,
    epoch: i32,
    isolation: Isolation,
) -> Result<Result<i64, ErrorCode>, ClientError> {
    let partition = ListOffsetsPartition::default()
        .with_partition_index(partition)
        .with_current_leader_epoch(epoch)
        .with_timestamp(-1);
    let topic = ListOffsetsTopic::default().with_name(named(topic)).with_partitions(vec![partition]);
    let request = ListOffsetsRequest::default()
        .with_replica_id(BrokerId(-1))
        .with_isolation_level(isolation as i8)
        .with_topics(vec![topic]);
    let response = peer.call_at(&request, LIST_OFFSETS_VERSION).await?;
    let result = &response.topics[0].partitions[0];
    Ok(match code(result.error_code) {
        ErrorCode::None => Ok(result.offset),
        error => Err(error),
    })
}

/// The records from `offset` on. The checksums of the batches are verified.
async fn fetch(
    peer: &mut BrokerConn,
    topic: &str,
    partition: i32,
    offset: i64,
    epoch: i32,
) -> Result<Result<Vec<Record>, ErrorCode>, ClientError> {
    let partition = fetch_partition(partition, offset).with_current_leader_epoch(epoch);
    let request = fetch_request(topic, vec![partition]).with_max_wait_ms(FETCH_WAIT.as_millis() as i32);
    let response = peer.call_within(&request, FETCH_VERSION, FETCH_WAIT + REQUEST_TIMEOUT).await?;
    let partition = &response.responses[0].partitions[0];
    if partition.error_code != 0 {
        return Ok(Err(code(partition.error_code)));
    }
    let mut found = Vec::new();
    let records = partition.records.clone().unwrap_or_default();
    for piece in batch::split(&records) {
        // The last batch may be truncated by the requested size.
        let Ok((header, bytes)) = piece else { break };
        batch::verify_crc(&bytes).expect("a batch with a valid checksum");
        for record in walk(&bytes[batch::BATCH_HEADER_BYTES..], header.record_count) {
            let record = record.expect("a record");
            let (producer, number) = value_of(record.value.expect("a value"));
            found.push((header.base_offset + i64::from(record.offset_delta), producer, number));
        }
    }
    found.retain(|record| record.0 >= offset);
    Ok(Ok(found))
}

/// `producer/number/...`
fn value_of(value: &[u8]) -> (i64, i64) {
    let text = std::str::from_utf8(value).expect("a value of this test");
    let mut parts = text.split('/').map(|part| part.parse().ok());
    let mut part = || parts.next().flatten().expect("a value of this test");
    (part(), part())
}
