//! Scenarios, one file for each kind of fault.

use harness::cluster::Options;
use harness::{Cluster, skip};

mod alone;
mod bank;
mod chaos;
mod disks;
mod etcd_away;
mod groups;
mod kills;
mod losses;
mod name_servers;
mod pauses;
mod reassignment;
mod routes;
mod scale;
#[cfg(feature = "seeded-bugs")]
mod seeded;
mod share;
mod stops;
mod zones;

/// Starts a cluster; `None` if the test is skipped.
async fn cluster(options: Options) -> Option<Cluster> {
    Cluster::start(options).await.inspect_err(|why| skip(why)).ok()
}
