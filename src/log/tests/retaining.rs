use std::sync::Arc;
use std::time::Duration;

use ketcd_config::TopicConfig;

use crate::testing::*;
use crate::{Log, ReadError};

#[test]
fn segments_roll_by_size_and_have_kafkas_file_names() {
    let fixture = Fixture::new();
    let log = fixture.log(TopicConfig { segment_bytes: 1000, index_interval_bytes: 100, ..config() });
    for _ in 0..10 {
        append_ok(&log, batch(NOW, &[&[0; 300]]));
    }
    let names = |suffix: &str| {
        let mut names: Vec<_> = std::fs::read_dir(fixture.path().join("t-0"))
            .unwrap()
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .filter(|name| name.ends_with(suffix))
            .collect();
        names.sort();
        names
    };
    assert_eq!(names(".log")[..2], ["00000000000000000000.log", "00000000000000000002.log"]);
    assert_eq!(names(".log").len(), 5);
    assert_eq!(names(".index").len(), 4, "the active segment's index is in memory");
    assert_eq!(names(".snapshot").len(), 4);
    let first = std::fs::metadata(fixture.file("00000000000000000000.log")).unwrap().len();
    assert!(first > 600 && first <= 1000, "trimmed to its end: {first}");
}

#[test]
fn segments_roll_by_time_since_their_first_record() {
    let fixture = Fixture::new();
    let log = fixture.log(TopicConfig { segment_ms: 1000, ..config() });
    for timestamp in [NOW, NOW + 1000, NOW + 1001, NOW + 1500, NOW + 2002] {
        append_ok(&log, batch(timestamp, &[b"v"]));
    }
    let bases: Vec<_> = log.segments().unwrap().iter().map(|segment| segment.base_offset()).collect();
    assert_eq!(bases, [0, 2, 4]);
}

#[test]
fn retention_by_time_deletes_old_segments_including_active_one() {
    let fixture = Fixture::new();
    let log = fixture.log(TopicConfig { segment_bytes: 1000, retention_ms: Some(10_000), ..config() });
    for i in 0..10 {
        append_ok(&log, batch(NOW + i * 1000, &[&[0; 300]]));
    }
    assert_eq!(log.apply_retention(NOW + 15_000).wait_blocking().unwrap(), 0, "nothing is committed");
    log.update_high_watermark(at(10));
    assert_eq!(log.apply_retention(NOW + 15_000).wait_blocking().unwrap(), 2);
    assert_eq!(log.log_start_offset(), at(4));
    assert_eq!(log.apply_retention(NOW + 60_000).wait_blocking().unwrap(), 3);
    assert_eq!((log.log_start_offset(), log.log_end_offset(), log.size_bytes()), (at(10), at(10), 0));
    assert_eq!(append_ok(&log, batch(NOW, &[b"next"])).first_offset, at(10));
}

#[test]
fn segment_whose_deletion_failed_is_deleted_by_the_next_check() {
    let fixture = Fixture::new();
    let log = fixture.log(TopicConfig { segment_bytes: 1000, retention_ms: Some(10_000), ..config() });
    for i in 0..10 {
        append_ok(&log, batch(NOW + i * 1000, &[&[0; 300]]));
    }
    log.update_high_watermark(at(10));

    let obstacle = fixture.file("00000000000000000000.log.deleted");
    std::fs::create_dir(&obstacle).unwrap();
    log.apply_retention(NOW + 15_000).wait_blocking().unwrap_err();

    std::fs::remove_dir(&obstacle).unwrap();
    assert_eq!(log.apply_retention(NOW + 15_000).wait_blocking().unwrap(), 2);
    assert!(!fixture.file("00000000000000000000.log").exists());
}

#[test]
fn retention_by_size_keeps_at_least_configured_size() {
    let fixture = Fixture::new();
    let log = fixture.log(TopicConfig { segment_bytes: 1000, retention_bytes: Some(1500), ..config() });
    for _ in 0..20 {
        append_ok(&log, batch(NOW, &[&[0; 300]]));
    }
    log.update_high_watermark(at(20));
    log.apply_retention(NOW).wait_blocking().unwrap();
    let size = log.size_bytes();
    assert!((1500..2300).contains(&size), "{size}");
    let on_disk: u64 = log.segments().unwrap().iter().map(|segment| u64::from(segment.size_bytes())).sum();
    assert_eq!(size, on_disk);
}

#[test]
fn deleted_records_stay_deleted_after_crash() {
    let mut fixture = Fixture::new();
    let rolling = TopicConfig { segment_bytes: 1000, ..config() };
    let log = fixture.log(rolling.clone());
    for _ in 0..10 {
        append_ok(&log, batch(NOW, &[&[0; 300]]));
    }
    log.update_high_watermark(at(8));
    let error = log.delete_records_before(at(9), "a test").wait_blocking().unwrap_err();
    assert!(matches!(error, ReadError::OffsetOutOfRange { .. }), "{error}");
    assert_eq!(log.delete_records_before(at(5), "a test").wait_blocking().unwrap(), at(5));
    assert_eq!(log.delete_records_before(at(3), "a test").wait_blocking().unwrap(), at(5), "never back");
    drop(log);
    fixture.crash();
    fixture.open();
    let log = fixture.log(rolling);
    log.ready().wait_blocking().unwrap();
    assert_eq!((log.log_start_offset(), log.log_end_offset()), (at(5), at(10)));
    assert_eq!(consume(&log, 5, 10, 1 << 20).len(), 5);
}

#[test]
fn files_of_deleted_records_stay_until_the_next_retention_check_or_the_end() {
    let mut fixture = Fixture::new();
    let config = TopicConfig { segment_bytes: 1000, retention_ms: Some(1000), ..config() };
    let log = fixture.log(config.clone());
    for _ in 0..10 {
        append_ok(&log, batch(NOW, &[&[0; 300]]));
    }
    log.update_high_watermark(at(10));
    fixture.clock.advance(Duration::from_secs(2));
    log.delete_records_before(at(5), "a test").wait_blocking().unwrap();
    assert_eq!(log.first_segment_offset(), Some(at(0)), "nor are old records deleted");

    // The records are young, and topics with compaction keep old ones: the check finds the files
    // nevertheless.
    log.update_config(Arc::new(TopicConfig { cleanup_delete: false, cleanup_compact: true, ..config }));
    housekeep(&fixture, &log);
    assert_eq!((log.first_segment_offset(), log.log_start_offset()), (Some(at(4)), at(5)));
    log.delete_records_before(at(7), "a test").wait_blocking().unwrap();
    drop(log);
    fixture.close();
    assert!(!fixture.file("00000000000000000004.log").exists());
    assert!(fixture.file("00000000000000000006.log").exists());
}

#[test]
fn housekeeping_applies_retention_and_removes_files_after_delay() {
    let fixture = Fixture::new();
    let log = fixture.log(TopicConfig { segment_bytes: 1000, retention_ms: Some(1000), ..config() });
    for _ in 0..6 {
        append_ok(&log, batch(NOW, &[&[0; 300]]));
    }
    log.update_high_watermark(at(6));
    fixture.clock.advance(Duration::from_secs(5));
    fixture.dirs().housekeep();
    log.flush().wait_blocking().unwrap();
    assert_eq!(log.producers().wait_blocking().unwrap(), []);
    assert_eq!(log.log_start_offset(), at(6));
    assert!(fixture.file("00000000000000000000.log.deleted").exists());
    fixture.clock.advance(Duration::from_secs(61));
    fixture.dirs().housekeep();
    assert!(!fixture.file("00000000000000000000.log.deleted").exists());
}

#[test]
fn active_segment_before_the_log_start_expires() {
    let fixture = Fixture::new();
    let log = fixture.log(TopicConfig { retention_ms: Some(1000), ..config() });
    append_ok(&log, batch(NOW - 5000, &[b"old"]));
    log.update_high_watermark(at(1));
    log.raise_log_start(at(1), ANY_REASON).wait_blocking();

    housekeep(&fixture, &log);
    assert_eq!(log.size_bytes(), 0);
}

/// Rule S16.
#[test]
fn retention_waits_until_its_settings_are_confirmed() {
    let mut fixture = Fixture::new();
    fixture.options.settings_checks = Some(Arc::default());
    fixture.reopen_logs();
    let requests = || block_on(fixture.dirs().settings_checks().unwrap().next());
    let [short, raised] = [0, 1].map(|index| {
        let log = fixture.log_of("t", index, TopicConfig { retention_ms: Some(1000), ..config() });
        append_ok(&log, batch(NOW - 5000, &[b"old"]));
        log.update_high_watermark(at(1));
        log
    });

    housekeep(&fixture, &short);
    drop(requests());
    housekeep(&fixture, &short);
    assert_eq!(short.log_start_offset(), at(0));

    raised.update_config(Arc::new(TopicConfig { retention_ms: None, ..config() }));
    requests().into_iter().for_each(|request| request.send(()).unwrap());
    housekeep(&fixture, &short);
    housekeep(&fixture, &raised);
    assert_eq!([short.log_start_offset(), raised.log_start_offset()], [at(1), at(0)]);
}

#[test]
fn least_recently_used_logs_close_their_files() {
    let mut fixture = Fixture::new();
    fixture.options.open_logs_max = 4;
    fixture.reopen_logs();
    let logs: Vec<_> = (0..20).map(|partition| fixture.log_of("t", partition, config())).collect();
    for value in [b"a", b"b"] {
        for log in &logs {
            append_ok(log, batch(NOW, &[value]));
        }
    }
    fixture.storage.settle();
    let open = logs.iter().filter(|log| log.is_open()).count();
    assert!(open <= 4, "{open}");
    for log in &logs {
        assert_eq!(values(log), [b"a", b"b"]);
    }
}

#[test]
fn idle_log_closes_its_files_and_opens_them_again() {
    let fixture = Fixture::new();
    let log = fixture.log(config());
    append_ok(&log, idempotent(3, 0, 0, 2));
    fixture.clock.advance(Duration::from_secs(601));
    fixture.dirs().housekeep();
    let _ = log.flush().wait_blocking();
    eventually_blocking("the log is closed", || !log.is_open());
    assert_eq!(log.recovery_point(), at(2));
    assert_eq!(append_ok(&log, idempotent(3, 0, 2, 1)).first_offset, at(2));
    assert!(append_ok(&log, idempotent(3, 0, 0, 2)).duplicate);
    assert_eq!(values(&log).len(), 3);
}

#[test]
fn retention_opens_closed_logs_only_if_their_records_are_old() {
    let mut fixture = Fixture::new();
    let log = fixture.log(TopicConfig { retention_ms: Some(100_000), ..config() });
    append_ok(&log, batch(NOW, &[b"v"]));
    log.update_high_watermark(at(1));
    drop(log);
    fixture.close();
    fixture.open();
    let log = fixture.log(TopicConfig { retention_ms: Some(100_000), ..config() });
    fixture.clock.advance(Duration::from_secs(100));
    fixture.dirs().housekeep();
    assert_eq!(log.apply_retention(0).wait_blocking().unwrap(), 0);
    assert_eq!(log.log_start_offset(), at(0));
    fixture.close();
    fixture.open();
    let log = fixture.log(TopicConfig { retention_ms: Some(100_000), ..config() });
    fixture.dirs().housekeep();
    assert!(!log.is_open(), "its records are too young to check");
    fixture.clock.advance(Duration::from_secs(1));
    fixture.dirs().housekeep();
    log.flush().wait_blocking().unwrap();
    let _ = log.producers().wait_blocking();
    assert_eq!(log.log_start_offset(), at(1));
}

/// Runs housekeeping once and waits until the log has applied its decisions.
fn housekeep(fixture: &Fixture, log: &Arc<Log>) {
    fixture.dirs().housekeep();
    log.settled().wait_blocking().unwrap();
}

#[test]
fn retention_continues_after_it_has_emptied_a_log() {
    let mut fixture = Fixture::new();
    let aging = TopicConfig { retention_ms: Some(2000), segment_ms: 1000, ..config() };
    let mut log = fixture.log(aging.clone());
    for round in 0..6 {
        // An empty log that is closed and opened again continues too.
        if round == 3 {
            drop(log);
            fixture.close();
            fixture.open();
            log = fixture.log(aging.clone());
        }
        for _ in 0..2 {
            append_ok(&log, batch(fixture.clock.now_ms(), &[b"v"]));
        }
        log.update_high_watermark(log.log_end_offset());
        fixture.clock.advance(Duration::from_secs(3));
        housekeep(&fixture, &log);
        assert_eq!(log.log_start_offset(), log.log_end_offset(), "round {round}");
    }
}

#[test]
fn records_without_timestamps_expire_by_file_modification_time() {
    let mut fixture = Fixture::new();
    let aging = TopicConfig { retention_ms: Some(100_000), ..config() };
    let log = fixture.log(aging.clone());
    append_ok(&log, batch(-1, &[b"v"]));
    log.update_high_watermark(at(1));
    drop(log);
    fixture.close();
    let file = std::fs::File::open(fixture.file("00000000000000000000.log")).unwrap();
    file.set_modified(std::time::UNIX_EPOCH + Duration::from_millis(NOW as u64)).unwrap();
    // Opening and closing a log does not change the age of its records.
    for (advance, start) in [(99, 0), (2, 1)] {
        fixture.open();
        let log = fixture.log(aging.clone());
        log.settled().wait_blocking().unwrap();
        fixture.clock.advance(Duration::from_secs(advance));
        housekeep(&fixture, &log);
        assert_eq!(log.log_start_offset(), at(start));
        drop(log);
        fixture.close();
    }
}
