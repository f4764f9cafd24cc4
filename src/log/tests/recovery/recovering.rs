use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt;
use std::sync::{Arc, mpsc};

use ketcd_base::types::{BrokerId, LeaderEpoch};
use ketcd_config::TopicConfig;

use crate::testing::*;
use crate::{AppendOptions, Log, LogDirs, LogDirsOptions, Storage, Unusable};

const LOG: &str = "00000000000000000000.log";

fn append_many(log: &Arc<Log>, count: i64) {
    for i in 0..count {
        append_ok(log, batch(NOW + i, &[format!("value {i}").as_bytes()]));
    }
}

/// Opens the fixture's log again and waits until it is recovered.
fn reopened(fixture: &mut Fixture, config: TopicConfig) -> Arc<Log> {
    fixture.open();
    let log = fixture.log(config);
    log.ready().wait_blocking().unwrap();
    log
}

#[test]
fn all_appended_records_survive_a_process_crash() {
    let mut fixture = Fixture::new();
    let rolling = TopicConfig { segment_bytes: 2000, index_interval_bytes: 200, ..config() };
    let log = fixture.log(rolling.clone());
    append_many(&log, 100);
    log.begin_epoch(LeaderEpoch(2));
    log.append(batch(NOW, &[b"last"]), LeaderEpoch(2), AppendOptions::default()).wait_blocking().unwrap();
    let before = consume(&log, 0, 101, 1 << 20);
    drop(log);
    fixture.crash();
    let log = reopened(&mut fixture, rolling);
    assert!(!fixture.dirs().was_clean());
    assert_eq!(log.log_end_offset(), at(101));
    assert_eq!(consume(&log, 0, 101, 700), before);
    assert_eq!(log.end_offset_for_epoch(LeaderEpoch(0)), Some((LeaderEpoch(0), at(100))));
    assert!(append(&log, batch(NOW, &[b"more"])).is_err(), "the log still has epoch 2");
}

#[test]
fn torn_tail_is_truncated_at_first_invalid_batch() {
    for cut in [2usize, 30, 61, 75] {
        let mut fixture = Fixture::new();
        let log = fixture.log(config());
        append_many(&log, 10);
        let size = log.size_bytes();
        drop(log);
        fixture.crash();
        let file = OpenOptions::new().write(true).open(fixture.file(LOG)).unwrap();
        // The end of the last batch is lost, as if its pages were not written.
        file.write_all_at(&vec![0; cut], size - cut as u64).unwrap();
        let log = reopened(&mut fixture, config());
        assert_eq!(log.log_end_offset(), at(9), "{cut}");
        assert_eq!(append_ok(&log, batch(NOW, &[b"again"])).first_offset, at(9));
        assert_eq!(values(&log)[9], b"again");
    }
}

#[test]
fn batch_after_a_gap_of_zeros_is_ignored() {
    let mut fixture = Fixture::new();
    let log = fixture.log(config());
    append_many(&log, 9);
    let nine = log.size_bytes();
    append_many(&log, 1);
    let ten = log.size_bytes();
    append_many(&log, 1);
    drop(log);
    fixture.crash();
    let file = OpenOptions::new().write(true).open(fixture.file(LOG)).unwrap();
    file.write_all_at(&vec![0; (ten - nine) as usize], nine).unwrap();
    let log = reopened(&mut fixture, config());
    assert_eq!(log.log_end_offset(), at(9));
    append_ok(&log, batch(NOW, &[b"new"]));
    drop(log);
    fixture.crash();
    let log = reopened(&mut fixture, config());
    assert_eq!(log.log_end_offset(), at(10), "the old batch after the gap does not come back");
    assert_eq!(values(&log)[9], b"new");
}

#[test]
fn invalid_batch_below_recovery_point_takes_log_offline() {
    let mut fixture = Fixture::new();
    let log = fixture.log(config());
    append_many(&log, 10);
    log.flush().wait_blocking().unwrap();
    fixture.dirs().housekeep();
    append_many(&log, 5);
    drop(log);
    fixture.crash();
    let file = OpenOptions::new().write(true).open(fixture.file(LOG)).unwrap();
    file.write_all_at(&[0xff; 20], 80).unwrap();
    let before = fs::read(fixture.file(LOG)).unwrap();
    fixture.open();
    let log = fixture.log(config());
    let error = log.ready().wait_blocking().unwrap_err();
    assert!(matches!(error, Unusable::Corrupt { .. }), "{error}");
    assert!(append(&log, batch(NOW, &[b"v"])).is_err());
    assert_eq!(fs::read(fixture.file(LOG)).unwrap(), before, "the file is unchanged");
}

#[test]
fn no_file_of_a_log_is_opened_before_its_use_after_clean_shutdown() {
    let mut fixture = Fixture::new();
    let log = fixture.log(config());
    append_many(&log, 10);
    log.update_high_watermark(at(10));
    fixture.close();
    assert!(append(&log, batch(NOW, &[b"late"])).is_err(), "appends after the stop are refused");
    drop(log);
    assert!(fixture.path().join(".kafka_cleanshutdown").exists());
    fixture.open();
    assert!(!fixture.path().join(".kafka_cleanshutdown").exists());
    assert!(fixture.dirs().was_clean());
    assert!(!fixture.dirs().data_may_be_lost());
    let away = fixture.path().join("elsewhere");
    fs::rename(fixture.path().join("t-0"), &away).unwrap();
    let log = fixture.log(config());
    assert!(log.is_recovered());
    assert_eq!((log.log_end_offset(), log.high_watermark()), (at(10), at(10)));
    assert_eq!(log.latest_epoch(), Some(LeaderEpoch(0)));
    fs::rename(&away, fixture.path().join("t-0")).unwrap();
    assert_eq!(values(&log).len(), 10);
    assert_eq!(append_ok(&log, batch(NOW, &[b"v"])).first_offset, at(10));
}

#[test]
fn producer_state_survives_clean_shutdowns_and_crashes() {
    let mut fixture = Fixture::new();
    let rolling = TopicConfig { segment_bytes: 500, ..config() };
    let log = fixture.log(rolling.clone());
    for i in 0..20 {
        append_ok(&log, idempotent(1, 0, i, 1));
        append_ok(&log, idempotent(2, 3, i * 2, 2));
    }
    let before = log.producers().wait_blocking().unwrap();
    drop(log);
    fixture.crash();
    let log = reopened(&mut fixture, rolling.clone());
    assert_eq!(log.producers().wait_blocking().unwrap(), before);
    assert!(append_ok(&log, idempotent(1, 0, 19, 1)).duplicate);
    drop(log);
    fixture.close();
    let log = reopened(&mut fixture, rolling);
    assert_eq!(log.producers().wait_blocking().unwrap(), before);
    assert!(append_ok(&log, idempotent(2, 3, 38, 2)).duplicate);
    assert!(!append_ok(&log, idempotent(2, 3, 40, 2)).duplicate);
}

#[test]
fn killed_process_loses_no_data_on_same_boot_but_invalid_proof_is_ignored() {
    let mut fixture = Fixture::new();
    assert!(fixture.dirs().data_may_be_lost(), "a new directory proves nothing");
    fixture.dirs().registered().unwrap();
    fixture.crash();
    fixture.open();
    assert!(!fixture.dirs().data_may_be_lost(), "same boot, same device, no error");
    fixture.crash();
    let marker = fixture.path().join("ketcd-run");
    let text = fs::read_to_string(&marker).unwrap();
    fs::write(&marker, text.replace("none seen", "EIO")).unwrap();
    fixture.open();
    assert!(fixture.dirs().data_may_be_lost());
    fixture.crash();
    fixture.open();
    assert!(fixture.dirs().data_may_be_lost(), "until the broker has registered");
}

#[test]
fn copied_directory_does_not_prove_intact_data() {
    // The copy has the same boot id, device and run id as the original.
    let mut fixture = Fixture::new();
    fixture.dirs().registered().unwrap();
    let copy = fixture.root.path().join("copy");
    fs::create_dir(&copy).unwrap();
    for file in ["meta.properties", "ketcd-run"] {
        fs::copy(fixture.path().join(file), copy.join(file)).unwrap();
    }
    fixture.crash();
    let dirs = LogDirs::open(LogDirsOptions { dirs: vec![copy], ..fixture.options() }).unwrap();
    assert!(dirs.data_may_be_lost());
    fixture.open();
    assert!(!fixture.dirs().data_may_be_lost(), "the original directory proves it");
}

#[test]
fn directories_prove_intact_data_since_last_registration() {
    let mut fixture = Fixture::new();
    let first = fixture.dirs().incarnation_id();
    assert!(fixture.dirs().intact_incarnations().is_empty());
    fixture.dirs().registered().unwrap();
    fixture.crash();
    fixture.open();
    let second = fixture.dirs().incarnation_id();
    assert_eq!(fixture.dirs().intact_incarnations(), [first]);
    // This process may have registered just before it was killed.
    fixture.crash();
    fixture.open();
    let third = fixture.dirs().incarnation_id();
    assert_eq!(fixture.dirs().intact_incarnations(), [first, second]);
    fixture.dirs().registered().unwrap();
    fixture.close();
    fixture.open();
    assert_eq!(fixture.dirs().intact_incarnations(), [third], "a clean shutdown is a proof too");
}

#[test]
fn automatic_node_id_comes_from_first_directory_with_meta_properties() {
    let mut fixture = Fixture::new();
    fixture.crash();
    let new = fixture.root.path().join("new");
    assert_eq!(LogDirs::node_id_on_disk(std::slice::from_ref(&new)).unwrap(), None);
    assert_eq!(LogDirs::node_id_on_disk(&[new, fixture.path()]).unwrap(), Some(BrokerId(1)));
}

#[test]
fn recovery_completes_an_interrupted_roll() {
    let mut fixture = Fixture::new();
    let rolling = TopicConfig { segment_bytes: 1000, ..config() };
    let log = fixture.log(rolling.clone());
    for _ in 0..4 {
        append_ok(&log, batch(NOW, &[&[1; 300]]));
    }
    log.flush().wait_blocking().unwrap();
    fixture.dirs().housekeep();
    drop(log);
    fixture.crash();
    // The new file exists, the old one is not truncated yet.
    fs::write(fixture.file("00000000000000000004.log"), b"").unwrap();
    let old = OpenOptions::new().write(true).open(fixture.file("00000000000000000002.log")).unwrap();
    old.set_len(5000).unwrap();
    let log = reopened(&mut fixture, rolling);
    assert_eq!(log.log_end_offset(), at(4));
    assert_eq!(values(&log).len(), 4);
    assert_eq!(append_ok(&log, batch(NOW, &[b"v"])).first_offset, at(4));
    assert_eq!(values(&log).len(), 5);
}

#[test]
fn log_can_be_truncated_to_any_batch_and_continues_there() {
    let mut fixture = Fixture::new();
    let rolling = TopicConfig { segment_bytes: 1000, index_interval_bytes: 100, ..config() };
    let log = fixture.log(rolling.clone());
    for i in 0..20 {
        log.append(idempotent(1, 0, i * 2, 2), LeaderEpoch(i / 5), AppendOptions::default())
            .wait_blocking()
            .unwrap();
    }
    let all = consume(&log, 0, 40, 1 << 20);
    log.flush().wait_blocking().unwrap();
    for (to, end) in [(40, 40), (39, 38), (22, 22), (21, 20), (3, 2)] {
        log.truncate_to(at(to)).wait_blocking().unwrap();
        assert_eq!(log.log_end_offset(), at(end));
        assert_eq!(consume(&log, 0, end, 300), all[..end as usize]);
        let producers = log.producers().wait_blocking().unwrap();
        assert_eq!(producers[0].last_sequence, Some(end as i32 - 1));
        assert_eq!(log.latest_epoch(), Some(LeaderEpoch((end as i32 - 1) / 10)));
        assert!(log.recovery_point() <= at(end));
    }
    drop(log);
    fixture.crash();
    let log = reopened(&mut fixture, rolling);
    assert_eq!(log.log_end_offset(), at(2));
    assert_eq!(append_ok(&log, idempotent(1, 0, 2, 2)).first_offset, at(2));
    assert_eq!(values(&log).len(), 4);
}

/// Later syncs cover only open files, and then count everything before as synced.
#[test]
fn recovery_syncs_the_sealed_segments_after_the_recovery_point() {
    let mut fixture = Fixture::new();
    let rolling = TopicConfig { segment_bytes: 500, ..config() };
    let log = fixture.log(rolling.clone());
    append_many(&log, 20);
    drop(log);
    fixture.crash();
    let checkpoint = fixture.path().join("recovery-point-offset-checkpoint");
    assert!(fs::remove_file(&checkpoint).is_ok() || !checkpoint.exists());
    fixture.open();
    let log = fixture.log(rolling);
    fixture.faults(0).set_fail_syncs(true);
    let error = log.ready().wait_blocking().unwrap_err();
    assert!(matches!(error, Unusable::Offline { .. }), "{error}");
}

/// A start that waits for etcd in vain must not make the data doubtful.
#[test]
fn clean_stop_still_counts_after_a_start_that_ended_before_its_registration() {
    let mut fixture = Fixture::new();
    let log = fixture.log(config());
    append_many(&log, 3);
    log.update_high_watermark(at(3));
    drop(log);
    fixture.close();
    for _ in 0..2 {
        fixture.open().close_unused();
        fixture.dirs = None;
        // The machine restarts.
        fixture.reboot();
    }
    fixture.open();
    assert!(fixture.dirs().was_clean() && !fixture.dirs().data_may_be_lost());
    let log = fixture.log(config());
    assert_eq!((log.log_end_offset(), log.high_watermark(), values(&log).len()), (at(3), at(3), 3));
}

#[test]
fn append_to_recovered_log_does_not_wait_for_recovery_of_another() {
    let mut fixture = Fixture::new();
    for topic in ["first", "second"] {
        append_ok(&fixture.log_of(topic, 0, config()), batch(NOW, &[b"v"]));
    }
    fixture.crash();
    fixture.storage = Storage::start(1);
    fixture.open();
    let [first, second] = ["first", "second"].map(|topic| fixture.log_of(topic, 0, config()));
    first.ready().wait_blocking().unwrap();
    let (release, held) = mpsc::channel::<()>();
    // It runs on the thread that recovers the log next, and returns when the sender is dropped.
    let blocked = second.submit(move |_| Ok::<_, Unusable>(held.recv().is_err()));
    let recovered = second.ready();
    let append = |log: &Arc<Log>, value: &[u8]| {
        log.append(batch(NOW, &[value]), LeaderEpoch(0), AppendOptions::default())
    };
    let queued = [append(&second, b"a"), append(&second, b"b")];
    // More than the space of the file: a storage thread appends it.
    assert_eq!(append(&first, &vec![0; 900_000]).wait_blocking().unwrap().first_offset, at(1));
    assert!(!second.is_recovered());
    drop(release);
    assert!(blocked.wait_blocking().unwrap());
    recovered.wait_blocking().unwrap();
    let offsets = queued.map(|appended| appended.wait_blocking().unwrap().first_offset);
    assert_eq!(offsets, [at(1), at(2)], "in the order of the calls, after the recovery");
}

#[test]
fn repeated_questions_whether_a_log_is_ready_queue_one_recovery() {
    let mut fixture = Fixture::new();
    append_ok(&fixture.log(config()), batch(NOW, &[b"v"]));
    fixture.reopen_logs();
    let log = fixture.log(config());
    let release = hold_recoveries(&fixture.storage);
    for _ in 0..100 {
        assert!(!log.is_ready());
    }
    assert_eq!(log.jobs(), 1);
    drop(release);
    log.ready().wait_blocking().unwrap();
    assert!(log.is_ready());
}
