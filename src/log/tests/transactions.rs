//! What consumers with `read_committed` read.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use ketcd_config::TopicConfig;

use super::compacting::transactions::{data, marker};
use super::compacting::{batches, clean, compacted, put, records_of, roll, seal};
use super::directories::leave_proof_of_earlier_version;
use crate::format::clean_shutdown::LogEnds;
use crate::format::file_names::{ENDS_CHECKPOINT, SegmentFile};
use crate::testing::*;
use crate::{AbortedTransaction, Log};

/// Small segments that are not compacted.
pub(super) fn rolling() -> TopicConfig {
    TopicConfig { cleanup_delete: true, cleanup_compact: false, ..compacted() }
}

pub(super) fn commit_all(log: &Arc<Log>) {
    log.update_high_watermark(log.log_end_offset());
}

fn aborted(log: &Arc<Log>, from: i64, to: i64) -> Vec<AbortedTransaction> {
    log.aborted_transactions(at(from), at(to)).wait_blocking().unwrap()
}

/// Values below the last stable offset that the Java consumer returns (`CompletedFetch`), with reads that
/// begin at `from`.
pub(super) fn committed(log: &Arc<Log>, from: i64) -> Vec<String> {
    let end = log.last_stable_offset().get();
    let mut waiting = aborted(log, from, end);
    waiting.sort_by_key(|transaction| transaction.first_offset);
    let mut aborting = HashSet::new();
    let mut values = Vec::new();
    for (header, bytes) in batches(log).iter().filter(|(header, _)| header.last_offset() >= from) {
        if header.last_offset() >= end {
            break;
        }
        while waiting.first().is_some_and(|next| next.first_offset <= header.last_offset()) {
            aborting.insert(waiting.remove(0).producer_id);
        }
        if header.is_control() {
            aborting.remove(&header.producer_id);
        } else if !(header.is_transactional() && aborting.contains(&header.producer_id)) {
            let records = records_of(header, bytes);
            values.extend(records.into_iter().map(|kept| String::from_utf8(kept.value.unwrap()).unwrap()));
        }
    }
    values
}

/// Producer 5 aborts two transactions and commits one, producer 6 commits one around them; each batch is in a
/// segment of its own.
pub(super) fn fill(log: &Arc<Log>) {
    data(log, 6, 0, &[("k", Some("a"))]);
    seal(log);
    data(log, 5, 0, &[("k", Some("aborted 1"))]);
    seal(log);
    marker(log, 5, false);
    data(log, 5, 1, &[("k", Some("b"))]);
    seal(log);
    marker(log, 5, true);
    data(log, 6, 1, &[("k", Some("c"))]);
    seal(log);
    data(log, 5, 2, &[("k", Some("aborted 2"))]);
    marker(log, 6, true);
    seal(log);
    marker(log, 5, false);
}

#[test]
fn last_stable_offset_stops_at_first_undecided_transaction() {
    let fixture = Fixture::new();
    let log = fixture.log(rolling());
    append_ok(&log, batch(NOW, &[b"plain"]));
    data(&log, 5, 0, &[("k", Some("a")), ("k", Some("b"))]);
    data(&log, 6, 0, &[("k", Some("c"))]);
    assert_eq!(log.last_stable_offset(), at(0), "nothing is committed");
    commit_all(&log);
    assert_eq!(log.last_stable_offset(), at(1));
    marker(&log, 5, true);
    assert_eq!(log.last_stable_offset(), at(1), "the marker is not committed");
    commit_all(&log);
    assert_eq!(log.last_stable_offset(), at(3));
    marker(&log, 6, false);
    commit_all(&log);
    assert_eq!(log.last_stable_offset(), log.high_watermark());
    assert_eq!(committed(&log, 0), ["plain", "a", "b"]);
}

#[test]
fn consumer_skips_aborted_records_wherever_it_begins() {
    let fixture = Fixture::new();
    let log = fixture.log(rolling());
    fill(&log);
    commit_all(&log);
    assert_eq!(committed(&log, 0), ["a", "b", "c"]);
    for from in 0..log.log_end_offset().get() {
        let values = committed(&log, from);
        assert!(
            ["a", "b", "c"].ends_with(&values.iter().map(String::as_str).collect::<Vec<_>>()),
            "{from}: {values:?}"
        );
    }
    assert_eq!(aborted(&log, 0, 1), [], "transactions that begin later are not listed");
    assert_eq!(aborted(&log, 0, 2).len(), 1);
    assert_eq!(aborted(&log, 3, 4), [], "nor those that ended before");
}

#[test]
fn aborted_transactions_survive_restarts_and_damaged_files() {
    let mut fixture = Fixture::new();
    fill(&fixture.log(rolling()));
    let expected = ["a", "b", "c"];
    let check = |fixture: &Fixture, what: &str| {
        let log = fixture.log(rolling());
        log.ready().wait_blocking().unwrap();
        commit_all(&log);
        assert_eq!(committed(&log, 0), expected, "{what}");
    };
    fixture.reopen_logs();
    check(&fixture, "a crash");
    fixture.close();
    fixture.open();
    check(&fixture, "a clean stop");
    let files = |suffix: &str| {
        let names = std::fs::read_dir(fixture.path().join("t-0")).unwrap().map(|entry| entry.unwrap().path());
        names.filter(|path| path.to_str().unwrap().ends_with(suffix)).collect::<Vec<_>>()
    };
    let indexes = files(".txnindex");
    let snapshots = files(".snapshot");
    assert!(indexes.len() >= 2 && snapshots.len() >= 4, "{indexes:?}, {snapshots:?}");
    fixture.close();
    for path in &indexes {
        std::fs::write(path, b"garbage").unwrap();
    }
    fixture.open();
    check(&fixture, "damaged indexes");
    fixture.crash();
    for path in indexes.iter().chain(&snapshots) {
        std::fs::write(path, b"garbage").unwrap();
    }
    fixture.open();
    check(&fixture, "damaged indexes and snapshots");
}

#[test]
fn aborted_transactions_survive_a_crash_before_the_snapshot_of_a_new_segment() {
    let mut fixture = Fixture::new();
    let log = fixture.log(rolling());
    data(&log, 5, 0, &[("k", Some("aborted"))]);
    marker(&log, 5, false);
    // The clean stop writes a snapshot in the middle of the segment.
    fixture.close();
    fixture.open();
    let log = fixture.log(rolling());
    append_ok(&log, batch(NOW, &[b"plain"]));
    seal(&log);
    append_ok(&log, batch(NOW, &[b"next"]));
    fixture.crash();
    let newest = SegmentFile::Snapshot.path("t-0", 3);
    std::fs::remove_file(fixture.path().join(newest)).unwrap();
    fixture.open();
    let log = fixture.log(rolling());
    log.ready().wait_blocking().unwrap();
    commit_all(&log);
    assert_eq!(committed(&log, 0), ["plain", "next"]);
}

#[test]
fn follower_does_not_keep_every_ended_transaction_in_memory() {
    let fixture = Fixture::new();
    let log = fixture.log(config());
    for sequence in 0..500 {
        data(&log, 5, sequence, &[("k", Some("v"))]);
        marker(&log, 5, true);
        commit_all(&log);
    }
    assert!(log.ended_transactions() <= 64);
}

#[test]
fn open_transaction_limits_reads_after_a_clean_stop() {
    let mut fixture = Fixture::new();
    let log = fixture.log(rolling());
    append_ok(&log, batch(NOW, &[b"plain"]));
    data(&log, 5, 0, &[("k", Some("open"))]);
    commit_all(&log);
    fixture.close();
    fixture.open();
    let log = fixture.log(rolling());
    assert_eq!((log.high_watermark(), log.last_stable_offset()), (at(2), at(1)), "no file is open yet");
    marker(&log, 5, true);
    commit_all(&log);
    assert_eq!(committed(&log, 0), ["plain", "open"]);
}

/// The version without transactions keeps producer snapshots, but does not store the first undecided offset
/// at its stop.
#[test]
fn open_transaction_limits_reads_after_a_version_without_transactions_ran() {
    let mut fixture = Fixture::new();
    fixture.dirs().registered().unwrap();
    let log = fixture.log(rolling());
    append_ok(&log, batch(NOW, &[b"plain"]));
    data(&log, 5, 0, &[("k", Some("open"))]);
    commit_all(&log);
    fixture.dirs().finish_loading();
    fixture.dirs().housekeep();
    let directory_id = log.directory_id();
    drop(log);
    fixture.close();
    let path = fixture.path().join(ENDS_CHECKPOINT);
    let mut ends = LogEnds::decode(&std::fs::read(&path).unwrap(), directory_id).unwrap();
    assert_eq!(ends.logs[0].first_undecided.take(), Some(1));
    std::fs::write(&path, ends.encode()).unwrap();
    leave_proof_of_earlier_version(&fixture);
    // The first run does not use the log.
    fixture.open();
    fixture.close();
    fixture.open();
    let log = fixture.log(rolling());
    log.ready().wait_blocking().unwrap();
    assert_eq!((log.high_watermark(), log.last_stable_offset()), (at(2), at(1)));
}

#[test]
fn truncated_marker_opens_its_transaction_again() {
    let mut fixture = Fixture::new();
    let log = fixture.log(rolling());
    data(&log, 5, 0, &[("k", Some("a"))]);
    let abort = marker(&log, 5, false);
    log.truncate_to(at(abort)).wait_blocking().unwrap();
    commit_all(&log);
    assert_eq!(log.last_stable_offset(), at(0));
    marker(&log, 5, true);
    commit_all(&log);
    assert_eq!(committed(&log, 0), ["a"]);
    fixture.close();
    fixture.open();
    assert_eq!(committed(&fixture.log(rolling()), 0), ["a"]);
}

#[test]
fn emptied_batch_without_its_marker_opens_no_transaction() {
    let mut fixture = Fixture::new();
    let log = fixture.log(compacted());
    data(&log, 5, 0, &[("a", Some("aborted"))]);
    marker(&log, 5, false);
    // Round 1 removes the record, round 2 sets the marker's delete horizon, round 3 is after it.
    for value in ["1", "2", "3"] {
        put(&log, &[("b", Some(value))]);
        roll(&log);
        clean(&fixture);
        fixture.clock.advance(Duration::from_secs(10));
    }
    let transactional = |log: &Arc<Log>| {
        let all = batches(log);
        let left = all.iter().filter(|(header, _)| header.is_transactional());
        left.map(|(header, _)| (header.is_control(), header.record_count)).collect::<Vec<_>>()
    };
    assert_eq!(transactional(&log), [(false, 0)], "only the emptied batch is left");
    fixture.crash();
    for entry in std::fs::read_dir(fixture.path().join("t-0")).unwrap() {
        let path = entry.unwrap().path();
        if path.extension().is_some_and(|suffix| suffix == "snapshot") {
            std::fs::remove_file(path).unwrap();
        }
    }
    fixture.open();
    let log = fixture.log(compacted());
    log.ready().wait_blocking().unwrap();
    commit_all(&log);
    assert_eq!(log.last_stable_offset(), log.high_watermark());
}
