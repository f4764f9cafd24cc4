//! Reads, truncation, deletion and shutdown during a cleaning.

use std::sync::atomic::{AtomicBool, Ordering};

use ketcd_config::CleanerConfig;

use super::*;
use crate::log_dir::offset_checkpoints::Checkpoint;

fn read(log: &Arc<Log>, from: i64, cursor: Option<crate::ReadCursor>) -> crate::Read {
    let options = ReadOptions { max_bytes: 200, min_one_batch: true, end: log.log_end_offset(), cursor };
    log.read(at(from), options).wait_blocking().unwrap()
}

#[test]
fn cursor_from_before_a_cleaning_is_ignored_after_it() {
    let fixture = Fixture::new();
    let log = fixture.log(compacted());
    for value in 0..6 {
        put(&log, &[("k", Some(&format!("{value:020}"))), (&format!("{value}"), Some("x"))]);
    }
    roll(&log);
    let first = read(&log, 0, None);
    let held = first.chunks[0].clone();
    let bytes = held.to_vec();
    let (header, _) = batch::split(&held).last().unwrap().unwrap();
    clean(&fixture);
    assert_eq!(held, bytes, "bytes that a reader holds do not change");
    let next = read(&log, header.next_offset(), first.cursor);
    let (header_after, _) = batch::split(&next.chunks[0]).next().unwrap().unwrap();
    assert_eq!(header_after.base_offset, header.next_offset());
    // The cursor is also invalid after the log was closed and opened.
    let cursor = next.cursor;
    log.close_files().wait_blocking().unwrap();
    put(&log, &[("k", Some("new"))]);
    roll(&log);
    clean(&fixture);
    let from = header_after.next_offset();
    let again = read(&log, from, cursor);
    let (header_again, _) = batch::split(&again.chunks[0]).next().unwrap().unwrap();
    assert!(header_again.base_offset >= from);
}

#[test]
fn readers_see_every_key_during_appends_and_cleanings() {
    let fixture = Fixture::in_memory();
    let log = fixture.log(TopicConfig { file_delete_delay_ms: 0, ..compacted() });
    for key in 0..5 {
        put(&log, &[(&format!("stays-{key}"), Some("x"))]);
    }
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                let mut looks = 0;
                while !done.load(Ordering::Relaxed) || looks == 0 {
                    let found = texts(&log);
                    for key in 0..5 {
                        let expected = format!("{key} stays-{key}=x");
                        assert_eq!(found.iter().filter(|text| **text == expected).count(), 1, "{found:?}");
                    }
                    let time = log.offset_for_timestamp(NOW, log.log_end_offset()).wait_blocking().unwrap();
                    assert_eq!(time.unwrap().offset, at(0));
                    looks += 1;
                }
            });
        }
        for round in 0..60 {
            put(&log, &[("k", Some(&format!("{round:0300}"))), ("l", Some("x"))]);
            roll(&log);
            while fixture.dirs().clean_dirtiest().unwrap().is_some() {}
            fixture.dirs().housekeep();
        }
        done.store(true, Ordering::Relaxed);
    });
    assert_eq!(texts(&log).len(), 7);
}

#[test]
fn cleaning_stops_if_log_is_deleted_or_truncated() {
    let mut fixture = Fixture::new();
    // With the smallest buffer, the cleaning writes before it has read its first segment.
    fixture.options.cleaner.io_buffer_bytes = 0;
    fixture.reopen_logs();
    let config = TopicConfig { segment_bytes: 400_000, ..compacted() };
    for deletes in [false, true] {
        let log = fixture.log(config.clone());
        for value in 0..20 {
            put(&log, &[("k", Some("x")), (&format!("{value}"), Some(&format!("{value:060000}")))]);
        }
        roll(&log);
        // Otherwise the first write of the cleaning would be a note.
        log.store_offset(Checkpoint::Cleaner, at(0)).unwrap();
        let faults = fixture.faults(0);
        faults.set_hold_writes(true);
        let dirs = fixture.dirs().clone();
        let cleaning = std::thread::spawn(move || dirs.clean_dirtiest());
        let created = || files(&fixture).iter().any(|name| name.ends_with(".cleaned"));
        eventually_blocking("the cleaning has begun", || created() || cleaning.is_finished());
        // The change is in the log's queue before the cleaning continues.
        if deletes {
            let deleted = fixture.dirs().delete_log(&log, ANY_REASON, None);
            faults.set_hold_writes(false);
            deleted.wait_blocking().unwrap();
        } else {
            let truncated = log.truncate_to(at(0));
            faults.set_hold_writes(false);
            truncated.wait_blocking().unwrap();
        }
        let error = cleaning.join().unwrap().unwrap_err();
        assert!(error.contains("changed"), "{error}");
        if !deletes {
            assert!(!created());
            put(&log, &[("k", Some("new"))]);
            assert_eq!(texts(&log), ["0 k=new"]);
            fixture.dirs().delete_log(&log, ANY_REASON, None).wait_blocking().unwrap();
        }
    }
}

#[test]
fn shutdown_stops_a_running_cleaning_and_log_is_intact() {
    let mut fixture = Fixture::new();
    fixture.options.cleaner =
        CleanerConfig { io_max_bytes_per_second: 1000.0, backoff_ms: 1, ..CleanerConfig::default() };
    fixture.reopen_logs();
    let config = TopicConfig { segment_bytes: 2_000_000, ..compacted() };
    let log = fixture.log(config.clone());
    for value in 0..15 {
        put(&log, &[("k", Some(&format!("{value:060000}")))]);
    }
    roll(&log);
    // At a thousand bytes per second, the cleaning would take half an hour.
    let busy = || fixture.dirs().shared.cleaner.is_busy();
    eventually_blocking("the cleaning has begun", busy);
    let expected = texts(&log);
    drop(log);
    fixture.close();
    fixture.options.cleaner = CleanerConfig { enable: false, ..CleanerConfig::default() };
    fixture.open();
    let log = fixture.log(config);
    assert_eq!(texts(&log), expected);
    assert!(!files(&fixture).iter().any(|name| name.ends_with(".cleaned")));
    clean(&fixture);
    assert_eq!(texts(&log).len(), 1);
}

#[test]
fn cleaner_threads_find_dirty_logs_and_their_number_can_change() {
    let mut fixture = Fixture::new();
    fixture.options.cleaner = CleanerConfig { threads: 0, backoff_ms: 1, ..CleanerConfig::default() };
    fixture.reopen_logs();
    let log = fixture.log(compacted());
    for value in ["1", "2", "3"] {
        put(&log, &[("k", Some(value))]);
        roll(&log);
    }
    for threads in [1, 3, 1] {
        fixture.dirs().configure_cleaner(CleanerConfig {
            threads,
            backoff_ms: 1,
            ..CleanerConfig::default()
        });
        put(&log, &[("k", Some("4"))]);
        roll(&log);
        let end = log.log_end_offset().get();
        eventually_blocking("the log is cleaned", || checkpoint(&fixture) == format!("0\n1\nt 0 {end}\n"));
        assert_eq!(texts(&log).len(), 1);
    }
}

#[test]
fn cleaner_opens_idle_log_only_if_it_may_be_dirty() {
    let fixture = Fixture::new();
    let log = fixture.log(TopicConfig { min_cleanable_dirty_ratio: 0.9, ..compacted() });
    put(&log, &[("a", Some("1"))]);
    log.update_high_watermark(at(1));
    close(&log);
    assert_eq!(fixture.dirs().clean_dirtiest().unwrap(), None);
    assert!(!log.is_open(), "only the active segment has records");
    roll(&log);
    clean(&fixture);
    put(&log, &[("b", Some("1"))]);
    roll(&log);
    close(&log);
    assert_eq!(fixture.dirs().clean_dirtiest().unwrap(), None);
    assert!(log.is_open(), "the cleaner must open the log to compute the ratio");
    close(&log);
    assert_eq!(fixture.dirs().clean_dirtiest().unwrap(), None);
    assert!(!log.is_open(), "nothing has changed since");
}
