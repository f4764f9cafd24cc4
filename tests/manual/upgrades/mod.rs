//! Upgrades a broker and a cluster from an earlier version of ketcd to this one and back. `make upgrades`
//! builds each released version, and runs these tests with it.

use harness::{Broker, eventually_blocking};

mod mirrors;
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

/// The finalized levels, as the arguments that set them.
fn levels(broker: &Broker) -> Vec<String> {
    let printed = broker.run(&["cluster", "features", "-o", "plain"]).ok();
    printed.lines().map(|line| line.split('\t').take(2).collect::<Vec<_>>().join("=")).collect()
}

fn set_level(broker: &Broker, level: &str) {
    eventually_blocking(level, || {
        let output = broker.run(&["cluster", "features", level]);
        (output.code == 0).then_some(()).ok_or(output.stderr)
    });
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
