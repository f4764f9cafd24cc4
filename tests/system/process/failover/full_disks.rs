//! DeleteRecords while disks are full. The interval of the retention check and the delay of deleted files are
//! longer than any wait.

use std::io::Write as _;

use harness::client::{self, Producer};
use harness::disk::MemoryDisk;
use harness::{Broker, directory, eventually, program};
use ketcd::client::messages::DeleteRecordsRequest;
use ketcd::client::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use ketcd::protocol::error::ErrorCode;
use tempfile::TempDir;

use super::brokers::Brokers;
use super::replacement::{run, until_health};
use crate::process::or_skip;

/// The number of records before a disk fills up: 40 MB, which is more than a full disk must free to take
/// records again.
const RECORDS: i32 = 800;
const RECORD_BYTES: usize = 50_000;
const EARLIEST: i64 = -2;
const LATEST: i64 = -1;
const SMALL_SEGMENTS: (&str, &str) = ("segment.bytes", "4194304");

/// Three brokers with a disk each, and a topic `t` that broker 1 leads.
struct SmallCluster {
    brokers: Brokers,
    disks: Vec<MemoryDisk>,
    _links: TempDir,
}

impl SmallCluster {
    async fn start(configs: &[(&str, &str)]) -> Option<Self> {
        let links = directory();
        let mut disks = Vec::new();
        for id in 1..=3 {
            let disk = or_skip(MemoryDisk::mount("96m"))?;
            std::os::unix::fs::symlink(disk.path(), links.path().join(id.to_string())).unwrap();
            disks.push(disk);
        }

        let log_dirs = format!("log.dirs={}/{{id}}/log", links.path().display());
        let brokers = Brokers::start(&[&log_dirs, "min.insync.replicas=2"]).await?;
        let configs = [configs, &[("file.delete.delay.ms", "600000")]].concat();
        brokers.create_topic(1, "t", &[&[1, 2, 3]], &configs).await;

        let mut producer = Producer::new(&brokers.bootstrap(1), "t", 0, RECORD_BYTES).await;
        while producer.next_number < RECORDS {
            producer.send(10).await;
        }
        Some(Self { brokers, disks, _links: links })
    }

    /// Another program takes all space of a broker's disk. Waits until the broker has noticed it.
    async fn fill(&self, id: i32) {
        let disk = &self.disks[usize::try_from(id).unwrap() - 1];
        let mut filler = std::fs::File::create(disk.path().join("filler")).unwrap();
        let block = vec![1; 1 << 20];
        while filler.write_all(&block).is_ok() {}

        let is_full =
            async || self.brokers.node(id).metric("ketcd_problems{kind=\"log_directory_full\"}") == 1.0;
        eventually("the disk is full", is_full).await;
    }

    async fn until_isr_has(&self, members: usize) {
        let what = format!("the ISR has {members} members");
        self.brokers.until("t", &what, |view| view.partitions[&0].isr.len() == members).await;
    }

    /// Fills the leader's disk last, so that it goes on leading. One of the followers is then in the ELR.
    async fn fill_all(&self) {
        self.fill(3).await;
        self.until_isr_has(2).await;
        self.fill(2).await;
        self.until_isr_has(1).await;
        self.fill(1).await;
    }

    /// A follower empties its only segment after it has written its checkpoints. It has room for those if its
    /// own records have filled the disk, because it keeps a reserve. Whether [`Self::fill`] leaves it a block
    /// depends on timing.
    fn leave_room_for_checkpoints(&self) {
        for disk in &self.disks {
            let filler = std::fs::File::options().write(true).open(disk.path().join("filler")).unwrap();
            filler.set_len(filler.metadata().unwrap().len() - (256 << 10)).unwrap();
        }
    }

    fn trim(&self, before: i32) {
        run(&self.brokers, 1, &format!("topic trim t --before {before} --yes --timeout 100s")).ok();
    }

    async fn leader(&self) -> String {
        client::elected(&self.brokers.answering(), "t", 0).await
    }

    /// Waits until all disks have room and all replicas are in sync, and checks that the partition has its
    /// records from `start` to `end`, and takes more.
    async fn assert_recovers(&self, start: i32, end: i32) {
        until_health(&self.brokers, "the cluster is healthy", |health| health.contains("  healthy")).await;
        self.until_isr_has(3).await;

        let leader = self.leader().await;
        Producer::new(&leader, "t", 0, 100).await.send(1).await;
        let records = client::read_all(&leader, "t", 0, start.into()).await;
        assert_eq!(records.len(), usize::try_from(end + 1 - start).unwrap());
        assert_eq!(
            client::list_offset(&mut client::connect(&leader).await, "t", 0, EARLIEST).await.2,
            i64::from(start)
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn trim_beyond_the_end_of_a_full_follower_frees_its_only_segment() {
    let Some(cluster) = SmallCluster::start(&[]).await else { return };
    cluster.fill(3).await;
    cluster.until_isr_has(2).await;
    Producer::new(&cluster.leader().await, "t", 0, 100).await.send(20).await;

    cluster.trim(RECORDS + 10);
    cluster.assert_recovers(RECORDS + 10, RECORDS + 20).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn trim_frees_three_full_disks() {
    let Some(cluster) = SmallCluster::start(&[SMALL_SEGMENTS]).await else { return };
    cluster.fill_all().await;

    cluster.trim(RECORDS - 5);
    cluster.assert_recovers(RECORDS - 5, RECORDS).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn trim_within_the_only_segment_frees_three_full_disks() {
    let Some(cluster) = SmallCluster::start(&[]).await else { return };
    cluster.fill_all().await;
    cluster.leave_room_for_checkpoints();

    cluster.trim(RECORDS - 5);
    cluster.assert_recovers(RECORDS - 5, RECORDS).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn trim_within_the_only_segment_frees_three_full_disks_if_one_replica_in_sync_is_enough() {
    let Some(cluster) = SmallCluster::start(&[("min.insync.replicas", "1")]).await else { return };
    cluster.fill_all().await;
    cluster.leave_room_for_checkpoints();

    cluster.trim(RECORDS - 5);
    cluster.assert_recovers(RECORDS - 5, RECORDS).await;
}

/// A producer that runs until all disks are full leaves records that only the last leader has.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn trim_works_while_a_new_leader_cannot_tell_its_end() {
    /// More records than a segment takes, so that no full follower can catch up.
    const UNCOMMITTED: i32 = 200;

    let Some(mut cluster) = SmallCluster::start(&[SMALL_SEGMENTS]).await else { return };
    cluster.fill(3).await;
    cluster.until_isr_has(2).await;
    cluster.fill(2).await;
    cluster.until_isr_has(1).await;
    program::run_with(
        &["topic", "produce", "t", "--acks", "1", "-b", &cluster.brokers.bootstrap(1), "--timeout", "1m"],
        &format!("{}\n", "x".repeat(RECORD_BYTES)).repeat(UNCOMMITTED as usize),
    )
    .ok();

    // After the kill, the leader knows only the high watermark that it has stored.
    let checkpoint = cluster.disks[0].path().join("log/replication-offset-checkpoint");
    let is_stored = async || {
        std::fs::read_to_string(&checkpoint).is_ok_and(|text| text.contains(&format!("t 0 {RECORDS}\n")))
    };
    eventually("the high watermark is stored", is_stored).await;

    // A follower in the ELR would otherwise race with the restart for the leadership.
    cluster.brokers.freeze(2);
    cluster.brokers.freeze(3);
    cluster.brokers.kill(1);
    cluster.brokers.restart(1).await;
    eventually("the leader refuses to tell its end", async || {
        let mut leader = client::connect(&cluster.leader().await).await;
        client::code(client::list_offset(&mut leader, "t", 0, LATEST).await.0)
            == ErrorCode::OffsetNotAvailable
    })
    .await;
    cluster.brokers.thaw(2);
    cluster.brokers.thaw(3);

    let trim = |before: &str| {
        let command = format!("topic trim t --before {before} --yes --timeout 100s -o json");
        run(&cluster.brokers, 1, &command).json()[0]["start_offset"].as_i64().unwrap()
    };
    // The full followers may go online after the change of the leader epoch. If they have room for some of
    // the records, those are then committed.
    let ends = i64::from(RECORDS)..i64::from(RECORDS + UNCOMMITTED);
    assert_eq!(trim("1d"), 0);
    assert!(ends.contains(&(trim("-5") + 5)));
    assert!(ends.contains(&trim("0s")));
    until_health(&cluster.brokers, "the cluster is healthy", |health| health.contains("  healthy")).await;
}

#[test]
fn trim_within_the_first_segment_says_that_it_may_free_nothing() {
    let broker = Broker::start_ephemeral(&["--topic", "t:1"]);
    broker.run_with(&["topic", "produce", "t"], "a\nb\nc\n").ok();
    let has_note = |before| {
        broker
            .run(&["topic", "trim", "t", "--before", before, "--yes"])
            .stderr
            .contains("may free no disk space")
    };

    assert!(has_note("1"));
    assert!(!has_note("end"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn trim_waits_for_a_full_follower_that_could_be_elected() {
    let Some(mut cluster) = SmallCluster::start(&[SMALL_SEGMENTS]).await else { return };
    cluster.fill_all().await;
    cluster.brokers.freeze(2);
    let leader = cluster.leader().await;
    assert_eq!(delete_records(&leader, 700, 2_000).await, ErrorCode::RequestTimedOut);

    cluster.brokers.thaw(2);
    assert_eq!(delete_records(&leader, 700, 100_000).await, ErrorCode::None);
    cluster.brokers.kill(1);

    cluster.brokers.until("t", "another broker leads", |view| view.partitions[&0].leader > 1).await;
    let start = eventually("the new leader responds", async || {
        let mut leader = client::connect(&cluster.leader().await).await;
        let (error, _, start, _) = client::list_offset(&mut leader, "t", 0, EARLIEST).await;
        (error == 0).then_some(start)
    })
    .await;
    assert_eq!(start, 700);
}

async fn delete_records(leader: &str, before: i64, timeout_ms: i32) -> ErrorCode {
    let partition = DeleteRecordsPartition::default().with_offset(before);
    let topic = DeleteRecordsTopic::default().with_name(client::named("t")).with_partitions(vec![partition]);
    let request = DeleteRecordsRequest::default().with_topics(vec![topic]).with_timeout_ms(timeout_ms);
    let response = client::connect(leader).await.call(&request).await.unwrap();
    client::code(response.topics[0].partitions[0].error_code)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn advice_of_trim_deletes_the_records_that_only_the_full_leader_has() {
    let Some(cluster) = SmallCluster::start(&[]).await else { return };
    cluster.fill(3).await;
    cluster.until_isr_has(2).await;
    cluster.fill(2).await;
    cluster.until_isr_has(1).await;
    let produce =
        ["topic", "produce", "t", "--acks", "1", "-b", &cluster.brokers.bootstrap(1), "--timeout", "1m"];
    program::run_with(&produce, &"uncommitted\n".repeat(10)).ok();
    cluster.fill(1).await;
    let trim = || run(&cluster.brokers, 1, "topic trim t --before end --yes --timeout 100s -o json");

    let first = trim();
    let advice = first.stderr.split('`').nth(1).unwrap_or_else(|| panic!("{first:?}"));
    run(&cluster.brokers, 1, advice.trim_start_matches("ketcd ")).ok();

    eventually("all records are deleted", async || trim().json()[0]["start_offset"] == RECORDS + 10).await;
    cluster.assert_recovers(RECORDS + 10, RECORDS + 10).await;
}
