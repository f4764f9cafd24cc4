//! A transactional producer, which writes to several topics and commits an offset in each transaction.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ketcd_base::types::Producer;
use ketcd_protocol::messages::transactions::{
    AddOffsetsToTxn, AddPartitionsToTxn, EndTxn, InitProducerId, NO_PRODUCER, Partitions, TxnCommitPartition,
    TxnCommitTopic, TxnOffsetCommit,
};
use ketcd_protocol::records::BatchBuilder;
use ketcd_protocol::records::batch::ATTRIBUTE_TRANSACTIONAL;

use super::connections::Coordinator;
use super::group::check_committed;
use super::producer::{Batch, OLD_PRODUCE};
use super::waiting::Setback;
use super::{Clients, Connections, Failure, Need, Pace, succeeded};
use crate::checker::TransactionId;
use crate::history::{Habits, Protocol, Topic};
use crate::journal::{check, note, now, pause};

struct Transactions {
    connections: Connections,
    habits: Habits,
    /// The transactional id, which is also the name of the group for the offsets.
    id: Arc<str>,
    producer: Producer,
    /// The next sequence number of each topic.
    sequences: BTreeMap<Topic, i32>,
    setback: Setback,
}

/// Runs transactions until the history ends. After a fatal error, a new producer fences the old one.
pub async fn run(clients: &'static Clients, habits: Habits) {
    let mut connections = Connections::new(clients);
    loop {
        let number = clients.transactional_ids.replace(clients.transactional_ids.get() + 1);
        let id = format!("{:?}-{number}", habits.protocol).to_lowercase().into();
        let mut transactions = Transactions {
            connections,
            habits,
            id,
            producer: NO_PRODUCER,
            sequences: BTreeMap::new(),
            setback: Setback::default(),
        };
        while let Err(failure) = transactions.work().await {
            note(format_args!("the transactional producer {} has got {failure}", transactions.id));
            transactions.setback.note(
                &clients.waits,
                "a whole transaction",
                Need::Transaction(None),
                failure,
            );
            clients.think(500).await;
        }
        connections = transactions.connections;
    }
}

impl Transactions {
    /// Runs the transactions of one transactional id.
    async fn work(&mut self) -> Result<(), Failure> {
        let clients = self.connections.clients;
        self.init().await?;
        loop {
            // Transactions that end at once need longer pauses, because they cost most of a history's time.
            clients.await_cue(if clients.pace.get() == Pace::Usual { 200 } else { 2000 }).await;
            let mut topics = clients.live_topics();
            topics.retain(|topic| clients.topic(*topic).is_some_and(|state| state.settings.has_transactions));
            if topics.is_empty() {
                pause(2000).await;
            } else {
                let length = clients.random(|random| random.below(self.habits.seconds * 1000));
                let length = Duration::from_millis(length);
                self.transact(&topics, if self.setback.lasts() { now() } else { now() + length }).await?;
            }
            self.setback.end();
            if !self.habits.keeps_id {
                return Ok(());
            }
        }
    }

    async fn init(&mut self) -> Result<(), Failure> {
        let request = InitProducerId { id: Some(self.id.clone()), timeout_ms: 60_000, producer: NO_PRODUCER };
        let init = async |connections: &mut Connections| {
            let response =
                connections.call_coordinator(Coordinator::Transactions(&self.id), &request, 4).await?;
            succeeded(response.error.code()).map(|()| response.producer)
        };
        self.producer = self.connections.persist("InitProducerId", Need::Transaction(None), init).await?;
        self.sequences.clear();
        Ok(())
    }

    async fn transact(&mut self, topics: &[Topic], until: Duration) -> Result<(), Failure> {
        let clients = self.connections.clients;
        let transaction = clients.ledger.borrow_mut().begin_transaction();
        let mut added = Vec::new();
        for _ in 0..clients.random(|random| random.between(1, 4)) {
            let topic = clients.random(|random| random.pick(topics));
            if !added.contains(&topic) {
                self.add_partition(topic).await?;
                added.push(topic);
            }
            self.write(topic, transaction).await?;
            clients.think(50).await;
        }
        // An accident that begins meanwhile meets the end of the transaction, and not only its writes.
        while now() < until && clients.pace.get() == Pace::Usual {
            pause(200).await;
        }

        let has_offset = clients.random(|random| random.chance(50));
        let topic = topics[0];
        let offset = transaction as i64;
        if has_offset {
            self.send_offset(topic, offset).await?;
        }
        let commits = clients.random(|random| random.chance(60));
        if commits && has_offset {
            clients.with_commits(topic, &self.id, |commits| commits.leave_unconfirmed(offset));
        }
        self.end(transaction, commits).await?;
        if commits && has_offset {
            clients.with_commits(topic, &self.id, |commits| commits.confirm(offset));
        }
        check_committed(&mut self.connections, &self.id, &[topic], Need::Transaction(None)).await
    }

    async fn add_partition(&mut self, topic: Topic) -> Result<(), Failure> {
        if self.habits.protocol == Protocol::New {
            return Ok(());
        }
        let mut partitions = Partitions::default();
        partitions.insert(&topic.to_string().into(), 0);
        let (id, producer) = (self.id.clone(), self.producer);
        let request = AddPartitionsToTxn { id, producer, partitions, transactions: Vec::new() };
        let add = async |connections: &mut Connections| {
            let response =
                connections.call_coordinator(Coordinator::Transactions(&self.id), &request, 3).await?;
            succeeded(response.topics[0].1[0].error.code())
        };
        self.connections.persist("AddPartitionsToTxn", Need::Transaction(Some(topic)), add).await
    }

    async fn write(&mut self, topic: Topic, transaction: TransactionId) -> Result<(), Failure> {
        let sequence = self.sequences.entry(topic).or_default();
        let builder =
            BatchBuilder::new().producer(self.producer.id.get(), self.producer.epoch.get(), *sequence);
        let builder = builder.attributes(ATTRIBUTE_TRANSACTIONAL);
        let batch = Batch::new(self.connections.clients, topic, builder, Some(transaction));
        let batch = batch.in_transaction_of(&self.id);
        *sequence += batch.ids.len() as i32;

        let version = self.version(OLD_PRODUCE, 12);
        let send = async |connections: &mut Connections| batch.send(connections, version).await;
        self.connections.persist("Produce in a transaction", Need::Transaction(Some(topic)), send).await
    }

    async fn send_offset(&mut self, topic: Topic, offset: i64) -> Result<(), Failure> {
        let (id, producer) = (self.id.clone(), self.producer);
        if self.habits.protocol == Protocol::Old {
            let request = AddOffsetsToTxn { id: id.clone(), producer, group: id.clone() };
            let add = async |connections: &mut Connections| {
                succeeded(
                    connections
                        .call_coordinator(Coordinator::Transactions(&id), &request, 3)
                        .await?
                        .error
                        .code(),
                )
            };
            self.connections.persist("AddOffsetsToTxn", Need::Transaction(None), add).await?;
        }

        let partitions = vec![TxnCommitPartition { offset, ..Default::default() }];
        let topics =
            vec![TxnCommitTopic { name: topic.to_string().into(), partitions, ..Default::default() }];
        let request =
            TxnOffsetCommit { id: id.clone(), group: id.clone(), producer, topics, ..Default::default() };
        let version = self.version(3, 5);
        let commit = async |connections: &mut Connections| {
            let response = connections.call_coordinator(Coordinator::Group(&id), &request, version).await?;
            succeeded(response.topics[0].partitions[0].error.code())
        };
        self.connections.persist("TxnOffsetCommit", Need::Transaction(Some(topic)), commit).await
    }

    async fn end(&mut self, transaction: TransactionId, commits: bool) -> Result<(), Failure> {
        let ledger = &self.connections.clients.ledger;
        if commits {
            ledger.borrow_mut().request_commit(transaction);
        }
        let request = EndTxn { id: self.id.clone(), producer: self.producer, commits, ..Default::default() };
        let version = self.version(3, 5);
        let end = async |connections: &mut Connections| {
            let response =
                connections.call_coordinator(Coordinator::Transactions(&self.id), &request, version).await?;
            succeeded(response.error.code()).map(|()| response.producer)
        };
        let next = self.connections.persist("EndTxn", Need::Transaction(None), end).await?;
        check(ledger.borrow_mut().decide(transaction, commits, || "EndTxn has succeeded".to_owned()));

        if self.habits.protocol == Protocol::New {
            self.producer = next;
            self.sequences.clear();
        }
        Ok(())
    }

    fn version(&self, old: i16, new: i16) -> i16 {
        if self.habits.protocol == Protocol::Old { old } else { new }
    }
}
