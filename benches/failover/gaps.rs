//! The longest gap between two acknowledgements of a partition.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use harness::cluster::Options;
use harness::load::history::{History, Op, State};
use harness::load::leaders::Leaders;
use harness::load::producer::{Producer, ProducerOptions};
use harness::{Cluster, client};

const TOPIC: &str = "gaps";
const PARTITIONS: i32 = 30;
/// How long acknowledgements are recorded before and after the fault.
const RECORDED_AROUND_FAULT: Duration = Duration::from_secs(2);
/// How long an answer may take before the leader is looked up again: a paused broker does not answer.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(250);

/// The fault to cause.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The baseline: latency of the machine and its other load.
    Nothing,
    Kill,
    Stop,
    Pause,
    EtcdLeader,
}

impl Fault {
    pub const ALL: [Self; 5] = [Self::Nothing, Self::Kill, Self::Stop, Self::Pause, Self::EtcdLeader];

    /// The command-line argument that selects this fault.
    pub const fn mark(self) -> &'static str {
        match self {
            Self::Nothing => "nothing",
            Self::Kill => "kill",
            Self::Stop => "stop",
            Self::Pause => "pause",
            Self::EtcdLeader => "etcd",
        }
    }

    pub const fn name(self) -> &'static str {
        match self {
            Self::Nothing => "longest gap between acks: nothing happens",
            Self::Kill => "longest gap between acks: kill -9 of a leader's broker",
            Self::Stop => "longest gap between acks: graceful stop of a leader's broker",
            Self::Pause => "longest gap between acks: SIGSTOP of a leader's broker (lease 9 s)",
            Self::EtcdLeader => "longest gap between acks: etcd's leader killed",
        }
    }
}

/// Runs once; returns the longest gap of all partitions, in ms.
pub async fn longest(fault: Fault) -> f64 {
    let options = Options { etcds: 3, ..crate::options() };
    let mut cluster = Cluster::start(options).await.expect("a cluster");
    cluster.create_topic(TOPIC, PARTITIONS, 3, &[]).await;
    cluster.until_in_sync(TOPIC).await;
    let history = History::new();
    let leaders = Leaders::new(&cluster.bootstraps(), TOPIC, REQUEST_TIMEOUT, &history);
    leaders.refresh(Duration::ZERO).await;
    let sending = ProducerOptions {
        records: 1,
        pause: Duration::from_millis(2),
        patience: REQUEST_TIMEOUT,
        backoff: Duration::from_millis(5),
        ..ProducerOptions::default()
    };
    let stop = Arc::new(AtomicBool::new(false));
    let mut producers = Vec::new();
    for partition in 0..PARTITIONS {
        let producer = Producer::new(i64::from(partition), partition, sending, &leaders, &history);
        producers.push(tokio::spawn(producer.run(Arc::clone(&stop))));
    }
    tokio::time::sleep(RECORDED_AROUND_FAULT).await;
    let view = cluster.view(TOPIC).await;
    let leader = view.partitions[&0].leader;
    match fault {
        Fault::Nothing => {}
        Fault::Kill => cluster.kill(leader),
        Fault::Stop => assert!(cluster.stop(leader).success()),
        Fault::Pause => cluster.freeze(leader),
        Fault::EtcdLeader => {
            let leader = cluster.etcd.leader().await;
            cluster.etcd.member(leader).kill();
        }
    }
    if !matches!(fault, Fault::Nothing | Fault::EtcdLeader) {
        let elsewhere = |view: &client::View| view.led_by(leader).is_empty();
        let others = cluster.ids().into_iter().find(|&id| id != leader).expect("three brokers");
        while !cluster.view_of(others, TOPIC).await.is_some_and(|view| elsewhere(&view)) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
    tokio::time::sleep(RECORDED_AROUND_FAULT).await;
    stop.store(true, Ordering::Relaxed);
    for producer in producers {
        producer.await.expect("a producer");
    }
    longest_gap(&history)
}

fn longest_gap(history: &History) -> f64 {
    let mut last = BTreeMap::new();
    let mut longest = 0;
    for entry in history.entries() {
        if let Op::Send { state: State::Ok, partition, .. } = entry.op
            && let Some(before) = last.insert(partition, entry.at)
        {
            longest = longest.max(entry.at.saturating_sub(before));
        }
    }
    assert_eq!(last.len(), PARTITIONS as usize, "every partition was written to");
    longest as f64
}
