//! Closes a log's files: cleanly, after a failed change, or permanently when the log is removed. A closed log
//! holds no file and no memory map. Unless it was removed, its next use opens it again.
//!
//! A clean close writes a *point*, from which the log can be opened without reading a batch. The [head of
//! this crate](crate) explains points.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ketcd_base::sys::files::small_file::if_present;
use ketcd_base::types::MaybeFuture;

use crate::background::io_threads::Work;
use crate::error::{FileError, Unusable};
use crate::format::clean_shutdown::LogEnd;
use crate::log_dir::on_disk;
use crate::log_dir::removals::Removal;
use crate::partition_log::Log;
use crate::partition_log::writer_queue::{Closed, WriterState, Writing};

impl Log {
    /// Closes the log's files cleanly, after all earlier work on the log's queue. If the log has changed,
    /// this first writes a point and the leader epochs, and syncs the files. The recovery point is then the
    /// log end offset. The next use opens the log again.
    ///
    /// Returns what a clean stop of the broker must store about this log. Returns `None` if the log has no
    /// files or is not recovered, or if its move to another directory is incomplete.
    pub(crate) fn close_files(self: &Arc<Self>) -> MaybeFuture<Result<Option<LogEnd>, Unusable>> {
        self.submit_as(Work::Close, |writing| writing.close_now())
    }

    /// Writes `leader-epoch-checkpoint` if the epochs have changed and the log has a directory. Returns
    /// whether it wrote the file, in which case it has also synced that directory.
    pub(crate) fn write_epochs(&self) -> Result<bool, Unusable> {
        if !self.epochs.is_dirty.swap(false, Ordering::AcqRel) {
            return Ok(false);
        }
        let written = on_disk::write_epochs(&self.log_dir().volume, &self.directory(), &self.epoch_entries());
        if written.is_err() {
            self.epochs.is_dirty.store(true, Ordering::Release);
        }
        // The log may have no directory yet.
        let written = if_present(written)
            .map_err(|error| self.log_dir().write_error("leader epoch checkpoint", error))?;
        Ok(written.is_some())
    }

    /// Closes the log permanently after its pending work. Then `removal` says what is to become of the log's
    /// files, and the log directory carries that out.
    pub(crate) fn close_and_remove(
        self: &Arc<Self>,
        removal: impl FnOnce(&Self) -> Removal + Send + 'static,
    ) {
        self.enqueue(Work::Append, move |writing| {
            let log = writing.log;
            // ORDER: `removal` runs after the pending work, which may raise the log start offset. A log that
            // is kept as a stray with an older start offset would seem to have lost records.
            let removal = removal(log);

            // A new log can have a directory, if its creation failed after that step.
            let was_new = matches!(writing.writer, WriterState::Closed(Closed::New))
                && !log.syncs.directory_dirty.load(Ordering::Acquire);
            match &*writing.writer {
                WriterState::Open(_) => writing.note_files_closed(),
                WriterState::Moved(switch) => switch.discard(),
                _ => {}
            }
            *writing.writer = WriterState::Gone(Box::new(Unusable::Closed));
            writing.set_segments(None);
            // ORDER: a running sync ends before the directory is renamed. A later sync sees `removed` and
            // does nothing.
            let no_sync = log.syncs.running.lock();
            let was_removed = log.syncs.removed.swap(true, Ordering::AcqRel);
            drop(no_sync);
            // If this log was removed before, a directory with its name belongs to another log.
            if was_new || was_removed {
                removal.finish(Ok(()));
            } else {
                log.log_dir().remove(removal);
            }
        });
    }
}

impl Writing<'_, WriterState> {
    /// Closes the log's files cleanly, as [`Log::close_files`] describes.
    pub(super) fn close_now(&mut self) -> Result<Option<LogEnd>, Unusable> {
        if self.log.has_deleted_segments() {
            // Segments before the start offset are deleted now, because the retention check does not open a
            // log to look for them. After an error, the next use of the log finds them.
            let _ = self.delete_segments_before_start();
        }
        let closed = match &*self.writer {
            WriterState::Open(writer) => writer.closed(),
            WriterState::Closed(closed) => return Ok(self.clean_end(closed)),
            // Nothing needs to be stored: the next start finds the same damage, or completes the move.
            WriterState::Damaged(_) | WriterState::Moved(_) => return Ok(None),
            WriterState::Gone(error) => return Err(Unusable::clone(error)),
            WriterState::Busy => return Err(Unusable::Closed),
        };
        if let Some(Err(error)) = self.if_open().map(|mut open| open.finish_files()) {
            self.close_unfinished();
            return Err(error);
        }
        self.note_first_timestamp();
        self.set_segments(None);
        self.note_files_closed();
        let end = self.clean_end(&closed);
        *self.writer = WriterState::Closed(closed);
        Ok(end)
    }

    /// Runs `change`, which replaces files of the log. `what` names the operation in errors. If `change`
    /// fails, the log is recovered, because the writer may no longer match the files.
    pub(crate) fn rewrite(
        &mut self,
        what: &str,
        change: impl FnOnce(&mut Writing<'_>) -> Result<(), FileError>,
    ) -> Result<(), Unusable> {
        change(&mut self.open()?).map_err(|error| {
            let error = self.log.log_dir().classify(what, error);
            self.reopen_unfinished();
            error
        })
    }

    /// Closes the log after a change of its files has failed, and recovers it immediately, because its
    /// offsets may be wrong until then. If the recovery fails, the next use of the log gets the error.
    pub(crate) fn reopen_unfinished(&mut self) {
        self.close_unfinished();
        self.log.recovered.store(false, Ordering::Release);
        let _ = self.open();
    }

    /// Closes an open log after a change of its files has failed in the middle. The next use recovers it, as
    /// after a crash.
    pub(crate) fn close_unfinished(&mut self) {
        if let WriterState::Open(writer) = &*self.writer {
            writer.segment.file.end_extensions();
            self.set_segments(None);
            self.note_files_closed();
            *self.writer = WriterState::Closed(Closed::Unfinished);
        }
    }

    /// Returns what a clean stop stores about the log, or `None` if it was not `closed` cleanly.
    fn clean_end(&self, closed: &Closed) -> Option<LogEnd> {
        let log = self.log;
        let Closed::Clean { active_base, active_position } = *closed else { return None };
        Some(LogEnd {
            partition: log.directory(),
            topic_id: log.topic_id(),
            log_start: log.log_start_offset().get(),
            log_end: log.log_end_offset().get(),
            high_watermark: log.high_watermark().get(),
            active_base,
            active_position,
            size_bytes: log.size_bytes(),
            first_largest_timestamp: log.first_largest_timestamp.load(Ordering::Relaxed),
            epochs: log.epoch_entries(),
            first_undecided: log.undecided.first_open(),
        })
    }
}

impl Writing<'_> {
    /// Syncs everything that opening the log again needs. The active segment takes no more records.
    pub(crate) fn finish_files(&mut self) -> Result<(), Unusable> {
        let log = self.log;
        log.log_dir().check()?;
        let failed = |error| log.log_dir().write_error("close", error);
        if self.writer.is_unchanged() && !log.syncs.directory_dirty.load(Ordering::Acquire) {
            return self.writer.segment.file.seal(self.writer.end.position).map_err(failed);
        }

        self.finish_segment().map_err(failed)?;
        log.syncs.note_names_changed();
        log.sync_now()?;
        Ok(())
    }
}
