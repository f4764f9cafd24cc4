//! Twelve Java producers whose transactions each write to 120 partitions with three replicas, as Kafka
//! Streams and Flink do. Clients and brokers use TLS.

use std::path::Path;
use std::process::Command;

use harness::peers;

use crate::cluster::Cluster;
use crate::loads::{ketcd, output};
use crate::table::{Figure, Table};
use crate::{ROOT, Subject, Tls, connect};

pub const NAME: &str = "wide-transactions";

pub fn measure(subject: Subject, data: &Path, tls: &Tls, table: &mut Table) {
    let cluster = Cluster::start(subject, data, Some(tls));
    ketcd(&format!("topic create {NAME} -p 120 -r 3 --timeout 2m {}", connect(cluster.first(), Some(tls))));

    let mut java = Command::new("java");
    java.args(["-Xmx512m", "-cp"]).arg(peers().join("kafka/lib/*"));
    java.arg(format!("{ROOT}/benches/peers/WideTransactions.java"));
    java.args([&cluster.first().bootstrap(), NAME]).arg(&tls.authority);

    let rate = output(&mut java).lines().find_map(|line| line.parse().ok()).expect("a number");
    table.add(subject.name(), Figure::new("transactions over 120 partitions", "/s", rate));
}
