//! Loading of shards by a new leader, and their end on the old one.

use std::collections::VecDeque;

use bytes::Bytes;
use ketcd_base::types::{Producer, ProducerEpoch, ProducerId};
use ketcd_protocol::records::marker::EndMarker;
use ketcd_protocol::records::{BatchBuilder, NewRecord};

use super::*;
use crate::runtime::testing::memory::MemoryLog;
use crate::runtime::{CoordinatorResult, batches};

/// The attribute of a transactional batch.
const TRANSACTIONAL: i16 = 0x10;

fn record(name: &str, value: i64) -> Counter {
    Counter { name: name.into(), value }
}

fn encoded(records: &[Counter], codec: Codec) -> VecDeque<Bytes> {
    let result: CoordinatorResult<Counters> =
        CoordinatorResult { records: records.to_vec(), ..CoordinatorResult::default() };
    batches::encode(&result, 1, codec, 1 << 20).unwrap()
}

fn put(log: &MemoryLog, records: &[Counter], codec: Codec) {
    encoded(records, codec).iter().for_each(|batch| log.put(batch));
}

#[tokio::test]
async fn loads_100000_records() {
    let log = MemoryLog::new();
    for base in 0..100 {
        let records: Vec<_> =
            (0..1000).map(|index| record(&format!("counter-{index}"), base * 1000 + index)).collect();
        put(&log, &records, Codec::None);
    }
    let coordinator = coordinator(&log);
    assert_eq!(in_time(get(&coordinator, "counter-7")).await, Err(ErrorCode::CoordinatorLoadInProgress));
    assert_eq!(in_time(count(&coordinator)).await, Err(ErrorCode::CoordinatorLoadInProgress));
    loaded(&coordinator).await;
    assert_eq!(in_time(get(&coordinator, "counter-7")).await, Ok(99_007));
    assert_eq!(in_time(count(&coordinator)).await, Ok(1000));
    let totals = coordinator.totals();
    assert_eq!((totals.loads, totals.records, totals.unknown, totals.broken), (1, 100_000, 0, 0));
}

#[tokio::test]
async fn replay_reads_compressed_batches_and_counts_unknown_records() {
    let log = MemoryLog::new();
    put(&log, &[record("a", 1)], Codec::Zstd);
    let mut unknown = BatchBuilder::new();
    // The first record has an unknown type, the second one has no key.
    unknown.push(NewRecord { key: Some(&[0, 21, 1]), value: Some(b"?"), ..NewRecord::default() }).unwrap();
    unknown.push(NewRecord { key: None, value: Some(b"?"), ..NewRecord::default() }).unwrap();
    log.put(&unknown.build());
    let mut torn = encoded(&[record("a", 9)], Codec::None)[0].to_vec();
    *torn.last_mut().unwrap() ^= 1;
    log.put(&torn.into());
    put(&log, &[record("a", 2)], Codec::None);
    let coordinator = coordinator(&log);
    loaded(&coordinator).await;
    assert_eq!(in_time(get(&coordinator, "a")).await, Ok(2));
    let totals = coordinator.totals();
    assert_eq!((totals.records, totals.unknown, totals.broken), (2, 1, 2));
}

#[tokio::test]
async fn replay_shows_which_transactions_were_committed() {
    let log = MemoryLog::new();
    // Producer 7 commits, producer 8 aborts, producer 9 does not end its transaction.
    for (producer, name) in [(7, "committed"), (8, "aborted"), (9, "open")] {
        let (key, value) = crate::runtime::LogRecord::encode(&record(name, producer));
        let mut batch = BatchBuilder::new().producer(producer, 0, 0).attributes(TRANSACTIONAL);
        batch.push(NewRecord { key: Some(&key), value: value.as_deref(), ..NewRecord::default() }).unwrap();
        log.put(&batch.build());
    }
    for (id, commits) in [(7, true), (8, false)] {
        let producer = Producer { id: ProducerId(id), epoch: ProducerEpoch(0) };
        log.put(&EndMarker { commits, coordinator_epoch: 0 }.batch(producer, 1));
    }
    let coordinator = coordinator(&log);
    loaded(&coordinator).await;
    for (name, value) in [("committed", 7), ("aborted", -1), ("open", -1)] {
        assert_eq!(in_time(get(&coordinator, name)).await, Ok(value), "{name}");
    }
    let totals = coordinator.totals();
    assert_eq!((totals.records, totals.unknown, totals.broken), (3, 0, 0), "markers are no records");
}

#[tokio::test]
async fn no_answer_is_sent_before_replayed_records_are_committed() {
    let log = MemoryLog::new();
    log.hold_commits();
    let first = coordinator(&log);
    let unanswered = set(&first, "a", 5);
    lead(&first, &log, 2);
    assert_eq!(in_time(unanswered).await, Err(ErrorCode::NotCoordinator));
    loaded(&first).await;
    let mut read = get(&first, "a");
    assert!(futures_util::FutureExt::now_or_never(read.as_mut()).is_none());
    log.commit();
    assert_eq!(in_time(read).await, Ok(5));
}

#[tokio::test]
async fn resigning_leader_answers_all_requests_and_drops_its_state() {
    let log = MemoryLog::new();
    let coordinator = coordinator(&log);
    let parked = next(&coordinator, "a");
    coordinator.step_down();
    assert_eq!(in_time(parked).await, Err(ErrorCode::NotCoordinator));
    assert_eq!(in_time(get(&coordinator, "a")).await, Err(ErrorCode::NotCoordinator));
    assert_eq!(coordinator.shard_counts(), (0, 0));
}

#[tokio::test]
async fn recreated_topic_is_loaded_again_with_the_same_leader_epoch() {
    let old = MemoryLog::new();
    let new = MemoryLog::new();
    let coordinator = coordinator(&old);
    assert_eq!(in_time(set(&coordinator, "a", 5)).await, Ok(()));
    let topic = TopicId::new(uuid::Uuid::from_u128(2)).unwrap();
    coordinator.lead(1, vec![OwnedPartition { index: 0, topic, epoch: LeaderEpoch(1), log: Arc::new(new) }]);
    assert_eq!(in_time(get(&coordinator, "a")).await, Ok(-1));
}
