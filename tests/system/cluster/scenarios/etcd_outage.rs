//! etcd loses its leader, is unavailable, or refuses the brokers. Brokers keep serving; only metadata changes
//! wait.

use std::time::Duration;

use etcd_client::{Client, ConnectOptions, GetOptions};
use harness::cluster::{DEFAULT_SESSION_TTL, Options, PREFIX, SESSION_TTL};
use harness::load::faults::{self, InjectedFaults, Loss};
use harness::load::{Load, TOPIC, Workload};
use harness::{eventually, scenario};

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

/// etcd refuses the renewals, but reports the end of all registrations on the watches that are open.
#[test]
fn acks_continue_while_etcd_refuses_all_brokers() {
    scenario::run(async {
        let settings = ["etcd.login.create=true", "etcd.user=brokers", "etcd.password=secret"];
        let settings = settings.map(str::to_owned).to_vec();
        let options = Options { session_ttl: DEFAULT_SESSION_TTL, settings, ..Options::default() };
        let Some(mut cluster) = cluster(options).await else { return };
        let load = Load::start(&cluster, Workload::default()).await;
        let login = ConnectOptions::new().with_user("root", "secret");
        let mut root = Client::connect([cluster.etcd.endpoint()], Some(login)).await.unwrap();

        root.user_change_password("brokers", "other").await.unwrap();
        until_registered(&mut root, 0).await;
        load.progress(&load.window("while etcd refuses the password")).await;

        root.user_change_password("brokers", "secret").await.unwrap();
        until_registered(&mut root, 3).await;
        load.progress(&load.window("after the brokers have registered again")).await;
        cluster.until_in_sync(TOPIC).await;

        root.user_revoke_role("brokers", "root").await.unwrap();
        until_registered(&mut root, 0).await;
        load.progress(&load.window("while the user has no role")).await;

        root.user_grant_role("brokers", "root").await.unwrap();
        until_registered(&mut root, 3).await;

        // The last checks read etcd without a login.
        root.auth_disable().await.unwrap();
        load.finish(&mut cluster).await;
    });
}

async fn until_registered(etcd: &mut Client, brokers: i64) {
    eventually(&format!("{brokers} brokers are registered"), async || {
        let live = etcd.get(format!("{PREFIX}brokers/live/"), Some(GetOptions::new().with_prefix())).await;
        live.is_ok_and(|live| live.count() == brokers)
    })
    .await;
}
