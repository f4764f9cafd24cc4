//! `ketcd config --loggers` in a cluster of which some parts fail.

use harness::cluster::{Options, SESSION_TTL};
use harness::program::CommandOutput;
use harness::{Broker, Cluster, eventually_blocking};
use serde_json::json;

use super::or_skip;

fn run(broker: &Broker, command: &str) -> CommandOutput {
    broker.run(&command.split(' ').collect::<Vec<_>>())
}

#[tokio::test]
async fn levels_change_on_all_brokers_that_run() {
    let Some(mut cluster) = or_skip(Cluster::start(Options::default()).await) else { return };
    run(cluster.at(1), "config set --loggers --broker 2 ketcd.tier=trace").ok();
    let mut rows = run(cluster.at(1), "config describe --loggers -o json").json();
    rows.as_array_mut().unwrap().retain(|row| row["logger"] == "ketcd.tier");
    assert_eq!(rows, json!([{"broker": 2, "logger": "ketcd.tier", "level": "TRACE"}]));

    // A frozen broker stays registered, and may go on with its old levels.
    cluster.freeze(2);
    let partly = run(cluster.at(1), "config unset --loggers ketcd.web");
    assert_eq!(partly.stdout, "broker 1: unset ketcd.web\nbroker 3: unset ketcd.web\n");
    assert!(partly.code == 75 && partly.stderr.contains("broker 2"), "{partly:?}");
    cluster.thaw(2);

    cluster.stop(2);
    let others = eventually_blocking("broker 2 is known to be offline", || {
        let ended = run(cluster.at(1), "config unset --loggers ketcd.web");
        (ended.code == 0).then_some(ended)
    });
    assert_eq!(others.stdout, partly.stdout);
    assert!(others.stderr.contains("warning: broker 2 is offline"), "{others:?}");

    let offline = run(cluster.at(1), "config set --loggers --broker 2 root=debug");
    assert!(offline.code == 75 && offline.stderr.contains("broker 2 is offline"), "{offline:?}");
}

#[tokio::test]
async fn levels_change_while_etcd_is_down() {
    let options = Options { brokers: 2, session_ttl: SESSION_TTL, ..Options::default() };
    let Some(mut cluster) = or_skip(Cluster::start(options).await) else { return };
    cluster.etcd.kill();
    eventually_blocking("the broker has lost etcd", || {
        cluster.at(1).metric("ketcd_metadata_reachable") == 0.0
    });

    let set = run(cluster.at(1), "config set --loggers ketcd.metadata=debug").ok();
    assert_eq!(set.lines().count(), 2, "{set}");
    cluster.at(2).wait_for_line(0, "ketcd.metadata=DEBUG");
}
