//! Thousands of partitions with three replicas: the time to create them, and their cost when idle.

use std::time::{Duration, Instant};

use harness::cluster::Options;
use harness::load::history::History;
use harness::load::leaders::Leaders;
use harness::load::producer::{Producer, ProducerOptions};
use harness::measure::{Measurement, ms};
use harness::{Cluster, TIMEOUT};

const TOPIC: &str = "many";
/// How long idle brokers are measured.
const IDLE_PERIOD: Duration = Duration::from_secs(20);

/// Time from the request that creates a topic to the acks=all acknowledgement of a record in its last
/// partition, in ms.
pub async fn created(partitions: i32) -> f64 {
    let cluster = Cluster::start(crate::options()).await.expect("a cluster");
    create(&cluster, partitions).await
}

async fn create(cluster: &Cluster, partitions: i32) -> f64 {
    // The measured time does not include the producer ID and the first metadata request.
    cluster.create_topic("before", 1, 3, &[]).await;
    cluster.until_in_sync("before").await;
    let history = History::new();
    let begun = Instant::now();
    cluster.create_topic(TOPIC, partitions, 3, &[]).await;
    let leaders = Leaders::new(&cluster.bootstraps(), TOPIC, TIMEOUT, &history);
    leaders.refresh(Duration::ZERO).await;
    let sending =
        ProducerOptions { records: 1, backoff: Duration::from_millis(2), ..ProducerOptions::default() };
    Producer::new(0, partitions - 1, sending, &leaders, &history).send().await;
    assert!(history.errors().is_empty(), "{:?}", history.errors());
    ms(begun.elapsed())
}

/// CPU and memory of brokers with this many idle partitions, each with three replicas.
pub async fn idle(partitions: i32) -> Vec<Measurement> {
    // The default value: it determines how often all partitions are checked.
    let settings = vec!["replica.lag.time.max.ms=30000".to_owned()];
    let cluster = Cluster::start(Options { settings, ..crate::options() }).await.expect("a cluster");
    create(&cluster, partitions).await;
    cluster.until_in_sync(TOPIC).await;
    // Followers need this time to slow down their fetches (up to a sixth of `replica.lag.time.max.ms`, in
    // doubling steps).
    tokio::time::sleep(Duration::from_secs(20)).await;
    let pids: Vec<u32> = cluster.brokers.values().map(|node| node.pid()).collect();
    let before: Vec<f64> = pids.iter().map(|&pid| cpu_seconds(pid)).collect();
    let begun = Instant::now();
    tokio::time::sleep(IDLE_PERIOD).await;
    let watched = begun.elapsed().as_secs_f64();
    let cpu = pids.iter().zip(before).map(|(&pid, before)| (cpu_seconds(pid) - before) / watched * 100.0);
    let memory = pids.iter().map(|&pid| anonymous_mib(pid));
    vec![
        Measurement {
            name: "10,000 idle partitions (RF 3): CPU of each broker",
            unit: "% of a core",
            runs: cpu.collect(),
        },
        Measurement {
            name: "10,000 idle partitions (RF 3): memory of each broker",
            unit: "MiB",
            runs: memory.collect(),
        },
    ]
}

/// User and system time, in seconds.
fn cpu_seconds(pid: u32) -> f64 {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).expect("it lives");
    let after_name = stat.rsplit_once(')').expect("Linux reports it").1;
    let fields: Vec<f64> = after_name
        .split_whitespace()
        .skip(11)
        .take(2)
        .map(|field| field.parse().expect("a number"))
        .collect();
    fields.iter().sum::<f64>() / 100.0
}

/// Anonymous memory, without mapped files.
fn anonymous_mib(pid: u32) -> f64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).expect("it lives");
    let line = status.lines().find(|line| line.starts_with("RssAnon:")).expect("Linux reports it");
    let kib: f64 = line.split_whitespace().nth(1).and_then(|number| number.parse().ok()).expect("a number");
    kib / 1024.0
}
