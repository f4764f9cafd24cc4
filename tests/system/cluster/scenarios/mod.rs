//! Scenarios, one file for each kind of fault.

use harness::cluster::Options;
use harness::{Cluster, skip};

mod bank;
mod chaos;
mod disks;
mod etcd_outage;
mod groups;
mod kills;
mod late_markers;
mod links;
mod name_servers;
mod network_partitions;
mod pauses;
mod reassignment;
mod refused_batches;
mod refused_questions;
mod rolling_restart;
mod scale;
#[cfg(feature = "seeded-bugs")]
mod seeded;
mod share;
mod single_broker;
mod unreplicated_records;
mod zones;

/// Starts a cluster; `None` if the test is skipped.
async fn cluster(options: Options) -> Option<Cluster> {
    Cluster::start(options).await.inspect_err(|why| skip(why)).ok()
}
