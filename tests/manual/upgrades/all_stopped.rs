//! A cluster of a release before the previous one is upgraded with a stop of all brokers.

use harness::cluster::Options;
use harness::load::group::{self, PARTITIONS, caught_up, commits_go_on};
use harness::load::{Load, TOPIC, Workload};
use harness::{Cluster, TIMEOUT, scenario};

use super::{CURRENT, earlier};

/// Ends each broker with `end` under load, and starts it with this version. The first one starts while the
/// others still run the earlier release.
async fn upgrade(end: fn(&mut Cluster, i32)) {
    let options = Options { program: Some(earlier()), ..Options::default() };
    let mut cluster = Cluster::start(options).await.expect("a cluster of the earlier release");
    let mut load = Load::start(&cluster, Workload { partitions: PARTITIONS, ..Workload::default() }).await;
    let mut members = group::members(&cluster, &load.history).expect("a consumer group");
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

    load.senders_stop().await;
    load.clients_stop().await;
    caught_up(cluster.bootstraps(), load.history.clone(), load.leaders.clone()).await;
    for member in &mut members {
        member.tell("stop");
        assert!(member.done("stop", TIMEOUT).await, "a member does not leave");
    }
    load.finish(&mut cluster).await;
}

#[test]
fn no_record_is_lost_if_the_earlier_brokers_stop() {
    scenario::run(upgrade(|cluster, id| assert!(cluster.stop(id).success())));
}

#[test]
fn no_record_is_lost_if_the_earlier_brokers_are_killed() {
    scenario::run(upgrade(Cluster::kill));
}
