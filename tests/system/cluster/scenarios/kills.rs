//! kill -9 of a leader, a follower, the controller, and all brokers at once.

use harness::cluster::Options;
use harness::load::faults::{self, InjectedFaults};
use harness::load::{Load, TOPIC, Workload};
use harness::{client, scenario};

use super::cluster;

#[test]
fn killing_leader_follower_and_controller_loses_no_record() {
    scenario::run(async {
        let Some(mut cluster) = cluster(Options::default()).await else { return };
        let load = Load::start(&cluster, Workload::default()).await;
        let mut count = InjectedFaults::default();
        let (leader, _) = faults::a_leader(&cluster).await;
        faults::kill(&mut cluster, &load, leader, &mut count).await;
        cluster.until_in_sync(TOPIC).await;
        let (follower, _) = faults::a_follower(&cluster).await;
        faults::kill(&mut cluster, &load, follower, &mut count).await;
        cluster.until_in_sync(TOPIC).await;
        let controller = cluster.controller().await;
        faults::kill(&mut cluster, &load, controller, &mut count).await;
        assert!(count.leader_changes >= count.kills, "INVALID: {count:?}");
        load.finish(&mut cluster).await;
    });
}

#[test]
fn killing_all_brokers_at_once_loses_no_record() {
    scenario::run(async {
        let Some(mut cluster) = cluster(Options::default()).await else { return };
        let load = Load::start(&cluster, Workload::default()).await;
        for _ in 0..3 {
            let before = cluster.view(TOPIC).await;
            load.at_full_pace(|| cluster.brokers.values_mut().for_each(|broker| broker.kill())).await;
            for id in cluster.ids() {
                cluster.at(id).spawn();
            }
            // A new process leads only in a new epoch, so each partition needs a new election (rule E3).
            let later = |view: &client::View| {
                view.is_led() && view.partitions.iter().all(|(p, now)| now.epoch > before.partitions[p].epoch)
            };
            cluster.until(TOPIC, "every partition has a leader in a later epoch", later).await;
            // A broker that is killed before it has stored its lease would have to wait for the end of that
            // lease.
            cluster.until_in_sync(TOPIC).await;
        }
        load.progress(&load.window("after all were killed")).await;
        load.finish(&mut cluster).await;
    });
}

#[test]
fn killing_two_of_three_brokers_stops_acks_and_loses_no_record() {
    scenario::run(async {
        let Some(mut cluster) = cluster(Options::default()).await else { return };
        let load = Load::start(&cluster, Workload { once: 6, ..Workload::default() }).await;
        let (first, led) = faults::a_leader(&cluster).await;
        faults::kill_only(&mut cluster, &load, first).await;
        faults::until_others_lead(&cluster, first, &led, &mut InjectedFaults::default()).await;
        load.progress(&load.window("with two of three")).await;
        let (second, _) = faults::a_leader(&cluster).await;
        faults::kill_only(&mut cluster, &load, second).await;
        // One replica is left, below the minimum of two: rule L7.
        load.assert_no_acks(&[0, 1, 2, 3, 4, 5]).await;
        cluster.restart(second).await;
        load.progress(&load.window("with two again")).await;
        cluster.restart(first).await;
        load.finish(&mut cluster).await;
    });
}
