//! The logs that exist on the disk, and their topic ids.

use std::io;
use std::sync::Arc;

use crate::sys::Volume;
use crate::types::{Offset, TopicId, TopicPartition};

use super::deleting::Disposal;
use super::log_dir::LogDir;
use super::offset_checkpoints::{Checkpoint, offset};
use super::{LogDirs, strays};
use crate::log::format::checkpoint;
use crate::log::format::clean_shutdown::LogEnd;
use crate::log::format::names::{LEADER_EPOCH_CHECKPOINT, PARTITION_METADATA};
use crate::log::partition_log::ClosedLogState;
use crate::log::write::writer_queue::Closed;

/// A log on the disk that was not opened yet.
#[derive(Debug, Clone)]
pub(in crate::log) struct Found {
    pub log_dir: Arc<LogDir>,
    /// Its topic's id; `None` if `partition.metadata` is missing or damaged.
    pub topic_id: Option<TopicId>,
    /// Its exact end, after a clean shutdown.
    pub end: Option<LogEnd>,
}

impl Found {
    /// Its log start offset.
    pub fn log_start(&self, partition: &TopicPartition) -> Offset {
        offset(match &self.end {
            Some(end) => end.log_start,
            None => self.log_dir.checkpoints.lock().get(Checkpoint::LogStart, partition),
        })
    }
}

impl LogDirs {
    /// Logs on the disk that were not opened yet, with their topic ids if the files contain them.
    pub fn unopened(&self) -> Vec<(TopicPartition, Option<TopicId>)> {
        self.shared.found.lock().iter().map(|(name, found)| (name.clone(), found.topic_id)).collect()
    }

    /// Returns the stored state of a log on the disk, if it belongs to `topic_id`. A log of another topic is moved aside.
    pub(in crate::log) fn claim(
        &self,
        partition: &TopicPartition,
        topic_id: TopicId,
        found: Found,
    ) -> Option<(Arc<LogDir>, ClosedLogState)> {
        if found.topic_id.is_some_and(|id| id != topic_id) {
            let fate = Disposal::Stray(found.log_start(partition), strays::NAME_IS_TAKEN);
            // The new log waits for this removal, which also logs its errors.
            drop(self.remove_found(partition, &found, fate));
            return None;
        }
        let known = match found.end {
            Some(end) => ClosedLogState::clean(end),
            None => {
                let checkpoints = found.log_dir.checkpoints.lock();
                let at = |kind: Checkpoint| checkpoints.get(kind, partition);
                let (log_start, recovery_point) = (at(Checkpoint::LogStart), at(Checkpoint::RecoveryPoint));
                let end = LogEnd {
                    log_start,
                    log_end: recovery_point.max(log_start),
                    high_watermark: at(Checkpoint::HighWatermark),
                    ..LogEnd::of_new_log()
                };
                ClosedLogState { closed: Closed::Unclean, recovery_point, end }
            }
        };
        Some((found.log_dir, known))
    }
}

/// Reads the topic id from a partition's directory. Waits for the disk.
pub(in crate::log) fn read_topic_id(volume: &Volume, directory: &str) -> Option<TopicId> {
    let bytes = volume.read(&format!("{directory}/{PARTITION_METADATA}")).ok()??;
    checkpoint::decode_partition_metadata(&bytes)
}

/// Writes the leader epochs to a partition's directory. Waits for the disk.
pub(in crate::log) fn write_epochs(
    volume: &Volume,
    directory: &str,
    epochs: &[(i32, i64)],
) -> io::Result<()> {
    let path = format!("{directory}/{LEADER_EPOCH_CHECKPOINT}");
    volume.write_atomically(&path, checkpoint::encode_epochs(epochs).as_bytes())
}

/// Reads the leader epochs from a partition's directory; `None` if the checkpoint is missing or damaged. Waits for the disk.
pub(in crate::log) fn read_epochs(volume: &Volume, directory: &str) -> io::Result<Option<Vec<(i32, i64)>>> {
    let bytes = volume.read(&format!("{directory}/{LEADER_EPOCH_CHECKPOINT}"))?;
    Ok(bytes.and_then(|bytes| checkpoint::decode_epochs(&bytes)))
}
