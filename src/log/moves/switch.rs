//! Replaces a log by its complete copy. Only this module changes a log's directory.
//!
//! The steps, and what a restart does after a crash at each. Appends wait meanwhile.
//!
//! 1. The copy gets the missing bytes and a note with the log's offsets; everything is synced. *Before the
//!    next step: the restart removes the copy and begins the move again.*
//! 2. The copy's directory is renamed from `-future` to `-moved`. *From here on the copy is valid: the
//!    restart carries out the remaining steps.*
//! 3. The checkpoints of the new log directory get the offsets.
//! 4. The old directory is renamed and deleted later; then the copy gets the partition's name.
//! 5. The checkpoints of the old log directory drop the partition.
//!
//! If the new log directory fails before step 4, the log continues in the old one, and a file there
//! ([`REFUSED_COPY`]) makes later starts remove the copy.
//!
//! At no time do two directories have the partition's name. Readers keep the maps of the old files (rule S3).

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ketcd_base::sys::files::small_file::if_present;
use ketcd_base::types::{Millis, TopicPartition};
use ketcd_base::{debug, warn};
use serde::{Deserialize, Serialize};

use super::copy::Copy;
use super::{Move, Stopped};
use crate::error::Unusable;
use crate::format::file_names::{FUTURE_DIRECTORY_SUFFIX, MOVED_DIRECTORY_SUFFIX, MOVED_LOG, REFUSED_COPY};
use crate::log_dir::LogDir;
use crate::log_dir::gate::{self, Permit};
use crate::log_dir::offset_checkpoints::{Checkpoint, Offsets};
use crate::partition_log::Log;
use crate::partition_log::writer_queue::{Closed, PendingSwitch, WriterState, Writing};

/// Most bytes that are copied while appends wait.
pub const REST_BYTES_MAX: u64 = 4 << 20;

/// The file [`MOVED_LOG`]: the offsets of a log in the checkpoints of its old log directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MovedLog {
    /// Name of the partition: topic, `-`, partition.
    pub partition: String,
    /// Its newest leader epoch, -1 if there is none.
    pub leader_epoch: i32,
    /// The log end offset. Everything below is synced.
    pub log_end: i64,
    pub log_start: i64,
    pub high_watermark: i64,
    /// First offset that was never cleaned; only for logs that were cleaned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cleaned: Option<i64>,
}

impl MovedLog {
    /// Decodes the file, or returns `None` if it is invalid. The file has no checksum. A negative offset must
    /// not get into a checkpoint file, where it would make the offsets of all other logs unreadable too.
    fn decode(bytes: &[u8]) -> Option<Self> {
        let moved: Self = serde_json::from_slice(bytes).ok()?;
        let mut offsets =
            [moved.log_start, moved.high_watermark, moved.log_end].into_iter().chain(moved.cleaned);
        offsets.all(|offset| offset >= 0).then_some(moved)
    }

    fn of(log: &Log) -> Self {
        Self {
            partition: log.directory(),
            leader_epoch: log.latest_epoch().map_or(-1, |epoch| epoch.get()),
            log_end: log.log_end_offset().get(),
            log_start: log.log_start_offset().get(),
            high_watermark: log.high_watermark().get(),
            cleaned: log.cleaned_offset(),
        }
    }

    const fn offset(&self, kind: Checkpoint) -> Option<i64> {
        match kind {
            Checkpoint::RecoveryPoint => Some(self.log_end),
            Checkpoint::LogStart => Some(self.log_start),
            Checkpoint::HighWatermark => Some(self.high_watermark),
            Checkpoint::Cleaner => self.cleaned,
        }
    }
}

/// A log after step 2 of the switch: its next use carries out the other steps. An error may be temporary, for
/// example a full disk.
#[derive(Debug)]
struct Switch {
    to: Arc<LogDir>,
    /// Name of the copy's directory in `to`.
    directory: String,
    /// How to open the log in its new directory.
    closed: Closed,
}

impl Writing<'_, WriterState> {
    /// Replaces the log by `copy`, if few bytes are missing and the move was not cancelled.
    ///
    /// Errors: [`Stopped`]: the log is still in its old directory. After an error in steps 3 to 5, the next
    /// use of the log repeats them, unless the new directory has failed.
    pub(super) fn switch_to(&mut self, copy: &mut Copy, one: &Move) -> Result<(), Stopped> {
        let log = self.log;
        let mut open = self.open()?;
        let segments = log.segments().ok_or(Stopped::Changed)?;
        if copy.missing_bytes(&segments) > REST_BYTES_MAX {
            return Err(Stopped::Changed);
        }
        if !one.begin_to_switch() {
            return Err(Stopped::Cancelled);
        }
        let closed = open.writer.closed();
        if let Err(stopped) = open.complete_copy(copy) {
            // The writer's segment may be sealed.
            self.close_unfinished();
            return Err(stopped);
        }
        log.segments().iter().flat_map(|all| all.iter()).for_each(|segment| segment.set_replaced());
        self.set_segments(None);
        self.note_files_closed();
        let to = Arc::clone(&copy.to);
        let directory = copy.directory.clone();
        *self.writer = WriterState::Moved(Box::new(Switch { to, directory, closed }));
        self.open()?;
        if !log.is_in(&copy.to) {
            // The log stays, because the new directory has failed.
            copy.to.check()?;
        }
        Ok(())
    }
}

impl Writing<'_> {
    /// Completes the copy and makes it valid. These are steps 1 and 2 at the head of this file.
    fn complete_copy(&mut self, copy: &mut Copy) -> Result<(), Stopped> {
        let log = self.log;
        self.finish_files()?;
        copy.catch_up(log, true, |_, _| Ok(()))?;
        copy.finish(log)?;
        let volume = &copy.to.volume;
        let failed = |error| copy.to.write_error("move of a log", error);
        let note = serde_json::to_vec(&MovedLog::of(log)).map_err(|error| failed(error.into()))?;
        volume.write_atomically(&format!("{}/{MOVED_LOG}", copy.directory), &note).map_err(failed)?;
        volume.sync_directory(&copy.directory).map_err(failed)?;
        let moved = moved_name(&copy.directory);
        volume.rename(&copy.directory, &moved).map_err(failed)?;
        copy.directory = moved;
        Ok(())
    }
}

fn moved_name(future: &str) -> String {
    format!("{}{MOVED_DIRECTORY_SUFFIX}", future.strip_suffix(FUTURE_DIRECTORY_SUFFIX).unwrap_or(future))
}

impl PendingSwitch for Switch {
    /// Steps 3 to 5.
    fn finish_switch(&self, writing: &Writing<'_, WriterState>) -> Result<Closed, Unusable> {
        let log = writing.log;
        match self.to.check().and_then(|()| self.replace(writing)) {
            Err(error) if self.to.check().is_err() && self.refuse_copy(log)? => {
                warn!(
                    partition = %log.partition(), %error,
                    "the target of a move failed: the log stays where it is"
                );
            }
            done => done?,
        }
        Ok(self.closed.clone())
    }

    fn discard(&self) {
        self.to.remove_copy(&self.directory);
    }
}

impl Switch {
    /// Lets the log continue in its old directory, if that still has its name.
    fn refuse_copy(&self, log: &Log) -> Result<bool, Unusable> {
        let log_dir = log.log_dir();
        let failed = |error| log_dir.write_error("move of a log", error);
        if log_dir.volume.file_size(&log.directory()).map_err(failed)?.is_none() {
            return Ok(false);
        }
        // ORDER: before the first new record. When the disk works again, a start finds a complete copy, which
        // is outdated.
        let path = format!("{}/{REFUSED_COPY}", log.directory());
        log_dir.volume.write_atomically(&path, self.directory.as_bytes()).map_err(failed)?;
        Ok(true)
    }

    fn replace(&self, writing: &Writing<'_, WriterState>) -> Result<(), Unusable> {
        let log = writing.log;
        let from = Arc::clone(&log.log_dir());
        let to = &self.to;
        let failed = |error| to.write_error("move of a log", error);
        // ORDER: the rename of the copy is synced before anything of the old log is removed.
        to.volume.sync_directory("").map_err(failed)?;
        to.take_over(log.partition(), &MovedLog::of(log)).map_err(failed)?;
        writing.change_dir(to, || {
            from.rename_for_deletion(log.partition(), log.config_ref().file_delete_delay_ms)
                .map_err(|error| from.write_error("move of a log", error))?;
            to.volume.rename(&self.directory, &log.directory()).map_err(failed)
        })?;
        log.activate();
        // The copy has replaced the log: what fails now is repeated by the next sync, or does no harm.
        if let Err(error) = to.volume.sync_directory("") {
            to.root_dirty.store(true, Ordering::Release);
            warn!(partition = %log.partition(), %error, "the directory of a moved log is not synced yet");
        } else if let Err(error) = from.forget([log.partition()].into_iter()) {
            warn!(
                partition = %log.partition(), %error, "the old directory of a moved log still has its offsets"
            );
        } else {
            to.forget_note(log.partition());
        }
        Ok(())
    }
}

impl LogDir {
    /// Writes the offsets in `moved` to the checkpoints of this log directory.
    fn take_over(&self, partition: &TopicPartition, moved: &MovedLog) -> io::Result<()> {
        for kind in Checkpoint::ALL {
            let change = |offsets: &mut Offsets| {
                match moved.offset(kind) {
                    Some(offset) => offsets.insert(partition.clone(), offset),
                    None => offsets.remove(partition),
                };
            };
            self.write_checkpoints(|checkpoints| checkpoints.change(kind, &self.volume, change))?;
        }
        Ok(())
    }

    /// Renames a partition's directory, which is deleted after `delay_ms`. Idempotent.
    fn rename_for_deletion(&self, partition: &TopicPartition, delay_ms: Millis) -> io::Result<()> {
        if_present(self.delete_partition(&Permit::UNUSED, partition, delay_ms))?;
        // ORDER: the rename is synced before another directory gets the name.
        self.volume.sync_directory("")
    }

    /// Removes the note, which is no longer needed. A note that stays does no harm.
    fn forget_note(&self, partition: &TopicPartition) {
        if let Err(error) = gate::remove_other_file(&self.volume, &format!("{partition}/{MOVED_LOG}")) {
            debug!(%partition, %error, "cannot remove the note of a move");
        }
    }
}

/// A copy that a start finds after step 2.
#[derive(Debug)]
pub struct Unfinished {
    /// Name of its directory.
    pub name: String,
    /// Where it is.
    pub log_dir: Arc<LogDir>,
}

impl Unfinished {
    /// The copy's note. `None` if it is missing or unreadable, which no crash causes.
    pub fn note(&self) -> io::Result<Option<(TopicPartition, MovedLog)>> {
        let read = self.log_dir.volume.read(&format!("{}/{MOVED_LOG}", self.name))?;
        let moved = read.and_then(|bytes| MovedLog::decode(&bytes));
        Ok(moved.and_then(|moved| Some((TopicPartition::from_directory_name(&moved.partition)?, moved))))
    }

    /// Carries out steps 3 to 5. `olds`: the log directories that have a directory with the partition's name.
    pub fn finish(
        &self,
        partition: &TopicPartition,
        moved: &MovedLog,
        olds: &[Arc<LogDir>],
    ) -> io::Result<()> {
        self.log_dir.take_over(partition, moved)?;
        for old in olds {
            old.rename_for_deletion(partition, 0)?;
        }
        self.log_dir.volume.rename(&self.name, &partition.to_string())?;
        self.log_dir.volume.sync_directory("")?;
        for old in olds {
            old.forget([partition].into_iter())?;
        }
        self.log_dir.forget_note(partition);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moved_log_with_a_negative_offset_is_invalid() {
        let valid = serde_json::json!({
            "partition": "t-0", "leader_epoch": -1,
            "log_start": 0, "high_watermark": 5, "log_end": 7, "cleaned": 3,
        });
        assert!(MovedLog::decode(valid.to_string().as_bytes()).is_some());

        for field in ["log_start", "high_watermark", "log_end", "cleaned"] {
            let mut damaged = valid.clone();
            damaged[field] = (-1).into();
            assert_eq!(MovedLog::decode(damaged.to_string().as_bytes()), None, "{field}");
        }
    }
}
