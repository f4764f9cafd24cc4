//! Topics and partitions are created while a broker is offline, and that broker copies them when it returns.

use harness::client::{self, assigned_topic, batch, code, request_topic};
use harness::cluster::Options;
use harness::{Cluster, eventually};
use ketcd::client::messages::MetadataRequest;
use ketcd::client::messages::metadata_request::MetadataRequestTopic;
use ketcd::protocol::error::ErrorCode;

use crate::process::or_skip;

/// A cluster with three replicas and `min.insync.replicas=2` by default, in which `stopped` brokers have been
/// stopped.
async fn cluster_without(stopped: &[i32]) -> Option<Cluster> {
    let settings = vec!["auto.leader.rebalance.enable=false".to_owned()];
    let mut cluster = or_skip(Cluster::start(Options { settings, ..Options::default() }).await)?;
    cluster.create_topic("old", 1, 3, &[("min.insync.replicas", "1")]).await;

    for id in stopped {
        assert!(cluster.stop(*id).success());
    }
    let is_seen = |view: &client::View| view.brokers.len() == 3 - stopped.len();
    client::until_all(&cluster.answering(), "old", "the others see that the brokers are gone", is_seen).await;
    Some(cluster)
}

/// Writes one record with `acks=all`.
async fn write(cluster: &Cluster, topic: &str, partition: i32) {
    eventually("a write is acknowledged", async || {
        let leader = client::elected(&cluster.answering(), topic, partition).await;
        client::produce(&mut client::connect(&leader).await, topic, partition, batch(&["v"])).await.error_code
            == 0
    })
    .await;
}

/// Starts broker 3, and checks that it copies `topics` without a complaint.
async fn broker_returns(cluster: &mut Cluster, topics: &[&str]) {
    let lines_before = cluster.brokers[&3].line_count();
    cluster.restart(3).await;
    for topic in topics {
        cluster.until_in_sync(topic).await;
    }

    eventually("health is good", async || cluster.brokers[&1].run(&["cluster", "health"]).code == 0).await;
    for complaint in ["ERROR", "missing", "damaged", "replica is offline"] {
        let broker = &cluster.brokers[&3];
        assert_eq!(broker.lines_with(lines_before, complaint), 0, "{}", broker.output());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_topics_and_partitions_get_a_replica_on_the_offline_broker() {
    let Some(mut cluster) = cluster_without(&[3]).await else { return };

    cluster.create_topic("new", 4, 3, &[]).await;
    cluster.brokers[&1].run(&["topic", "alter", "old", "-p", "4"]).ok();
    let automatic = MetadataRequestTopic::default().with_name(Some(client::named("automatic")));
    let request = MetadataRequest::default().with_topics(Some(vec![automatic]));
    cluster.brokers[&1].peer().await.call(&request.with_allow_auto_topic_creation(true)).await.unwrap();

    for (topic, partitions) in [("new", 0..4), ("old", 1..4), ("automatic", 0..1)] {
        let view = cluster
            .until(topic, "the partitions exist", |view| view.partitions.len() == partitions.end as usize)
            .await;
        for index in partitions {
            let partition = &view.partitions[&index];
            assert_eq!(partition.replicas[2], 3, "{topic}: {partition:?}");
            assert_eq!(partition.isr, partition.replicas[..2], "{topic}: {partition:?}");
            write(&cluster, topic, index).await;
        }
    }
    broker_returns(&mut cluster, &["new", "old", "automatic"]).await;
}

/// The records of this number of partitions do not fit into one transaction of etcd.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn manual_assignment_keeps_its_order_and_a_running_replica_leads() {
    const PARTITIONS: usize = 130;
    let Some(mut cluster) = cluster_without(&[3]).await else { return };

    client::create_on(&cluster.answering(), assigned_topic("chosen", &[&[3, 2, 1][..]; PARTITIONS])).await;

    let view = cluster.view("chosen").await;
    assert!(view.partitions.values().all(|partition| partition.replicas == [3, 2, 1]), "{view:?}");
    assert_eq!((view.partitions[&0].leader, view.partitions[&0].epoch), (2, 0), "no election was needed");
    for partition in [0, PARTITIONS as i32 - 1] {
        write(&cluster, "chosen", partition).await;
    }
    broker_returns(&mut cluster, &["chosen"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partition_without_a_running_replica_is_refused_and_the_command_warns_of_too_few() {
    let Some(cluster) = cluster_without(&[2, 3]).await else { return };
    let broker = &cluster.brokers[&1];

    let refused = request_topic(&mut broker.peer().await, assigned_topic("none", &[&[2, 3]])).await.unwrap();
    assert_eq!(code(refused.error_code), ErrorCode::InvalidReplicaAssignment, "{refused:?}");

    let created = broker.run(&["topic", "create", "waits"]);
    assert!(created.stderr.contains("writes with acks=all fail until"), "{}", created.stderr);
    created.ok();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn first_group_during_a_rolling_restart_commits_also_without_the_next_broker() {
    let Some(mut cluster) = cluster_without(&[3]).await else { return };
    let consume = ["topic", "consume", "old", "--group", "readers", "--from", "start", "-e"];
    write(&cluster, "old", 0).await;
    cluster.brokers[&1].run(&consume).ok();
    broker_returns(&mut cluster, &["old", "__consumer_offsets"]).await;

    let offsets = cluster.view("__consumer_offsets").await;
    assert!(offsets.partitions.values().all(|partition| partition.replicas.len() == 3), "{offsets:?}");

    assert!(cluster.stop(2).success());
    write(&cluster, "old", 0).await;
    assert_eq!(cluster.brokers[&1].run(&consume).ok(), "v\n");
}
