//! Reads and writes the offset checkpoints of a log directory.

use std::collections::BTreeMap;
use std::io;

use ketcd_base::sys::Volume;
use ketcd_base::types::TopicPartition;
use ketcd_base::types::checksum::crc32c;
use ketcd_base::warn;

use super::gate;
use crate::format::checkpoint;
use crate::format::file_names::{
    CLEANER_CHECKPOINT, LOG_START_CHECKPOINT, LOG_START_SUMS, RECOVERY_POINT_CHECKPOINT,
    REPLICATION_CHECKPOINT,
};

/// Clones share what did not change.
pub type Offsets = imbl::OrdMap<TopicPartition, i64>;

/// One of Kafka's offset checkpoints.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Checkpoint {
    /// Recovery point: all records below it are synced.
    RecoveryPoint,
    /// Log start offset.
    LogStart,
    HighWatermark,
    /// First offset that was never cleaned. Only for logs that were cleaned.
    Cleaner,
}

impl Checkpoint {
    pub const ALL: [Self; 4] = [Self::RecoveryPoint, Self::LogStart, Self::HighWatermark, Self::Cleaner];

    pub(crate) const fn file(self) -> &'static str {
        match self {
            Self::RecoveryPoint => RECOVERY_POINT_CHECKPOINT,
            Self::LogStart => LOG_START_CHECKPOINT,
            Self::HighWatermark => REPLICATION_CHECKPOINT,
            Self::Cleaner => CLEANER_CHECKPOINT,
        }
    }
}

/// The offsets in the checkpoint files.
#[derive(Debug, Clone, Default)]
pub struct OffsetCheckpoints {
    files: BTreeMap<Checkpoint, Offsets>,
    /// Whether a checksum proves the log start offsets complete: then a partition without one begins at 0.
    log_starts_are_certain: bool,
}

impl OffsetCheckpoints {
    /// Reads all checkpoints. A missing or damaged file counts as empty (rule S6). A wrong digit in a log
    /// start offset would hide records without an error: a second file holds a checksum of that checkpoint.
    pub fn read(volume: &Volume) -> io::Result<Self> {
        let sums = volume.read(LOG_START_SUMS)?;
        Self::read_with(volume, sums.as_deref())
    }

    /// Reads all checkpoints of a directory that Apache Kafka wrote. A missing or damaged file counts as
    /// empty. Kafka does not update the checksum of the log start offsets, so an old checksum is ignored.
    pub fn read_of_kafka(volume: &Volume) -> io::Result<Self> {
        Self::read_with(volume, None)
    }

    fn read_with(volume: &Volume, sums: Option<&[u8]>) -> io::Result<Self> {
        let sum = sum_of(&volume.read(LOG_START_CHECKPOINT)?.unwrap_or_default());
        let is_certain = sums.map(|sums| String::from_utf8_lossy(sums).lines().any(|line| line == sum));
        let mut files = BTreeMap::new();
        for kind in Checkpoint::ALL {
            let Some(bytes) = volume.read(kind.file())? else { continue };
            let is_wrong = kind == Checkpoint::LogStart && is_certain == Some(false);
            match checkpoint::decode_offsets(&bytes) {
                Some(offsets) if !is_wrong => drop(files.insert(kind, offsets.into())),
                _ => warn!(file = kind.file(), "checkpoint is damaged and ignored"),
            }
        }
        Ok(Self { files, log_starts_are_certain: is_certain == Some(true) })
    }

    /// Deletes the checksums after a run of an earlier version, which changed the log start offsets without
    /// them. Must be called before the marker of that run is removed. Returns whether there were any: then
    /// this version, or one like it, ran before that.
    pub fn forget_sums(volume: &Volume) -> io::Result<bool> {
        let exist = volume.read(LOG_START_SUMS)?.is_some();
        if exist {
            gate::remove_other_file(volume, LOG_START_SUMS)?;
            volume.sync_directory("")?;
        }
        Ok(exist)
    }

    /// Whether a checksum proves [`Checkpoint::LogStart`] complete. Then records that are missing after a log
    /// start offset were lost.
    pub const fn log_starts_are_certain(&self) -> bool {
        self.log_starts_are_certain
    }

    /// Writes the checksum. To be called when the checkpoint contains every log start offset that is not 0.
    pub fn certify_log_starts(&mut self, volume: &Volume) -> io::Result<()> {
        if !self.log_starts_are_certain {
            // The file may be the damaged one that was ignored.
            let text = encode(self.files.entry(Checkpoint::LogStart).or_default());
            volume.write_atomically(LOG_START_CHECKPOINT, text.as_bytes())?;
            volume.write_atomically(LOG_START_SUMS, sum_of(text.as_bytes()).as_bytes())?;
            self.log_starts_are_certain = true;
        }
        Ok(())
    }

    /// The offset of a partition, 0 if there is none.
    pub fn get(&self, kind: Checkpoint, partition: &TopicPartition) -> i64 {
        self.find(kind, partition).unwrap_or_default()
    }

    /// The offset of a partition, if there is one.
    pub fn find(&self, kind: Checkpoint, partition: &TopicPartition) -> Option<i64> {
        self.files.get(&kind)?.get(partition).copied()
    }

    /// The number of partitions in a checkpoint.
    pub fn lines(&self, kind: Checkpoint) -> usize {
        self.files.get(&kind).map_or(0, Offsets::len)
    }

    /// Partitions whose offset is not 0.
    pub fn partitions_with(&self, kind: Checkpoint) -> Vec<TopicPartition> {
        let beyond = self.files.get(&kind).into_iter().flatten().filter(|(_, offset)| **offset > 0);
        beyond.map(|(partition, _)| partition.clone()).collect()
    }

    /// Sets an offset in memory only. It reaches the file with the next change of that checkpoint.
    pub fn assume(&mut self, kind: Checkpoint, partition: &TopicPartition, offset: i64) {
        self.files.entry(kind).or_default().insert(partition.clone(), offset);
    }

    /// Changes a checkpoint, and writes the file if an offset changed.
    pub fn change(
        &mut self,
        kind: Checkpoint,
        volume: &Volume,
        change: impl FnOnce(&mut Offsets),
    ) -> io::Result<()> {
        let offsets = self.files.entry(kind).or_default();
        let mut changed = offsets.clone();
        change(&mut changed);
        if changed != *offsets {
            let text = encode(&changed);
            if kind == Checkpoint::LogStart && self.log_starts_are_certain {
                // ORDER: write the old and the new checksum before the checkpoint: after a crash in between,
                // one of them matches.
                let before = volume.read(LOG_START_CHECKPOINT)?.unwrap_or_default();
                let sums = format!("{}\n{}", sum_of(&before), sum_of(text.as_bytes()));
                volume.write_atomically(LOG_START_SUMS, sums.as_bytes())?;
            }
            volume.write_atomically(kind.file(), text.as_bytes())?;
            *offsets = changed;
        }
        Ok(())
    }
}

fn encode(offsets: &Offsets) -> String {
    checkpoint::encode_offsets(offsets.iter().map(|(partition, offset)| (partition, *offset)))
}

fn sum_of(bytes: &[u8]) -> String {
    format!("{:08x}", crc32c(bytes))
}
