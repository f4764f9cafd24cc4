//! The producers without transactions, and the batches of all producers.

use std::time::Duration;

use bytes::Bytes;
use ketcd_client::messages::produce_request::{PartitionProduceData, TopicProduceData};
use ketcd_client::messages::{ProduceRequest, TransactionalId};
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::messages::transactions::InitProducerId;
use ketcd_protocol::records::{BatchBuilder, NewRecord};

use super::waiting::Setback;
use super::{Clients, Connections, Failure, Need, name, succeeded};
use crate::checker::{Content, RecordId, Rule, TransactionId};
use crate::history::{Topic, TopicKind};
use crate::journal::{check, fail, now, wall_clock};

/// The last version with which a transaction needs AddPartitionsToTxn.
pub const OLD_PRODUCE: i16 = 11;

/// Records that the ledger knows, in the form in which they are sent.
pub struct Batch {
    topic: Topic,
    pub ids: Vec<RecordId>,
    request: ProduceRequest,
    created_ms: i64,
}

/// When the writes to a topic with `acks=all` have worked.
#[derive(Debug, Clone, Copy, Default)]
pub struct Writes {
    /// When the last write was sent that has been acknowledged.
    worked_at: Duration,
    /// The value of `worked_at` when a write was last refused because too few replicas were in sync.
    worked_before_refusal: Duration,
}

impl Writes {
    /// Whether a write has worked after this time, and a later one has found too few replicas in sync.
    pub fn have_stopped_since(self, time: Duration) -> bool {
        self.worked_before_refusal > time
    }

    fn note(&mut self, sent_at: Duration, outcome: &Result<(), Failure>) {
        match outcome {
            Ok(()) => self.worked_at = self.worked_at.max(sent_at),
            Err(Failure::Refused(ErrorCode::NotEnoughReplicas)) if sent_at > self.worked_at => {
                self.worked_before_refusal = self.worked_at;
            }
            Err(_) => {}
        }
    }
}

impl Batch {
    /// One to three new records.
    pub fn new(
        clients: &Clients,
        topic: Topic,
        mut builder: BatchBuilder,
        transaction: Option<TransactionId>,
    ) -> Self {
        let created_ms = wall_clock().as_millis() as i64;
        let mut add = |_| {
            let content = Content { transaction, ..content(clients, topic) };
            let id = clients.ledger.borrow_mut().send(topic, content);
            let key = content.key.to_string();
            let value = (!content.is_tombstone).then_some(&[b'v'; 40][..]);
            let label = label(id, key.as_bytes(), value);
            let record = NewRecord {
                timestamp: created_ms,
                key: Some(key.as_bytes()),
                value,
                headers: &[(b"id", Some(label.as_bytes()))],
            };
            builder.push(record).expect("the record fits");
            id
        };
        let ids = (0..clients.random(|random| random.between(1, 3))).map(&mut add).collect();
        Self { topic, ids, request: produce_request(topic, builder.build()), created_ms }
    }

    pub fn in_transaction_of(mut self, id: &str) -> Self {
        self.request.transactional_id = Some(TransactionalId(id.to_owned().into()));
        self
    }

    /// Sends the batch once, and enters its acknowledgement in the ledger.
    pub async fn send(&self, connections: &mut Connections, version: i16) -> Result<(), Failure> {
        let (leader, _) = connections.leader(self.topic)?;
        let sent_at = now();
        let response = connections.call(leader, &self.request, version).await?;
        let result = &response.responses[0].partition_responses[0];
        let outcome = succeeded(result.error_code);
        if self.request.acks == -1 {
            connections.clients.change_topic(self.topic, |state| state.writes.note(sent_at, &outcome));
        }
        outcome?;

        self.check_time(connections.clients, result.log_append_time_ms);
        for (offset, id) in (result.base_offset..).zip(&self.ids).filter(|_| self.request.acks == -1) {
            check(connections.clients.ledger.borrow_mut().acknowledge(*id, offset));
        }
        Ok(())
    }

    /// Checks the time with which a leader has stamped the batch (rule S15).
    fn check_time(&self, clients: &Clients, stamped_ms: i64) {
        /// Health warns about a clock from this difference on.
        const TOLERANCE_MS: i64 = 10_000;

        let has_stamps =
            clients.topic(self.topic).is_some_and(|state| state.settings.kind == TopicKind::LogAppendTime);
        let right = self.created_ms - TOLERANCE_MS..wall_clock().as_millis() as i64 + TOLERANCE_MS;
        if has_stamps && !right.contains(&stamped_ms) && self.created_ms > clients.clocks_settle_at.get() {
            let seconds = (stamped_ms - self.created_ms) / 1000;
            fail(Rule::WrongTime.broken(format!("{} has stamped a batch {seconds} s ahead", self.topic)));
        }
    }
}

/// The header of a record, with its id and with what its key and its value must be.
pub fn label(id: RecordId, key: &[u8], value: Option<&[u8]>) -> String {
    format!("{id} {}", crc32fast::hash(&[key, &[value.is_some().into()], value.unwrap_or_default()].concat()))
}

/// Keys are in use only for a while, so that later values do not hide the loss of a value or a tombstone.
fn content(clients: &Clients, topic: Topic) -> Content {
    let recent = clients.ledger.borrow().latest(topic) as u64 / 8;
    let is_compacted = clients.topic(topic).is_some_and(|state| state.settings.kind == TopicKind::Compacted);
    clients.random(|random| {
        let is_tombstone = is_compacted && random.once_in(10);
        let key = if is_tombstone { random.below(recent) } else { recent + random.below(3) };
        Content { key: key as usize, is_tombstone, transaction: None, created_at: now() }
    })
}

/// A request with `acks=all` for the partition of a topic.
pub fn produce_request(topic: impl ToString, records: Bytes) -> ProduceRequest {
    let partition = PartitionProduceData::default().with_records(Some(records));
    let topic = TopicProduceData::default().with_name(name(topic)).with_partition_data(vec![partition]);
    ProduceRequest::default().with_acks(-1).with_timeout_ms(10_000).with_topic_data(vec![topic])
}

/// Sends each batch once.
pub async fn plain(clients: &'static Clients, topic: Topic, acks: i16) {
    let mut connections = Connections::new(clients);
    loop {
        clients.await_cue(500).await;
        if send_new(&mut connections, topic, acks).await.is_err() {
            connections.back_off().await;
        }
    }
}

/// Sends batches without a pause, until one fails. A leader that is cut off gets far ahead of its followers.
pub async fn burst(clients: &'static Clients, topic: Topic, batches: usize) -> Result<(), Failure> {
    let mut connections = Connections::new(clients);
    for _ in 0..batches {
        send_new(&mut connections, topic, 1).await?;
    }
    Ok(())
}

async fn send_new(connections: &mut Connections, topic: Topic, acks: i16) -> Result<(), Failure> {
    if !connections.clients.is_live(topic) {
        return Ok(());
    }
    let mut batch = Batch::new(connections.clients, topic, BatchBuilder::new(), None);
    batch.request.acks = acks;
    connections.clients.change_topic(topic, |state| state.has_acks_1 |= acks == 1);
    batch.send(connections, OLD_PRODUCE).await
}

/// Repeats each batch until it is acknowledged. Only the loss or the deletion of the topic may end such a
/// producer, and a new one then takes its place.
pub async fn idempotent(clients: &'static Clients, topic: Topic) {
    let mut connections = Connections::new(clients);
    let mut setback = Setback::default();
    loop {
        let failure = write_in_sequence(&mut connections, topic, &mut setback).await;
        if clients.has_kept_offsets(topic) {
            fail(Rule::FatalError.broken(format!("the idempotent producer of {topic} has got {failure}")));
        }
        setback.note(&clients.waits, "the idempotent producer", Need::Topic(topic), failure);
        clients.until_live(topic).await;
    }
}

async fn write_in_sequence(connections: &mut Connections, topic: Topic, setback: &mut Setback) -> Failure {
    let init = async |connections: &mut Connections| {
        let response = connections.call_any(&InitProducerId::default(), 4).await?;
        succeeded(response.error.code()).map(|()| response.producer)
    };
    let producer = match connections.persist("InitProducerId", Need::InternalTopics, init).await {
        Ok(producer) => producer,
        Err(failure) => return failure,
    };

    let clients = connections.clients;
    let mut sequence = 0;
    loop {
        clients.await_cue(400).await;
        let builder = BatchBuilder::new().producer(producer.id.get(), producer.epoch.get(), sequence);
        let batch = Batch::new(clients, topic, builder, None);
        let send = async |connections: &mut Connections| batch.send(connections, OLD_PRODUCE).await;
        if let Err(failure) = connections.persist("Produce", Need::Topic(topic), send).await {
            return failure;
        }
        setback.end();
        sequence += batch.ids.len() as i32;
    }
}
