//! Upgrades a cluster, downgrades it and upgrades it again. If the earlier version does not support the
//! newest feature level, that is then finalized: the earlier version cannot start until the level is lowered.

use harness::cluster::Options;
use harness::load::faults::{self, InjectedFaults};
use harness::load::group::{self, PARTITIONS, caught_up, commits_go_on};
use harness::load::{Load, TOPIC, Workload};
use harness::program::ketcd;
use harness::{Cluster, TIMEOUT, scenario};

use super::{CURRENT, earlier};

/// Restarts the brokers one after the other with `program`.
async fn roll(cluster: &mut Cluster, load: &Load, program: &str, count: &mut InjectedFaults) {
    eprintln!("to {program}");
    for id in cluster.ids() {
        cluster.at(id).set_program(program);
        faults::stop(cluster, load, id, count).await;
        cluster.until_in_sync(TOPIC).await;
        cluster.until_in_sync("__consumer_offsets").await;
        commits_go_on(&load.history).await;
    }
}

/// Sets the level of `ketcd.version`, or lists the features if `level` is `None`.
fn features(cluster: &Cluster, level: Option<i32>) -> (i32, String) {
    let bootstrap = cluster.bootstraps().join(",");
    let level = level.map(|level| format!("ketcd.version={level}"));
    let mut arguments = vec!["cluster", "features", "-b", &bootstrap, "-o", "plain", "--timeout", "2m"];
    arguments.extend(level.as_deref());
    ketcd(&arguments)
}

/// Finalizes the level that the earlier version does not support, and lowers it again.
async fn level_rises_and_falls(
    cluster: &mut Cluster,
    load: &Load,
    earlier: &str,
    count: &mut InjectedFaults,
) {
    let half = cluster.ids()[0];
    cluster.at(half).set_program(CURRENT);
    faults::stop(cluster, load, half, count).await;
    let (code, refused) = features(cluster, Some(2));
    assert!(code == 1 && refused.contains("supports 1."), "{refused}");
    roll(cluster, load, CURRENT, count).await;

    let (code, listed) = features(cluster, None);
    assert!(code == 0 && listed.contains("ketcd.version\t1\t"), "still level 1: {listed}");
    let (code, raised) = features(cluster, Some(2));
    assert_eq!(code, 0, "{raised}");
    let last = *cluster.ids().last().unwrap();
    assert!(cluster.stop(last).success());
    cluster.at(last).set_program(earlier);
    cluster.at(last).spawn();
    let ended = cluster.at(last).wait();
    assert!(!ended.success(), "the earlier version does not support level 2");
    cluster.brokers[&last].wait_for_line(0, "layout 2");
    let (code, lowered) = features(cluster, Some(1));
    assert_eq!(code, 0, "{lowered}");
    cluster.restart(last).await;
    cluster.until_in_sync(TOPIC).await;
}

#[test]
fn cluster_is_upgraded_and_downgraded_under_load() {
    scenario::run(async {
        let earlier = earlier();
        // Brokers only stop cleanly here, so no session has to expire.
        let options = Options { program: Some(earlier.clone()), session_ttl: TIMEOUT, ..Options::default() };
        let mut cluster = Cluster::start(options).await.expect("a cluster of the earlier version");
        let work = Workload { partitions: PARTITIONS, ..Workload::default() };
        let mut load = Load::start(&cluster, work).await;
        let mut members = group::members(&cluster, &load.history).expect("a consumer group");
        commits_go_on(&load.history).await;
        let mut count = InjectedFaults::default();

        roll(&mut cluster, &load, CURRENT, &mut count).await;
        roll(&mut cluster, &load, &earlier, &mut count).await;
        let (code, levels) = features(&cluster, None);
        assert_eq!(code, 0, "{levels}");
        if levels.contains("ketcd.version\t1\t") {
            level_rises_and_falls(&mut cluster, &load, &earlier, &mut count).await;
        }
        roll(&mut cluster, &load, CURRENT, &mut count).await;

        load.senders_stop().await;
        load.clients_stop().await;
        caught_up(cluster.bootstraps(), load.history.clone(), load.leaders.clone()).await;
        for member in &mut members {
            member.tell("stop");
            assert!(member.done("stop", TIMEOUT).await, "a member does not leave");
        }
        load.finish(&mut cluster).await;
    });
}
