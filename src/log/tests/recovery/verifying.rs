use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::Arc;

use ketcd_base::sys::Volume;
use ketcd_config::TopicConfig;
use ketcd_protocol::records::batch;

use crate::background::stop_signal::Stop;
use crate::manager::scrub;
use crate::partition_log::recovery::repair;
use crate::segment::scan::index_of;
use crate::testing::*;
use crate::{Log, ReadError, ReadOptions};

const RECORDS: i64 = 9;

fn small_segments() -> TopicConfig {
    TopicConfig { segment_bytes: 1000, index_interval_bytes: 100, ..config() }
}

fn value(offset: i64) -> Vec<u8> {
    vec![b'a' + u8::try_from(offset).unwrap(); 300]
}

/// Writes a log of nine records, two per segment, then closes or crashes it. Everything is synced and in the
/// checkpoints.
fn leave_log(fixture: &mut Fixture, clean: bool) {
    let log = fixture.log(small_segments());
    for at in 0..RECORDS {
        append_ok(&log, batch(NOW, &[&value(at)]));
    }
    log.update_high_watermark(at(RECORDS));
    log.flush().wait_blocking().unwrap();
    fixture.dirs().finish_loading();
    fixture.dirs().housekeep();
    drop(log);
    if clean { fixture.close() } else { fixture.crash() }
}

fn segment(fixture: &Fixture, base: i64) -> PathBuf {
    fixture.file(&format!("{base:020}.log"))
}

/// Reads like a consumer, from `from` until an error or the end. Panics if a value is wrong or a record is
/// skipped. Returns the next offset and the error.
fn read_from(log: &Arc<Log>, from: i64) -> (i64, Option<ReadError>) {
    let mut next = from;
    let mut cursor = None;
    while next < log.log_end_offset().get() {
        let options = ReadOptions { max_bytes: 800, min_one_batch: true, end: log.log_end_offset(), cursor };
        let read = match log.read(at(next), options).wait_blocking() {
            Ok(read) => read,
            Err(error) => return (next, Some(error)),
        };
        assert!(read.size_bytes > 0, "nothing at {next}");
        cursor = read.cursor;
        for (header, bytes) in read.chunks.iter().flat_map(batch::split).map(Result::unwrap) {
            assert_eq!(header.base_offset, next, "a record is skipped");
            batch::verify_crc(&bytes).unwrap();
            assert!(
                bytes.ends_with(&value(next)[..200]) || bytes.windows(300).any(|part| part == value(next))
            );
            next = header.next_offset();
        }
    }
    (next, None)
}

fn is_damage(error: Option<ReadError>) -> bool {
    matches!(error, Some(ReadError::Damaged { .. }))
}

#[test]
fn base_offset_that_changes_after_its_check_is_never_served() {
    for (damaged, byte, bit) in [(2, 6, 1), (2, 7, 1), (2, 7, 2), (3, 6, 1), (3, 7, 1), (8, 7, 1)] {
        let mut fixture = Fixture::in_memory();
        leave_log(&mut fixture, true);
        fixture.open();
        let log = fixture.log(small_segments());
        assert_eq!(read_from(&log, 0).0, RECORDS);

        let path = segment(&fixture, damaged / 2 * 2);
        let position = byte + usize::from(damaged % 2 == 1) * batch(NOW, &[&value(0)]).len();
        let flipped = fs::read(&path).unwrap()[position] ^ bit;
        fs::File::options()
            .write(true)
            .open(path)
            .unwrap()
            .write_all_at(&[flipped], position as u64)
            .unwrap();

        let (next, error) = read_from(&log, 0);
        assert!(next == damaged && is_damage(error), "batch {damaged}, byte {byte}: stopped at {next}");
    }
}

#[test]
fn a_flipped_bit_in_a_sealed_segment_is_never_served() {
    let mut fixture = Fixture::in_memory();
    leave_log(&mut fixture, true);
    let good = fs::read(segment(&fixture, 2)).unwrap();
    let second = good.len() / 2;
    for at in 0..good.len() {
        // Every byte of the headers, some of the other bytes. The checksum does not cover the leader epoch.
        let in_batch = at % second;
        if (12..16).contains(&in_batch) || (in_batch > 75 && !in_batch.is_multiple_of(40)) {
            continue;
        }
        let mut bad = good.clone();
        bad[at] ^= 1 << (at % 8);
        fs::write(segment(&fixture, 2), &bad).unwrap();
        fixture.open();
        let log = fixture.log(small_segments());
        let damaged = if at < second { 2 } else { 3 };
        for from in [0, 2, damaged] {
            let (end, error) = read_from(&log, from);
            assert_eq!((end, is_damage(error)), (damaged.max(from), true), "byte {at} read from {from}");
        }
        assert_eq!(read_from(&log, damaged + 1).0, RECORDS, "the records after it are served");
        let known = fixture.dirs().damaged();
        assert_eq!((known.len(), log.holes()[0].offsets.clone()), (1, damaged..damaged + 1));
        fs::write(segment(&fixture, 2), &good).unwrap();
        drop(log);
        fixture.close();
    }
}

#[test]
fn read_at_log_end_works_after_larger_read_before_it() {
    let mut fixture = Fixture::new();
    let log = fixture.log(config());
    for at in 0..RECORDS {
        append_ok(&log, batch(NOW, &[&value(at)]));
    }
    drop(log);
    fixture.close();
    fixture.open();
    let log = fixture.log(config());
    for (from, until) in [(0, 5), (RECORDS - 1, RECORDS), (6, 7)] {
        let options = ReadOptions { max_bytes: 1 << 20, min_one_batch: true, end: at(until), cursor: None };
        let read = log.read(at(from), options).wait_blocking().unwrap();
        assert!(read.size_bytes > 0, "{from}");
    }
}

#[test]
fn a_sealed_segment_that_is_missing_empty_or_cut_is_never_skipped() {
    for (clean, base) in [(true, 0), (true, 2), (true, 6), (false, 0), (false, 2)] {
        for keep in [None, Some(0), Some(1), Some(2)] {
            let mut fixture = Fixture::in_memory();
            leave_log(&mut fixture, clean);
            let path = segment(&fixture, base);
            let size = fs::metadata(&path).unwrap().len();
            match keep {
                None => fs::remove_file(&path).unwrap(),
                Some(2) => fs::File::options().write(true).open(&path).unwrap().set_len(size - 7).unwrap(),
                Some(part) => {
                    fs::File::options().write(true).open(&path).unwrap().set_len(size / 2 * part).unwrap();
                }
            }
            fixture.open();
            let log = fixture.log(small_segments());
            log.ready().wait_blocking().unwrap();
            let left = if matches!(keep, Some(1 | 2)) { 1 } else { 0 };
            let (end, error) = read_from(&log, 0);
            assert_eq!((end, is_damage(error)), (base + left, true), "{clean} {base} {keep:?}");
            assert_eq!(read_from(&log, base + 2).0, RECORDS);
            // Retention works despite the lost records.
            log.apply_retention(i64::MAX).wait_blocking().unwrap();
            assert_eq!(log.log_start_offset(), at(RECORDS));
            assert_eq!(fixture.dirs().damaged().len(), 0);
        }
    }
}

fn change_segment(fixture: &Fixture, base: i64, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(segment(fixture, base)).unwrap();
    change(&mut bytes);
    fs::write(segment(fixture, base), bytes).unwrap();
}

/// Repairs the closed log. Returns the offsets that a consumer then misses.
fn lost_after_repair(fixture: &mut Fixture) -> Vec<i64> {
    let volume = Volume::open(&fixture.path()).unwrap();
    let holes = repair::holes(&volume, "t-0", false).unwrap();
    super::repair_holes(&volume, &holes).unwrap();
    assert_eq!(repair::holes(&volume, "t-0", false).unwrap(), []);

    fixture.open();
    let log = fixture.log(small_segments());
    assert_eq!(append_ok(&log, batch(NOW, &[b"new"])).first_offset, at(RECORDS));
    let read = consume(&log, 0, RECORDS + 1, 1 << 20);
    (0..=RECORDS).filter(|offset| read.iter().all(|record| record.offset != *offset)).collect()
}

#[test]
fn zeros_after_the_batches_of_a_sealed_segment_are_never_served() {
    let mut fixture = Fixture::new();
    leave_log(&mut fixture, true);
    change_segment(&fixture, 2, |bytes| bytes.extend([0; 40]));

    fixture.open();
    let (end, error) = read_from(&fixture.log(small_segments()), 2);
    assert_eq!((end, is_damage(error)), (4, true));

    fixture.close();
    assert_eq!(lost_after_repair(&mut fixture), [0_i64; 0]);
}

#[test]
fn repair_covers_a_last_batch_with_any_damage() {
    // The last three change the offset, the length and the record.
    let damages: [fn(&mut Vec<u8>); 5] = [
        |bytes| bytes.fill(0),
        |bytes| bytes.truncate(100),
        |bytes| bytes[6] ^= 16,
        |bytes| bytes[10] ^= 16,
        |bytes| bytes[100] ^= 1,
    ];
    for (case, damage) in damages.into_iter().enumerate() {
        let mut fixture = Fixture::new();
        leave_log(&mut fixture, true);
        change_segment(&fixture, 8, damage);
        assert_eq!(lost_after_repair(&mut fixture), [8], "{case}");
    }
}

#[test]
fn repair_covers_sealed_segments_that_are_cut_or_missing() {
    let mut fixture = Fixture::new();
    leave_log(&mut fixture, true);
    change_segment(&fixture, 2, |bytes| bytes.truncate(bytes.len() / 2));
    for base in [0, 6] {
        fs::remove_file(segment(&fixture, base)).unwrap();
    }
    assert_eq!(lost_after_repair(&mut fixture), [0, 1, 3, 6, 7]);
}

#[test]
fn repair_does_not_replace_segments_of_an_interrupted_swap_or_deletion() {
    for (base, extension) in [(0, "log.swap"), (2, "log.swap"), (0, "log.deleted")] {
        let mut fixture = Fixture::new();
        leave_log(&mut fixture, false);
        let path = segment(&fixture, base);
        fs::rename(&path, path.with_extension(extension)).unwrap();

        let volume = Volume::open(&fixture.path()).unwrap();
        assert_eq!(repair::holes(&volume, "t-0", false).unwrap(), [], "{base}.{extension}");
    }
}

#[test]
fn missing_segment_after_a_deleted_one_does_not_count_as_deleted() {
    let mut fixture = Fixture::new();
    leave_log(&mut fixture, false);
    let first = segment(&fixture, 0);
    fs::rename(&first, first.with_extension("log.deleted")).unwrap();
    fs::remove_file(segment(&fixture, 2)).unwrap();

    fixture.open();
    let log = fixture.log(small_segments());
    log.ready().wait_blocking().unwrap();
    assert_eq!(log.log_start_offset(), at(2));
    assert!(is_damage(read_from(&log, 2).1));
}

#[test]
fn scrub_finds_damage_and_truncation_removes_it() {
    for base in [0, 4] {
        let mut fixture = Fixture::new();
        leave_log(&mut fixture, true);
        let mut bytes = fs::read(segment(&fixture, base)).unwrap();
        let middle = bytes.len() / 2;
        bytes[middle + 200] ^= 4;
        fs::write(segment(&fixture, base), &bytes).unwrap();
        fixture.open();
        let log = fixture.log(small_segments());
        let mut read = 0;
        assert!(scrub::scrub(&log, &Stop::default(), &mut |bytes| {
            read += bytes;
            true
        }));
        assert!(read > 1000, "{read}");
        let known = fixture.dirs().damaged();
        assert_eq!((known.len(), log.start_of_repair()), (1, Some(at(base + 1))));
        // A follower fetches the records again from here.
        assert_eq!(log.cut_from(at(base + 1)).wait_blocking().unwrap(), at(base + 1));
        assert_eq!(fixture.dirs().damaged().len(), 0);
        assert_eq!(read_from(&log, 0).0, base + 1);
        assert_eq!(append_ok(&log, batch(NOW, &[&value(base)])).first_offset, at(base + 1));
    }
}

#[test]
fn reads_during_a_truncation_find_no_damage() {
    let mut fixture = Fixture::new();
    leave_log(&mut fixture, true);
    fixture.open();
    let log = fixture.log(small_segments());
    assert_eq!(read_from(&log, RECORDS - 1).0, RECORDS);
    let faults = fixture.faults(0);
    faults.set_hold_writes(true);
    let truncated = log.truncate_to(at(3));
    faults.wait_for_held_write();
    let read = |from| {
        let end = log.log_end_offset();
        let options = ReadOptions { max_bytes: 800, min_one_batch: true, end, cursor: None };
        log.read(at(from), options).wait_blocking().map(|read| read.size_bytes > 0)
    };
    let found: Result<Vec<bool>, _> = (0..RECORDS).map(read).collect();
    faults.set_hold_writes(false);
    truncated.wait_blocking().unwrap();
    assert_eq!(found.unwrap(), (0..RECORDS).map(|from| from < 3).collect::<Vec<_>>());
}

#[test]
fn index_is_built_from_map_longer_than_file() {
    let mut fixture = Fixture::new();
    leave_log(&mut fixture, true);
    let path = segment(&fixture, 0);
    let size = u32::try_from(fs::metadata(&path).unwrap().len()).unwrap();
    fixture.open();
    let log = fixture.log(small_segments());
    let file = log.log_dir().volume.open_file(&format!("t-0/{:020}.log", 0)).unwrap();
    // A reader may hold such a map from before the segment was sealed.
    let map = file.map(1 << 20).unwrap();
    let found = index_of(&map, 0, size, 100).unwrap();
    assert_eq!((found.index.len(), found.times.len()), (1, 1));
}
