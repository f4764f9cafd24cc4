//! A producer without a client library, for one partition: finds the leader, sends one batch at a time, and
//! retries like Kafka's clients.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use ketcd::client::BrokerConn;
use ketcd::protocol::error::ErrorCode;
use ketcd::protocol::records::{BatchBuilder, NewRecord};

use super::history::{History, Op, State, now_ms};
use super::leaders::Leaders;
use crate::client::{code, produce_request, producer_id};

/// The last version that identifies topics by name.
const PRODUCE_VERSION: i16 = 12;
/// Kafka's default of `delivery.timeout.ms`. Within it, no fault may cause an error that a user sees.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(120);
/// How long the broker may wait for replicas.
const ACK_TIMEOUT_MS: i32 = 10_000;

/// How a producer sends.
#[derive(Debug, Clone, Copy)]
pub struct ProducerOptions {
    /// Idempotent and with retries; otherwise every batch is sent once, and its result may stay unknown.
    pub idempotent: bool,
    pub records: i64,
    pub record_bytes: usize,
    /// Time between the acknowledgement of a batch and the next batch.
    pub pause: Duration,
    /// How long to wait for an answer before the leader is looked up again.
    pub patience: Duration,
    /// Time between two attempts.
    pub backoff: Duration,
}

impl Default for ProducerOptions {
    fn default() -> Self {
        Self {
            idempotent: true,
            records: 5,
            record_bytes: 100,
            pause: Duration::from_millis(10),
            patience: Duration::from_secs(3),
            backoff: Duration::from_millis(100),
        }
    }
}

/// A producer of numbered values.
pub struct Producer {
    client: String,
    number: i64,
    partition: i32,
    pub(super) sending: ProducerOptions,
    leaders: Arc<Leaders>,
    history: Arc<History>,
    /// The producer ID from the broker; -1 without idempotence.
    id: i64,
    sequence: i32,
    next: i64,
    peer: Option<(String, BrokerConn)>,
}

/// The result of one attempt.
enum Attempt {
    Acked(i64),
    /// The batch is certainly not in the log.
    Refused(ErrorCode),
    /// The batch may be in the log.
    Unknown(String),
    /// A retry cannot succeed.
    Fatal(ErrorCode),
}

impl Producer {
    /// `number` is part of the producer's values, so it must be unique in a history.
    pub fn new(
        number: i64,
        partition: i32,
        sending: ProducerOptions,
        leaders: &Arc<Leaders>,
        history: &Arc<History>,
    ) -> Self {
        let client = format!("raw-{number}");
        history.note(&client, Op::Producer { producer: number, idempotent: sending.idempotent });
        Self {
            client,
            number,
            partition,
            sending,
            leaders: Arc::clone(leaders),
            history: Arc::clone(history),
            id: -1,
            sequence: 0,
            next: 0,
            peer: None,
        }
    }

    /// Sends until `stop` is set; the last batch is still retried until it has a result.
    pub async fn run(mut self, stop: Arc<AtomicBool>) {
        while !stop.load(Ordering::Relaxed) {
            self.send().await;
            tokio::time::sleep(self.sending.pause).await;
        }
    }

    /// Sends one batch and retries it until it has a result.
    pub async fn send(&mut self) {
        let first = self.next;
        self.next += self.sending.records;
        if self.sending.idempotent && self.id < 0 {
            self.take_id().await;
        }
        let batch = self.batch(first);
        self.note(State::Invoke, first, None, None);
        let deadline = Instant::now() + DELIVERY_TIMEOUT;
        let mut doubt = None;
        loop {
            match self.attempt(&batch).await {
                Attempt::Acked(offset) => {
                    self.sequence += self.sending.records as i32;
                    return self.note(State::Ok, first, Some(offset), None);
                }
                Attempt::Fatal(error) => {
                    self.history.note(&self.client, Op::Error { why: format!("{error:?}") });
                    self.forget_id();
                    return self.note(State::Unknown, first, None, Some(format!("{error:?}")));
                }
                Attempt::Refused(error) if !self.sending.idempotent => {
                    self.leaders.refresh(Duration::from_millis(100)).await;
                    return self.note(State::Fail, first, None, Some(format!("{error:?}")));
                }
                Attempt::Unknown(why) if !self.sending.idempotent => {
                    self.leaders.refresh(Duration::from_millis(100)).await;
                    return self.note(State::Unknown, first, None, Some(why));
                }
                Attempt::Refused(error) => doubt = doubt.or(Some(format!("{error:?}"))),
                Attempt::Unknown(why) => doubt = Some(why),
            }
            if Instant::now() > deadline {
                let why = format!("no ack within {DELIVERY_TIMEOUT:?}: {}", doubt.unwrap_or_default());
                self.history.note(&self.client, Op::Error { why: why.clone() });
                self.forget_id();
                return self.note(State::Unknown, first, None, Some(why));
            }
            self.leaders.refresh(self.sending.backoff).await;
            tokio::time::sleep(self.sending.backoff).await;
        }
    }

    /// Drops the producer ID: after a batch with an unknown result, its sequence numbers must not be reused.
    fn forget_id(&mut self) {
        self.id = -1;
        self.sequence = 0;
    }

    async fn take_id(&mut self) {
        let deadline = Instant::now() + DELIVERY_TIMEOUT;
        loop {
            let broker = self.leaders.some_broker().await;
            let ask = async {
                producer_id(&mut BrokerConn::connect(&broker, &self.client, self.sending.patience).await?)
                    .await
            };
            match ask.await {
                Ok(Ok(id)) => {
                    self.id = id;
                    return;
                }
                Ok(Err(error)) if !error.retriable() => {
                    self.history.note(&self.client, Op::Error { why: format!("InitProducerId: {error:?}") });
                }
                _ => {}
            }
            if Instant::now() > deadline {
                self.history.note(&self.client, Op::Error { why: "no producer id".to_owned() });
                return;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    fn note(&self, state: State, first: i64, offset: Option<i64>, why: Option<String>) {
        let partition = self.partition;
        let producer = self.number;
        let count = self.sending.records;
        let op = Op::Send { state, partition, producer, first, count, offset, why };
        self.history.note(&self.client, op);
    }

    fn batch(&self, first: i64) -> Bytes {
        let mut builder = BatchBuilder::new();
        if self.id >= 0 {
            builder = builder.producer(self.id, 0, self.sequence);
        }
        let timestamp = now_ms() as i64;
        for number in first..first + self.sending.records {
            let mut value = format!("{}/{number}/", self.number).into_bytes();
            value.resize(self.sending.record_bytes.max(value.len()), b'x');
            let record = NewRecord { timestamp, key: None, value: Some(&value), headers: &[] };
            builder.push(record).expect("it fits");
        }
        builder.build()
    }

    async fn attempt(&mut self, batch: &Bytes) -> Attempt {
        let Some((_, address, _)) = self.leaders.leader(self.partition) else {
            return Attempt::Refused(ErrorCode::LeaderNotAvailable);
        };
        if self.peer.as_ref().is_none_or(|(to, _)| *to != address) {
            match BrokerConn::connect(&address, &self.client, self.sending.patience).await {
                Ok(peer) => self.peer = Some((address, peer)),
                Err(_) => return Attempt::Refused(ErrorCode::NetworkException),
            }
        }
        let request = produce_request(&self.leaders.topic, self.partition, -1, Some(batch.clone()))
            .with_timeout_ms(ACK_TIMEOUT_MS);
        let (_, peer) = self.peer.as_mut().expect("just connected");
        let response = match peer.call_at(&request, PRODUCE_VERSION).await {
            Ok(response) => response,
            Err(error) => {
                self.peer = None;
                return Attempt::Unknown(error.to_string());
            }
        };
        let result = &response.responses[0].partition_responses[0];
        match code(result.error_code) {
            ErrorCode::None => Attempt::Acked(result.base_offset),
            // These errors are returned before the append. (NOT_LEADER_OR_FOLLOWER may also follow it, see
            // rule L11.)
            error @ (ErrorCode::NotEnoughReplicas
            | ErrorCode::UnknownTopicOrPartition
            | ErrorCode::LeaderNotAvailable) => Attempt::Refused(error),
            error if error.retriable() => Attempt::Unknown(format!("{error:?}")),
            error => Attempt::Fatal(error),
        }
    }
}
