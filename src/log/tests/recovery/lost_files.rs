//! A log has lost its segments, or a file that describes them (rule S6).

use std::fs;
use std::sync::Arc;

use crate::format::file_names::{CLEANER_CHECKPOINT, SEGMENT_LIST, SegmentFile};
use crate::log_dir::offset_checkpoints::Checkpoint;
use crate::testing::*;
use crate::tests::compacting::transactions::{data, marker};
use crate::tests::compacting::{checkpoint, clean, compacted, files, put, roll, texts};
use crate::tests::transactions::{commit_all, committed, fill, rolling};
use crate::{Cleaned, Log, Unusable};

fn registered() -> Fixture {
    let mut fixture = Fixture::in_memory();
    fixture.dirs().registered().unwrap();
    fixture.reopen_logs();
    fixture
}

/// Starts the broker, and opens the log of a topic that is not compacted.
fn start(fixture: &mut Fixture) -> Arc<Log> {
    fixture.open();
    let log = fixture.log(rolling());
    log.settled().wait_blocking().unwrap();
    log
}

/// Starts the broker, and lets its log give up the records that it has lost.
fn start_after_loss(fixture: &mut Fixture) -> Arc<Log> {
    fixture.open();
    let log = fixture.log(rolling());
    log.settled().wait_blocking().unwrap_err();
    log.accept_damage(None).wait_blocking().unwrap().unwrap();
    log
}

fn names_with(fixture: &Fixture, ending: &str) -> Vec<String> {
    files(fixture).into_iter().filter(|name| name.ends_with(ending)).collect()
}

fn remove_all(fixture: &Fixture, ending: &str) {
    for name in names_with(fixture, ending) {
        fs::remove_file(fixture.file(&name)).unwrap();
    }
}

#[test]
fn log_that_is_copied_again_forgets_the_transaction_that_was_open_in_its_lost_files() {
    for loses_folder in [true, false] {
        let mut fixture = registered();
        let log = fixture.log(rolling());
        fill(&log);
        data(&log, 7, 0, &[("k", Some("d"))]);
        commit_all(&log);
        fixture.close();
        if loses_folder {
            fs::remove_dir_all(fixture.path().join("t-0")).unwrap();
        } else {
            remove_all(&fixture, ".log");
        }

        let log = start_after_loss(&mut fixture);
        fill(&log);
        data(&log, 7, 0, &[("k", Some("d"))]);
        marker(&log, 7, true);
        commit_all(&log);
        assert_eq!(committed(&log, 0), ["a", "b", "c", "d"], "folder: {loses_folder}");
    }
}

#[test]
fn files_that_are_removed_after_a_kill_are_missed_before_the_first_checkpoint() {
    for (loses_folder, is_from_earlier_run) in [(true, false), (false, false), (true, true)] {
        let mut fixture = registered();
        if is_from_earlier_run {
            fixture.log(rolling()).flush().wait_blocking().unwrap();
            fixture.reopen_logs();
        }
        put(&fixture.log(rolling()), &[("k", Some("v"))]);
        fixture.crash();
        if loses_folder {
            fs::remove_dir_all(fixture.path().join("t-0")).unwrap();
        } else {
            remove_all(&fixture, ".log");
        }

        // A second kill does not hide the loss.
        fixture.open();
        fixture.crash();
        start_after_loss(&mut fixture);
        fixture.crash();
        assert_eq!(start(&mut fixture).log_end_offset(), at(0));
    }
}

/// Kills the broker after a record in each of three segments, of which no checkpoint knows the last one.
fn killed_after_roll(rolls_before_checkpoint: bool) -> Fixture {
    let mut fixture = registered();
    let log = fixture.log(config());
    put(&log, &[("k", Some("a"))]);
    roll(&log);
    put(&log, &[("k", Some("b"))]);
    if rolls_before_checkpoint {
        roll(&log);
    }
    commit_all(&log);
    drop(log);
    fixture.reopen_logs();

    let log = fixture.log(config());
    roll(&log);
    put(&log, &[("k", Some("lost"))]);
    drop(log);
    fixture.crash();
    fixture
}

#[test]
fn newest_segment_that_is_removed_after_a_kill_is_missed_before_the_next_checkpoint() {
    for rolls_before_checkpoint in [false, true] {
        let mut fixture = killed_after_roll(rolls_before_checkpoint);
        fs::remove_file(fixture.file(&SegmentFile::Log.name(2))).unwrap();

        fixture.open();
        let opened = fixture.log(config()).ready().wait_blocking();
        assert_eq!(opened.unwrap_err().to_string(), "log ends at 2, but had records up to 3");

        // A second kill does not hide the loss, and a loss that was accepted is not found again.
        fixture.crash();
        start_after_loss(&mut fixture);
        fixture.crash();
        assert_eq!(texts(&start(&mut fixture)), ["0 k=a", "1 k=b"]);
    }
}

#[test]
fn segment_that_a_truncation_has_removed_is_not_missed_after_a_kill() {
    let mut fixture = killed_after_roll(false);
    let log = start(&mut fixture);
    log.submit(|writing| writing.truncate(at(2), ANY_REASON)).wait_blocking().unwrap();
    drop(log);
    fixture.crash();

    assert_eq!(texts(&start(&mut fixture)), ["0 k=a", "1 k=b"]);
}

#[test]
fn log_that_was_never_used_or_was_deleted_is_not_missed_after_a_kill() {
    let mut fixture = registered();
    let [deleted, kept] = ["t", "kept"].map(|topic| fixture.log_of(topic, 0, rolling()));
    put(&deleted, &[("k", Some("v"))]);
    put(&kept, &[("k", Some("v"))]);
    fixture.dirs().delete_log(&deleted, ANY_REASON, None).wait_blocking().unwrap();
    drop((deleted, kept, fixture.log_of("unused", 0, rolling())));
    fixture.crash();
    fs::remove_dir_all(fixture.path().join("kept-0")).unwrap();

    fixture.open();
    let is_missed = |topic| fixture.log_of(topic, 0, rolling()).settled().wait_blocking().is_err();
    assert_eq!(["t", "unused", "kept"].map(is_missed), [false, false, true]);
}

#[test]
fn snapshots_indexes_and_recovery_point_of_lost_segments_do_not_describe_new_records() {
    let mut fixture = registered();
    let log = fixture.log(rolling());
    data(&log, 5, 0, &[("k", Some("aborted"))]);
    marker(&log, 5, false);
    data(&log, 6, 0, &[("k", Some("open"))]);
    commit_all(&log);
    fixture.close();
    remove_all(&fixture, ".log");

    let log = start_after_loss(&mut fixture);
    assert_eq!(log.log_dir().checkpoints.lock().get(Checkpoint::RecoveryPoint, log.partition()), 0);
    data(&log, 5, 0, &[("k", Some("a"))]);
    marker(&log, 5, true);
    put(&log, &[("k", Some("b"))]);
    fixture.crash();

    let log = start(&mut fixture);
    commit_all(&log);
    assert_eq!(committed(&log, 0), ["a", "b"]);
}

/// A log with gaps, of whose three sealed segments the last one has the newest value of each key.
fn cleaned_log(fixture: &Fixture) -> (Arc<Log>, Cleaned) {
    let log = fixture.log(compacted());
    for value in ["1", "2", "3"] {
        put(&log, &[(value, Some("kept"))]);
        put(&log, &[("replaced", Some(value))]);
        roll(&log);
    }
    (log, clean(fixture))
}

#[test]
fn records_that_replace_lost_ones_do_not_count_as_cleaned() {
    let mut fixture = registered();
    let (log, cleaned) = cleaned_log(&fixture);
    assert_eq!(log.cleaned_offset(), Some(cleaned.end_offset));
    // No checkpoint has the high watermark yet.
    fixture.crash();
    remove_all(&fixture, SEGMENT_LIST);
    for name in names_with(&fixture, ".log").iter().skip(1) {
        fs::remove_file(fixture.file(name)).unwrap();
    }
    fs::write(fixture.file(&SegmentFile::Log.name(0)), b"").unwrap();

    fixture.open();
    let log = fixture.log(compacted());
    if log.settled().wait_blocking().is_err() {
        log.accept_damage(None).wait_blocking().unwrap();
    }
    assert_eq!((log.log_end_offset(), log.cleaned_offset()), (at(0), Some(0)));
}

#[test]
fn formerly_compacted_log_is_readable_without_the_checkpoint_of_the_cleaner() {
    for is_clean_stop in [true, false] {
        let mut fixture = registered();
        let expected = texts(&cleaned_log(&fixture).0);
        if is_clean_stop {
            fixture.close();
        } else {
            fixture.crash();
        }
        fs::remove_file(fixture.path().join(CLEANER_CHECKPOINT)).unwrap();

        assert_eq!(texts(&start(&mut fixture)), expected);
        assert!(checkpoint(&fixture).ends_with("t 0 0\n"), "{}", checkpoint(&fixture));
    }
}

#[test]
fn formerly_compacted_log_is_readable_if_the_disk_is_too_full_for_the_checkpoint() {
    let mut fixture = registered();
    let expected = texts(&cleaned_log(&fixture).0);
    fixture.close();
    fs::remove_file(fixture.path().join(CLEANER_CHECKPOINT)).unwrap();

    fixture.open();
    fixture.faults(0).set_full_after(Some(0));
    assert_eq!(texts(&fixture.log(rolling())), expected);
    assert_eq!(checkpoint(&fixture), "");
}

#[test]
fn log_that_kafka_has_compacted_no_longer_needs_the_checkpoint_once_it_was_open() {
    let mut fixture = registered();
    let expected = texts(&cleaned_log(&fixture).0);
    fixture.close();
    remove_all(&fixture, SEGMENT_LIST);
    start(&mut fixture);
    fixture.close();

    fs::remove_file(fixture.path().join(CLEANER_CHECKPOINT)).unwrap();
    assert_eq!(texts(&start(&mut fixture)), expected);
}

#[test]
fn formerly_compacted_log_that_becomes_a_stray_without_the_checkpoint_can_be_adopted() {
    let mut fixture = registered();
    let expected = texts(&cleaned_log(&fixture).0);
    fixture.close();
    fs::remove_file(fixture.path().join(CLEANER_CHECKPOINT)).unwrap();

    fixture.open();
    let log = fixture.log(rolling());
    fixture.dirs().keep_log(&log, "a test").wait_blocking().unwrap();
    let adopted = fixture.log_of("adopted", 0, rolling());
    adopted.ready().wait_blocking().unwrap();
    assert_eq!(texts(&adopted), expected);
}

/// A stopped log with aborted transactions whose segments no list describes, as after an adoption or an
/// upgrade from 0.5.0. The active segment has an abort marker too.
fn log_without_list() -> Fixture {
    let mut fixture = registered();
    let log = fixture.log(rolling());
    fill(&log);
    commit_all(&log);
    fixture.close();
    remove_all(&fixture, SEGMENT_LIST);
    fixture
}

#[test]
fn removed_or_emptied_txnindex_of_a_segment_without_a_row_is_rebuilt() {
    let indexes = names_with(&log_without_list(), ".txnindex");
    assert_eq!(indexes.len(), 2, "that of a sealed segment, and that of the active one");

    for (name, is_emptied) in indexes.iter().flat_map(|name| [(name, false), (name, true)]) {
        let mut fixture = log_without_list();
        let original = fs::read(fixture.file(name)).unwrap();
        if is_emptied {
            fs::write(fixture.file(name), b"").unwrap();
        } else {
            fs::remove_file(fixture.file(name)).unwrap();
        }
        // This run writes rows, which must not say that the active segment has no aborted transaction.
        start(&mut fixture);
        fixture.close();

        let log = start(&mut fixture);
        assert_eq!(committed(&log, 0), ["a", "b", "c"], "{name}");
        put(&log, &[("k", Some("new"))]);
        fixture.close();
        assert_eq!(fs::read(fixture.file(name)).unwrap(), original, "{name}");
    }
}

#[test]
fn txnindex_without_a_row_is_rebuilt_if_it_has_lost_its_last_entry() {
    let mut fixture = registered();
    let log = fixture.log(rolling());
    for sequence in 0..2 {
        data(&log, 5, sequence, &[("k", Some("aborted"))]);
        marker(&log, 5, false);
    }
    roll(&log);
    fixture.close();
    remove_all(&fixture, SEGMENT_LIST);

    let path = fixture.file(&SegmentFile::TxnIndex.name(0));
    let original = fs::read(&path).unwrap();
    fs::write(&path, &original[..original.len() / 2]).unwrap();
    assert_eq!(committed(&start(&mut fixture), 0), [""; 0]);
    assert_eq!(fs::read(&path).unwrap(), original);
}

#[test]
fn search_for_a_missing_txnindex_reads_only_up_to_the_markers_of_the_requested_records() {
    let mut fixture = log_without_list();
    remove_all(&fixture, ".txnindex");
    let log = start(&mut fixture);
    let mapped = || log.segments().unwrap().iter().map(|segment| segment.is_mapped()).collect::<Vec<_>>();
    assert_eq!(mapped(), [false; 6], "the start reads no segment");

    // The record is in the second segment, and its marker in the third.
    assert_eq!(log.aborted_transactions(at(1), at(2)).wait_blocking().unwrap().len(), 1);
    assert_eq!(mapped(), [false, true, true, false, false, false]);
}

#[test]
fn cleaner_lets_no_aborted_record_replace_a_value_after_the_loss_of_a_txnindex() {
    let mut fixture = registered();
    let log = fixture.log(compacted());
    put(&log, &[("k", Some("committed"))]);
    data(&log, 5, 0, &[("k", Some("aborted"))]);
    marker(&log, 5, false);
    roll(&log);
    fixture.close();
    remove_all(&fixture, SEGMENT_LIST);
    remove_all(&fixture, ".txnindex");

    fixture.open();
    let log = fixture.log(compacted());
    clean(&fixture);
    assert_eq!(texts(&log), ["0 k=committed"]);
}

/// Trims a log that is not young, appends a record, and kills the broker. The checkpoint of the high
/// watermarks then shows no record beyond the log start offset.
fn killed_after_trim(deletes_segment: bool) -> Fixture {
    let mut fixture = registered();
    let log = fixture.log(config());
    append_ok(&log, batch(1, &[b"trimmed"]));
    commit_all(&log);
    drop(log);
    fixture.close();

    fixture.open().registered().unwrap();
    let log = fixture.log(config());
    if deletes_segment {
        roll(&log);
    }
    log.delete_records_before(at(1), "a test").wait_blocking().unwrap();
    if deletes_segment {
        log.submit(|writing| writing.delete_segments_before_start()).wait_blocking().unwrap();
    }
    append_ok(&log, batch(2, &[b"lost"]));
    drop(log);
    fixture.crash();
    assert_eq!(fixture.file(&format!("{}.deleted", SegmentFile::Log.name(0))).exists(), deletes_segment);
    fixture
}

#[test]
fn trimmed_log_whose_segments_are_gone_after_a_kill_lacks_its_end() {
    for (loses_folder, deletes_segment) in [(true, false), (false, false), (false, true)] {
        let mut fixture = killed_after_trim(deletes_segment);
        if loses_folder {
            fs::remove_dir_all(fixture.path().join("t-0")).unwrap();
        } else {
            remove_all(&fixture, ".log");
        }

        fixture.open();
        let opened = fixture.log(config()).ready().wait_blocking();
        assert!(matches!(opened, Err(Unusable::EndMissing { .. })), "{loses_folder} {deletes_segment}");
    }
}

#[test]
fn log_that_becomes_a_stray_without_its_files_lacks_its_end_when_it_is_adopted() {
    for loses_folder in [true, false] {
        let fixture = registered();
        let log = fixture.log(config());
        append_ok(&log, batch(1, &[b"lost"]));
        commit_all(&log);
        if loses_folder {
            fs::remove_dir_all(fixture.path().join("t-0")).unwrap();
        } else {
            remove_all(&fixture, ".log");
        }

        fixture.dirs().keep_log(&log, "a test").wait_blocking().unwrap();
        let opened = fixture.log_of("adopted", 0, config()).ready().wait_blocking();
        assert!(matches!(opened, Err(Unusable::EndMissing { known, .. }) if known == at(1)), "{opened:?}");
    }
}
