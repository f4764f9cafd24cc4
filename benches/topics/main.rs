//! What changes, failures and starts cost beside many topics of one partition with three replicas: three
//! brokers of ketcd with an etcd, and three of Apache Kafka. Prints a table with a column for each argument,
//! such as `ketcd:100000` or `kafka:1000`.

#![allow(clippy::expect_used, clippy::unwrap_used, clippy::indexing_slicing, clippy::disallowed_methods)]

mod cluster;
mod requests;

use std::process::Command;
use std::time::{Duration, Instant};

use cluster::{LONG_TIMEOUT, cpu, database_mb, memory_mb, start_ketcd};
use harness::{Cluster, peers, program};
use ketcd::client::messages::metadata_response::MetadataResponseTopic;
use requests::{all_topics, create, delete, name, produce, without_new_leader};
use rustix::process::Signal;
use tokio::time::sleep;

/// Without arguments. Kafka needs an open file for each partition, which 100,000 topics exceed on most
/// machines.
const COLUMNS: [&str; 5] = ["ketcd:1000", "ketcd:10000", "ketcd:100000", "kafka:1000", "kafka:10000"];
/// Topics in one request.
const BATCH: usize = 1_000;
/// Topics that are created one by one.
const SINGLE_CREATIONS: u32 = 200;
/// How long brokers may finish their work before the next measurement, and how long idle brokers are
/// measured.
const IDLE_PERIOD: Duration = Duration::from_secs(20);
/// Topics whose leader is asked for during elections. Asking for all would take the processors from the
/// elections.
const SAMPLE: usize = 40;

/// The cells of one column, with the titles of their rows.
#[derive(Default)]
struct Column(Vec<(&'static str, String)>);

impl Column {
    fn add(&mut self, row: &'static str, cell: String) {
        eprintln!("  {row}: {cell}");
        self.0.push((row, cell));
    }
}

fn shown(time: Duration) -> String {
    match time.as_millis() {
        0..10 => format!("{:.1} ms", time.as_secs_f64() * 1e3),
        millis @ 10..1_000 => format!("{millis} ms"),
        _ => format!("{:.1} s", time.as_secs_f64()),
    }
}

/// The CPU time of the broker that has used the most since `before`.
fn cpu_since(cluster: &Cluster, before: &[Duration]) -> Duration {
    cpu(cluster).iter().zip(before).map(|(now, before)| *now - *before).max().unwrap()
}

/// Waits until all topics have a leader, and this many replicas in sync.
async fn until_in_sync(cluster: &Cluster, replicas: usize) {
    let mut peer = cluster.brokers[&1].peer().await;
    let begun = Instant::now();
    let is_done = |topic: &MetadataResponseTopic| {
        topic.partitions.iter().all(|one| one.leader_id.0 > 0 && one.isr_nodes.len() == replicas)
    };
    while !all_topics(&mut peer).await.iter().all(is_done) {
        assert!(begun.elapsed() < LONG_TIMEOUT, "the ISRs do not get {replicas} replicas");
        sleep(Duration::from_secs(1)).await;
    }
}

async fn create_all(cluster: &Cluster, topics: usize, column: &mut Column) {
    let mut peers = [
        cluster.brokers[&1].peer().await,
        cluster.brokers[&2].peer().await,
        cluster.brokers[&3].peer().await,
    ];
    let numbered = |number| name(format!("tenant_{number}"));
    let begun = Instant::now();
    for first in (0..topics).step_by(BATCH) {
        create(&mut peers[0], (first..topics.min(first + BATCH)).map(numbered)).await;
    }
    produce(&mut peers, &numbered(topics - 1)).await;
    column.add("create all, 1,000 a request", shown(begun.elapsed()));
}

async fn create_one_by_one(cluster: &Cluster, column: &mut Column) {
    let mut peers = [
        cluster.brokers[&1].peer().await,
        cluster.brokers[&2].peer().await,
        cluster.brokers[&3].peer().await,
    ];
    let mut times = Vec::new();
    for number in 0..SINGLE_CREATIONS {
        let topic = name(format!("tenant_used_{number}"));
        let begun = Instant::now();
        create(&mut peers[0], [topic.clone()]).await;
        produce(&mut peers, &topic).await;
        times.push(begun.elapsed());
    }
    times.sort();
    let median = times[times.len() / 2];
    let longest = times[times.len() - 1];
    column
        .add("create one, until acks=all: median, longest", format!("{}, {}", shown(median), shown(longest)));
    let before = cpu(cluster);
    for number in 0..SINGLE_CREATIONS {
        create(&mut peers[0], [name(format!("tenant_unused_{number}"))]).await;
    }
    // With the copy of the metadata, which follows within a second.
    sleep(Duration::from_secs(2)).await;
    column.add("CPU of a broker for one creation", shown(cpu_since(cluster, &before) / SINGLE_CREATIONS));
}

async fn idle(cluster: &Cluster, column: &mut Column) {
    let before = cpu(cluster);
    sleep(IDLE_PERIOD).await;
    let share = cpu_since(cluster, &before).div_duration_f64(IDLE_PERIOD);
    column.add("CPU of an idle broker, of a core", format!("{:.1} %", share * 100.0));
    column.add("memory of a broker (RSS)", format!("{} MB", memory_mb(cluster)));
}

fn list(cluster: &Cluster, column: &mut Column) {
    for (row, command) in
        [("`ketcd topic list`", ["topic", "list"]), ("`ketcd cluster health`", ["cluster", "health"])]
    {
        let mut ketcd = program::command();
        let begun = Instant::now();
        let output = ketcd.args(command).args(["-b", &cluster.brokers[&1].bootstrap()]).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        column.add(row, shown(begun.elapsed()));
    }
}

/// With the start of Java.
fn list_with_kafkas_tool(cluster: &Cluster, column: &mut Column) {
    let mut tool = Command::new("java");
    tool.arg("-cp").arg(peers().join("kafka/lib/*")).arg("org.apache.kafka.tools.TopicCommand");
    let begun = Instant::now();
    let output =
        tool.args(["--list", "--bootstrap-server", &cluster.brokers[&1].bootstrap()]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    column.add("`kafka-topics --list`", shown(begun.elapsed()));
}

fn ask_admin_port(cluster: &Cluster, column: &mut Column) {
    for (row, path) in [("`/metrics`", "metrics"), ("`/readyz`", "readyz")] {
        let begun = Instant::now();
        let (status, body) = cluster.brokers[&1].admin(&format!("/{path}"));
        assert_eq!(status, 200, "{body}");
        column.add(row, shown(begun.elapsed()));
    }
}

/// Kills broker 3. Asks for a sample of its topics, with the first and the last one by id, and then once for
/// all.
async fn kill(cluster: &mut Cluster, column: &mut Column) {
    let mut peer = cluster.brokers[&1].peer().await;
    let led_by = |topics: Vec<MetadataResponseTopic>, leaders: &[i32]| -> Vec<_> {
        let led = topics.into_iter().filter(|topic| leaders.contains(&topic.partitions[0].leader_id.0));
        led.filter_map(|topic| topic.name).collect()
    };
    let led = led_by(all_topics(&mut peer).await, &[3]);
    let ends = led.iter().take(SAMPLE / 10).chain(led.iter().rev().take(SAMPLE / 10));
    let mut waiting: Vec<_> = led.iter().step_by(led.len().div_ceil(SAMPLE)).chain(ends).cloned().collect();
    waiting.sort();
    waiting.dedup();
    let asked = waiting.len();
    let begun = Instant::now();
    let mut first = None;
    // The time until the process has ended is a part of the result.
    cluster.at(3).signal(Signal::KILL);
    let last = loop {
        assert!(begun.elapsed() < LONG_TIMEOUT, "no new leaders");
        sleep(Duration::from_millis(if first.is_none() { 1 } else { 10 })).await;
        waiting = without_new_leader(&mut peer, &waiting, 3).await;
        let now = begun.elapsed();
        first = first.or((waiting.len() < asked).then_some(now));
        if waiting.is_empty() {
            waiting = led_by(all_topics(&mut peer).await, &[3, -1]);
            if waiting.is_empty() {
                break now;
            }
            waiting.truncate(BATCH);
        }
    };
    let replaced = format!("{}, {}", shown(first.unwrap()), shown(last));
    column.add("kill -9: first and last of its leaders replaced", replaced);
    until_in_sync(cluster, 2).await;
    column.add("kill -9: it has left every ISR, to a second", shown(begun.elapsed()));
}

async fn restart(cluster: &mut Cluster, column: &mut Column) {
    let begun = Instant::now();
    cluster.stop(2);
    column.add("stop a broker", shown(begun.elapsed()));
    let begun = Instant::now();
    cluster.at(2).start();
    column.add("start it, until it answers", shown(begun.elapsed()));
    until_in_sync(cluster, 3).await;
    column.add("start it, until it is in every ISR, to a second", shown(begun.elapsed()));
}

async fn delete_some(cluster: &Cluster, column: &mut Column) {
    let names = (0..BATCH).map(|number| name(format!("tenant_{number}")));
    let mut peer = cluster.brokers[&1].peer().await;
    let begun = Instant::now();
    delete(&mut peer, names).await;
    column.add("delete 1,000 in a request", shown(begun.elapsed()));
}

async fn measure(mut cluster: Cluster, topics: usize) -> Column {
    let mut column = Column::default();
    create_all(&cluster, topics, &mut column).await;
    sleep(IDLE_PERIOD).await;
    create_one_by_one(&cluster, &mut column).await;
    sleep(IDLE_PERIOD).await;
    idle(&cluster, &mut column).await;
    list(&cluster, &mut column);
    list_with_kafkas_tool(&cluster, &mut column);
    if let Some(size) = database_mb(&cluster).await {
        ask_admin_port(&cluster, &mut column);
        column.add("etcd's database", format!("{size} MB"));
    }
    kill(&mut cluster, &mut column).await;
    cluster.kill(3);
    cluster.at(3).start();
    until_in_sync(&cluster, 3).await;
    sleep(IDLE_PERIOD).await;
    restart(&mut cluster, &mut column).await;
    sleep(IDLE_PERIOD).await;
    column.add("memory of a broker after all this", format!("{} MB", memory_mb(&cluster)));
    if let Some(size) = database_mb(&cluster).await {
        column.add("etcd's database after all this", format!("{size} MB"));
    }
    delete_some(&cluster, &mut column).await;
    column
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let mut titles: Vec<String> = std::env::args().skip(1).filter(|word| !word.starts_with('-')).collect();
    if titles.is_empty() {
        titles = COLUMNS.map(str::to_owned).into();
    }
    let mut columns = Vec::new();
    for title in &titles {
        eprintln!("{title}");
        let (cluster, topics) = match title.split_once(':') {
            Some(("ketcd", topics)) => (start_ketcd().await, topics),
            Some(("kafka", topics)) => (Cluster::start_kafka().await, topics),
            _ => panic!("{title} is neither ketcd:TOPICS nor kafka:TOPICS"),
        };
        columns.push(measure(cluster, topics.parse().expect("a number of topics")).await.0);
    }
    println!("| topics | {} |\n|---{}|", titles.join(" | ").replace(':', ", "), "|---".repeat(titles.len()));
    for (row, _) in columns.iter().max_by_key(|column| column.len()).unwrap() {
        let cells = columns.iter().map(|column| column.iter().find(|(title, _)| title == row));
        let cells: Vec<&str> = cells.map(|cell| cell.map_or("", |(_, cell)| cell)).collect();
        println!("| {row} | {} |", cells.join(" | "));
    }
}
