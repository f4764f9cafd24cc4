//! A consumer group continues when its coordinator is killed, paused or stopped.

use harness::cluster::Options;
use harness::load::faults::{self, InjectedFaults};
use harness::load::group::{self, PARTITIONS, caught_up, commits_go_on, coordinator};
use harness::load::{Load, Workload};
use harness::{TIMEOUT, scenario, skip};

use super::cluster;

#[test]
fn group_continues_after_its_coordinator_fails() {
    scenario::run(async {
        let settings = vec!["group.initial.rebalance.delay.ms=0".to_owned()];
        let Some(mut cluster) = cluster(Options { settings, ..Options::default() }).await else { return };
        let work = Workload { partitions: PARTITIONS, clients: 0, ..Workload::default() };
        let mut load = Load::start(&cluster, work).await;
        let mut members = match group::members(&cluster, &load.history) {
            Ok(members) => members,
            Err(why) => return skip(&why),
        };
        commits_go_on(&load.history).await;
        let mut count = InjectedFaults::default();
        let first = coordinator(&cluster).await;
        faults::kill(&mut cluster, &load, first, &mut count).await;
        commits_go_on(&load.history).await;
        cluster.until_in_sync("__consumer_offsets").await;
        let second = coordinator(&cluster).await;
        faults::pause(&mut cluster, &load, second, true, &mut count).await;
        commits_go_on(&load.history).await;
        cluster.until_in_sync("__consumer_offsets").await;
        let third = coordinator(&cluster).await;
        faults::stop(&mut cluster, &load, third, &mut count).await;
        commits_go_on(&load.history).await;
        load.senders_stop().await;
        caught_up(cluster.bootstraps(), load.history.clone(), load.leaders.clone()).await;
        for member in &mut members {
            member.tell("stop");
            assert!(member.done("stop", TIMEOUT).await, "a member does not leave");
        }
        load.finish(&mut cluster).await;
    });
}
