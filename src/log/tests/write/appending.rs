use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ketcd_base::sys;
use ketcd_base::types::{LeaderEpoch, MaybeFuture};
use ketcd_config::{CompressionType, TopicConfig};
use ketcd_protocol::records::batch::{self, BatchHeader};
use ketcd_protocol::records::compression::Codec;
use ketcd_protocol::records::{BatchBuilder, NewRecord};

use crate::background::io_threads::Work;
use crate::testing::*;
use crate::{AppendError, AppendOptions, AppendResult, RecordRefusal, RefusedRecord};

#[test]
fn append_changes_only_offset_and_epoch_of_a_batch() {
    let fixture = Fixture::new();
    let log = fixture.log(config());
    log.begin_epoch(LeaderEpoch(3));
    for codec in ALL_CODECS {
        let sent = build(BatchBuilder::new().codec(codec, None), NOW, &[b"one", b"two", &[7; 5000]]);
        let info =
            log.append(sent.clone(), LeaderEpoch(3), AppendOptions::default()).wait_blocking().unwrap();
        assert_eq!(info.last_offset.get() - info.first_offset.get(), 2);
        assert_eq!(info.size_bytes, sent.len());
        let end = log.log_end_offset();
        let options = crate::ReadOptions { max_bytes: 1 << 20, min_one_batch: true, end, cursor: None };
        let read = log.read(info.first_offset, options).wait_blocking().unwrap();
        let stored = &read.chunks[0];
        assert_eq!(stored[16..], sent[16..], "{codec:?}");
        let header = BatchHeader::parse(stored).unwrap();
        assert_eq!((header.base_offset, header.partition_leader_epoch), (info.first_offset.get(), 3));
    }
    assert_eq!(log.log_end_offset(), at(15));
    assert_eq!(consume(&log, 0, 15, 1 << 20).len(), 15);
}

#[test]
fn small_appends_and_tail_reads_run_on_calling_thread_after_first_append() {
    let fixture = Fixture::new();
    let log = fixture.log(config());
    append_ok(&log, batch(NOW, &[b"first"]));
    wait_for_writer(&log);
    let before = sys::blocked_calls();
    let _guard = sys::forbid_blocking();
    let mut ready = 0;
    for _ in 0..50 {
        let step = log.append(batch(NOW, &[b"small"]), LeaderEpoch(0), AppendOptions::default());
        ready += i32::from(matches!(step, MaybeFuture::Ready(Ok(_))));
        let end = log.log_end_offset();
        let options = crate::ReadOptions { max_bytes: 1000, min_one_batch: true, end, cursor: None };
        let read = log.read(end.get().checked_sub(1).map(at).unwrap(), options).ready().unwrap().unwrap();
        assert!(read.size_bytes > 0);
    }
    assert_eq!(ready, 50);
    assert_eq!(sys::blocked_calls(), before);
}

#[test]
fn append_uses_a_storage_thread_while_the_file_is_extended_or_writes_are_delayed() {
    let fixture = Fixture::new();
    let log = fixture.log(config());
    append_ok(&log, batch(NOW, &[b"first"]));
    let runs_on_this_thread = || {
        wait_for_writer(&log);
        let step = log.append(batch(NOW, &[b"value"]), LeaderEpoch(0), AppendOptions::default());
        let is_ready = matches!(step, MaybeFuture::Ready(_));
        step.wait_blocking().unwrap();
        is_ready
    };
    assert!(runs_on_this_thread());

    let segment = log.with_open_writer(|writer| Arc::clone(&writer.segment)).unwrap();
    assert!(segment.file.should_extend(segment.file.size_bytes(), u32::MAX));
    assert!(!runs_on_this_thread());
    segment.file.extend(segment.size_bytes(), 0, 1 << 20, false).unwrap();
    assert!(runs_on_this_thread());

    log.note_delayed_writes();
    assert!(!runs_on_this_thread());
    fixture.clock.advance(Duration::from_secs(1));
    assert!(runs_on_this_thread());
    assert_eq!(values(&log).len(), 6);
}

#[test]
fn busy_caller_leaves_only_compressed_batches_to_a_storage_thread() {
    let fixture = Fixture::new();
    let log = fixture.log(config());
    append_ok(&log, batch(NOW, &[b"first"]));
    let runs_on_this_thread = |codec, is_caller_busy| {
        wait_for_writer(&log);
        let batch = build(BatchBuilder::new().codec(codec, None), NOW, &[b"value"]);
        let step =
            log.append(batch, LeaderEpoch(0), AppendOptions { is_caller_busy, ..AppendOptions::default() });
        let is_ready = matches!(step, MaybeFuture::Ready(_));
        step.wait_blocking().unwrap();
        is_ready
    };

    assert!(runs_on_this_thread(Codec::Zstd, false));
    assert!(runs_on_this_thread(Codec::None, true));
    assert!(!runs_on_this_thread(Codec::Zstd, true));
    assert_eq!(values(&log).len(), 4);
}

#[test]
fn appends_keep_their_order_if_some_run_on_a_storage_thread() {
    let fixture = Fixture::new();
    let log = fixture.log(TopicConfig { segment_bytes: 20_000, ..config() });
    // A storage thread runs the first append, and every one that must extend or roll the file.
    let steps: Vec<_> = (0..500u32)
        .map(|i| {
            let value = [i.to_be_bytes().as_slice(), &[0; 400]].concat();
            log.append(batch(NOW, &[&value]), LeaderEpoch(0), AppendOptions::default())
        })
        .collect();
    let pending = steps.iter().filter(|step| matches!(step, MaybeFuture::Pending(_))).count();
    assert!(pending > 0);
    for (i, step) in steps.into_iter().enumerate() {
        assert_eq!(step.wait_blocking().unwrap().first_offset.get(), i as i64);
    }
    let read = values(&log);
    assert!(read.iter().enumerate().all(|(i, value)| value[..4] == (i as u32).to_be_bytes()));
}

#[test]
fn append_rejects_anything_but_one_valid_batch() {
    let fixture = Fixture::new();
    let log = fixture.log(TopicConfig { max_message_bytes: 2000, ..config() });
    append_ok(&log, batch(NOW, &[b"good"]));
    let good = batch(NOW, &[b"a", b"b"]);
    let change = |at: usize, value: u8| {
        let mut bytes = good.to_vec();
        bytes[at] = value;
        Bytes::from(bytes)
    };
    let with_crc = |at: usize, value: u8| {
        let mut bytes = change(at, value).to_vec();
        batch::patch_crc(&mut bytes).unwrap();
        Bytes::from(bytes)
    };
    let try_it = |bytes: Bytes| append(&log, bytes).unwrap_err();
    assert!(matches!(try_it(Bytes::new()), AppendError::InvalidRecord { .. }));
    assert!(matches!(try_it(good.slice(..good.len() - 1)), AppendError::Corrupt(_)));
    assert!(matches!(
        try_it(Bytes::from([&good[..], &good[..]].concat())),
        AppendError::InvalidRecord { .. }
    ));
    assert!(matches!(try_it(change(16, 1)), AppendError::UnsupportedMagic { magic: 1 }));
    assert!(matches!(try_it(change(good.len() - 1, 9)), AppendError::Corrupt(_)), "crc");
    assert!(matches!(try_it(change(7, 1)), AppendError::InvalidRecord { .. }), "base offset");
    assert!(matches!(try_it(with_crc(60, 1)), AppendError::InvalidRecord { .. }), "record count");
    assert!(matches!(try_it(with_crc(60, 3)), AppendError::InvalidRecord { .. }), "record count");
    assert!(matches!(try_it(with_crc(22, 0x20)), AppendError::InvalidRecord { .. }), "control");
    assert!(matches!(try_it(with_crc(22, 0x07)), AppendError::BadCompression { .. }), "codec 7");
    assert!(matches!(try_it(with_crc(61, 100)), AppendError::InvalidRecord { .. }), "record length");
    let large = batch(NOW, &[&[0; 2000]]);
    assert!(matches!(try_it(large), AppendError::TooLarge { max_bytes: 2000, .. }));
    assert_eq!(log.log_end_offset(), at(1));
}

fn refused(result: AppendResult) -> Vec<RefusedRecord> {
    match result {
        Err(AppendError::RefusedRecords(records)) => records.to_vec(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn append_names_records_with_timestamps_out_of_range() {
    let fixture = Fixture::new();
    let bounds = TopicConfig { message_timestamp_before_max_ms: 1000, ..config() };
    let log = fixture.log(bounds);
    let mut builder = BatchBuilder::new();
    for timestamp in [NOW, NOW - 1000, NOW - 1001] {
        builder.push(NewRecord { timestamp, ..NewRecord::default() }).unwrap();
    }
    let compressed = builder.clone().codec(Codec::Lz4, None).build();
    for bytes in [builder.build(), compressed] {
        let reason = RecordRefusal::TimestampOutOfRange { timestamp: NOW - 1001, now: NOW };
        assert_eq!(refused(append(&log, bytes)), [RefusedRecord { index: 2, reason }]);
    }
    let late = batch(NOW + 3_600_001, &[b"v"]);
    assert_eq!(refused(append(&log, late)).len(), 1);
    append_ok(&log, batch(-1, &[b"no timestamp"]));
    append_ok(&log, batch(NOW + 3_600_000, &[b"just in time"]));
}

#[test]
fn log_append_time_replaces_timestamps_and_updates_crc() {
    let fixture = Fixture::new();
    let log = fixture.log(TopicConfig { log_append_time: true, ..config() });
    for codec in ALL_CODECS {
        let info = append_ok(&log, build(BatchBuilder::new().codec(codec, None), 5, &[b"a", b"b"]));
        assert_eq!(info.log_append_time_ms, Some(NOW), "{codec:?}");
    }
    let records = consume(&log, 0, log.log_end_offset().get(), 1 << 20);
    assert_eq!(records.len(), 10);
    assert!(records.iter().all(|record| record.timestamp == NOW));
}

#[test]
fn topic_compression_type_recompresses_every_batch() {
    let fixture = Fixture::new();
    let kinds = [
        (CompressionType::Uncompressed, Codec::None),
        (CompressionType::Gzip, Codec::Gzip),
        (CompressionType::Snappy, Codec::Snappy),
        (CompressionType::Lz4, Codec::Lz4),
        (CompressionType::Zstd, Codec::Zstd),
    ];
    for (number, (compression, target)) in kinds.into_iter().enumerate() {
        let log = fixture.log_of("codec", number as i32, TopicConfig { compression, ..config() });
        for source in ALL_CODECS {
            append_ok(&log, build(BatchBuilder::new().codec(source, None), NOW, &[b"same", &[b'x'; 300]]));
        }
        let end = log.log_end_offset();
        let options = crate::ReadOptions { max_bytes: 1 << 20, min_one_batch: true, end, cursor: None };
        let read = log.read(at(0), options).wait_blocking().unwrap();
        for item in batch::split(&read.chunks[0]) {
            assert_eq!(item.unwrap().0.codec(), Some(target));
        }
        let records = consume(&log, 0, end.get(), 1 << 20);
        assert_eq!(records.len(), 10);
        assert!(records.chunks(2).all(|pair| pair[0].value == b"same" && pair[1].value == [b'x'; 300]));
    }
}

#[test]
fn compacted_topic_names_every_record_without_key() {
    let fixture = Fixture::new();
    let log = fixture.log(TopicConfig { cleanup_compact: true, ..config() });
    for codec in ALL_CODECS {
        let mut builder = BatchBuilder::new().codec(codec, None);
        for key in [Some(b"k".as_slice()), None, Some(b"k"), None] {
            builder.push(NewRecord { timestamp: NOW, key, ..NewRecord::default() }).unwrap();
        }
        let refused = refused(append(&log, builder.build()));
        let reason = RecordRefusal::NoKey;
        assert_eq!(refused, [1, 3].map(|index| RefusedRecord { index, reason }), "{codec:?}");
        append_ok(&log, build(BatchBuilder::new().codec(codec, None), NOW, &[b"v"]));
    }
}

#[test]
fn wrong_largest_timestamp_in_header_is_corrected() {
    let fixture = Fixture::new();
    let log = fixture.log(config());
    let mut bytes = batch(NOW, &[b"v"]).to_vec();
    set_max_timestamp(&mut bytes, NOW - 99);
    append_ok(&log, bytes.into());
    let found = log.max_timestamp_offset(log.log_end_offset()).wait_blocking().unwrap().unwrap();
    assert_eq!((found.timestamp, found.offset), (NOW, at(0)));
}

#[test]
fn repeated_batch_returns_its_first_offsets() {
    let fixture = Fixture::new();
    let log = fixture.log(config());
    let first = append_ok(&log, idempotent(9, 0, 0, 3));
    append_ok(&log, idempotent(9, 0, 3, 2));
    let again = append_ok(&log, idempotent(9, 0, 0, 3));
    assert!(again.duplicate);
    assert_eq!((again.first_offset, again.last_offset), (first.first_offset, first.last_offset));
    assert!(matches!(
        append(&log, idempotent(9, 0, 9, 1)),
        Err(AppendError::OutOfOrderSequence { expected: 5, got: 9, .. })
    ));
    assert_eq!(log.log_end_offset(), at(5));
    let producers = log.producers().wait_blocking().unwrap();
    assert_eq!((producers.len(), producers[0].last_sequence), (1, Some(4)));
}

#[test]
fn append_with_older_leader_epoch_is_rejected_after_newer_one_began() {
    let fixture = Fixture::new();
    let log = fixture.log(config());
    append_ok(&log, batch(NOW, &[b"v"]));
    log.begin_epoch(LeaderEpoch(4));
    assert!(matches!(
        append(&log, batch(NOW, &[b"v"])),
        Err(AppendError::StaleLeaderEpoch { latest: LeaderEpoch(4), got: LeaderEpoch(0) })
    ));
    assert_eq!(log.end_offset_for_epoch(LeaderEpoch(0)), Some((LeaderEpoch(0), at(1))));
    assert_eq!(log.end_offset_for_epoch(LeaderEpoch(4)), Some((LeaderEpoch(4), at(1))));
    assert_eq!(log.end_offset_for_epoch(LeaderEpoch(5)), None);
}

#[test]
fn follower_appends_only_batches_that_continue_its_log() {
    let fixture = Fixture::new();
    let leader = fixture.log_of("leader", 0, config());
    let follower = fixture.log_of("follower", 0, config());
    for i in 0..5 {
        let records = batch(NOW, &[b"a", b"b"]);
        leader.append(records, LeaderEpoch(i), AppendOptions::default()).wait_blocking().unwrap();
    }
    let end = leader.log_end_offset();
    let options = crate::ReadOptions { max_bytes: 1 << 20, min_one_batch: true, end, cursor: None };
    let bytes = leader.read(at(0), options).wait_blocking().unwrap().chunks[0].clone();
    let rest = leader.read(at(4), options).wait_blocking().unwrap().chunks[0].clone();
    let first = bytes.slice(..bytes.len() - rest.len());
    follower.append_as_follower(first.clone(), LeaderEpoch(4)).wait_blocking().unwrap();
    let second = first.slice(first.len() / 2..);
    let error = follower.append_as_follower(second, LeaderEpoch(4)).wait_blocking().unwrap_err();
    assert!(matches!(error, AppendError::NotContiguous { .. }), "{error}");
    let error = follower.append_as_follower(rest.clone(), LeaderEpoch(3)).wait_blocking().unwrap_err();
    assert!(matches!(error, AppendError::StaleLeaderEpoch { got: LeaderEpoch(4), .. }), "{error}");
    assert_eq!(follower.log_end_offset(), at(8), "batches before the invalid one are appended");
    let last = leader.read(at(8), options).wait_blocking().unwrap().chunks[0].clone();
    follower.append_as_follower(last, LeaderEpoch(4)).wait_blocking().unwrap();
    assert_eq!(consume(&follower, 0, 10, 1 << 20), consume(&leader, 0, 10, 1 << 20));
    assert_eq!(follower.end_offset_for_epoch(LeaderEpoch(2)), leader.end_offset_for_epoch(LeaderEpoch(2)));
}

#[test]
fn append_with_flush_ack_returns_after_sync() {
    let fixture = Fixture::new();
    let log = fixture.log(TopicConfig { flush_ack: true, ..config() });
    for i in 0..5 {
        append_ok(&log, batch(NOW, &[b"v"]));
        assert_eq!(log.recovery_point(), at(i + 1));
    }
    let calls = std::sync::Arc::new(parking_lot::Mutex::new(Vec::new()));
    let sink = std::sync::Arc::clone(&calls);
    let weak_log = std::sync::Arc::downgrade(&log);
    log.on_append(move |end, bytes| {
        let synced = weak_log.upgrade().unwrap().recovery_point();
        sink.lock().push((end, synced, bytes > 0));
    });
    append_ok(&log, batch(NOW, &[b"v"]));
    assert_eq!(*calls.lock(), [(at(6), at(6), true)], "appended records count only when they are synced");
    let every_third = fixture.log_of("third", 0, TopicConfig { flush_messages: Some(3), ..config() });
    append_ok(&every_third, batch(NOW, &[b"v"]));
    append_ok(&every_third, batch(NOW, &[b"v"]));
    assert_eq!(append_ok(&every_third, batch(NOW, &[b"v"])).first_offset, at(2));
    assert_eq!(every_third.recovery_point(), at(3));
}

#[test]
fn with_flush_messages_every_append_waits_for_its_own_sync() {
    let fixture = Fixture::new();
    let log = fixture.log(TopicConfig { flush_messages: Some(1), ..config() });
    append_ok(&log, batch(NOW, &[b"first"]));
    let syncs = block_threads(&fixture.storage, Work::Sync);
    let append = || log.append(idempotent(1, 0, 0, 1), LeaderEpoch(0), AppendOptions::default());
    // The second one repeats the batch, as after a lost connection.
    let waiting = [append(), append()];
    assert!(waiting.iter().all(|step| matches!(step, MaybeFuture::Pending(_))));
    drop(syncs);
    for step in waiting {
        step.wait_blocking().unwrap();
        assert_eq!(log.recovery_point(), at(2));
    }
}

#[test]
fn record_is_synced_although_its_client_has_gone() {
    let fixture = Fixture::new();
    let log = fixture.log(TopicConfig { flush_ack: true, ..config() });
    drop(log.append(batch(NOW, &[b"v"]), LeaderEpoch(0), AppendOptions::default()));
    fixture.storage.settle();
    assert_eq!(log.recovery_point(), at(1));
}

#[test]
fn appends_near_the_end_of_a_segment_queue_no_extension() {
    let fixture = Fixture::new();
    let log = fixture.log(TopicConfig { segment_bytes: 65_536, ..config() });
    for _ in 0..13 {
        append_ok(&log, batch(NOW, &[&[0; 4_000]]));
        fixture.storage.settle();
    }
    let _extensions = block_threads(&fixture.storage, Work::Extend);
    for _ in 0..2 {
        let step = log.append(batch(NOW, &[b"v"]), LeaderEpoch(0), AppendOptions::default());
        assert!(matches!(step, MaybeFuture::Ready(Ok(_))));
    }
}
