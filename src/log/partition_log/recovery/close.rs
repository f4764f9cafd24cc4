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
use crate::partition_log::writer::Writer;
use crate::partition_log::writer_queue::{Closed, WriterState};

impl Log {
    /// Closes the log's files cleanly, after all earlier work on the log's queue. If the log has changed,
    /// this first writes a point and the leader epochs, and syncs the files. The recovery point is then the
    /// log end offset. The next use opens the log again.
    ///
    /// Returns what a clean stop of the broker must store about this log. Returns `None` if the log has no
    /// files or is not recovered, or if its move to another directory is incomplete.
    pub(crate) fn close_files(self: &Arc<Self>) -> MaybeFuture<Result<Option<LogEnd>, Unusable>> {
        self.submit_as(Work::Close, Self::close_now)
    }

    pub(super) fn close_now(self: &Arc<Self>, state: &mut WriterState) -> Result<Option<LogEnd>, Unusable> {
        if self.has_deleted_segments() {
            // Segments before the start offset are deleted now, because the retention check does not open a
            // log to look for them. After an error, the next use of the log finds them.
            let _ = self.delete_segments_before_start(state);
        }
        let writer = match state {
            WriterState::Open(writer) => writer,
            WriterState::Closed(closed) => return Ok(self.clean_end(closed)),
            // Nothing needs to be stored: the next start finds the same damage, or completes the move.
            WriterState::Damaged(_) | WriterState::Moved(_) => return Ok(None),
            WriterState::Gone(error) => return Err(Unusable::clone(error)),
            WriterState::Busy => return Err(Unusable::Closed),
        };
        let closed = writer.closed();
        if let Err(error) = self.finish_files(writer) {
            self.close_unfinished(state);
            return Err(error);
        }
        self.note_first_timestamp();
        self.set_segments(None);
        self.note_files_closed();
        let end = self.clean_end(&closed);
        *state = WriterState::Closed(closed);
        Ok(end)
    }

    /// Syncs everything that opening the log again needs. The active segment takes no more records.
    pub(crate) fn finish_files(&self, writer: &mut Writer) -> Result<(), Unusable> {
        self.log_dir().check()?;
        let failed = |error| self.log_dir().write_error("close", error);
        if writer.is_unchanged() && !self.syncs.directory_dirty.load(Ordering::Acquire) {
            return writer.segment.seal(writer.end.position).map_err(failed);
        }

        writer.finish_segment(self).map_err(failed)?;
        self.note_names_changed();
        self.sync_now()?;
        Ok(())
    }

    /// Runs `change`, which replaces files of the log. `what` names the operation in errors. If `change`
    /// fails, the log is recovered, because the writer may no longer match the files.
    pub(crate) fn rewrite(
        self: &Arc<Self>,
        state: &mut WriterState,
        what: &str,
        change: impl FnOnce(&mut Writer) -> Result<(), FileError>,
    ) -> Result<(), Unusable> {
        change(self.writer(state)?).map_err(|error| {
            let error = self.log_dir().classify(what, error);
            self.reopen_unfinished(state);
            error
        })
    }

    /// Closes the log after a change of its files has failed, and recovers it immediately, because its
    /// offsets may be wrong until then. If the recovery fails, the next use of the log gets the error.
    pub(crate) fn reopen_unfinished(self: &Arc<Self>, state: &mut WriterState) {
        self.close_unfinished(state);
        self.recovered.store(false, Ordering::Release);
        let _ = self.writer(state);
    }

    /// Closes an open log after a change of its files has failed in the middle. The next use recovers it, as
    /// after a crash.
    pub(crate) fn close_unfinished(self: &Arc<Self>, state: &mut WriterState) {
        if let WriterState::Open(writer) = state {
            writer.segment.end_extensions();
            self.set_segments(None);
            self.note_files_closed();
            *state = WriterState::Closed(Closed::Unfinished);
        }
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

    fn clean_end(&self, closed: &Closed) -> Option<LogEnd> {
        let Closed::Clean { active_base, active_position } = *closed else { return None };
        Some(LogEnd {
            partition: self.directory(),
            topic_id: self.topic_id(),
            log_start: self.log_start_offset().get(),
            log_end: self.log_end_offset().get(),
            high_watermark: self.high_watermark().get(),
            active_base,
            active_position,
            size_bytes: self.size_bytes(),
            first_largest_timestamp: self.first_largest_timestamp.load(Ordering::Relaxed),
            epochs: self.epoch_entries(),
            first_undecided: self.first_undecided(),
        })
    }

    /// Closes the log permanently after its pending work. Then `removal` says what is to become of the log's
    /// files, and the log directory carries that out.
    pub(crate) fn close_and_remove(
        self: &Arc<Self>,
        removal: impl FnOnce(&Self) -> Removal + Send + 'static,
    ) {
        self.enqueue(Work::Append, move |log, state| {
            // ORDER: `removal` runs after the pending work, which may raise the log start offset. A log that
            // is kept as a stray with an older start offset would seem to have lost records.
            let removal = removal(log);

            // A new log can have a directory, if its creation failed after that step.
            let was_new = matches!(state, WriterState::Closed(Closed::New))
                && !log.syncs.directory_dirty.load(Ordering::Acquire);
            match state {
                WriterState::Open(_) => log.note_files_closed(),
                WriterState::Moved(switch) => switch.discard(),
                _ => {}
            }
            *state = WriterState::Gone(Box::new(Unusable::Closed));
            log.set_segments(None);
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
