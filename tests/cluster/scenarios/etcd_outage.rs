//! etcd loses its leader, or is unavailable. Brokers keep serving; only metadata changes wait.

use std::time::Duration;

use harness::cluster::{Options, SESSION_TTL};
use harness::load::faults::{self, InjectedFaults, Loss};
use harness::load::{Load, TOPIC, Workload};
use harness::scenario;

use super::cluster;

/// More than twice the lease of a session.
const OUTAGE: Duration = Duration::from_secs(2 * SESSION_TTL.as_secs() + 1);
/// A lease that outlasts a busy machine. The test waits for its renewal, after a third of this time.
const RENEWED_SESSION_TTL: Duration = Duration::from_secs(30);

#[test]
fn etcd_leader_change_moves_no_partition_leader() {
    scenario::run(async {
        let options = Options { etcds: 3, session_ttl: RENEWED_SESSION_TTL, ..Options::default() };
        let Some(mut cluster) = cluster(options).await else { return };
        let load = Load::start(&cluster, Workload::default()).await;
        let before = cluster.view(TOPIC).await;
        for loss in [Loss::Killed, Loss::Frozen] {
            faults::etcd_leader_lost(&mut cluster, &load, loss).await;
        }
        let after = cluster.view(TOPIC).await;
        for (partition, now) in &after.partitions {
            assert_eq!(now.epoch, before.partitions[partition].epoch, "leader epoch of {partition}");
        }
        load.finish(&mut cluster).await;
    });
}

#[test]
fn acks_continue_while_etcd_is_away() {
    scenario::run(async {
        let options = Options { session_ttl: SESSION_TTL, ..Options::default() };
        let Some(mut cluster) = cluster(options).await else { return };
        let load = Load::start(&cluster, Workload::default()).await;
        let mut count = InjectedFaults::default();
        faults::etcd_outage(&mut cluster, &load, Loss::Killed, OUTAGE, &mut count).await;
        faults::etcd_outage(&mut cluster, &load, Loss::Frozen, OUTAGE, &mut count).await;
        load.finish(&mut cluster).await;
    });
}
