//! `ketcd meta copy`: a single broker with embedded metadata becomes the first broker of a cluster.

use harness::client::{self, Producer};
use harness::etcd::Release;
use harness::program::ketcd;
use harness::{Broker, Etcd, directory, eventually};
use ketcd::client::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use ketcd::client::messages::{AlterPartitionReassignmentsRequest, BrokerId};

use crate::process::or_skip;

/// Assigns these replicas to `t-0`, and waits until all are in sync.
async fn reassign(bootstrap: &str, replicas: &[i32]) {
    let wanted: Vec<BrokerId> = replicas.iter().copied().map(BrokerId).collect();
    let partition = ReassignablePartition::default().with_partition_index(0).with_replicas(Some(wanted));
    let name = client::named("t");
    let topic = ReassignableTopic::default().with_name(name).with_partitions(vec![partition]);
    let request =
        AlterPartitionReassignmentsRequest::default().with_topics(vec![topic]).with_timeout_ms(60_000);
    let mut peer = client::connect(bootstrap).await;
    let response = peer.call(&request).await.unwrap();
    assert_eq!(response.responses[0].partitions[0].error_code, 0, "{response:?}");
    let in_sync = async || client::in_sync(bootstrap, "t", 0).await.len() == replicas.len();
    eventually("the new replicas are in sync", in_sync).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn development_broker_keeps_topics_records_and_groups_in_new_cluster() {
    let Some(etcd) = or_skip(Etcd::start(Release::Current).await) else { return };
    let place = directory();
    let data = place.path().join("first");
    let path = data.to_str().unwrap();
    let endpoint = etcd.endpoint();
    let copy = ["meta", "copy", "--data", path, "--etcd", &endpoint, "--cluster", "prod"];
    let mut lone = Broker::dev_with_defaults(&data, &["--set", "offsets.topic.num.partitions=3"]).started();
    client::create_topic(&lone.bootstrap(), "t", 2, &[("retention.ms", "-1")]).await;
    let mut producer = Producer::new(&lone.bootstrap(), "t", 0, 100).await;
    producer.send(100).await;
    let seek = ["group", "seek", "readers", "--topic", "t", "--to-latest", "--yes", "-b", &lone.bootstrap()];
    assert_eq!(ketcd(&seek).0, 0);
    let (code, text) = ketcd(&copy);
    assert!(code == 1 && text.contains("stop the broker first"), "{text}");
    // Its next registration must not count as one after data loss.
    lone.kill();
    lone.start();
    assert!(lone.stop().success());

    let if_exists = [&copy[..], &["--if-exists"]].concat();
    for (command, expected) in [
        (&if_exists[..], "copied to /ketcd/prod/"),
        (&if_exists, "has no embedded etcd to copy"),
        (&copy, "nothing was changed"),
    ] {
        let (code, text) = ketcd(command);
        assert!(code == 0 && text.contains(expected), "{text}");
    }
    let settings = ["cluster.name=prod"];
    let mut first = Broker::on_etcd(&data, &endpoint, &settings).started();
    assert_eq!(first.lines_with(0, "belong to no partition"), 0, "{}", first.output());
    let found = client::read_all(&first.bootstrap(), "t", 0, 0).await;
    assert_eq!(found.len(), 100);
    let (_, text) = ketcd(&["topic", "describe", "t", "-b", &first.bootstrap()]);
    assert!(text.contains("retention.ms"), "{text}");
    let (_, text) = ketcd(&["group", "lag", "readers", "-o", "plain", "-b", &first.bootstrap()]);
    assert!(text.contains("100"), "{text}");
    let again = Producer::new(&first.bootstrap(), "t", 0, 100).await;
    assert!(again.id > producer.id, "producer ids are not given out twice: {} {}", again.id, producer.id);

    let others = ["second", "third"]
        .map(|name| Broker::on_etcd(&place.path().join(name), &endpoint, &settings).started());
    client::until(&[first.bootstrap()], "t", "three brokers", |view| view.brokers.len() == 3).await;
    reassign(&first.bootstrap(), &[0, 1001, 1002]).await;
    producer.move_to(&first.bootstrap());
    producer.send(1).await;
    first.kill();
    etcd.revoke_lease_of("/ketcd/prod/brokers/live/0").await;
    let all = others.each_ref().map(Broker::bootstrap);
    let successor =
        async || client::leader_of(&all, "t", 0).await.filter(|leader| *leader != first.bootstrap());
    let leader = eventually("another replica leads", successor).await;
    // The producer's next record is accepted only after its last one, and makes that one readable.
    producer.move_to(&leader);
    producer.send(1).await;
    assert_eq!(client::read_all(&leader, "t", 0, 0).await.len(), 102);

    // The old store lacks what the cluster changed since.
    let mut back = Broker::dev_with_defaults(&data, &[]);
    back.fails_to_start(78);
    assert!(back.output().contains("has moved this broker's metadata"), "{}", back.output());
    std::fs::rename(data.join("metadata.copied.redb"), data.join("metadata.copying.redb")).unwrap();
    back.fails_to_start(78);
    assert!(back.output().contains("was interrupted: repeat it"), "{}", back.output());
    assert!(!data.join("metadata.redb").exists(), "a new store would hide the old one from the next copy");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copy_does_not_overwrite_another_cluster() {
    let Some(etcd) = or_skip(Etcd::start(Release::Current).await) else { return };
    let place = directory();
    let data = place.path().join("a");
    let other = place.path().join("b");
    assert!(Broker::dev_with_defaults(&data, &[]).started().stop().success());
    assert!(Broker::on_etcd(&other, &etcd.endpoint(), &["cluster.name=prod"]).started().stop().success());
    let copy =
        ["meta", "copy", "--data", data.to_str().unwrap(), "--etcd", &etcd.endpoint(), "--cluster", "prod"];
    let (code, text) = ketcd(&copy);
    assert!(code == 1 && text.contains("another cluster"), "{text}");
}
