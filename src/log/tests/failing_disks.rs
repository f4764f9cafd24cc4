use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::Arc;

use ketcd_config::TopicConfig;
use support::disk::MemoryDisk;

use crate::segment::Segment;
use crate::testing::*;
use crate::{AppendError, Log, LogDirs, Unusable};

#[test]
fn full_disk_rejects_appends_serves_reads_and_recovers_without_restart() {
    let fixture = Fixture::new();
    let log = fixture.log(config());
    append_ok(&log, batch(NOW, &[b"before"]));
    let faults = fixture.faults(0);
    faults.set_space_left(Some(100_000));
    let mut written = 1;
    let error = loop {
        match append(&log, batch(NOW, &[&[5; 9000]])) {
            Ok(_) => written += 1,
            Err(error) => break error,
        }
    };
    assert!(matches!(error, AppendError::Unusable(Unusable::DiskFull { .. })), "{error}");
    assert!(written > 5, "only {written} batches were written before the disk was full");
    assert_eq!(values(&log).len(), written);
    let other = fixture.log_of("other", 0, config());
    assert!(matches!(
        append(&other, batch(NOW, &[&[5; 9000]])),
        Err(AppendError::Unusable(Unusable::DiskFull { .. }))
    ));
    fixture.dirs().housekeep();
    faults.set_space_left(None);
    assert_eq!(append_ok(&log, batch(NOW, &[&[6; 9000]])).first_offset.get(), written as i64);
    append_ok(&other, batch(NOW, &[b"v"]));
    assert_eq!(values(&log).len(), written + 1);
}

#[test]
fn error_of_one_log_contains_operation_and_path_and_does_not_affect_others() {
    let fixture = Fixture::new();
    std::fs::write(fixture.path().join("t-0"), b"a file where a directory should be").unwrap();
    let log = fixture.log(config());
    let error = append(&log, batch(NOW, &[b"v"])).unwrap_err();
    assert!(matches!(error, AppendError::Unusable(Unusable::Io(_))), "{error}");
    let text = error.to_string();
    let log_dir = fixture.path();
    assert!(text.contains("open of a log in ") && text.contains(log_dir.to_str().unwrap()), "{text}");
    append_ok(&fixture.log_of("other", 0, config()), batch(NOW, &[b"v"]));
}

#[test]
fn full_disk_during_a_roll_does_not_change_log() {
    let fixture = Fixture::new();
    let log = fixture.log(TopicConfig { segment_bytes: 5000, ..config() });
    for _ in 0..4 {
        append_ok(&log, batch(NOW, &[&[1; 1000]]));
    }
    let faults = fixture.faults(0);
    faults.set_space_left(Some(0));
    for _ in 0..3 {
        assert!(append(&log, batch(NOW, &[&[2; 1000]])).is_err());
    }
    faults.set_space_left(None);
    append_ok(&log, batch(NOW, &[&[3; 1000]]));
    assert_eq!(values(&log).len(), 5);
}

#[test]
fn first_failed_sync_takes_directory_offline_and_is_stored() {
    let mut fixture = Fixture::new();
    fixture.dirs().registered().unwrap();
    let log = fixture.log(TopicConfig { flush_ack: true, ..config() });
    append_ok(&log, batch(NOW, &[b"good"]));
    let faults = fixture.faults(0);
    faults.set_fail_syncs(true);
    let error = append(&log, batch(NOW, &[b"bad"])).unwrap_err();
    assert!(matches!(error, AppendError::Unusable(Unusable::Offline { .. })), "{error}");
    faults.set_fail_syncs(false);
    let again = append(&log, batch(NOW, &[b"again"])).unwrap_err();
    assert!(matches!(again, AppendError::Unusable(Unusable::Offline { .. })), "never retried: {again}");
    assert_eq!(log.recovery_point(), at(1));
    assert!(fixture.dirs().directories()[0].failed.is_some());
    // A new registration of the session does not reset it.
    fixture.dirs().registered().unwrap();
    drop(log);
    fixture.close();
    assert!(!fixture.path().join(".kafka_cleanshutdown").exists());
    fixture.open();
    assert!(fixture.dirs().data_may_be_lost());
}

#[test]
fn failed_disk_is_detected_without_appends() {
    let fixture = Fixture::new();
    fixture.faults(0).set_fail_syncs(true);
    fixture.dirs().housekeep();
    assert!(fixture.dirs().directories()[0].failed.is_some());
}

#[test]
fn lack_of_file_descriptors_does_not_take_directory_offline() {
    let fixture = Fixture::new();
    let open = fixture.log(config());
    append_ok(&open, batch(NOW, &[b"before"]));
    let faults = fixture.faults(0);
    faults.set_fail_opens(true);
    fixture.dirs().housekeep();
    let other = fixture.log_of("other", 0, config());
    let refused = append(&other, batch(NOW, &[b"refused"])).unwrap_err();
    assert!(matches!(refused, AppendError::Unusable(Unusable::Io(_))), "{refused}");
    assert!(open.flush().wait_blocking().is_err(), "the directory's names are not on the disk");
    append_ok(&open, batch(NOW, &[b"needs no descriptor"]));
    assert_eq!(fixture.dirs().directories()[0].failed, None);
    faults.set_fail_opens(false);
    open.flush().wait_blocking().unwrap();
    assert_eq!(open.recovery_point(), at(2));
    append_ok(&other, batch(NOW, &[b"taken"]));
    assert_eq!(values(&other), [b"taken"]);
}

/// A log on a real file system of 1 MiB, which is unmounted at the end.
struct SmallDisk {
    log: Arc<Log>,
    _dirs: LogDirs,
    mounted: MemoryDisk,
}

impl SmallDisk {
    /// `None` if this machine allows no mounts.
    fn mount(fixture: &mut Fixture, reserve_bytes: u64) -> Option<Self> {
        fixture.crash();
        let mounted = MemoryDisk::mount("1m").inspect_err(|why| support::skip(why)).ok()?;
        let mut options = fixture.options();
        options.dirs = vec![mounted.path().to_owned()];
        options.options.reserve_bytes = reserve_bytes;
        let dirs = open_dirs(options);
        let log = dirs.open_log(&partition_of("t", 0), topic_id(1), Arc::new(config())).unwrap();
        Some(Self { log, _dirs: dirs, mounted })
    }

    fn log(&self) -> &Arc<Log> {
        &self.log
    }

    /// Makes the active segment's file longer than its records, and lets another program use the space that
    /// the log has not written yet, but for `left` bytes. Returns the segment and the program's file.
    fn use_unwritten_space(&self, fixture: &Fixture, left: usize) -> (Arc<Segment>, PathBuf) {
        fixture.storage.settle();
        let segment = self.log().segments().unwrap()[0].clone();
        segment.file.extend(segment.size_bytes(), 200_000, 1 << 20, false).unwrap();
        let free = rustix::fs::statvfs(self.mounted.path()).unwrap().f_bavail * 4096;
        let other = self.mounted.path().join("other");
        std::fs::write(&other, vec![0; usize::try_from(free).unwrap() - left]).unwrap();
        (segment, other)
    }
}

#[test]
fn real_file_system_fills_up_without_sigbus() {
    let mut fixture = Fixture::new();
    let Some(disk) = SmallDisk::mount(&mut fixture, 100_000) else { return };
    let log = disk.log();
    let mut written = 0;
    while append(log, batch(NOW, &[&[written as u8; 10_000]])).is_ok() {
        written += 1;
        assert!(written < 200, "the disk did not fill up");
    }
    assert!(written > 50, "{written}");
    let read = values(log);
    assert_eq!(read.len(), written);
    assert!(read.iter().enumerate().all(|(i, value)| value.iter().all(|byte| *byte == i as u8)));
    log.update_high_watermark(log.log_end_offset());
}

#[test]
fn segments_reserve_their_space_on_a_nearly_full_disk() {
    let mut fixture = Fixture::new();
    let Some(disk) = SmallDisk::mount(&mut fixture, 100_000) else { return };
    append_ok(disk.log(), batch(NOW, &[&[1; 50_000]]));
    // This one does not fit into the file. Whether a smaller one extends it depends on the thread that
    // appends it.
    append_ok(disk.log(), batch(NOW, &[&[1; 30_000]]));
    fixture.storage.settle();
    let file = std::fs::metadata(disk.mounted.path().join("t-0/00000000000000000000.log")).unwrap();
    assert_eq!(file.len() - disk.log().size_bytes(), 16 << 10, "only a small extension takes space");
    assert!(file.blocks() * 512 >= file.len(), "{} blocks for {} bytes", file.blocks(), file.len());
}

#[test]
fn reserving_space_without_fallocate_keeps_records_appended_meanwhile() {
    let fixture = Fixture::new();
    let log = fixture.log(config());
    append_ok(&log, batch(NOW, &[b"first"]));
    fixture.faults(0).set_lacks_fallocate(true);
    let segment = log.segments().unwrap()[0].clone();
    // An extension that was queued before the first record.
    segment.file.extend(0, segment.file.size_bytes() + 1, u32::MAX, true).unwrap();
    assert_eq!(values(&log), [b"first"]);
    append_ok(&log, batch(NOW, &[&[2; 20_000]]));
    assert_eq!(values(&log).len(), 2);
}

#[test]
fn part_of_a_batch_that_found_no_space_is_removed() {
    let mut fixture = Fixture::new();
    let Some(disk) = SmallDisk::mount(&mut fixture, 0) else { return };
    let log = disk.log();
    append_ok(log, batch(NOW, &[&[1; 10_000]]));
    let (segment, other) = disk.use_unwritten_space(&fixture, 50_000);
    let refused = append(log, batch(NOW, &[&[2; 150_000]])).unwrap_err();
    assert!(matches!(refused, AppendError::Unusable(Unusable::DiskFull { .. })), "{refused}");
    let file = std::fs::read(disk.mounted.path().join("t-0/00000000000000000000.log")).unwrap();
    let end = segment.size_bytes() as usize;
    assert!(file.len() > end + 150_000, "the file had space for the batch");
    assert!(file[end..].iter().all(|byte| *byte == 0));
    std::fs::remove_file(other).unwrap();
    append_ok(log, batch(NOW, &[&[3; 150_000]]));
    assert_eq!(values(log).len(), 2);
}

#[test]
fn small_append_that_finds_no_space_fails_and_log_continues_when_there_is_some() {
    let mut fixture = Fixture::new();
    let Some(disk) = SmallDisk::mount(&mut fixture, 0) else { return };
    let log = disk.log();
    let mut written = 0;
    let mut append_small = |log| append(log, batch(NOW, &[&[1; 300]])).map(|_| written += 1);
    (0..100).for_each(|_| append_small(log).unwrap());
    let (_, other) = disk.use_unwritten_space(&fixture, 30_000);
    let refused = (0..200).find_map(|_| append_small(log).err()).unwrap();
    assert!(matches!(refused, AppendError::Unusable(Unusable::DiskFull { .. })), "{refused}");
    std::fs::remove_file(other).unwrap();
    (0..100).for_each(|_| append_small(log).unwrap());
    assert!(values(log).iter().all(|value| value[..] == [1; 300]));
    assert_eq!(values(log).len(), written);
}

#[test]
fn sync_after_a_deletion_does_not_take_directory_offline() {
    let fixture = Fixture::new();
    let log = fixture.log(config());
    append_ok(&log, batch(NOW, &[b"v"]));
    fixture.dirs().delete_log(&log, ANY_REASON, None).wait_blocking().unwrap();
    assert!(matches!(log.flush().wait_blocking(), Err(Unusable::Closed)));
    assert_eq!(fixture.dirs().directories()[0].failed, None);
}

/// Runs `work` on a log of 20 records, with a disk that is full after some steps: after none, one, and so on,
/// until `work` succeeds. `check` then gets the same log, with space on the disk.
fn with_full_disk_at_any_step(
    segment_bytes: u32,
    work: impl Fn(&Arc<Log>) -> bool,
    check: impl Fn(&Arc<Log>),
) {
    for steps in 0.. {
        let fixture = Fixture::in_memory();
        let log = fixture.log(TopicConfig { segment_bytes, index_interval_bytes: 200, ..config() });
        for i in 0..20 {
            append_ok(&log, batch(NOW + i, &[format!("{i:050}").as_bytes()]));
        }
        log.flush().wait_blocking().unwrap();
        let faults = fixture.faults(0);
        faults.set_full_after(Some(steps));
        let is_done = work(&log);
        faults.set_full_after(None);
        // A sync that fails takes the directory offline.
        if fixture.dirs().directories()[0].failed.is_none() {
            check(&log);
        }
        if is_done {
            assert!(steps > 2, "{steps} steps");
            return;
        }
    }
}

#[test]
fn log_takes_records_after_its_roll_or_its_closing_failed() {
    let takes_records = |log: &Arc<Log>| {
        for offset in 20..25 {
            assert_eq!(append_ok(log, batch(NOW, &[&[7; 300]])).first_offset, at(offset));
        }
        assert_eq!(values(log).len(), 25);
    };
    let roll = |log: &Arc<Log>| {
        let rolled = log.submit(|writing| {
            let config = writing.log.config();
            writing.open()?.roll(&config)
        });
        rolled.wait_blocking().is_ok()
    };
    with_full_disk_at_any_step(1 << 20, roll, takes_records);
    with_full_disk_at_any_step(1 << 20, |log| log.close_files().wait_blocking().is_ok(), takes_records);
}

#[test]
fn truncation_and_restart_can_be_repeated_after_they_failed() {
    with_full_disk_at_any_step(
        700,
        |log| log.truncate_to(at(9)).wait_blocking().is_ok(),
        |log| {
            log.truncate_to(at(9)).wait_blocking().unwrap();
            assert_eq!((log.log_end_offset(), values(log).len()), (at(9), 9));
            assert_eq!(append_ok(log, batch(NOW, &[b"v"])).first_offset, at(9));
        },
    );
    with_full_disk_at_any_step(
        700,
        |log| log.restart_at(at(500), ANY_REASON).wait_blocking().is_ok(),
        |log| {
            log.restart_at(at(500), ANY_REASON).wait_blocking().unwrap();
            assert_eq!(append_ok(log, batch(NOW, &[b"v"])).first_offset, at(500));
            assert_eq!(values(log), [b"v"]);
        },
    );
}
