//! A few cells of `make links`.

use harness::links::{self, Cell, ETCD, Fault, Options, Place};
use harness::{scenario, skip};

#[test]
fn clients_go_on_while_a_leader_has_lost_etcd() {
    assert_passes(Place::Link(1, ETCD), Fault::Cut);
}

#[test]
fn clients_go_on_while_a_broker_is_cut_off_from_both_peers() {
    assert_passes(Place::Peers(2), Fault::Cut);
}

#[test]
fn clients_go_on_while_one_direction_of_a_link_is_cut() {
    assert_passes(Place::Link(3, 1), Fault::Outbound);
}

#[test]
fn clients_go_on_while_a_broker_loses_large_packets() {
    assert_passes(Place::Peers(3), Fault::Mtu);
}

#[test]
fn clients_go_on_while_etcd_sends_but_receives_nothing() {
    assert_passes(Place::Host(ETCD), Fault::Inbound);
}

fn assert_passes(place: Place, fault: Fault) {
    scenario::run_in_network(|network| async move {
        let options = Options::default();
        let outcome = match links::run(network, Cell { place, fault }, &options).await {
            Ok(outcome) => outcome,
            Err(why) => return skip(&why),
        };

        println!("{}\n{outcome}", links::header());
        assert!(outcome.failures.is_empty(), "the logs are in {}", options.logs.display());
    });
}
