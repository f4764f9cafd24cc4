//! The guards of logs and their directories. Each test fails without its guard; the simulation has only a
//! model of a log.

use std::fs;
use std::sync::{Arc, Barrier};

use futures_util::FutureExt as _;
use ketcd_base::types::LeaderEpoch;
use ketcd_base::types::mutation::{Mutation, guarded};
use ketcd_protocol::records::BatchBuilder;

use crate::background::io_threads::Work;
use crate::format::file_names::{CLEAN_SHUTDOWN, RUN_MARKER};
use crate::testing::*;
use crate::{AppendError, AppendOptions, Storage, Unusable};

/// Waits until the two threads of a fixture for `work` have done their queued jobs. Other work may stay
/// blocked.
fn finish_queued(storage: &Storage, work: Work) {
    let all = Arc::new(Barrier::new(3));
    for all in [Arc::clone(&all), Arc::clone(&all)] {
        storage.run(work, move || {
            all.wait();
        });
    }
    all.wait();
}

#[test]
fn follower_appends_no_batch_whose_epoch_is_below_its_log_or_above_its_leader() {
    guarded(&[Mutation::F5Blind], || {
        let fixture = Fixture::new();
        let log = fixture.log(config());
        let copy = |offset, epoch| {
            let records = build(BatchBuilder::new().base_offset(offset).leader_epoch(epoch), NOW, &[b"v"]);
            log.append_as_follower(records, LeaderEpoch(3)).wait_blocking()
        };
        copy(0, 2).unwrap();
        for epoch in [1, 4] {
            let refused = copy(1, epoch);
            assert!(matches!(refused, Err(AppendError::StaleLeaderEpoch { .. })), "{epoch}: {refused:?}");
        }
        copy(1, 3).unwrap();
    });
}

#[test]
fn clean_shutdown_marker_is_not_written_before_the_logs_are_closed() {
    guarded(&[Mutation::B1MarkerFirst], || {
        let fixture = Fixture::new();
        append_ok(&fixture.log(config()), batch(NOW, &[b"not synced"]));
        fixture.storage.settle();
        let marker = fixture.path().join(CLEAN_SHUTDOWN);
        let closing_of_logs = block_threads(&fixture.storage, Work::Close);
        let mut closing = fixture.dirs().close(None);
        assert_eq!((&mut closing).now_or_never(), None);
        // The last step of a shutdown runs on this thread.
        fixture.storage.call(Work::Maintenance, || ()).wait_blocking();
        assert!(!marker.exists(), "a power failure now would lose the record unnoticed");
        drop(closing_of_logs);
        block_on(closing);
        assert!(marker.exists());
    });
}

#[test]
fn loss_of_data_is_reported_by_every_start_until_one_has_registered() {
    guarded(&[Mutation::B2ProofEarly], || {
        let mut fixture = Fixture::new();
        fixture.dirs().registered().unwrap();
        fixture.crash();
        // The machine restarts.
        let marker = fixture.path().join(RUN_MARKER);
        let text = fs::read_to_string(&marker).unwrap();
        fs::write(&marker, text.replace("\"boot_id\":\"", "\"boot_id\":\"0")).unwrap();
        assert!(fixture.open().data_may_be_lost());
        fixture.reopen_logs();
        assert!(fixture.dirs().data_may_be_lost(), "etcd has not learned of the loss");
        fixture.dirs().registered().unwrap();
        fixture.reopen_logs();
        assert!(!fixture.dirs().data_may_be_lost());
    });
}

#[test]
fn recovery_does_not_truncate_damaged_committed_records() {
    guarded(&[Mutation::S9CutAndGoOn], || {
        let mut fixture = Fixture::new();
        fixture.dirs().registered().unwrap();
        let log = fixture.log(config());
        for value in [b"first", b"torn?", b"third"] {
            append_ok(&log, batch(NOW, &[value]));
        }
        log.update_high_watermark(at(3));
        fixture.dirs().housekeep();
        drop(log);
        fixture.crash();
        let segment = fixture.file("00000000000000000000.log");
        let mut damaged = fs::read(&segment).unwrap();
        let second = damaged.windows(5).position(|bytes| bytes == b"torn?").unwrap();
        damaged[second] ^= 1;
        fs::write(&segment, &damaged).unwrap();
        fixture.open();
        let recovered = fixture.log(config()).ready().wait_blocking();
        assert!(matches!(recovered, Err(Unusable::Corrupt { .. })), "{recovered:?}");
        assert!(fs::read(&segment).unwrap() == damaged, "the segment has changed");
    });
}

#[test]
fn deletion_of_a_log_does_not_remove_records_of_the_next_log_of_its_name() {
    guarded(&[Mutation::S10NameTooEarly], || {
        let mut fixture = Fixture::new();
        let old = fixture.log(config());
        append_ok(&old, batch(NOW, &[b"old"]));
        let removal = block_threads(&fixture.storage, Work::Remove);
        let deleted = fixture.dirs().delete_log(&old, ANY_REASON, None);
        let new = fixture.log(config());
        let appended = new.append(batch(NOW, &[b"new"]), LeaderEpoch(0), AppendOptions::default());
        // An append that does not wait for the name is done before the files are removed.
        for work in [Work::Recover, Work::Append] {
            finish_queued(&fixture.storage, work);
        }
        drop(removal);
        deleted.wait_blocking().unwrap();
        appended.wait_blocking().unwrap();
        drop((old, new));
        fixture.reopen_logs();
        let log = fixture.log(config());
        log.ready().wait_blocking().unwrap();
        assert_eq!(values(&log), [b"new"]);
    });
}
