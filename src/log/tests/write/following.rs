//! The log of a follower: gaps, truncation, restart at another offset (rules F4, F5, F8, S5).

use std::sync::Arc;

use bytes::Bytes;
use ketcd_base::types::LeaderEpoch;
use ketcd_config::TopicConfig;
use ketcd_protocol::records::BatchBuilder;
use ketcd_protocol::records::compression::Codec;

use crate::testing::*;
use crate::{AppendError, Log, ReadError};

const EPOCH: LeaderEpoch = LeaderEpoch(0);

/// A batch as stored by a leader.
fn at_leader(base: i64, epoch: i32, values: &[&[u8]]) -> Bytes {
    build(BatchBuilder::new().base_offset(base).leader_epoch(epoch), NOW, values)
}

pub(super) fn follow(log: &Arc<Log>, base: i64, values: &[&[u8]]) {
    log.append_as_follower(at_leader(base, 0, values), EPOCH).wait_blocking().unwrap();
}

pub(super) fn reopened(fixture: &mut Fixture, config: TopicConfig) -> Arc<Log> {
    fixture.open();
    let log = fixture.log(config);
    log.ready().wait_blocking().unwrap();
    log
}

pub(super) fn offsets(log: &Arc<Log>) -> Vec<i64> {
    let end = log.log_end_offset().get();
    consume(log, log.log_start_offset().get(), end, 1 << 20).iter().map(|record| record.offset).collect()
}

pub(super) fn small() -> TopicConfig {
    TopicConfig { segment_bytes: 400, index_interval_bytes: 100, ..config() }
}

#[test]
fn follower_keeps_offset_gaps_of_compacted_leader() {
    for config in [config(), small()] {
        let mut fixture = Fixture::new();
        let log = fixture.log(config.clone());
        for base in [3, 4, 10, 25, 26, 90, 91] {
            follow(&log, base, &[b"a"]);
        }
        assert_eq!(offsets(&log), [3, 4, 10, 25, 26, 90, 91]);
        assert_eq!(log.log_end_offset(), at(92));
        log.flush().wait_blocking().unwrap();
        drop(log);
        // A gap is not damage, although this log was never compacted and its topic may not be compacted any
        // more.
        fixture.crash();
        std::fs::remove_file(fixture.file("leader-epoch-checkpoint")).unwrap();
        let log = reopened(&mut fixture, config.clone());
        assert_eq!(offsets(&log), [3, 4, 10, 25, 26, 90, 91]);
        let error = log.append_as_follower(at_leader(91, 0, &[b"b"]), EPOCH).wait_blocking().unwrap_err();
        assert!(matches!(error, AppendError::NotContiguous { .. }), "{error}");
        follow(&log, 92, &[b"b"]);
    }
}

#[test]
fn log_is_set_aside_or_stays_committed_if_the_disk_is_full_at_any_step() {
    for steps in 0.. {
        let fixture = Fixture::new();
        let log = fixture.log(small());
        for base in 0..10 {
            follow(&log, base, &[b"old"]);
        }
        log.flush().wait_blocking().unwrap();
        log.update_high_watermark(at(10));
        let faults = fixture.faults(0);
        faults.set_full_after(Some(steps));
        let is_done = log.set_aside(at(0)).wait_blocking().is_ok();
        faults.set_full_after(None);
        let strays = fixture.dirs().strays(&[partition_of("t", 0)], |_, _| true).len();
        if fixture.dirs().directories()[0].failed.is_none() {
            assert!(strays == 1 || log.high_watermark() == at(10), "after {steps} steps");
        }
        if is_done {
            assert!(steps > 3 && strays == 1, "{steps} steps");
            return;
        }
    }
}

#[test]
fn truncation_within_a_gap_sets_exact_log_end() {
    for (config, clean) in [(config(), false), (small(), false), (config(), true), (small(), true)] {
        for to in [1, 7, 12, 30, 60, 89] {
            let mut fixture = Fixture::in_memory();
            let log = fixture.log(config.clone());
            for base in [3, 4, 10, 25, 26, 90, 91] {
                follow(&log, base, &[b"a"]);
            }
            log.flush().wait_blocking().unwrap();
            log.truncate_to(at(to)).wait_blocking().unwrap();
            let left: Vec<i64> = [3, 4, 10, 25, 26].into_iter().filter(|offset| *offset < to).collect();
            assert_eq!((log.log_end_offset(), offsets(&log)), (at(to), left.clone()), "{to}");
            assert!(log.high_watermark() <= at(to) && log.recovery_point() <= at(to));
            log.flush().wait_blocking().unwrap();
            drop(log);
            if clean {
                fixture.close();
            } else {
                fixture.crash();
            }
            let log = reopened(&mut fixture, config.clone());
            assert_eq!((log.log_end_offset(), offsets(&log)), (at(to), left.clone()), "{to}");
            // New records do not get the offsets of the gap.
            assert_eq!(append_ok(&log, batch(NOW, &[b"v"])).first_offset, at(to));
            assert_eq!(offsets(&log).len(), left.len() + 1);
        }
    }
}

#[test]
fn empty_log_accepts_batch_that_begins_before_log_start() {
    let mut fixture = Fixture::new();
    let log = fixture.log(config());
    follow(&log, 0, &[b"old"]);
    log.flush().wait_blocking().unwrap();
    log.restart_at(at(12), ANY_REASON).wait_blocking().unwrap();
    let whole = at_leader(10, 0, &[b"a", b"b", b"c", b"d"]);
    log.append_as_follower(whole, EPOCH).wait_blocking().unwrap();
    assert_eq!((log.log_start_offset(), log.log_end_offset()), (at(12), at(14)));
    assert_eq!(offsets(&log), [12, 13], "records that the leader deleted are not read");
    // Only an empty log accepts such a batch, and only if the log start is within the batch.
    let again = log.append_as_follower(at_leader(13, 0, &[b"x", b"y"]), EPOCH).wait_blocking();
    assert!(matches!(again, Err(AppendError::NotContiguous { .. })));
    drop(log);
    fixture.crash();
    let log = reopened(&mut fixture, config());
    assert_eq!((log.log_start_offset(), log.log_end_offset()), (at(12), at(14)));
    assert_eq!(offsets(&log), [12, 13]);
}

#[test]
fn segment_whose_deletion_failed_does_not_end_the_log_after_a_crash() {
    for is_synced in [false, true] {
        let mut fixture = Fixture::new();
        let log = fixture.log(config());
        follow(&log, 0, &[b"old"]);
        let path = fixture.file("00000000000000000000.log");
        let old_segment = std::fs::read(&path).unwrap();

        log.restart_at(at(12), ANY_REASON).wait_blocking().unwrap();
        std::fs::write(&path, old_segment).unwrap();
        follow(&log, 12, &[b"a", b"b"]);
        if is_synced {
            log.flush().wait_blocking().unwrap();
        }
        drop(log);
        fixture.crash();

        assert_eq!(offsets(&reopened(&mut fixture, config())), [12, 13]);
    }
}

#[test]
fn restart_at_another_offset_removes_all_records_and_state() {
    for to in [0, 5, 39, 40, 1000] {
        let mut fixture = Fixture::new();
        let log = fixture.log(small());
        for i in 0..20 {
            append_ok(&log, idempotent(1, 0, i * 2, 2));
        }
        log.update_high_watermark(at(40));
        log.restart_at(at(to), ANY_REASON).wait_blocking().unwrap();
        let all = (log.log_start_offset(), log.high_watermark(), log.log_end_offset());
        assert_eq!(all, (at(to), at(to), at(to)));
        assert_eq!((log.latest_epoch(), log.size_bytes()), (None, 0));
        assert!(log.producers().wait_blocking().unwrap().is_empty());
        follow(&log, to, &[b"first"]);
        drop(log);
        fixture.crash();
        let log = reopened(&mut fixture, small());
        assert_eq!((log.log_start_offset(), log.log_end_offset()), (at(to), at(to + 1)));
        assert_eq!(values(&log), [b"first"]);
        assert_eq!(log.end_offset_for_epoch(EPOCH), Some((EPOCH, at(to + 1))));
    }
}

/// The log after a crash that follows `steps` steps of `work`, and whether `work` had more steps.
fn crashed(steps: u64, work: impl Fn(&Arc<Log>) -> bool) -> (Fixture, Arc<Log>, bool) {
    let mut fixture = Fixture::in_memory();
    let log = fixture.log(small());
    for i in 0..10 {
        log.begin_epoch(LeaderEpoch(i));
        let options = crate::AppendOptions::default();
        log.append(idempotent(1, 0, i * 2, 2), LeaderEpoch(i), options).wait_blocking().unwrap();
    }
    log.update_high_watermark(at(20));
    log.flush().wait_blocking().unwrap();
    fixture.dirs().housekeep();
    fixture.faults(0).set_steps_left(Some(steps));
    let is_done = work(&log);
    drop(log);
    fixture.crash();
    let log = reopened(&mut fixture, small());
    (fixture, log, is_done)
}

fn is_sound(log: &Arc<Log>, steps: u64) {
    let start = log.log_start_offset();
    let end = log.log_end_offset();
    assert!(start <= log.high_watermark() && log.high_watermark() <= end, "after {steps} steps");
    // The epochs match the records in the log.
    for record in consume(log, start.get(), end.get(), 1 << 20) {
        assert_eq!(
            log.epoch_of(at(record.offset)),
            Some(LeaderEpoch(record.leader_epoch)),
            "after {steps} steps"
        );
    }
    if start == end {
        assert_eq!(log.latest_epoch(), None, "after {steps} steps: an empty log has had no epoch");
    }
}

#[test]
fn crash_while_log_restarts_leaves_old_log_or_part_of_it_or_new_log() {
    for to in [7, 500] {
        for steps in 0.. {
            let (_fixture, log, is_done) =
                crashed(steps, |log| log.restart_at(at(to), ANY_REASON).wait_blocking().is_ok());
            is_sound(&log, steps);
            let end = log.log_end_offset();
            assert!(end <= at(20) || end == at(to), "after {steps} steps: {end}");
            if is_done {
                assert_eq!((log.log_start_offset(), end), (at(to), at(to)));
                assert!(steps > 10, "{steps} steps");
                break;
            }
            // From any state, the next attempt succeeds.
            log.restart_at(at(to), ANY_REASON).wait_blocking().unwrap();
            assert_eq!((log.log_start_offset(), log.log_end_offset()), (at(to), at(to)));
        }
    }
}

#[test]
fn truncation_can_be_repeated_after_crash_at_any_step() {
    for steps in 0.. {
        let (_fixture, log, is_done) = crashed(steps, |log| log.truncate_to(at(9)).wait_blocking().is_ok());
        is_sound(&log, steps);
        let end = log.log_end_offset();
        assert!(end >= at(8) && end <= at(20), "after {steps} steps: {end}");
        if is_done {
            assert_eq!(end, at(8));
            assert!(steps > 5, "{steps} steps");
            break;
        }
        log.truncate_to(at(9)).wait_blocking().unwrap();
        assert_eq!((log.log_end_offset(), log.latest_epoch()), (at(8), Some(LeaderEpoch(3))));
    }
}

#[test]
fn follower_appends_large_and_compressed_batches_unchanged() {
    let fixture = Fixture::new();
    let log = fixture.log(TopicConfig { max_message_bytes: 100, ..small() });
    let large = vec![7; 5000];
    let mut next = 0;
    for codec in Codec::ALL {
        let builder = BatchBuilder::new().codec(codec, None).base_offset(next).leader_epoch(0);
        let bytes = build(builder, NOW, &[&large, b"small"]);
        log.append_as_follower(bytes.clone(), EPOCH).wait_blocking().unwrap();
        let options = crate::ReadOptions {
            max_bytes: 1 << 20,
            min_one_batch: true,
            end: log.log_end_offset(),
            cursor: None,
        };
        let read = log.read(at(next), options).wait_blocking().unwrap();
        assert_eq!(read.chunks[0], bytes, "{codec:?}");
        next += 2;
    }
}

#[test]
fn follower_appends_batches_before_an_invalid_one() {
    let fixture = Fixture::new();
    // Once with closed files, once with open ones.
    for (name, first) in [("closed", 0), ("open", 1)] {
        let log = fixture.log_of(name, 0, config());
        if first > 0 {
            follow(&log, 0, &[b"before"]);
        }
        let batches: Vec<Bytes> = (first..first + 3).map(|base| at_leader(base, 0, &[b"v"])).collect();
        let mut bytes = batches.concat();
        let bad = bytes.len() - batches[2].len() - 1;
        bytes[bad] ^= 1;
        let error = log.append_as_follower(bytes.into(), EPOCH).wait_blocking().unwrap_err();
        assert!(matches!(error, AppendError::Corrupt(_)), "{error}");
        assert_eq!(log.log_end_offset(), at(first + 1));
    }
}

#[test]
fn log_end_of_follower_with_flush_ack_moves_after_sync() {
    let fixture = Fixture::new();
    let log = fixture.log(TopicConfig { flush_ack: true, ..config() });
    for base in 0..3 {
        follow(&log, base, &[b"v"]);
        assert_eq!((log.recovery_point(), log.durable_end_offset()), (at(base + 1), at(base + 1)));
    }
    let lazy = fixture.log_of("lazy", 0, config());
    follow(&lazy, 0, &[b"v"]);
    assert_eq!((lazy.recovery_point(), lazy.durable_end_offset()), (at(0), at(1)));
    lazy.update_config(Arc::new(TopicConfig { flush_ack: true, ..config() }));
    assert_eq!(lazy.durable_end_offset(), at(0));
}

#[test]
fn log_start_follows_leader_up_to_high_watermark() {
    let fixture = Fixture::new();
    let log = fixture.log(config());
    for base in 0..5 {
        follow(&log, base, &[b"v"]);
    }
    log.update_high_watermark(at(3));
    log.raise_log_start(at(5), ANY_REASON).wait_blocking();
    assert_eq!(log.log_start_offset(), at(3));
    log.raise_log_start(at(1), ANY_REASON).wait_blocking();
    assert_eq!(log.log_start_offset(), at(3));
}

#[test]
fn records_above_high_watermark_are_not_deleted() {
    let fixture = Fixture::new();
    let keys = TopicConfig { retention_ms: Some(1), retention_bytes: Some(1), ..small() };
    let log = fixture.log(keys);
    for base in 0..20 {
        follow(&log, base, &[b"0123456789012345678901234567890123456789"]);
    }
    let later = NOW + 1_000_000;
    assert_eq!(log.apply_retention(later).wait_blocking().unwrap(), 0);
    log.update_high_watermark(at(10));
    assert!(log.apply_retention(later).wait_blocking().unwrap() > 0);
    assert!(log.log_start_offset() > at(0) && log.log_start_offset() <= at(10));
    let refused = log.delete_records_before(at(11), "a test").wait_blocking().unwrap_err();
    assert!(matches!(refused, ReadError::OffsetOutOfRange { .. }), "{refused}");
}

#[test]
fn high_watermark_goes_back_only_with_truncation() {
    let fixture = Fixture::new();
    let log = fixture.log(config());
    for base in 0..5 {
        follow(&log, base, &[b"v"]);
    }
    assert_eq!(log.update_high_watermark(at(7)), at(5));
    // A thread that read the log end before another one appended.
    assert_eq!(log.update_high_watermark(at(4)), at(5));
    assert_eq!(log.high_watermark(), at(5));
    log.truncate_to(at(3)).wait_blocking().unwrap();
    assert_eq!(log.high_watermark(), at(3));
}

#[test]
fn high_watermark_is_restored_from_checkpoint_up_to_log_end() {
    let mut fixture = Fixture::new();
    let log = fixture.log(config());
    for base in 0..5 {
        follow(&log, base, &[b"v"]);
    }
    log.update_high_watermark(at(3));
    fixture.dirs().housekeep();
    let text = std::fs::read_to_string(fixture.path().join("replication-offset-checkpoint")).unwrap();
    assert_eq!(text, "0\n1\nt 0 3\n");
    log.update_high_watermark(at(4));
    drop(log);
    fixture.crash();
    let log = reopened(&mut fixture, config());
    assert_eq!(log.high_watermark(), at(3), "as last written");
    log.update_high_watermark(at(5));
    drop(log);
    fixture.close();
    let log = reopened(&mut fixture, config());
    assert_eq!(log.high_watermark(), at(5), "a clean shutdown stores the exact value");
    fixture.dirs().housekeep();
    drop(log);
    fixture.crash();
    // The log lost its end, so the high watermark is lower too.
    let file =
        std::fs::OpenOptions::new().write(true).open(fixture.file("00000000000000000000.log")).unwrap();
    file.set_len(at_leader(0, 0, &[b"v"]).len() as u64 * 2).unwrap();
    let _ = std::fs::remove_file(fixture.path().join("recovery-point-offset-checkpoint"));
    fixture.open();
    let log = fixture.log(config());
    log.ready().wait_blocking().unwrap_err();
    log.accept_damage(None).wait_blocking().unwrap();
    assert_eq!((log.high_watermark(), log.log_end_offset()), (at(2), at(2)));
    let text = std::fs::read_to_string(fixture.path().join("replication-offset-checkpoint")).unwrap();
    assert_eq!(text, "0\n1\nt 0 2\n", "new records at these offsets are not committed after another crash");
}

/// After an unclean election, new records replace committed ones at the same offsets. They are not committed
/// yet.
#[test]
fn truncation_lowers_high_watermark_checkpoint() {
    for begins_anew in [false, true] {
        let mut fixture = Fixture::new();
        let log = fixture.log(config());
        for base in 0..5 {
            follow(&log, base, &[b"v"]);
        }
        log.update_high_watermark(at(4));
        fixture.dirs().housekeep();
        let cut = if begins_anew { log.restart_at(at(2), ANY_REASON) } else { log.truncate_to(at(2)) };
        cut.wait_blocking().unwrap();
        for base in 2..5 {
            let other = at_leader(base, 1, &[b"w"]);
            log.append_as_follower(other, LeaderEpoch(1)).wait_blocking().unwrap();
        }
        log.flush().wait_blocking().unwrap();
        drop(log);
        fixture.crash();
        let log = reopened(&mut fixture, config());
        assert_eq!((log.high_watermark(), log.log_end_offset()), (at(2), at(5)));
    }
}

/// A new replica of a compacted partition whose first four billion records were superseded.
#[test]
fn follower_accepts_gaps_that_do_not_fit_into_a_segment() {
    const FAR: i64 = 5_000_000_000;
    let mut fixture = Fixture::new();
    let log = fixture.log(config());
    for base in [FAR, FAR + 1, 3 * FAR] {
        follow(&log, base, &[b"v"]);
    }
    assert_eq!(offsets(&log), [FAR, FAR + 1, 3 * FAR]);
    drop(log);
    fixture.crash();
    let log = reopened(&mut fixture, config());
    assert_eq!((log.log_end_offset(), offsets(&log)), (at(3 * FAR + 1), vec![FAR, FAR + 1, 3 * FAR]));
    follow(&log, 3 * FAR + 1, &[b"v"]);
    log.truncate_to(at(2 * FAR)).wait_blocking().unwrap();
    assert_eq!((log.log_end_offset(), offsets(&log)), (at(2 * FAR), vec![FAR, FAR + 1]));
}

#[test]
fn follower_extends_its_file_before_an_append_has_to_wait_for_that() {
    let fixture = Fixture::new();
    let log = fixture.log(config());
    follow(&log, 0, &[b"first"]);

    for base in 1..300 {
        fixture.storage.settle();
        let step = log.append_as_follower(at_leader(base, 0, &[&[0; 1_000]]), EPOCH);
        assert!(matches!(step.ready(), Some(Ok(()))), "batch {base}");
    }
}

#[test]
fn extension_that_was_queued_before_a_truncation_does_not_change_the_file() {
    let mut fixture = Fixture::new();
    let log = fixture.log(config());
    for base in 0..10 {
        follow(&log, base, &[b"v"]);
    }
    let old = log.segments().unwrap().last().cloned().unwrap();
    log.truncate_to(at(5)).wait_blocking().unwrap();
    log.close_files().wait_blocking().unwrap();
    let size = || std::fs::metadata(fixture.file("00000000000000000000.log")).unwrap().len();
    let closed = size();
    old.file.extend(old.size_bytes(), 0, 1 << 20, false).unwrap();
    assert_eq!(size(), closed);
    assert_eq!(offsets(&log), [0, 1, 2, 3, 4]);
    fixture.close();
}

#[test]
fn followers_write_new_log_starts_together() {
    let fixture = Fixture::new();
    let logs: Vec<_> = (0..50).map(|partition| fixture.log_of("t", partition, config())).collect();
    for log in &logs {
        append_ok(log, batch(NOW, &[b"a", b"b"]));
        log.update_high_watermark(at(2));
    }
    fixture.dirs().housekeep();
    let faults = fixture.faults(0);
    faults.set_steps_left(Some(10_000));
    for log in &logs {
        log.raise_log_start(at(1), ANY_REASON).wait_blocking();
        assert_eq!(log.log_start_offset(), at(1));
    }
    assert_eq!(faults.steps_left(), 10_000 - 50, "each log appends one note, and nothing is synced");
    fixture.dirs().housekeep();
    let checkpoint = std::fs::read_to_string(fixture.path().join("log-start-offset-checkpoint")).unwrap();
    assert_eq!(checkpoint.lines().filter(|line| line.starts_with("t ") && line.ends_with(" 1")).count(), 50);
}
