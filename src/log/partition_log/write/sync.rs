//! Syncs a log to the disk and advances its recovery point. All callers that wait at the same time share one
//! sync (group commit). This module also decides what a failed sync means for the log directory.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use ketcd_base::sys::DataFile;
use ketcd_base::types::{MaybeFuture, Millis, Moment, Offset};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;

use crate::background::io_threads::Work;
use crate::error::Unusable;
use crate::partition_log::Log;
use crate::partition_log::failing::Attempt;
use crate::segment::Segment;

/// What a log has not synced yet, and the callers that wait for a sync.
#[derive(Debug, Default)]
pub(crate) struct Syncs {
    queue: Mutex<SyncQueue>,
    /// This lock is held while files are synced and while the log is truncated, so that the recovery point
    /// never covers truncated records.
    pub running: Mutex<()>,
    /// The number of bytes that were appended with `ketcd.flush=ack` and are not synced yet.
    pub unsynced_bytes: AtomicUsize,
    /// Whether the partition's directory has file names that are not synced.
    pub directory_dirty: AtomicBool,
    /// Whether the log was removed, so that the name of its directory may belong to another log. The value
    /// changes only under the lock `running`.
    pub removed: AtomicBool,
}

impl Syncs {
    /// Makes the next sync include the partition's directory, because a file name in it has changed.
    pub fn note_names_changed(&self) {
        self.directory_dirty.store(true, Ordering::Release);
    }
}

/// The callers that wait for the next sync. The appends in flight for this partition limit their number.
#[derive(Debug, Default)]
struct SyncQueue {
    /// Whether a sync is queued or running.
    running: bool,
    /// Whether a caller has asked for a sync since the last one began.
    is_wanted: bool,
    /// The time at which housekeeping first found unsynced bytes.
    unsynced_since: Option<Moment>,
    waiters: Vec<oneshot::Sender<Result<(), Unusable>>>,
}

impl Log {
    /// Waits until all records appended before the call are on the disk. Concurrent callers share one sync.
    pub fn flush(self: &Arc<Self>) -> MaybeFuture<Result<(), Unusable>> {
        let (sender, step) = MaybeFuture::promise(|| Err(Unusable::Closed));
        self.queue_sync(Some(sender));
        step
    }

    /// Starts a sync without waiting for it.
    pub(crate) fn sync_soon(self: &Arc<Self>) {
        self.queue_sync(None);
    }

    /// Whether unsynced bytes have waited for `flush_ms` or longer (`flush.ms`). Call it only while the log
    /// has such bytes. The wait counts from the first call, and begins again after a call has returned true.
    pub(crate) fn unsynced_for(&self, flush_ms: Millis) -> bool {
        let now = self.log_dir().clock.moment();
        let mut queue = self.syncs.queue.lock();
        let since = *queue.unsynced_since.get_or_insert(now);
        let is_due = now >= since.plus_ms(flush_ms);
        if is_due {
            queue.unsynced_since = None;
        }
        is_due
    }

    fn queue_sync(self: &Arc<Self>, waiter: Option<oneshot::Sender<Result<(), Unusable>>>) {
        let mut queue = self.syncs.queue.lock();
        queue.waiters.extend(waiter);
        queue.is_wanted = true;
        if !std::mem::replace(&mut queue.running, true) {
            drop(queue);
            Arc::clone(self).wait_for_sync_thread();
        }
    }

    fn wait_for_sync_thread(self: Arc<Self>) {
        self.log_dir().storage.run(Work::Sync, move || self.serve_sync());
    }

    /// Runs one sync and answers the callers that waited for it. If more callers came meanwhile, the log
    /// queues for a thread again, so that a busy log cannot keep the thread from other logs.
    fn serve_sync(self: Arc<Self>) {
        let mut queue = self.syncs.queue.lock();
        queue.is_wanted = false;
        let waiters = std::mem::take(&mut queue.waiters);
        drop(queue);

        let result = if self.needs_sync() { self.sync_now().map(drop) } else { Ok(()) };
        for waiter in waiters {
            // The caller may have stopped waiting.
            let _ = waiter.send(result.clone());
        }

        let mut queue = self.syncs.queue.lock();
        queue.running = queue.is_wanted;
        if queue.running {
            drop(queue);
            self.wait_for_sync_thread();
        }
    }

    /// Whether anything has changed since the last sync. Also returns true if a sync would fail, so that the
    /// caller gets that error.
    fn needs_sync(&self) -> bool {
        let is_synced = self.is_recovered() && self.recovery_point() >= self.log_end_offset();
        !is_synced
            || self.is_removed()
            || self.log_dir().check().is_err()
            || self.log_dir().root_dirty.load(Ordering::Acquire)
            || self.syncs.directory_dirty.load(Ordering::Acquire)
            || self.epochs.is_dirty.load(Ordering::Acquire)
    }

    /// Syncs everything that is not synced yet, advances the recovery point (rule S7), and returns the offset
    /// up to which the log is synced. Waits for the disk.
    ///
    /// # Errors
    ///
    /// - [`Unusable::Offline`] if the sync fails, which takes the log directory offline (rule S4).
    /// - [`Unusable::Closed`] if the log was removed, or was closed with unsynced records.
    pub(crate) fn sync_now(&self) -> Result<Offset, Unusable> {
        let syncing = Syncing { log: self, _one_at_a_time: self.syncs.running.lock() };
        // A log that was closed after a failed operation may have unsynced records, but no open file to sync.
        let is_unfinished = !self.is_open() && self.recovery_point() < self.log_end_offset();
        if self.is_removed() || is_unfinished {
            return Err(Unusable::Closed);
        }
        self.log_dir().check()?;
        // ORDER: the byte count is read before the end, and the end before the sync. So all counted records
        // lie below `end`, and the sync covers them.
        let unsynced_bytes = self.syncs.unsynced_bytes.swap(0, Ordering::AcqRel);
        let end = self.log_end_offset();
        syncing.sync_all().inspect_err(|error| {
            self.note_not_written(Attempt::Sync, error);
            // The next sync reports these bytes.
            self.syncs.unsynced_bytes.fetch_add(unsynced_bytes, Ordering::AcqRel);
        })?;
        if self.is_recovered() {
            self.recovery_point.fetch_max(end.get(), Ordering::AcqRel);
            syncing.publish_synced(end, unsynced_bytes);
        }
        Ok(end)
    }

    /// Syncs the records of a segment, and also its time index if the segment is sealed.
    pub(crate) fn sync_segment(&self, segment: &Segment, file: &DataFile) -> Result<(), Unusable> {
        let log_dir = self.log_dir();
        file.sync().map_err(|error| log_dir.fail("sync", &error))?;
        if segment.file.is_sealed() {
            self.index_files()
                .sync_time_index(segment)
                .map_err(|error| log_dir.fail_unless_temporary("sync", error))?;
        }
        Ok(())
    }
}

/// One running sync. While it exists, no other thread syncs or truncates the log.
struct Syncing<'a> {
    log: &'a Log,
    _one_at_a_time: MutexGuard<'a, ()>,
}

impl Syncing<'_> {
    /// Syncs the records, the leader epochs and the file names of the log.
    fn sync_all(&self) -> Result<(), Unusable> {
        self.sync_files()?;

        // ORDER: sync file contents before file names (rule S10).
        let has_new_names = self.log.syncs.directory_dirty.swap(false, Ordering::AcqRel);
        let synced = self.sync_epochs_and_names(has_new_names);
        if has_new_names && synced.is_err() {
            self.log.syncs.note_names_changed();
        }
        synced
    }

    /// Syncs each segment that has an open file, and closes these files except the last.
    fn sync_files(&self) -> Result<(), Unusable> {
        let segments = self.log.segments_ref();
        let segments = segments.as_ref().map(|all| all.as_slice()).unwrap_or_default();
        // Every unsynced segment still has an open file. They need not be neighbours, because a segment that
        // the cleaner has written and synced may lie between them.
        let unsynced: Vec<_> =
            segments.iter().filter_map(|segment| Some((segment, segment.file.handle()?))).collect();
        let last = unsynced.len().saturating_sub(1);
        for (number, (segment, file)) in unsynced.iter().enumerate() {
            self.log.sync_segment(segment, file)?;
            if number < last {
                segment.file.close();
                self.log.log_dir().count_maps_of(segment);
            }
        }
        Ok(())
    }

    /// Writes the leader epochs if they have changed, and syncs the directories that have new names.
    fn sync_epochs_and_names(&self, has_new_names: bool) -> Result<(), Unusable> {
        let log_dir = self.log.log_dir();
        let failed = |error| log_dir.fail_unless_temporary("sync of a directory", error);

        // ORDER: the epochs are written before the recovery point rises, because recovery looks for missing
        // epochs only in the batches above that point.
        let has_synced_names = self.log.write_epochs()?;
        if has_new_names && !has_synced_names {
            log_dir.volume.sync_directory(&self.log.directory()).map_err(failed)?;
        }
        log_dir.sync_root().map_err(failed)
    }

    /// Tells the listener of [`Log::on_append`] that `size_bytes` of appends, and all records before `end`,
    /// are now synced.
    fn publish_synced(&self, end: Offset, size_bytes: usize) {
        if size_bytes > 0
            && let Some(listener) = self.log.appended.get()
        {
            listener(end.max(self.log.high_watermark()), size_bytes);
        }
    }
}
