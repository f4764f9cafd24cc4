//! A producer instance with a transactional id, of Kafka 4 (KIP-890) or older. It has one request in flight.

use std::collections::{BTreeMap, VecDeque};

use ketcd_base::types::{Producer, ProducerEpoch, ProducerId};
use ketcd_coordinator::group::OFFSETS_TOPIC;
use ketcd_coordinator::group::command::{
    CommitPartition, CommitTopic, OffsetCommit, TransactionOffsetCommit,
};
use ketcd_coordinator::transaction::command::{AddToTransaction, Command, EndTxn, Init};
use ketcd_coordinator::transaction::state::{Partitions, TransactionalId};
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::records::batch::BatchHeader;

use super::network::{Offsets, PartitionId, Produce, Request, Response};
use super::{GROUP, TOPIC, topic_id};

/// Attributes of a transactional batch.
const TRANSACTIONAL: i16 = 0x10;
/// Refusals and time-outs after which a producer gives up.
const REFUSALS_MAX: u32 = 60;
const TIMEOUTS_MAX: u32 = 4;
const END_TXN_TIMEOUTS_MAX: u32 = 12;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// InitProducerId, of a new instance or after an error (KIP-360).
    Init {
        resumes: bool,
    },
    /// AddPartitionsToTxn and AddOffsetsToTxn of older clients.
    AddPartitions,
    AddOffsets,
    Produce {
        partition: i32,
        number: u64,
    },
    Offsets,
    End,
}

/// What a producer does after an answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NextAction {
    /// Go on with the next step.
    GoOn,
    /// Send the request again after a pause.
    Retry,
    /// The instance ends.
    Dies,
}

#[derive(Debug)]
pub struct Client {
    /// The number of its transactional id.
    pub slot: usize,
    pub is_new: bool,
    pub timeout_ms: i32,
    /// What it got when it started.
    pub first: Option<Producer>,
    pub producer: Producer,
    /// The next sequence for each partition.
    sequences: BTreeMap<i32, i32>,
    pub steps: VecDeque<Step>,
    /// The number of its transaction.
    pub transaction: u64,
    pub commits: bool,
    pub attempt: u64,
    refusals: u32,
    timeouts: u32,
    pub is_dead: bool,
}

pub fn transactional_id(slot: usize) -> TransactionalId {
    format!("x{slot}").into()
}

impl Client {
    pub fn new(slot: usize, is_new: bool, timeout_ms: i32) -> Self {
        Self {
            slot,
            is_new,
            timeout_ms,
            first: None,
            producer: Producer { id: ProducerId(-1), epoch: ProducerEpoch(-1) },
            sequences: BTreeMap::new(),
            steps: VecDeque::from([Step::Init { resumes: false }]),
            transaction: 0,
            commits: false,
            attempt: 0,
            refusals: 0,
            timeouts: 0,
            is_dead: false,
        }
    }

    /// Begins a transaction with one record for each of these partitions.
    pub fn begin(&mut self, transaction: u64, records: &[(i32, u64)], has_offsets: bool, commits: bool) {
        self.transaction = transaction;
        self.commits = commits;
        let produce = records
            .iter()
            .map(|(partition, number)| Step::Produce { partition: *partition, number: *number });
        self.steps = produce.collect();
        if has_offsets {
            self.steps.push_back(Step::Offsets);
        }
        if !self.is_new {
            self.steps.push_front(Step::AddPartitions);
            if has_offsets {
                self.steps.insert(1, Step::AddOffsets);
            }
        }
        self.steps.push_back(Step::End);
    }

    /// The request of the present step, and who gets it.
    pub fn request(&self) -> Option<(PartitionId, Request)> {
        let id = transactional_id(self.slot);
        let add = |partitions, verify_only| AddToTransaction {
            id: id.clone(),
            producer: self.producer,
            partitions,
            verify_only,
        };
        let command = match *self.steps.front()? {
            Step::Init { resumes } => Command::Init(Init {
                id,
                timeout_ms: self.timeout_ms,
                expected: resumes.then_some(self.producer),
                fresh: None,
            }),
            Step::AddPartitions => {
                let mut all = Partitions::default();
                for step in &self.steps {
                    if let Step::Produce { partition, .. } = step {
                        all.insert(&TOPIC.into(), *partition);
                    }
                }
                Command::Add(add(all, false))
            }
            Step::AddOffsets => Command::Add(add(one(OFFSETS_TOPIC, 0), false)),
            Step::Produce { partition, number } => {
                let header = self.header(partition);
                let add = add(one(TOPIC, partition), !self.is_new);
                return Some((
                    PartitionId::Data(partition),
                    Request::Produce(Produce { header, number, add }),
                ));
            }
            Step::Offsets => {
                let commit = TransactionOffsetCommit {
                    commit: self.offsets(),
                    producer: self.producer,
                    verification: None,
                };
                let add = add(one(OFFSETS_TOPIC, 0), !self.is_new);
                return Some((PartitionId::Groups, Request::Offsets(Offsets { commit, add })));
            }
            Step::End => Command::End(EndTxn {
                id,
                producer: self.producer,
                commits: self.commits,
                bumps_epoch: self.is_new,
                fresh: None,
            }),
        };
        Some((PartitionId::Transactions, Request::Transaction(command)))
    }

    fn header(&self, partition: i32) -> BatchHeader {
        BatchHeader {
            base_offset: 0,
            batch_length: 49,
            partition_leader_epoch: 0,
            magic: 2,
            crc: 0,
            attributes: TRANSACTIONAL,
            last_offset_delta: 0,
            base_timestamp: 0,
            max_timestamp: 0,
            producer_id: self.producer.id.get(),
            producer_epoch: self.producer.epoch.get(),
            base_sequence: self.sequences.get(&partition).copied().unwrap_or_default(),
            record_count: 1,
        }
    }

    /// The offset of the partition with the number of the transaction.
    fn offsets(&self) -> OffsetCommit {
        let index = i32::try_from(self.transaction).unwrap();
        let partition =
            CommitPartition { index, offset: 1, leader_epoch: 0, metadata: None, ..Default::default() };
        OffsetCommit {
            group: GROUP.into(),
            generation: -1,
            topics: vec![CommitTopic { name: TOPIC.into(), id: topic_id(), partitions: vec![partition] }],
            ..OffsetCommit::default()
        }
    }

    /// Handles the answer to the last attempt.
    pub fn answered(&mut self, response: &Response) -> NextAction {
        let code = match response {
            Response::Continue(next) => {
                if *next != self.producer {
                    self.sequences.clear();
                }
                self.producer = *next;
                self.first.get_or_insert(*next);
                ErrorCode::None
            }
            Response::Code(code) => *code,
            Response::OtherTransaction(_) => unreachable!("only a marker gets this answer"),
        };
        if code.is_none() {
            if let Some(Step::Produce { partition, .. }) = self.steps.pop_front() {
                *self.sequences.entry(partition).or_default() += 1;
            }
            self.refusals = 0;
            self.timeouts = 0;
            return NextAction::GoOn;
        }
        if is_retriable(code) {
            self.refusals += 1;
            return if self.refusals < REFUSALS_MAX { NextAction::Retry } else { self.gives_up() };
        }
        self.gives_up()
    }

    /// The last attempt was not answered in time.
    pub fn timed_out(&mut self) -> NextAction {
        self.timeouts += 1;
        let most = match self.steps.front() {
            Some(Step::End | Step::Init { .. }) => END_TXN_TIMEOUTS_MAX,
            _ => TIMEOUTS_MAX,
        };
        if self.timeouts < most {
            return NextAction::Retry;
        }
        // An answer that still arrives must not count for the next step.
        self.attempt += 1;
        self.gives_up()
    }

    /// Aborts the transaction. If it does not end, the producer continues with another epoch, and only an
    /// instance that does not get one ends.
    fn gives_up(&mut self) -> NextAction {
        self.refusals = 0;
        self.timeouts = 0;
        let resume = Step::Init { resumes: true };
        self.steps = match self.steps.front() {
            Some(Step::Init { .. }) | None => {
                self.is_dead = true;
                return NextAction::Dies;
            }
            Some(Step::End) => VecDeque::from([resume]),
            Some(_) => {
                self.commits = false;
                // Without a new epoch, the sequences are not known any more.
                std::iter::once(Step::End).chain((!self.is_new).then_some(resume)).collect()
            }
        };
        NextAction::GoOn
    }
}

fn one(topic: &str, partition: i32) -> Partitions {
    let mut partitions = Partitions::default();
    partitions.insert(&topic.into(), partition);
    partitions
}

const fn is_retriable(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::ConcurrentTransactions
            | ErrorCode::CoordinatorNotAvailable
            | ErrorCode::CoordinatorLoadInProgress
            | ErrorCode::NotCoordinator
            | ErrorCode::NotLeaderOrFollower
            | ErrorCode::UnknownServerError
    )
}
