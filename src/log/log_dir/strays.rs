//! The logs that a log directory keeps under another name, and how far they reach.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ketcd_base::sys::Volume;
use ketcd_base::types::{LeaderEpoch, Millis, Offset, TopicId, TopicPartition, checksum, random};
use ketcd_base::warn;
use serde::{Deserialize, Serialize};

use super::LogDir;
use super::gate::Permit;
use super::offset_checkpoints::Checkpoint;
use super::on_disk::{read_epochs, read_list, read_topic_id, write_topic_id};
use crate::error::Unusable;
use crate::format::file_names::{
    DELETE_DIRECTORY_SUFFIX, SET_ASIDE_NOTE, STRAY_DIRECTORY_SUFFIX, aside_directory_name, index_of_stray,
    partition_of_stray,
};
use crate::format::{checkpoint, offset};
use crate::removal_reason::{RemovalReason, UNKNOWN_END};
use crate::segment::directory_files::DirectoryFiles;
use crate::segment::scan::{ScanOptions, map_segment, scan};

/// Why a log is renamed to a stray before a new log is created in its place.
pub const NAME_IS_TAKEN: &str = "another topic uses the name of its directory";

/// Why the log of a deleted topic is kept.
pub const MAY_COME_BACK: &str = "its deletion can be undone";

/// Why one of two logs of a partition is kept aside.
pub(crate) const TWO_LOGS: &str =
    "another log directory has a log of this partition with at least as many records";

const SET_ASIDE_TITLE: &str = "ketcd-set-aside 1";

/// A stray whose directory was renamed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RenamedStray {
    /// The directory's name.
    pub name: String,
    pub topic_id: Option<TopicId>,
    pub set_aside: Option<SetAsideNote>,
}

/// Marks a stray with records that the winner of an election lacked (rule F3). Only such a stray expires.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetAsideNote {
    /// The topic whose retention applies.
    pub topic: TopicId,
    pub at_ms: Millis,
    /// The note says nothing about a later stray of the topic that has adopted the directory.
    directory: String,
}

impl SetAsideNote {
    /// Without a readable note, a stray never expires.
    pub(crate) fn read(volume: &Volume, directory: &str) -> Option<Self> {
        let file = volume.read(&format!("{directory}/{SET_ASIDE_NOTE}")).ok()??;
        let note: Self = serde_json::from_slice(checksum::strip(SET_ASIDE_TITLE, &file)?).ok()?;
        (note.directory == directory).then_some(note)
    }
}

/// Records of a partition that become a stray with a [`SetAsideNote`].
#[derive(Debug, Clone, Copy)]
pub(crate) struct SetAside<'p> {
    pub partition: &'p TopicPartition,
    pub topic: TopicId,
    /// See [`TopicId::of_set_aside`].
    pub stray: TopicId,
    pub start: Offset,
}

impl SetAside<'_> {
    /// The same at each attempt, so that an interrupted truncation makes no second copy.
    pub fn directory(&self) -> String {
        let unique = self.stray.uuid().as_u128() ^ u128::from(self.start.get().unsigned_abs());
        aside_directory_name(self.partition, &format!("{unique:032x}"), STRAY_DIRECTORY_SUFFIX)
    }

    /// Makes the stray of the segments in the directory `from`. The rename is not synced.
    pub fn finish(&self, log_dir: &LogDir, from: &str) -> std::io::Result<()> {
        let note =
            SetAsideNote { topic: self.topic, at_ms: log_dir.clock.latest_ms(), directory: self.directory() };
        let file = checksum::add_to_json(SET_ASIDE_TITLE, &note);
        log_dir.volume.write_atomically(&format!("{from}/{SET_ASIDE_NOTE}"), &file)?;
        write_topic_id(&log_dir.volume, from, self.stray)?;
        rename_to_stray(log_dir, self.partition, self.start, from, note.directory)?;

        warn!(
            partition = %self.partition, start = %self.start, stray = %self.stray,
            "records that the leader may lack are set aside: see ketcd topic strays"
        );
        Ok(())
    }
}

impl RenamedStray {
    /// Whether this is a log of the partition with this topic id and number.
    pub fn is_of(&self, topic: TopicId, index: i32) -> bool {
        self.topic_id == Some(topic) && index_of_stray(&self.name) == Some(index)
    }

    /// Reads its topic id and its note from the disk. If the id cannot be read, the stray is neither taken
    /// back nor deleted with its topic.
    pub fn read(volume: &Volume, name: String) -> Self {
        Self {
            topic_id: read_topic_id(volume, &name).ok().flatten(),
            set_aside: SetAsideNote::read(volume, &name),
            name,
        }
    }
}

/// The end of a log. Of several copies, the one with the largest extent is the most complete.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Extent {
    /// The newest leader epoch; -1 if there is none.
    pub leader_epoch: LeaderEpoch,
    /// The offset after the last record.
    pub end: Offset,
}

impl LogDir {
    /// Returns whether the directory of a renamed stray still exists. If an operator has removed a stray with
    /// a [`SetAsideNote`], it is forgotten, so that health no longer reports it. Waits for the disk.
    pub fn still_has_stray(&self, name: &str) -> bool {
        let size = self.volume.file_size(name);
        if matches!(size, Ok(None)) {
            self.renamed_strays.lock().retain(|stray| stray.name != name || stray.set_aside.is_none());
        }
        size.is_ok_and(|size| size.is_some())
    }

    pub fn delete_stray(&self, stray: RenamedStray, reason: RemovalReason) -> Result<(), Unusable> {
        let kept = stray.name.strip_suffix(STRAY_DIRECTORY_SUFFIX).unwrap_or(&stray.name);
        let aside = format!("{kept}{DELETE_DIRECTORY_SUFFIX}");
        let failed = |error| self.write_error("deletion of a stray log", error);

        let start = read_offset(&self.volume, &stray.name, Checkpoint::LogStart).ok().flatten();
        let offsets = start.unwrap_or(0)..UNKNOWN_END;
        // Among the removals of the partition that has this name now, the deletion of a stray would look like
        // its own.
        let permit = match partition_of_stray(&stray.name) {
            Some(partition) if matches!(reason, RemovalReason::StrayExpired { .. }) => {
                self.permit(&partition, reason, offsets)
            }
            _ => Permit::new(&stray.name, &reason, &offsets),
        };
        let deleted =
            permit.and_then(|permit| self.delete_directory(&permit, &stray.name, aside, 0).map_err(failed));
        deleted.inspect_err(|_| self.renamed_strays.lock().push(stray))?;

        self.root_dirty.store(true, Ordering::Release);
        self.sync_root().map_err(failed)
    }
}

/// Renames a partition's directory so that another log can use the name, and logs `why`. The old log is kept,
/// with its start offset in the directory. The rename is not synced.
pub(crate) fn keep(
    log_dir: &LogDir,
    partition: &TopicPartition,
    log_start: Offset,
    why: &str,
) -> std::io::Result<()> {
    let name = aside_directory_name(partition, &random::uuid().simple().to_string(), STRAY_DIRECTORY_SUFFIX);
    rename_to_stray(log_dir, partition, log_start, &partition.to_string(), name.clone())?;
    if why != MAY_COME_BACK {
        warn!(%partition, stray = name, "a log is kept as a stray: {why}");
    }
    Ok(())
}

fn rename_to_stray(
    log_dir: &LogDir,
    partition: &TopicPartition,
    log_start: Offset,
    from: &str,
    name: String,
) -> std::io::Result<()> {
    let write = |kind| write_offset(&log_dir.volume, from, kind, partition, log_start);
    write(Checkpoint::LogStart)?;

    // A topic that adopts it may not be compacted. Its recovery would take the first gap for the end of the
    // log.
    let was_cleaned = log_dir.checkpoints.lock().find(Checkpoint::Cleaner, partition).is_some();
    if was_cleaned || read_list(&log_dir.volume, from)?.is_some_and(|(_, rows)| rows.notes.allow_gaps()) {
        write(Checkpoint::Cleaner)?;
    }

    log_dir.volume.rename(from, &name)?;
    let stray = RenamedStray::read(&log_dir.volume, name);
    log_dir.renamed_strays.lock().push(stray);
    Ok(())
}

/// Writes a checkpoint with one entry into the `directory` of a log that becomes a stray.
pub(crate) fn write_offset(
    volume: &Volume,
    directory: &str,
    kind: Checkpoint,
    partition: &TopicPartition,
    offset: Offset,
) -> std::io::Result<()> {
    let file = checkpoint::encode_offsets([(partition, offset.get())].into_iter());
    volume.write_atomically(&format!("{directory}/{}", kind.file()), file.as_bytes())
}

/// Reads a checkpoint in the directory of a stray. It has one entry, under the log's old name.
pub(crate) fn read_offset(volume: &Volume, stray: &str, kind: Checkpoint) -> std::io::Result<Option<i64>> {
    let file = volume.read(&format!("{stray}/{}", kind.file()))?;
    Ok(file.and_then(|bytes| checkpoint::decode_offsets(&bytes)?.into_values().next()))
}

/// The extent of the log in a partition's directory.
pub(crate) fn extent_on_disk(volume: &Arc<Volume>, directory: &str) -> std::io::Result<Extent> {
    extent_before(volume, directory, i64::MAX)
}

/// The extent of the records before `end` in a partition's directory.
pub(crate) fn extent_before(volume: &Arc<Volume>, directory: &str, end: i64) -> std::io::Result<Extent> {
    let epochs = read_epochs(volume, directory)?.unwrap_or_default();
    // The deletion of old records moves the start of their last epoch to the start of the log.
    let of_deleted_records = epochs.first().filter(|(_, start)| *start == end && end > 0);
    let newest = epochs.iter().rfind(|(_, start)| *start < end).or(of_deleted_records);
    let newest = newest.map(|(epoch, _)| *epoch);
    let mut extent = Extent { leader_epoch: LeaderEpoch(newest.unwrap_or(-1)), end: Offset::default() };
    let bases = DirectoryFiles::read(volume, directory)?.unwrap_or_default().bases;
    let Some(base_offset) = bases.into_iter().rfind(|base| *base < end) else { return Ok(extent) };
    let map = map_segment(volume, directory, base_offset)?;
    let found = scan(&map, ScanOptions::known(base_offset), |_, _| {})?;
    if found.end.offset <= end {
        extent.leader_epoch = extent.leader_epoch.max(found.epoch);
    }
    extent.end = offset(found.end.offset.min(end));
    Ok(extent)
}
