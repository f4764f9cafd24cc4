//! Logs that are taken over from the directory of another broker.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ketcd_base::types::{BrokerId, LeaderEpoch};
use ketcd_config::TopicConfig;
use ketcd_protocol::records::BatchBuilder;
use uuid::Uuid;

use crate::Log;
use crate::adopt::{Depth, SourceDirectory, SourceError, Target};
use crate::testing::*;

const INCARNATION: Uuid = Uuid::from_u128(7);

fn small_segments() -> TopicConfig {
    TopicConfig { segment_bytes: 1_000, ..config() }
}

/// A directory whose log has 50 records in several segments.
fn old(clean: bool) -> Fixture {
    let mut old = Fixture::new();
    let log = old.log(small_segments());
    log.begin_epoch(LeaderEpoch(0));
    for number in 0..50 {
        append_ok(&log, batch(NOW, &[&[number; 100]]));
    }
    log.update_high_watermark(at(50));
    drop(log);
    if clean {
        old.close()
    } else {
        old.crash()
    }
    old
}

/// The first byte of each record, which is its offset in [`old`].
fn numbers(log: &Arc<Log>) -> Vec<u8> {
    log.ready().wait_blocking().unwrap();
    values(log).iter().map(|value| value[0]).collect()
}

/// Takes the logs of `old` over into a new directory.
fn adopt(old: &Path) -> Fixture {
    let mut new = Fixture::new();
    new.close();
    std::fs::remove_dir_all(new.path()).unwrap();
    let source = SourceDirectory::read(old, Depth::Quick, || {}).unwrap();
    let mut target = Target::create(&new.path(), BrokerId(1), Some("cluster".to_owned())).unwrap();
    for log in &source.logs {
        target.add(&source, log).unwrap();
    }
    target.finish(INCARNATION).unwrap();
    new.open();
    new
}

fn contents(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let entries = std::fs::read_dir(directory.join("t-0")).unwrap().map(|entry| entry.unwrap().path());
    entries.map(|path| (path.clone(), std::fs::read(path).unwrap())).collect()
}

#[test]
fn adopted_log_has_all_records_and_the_old_files_stay_unchanged() {
    for clean in [true, false] {
        let old = old(clean);
        let before = contents(&old.path());
        let mut new = adopt(&old.path());
        assert!(!new.dirs().data_may_be_lost());
        assert_eq!(new.dirs().intact_incarnations(), [INCARNATION]);
        let log = new.log(small_segments());
        assert_eq!(numbers(&log), (0..50).collect::<Vec<u8>>(), "stopped cleanly: {clean}");
        append_ok(&log, batch(NOW, &[&[50]]));
        assert_eq!(numbers(&log), (0..=50).collect::<Vec<u8>>());
        log.truncate_to(at(43)).wait_blocking().unwrap();
        assert_eq!(numbers(&log), (0..43).collect::<Vec<u8>>());
        drop(log);
        new.reopen_logs();
        assert_eq!(numbers(&new.log(small_segments())), (0..43).collect::<Vec<u8>>(), "after a crash");
        assert_eq!(contents(&old.path()), before, "stopped cleanly: {clean}");
    }
}

#[test]
fn records_that_the_old_broker_appends_later_are_not_in_the_adopted_log() {
    let mut old = old(true);
    let mut new = adopt(&old.path());
    new.close();
    old.open();
    // Apache Kafka goes on in the last segment.
    let log = old.log(config());
    append_ok(&log, batch(NOW, &[b"later"]));
    drop(log);
    new.open();
    assert_eq!(numbers(&new.log(small_segments())), (0..50).collect::<Vec<u8>>());
}

/// Gives both directories the same files, as on a file system without reflinks.
fn link_segments(old: &Fixture, new: &Fixture) {
    for path in contents(&old.path())
        .into_keys()
        .filter(|path| path.extension().is_some_and(|extension| extension == "log"))
    {
        let shared = new.file(path.file_name().unwrap().to_str().unwrap());
        std::fs::remove_file(&shared).unwrap();
        std::fs::hard_link(&path, shared).unwrap();
    }
}

/// Appends a record at offset 50 to the last segment, as Apache Kafka does. It does not replace a file that
/// has other names.
fn append_in_place(old: &Fixture) {
    let mut files = contents(&old.path()).into_keys();
    let last = files.rfind(|path| path.extension().is_some_and(|extension| extension == "log")).unwrap();
    let foreign = build(BatchBuilder::new().base_offset(50).leader_epoch(0), NOW, &[b"foreign"]);
    let mut file = std::fs::OpenOptions::new().append(true).open(last).unwrap();
    file.write_all(&foreign).unwrap();
}

#[test]
fn records_of_the_adopted_log_are_kept_if_the_old_broker_appends_to_a_shared_file() {
    for (end, crashes) in [(53, true), (70, true), (53, false), (70, false)] {
        let old = old(true);
        let mut new = adopt(&old.path());
        new.close();
        link_segments(&old, &new);
        new.open();
        let log = new.log(small_segments());
        for number in 50..end {
            append_ok(&log, batch(NOW, &[&[number; 100]]));
        }
        log.update_high_watermark(at(i64::from(end)));
        drop(log);
        if crashes {
            new.crash();
        } else {
            new.close();
        }
        append_in_place(&old);
        new.open();
        let log = new.log(small_segments());
        assert_eq!(numbers(&log), (0..end).collect::<Vec<u8>>(), "crashes: {crashes}");
        drop(log);
        // Now the files have only one name.
        std::fs::remove_dir_all(old.path().join("t-0")).unwrap();
        new.reopen_logs();
        assert_eq!(numbers(&new.log(small_segments())), (0..end).collect::<Vec<u8>>(), "crashes: {crashes}");
    }
}

#[test]
fn incomplete_copy_is_refused() {
    let old = old(true);
    let mut segments: Vec<PathBuf> = contents(&old.path()).into_keys().collect();
    segments.retain(|path| path.extension().is_some_and(|extension| extension == "log"));
    std::fs::remove_file(segments.last().unwrap()).unwrap();
    let refused = SourceDirectory::read(&old.path(), Depth::Quick, || {}).unwrap_err();
    assert!(matches!(&refused, SourceError::BadLog { why, .. } if why.contains("incomplete")), "{refused}");
}

#[test]
fn lost_committed_records_are_visible() {
    let old = old(false);
    std::fs::write(old.path().join("replication-offset-checkpoint"), "0\n1\nt 0 70\n").unwrap();
    let source = SourceDirectory::read(&old.path(), Depth::Quick, || {}).unwrap();
    assert_eq!((source.logs[0].end_offset(), source.logs[0].high_watermark), (at(50), at(70)));
}

/// An uncompressed message of format 1, whose value is its offset.
fn legacy_message(offset: u8, attributes: u8) -> Vec<u8> {
    let body = [&[1, attributes][..], &NOW.to_be_bytes(), &[0xff; 4], &[0, 0, 0, 1, offset]].concat();
    let size = body.len() as u32 + 4;
    [&i64::from(offset).to_be_bytes()[..], &size.to_be_bytes(), &crc32fast::hash(&body).to_be_bytes(), &body]
        .concat()
}

/// A log that goes on with this segment.
fn old_with(segment: &[u8]) -> Fixture {
    let old = old(true);
    std::fs::write(old.file("00000000000000000050.log"), segment).unwrap();
    old
}

#[test]
fn old_messages_are_converted_up_to_a_torn_write_or_preallocated_space() {
    let whole = [50, 51, 52].map(|offset| legacy_message(offset, 0)).concat();
    for (cut, zeros, end) in [(0, 0, 53), (0, 100, 53), (3, 0, 52), (3, 100, 52), (30, 0, 52)] {
        let old = old_with(&[&whole[..whole.len() - cut], &vec![0; zeros]].concat());
        std::fs::remove_file(old.path().join(".kafka_cleanshutdown")).unwrap();
        let new = adopt(&old.path());
        assert_eq!(numbers(&new.log(small_segments())), (0..end).collect::<Vec<u8>>(), "{cut} {zeros}");
    }
}

#[test]
fn old_messages_that_cannot_be_converted_are_refused_by_name() {
    let mut damaged = legacy_message(51, 0);
    damaged[20] ^= 1;
    for (second, named) in [
        (damaged, "checksum"),
        (legacy_message(51, 4), "codec 4"),
        (legacy_message(51, 1), "gzip"),
        (legacy_message(50, 0), "base offset 50"),
        (vec![0; 40], "no message"),
    ] {
        let old = old_with(&[legacy_message(50, 0), second, legacy_message(52, 0)].concat());
        let refusal = SourceDirectory::read(&old.path(), Depth::Quick, || {}).unwrap_err().to_string();
        assert!(["050.log", "position 35", named].iter().all(|part| refusal.contains(part)), "{refusal}");
    }
}
