//! Three brokers of ketcd or of Apache Kafka, and what they use of the machine.

use std::time::Duration;

use harness::cluster::Options;
use harness::{Cluster, measure};

/// How long anything may take beside 100,000 topics.
pub const LONG_TIMEOUT: Duration = Duration::from_secs(600);

/// Three brokers with the default settings, and an etcd that syncs.
pub async fn start_ketcd() -> Cluster {
    let defaults = ["default.replication.factor=1", "min.insync.replicas=1"];
    let options = Options {
        production_etcd: true,
        session_ttl: ketcd::metadata::SESSION_TTL,
        replica_lag: Duration::from_secs(30),
        settings: defaults.into_iter().chain(["etcd.dedicated=true"]).map(str::to_owned).collect(),
        program: Some(measure::program().to_string_lossy().into_owned()),
        ..Options::default()
    };
    Cluster::start(options).await.expect("a cluster")
}

/// The CPU time that each broker has used.
pub fn cpu(cluster: &Cluster) -> Vec<Duration> {
    cluster.brokers.values().map(|broker| broker.cpu_time()).collect()
}

/// The largest resident memory of a broker, in MB.
pub fn memory_mb(cluster: &Cluster) -> usize {
    cluster.brokers.values().map(|broker| broker.memory_bytes("VmRSS")).max().unwrap() / 1_000_000
}

/// The size of etcd's database in MB; `None` for Apache Kafka.
pub async fn database_mb(cluster: &Cluster) -> Option<i64> {
    if cluster.etcd.members() == 0 {
        return None;
    }
    Some(cluster.etcd.client().await.status().await.unwrap().db_size() / 1_000_000)
}
