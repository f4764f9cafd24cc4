//! When the cleaner rolls a log, which log it cleans first, and how much it writes.

use std::time::Duration;

use ketcd_base::types::Millis;

use super::*;

const LAG: Duration = Duration::from_secs(20);
const LAG_OVER: Duration = Duration::from_secs(21);
const MIB: usize = 1 << 20;

/// A topic that is cleaned only because of its `max.compaction.lag.ms`.
fn with_lag() -> TopicConfig {
    let max_compaction_lag_ms = LAG.as_millis() as Millis;
    TopicConfig { max_compaction_lag_ms, min_cleanable_dirty_ratio: 1.0, ..compacted() }
}

fn large_segments() -> TopicConfig {
    TopicConfig { segment_bytes: 1 << 30, ..compacted() }
}

/// Commits a value and its tombstone.
fn erase(log: &Arc<Log>, timestamp: Millis) {
    append_ok(log, keyed(plain(), timestamp, &[("person", Some("data")), ("person", None)]));
    log.update_high_watermark(log.log_end_offset());
}

/// Commits `count` records of half a MiB, with the keys that `key` gives.
fn put_large(log: &Arc<Log>, count: usize, key: impl Fn(usize) -> String) {
    for number in 0..count {
        put(log, &[(&key(number), Some(&"x".repeat(MIB / 2)))]);
    }
    log.update_high_watermark(log.log_end_offset());
}

fn next_topic(fixture: &Fixture) -> Option<String> {
    fixture.dirs().clean_dirtiest().unwrap().map(|cleaned| cleaned.partition.topic.to_string())
}

#[test]
fn idle_log_is_rolled_and_cleaned_after_max_lag_even_if_it_is_closed() {
    for timestamp in [NOW, -1, NOW + 1_000_000] {
        let fixture = Fixture::new();
        let log = fixture.log(TopicConfig { min_compaction_lag_ms: 1000, ..with_lag() });
        erase(&log, timestamp);
        assert_eq!(next_topic(&fixture), None);

        // A record without a usable timestamp is as old as its file.
        let path = fixture.file("00000000000000000000.log");
        let file = std::fs::File::options().write(true).open(path).unwrap();
        close(&log);
        file.set_modified(std::time::UNIX_EPOCH + Duration::from_millis(NOW as u64)).unwrap();
        fixture.clock.advance(LAG);
        assert_eq!(next_topic(&fixture), None);
        assert!(!log.is_open(), "the log has not changed");

        fixture.clock.advance(Duration::from_millis(1));
        clean(&fixture);
        assert_eq!(texts(&log), ["1 person=-"], "with the timestamp {timestamp}");
        assert_eq!(next_topic(&fixture), None);
    }
}

#[test]
fn tombstone_of_an_idle_log_is_removed_after_its_retention_and_max_lag_even_after_a_restart() {
    let mut fixture = Fixture::new();
    erase(&fixture.log(with_lag()), NOW);
    fixture.clock.advance(LAG_OVER);
    clean(&fixture);
    fixture.close();
    fixture.open();
    let log = fixture.log(with_lag());

    // The topic's `delete.retention.ms` is 10 seconds.
    fixture.clock.advance(Duration::from_secs(10) + LAG);
    assert_eq!(next_topic(&fixture), None);
    assert_eq!(texts(&log), ["1 person=-"]);

    fixture.clock.advance(Duration::from_millis(1));
    assert_eq!(clean(&fixture).end_offset, 2);
    assert_eq!(survivors(&log), []);
    assert_eq!(next_topic(&fixture), None);
}

#[test]
fn overdue_log_that_an_open_transaction_blocks_is_reported() {
    let fixture = Fixture::new();
    let log = fixture.log(with_lag());
    super::transactions::data(&log, 5, 0, &[("other", Some("open"))]);
    erase(&log, NOW);
    for _ in 0..2 {
        fixture.clock.advance(LAG_OVER);
        assert_eq!(next_topic(&fixture), None);
    }
    assert_eq!(fixture.dirs().delayed_cleanings().len(), 1);

    super::transactions::marker(&log, 5, true);
    log.update_high_watermark(log.log_end_offset());
    clean(&fixture);
    assert_eq!(texts(&log), ["0 other=open", "2 person=-"]);
    assert_eq!(fixture.dirs().delayed_cleanings(), []);
}

#[test]
fn blocked_log_without_max_lag_is_reported_and_sooner_if_a_coordinator_replays_it() {
    let mut fixture = Fixture::new();
    fixture.options.replayed_topics = &["offsets"];
    fixture.reopen_logs();
    let logs = ["offsets", "other"].map(|topic| fixture.log_of(topic, 0, large_segments()));
    for log in &logs {
        super::transactions::data(log, 5, 0, &[("other", Some("open"))]);
        erase(log, NOW);
        roll(log);
    }
    let delayed = || {
        let all = fixture.dirs().delayed_cleanings().into_iter();
        all.map(|one| (one.partition.topic.to_string(), one.delay)).collect::<Vec<_>>()
    };

    assert_eq!(next_topic(&fixture), None);
    fixture.clock.advance(LAG);
    assert_eq!(delayed(), [], "the transactions may have ended since the survey");

    // The log keeps growing, so the cleaner rolls it.
    put_large(&logs[0], 8, |_| "group".to_owned());
    assert_eq!(next_topic(&fixture), None);
    assert_eq!(delayed(), [("offsets".to_owned(), LAG)]);

    fixture.clock.advance(Duration::from_secs(3600));
    assert_eq!(next_topic(&fixture), None);
    assert_eq!(delayed().len(), 2);

    for log in &logs {
        super::transactions::marker(log, 5, true);
        log.update_high_watermark(log.log_end_offset());
        clean(&fixture);
    }
    assert_eq!(delayed(), []);
}

#[test]
fn log_with_old_timestamps_is_rolled_once_in_each_max_lag() {
    let fixture = Fixture::new();
    let log = fixture.log(with_lag());
    erase(&log, 1);
    clean(&fixture);

    erase(&log, 1);
    assert_eq!(next_topic(&fixture), None);
    fixture.clock.advance(LAG_OVER);
    clean(&fixture);
    assert_eq!(texts(&log), ["3 person=-"]);
}

#[test]
fn changelog_with_too_many_keys_lets_overdue_logs_go_first_and_is_reported() {
    let fixture = with_map_of(NINE_KEYS_BYTES);
    let changelog = fixture.log_of("changelog", 0, compacted());
    for key in 0..100 {
        put(&changelog, &[(&key.to_string(), Some("1"))]);
    }
    roll(&changelog);
    erase(&fixture.log_of("people", 0, with_lag()), NOW);
    assert_eq!(next_topic(&fixture).unwrap(), "changelog");

    fixture.clock.advance(LAG_OVER);
    assert_eq!(next_topic(&fixture).unwrap(), "people");
    assert_eq!(fixture.dirs().delayed_cleanings(), []);

    fixture.clock.advance(Duration::from_secs(3600));
    assert_eq!(next_topic(&fixture).unwrap(), "changelog");
    let delayed = fixture.dirs().delayed_cleanings();
    assert_eq!(delayed.iter().map(|one| &one.partition).collect::<Vec<_>>(), [changelog.partition()]);

    while next_topic(&fixture).is_some() {}
    assert_eq!(fixture.dirs().delayed_cleanings(), []);
}

#[test]
fn overdue_log_is_cleaned_in_the_middle_of_a_long_cleaning() {
    let fixture = Fixture::new();
    let changelog = fixture.log(large_segments());
    put_large(&changelog, 4, |number| (number % 2).to_string());
    roll(&changelog);
    let people = fixture.log_of("people", 0, with_lag());
    erase(&people, NOW);

    let faults = fixture.faults(0);
    faults.set_hold_writes(true);
    let dirs = fixture.dirs().clone();
    let cleaning = std::thread::spawn(move || dirs.clean_dirtiest());
    eventually_blocking("the cleaning has begun", || fixture.dirs().shared.cleaner.is_busy());
    fixture.clock.advance(LAG_OVER);
    faults.set_hold_writes(false);

    assert_eq!(cleaning.join().unwrap().unwrap().unwrap().partition, *changelog.partition());
    assert_eq!(texts(&people), ["1 person=-"]);
    assert_eq!(survivors(&changelog).len(), 2);
}

#[test]
fn log_that_a_coordinator_replays_is_rolled_early_and_other_logs_are_not() {
    let mut fixture = Fixture::new();
    fixture.options.replayed_topics = &["offsets"];
    fixture.reopen_logs();
    let logs = ["offsets", "other"].map(|topic| fixture.log_of(topic, 0, large_segments()));
    for log in &logs {
        put_large(log, 7, |_| "group".to_owned());
    }
    assert_eq!(next_topic(&fixture), None);

    for log in &logs {
        put_large(log, 1, |_| "group".to_owned());
    }
    assert_eq!(next_topic(&fixture).unwrap(), "offsets");
    assert_eq!(next_topic(&fixture), None);
    assert_eq!(logs.each_ref().map(|log| survivors(log).len()), [1, 8]);
}

#[test]
fn replayed_log_that_was_blocked_at_its_roll_ends_the_pause_of_the_cleaner_when_it_can_be_cleaned() {
    let mut fixture = Fixture::new();
    fixture.options.replayed_topics = &["offsets"];
    fixture.reopen_logs();
    let log = fixture.log_of("offsets", 0, large_segments());
    let is_needed = || fixture.dirs().shared.cleaner.is_needed_for(&log);
    super::transactions::data(&log, 5, 0, &[("other", Some("open"))]);
    put_large(&log, 8, |_| "group".to_owned());
    assert!(is_needed());
    assert_eq!(next_topic(&fixture), None);
    assert!(!is_needed());

    super::transactions::marker(&log, 5, true);
    log.update_high_watermark(log.log_end_offset());
    assert!(is_needed());
    assert_eq!(next_topic(&fixture).unwrap(), "offsets");
    assert!(!is_needed());
}

#[test]
fn cleaning_writes_only_the_segments_that_change() {
    let fixture = Fixture::new();
    let log = fixture.log(large_segments());
    for segment in 0..4 {
        put_large(&log, 3, |number| format!("{segment}-{number}"));
        roll(&log);
    }
    assert_eq!(clean(&fixture).bytes_written, 0);

    let before = log.segments().unwrap();
    put(&log, &[("1-2", Some("new"))]);
    roll(&log);
    let cleaned = clean(&fixture);

    let after = log.segments().unwrap();
    let is_same: Vec<_> = before.iter().zip(after.iter()).map(|(old, new)| Arc::ptr_eq(old, new)).collect();
    assert_eq!(is_same, [true, false, true, true, true]);
    assert_eq!(cleaned.bytes_written, u64::from(after[1].size_bytes()));
    assert_eq!(survivors(&log).len(), 12);
}

#[test]
fn small_segments_are_merged_without_rewriting_the_large_one_before_them() {
    let fixture = Fixture::new();
    let log = fixture.log(large_segments());
    put_large(&log, 3, |number| format!("large-{number}"));
    roll(&log);

    for key in 0..20 {
        put(&log, &[(&key.to_string(), Some("1"))]);
        roll(&log);
        assert!(clean(&fixture).bytes_written < 2000);
    }
    assert_eq!(log.segments().unwrap().len(), 3);
}
