//! Operations of several steps that fail or are killed between two steps.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use ketcd_config::TopicConfig;

use crate::testing::*;
use crate::{Log, LogDirs};

/// Three segments with two records each, all committed.
fn three_segments(fixture: &Fixture) -> Arc<Log> {
    let log = fixture.log(TopicConfig { segment_bytes: 1000, retention_ms: Some(1000), ..config() });
    for _ in 0..6 {
        append_ok(&log, batch(NOW, &[&[0; 400]]));
    }
    log.update_high_watermark(at(6));
    log
}

#[test]
fn new_topic_does_not_get_the_offsets_of_a_log_whose_deletion_was_killed() {
    for steps in 0.. {
        let mut fixture = Fixture::in_memory();
        let log = three_segments(&fixture);
        log.delete_records_before(at(2), "a test").wait_blocking().unwrap();
        fixture.dirs().housekeep();
        let faults = fixture.faults(0);
        faults.set_steps_left(Some(steps));
        let deleted = fixture.dirs().delete_log(&log, ANY_REASON, None).wait_blocking();
        drop(log);
        fixture.crash();
        fixture.open();
        let log = fixture.dirs().open_log(&partition_of("t", 0), topic_id(2), Arc::new(config())).unwrap();
        assert!(log.ready().wait_blocking().is_ok(), "killed after {steps} steps: {:?}", log.damage());
        assert_eq!((log.log_start_offset(), log.log_end_offset()), (at(0), at(0)), "after {steps} steps");
        if deleted.is_ok() {
            assert!(steps > 2);
            break;
        }
    }
}

#[test]
fn acknowledged_offsets_survive_a_kill_at_any_step_of_rolling_and_housekeeping() {
    for steps in 0.. {
        let mut fixture = Fixture::in_memory();
        let log = three_segments(&fixture);
        let faults = fixture.faults(0);
        faults.set_steps_left(Some(steps));
        let appended = (0..3).take_while(|_| append(&log, batch(NOW, &[&[0; 400]])).is_ok()).count();
        let start = log.delete_records_before(at(3), "a test").wait_blocking().unwrap_or(at(0));
        fixture.dirs().housekeep();
        let is_over = faults.steps_left() > 0;
        drop(log);
        fixture.reopen_logs();
        let log = fixture.log(config());
        assert!(log.ready().wait_blocking().is_ok(), "killed after {steps} steps: {:?}", log.damage());
        assert!(log.log_start_offset() >= start, "after {steps} steps");
        assert!(log.log_end_offset() >= at(6 + appended as i64), "after {steps} steps");
        if is_over {
            assert!(steps > 10, "{steps} steps");
            break;
        }
    }
}

#[test]
fn log_whose_restart_failed_does_not_look_like_one_after_retention() {
    for steps in 0.. {
        let fixture = Fixture::in_memory();
        let log = three_segments(&fixture);
        log.flush().wait_blocking().unwrap();
        let faults = fixture.faults(0);
        faults.set_full_after(Some(steps));
        let done = log.cut_from(at(0)).wait_blocking();
        faults.set_full_after(None);
        let opened = log.ready().wait_blocking();
        assert!(opened.is_err() || log.log_start_offset() == at(0), "the disk is full after {steps} steps");
        if done.is_ok() {
            assert!(steps > 3);
            break;
        }
    }
}

#[test]
fn files_of_deleted_segments_stay_until_the_log_start_is_on_the_disk() {
    let mut fixture = Fixture::new();
    fixture.dirs().finish_loading();
    let log = three_segments(&fixture);
    fixture.dirs().housekeep();
    assert_eq!(log.apply_retention(NOW + 1_000_000).wait_blocking().unwrap(), 3);
    append_ok(&log, batch(NOW, &[b"next"]));
    // The checkpoint cannot be written, but removing a file needs no descriptor.
    fixture.faults(0).set_fail_opens(true);
    fixture.clock.advance(Duration::from_secs(61));
    fixture.dirs().housekeep();
    drop(log);
    fixture.crash();
    fixture.open();
    let log = fixture.log(config());
    log.ready().wait_blocking().unwrap();
    assert!(fixture.dirs().damaged().is_empty(), "{:?}", fixture.dirs().damaged());
    assert_eq!((log.log_start_offset(), values(&log)), (at(6), vec![b"next".to_vec()]));
}

#[test]
fn stray_is_taken_back_after_a_full_disk_at_any_step() {
    for steps in 0.. {
        let fixture = Fixture::in_memory();
        let log = three_segments(&fixture);
        log.delete_records_before(at(2), "a test").wait_blocking().unwrap();
        let other = fixture.dirs().open_log(&partition_of("t", 0), topic_id(2), Arc::new(config())).unwrap();
        other.ready().wait_blocking().unwrap();
        fixture.dirs().delete_log(&other, ANY_REASON, None).wait_blocking().unwrap();
        let faults = fixture.faults(0);
        faults.set_full_after(Some(steps));
        let open = || fixture.dirs().open_log(&partition_of("t", 0), topic_id(1), Arc::new(config()));
        let first = open();
        faults.set_full_after(None);
        let is_done = first.is_ok();
        let log = first.or_else(|_| open()).unwrap();
        log.ready().wait_blocking().unwrap();
        assert_eq!((log.log_start_offset(), log.log_end_offset()), (at(2), at(6)), "after {steps} steps");
        if is_done {
            assert!(steps > 1);
            break;
        }
    }
}

#[test]
fn deletion_removes_the_directory_of_a_log_whose_creation_failed() {
    let fixture = Fixture::new();
    let log = fixture.log(config());
    let faults = fixture.faults(0);
    faults.set_full_after(Some(0));
    append(&log, batch(NOW, &[b"v"])).unwrap_err();
    faults.set_full_after(None);
    assert!(fixture.path().join("t-0").exists());
    fixture.dirs().delete_log(&log, ANY_REASON, None).wait_blocking().unwrap();
    assert!(!fixture.path().join("t-0").exists());
}

#[test]
fn removal_of_a_deleted_log_is_repeated_after_an_error() {
    let fixture = Fixture::new();
    let log = three_segments(&fixture);
    fixture.dirs().delete_log(&log, ANY_REASON, None).wait_blocking().unwrap();
    let directories = || {
        let entries = fs::read_dir(fixture.path()).unwrap().map(|entry| entry.unwrap());
        entries.filter(|entry| entry.file_type().unwrap().is_dir()).count()
    };
    let faults = fixture.faults(0);
    faults.set_fail_opens(true);
    fixture.clock.advance(Duration::from_secs(61));
    fixture.dirs().housekeep();
    assert_eq!(directories(), 1);
    faults.set_fail_opens(false);
    fixture.clock.advance(Duration::from_secs(61));
    fixture.dirs().housekeep();
    assert_eq!(directories(), 0);
}

#[test]
fn clean_stop_still_counts_after_a_start_that_refused_another_directory() {
    let mut fixture = Fixture::new();
    fixture.others = vec![fixture.root.path().join("other")];
    fixture.reopen_logs();
    fixture.dirs().registered().unwrap();
    fixture.close();
    let change = |directory: usize, file: &str, from: &str, to: &str| {
        let path = fixture.options().dirs[directory].join(file);
        let text = fs::read_to_string(&path).unwrap();
        assert!(text.contains(from), "{text}");
        fs::write(path, text.replace(from, to)).unwrap();
    };
    // The machine restarts.
    change(0, "ketcd-run", "\"boot_id\":\"", "\"boot_id\":\"0");
    change(1, "ketcd-run", "\"boot_id\":\"", "\"boot_id\":\"0");
    change(1, "meta.properties", "node.id=1", "node.id=2");
    LogDirs::open(fixture.options()).unwrap_err();
    change(1, "meta.properties", "node.id=2", "node.id=1");
    fixture.open();
    assert!(fixture.dirs().was_clean() && !fixture.dirs().data_may_be_lost());
}
