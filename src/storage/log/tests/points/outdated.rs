//! A list, or a file that it describes, is not what the log wrote.

use super::*;
use crate::log::background::io_threads::Work;
use crate::log::background::stop_signal::Stop;
use crate::log::dirs::scrub::scrub;
use crate::log::tests::compacting::transactions::{data, marker};
use crate::log::{Unusable, invalidate_segment_lists};
use crate::sys::Volume;

#[test]
fn list_does_not_count_after_a_program_that_does_not_update_it() {
    let mut fixture = fixture();
    fill(&fixture.log(dense()), 50);
    fixture.crash();
    invalidate_segment_lists(&Volume::open(&fixture.path()).unwrap()).unwrap();

    fixture.open();
    let opened = without_first_batches(&mut fixture, |fixture| fixture.log(dense()).ready().wait_blocking());
    assert!(matches!(opened, Err(Unusable::Corrupt { .. })), "all batches are checked: {opened:?}");
}

#[test]
fn log_without_a_list_gets_one_when_it_opens() {
    for stop in [Fixture::close, Fixture::crash] {
        let mut fixture = fixture();
        fill(&fixture.log(dense()), 50);
        stop(&mut fixture);
        fs::remove_file(fixture.file(SEGMENT_LIST)).unwrap();
        recovered(&mut fixture, dense());
        fixture.crash();

        let log = without_first_batches(&mut fixture, |fixture| recovered(fixture, dense()));
        assert_eq!((values(&log).len(), offset_at_time(&log, NOW + 30)), (50, Some(30)));
    }
}

#[test]
fn damage_before_a_point_is_not_truncated_and_the_scrub_finds_it() {
    let mut fixture = fixture();
    fill(&fixture.log(dense()), 50);
    fixture.crash();

    without_first_batches(&mut fixture, |fixture| {
        let log = recovered(fixture, dense());
        assert!(scrub(&log, &Stop::default(), &mut |_| true));
        assert_eq!((log.damaged_records().unwrap().from, log.log_end_offset()), (at(0), at(50)));
    });
}

#[test]
fn point_that_was_captured_before_a_truncation_is_not_written() {
    let fixture = fixture();
    let log = fixture.log(dense());
    fill(&log, 1);
    let held = block_threads(&fixture.storage, Work::Index);
    append_ok(&log, batch(NOW, &[&[0; POINT_BYTES as usize]]));
    log.truncate_to(at(1)).wait_blocking().unwrap();
    let list = fs::read(fixture.file(SEGMENT_LIST)).unwrap();

    drop(held);
    fixture.storage.settle();
    assert_eq!(fs::read(fixture.file(SEGMENT_LIST)).unwrap(), list);
    assert!(!fixture.file(&SegmentFile::Snapshot.name(2)).exists());
}

#[test]
fn indexes_that_are_removed_while_the_log_is_written_are_rebuilt() {
    let fixture = fixture();
    let log = fixture.log(dense());
    for appended_since in [0, 100] {
        fill(&log, 100);
        for kind in [SegmentFile::Index, SegmentFile::TimeIndex] {
            fs::remove_file(fixture.file(&kind.name(0))).unwrap();
        }

        fill(&log, appended_since);
        for offset in 0..log.log_end_offset().get() {
            assert_eq!(offset_at_time(&log, NOW + offset), Some(offset));
        }
    }
}

#[test]
fn aborted_transactions_before_a_point_survive_the_loss_of_their_index() {
    let mut fixture = fixture();
    let log = fixture.log(dense());
    data(&log, 5, 0, &[("k", Some("aborted"))]);
    marker(&log, 5, false);
    fill(&log, 50);
    fixture.crash();
    for kind in [SegmentFile::Index, SegmentFile::TimeIndex, SegmentFile::TxnIndex] {
        fs::remove_file(fixture.file(&kind.name(0))).unwrap();
    }

    let log = recovered(&mut fixture, dense());
    assert_eq!(log.aborted_transactions(at(0), at(52)).wait_blocking().unwrap().len(), 1);
}
