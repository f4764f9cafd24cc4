//! Remembers that a log was compacted, even after its topic's `cleanup.policy` has changed (rule S6). The
//! functions here wait for the disk.
//!
//! In a log that was never compacted, a gap between two offsets is damage. Two files say that a log may have
//! gaps: `cleaner-offset-checkpoint`, and the log's `ketcd-segments`, where this fact is a *note*. When the
//! log is opened, either file is restored from the other.

use std::io;

use ketcd_base::warn;

use crate::log_dir::offset_checkpoints::Checkpoint;
use crate::partition_log::segment_list::SegmentList;
use crate::partition_log::writer_queue::{WriterState, Writing};
use crate::segment::rows::Notes;

impl Writing<'_, WriterState> {
    /// Puts the log back into `cleaner-offset-checkpoint` if its `ketcd-segments` says that it may have gaps.
    /// Call it before any segment is judged, or the gaps would count as damage.
    pub(super) fn restore_checkpoint_of_gaps(&self) -> io::Result<()> {
        let log = self.log;
        if log.cleaned_offset().is_some() || !SegmentList::read(&log.location())?.notes.allow_gaps() {
            return Ok(());
        }
        warn!(
            partition = %log.partition(),
            "this log was compacted, but cleaner-offset-checkpoint does not list it: its entry is restored"
        );

        // The noted offset may be from before a truncation, so the next cleaning begins at the start of the
        // log.
        let start = log.log_start_offset();
        if log.store_offset(Checkpoint::Cleaner, start).is_err() {
            // The log must be readable on a full disk too, so the entry is kept in memory. The next start
            // finds the same note.
            log.log_dir()
                .write_checkpoints(|all| all.assume(Checkpoint::Cleaner, log.partition(), start.get()));
        }
        Ok(())
    }

    /// Copies the log's entry in `cleaner-offset-checkpoint` into its `ketcd-segments` if that file lacks it,
    /// for example because Kafka has compacted the log.
    pub(super) fn restore_note_of_gaps(&self) -> io::Result<()> {
        let cleaned = self.log.cleaned_offset();
        if cleaned.is_some() && SegmentList::read(&self.log.location())?.notes.cleaned.is_none() {
            self.append_notes(Notes { cleaned, ..Notes::default() });
        }
        Ok(())
    }
}
