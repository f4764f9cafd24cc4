//! The first of two name servers is dead, so each look-up takes longer than the time limits of connections.

use harness::cluster::Options;
use harness::load::faults::{self, InjectedFaults};
use harness::load::{Load, TOPIC, Workload};
use harness::name_servers::{NameServers, with_names};
use harness::process::command;
use harness::{Cluster, eventually, program, scenario};

use super::cluster;

fn name_servers(cluster: &Cluster) -> &NameServers {
    let network = cluster.network.as_ref();
    network.and_then(|network| network.name_servers.as_ref()).expect("a network with names")
}

/// Kills and restarts a broker while look-ups are slow. The others remember addresses; the restarted one has
/// to wait for them.
pub async fn kill_while_slow(cluster: &mut Cluster, load: &Load, id: i32, count: &mut InjectedFaults) {
    let unanswered = name_servers(cluster).unanswered();
    name_servers(cluster).set_first_dead(true);
    faults::kill(cluster, load, id, count).await;
    cluster.until_in_sync(TOPIC).await;
    load.progress(&load.window("with a slow name server")).await;
    assert!(name_servers(cluster).unanswered() > unanswered, "the brokers use names");
    name_servers(cluster).set_first_dead(false);
    count.slow_name_servers += 1;
}

/// The lease outlasts the test, so the others must find out that the broker is dead.
#[test]
fn killed_leader_is_replaced_and_comes_back_in_sync() {
    scenario::run_in_network(|network| async {
        let options = Options { network: Some(network.with_names()), ..Options::default() };
        let Some(mut cluster) = cluster(options).await else { return };
        let load = Load::start(&cluster, Workload::default()).await;
        let (leader, _) = faults::a_leader(&cluster).await;
        kill_while_slow(&mut cluster, &load, leader, &mut InjectedFaults::default()).await;
        load.finish(&mut cluster).await;
    });
}

#[test]
fn broker_reaches_a_restarted_etcd_and_a_command_reaches_the_broker() {
    scenario::run_in_network(|network| async {
        let options = Options { brokers: 1, network: Some(network.with_names()), ..Options::default() };
        let Some(mut cluster) = cluster(options).await else { return };
        name_servers(&cluster).set_first_dead(true);
        cluster.etcd.restart().await;
        let inside = cluster.network.as_ref().unwrap().inside(1);
        let bootstrap = with_names(&cluster.bootstraps()[0]);
        eventually("a command with less time than a look-up creates a topic", async || {
            let mut create = command(&inside[0]);
            create.args(&inside[1..]).arg(program::path());
            create.args([
                "topic",
                "create",
                "t",
                "-r",
                "1",
                "--if-not-exists",
                "--timeout",
                "3s",
                "-b",
                &bootstrap,
            ]);
            let output = create.output().unwrap();
            output.status.success().then_some(()).ok_or(String::from_utf8_lossy(&output.stderr).into_owned())
        })
        .await;
        assert!(name_servers(&cluster).unanswered() > 0);
    });
}
