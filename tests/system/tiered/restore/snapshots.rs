//! A broker whose disk and embedded etcd go back to a snapshot together, while its bucket stays.

use std::path::PathBuf;

use harness::client::{self, batch, code};
use harness::{Broker, copy_directory, directory, eventually, eventually_blocking, program};
use tempfile::TempDir;

use crate::tiered::fixture::{pause_for_rounds, run, topic_settings};
use crate::tiered::partition::{END, Partition, bytes_of};

struct RolledBack {
    broker: Broker,
    partition: Partition,
    root: TempDir,
}

impl RolledBack {
    /// The stopped broker has lost the offsets from 7 on, the topic `later`, and that `t` keeps more than
    /// eight records.
    async fn new() -> Self {
        let root = directory();
        let [data, snapshot, bucket] = ["data", "snapshot", "bucket"].map(|name| root.path().join(name));
        std::fs::create_dir(&bucket).unwrap();
        let mut broker =
            Broker::dev(&data, &["--set", &format!("remote.storage.url=file://{}", bucket.display())]);
        broker.add_settings(&["remote.log.manager.task.interval.ms=100"]);
        broker.start();
        client::create_topic(
            &broker.bootstrap(),
            "t",
            1,
            &topic_settings(&[("retention.bytes", &bytes_of(8))]),
        )
        .await;
        let partition = Partition { brokers: vec![broker.bootstrap()], topic: "t".to_owned(), index: 0 };
        partition.write(0..7).await;
        partition.until_local_start(6).await;
        broker.stop();
        copy_directory(&data, &snapshot);

        broker.start();
        partition.configure(&[("retention.bytes", "-1")]).await;
        partition.write(7..15).await;
        partition.until_local_start(14).await;
        client::create_topic(&broker.bootstrap(), "later", 1, &[]).await;
        let mut this = Self { broker, partition, root };
        eventually_blocking("the bucket has the topic", || {
            this.restore("URL").stderr.contains("topic later")
        });
        this.broker.stop();
        std::fs::remove_dir_all(&data).unwrap();
        std::fs::rename(snapshot, &data).unwrap();
        this
    }

    fn bucket(&self) -> PathBuf {
        self.root.path().join("bucket")
    }

    fn restore(&self, arguments: &str) -> program::CommandOutput {
        let arguments = arguments.replace("URL", &format!("file://{}", self.bucket().display()));
        let words = format!("meta restore --timeout 60s --data {} {arguments}", self.broker.data().display());
        program::run(&words.split(' ').collect::<Vec<_>>())
    }

    async fn pass_revision_of_backup(&self) {
        for number in 1..=40 {
            self.partition.configure(&[("flush.ms", &format!("{number}000"))]).await;
        }
    }

    fn start_until_outdated(&mut self) {
        self.broker.start();
        eventually_blocking("health names the cause", || {
            pause_for_rounds();
            self.broker.run(&["cluster", "health"]).stdout.contains("the bucket has later metadata")
        });
    }

    /// Sends a record until the broker refuses it for this `cause`. No attempt may store it.
    async fn assert_refuses_records(&self, cause: &str) {
        let end = self.partition.offset(END).await;
        eventually("the broker names the cause", async || {
            let response = client::produce(&mut self.partition.leader().await, "t", 0, batch(&["0"])).await;
            assert!(code(response.error_code).retriable(), "{response:?}");
            response.error_message.is_some_and(|message| message.contains(cause))
        })
        .await;
        assert_eq!(self.partition.offset(END).await, end);
    }

    async fn assert_restore_from_bucket_has_all(&mut self) {
        self.broker.stop();
        self.restore("URL --replace --take-over --yes").ok();
        self.broker.start();
        self.partition.write(14..17).await;
        self.partition.until_local_start(16).await;
        self.partition.assert_has(0..17).await;
        assert!(self.broker.run(&["topic", "list"]).ok().contains("later"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_broker_takes_no_record_at_an_offset_that_the_bucket_has_used() {
    let mut old = RolledBack::new().await;
    old.broker.start();
    old.assert_refuses_records("the bucket has later metadata").await;
    old.partition.assert_reads(6..7).await;
    eventually_blocking("health says how to go on", || {
        pause_for_rounds();
        let health = old.broker.run(&["cluster", "health"]).stdout;
        health.contains("Producers are refused") && health.contains("--replace --take-over")
    });
    old.assert_restore_from_bucket_has_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn topic_that_became_tiered_after_the_snapshot_is_refused_too_and_an_untiered_one_is_not() {
    let root = directory();
    let [data, snapshot, bucket] = ["data", "snapshot", "bucket"].map(|name| root.path().join(name));
    std::fs::create_dir(&bucket).unwrap();
    let mut broker =
        Broker::dev(&data, &["--set", &format!("remote.storage.url=file://{}", bucket.display())]);
    broker.add_settings(&["remote.log.manager.task.interval.ms=100"]);
    broker.start();
    for topic in ["t", "untiered"] {
        client::create_topic(&broker.bootstrap(), topic, 1, &[]).await;
    }
    eventually_blocking("the bucket has a backup", || bucket.join("backup").exists());
    broker.stop();
    copy_directory(&data, &snapshot);

    broker.start();
    let partition = Partition { brokers: vec![broker.bootstrap()], topic: "t".to_owned(), index: 0 };
    partition.configure(&topic_settings(&[])).await;
    partition.write(0..7).await;
    partition.until_local_start(6).await;
    client::create_topic(&broker.bootstrap(), "later", 1, &[]).await;
    let mut old = RolledBack { broker, partition, root };
    eventually_blocking("the bucket has the topic", || old.restore("URL").stderr.contains("topic later"));
    old.broker.stop();
    std::fs::remove_dir_all(&data).unwrap();
    std::fs::rename(snapshot, &data).unwrap();

    old.start_until_outdated();
    old.assert_refuses_records("the bucket has later metadata").await;
    client::produce_values(&mut old.partition.leader().await, "untiered", 0, &["0"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_log_takes_no_record_although_the_bucket_has_no_later_metadata() {
    let mut old = RolledBack::new().await;
    std::fs::remove_dir_all(old.bucket().join("backup")).unwrap();
    old.broker.start();
    old.assert_refuses_records("a later leader has written").await;

    // The broker's next registration has a higher epoch than the leader that wrote the manifest.
    old.pass_revision_of_backup().await;
    old.broker.stop();
    old.broker.start();
    old.assert_refuses_records("which end at offset 14").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn older_metadata_does_not_change_the_bucket_when_its_revision_has_passed_the_backup() {
    let mut old = RolledBack::new().await;
    let away = old.root.path().join("away");
    std::fs::rename(old.bucket(), &away).unwrap();
    old.broker.start();
    old.partition.write(7..8).await;
    old.pass_revision_of_backup().await;
    old.broker.stop();
    std::fs::rename(away, old.bucket()).unwrap();
    old.start_until_outdated();
    old.assert_refuses_records("the bucket has later metadata").await;
    old.assert_restore_from_bucket_has_all().await;
    eventually_blocking("the other record is kept", || {
        old.broker.run(&["topic", "strays", "-o", "json"]).json().as_array().is_some_and(|all| all.len() == 1)
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn accepted_snapshot_does_not_apply_its_retention_to_the_bucket() {
    let mut old = RolledBack::new().await;
    old.restore("--accept --yes").ok();
    old.start_until_outdated();
    old.assert_restore_from_bucket_has_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_from_an_outdated_copy_does_not_apply_its_retention_to_the_bucket() {
    let mut old = RolledBack::new().await;
    old.restore(&format!("{} --replace --yes", old.broker.data().display())).ok();
    old.start_until_outdated();
    old.assert_restore_from_bucket_has_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn older_metadata_applies_when_the_later_backups_are_removed() {
    let mut old = RolledBack::new().await;
    std::fs::remove_dir_all(old.bucket().join("backup")).unwrap();
    old.restore("--accept --yes").ok();
    old.broker.start();
    old.partition.write(14..17).await;
    old.partition.until_local_start(16).await;
    old.partition.assert_reads(10..17).await;
    assert!(!old.broker.run(&["topic", "list"]).ok().contains("later"));
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_from_the_bucket_replaces_a_log_that_begins_after_its_records() {
    let mut old = RolledBack::new().await;
    old.broker.start();
    old.partition.disable_tiering().await;
    old.partition.write(7..20).await;
    old.partition.trim(18).await.unwrap();
    old.pass_revision_of_backup().await;
    old.assert_restore_from_bucket_has_all().await;
    old.broker.stop();
    old.broker.start();
    old.partition.assert_has(0..17).await;
}

#[test]
fn running_controller_does_not_replace_a_later_backup() {
    run(1, &[], async |tiered| {
        let partition = tiered.create_evicted(&[1]).await;
        let own = eventually_blocking("a backup", || {
            tiered.bucket.list("backup").into_iter().find(|name| name.contains("/metadata/"))
        });
        tiered.bucket.put(&own.replace("/metadata/0", "/metadata/1"), tiered.bucket.get(&own));
        partition.configure(&[("flush.ms", "1000")]).await;
        assert!(tiered.until_problem("remote_backup_failing").contains("the bucket has later metadata"));
    });
}
