//! Groups over the network, with the real binary: how long the members of each protocol take to
//! settle, and the cost of commits. `cargo bench -p ketcd --bench groups` prints one line per measurement,
//! with the median, the minimum and the maximum.
//!
//! `KETCD_BENCH_BROKER=tests/setup/kafka-node.sh cargo bench -p ketcd --bench groups` measures Apache Kafka
//! with the same program.

#![allow(clippy::expect_used, clippy::unwrap_used)]

mod commits;

use harness::groups::{self, RebalanceTimes, classic, consumer, streams};
use harness::measure::{Measurement, create, start_broker};
use ketcd::types::Clock;

/// Members per group.
pub const MEMBERS: usize = 100;
/// Partitions of the group's topic.
pub const PARTITIONS: i32 = 1000;
/// The members of the streams group, and the topic that it reads, with a task for each partition.
const THREADS: usize = 20;
const STREAMS_INPUT: (&str, i32) = ("streams-input", 500);
const RUNS: usize = 3;

fn main() {
    let clock = Clock::system();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let mut lone = Vec::new();
        for _ in 0..RUNS {
            lone.push(classic::lone(&clock).await);
        }
        Measurement { name: "a lone consumer on a new broker: to its assignment", unit: "ms", runs: lone }
            .print();
        let data = tempfile::tempdir().unwrap();
        let mut broker = start_broker(data.path(), &[]);
        create(&mut broker.peer().await, groups::TOPIC, PARTITIONS).await;
        create(&mut broker.peer().await, STREAMS_INPUT.0, STREAMS_INPUT.1).await;
        groups::find_coordinator(&mut broker.peer().await).await;

        let names = [
            "classic, 100 members: first join to all synced",
            "classic, 100 members: one leaves, all synced again",
        ];
        rebalances("classic", names, async |group| {
            classic::start_and_leave(&broker, &clock, group, MEMBERS).await
        })
        .await;
        let names = [
            "KIP-848, 100 members, 1,000 partitions: start to settled",
            "KIP-848, 100 members, 1,000 partitions: one leaves, settled",
        ];
        rebalances("consumer", names, async |group| {
            consumer::start_and_leave(&broker, &clock, group, MEMBERS, PARTITIONS).await
        })
        .await;
        let names = [
            "streams, 20 members, 500 tasks: start to settled",
            "streams, 20 members, 500 tasks: one leaves, all tasks assigned",
        ];
        rebalances("streams", names, async |group| {
            streams::start_and_leave(&broker, &clock, group, THREADS, STREAMS_INPUT).await
        })
        .await;

        let rates = commits::rate(&broker, &clock, RUNS).await;
        Measurement {
            name: "commits, one partition each, 64 connections",
            unit: "/s",
            runs: rates.per_second,
        }
        .print();
        Measurement {
            name: "commits for a second of the broker's CPU",
            unit: "",
            runs: rates.per_cpu_second,
        }
        .print();
        broker.stop();
        commits::load(&clock).await.print();
    });
}

/// Runs `measure` with a new group each time, and prints its two times under their `names`.
async fn rebalances(protocol: &str, names: [&'static str; 2], measure: impl AsyncFn(&str) -> RebalanceTimes) {
    let mut times = [Vec::new(), Vec::new()];
    for run in 0..RUNS {
        let RebalanceTimes { start_ms, leave_ms } = measure(&format!("{protocol}-{run}")).await;
        times[0].push(start_ms);
        times[1].push(leave_ms);
    }
    for (name, runs) in names.into_iter().zip(times) {
        Measurement { name, unit: "ms", runs }.print();
    }
}
