//! Transactions while brokers and etcd fail.

use harness::cluster::{Options, SESSION_TTL};
use harness::load::faults::{Cut, Loss};
use harness::load::group::{Kind, coordinator_of};
use harness::{Cluster, client, scenario};

use super::cluster;
use crate::cluster::bank::{Bank, TOPIC, Workload};

const WORKLOAD: Workload = Workload { producers: 2, per_second: 400, configs: &[("retention.ms", "-1")] };

#[test]
fn transactions_stay_whole_while_brokers_and_etcd_fail() {
    scenario::run(async {
        let options = Options { session_ttl: SESSION_TTL, ..Options::default() };
        let Some(mut cluster) = cluster(options).await else { return };
        let Some(bank) = Bank::start(&cluster, WORKLOAD).await else { return };
        let leader = a_leader(&cluster).await;
        cluster.kill(leader);
        bank.progress("a leader is killed").await;
        cluster.restart(leader).await;
        cluster.until_in_sync(TOPIC).await;

        let id = Bank::a_transactional_id();
        let coordinator = coordinator_of(&cluster, Kind::Transaction, &id).await;
        cluster.kill(coordinator);
        bank.progress("a transaction coordinator is killed").await;
        cluster.restart(coordinator).await;
        cluster.until_in_sync(TOPIC).await;

        let paused = a_leader(&cluster).await;
        cluster.freeze(paused);
        until_others_lead(&cluster, paused).await;
        cluster.thaw(paused);
        bank.progress("a leader was paused").await;

        Loss::Killed.of_all(&mut cluster, TOPIC).await;
        bank.progress("etcd is away").await;
        Loss::Killed.end_of_all(&mut cluster).await;
        bank.finish(&mut cluster).await;
        cluster.assert_all_well();
    });
}

#[test]
fn transactions_stay_whole_while_a_broker_is_disconnected() {
    scenario::run_in_network(|network| async {
        let options = Options { network: Some(network), session_ttl: SESSION_TTL, ..Options::default() };
        let Some(mut cluster) = cluster(options).await else {
            return;
        };
        let Some(bank) = Bank::start(&cluster, WORKLOAD).await else { return };
        for cut in [Cut::FromAll, Cut::FromEtcd] {
            let victim = a_leader(&cluster).await;
            cut.make(&mut cluster, victim);
            // A client that gets its metadata from the disconnected broker waits until the end of the fault.
            until_others_lead(&cluster, victim).await;
            bank.progress_of(1, &format!("{cut:?} of {victim}")).await;
            cluster.heal();
            bank.progress("after that").await;
            cluster.until_in_sync(TOPIC).await;
        }
        bank.finish(&mut cluster).await;
        cluster.assert_all_well();
    });
}

/// The broker that leads the most partitions.
async fn a_leader(cluster: &Cluster) -> i32 {
    let view = cluster.view(TOPIC).await;
    cluster.running().into_iter().max_by_key(|&id| view.led_by(id).len()).expect("a broker")
}

/// Waits until the other brokers report that `id` leads nothing. The metadata of `id` itself may be outdated.
async fn until_others_lead(cluster: &Cluster, id: i32) {
    let mut others = cluster.bootstraps();
    others.retain(|address| *address != cluster.brokers[&id].bootstrap());
    client::until_all(&others, TOPIC, &format!("broker {id} leads nothing"), |view| {
        view.led_by(id).is_empty()
    })
    .await;
}
