//! Changes the offset checkpoints of an open log directory. Readers of the offsets never wait for a write.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use ketcd_base::types::{MaybeFuture, Moment, TopicPartition};
use parking_lot::{Condvar, Mutex};
use tokio::sync::oneshot;

use super::LogDir;
use super::offset_checkpoints::{Checkpoint, OffsetCheckpoints, Offsets};
use crate::background::io_threads::Work;
use crate::error::Unusable;

/// The partitions of one request arrive one by one. A write begins when none has come for this time.
const PAUSE: Duration = Duration::from_millis(10);
/// The maximum number of pauses before a write, if partitions keep arriving.
const PAUSES_MAX: usize = 20;
/// After a reader has asked for an early write of the high watermarks, the readers of other logs may join for
/// this time.
const EARLY_WRITE_OPEN: Duration = Duration::from_millis(20);
/// The time until the next such write, for each [`EARLY_WRITE_LINES`] lines of the file or part of them.
const EARLY_WRITE_INTERVAL: Duration = Duration::from_millis(500);
const EARLY_WRITE_LINES: usize = 2_500;

#[derive(Default)]
pub(super) struct CheckpointWriter {
    /// Held while a checkpoint is changed and written.
    writing: Mutex<()>,
    /// The changes that share the next write: one for each waiting thread, and for each partition of a
    /// request in flight.
    pending: Mutex<BTreeMap<Checkpoint, Vec<PendingChange>>>,
    /// When the last early write was asked for.
    early_write_at: Mutex<Option<Moment>>,
}

struct PendingChange {
    change: Box<dyn Fn(&mut Offsets) + Send>,
    stored: oneshot::Sender<Result<(), Unusable>>,
}

impl std::fmt::Debug for CheckpointWriter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CheckpointWriter").finish_non_exhaustive()
    }
}

impl CheckpointWriter {
    /// Returns whether the change is the first for the next write.
    fn add(&self, kind: Checkpoint, change: PendingChange) -> bool {
        let mut pending = self.pending.lock();
        let changes = pending.entry(kind).or_default();
        changes.push(change);
        changes.len() == 1
    }

    fn wait_for_pause(&self, kind: Checkpoint) {
        let mut pending = self.pending.lock();
        for _ in 0..PAUSES_MAX {
            let count = pending.get(&kind).map(Vec::len);
            // Nothing notifies it: it releases the lock for the pause.
            Condvar::new().wait_for(&mut pending, PAUSE);
            if pending.get(&kind).map(Vec::len) == count {
                return;
            }
        }
    }
}

impl LogDir {
    /// Lets `write` change the checkpoints, after all earlier changes. Waits for the disk.
    pub fn write_checkpoints<T>(&self, write: impl FnOnce(&mut OffsetCheckpoints) -> T) -> T {
        let _one_at_a_time = self.checkpoint_writer.writing.lock();
        let mut checkpoints = self.checkpoints.lock().clone();
        let result = write(&mut checkpoints);
        *self.checkpoints.lock() = checkpoints;
        result
    }

    /// Changes a checkpoint and writes it to the disk. Threads that wait at the same time share one write.
    pub fn store(
        &self,
        kind: Checkpoint,
        change: impl Fn(&mut Offsets) + Send + 'static,
    ) -> Result<(), Unusable> {
        let (stored, mut result) = oneshot::channel();
        self.checkpoint_writer.add(kind, PendingChange { change: Box::new(change), stored });
        self.store_pending(kind);
        result.try_recv().unwrap_or(Err(Unusable::Closed))
    }

    /// Changes a checkpoint and writes it to the disk on a storage thread. Unlike [`LogDir::store`], it does
    /// not block the caller: the returned future completes after the write.
    pub fn store_soon(
        self: &Arc<Self>,
        kind: Checkpoint,
        change: impl Fn(&mut Offsets) + Send + 'static,
    ) -> MaybeFuture<Result<(), Unusable>> {
        let (stored, result) = MaybeFuture::promise(|| Err(Unusable::Closed));
        if self.checkpoint_writer.add(kind, PendingChange { change: Box::new(change), stored }) {
            let log_dir = Arc::clone(self);
            self.storage.run(Work::Checkpoint, move || {
                log_dir.checkpoint_writer.wait_for_pause(kind);
                log_dir.store_pending(kind);
            });
        }
        result
    }

    /// Whether a reader may have a high watermark stored before it is due. Each write has all logs, and two
    /// syncs.
    pub fn may_store_early(&self) -> bool {
        let parts = 1 + self.checkpoints.lock().lines(Checkpoint::HighWatermark) / EARLY_WRITE_LINES;
        let interval = EARLY_WRITE_INTERVAL.saturating_mul(u32::try_from(parts).unwrap_or(u32::MAX));
        let now = self.clock.moment();

        let mut last = self.checkpoint_writer.early_write_at.lock();
        last.take_if(|at| now >= *at + interval);
        now < *last.get_or_insert(now) + EARLY_WRITE_OPEN
    }

    /// Afterwards, each change that was pending before the call has its result.
    fn store_pending(&self, kind: Checkpoint) {
        self.write_checkpoints(|checkpoints| {
            let pending = self.checkpoint_writer.pending.lock().remove(&kind).unwrap_or_default();
            let change_all = |offsets: &mut Offsets| pending.iter().for_each(|one| (one.change)(offsets));
            let result = self.check().and_then(|()| {
                checkpoints
                    .change(kind, &self.volume, change_all)
                    .map_err(|error| self.write_error("offset checkpoint", error))
            });

            for one in pending {
                // The caller may have stopped waiting.
                let _ = one.stored.send(result.clone());
            }
        });
    }

    /// Removes partitions from all checkpoints. Writes each checkpoint that contains one of them once.
    pub fn forget<'a>(&self, partitions: impl Iterator<Item = &'a TopicPartition> + Clone) -> io::Result<()> {
        Checkpoint::ALL.into_iter().try_for_each(|kind| self.forget_kind(kind, partitions.clone()))
    }

    /// Removes partitions from one checkpoint, and writes it if it contains one of them. The list of young
    /// logs stands in for their high watermarks, so it forgets them together with that checkpoint.
    pub fn forget_kind<'a>(
        &self,
        kind: Checkpoint,
        partitions: impl Iterator<Item = &'a TopicPartition> + Clone,
    ) -> io::Result<()> {
        if kind == Checkpoint::HighWatermark {
            self.young_logs.lock().remove(&self.volume, partitions.clone())?;
        }
        self.write_checkpoints(|checkpoints| {
            if !partitions.clone().any(|partition| checkpoints.find(kind, partition).is_some()) {
                return Ok(());
            }
            checkpoints.change(kind, &self.volume, |offsets| {
                for partition in partitions {
                    offsets.remove(partition);
                }
            })
        })
    }
}
