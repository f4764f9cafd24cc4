//! What a log reads, writes and keeps in memory does not grow with its records.

use std::time::Duration;

use ketcd_base::types::LeaderEpoch;

use super::*;
use crate::background::io_threads::Work;
use crate::tests::compacting::transactions::{data, marker};
use crate::tests::compacting::{files, roll};
use crate::{AppendOptions, Diverged};

#[test]
fn recovery_after_a_kill_reads_no_batch_before_the_last_point() {
    let mut fixture = fixture();
    let log = fixture.log(dense());
    fill(&log, 20);
    for sequence in 0..200 {
        let batch = idempotent(1, 0, sequence, 1);
        log.append(batch, LeaderEpoch(4), AppendOptions::default()).wait_blocking().unwrap();
    }
    let producers = log.producers().wait_blocking().unwrap();
    fixture.crash();

    let log = without_first_batches(&mut fixture, |fixture| recovered(fixture, dense()));
    assert_eq!(log.producers().wait_blocking().unwrap(), producers);
    assert_eq!(log.epoch_entries(), [(0, 0), (4, 20)]);
    assert_eq!((values(&log).len(), offset_at_time(&log, NOW + 7)), (220, Some(7)));
}

#[test]
fn recovery_after_a_power_failure_begins_at_a_point_that_housekeeping_has_synced() {
    let mut fixture = fixture();
    let log = fixture.log(dense());
    fill(&log, 50);
    fixture.dirs().housekeep();
    fixture.storage.settle();
    assert_eq!(log.recovery_point(), at(0), "a point needs no sync");

    fixture.clock.advance(Duration::from_secs(61));
    fixture.dirs().housekeep();
    fixture.storage.settle();
    fill(&log, 50);
    fixture.dirs().housekeep();
    fixture.crash();
    fixture.reboot();

    let log = without_first_batches(&mut fixture, |fixture| recovered(fixture, dense()));
    assert_eq!((log.recovery_point(), values(&log).len()), (at(50), 100));
}

#[test]
fn recovery_reads_no_segment_that_retention_has_just_deleted() {
    let mut fixture = fixture();
    let log = fixture.log(TopicConfig { retention_ms: Some(1000), ..dense() });
    fill(&log, 50);
    roll(&log);
    fill(&log, 50);
    log.update_high_watermark(at(100));
    assert_eq!(log.apply_retention(NOW + 1060).wait_blocking().unwrap(), 1);
    fixture.crash();

    let deleted = fixture.file(&format!("{}.deleted", SegmentFile::Log.name(0)));
    fs::File::options().write(true).truncate(true).open(deleted).unwrap();
    assert_eq!(recovered(&mut fixture, dense()).log_start_offset(), at(50));
}

#[test]
fn truncation_reads_no_batch_before_the_last_point_below_it() {
    let mut fixture = fixture();
    let log = fixture.log(dense());
    fill(&log, 50);
    append_ok(&log, idempotent(1, 0, 0, 1));
    log.update_high_watermark(at(51));
    fill(&log, 100);

    without_first_batches(&mut fixture, |_| log.truncate_to(at(51)).wait_blocking().unwrap());
    assert!(append_ok(&log, idempotent(1, 0, 0, 1)).duplicate);
    fill(&log, 10);
    assert_eq!((values(&log).len(), offset_at_time(&log, NOW + 55)), (61, Some(55)));
}

#[test]
fn indexes_leave_the_heap_and_maps_are_dropped() {
    let fixture = Fixture::in_memory();
    let log = fixture.log(TopicConfig { segment_bytes: 300_000, ..dense() });
    fill(&log, 3000);
    for offset in (0..3000).step_by(97) {
        assert_eq!(offset_at_time(&log, NOW + offset), Some(offset));
    }

    fixture.dirs().housekeep();
    fixture.dirs().housekeep();
    let segments = log.segments().unwrap();
    assert_eq!(segments.len(), 2);
    for (segment, most) in segments.iter().zip([0, 8 << 10]) {
        let offsets = segment.indexes.offsets.read();
        assert!(offsets.heap_bytes() + segment.indexes.times.read().heap_bytes() <= most);
        assert!(!segment.is_mapped() && offsets.map().is_none());
    }
    assert_eq!(consume(&log, 1000, 3000, 5000).len(), 2000);
}

#[test]
fn list_and_snapshots_do_not_grow_with_the_points() {
    let fixture = fixture();
    let log = fixture.log(config());
    for _ in 0..300 {
        append_ok(&log, batch(NOW, &[&[0; POINT_BYTES as usize]]));
        fixture.storage.settle();
        log.update_high_watermark(log.log_end_offset());
    }

    assert!(fs::read_to_string(fixture.file(SEGMENT_LIST)).unwrap().lines().count() < 100);
    assert_eq!(files(&fixture).iter().filter(|name| name.ends_with(".snapshot")).count(), 3);
}

#[test]
fn log_that_was_only_read_opens_and_closes_without_a_write() {
    let mut fixture = fixture();
    let log = fixture.log(dense());
    fill(&log, 50);
    log.update_high_watermark(at(50));
    fixture.close();
    fixture.open();

    let faults = fixture.faults(0);
    faults.set_steps_left(Some(100));
    let log = fixture.log(dense());
    log.begin_epoch(LeaderEpoch(1));
    assert_eq!(values(&log).len(), 50);
    log.close_files().wait_blocking().unwrap();
    assert_eq!(faults.steps_left(), 100);
}

#[test]
fn recovered_log_closes_without_a_write_unless_it_had_changed() {
    for new_batches in [0, 1] {
        let mut fixture = fixture();
        fill(&fixture.log(dense()), 50);
        fixture.close();
        fill(&recovered(&mut fixture, dense()), new_batches);
        fixture.crash();

        let log = recovered(&mut fixture, dense());
        let faults = fixture.faults(0);
        faults.set_steps_left(Some(100));
        log.close_files().wait_blocking().unwrap();
        assert_eq!(faults.steps_left() == 100, new_batches == 0);
        assert_eq!(log.recovery_point(), at(50 + new_batches));
    }
}

#[test]
fn lookup_by_time_uses_no_index_of_a_skipped_segment() {
    let mut fixture = fixture();
    let rolling = TopicConfig { segment_bytes: 5000, ..dense() };
    fill(&fixture.log(rolling.clone()), 100);
    fixture.close();

    let first = fixture.file(&SegmentFile::TimeIndex.name(0));
    fs::remove_file(&first).unwrap();
    let log = recovered(&mut fixture, rolling);
    assert_eq!((offset_at_time(&log, NOW + 90), first.exists()), (Some(90), false));
    assert_eq!((offset_at_time(&log, NOW + 9), first.exists()), (Some(9), true));
}

#[test]
fn deletions_of_records_share_one_write_for_which_no_append_waits() {
    let fixture = fixture();
    let logs: Vec<_> = (0..20).map(|partition| fixture.log_of("t", partition, config())).collect();
    for log in &logs {
        fill(log, 2);
        log.update_high_watermark(at(2));
    }

    let faults = fixture.faults(0);
    let held = block_threads(&fixture.storage, Work::Checkpoint);
    let deletions: Vec<_> = logs.iter().map(|log| log.delete_records_before(at(1), "a test")).collect();
    for log in &logs {
        append_ok(log, batch(NOW, &[b"meanwhile"]));
    }

    // One write and its sync.
    faults.set_steps_left(Some(2));
    drop(held);
    for deletion in deletions {
        assert_eq!(deletion.wait_blocking().unwrap(), at(1));
    }
    let stored = fs::read_to_string(fixture.path().join("log-start-offset-checkpoint")).unwrap();
    assert_eq!(stored.lines().filter(|line| line.ends_with(" 1")).count(), 20);
}

#[test]
fn changes_that_sync_files_leave_the_threads_of_appends_to_other_logs() {
    let fixture = fixture();
    let rolling = TopicConfig { segment_ms: 1000, retention_ms: Some(1000), ..config() };
    let [truncated, rolled, expired, other] =
        [0, 1, 2, 3].map(|partition| fixture.log_of("t", partition, rolling.clone()));
    data(&rolled, 5, 0, &[("k", Some("aborted"))]);
    marker(&rolled, 5, false);
    fill(&truncated, 2);
    fill(&expired, 2);
    expired.update_high_watermark(at(2));
    fixture.clock.advance(Duration::from_secs(5));

    let held = block_threads(&fixture.storage, Work::Rewrite);
    let truncation = truncated.truncate_diverged(at(1), Diverged::Uncommitted { epoch: LeaderEpoch(1) });
    let roll = rolled.append(batch(NOW + 5000, &[b"late"]), LeaderEpoch(0), AppendOptions::default());
    let retention = expired.apply_retention(NOW + 5000);
    append_ok(&other, batch(NOW, &[b"meanwhile"]));
    assert_eq!([&truncated, &rolled, &expired].map(|log| log.jobs()), [1; 3]);

    drop(held);
    truncation.wait_blocking().unwrap();
    roll.wait_blocking().unwrap();
    assert_eq!(retention.wait_blocking().unwrap(), 1);
    assert_eq!((truncated.log_end_offset(), rolled.active_base()), (at(1), Some(2)));
}

#[test]
fn log_with_an_aborted_transaction_does_not_wait_for_truncations_of_others() {
    let fixture = fixture();
    let log = fixture.log(config());
    data(&log, 5, 0, &[("k", Some("aborted"))]);
    marker(&log, 5, false);
    data(&log, 5, 1, &[("k", Some("committed"))]);

    let _held = block_threads(&fixture.storage, Work::Rewrite);
    marker(&log, 5, true);
    assert_eq!(log.log_end_offset(), at(4));
}

#[test]
fn aborted_transactions_of_a_hundred_closed_segments_are_found() {
    let mut fixture = fixture();
    let log = fixture.log(config());
    for sequence in 0..100 {
        data(&log, 5, sequence, &[("k", Some("aborted"))]);
        marker(&log, 5, false);
        roll(&log);
    }
    fixture.close();

    let log = recovered(&mut fixture, config());
    assert_eq!(log.aborted_transactions(at(0), at(200)).wait_blocking().unwrap().len(), 100);
}

#[test]
fn log_with_thousands_of_producers_takes_points_further_apart() {
    let fixture = fixture();
    let log = fixture.log(config());
    for producer in 0..2000 {
        append_ok(&log, idempotent(producer, 0, 0, 1));
    }
    roll(&log);

    // The snapshot has 92 KB, so points are 1.5 MB apart.
    for _ in 0..20 {
        fixture.storage.settle();
        append_ok(&log, batch(NOW, &[&[0; 100_000]]));
    }
    fixture.storage.settle();
    let snapshots = files(&fixture).into_iter().filter_map(|name| SegmentFile::Snapshot.base_offset(&name));
    assert_eq!(snapshots.filter(|at| *at > 2000).collect::<Vec<_>>(), [2001, 2016]);
}
