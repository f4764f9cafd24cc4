//! Records that a leader lacks become strays (rule F3), and no record is removed without evidence (rule S14).

use std::sync::{Arc, mpsc};

use ketcd_base::telemetry::labels::RemovalLabel;
use ketcd_base::types::LeaderEpoch;

use super::following::{follow, offsets, reopened, small};
use crate::background::io_threads::Work;
use crate::testing::*;
use crate::{Diverged, Log, RemovalReason, Stray};

const ELECTION: LeaderEpoch = LeaderEpoch(3);
const MAYBE_ACKNOWLEDGED: Diverged = Diverged::MaybeAcknowledged { election: ELECTION };

/// Its segments have five records.
fn log_with(fixture: &Fixture, offsets: impl IntoIterator<Item = i64>) -> Arc<Log> {
    let log = fixture.log(small());
    offsets.into_iter().for_each(|base| follow(&log, base, &[b"old"]));
    log
}

fn strays(fixture: &Fixture) -> Vec<Stray> {
    fixture.dirs().strays(&[], |_, _| true)
}

fn adopt_only_stray(fixture: &Fixture) -> Arc<Log> {
    let [stray] = strays(fixture).try_into().unwrap();
    let log = fixture
        .dirs()
        .open_log(&partition_of("adopted", 0), stray.topic_id.unwrap(), Arc::new(small()))
        .unwrap();
    log.ready().wait_blocking().unwrap();
    log
}

/// Calls `request` while the log is busy, so that all of its requests are queued before the first one runs.
fn while_busy<T>(log: &Arc<Log>, request: impl FnOnce() -> T) -> T {
    let (_release, held) = mpsc::channel::<()>();
    log.enqueue(Work::Append, move |_| {
        // Returns when the sender is dropped.
        let _ = held.recv();
    });
    request()
}

#[test]
fn stray_has_just_the_records_that_a_truncation_removes() {
    for all in [Vec::from_iter(0..12), vec![1, 2, 4, 5, 6, 9, 11]] {
        for end in 0..12 {
            let fixture = Fixture::in_memory();
            let log = log_with(&fixture, all.clone());
            log.update_high_watermark(at(12));
            log.truncate_diverged(at(end), MAYBE_ACKNOWLEDGED).wait_blocking().unwrap();

            let (kept, removed): (Vec<_>, Vec<_>) = all.iter().copied().partition(|offset| *offset < end);
            assert_eq!(offsets(&log), kept);
            follow(&log, end, &[b"new"]);

            assert_eq!(strays(&fixture)[0].set_aside.as_ref().unwrap().topic, topic_id(1));
            let adopted = adopt_only_stray(&fixture);
            assert_eq!(offsets(&adopted), removed, "from {end}");
            assert!(values(&adopted).iter().all(|value| value == b"old"));
        }
    }
}

#[test]
fn crash_at_any_step_of_a_truncation_leaves_one_complete_stray() {
    for steps in 0.. {
        let mut fixture = Fixture::in_memory();
        let log = log_with(&fixture, 0..12);
        log.flush().wait_blocking().unwrap();
        fixture.faults(0).set_steps_left(Some(steps));
        let is_complete = log.truncate_diverged(at(3), MAYBE_ACKNOWLEDGED).wait_blocking().is_ok();
        drop(log);
        fixture.crash();

        let log = reopened(&mut fixture, small());
        if log.log_end_offset() > at(3) {
            log.truncate_diverged(at(3), MAYBE_ACKNOWLEDGED).wait_blocking().unwrap();
        }
        assert_eq!(offsets(&adopt_only_stray(&fixture)), Vec::from_iter(3..12), "after {steps} steps");
        if is_complete {
            break;
        }
    }
}

#[test]
fn log_whose_files_were_removed_after_a_clean_stop_takes_older_epochs_again() {
    for keeps_folder in [true, false] {
        let mut fixture = Fixture::new();
        log_with(&fixture, 0..4).begin_epoch(LeaderEpoch(9));
        fixture.close();
        if keeps_folder {
            std::fs::remove_file(fixture.file("00000000000000000000.log")).unwrap();
        } else {
            std::fs::remove_dir_all(fixture.file("")).unwrap();
        }

        fixture.open();
        let log = fixture.log(small());
        log.settled().wait_blocking().unwrap_err();
        log.accept_damage(None).wait_blocking().unwrap();
        follow(&log, 0, &[b"again"]);
        assert_eq!(offsets(&log), [0]);
    }
}

#[test]
fn full_disk_keeps_the_records_in_the_log() {
    let fixture = Fixture::new();
    let log = log_with(&fixture, 0..4);
    fixture.faults(0).set_full_after(Some(0));
    log.truncate_diverged(at(2), MAYBE_ACKNOWLEDGED).wait_blocking().unwrap_err();
    assert_eq!(offsets(&log), [0, 1, 2, 3]);
}

#[test]
fn replica_that_was_moved_away_is_kept_if_it_has_missed_an_unclean_election() {
    for (election, kept) in [(None, 0), (Some(LeaderEpoch(0)), 0), (Some(ELECTION), 1)] {
        let fixture = Fixture::new();
        fixture.dirs().delete_log(&log_with(&fixture, 0..4), ANY_REASON, election).wait_blocking().unwrap();
        assert_eq!(fixture.dirs().expiring_strays(|_| false).len(), kept, "{election:?}");
    }
}

#[test]
fn empty_replica_that_is_moved_away_while_it_restarts_leaves_no_stray() {
    let fixture = Fixture::new();
    let log = log_with(&fixture, []);

    let deletion = while_busy(&log, || {
        drop(log.restart_at(at(69), RemovalReason::LeaderStart { epoch: ELECTION, start: at(69) }));
        fixture.dirs().delete_log(&log, ANY_REASON, Some(ELECTION))
    });
    deletion.wait_blocking().unwrap();

    assert_eq!(strays(&fixture), []);
}

#[test]
fn stray_begins_after_the_records_whose_removal_was_still_queued() {
    for cause in ["moved away", "kept", "name is taken"] {
        let fixture = Fixture::new();
        let dirs = fixture.dirs();
        let log = log_with(&fixture, 0..12);
        log.update_high_watermark(at(12));

        let removal = while_busy(&log, || {
            drop(log.raise_log_start(at(7), RemovalReason::LeaderStart { epoch: ELECTION, start: at(7) }));
            match cause {
                "moved away" => dirs.delete_log(&log, ANY_REASON, Some(ELECTION)),
                "kept" => dirs.keep_log(&log, "a test"),
                _ => dirs.open_log(log.partition(), topic_id(2), Arc::new(small())).unwrap().settled(),
            }
        });
        removal.wait_blocking().unwrap();

        let adopted = adopt_only_stray(&fixture);
        assert_eq!(adopted.log_start_offset(), at(7), "{cause}");
        assert_eq!(offsets(&adopted), Vec::from_iter(7..12), "{cause}");
    }
}

#[test]
fn later_stray_of_an_adopted_log_does_not_expire() {
    let fixture = Fixture::new();
    log_with(&fixture, 0..4).truncate_diverged(at(2), MAYBE_ACKNOWLEDGED).wait_blocking().unwrap();
    fixture.dirs().keep_log(&adopt_only_stray(&fixture), "a test").wait_blocking().unwrap();
    assert_eq!(strays(&fixture)[0].set_aside, None);
}

#[test]
fn stray_with_gaps_is_whole_in_a_topic_that_is_not_compacted() {
    let fixture = Fixture::new();
    fixture.dirs().keep_log(&log_with(&fixture, [0, 5, 9]), "a test").wait_blocking().unwrap();
    assert_eq!(offsets(&adopt_only_stray(&fixture)), [0, 5, 9]);
}

#[test]
fn removal_that_its_evidence_does_not_cover_is_refused() {
    let fixture = Fixture::new();
    let log = log_with(&fixture, 0..8);
    log.update_high_watermark(at(6));

    log.truncate_diverged(at(5), Diverged::Uncommitted { epoch: ELECTION }).wait_blocking().unwrap_err();
    log.raise_log_start(at(4), RemovalReason::Eviction { copied_end: at(3) }).wait_blocking();
    log.restart_at(at(7), RemovalReason::LeaderStart { epoch: ELECTION, start: at(7) })
        .wait_blocking()
        .unwrap_err();

    assert_eq!(offsets(&log), Vec::from_iter(0..8));
    assert!(fixture.dirs().past_removals(log.partition()).is_empty());
}

#[test]
fn last_removal_for_each_reason_is_remembered() {
    let fixture = Fixture::new();
    let log = log_with(&fixture, 0..8);
    log.update_high_watermark(at(6));

    log.truncate_diverged(at(6), Diverged::Uncommitted { epoch: ELECTION }).wait_blocking().unwrap();
    log.delete_records_before(at(1), "one").wait_blocking().unwrap();
    log.delete_records_before(at(3), "another").wait_blocking().unwrap();

    let past = fixture.dirs().past_removals(log.partition());
    let past: Vec<_> = past.into_iter().map(|removal| (removal.label, removal.offsets)).collect();
    assert_eq!(past, [(RemovalLabel::Divergence, 6..8), (RemovalLabel::DeleteRecords, 1..3)]);
    assert_eq!(strays(&fixture), []);
}

#[test]
fn log_that_is_set_aside_is_kept_as_a_stray() {
    let mut fixture = Fixture::new();
    let mut log = fixture.log(small());
    for base in 0..10 {
        follow(&log, base, &[b"old"]);
    }
    log.update_high_watermark(at(10));
    log.set_aside(at(0)).wait_blocking().unwrap();
    assert_eq!((log.log_end_offset(), log.high_watermark(), log.latest_epoch()), (at(0), at(0), None));
    follow(&log, 0, &[b"new"]);
    for is_restarted in [false, true] {
        if is_restarted {
            drop(log);
            fixture.crash();
            log = reopened(&mut fixture, small());
        }
        assert_eq!(values(&log), [b"new"]);
        let strays = fixture.dirs().strays(&[partition_of("t", 0)], |_, _| true);
        assert_eq!(strays.len(), 1);
        assert_eq!(strays[0].topic_id, Some(topic_id(1).of_strays()));
        assert_eq!(fixture.dirs().extent(&strays[0]).unwrap().end, at(10));
    }
}
