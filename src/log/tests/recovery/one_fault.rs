//! The table for an only replica: each file × fault × kind of topic × how the broker has stopped
//! (rules S6, S8, S9).
//!
//! A consumer gets the original records, except those that the broker names. The repair names the same ones,
//! and a second finds nothing.

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ketcd_base::sys::Volume;
use ketcd_config::TopicConfig;
use support::FileFault;

use crate::format::file_names::{SEGMENT_LIST, SegmentFile};
use crate::testing::*;
use crate::tests::compacting::transactions::{data, marker};
use crate::tests::compacting::{batches, clean, compacted, files, put, roll};
use crate::{Hole, HoleKind, Log, Unusable, repair};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Topic {
    Trimmed,
    Compacted,
    Transactional,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stop {
    Clean,
    Killed,
}

fn config_of(topic: Topic) -> TopicConfig {
    let kind = if topic == Topic::Compacted { compacted() } else { config() };
    TopicConfig { segment_bytes: 700, index_interval_bytes: 100, ..kind }
}

/// A stopped log of four segments, and the offsets of its visible records.
fn stopped_log(topic: Topic, stop: Stop) -> (Fixture, Vec<i64>) {
    let mut fixture = Fixture::in_memory();
    fixture.dirs().registered().unwrap();
    fixture.reopen_logs();
    let log = fixture.log(config_of(topic));
    fixture.dirs().finish_loading();

    for number in 0..12 {
        if number % 3 == 0 {
            roll(&log);
        }
        let key = number.to_string();
        if topic == Topic::Transactional {
            // A transaction ends with the next record, which may be in the next segment.
            marker(&log, i64::from(number), number % 2 == 0);
            data(&log, i64::from(number) + 1, 0, &[(&key, Some("v"))]);
        } else {
            put(&log, &[("replaced", Some("v"))]);
            put(&log, &[(&key, Some("v"))]);
        }
    }
    log.update_high_watermark(log.log_end_offset());
    match topic {
        Topic::Trimmed => drop(log.delete_records_before(at(1), "a test").wait_blocking().unwrap()),
        Topic::Compacted => drop(clean(&fixture)),
        Topic::Transactional => {}
    }

    let visible = visible_offsets(&log);
    fixture.storage.settle();
    fixture.dirs().housekeep();
    if stop == Stop::Clean {
        fixture.close()
    } else {
        fixture.crash()
    }
    (fixture, visible)
}

/// The batches that a consumer with `read_committed` gets, or will get.
fn visible_offsets(log: &Arc<Log>) -> Vec<i64> {
    let aborted = log.aborted_transactions(at(0), log.log_end_offset()).wait_blocking().unwrap();
    let headers = batches(log).into_iter().map(|(header, _)| header);
    let with_records = headers.filter(|header| header.record_count > 0 && !header.is_control());
    with_records
        .filter(|header| !aborted.iter().any(|one| one.has(header)))
        .map(|header| header.base_offset)
        .collect()
}

fn open(fixture: &mut Fixture, topic: Topic) -> (Arc<Log>, Result<(), Unusable>) {
    fixture.open();
    let log = fixture.log(config_of(topic));
    let opened = log.settled().wait_blocking();
    (log, opened)
}

fn offsets_of(holes: &[Hole], start: i64) -> Vec<Range<i64>> {
    let ahead = holes.iter().filter(|hole| hole.is_ahead_of(start));
    ahead.map(|hole| hole.offsets.start.max(start)..hole.offsets.end).collect()
}

fn try_segment(topic: Topic, stop: Stop, name: &str, fault: FileFault) {
    let (mut fixture, mut expected) = stopped_log(topic, stop);
    fault.apply(&fixture.file(name));
    let volume = Volume::open(&fixture.path()).unwrap();
    let holes = repair::holes(&volume, "t-0", false).unwrap();
    assert_eq!(holes.len(), 1, "{holes:?}");

    let (mut log, opened) = open(&mut fixture, topic);
    let named = offsets_of(&holes, log.log_start_offset().get());
    match opened {
        Ok(()) => {
            log.check_offsets(0..i64::MAX).wait_blocking().unwrap();
            assert_eq!(offsets_of(&log.holes(), 0), named);
            assert_eq!(log.give_up(holes.clone()).wait_blocking().unwrap().len(), 1);
        }
        Err(Unusable::EndMissing { .. }) => {
            let missing = log.accept_damage(Some(at(0))).wait_blocking().unwrap().unwrap();
            assert_eq!(missing.from.get()..missing.to.get(), named[0]);
        }
        Err(error) => {
            assert!(matches!(&error, Unusable::Corrupt(hole) if hole.offsets == named[0]), "{error:?}");
            fixture.close();
            super::repair_holes(&volume, &holes).unwrap();
            log = open(&mut fixture, topic).0;
        }
    }

    let lost = holes[0].lost_offsets();
    let mut visible = visible_offsets(&log);
    if topic == Topic::Transactional && (stop == Stop::Killed || lost.end == 24) {
        // No index has the last markers.
        visible.retain(|offset| offset + 1 != lost.start);
        expected.retain(|offset| offset + 1 != lost.start);
    }
    expected.retain(|offset| !lost.contains(offset));
    if holes[0].kind == HoleKind::Ambiguous {
        assert_eq!(visible.len(), expected.len());
    } else {
        assert_eq!(visible, expected);
    }

    assert_eq!(put(&log, &[("new", Some("v"))]), 24);
    fixture.close();
    assert_eq!(repair::holes(&volume, "t-0", false).unwrap(), []);
}

fn try_other_files(topic: Topic, stop: Stop, damage: impl FnOnce(&Fixture)) {
    let (mut fixture, expected) = stopped_log(topic, stop);
    damage(&fixture);
    for _ in 0..2 {
        let (log, opened) = open(&mut fixture, topic);
        if opened.is_err() {
            // A checkpoint that is too high makes the log skip offsets.
            assert_eq!(log.accept_damage(Some(at(0))).wait_blocking().unwrap().unwrap().from, at(24));
        }

        log.update_high_watermark(log.log_end_offset());
        assert_eq!(log.apply_retention(NOW).wait_blocking().unwrap(), 0);
        assert_eq!(visible_offsets(&log), expected);
        assert_eq!(log.epoch_entries().iter().map(|(epoch, _)| *epoch).max(), Some(0));
        fixture.close();
    }
}

/// The files beside the segments, relative to the directory of the log.
fn other_files(fixture: &Fixture) -> Vec<PathBuf> {
    let of_log =
        files(fixture).into_iter().filter(|name| !name.ends_with(".log") && !name.ends_with(".deleted"));
    let names =
        fs::read_dir(fixture.path()).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let shared = names.filter(|name| name.ends_with("checkpoint") || name.starts_with("ketcd-"));
    of_log.map(PathBuf::from).chain(shared.map(|name| Path::new("..").join(name))).collect()
}

/// Runs all cells, and names each one that fails.
fn try_table(topic: Topic) {
    let mut failed = Vec::new();
    let mut run = |cell: String, test: &dyn Fn()| {
        if std::panic::catch_unwind(std::panic::AssertUnwindSafe(test)).is_err() {
            eprintln!("failed: {cell}");
            failed.push(cell);
        }
    };

    for stop in [Stop::Clean, Stop::Killed] {
        let (sample, _) = stopped_log(topic, stop);
        for name in files(&sample).iter().filter(|name| name.ends_with(".log")) {
            for fault in FileFault::of_segment() {
                run(format!("{stop:?} {name} {fault:?}"), &|| try_segment(topic, stop, name, fault));
            }
        }

        for name in other_files(&sample) {
            for fault in FileFault::OF_ANY_FILE {
                let damage = |fixture: &Fixture| fault.apply(&fixture.file("").join(&name));
                run(format!("{stop:?} {name:?} {fault:?}"), &|| try_other_files(topic, stop, damage));
            }
        }
    }
    assert_eq!(failed.len(), 0);
}

fn remove_files(fixture: &Fixture, endings: &[&str]) {
    for name in files(fixture).iter().filter(|name| endings.iter().any(|ending| name.ends_with(ending))) {
        FileFault::Removed.apply(&fixture.file(name));
    }
}

#[test]
fn aborted_records_stay_hidden_when_all_indexes_are_removed() {
    for stop in [Stop::Clean, Stop::Killed] {
        for endings in [&["index"][..], &["index", SEGMENT_LIST], &["index", "12.snapshot"]] {
            try_other_files(Topic::Transactional, stop, |fixture| remove_files(fixture, endings));
        }
    }
}

#[test]
fn time_index_alone_deletes_no_segment() {
    try_other_files(Topic::Trimmed, Stop::Clean, |fixture| {
        remove_files(fixture, &[SEGMENT_LIST]);
        let one_old_entry = [&1000_i64.to_be_bytes()[..], &[0; 4]].concat();
        fs::write(fixture.file(&SegmentFile::TimeIndex.name(0)), one_old_entry).unwrap();
    });
}

#[test]
fn time_index_alone_does_not_age_a_tiered_segment() {
    for timestamp in [0_i64, 1000] {
        let (mut fixture, _) = stopped_log(Topic::Trimmed, Stop::Clean);
        remove_files(&fixture, &[SEGMENT_LIST]);
        let one_entry = [&timestamp.to_be_bytes()[..], &[0; 4]].concat();
        fs::write(fixture.file(&SegmentFile::TimeIndex.name(0)), one_entry).unwrap();

        let (log, _) = open(&mut fixture, Topic::Trimmed);
        let (summaries, _) = log.summarize(at(0)).wait_blocking().unwrap();
        assert_eq!(summaries[0].last_written_ms, summaries[1].last_written_ms);
    }
}

#[test]
fn missing_segment_of_a_compacted_log_is_a_hole() {
    try_segment(Topic::Compacted, Stop::Clean, &SegmentFile::Log.name(6), FileFault::Removed);
}

#[test]
fn missing_segment_does_not_show_the_earlier_records_that_it_has_aborted() {
    for endings in [&["06.log"][..], &["06.log", SEGMENT_LIST], &["06.log", "06.txnindex"]] {
        let (mut fixture, _) = stopped_log(Topic::Transactional, Stop::Clean);
        remove_files(&fixture, endings);
        let (log, _) = open(&mut fixture, Topic::Transactional);
        log.aborted_transactions(at(5), at(6)).wait_blocking().unwrap_err();
    }
    try_segment(Topic::Transactional, Stop::Clean, &SegmentFile::Log.name(6), FileFault::Removed);
}

#[test]
fn files_that_are_removed_or_emptied_while_they_are_mapped_are_holes_until_they_return() {
    let (mut fixture, expected) = stopped_log(Topic::Transactional, Stop::Clean);
    let (log, _) = open(&mut fixture, Topic::Transactional);
    visible_offsets(&log);
    let paths = [0, 6, 18].map(|base| fixture.file(&SegmentFile::Log.name(base)));
    let contents = paths.clone().map(|path| fs::read(path).unwrap());

    remove_files(&fixture, &["00.log", "06.log"]);
    FileFault::Emptied.apply(&paths[2]);
    for offsets in [0..1, 18..19] {
        log.check_offsets(offsets).wait_blocking().unwrap();
    }
    assert_eq!(offsets_of(&log.holes(), 0), [0..6, 6..12, 18..24]);

    paths.iter().zip(contents).for_each(|(path, bytes)| fs::write(path, bytes).unwrap());
    log.retry_bad_files().wait_blocking().unwrap();
    assert_eq!(visible_offsets(&log), expected);
}

#[test]
fn cut_after_an_emptied_segment_leaves_no_gap() {
    for topic in [Topic::Trimmed, Topic::Compacted] {
        let (mut fixture, _) = stopped_log(topic, Stop::Clean);
        FileFault::Emptied.apply(&fixture.file(&SegmentFile::Log.name(6)));
        let (log, _) = open(&mut fixture, topic);
        assert_eq!(log.cut_from(at(12)).wait_blocking().unwrap(), at(6));
    }
}

#[test]
fn lookup_by_time_fails_at_a_hole_and_works_beside_it() {
    // This byte is in the largest timestamp.
    let flipped = FileFault::FlippedInHeader { batch: 1, byte: 37 };
    for fault in [FileFault::Removed, FileFault::Emptied, FileFault::Cut, FileFault::Zeroed, flipped] {
        let mut fixture = Fixture::in_memory();
        let log = fixture.log(config());
        for offset in 0..9 {
            if offset % 3 == 0 {
                roll(&log);
            }
            append_ok(&log, batch(NOW + offset, &[b"v"]));
        }
        fixture.close();
        fault.apply(&fixture.file(&SegmentFile::Log.name(3)));

        let (log, _) = open(&mut fixture, Topic::Trimmed);
        let find = |offset| {
            log.offset_for_timestamp(NOW + offset, at(9)).wait_blocking().ok().map(|it| it.unwrap().offset)
        };
        assert_eq!([1, 4, 7].map(find), [Some(at(1)), None, Some(at(7))], "{fault:?}");
        assert_eq!(log.holes().len(), 1, "{fault:?}");
    }
}

#[test]
fn cut_log_takes_records_although_its_active_file_was_removed() {
    let (mut fixture, _) = stopped_log(Topic::Trimmed, Stop::Clean);
    let (log, _) = open(&mut fixture, Topic::Trimmed);
    remove_files(&fixture, &["12.log", "18.log"]);
    log.check_active_file().unwrap_err();

    log.cut_from(at(12)).wait_blocking().unwrap();
    assert!(!log.has_failed());
    assert_eq!(put(&log, &[("new", Some("v"))]), 12);
}

#[test]
fn expired_segment_does_not_take_a_missing_young_one_along() {
    for endings in [&["01.log"][..], &["01.log", SEGMENT_LIST]] {
        let mut fixture = Fixture::in_memory();
        let log = fixture.log(config());
        for timestamp in [1000, NOW, NOW] {
            append_ok(&log, batch(timestamp, &[b"v"]));
            roll(&log);
        }
        fixture.close();
        remove_files(&fixture, endings);

        let (log, _) = open(&mut fixture, Topic::Trimmed);
        assert_eq!(log.apply_retention(NOW).wait_blocking().unwrap(), 0);
        assert_eq!(log.holes()[0].offsets, 1..2);
    }
}

mod long {
    use super::{Topic, try_table};

    #[test]
    fn one_fault_in_a_trimmed_log_changes_no_record_in_silence() {
        try_table(Topic::Trimmed);
    }

    #[test]
    fn one_fault_in_a_compacted_log_changes_no_record_in_silence() {
        try_table(Topic::Compacted);
    }

    #[test]
    fn one_fault_in_a_log_with_transactions_changes_no_record_in_silence() {
        try_table(Topic::Transactional);
    }
}
