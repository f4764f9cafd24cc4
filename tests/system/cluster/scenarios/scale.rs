//! A cluster grows from one broker to three and then five, and shrinks to three, under load.

use std::time::Duration;

use harness::client::{self, View, text};
use harness::cluster::Options;
use harness::load::faults::{self, InjectedFaults};
use harness::load::{Load, TOPIC, Workload};
use harness::{Cluster, eventually, scenario};
use ketcd::client::messages::FindCoordinatorRequest;
use ketcd::protocol::error::ErrorCode;

use super::cluster;

const OFFSETS: &str = "__consumer_offsets";
const PARTITIONS: i32 = 12;
const THROTTLE: &str = "follower.replication.throttled.rate";

#[test]
fn adding_and_removing_brokers_loses_no_record() {
    scenario::run(async {
        // A small limit, so that moving all replicas takes several rounds.
        let settings = vec!["max.moving.partitions=3".to_owned()];
        let Some(mut cluster) = cluster(Options { brokers: 1, settings, ..Options::default() }).await else {
            return;
        };
        // The load is slow, because the test waits twice: new brokers get replicas, and internal topics get
        // more of them, once no broker joined or left for 30 s.
        let slow = Workload { rest: Duration::from_secs(1), clients: 1, ..Workload::default() };
        let load = Load::start(&cluster, Workload { replicas: 1, partitions: PARTITIONS, ..slow }).await;
        make_offsets_topic(&cluster).await;

        for id in [2, 3] {
            cluster.add(id).await;
        }
        let window = load.window("while three brokers share");
        let (_, output) = ketcd(&cluster, &["cluster", "rebalance", "--dry-run"]);
        assert!(output.contains("would be copied"), "{output}");
        let (_, plain) = ketcd(&cluster, &["cluster", "rebalance", "--dry-run", "-o", "plain"]);
        let row = plain.lines().find(|line| line.starts_with(TOPIC));
        assert_eq!(row.map(|row| row.split('\t').count()), Some(4), "{plain}");
        assert_eq!(
            shares(&cluster.view(TOPIC).await, 1),
            (PARTITIONS as usize, PARTITIONS as usize),
            "a dry run"
        );
        succeeds(&cluster, &["cluster", "rebalance", "--wait", "2m"]);
        load.progress(&window).await;
        cluster.until(OFFSETS, "three replicas of internal topics", replicated).await;
        cluster.until_in_sync(OFFSETS).await;

        // Brokers rebalance automatically once that is enabled.
        set(&cluster, "auto.replica.rebalance.enable", "true").await;
        for id in [4, 5] {
            cluster.add(id).await;
        }
        let window = load.window("while five brokers share");
        until_even(&cluster).await;
        load.progress(&window).await;

        let window = load.window("while two brokers are emptied");
        for id in ["4", "5"] {
            succeeds(&cluster, &["cluster", "drain", id, "--replicas", "--wait", "2m"]);
        }
        for topic in [TOPIC, OFFSETS] {
            let view = cluster.view(topic).await;
            for id in [4, 5] {
                assert_eq!(shares(&view, id), (0, 0), "{topic} on {id}");
            }
        }
        let (status, output) = ketcd(&cluster, &["cluster", "drain", "3", "--replicas"]);
        assert!(status != 0 && output.contains("cannot leave") && output.contains(OFFSETS), "{output}");
        load.progress(&window).await;
        for id in [4, 5] {
            let status = cluster.stop(id);
            assert!(status.success(), "{status:?}");
            cluster.brokers.remove(&id);
        }
        load.progress(&load.window("with three brokers again")).await;
        succeeds(&cluster, &["cluster", "health"]);
        load.finish(&mut cluster).await;
    });
}

#[test]
fn rebalance_respects_throttle_and_continues_after_controller_change() {
    scenario::run(async {
        let Some(mut cluster) = cluster(Options::default()).await else { return };
        let load = Load::start(&cluster, Workload { partitions: PARTITIONS, ..Workload::default() }).await;
        load.progress(&load.window("records in every partition")).await;
        cluster.add(4).await;
        // The first fetch answer uses up the throttled rate for hours, so no new replica gets in sync.
        set(&cluster, THROTTLE, "1").await;
        succeeds(&cluster, &["cluster", "rebalance"]);
        let moves = |view: &View| view.partitions.values().any(|partition| partition.replicas.len() == 4);
        cluster.until(TOPIC, "replicas move", moves).await;
        let controller = cluster.controller().await;
        faults::kill(&mut cluster, &load, controller, &mut InjectedFaults::default()).await;
        let view = cluster.view(TOPIC).await;
        assert!(view.partitions.values().all(|partition| !partition.isr.contains(&4)), "{view:#?}");
        set(&cluster, THROTTLE, &i64::MAX.to_string()).await;
        succeeds(&cluster, &["cluster", "rebalance", "--wait", "2m"]);
        until_even(&cluster).await;
        load.finish(&mut cluster).await;
    });
}

/// The numbers of replicas and of leaderships of a broker.
fn shares(view: &View, id: i32) -> (usize, usize) {
    let held = view.partitions.values().filter(|partition| partition.replicas.contains(&id)).count();
    (held, view.led_by(id).len())
}

/// Waits until the brokers' numbers of replicas differ by at most one, and each broker leads a partition.
async fn until_even(cluster: &Cluster) {
    eventually("the brokers have even shares", async || {
        let views = [cluster.view(TOPIC).await, cluster.view(OFFSETS).await];
        let share = |id: i32| {
            let each = views.iter().map(|view| shares(view, id));
            each.fold((0, 0), |sum, one| (sum.0 + one.0, sum.1 + one.1))
        };
        let all: Vec<(usize, usize)> = cluster.ids().into_iter().map(share).collect();
        let least = all.iter().map(|(replicas, _)| *replicas).min().expect("a broker");
        let is_even = all.iter().all(|(replicas, leads)| *replicas <= least + 1 && *leads > 0);
        is_even.then_some(()).ok_or_else(|| format!("replicas and leaderships of each broker: {all:?}"))
    })
    .await;
}

fn replicated(view: &View) -> bool {
    !view.partitions.is_empty() && view.partitions.values().all(|partition| partition.replicas.len() == 3)
}

/// The first FindCoordinator request creates the topic.
async fn make_offsets_topic(cluster: &Cluster) {
    let mut peer = cluster.brokers[&1].peer().await;
    let request = FindCoordinatorRequest::default().with_key_type(0).with_coordinator_keys(vec![text("g")]);
    peer.call_at(&request, 4).await.unwrap();
    cluster.until(OFFSETS, "internal topics are there", |view| !view.partitions.is_empty()).await;
}

/// Changes a dynamic configuration key of all brokers.
async fn set(cluster: &Cluster, key: &str, value: &str) {
    let bootstrap = cluster.brokers[&1].bootstrap();
    let (code, message) =
        client::alter_config(&bootstrap, (client::BROKER, ""), key, Some(value)).await.unwrap();
    assert_eq!(code, ErrorCode::None, "{message}");
}

/// Runs a ketcd command against the cluster. Returns its exit code and output.
fn ketcd(cluster: &Cluster, arguments: &[&str]) -> (i32, String) {
    let ended = cluster.brokers[&1].run(arguments);
    (ended.code, ended.stdout + &ended.stderr)
}

fn succeeds(cluster: &Cluster, arguments: &[&str]) {
    let (status, output) = ketcd(cluster, arguments);
    eprintln!("ketcd {}:\n{output}", arguments.join(" "));
    assert_eq!(status, 0, "{output}");
}
