//! The logs that a log directory keeps under another name, and how far they reach.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ketcd_base::warn;

use super::LogDir;
use super::on_disk::{read_epochs, read_topic_id};
use crate::log::error::Unusable;
use crate::log::format::file_names::{
    DELETE_DIRECTORY_SUFFIX, LOG_START_CHECKPOINT, STRAY_DIRECTORY_SUFFIX, aside_directory_name,
};
use crate::log::format::{checkpoint, offset};
use crate::log::segment::listing::Listing;
use crate::log::segment::scan::{ScanOptions, map_segment, scan};
use crate::sys::Volume;
use crate::types::{LeaderEpoch, Offset, TopicId, TopicPartition, random};

/// Why a stray is renamed.
pub(in crate::log) const NAME_IS_TAKEN: &str = "another topic uses the name of its directory";

/// Why the log of a deleted topic is kept.
pub const MAY_COME_BACK: &str = "its deletion can be undone";

/// Why one of two logs of a partition is kept aside.
pub(in crate::log) const TWO_LOGS: &str =
    "another log directory has a log of this partition with at least as many records";

/// A stray whose directory was renamed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::log) struct RenamedStray {
    /// The directory's name.
    pub name: String,
    pub topic_id: Option<TopicId>,
}

impl RenamedStray {
    /// Reads the topic id from the disk.
    pub fn read(volume: &Volume, name: String) -> Self {
        Self { topic_id: read_topic_id(volume, &name), name }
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
    pub fn delete_stray(&self, stray: RenamedStray) -> Result<(), Unusable> {
        let kept = stray.name.strip_suffix(STRAY_DIRECTORY_SUFFIX).unwrap_or(&stray.name);
        let aside = format!("{kept}{DELETE_DIRECTORY_SUFFIX}");
        let failed = |error| self.write_error("deletion of a stray log", error);
        if let Err(error) = self.volume.rename(&stray.name, &aside) {
            self.renamed_strays.lock().push(stray);
            return Err(failed(error));
        }
        self.schedule_delete(vec![aside], 0);
        self.root_dirty.store(true, Ordering::Release);
        self.sync_root().map_err(failed)
    }
}

/// Renames a partition's directory so that another log can use the name, and logs `why`. The old log is kept, with its start offset in the
/// directory. The rename is not synced.
pub(in crate::log) fn keep(
    log_dir: &LogDir,
    partition: &TopicPartition,
    log_start: Offset,
    why: &str,
) -> std::io::Result<()> {
    let name = aside_directory_name(partition, &random::uuid().simple().to_string(), STRAY_DIRECTORY_SUFFIX);
    let start = checkpoint::encode_offsets([(partition, log_start.get())].into_iter());
    log_dir.volume.write_atomically(&format!("{partition}/{LOG_START_CHECKPOINT}"), start.as_bytes())?;
    log_dir.volume.rename(&partition.to_string(), &name)?;
    if why != MAY_COME_BACK {
        warn!(%partition, stray = name, "a log is kept as a stray: {why}");
    }
    log_dir.renamed_strays.lock().push(RenamedStray::read(&log_dir.volume, name));
    Ok(())
}

/// The extent of the log in a partition's directory.
pub(in crate::log) fn extent_on_disk(volume: &Arc<Volume>, directory: &str) -> std::io::Result<Extent> {
    let newest = read_epochs(volume, directory)?.and_then(|epochs| epochs.last().map(|(epoch, _)| *epoch));
    let mut extent = Extent { leader_epoch: LeaderEpoch(newest.unwrap_or(-1)), end: Offset::default() };
    let bases = Listing::read(volume, directory)?.unwrap_or_default().bases;
    let Some(base_offset) = bases.last().copied() else { return Ok(extent) };
    let map = map_segment(volume, directory, base_offset)?;
    let found = scan(&map, ScanOptions::known(base_offset), |_, _| {})?;
    extent.leader_epoch = extent.leader_epoch.max(found.epoch);
    extent.end = offset(found.end.offset);
    Ok(extent)
}
