//! Upgrades a broker and a cluster from an earlier release to this one. `make upgrades` builds each release.
//! It runs [`all_stopped`] with those before the previous release, and the other tests with the previous
//! release, to which they also go back.

use harness::load::Load;
use harness::load::agent::Agent;
use harness::load::group::caught_up;
use harness::{Broker, Cluster, TIMEOUT};

mod all_stopped;
mod first_level;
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

/// A broker of this version, whose data directory the earlier version has created.
fn upgraded_broker() -> Broker {
    let data = harness::directory();
    let mut broker = Broker::dev_with_defaults(data.path(), &[]).owning(data);
    broker.set_program(earlier());
    broker.start();
    restart(&mut broker, CURRENT);
    broker
}

/// Ends the load and the `members` of its consumer group, and checks that no record was lost.
async fn check_records(mut cluster: Cluster, mut load: Load, mut members: Vec<Agent>) {
    load.senders_stop().await;
    load.clients_stop().await;
    caught_up(cluster.bootstraps(), load.history.clone(), load.leaders.clone()).await;
    for member in &mut members {
        member.tell("stop");
        assert!(member.done("stop", TIMEOUT).await, "a member does not leave");
    }
    load.finish(&mut cluster).await;
}
