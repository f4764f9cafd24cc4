//! Changes the offset checkpoints of an open log directory. Readers of the offsets never wait for a write.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use tokio::sync::oneshot;

use super::LogDir;
use super::offset_checkpoints::{Checkpoint, OffsetCheckpoints, Offsets};
use crate::log::background::io_threads::Work;
use crate::log::error::Unusable;
use crate::types::{MaybeFuture, TopicPartition};

/// The partitions of one request arrive one by one. A write begins when none has come for this time.
const PAUSE: Duration = Duration::from_millis(10);
/// It begins after so many such times at the latest.
const PAUSES_MAX: usize = 20;

#[derive(Default)]
pub(super) struct CheckpointWriter {
    /// Held while a checkpoint is changed and written.
    writing: Mutex<()>,
    /// It has no more entries than the requests in flight have partitions.
    log_starts: Mutex<Vec<PendingChange>>,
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
    fn gather_log_starts(&self) -> Vec<PendingChange> {
        let mut pending = self.log_starts.lock();
        for _ in 0..PAUSES_MAX {
            let count = pending.len();
            // Nothing notifies it: it releases the lock for the pause.
            Condvar::new().wait_for(&mut pending, PAUSE);
            if pending.len() == count {
                break;
            }
        }
        std::mem::take(&mut pending)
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

    /// Changes a checkpoint and writes it to the disk.
    pub fn store(&self, kind: Checkpoint, change: impl FnOnce(&mut Offsets)) -> Result<(), Unusable> {
        self.write_checkpoints(|checkpoints| checkpoints.change(kind, &self.volume, change))
            .map_err(|error| self.write_error("offset checkpoint", error))
    }

    /// As [`LogDir::store`] for the log start offsets, but callers share one write, and wait without a thread.
    pub fn store_log_start(
        self: &Arc<Self>,
        change: impl Fn(&mut Offsets) + Send + 'static,
    ) -> MaybeFuture<Result<(), Unusable>> {
        let (stored, result) = MaybeFuture::promise(|| Err(Unusable::Closed));
        let mut pending = self.checkpoint_writer.log_starts.lock();
        pending.push(PendingChange { change: Box::new(change), stored });

        if pending.len() == 1 {
            let log_dir = Arc::clone(self);
            self.storage.run(Work::Checkpoint, move || log_dir.store_pending_log_starts());
        }
        result
    }

    fn store_pending_log_starts(&self) {
        let pending = self.checkpoint_writer.gather_log_starts();
        let change_all = |offsets: &mut Offsets| pending.iter().for_each(|one| (one.change)(offsets));
        let result = self.check().and_then(|()| self.store(Checkpoint::LogStart, change_all));

        for one in pending {
            // The caller may have stopped waiting.
            let _ = one.stored.send(result.clone());
        }
    }

    /// Removes partitions from all checkpoints. Writes each checkpoint that contains one of them once.
    pub fn forget<'a>(&self, partitions: impl Iterator<Item = &'a TopicPartition> + Clone) -> io::Result<()> {
        Checkpoint::ALL.into_iter().try_for_each(|kind| self.forget_kind(kind, partitions.clone()))
    }

    /// Removes partitions from one checkpoint, and writes it if it contains one of them.
    pub fn forget_kind<'a>(
        &self,
        kind: Checkpoint,
        partitions: impl Iterator<Item = &'a TopicPartition> + Clone,
    ) -> io::Result<()> {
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
