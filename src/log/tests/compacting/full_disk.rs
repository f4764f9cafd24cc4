//! Cleaning on a disk that has no room for a copy of the segments.

use std::time::Duration;

use super::transactions::{data, marker};
use super::*;

/// Room for a segment with a few small records, but not for one with a large record.
const LEFT_BYTES: u64 = 500;

fn large() -> String {
    "x".repeat(600)
}

/// Cleans when the pause after a failed cleaning and `delete.retention.ms` are over.
fn clean_later(fixture: &Fixture) -> Result<Option<Cleaned>, String> {
    fixture.clock.advance(Duration::from_secs(16));
    fixture.dirs().clean_dirtiest()
}

fn offsets(log: &Arc<Log>) -> Vec<i64> {
    survivors(log).iter().map(|kept| kept.offset).collect()
}

/// A segment that does not fit and has the key `gone`, one with its tombstone, and some with replaced values
/// of `k`.
fn fill(log: &Arc<Log>) {
    put(log, &[("stays", Some(&large())), ("gone", Some("1"))]);
    roll(log);
    put(log, &[("gone", None), ("k", Some(&large()))]);
    for _ in 0..3 {
        put(log, &[("k", Some(&large()))]);
    }
    put(log, &[("k", Some("last"))]);
    roll(log);
}

#[test]
fn cleaning_needs_room_only_for_what_it_keeps_and_frees_space_at_once() {
    let fixture = Fixture::new();
    let log = fixture.log(TopicConfig { file_delete_delay_ms: 600_000, ..compacted() });
    put(&log, &[("unchanged", Some(&large()))]);
    for _ in 0..5 {
        put(&log, &[("k", Some(&large()))]);
    }
    put(&log, &[("k", Some("last"))]);
    roll(&log);
    fixture.faults(0).set_space_left(Some(LEFT_BYTES));
    assert_eq!(clean(&fixture).end_offset, 7);
    assert_eq!(offsets(&log), [0, 6]);
    let names = std::fs::read_dir(fixture.file("")).unwrap().map(|entry| entry.unwrap().file_name());
    assert_eq!(names.filter(|name| name.to_string_lossy().ends_with(".log.deleted")).count(), 0);
}

#[test]
fn cleaning_uses_the_reserve_and_rolls_the_active_segment_whatever_the_dirty_ratio() {
    let mut fixture = Fixture::new();
    fixture.options.reserve_bytes = 1 << 20;
    fixture.reopen_logs();
    let log =
        fixture.log(TopicConfig { segment_bytes: 1 << 30, min_cleanable_dirty_ratio: 1.0, ..compacted() });
    for _ in 0..20 {
        put(&log, &[("k", Some(&"x".repeat(100_000)))]);
    }
    log.update_high_watermark(log.log_end_offset());
    assert_eq!(fixture.dirs().clean_dirtiest(), Ok(None));
    fixture.faults(0).set_space_left(Some(1 << 20));
    fixture.dirs().housekeep();
    clean(&fixture);
    assert_eq!(offsets(&log), [19]);
}

/// A log in one segment on a disk that is full.
fn on_full_disk(fill: impl FnOnce(&Arc<Log>)) -> (Fixture, Arc<Log>) {
    let fixture = Fixture::new();
    let log = fixture.log(TopicConfig { segment_bytes: 1 << 30, ..compacted() });
    fill(&log);
    seal(&log);
    fixture.faults(0).set_space_left(Some(100_000));
    fixture.dirs().housekeep();
    (fixture, log)
}

#[test]
fn segment_is_cleaned_up_to_the_high_watermark_and_later_records_replace_nothing() {
    let (fixture, log) = on_full_disk(|log| {
        for value in [Some("0"), Some("1"), Some("2"), None, Some("4")] {
            put(log, &[("k", value)]);
        }
        log.update_high_watermark(at(3));
    });
    assert_eq!(clean(&fixture).end_offset, 3);
    assert_eq!(offsets(&log), [2, 3, 4]);
    assert!(batches(&log).iter().all(|(header, _)| header.delete_horizon_ms().is_none()));
    assert_eq!(fixture.dirs().clean_dirtiest(), Ok(None));
    log.update_high_watermark(at(5));
    clean(&fixture);
    assert_eq!(offsets(&log), [4]);
}

#[test]
fn transaction_that_is_aborted_after_the_cleaned_part_stays_aborted_through_a_crash_at_any_step() {
    let aborted = |log: &Arc<Log>| log.aborted_transactions(at(2), at(4)).wait_blocking().unwrap().len();
    for steps in 0.. {
        let mut fixture = Fixture::in_memory();
        let log = fixture.log(TopicConfig { segment_bytes: 1 << 30, ..compacted() });
        put(&log, &[("k", Some("0"))]);
        put(&log, &[("k", Some("1"))]);
        data(&log, 5, 0, &[("k", Some("aborted"))]);
        marker(&log, 5, false);
        log.update_high_watermark(at(2));
        seal(&log);
        log.flush().wait_blocking().unwrap();
        fixture.faults(0).set_space_left(Some(100_000));
        fixture.dirs().housekeep();
        fixture.faults(0).set_steps_left(Some(steps));
        fixture.dirs().clean_dirtiest().unwrap_err();
        let is_done = fixture.faults(0).steps_left() > 0;
        if is_done {
            assert_eq!((offsets(&log), aborted(&log)), (vec![1, 2], 1));
        }
        drop(log);
        fixture.reopen_logs();
        let log = fixture.log(compacted());
        log.ready().wait_blocking().unwrap();
        assert_eq!(aborted(&log), 1, "after {steps} steps");
        if is_done {
            assert!(steps > 10, "{steps} steps");
            return;
        }
    }
}

#[test]
fn segment_that_does_not_fit_is_skipped_and_tombstones_of_its_keys_stay() {
    let fixture = Fixture::new();
    let log = fixture.log(compacted());
    fill(&log);
    fixture.faults(0).set_space_left(Some(LEFT_BYTES));
    for _ in 0..3 {
        assert!(clean_later(&fixture).unwrap_err().contains("full"));
        assert_eq!(offsets(&log), [0, 1, 2, 7]);
        assert!(batches(&log).iter().all(|(header, _)| header.delete_horizon_ms().is_none()));
    }
    fixture.faults(0).set_space_left(None);
    assert_eq!(clean_later(&fixture).unwrap().unwrap().end_offset, 8);
    assert_eq!(offsets(&log), [0, 2, 7]);
}

#[test]
fn keys_beyond_a_full_map_are_cleaned_although_the_first_segment_does_not_fit() {
    let mut fixture = Fixture::new();
    // Two keys at a time.
    fixture.options.cleaner.dedupe_buffer_bytes = 72;
    fixture.reopen_logs();
    let log = fixture.log(compacted());
    fill(&log);
    fixture.faults(0).set_space_left(Some(LEFT_BYTES));
    assert!(clean_later(&fixture).unwrap_err().contains("full"));
    assert_eq!(offsets(&log), [0, 1, 2, 7]);
}

#[test]
fn aborted_records_of_a_skipped_segment_stay_aborted() {
    let fixture = Fixture::new();
    let log = fixture.log(compacted());
    put(&log, &[("stays", Some(&large()))]);
    data(&log, 5, 0, &[("a", Some("aborted"))]);
    seal(&log);
    marker(&log, 5, false);
    put(&log, &[("k", Some("1"))]);
    roll(&log);
    put(&log, &[("k", Some("2"))]);
    put(&log, &[("k", Some("3"))]);
    roll(&log);
    fixture.faults(0).set_space_left(Some(LEFT_BYTES));
    assert!(clean_later(&fixture).unwrap_err().contains("full"));
    assert_eq!(offsets(&log), [0, 1, 5]);
    assert_eq!(log.aborted_transactions(at(0), at(6)).wait_blocking().unwrap().len(), 1);
    fixture.faults(0).set_space_left(None);
    clean_later(&fixture).unwrap();
    assert_eq!(offsets(&log), [0, 5]);
}

#[test]
fn no_needed_record_is_lost_in_a_crash_at_any_step() {
    for steps in 0.. {
        let mut fixture = Fixture::in_memory();
        let log = fixture.log(compacted());
        fill(&log);
        log.flush().wait_blocking().unwrap();
        fixture.faults(0).set_space_left(Some(LEFT_BYTES));
        fixture.faults(0).set_steps_left(Some(steps));
        fixture.dirs().clean_dirtiest().unwrap_err();
        let is_done = fixture.faults(0).steps_left() > 0;
        drop(log);
        fixture.reopen_logs();
        let log = fixture.log(compacted());
        log.ready().wait_blocking().unwrap();
        log.update_high_watermark(log.log_end_offset());
        let found = offsets(&log);
        assert!([0, 1, 2, 7].iter().all(|offset| found.contains(offset)), "after {steps} steps: {found:?}");
        clean(&fixture);
        assert_eq!(offsets(&log), [0, 2, 7], "after {steps} steps");
        if is_done {
            assert!(steps > 30, "{steps} steps");
            return;
        }
    }
}

/// Makes each rewrite of `ketcd-segments` fail for lack of space. As on a real full disk, and unlike with an
/// injected fault, files can still be removed.
#[cfg(target_os = "linux")]
fn leave_no_room_for_a_new_list(fixture: &Fixture) {
    let temporary = fixture.file("ketcd-segments.tmp");
    std::os::unix::fs::symlink("/dev/full", temporary).unwrap();
}

/// Writes a record at offset 0 and its tombstone at offset 1, which the next cleaning removes.
#[cfg(target_os = "linux")]
fn log_with_expired_tombstone(fixture: &Fixture) -> Arc<Log> {
    let log = fixture.log(compacted());
    put(&log, &[("gone", Some("1"))]);
    put(&log, &[("gone", None)]);
    roll(&log);
    clean(fixture);

    fixture.clock.advance(Duration::from_secs(16));
    put(&log, &[("k", Some("1"))]);
    roll(&log);
    log
}

#[cfg(target_os = "linux")]
fn removed_end_after_a_crash(fixture: &mut Fixture) -> i64 {
    fixture.reopen_logs();
    let log = fixture.log(compacted());
    log.ready().wait_blocking().unwrap();
    log.removed_end().get()
}

#[test]
#[cfg(target_os = "linux")]
fn removal_of_a_tombstone_is_remembered_although_a_new_list_does_not_fit() {
    let mut fixture = Fixture::new();
    let log = log_with_expired_tombstone(&fixture);
    leave_no_room_for_a_new_list(&fixture);

    clean(&fixture);
    assert_eq!(offsets(&log), [2]);
    assert_eq!(removed_end_after_a_crash(&mut fixture), 2);
}

#[test]
#[cfg(target_os = "linux")]
fn tombstone_stays_if_its_removal_cannot_be_stored() {
    let fixture = Fixture::new();
    let log = log_with_expired_tombstone(&fixture);
    fixture.storage.settle();
    std::fs::remove_file(fixture.file("ketcd-segments")).unwrap();
    leave_no_room_for_a_new_list(&fixture);

    assert!(fixture.dirs().clean_dirtiest().unwrap_err().contains("full"));
    assert_eq!(offsets(&log), [1, 2]);
}

#[test]
#[cfg(target_os = "linux")]
fn later_cleaning_on_a_full_disk_frees_space_and_keeps_the_removed_end() {
    let mut fixture = Fixture::new();
    let log = log_with_expired_tombstone(&fixture);
    clean(&fixture);
    put(&log, &[("k", Some("2"))]);
    roll(&log);
    leave_no_room_for_a_new_list(&fixture);

    clean(&fixture);
    assert_eq!(offsets(&log), [3]);
    assert_eq!(removed_end_after_a_crash(&mut fixture), 2);
}
