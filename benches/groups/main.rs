//! Groups over the network, with the real binary: how long a hundred members take to settle, in both
//! protocols, and the cost of commits. `cargo bench -p ketcd --bench groups` prints one line per measurement,
//! with the median, the minimum and the maximum.
//!
//! `KETCD_BENCH_BROKER=tests/setup/kafka-node.sh cargo bench -p ketcd --bench groups` measures Apache Kafka
//! with the same program.

#![allow(clippy::expect_used, clippy::unwrap_used)]

mod commits;

use harness::groups::{self, classic, consumer};
use harness::measure::{Measurement, start_broker};
use ketcd::types::Clock;

/// Members per group.
pub const MEMBERS: usize = 100;
/// Partitions of the group's topic.
pub const PARTITIONS: i32 = 1000;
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
        harness::measure::create(&mut broker.peer().await, groups::TOPIC, PARTITIONS).await;
        groups::find_coordinator(&mut broker.peer().await).await;
        let mut start = Vec::new();
        let mut leave = Vec::new();
        for run in 0..RUNS {
            let marks = classic::start_and_leave(&broker, &clock, &format!("classic-{run}"), MEMBERS).await;
            start.push(marks.start_ms);
            leave.push(marks.leave_ms);
        }
        Measurement { name: "classic, 100 members: first join to all synced", unit: "ms", runs: start }
            .print();
        Measurement { name: "classic, 100 members: one leaves, all synced again", unit: "ms", runs: leave }
            .print();
        let mut start = Vec::new();
        let mut leave = Vec::new();
        for run in 0..RUNS {
            let marks =
                consumer::start_and_leave(&broker, &clock, &format!("consumer-{run}"), MEMBERS, PARTITIONS)
                    .await;
            start.push(marks.start_ms);
            leave.push(marks.leave_ms);
        }
        Measurement {
            name: "KIP-848, 100 members, 1,000 partitions: start to settled",
            unit: "ms",
            runs: start,
        }
        .print();
        Measurement {
            name: "KIP-848, 100 members, 1,000 partitions: one leaves, settled",
            unit: "ms",
            runs: leave,
        }
        .print();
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
