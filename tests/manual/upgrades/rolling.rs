//! Upgrades a cluster from the previous release, downgrades it and upgrades it again.

use harness::cluster::Options;
use harness::load::faults::{self, InjectedFaults};
use harness::load::group::{self, PARTITIONS, commits_go_on};
use harness::load::{Load, TOPIC, Workload};
use harness::{Cluster, TIMEOUT, scenario};

use super::{CURRENT, check_records, earlier};

/// Restarts the brokers one after the other with `program`.
async fn roll(cluster: &mut Cluster, load: &Load, program: &str, count: &mut InjectedFaults) {
    eprintln!("to {program}");
    for id in cluster.ids() {
        cluster.at(id).set_program(program);
        faults::stop(cluster, load, id, count).await;
        cluster.until_in_sync(TOPIC).await;
        cluster.until_in_sync("__consumer_offsets").await;
        commits_go_on(&load.history).await;
    }
}

#[test]
fn cluster_is_upgraded_and_downgraded_under_load() {
    scenario::run(async {
        let earlier = earlier();
        // Brokers only stop cleanly here, so no session has to expire.
        let options = Options { program: Some(earlier.clone()), session_ttl: TIMEOUT, ..Options::default() };
        let mut cluster = Cluster::start(options).await.expect("a cluster of the earlier version");
        let work = Workload { partitions: PARTITIONS, ..Workload::default() };
        let load = Load::start(&cluster, work).await;
        let members = group::members(&cluster, &load.history).expect("a consumer group");
        commits_go_on(&load.history).await;
        let mut count = InjectedFaults::default();

        roll(&mut cluster, &load, CURRENT, &mut count).await;
        roll(&mut cluster, &load, &earlier, &mut count).await;
        roll(&mut cluster, &load, CURRENT, &mut count).await;

        check_records(cluster, load, members).await;
    });
}
