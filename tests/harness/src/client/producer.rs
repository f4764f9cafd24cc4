//! An idempotent producer of numbered records, and their reader.

use std::time::Duration;

use bytes::Bytes;
use ketcd::client::messages::{InitProducerIdRequest, ProduceRequest};
use ketcd::client::{BrokerConn, ClientError, encode_frame};
use ketcd::protocol::error::ErrorCode;
use ketcd::protocol::records::{BatchBuilder, NewRecord};

use super::{
    code, connect, fetch_partition, fetch_request, now_ms, produce_request, records_of, try_connect,
};
use crate::{REQUEST_TIMEOUT, TIMEOUT, Wait};

/// These versions identify topics by name, and Kafka 3.9 has them too.
const PRODUCE_VERSION: i16 = 11;
const FETCH_VERSION: i16 = 12;

/// A new producer id, or the broker's error code.
pub async fn producer_id(peer: &mut BrokerConn) -> Result<Result<i64, ErrorCode>, ClientError> {
    let request =
        InitProducerIdRequest::default().with_transactional_id(None).with_transaction_timeout_ms(60_000);
    let response = peer.call(&request).await?;
    Ok(match code(response.error_code) {
        ErrorCode::None => Ok(response.producer_id.0),
        error => Err(error),
    })
}

/// An idempotent producer of numbered records for one partition. Sequence number and record number are the
/// same.
pub struct Producer {
    bootstrap: String,
    topic: String,
    pub partition: i32,
    pub id: i64,
    pub next_number: i32,
    record_bytes: usize,
    peer: Option<BrokerConn>,
    /// Timestamp of all records; `None`: the time of sending.
    pub timestamp: Option<i64>,
    /// Acknowledged batches: first offset, first number, records.
    pub acked: Vec<(i64, i32, i32)>,
    /// Number of retries.
    pub retries: u64,
}

impl Producer {
    /// Requests a producer id from the broker. Records are `record_bytes` long.
    pub async fn new(bootstrap: &str, topic: &str, partition: i32, record_bytes: usize) -> Self {
        let mut peer = connect(bootstrap).await;
        let wait = Wait::until("a producer id");
        let id = loop {
            match producer_id(&mut peer).await.unwrap() {
                Ok(id) => break id,
                Err(error) if error.retriable() => wait.again(format!("{error:?}")).await,
                Err(error) => panic!("{error:?}"),
            }
        };
        Self {
            bootstrap: bootstrap.to_owned(),
            topic: topic.to_owned(),
            partition,
            id,
            next_number: 0,
            record_bytes,
            peer: Some(peer),
            timestamp: None,
            acked: Vec::new(),
            retries: 0,
        }
    }

    /// Sends one batch and repeats it unchanged until it is acknowledged.
    pub async fn send(&mut self, records: i32) {
        let batch = self.batch(records);
        let wait = Wait::until("an acknowledgement");
        loop {
            let response = self.attempt(&batch).await;
            match response {
                Ok((ErrorCode::None, offset)) => return self.note(offset, records),
                // Errors that clients retry while a broker restarts; any other error would end a real
                // producer.
                Ok((error, _)) => assert!(
                    error.retriable(),
                    "producer {} of {}-{}: {error:?}",
                    self.id,
                    self.topic,
                    self.partition
                ),
                Err(_) => self.peer = None,
            }
            self.retries += 1;
            wait.again(format!("{}-{}: {response:?}", self.topic, self.partition)).await;
        }
    }

    /// Sends one batch once. After an error the next batch has the same record numbers.
    pub async fn send_once(&mut self, records: i32) -> ErrorCode {
        self.try_send(records).await.unwrap()
    }

    /// Sends one batch once, also if this broker is not the leader. After an error the next batch has the
    /// same record numbers.
    pub async fn try_send(&mut self, records: i32) -> Result<ErrorCode, ClientError> {
        let batch = self.batch(records);
        let (code, offset) = self.attempt(&batch).await?;
        if code == ErrorCode::None {
            self.note(offset, records);
        }
        Ok(code)
    }

    /// Continues with another broker, on a new connection.
    pub fn move_to(&mut self, bootstrap: &str) {
        bootstrap.clone_into(&mut self.bootstrap);
        self.peer = None;
    }

    fn note(&mut self, offset: i64, records: i32) {
        self.acked.push((offset, self.next_number, records));
        self.next_number += records;
    }

    fn batch(&self, records: i32) -> Bytes {
        let mut builder = BatchBuilder::new().producer(self.id, 0, self.next_number);
        let timestamp = self.timestamp.unwrap_or_else(now_ms);
        // Without optimisation, a copy of this is much faster than `resize`.
        let padding = vec![b'x'; self.record_bytes];
        for number in self.next_number..self.next_number + records {
            let mut value = format!("{}/{number}/", self.id).into_bytes();
            value.extend_from_slice(padding.get(value.len()..).unwrap_or_default());
            builder
                .push(NewRecord { timestamp, key: None, value: Some(&value), headers: &[] })
                .expect("it fits");
        }
        builder.build()
    }

    fn request(&self, acks: i16, batch: &Bytes) -> ProduceRequest {
        let timeout_ms = REQUEST_TIMEOUT.as_millis() as i32;
        produce_request(&self.topic, self.partition, acks, Some(batch.clone())).with_timeout_ms(timeout_ms)
    }

    /// Sends a batch with acks=0.
    pub async fn send_without_acks(&mut self, records: i32) {
        let request = self.request(0, &self.batch(records));
        let (_reader, mut writer) = connect(&self.bootstrap).await.into_halves();
        writer.send(&encode_frame(&request, PRODUCE_VERSION, 1, "tests").unwrap()).await.unwrap();
    }

    async fn attempt(&mut self, batch: &Bytes) -> Result<(ErrorCode, i64), ClientError> {
        if self.peer.is_none() {
            self.peer = Some(try_connect(&self.bootstrap).await?);
        }
        let request = self.request(-1, batch);
        let peer = self.peer.as_mut().expect("just connected");
        let response = peer.call_at(&request, PRODUCE_VERSION).await?;
        let partition = &response.responses[0].partition_responses[0];
        Ok((code(partition.error_code), partition.base_offset))
    }
}

/// A record of a [`Producer`] that was read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NumberedRecord {
    pub offset: i64,
    pub producer: i64,
    pub number: i32,
}

/// Sends one fetch from `offset`, which waits at most `wait` for data.
pub async fn fetch_numbered(
    peer: &mut BrokerConn,
    topic: &str,
    partition: i32,
    offset: i64,
    wait: Duration,
) -> Result<Result<(Vec<NumberedRecord>, i64), ErrorCode>, ClientError> {
    let request = fetch_request(topic, vec![fetch_partition(partition, offset)])
        .with_max_wait_ms(wait.as_millis() as i32);
    let response = peer.call_within(&request, FETCH_VERSION, wait + TIMEOUT).await?;
    let partition = &response.responses[0].partitions[0];
    if partition.error_code != 0 {
        return Ok(Err(code(partition.error_code)));
    }
    let records = records_of(partition.records.as_ref()).into_iter().filter(|record| record.offset >= offset);
    let found = records.map(|record| {
        let mut parts = record.value.split('/');
        let producer = parts.next().unwrap().parse().unwrap();
        let number = parts.next().unwrap().parse().unwrap();
        NumberedRecord { offset: record.offset, producer, number }
    });
    Ok(Ok((found.collect(), partition.high_watermark)))
}

/// All records of a partition from `offset` to its high watermark.
pub async fn read_all(bootstrap: &str, topic: &str, partition: i32, mut offset: i64) -> Vec<NumberedRecord> {
    let mut peer = connect(bootstrap).await;
    let mut all = Vec::new();
    let wait = Wait::until(&format!("{topic}-{partition} is read to its end"));
    loop {
        match fetch_numbered(&mut peer, topic, partition, offset, Duration::from_millis(100)).await.unwrap() {
            Ok((found, high_watermark)) => {
                match found.last() {
                    Some(last) => offset = last.offset + 1,
                    None => wait.again(format!("nothing at {offset}")).await,
                }
                all.extend(found);
                if offset >= high_watermark {
                    return all;
                }
            }
            Err(error) => {
                assert!(error.retriable(), "{topic}-{partition} at {offset}: {error:?}");
                wait.again(format!("{error:?}")).await;
            }
        }
    }
}
