//! A list, or a file that it describes, is not what the log wrote.

use ketcd_base::sys::Volume;

use super::*;
use crate::background::io_threads::Work;
use crate::background::stop_signal::Stop;
use crate::manager::scrub::scrub;
use crate::tests::compacting::roll;
use crate::tests::compacting::transactions::{data, marker};
use crate::{ReadError, ReadOptions, Unusable, invalidate_segment_lists};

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
fn short_time_index_without_a_list_does_not_hide_the_newest_records() {
    let mut fixture = fixture();
    fill(&fixture.log(dense()), 50);
    fixture.close();
    fs::remove_file(fixture.file(SEGMENT_LIST)).unwrap();
    let index = fs::File::options().write(true).open(fixture.file(&SegmentFile::TimeIndex.name(0))).unwrap();
    index.set_len(120).unwrap();

    assert_eq!(offset_at_time(&recovered(&mut fixture, dense()), NOW + 40), Some(40));
}

#[test]
fn damage_before_a_point_is_not_truncated_and_the_scrub_finds_it() {
    let mut fixture = fixture();
    fill(&fixture.log(dense()), 50);
    fixture.crash();

    without_first_batches(&mut fixture, |fixture| {
        let log = recovered(fixture, dense());
        assert!(scrub(&log, &Stop::default(), &mut |_| true));
        assert_eq!((log.holes()[0].offsets.start, log.log_end_offset()), (0, at(50)));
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

#[test]
fn abort_that_a_power_failure_has_taken_does_not_make_its_index_damaged() {
    let mut fixture = fixture();
    let log = fixture.log(dense());
    fill(&log, 50);
    log.flush().wait_blocking().unwrap();
    fixture.dirs().housekeep();
    let synced_bytes = log.size_bytes();

    data(&log, 5, 0, &[("k", Some("aborted"))]);
    marker(&log, 5, false);
    fill(&log, 20);
    fixture.crash();

    fixture.reboot();
    let segment = fs::File::options().write(true).open(fixture.file(&SegmentFile::Log.name(0))).unwrap();
    segment.set_len(synced_bytes).unwrap();
    let snapshots = |offsets: std::ops::Range<i64>| {
        offsets
            .map(|at| fixture.file(&SegmentFile::Snapshot.name(at)))
            .filter(|path| path.exists())
            .collect::<Vec<_>>()
    };
    snapshots(50..100).iter().for_each(|path| fs::remove_file(path).unwrap());
    let earlier = snapshots(0..50).pop().unwrap();

    let log = recovered(&mut fixture, dense());
    assert_eq!(log.aborted_transactions(at(0), at(50)).wait_blocking().unwrap(), []);
    assert!(earlier.exists(), "the producers were rebuilt from the start of the segment");
}

#[test]
fn damaged_index_of_aborted_transactions_is_rebuilt_only_once() {
    let mut fixture = fixture();
    let log = fixture.log(config());
    fill(&log, 1);
    roll(&log);
    data(&log, 5, 0, &[("k", Some("aborted"))]);
    marker(&log, 5, false);
    roll(&log);
    fixture.close();

    let path = fixture.file(&SegmentFile::TxnIndex.name(1));
    let original = fs::read(&path).unwrap();
    fs::write(&path, b"damaged").unwrap();
    recovered(&mut fixture, config()).aborted_transactions(at(0), at(3)).wait_blocking().unwrap();
    assert_eq!(fs::read(&path).unwrap(), original);
}

#[test]
fn wrong_offset_in_the_last_batch_hides_no_earlier_record() {
    let mut fixture = fixture();
    fill(&fixture.log(dense()), 8);
    fixture.close();

    let path = fixture.file(&SegmentFile::Log.name(0));
    let mut bytes = fs::read(&path).unwrap();
    let last_batch = bytes.len() / 8 * 7;
    bytes[last_batch..][..8].copy_from_slice(&3_i64.to_be_bytes());
    fs::write(&path, bytes).unwrap();

    let log = recovered(&mut fixture, dense());
    let options = ReadOptions { max_bytes: 1, min_one_batch: true, end: at(8), cursor: None };
    assert!(matches!(log.read(at(7), options).wait_blocking(), Err(ReadError::Damaged { .. })));
    assert_eq!(consume(&log, 3, 7, 1000).len(), 4);
}
