//! Dropped packets between servers: a broker is cut off from etcd, from its followers, in one direction, or
//! from everything.

use std::net::UdpSocket;

use harness::cluster::{Options, REPLICA_LAG, SESSION_TTL};
use harness::load::faults::{self, Cut, InjectedFaults};
use harness::load::{Load, TOPIC, Workload};
use harness::{TIMEOUT, client, scenario};

use super::cluster;

#[test]
fn broker_cut_off_from_etcd_or_from_all_is_replaced_as_leader() {
    scenario::run_in_network(|network| {
        let options = Options { network: Some(network), session_ttl: SESSION_TTL, ..Options::default() };
        cuts(options, &[Cut::FromEtcd, Cut::FromAll])
    });
}

#[test]
fn broker_cut_off_from_other_brokers_loses_no_record() {
    scenario::run_in_network(|network| {
        let options = Options { network: Some(network), replica_lag: REPLICA_LAG, ..Options::default() };
        cuts(options, &[Cut::FromBrokers, Cut::ToBrokers, Cut::OfBrokers])
    });
}

/// N1 with a minimum of two in-sync replicas.
#[test]
fn without_early_reactions_a_leader_without_followers_acknowledges_nothing_until_it_is_drained() {
    scenario::run_in_network(|network| async {
        let settings = vec!["broker.link.timeout.ms=0".to_owned()];
        let options =
            Options { network: Some(network), settings, replica_lag: REPLICA_LAG, ..Options::default() };
        let Some(mut cluster) = cluster(options).await else { return };
        let load = Load::start(&cluster, Workload { once: 6, ..Workload::default() }).await;
        for id in [2, 3] {
            faults::stop(&mut cluster, &load, id, &mut InjectedFaults::default()).await;
            cluster.until_in_sync(TOPIC).await;
        }
        let (leader, led) = faults::a_leader(&cluster).await;
        load.at_full_pace(|| Cut::FromBrokers.make(&mut cluster, leader)).await;
        let alone = |view: &client::View| led.iter().all(|p| view.partitions[p].isr == [leader]);
        cluster.until(TOPIC, "its in-sync replicas are itself", alone).await;
        load.assert_no_acks(&led).await;

        let id = leader.to_string();
        cluster.brokers[&leader].run(&["cluster", "drain", &id]).ok();
        let without_it = |view: &client::View| led.iter().all(|p| !view.partitions[p].isr.contains(&leader));
        cluster.until(TOPIC, "the others go on without it", without_it).await;

        cluster.heal();
        cluster.brokers[&leader].run(&["cluster", "drain", &id, "--undo"]).ok();
        load.finish(&mut cluster).await;
    });
}

async fn cuts(options: Options, cuts: &[Cut]) {
    let Some(mut cluster) = cluster(options).await else { return };
    let load = Load::start(&cluster, Workload::default()).await;
    let mut count = InjectedFaults::default();
    for &cut in cuts {
        let (leader, _) = faults::a_leader(&cluster).await;
        faults::cut_off(&mut cluster, &load, leader, cut, &mut count).await;
        cluster.until_in_sync(TOPIC).await;
    }
    load.finish(&mut cluster).await;
}

/// Tests the network itself, on which the other tests rely: packets are dropped silently and in one
/// direction, and a cut can be healed.
#[test]
fn network_drops_packets_silently_in_one_direction() {
    scenario::run_in_network(|mut network| async move {
        for number in [1, 2] {
            network.add(number).unwrap();
        }
        let one = network.socket_of(1);
        let two = network.socket_of(2);
        assert_arrives_next(&one, &two, "before");
        assert_arrives_next(&two, &one, "before");
        network.cut(1, 2);
        one.send_to(b"dropped", two.local_addr().unwrap()).expect("the sender gets no error from a cut");
        assert_arrives_next(&two, &one, "the other direction");
        network.heal();
        assert_arrives_next(&one, &two, "healed");
        assert_arrives_next(&two, &one, "healed");
    });
}

/// Sends a datagram, and asserts that it is the next one that arrives.
fn assert_arrives_next(from: &UdpSocket, to: &UdpSocket, text: &str) {
    from.send_to(text.as_bytes(), to.local_addr().unwrap()).unwrap();
    to.set_read_timeout(Some(TIMEOUT)).unwrap();
    let mut buffer = [0; 64];
    let length = to.recv(&mut buffer).unwrap();
    assert_eq!(String::from_utf8_lossy(&buffer[..length]), text);
}
