//! Deleted topics come back while one of their brokers is offline.

use harness::client::{self, Producer};
use harness::eventually;

use super::brokers::Brokers;
use super::replacement::{run, until_health};

/// A topic `t` with these replicas, and ten records in each partition.
async fn with_topic(replicas: &[&[i32]]) -> Option<Brokers> {
    let brokers = Brokers::start(&["delete.undo.ms=1h"]).await?;
    brokers.create_topic(1, "t", replicas, &[]).await;
    for (partition, _) in (0..).zip(replicas) {
        write_ten(&brokers, "t", partition).await;
    }
    Some(brokers)
}

async fn write_ten(brokers: &Brokers, topic: &str, partition: i32) {
    let leader = client::elected(&brokers.answering(), topic, partition).await;
    Producer::new(&leader, topic, partition, 100).await.send(10).await;
}

async fn count_records(brokers: &Brokers, topic: &str, partition: i32) -> usize {
    let leader = client::elected(&brokers.answering(), topic, partition).await;
    client::read_all(&leader, topic, partition, 0).await.len()
}

async fn until_broker_3_is_gone(brokers: &Brokers) {
    brokers.end_session(3).await;
    let what = "broker 3 is not listed";
    client::until_all(&brokers.answering(), "none", what, |view| !view.brokers.contains_key(&3)).await;
}

/// Checks that broker 3, which has returned, serves these records of partition 0, and that no log is left
/// over.
async fn assert_broker_3_leads_with(brokers: &Brokers, topic: &str, records: usize) {
    brokers.until_in_sync(topic).await;
    run(brokers, 1, &format!("topic reassign {topic} 0=3,1,2 --wait")).ok();
    eventually("broker 3 leads", async || {
        run(brokers, 1, "cluster elect");
        brokers.view(topic).await.partitions[&0].leader == 3
    })
    .await;

    assert_eq!(client::read_all(&brokers.bootstrap(3), topic, 0, 0).await.len(), records);
    until_health(brokers, "the cluster is healthy", |health| health.contains("  healthy")).await;
    assert_eq!(run(brokers, 1, "topic strays -o json").json(), serde_json::json!([]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topic_comes_back_with_all_replicas_while_a_broker_is_dead() {
    let Some(mut brokers) = with_topic(&[&[1, 2, 3], &[3, 2, 1]]).await else { return };
    brokers.kill(3);
    until_broker_3_is_gone(&brokers).await;
    run(&brokers, 1, "topic delete t --yes").ok();

    let undeleted = run(&brokers, 1, "topic undelete t");
    assert!(undeleted.code == 0 && !undeleted.stderr.contains("may lack records"), "{undeleted:?}");
    assert_eq!(brokers.view("t").await.partitions[&1].replicas, [2, 1, 3]);
    assert_eq!(count_records(&brokers, "t", 1).await, 10);
    write_ten(&brokers, "t", 0).await;

    brokers.restart(3).await;
    assert_broker_3_leads_with(&brokers, "t", 20).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn paused_broker_follows_a_topic_that_came_back_under_another_name() {
    let Some(mut brokers) = with_topic(&[&[1, 2, 3]]).await else { return };
    brokers.freeze(3);
    until_broker_3_is_gone(&brokers).await;
    run(&brokers, 1, "topic delete t --yes").ok();
    run(&brokers, 1, "topic undelete t --as u").ok();
    write_ten(&brokers, "u", 0).await;

    brokers.thaw(3);
    assert_broker_3_leads_with(&brokers, "u", 20).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unclean_undelete_goes_on_without_the_only_replica_of_a_partition() {
    let Some(mut brokers) = with_topic(&[&[1], &[3]]).await else { return };
    assert!(brokers.stop(3).success());
    until_broker_3_is_gone(&brokers).await;
    run(&brokers, 1, "topic delete t --yes").ok();
    let refused = run(&brokers, 1, "topic undelete t");
    assert!(refused.code == 1 && refused.stderr.contains("--unclean"), "{refused:?}");

    let undeleted = run(&brokers, 1, "topic undelete t --unclean");
    assert!(undeleted.code == 0 && undeleted.stderr.contains("t may lack records"), "{undeleted:?}");
    assert_eq!([count_records(&brokers, "t", 0).await, count_records(&brokers, "t", 1).await], [10, 0]);

    // The broker leaves its log in place until the partition has a record in etcd.
    brokers.restart(3).await;
    run(&brokers, 1, "topic reassign t 1=1,2 --wait").ok();
    eventually("the records that were given up are a stray", async || {
        run(&brokers, 1, "topic strays -o json").json().as_array().is_some_and(|strays| strays.len() == 1)
    })
    .await;
}
