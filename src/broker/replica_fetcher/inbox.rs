//! The changes of partitions that wait for the two workers of a shard, and the failures that those report.
//!
//! A partition has one worker at a time. It begins at the live one, and only the worker that has it passes it
//! on.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::sync::futures::Notified;

use super::Followed;
use super::failures::{FailureReport, Failures};
use super::progress::WorkerKind;
use crate::context::partitions::PartitionId;

/// Partitions to follow; `None`: stop following. At most the partitions of this broker.
type Changes = BTreeMap<PartitionId, Option<Followed>>;

#[derive(Default)]
pub(super) struct Inbox {
    live: OfWorker,
    copy: OfWorker,
    /// The partitions of [`WorkerKind::Copy`]. This lock is held for each access to the changes of a worker.
    copied: Mutex<BTreeSet<PartitionId>>,
    /// Address of the leader; `None` while it is not registered.
    address: Mutex<Option<Arc<str>>>,
}

#[derive(Default)]
struct OfWorker {
    changes: Mutex<Changes>,
    changed: Notify,
    failures: Mutex<Failures>,
}

impl OfWorker {
    fn tell(&self, key: PartitionId, followed: Option<Followed>) {
        self.changes.lock().insert(key, followed);
        self.changed.notify_one();
    }
}

impl Inbox {
    const fn of(&self, kind: WorkerKind) -> &OfWorker {
        match kind {
            WorkerKind::Live => &self.live,
            WorkerKind::Copy => &self.copy,
        }
    }

    /// `None`: its worker stops following the partition.
    pub fn set_partition(&self, key: PartitionId, followed: Option<Followed>) {
        let copied = self.copied.lock();
        let worker = if copied.contains(&key) { &self.copy } else { &self.live };
        worker.tell(key, followed);
    }

    /// Gives a partition to the other worker, with a change that the caller has not taken yet.
    pub fn pass_on(&self, from: WorkerKind, key: PartitionId, followed: Followed) {
        let mut copied = self.copied.lock();
        let latest = self.of(from).changes.lock().remove(&key).unwrap_or(Some(followed));
        if from == WorkerKind::Live {
            copied.insert(key);
            self.copy.tell(key, latest);
        } else {
            copied.remove(&key);
            self.live.tell(key, latest);
        }
    }

    pub fn take_partitions(&self, kind: WorkerKind) -> Changes {
        let mut copied = self.copied.lock();
        let changes = std::mem::take(&mut *self.of(kind).changes.lock());
        for (key, _) in changes.iter().filter(|(_, followed)| followed.is_none()) {
            copied.remove(key);
        }
        changes
    }

    pub fn address(&self) -> Option<Arc<str>> {
        self.address.lock().clone()
    }

    pub fn set_address(&self, address: Option<Arc<str>>) {
        *self.address.lock() = address;
        self.wake();
    }

    pub fn wake(&self) {
        self.live.changed.notify_one();
        self.copy.changed.notify_one();
    }

    pub fn changed(&self, kind: WorkerKind) -> Notified<'_> {
        self.of(kind).changed.notified()
    }

    pub fn failures(&self, kind: WorkerKind) -> MutexGuard<'_, Failures> {
        self.of(kind).failures.lock()
    }

    pub fn lasting_failures(&self, time: Duration) -> Vec<FailureReport> {
        WorkerKind::ALL.map(|kind| self.failures(kind).lasting(time)).concat()
    }
}
