//! Runs clients on one topic while the test injects faults, and checks their histories at the end.

pub mod agent;
pub mod checker;
pub mod disk_faults;
pub mod faults;
pub mod group;
pub mod health;
pub mod history;
pub mod leaders;
pub mod producer;
pub mod reader;
pub mod replicas;
mod target;
pub mod tiers;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinHandle;

use self::agent::{Agent, Family};
use self::checker::{FINAL, Report};
use self::history::{History, Op, State, now_ms};
use self::leaders::Leaders;
use self::producer::{Producer, ProducerOptions};
use self::reader::Reader;
pub use self::target::Target;
use crate::{TIMEOUT, client, eventually, pause, skip};

/// How long the clients wait for metadata before they ask the next broker.
const METADATA_TIMEOUT: Duration = Duration::from_secs(1);
/// The topic that all clients use.
pub const TOPIC: &str = "t";
/// The number of the first producer that sends everything once.
const FIRST_PRODUCER_WITHOUT_RETRIES: i64 = 500;
/// Acknowledged sends that count as progress of a cluster, which it must make during and after each fault.
pub const PROGRESS: u64 = 100;
/// Acknowledged sends after which the raw producers count as being at full pace.
const WARM_UP_SENDS: u64 = 12;
/// How long clients keep trying where nothing may be acknowledged.
const NO_ACK_PERIOD: Duration = Duration::from_secs(2);

/// The clients to run, and their topic.
#[derive(Clone)]
pub struct Workload {
    pub partitions: i32,
    pub replicas: i16,
    /// Idempotent producers for each partition.
    pub producers: i64,
    pub sending: ProducerOptions,
    /// Producers that send once, one for each of the first partitions.
    pub once: i32,
    /// What raw producers add to their pause, except at the moment of a fault ([`Load::at_full_pace`]).
    pub rest: Duration,
    /// The pace of each family of real clients; 0: no real clients. Up to about 50, each sends so often per
    /// second to every partition; above that, its batches grow.
    pub clients: u32,
    pub configs: Vec<(&'static str, &'static str)>,
    /// `client.rack` of each family's consumer; empty for none.
    pub rack_of: fn(Family) -> &'static str,
}

impl Workload {
    /// A load that is at full pace all the time. It is too much for unoptimised brokers that share a machine
    /// with other tests.
    pub fn at_full_pace() -> Self {
        Self { rest: Duration::ZERO, clients: 200, ..Self::default() }
    }
}

impl Default for Workload {
    fn default() -> Self {
        Self {
            partitions: 6,
            replicas: 3,
            producers: 1,
            sending: ProducerOptions::default(),
            once: 2,
            rest: Duration::from_millis(250),
            clients: 3,
            configs: vec![("segment.bytes", "1048576"), ("retention.ms", "-1")],
            rack_of: |_| "",
        }
    }
}

/// The running clients.
pub struct Load {
    pub history: Arc<History>,
    pub leaders: Arc<Leaders>,
    work: Workload,
    stop: Arc<AtomicBool>,
    is_at_full_pace: watch::Sender<bool>,
    senders: Vec<JoinHandle<()>>,
    readers: Vec<(i32, Arc<AtomicI64>, JoinHandle<bool>)>,
    agents: Vec<Agent>,
    clients_stopped: bool,
}

/// A period in which acknowledged sends are counted.
#[derive(Clone)]
pub struct Window {
    name: String,
    acked: BTreeMap<i32, u64>,
    partitions: Vec<i32>,
}

impl Load {
    /// Creates the topic, starts all clients and waits until every partition makes progress.
    pub async fn start(cluster: &impl Target, work: Workload) -> Self {
        let topic = client::new_topic(TOPIC, work.partitions, work.replicas, &work.configs);
        client::create_on(&cluster.answering(), topic).await;
        client::until_in_sync(&cluster.answering(), TOPIC).await;
        let history = History::new();
        let agents = start_agents(cluster, &work, &history).await;
        let leaders = Leaders::new(&cluster.bootstraps(), TOPIC, METADATA_TIMEOUT, &history);
        leaders.refresh(Duration::ZERO).await;
        let stop = Arc::new(AtomicBool::new(false));
        let is_at_full_pace = watch::Sender::new(false);
        let run = |producer| {
            tokio::spawn(send(producer, work.rest, is_at_full_pace.subscribe(), Arc::clone(&stop)))
        };
        let mut senders = Vec::new();
        for partition in 0..work.partitions {
            for turn in 0..work.producers {
                let number = i64::from(partition) + turn * i64::from(work.partitions);
                let producer = Producer::new(number, partition, work.sending, &leaders, &history);
                senders.push(run(producer));
            }
        }
        for partition in 0..work.once.min(work.partitions) {
            let number = FIRST_PRODUCER_WITHOUT_RETRIES + i64::from(partition);
            let sending =
                ProducerOptions { idempotent: false, pause: Duration::from_millis(40), ..work.sending };
            let producer = Producer::new(number, partition, sending, &leaders, &history);
            senders.push(run(producer));
        }
        let mut readers = Vec::new();
        for partition in 0..work.partitions {
            let reader = Reader::new("reader", partition, &leaders, &history);
            let end = Arc::new(AtomicI64::new(-1));
            readers.push((partition, Arc::clone(&end), tokio::spawn(reader.run(end))));
        }
        let load = Self {
            history,
            leaders,
            work,
            stop,
            is_at_full_pace,
            senders,
            readers,
            agents,
            clients_stopped: false,
        };
        load.progress(&load.window("start of the load")).await;
        load
    }

    /// The families of real clients that run.
    pub fn families(&self) -> Vec<Family> {
        self.agents.iter().map(|agent| agent.family).collect()
    }

    /// Starts a window over all partitions.
    pub fn window(&self, name: &str) -> Window {
        self.window_of(name, (0..self.work.partitions).collect())
    }

    /// Starts a window over some partitions.
    pub fn window_of(&self, name: &str, partitions: Vec<i32>) -> Window {
        let acked = self.history.acked_by_partition();
        Window { name: name.to_owned(), acked, partitions }
    }

    /// Acknowledged sends since the start of a window: in total, and in the slowest partition.
    fn acked_in(&self, window: &Window) -> (u64, u64) {
        let now = self.history.acked_by_partition();
        let at = |all: &BTreeMap<i32, u64>, partition: &i32| all.get(partition).copied().unwrap_or_default();
        let each = window.partitions.iter().map(|p| at(&now, p) - at(&window.acked, p));
        (each.clone().sum(), each.min().unwrap_or_default())
    }

    /// Waits until every partition of a window has made progress. A test without progress proves nothing.
    pub async fn progress(&self, window: &Window) {
        eventually(&format!("progress: {}", window.name), async || {
            let (all, least) = self.acked_in(window);
            (all >= PROGRESS && least >= 3).then_some(()).ok_or_else(|| {
                let view = self.leaders.view();
                let errors = self.history.errors();
                format!(
                    "{all} acknowledged sends, {least} in the slowest partition\n{view:?}\nerrors: {errors:?}"
                )
            })
        })
        .await;
    }

    /// Causes a fault while the raw producers do not rest, so that it meets requests and records that are not
    /// yet replicated.
    pub async fn at_full_pace<T>(&self, fault: impl FnOnce() -> T) -> T {
        let before = self.history.acked().0;
        self.is_at_full_pace.send_replace(true);
        eventually("the producers are at full pace", async || {
            self.history.acked().0 >= before + WARM_UP_SENDS
        })
        .await;
        let result = fault();
        self.is_at_full_pace.send_replace(false);
        result
    }

    /// Asserts that these partitions refuse records for lack of replicas, and acknowledge none that is sent
    /// from now on. Each needs a producer that sends once. Earlier sends do not count: a slow client may note
    /// their acknowledgement late.
    pub async fn assert_no_acks(&self, partitions: &[i32]) {
        let since = now_ms();
        let results = || {
            let mut first_sent = BTreeMap::new();
            let mut results = Vec::new();
            for entry in self.history.entries() {
                let Op::Send { state, partition, producer, first, count, why, .. } = entry.op else {
                    continue;
                };
                if state == State::Invoke && entry.at > since && partitions.contains(&partition) {
                    first_sent.entry(producer).or_insert(first);
                } else if first_sent.get(&producer).is_some_and(|&from| first + count > from) {
                    assert_ne!(
                        state,
                        State::Ok,
                        "partition {partition} acknowledged a send of {}",
                        entry.client
                    );
                    results.push((partition, why));
                }
            }
            results
        };
        eventually("every partition refuses a send", async || {
            let results = results();
            partitions
                .iter()
                .all(|&partition| results.contains(&(partition, Some("NotEnoughReplicas".to_owned()))))
        })
        .await;
        // The length of the fault.
        pause(NO_ACK_PERIOD).await;
        results();
    }

    /// Stops the raw producers. All consumers continue.
    pub async fn senders_stop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        for sender in self.senders.drain(..) {
            sender.await.expect("a producer");
        }
    }

    /// Stops the producers of the real clients. Their consumers continue.
    pub async fn clients_stop(&mut self) {
        if std::mem::replace(&mut self.clients_stopped, true) {
            return;
        }
        for agent in &mut self.agents {
            agent.tell("stop");
        }
        for agent in &mut self.agents {
            if !agent.done("stop", TIMEOUT * 3).await {
                let why = format!("{:?} does not stop", agent.family);
                self.history.note("the test", Op::Error { why });
            }
        }
    }

    /// Aborts the raw producers: the results of requests in flight stay unknown.
    pub fn senders_stop_hard(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        for sender in self.senders.drain(..) {
            sender.abort();
        }
    }

    /// Ends all faults, and stops the producers when they make progress and all replicas are in sync under
    /// their load.
    pub async fn stop_producers_after_recovery(&mut self, cluster: &mut impl Target) {
        cluster.heal();
        if !self.stop.load(Ordering::Relaxed) {
            self.progress(&self.window("after the last fault")).await;
        }
        client::until_in_sync(&cluster.answering(), TOPIC).await;

        self.senders_stop().await;
        self.clients_stop().await;
    }

    /// Ends the load after the last fault: waits until all replicas are in sync, reads every partition to its
    /// end and checks the history.
    pub async fn finish(mut self, cluster: &mut impl Target) -> Report {
        self.stop_producers_after_recovery(cluster).await;

        let agents = std::mem::take(&mut self.agents);
        let ends = self.leaders.ends().await;
        for (partition, end, _) in &self.readers {
            end.store(ends[partition], Ordering::Relaxed);
        }
        for (partition, _, reader) in std::mem::take(&mut self.readers) {
            if !reader.await.expect("a reader") {
                self.fail(format!("{partition} is not read to its end"));
            }
        }
        for mut agent in agents {
            agent.tell(&format!("drain {}", serde_json::to_string(&ends).unwrap()));
            if !agent.done("drain", TIMEOUT).await {
                self.fail(format!("{:?} does not read to the ends {ends:?}", agent.family));
            }
        }
        for (&partition, &end) in &ends {
            let reader = Reader::new(FINAL, partition, &self.leaders, &self.history);
            if !reader.run(Arc::new(AtomicI64::new(end))).await {
                self.fail(format!("{partition} cannot be read back"));
            }
        }

        self.note_view(cluster).await;
        let entries = self.history.entries();
        let report =
            tokio::task::spawn_blocking(move || checker::check(&entries)).await.expect("the checker");
        eprintln!("{report}");
        if !report.violations.is_empty() {
            panic!("{report}{}", self.history.keep());
        }

        cluster.assert_all_well();
        let is_tiered = tiers::is_enabled(&self.work.configs);
        replicas::assert_identical(cluster, TOPIC, self.work.partitions, is_tiered).await;
        cluster.assert_etcd_is_tidy().await;
        report
    }

    /// Adds a failure to the history, for the report of the checker.
    fn fail(&self, why: String) {
        self.history.note("the test", Op::Error { why });
    }

    /// Records the leaders that each broker reports.
    async fn note_view(&self, cluster: &impl Target) {
        for address in cluster.answering() {
            let view = client::ask(&address, TOPIC).await.unwrap_or_default();
            for (partition, known) in view.partitions {
                let op = Op::Leader { partition, leader: known.leader, epoch: known.epoch };
                self.history.note(&format!("broker-{address}"), op);
            }
        }
    }
}

/// Starts the real clients one after the other, and waits for an acknowledged send of each: a JVM would
/// otherwise miss the first faults.
async fn start_agents(cluster: &impl Target, work: &Workload, history: &Arc<History>) -> Vec<Agent> {
    if work.clients == 0 {
        return Vec::new();
    }

    let mut agents = Vec::new();
    for family in Family::ALL {
        let arguments = [
            "all".to_owned(),
            cluster.bootstraps().join(","),
            TOPIC.to_owned(),
            work.partitions.to_string(),
            family.first_producer().to_string(),
            work.clients.to_string(),
            (work.rack_of)(family).to_owned(),
        ];
        match Agent::start(family, &arguments.each_ref().map(String::as_str), history) {
            Ok(started) => agents.push(started),
            Err(why) => {
                skip(&format!("a family of clients, {family:?}: {why}"));
                continue;
            }
        }
        let producers = family.first_producer()..family.first_producer() + i64::from(work.partitions);
        let is_its_ack = |op: &Op| match op {
            Op::Send { state: State::Ok, producer, .. } => producers.contains(producer),
            _ => false,
        };
        eventually(&format!("a send of {family:?} is acknowledged"), async || history.has(is_its_ack)).await;
    }
    agents
}

/// Sends until `stop` is set, and rests after each batch unless the load is at full pace.
async fn send(
    mut producer: Producer,
    rest: Duration,
    mut is_at_full_pace: watch::Receiver<bool>,
    stop: Arc<AtomicBool>,
) {
    while !stop.load(Ordering::Relaxed) {
        producer.send().await;
        pause(producer.sending.pause).await;
        tokio::time::timeout(rest, is_at_full_pace.wait_for(|&is| is)).await.ok();
    }
}
