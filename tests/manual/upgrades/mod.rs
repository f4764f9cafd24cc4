//! Upgrades a broker and a cluster from an earlier version of ketcd to this one and back. `make upgrades`
//! builds each released version, and runs these tests with it.

use harness::Broker;

mod offline_replicas;
mod rolling;
mod share;
mod tiered;
mod transactions;

/// The binary of this version.
const CURRENT: &str = env!("CARGO_BIN_EXE_ketcd");

/// The binary of the earlier version.
fn earlier() -> String {
    std::env::var("KETCD_EARLIER").expect("KETCD_EARLIER names a program: run make upgrades")
}

fn restart(broker: &mut Broker, program: &str) {
    assert!(broker.stop().success());
    broker.set_program(program);
    broker.start();
}

/// A broker of this version, whose data directory the earlier version has created.
fn upgraded_broker() -> Broker {
    let data = harness::directory();
    let mut broker = Broker::dev_with_defaults(data.path(), &[]).owning(data);
    broker.set_program(earlier());
    broker.start();
    restart(&mut broker, CURRENT);
    broker
}
