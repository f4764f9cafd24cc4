//! Transactions over the network, with the real binary: transactions per second, latency of the commit, the
//! broker's CPU, and how long a coordinator takes to load a million transactional ids.
//! `cargo bench -p ketcd --bench transactions` prints one line per measurement.
//!
//! `KETCD_BENCH_BROKER=tests/setup/kafka-node.sh cargo bench -p ketcd --bench transactions` measures Apache
//! Kafka with the same program.

#![allow(clippy::expect_used, clippy::unwrap_used, clippy::indexing_slicing)]

use std::process::Command;
use std::time::Duration;

use harness::measure::{Measurement, ms, start_broker};
use harness::{Broker, TIMEOUT};
use ketcd::client::messages::{
    DescribeTransactionsRequest, FindCoordinatorRequest, InitProducerIdRequest, TransactionalId,
};
use ketcd::client::{BrokerConn, StrBytes};
use ketcd::types::Clock;

/// Runs of each measurement.
const RUNS: usize = 3;
const CONNECTIONS: usize = 64;
/// Retriable coordinator errors: load in progress, not available, not coordinator.
const RETRIABLE_ERRORS: [i16; 3] = [14, 15, 16];

fn main() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let data = tempfile::tempdir().unwrap();
    let mut broker = start_broker(data.path(), &[]);
    for (producers, names) in [
        (
            "1",
            [
                "one producer: transactions",
                "one producer: commit, p50",
                "one producer: commit, p99",
                "one producer: broker CPU per transaction",
            ],
        ),
        (
            "16",
            [
                "16 producers: transactions",
                "16 producers: commit, p50",
                "16 producers: commit, p99",
                "16 producers: broker CPU per transaction",
            ],
        ),
    ] {
        let runs: Vec<_> = (0..RUNS).map(|_| perf(&broker, producers)).collect();
        let [per_second, p50, p99, cpu] = names;
        let mark = |name, unit, at: usize| {
            let runs = runs.iter().map(|run| run[at]).collect();
            Measurement { name, unit, runs }.print();
        };
        mark(per_second, "/s", 0);
        mark(p50, "us", 1);
        mark(p99, "us", 2);
        mark(cpu, "us", 3);
    }
    broker.stop();
    runtime.block_on(load()).print();
}

/// Transactions of 100 records of 1 KiB over four partitions: number per second, median and 99th percentile
/// of the commit, CPU of each.
fn perf(broker: &Broker, producers: &str) -> [f64; 4] {
    let output = Command::new(env!("CARGO_BIN_EXE_ketcd"))
        .args([
            "perf",
            "transactions",
            "-p",
            "4",
            "--producers",
            producers,
            "--duration",
            "5s",
            "--warmup",
            "5s",
        ])
        .args(["-o", "json", "-b", &broker.bootstrap(), "--pid", &broker.pid().to_string()])
        .output()
        .expect("it runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).expect("a report");
    let number = |value: &serde_json::Value| value.as_f64().expect("a number");
    let cpu = number(&report["broker_process"]["cpu_seconds"]) / number(&report["requests"]);
    let latency = &report["latency_us"];
    [number(&report["requests_per_second"]), number(&latency["p50"]), number(&latency["p99"]), cpu * 1e6]
}

fn id(number: usize) -> TransactionalId {
    TransactionalId(StrBytes::from_string(format!("bench-{number}")))
}

/// Creates transactional ids in the only partition of the coordinator and restarts the broker. Measures the
/// time until it describes one.
async fn load() -> Measurement {
    let ids = std::env::var("KETCD_BENCH_IDS").map_or(1_000_000, |ids| ids.parse().expect("a number"));
    let data = tempfile::tempdir().unwrap();
    let start = || start_broker(data.path(), &["--set", "transaction.state.log.num.partitions=1"]);
    let mut broker = start();
    let find = FindCoordinatorRequest::default()
        .with_key_type(1)
        .with_coordinator_keys(vec![StrBytes::from_static_str("any")]);
    let mut peer = broker.peer().await;
    while peer.call_within(&find, 4, TIMEOUT).await.expect("an answer").coordinators[0].error_code != 0 {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let mut writers = tokio::task::JoinSet::new();
    for writer in 0..CONNECTIONS {
        let mut peer = broker.peer().await;
        writers.spawn(async move {
            for number in (writer..ids).step_by(CONNECTIONS) {
                init(&mut peer, number).await;
            }
        });
    }
    writers.join_all().await;
    broker.stop();
    let clock = Clock::system();
    let mut runs = Vec::new();
    for _ in 0..RUNS {
        let mut broker = start();
        let mut peer = broker.peer().await;
        let begun = clock.moment();
        let request = DescribeTransactionsRequest::default().with_transactional_ids(vec![id(ids - 1)]);
        loop {
            let response = peer.call_within(&request, 0, TIMEOUT).await.expect("an answer");
            match response.transaction_states[0].error_code {
                0 => break,
                code => assert!(RETRIABLE_ERRORS.contains(&code), "describe: error {code}"),
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        runs.push(ms(clock.moment() - begun));
        broker.stop();
    }
    Measurement { name: "1,000,000 transactional ids loaded after a restart", unit: "ms", runs }
}

async fn init(peer: &mut BrokerConn, number: usize) {
    let request = InitProducerIdRequest::default()
        .with_transactional_id(Some(id(number)))
        .with_transaction_timeout_ms(60_000);
    loop {
        let response = peer.call_within(&request, 4, TIMEOUT).await.expect("an answer");
        match response.error_code {
            0 => return,
            code => assert!(RETRIABLE_ERRORS.contains(&code), "init: error {code}"),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
