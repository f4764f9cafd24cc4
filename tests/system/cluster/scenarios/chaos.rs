//! Random faults: a short run in the test suite, a long one by `make chaos`.
//!
//! `KETCD_CHAOS_{KILLS,PAUSES,PARTITIONS,OUTAGES,STORE,FLIPS,DISKS,NAMES,RECORDS,BANK,MINUTES}` set the
//! amounts. The run ends when all amounts are reached, or after the given minutes. `KETCD_SEED` determines
//! the order of the faults, but not their times. `BANK` is the number of records in committed transactions;
//! with 0, there are no transactions. `DISKS` counts for each of three faults: a disk that fails, one that is
//! frozen, and a folder that cannot be written. `STORE` counts outages of the remote store; with 0, no topic
//! is tiered.

use std::time::{Duration, Instant};

use harness::bucket::Bucket;
use harness::cluster::{Options, REPLICA_LAG, SESSION_TTL};
use harness::load::faults::{self, Cut, InjectedFaults, Loss};
use harness::load::health::HealthCheck;
use harness::load::producer::ProducerOptions;
use harness::load::tiers::{self, Outage};
use harness::load::{Load, TOPIC, Workload, disk_faults};
use harness::share_workers::LARGE_POLLS;
use harness::{Cluster, Random, disk, scenario, skip};

use super::{cluster, name_servers};
use crate::cluster::bank::{self, Bank};
use crate::cluster::share_consumers::{self, LeaderFaults, ShareConsumers};

/// Small segments, so that they are sealed soon, and a frequent scrub that finds damage in segments that
/// clients no longer read.
const SETTINGS: [&str; 3] =
    ["log.segment.bytes=1048576", "log.scrub.interval.ms=1000", share_consumers::SETTING];

/// In a run with a store, a call that hangs may end before the outage does.
const STORE_SETTINGS: [&str; 2] =
    ["remote.log.manager.task.interval.ms=500", "remote.storage.request.timeout.ms=5000"];

/// 1,000,000 records in a few minutes, without faults.
const TRANSACTIONS: bank::Workload =
    bank::Workload { producers: 6, per_second: 1000, configs: &[("retention.ms", "-1")] };

/// The settings of tiered topics. Segments are kept small by time: after a fault, a real client may send a
/// batch of 1 MB.
const TIERED: [(&str, &str); 4] = [
    ("remote.storage.enable", "true"),
    ("retention.ms", "-1"),
    ("segment.ms", "2000"),
    ("local.retention.bytes", "32768"),
];

/// The records of the short run. A run with more is at full pace all the time, and has share groups.
const FEW_RECORDS: u64 = 5_000;

/// The amounts of a run.
#[derive(Debug, Clone, Copy)]
struct FaultCounts {
    kills: u32,
    pauses: u32,
    partitions: u32,
    outages: u32,
    store: u32,
    flips: u32,
    disks: u32,
    names: u32,
    records: u64,
    bank: u64,
    minutes: u64,
    seed: u64,
}

impl FaultCounts {
    /// The amounts from the environment, with small defaults.
    fn from_environment() -> Self {
        let asked = |name: &str, usual: u64| {
            let given = std::env::var(format!("KETCD_CHAOS_{name}")).ok();
            given.map_or(usual, |text| text.parse().unwrap_or_else(|_| panic!("KETCD_CHAOS_{name}={text}")))
        };
        Self {
            kills: asked("KILLS", 3) as u32,
            pauses: asked("PAUSES", 1) as u32,
            partitions: asked("PARTITIONS", 2) as u32,
            outages: asked("OUTAGES", 1) as u32,
            store: asked("STORE", 2) as u32,
            flips: asked("FLIPS", 2) as u32,
            disks: asked("DISKS", 1) as u32,
            names: asked("NAMES", 0) as u32,
            records: asked("RECORDS", FEW_RECORDS),
            bank: asked("BANK", 0),
            minutes: asked("MINUTES", 240),
            seed: harness::seed(),
        }
    }
}

/// Prints the command that repeats a run, if that fails.
struct RepeatHint(FaultCounts);

impl Drop for RepeatHint {
    fn drop(&mut self) {
        let FaultCounts {
            kills,
            pauses,
            partitions,
            outages,
            store,
            flips,
            disks,
            names,
            records,
            bank,
            minutes,
            seed,
        } = self.0;
        let release = if cfg!(debug_assertions) { "" } else { " --release" };
        if std::thread::panicking() {
            eprintln!(
                "to repeat: KETCD_SEED={seed} KETCD_CHAOS_KILLS={kills} KETCD_CHAOS_PAUSES={pauses} \
                 KETCD_CHAOS_PARTITIONS={partitions} KETCD_CHAOS_OUTAGES={outages} KETCD_CHAOS_FLIPS={flips} \
                 KETCD_CHAOS_STORE={store} KETCD_CHAOS_DISKS={disks} KETCD_CHAOS_RECORDS={records} \
                 KETCD_CHAOS_BANK={bank} KETCD_CHAOS_NAMES={names} KETCD_CHAOS_MINUTES={minutes} cargo \
                 test{release} --test system -- --nocapture chaos"
            );
        }
    }
}

/// A fault to cause.
#[derive(Debug, Clone, Copy)]
enum Fault {
    Kill,
    KillAll,
    Pause,
    Partition,
    SlowNameServer,
    Outage,
    StoreOutage,
    FlippedBit,
    FailedDisk,
    FrozenDisk,
    FailedFolder,
}

#[test]
fn random_faults_lose_no_acknowledged_record() {
    let planned = FaultCounts::from_environment();
    eprintln!("{planned:?}");
    let _repeat = RepeatHint(planned);
    let planned = FaultCounts { disks: if disk::are_possible() { planned.disks } else { 0 }, ..planned };
    let settings = SETTINGS.map(str::to_owned).to_vec();
    let options = Options {
        etcds: 3,
        disks: planned.disks > 0,
        session_ttl: SESSION_TTL,
        replica_lag: REPLICA_LAG,
        settings,
        ..Options::default()
    };
    if planned.partitions + planned.names > 0 && scenario::has_networks() {
        scenario::run_in_network(move |network| {
            let network = if planned.names > 0 { network.with_names() } else { network };
            run(Options { network: Some(network), ..options }, planned)
        });
    } else {
        scenario::run(run(options, FaultCounts { partitions: 0, names: 0, ..planned }));
    }
}

/// Starts the store and adds its settings; `None` if it is not installed.
fn start_store(options: &mut Options) -> Option<Bucket> {
    let bucket = options.network.as_ref().map_or_else(Bucket::start, Bucket::start_in);
    let bucket = bucket.inspect_err(|why| skip(&format!("tiered topics: {why}"))).ok()?;
    options.settings.extend(bucket.settings().into_iter().chain(STORE_SETTINGS.map(str::to_owned)));
    Some(bucket)
}

fn workloads(planned: FaultCounts) -> (Workload, bank::Workload) {
    let sending =
        ProducerOptions { records: 20, pause: Duration::from_millis(20), ..ProducerOptions::default() };
    let work = if planned.records > FEW_RECORDS { Workload::at_full_pace() } else { Workload::default() };
    if planned.store == 0 {
        return (Workload { sending, ..work }, TRANSACTIONS);
    }
    (
        Workload { sending, configs: TIERED.into(), ..work },
        bank::Workload { configs: &TIERED, ..TRANSACTIONS },
    )
}

async fn run(mut options: Options, planned: FaultCounts) {
    let bucket = if planned.store > 0 { start_store(&mut options) } else { None };
    let planned = if bucket.is_some() { planned } else { FaultCounts { store: 0, ..planned } };
    let Some(mut cluster) = cluster(options).await else { return };
    let (work, transactions) = workloads(planned);
    let partitions = work.partitions;
    let mut load = Load::start(&cluster, work).await;
    let bank = if planned.bank > 0 { Bank::start(&cluster, transactions).await } else { None };
    let queues =
        if planned.records > FEW_RECORDS { ShareConsumers::start(&cluster, LARGE_POLLS).await } else { None };
    let health = HealthCheck::start(&load, &cluster.bootstraps());
    let begun = Instant::now();
    let mut random = Random::new(planned.seed);
    let mut count = InjectedFaults::default();
    while begun.elapsed() < Duration::from_secs(planned.minutes * 60) {
        let Some(fault) = next(&mut random, planned, count) else { break };
        happens(fault, &mut cluster, &load, bucket.as_ref(), &mut random, planned, &mut count).await;
        assert!(load.history.errors().is_empty(), "{:?}", load.history.errors());
        // Every third fault happens before the cluster has recovered from the last one, except after damage
        // to a disk.
        if random.below(3) > 0 {
            cluster.until_in_sync(TOPIC).await;
            if let Some(bank) = &bank {
                bank.progress(&format!("after {fault:?}")).await;
            }
        }
    }
    // The victims may have led nothing.
    while count.leader_changes < count.kills {
        cluster.until_in_sync(TOPIC).await;
        let (leader, _) = faults::a_leader(&cluster).await;
        faults::kill(&mut cluster, &load, leader, &mut count).await;
    }
    let missing = || {
        load.history.acked().1 < planned.records
            || bank.as_ref().is_some_and(|bank| bank.committed_records() < planned.bank)
    };
    while missing() && begun.elapsed() < Duration::from_secs(planned.minutes * 60) {
        load.progress(&load.window("until the records are there")).await;
    }
    if bucket.is_some() {
        let evicted = tiers::until_more_are_evicted(&cluster.answering(), TOPIC, partitions).await;
        println!("the last reader gets at least {evicted} records from the bucket");
    }
    drop(health);

    // The checks take minutes, in which these producers would only add records to check.
    load.stop_producers_after_recovery(&mut cluster).await;

    if let Some(bank) = bank {
        bank.finish(&mut cluster).await;
    }
    if let Some(queues) = queues {
        queues.finish(&cluster, &mut load, LeaderFaults::PausedOrCutOff).await;
    }
    let report = load.finish(&mut cluster).await;
    println!(
        "{} kills, {} partitions, {} slow name servers, {} pauses, {} etcd outages, {} store outages, {} \
         flipped bits, {} failed disks, {} frozen disks, {} failed folders, {} leader changes in {:?}: {} \
         acknowledged records checked, {} lost",
        count.kills,
        count.partitions,
        count.slow_name_servers,
        count.pauses,
        count.etcd_outages,
        count.store_outages,
        count.flipped_bits,
        count.failed_disks,
        count.frozen_disks,
        count.failed_folders,
        count.leader_changes,
        begun.elapsed(),
        report.acked_records,
        report.lost()
    );
}

/// A random fault of those that are still due; `None` if none is.
fn next(random: &mut Random, planned: FaultCounts, done: InjectedFaults) -> Option<Fault> {
    let kill = if random.below(10) == 0 { Fault::KillAll } else { Fault::Kill };
    let due = [
        (kill, planned.kills.saturating_sub(done.kills)),
        (Fault::Pause, planned.pauses.saturating_sub(done.pauses)),
        (Fault::Partition, planned.partitions.saturating_sub(done.partitions)),
        (Fault::SlowNameServer, planned.names.saturating_sub(done.slow_name_servers)),
        (Fault::Outage, planned.outages.saturating_sub(done.etcd_outages)),
        (Fault::StoreOutage, planned.store.saturating_sub(done.store_outages)),
        (Fault::FlippedBit, planned.flips.saturating_sub(done.flipped_bits)),
        (Fault::FailedDisk, planned.disks.saturating_sub(done.failed_disks)),
        (Fault::FrozenDisk, planned.disks.saturating_sub(done.frozen_disks)),
        (Fault::FailedFolder, planned.disks.saturating_sub(done.failed_folders)),
    ];
    let all: u32 = due.iter().map(|(_, left)| left).sum();
    let mut at = random.below(u64::from(all.max(1))) as u32;
    due.into_iter().find_map(|(fault, left)| {
        if at < left {
            return Some(fault);
        }
        at -= left;
        None
    })
}

async fn happens(
    fault: Fault,
    cluster: &mut Cluster,
    load: &Load,
    bucket: Option<&Bucket>,
    random: &mut Random,
    planned: FaultCounts,
    count: &mut InjectedFaults,
) {
    let ids = cluster.ids();
    let victim = match random.below(3) {
        0 => cluster.controller().await,
        1 => faults::a_leader(cluster).await.0,
        _ => random.pick(&ids),
    };
    match fault {
        Fault::Kill => faults::kill(cluster, load, victim, count).await,
        Fault::KillAll => {
            load.at_full_pace(|| ids.iter().for_each(|&id| cluster.kill(id))).await;
            for &id in &ids {
                cluster.restart(id).await;
            }
            load.progress(&load.window("after all were killed")).await;
            count.kills += ids.len() as u32;
            count.leader_changes += ids.len() as u32;
        }
        Fault::Pause => {
            let longer = random.below(3) > 0;
            faults::pause(cluster, load, victim, longer, count).await;
        }
        Fault::Partition => {
            let cut = random.pick(&Cut::ALL);
            faults::cut_off(cluster, load, victim, cut, count).await;
        }
        Fault::SlowNameServer => name_servers::kill_while_slow(cluster, load, victim, count).await,
        Fault::FlippedBit => {
            // How many numbers this takes depends on the files, and must not change the later faults.
            let mut places = Random::new(random.next());
            let below = |end: usize| places.below(end as u64) as usize;
            faults::flip_a_bit(cluster, load, victim, below, count).await;
        }
        Fault::StoreOutage => {
            // In turns, so that a short run has a store that refuses and one that hangs, and a kill during an
            // outage.
            let outage = Outage::ALL[count.store_outages as usize % Outage::ALL.len()];
            let victim = (u64::from(count.store_outages) % 2 == planned.seed % 2).then_some(victim);
            tiers::store_outage(cluster, load, bucket.expect("a store"), outage, victim, count).await;
        }
        Fault::FailedDisk => faults::fail_disk(cluster, load, victim, count).await,
        Fault::FrozenDisk => disk_faults::freeze_disk(cluster, load, victim, count).await,
        Fault::FailedFolder => disk_faults::fail_folder(cluster, load, victim, count).await,
        Fault::Outage if planned.outages > 1 && random.below(4) == 0 => {
            let loss = random.pick(&[Loss::Killed, Loss::Frozen]);
            faults::etcd_leader_lost(cluster, load, loss).await;
            count.etcd_outages += 1;
        }
        Fault::Outage => {
            let loss = random.pick(&[Loss::Killed, Loss::Frozen]);
            // In a long run, one outage lasts two minutes.
            let long = planned.outages > 1 && count.etcd_outages == 0;
            let seconds = if long { 120 } else { 6 + random.below(10) };
            faults::etcd_outage(cluster, load, loss, Duration::from_secs(seconds), count).await;
        }
    }
    eprintln!("{fault:?} of {victim}: {count:?}, {} acknowledged records", load.history.acked().1);
}
