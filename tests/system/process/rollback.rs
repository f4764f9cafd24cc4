//! etcd is restored from a backup (rule E13): brokers that have seen later changes wait for an operator, and
//! no acknowledged record is lost.

use etcd_client::Client;
use harness::client::{self, Producer};
use harness::etcd::Release;
use harness::program::ketcd;
use harness::{Broker, Etcd, directory, eventually, eventually_blocking};

use crate::process::history::read_at_least;
use crate::process::or_skip;

/// The key of the only partition of the topic `t`.
async fn record_of_t(client: &mut Client) -> String {
    let topics = client.get("/ketcd/back/topics/name/t", None).await.unwrap();
    let id: serde_json::Value = serde_json::from_slice(topics.kvs()[0].value()).unwrap();
    format!("/ketcd/back/partitions/{}/0000000000", id["id"].as_str().unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replica_with_newer_epochs_than_etcd_waits_for_operator() {
    let Some(etcd) = or_skip(Etcd::start(Release::Current).await) else { return };
    let data = directory();
    let settings = ["node.id=1", "cluster.name=back"];
    let mut node = Broker::on_etcd(data.path(), &etcd.endpoint(), &settings).started();
    client::create_topic(&node.bootstrap(), "t", 1, &[]).await;
    let mut client = etcd.client().await;
    let record = record_of_t(&mut client).await;
    let live = client.get(registration(1), None).await.unwrap().kvs()[0].create_revision();
    let me = serde_json::json!({"id": 1, "epoch": live});
    let led = serde_json::json!({"v": 1, "leader": me, "leader_epoch": 5, "isr": [me], "replicas": [1]});
    client.put(record.clone(), led.to_string(), None).await.unwrap();
    // The response means that the broker has applied an image newer than the record.
    client::create_topic(&node.bootstrap(), "u", 1, &[]).await;
    let mut producer = Producer::new(&node.bootstrap(), "t", 0, 100).await;
    producer.send(3).await;
    node.stop();

    // The backup has no record of the partition, which means: leader as assigned, epoch 0.
    client.delete(record.clone(), None).await.unwrap();
    let from = node.line_count();
    node.spawn();
    node.wait_for_line(from, "ketcd meta restore");
    node.kill();
    // An earlier version's copy of the metadata has no epochs. Then the log shows it.
    std::fs::remove_file(data.path().join("ketcd-metadata")).unwrap();
    let from = node.line_count();
    node.start();
    node.wait_for_line(from, "etcd knows an older leader epoch than this log");
    eventually("the replica is counted", async || node.metric("ketcd_metadata_rolled_back_replicas") == 1.0)
        .await;
    let (status, ready) = node.admin("/readyz?verbose");
    assert_eq!(status, 200);
    assert!(ready.contains("etcd.accept.rollback"), "{ready}");
    producer.move_to(&node.bootstrap());
    let refused = producer.send_once(1).await;
    assert_eq!(refused, ketcd::protocol::error::ErrorCode::NotLeaderOrFollower);
    node.stop();

    let mut accepted = Broker::on_etcd_at(
        "127.0.0.1",
        node.port(),
        data.path(),
        &etcd.endpoint(),
        &[settings[0], settings[1], "etcd.accept.rollback=true"],
    );
    accepted.start();
    producer.send(2).await;
    assert!(client::read_all(&accepted.bootstrap(), "t", 0, 0).await.len() >= 5, "nothing is lost");
    let stored = client.get(record, None).await.unwrap();
    let stored: serde_json::Value = serde_json::from_slice(stored.kvs()[0].value()).unwrap();
    assert!(stored["leader_epoch"].as_i64().unwrap() > 1_000, "no epoch is used twice: {stored}");
}

/// Three brokers with a partition on each. etcd goes back to a state in which all are in sync; since then, 3
/// has left, and the others have acknowledged 100 records. etcd's revision is higher than before.
struct Restored {
    etcd: Etcd,
    place: tempfile::TempDir,
    brokers: Vec<Broker>,
}

impl Restored {
    async fn new() -> Result<Self, String> {
        let mut etcd = Etcd::start(Release::Debian).await?;
        let place = directory();
        let broker = |id: i32| {
            let own = format!("node.id={id}");
            let settings = [&own, "cluster.name=back", "default.replication.factor=3"];
            Broker::on_etcd(&place.path().join(id.to_string()), &etcd.endpoint(), &settings)
        };
        let mut brokers: Vec<Broker> = (1..=3).map(|id| broker(id).started()).collect();
        let all: Vec<String> = brokers.iter().map(Broker::bootstrap).collect();
        client::until_all(&all, "none", "three brokers", |view| view.brokers.len() == 3).await;
        client::create_topic(&all[0], "t", 1, &[]).await;
        in_sync(&all, 3).await;
        Producer::new(&client::leader_of(&all, "t", 0).await.unwrap(), "t", 0, 100).await.send(1).await;
        let snapshot = place.path().join("snapshot");
        etcd.save_snapshot(&snapshot);
        brokers[2].kill();
        etcd.revoke_lease_of(&registration(3)).await;
        in_sync(&all[..2], 2).await;
        Producer::new(&client::leader_of(&all[..2], "t", 0).await.unwrap(), "t", 0, 100)
            .await
            .send(100)
            .await;
        for broker in &mut brokers[..2] {
            broker.stop();
        }
        etcd.restore_snapshot(&snapshot).await;
        let mut client = etcd.client().await;
        for _ in 0..500 {
            client.put("another", "key", None).await.unwrap();
        }
        Ok(Self { etcd, place, brokers })
    }

    /// The broker that was out of sync starts first, and leads nothing. Then the others do not register, and
    /// name the command that helps.
    async fn waits_for_operator(&mut self) {
        self.brokers[2].start();
        for broker in &mut self.brokers[..2] {
            let from = broker.line_count();
            broker.spawn();
            broker.wait_for_line(from, "`ketcd meta restore DIR");
        }
        // The backup also has the registrations of the others, until their leases end.
        for id in [1, 2] {
            self.etcd.revoke_lease_of(&registration(id)).await;
        }
        eventually_blocking("health names the command", || {
            let (code, health) = ketcd(&["cluster", "health", "-b", &self.brokers[2].bootstrap()]);
            code != 0 && health.contains("`ketcd meta restore DIR")
        });
        self.brokers[..2].iter_mut().for_each(|broker| broker.kill());
    }

    fn restore(&self, arguments: &[&str]) {
        let endpoint = self.etcd.endpoint();
        let target = ["--yes", "--etcd", &endpoint, "--cluster", "back"];
        let (code, text) = ketcd(&[&["meta", "restore"], arguments, &target].concat());
        assert_eq!(code, 0, "{text}");
    }

    async fn has_all_records(&mut self) {
        self.brokers[..2].iter_mut().for_each(Broker::start);
        let all: Vec<String> = self.brokers.iter().map(Broker::bootstrap).collect();
        in_sync(&all, 3).await;
        // The backup has three replicas in sync too, before the election.
        let leader = client::elected(&all, "t", 0).await;
        assert_eq!(read_at_least(101, &leader, "t").await.len(), 101);
    }
}

fn registration(id: i32) -> String {
    format!("/ketcd/back/brokers/live/{id}")
}

/// Waits until these brokers show a leader of `t-0` and the given number of in-sync replicas.
async fn in_sync(brokers: &[String], replicas: usize) {
    let holds = |view: &client::View| view.is_led() && view.partitions[&0].isr.len() == replicas;
    client::until_all(brokers, "t", &format!("{replicas} replicas are in sync"), holds).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn newer_metadata_of_a_broker_replaces_a_restored_backup() {
    let Some(mut restored) = or_skip(Restored::new().await) else { return };
    restored.waits_for_operator().await;
    let copy = restored.place.path().join("1");
    restored.restore(&[copy.to_str().unwrap(), "--replace"]);
    restored.has_all_records().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn accepted_backup_of_etcd_loses_no_acknowledged_records() {
    let Some(mut restored) = or_skip(Restored::new().await) else { return };
    restored.waits_for_operator().await;
    restored.restore(&["--accept"]);
    restored.has_all_records().await;
}

/// A backup from before the topic `t` replaces the data of etcd. Since then other clients have written
/// `writes` keys.
async fn etcd_is_restored_under_a_running_broker(writes: usize) {
    let Some(mut etcd) = or_skip(Etcd::start(Release::Debian).await) else { return };
    let place = directory();
    let data = place.path().join("data");
    let node = Broker::on_etcd(&data, &etcd.endpoint(), &["node.id=1", "cluster.name=back"]).started();
    client::create_topic(&node.bootstrap(), "earlier", 1, &[]).await;
    let snapshot = place.path().join("snapshot");
    etcd.save_snapshot(&snapshot);
    client::create_topic(&node.bootstrap(), "t", 1, &[]).await;
    Producer::new(&node.bootstrap(), "t", 0, 100).await.send(3).await;

    node.freeze();
    etcd.restore_snapshot(&snapshot).await;
    let mut client = etcd.client().await;
    for _ in 0..writes {
        client.put("another", "key", None).await.unwrap();
    }
    let from = node.line_count();
    node.thaw();
    node.wait_for_line(from, "`ketcd meta restore DIR");
    assert!(data.join("t-0").exists());

    let accept = ["meta", "restore", "--accept", "--yes", "--etcd", &etcd.endpoint(), "--cluster", "back"];
    let (code, text) = ketcd(&accept);
    assert_eq!(code, 0, "{text}");
    eventually_blocking("the broker goes on without a restart", || {
        ketcd(&["topic", "create", "later", "-b", &node.bootstrap()]).0 == 0
    });
    let (_, strays) = ketcd(&["topic", "strays", "-b", &node.bootstrap()]);
    assert!(strays.contains("t-0") || strays.contains("t "), "{strays}");
    eventually_blocking("the metadata with the topic is kept", || {
        let names = std::fs::read_dir(&data).unwrap().map(|entry| entry.unwrap().file_name());
        names.filter(|name| name.to_string_lossy().starts_with("ketcd-metadata.")).count() == 1
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn running_broker_waits_for_operator_if_etcd_has_an_older_revision() {
    etcd_is_restored_under_a_running_broker(0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn running_broker_waits_for_operator_if_etcd_lacks_a_topic_at_a_newer_revision() {
    etcd_is_restored_under_a_running_broker(500).await;
}

/// The backup is from before a reassignment: this broker has the only copy, but the record names another one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_of_replica_that_a_restored_etcd_lacks_is_kept() {
    let Some(etcd) = or_skip(Etcd::start(Release::Current).await) else { return };
    let data = directory();
    let settings = ["node.id=1", "cluster.name=back"];
    let mut node = Broker::on_etcd(data.path(), &etcd.endpoint(), &settings).started();
    client::create_topic(&node.bootstrap(), "t", 1, &[]).await;
    Producer::new(&node.bootstrap(), "t", 0, 100).await.send(3).await;
    node.stop();
    let mut client = etcd.client().await;
    let record = record_of_t(&mut client).await;
    let other = serde_json::json!({"id": 2, "epoch": 1});
    let moved =
        serde_json::json!({"v": 1, "leader": other, "leader_epoch": 1, "isr": [other], "replicas": [2]});
    client.put(record, moved.to_string(), None).await.unwrap();

    let mut accepted = Broker::on_etcd_at(
        "127.0.0.1",
        node.port(),
        data.path(),
        &etcd.endpoint(),
        &[settings[0], settings[1], "etcd.accept.rollback=true"],
    );
    let from = accepted.line_count();
    accepted.start();
    accepted.wait_for_line(from, "a log is kept as a stray");
    accepted.stop();
    node.start();
    // The response means that the broker has applied an image with the record.
    client::create_topic(&node.bootstrap(), "u", 1, &[]).await;
    node.stop();
    let names = std::fs::read_dir(data.path()).unwrap().map(|entry| entry.unwrap().file_name());
    let strays = names.filter(|name| {
        let name = name.to_str().unwrap();
        name.starts_with("t-0.") && name.ends_with("-stray")
    });
    assert_eq!(strays.count(), 1);
}

/// The partitions were moved to this broker, which only their records say. Partition 1 was moved away again,
/// and the record of partition 0 became unreadable.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_of_replica_with_an_unreadable_record_is_kept() {
    let Some(etcd) = or_skip(Etcd::start(Release::Current).await) else { return };
    let data = directory();
    let mut node =
        Broker::on_etcd(data.path(), &etcd.endpoint(), &["node.id=1", "cluster.name=back"]).started();
    client::create_topic(&node.bootstrap(), "t", 2, &[]).await;
    for partition in [0, 1] {
        Producer::new(&node.bootstrap(), "t", partition, 100).await.send(3).await;
    }
    node.stop();
    let mut client = etcd.client().await;
    let topics = client.get("/ketcd/back/topics/name/t", None).await.unwrap();
    let id: serde_json::Value = serde_json::from_slice(topics.kvs()[0].value()).unwrap();
    let id = id["id"].as_str().unwrap();
    let key = format!("/ketcd/back/topics/id/{id}");
    let topic = client.get(key.clone(), None).await.unwrap();
    let mut topic: serde_json::Value = serde_json::from_slice(topic.kvs()[0].value()).unwrap();
    let other = serde_json::json!({"id": 2, "epoch": 1});
    topic["assignment"] = serde_json::json!([[2], [2]]);
    topic["epochs"] = serde_json::json!([{"from": 0, "brokers": [other]}]);
    let moved =
        serde_json::json!({"v": 1, "leader": other, "leader_epoch": 1, "isr": [other], "replicas": [2]});
    let record = |index: i32| format!("/ketcd/back/partitions/{id}/{index:010}");
    client.put(record(0), "garbage", None).await.unwrap();
    client.put(record(1), moved.to_string(), None).await.unwrap();
    client.put(key, topic.to_string(), None).await.unwrap();

    node.start();
    eventually("the log that was moved away is deleted", async || !data.path().join("t-1").exists()).await;
    node.stop();
    assert!(data.path().join("t-0").exists(), "the only copy is deleted");
}
