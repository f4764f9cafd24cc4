//! Faults. Each one is verified: the leader changed, and clients made progress meanwhile.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use etcd_client::GetOptions;

use super::{Load, TOPIC};
use crate::client::{self, View};
use crate::cluster::{PREFIX, SESSION_TTL};
use crate::{Cluster, Wait, disk, eventually};

/// The faults and leader changes so far.
#[derive(Debug, Default, Clone, Copy)]
pub struct InjectedFaults {
    pub kills: u32,
    pub stops: u32,
    pub partitions: u32,
    pub pauses: u32,
    pub etcd_outages: u32,
    pub store_outages: u32,
    pub flipped_bits: u32,
    pub failed_disks: u32,
    pub frozen_disks: u32,
    pub failed_folders: u32,
    pub slow_name_servers: u32,
    pub leader_changes: u32,
}

/// A broker that leads, and the partitions that it leads.
pub async fn a_leader(cluster: &Cluster) -> (i32, Vec<i32>) {
    let view = cluster
        .until(TOPIC, "every partition has a leader", |view| view.partitions.values().all(|p| p.leader >= 0))
        .await;
    let busiest = view.brokers.keys().map(|&id| (view.led_by(id).len(), id)).max().expect("a broker");
    (busiest.1, view.led_by(busiest.1))
}

/// The broker that leads the fewest partitions.
pub async fn a_follower(cluster: &Cluster) -> (i32, Vec<i32>) {
    let view = cluster.view(TOPIC).await;
    let least = cluster.running().into_iter().map(|id| (view.led_by(id).len(), id)).min().expect("a broker");
    (least.1, view.led_by(least.1))
}

/// The partitions that a broker leads now.
pub async fn led_by(cluster: &Cluster, id: i32) -> Vec<i32> {
    cluster.view(TOPIC).await.led_by(id)
}

/// Waits until other brokers lead what `id` led. Only the other brokers are asked: a broker that is cut off
/// may have stale metadata.
pub async fn until_others_lead(
    cluster: &Cluster,
    id: i32,
    led: &[i32],
    count: &mut InjectedFaults,
) -> Duration {
    let wait = Wait::until(&format!("other brokers than {id} lead {led:?}"));
    let mut others = cluster.answering();
    others.retain(|address| *address != cluster.brokers[&id].bootstrap());
    loop {
        let view = client::view(&others, TOPIC).await;
        if led.iter().all(|p| view.partitions.get(p).is_some_and(|p| p.leader >= 0 && p.leader != id)) {
            count.leader_changes += led.len() as u32;
            return wait.elapsed();
        }
        wait.again(format!("{view:?}")).await;
    }
}

/// Kills a broker (kill -9) under full load. With long sessions, only its closed connections tell the others.
pub async fn kill_only(cluster: &mut Cluster, load: &Load, id: i32) {
    if !cluster.has_short_sessions() {
        cluster.until_watching().await;
    }
    load.at_full_pace(|| cluster.kill(id)).await;
}

/// Kills a broker, and restarts it after clients made progress without it.
pub async fn kill(cluster: &mut Cluster, load: &Load, id: i32, count: &mut InjectedFaults) {
    let led = led_by(cluster, id).await;
    kill_only(cluster, load, id).await;
    let window = load.window(&format!("while {id} is killed"));
    let took = until_others_lead(cluster, id, &led, count).await;
    load.progress(&window).await;
    cluster.restart(id).await;
    count.kills += 1;
    eprintln!("killed {id}, leader of {}: others lead after {took:?}", led.len());
}

/// Stops a broker with SIGSTOP. If that lasts longer than the lease, others lead before it resumes. A long
/// lease is revoked for that.
pub async fn pause(cluster: &mut Cluster, load: &Load, id: i32, longer: bool, count: &mut InjectedFaults) {
    let led = led_by(cluster, id).await;
    load.at_full_pace(|| cluster.freeze(id)).await;
    if longer {
        if !cluster.has_short_sessions() {
            cluster.end_session(id).await;
        }
        let window = load.window(&format!("while {id} is paused"));
        let took = until_others_lead(cluster, id, &led, count).await;
        load.progress(&window).await;
        eprintln!("paused {id}, leader of {}: others lead after {took:?}", led.len());
    } else {
        crate::pause(SESSION_TTL / 3).await;
    }
    cluster.thaw(id);
    load.progress(&load.window(&format!("after {id} was paused"))).await;
    count.pauses += 1;
}

/// Stops a broker with SIGTERM, which hands over its leaderships first, and restarts it.
pub async fn stop(cluster: &mut Cluster, load: &Load, id: i32, count: &mut InjectedFaults) {
    let led = led_by(cluster, id).await;
    let (begun, status) = load.at_full_pace(|| (Instant::now(), cluster.stop(id))).await;
    let window = load.window(&format!("while {id} is stopped"));
    assert!(status.success(), "{status:?}:\n{}", cluster.brokers[&id].output());
    let stopped = begun.elapsed();
    until_others_lead(cluster, id, &led, count).await;
    load.progress(&window).await;
    cluster.restart(id).await;
    count.stops += 1;
    eprintln!("stopped {id}, leader of {}, in {stopped:?}", led.len());
}

/// Kills a broker and flips one bit in its copy of a partition before it restarts. The other replicas have
/// every record.
///
/// Returns when the damage is repaired: with another fault before, the only undamaged replica could be away.
pub async fn flip_a_bit(
    cluster: &mut Cluster,
    load: &Load,
    id: i32,
    mut below: impl FnMut(usize) -> usize,
    count: &mut InjectedFaults,
) {
    cluster.until_in_sync(TOPIC).await;
    let partitions = cluster.view(TOPIC).await.partitions.len();
    let led = led_by(cluster, id).await;
    kill_only(cluster, load, id).await;
    let log = cluster.data_of(id).join(format!("{TOPIC}-{}", below(partitions)));
    let flipped = disk::flip_a_bit(&log, &mut below);
    until_others_lead(cluster, id, &led, count).await;
    cluster.restart(id).await;
    load.progress(&load.window(&format!("after a bit of {} was flipped", log.display()))).await;
    if let Some(flipped) = flipped {
        let begun = Instant::now();
        eventually(&format!("{flipped:?} is repaired"), async || flipped.is_repaired()).await;
        eprintln!("flipped a bit of {}: repaired after {:?}", log.display(), begun.elapsed());
        count.flipped_bits += 1;
    }
    cluster.until_in_sync(TOPIC).await;
}

/// Makes the disk of a running broker fail, and replaces it while the broker is down.
///
/// Returns when all replicas are in sync again, as [`flip_a_bit`].
pub async fn fail_disk(cluster: &mut Cluster, load: &Load, id: i32, count: &mut InjectedFaults) {
    cluster.until_in_sync(TOPIC).await;
    let led = led_by(cluster, id).await;
    load.at_full_pace(|| cluster.disks[&id].fail()).await;
    let window = load.window(&format!("without the disk of {id}"));
    let took = until_others_lead(cluster, id, &led, count).await;
    load.progress(&window).await;
    cluster.kill(id);
    let without = |view: &View| view.partitions.values().all(|known| !known.isr.contains(&id));
    cluster.until(TOPIC, &format!("in-sync replicas without {id}"), without).await;
    cluster.disks[&id].replace();
    cluster.restart(id).await;
    cluster.until_in_sync(TOPIC).await;
    count.failed_disks += 1;
    eprintln!("disk of {id}, leader of {}, failed: others lead after {took:?}", led.len());
}

/// Which packets are dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cut {
    /// Between the broker and every member of etcd.
    FromEtcd,
    /// Between the broker and the other brokers.
    FromBrokers,
    /// From the broker to the other brokers; it still receives theirs.
    ToBrokers,
    /// From the other brokers to the broker; they still receive its packets.
    OfBrokers,
    /// Between the broker and everything except the clients.
    FromAll,
}

impl Cut {
    pub const ALL: [Self; 5] =
        [Self::FromEtcd, Self::FromBrokers, Self::ToBrokers, Self::OfBrokers, Self::FromAll];

    /// Drops the packets around broker `id`.
    pub fn make(self, cluster: &mut Cluster, id: i32) {
        let me = id as u8;
        let others: Vec<u8> =
            cluster.ids().into_iter().filter(|&other| other != id).map(|id| id as u8).collect();
        if matches!(self, Self::FromEtcd | Self::FromAll) {
            for member in 0..cluster.etcd.members() {
                cluster.cut_both(me, Cluster::etcd_host(member));
            }
        }
        for other in others {
            if matches!(self, Self::FromBrokers | Self::ToBrokers | Self::FromAll) {
                cluster.cut(me, other);
            }
            if matches!(self, Self::FromBrokers | Self::OfBrokers | Self::FromAll) {
                cluster.cut(other, me);
            }
        }
    }

    /// Whether the broker's session ends, so that other brokers must lead.
    const fn ends_the_session(self) -> bool {
        matches!(self, Self::FromEtcd | Self::FromAll)
    }
}

/// Cuts a broker off until others lead its partitions, or until the ISRs show the cut, and clients made
/// progress; then heals.
///
/// A leader that reaches etcd but not its followers keeps its leadership: it shrinks the ISR to itself, below
/// the minimum, and its partitions wait for the end of the cut ("A follower lost: that partition waits"). The
/// other partitions must make progress.
///
/// A cut that ends the session needs short sessions, any other a short lag time.
pub async fn cut_off(cluster: &mut Cluster, load: &Load, id: i32, cut: Cut, count: &mut InjectedFaults) {
    let led = led_by(cluster, id).await;
    load.at_full_pace(|| cut.make(cluster, id)).await;
    let name = format!("{cut:?} of {id}");
    if cut.ends_the_session() {
        let took = until_others_lead(cluster, id, &led, count).await;
        eprintln!("{name}, leader of {}: others lead after {took:?}", led.len());
        load.progress(&load.window(&name)).await;
    } else {
        // Leaders are those of the same view: a broker that was cut off before may have returned outdated
        // leaders.
        let shows = |view: &View| {
            view.partitions
                .values()
                .all(|known| if known.leader == id { known.isr == [id] } else { !known.isr.contains(&id) })
        };
        let view = cluster.until(TOPIC, &format!("in-sync replicas show {name}"), shows).await;
        let (led, others): (Vec<i32>, Vec<i32>) =
            view.partitions.keys().partition(|number| view.partitions[number].leader == id);
        eprintln!("{name}, leader of {}: in-sync replicas show it", led.len());
        if !others.is_empty() {
            load.progress(&load.window_of(&name, others)).await;
        }
    }
    cluster.heal();
    load.progress(&load.window(&format!("after {name}"))).await;
    count.partitions += 1;
}

/// How etcd becomes unavailable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Loss {
    Killed,
    Frozen,
}

impl Loss {
    fn begin(self, cluster: &mut Cluster, member: usize) {
        match self {
            Self::Killed => cluster.etcd.member(member).kill(),
            Self::Frozen => cluster.etcd.member(member).freeze(),
        }
    }

    fn end(self, cluster: &mut Cluster, member: usize) {
        match self {
            Self::Killed => cluster.etcd.member(member).spawn(),
            Self::Frozen => cluster.etcd.member(member).thaw(),
        }
    }

    /// Makes all of etcd unavailable, at a moment when all brokers are registered and agree on the leaders of
    /// `topic`. On a busy machine a short session may have ended just before, and without etcd no new leader
    /// could be elected.
    pub async fn of_all(self, cluster: &mut Cluster, topic: &str) {
        let wait = Wait::until("etcd goes away while every partition has a leader");
        loop {
            (0..cluster.etcd.members()).for_each(|member| self.begin(cluster, member));
            let mut views = Vec::new();
            for id in cluster.ids() {
                views.push(cluster.view_of(id, topic).await.unwrap_or_default());
            }
            let is_settled = |view: &View| {
                view.is_led()
                    && view.brokers.len() == views.len()
                    && view.brokers.keys().all(|&id| view.led_by(id) == views[0].led_by(id))
            };
            if views.iter().all(is_settled) {
                return;
            }
            eprintln!("the outage of etcd is repeated, because it began during an election: {views:?}");
            self.end_of_all(cluster).await;
            cluster.until_in_sync(topic).await;
            wait.again(format!("{views:?}")).await;
        }
    }

    /// Ends [`Loss::of_all`], and waits until etcd answers.
    pub async fn end_of_all(self, cluster: &mut Cluster) {
        (0..cluster.etcd.members()).for_each(|member| self.end(cluster, member));
        cluster.etcd.until_it_answers().await;
    }
}

/// Makes all of etcd unavailable for at least `lasting`; acknowledgements continue, also after that time.
pub async fn etcd_outage(
    cluster: &mut Cluster,
    load: &Load,
    loss: Loss,
    lasting: Duration,
    count: &mut InjectedFaults,
) {
    loss.of_all(cluster, TOPIC).await;
    let begun = Instant::now();
    loop {
        let away = begun.elapsed();
        load.progress(&load.window(&format!("{away:?} into an outage of etcd"))).await;
        if away >= lasting {
            break;
        }
    }
    loss.end_of_all(cluster).await;
    load.progress(&load.window("after the outage of etcd")).await;
    count.etcd_outages += 1;
}

/// Makes the leading member of etcd unavailable until another one leads and has renewed the brokers' leases;
/// acknowledgements continue.
pub async fn etcd_leader_lost(cluster: &mut Cluster, load: &Load, loss: Loss) {
    let leader = cluster.etcd.leader().await;
    loss.begin(cluster, leader);
    let window = load.window("while etcd's leader is away");
    let begun = Instant::now();
    let next = eventually("etcd elects another leader", async || {
        Some(cluster.etcd.leader().await).filter(|&next| next != leader)
    })
    .await;
    eprintln!("etcd's leader {leader} {loss:?}: another one leads after {:?}", begun.elapsed());
    until_leases_are_renewed(cluster, next).await;
    load.progress(&window).await;
    loss.end(cluster, leader);
    cluster.etcd.until_it_answers().await;
}

/// Waits until a member of etcd has shown for each broker that the remaining time of its lease went up.
async fn until_leases_are_renewed(cluster: &Cluster, member: usize) {
    let mut etcd = cluster.etcd.client_of(member).await;
    let mut remaining = BTreeMap::new();
    let mut renewed = BTreeSet::new();
    eventually("every broker renews its lease", async || {
        let live = etcd.get(format!("{PREFIX}brokers/live/"), Some(GetOptions::new().with_prefix())).await;
        for registration in live.iter().flat_map(|live| live.kvs()) {
            let Ok(lease) = etcd.lease_time_to_live(registration.lease(), None).await else { continue };
            if remaining.insert(lease.id(), lease.ttl()).is_some_and(|before| before < lease.ttl()) {
                renewed.insert(registration.key().to_vec());
            }
        }
        renewed.len() == cluster.brokers.len()
    })
    .await;
}
