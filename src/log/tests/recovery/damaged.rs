use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use ketcd_base::types::Offset;
use ketcd_config::TopicConfig;

use crate::format::empty::empty_batch;
use crate::partition_log::recovery::repair;
use crate::segment::raw_batches::STORED_LAST;
use crate::testing::*;
use crate::{Extent, Log, Missing, Unusable};

const LOG: &str = "00000000000000000000.log";

/// A log of ten committed records with the high watermark on the disk, and the end position of each batch.
fn committed(fixture: &Fixture) -> (Arc<Log>, Vec<u64>) {
    fixture.dirs().registered().unwrap();
    let log = fixture.log(config());
    let ends = (0..10).map(|i| {
        append_ok(&log, batch(NOW + i, &[format!("value {i}").as_bytes()]));
        log.size_bytes()
    });
    let ends = ends.collect();
    log.update_high_watermark(at(10));
    fixture.dirs().housekeep();
    (log, ends)
}

/// The log of [`committed`] after a crash.
fn crashed(synced: bool) -> (Fixture, Vec<u64>) {
    let mut fixture = Fixture::new();
    let (log, ends) = committed(&fixture);
    if synced {
        log.flush().wait_blocking().unwrap();
        fixture.dirs().housekeep();
    }
    drop(log);
    fixture.crash();
    (fixture, ends)
}

fn flip(fixture: &Fixture, position: u64) {
    let file = OpenOptions::new().read(true).write(true).open(fixture.file(LOG)).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, position).unwrap();
    file.write_all_at(&[byte[0] ^ 1], position).unwrap();
}

fn zero(fixture: &Fixture, from: u64) {
    let file = OpenOptions::new().write(true).open(fixture.file(LOG)).unwrap();
    file.write_all_at(&[0; 4096], from).unwrap();
}

fn is_missing(error: &Unusable, from: i64, to: i64) -> bool {
    matches!(error, Unusable::EndMissing { end, known } if (*end, *known) == (at(from), at(to)))
}

fn missing(from: i64, to: i64) -> Missing {
    let offset = |raw| Offset::new(raw).unwrap();
    Missing { from: offset(from), to: offset(to) }
}

#[test]
fn log_that_ends_below_its_high_watermark_is_offline_until_damage_is_accepted() {
    let (mut fixture, ends) = crashed(false);
    zero(&fixture, ends[6]);
    // The missing end is still detected after another crash, and after a clean shutdown.
    for stop in [Fixture::crash as fn(&mut Fixture), Fixture::close, Fixture::crash] {
        fixture.open();
        let log = fixture.log(config());
        let reports = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&reports);
        log.on_damage(move |missing| {
            assert_eq!(missing, Some(crate::MissingPart::End));
            count.fetch_add(1, Ordering::Relaxed);
        });
        for _ in 0..2 {
            let error = log.ready().wait_blocking().unwrap_err();
            assert!(is_missing(&error, 7, 10), "{error}");
        }
        assert_eq!(reports.load(Ordering::Relaxed), 1);
        assert!(append(&log, batch(NOW, &[b"v"])).is_err());
        fixture.dirs().housekeep();
        drop(log);
        stop(&mut fixture);
    }
    fixture.open();
    let log = fixture.log(config());
    log.ready().wait_blocking().unwrap_err();
    assert_eq!(log.accept_damage(None).wait_blocking().unwrap(), Some(missing(7, 10)));
    log.ready().wait_blocking().unwrap();
    assert_eq!((log.log_end_offset(), log.high_watermark()), (at(7), at(7)));
    assert_eq!(append_ok(&log, batch(NOW, &[b"new"])).first_offset, at(7));
    assert_eq!(log.accept_damage(None).wait_blocking().unwrap(), None);
    drop(log);
    fixture.crash();
    fixture.open();
    let log = fixture.log(config());
    log.ready().wait_blocking().unwrap();
    assert_eq!(log.log_end_offset(), at(8), "the accepted end is on the disk");
}

#[test]
fn log_without_its_end_reaches_its_start_offset_even_if_no_record_is_left() {
    // The records before `start` are deleted, and those from `lost` on are lost.
    for (start, lost) in [(4, 7), (4, 4), (7, 4), (4, 0)] {
        let mut fixture = Fixture::new();
        let (log, ends) = committed(&fixture);
        let leader_epoch = log.latest_epoch().unwrap();
        log.delete_records_before(at(start), "a test").wait_blocking().unwrap();
        if lost == 0 {
            // Without the segment, only the checkpoint that a sync writes has the leader epoch.
            log.flush().wait_blocking().unwrap();
        }
        fixture.dirs().housekeep();
        drop(log);
        fixture.crash();
        match lost {
            0 => fs::remove_file(fixture.file(LOG)).unwrap(),
            _ => zero(&fixture, ends[lost as usize - 1]),
        }

        fixture.open();
        let log = fixture.log(config());
        log.ready().wait_blocking().unwrap_err();
        eventually_blocking("the writer has ended its job", || log.damage().is_some());
        let expected = Extent { leader_epoch, end: at(start.max(lost)) };
        assert_eq!(log.extent_before_missing_end(), Some(expected), "{start}, {lost}");
    }
}

#[test]
fn valid_batches_after_a_flipped_bit_are_truncated_only_if_damage_is_accepted() {
    for synced in [false, true] {
        let (mut fixture, ends) = crashed(synced);
        // Flips a bit in the batch's offset, length, magic byte and record; synced batches are not read
        // again.
        for place in [3, 11, 16, 70].into_iter().filter(|place| *place != 70 || !synced) {
            flip(&fixture, ends[4] + place);
            let before = fs::read(fixture.file(LOG)).unwrap();
            fixture.open();
            let log = fixture.log(config());
            let error = log.ready().wait_blocking().unwrap_err();
            assert!(matches!(error, Unusable::Corrupt { .. }), "{place}: {error}");
            assert_eq!(fs::read(fixture.file(LOG)).unwrap(), before);
            drop(log);
            fixture.crash();
            flip(&fixture, ends[4] + place);
        }
        flip(&fixture, ends[4] + 16);
        fixture.open();
        let log = fixture.log(config());
        log.ready().wait_blocking().unwrap_err();
        assert_eq!(log.accept_damage(None).wait_blocking().unwrap(), Some(missing(5, 10)));
        assert_eq!(values(&log).len(), 5);
    }
}

#[test]
fn length_that_reaches_beyond_the_last_batch_does_not_hide_intact_batches() {
    for synced in [false, true] {
        let (mut fixture, ends) = crashed(synced);
        zero(&fixture, ends[9]);
        // This adds 256 bytes, more than the last batch has.
        flip(&fixture, ends[7] + 10);

        fixture.open();
        let error = fixture.log(config()).ready().wait_blocking().unwrap_err();
        let is_found = matches!(&error, Unusable::Corrupt(hole) if u64::from(hole.bytes.start) == ends[7]);
        assert!(is_found, "{synced}: {error}");
    }
}

#[test]
fn too_high_offset_in_a_compacted_log_does_not_hide_the_batches_after_it() {
    for (synced, is_next_damaged) in [(false, false), (true, false), (false, true)] {
        let (mut fixture, ends) = crashed(synced);
        flip(&fixture, ends[4] + 6);
        if is_next_damaged {
            flip(&fixture, ends[5] + 70);
        }

        fixture.open();
        let log = fixture.log(TopicConfig { cleanup_compact: true, ..config() });
        let error = log.ready().wait_blocking().unwrap_err();
        assert!(matches!(error, Unusable::Corrupt { .. }), "{synced}: {error}");
        assert_eq!(log.accept_damage(None).wait_blocking().unwrap(), Some(missing(5, 10)));
    }
}

#[test]
fn repair_removes_a_last_batch_with_a_wrong_offset_from_a_log_that_was_never_synced() {
    let (mut fixture, ends) = crashed(false);
    flip(&fixture, ends[8] + 6);

    let volume = ketcd_base::sys::Volume::open(&fixture.path()).unwrap();
    super::repair_holes(&volume, &repair::holes(&volume, "t-0", false).unwrap()).unwrap();

    fixture.open();
    let log = fixture.log(config());
    log.ready().wait_blocking().unwrap();
    assert_eq!((log.log_end_offset(), values(&log).len()), (at(10), 9));
}

#[test]
fn gap_before_the_last_batch_is_damage_unless_the_list_explains_it() {
    for byte in [1, 6] {
        let (mut fixture, ends) = crashed(false);
        flip(&fixture, ends[8] + byte);
        fixture.open();
        let log = fixture.log(TopicConfig { cleanup_compact: true, ..config() });
        let error = log.ready().wait_blocking().unwrap_err();
        assert!(is_missing(&error, 9, 10), "{error}");
    }
}

#[test]
fn segment_that_has_grown_since_a_clean_shutdown_is_not_overwritten() {
    let mut fixture = Fixture::new();
    let (log, ends) = committed(&fixture);
    drop(log);
    fixture.close();
    let file = OpenOptions::new().write(true).open(fixture.file(LOG)).unwrap();
    file.write_all_at(&empty_batch(10, 12, 0), ends[9]).unwrap();

    fixture.open();
    assert_eq!(append_ok(&fixture.log(config()), batch(NOW, &[b"new"])).first_offset, at(12));
}

#[test]
fn zeroed_batch_does_not_hide_the_committed_batches_after_it() {
    let (mut fixture, ends) = crashed(false);
    let mut bytes = fs::read(fixture.file(LOG)).unwrap();
    bytes[ends[6] as usize..ends[7] as usize].fill(0);
    fs::write(fixture.file(LOG), bytes).unwrap();

    fixture.open();
    let error = fixture.log(config()).ready().wait_blocking().unwrap_err();
    assert!(matches!(error, Unusable::Corrupt { .. }), "{error}");
}

#[test]
fn torn_batch_whose_value_is_a_batch_is_no_damage() {
    let mut fixture = Fixture::new();
    fixture.dirs().registered().unwrap();
    let log = fixture.log(config());
    append_ok(&log, batch(NOW, &[&batch(NOW, &[b"inner"]), &[7; 5000]]));
    drop(log);
    fixture.crash();
    zero(&fixture, 4096);

    fixture.open();
    let log = fixture.log(config());
    log.ready().wait_blocking().unwrap();
    assert_eq!(log.log_end_offset(), at(0));
}

#[test]
fn damaged_last_batch_that_was_completely_written_is_a_missing_end() {
    let mut fixture = Fixture::new();
    let (log, ends) = committed(&fixture);
    append_ok(&log, batch(NOW, &[b"above the saved high watermark"]));
    drop(log);
    fixture.crash();
    flip(&fixture, ends[9] + 70);
    fixture.open();
    let log = fixture.log(config());
    let error = log.ready().wait_blocking().unwrap_err();
    assert!(is_missing(&error, 10, 11), "{error}");
}

#[test]
fn small_append_that_did_not_finish_is_no_damage_whatever_part_of_it_was_stored() {
    let mut fixture = Fixture::in_memory();
    let (log, ends) = committed(&fixture);
    append_ok(&log, batch(NOW, &[b"never acknowledged"]));
    let start = ends[9] as usize;
    let end = log.size_bytes() as usize;
    drop(log);
    fixture.crash();
    let whole = fs::read(fixture.file(LOG)).unwrap();
    for missing in (start..end).flat_map(|at| [start..at, at..end]) {
        let mut torn = whole.clone();
        torn[missing.clone()].fill(0);
        torn[start..end][STORED_LAST].fill(0);
        fs::write(fixture.file(LOG), torn).unwrap();
        fixture.open();
        let log = fixture.log(config());
        log.ready().wait_blocking().unwrap_or_else(|error| panic!("without {missing:?}: {error}"));
        assert_eq!(values(&log).len(), 10, "without {missing:?}");
        drop(log);
        fixture.crash();
    }
}

#[test]
fn large_append_that_ended_with_a_page_is_no_damage() {
    const PAGE: usize = 4096;
    for rest in [2, 7, 8, 9, 100] {
        let mut fixture = Fixture::new();
        fixture.dirs().registered().unwrap();
        let log = fixture.log(config());
        let mut batches = (PAGE - 100..).map(|size| batch(NOW, &[&vec![7; size]]));
        append_ok(&log, batches.find(|batch| batch.len() == PAGE + rest).unwrap());
        drop(log);
        fixture.crash();
        zero(&fixture, PAGE as u64);
        fixture.open();
        let log = fixture.log(config());
        log.ready().wait_blocking().unwrap_or_else(|error| panic!("without {rest} bytes: {error}"));
        assert_eq!(log.log_end_offset(), at(0));
    }
}

#[test]
fn hole_above_recovery_point_after_power_failure_is_a_missing_end() {
    let (mut fixture, ends) = crashed(false);
    flip(&fixture, ends[4] + 70);
    // Another boot id: pages that were not synced may be lost.
    fixture.reboot();
    fixture.open();
    // The broker registers and ends before it recovers this log.
    fixture.dirs().registered().unwrap();
    fixture.crash();
    fixture.open();
    let log = fixture.log(config());
    let error = log.ready().wait_blocking().unwrap_err();
    assert!(is_missing(&error, 5, 10), "{error}");
    // When all logs are recovered, such a hole is damage again.
    fixture.dirs().registered().unwrap();
    log.accept_damage(None).wait_blocking().unwrap();
    fixture.dirs().finish_loading();
    fixture.storage.settle();
    fixture.dirs().housekeep();
    let marker = fs::read_to_string(fixture.path().join("ketcd-run")).unwrap();
    assert!(marker.contains(r#""lost":{"pages":false,"logs":false}"#), "{marker}");
}

#[test]
fn torn_last_batch_after_clean_shutdown_is_a_missing_end() {
    let mut fixture = Fixture::new();
    let (log, ends) = committed(&fixture);
    drop(log);
    fixture.close();
    let file = OpenOptions::new().write(true).open(fixture.file(LOG)).unwrap();
    file.set_len(ends[9] - 5).unwrap();
    fixture.open();
    let log = fixture.log(config());
    let error = append(&log, batch(NOW, &[b"v"])).unwrap_err();
    assert!(error.to_string().contains("log ends at 9, but had records up to 10"), "{error}");
    assert_eq!(log.accept_damage(None).wait_blocking().unwrap(), Some(missing(9, 10)));
    assert_eq!(append_ok(&log, batch(NOW, &[b"v"])).first_offset, at(9));
}

#[test]
fn repair_removes_damaged_batch_and_keeps_offsets() {
    let mut fixture = Fixture::new();
    let (log, ends) = committed(&fixture);
    let before = values(&log);
    drop(log);
    fixture.crash();
    flip(&fixture, ends[4] + 70);
    flip(&fixture, ends[7] + 11);
    let volume = ketcd_base::sys::Volume::open(&fixture.path()).unwrap();
    let holes = repair::holes(&volume, "t-0", false).unwrap();
    let lost: Vec<_> = holes.iter().map(|hole| hole.offsets.clone()).collect();
    assert_eq!(lost, [5..6, 8..9]);
    super::repair_holes(&volume, &holes).unwrap();
    assert_eq!(repair::holes(&volume, "t-0", false).unwrap(), []);
    fixture.open();
    let log = fixture.log(config());
    log.ready().wait_blocking().unwrap();
    assert_eq!(log.log_end_offset(), at(10));
    let kept: Vec<_> = consume(&log, 0, 10, 1 << 20).into_iter().map(|r| (r.offset, r.value)).collect();
    let expected = before.into_iter().enumerate().filter(|(offset, _)| ![5, 8].contains(offset));
    assert_eq!(kept, expected.map(|(offset, value)| (offset as i64, value)).collect::<Vec<_>>());
    assert!(fixture.file("00000000000000000000.log.damaged").exists());
}

#[test]
fn repair_that_was_interrupted_at_any_step_can_be_repeated() {
    for steps in 0.. {
        let mut fixture = Fixture::new();
        let (log, ends) = committed(&fixture);
        drop(log);
        fixture.crash();
        flip(&fixture, ends[4] + 70);
        let volume = ketcd_base::sys::Volume::open(&fixture.path()).unwrap();
        let holes = repair::holes(&volume, "t-0", false).unwrap();
        volume.faults().set_steps_left(Some(steps));
        let is_done = super::repair_holes(&volume, &holes).is_ok();
        volume.faults().set_steps_left(None);
        assert!(fixture.file(LOG).exists(), "after {steps} steps");
        let left = repair::holes(&volume, "t-0", false).unwrap();
        super::repair_holes(&volume, &left).unwrap();
        fixture.open();
        let log = fixture.log(config());
        log.ready().wait_blocking().unwrap();
        assert_eq!((log.log_end_offset(), values(&log).len()), (at(10), 9), "after {steps} steps");
        if is_done {
            assert!(steps > 3, "{steps} steps");
            break;
        }
    }
}

#[test]
fn deleted_partition_directory_is_a_missing_end() {
    for stop in [Fixture::crash as fn(&mut Fixture), Fixture::close] {
        let mut fixture = Fixture::new();
        drop(committed(&fixture));
        stop(&mut fixture);
        fs::remove_dir_all(fixture.path().join("t-0")).unwrap();
        fixture.open();
        let log = fixture.log(config());
        let error = log.ready().wait_blocking().unwrap_err();
        assert!(is_missing(&error, 0, 10), "{error}");
        // Another replica has committed an offset beyond the last checkpoint.
        assert_eq!(log.accept_damage(Some(at(12))).wait_blocking().unwrap(), Some(missing(0, 12)));
        assert_eq!(append_ok(&log, batch(NOW, &[b"new"])).first_offset, at(12));
        assert_eq!(values(&log), [b"new"]);
        drop(log);
        fixture.crash();
        fixture.open();
        let log = fixture.log(config());
        log.ready().wait_blocking().unwrap();
        assert_eq!((log.log_end_offset(), values(&log).len()), (at(13), 1));
    }
}
