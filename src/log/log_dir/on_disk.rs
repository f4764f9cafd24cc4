//! The logs that exist on the disk, and the files with their topic ids, leader epochs and lists of segments.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use ketcd_base::sys::Volume;
use ketcd_base::types::{Offset, TopicId, TopicPartition};

use super::identity::read_stamp;
use super::offset_checkpoints::Checkpoint;
use super::{LogDir, gate};
use crate::format::clean_shutdown::LogEnd;
use crate::format::file_names::{LEADER_EPOCH_CHECKPOINT, PARTITION_METADATA, SEGMENT_LIST};
use crate::format::{checkpoint, offset};
use crate::segment::rows::{Header, Notes, Rows};

/// A log on the disk that was not opened yet.
#[derive(Debug, Clone)]
pub(crate) struct Found {
    pub log_dir: Arc<LogDir>,
    /// Its topic's id; `None` if `partition.metadata` is missing or damaged.
    pub topic_id: Option<TopicId>,
    /// Its exact end, after a clean shutdown.
    pub end: Option<LogEnd>,
}

impl Found {
    /// The offsets from its log start offset to its last known high watermark.
    pub fn committed(&self, partition: &TopicPartition) -> Range<Offset> {
        let high_watermark = self.log_dir.checkpoints.lock().get(Checkpoint::HighWatermark, partition);
        self.log_start(partition)..offset(high_watermark)
    }

    /// Its log start offset.
    pub fn log_start(&self, partition: &TopicPartition) -> Offset {
        offset(match &self.end {
            Some(end) => end.log_start,
            None => self.log_dir.checkpoints.lock().get(Checkpoint::LogStart, partition),
        })
    }
}

/// Reads the topic id from a partition's directory; `None` if its file is missing or damaged. Waits for the
/// disk.
pub(crate) fn read_topic_id(volume: &Volume, directory: &str) -> io::Result<Option<TopicId>> {
    let bytes = volume.read(&format!("{directory}/{PARTITION_METADATA}"))?;
    Ok(bytes.and_then(|bytes| checkpoint::decode_partition_metadata(&bytes)))
}

/// Writes the leader epochs to a partition's directory. Waits for the disk.
pub(crate) fn write_epochs(volume: &Volume, directory: &str, epochs: &[(i32, i64)]) -> io::Result<()> {
    let path = format!("{directory}/{LEADER_EPOCH_CHECKPOINT}");
    volume.write_atomically(&path, checkpoint::encode_epochs(epochs).as_bytes())
}

/// Reads the leader epochs from a partition's directory; `None` if the checkpoint is missing or damaged.
/// Waits for the disk.
pub(crate) fn read_epochs(volume: &Volume, directory: &str) -> io::Result<Option<Vec<(i32, i64)>>> {
    let bytes = volume.read(&format!("{directory}/{LEADER_EPOCH_CHECKPOINT}"))?;
    Ok(bytes.and_then(|bytes| checkpoint::decode_epochs(&bytes)))
}

/// Writes the topic id to a partition's directory. Waits for the disk.
pub(crate) fn write_topic_id(volume: &Volume, directory: &str, id: TopicId) -> io::Result<()> {
    let path = format!("{directory}/{PARTITION_METADATA}");
    volume.write_atomically(&path, checkpoint::encode_partition_metadata(id).as_bytes())
}

/// Reads the `ketcd-segments` of a log that is not open. `None` if no list can count in this directory.
pub(crate) fn read_list(volume: &Volume, partition: &str) -> io::Result<Option<(Header, Rows)>> {
    let Some((topic_id, stamp)) = read_topic_id(volume, partition)?.zip(read_stamp(volume)?) else {
        return Ok(None);
    };
    let header = Header::new(topic_id, stamp);
    let file = volume.read(&format!("{partition}/{SEGMENT_LIST}"))?.unwrap_or_default();
    Ok(Some((header, Rows::decode(&file, header))))
}

/// Durably removes all rows and notes from the `ketcd-segments` of a log that is not open, except for
/// [`Notes::removed_end`]. Nothing else shows which followers have missed a tombstone (rule F9).
pub(crate) fn clear_list(volume: &Volume, directory: &str) -> io::Result<()> {
    match read_list(volume, directory)? {
        Some((header, Rows { notes: Notes { removed_end: removed_end @ Some(_), .. }, .. })) => {
            let file = [header.encode(), Notes { removed_end, ..Notes::default() }.encode()].concat();
            volume.write_atomically(&format!("{directory}/{SEGMENT_LIST}"), &file)
        }
        _ => gate::remove_segment_list(volume, directory),
    }
}
