//! On a full disk the broker rejects writes and serves reads. It accepts writes again once there is space.

use std::io::Write as _;
use std::path::Path;

use harness::client::{self, Producer};
use harness::disk::{Disk, MemoryDisk};
use harness::etcd::Release;
use harness::program::ketcd;
use harness::{Broker, Etcd, Wait, directory, eventually_blocking};
use ketcd::client::messages::DescribeLogDirsRequest;
use ketcd::protocol::error::ErrorCode;

use crate::process::{history, or_skip};

/// The metadata is in memory: only logs are on the small disk.
const SETTINGS: [&str; 4] = ["--set", "dev.ephemeral=true", "--set", "log.retention.check.interval.ms=200"];
const RECORD_BYTES: usize = 5_000;
/// Space that the filler file leaves: the broker's reserve (16 MiB) and a little more.
const LEFT_BYTES: u64 = 26 << 20;

/// Produces until the disk is full. Returns the error.
async fn fill(producer: &mut Producer) -> ErrorCode {
    // These are 200 MB, more than any of the disks has.
    for _ in 0..2_000 {
        match producer.send_once(20).await {
            ErrorCode::None => {}
            error => return error,
        }
    }
    panic!("the disk does not become full");
}

async fn set_retention(bootstrap: &str, ms: &str) {
    let (code, message) =
        client::alter_config(bootstrap, (client::TOPIC, "t"), "retention.ms", Some(ms)).await.unwrap();
    assert_eq!(code, ErrorCode::None, "{message}");
}

/// Writes more bytes than fit into the space that was allocated before.
async fn write_again(producer: &mut Producer) {
    let wait = Wait::until("writes resume");
    let target = producer.next_number + 400;
    while producer.next_number < target {
        let code = producer.send_once(20).await;
        if code != ErrorCode::None {
            assert_eq!(code, ErrorCode::KafkaStorageError);
            wait.again(producer.next_number).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disk_that_fills_up_ends_the_undo_of_the_oldest_deletion() {
    let Some(disk) = or_skip(MemoryDisk::mount("256m")) else { return };
    let node = Broker::dev_with_defaults(
        &disk.path().join("log"),
        &[&SETTINGS[..], &["--set", "delete.undo.ms=1h"]].concat(),
    )
    .started();
    let bootstrap = node.bootstrap();
    for (topic, batches) in [("older", 10), ("newer", 1)] {
        client::create_topic(&bootstrap, topic, 1, &[]).await;
        let mut producer = Producer::new(&bootstrap, topic, 0, 50_000).await;
        for _ in 0..batches {
            producer.send(20).await;
        }
        assert_eq!(ketcd(&["topic", "delete", topic, "--yes", "-b", &bootstrap]).0, 0);
    }
    // A little less than a tenth stays free.
    take_space(&disk.path().join("filler"), 20 << 20);
    node.wait_for_line(0, "deleted topic older permanently: a disk fills up");
    eventually_blocking("its space is free", || free_bytes(disk.path()) > 28 << 20);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_disk_rejects_writes_and_serves_reads_until_space_is_free() {
    let Some(disk) = or_skip(MemoryDisk::mount("64m")) else { return };
    let mut node = Broker::dev_with_defaults(&disk.path().join("log"), &SETTINGS).started();
    let pid = node.pid();
    let bootstrap = node.bootstrap();
    // Files of deleted segments go at once, not after a minute.
    let configs = [("segment.bytes", "2097152"), ("file.delete.delay.ms", "100")];
    client::create_topic(&bootstrap, "t", 1, &configs).await;
    client::create_topic(&bootstrap, "victim", 1, &configs).await;
    let mut victim = Producer::new(&bootstrap, "victim", 0, RECORD_BYTES).await;
    for _ in 0..40 {
        victim.send(20).await;
    }
    // Another file takes most of the disk.
    let filler = disk.path().join("filler");
    take_space(&filler, LEFT_BYTES);

    let mut producer = Producer::new(&bootstrap, "t", 0, RECORD_BYTES).await;
    assert_eq!(fill(&mut producer).await, ErrorCode::KafkaStorageError);
    for _ in 0..20 {
        assert_eq!(producer.send_once(20).await, ErrorCode::KafkaStorageError, "it stays full");
    }
    assert!(!producer.acked.is_empty());
    assert_eq!(node.pid(), pid);
    assert_eq!(node.admin("/livez").0, 200);
    eventually_blocking("the full disk is reported", || {
        node.metric("ketcd_problems{kind=\"log_directory_full\"}") == 1.0
    });
    let (code, health) = ketcd(&["cluster", "health", "-b", &bootstrap]);
    assert_eq!(code, 1, "{health}");
    assert!(health.contains("is full"), "{health}");
    history::check(&[&producer], &client::read_all(&bootstrap, "t", 0, 0).await);
    history::check(&[&victim], &client::read_all(&bootstrap, "victim", 0, 0).await);

    // An administrator frees space.
    std::fs::remove_file(&filler).unwrap();
    write_again(&mut producer).await;
    history::check(&[&producer], &client::read_all(&bootstrap, "t", 0, 0).await);

    // The disk is full again. The deletion of a topic frees space.
    assert_eq!(fill(&mut producer).await, ErrorCode::KafkaStorageError);
    let (code, text) = ketcd(&["topic", "delete", "victim", "--yes", "-b", &bootstrap]);
    assert_eq!(code, 0, "{text}");
    write_again(&mut producer).await;

    // The disk is full again. Retention frees space; it needs a new segment before it can delete the active
    // one.
    assert_eq!(fill(&mut producer).await, ErrorCode::KafkaStorageError);
    set_retention(&bootstrap, "1").await;
    write_again(&mut producer).await;
    set_retention(&bootstrap, "-1").await;

    // The disk is full again. DeleteRecords frees space.
    assert_eq!(fill(&mut producer).await, ErrorCode::KafkaStorageError);
    let kept = producer.next_number - 20;
    let before = kept.to_string();
    let (code, text) =
        ketcd(&["topic", "trim", "t", "--partition", "0", "--before", &before, "--yes", "-b", &bootstrap]);
    assert_eq!(code, 0, "{text}");
    write_again(&mut producer).await;
    let found = client::read_all(&bootstrap, "t", 0, i64::from(kept)).await;
    let numbers: Vec<_> = found.iter().map(|record| record.number).collect();
    assert_eq!(numbers, (kept..producer.next_number).collect::<Vec<_>>());
    assert!(node.metric("ketcd_sys_blocked_calls_total") == 0.0);
    assert!(node.stop().success(), "{}", node.output());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broker_accepts_records_again_after_full_disk_grows() {
    let Some(disk) = or_skip(MemoryDisk::mount("40m")) else { return };
    let mut node = Broker::dev_with_defaults(&disk.path().join("log"), &SETTINGS).started();
    let bootstrap = node.bootstrap();
    client::create_topic(&bootstrap, "t", 1, &[("segment.bytes", "2097152")]).await;
    let mut producer = Producer::new(&bootstrap, "t", 0, RECORD_BYTES).await;
    assert_eq!(fill(&mut producer).await, ErrorCode::KafkaStorageError);
    let is_full = |node: &Broker| node.metric("ketcd_problems{kind=\"log_directory_full\"}") == 1.0;
    eventually_blocking("the full disk is reported", || is_full(&node));
    assert_eq!(total_bytes(&bootstrap).await, 40 << 20);

    disk.resize("120m");
    write_again(&mut producer).await;
    assert_eq!(total_bytes(&bootstrap).await, 120 << 20);
    eventually_blocking("the disk has room", || !is_full(&node));
    history::check(&[&producer], &client::read_all(&bootstrap, "t", 0, 0).await);
    assert!(node.stop().success(), "{}", node.output());
}

/// Another program has used all space, also the reserve.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_broker_starts_on_a_full_disk_and_can_free_space() {
    let folder = directory();
    let Some(etcd) = or_skip(Etcd::start(Release::Current).await) else { return };
    let Some(disk) = or_skip(Disk::mount(&folder.path().join("disk"), "64M")) else { return };
    let data = folder.path().join("disk/data");
    let settings = ["cluster.name=full", "log.retention.check.interval.ms=200"];
    let mut node = Broker::on_etcd(&data, &etcd.endpoint(), &settings).started();
    let bootstrap = node.bootstrap();
    let configs = [("segment.bytes", "2097152"), ("file.delete.delay.ms", "100"), ("retention.ms", "-1")];
    client::create_topic(&bootstrap, "t", 1, &configs).await;
    let mut producer = Producer::new(&bootstrap, "t", 0, RECORD_BYTES).await;
    assert_eq!(fill(&mut producer).await, ErrorCode::KafkaStorageError);
    for number in 0..2 {
        node.kill();
        // On a full disk a broker cannot note its lease, so its next start waits for the end of it.
        etcd.revoke_lease_of("/ketcd/full/brokers/live/1001").await;
        let mut filler = std::fs::File::create(folder.path().join(format!("disk/filler-{number}"))).unwrap();
        while filler.write_all(&[1; 4096]).is_ok() {}
        filler.sync_all().unwrap();
        // ext4 keeps some blocks for small files.
        let small = |name| std::fs::write(folder.path().join(format!("disk/small-{number}-{name}")), "x");
        assert!((0..1000).any(|name| small(name).is_err()), "the disk does not become full");
        let from = node.line_count();
        node.start();
        assert_eq!(node.lines_with(from, "data_may_be_lost=true"), 0, "{}", node.output());
        history::check(&[&producer], &client::read_all(&bootstrap, "t", 0, 0).await);
    }
    let before = (producer.next_number - 20).to_string();
    let trim = ["topic", "trim", "t", "--partition", "0", "--before", &before, "--yes", "-b", &bootstrap];
    let (code, text) = ketcd(&trim);
    assert_eq!(code, 0, "{text}");
    producer.move_to(&bootstrap);
    write_again(&mut producer).await;
    assert!(node.stop().success(), "{}", node.output());
    drop(disk);
}

/// The size of the log directory, from DescribeLogDirs.
async fn total_bytes(bootstrap: &str) -> i64 {
    let request = DescribeLogDirsRequest::default().with_topics(None);
    client::connect(bootstrap).await.call(&request).await.unwrap().results[0].total_bytes
}

/// Creates a file that leaves `left_bytes` of its disk free.
fn take_space(file: &Path, left_bytes: u64) {
    let created = std::fs::File::create(file).unwrap();
    rustix::fs::fallocate(created, rustix::fs::FallocateFlags::empty(), 0, free_bytes(file) - left_bytes)
        .unwrap();
}

fn free_bytes(path: &Path) -> u64 {
    let volume = rustix::fs::statvfs(path).unwrap();
    volume.f_bavail * volume.f_frsize
}
