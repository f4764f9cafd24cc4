//! How each accident begins, and the repair that the manual names for it.

use std::fs;
use std::io;
use std::path::PathBuf;

use ketcd_protocol::records::{BatchBuilder, NewRecord};
use libc::{SIGKILL, SIGTERM};
use support::FileFault;
use tokio::task::{JoinHandle, spawn_local};
use world::{ETCD, NEVER, SECOND, Volume};

use super::Operator;
use crate::clients::{Connections, GROUP, OLD_PRODUCE, Pace, produce_request, succeeded};
use crate::cluster::Disk;
use crate::history::{Accident, Broker, Outage, Topic};
use crate::journal::{note, now, pause, wall_clock};

/// The topic with which a producer fills disks. The ledger does not know its records.
const FLOOD: &str = "flood";

/// The ending of the files with records.
const SEGMENT: &str = ".log";

/// Whose records an accident may destroy on a broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Harm {
    AllTopics,
    Topic(Topic),
    /// It hits only a file that can be rebuilt (rule S6).
    NoRecords,
}

impl Operator {
    /// Returns whether the accident has happened. It is left out if it has lost its topic or its copy.
    pub(super) async fn cause(&self, accident: &Accident) -> io::Result<bool> {
        let cluster = self.cluster;
        self.change_trouble(|trouble| {
            trouble.brokers.extend(self.victims(accident));
            trouble.etcd = is_of_etcd(accident);
            trouble.bucket = matches!(accident, Accident::BucketHangs | Accident::BucketFails);
        });
        let fills_disk = matches!(accident, Accident::DiskFull(_) | Accident::RecordsFillDisks { .. });
        self.was_disk_full.update(|was| was || fills_disk);
        self.replicas_before.replace(self.clients.view.borrow().partitions.clone());
        match *accident {
            Accident::Killed(broker) => cluster.stop([broker], SIGKILL).await,
            Accident::KilledAtFileOperation { broker, nth } => {
                if let Some(process) = cluster.process(broker) {
                    process.change(|process| process.file_operations_left = nth);
                }
            }
            Accident::Stopped(broker) => cluster.stop([broker], SIGTERM).await,
            Accident::Paused(broker) => cluster.pause_until(broker, NEVER),
            Accident::AllKilled => cluster.stop(cluster.brokers(), SIGKILL).await,
            Accident::PowerFails(broker) => self.fail_power(&[broker]).await?,
            Accident::PowerFailsEverywhere => self.fail_power(&Vec::from_iter(cluster.brokers())).await?,
            Accident::ClockJumps { broker, seconds } => self.set_clock(broker, seconds),

            Accident::DiskFull(broker) => Disk(broker).leave_free(1 << 20)?,
            Accident::RecordsFillDisks { replicas } => self.flood(replicas).await?,
            Accident::DiskSlow(broker) => set_disk(broker, Volume::Slow),
            Accident::DiskHangs(broker) => set_disk(broker, Volume::Hangs),
            Accident::DiskFails(broker) => {
                self.expose(broker, Harm::AllTopics).await;
                set_disk(broker, Volume::Fails);
            }
            Accident::DiskEmptied { broker, outage } => {
                self.change_files(broker, Harm::AllTopics, outage, || Disk(broker).empty()).await?;
            }
            Accident::DiskRestored { broker, outage } if Disk(broker).has_snapshot() => {
                self.change_files(broker, Harm::AllTopics, outage, || Disk(broker).restore_snapshot())
                    .await?;
            }
            Accident::DiskRestored { .. } => return Ok(false),
            Accident::FolderRemoved { topic, replica, outage } => {
                let Some(broker) = self.replica(topic, replica).await else { return Ok(false) };
                let folder = Disk(broker).folder_of(topic);
                let remove = || if folder.exists() { fs::remove_dir_all(&folder) } else { Ok(()) };
                self.change_files(broker, Harm::Topic(topic), outage, remove).await?;
            }
            Accident::FileDamaged { topic, replica, ref ending, file, fault, outage } => {
                let Some(broker) = self.replica(topic, replica).await else { return Ok(false) };
                if outage == Outage::Nobody && fault != FileFault::Removed {
                    self.let_cache_age().await;
                }
                let damage = || {
                    let files = used_files(broker, topic, ending);
                    if let Some(path) = files.get(file % files.len().max(1)) {
                        note(format_args!("{} is damaged, of {} such files", path.display(), files.len()));
                        fault.apply(path);
                    }
                    Ok(())
                };
                let harm = if ending == SEGMENT { Harm::Topic(topic) } else { Harm::NoRecords };
                self.change_files(broker, harm, outage, damage).await?;
            }

            Accident::Links { from, ref to, fault, connections } => {
                to.iter().for_each(|to| cluster.relay.break_link(from, *to, fault, connections));
            }

            Accident::EtcdKilled => cluster.stop([ETCD], SIGKILL).await,
            Accident::EtcdPaused => cluster.pause_until(ETCD, NEVER),
            Accident::EtcdEmptied => self.replace_etcd(Disk::empty).await?,
            Accident::EtcdRestored if Disk(ETCD).has_snapshot() => {
                self.replace_etcd(Disk::restore_snapshot).await?
            }
            Accident::EtcdRestored => return Ok(false),
            Accident::BackupRestored { loses_etcd, ref stopped } => {
                return self.restore_old_backup(loses_etcd, stopped).await;
            }
            Accident::BucketHangs => world::with(|world| world.bucket = Volume::Hangs),
            Accident::BucketFails => world::with(|world| world.bucket = Volume::Fails),
        }
        Ok(true)
    }

    /// Ends an accident, except that servers may have to be started afterwards.
    pub(super) async fn repair(&self, accident: &Accident) -> io::Result<()> {
        let cluster = self.cluster;
        cluster.check_exits();
        self.late_start.take().inspect(JoinHandle::abort);
        match *accident {
            Accident::KilledAtFileOperation { broker, .. } => cluster.stop([broker], SIGKILL).await,
            Accident::Paused(broker) => cluster.pause_until(broker, 0),
            Accident::ClockJumps { broker, .. } => self.set_clock(broker, 0),
            Accident::DiskFull(broker) => Disk(broker).grow()?,
            Accident::RecordsFillDisks { .. } => self.trim_flood().await?,
            Accident::DiskSlow(broker) | Accident::DiskHangs(broker) => set_disk(broker, Volume::Works),
            Accident::DiskFails(broker) => {
                self.expose(broker, Harm::AllTopics).await;
                cluster.stop([broker], SIGTERM).await;
                Disk(broker).empty()?;
                set_disk(broker, Volume::Works);
            }
            Accident::Links { .. } => cluster.relay.mend(),
            Accident::EtcdPaused => cluster.pause_until(ETCD, 0),
            Accident::EtcdEmptied => self.restore_metadata("").await,
            Accident::EtcdRestored => self.restore_metadata("--replace").await,
            Accident::BucketHangs | Accident::BucketFails => {
                world::with(|world| world.bucket = Volume::Works)
            }
            _ => {}
        }
        Ok(())
    }

    /// The brokers that cannot serve while an accident lasts.
    fn victims(&self, accident: &Accident) -> Vec<Broker> {
        match *accident {
            Accident::Killed(broker)
            | Accident::KilledAtFileOperation { broker, .. }
            | Accident::Stopped(broker)
            | Accident::Paused(broker)
            | Accident::PowerFails(broker)
            | Accident::DiskFull(broker)
            | Accident::DiskSlow(broker)
            | Accident::DiskHangs(broker)
            | Accident::DiskFails(broker)
            | Accident::Links { from: broker, .. } => vec![broker],
            Accident::AllKilled | Accident::PowerFailsEverywhere => self.cluster.brokers().collect(),
            Accident::RecordsFillDisks { replicas } => (1..=replicas).collect(),
            _ => Vec::new(),
        }
    }

    fn set_clock(&self, broker: Broker, seconds: i64) {
        /// A jump of the time counts only after it has lasted for a while (rule S15).
        const SETTLING_MS: i64 = 30_000;

        world::with(|world| world.machines[broker].clock_error = seconds * SECOND);
        self.clients.clocks_settle_at.set(wall_clock().as_millis() as i64 + SETTLING_MS);
    }

    async fn fail_power(&self, brokers: &[Broker]) -> io::Result<()> {
        if !self.cluster.setup.syncs {
            for &broker in brokers {
                self.expose(broker, Harm::AllTopics).await;
            }
        }
        self.cluster.stop(brokers.iter().copied(), SIGKILL).await;
        brokers.iter().try_for_each(|broker| self.clients.random(|random| Disk(*broker).lose_power(random)))
    }

    /// Changes the files of a broker during an outage.
    async fn change_files(
        &self,
        broker: Broker,
        harm: Harm,
        outage: Outage,
        change: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        let cluster = self.cluster;
        if let Outage::AllStopped | Outage::OthersLate = outage {
            // Otherwise the last broker could accept records of which no other copy survives.
            self.clients.pace.set(Pace::Held);
            pause(3000).await;
            self.change_trouble(|trouble| trouble.brokers.extend(cluster.brokers()));
            for other in cluster.brokers().filter(|other| *other != broker) {
                cluster.stop([other], SIGTERM).await;
            }
        }
        self.expose(broker, harm).await;
        match outage {
            Outage::Nobody => {}
            Outage::Killed => cluster.stop([broker], SIGKILL).await,
            Outage::Stopped | Outage::AllStopped | Outage::OthersLate => {
                cluster.stop([broker], SIGTERM).await
            }
        }
        change()?;
        self.harmed.set(Some(broker));
        Disk(broker).sync()?;

        cluster.start(broker);
        self.clients.pace.set(Pace::Usual);
        let late: Vec<Broker> = cluster.brokers().filter(|other| cluster.process(*other).is_none()).collect();
        if outage == Outage::OthersLate {
            self.change_trouble(|trouble| trouble.brokers.retain(|other| *other != broker));
            self.late_start.set(Some(spawn_local(async move {
                pause(20_000).await;
                late.into_iter().for_each(|other| cluster.start(other));
            })));
        } else {
            for other in late {
                pause(self.clients.random(|random| random.pick(&[0, 100, 3000]))).await;
                cluster.start(other);
            }
            self.change_trouble(|trouble| trouble.brokers.clear());
        }
        Ok(())
    }

    /// Holds the clients until the brokers trust no batch in the page cache any more. Damage of a real disk
    /// shows only when a page is read again, but a tmpfs has nothing but the page cache.
    async fn let_cache_age(&self) {
        self.clients.pace.set(Pace::Held);
        pause(130_000).await;
    }

    /// Tells the ledger which topics have their only replica on a broker whose files are harmed.
    async fn expose(&self, broker: Broker, harm: Harm) {
        let _ = self.look().await;
        let mut topics: Vec<Topic> = self.clients.topics.borrow().keys().copied().collect();
        topics.retain(|topic| self.is_last_of_its_name(*topic));
        for topic in topics.into_iter().filter(|topic| harm == Harm::AllTopics || harm == Harm::Topic(*topic))
        {
            if self.replicas(topic).is_some_and(|replicas| replicas == [broker]) {
                let commits = self.clients.commits.borrow();
                let committed =
                    commits.get(&(topic, GROUP.to_owned())).and_then(|commits| commits.acknowledged());
                note(format_args!("{topic} has no other copy, and its group has committed {committed:?}"));
                self.clients.ledger.borrow_mut().expose(topic, committed.unwrap_or(0));
            }
        }
    }

    async fn replica(&self, topic: Topic, number: usize) -> Option<Broker> {
        self.look().await.ok()?;
        let replicas = self.replicas(topic).filter(|_| self.clients.is_live(topic))?;
        Some(replicas[number % replicas.len()])
    }

    /// Lets a producer fill the disks of the first brokers.
    async fn flood(&self, replicas: usize) -> io::Result<()> {
        const ROOM_BYTES: u64 = 64 << 20;
        let brokers: Vec<String> = (1..=replicas).map(|broker| broker.to_string()).collect();
        let options = "-p 1 -r 1 -c min.insync.replicas=1 -c segment.bytes=2097152";
        self.insist(&format!("topic create {FLOOD} {options} --if-not-exists")).await;
        self.insist(&format!("topic reassign {FLOOD} 0={} --wait", brokers.join(","))).await;
        (1..=replicas).try_for_each(|broker| Disk(broker).leave_free(ROOM_BYTES))?;

        let mut builder = BatchBuilder::new();
        let timestamp = wall_clock().as_millis() as i64;
        let value = vec![0; 500_000];
        builder.push(NewRecord { timestamp, key: None, value: Some(&value), headers: &[] }).expect("it fits");
        let request = produce_request(FLOOD, builder.build());

        let mut connections = Connections::new(self.clients);
        let mut written_at = now();
        while (now() - written_at).as_secs() < 3 {
            let leader =
                self.clients.view.borrow().partitions.get(FLOOD).and_then(|partition| partition.leader);
            let response = connections.call(leader.unwrap_or(1), &request, OLD_PRODUCE).await;
            match response
                .and_then(|response| succeeded(response.responses[0].partition_responses[0].error_code))
            {
                Ok(()) => written_at = now(),
                Err(_) => connections.back_off().await,
            }
        }
        Ok(())
    }

    /// Makes room with a trim alone. The disks grow only when no broker reports a full one any more.
    async fn trim_flood(&self) -> io::Result<()> {
        self.cluster.start_all().await;
        self.insist(&format!("topic trim {FLOOD} --before end --yes")).await;
        self.until_no_disk_is_full().await;
        self.cluster.brokers().try_for_each(|broker| Disk(broker).grow())?;
        self.insist(&format!("topic delete {FLOOD} --now --if-exists --yes")).await;
        Ok(())
    }
}

const fn is_of_etcd(accident: &Accident) -> bool {
    matches!(
        accident,
        Accident::EtcdKilled | Accident::EtcdPaused | Accident::EtcdEmptied | Accident::EtcdRestored
    )
}

fn set_disk(broker: Broker, volume: Volume) {
    world::with(|world| world.machines[broker].disk = volume);
}

/// The files of a replica that have this ending and some content, in the order of their names. Segments count
/// only for their own ending.
fn used_files(broker: Broker, topic: Topic, ending: &str) -> Vec<PathBuf> {
    let folder = Disk(broker).folder_of(topic);
    let names = world::synced::present_names(&folder).unwrap_or_default().into_keys();
    let paths = names
        .filter(|name| name.ends_with(ending) && name.ends_with(SEGMENT) == (ending == SEGMENT))
        .map(|name| folder.join(name));
    paths.filter(|path| fs::read(path).is_ok_and(|bytes| bytes.iter().any(|byte| *byte != 0))).collect()
}
