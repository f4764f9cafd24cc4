//! Brokers stopped by SIGSTOP for less and for more than the lease.

use harness::cluster::{Options, SESSION_TTL};
use harness::load::faults::{self, InjectedFaults};
use harness::load::{Load, TOPIC, Workload};
use harness::scenario;

use super::cluster;

#[test]
fn pause_shorter_than_lease_moves_no_leader() {
    scenario::run(async {
        let Some(mut cluster) = cluster(Options::default()).await else { return };
        let load = Load::start(&cluster, Workload::default()).await;
        let (leader, led) = faults::a_leader(&cluster).await;
        let before = cluster.view(TOPIC).await;
        faults::pause(&mut cluster, &load, leader, false, &mut InjectedFaults::default()).await;
        let after = cluster.view(TOPIC).await;
        for partition in led {
            let before = &before.partitions[&partition];
            let after = &after.partitions[&partition];
            assert_eq!(
                (before.leader, before.epoch),
                (after.leader, after.epoch),
                "of partition {partition}"
            );
        }
        load.finish(&mut cluster).await;
    });
}

#[test]
fn pause_longer_than_lease_moves_leaders_and_loses_no_record() {
    scenario::run(async {
        let options = Options { session_ttl: SESSION_TTL, ..Options::default() };
        let Some(mut cluster) = cluster(options).await else { return };
        let load = Load::start(&cluster, Workload::default()).await;
        let mut count = InjectedFaults::default();
        let (leader, _) = faults::a_leader(&cluster).await;
        faults::pause(&mut cluster, &load, leader, true, &mut count).await;
        cluster.until_in_sync(TOPIC).await;
        let controller = cluster.controller().await;
        faults::pause(&mut cluster, &load, controller, true, &mut count).await;
        assert!(count.leader_changes >= 1, "INVALID: {count:?}");
        load.finish(&mut cluster).await;
    });
}
