//! The gate through which records are removed (rule S14).
//!
//! Each function that removes records needs a [`Permit`], and only this file makes one: it checks the
//! evidence, logs and counts the removal, and remembers it for `ketcd why`. `tests/tidy` keeps the calls of
//! [`ketcd_base::sys`] that remove or shorten files here.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io;
use std::ops::Range;
use std::time::Duration;

use ketcd_base::sys::volume::is_full;
use ketcd_base::sys::{DataFile, Volume};
use ketcd_base::telemetry::events;
use ketcd_base::telemetry::labels::RemovalLabel;
use ketcd_base::types::{Millis, Moment, TopicPartition};
use ketcd_base::{info, warn};
use parking_lot::Mutex;

use super::LogDir;
use crate::error::Unusable;
use crate::format::file_names::{DELETE_DIRECTORY_SUFFIX, DELETED_SUFFIX, SEGMENT_LIST, SegmentFile};
use crate::removal_reason::{RemovalReason, UNKNOWN_END};

/// When the removal of deleted files is repeated after an error.
const REMOVE_AGAIN_AFTER: Duration = Duration::from_mins(1);
/// A log directory remembers the removals of this many partitions, and then forgets the older half.
const PARTITIONS_REMEMBERED_MAX: usize = 10_000;

/// Proves that a removal has passed the gate.
#[derive(Debug)]
pub struct Permit(());

/// A removal that has passed the gate.
#[derive(Debug, Clone)]
pub struct PastRemoval {
    pub at_ms: Millis,
    pub label: RemovalLabel,
    pub reason: RemovalReason,
    pub offsets: Range<i64>,
}

/// What the gate of one log directory keeps.
#[derive(Debug, Default)]
pub(super) struct Gate {
    /// The last removal for each reason, the newest last. So daily retention does not hide a rare truncation.
    past: Mutex<BTreeMap<TopicPartition, Vec<PastRemoval>>>,
    pending_deletes: Mutex<Vec<PendingDelete>>,
}

/// Renamed files that are removed at `due`.
#[derive(Debug)]
struct PendingDelete {
    due: Moment,
    /// Files and directories.
    paths: Vec<String>,
}

impl Permit {
    /// See [`RemovalReason::Unused`].
    pub(crate) const UNUSED: Self = Self(());

    /// Permits the removal of `offsets` from a partition or a topic, if `reason` covers them.
    pub fn new(from: &dyn Display, reason: &RemovalReason, offsets: &Range<i64>) -> Result<Self, Unusable> {
        if offsets.is_empty() {
            return Ok(Self(()));
        }

        let Range { start, end } = *offsets;
        if !reason.covers(offsets) {
            let refusal = format!(
                "offsets {start} to {end} of {from} are kept, because this is no reason to remove them: \
                 {reason}"
            );
            return Err(Unusable::Io(io::Error::other(refusal).into()));
        }

        if let Some(label) = reason.label() {
            let end = (end != UNKNOWN_END).then_some(end);
            info!(%from, reason = label.name(), start, end, evidence = %reason, "records are removed");
            events::removed(label);
        }
        Ok(Self(()))
    }
}

impl Gate {
    fn remember(&self, partition: &TopicPartition, mut removal: PastRemoval) {
        let mut past = self.past.lock();
        if past.len() >= PARTITIONS_REMEMBERED_MAX {
            let mut all = Vec::from_iter(std::mem::take(&mut *past));
            all.sort_by_key(|(_, removals)| removals.last().map(|last| last.at_ms));
            past.extend(all.split_off(PARTITIONS_REMEMBERED_MAX / 2));
        }

        let removals = past.entry(partition.clone()).or_default();
        let earlier = removals.extract_if(.., |earlier| earlier.label == removal.label).next();
        if let Some(earlier) = earlier
            && earlier.reason == removal.reason
            && earlier.offsets.end >= removal.offsets.start
        {
            // One request removes records from the bucket and from the log, and one cleaning from many
            // segments.
            removal.offsets.start = removal.offsets.start.min(earlier.offsets.start);
        }
        removals.push(removal);
    }
}

impl LogDir {
    /// Permits the removal of `offsets` from `partition` if `reason` covers them, and remembers the removal.
    pub fn permit(
        &self,
        partition: &TopicPartition,
        reason: RemovalReason,
        offsets: Range<i64>,
    ) -> Result<Permit, Unusable> {
        let permit = Permit::new(partition, &reason, &offsets)?;
        if let Some(label) = reason.label()
            && !offsets.is_empty()
        {
            self.gate.remember(partition, PastRemoval { at_ms: self.clock.now_ms(), label, reason, offsets });
        }
        Ok(permit)
    }

    pub fn past_removals(&self, partition: &TopicPartition) -> Vec<PastRemoval> {
        self.gate.past.lock().get(partition).cloned().unwrap_or_default()
    }

    /// Renames files of a segment, and deletes them after `delay_ms`. Skips missing files.
    pub fn delete_files(
        &self,
        _: &Permit,
        paths: impl Iterator<Item = String>,
        delay_ms: Millis,
    ) -> io::Result<()> {
        let mut renamed = Vec::new();
        for path in paths {
            let deleted = format!("{path}{DELETED_SUFFIX}");
            match self.volume.rename(&path, &deleted) {
                Ok(()) => renamed.push(deleted),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                // The directory needs a block for the longer name, and only the deletion can free one.
                Err(error) if is_full(&error) => self.volume.remove_file(&path)?,
                Err(error) => return Err(error),
            }
        }
        self.schedule_delete(renamed, delay_ms);
        Ok(())
    }

    pub fn delete_file_now(&self, _: &Permit, path: &str) -> io::Result<()> {
        self.volume.remove_file(path)
    }

    /// Renames a directory to a name that each start deletes, and deletes it after `delay_ms`.
    pub fn delete_directory(
        &self,
        _: &Permit,
        name: &str,
        deleted: String,
        delay_ms: Millis,
    ) -> io::Result<()> {
        self.volume.rename(name, &deleted)?;
        self.schedule_delete(vec![deleted], delay_ms);
        Ok(())
    }

    /// Deletes a directory that has such a name already.
    pub fn finish_deletion(&self, deleted: String) {
        debug_assert!(deleted.ends_with(DELETE_DIRECTORY_SUFFIX), "{deleted} is not deleted");
        self.schedule_delete(vec![deleted], 0);
    }

    /// Schedules renamed files or directories for deletion after `delay_ms`: readers may still use them.
    fn schedule_delete(&self, paths: Vec<String>, delay_ms: Millis) {
        let due = self.clock.moment().plus_ms(delay_ms);
        self.gate.pending_deletes.lock().push(PendingDelete { due, paths });
    }

    /// Makes all scheduled files due at once. Their delay must not keep a disk full.
    pub fn end_delete_delays(&self) {
        self.gate.pending_deletes.lock().iter_mut().for_each(|delete| delete.due = Moment::BOOT);
    }

    /// Removes the scheduled files that are due at `now`.
    pub fn delete_due_files(&self, now: Moment) {
        let due: Vec<_> =
            self.gate.pending_deletes.lock().extract_if(.., |delete| delete.due <= now).collect();
        for mut delete in due {
            delete.paths.retain(|path| {
                let warn = |error: &io::Error| warn!(%path, %error, "a deleted log cannot be removed");
                self.volume.remove(path).inspect_err(warn).is_err()
            });
            if !delete.paths.is_empty() {
                // For example, the process has too many open files.
                delete.due = now + REMOVE_AGAIN_AFTER;
                self.gate.pending_deletes.lock().push(delete);
            }
        }
    }
}

/// Replaces the file of a segment by a copy that ends at `position`. Readers keep the old file.
pub(crate) fn cut_copy(_: &Permit, volume: &Volume, path: &str, position: u32) -> io::Result<()> {
    volume.keep_start(path, position.into())
}

/// Shortens the file of a segment that has no readers.
pub(crate) fn cut_file(_: &Permit, file: &DataFile, position: u64) -> io::Result<()> {
    file.set_size(position)
}

/// Overwrites a part of a segment with zeros.
pub(crate) fn overwrite(_: &Permit, file: &DataFile, bytes: Range<u64>) -> io::Result<()> {
    file.write_zeros(bytes.start, bytes.end - bytes.start)
}

/// Removes an index, a snapshot, a marker or a temporary file, if it exists. Refuses the file of a segment.
pub(crate) fn remove_other_file(volume: &Volume, path: &str) -> io::Result<()> {
    if path.ends_with(SegmentFile::Log.suffix()) {
        return Err(io::Error::other(format!("{path} is kept, because it is a segment")));
    }
    volume.remove_file(path)
}

/// Durably removes the list of the log in `directory`, if it has one (rule S17).
pub(crate) fn remove_segment_list(volume: &Volume, directory: &str) -> io::Result<()> {
    volume.remove_file(&format!("{directory}/{SEGMENT_LIST}"))?;
    volume.sync_directory(directory)
}
