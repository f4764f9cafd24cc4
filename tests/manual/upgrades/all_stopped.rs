//! A cluster of a release before the previous one is upgraded with a stop of all brokers.

use harness::cluster::{Options, SESSION_TTL};
use harness::load::group::{self, PARTITIONS, commits_go_on};
use harness::load::{Load, TOPIC, Workload};
use harness::{Cluster, scenario};

use super::{CURRENT, check_records, earlier};

/// Ends each broker with `end` under load, and starts it with this version. The first one starts while the
/// others still run the earlier release.
async fn upgrade(end: fn(&mut Cluster, i32)) {
    // The registration of the last broker that is killed ends only with its lease.
    let options = Options { program: Some(earlier()), session_ttl: SESSION_TTL, ..Options::default() };
    let mut cluster = Cluster::start(options).await.expect("a cluster of the earlier release");
    let load = Load::start(&cluster, Workload { partitions: PARTITIONS, ..Workload::default() }).await;
    let members = group::members(&cluster, &load.history).expect("a consumer group");
    commits_go_on(&load.history).await;

    end(&mut cluster, 1);
    let from = cluster.at(1).line_count();
    cluster.at(1).set_program(CURRENT);
    cluster.at(1).spawn();
    cluster.at(1).wait_for_line(from, "stop all brokers of");
    load.progress(&load.window("while broker 1 waits")).await;
    assert_eq!(cluster.at(1).lines_with(from, "broker serves"), 0);

    for id in [2, 3] {
        end(&mut cluster, id);
    }
    cluster.at(1).wait_for_line(from, "broker serves");
    for id in [2, 3] {
        cluster.at(id).set_program(CURRENT);
        cluster.restart(id).await;
    }
    cluster.until_in_sync(TOPIC).await;
    load.progress(&load.window("after the upgrade")).await;
    commits_go_on(&load.history).await;

    check_records(cluster, load, members).await;
}

#[test]
fn no_record_is_lost_if_the_earlier_brokers_stop() {
    scenario::run(upgrade(|cluster, id| assert!(cluster.stop(id).success())));
}

#[test]
fn no_record_is_lost_if_the_earlier_brokers_are_killed() {
    scenario::run(upgrade(Cluster::kill));
}
