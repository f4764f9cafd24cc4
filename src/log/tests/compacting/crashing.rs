//! Crashes at every step of a cleaning (rule S11).

use super::*;

/// A log of several segments: a cleaning merges some, empties some, and does not change others.
fn fill(log: &Arc<Log>) {
    let value = |round: usize| format!("{round:060}");
    for round in 0..6 {
        for key in 0..3 {
            put(log, &[(&format!("{key}"), Some(&value(round)))]);
        }
        put(log, &[(&format!("only-{round}"), Some(&value(round)))]);
        if round == 3 {
            put(log, &[("only-1", None)]);
        }
    }
    roll(log);
    put(log, &[("0", Some("newest"))]);
    log.update_high_watermark(log.log_end_offset());
}

fn newest(records: &[Kept]) -> std::collections::BTreeMap<Vec<u8>, Option<Vec<u8>>> {
    records.iter().map(|kept| (kept.key.clone().unwrap(), kept.value.clone())).collect()
}

#[test]
fn log_can_be_read_and_cleaned_after_crash_at_any_step() {
    let reference = Fixture::in_memory();
    let log = reference.log(compacted());
    fill(&log);
    let original = survivors(&log);
    clean(&reference);
    let cleaned = survivors(&log);
    assert!(cleaned.len() < original.len());
    let mut crashes = 0;
    for steps in 0.. {
        let mut fixture = Fixture::in_memory();
        let log = fixture.log(compacted());
        fill(&log);
        log.flush().wait_blocking().unwrap();
        fixture.faults(0).set_steps_left(Some(steps));
        let result = fixture.dirs().clean_dirtiest();
        drop(log);
        fixture.crash();
        fixture.open();
        let log = fixture.log(compacted());
        log.ready().wait_blocking().unwrap();
        log.update_high_watermark(log.log_end_offset());
        assert_eq!(log.log_end_offset(), at(26), "after {steps} steps");
        let found = survivors(&log);
        assert_eq!(newest(&found), newest(&original), "after {steps} steps");
        assert!(found.iter().all(|kept| original.contains(kept)), "after {steps} steps");
        assert!(cleaned.iter().all(|kept| found.contains(kept)), "after {steps} steps");
        let names = files(&fixture);
        let is_left = |name: &String| name.ends_with(".cleaned") || name.ends_with(".swap");
        assert!(!names.iter().any(is_left), "after {steps} steps: {names:?}");
        let bytes: u64 = log.segments().unwrap().iter().map(|segment| u64::from(segment.size_bytes())).sum();
        assert_eq!(log.size_bytes(), bytes);
        // The next cleaning gives the same result as one without a crash.
        while fixture.dirs().clean_dirtiest().unwrap().is_some() {}
        assert_eq!(survivors(&log), cleaned, "after {steps} steps");
        for offset in 0..26 {
            let options = ReadOptions { max_bytes: 1, min_one_batch: true, end: at(26), cursor: None };
            let read = log.read(at(offset), options).wait_blocking().unwrap();
            let (header, _) = batch::split(&read.chunks[0]).next().unwrap().unwrap();
            assert!(header.last_offset() >= offset, "the index leads there");
        }
        if result.is_ok() {
            break;
        }
        crashes += 1;
    }
    assert!(crashes > 30, "{crashes} steps");
}

#[test]
fn gaps_of_cleaned_log_are_valid_after_its_cleanup_policy_changed() {
    let mut fixture = Fixture::new();
    let log = fixture.log(compacted());
    fill(&log);
    clean(&fixture);
    let cleaned = survivors(&log);
    drop(log);
    fixture.crash();
    // The whole log is scanned, because the synced part is unknown.
    for path in
        [fixture.path().join("recovery-point-offset-checkpoint"), fixture.file("leader-epoch-checkpoint")]
    {
        assert!(std::fs::remove_file(&path).is_ok() || !path.exists());
    }
    fixture.open();
    let log = fixture.log(TopicConfig {
        cleanup_compact: false,
        cleanup_delete: true,
        retention_ms: None,
        ..compacted()
    });
    log.ready().wait_blocking().unwrap();
    assert_eq!(survivors(&log), cleaned);
}

#[test]
fn truncated_log_is_dirty_from_its_new_end() {
    let fixture = Fixture::new();
    let log = fixture.log(compacted());
    fill(&log);
    clean(&fixture);
    assert_eq!(checkpoint(&fixture), "0\n1\nt 0 25\n");
    log.truncate_to(at(23)).wait_blocking().unwrap();
    assert_eq!(checkpoint(&fixture), "0\n1\nt 0 23\n");
}

#[test]
fn new_topic_of_same_name_has_no_cleaner_checkpoint() {
    let fixture = Fixture::new();
    let log = fixture.log(compacted());
    fill(&log);
    clean(&fixture);
    fixture.dirs().delete_log(&log, ANY_REASON, None).wait_blocking().unwrap();
    assert_eq!(checkpoint(&fixture), "0\n0\n");
}

#[test]
fn log_is_complete_if_the_disk_is_full_at_any_step_of_a_cleaning() {
    for steps in 0.. {
        let fixture = Fixture::in_memory();
        let log = fixture.log(compacted());
        fill(&log);
        log.flush().wait_blocking().unwrap();
        let original = newest(&survivors(&log));
        let faults = fixture.faults(0);
        faults.set_full_after(Some(steps));
        let is_done = fixture.dirs().clean_dirtiest().is_ok();
        faults.set_full_after(None);
        if fixture.dirs().directories()[0].failed.is_none() {
            log.ready().wait_blocking().unwrap();
            assert_eq!(newest(&survivors(&log)), original, "after {steps} steps");
            assert_eq!(put(&log, &[("0", Some("later"))]), 26, "after {steps} steps");
        }
        if is_done {
            assert!(steps > 10, "{steps} steps");
            return;
        }
    }
}

#[test]
fn records_lost_with_the_power_are_not_taken_for_a_gap_of_the_cleaner() {
    let mut fixture = Fixture::new();
    fixture.dirs().registered().unwrap();
    let log = fixture.log(compacted());
    let ends: Vec<u64> =
        ["a", "b", "c"].map(|key| (put(&log, &[(key, Some("v"))]), log.size_bytes()).1).into();
    seal(&log);
    put(&log, &[("d", Some("v"))]);
    log.update_high_watermark(at(4));
    fixture.dirs().housekeep();
    drop(log);
    fixture.crash();
    // The last page of the first segment was not written, and no sync has succeeded since the start.
    let file =
        std::fs::OpenOptions::new().write(true).open(fixture.file("00000000000000000000.log")).unwrap();
    std::os::unix::fs::FileExt::write_all_at(&file, &vec![0; (ends[2] - ends[1]) as usize], ends[1]).unwrap();
    let checkpoint = fixture.path().join("recovery-point-offset-checkpoint");
    assert!(std::fs::remove_file(&checkpoint).is_ok() || !checkpoint.exists());
    fixture.reboot();
    fixture.open();
    let error = fixture.log(compacted()).ready().wait_blocking().unwrap_err();
    assert!(error.to_string().contains("log ends at 2, but had records up to 4"), "{error}");
}
