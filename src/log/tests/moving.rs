//! Moves of logs between log directories while the logs are in use.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use ketcd_base::sys::Faults;
use ketcd_base::types::LeaderEpoch;
use ketcd_config::TopicConfig;

use crate::testing::*;
use crate::{Log, LogDirs, MoveError};

/// Two log directories, with `t-0` in the first one.
struct Disks(Fixture);

impl Disks {
    fn new() -> Self {
        Self::of(Fixture::new())
    }

    fn of(mut fixture: Fixture) -> Self {
        fixture.others = vec![fixture.root.path().join("other")];
        fixture.reopen_logs();
        Self(fixture)
    }

    fn dirs(&self) -> &LogDirs {
        self.0.dirs()
    }

    fn path(&self, number: usize) -> PathBuf {
        self.0.options().dirs[number].clone()
    }

    fn log(&self) -> Arc<Log> {
        let log = self.0.log(small_segments());
        log.ready().wait_blocking().unwrap();
        self.dirs().finish_loading();
        log
    }

    fn move_to(&self, number: usize) {
        self.dirs().move_log(&partition_of("t", 0), &self.path(number)).unwrap().wait_blocking();
    }

    /// Waits until no log is being moved.
    fn wait(&self) {
        eventually_blocking("all moves have ended", || self.dirs().future_logs().is_empty());
    }

    /// Starts a move to directory 1 whose writes block until the result is dropped.
    fn hold(&self) -> Held<'_> {
        let writes = self.0.faults(1);
        writes.set_hold_writes(true);
        self.move_to(1);
        eventually_blocking("the move has begun", || {
            self.directories().iter().any(|(_, name)| name.ends_with("-future"))
        });
        Held(writes)
    }

    fn open_again(&mut self) {
        self.0.crash();
        self.0.open();
    }

    /// Names of directories in both log directories, with the number of the log directory.
    fn directories(&self) -> Vec<(usize, String)> {
        let entries = |number: usize| {
            fs::read_dir(self.path(number)).unwrap().map(move |entry| (number, entry.unwrap()))
        };
        let all = (0..2).flat_map(entries).filter(|(_, entry)| entry.file_type().unwrap().is_dir());
        let mut names: Vec<_> =
            all.map(|(number, entry)| (number, entry.file_name().into_string().unwrap())).collect();
        names.sort_unstable();
        names
    }

    /// The log directory that contains `t-0`. Panics if there are two, or if files of a move are left.
    fn log_dir(&self) -> usize {
        self.0.storage.settle();
        let names = self.directories();
        let kept: Vec<_> = names.iter().filter(|(_, name)| !name.ends_with("-delete")).collect();
        let [(number, name)] = kept.as_slice() else { panic!("{names:?}") };
        assert_eq!(name, "t-0", "{names:?}");
        *number
    }
}

/// A move whose writes to the disk block until this is dropped.
struct Held<'a>(&'a Faults);

impl Drop for Held<'_> {
    fn drop(&mut self) {
        self.0.set_hold_writes(false);
    }
}

fn small_segments() -> TopicConfig {
    TopicConfig { segment_bytes: 200, ..config() }
}

/// Appends five records of an idempotent producer to several segments, and deletes the first record.
fn fill(log: &Arc<Log>) {
    log.begin_epoch(LeaderEpoch(0));
    for sequence in 0..5 {
        append_ok(log, idempotent(7, 0, sequence, 1));
    }
    log.update_high_watermark(at(4));
    log.delete_records_before(at(1), "a test").wait_blocking().unwrap();
}

/// The state that a move must preserve.
fn state(log: &Arc<Log>) -> impl PartialEq + std::fmt::Debug + use<> {
    (
        (log.log_start_offset(), log.log_end_offset(), log.high_watermark()),
        (log.latest_epoch(), log.end_offset_for_epoch(LeaderEpoch(0)), log.size_bytes()),
        (values(log), log.producers().wait_blocking().unwrap()),
    )
}

#[test]
fn move_preserves_log_and_producer_state() {
    let mut disks = Disks::new();
    let log = disks.log();
    fill(&log);
    disks.dirs().housekeep();
    let before = state(&log);
    let first = log.directory_id();
    disks.move_to(1);
    disks.wait();
    assert_eq!((state(&log), disks.log_dir()), (before, 1));
    assert_ne!(log.directory_id(), first);
    // The producer state moved too: a repeated batch is a duplicate, the next one is appended.
    assert!(append_ok(&log, idempotent(7, 0, 4, 1)).duplicate);
    assert_eq!(append_ok(&log, idempotent(7, 0, 5, 1)).first_offset, at(5));
    log.update_high_watermark(at(6));
    let before = state(&log);
    drop(log);
    disks.dirs().housekeep();
    disks.open_again();
    let log = disks.log();
    assert_eq!((state(&log), disks.log_dir()), (before, 1));
    let checkpoint = fs::read_to_string(disks.path(0).join("replication-offset-checkpoint")).unwrap();
    assert!(!checkpoint.contains("t 0"), "{checkpoint}");
    // And back.
    disks.move_to(0);
    disks.wait();
    drop(log);
    disks.0.close();
    disks.0.open();
    let log = disks.log();
    assert_eq!((disks.log_dir(), values(&log).len(), log.log_start_offset()), (0, 5, at(1)));
}

#[test]
fn disk_failure_at_any_step_of_a_move_leaves_one_complete_log() {
    for failing in [0, 1] {
        for steps in 0.. {
            let mut disks = Disks::of(Fixture::in_memory());
            let log = disks.log();
            fill(&log);
            disks.dirs().housekeep();
            let faults = disks.0.faults(failing);
            faults.set_steps_left(Some(steps));
            disks.move_to(1);
            disks.wait();
            let is_over = faults.steps_left() > 0;
            // A record that is acknowledged now must survive the restart, wherever the log is.
            let more = append(&log, idempotent(7, 0, 5, 1)).is_ok();
            let stays = disks.path(0).join("t-0").exists();
            assert!(more || failing == 0 || !stays, "the original is usable after {steps} steps of disk 1");
            drop(log);
            disks.open_again();
            let log = disks.log();
            // The restart repeats an incomplete copy.
            disks.wait();
            disks.dirs().housekeep();
            let case = format!("disk {failing} fails after {steps} steps");
            disks.log_dir();
            assert_eq!(
                (log.log_start_offset(), log.log_end_offset()),
                (at(1), at(5 + i64::from(more))),
                "{case}"
            );
            assert_eq!(values(&log).len(), 4 + usize::from(more), "{case}");
            assert!(append_ok(&log, idempotent(7, 0, 4, 1)).duplicate, "{case}");
            if is_over {
                assert!(steps > 3, "{case}");
                break;
            }
        }
    }
}

#[test]
fn log_is_usable_after_a_full_disk_at_any_step_of_its_move() {
    for steps in 0.. {
        let disks = Disks::of(Fixture::in_memory());
        let log = disks.log();
        fill(&log);
        disks.dirs().housekeep();
        let faults = disks.0.faults(1);
        faults.set_full_after(Some(steps));
        disks.move_to(1);
        disks.wait();
        let is_over = faults.steps_left() > 0;
        faults.set_full_after(None);
        // A sync that fails takes the directory offline.
        if disks.dirs().directories()[1].failed.is_none() {
            append_ok(&log, idempotent(7, 0, 5, 1));
            assert_eq!((log.log_start_offset(), values(&log).len()), (at(1), 5), "full after {steps} steps");
        }
        if is_over {
            assert!(steps > 3);
            break;
        }
    }
}

#[test]
fn appends_and_reads_continue_during_moves() {
    let disks = Disks::new();
    let log = disks.log();
    let writer = {
        let log = Arc::clone(&log);
        std::thread::spawn(move || {
            for number in 0..2000u32 {
                append_ok(&log, batch(NOW, &[&number.to_be_bytes()]));
            }
        })
    };
    let mut to = 1;
    while !writer.is_finished() {
        disks.move_to(to);
        disks.wait();
        to = 1 - to;
        let read = values(&log);
        assert!(read.iter().zip(0u32..).all(|(value, number)| *value == number.to_be_bytes()));
    }
    writer.join().unwrap();
    assert_eq!(values(&log), (0..2000u32).map(|number| number.to_be_bytes().to_vec()).collect::<Vec<_>>());
}

#[test]
fn moving_a_log_to_its_current_directory_cancels_the_move() {
    let disks = Disks::new();
    let log = disks.log();
    fill(&log);
    let held = disks.hold();
    let [future] = disks.dirs().future_logs().try_into().unwrap();
    assert_eq!((future.partition, future.offset_lag), (partition_of("t", 0), 4));
    disks.move_to(0);
    assert_eq!(disks.dirs().future_logs(), []);
    drop(held);
    // The next move waits until the first has ended.
    disks.move_to(1);
    disks.wait();
    disks.move_to(0);
    disks.wait();
    disks.dirs().housekeep();
    assert_eq!((disks.log_dir(), values(&log).len()), (0, 4));
}

#[test]
fn interrupted_move_resumes_after_restart() {
    let mut disks = Disks::new();
    let log = disks.log();
    fill(&log);
    let held = disks.hold();
    let closing = disks.dirs().close(None);
    drop(held);
    block_on(closing);
    drop(log);
    disks.0.dirs = None;
    disks.0.open();
    assert!(disks.dirs().was_clean());
    let log = disks.log();
    disks.wait();
    disks.dirs().housekeep();
    assert_eq!((disks.log_dir(), values(&log).len()), (1, 4));
}

#[test]
fn deleting_a_log_deletes_its_copy() {
    let disks = Disks::new();
    let log = disks.log();
    fill(&log);
    let held = disks.hold();
    disks.dirs().delete_log(&log, ANY_REASON, None).wait_blocking().unwrap();
    drop(held);
    disks.wait();
    disks.0.clock.advance(std::time::Duration::from_secs(3600));
    disks.dirs().housekeep();
    assert_eq!(disks.directories(), []);
}

#[test]
fn new_log_is_created_in_the_requested_directory() {
    let disks = Disks::new();
    for number in [1, 0] {
        let partition = partition_of("new", number as i32);
        let refused = disks.dirs().move_log(&partition, &disks.path(number));
        assert!(matches!(refused, Err(MoveError::NoLog)), "{refused:?}");
        append_ok(&disks.0.log_of("new", number as i32, config()), batch(NOW, &[b"v"]));
    }
    assert_eq!(disks.directories(), [(0, "new-0".to_owned()), (1, "new-1".to_owned())]);
}

#[test]
fn cordoned_directory_gets_no_logs_but_its_logs_can_move_away() {
    let disks = Disks::new();
    let log = disks.log();
    fill(&log);
    let path = |number: usize| disks.path(number).to_str().unwrap().to_owned();
    disks.dirs().cordon(&[path(1)]);
    let refused = disks.dirs().move_log(log.partition(), &disks.path(1));
    assert!(matches!(refused, Err(MoveError::Cordoned(_))), "{refused:?}");
    for number in 0..3 {
        append_ok(&disks.0.log_of("new", number, config()), batch(NOW, &[b"v"]));
    }
    assert!(disks.directories().iter().all(|(log_dir, _)| *log_dir == 0), "{:?}", disks.directories());
    disks.dirs().cordon(&[path(0)]);
    assert_eq!(disks.dirs().cordoned(), [log.directory_id()]);
    disks.move_to(1);
    disks.wait();
    assert!(disks.directories().contains(&(1, "t-0".to_owned())));
    disks.dirs().cordon(&["*".to_owned()]);
    assert_eq!(disks.dirs().cordoned().len(), 2);
}

#[test]
fn move_to_unknown_or_offline_directory_fails() {
    let disks = Disks::new();
    let log = disks.log();
    let unknown = disks.dirs().move_log(log.partition(), &disks.path(0).join("t-0"));
    assert!(matches!(unknown, Err(MoveError::UnknownDirectory(_))), "{unknown:?}");
    disks.0.faults(1).set_fail_writes(true);
    disks.dirs().housekeep();
    let offline = disks.dirs().move_log(log.partition(), &disks.path(1));
    assert!(matches!(offline, Err(MoveError::Offline(_))), "{offline:?}");
}
