use super::*;

/// Much later than the timestamps of the records.
const SEEN: Millis = 1_000_000;

fn batch(producer_epoch: i16, base_sequence: i32, records: i32, base_offset: i64) -> BatchHeader {
    BatchHeader {
        base_offset,
        batch_length: 49,
        partition_leader_epoch: 0,
        magic: 2,
        crc: 0,
        attributes: 0,
        last_offset_delta: records - 1,
        base_timestamp: 100,
        max_timestamp: 100 + base_offset,
        producer_id: 7,
        producer_epoch,
        base_sequence,
        record_count: records,
    }
}

fn fill(batches: &[BatchHeader]) -> Producers {
    let mut producers = Producers::default();
    for header in batches {
        assert!(producers.check(header, None).unwrap().is_none());
        producers.record(header, None, SEEN);
    }
    producers
}

#[test]
fn unknown_producer_cannot_begin_after_its_rejected_batch() {
    let mut producers = Producers::default();
    let first = batch(0, 5, 3, 1);
    let second = batch(0, 8, 1, 4);
    assert!(producers.check(&second, None).unwrap().is_none(), "its state may have expired");
    let error = producers.check(&second, Some(5)).unwrap_err();
    assert!(matches!(error, AppendError::OutOfOrderSequence { expected: 5, got: 8, .. }), "{error}");
    assert!(producers.check(&first, Some(5)).unwrap().is_none());
    producers.record(&first, None, SEEN);
    assert!(producers.check(&second, Some(5)).unwrap().is_none(), "the producer is known now");
}

#[test]
fn batches_in_flight_to_two_leaders_are_duplicates_and_older_ones_are_out_of_order() {
    let batches: Vec<_> = (0..11).map(|i| batch(0, i * 2, 2, i64::from(i) * 2)).collect();
    let producers = fill(&batches);
    for header in &batches[1..] {
        let found = producers.check(header, None).unwrap().unwrap();
        assert_eq!((found.first_offset(), found.last_offset), (header.base_offset, header.last_offset()));
    }
    let error = producers.check(&batches[0], None).unwrap_err();
    assert!(matches!(error, AppendError::OutOfOrderSequence { expected: 22, got: 0, .. }), "{error}");
    let half = batch(0, 20, 1, 0);
    assert!(producers.check(&half, None).is_err(), "a part of a batch is no duplicate");
}

#[test]
fn unknown_producer_begins_at_any_sequence_but_new_epoch_begins_at_zero() {
    let producers = fill(&[batch(3, 41, 1, 0)]);
    assert!(matches!(
        producers.check(&batch(4, 42, 1, 1), None),
        Err(AppendError::OutOfOrderSequence { expected: 0, got: 42, .. })
    ));
    assert!(producers.check(&batch(4, 0, 1, 1), None).unwrap().is_none());
    assert!(matches!(
        producers.check(&batch(2, 42, 1, 1), None),
        Err(AppendError::InvalidProducerEpoch { current: ProducerEpoch(3), got: ProducerEpoch(2), .. })
    ));
}

#[test]
fn sequences_wrap_after_largest_number() {
    let mut producers = fill(&[batch(0, i32::MAX - 1, 2, 0)]);
    let next = batch(0, 0, 3, 2);
    assert!(producers.check(&next, None).unwrap().is_none());
    producers.record(&next, None, SEEN);
    let across = fill(&[batch(0, i32::MAX, 3, 0)]);
    assert!(across.check(&batch(0, i32::MAX, 3, 0), None).unwrap().is_some());
    assert!(across.check(&batch(0, 2, 1, 3), None).unwrap().is_none());
    assert!(across.check(&batch(0, 3, 1, 3), None).is_err());
}

#[test]
fn new_epoch_drops_batches_of_old_epoch() {
    let mut producers = fill(&[batch(0, 0, 1, 0)]);
    producers.record(&batch(1, 0, 1, 1), None, SEEN);
    let found = producers.check(&batch(1, 0, 1, 9), None).unwrap().unwrap();
    assert_eq!(found.first_offset(), 1);
    assert_eq!(producers.describe()[0].epoch, ProducerEpoch(1));
}

#[test]
fn producers_expire_by_broker_time_not_by_record_timestamps() {
    let mut producers = fill(&[batch(0, 0, 1, 0)]);
    assert_eq!(producers.expire(SEEN), 0);
    assert_eq!(producers.expire(SEEN + 1), 1);
    assert!(producers.is_empty());
}
