//! etcd is lost permanently: the metadata that the brokers kept in their directories goes into a new one
//! (`ketcd meta restore`).

use std::path::PathBuf;

use harness::client::{self, Producer};
use harness::etcd::Release;
use harness::program::ketcd;
use harness::{Broker, Etcd, directory, eventually};

use crate::process::history::read_at_least;
use crate::process::or_skip;

/// Brokers 1, 2 and 3 on these directories, when each shows the others.
async fn three_brokers(directories: &[PathBuf], etcd: &Etcd) -> Vec<Broker> {
    let broker = |(id, directory): (i32, &PathBuf)| {
        let id = format!("node.id={id}");
        let settings = [
            &id,
            "cluster.name=prod",
            "default.replication.factor=3",
            "min.insync.replicas=2",
            "offsets.topic.num.partitions=3",
        ];
        Broker::on_etcd(directory, &etcd.endpoint(), &settings).started()
    };
    let brokers: Vec<Broker> = (1..).zip(directories).map(broker).collect();
    client::until_all(&bootstraps(&brokers), "none", "three brokers", |view| view.brokers.len() == 3).await;
    brokers
}

fn bootstraps(brokers: &[Broker]) -> Vec<String> {
    brokers.iter().map(Broker::bootstrap).collect()
}

/// The address of the leader of `t-0`, when all replicas are in sync.
async fn leader_in_sync(brokers: &[Broker]) -> String {
    client::until_in_sync(&bootstraps(brokers), "t").await;
    client::elected(&bootstraps(brokers), "t", 0).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_is_rebuilt_after_the_loss_of_etcd() {
    let Some(etcd) = or_skip(Etcd::start(Release::Current).await) else { return };
    let place = directory();
    let directories: Vec<PathBuf> = (1..=3).map(|id| place.path().join(format!("broker-{id}"))).collect();
    let mut brokers = three_brokers(&directories, &etcd).await;
    let first = brokers[0].bootstrap();
    client::create_topic(&first, "t", 1, &[("retention.ms", "-1")]).await;
    let leader = leader_in_sync(&brokers).await;
    let mut producer = Producer::new(&leader, "t", 0, 100).await;
    producer.send(100).await;
    let seek = ["group", "seek", "readers", "--topic", "t", "--to-latest", "--yes", "-b", &leader];
    assert_eq!(ketcd(&seek).0, 0);

    // Brokers write the metadata at most some seconds after a change.
    let kept = directories[0].join("ketcd-metadata");
    let has = |part: &str| std::fs::read_to_string(&kept).is_ok_and(|text| text.contains(part));
    eventually("the copy has both topics", async || has("retention.ms") && has("__consumer_offsets")).await;
    drop(etcd);
    producer.send(50).await;
    for broker in &mut brokers {
        broker.stop();
    }
    drop(brokers);

    let etcd = Etcd::start(Release::Current).await.unwrap();
    let endpoint = etcd.endpoint();
    let names: Vec<&str> = directories.iter().map(|path| path.to_str().unwrap()).collect();
    let restore = [&["meta", "restore"], &names[..], &["--etcd", &endpoint, "--cluster", "prod"]].concat();
    let (code, text) = ketcd(&restore);
    assert!(code == 0 && text.contains("Nothing was written"), "{text}");
    let (code, text) = ketcd(&[&restore[..], &["--yes"]].concat());
    assert!(code == 0 && text.contains("Start the brokers"), "{text}");

    let brokers = three_brokers(&directories, &etcd).await;
    let leader = leader_in_sync(&brokers).await;
    assert_eq!(read_at_least(150, &leader, "t").await.len(), 150, "nothing acknowledged is lost");
    let (_, text) = ketcd(&["topic", "describe", "t", "-b", &leader]);
    assert!(text.contains("retention.ms"), "{text}");
    let (_, text) = ketcd(&["group", "lag", "readers", "-o", "plain", "-b", &leader]);
    assert!(text.contains("\t100\t") && text.contains("\t50\t"), "committed 100, lag 50: {text}");
    let again = Producer::new(&leader, "t", 0, 100).await;
    assert!(again.id > producer.id, "no producer id is used twice: {} {}", again.id, producer.id);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backups_are_written_checked_and_limited_in_number() {
    let Some(etcd) = or_skip(Etcd::start(Release::Current).await) else { return };
    let place = directory();
    let node =
        Broker::on_etcd(&place.path().join("data"), &etcd.endpoint(), &["cluster.name=prod"]).started();
    let endpoint = etcd.endpoint();
    let backups = place.path().join("backups");
    let target = backups.to_str().unwrap().to_owned();
    let backup = ["meta", "backup", &target, "--keep", "2", "--etcd", &endpoint, "--cluster", "prod"];
    for topic in ["a", "b", "c"] {
        client::create_topic(&node.bootstrap(), topic, 1, &[]).await;
        let (code, text) = ketcd(&backup);
        assert_eq!(code, 0, "{text}");
    }
    let mut files: Vec<PathBuf> =
        std::fs::read_dir(&backups).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    assert_eq!(files.len(), 2, "{files:?}");
    let names: Vec<&str> = files.iter().map(|path| path.to_str().unwrap()).collect();
    let (code, text) = ketcd(&["meta", "restore", names[0], names[1]]);
    assert!(code == 0 && text.contains("3 topics"), "{text}");
    let (code, text) =
        ketcd(&["meta", "restore", names[0], "--etcd", &endpoint, "--cluster", "prod", "--yes"]);
    assert!(code == 1 && text.contains("has the cluster already"), "{text}");

    let (code, text) = ketcd(&["meta", "restore", &target]);
    assert!(code == 0 && text.contains("3 topics"), "{text}");
    let _other = Broker::on_etcd(&place.path().join("other"), &endpoint, &["cluster.name=test"]).started();
    assert_eq!(ketcd(&["meta", "backup", &target, "--etcd", &endpoint, "--cluster", "test"]).0, 0);
    let (code, text) = ketcd(&["meta", "restore", &target]);
    assert!(code == 1 && text.contains("several clusters"), "{text}");

    let mut damaged = std::fs::read(&files[0]).unwrap();
    *damaged.last_mut().unwrap() ^= 1;
    std::fs::write(&files[0], damaged).unwrap();
    let (code, text) = ketcd(&["meta", "restore", names[0]]);
    assert!(code == 1 && text.contains("not a whole backup"), "{text}");
}

/// As a cluster on several machines moves: each directory is taken over alone, and the metadata is made from
/// their descriptions.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn brokers_are_taken_over_one_by_one() {
    let Some(etcd) = or_skip(Etcd::start(Release::Current).await) else { return };
    let place = directory();
    let path = |name: &str, id: usize| place.path().join(format!("{name}-{id}"));
    let mut brokers = three_brokers(&[1, 2, 3].map(|id| path("old", id)), &etcd).await;
    let all = bootstraps(&brokers);
    client::create_topic(&all[0], "t", 1, &[]).await;
    let leader = leader_in_sync(&brokers).await;
    let mut producer = Producer::new(&leader, "t", 0, 100).await;
    producer.send(100).await;
    // The broker that stops first lacks the last records.
    let follower = all.iter().position(|broker| *broker != leader).unwrap();
    brokers[follower].stop();
    producer.send(50).await;
    brokers.remove(follower);
    for broker in &mut brokers {
        broker.stop();
    }
    drop(brokers);

    let mut parts = Vec::new();
    for id in 1..=3 {
        let old = path("old", id);
        let new = path("new", id);
        let (code, text) =
            ketcd(&["adopt", old.to_str().unwrap(), "--data", new.to_str().unwrap(), "--part", "--yes"]);
        assert_eq!(code, 0, "{text}");
        parts.push(new.join("ketcd-part").to_str().unwrap().to_owned());
    }
    let metadata = path("metadata", 0);
    let names: Vec<&str> = parts.iter().map(String::as_str).collect();
    let join = [&["adopt"], &names[..], &["--data", metadata.to_str().unwrap(), "--yes"]].concat();
    let (code, text) = ketcd(&join);
    assert!(code == 0 && text.contains("1 partition"), "{text}");
    let mut client = etcd.client().await;
    client.delete("/ketcd/prod/", Some(etcd_client::DeleteOptions::new().with_prefix())).await.unwrap();
    let endpoint = etcd.endpoint();
    let copy =
        ["meta", "copy", "--data", metadata.to_str().unwrap(), "--etcd", &endpoint, "--cluster", "prod"];
    let (code, text) = ketcd(&copy);
    assert_eq!(code, 0, "{text}");
    let brokers = three_brokers(&[1, 2, 3].map(|id| path("new", id)), &etcd).await;
    let leader = leader_in_sync(&brokers).await;
    assert_eq!(read_at_least(150, &leader, "t").await.len(), 150);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restore_without_a_name_stops_if_etcd_has_the_cluster_under_another_and_otherwise_warns() {
    let Some(mut etcd) = or_skip(Etcd::start(Release::Current).await) else { return };
    let data = directory();
    let endpoint = etcd.endpoint();
    let mut broker = Broker::on_etcd(data.path(), &endpoint, &["cluster.name=prod"]).started();
    eventually("the copy is written", async || data.path().join("ketcd-metadata").exists()).await;
    broker.stop();

    let restore =
        ["meta", "restore", data.path().to_str().unwrap(), "--etcd", &endpoint, "--replace", "--yes"];
    let (code, text) = ketcd(&restore);
    assert!(code == 1 && text.contains("--cluster prod"), "{text}");
    assert_eq!(etcd.keys("/ketcd/dev/").await, []);

    etcd.kill();
    etcd.restart_empty().await;
    let (code, text) = ketcd(&restore);
    assert!(code == 0 && text.contains("warning: without --cluster"), "{text}");
}
