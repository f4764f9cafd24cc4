//! A broker runs but cannot do its work: a frozen file system, no inodes, a follower that stands still.
//! Others take over, and health says why.

use std::time::Duration;

use harness::client::share_member::{REJECT, ShareMember, configure, from_earliest};
use harness::client::{self, View, batch, produce_request};
use harness::cluster::{DEFAULT_SESSION_TTL, Options};
use harness::disk::{Disk, MemoryDisk};
use harness::{Cluster, directory, eventually, program, scenario, skip};
use ketcd::client::messages::create_topics_request::CreatableReplicaAssignment;
use ketcd::client::messages::{BrokerId, TransactionalId};
use ketcd::protocol::records::BatchBuilder;
use ketcd::protocol::records::batch::ATTRIBUTE_TRANSACTIONAL;

use super::cluster;
use crate::cluster::share_consumers;

const KAFKA_STORAGE_ERROR: i16 = 56;
/// A write to a frozen disk gets no answer.
const WRITE_LIMIT: Duration = Duration::from_secs(2);

/// A disk counts as frozen after the TTL of a session. No session may end meanwhile, or its broker would lose
/// all its leaderships.
async fn cluster_for_frozen_disks(settings: Vec<String>) -> Option<Cluster> {
    cluster(Options { session_ttl: DEFAULT_SESSION_TTL, settings, ..Options::default() }).await
}

/// Creates a topic of one partition, and writes to it.
async fn create(cluster: &Cluster, topic: &str, replicas: &[i32], configs: &[(&str, &str)]) {
    let assignment = CreatableReplicaAssignment::default()
        .with_broker_ids(replicas.iter().map(|id| BrokerId(*id)).collect());
    client::create_on(
        &cluster.answering(),
        client::new_topic(topic, -1, -1, configs).with_assignments(vec![assignment]),
    )
    .await;
    cluster.until_in_sync(topic).await;
    until_written(cluster, topic, "first").await;
}

/// Sends one record with acks=all to the leader. Returns the error code; `None` without an answer.
async fn write(cluster: &Cluster, topic: &str, value: &str) -> Option<i16> {
    let written = async {
        let leader = client::leader_of(&cluster.answering(), topic, 0).await?;
        let request = produce_request(topic, 0, -1, Some(batch(&[value])));
        let response = client::try_connect(&leader).await.ok()?.call_at(&request, 12).await.ok()?;
        Some(response.responses[0].partition_responses[0].error_code)
    };
    tokio::time::timeout(WRITE_LIMIT, written).await.ok().flatten()
}

/// Sends the first batch of a transaction to this broker, and returns the error code.
async fn write_in_transaction(broker: &str, topic: &str) -> i16 {
    let builder = BatchBuilder::new().producer(7, 0, 0).attributes(ATTRIBUTE_TRANSACTIONAL);
    let request = produce_request(topic, 0, -1, Some(client::build(builder, &[(client::now_ms(), "v")])));
    let request = request.with_transactional_id(Some(TransactionalId(client::text("id"))));
    let response = client::connect(broker).await.call_at(&request, 12).await.unwrap();
    response.responses[0].partition_responses[0].error_code
}

async fn until_written(cluster: &Cluster, topic: &str, value: &str) {
    eventually(&format!("{topic} takes a record"), async || write(cluster, topic, value).await == Some(0))
        .await;
}

/// Waits until `cluster health` is not good and prints `text`; with an empty text, until it is good.
async fn until_health_says(cluster: &Cluster, text: &str) {
    eventually(&format!("health says {text:?}"), async || {
        let health =
            program::run(&["cluster", "health", "--timeout", "10s", "-b", &cluster.answering().join(",")]);
        let says = (health.code == 0) == text.is_empty() && health.stdout.contains(text);
        says.then_some(()).ok_or(health.stdout + &health.stderr)
    })
    .await;
}

fn is_without_broker_1(view: &View) -> bool {
    view.is_led() && !view.partitions[&0].isr.contains(&1)
}

#[test]
fn frozen_disk_loses_its_replicas_until_it_thaws_and_the_other_directory_goes_on() {
    scenario::run(async {
        let folder = directory();
        let root = folder.path().display();
        let frozen_path = folder.path().join("1/a");
        let Ok(disk) = Disk::mount(&frozen_path, "256M").inspect_err(|why| skip(why)) else { return };
        let settings = vec![format!("log.dirs={root}/{{id}}/a,{root}/{{id}}/b"), "data.threads=1".to_owned()];
        let Some(mut cluster) = cluster_for_frozen_disks(settings).await else { return };
        // New logs go to the two directories in turn.
        for (topic, replicas) in [("led", &[1, 2, 3][..]), ("followed", &[2, 1, 3]), ("only", &[1])] {
            create(&cluster, &format!("{topic}-a"), replicas, &[]).await;
            create(&cluster, &format!("{topic}-b"), replicas, &[]).await;
            assert!(
                frozen_path.join(format!("{topic}-a-0")).exists()
                    && !frozen_path.join(format!("{topic}-b-0")).exists()
            );
        }
        let frozen = disk.freeze();
        // These block the only data thread of broker 1, and the only thread of its fetchers.
        tokio::join!(write(&cluster, "led-a", "blocks"), write(&cluster, "followed-a", "blocks"));
        for topic in ["led-a", "followed-a"] {
            cluster.until(topic, "the partition goes on without broker 1", is_without_broker_1).await;
        }
        for topic in ["led-a", "followed-a", "led-b", "followed-b", "only-b"] {
            until_written(&cluster, topic, "meanwhile").await;
        }
        until_health_says(&cluster, &format!("log directory {} does not respond", frozen_path.display()))
            .await;
        for (topic, leader) in [("led-b", 1), ("followed-b", 2), ("only-a", 1)] {
            // Broker 1 did not respond for a lease, so another leader may have removed it for a moment.
            cluster.until(topic, "all replicas are in sync", View::is_in_sync).await;
            let view = cluster.view(topic).await;
            assert_eq!(view.partitions[&0].leader, leader, "{topic}: {view:?}");
        }
        let refused = write_in_transaction(&cluster.brokers[&1].bootstrap(), "led-a").await;
        assert_eq!(refused, KAFKA_STORAGE_ERROR, "it does not wait for the log");
        assert_eq!(cluster.brokers[&1].admin("/livez").0, 200);
        drop(frozen);
        until_health_says(&cluster, "").await;
        until_written(&cluster, "only-a", "after").await;
        cluster.assert_all_well();
    });
}

#[test]
fn dead_letter_for_a_frozen_disk_does_not_keep_the_broker_from_handing_over() {
    scenario::run(async {
        let folder = directory();
        let root = folder.path().display();
        let frozen_path = folder.path().join("1/a");
        let Ok(disk) = Disk::mount(&frozen_path, "128M").inspect_err(|why| skip(why)) else { return };
        let settings =
            vec![format!("log.dirs={root}/{{id}}/a,{root}/{{id}}/b"), share_consumers::SETTING.to_owned()];
        let Some(mut cluster) = cluster_for_frozen_disks(settings).await else { return };
        let address = cluster.brokers[&1].bootstrap();

        // Only the dead letters are on that disk, so nothing else delays the first one.
        create(&cluster, "dlq.jobs", &[1, 2, 3], &[("errors.deadletterqueue.group.enable", "true")]).await;
        assert!(frozen_path.join("dlq.jobs-0").exists());
        let cordon = format!("cordoned.log.dirs={}", frozen_path.display());
        cluster.brokers[&1].run(&["config", "set", "--broker", "1", &cordon]).ok();

        create(&cluster, "jobs", &[1], &[]).await;
        from_earliest(&address, "workers").await;
        assert!(
            configure(&address, "workers", "errors.deadletterqueue.topic.name", "dlq.jobs").await.is_none()
        );
        let mut member = ShareMember::join(&address, "workers", "m", "jobs").await;
        member.wait().await;

        let frozen = disk.freeze();
        // The response may wait for the disk.
        let _ = tokio::time::timeout(WRITE_LIMIT, member.acknowledge(0..1, REJECT)).await;
        cluster.until("dlq.jobs", "the partition goes on without broker 1", is_without_broker_1).await;
        until_written(&cluster, "dlq.jobs", "meanwhile").await;

        drop(frozen);
        until_health_says(&cluster, "").await;
        cluster.assert_all_well();
    });
}

#[test]
fn nothing_moves_while_all_disks_are_frozen_and_those_that_thaw_take_over() {
    scenario::run(async {
        let folder = directory();
        let disks = [1, 2, 3].map(|id| Disk::mount(&folder.path().join(id.to_string()), "128M"));
        let disks: Result<Vec<_>, _> = disks.into_iter().collect();
        let Ok(disks) = disks.inspect_err(|why| skip(why)) else { return };
        let settings = vec![format!("log.dirs={}/{{id}}/logs", folder.path().display())];
        let Some(mut cluster) = cluster_for_frozen_disks(settings).await else { return };
        create(&cluster, "t", &[1, 2, 3], &[]).await;
        let mut frozen: Vec<_> = disks.iter().map(Disk::freeze).collect();
        write(&cluster, "t", "blocks").await;
        for id in 1..=3 {
            until_health_says(&cluster, &format!("{}/{id}/logs does not respond", folder.path().display()))
                .await;
        }
        let view = cluster.view("t").await;
        assert!(view.is_in_sync() && view.partitions[&0].leader == 1, "{view:?}");
        frozen.truncate(1);
        cluster.until("t", "the partition goes on without broker 1", is_without_broker_1).await;
        until_written(&cluster, "t", "meanwhile").await;
        drop(frozen);
        until_health_says(&cluster, "").await;
        cluster.assert_all_well();
    });
}

#[test]
fn leader_without_inodes_hands_over_until_it_has_some() {
    scenario::run(async {
        let Ok(disk) = MemoryDisk::mount("200m").inspect_err(|why| skip(why)) else { return };
        let folder = directory();
        std::os::unix::fs::symlink(disk.path(), folder.path().join("1")).unwrap();
        disk.set_inodes(300);
        let settings = vec![format!("log.dirs={}/{{id}}", folder.path().display())];
        let Some(mut cluster) = cluster(Options { settings, ..Options::default() }).await else { return };
        create(&cluster, "t", &[1, 2, 3], &[("segment.bytes", "1048576")]).await;
        let mut names = 0..;
        let large = "x".repeat(600_000);
        eventually("broker 1 refuses a record", async || {
            // The broker's own temporary files may have left an inode.
            names.find(|name| std::fs::write(disk.path().join(format!("other-{name}")), "").is_err());
            write(&cluster, "t", &large).await == Some(KAFKA_STORAGE_ERROR)
        })
        .await;
        cluster.until("t", "the partition goes on without broker 1", is_without_broker_1).await;
        until_written(&cluster, "t", &large).await;
        until_health_says(&cluster, "t-0) cannot be written (its file system has no inodes left)").await;
        disk.set_inodes(1000);
        until_health_says(&cluster, "").await;
        cluster.assert_all_well();
    });
}

#[test]
fn leader_names_the_follower_that_its_writes_wait_for_and_follower_names_the_leader_that_it_cannot_reach() {
    scenario::run(async {
        let settings = vec!["replica.socket.timeout.ms=2000".to_owned()];
        let Some(mut cluster) = cluster(Options { settings, ..Options::default() }).await else { return };
        create(&cluster, "led", &[1, 2, 3], &[]).await;
        create(&cluster, "followed", &[3, 2, 1], &[]).await;
        cluster.freeze(3);
        assert_eq!(write(&cluster, "led", "waits").await, None);
        for text in ["led-0) have waited for more than 10 s for broker 3", "the connection to broker 3 fails"]
        {
            eventually(text, async || cluster.brokers[&1].admin("/readyz?verbose").1.contains(text)).await;
        }
        cluster.thaw(3);
        until_health_says(&cluster, "").await;
    });
}
