//! Readers that are behind: records are loaded and checked ahead, and may be sent from their file. What a
//! reader has got never changes.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::Duration;

use ketcd_base::types::MaybeFuture;
use ketcd_config::TopicConfig;
use rustix::fs::{FallocateFlags, fallocate};

use super::compacting::{clean, compacted, put, roll};
use crate::testing::*;
use crate::{Log, Read, ReadError, ReadOptions};

const BATCHES: i64 = 12;
/// Enough for `sendfile`, and little enough for the buffer of a socket.
const VALUE_BYTES: usize = 70_000;
const FIRST_SEGMENT: &str = "00000000000000000000.log";

fn large(config: TopicConfig) -> TopicConfig {
    TopicConfig { segment_bytes: 8 * VALUE_BYTES as u32 + 4096, ..config }
}

fn append_values(log: &Arc<Log>, letter: &str, batches: i64) {
    for _ in 0..batches {
        put(log, &[("key", Some(&letter.repeat(VALUE_BYTES)))]);
    }
}

/// A log of two segments that this process has not written, with the records before `committed` committed.
fn old_log(fixture: &mut Fixture, config: TopicConfig, committed: i64) -> Arc<Log> {
    let log = fixture.log(large(config.clone()));
    append_values(&log, "a", BATCHES);
    log.update_high_watermark(at(committed));
    drop(log);
    fixture.close();
    fixture.open();
    fixture.log(large(config))
}

/// Reads the batch at `offset` as a follower does.
fn read(log: &Arc<Log>, offset: i64) -> MaybeFuture<Result<Read, ReadError>> {
    let options = ReadOptions { max_bytes: 1, min_one_batch: true, end: log.log_end_offset(), cursor: None };
    log.read(at(offset), options)
}

/// Reads the batch at `offset`, and waits until all after it are prepared.
fn read_ahead(log: &Arc<Log>, offset: i64) {
    let cursor = read(log, offset).wait_blocking().unwrap().cursor.unwrap();
    log.read_ahead(cursor, log.log_end_offset(), 1 << 20);
    log.log_dir().storage.settle();
}

fn has_file(read: MaybeFuture<Result<Read, ReadError>>) -> bool {
    let mut read = read.wait_blocking().unwrap();
    read.files.take(&read.chunks[0]).is_some()
}

fn first_segment(fixture: &Fixture) -> File {
    File::options().write(true).open(fixture.file(FIRST_SEGMENT)).unwrap()
}

/// Changes a byte in the value at `offset`.
fn damage_batch(fixture: &Fixture, offset: i64) {
    first_segment(fixture).write_all_at(b"b", offset as u64 * VALUE_BYTES as u64 + 10_000).unwrap();
}

fn assert_served_up_to(log: &Arc<Log>, damaged: i64) {
    assert!(matches!(read(log, damaged).wait_blocking(), Err(ReadError::Damaged { .. })));
    assert!(read(log, damaged - 1).wait_blocking().unwrap().size_bytes > VALUE_BYTES);
    assert_eq!(log.holes()[0].offsets.start, damaged);
}

/// Sends the batch at offset 1 from its file to a socket, which is read only after `change`.
fn assert_socket_keeps_its_bytes(log: &Arc<Log>, change: impl FnOnce()) {
    read_ahead(log, 0);
    let (mut sender, mut receiver) = UnixStream::pair().unwrap();
    let Read { chunks, mut files, .. } = read(log, 1).wait_blocking().unwrap();
    let expected = chunks[0].to_vec();
    let sent = files.take(&chunks[0]).unwrap().send(&chunks[0], &sender).unwrap();
    sender.write_all(&expected[sent..]).unwrap();
    drop((chunks, sender));
    change();
    let mut received = Vec::new();
    receiver.read_to_end(&mut received).unwrap();
    assert!(received == expected, "the bytes in the socket have changed");
}

#[test]
fn reads_after_read_ahead_do_not_wait_also_in_the_next_segment() {
    let mut fixture = Fixture::in_memory();
    let log = old_log(&mut fixture, config(), BATCHES);
    read_ahead(&log, 0);
    for offset in 1..BATCHES {
        assert!(matches!(read(&log, offset), MaybeFuture::Ready(Ok(_))), "offset {offset}");
    }
}

#[test]
fn damage_that_is_read_ahead_is_not_served_but_the_records_before_it_are() {
    let mut fixture = Fixture::in_memory();
    let log = old_log(&mut fixture, config(), BATCHES);
    damage_batch(&fixture, 3);
    read_ahead(&log, 0);
    assert_eq!(log.holes()[0].offsets.start, 3);
    assert_served_up_to(&log, 3);
}

#[test]
fn damage_after_a_check_is_not_served_once_the_check_has_expired() {
    let mut fixture = Fixture::in_memory();
    let log = old_log(&mut fixture, config(), BATCHES);
    read_ahead(&log, 0);
    // The second damage is before the one that is known by then.
    for offset in [5, 2] {
        damage_batch(&fixture, offset);
        fixture.dirs().housekeep();
        assert_served_up_to(&log, offset);
    }
}

#[test]
fn damage_after_an_append_is_not_served_once_the_batch_is_old() {
    let fixture = Fixture::in_memory();
    let log = fixture.log(large(config()));
    append_values(&log, "a", 4);
    fixture.dirs().housekeep();
    assert!(matches!(read(&log, 2), MaybeFuture::Ready(Ok(_))), "new batches need no check");
    damage_batch(&fixture, 2);
    fixture.dirs().housekeep();
    assert_served_up_to(&log, 2);
}

#[test]
fn new_batches_of_a_sealed_segment_need_no_check_until_they_are_old() {
    let fixture = Fixture::in_memory();
    let log = fixture.log(large(config()));
    append_values(&log, "a", BATCHES);
    fixture.dirs().housekeep();
    // The first read opens the segment. A check would cover only its own batch.
    read(&log, 0).wait_blocking().unwrap();
    assert!(matches!(read(&log, 2), MaybeFuture::Ready(Ok(_))));

    damage_batch(&fixture, 2);
    fixture.dirs().housekeep();
    assert_served_up_to(&log, 2);
}

#[test]
fn new_batch_of_a_sealed_segment_is_checked_if_it_was_evicted() {
    let fixture = Fixture::in_memory();
    let log = fixture.log(large(config()));
    append_values(&log, "a", BATCHES);

    evict_and_zero_batch_3(&fixture);
    assert_served_up_to(&log, 3);
}

/// The pages of a hole leave the page cache, and return as zeros.
fn evict_and_zero_batch_3(fixture: &Fixture) {
    let hole = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
    fallocate(first_segment(fixture), hole, 256 << 10, 64 << 10).unwrap();
}

#[test]
fn checked_batch_that_was_evicted_is_checked_again() {
    let mut fixture = Fixture::in_memory();
    let log = old_log(&mut fixture, config(), BATCHES);
    read_ahead(&log, 0);
    evict_and_zero_batch_3(&fixture);
    assert_served_up_to(&log, 3);
}

#[test]
fn only_committed_records_that_are_not_new_are_sent_from_their_file() {
    let mut fixture = Fixture::in_memory();
    let log = old_log(&mut fixture, config(), 3);
    read_ahead(&log, 0);
    assert_eq!([2, 3].map(|offset| has_file(read(&log, offset))), [true, false]);
    append_values(&log, "b", 1);
    log.update_high_watermark(log.log_end_offset());
    read_ahead(&log, 8);
    assert!(!has_file(read(&log, BATCHES - 1)), "after a crash, it would count as uncommitted");

    // That reader has brought the checkpoint forward.
    read_ahead(&log, 8);
    assert_eq!([BATCHES - 1, BATCHES].map(|offset| has_file(read(&log, offset))), [true, false]);
}

#[test]
fn housekeeping_closes_the_files_that_were_opened_to_be_sent() {
    let mut fixture = Fixture::in_memory();
    let log = old_log(&mut fixture, config(), BATCHES);
    read_ahead(&log, 0);
    fixture.dirs().housekeep();
    assert!(!has_file(read(&log, 1)));
}

#[test]
fn stalled_socket_keeps_its_bytes_through_a_truncation_and_new_appends() {
    let mut fixture = Fixture::new();
    let log = old_log(&mut fixture, config(), BATCHES);
    assert_socket_keeps_its_bytes(&log, || {
        log.truncate_to(at(1)).wait_blocking().unwrap();
        append_values(&log, "b", 2);
    });
    log.flush().wait_blocking().unwrap();
    drop(log);
    fixture.crash();
    fixture.open();
    let log = fixture.log(large(config()));
    append_values(&log, "c", 1);
    assert_eq!(values(&log).iter().map(|value| value[0]).collect::<Vec<_>>(), b"abbc");
}

#[test]
fn stalled_socket_keeps_its_bytes_through_a_crash_and_a_truncation() {
    let mut fixture = Fixture::new();
    let log = old_log(&mut fixture, config(), BATCHES);
    assert_socket_keeps_its_bytes(&log, || {
        fixture.crash();
        fixture.open();
        let log = fixture.log(large(config()));
        log.truncate_to(at(1)).wait_blocking().unwrap();
        append_values(&log, "b", 2);
    });
}

#[test]
fn stalled_socket_keeps_its_bytes_through_a_compaction() {
    let mut fixture = Fixture::new();
    let log = old_log(&mut fixture, compacted(), BATCHES);
    assert_socket_keeps_its_bytes(&log, || {
        roll(&log);
        clean(&fixture);
    });
    assert_eq!(values(&log).len(), 1);
}

#[test]
fn stalled_socket_keeps_its_bytes_through_a_deletion() {
    let mut fixture = Fixture::new();
    let log = old_log(&mut fixture, config(), BATCHES);
    assert_socket_keeps_its_bytes(&log, || {
        fixture.dirs().delete_log(&log, ANY_REASON, None).wait_blocking().unwrap();
        fixture.clock.advance(Duration::from_secs(61));
        fixture.dirs().housekeep();
        append_values(&fixture.log(large(config())), "b", 3);
    });
}

#[test]
fn uncommitted_records_of_a_stalled_follower_survive_a_truncation_and_a_roll() {
    let fixture = Fixture::new();
    let log = fixture.log(large(config()));
    append_values(&log, "a", 4);
    let held = read(&log, 3).wait_blocking().unwrap().chunks[0].clone();
    let expected = held.to_vec();
    log.truncate_to(at(1)).wait_blocking().unwrap();
    append_values(&log, "b", 1);
    // This cuts the file before the bytes that are held. If it were their file, touching them would end the
    // process.
    roll(&log);
    assert!(held == expected, "the bytes have changed");
}

#[test]
fn truncation_of_uncommitted_records_that_nobody_holds_copies_nothing() {
    let fixture = Fixture::new();
    let log = fixture.log(large(config()));
    append_values(&log, "a", 4);
    log.update_high_watermark(at(1));
    let inode = || std::fs::metadata(fixture.file(FIRST_SEGMENT)).unwrap().ino();
    let before = inode();
    drop(read(&log, 3).wait_blocking());
    log.log_dir().storage.settle();
    log.truncate_to(at(1)).wait_blocking().unwrap();
    assert_eq!((inode(), log.log_end_offset()), (before, at(1)));
}
