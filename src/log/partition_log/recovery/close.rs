//! Closes a log's files cleanly. Afterwards the log holds no file and no map, and the next use opens it again.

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
    /// Writes a point and the epochs and syncs the files, unless nothing has changed, and closes them. The recovery point is then the log end.
    /// Runs after all earlier work on the log's queue. The next use opens the log again.
    ///
    /// Returns what a clean stop must store; `None` if nothing is on the disk or the log was never recovered.
    pub(crate) fn close_files(self: &Arc<Self>) -> MaybeFuture<Result<Option<LogEnd>, Unusable>> {
        self.submit_as(Work::Close, Self::close_now)
    }

    pub(super) fn close_now(self: &Arc<Self>, state: &mut WriterState) -> Result<Option<LogEnd>, Unusable> {
        if self.has_deleted_segments() {
            // The retention check does not open a log to find deleted segments. After an error, the next use of the log finds them.
            let _ = self.delete_segments_before_start(state);
        }
        let writer = match state {
            WriterState::Open(writer) => writer,
            WriterState::Closed(closed) => return Ok(self.clean_end(closed)),
            // The next start finds the same damage, and completes the move.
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

    /// Runs `change`, which replaces files of the log, for the operation `what`. If it fails, the writer may not match the files any more,
    /// and the log is recovered.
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

    /// [`Log::close_unfinished`], then recovers the log immediately: until then its offsets may be wrong. An error recurs at the next use.
    pub(crate) fn reopen_unfinished(self: &Arc<Self>, state: &mut WriterState) {
        self.close_unfinished(state);
        self.recovered.store(false, Ordering::Release);
        let _ = self.writer(state);
    }

    /// Closes an open log after a change of its files has failed in the middle. The next use recovers it, as after a crash.
    pub(crate) fn close_unfinished(self: &Arc<Self>, state: &mut WriterState) {
        if let WriterState::Open(writer) = state {
            writer.segment.end_extensions();
            self.set_segments(None);
            self.note_files_closed();
            *state = WriterState::Closed(Closed::Unfinished);
        }
    }

    /// Writes `leader-epoch-checkpoint` if it is outdated and the log has a directory. Returns whether it did, which also syncs that directory.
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

    /// Closes the log permanently after its pending work, and passes the result of `removal` to its log directory.
    pub(crate) fn close_and_remove(
        self: &Arc<Self>,
        removal: impl FnOnce(&Self) -> Removal + Send + 'static,
    ) {
        self.enqueue(Work::Append, move |log, state| {
            // ORDER: after the pending work, which may move the log start. With an older one, a stray would seem to have lost records.
            let removal = removal(log);

            // The creation of a new log may have failed after that of its directory.
            let was_new = matches!(state, WriterState::Closed(Closed::New))
                && !log.syncs.directory_dirty.load(Ordering::Acquire);
            match state {
                WriterState::Open(_) => log.note_files_closed(),
                WriterState::Moved(switch) => switch.discard(),
                _ => {}
            }
            *state = WriterState::Gone(Box::new(Unusable::Closed));
            log.set_segments(None);
            // ORDER: a running sync ends before the directory gets another name. A later one does nothing.
            let no_sync = log.syncs.running.lock();
            let was_removed = log.syncs.removed.swap(true, Ordering::AcqRel);
            drop(no_sync);
            // After an earlier removal, the directory with this name is that of another log.
            if was_new || was_removed {
                removal.finish(Ok(()));
            } else {
                log.log_dir().remove(removal);
            }
        });
    }
}
