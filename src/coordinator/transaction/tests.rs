//! Tests of the coordinator's logic, without a log. After every step, a replay of the records must give the
//! same state.

use std::sync::{Arc, LazyLock};

use ketcd_base::types::{LeaderEpoch, Producer, ProducerEpoch, ProducerId};
use ketcd_config::TransactionConfig;
use ketcd_metadata::image::ClusterImage;
use ketcd_protocol::error::ErrorCode;

use super::command::{
    AddToTransaction, Command, Describe, DescribedTransaction, EndTxn, Ended, Init, Response, TxnError,
    WriteMarkers,
};
use super::records::Record;
use super::shard::TransactionShard;
use super::state::{Partitions, State};
use crate::runtime::testing::standalone::StandaloneShard;
use crate::runtime::{CoordinatorResult, LogRecord as _, Now, Ticket};

const TIMEOUT_MS: i32 = 60_000;

/// A coordinator with one transactional id in use.
#[derive(Default)]
struct World {
    shard: StandaloneShard<TransactionShard>,
    now: Now,
    records: Vec<Record>,
    responses: Vec<(Ticket, Response)>,
    tasks: Vec<WriteMarkers>,
    tickets: u64,
    ids: i64,
}

static SETTINGS: LazyLock<TransactionConfig> = LazyLock::new(TransactionConfig::default);

const fn producer(id: i64, epoch: i16) -> Producer {
    Producer { id: ProducerId(id), epoch: ProducerEpoch(epoch) }
}

fn partitions(indexes: &[i32]) -> Partitions {
    let mut partitions = Partitions::default();
    let topic = Arc::from("t");
    indexes.iter().for_each(|index| partitions.insert(&topic, *index));
    partitions
}

impl World {
    fn take(&mut self, result: CoordinatorResult<TransactionShard>) {
        for record in &result.records {
            let (key, value) = record.encode();
            assert_eq!(Record::decode(&key, value.as_deref()).unwrap().as_ref(), Some(record));
        }
        self.records.extend(result.records);
        self.responses.extend(result.responses);
        self.tasks.extend(result.tasks);
    }

    /// Sends a command; its answer may come later.
    fn send(&mut self, command: Command) -> Ticket {
        self.tickets += 1;
        let ticket = Ticket(self.tickets);
        let result = self.shard.step(self.now, &SETTINGS, &ClusterImage::default(), ticket, command);
        self.take(result);
        ticket
    }

    fn respond(&mut self, ticket: Ticket) -> Option<Response> {
        let place = self.responses.iter().position(|(answered, _)| *answered == ticket)?;
        Some(self.responses.swap_remove(place).1)
    }

    fn ask(&mut self, command: Command) -> Response {
        let ticket = self.send(command);
        self.respond(ticket).expect("an answer at once")
    }

    fn pass(&mut self, ms: i64) {
        self.now.moment = self.now.moment.plus_ms(ms);
        self.now.wall_ms += ms;
        let result = self.shard.tick(self.now, &SETTINGS, &ClusterImage::default());
        self.take(result);
    }

    /// Another broker loads the log.
    fn fail_over(&mut self) {
        self.shard = StandaloneShard::default();
        self.records.iter().cloned().for_each(|record| self.shard.replay(record));
        self.tasks.clear();
        let result = self.shard.loaded(self.now, &SETTINGS, &ClusterImage::default());
        self.take(result);
    }

    fn init_with(&mut self, expected: Option<Producer>) -> Ticket {
        self.ids += 1;
        let fresh = Some(ProducerId(self.ids));
        self.send(Command::Init(Init { id: "x".into(), timeout_ms: TIMEOUT_MS, expected, fresh }))
    }

    fn init(&mut self) -> Producer {
        let ticket = self.init_with(None);
        match self.respond(ticket) {
            Some(Response::Init(Ok(producer))) => producer,
            other => panic!("{other:?}"),
        }
    }

    fn add(&mut self, producer: Producer, indexes: &[i32]) -> Ticket {
        let partitions = partitions(indexes);
        self.send(Command::Add(AddToTransaction { id: "x".into(), producer, partitions, verify_only: false }))
    }

    fn added(&mut self, producer: Producer, indexes: &[i32]) -> ErrorCode {
        let ticket = self.add(producer, indexes);
        match self.respond(ticket) {
            Some(Response::Add(code)) => code,
            other => panic!("{other:?}"),
        }
    }

    fn end(&mut self, producer: Producer, commits: bool, bumps_epoch: bool) -> Ended {
        self.ids += 1;
        let fresh = Some(ProducerId(self.ids));
        match self.ask(Command::End(EndTxn { id: "x".into(), producer, commits, bumps_epoch, fresh })) {
            Response::End(ended) => ended,
            other => panic!("{other:?}"),
        }
    }

    fn write_markers(&mut self) {
        for task in std::mem::take(&mut self.tasks) {
            self.send(Command::MarkersWritten(task));
        }
    }

    fn described(&mut self) -> DescribedTransaction {
        let Response::Describe(Some(described)) = self.ask(Command::Describe(Describe("x".into()))) else {
            panic!("unknown id")
        };
        described
    }
}

const fn refused(code: ErrorCode) -> Ended {
    Err(TxnError::Code(code))
}

#[test]
fn transaction_is_complete_when_every_partition_has_its_marker() {
    let mut world = World::default();
    let producer = world.init();
    assert_eq!(world.added(producer, &[0, 1]), ErrorCode::None);
    assert_eq!(world.added(producer, &[1, 2]), ErrorCode::None);
    assert_eq!(world.end(producer, true, false), Ok(producer));
    assert_eq!(&*world.described().state, State::PrepareCommit.name());
    let task = world.tasks[0].clone();
    assert_eq!((task.commits, task.coordinator_epoch, task.producer), (true, LeaderEpoch(1), producer));
    assert_eq!(task.partitions, partitions(&[0, 1, 2]));
    world.write_markers();
    let described = world.described();
    assert_eq!((&*described.state, described.started_ms), ("CompleteCommit", -1));
    assert!(described.partitions.is_empty());
    assert_eq!(world.end(producer, true, false), Ok(producer), "a repetition");
    assert_eq!(world.end(producer, false, false), refused(ErrorCode::InvalidTxnState));
}

#[test]
fn each_transaction_has_its_own_epoch_and_repeated_end_returns_the_same_one() {
    let mut world = World::default();
    let first = world.init();
    world.added(first, &[0]);
    let next = producer(first.id.get(), first.epoch.get() + 1);
    assert_eq!(world.end(first, true, true), Ok(next));
    assert_eq!(world.tasks[0].producer, next, "markers fence delayed records of the transaction");
    world.write_markers();
    assert_eq!(world.end(first, true, true), Ok(next), "the answer was lost");
    assert_eq!(world.end(first, false, true), refused(ErrorCode::InvalidTxnState));
    assert_eq!(world.added(next, &[0]), ErrorCode::None);
    // KAFKA-17754: the delayed request must not end the next transaction.
    assert_eq!(world.added(first, &[1]), ErrorCode::ProducerFenced);
    let delayed = world.end(first, true, true);
    assert!(matches!(delayed, Err(TxnError::Code(_))), "{delayed:?}");
    assert_eq!(&*world.described().state, State::Ongoing.name());
}

#[test]
fn earlier_instance_that_ends_its_transaction_again_is_fenced() {
    let mut world = World::default();
    let first = world.init();
    world.added(first, &[0]);
    let next = producer(first.id.get(), first.epoch.get() + 1);
    assert_eq!(world.end(first, true, true), Ok(next));
    world.write_markers();
    world.init();
    assert_eq!(world.end(next, false, true), refused(ErrorCode::ProducerFenced));
}

#[test]
fn next_transaction_waits_for_markers_of_the_one_before() {
    let mut world = World::default();
    let producer = world.init();
    world.added(producer, &[0]);
    world.end(producer, true, false).unwrap();
    let waiting = world.add(producer, &[1]);
    assert_eq!(world.respond(waiting), None);
    world.write_markers();
    assert_eq!(world.respond(waiting), Some(Response::Add(ErrorCode::None)));
    assert_eq!(world.described().partitions, partitions(&[1]));
    world.end(producer, true, false).unwrap();
    let waiting = world.add(producer, &[2]);
    world.pass(500);
    assert_eq!(world.respond(waiting), Some(Response::Add(ErrorCode::ConcurrentTransactions)));
}

#[test]
fn new_instance_aborts_transaction_of_the_old_one_and_fences_it() {
    let mut world = World::default();
    let old = world.init();
    world.added(old, &[0]);
    let ticket = world.init_with(None);
    assert_eq!(world.respond(ticket), None, "it waits for the markers");
    assert!(!world.tasks[0].commits);
    assert_eq!(world.end(old, true, false), refused(ErrorCode::ProducerFenced));
    world.write_markers();
    let Some(Response::Init(Ok(new))) = world.respond(ticket) else { panic!("no answer") };
    assert_eq!((new.id, new.epoch), (old.id, ProducerEpoch(2)));
    assert_eq!(world.added(old, &[0]), ErrorCode::ProducerFenced);
    let resumed = world.init_with(Some(old));
    assert_eq!(world.respond(resumed), Some(Response::Init(refused(ErrorCode::ProducerFenced))));
    let resumed = world.init_with(Some(new));
    let Some(Response::Init(Ok(newer))) = world.respond(resumed) else { panic!("no answer") };
    let repeated = world.init_with(Some(new));
    assert_eq!(world.respond(repeated), Some(Response::Init(Ok(newer))), "the answer was lost");
}

#[test]
fn transaction_is_aborted_after_its_timeout_also_after_a_failover() {
    for fails_over in [false, true] {
        let mut world = World::default();
        let producer = world.init();
        world.added(producer, &[0]);
        world.pass(i64::from(TIMEOUT_MS) - 1);
        if fails_over {
            world.fail_over();
        }
        assert_eq!(&*world.described().state, State::Ongoing.name());
        world.pass(1);
        assert_eq!(&*world.described().state, State::PrepareAbort.name());
        assert_eq!(world.end(producer, true, false), refused(ErrorCode::ProducerFenced));
        world.write_markers();
        assert_eq!(&*world.described().state, State::CompleteAbort.name());
    }
}

/// As Kafka 4.3: a pause that is longer than the timeout does not end the producer.
#[test]
fn producer_continues_after_it_aborts_a_transaction_that_timed_out() {
    let mut world = World::default();
    let late = world.init();
    world.added(late, &[0]);
    world.pass(i64::from(TIMEOUT_MS));
    assert!(world.tasks[0].has_new_epoch, "a late marker must not end the next transaction");
    world.write_markers();
    assert_eq!(world.end(late, true, true), refused(ErrorCode::InvalidTxnState));
    let next = producer(late.id.get(), late.epoch.get() + 1);
    assert_eq!(world.end(late, false, true), Ok(next));
    assert_eq!(world.added(next, &[0]), ErrorCode::None);
    assert_eq!(world.added(late, &[0]), ErrorCode::ProducerFenced);
}

type Outcome = Result<i16, ErrorCode>;

/// The epoch that a producer gets from InitProducerId, or from EndTxn with this outcome and protocol.
fn epoch_from(world: &mut World, producer: Producer, end: Option<(bool, bool)>) -> Outcome {
    let ended = match end {
        Some((commits, bumps_epoch)) => world.end(producer, commits, bumps_epoch),
        None => {
            let ticket = world.init_with(Some(producer));
            let Some(Response::Init(ended)) = world.respond(ticket) else { panic!("no answer") };
            ended
        }
    };
    world.write_markers();
    match ended {
        Err(TxnError::NeedsProducerId) => panic!("{producer:?} needs an id"),
        ended => ended.map(|next| next.epoch.get()).map_err(TxnError::code),
    }
}

/// The answers were compared with the answers of Apache Kafka 4.3.1, which has no failover in between.
#[test]
fn producer_that_lost_an_answer_continues_from_every_state() {
    const FENCED: Outcome = Err(ErrorCode::ProducerFenced);
    const INVALID: Outcome = Err(ErrorCode::InvalidTxnState);
    let continued: fn(&mut World, Producer) = |world, first| {
        world.init_with(Some(first));
    };
    let committed: fn(&mut World, Producer) = |world, first| {
        world.added(first, &[0]);
        world.end(first, true, true).unwrap();
    };
    let aborted: fn(&mut World, Producer) = |world, first| {
        world.added(first, &[0]);
        world.end(first, false, true).unwrap();
    };
    let timed_out: fn(&mut World, Producer) = |world, first| {
        world.added(first, &[0]);
        world.pass(i64::from(TIMEOUT_MS));
    };
    // InitProducerId; EndTxn that aborts and commits, with a new epoch for each transaction and without.
    let requests = [None, Some((false, true)), Some((true, true)), Some((false, false)), Some((true, false))];
    // Each state has epoch 1. The answers are to epoch 0, for a producer that does not know that, and to
    // epoch 1.
    let states = [
        (continued, [Ok(1), FENCED, FENCED, FENCED, FENCED], [Ok(2), Ok(2), INVALID, INVALID, INVALID]),
        (committed, [Ok(1), INVALID, Ok(1), FENCED, FENCED], [Ok(2), Ok(2), INVALID, INVALID, Ok(1)]),
        (aborted, [Ok(1), Ok(1), INVALID, FENCED, FENCED], [Ok(2), Ok(2), INVALID, Ok(1), INVALID]),
        (timed_out, [Ok(1), Ok(1), INVALID, FENCED, FENCED], [Ok(2), Ok(2), INVALID, Ok(1), INVALID]),
    ];
    for (number, (reach, to_before, to_present)) in states.into_iter().enumerate() {
        for (epoch, expected) in [(0, to_before), (1, to_present)] {
            for ((request, expected), fails_over) in
                requests.into_iter().zip(expected).flat_map(|cell| [(cell, false), (cell, true)])
            {
                let mut world = World::default();
                let first = world.init();
                reach(&mut world, first);
                world.write_markers();
                for attempt in 0..2 {
                    if fails_over {
                        world.fail_over();
                    }
                    let outcome = epoch_from(&mut world, producer(first.id.get(), epoch), request);
                    assert_eq!(outcome, expected, "state {number}, epoch {epoch}, {request:?}, {attempt}");
                }
            }
        }
    }
}

/// The markers may take longer than the client waits.
#[test]
fn producer_that_continues_during_its_transaction_may_have_to_ask_again() {
    let mut world = World::default();
    let first = world.init();
    world.added(first, &[0]);
    let early = world.init_with(Some(first));
    world.pass(500);
    assert_eq!(world.respond(early), Some(Response::Init(Err(TxnError::Incomplete))));
    world.write_markers();
    assert_eq!(epoch_from(&mut world, first, None), Ok(1));
}

#[test]
fn producer_whose_transaction_timed_out_in_the_last_epoch_gets_a_new_id() {
    for request in [None, Some((false, true))] {
        let mut world = World::default();
        let last = producer(world.init().id.get(), i16::MAX - 1);
        world.records.last_mut().unwrap().value.as_mut().unwrap().producer = last;
        world.fail_over();
        world.added(last, &[0]);
        world.pass(i64::from(TIMEOUT_MS));
        world.write_markers();
        for _ in 0..2 {
            assert_eq!(epoch_from(&mut world, last, request), Ok(0));
            let next = world.described().producer;
            assert_ne!(next.id, last.id);
            assert_eq!(world.added(last, &[0]), ErrorCode::InvalidProducerIdMapping);
        }
        let next = world.described().producer;
        assert_eq!(world.added(next, &[0]), ErrorCode::None);
    }
}

#[test]
fn markers_are_written_again_after_a_failover() {
    let mut world = World::default();
    let producer = world.init();
    world.added(producer, &[0, 1]);
    world.end(producer, true, true).unwrap();
    let before = world.tasks.clone();
    world.fail_over();
    assert_eq!(world.tasks, before);
    world.write_markers();
    assert_eq!(&*world.described().state, State::CompleteCommit.name());
    world.fail_over();
    assert!(world.tasks.is_empty());
}

#[test]
fn producer_gets_new_id_when_its_epochs_are_used_up() {
    let mut world = World::default();
    let mut producer = world.init();
    let first = producer.id;
    for _ in 0..i32::from(i16::MAX) + 5 {
        assert_eq!(world.added(producer, &[0]), ErrorCode::None);
        let Ok(next) = world.end(producer, true, true) else { panic!("refused") };
        world.write_markers();
        assert_eq!(world.end(producer, true, true), Ok(next), "repeated");
        producer = next;
    }
    assert!(producer.id != first && producer.epoch.get() < 10, "{producer:?}");
}

/// The answer to EndTxn has the new id, and the producer does not wait for the markers.
#[test]
fn next_transaction_waits_for_markers_also_if_the_producer_id_is_replaced() {
    let mut world = World::default();
    let last = producer(world.init().id.get(), i16::MAX - 1);
    world.records.last_mut().unwrap().value.as_mut().unwrap().producer = last;
    world.fail_over();
    assert_eq!(world.added(last, &[0]), ErrorCode::None);
    let Ok(next) = world.end(last, true, true) else { panic!("refused") };
    assert_ne!(next.id, last.id);
    let early = world.add(next, &[0]);
    assert_eq!(world.respond(early), None);
    world.write_markers();
    assert_eq!(world.respond(early), Some(Response::Add(ErrorCode::None)));
}

/// Otherwise it would continue with the same id and epoch as the instance that fenced it.
#[test]
fn fenced_producer_stays_fenced_when_the_producer_id_is_replaced() {
    let mut world = World::default();
    let id = world.init().id.get();
    let last = producer(id, i16::MAX - 1);
    world.records.last_mut().unwrap().value.as_mut().unwrap().producer = last;
    world.fail_over();
    assert_eq!(world.added(last, &[0]), ErrorCode::None);
    let Ok(next) = world.end(last, false, true) else { panic!("refused") };
    world.write_markers();
    assert_eq!(world.end(last, false, true), Ok(next), "repeated");
    let fenced = producer(id, i16::MAX - 3);
    assert_eq!(world.end(fenced, false, true), refused(ErrorCode::InvalidProducerIdMapping));
    let resumed = world.init_with(Some(fenced));
    assert_eq!(world.respond(resumed), Some(Response::Init(refused(ErrorCode::ProducerFenced))));
}

#[test]
fn verification_finds_only_partitions_of_the_ongoing_transaction() {
    let mut world = World::default();
    let producer = world.init();
    let verify = |world: &mut World, indexes: &[i32]| {
        let partitions = partitions(indexes);
        world.ask(Command::Add(AddToTransaction { id: "x".into(), producer, partitions, verify_only: true }))
    };
    assert_eq!(verify(&mut world, &[0]), Response::Add(ErrorCode::TransactionAbortable));
    world.added(producer, &[0, 1]);
    assert_eq!(verify(&mut world, &[0, 1]), Response::Add(ErrorCode::None));
    assert_eq!(verify(&mut world, &[2]), Response::Add(ErrorCode::TransactionAbortable));
}

#[test]
fn unused_ids_expire_and_ongoing_transactions_do_not() {
    let mut world = World::default();
    let producer = world.init();
    world.fail_over();
    world.pass(SETTINGS.id_expiration_ms);
    assert_eq!(world.described().producer, producer);
    world.pass(SETTINGS.id_expiration_check_ms);
    assert_eq!(world.ask(Command::Describe(Describe("x".into()))), Response::Describe(None));
    assert_eq!(world.records.last().unwrap().value, None);
    let unknown = world.added(producer, &[0]);
    assert_eq!(unknown, ErrorCode::InvalidProducerIdMapping);
}

#[test]
fn records_of_kafkas_first_version_are_read() {
    // Version 0: producer 7, epoch 2, timeout 1000, Ongoing, topic "t" with partition 3, updated at 5,
    // started at 4.
    let mut value = vec![0, 0];
    value.extend(7_i64.to_be_bytes());
    value.extend(2_i16.to_be_bytes());
    value.extend(1000_i32.to_be_bytes());
    value.push(1);
    value.extend([0, 0, 0, 1, 0, 1, b't', 0, 0, 0, 1, 0, 0, 0, 3]);
    value.extend(5_i64.to_be_bytes());
    value.extend(4_i64.to_be_bytes());
    let record = Record::decode(&[0, 0, 0, 1, b'x'], Some(&value)).unwrap().unwrap();
    let transaction = record.value.unwrap();
    assert_eq!((&*record.id, transaction.producer, transaction.state), ("x", producer(7, 2), State::Ongoing));
    assert_eq!((transaction.partitions, transaction.started_ms), (partitions(&[3]), 4));
    value[16] = 9;
    assert!(Record::decode(&[0, 0, 0, 1, b'x'], Some(&value)).is_err(), "unknown state");
}

/// Apache Kafka keeps the version of the last transaction when another instance starts.
#[test]
fn fenced_producer_stays_fenced_when_the_state_comes_from_apache_kafka() {
    // Version 1: producer 7, epoch 2, timeout 1000, Empty, no partitions, updated at 5, no start; previous id
    // 7, client version 2.
    let mut value = vec![0, 1];
    value.extend(7_i64.to_be_bytes());
    value.extend(2_i16.to_be_bytes());
    value.extend(1000_i32.to_be_bytes());
    value.extend([0, 0]);
    value.extend(5_i64.to_be_bytes());
    value.extend((-1_i64).to_be_bytes());
    value.extend([2, 0, 8]);
    value.extend(7_i64.to_be_bytes());
    value.extend([2, 2, 0, 2]);
    let record = Record::decode(&[0, 0, 0, 1, b'x'], Some(&value)).unwrap().unwrap();
    let mut world = World { records: vec![record], ..World::default() };
    world.fail_over();
    assert_eq!(epoch_from(&mut world, producer(7, 1), None), Err(ErrorCode::ProducerFenced));
    assert_eq!(epoch_from(&mut world, producer(7, 2), None), Ok(3));
}
