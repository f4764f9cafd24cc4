//! Cases of a share partition and its coordinator that the comparison with Apache Kafka does not have
//! (`tests/system/clients/share.rs`).

mod late_requests;
mod simulation;

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ketcd_base::types::{Millis, Moment, TopicId, TopicName};
use ketcd_config::{DeliveryRules, ShareConfig};
use ketcd_metadata::image::{ClusterImage, PartitionImage, TopicImage};
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::messages::share_fetch::{AcknowledgementBatch, AcquiredRecords};
use ketcd_protocol::messages::share_state::{
    DeleteState, InitializeState, NOT_CHECKED, ReadState, StateBatch, SummarizeState, WriteState,
};
use uuid::Uuid;

use super::ShareKey;
use super::partition::{Acknowledgements, Acquisition, LockOwner, LogBatch, SharePartition, Step};
use super::progress::Progress;
use super::records::Record;
use super::shard::ShareShard;
use crate::runtime::testing::standalone::StandaloneShard;
use crate::runtime::{CoordinatorResult, IntoCommand, LogRecord, Now, Ticket};

const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;
const RENEW: i8 = 4;

fn rules() -> DeliveryRules {
    ShareConfig::default().delivery_rules(None)
}

fn step(holder: u64, now_ms: Millis) -> Step {
    Step { holder: LockOwner(holder), now: Moment::BOOT.plus_ms(now_ms), rules: rules() }
}

/// What the broker does for a fetch.
fn fetch(
    core: &mut SharePartition,
    step: &Step,
    log: &[LogBatch],
    mut acquisition: Acquisition,
) -> Vec<AcquiredRecords> {
    core.expire(step);
    if let Some(mut from) = core.next_to_read(step, &acquisition) {
        for batch in &log[log.partition_point(|batch| batch.offsets.end <= from)..] {
            if acquisition.is_complete() {
                break;
            }
            core.acquire(step, &mut acquisition, from, batch);
            from = batch.offsets.end;
        }
    }
    core.end_acquisition(&acquisition);
    acquisition.acquired
}

fn fetch_all(core: &mut SharePartition, step: &Step, log: &[LogBatch]) -> Vec<(Range<i64>, i16)> {
    let acquired = fetch(core, step, log, Acquisition::new(500, true, 500));
    acquired
        .iter()
        .map(|records| (records.first_offset..records.last_offset + 1, records.deliveries))
        .collect()
}

fn acknowledge(core: &mut SharePartition, step: &Step, offsets: Range<i64>, types: &[i8]) -> ErrorCode {
    let batch = AcknowledgementBatch {
        first_offset: offsets.start,
        last_offset: offsets.end - 1,
        types: types.to_vec(),
    };
    core.expire(step);
    let done = Acknowledgements::read(&[batch], true).and_then(|all| core.acknowledge(step, &all));
    done.err().map_or(ErrorCode::None, |(error, _)| error)
}

fn records(offsets: Range<i64>) -> LogBatch {
    LogBatch { offsets, is_deliverable: true }
}

fn key() -> ShareKey {
    ShareKey { group: "g".into(), topic: TopicId::new(Uuid::from_u128(1)).unwrap(), index: 0 }
}

/// A share coordinator for the partition of [`key`].
struct Store {
    shard: StandaloneShard<ShareShard>,
    image: ClusterImage,
    log: Vec<Bytes>,
}

impl Store {
    fn initialized() -> Self {
        let id = key().topic;
        let name = TopicName::new("t").unwrap();
        let partitions = vec![Arc::new(PartitionImage::assigned(Vec::new()))];
        let mut image = ClusterImage::default();
        image
            .topics
            .insert(id, Arc::new(TopicImage { id, name, mod_revision: 1, deleting: false, partitions }));
        let mut store = Self { shard: StandaloneShard::default(), image, log: Vec::new() };
        store.initialize(1, 0);
        store
    }

    fn ask<Q>(&mut self, question: Q) -> <(ShareKey, Q) as IntoCommand<ShareShard>>::Response
    where
        (ShareKey, Q): IntoCommand<ShareShard>,
    {
        let mut result =
            self.shard.step(Now::default(), &(), &self.image, Ticket(0), (key(), question).into_command());
        self.append(&result);
        <(ShareKey, Q)>::from_response(result.responses.remove(0).1).unwrap()
    }

    fn append(&mut self, result: &CoordinatorResult<ShareShard>) {
        self.log.extend(StandaloneShard::encode(result, Now::default()));
    }

    fn initialize(&mut self, state_epoch: i32, start_offset: i64) {
        assert_eq!(
            self.ask(InitializeState { index: 0, state_epoch, start_offset, state: None }).error,
            ErrorCode::None
        );
    }

    fn load(&mut self, leader_epoch: i32) -> Progress {
        self.load_up_to(leader_epoch, i64::MAX)
    }

    /// For a leader whose log has the delivered records below `valid_end`.
    fn load_up_to(&mut self, leader_epoch: i32, valid_end: i64) -> Progress {
        let checked_epoch = self.ask(SummarizeState::default()).leader_epoch;
        let state = self.ask(ReadState { index: 0, leader_epoch, checked_epoch, valid_end, state: None });
        assert_eq!(state.error, ErrorCode::None);
        Progress::of(state.start_offset, &state.batches)
    }

    fn write(&mut self, leader_epoch: i32, progress: &Progress) -> ErrorCode {
        let start_offset = progress.start();
        let batches = progress.batches();
        self.ask(WriteState {
            index: 0,
            state_epoch: 1,
            leader_epoch,
            start_offset,
            finished: -1,
            batches,
            state: None,
        })
        .error
    }

    /// Another broker becomes the coordinator.
    fn reload(&mut self) {
        let mut shard = StandaloneShard::<ShareShard>::default();
        shard.replay_batches(&self.log);
        assert_eq!(shard.states, self.shard.states);
        self.shard = shard;
    }
}

#[test]
fn gaps_and_markers_are_finished_without_a_member() {
    let log = [
        records(0..2),
        LogBatch { offsets: 2..3, is_deliverable: false },
        records(9..10),
        records(1 << 40..(1 << 40) + 1),
    ];
    let mut core = SharePartition::new(Progress::at(0));
    assert_eq!(fetch_all(&mut core, &step(1, 0), &log), [(0..2, 1), (9..10, 1)]);
    acknowledge(&mut core, &step(1, 0), 0..2, &[ACCEPT]);
    acknowledge(&mut core, &step(1, 0), 9..10, &[ACCEPT]);
    assert_eq!(core.progress(), &Progress::at(1 << 40));
    assert_eq!(fetch_all(&mut core, &step(1, 0), &log).len(), 1);
}

#[test]
fn released_records_that_compaction_removes_are_not_waited_for() {
    let mut core = SharePartition::new(Progress::at(0));
    fetch_all(&mut core, &step(1, 0), &[records(0..4), records(4..6)]);
    core.release_all(&step(1, 0));
    assert_eq!(fetch_all(&mut core, &step(2, 0), &[records(4..6)]), [(4..6, 2)]);
    assert_eq!(core.progress().start(), 4);
}

#[test]
fn deleted_records_of_a_batch_are_not_delivered() {
    let mut core = SharePartition::new(Progress::at(0));
    core.skip_to(2);
    assert_eq!(fetch_all(&mut core, &step(1, 0), &[records(0..4)]), [(2..4, 1)]);
}

#[test]
fn acquired_record_that_is_deleted_still_gets_its_dead_letter() {
    let step = Step { rules: DeliveryRules { has_dead_letter_topic: true, ..rules() }, ..step(1, 0) };
    let mut core = SharePartition::new(Progress::at(0));
    fetch_all(&mut core, &step, &[records(0..3)]);
    core.skip_to(5);
    acknowledge(&mut core, &step, 0..3, &[ACCEPT, RELEASE, REJECT]);
    core.skip_to(5);
    let letters: Vec<_> = core.dead_letters(&step.rules).collect();
    assert_eq!(letters.iter().map(|letter| letter.offset).collect::<Vec<_>>(), [2]);
    core.finish_dead_letters(&letters, true);
    assert_eq!(core.progress().start(), 5);
}

#[test]
fn renewed_lock_lasts_from_its_renewal() {
    let mut core = SharePartition::new(Progress::at(0));
    let log = [records(0..2)];
    fetch_all(&mut core, &step(1, 0), &log);
    assert_eq!(acknowledge(&mut core, &step(1, 29_999), 0..1, &[RENEW]), ErrorCode::None);
    assert_eq!((core.version(), core.next_expiry()), (0, Some(Moment::from_secs(30))));
    assert_eq!(fetch_all(&mut core, &step(2, 59_998), &log), [(1..2, 2)]);
    assert_eq!(fetch_all(&mut core, &step(2, 59_999), &log), [(0..1, 2)]);
}

#[test]
fn finished_records_are_one_range_and_markers_are_stored_with_the_next_acknowledgement() {
    let log: Vec<_> =
        (0..12).map(|at| LogBatch { offsets: at..at + 1, is_deliverable: at % 2 == 0 }).collect();
    let mut core = SharePartition::new(Progress::at(0));
    let step = step(1, 0);
    fetch(&mut core, &step, &log, Acquisition::ANY_RECORD);
    for (number, kind) in (1..).zip([ACCEPT, REJECT, ACCEPT, REJECT, ACCEPT]) {
        let first = fetch(&mut core, &step, &log, Acquisition::ANY_RECORD)[0].first_offset;
        acknowledge(&mut core, &step, first..first + 1, &[kind]);
        assert_eq!((core.version(), core.progress().batches().len()), (number, 1));
    }
    assert_eq!((fetch_all(&mut core, &step, &log), core.version()), (vec![], 6), "the last marker is stored");
    assert_eq!(core.take_discarded(), [4..5, 8..9]);
}

#[test]
fn last_delivery_is_alone_also_with_a_limit_of_two() {
    let step = Step { rules: DeliveryRules { deliveries_max: 2, ..rules() }, ..step(1, 0) };
    let mut core = SharePartition::new(Progress::at(0));
    let log = [records(0..4)];
    fetch_all(&mut core, &step, &log);
    core.release_all(&step);
    assert_eq!(fetch_all(&mut core, &step, &log), [(0..1, 2)]);
}

#[test]
fn pause_doubles_up_to_its_bound_and_other_records_go_on_beyond_the_limit_of_locks() {
    let rules = DeliveryRules { backoff_ms: 100, backoff_max_ms: 300, locks_max: 2, ..rules() };
    let at = |now_ms| Step { rules, ..step(1, now_ms) };
    let mut core = SharePartition::new(Progress::at(0));
    let log: Vec<_> = (0..9).map(|offset| records(offset..offset + 1)).collect();
    assert_eq!(fetch(&mut core, &at(0), &log, Acquisition::ANY_RECORD).len(), 1);
    acknowledge(&mut core, &at(0), 0..1, &[RELEASE]);
    for first in [1, 3, 5, 7] {
        assert_eq!(fetch_all(&mut core, &at(0), &log), [(first..first + 2, 1)]);
        acknowledge(&mut core, &at(0), first..first + 2, &[ACCEPT]);
    }
    for (deliveries, now_ms) in (2..).zip([100, 300, 600, 900]) {
        assert_eq!(
            (core.next_expiry(), fetch_all(&mut core, &at(now_ms - 1), &log)),
            (Some(Moment::BOOT.plus_ms(now_ms)), vec![])
        );
        assert_eq!(fetch_all(&mut core, &at(now_ms), &log), [(0..1, deliveries)]);
        acknowledge(&mut core, &at(now_ms), 0..1, &[RELEASE]);
    }
    assert_eq!(core.progress(), &Progress::at(9));
}

#[test]
fn records_wait_for_the_dead_letter_topic_up_to_the_limit_of_locks_also_if_the_log_loses_them() {
    let step =
        Step { rules: DeliveryRules { has_dead_letter_topic: true, locks_max: 2, ..rules() }, ..step(1, 0) };
    let mut core = SharePartition::new(Progress::at(0));
    let log: Vec<_> = (0..9).map(|offset| records(offset..offset + 1)).collect();
    for (first, kinds) in [(0, [REJECT, ACCEPT]), (2, [ACCEPT, ACCEPT]), (4, [ACCEPT, REJECT])] {
        assert_eq!(fetch_all(&mut core, &step, &log), [(first..first + 2, 1)]);
        acknowledge(&mut core, &step, first..first + 2, &kinds);
    }
    assert_eq!(fetch_all(&mut core, &step, &log), []);
    core.skip_to(7);
    let letters: Vec<_> = core.dead_letters(&step.rules).collect();
    assert_eq!(letters.iter().map(|letter| letter.offset).collect::<Vec<_>>(), [0, 5]);
    core.finish_dead_letters(&letters, true);
    assert_eq!((fetch_all(&mut core, &step, &log), core.take_discarded()), (vec![(7..9, 1)], vec![]));
}

#[test]
fn leader_that_has_checked_the_stored_epoch_may_have_a_lower_one_and_others_may_not() {
    let mut store = Store::initialized();
    store.load(9);
    store.write(9, &Progress::at(50));
    for checked_epoch in [NOT_CHECKED, 8] {
        let read = ReadState { index: 0, leader_epoch: 4, checked_epoch, valid_end: 0, state: None };
        assert_eq!(store.ask(read).error, ErrorCode::FencedLeaderEpoch);
    }
    assert_eq!(store.load_up_to(4, 20), Progress::at(20));
    assert_eq!(store.write(4, &Progress::at(21)), ErrorCode::None);
}

#[test]
fn offsets_at_the_ends_of_their_type_are_refused() {
    let mut core = SharePartition::new(Progress::at(0));
    fetch_all(&mut core, &step(1, 0), &[records(0..2)]);
    for (first_offset, last_offset) in [(0, i64::MAX), (i64::MAX, i64::MAX), (i64::MIN, 0), (0, i64::MIN)] {
        let batch = AcknowledgementBatch { first_offset, last_offset, types: vec![ACCEPT] };
        let done =
            Acknowledgements::read(&[batch], false).and_then(|all| core.acknowledge(&step(1, 0), &all));
        assert_eq!(done.map_err(|(error, _)| error), Err(ErrorCode::InvalidRequest));
        Progress::of(
            first_offset,
            &[StateBatch { first_offset, last_offset, state: 2, deliveries: i16::MIN }],
        )
        .finished();
    }
}

#[test]
fn leader_of_an_earlier_group_of_the_same_name_cannot_write() {
    let mut store = Store::initialized();
    store.load(0);
    store.ask(DeleteState::default());
    store.initialize(1, 0);
    assert_eq!(store.write(0, &Progress::at(9)), ErrorCode::FencedStateEpoch);
}

#[test]
fn repeated_initialization_changes_nothing() {
    let mut store = Store::initialized();
    store.load(0);
    store.write(0, &Progress::at(9));
    store.initialize(1, 0);
    assert_eq!(store.load(0), Progress::at(9));
}

#[test]
fn state_of_a_deleted_topic_is_deleted() {
    let mut store = Store::initialized();
    let result = store.shard.image_changed(Now::default(), &(), &ClusterImage::default());
    assert_eq!(result.records, [Record::Snapshot(key(), None)]);
}

/// A snapshot and an update that Apache Kafka's classes wrote.
#[test]
fn updates_of_kafka_are_merged_and_replaced_by_a_snapshot() {
    let mut store = Store::initialized();
    let lines = include_str!("../../../../tests/fixtures/golden/kafka-4.3.1/share_records.txt").lines();
    for line in lines.filter(|line| !line.starts_with('#')) {
        let hex = |text: &str| {
            (0..text.len()).step_by(2).map(|at| u8::from_str_radix(&text[at..at + 2], 16).unwrap()).collect()
        };
        let [key, value]: [Bytes; 2] = [1, 2].map(|field| hex(line.split(' ').nth(field).unwrap()));
        let record = Record::decode(&key, Some(&value)).unwrap().unwrap();
        assert_eq!(record.encode(), (key, Some(value)));
        store.shard.replay(record);
    }
    let result = store.shard.image_changed(Now::default(), &(), &store.image);
    let [Record::Snapshot(_, Some(snapshot))] = &result.records[..] else { panic!("{:?}", result.records) };
    let batches: Vec<_> =
        snapshot.batches.iter().map(|it| (it.first_offset, it.last_offset, it.state)).collect();
    assert_eq!((snapshot.state_epoch, snapshot.leader_epoch, snapshot.start_offset), (3, 5, 15));
    assert_eq!((batches, snapshot.finished), (vec![(15, 19, 0), (20, 24, 4)], 5));
}
