//! A host with a disk, and at most one broker process on it.

use std::collections::BTreeMap;

use ketcd_base::types::BrokerId;
use ketcd_base::types::mutation::{Mutation, mutated};

use super::log::Log;
use super::process::{Process, StartState};

/// How a process ends, and what is lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Loss {
    /// Only the process dies: its writes are still in the page cache.
    Nothing,
    /// The host loses power: everything unsynced is lost.
    Unsynced,
    /// A sync failed: unsynced data is lost although the host stays up.
    IoError,
    /// The disk is replaced by an empty one.
    Disk,
    /// Only the process dies, and a bit flips in each of its logs: records behind it cannot be read.
    Damage,
    /// Only the process dies, and the directories of its logs are removed. Its next registration does not
    /// show that.
    Folders,
}

/// What the disk holds besides the logs. All of it is synced when it is written.
#[derive(Debug, Clone, Default)]
pub struct Disk {
    /// Logs that the last process left.
    pub logs: BTreeMap<i32, Log>,
    /// The clean-shutdown marker: the broker epoch in which it was written (rule B1).
    pub marker: Option<i64>,
    /// Boot ID and broker epoch of the last successful registration (rule B2).
    pub precondition: Option<(u64, i64)>,
    /// The lease of the last registration attempt (rule B7).
    pub lease: i64,
    /// A write or a sync failed since the last registration.
    pub error: bool,
    /// The host that last wrote to this directory. It identifies a copied disk (rule B4).
    pub home: i32,
    /// The highest etcd revision that the broker has seen (rule E13).
    pub highest: i64,
}

/// A host.
#[derive(Debug)]
pub struct Node {
    pub id: BrokerId,
    /// The number of the host: the broker ID, unless the disk was copied to another host (N40).
    pub host: i32,
    pub disk: Disk,
    pub boot: u64,
    pub process: Option<Process>,
    /// Stopped by SIGSTOP: incoming messages wait.
    pub paused: bool,
    /// The host is up, so it refuses connections to a dead process.
    pub up: bool,
    /// The process that lost data, until a later process registers. Until then the ISRs may still list the
    /// broker.
    pub lost_in_life: Option<u64>,
    /// The newest process that started here.
    pub last_life: u64,
}

impl Node {
    pub fn new(id: BrokerId) -> Self {
        Self {
            id,
            host: id.get(),
            disk: Disk::default(),
            boot: 1,
            process: None,
            paused: false,
            up: true,
            lost_in_life: None,
            last_life: 0,
        }
    }

    /// The log of a partition, held by the process or on the disk.
    pub fn log(&self, partition: i32) -> Option<&Log> {
        match &self.process {
            Some(process) => process.replicas.get(&partition).map(|replica| &replica.log),
            None => self.disk.logs.get(&partition),
        }
    }

    /// Starts a process, which evaluates what the last one left (rules B1, B2).
    /// `accepts`: started with `etcd.accept.rollback`.
    pub fn start(&mut self, life: u64, now: u64, accepts: bool) {
        let disk = &mut self.disk;
        let here = disk.home == self.host;
        let intact = disk.precondition.is_some_and(|(boot, epoch)| {
            here && !disk.error && (boot == self.boot || disk.marker == Some(epoch))
        });
        let old_lease = if here { disk.lease } else { 0 };
        disk.home = self.host;
        if accepts {
            disk.highest = 0;
        }
        let seen = disk.highest;
        let clean = disk.precondition.is_some_and(|(_, epoch)| disk.marker == Some(epoch));
        disk.marker = None;
        let data_may_be_lost = !intact && (disk.precondition.is_none() || !mutated(Mutation::B2Ignored));
        let logs = std::mem::take(&mut disk.logs);
        let id = self.id;
        let host = self.host;
        let boot = self.boot;
        let begin =
            StartState { id, host, life, boot, data_may_be_lost, clean, old_lease, accepts, seen, now };
        self.process = Some(Process::new(begin, logs));
        self.last_life = life;
        self.paused = false;
        self.up = true;
    }

    /// The effective loss when the process ends by `loss`: after a log directory failure, unsynced data is
    /// lost too.
    pub fn loss(&self, loss: Loss) -> Loss {
        let failed = self.process.as_ref().is_some_and(Process::has_failed);
        if failed && matches!(loss, Loss::Nothing | Loss::Damage) { Loss::IoError } else { loss }
    }

    /// Ends the process. `keep` gets the number of unsynced records and returns how many survive.
    pub fn end(&mut self, loss: Loss, mut keep: impl FnMut(usize) -> usize) {
        self.paused = false;
        if let Some(process) = self.process.take() {
            self.disk.logs =
                process.replicas.into_iter().map(|(partition, replica)| (partition, replica.log)).collect();
            self.disk.logs.extend(process.deletions);
        }
        if loss == Loss::Damage {
            for log in self.disk.logs.values_mut().filter(|log| !log.values.is_empty()) {
                let from = keep(log.values.len() - 1);
                log.damaged = Some(log.damaged.map_or(from, |before| before.min(from)));
            }
        }
        if matches!(loss, Loss::Folders | Loss::Disk) {
            self.disk.logs.values_mut().for_each(|log| *log = Log::missing());
        }
        if matches!(loss, Loss::Nothing | Loss::Damage | Loss::Folders) {
            return;
        }
        for log in self.disk.logs.values_mut() {
            let unsynced = log.values.len() - log.synced;
            let kept = log.synced + keep(unsynced);
            let end = super::at(kept);
            if unsynced > 0 {
                log.truncate(end);
            }
            log.synced = log.values.len();
            log.checkpoint = log.checkpoint.min(log.end().get());
        }
        self.lost_in_life = Some(self.last_life);
        match loss {
            Loss::Nothing | Loss::Damage | Loss::Folders => {}
            Loss::Unsynced => {
                self.boot += 1;
                self.up = false;
            }
            Loss::IoError => self.disk.error = true,
            Loss::Disk => {
                self.boot += 1;
                self.up = false;
                self.disk = Disk { logs: std::mem::take(&mut self.disk.logs), ..Disk::default() };
            }
        }
    }
}
