//! Remembers that a log was compacted, also after its topic has got another `cleanup.policy` (rule S6). Waits for the disk.
//!
//! In any other log, a gap between two offsets is damage. Two files say that a log may have gaps: `cleaner-offset-checkpoint`, and the notes in
//! the log's `ketcd-segments`. When the log is opened, each is restored from the other.

use std::io;

use ketcd_base::warn;

use crate::log_dir::offset_checkpoints::Checkpoint;
use crate::partition_log::Log;
use crate::partition_log::segment_list::SegmentList;
use crate::segment::list::Notes;

/// Puts the log back into the cleaner's checkpoint if its list says that it may have gaps. Call it before any segment is judged.
pub(super) fn restore_checkpoint(log: &Log) -> io::Result<()> {
    if log.cleaned_offset().is_some() || !SegmentList::read(&log.location())?.notes.allow_gaps() {
        return Ok(());
    }
    warn!(partition = %log.partition(), "this log was compacted, but cleaner-offset-checkpoint does not list it: its entry is restored");

    // The noted offset may be from before a truncation, so the next cleaning begins at the start of the log.
    let start = log.log_start_offset();
    if log.store_offset(Checkpoint::Cleaner, start).is_err() {
        // The log must be readable on a full disk too. The next start finds the same note.
        log.log_dir().write_checkpoints(|all| all.assume(Checkpoint::Cleaner, log.partition(), start.get()));
    }
    Ok(())
}

/// Copies the log's entry of the cleaner's checkpoint into a list that lacks it, for example because Kafka has compacted the log.
pub(super) fn restore_note(log: &Log) -> io::Result<()> {
    let cleaned = log.cleaned_offset();
    if cleaned.is_some() && SegmentList::read(&log.location())?.notes.cleaned.is_none() {
        log.append_notes(Notes { cleaned, ..Notes::default() });
    }
    Ok(())
}
