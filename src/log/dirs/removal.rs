//! Deletes logs. A new log of the same partition waits until the directory name is free.
//!
//! The steps of a deletion: finish the pending requests and close the files, rename the directory, remove the partition from the
//! checkpoints. Logs that are deleted at the same time share the directory syncs and checkpoint writes. A log that is opened under the
//! same name meanwhile queues its requests until the name is free.
//!
//! If a new topic needs the name of a log whose topic was not deleted, that log is kept as a stray, as in Apache Kafka.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::sys::files::small_file::if_present;
use crate::types::{MaybeFuture, Millis, TopicPartition, random};

use super::deleting::{Disposal, Removal};
use super::log_dir::LogDir;
use super::offset_checkpoints::Checkpoint;
use super::on_disk::Found;
use super::{LogDirs, strays};
use crate::log::background::io_threads::Work;
use crate::log::error::Unusable;
use crate::log::format::names::{DELETE_DIRECTORY_SUFFIX, aside_directory_name};
use crate::log::partition_log::Log;
use crate::log::write::writer_queue::{Closed, WriterState};

impl LogDirs {
    /// Deletes a partition's log: its directory is renamed and removed after `file.delete.delay.ms`; readers keep their data. A
    /// new log can be opened under the same name immediately. Completes when the removal is on the disk.
    pub fn delete_log(&self, log: &Arc<Log>) -> MaybeFuture<Result<(), Unusable>> {
        self.close_and_remove(
            &mut self.shared.logs.lock(),
            log,
            Disposal::Deleted(log.config().file_delete_delay_ms),
        )
    }

    /// Closes a log and removes its files.
    pub(super) fn close_and_remove(
        &self,
        logs: &mut HashMap<TopicPartition, Arc<Log>>,
        log: &Arc<Log>,
        fate: Disposal,
    ) -> MaybeFuture<Result<(), Unusable>> {
        let name = self.shared.names.take(log.partition());
        if logs.get(log.partition()).is_some_and(|open| Arc::ptr_eq(open, log)) {
            logs.remove(log.partition());
            log.log_dir().logs.fetch_sub(1, Ordering::Relaxed);
        }
        let (done, step) = MaybeFuture::promise(|| Err(Unusable::Closed));
        log.enqueue(Work::Append, move |log, state| {
            // The creation of a new log may have failed after that of its directory.
            let was_new = matches!(state, WriterState::Closed(Closed::New))
                && !log.directory_dirty.load(Ordering::Acquire);
            match state {
                WriterState::Open(_) => log.log_dir().closed_log(log),
                WriterState::Moved(switch) => switch.discard(),
                _ => {}
            }
            *state = WriterState::Gone(Box::new(Unusable::Closed));
            log.set_segments(None);
            // ORDER: a running sync ends before the directory gets another name. A later one does nothing.
            let no_sync = log.syncing.lock();
            log.removed.store(true, Ordering::Release);
            drop(no_sync);
            let removal = Removal { name, fate, done };
            if was_new {
                removal.finish(Ok(()));
            } else {
                log.log_dir().remove(removal);
            }
        });
        step
    }

    /// Deletes the log of a partition that was found on the disk and never opened.
    pub fn delete_unopened(&self, partition: &TopicPartition) -> MaybeFuture<Result<(), Unusable>> {
        self.remove_unopened(partition, |_| Disposal::Deleted(0))
    }

    /// As [`LogDirs::delete_log`], but the log is synced and kept as a stray, for the reason `why`.
    pub fn keep_log(&self, log: &Arc<Log>, why: &'static str) -> MaybeFuture<Result<(), Unusable>> {
        // The log's queue runs this first. If it fails, a later use recovers the log.
        drop(log.close_files());
        self.close_and_remove(&mut self.shared.logs.lock(), log, Disposal::Stray(log.log_start_offset(), why))
    }

    /// As [`LogDirs::keep_log`], for a log that was found on the disk and never opened.
    pub fn keep_unopened(
        &self,
        partition: &TopicPartition,
        why: &'static str,
    ) -> MaybeFuture<Result<(), Unusable>> {
        self.remove_unopened(partition, |found| Disposal::Stray(found.log_start(partition), why))
    }

    fn remove_unopened(
        &self,
        partition: &TopicPartition,
        fate: impl FnOnce(&Found) -> Disposal,
    ) -> MaybeFuture<Result<(), Unusable>> {
        // Held until the name is reserved: another thread may open the partition at the same time.
        let _logs = self.shared.logs.lock();
        let found = self.shared.found.lock().remove(partition);
        found.map_or(MaybeFuture::Ready(Ok(())), |found| self.remove_found(partition, &found, fate(&found)))
    }

    /// Removes the files of a log that was found on the disk.
    pub(super) fn remove_found(
        &self,
        partition: &TopicPartition,
        found: &Found,
        fate: Disposal,
    ) -> MaybeFuture<Result<(), Unusable>> {
        let (done, step) = MaybeFuture::promise(|| Err(Unusable::Closed));
        found.log_dir.remove(Removal { name: self.shared.names.take(partition), fate, done });
        step
    }
}

impl LogDir {
    /// Queues the removal of a closed log.
    fn remove(self: &Arc<Self>, removal: Removal) {
        self.removals.lock().queue.push(removal);
        self.resume_removals();
    }

    /// Runs the queued removals on a storage thread, including those that failed before.
    pub fn resume_removals(self: &Arc<Self>) {
        let mut removals = self.removals.lock();
        if removals.queue.is_empty() || removals.running {
            return;
        }
        removals.running = true;
        drop(removals);
        let log_dir = Arc::clone(self);
        self.storage.run(Work::Remove, move || log_dir.run_removals());
    }

    fn run_removals(&self) {
        loop {
            let together = {
                let mut removals = self.removals.lock();
                removals.running = !removals.queue.is_empty();
                std::mem::take(&mut removals.queue)
            };
            if together.is_empty() {
                return;
            }
            let result = self.check().and_then(|()| {
                self.remove_all(&together).map_err(|error| self.write_error("deletion of logs", error))
            });
            if let Err(error) = &result
                && !matches!(error, Unusable::Offline { .. })
            {
                tracing::warn!(logs = together.len(), %error, "logs cannot be deleted yet");
                let mut removals = self.removals.lock();
                if !self.stopped.load(Ordering::Acquire) {
                    // Keep the name reserved: a new log would open the old files. The housekeeping retries.
                    removals.queue.extend(together);
                    removals.running = false;
                    return;
                }
            }
            for removal in together {
                removal.finish(result.clone());
            }
        }
    }

    /// Renames a partition's directory and schedules its removal after `delay_ms`.
    pub(in crate::log) fn set_aside(&self, partition: &TopicPartition, delay_ms: Millis) -> io::Result<()> {
        let unique = random::uuid().simple().to_string();
        let aside = aside_directory_name(partition, &unique, DELETE_DIRECTORY_SUFFIX);
        self.volume.rename(&partition.to_string(), &aside)?;
        self.schedule_delete(vec![aside], delay_ms);
        Ok(())
    }

    /// Renames the directories and removes the partitions from the checkpoints. Idempotent.
    fn remove_all(&self, removals: &[Removal]) -> io::Result<()> {
        // ORDER: the high watermarks first: a start that finds one without a directory takes the log for lost, and gives its offsets to a new
        // topic of that name. A full disk must not keep the files that fill it: then this is only done by the last step.
        let _ = self
            .forget_kind(Checkpoint::HighWatermark, removals.iter().map(|removal| &removal.name.partition));
        for Removal { name, fate, .. } in removals {
            let renamed = match fate {
                Disposal::Deleted(delay_ms) => self.set_aside(&name.partition, *delay_ms),
                Disposal::Stray(log_start, why) => strays::keep(self, &name.partition, *log_start, why),
            };
            if_present(renamed)?;
            self.root_dirty.store(true, Ordering::Release);
        }
        self.sync_root()?;
        // ORDER: rename first. The other offsets are harmless without a log: the next log of that name waits until they are removed.
        self.forget(removals.iter().map(|removal| &removal.name.partition))
    }
}
