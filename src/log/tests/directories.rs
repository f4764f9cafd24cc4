use std::fs;
use std::sync::Arc;

use ketcd_base::types::{BrokerId, LeaderEpoch, MaybeFuture};

use crate::testing::*;
use crate::{AppendOptions, LogDirs, OpenError, Unusable};

#[test]
fn open_fails_if_directory_is_in_use() {
    let fixture = Fixture::new();
    assert!(matches!(LogDirs::open(fixture.options()), Err(OpenError::Locked { .. })));
}

#[test]
fn open_fails_if_directory_belongs_to_another_broker() {
    let mut fixture = Fixture::new();
    fixture.close();
    let mut options = fixture.options();
    options.node_id = BrokerId(2);
    assert!(matches!(LogDirs::open(options), Err(OpenError::Mismatch { key: "node.id", .. })));
}

#[test]
fn files_of_log_directory_have_kafka_format() {
    let mut fixture = Fixture::new();
    let log = fixture.log(config());
    log.begin_epoch(LeaderEpoch(0));
    append_ok(&log, batch(NOW, &[b"v"]));
    log.update_high_watermark(at(1));
    drop(log);
    fixture.close();
    let text = |name: &str| fs::read_to_string(fixture.path().join(name)).unwrap();
    let meta = text("meta.properties");
    for line in ["version=1", "node.id=1", "cluster.id=cluster"] {
        assert!(meta.lines().any(|found| found == line), "{line} in {meta}");
    }
    assert_eq!(text("recovery-point-offset-checkpoint"), "0\n1\nt 0 1\n");
    assert_eq!(text("replication-offset-checkpoint"), "0\n1\nt 0 1\n");
    assert_eq!(text("t-0/leader-epoch-checkpoint"), "0\n1\n0 0\n");
    let metadata = text("t-0/partition.metadata");
    assert_eq!(
        metadata.lines().take(2).collect::<Vec<_>>(),
        ["version: 0".to_owned(), format!("topic_id: {}", topic_id(1))]
    );
    assert_eq!(text(".kafka_cleanshutdown"), "{\"version\":0,\"brokerEpoch\":5}");
    let segment = fs::read(fixture.file("00000000000000000000.log")).unwrap();
    assert_eq!(segment.len(), batch(NOW, &[b"v"]).len(), "the zeros after the record are cut off");
    assert_eq!(fs::read(fixture.file("00000000000000000000.timeindex")).unwrap().len(), 12);
}

/// Creates a log of `t-0` with log start offset 1 and one record, then stops the broker cleanly or crashes
/// it.
fn leave_log(fixture: &mut Fixture, clean: bool) {
    let log = fixture.log(config());
    append_ok(&log, batch(NOW, &[b"deleted"]));
    append_ok(&log, batch(NOW, &[b"old"]));
    log.update_high_watermark(at(2));
    log.delete_records_before(at(1), "a test").wait_blocking().unwrap();
    drop(log);
    if clean {
        fixture.close()
    } else {
        fixture.crash()
    }
    fixture.open();
}

#[test]
fn log_that_is_removed_twice_leaves_the_next_log_of_its_name_alone() {
    let mut fixture = Fixture::new();
    let old = fixture.log(config());
    append_ok(&old, batch(NOW, &[b"old"]));
    let open_new = |fixture: &Fixture| {
        fixture.dirs().open_log(&partition_of("t", 0), topic_id(2), Arc::new(config())).unwrap()
    };
    append_ok(&open_new(&fixture), batch(NOW, &[b"new"]));
    fixture.dirs().keep_log(&old, "a restore").wait_blocking().unwrap();
    fixture.dirs().delete_log(&old, ANY_REASON, None).wait_blocking().unwrap();
    assert!(fixture.file("00000000000000000000.log").exists());
    drop(old);
    fixture.close();
    fixture.open();
    let new = open_new(&fixture);
    new.ready().wait_blocking().unwrap();
    assert_eq!(values(&new), [b"new"]);
}

#[test]
fn log_of_another_topic_id_is_kept_as_stray() {
    for clean in [true, false] {
        let mut fixture = Fixture::new();
        leave_log(&mut fixture, clean);
        let no_topic = |_: &_, _| false;
        assert_eq!(
            fixture.dirs().strays(&[partition_of("t", 0)], no_topic).len(),
            1,
            "also before another topic uses the name"
        );
        assert_eq!(fixture.dirs().strays(&[partition_of("t", 0)], |_, id| id == Some(topic_id(1))), []);
        let open_new = |fixture: &Fixture| {
            fixture.dirs().open_log(&partition_of("t", 0), topic_id(2), Arc::new(config())).unwrap()
        };
        let log = open_new(&fixture);
        assert_eq!(log.log_end_offset(), at(0));
        append_ok(&log, batch(NOW, &[b"new"]));
        // The stray survives a restart and the deletion of the new log. The new log does not get the stray's
        // offsets.
        drop(log);
        fixture.crash();
        fixture.open();
        let log = open_new(&fixture);
        log.ready().wait_blocking().unwrap();
        assert_eq!(values(&log), [b"new"]);
        fixture.dirs().delete_log(&log, ANY_REASON, None).wait_blocking().unwrap();
        fixture.clock.advance(std::time::Duration::from_secs(3600));
        fixture.dirs().housekeep();
        let strays = fixture.dirs().strays(&[partition_of("t", 0)], no_topic);
        let [stray] = strays.as_slice() else { panic!("{strays:?}") };
        assert_eq!(
            (stray.partition.clone(), stray.topic_id),
            (Some(partition_of("t", 0)), Some(topic_id(1)))
        );
        assert!(stray.directory.to_str().unwrap().ends_with("-stray") && stray.size_bytes > 0, "{stray:?}");
        // The topic exists again: it gets its log back.
        let log = fixture.log(config());
        log.ready().wait_blocking().unwrap();
        assert_eq!((log.log_start_offset(), values(&log)), (at(1), vec![b"old".to_vec()]));
        assert_eq!(fixture.dirs().strays(&[partition_of("t", 0)], |_, id| id == Some(topic_id(1))), []);
    }
}

#[test]
fn open_log_is_kept_as_stray_when_another_topic_gets_its_name() {
    let mut fixture = Fixture::new();
    leave_log(&mut fixture, true);
    let log = fixture.log(config());
    append_ok(&log, batch(NOW, &[b"more"]));
    assert_eq!(fixture.dirs().strays(&[partition_of("t", 0)], |_, _| false).len(), 1);
    let other = fixture.dirs().open_log(&partition_of("t", 0), topic_id(2), Arc::new(config())).unwrap();
    append_ok(&other, batch(NOW, &[b"new"]));
    assert!(append(&log, batch(NOW, &[b"late"])).is_err());
    fixture.dirs().delete_log(&other, ANY_REASON, None).wait_blocking().unwrap();
    let log = fixture.log(config());
    log.ready().wait_blocking().unwrap();
    assert_eq!((log.log_start_offset(), values(&log)), (at(1), vec![b"old".to_vec(), b"more".to_vec()]));
}

#[test]
fn deletion_frees_partition_name_at_once_and_removes_its_offsets() {
    let mut fixture = Fixture::new();
    let log = fixture.log(config());
    for _ in 0..5 {
        append_ok(&log, batch(NOW, &[b"old"]));
    }
    log.flush().wait_blocking().unwrap();
    fixture.dirs().housekeep();
    fixture.dirs().delete_log(&log, ANY_REASON, None).wait_blocking().unwrap();
    assert!(append(&log, batch(NOW, &[b"late"])).is_err());
    let again = fixture.log(config());
    append_ok(&again, batch(NOW, &[b"new"]));
    drop((log, again));
    fixture.crash();
    fixture.open();
    let again = fixture.log(config());
    again.ready().wait_blocking().unwrap();
    assert_eq!(values(&again), [b"new"]);
    fixture.dirs().housekeep();
    let left: Vec<_> = fs::read_dir(fixture.path())
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .filter(|name| name.ends_with("-delete"))
        .collect();
    assert_eq!(left, [] as [&str; 0]);
}

#[test]
fn log_opened_during_deletion_of_same_partition_waits_until_name_is_free() {
    let mut fixture = Fixture::new();
    let old = fixture.log(config());
    append_ok(&old, batch(NOW, &[b"old"]));
    let faults = fixture.faults(0);
    faults.set_hold_renames(true);
    let deleted = fixture.dirs().delete_log(&old, ANY_REASON, None);
    // Two more logs of the same partition while the first deletion still waits.
    let second = fixture.log(config());
    let lost = second.append(batch(NOW, &[b"second"]), LeaderEpoch(0), AppendOptions::default());
    let deleted_too = fixture.dirs().delete_log(&second, ANY_REASON, None);
    let third = fixture.log(config());
    let kept = third.append(batch(NOW, &[b"third"]), LeaderEpoch(0), AppendOptions::default());
    assert!(matches!(kept, MaybeFuture::Pending(_)), "{kept:?}");
    faults.set_hold_renames(false);
    deleted.wait_blocking().unwrap();
    lost.wait_blocking().unwrap();
    deleted_too.wait_blocking().unwrap();
    assert_eq!(kept.wait_blocking().unwrap().first_offset, at(0));
    drop((old, second, third));
    fixture.crash();
    fixture.open();
    let log = fixture.log(config());
    log.ready().wait_blocking().unwrap();
    assert_eq!(values(&log), [b"third"]);
}

#[test]
fn close_waits_for_deletions_and_for_logs_that_wait_for_them() {
    let mut fixture = Fixture::new();
    let old = fixture.log(config());
    append_ok(&old, batch(NOW, &[b"old"]));
    fixture.faults(0).set_hold_renames(true);
    let deleted = fixture.dirs().delete_log(&old, ANY_REASON, None);
    let new = fixture.log(config());
    let appended = new.append(batch(NOW, &[b"new"]), LeaderEpoch(0), AppendOptions::default());
    let dirs = fixture.dirs().clone();
    let closing = dirs.close(None);
    dirs.faults(0).unwrap().set_hold_renames(false);
    block_on(closing);
    deleted.wait_blocking().unwrap();
    // A closed log does not open again during a stop.
    assert!(appended.wait_blocking().is_err());
    drop((old, new, dirs));
    fixture.dirs = None;
    assert_eq!(fixture.open().unopened(), []);
    assert!(fixture.dirs().was_clean());
}

#[test]
fn concurrent_deletions_share_checkpoint_writes() {
    const LOGS: u64 = 100;
    let fixture = Fixture::new();
    let logs: Vec<_> = (0..=LOGS as i32).map(|partition| fixture.log_of("t", partition, config())).collect();
    for log in &logs {
        append_ok(log, batch(NOW, &[b"v"]));
        log.flush().wait_blocking().unwrap();
    }
    fixture.dirs().housekeep();
    let faults = fixture.faults(0);
    faults.set_hold_renames(true);
    faults.set_steps_left(Some(1_000_000));
    let deleted: Vec<_> = logs.iter().map(|log| fixture.dirs().delete_log(log, ANY_REASON, None)).collect();
    eventually_blocking("all logs are closed", || !logs.iter().any(|log| log.is_open()));
    faults.set_hold_renames(false);
    for step in deleted {
        step.wait_blocking().unwrap();
    }
    let steps = 1_000_000 - faults.steps_left();
    assert!(steps < 2 * LOGS, "{steps} disk operations for {LOGS} logs");
}

#[test]
fn failed_deletion_is_retried() {
    let fixture = Fixture::new();
    let old = fixture.log(config());
    append_ok(&old, batch(NOW, &[b"old"]));
    old.update_high_watermark(at(1));
    fixture.dirs().housekeep();
    let faults = fixture.faults(0);
    // The checkpoint that contains the log cannot be written.
    faults.set_fail_opens(true);
    let deleted = fixture.dirs().delete_log(&old, ANY_REASON, None);
    let new = fixture.log(config());
    let appended = new.append(batch(NOW, &[b"new"]), LeaderEpoch(0), AppendOptions::default());
    fixture.storage.settle();
    assert!(!new.is_open());
    faults.set_fail_opens(false);
    fixture.dirs().housekeep();
    deleted.wait_blocking().unwrap();
    appended.wait_blocking().unwrap();
    assert_eq!(values(&new), [b"new"]);
}

#[test]
fn new_logs_go_to_directory_with_fewest_logs() {
    let mut fixture = Fixture::new();
    fixture.close();
    let mut options = fixture.options();
    options.dirs.push(fixture.root.path().join("second"));
    let dirs = open_dirs(options);
    for partition in 0..6 {
        let log = dirs.open_log(&partition_of("t", partition), topic_id(1), Arc::new(config())).unwrap();
        append_ok(&log, batch(NOW, &[b"v"]));
    }
    let count = |path: &std::path::Path| {
        fs::read_dir(path).unwrap().filter(|e| e.as_ref().unwrap().file_type().unwrap().is_dir()).count()
    };
    assert_eq!(count(&fixture.path()), 3);
    assert_eq!(count(&fixture.root.path().join("second")), 3);
    assert_eq!(dirs.directories().len(), 2);
}

#[test]
fn unopened_logs_stay_clean_over_several_clean_stops() {
    let mut fixture = Fixture::new();
    let log = fixture.log(config());
    append_ok(&log, batch(NOW, &[b"v"]));
    drop(log);
    fixture.close();
    for _ in 0..2 {
        fixture.open();
        assert!(fixture.dirs().was_clean());
        assert_eq!(fixture.dirs().unopened(), [(partition_of("t", 0), Some(topic_id(1)))]);
        fixture.close();
    }
    fixture.open();
    let log = fixture.log(config());
    assert!(log.is_recovered());
    assert_eq!(values(&log), [b"v"]);
}

/// Rewrites the proof of the last run as an earlier version writes it: without `form`.
pub fn leave_proof_of_earlier_version(fixture: &Fixture) {
    let path = fixture.path().join("ketcd-run");
    let mut marker: serde_json::Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    marker.as_object_mut().unwrap().remove("form").expect("this version writes `form`");
    fs::write(&path, marker.to_string()).unwrap();
}

#[test]
fn log_start_offsets_that_earlier_version_wrote_without_checksums_are_used() {
    for by_earlier_version in [true, false] {
        let mut fixture = Fixture::new();
        fixture.dirs().registered().unwrap();
        let log = fixture.log(config());
        for value in [b"0", b"1", b"2"] {
            append_ok(&log, batch(NOW, &[value]));
        }
        log.update_high_watermark(at(3));
        log.delete_records_before(at(1), "a test").wait_blocking().unwrap();
        fixture.dirs().finish_loading();
        fixture.dirs().housekeep();
        drop(log);
        fixture.crash();
        let checkpoint = fixture.path().join("log-start-offset-checkpoint");
        let sums = fixture.path().join("ketcd-log-start-crc");
        assert!(sums.exists());
        let text = fs::read_to_string(&checkpoint).unwrap();
        assert!(text.contains("t 0 1"), "{text}");
        fs::write(&checkpoint, text.replace("t 0 1", "t 0 2")).unwrap();
        if by_earlier_version {
            leave_proof_of_earlier_version(&fixture);
        }
        // Twice: the first run writes a proof with `form`.
        for _ in 0..2 {
            fixture.open();
            fixture.dirs().registered().unwrap();
            let log = fixture.log(config());
            log.ready().wait_blocking().unwrap();
            assert_eq!(log.log_start_offset(), at(if by_earlier_version { 2 } else { 1 }));
            drop(log);
            fixture.crash();
        }
    }
}

#[test]
fn log_is_out_of_reach_while_its_directory_cannot_be_used() {
    let mut fixture = Fixture::new();
    append_ok(&fixture.log_of("here", 0, config()), batch(NOW, &[b"v"]));
    fixture.close();
    let broken = fixture.root.path().join("broken");
    std::fs::write(&broken, b"a file").unwrap();
    fixture.others.push(broken.clone());
    fixture.open();
    assert_eq!(fixture.dirs().in_offline_dir(&partition_of("here", 0)), None);
    assert_eq!(fixture.dirs().in_offline_dir(&partition_of("elsewhere", 0)), Some(broken.as_path()));
}

#[test]
fn removal_of_log_directory_counts_as_loss_of_its_logs() {
    for is_broken_before in [false, true] {
        let mut fixture = Fixture::new();
        let other = fixture.root.path().join("other");
        fixture.others.push(other.clone());
        fixture.close();
        fixture.open();
        fixture.dirs().registered().unwrap();
        fixture.close();
        fixture.open();
        assert!(!fixture.dirs().data_may_be_lost());
        if is_broken_before {
            fixture.close();
            fs::rename(&other, fixture.root.path().join("away")).unwrap();
            fs::write(&other, b"a file").unwrap();
            fixture.open();
            fixture.dirs().registered().unwrap();
        }
        fixture.close();
        fixture.others.clear();
        for has_registered in [false, true] {
            fixture.open();
            assert!(fixture.dirs().data_may_be_lost());
            let log = fixture.log(config());
            assert!(fixture.dirs().misses_files(&log));
            assert!(matches!(log.damage(), Some(Unusable::EndMissing { .. })));
            drop(log);
            if has_registered {
                fixture.dirs().registered().unwrap();
            }
            fixture.close();
        }
        fixture.open();
        assert!(!fixture.dirs().data_may_be_lost());
    }
}

/// For example, a disk was away while its partitions continued on another one.
#[test]
fn newer_of_two_logs_of_a_partition_is_used_and_the_other_one_kept() {
    for is_first_newer in [true, false] {
        let mut fixture = Fixture::new();
        let other = fixture.root.path().join("other");
        let write = |fixture: &Fixture, values: usize| {
            let log = fixture.log(config());
            for _ in 0..values {
                append_ok(&log, batch(NOW, &[b"v"]));
            }
        };
        write(&fixture, if is_first_newer { 5 } else { 2 });
        fixture.close();
        let mut options = fixture.options();
        options.dirs = vec![other.clone()];
        fixture.dirs = Some(open_dirs(options));
        write(&fixture, if is_first_newer { 2 } else { 5 });
        fixture.close();
        fixture.others.push(other.clone());
        fixture.open();
        let log = fixture.log(config());
        log.ready().wait_blocking().unwrap();
        assert_eq!(log.log_end_offset(), at(5));
        let older = if is_first_newer { other } else { fixture.path() };
        let names =
            fs::read_dir(older).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
        assert_eq!(names.filter(|name| name.starts_with("t-0.") && name.ends_with("-stray")).count(), 1);
    }
}

#[test]
fn log_whose_topic_id_cannot_be_read_is_not_given_to_another_topic() {
    let mut fixture = Fixture::new();
    append_ok(&fixture.log(config()), batch(NOW, &[b"old"]));
    fixture.crash();
    // A folder in the place of a file cannot be read, even by root.
    fs::remove_file(fixture.file("partition.metadata")).unwrap();
    fs::create_dir(fixture.file("partition.metadata")).unwrap();

    assert!(LogDirs::open(fixture.options()).is_err());
}
