//! Brokers and disks that are offline while an operator drains them or deletes their topics.

use harness::client::Producer;
use harness::{directory, eventually};

use super::brokers::Brokers;
use super::replacement::{run, until_health};

/// The number of topics that have a key in etcd, including deleted ones.
async fn topic_keys(brokers: &Brokers) -> usize {
    let all = brokers.etcd.keys("/").await;
    all.iter().filter(|(key, _)| key.contains("/topics/id/")).count()
}

async fn until_no_topic_keys(brokers: &Brokers) {
    eventually("no topic has a key", async || topic_keys(brokers).await == 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drain_of_an_offline_broker_can_be_undone() {
    let Some(mut brokers) = Brokers::start(&[]).await else { return };
    // The only replica cannot move while its broker is offline.
    brokers.create_topic(1, "t", &[&[3]], &[]).await;
    assert!(brokers.stop(3).success());
    assert_ne!(run(&brokers, 1, "cluster drain 3 --replicas --wait 1s").code, 0);

    run(&brokers, 1, "cluster drain 3 --undo").ok();
    assert_eq!(run(&brokers, 1, "cluster drain 9 --undo").code, 1);

    brokers.restart(3).await;
    until_health(&brokers, "the cluster is healthy", |health| health.contains("  healthy")).await;
    assert!(!run(&brokers, 1, "config describe --broker 3").ok().contains("ketcd.leaving"));
    assert_eq!(brokers.view("t").await.partitions[&0].replicas, [3]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleted_topics_keep_no_keys_for_a_broker_that_an_operator_has_removed() {
    let Some(mut brokers) = Brokers::start(&[]).await else { return };
    for topic in ["early", "late"] {
        brokers.create_topic(1, topic, &[&[1, 3]], &[]).await;
    }
    run(&brokers, 1, "cluster drain 3 --replicas --wait").ok();
    assert!(brokers.stop(3).success());

    run(&brokers, 1, "topic delete early --yes").ok();
    run(&brokers, 1, "cluster unregister 3").ok();
    run(&brokers, 1, "topic delete late --yes").ok();
    until_no_topic_keys(&brokers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn operator_can_give_up_a_replaced_broker_for_which_a_deleted_topic_waits() {
    let Some(mut brokers) = Brokers::start(&[]).await else { return };
    brokers.create_topic(1, "t", &[&[1, 3]], &[]).await;
    assert!(brokers.stop(3).success());
    run(&brokers, 1, "topic delete t --yes").ok();
    run(&brokers, 1, "config set replica.replacement.delay.ms=0").ok();
    until_health(&brokers, "broker 3 is unregistered", |health| health.contains("  healthy  2 brokers"))
        .await;
    assert_eq!(topic_keys(&brokers).await, 1);

    run(&brokers, 1, "cluster unregister 3").ok();
    until_no_topic_keys(&brokers).await;

    brokers.restart(3).await;
    eventually("the broker no longer counts as removed", async || {
        !run(&brokers, 1, "config describe --broker 3").ok().contains("ketcd.removed")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disk_that_was_offline_loses_the_logs_of_a_topic_that_was_deleted_meanwhile() {
    let data = directory();
    let log_dirs = format!("log.dirs={0}/{{id}}a,{0}/{{id}}b", data.path().display());
    let Some(mut brokers) = Brokers::start(&[&log_dirs]).await else { return };
    brokers.create_topic(1, "t", &[&[3, 1], &[3, 2]], &[]).await;
    for partition in 0..2 {
        Producer::new(&brokers.bootstrap(3), "t", partition, 100).await.send(10).await;
    }
    let disk = data.path().join("3b");
    let away = data.path().join("away");
    let has_log = |disk: &std::path::Path| disk.join("t-0").exists() || disk.join("t-1").exists();
    assert!(has_log(&disk));

    assert!(brokers.stop(3).success());
    std::fs::rename(&disk, &away).unwrap();
    std::fs::write(&disk, "").unwrap();
    brokers.restart(3).await;
    run(&brokers, 1, "topic delete t --yes").ok();
    eventually("the other disk has no log", async || !has_log(&data.path().join("3a"))).await;

    // The broker reports the deletion of a newer topic, and would have reported the earlier one by then.
    brokers.create_topic(1, "newer", &[&[3]], &[]).await;
    run(&brokers, 1, "topic delete newer --yes").ok();
    eventually("the key of the newer topic is gone", async || topic_keys(&brokers).await <= 1).await;

    assert!(brokers.stop(3).success());
    std::fs::remove_file(&disk).unwrap();
    std::fs::rename(&away, &disk).unwrap();
    brokers.restart(3).await;
    eventually("the disk has no log", async || !has_log(&disk)).await;
    until_no_topic_keys(&brokers).await;
    until_health(&brokers, "there is no stray", |health| health.contains("  healthy")).await;
}
