//! Remembers the logs that may have records although no checkpoint says so yet (rule S9).
//!
//! A log gets its directory only when it is first used, so a start takes a missing directory for a loss only
//! if it has evidence. After a kill, that is the checkpoint of the high watermarks, which lags by seconds. A
//! *young* log is a log that was opened while that checkpoint had no offset for it. Its name is appended to
//! the file `ketcd-young-logs` before the log takes a record.
//!
//! The file is never synced, so it costs a new log only one small write. It counts only after a kill: a clean
//! stop stores the ends of all logs, and a power failure may take the directory of a new log with it.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;

use ketcd_base::sys::Volume;
use ketcd_base::types::{TopicId, TopicPartition};

use super::gate;
use crate::format::file_names::YOUNG_LOGS;

/// The contents of the file `ketcd-young-logs`, which has one line for each log. All methods that take a
/// volume wait for the disk.
#[derive(Debug, Default)]
pub(crate) struct YoungLogs {
    /// Bound: the logs of the directory.
    logs: HashMap<TopicPartition, TopicId>,
    /// The position in the file after its last complete line.
    end: u64,
}

impl YoungLogs {
    /// Reads the file that a killed process has left. Damaged lines are skipped (rule S6).
    pub fn read(volume: &Volume) -> io::Result<Self> {
        let file = volume.read(YOUNG_LOGS)?.unwrap_or_default();
        let lines = || file.split_inclusive(|byte| *byte == b'\n').filter(|line| line.ends_with(b"\n"));
        let end = lines().map(|line| line.len() as u64).sum();
        Ok(Self { logs: lines().filter_map(decode).collect(), end })
    }

    /// Removes the file of the last run, and returns an empty list.
    pub fn discard(volume: &Volume) -> io::Result<Self> {
        gate::remove_other_file(volume, YOUNG_LOGS).map(|()| Self::default())
    }

    pub fn iter(&self) -> impl Iterator<Item = (&TopicPartition, TopicId)> {
        self.logs.iter().map(|(partition, topic)| (partition, *topic))
    }

    pub fn contains(&self, partition: &TopicPartition, topic: TopicId) -> bool {
        self.logs.get(partition) == Some(&topic)
    }

    /// Adds a log that has a segment, unless it is listed already.
    pub fn add(
        &mut self,
        volume: &Arc<Volume>,
        partition: &TopicPartition,
        topic: TopicId,
    ) -> io::Result<()> {
        if !self.contains(partition, topic) {
            let line = encode(partition, topic);
            volume.replace_end(YOUNG_LOGS, self.end, line.as_bytes())?;
            self.end += line.len() as u64;
            self.logs.insert(partition.clone(), topic);
        }
        Ok(())
    }

    /// Removes the logs of these partitions, because their directories are removed on purpose.
    pub fn remove<'a>(
        &mut self,
        volume: &Arc<Volume>,
        partitions: impl Iterator<Item = &'a TopicPartition>,
    ) -> io::Result<()> {
        if partitions.filter_map(|partition| self.logs.remove(partition)).count() == 0 {
            return Ok(());
        }

        let lines: String = self.iter().map(|(partition, topic)| encode(partition, topic)).collect();
        // If the write fails, the next line replaces whatever is left of the file.
        self.end = 0;
        volume.replace_end(YOUNG_LOGS, 0, lines.as_bytes())?;
        self.end = lines.len() as u64;
        Ok(())
    }
}

fn encode(partition: &TopicPartition, topic: TopicId) -> String {
    format!("{}\n", serde_json::json!([partition.to_string(), topic]))
}

fn decode(line: &[u8]) -> Option<(TopicPartition, TopicId)> {
    let (directory, topic): (String, TopicId) = serde_json::from_slice(line).ok()?;
    Some((TopicPartition::from_directory_name(&directory)?, topic))
}
