//! Three brokers on this machine: how long nothing is acknowledged when a broker is killed, paused or
//! stopped, or when etcd loses its leader; how long it takes to create many partitions; and the cost of many
//! idle partitions. Run all measurements with `cargo bench -p ketcd --bench failover`, or add names to run
//! only some (`nothing`, `kill`, `stop`, `pause`, `etcd`, `librdkafka`, `java`, `kafka-python`, `create`,
//! `idle`). Each prints one line with the median, the minimum and the maximum.
//!
//! A gap is the longest time between two acknowledgements of any one partition, as its producer measures it:
//! failure detection, election, and finding the new leader. Producers without a leader request metadata every
//! few milliseconds. The measurements named after a client library use that library with its default
//! settings.

#![allow(
    clippy::expect_used,
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::cast_possible_truncation,
    clippy::disallowed_methods
)]

mod clients;
mod gaps;
mod many;

use harness::cluster::{Options, REPLICA_LAG};
use harness::measure::{Measurement, rounds};

/// Brokers with the default lease, which is also Kafka's.
fn options() -> Options {
    Options { session_ttl: ketcd::metadata::SESSION_TTL, replica_lag: REPLICA_LAG, ..Options::default() }
}

fn main() {
    // `cargo bench` adds `--bench`.
    let asked: Vec<String> =
        std::env::args().skip(1).filter(|argument| !argument.starts_with("--")).collect();
    let wanted = |name: &str| asked.is_empty() || asked.iter().any(|argument| argument == name);
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    runtime.block_on(async {
        for fault in gaps::Fault::ALL {
            if wanted(fault.mark()) {
                let mut runs = Vec::new();
                for _ in 0..rounds() {
                    runs.push(gaps::longest(fault).await);
                }
                Measurement { name: fault.name(), unit: "ms", runs }.print();
            }
        }
        for client in clients::Client::ALL {
            if wanted(client.mark()) {
                Measurement { name: client.name(), unit: "ms", runs: clients::longest(client).await }.print();
            }
        }
        for (name, partitions) in [
            ("1,000 partitions (RF 3): created, and the last one written to", 1_000),
            ("10,000 partitions (RF 3): created, and the last one written to", 10_000),
        ] {
            if wanted("create") {
                let mut runs = Vec::new();
                for _ in 0..rounds() {
                    runs.push(many::created(partitions).await);
                }
                Measurement { name, unit: "ms", runs }.print();
            }
        }
        if wanted("idle") {
            many::idle(10_000).await.into_iter().for_each(Measurement::print);
        }
    });
}
