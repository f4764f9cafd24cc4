//! Records that only some replicas have: a machine loses power and its page cache, or a leader dies with
//! records that no follower fetched. No acknowledged record is lost, and diverging records are truncated.

use std::time::Duration;

use bytes::Bytes;
use harness::client::View;
use harness::cluster::Options;
use harness::load::faults::{self, Cut, InjectedFaults};
use harness::load::{Load, TOPIC, Workload, replicas};
use harness::{Cluster, eventually, pause, scenario};

use super::cluster;

/// How long a broker that must not lead has the opportunity to do so.
const UNCLEAN_ELECTION_WINDOW: Duration = Duration::from_secs(4);
/// Longer than a follower's fetch waits at the leader.
const FETCH_WAIT_MAX: Duration = Duration::from_secs(1);

#[test]
fn broker_that_lost_records_does_not_lead_before_the_others_are_back() {
    scenario::run(power_failure_of_a_leader(None));
}

#[test]
fn elr_member_leads_after_last_in_sync_replica_lost_records() {
    scenario::run(power_failure_of_the_last(None));
}

#[test]
fn records_that_only_a_dead_leader_had_are_truncated_when_it_returns() {
    scenario::run(divergence(None));
}

/// Rule L15: the leader cannot tell followers without power from broken links.
#[test]
fn leader_that_handed_over_to_followers_without_power_leads_again_with_all_records() {
    scenario::run_in_network(|network| async {
        let Some(mut cluster) = cluster(Options { network: Some(network), ..Options::default() }).await
        else {
            return;
        };
        let mut load = Load::start(&cluster, Workload { once: 0, clients: 0, ..Workload::default() }).await;
        load.senders_stop().await;
        let (leader, led) = faults::a_leader(&cluster).await;
        let followers: Vec<i32> = cluster.ids().into_iter().filter(|&id| id != leader).collect();

        // No broker may see the connections of another one close.
        followers.iter().for_each(|&id| cluster.freeze(id));
        Cut::FromBrokers.make(&mut cluster, leader);
        for &id in &followers {
            cluster.kill(id);
            lose_page_cache(&cluster, id);
        }
        let view =
            cluster.until(TOPIC, "the leader has handed over", |view| view.led_by(leader).is_empty()).await;
        assert!(led.iter().all(|index| view.partitions[index].isr.contains(&leader)), "{view:?}");

        for &id in &followers {
            cluster.end_session(id).await;
        }
        cluster.heal();
        for id in followers {
            cluster.restart(id).await;
        }
        load.finish(&mut cluster).await;
    });
}

/// All brokers die. One of them also loses its page cache, and restarts first (N42; rules B2, U1).
pub async fn power_failure_of_a_leader(bug: Option<&'static str>) {
    let Some((mut cluster, mut load)) = quiet(bug, 0).await else { return };
    load.senders_stop().await;
    let (victim, _) = faults::a_leader(&cluster).await;
    // A broker that saw the victim die would remove it from the ISRs, and then no guard would be needed.
    for id in cluster.ids() {
        cluster.freeze(id);
    }
    for id in cluster.ids() {
        cluster.kill(id);
    }
    lose_page_cache(&cluster, victim);
    let others: Vec<i32> = cluster.ids().into_iter().filter(|&id| id != victim).collect();
    // No broker was left to notice their end.
    for &id in &others {
        cluster.end_session(id).await;
    }
    cluster.restart(victim).await;
    // The length of the fault.
    pause(UNCLEAN_ELECTION_WINDOW).await;
    if bug.is_some() {
        cluster.until(TOPIC, "the victim leads", |view| !view.led_by(victim).is_empty()).await;
    }
    for id in others {
        cluster.at(id).spawn();
    }
    cluster.until(TOPIC, "every partition has a leader", View::is_led).await;
    load.finish(&mut cluster).await;
}

/// The ISR shrinks below the minimum, so the last broker that left it stays in the ELR. Then the only ISR
/// member loses records (N12; rule U2).
pub async fn power_failure_of_the_last(bug: Option<&'static str>) {
    let Some((mut cluster, mut load)) = quiet(bug, 0).await else { return };
    let shrunk_to = |size: usize| {
        move |view: &View| view.partitions.values().all(|p| p.leader >= 0 && p.isr.len() == size)
    };
    faults::kill_only(&mut cluster, &load, 1).await;
    cluster.until(TOPIC, "two in sync", shrunk_to(2)).await;
    load.progress(&load.window("with two of three")).await;
    load.senders_stop_hard();
    cluster.kill(2);
    cluster.until(TOPIC, "one in sync", shrunk_to(1)).await;
    cluster.kill(3);
    lose_page_cache(&cluster, 3);
    cluster.restart(3).await;
    cluster.at(2).spawn();
    cluster.until(TOPIC, "every partition has a leader", View::is_led).await;
    cluster
        .until(TOPIC, "both are in sync again", |view| {
            view.partitions.values().all(|p| p.isr.contains(&2) && p.isr.contains(&3))
        })
        .await;
    cluster.restart(1).await;
    load.finish(&mut cluster).await;
}

/// Followers pause; the leader appends records that they lack, and dies; the followers continue without it
/// (N3, N4; rules L10, F2).
pub async fn divergence(bug: Option<&'static str>) {
    // Producers that send once go on with new batches when they get no answer.
    let Some((mut cluster, load)) = quiet(bug, 6).await else { return };
    cluster.until_watching().await;
    let (leader, led) = faults::a_leader(&cluster).await;
    let others: Vec<i32> = cluster.ids().into_iter().filter(|&id| id != leader).collect();
    load.at_full_pace(|| others.iter().for_each(|&id| cluster.freeze(id))).await;
    // The length of the fault: pending fetches end, and later records stay on the leader.
    pause(FETCH_WAIT_MAX).await;
    let appended = || batches_of(&cluster, leader, led[0]).len();
    let fetched = appended();
    eventually("the leader appends another batch", async || appended() > fetched).await;
    cluster.kill(leader);
    for &id in &others {
        cluster.thaw(id);
    }
    faults::until_others_lead(&cluster, leader, &led, &mut InjectedFaults::default()).await;
    load.progress(&load.window("without the leader that died")).await;
    let lines = cluster.brokers[&leader].line_count();
    cluster.restart(leader).await;
    eventually("the former leader has no batch that the others lack", async || {
        led.iter().all(|&partition| {
            let own = batches_of(&cluster, leader, partition);
            others.iter().any(|&id| batches_of(&cluster, id, partition).starts_with(&own))
        })
    })
    .await;
    cluster.until_in_sync(TOPIC).await;
    cluster.brokers[&leader].wait_for_line(lines, "log truncated");
    load.finish(&mut cluster).await;
}

fn batches_of(cluster: &Cluster, id: i32, partition: i32) -> Vec<(i64, Bytes)> {
    replicas::batches(&cluster.data_of(id).join(format!("{TOPIC}-{partition}")))
}

/// Three brokers, with raw clients that have got a hundred batches acknowledged. `once` is that of
/// [`Workload`].
async fn quiet(bug: Option<&'static str>, once: i32) -> Option<(Cluster, Load)> {
    let options = Options { bug, ..Options::default() };
    let cluster = cluster(options).await?;
    let load = Load::start(&cluster, Workload { once, clients: 0, ..Workload::default() }).await;
    Some((cluster, load))
}

/// Changes a killed broker's files to those after a power failure: the first half of each log, and the boot
/// ID of another boot.
fn lose_page_cache(cluster: &Cluster, id: i32) {
    let data = cluster.data_of(id);
    let mut cut = 0;
    for folder in std::fs::read_dir(&data).unwrap().flatten() {
        let name = folder.file_name().into_string().unwrap();
        if !name.starts_with(&format!("{TOPIC}-")) {
            continue;
        }
        for file in std::fs::read_dir(folder.path()).unwrap().flatten() {
            let path = file.path();
            if path.extension().is_some_and(|extension| extension == "log") {
                let mut bytes = std::fs::read(&path).unwrap();
                let written = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
                bytes[written / 2..].fill(0);
                std::fs::write(&path, bytes).unwrap();
                cut += written - written / 2;
            }
        }
    }
    assert!(cut > 10_000, "INVALID: only {cut} bytes were there to be lost");
    let proof = data.join(RUN_MARKER);
    let mut run: serde_json::Value = serde_json::from_slice(&std::fs::read(&proof).unwrap()).unwrap();
    run["boot_id"] = "00000000-0000-0000-0000-000000000000".into();
    std::fs::write(proof, run.to_string()).unwrap();
}

/// The file that proves that the last run lost no data.
const RUN_MARKER: &str = "ketcd-run";
