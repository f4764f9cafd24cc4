//! Names of files and directories, as in Kafka (`LogFileUtils`, `UnifiedLog`). Comments mark the names that
//! only ketcd uses.

use ketcd_base::types::TopicPartition;

/// Suffix of files and directories that are to be deleted.
pub const DELETED_SUFFIX: &str = ".deleted";
/// Suffix of files that a cleaning writes.
pub const CLEANED_SUFFIX: &str = ".cleaned";
/// Suffix of files that are about to replace others.
pub const SWAP_SUFFIX: &str = ".swap";
/// Suffix of partition directories that are to be deleted.
pub const DELETE_DIRECTORY_SUFFIX: &str = "-delete";
/// Suffix of the directories of strays that were renamed, so that another log can have their name.
pub const STRAY_DIRECTORY_SUFFIX: &str = "-stray";
/// Suffix of directories to which a log is being copied (`UnifiedLog.FutureDirSuffix`).
pub const FUTURE_DIRECTORY_SUFFIX: &str = "-future";
/// ketcd only: suffix of complete copies that are about to replace their log.
pub const MOVED_DIRECTORY_SUFFIX: &str = "-moved";
/// ketcd only: identity and offsets of a complete copy, in the copy's directory.
pub const MOVED_LOG: &str = "ketcd-moved";
/// ketcd only: name of a complete copy that must not replace the log, in the log's directory.
pub const REFUSED_COPY: &str = "ketcd-refused-copy";
/// ketcd only: from which topic and when records were set aside, in the directory of their stray.
pub const SET_ASIDE_NOTE: &str = "ketcd-set-aside";
/// ketcd only: the segments of a log, and the points at which its recovery can begin, in the log's directory.
pub const SEGMENT_LIST: &str = "ketcd-segments";
/// ketcd only: an empty file in the directory of a log that is removing all its segments to begin again.
/// Without this file, a log that has no segment after a crash has lost its segments.
pub const EMPTYING: &str = "ketcd-emptying.tmp";
/// Start offsets of leader epochs, in a partition's directory.
pub const LEADER_EPOCH_CHECKPOINT: &str = "leader-epoch-checkpoint";
/// A partition's topic id, in its directory.
pub const PARTITION_METADATA: &str = "partition.metadata";
/// The directory of Apache Kafka's metadata log.
pub const KRAFT_DIRECTORY: &str = "__cluster_metadata-0";
/// Identity of a log directory.
pub const META_PROPERTIES: &str = "meta.properties";
/// Recovery points: all data below these offsets is synced.
pub const RECOVERY_POINT_CHECKPOINT: &str = "recovery-point-offset-checkpoint";
/// Log start offsets: the first offsets that may be read.
pub const LOG_START_CHECKPOINT: &str = "log-start-offset-checkpoint";
/// High watermarks.
pub const REPLICATION_CHECKPOINT: &str = "replication-offset-checkpoint";
/// First offsets that the log cleaner has not cleaned.
pub const CLEANER_CHECKPOINT: &str = "cleaner-offset-checkpoint";
/// Marks a clean shutdown.
pub const CLEAN_SHUTDOWN: &str = ".kafka_cleanshutdown";
/// ketcd only: exact ends of all logs after a clean shutdown.
pub const ENDS_CHECKPOINT: &str = "ketcd-log-ends";
/// ketcd only: machine and boot of the last run, and whether it had I/O errors.
pub const RUN_MARKER: &str = "ketcd-run";
/// ketcd only: checksums of [`LOG_START_CHECKPOINT`], for which Kafka's format has no field.
pub const LOG_START_SUMS: &str = "ketcd-log-start-crc";
/// ketcd only: the logs that were opened before [`REPLICATION_CHECKPOINT`] had an offset for them.
pub const YOUNG_LOGS: &str = "ketcd-young-logs";
/// ketcd only: the holes and the losses that health reports, also after a restart.
pub const DAMAGE_REPORT: &str = "ketcd-damage";
/// ketcd only: progress of the scrub.
pub const SCRUB_PROGRESS: &str = "ketcd-scrub";
/// ketcd only: the time, written once a second to detect a dead disk.
pub const CANARY: &str = "ketcd-canary";
/// ketcd only: the folder that `ketcd dev --tiered` uses as its bucket. No partition has this name.
pub const DEV_BUCKET: &str = "tiered-store";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SegmentFile {
    /// Record batches.
    Log,
    /// Offsets to positions.
    Index,
    /// Timestamps to offsets.
    TimeIndex,
    /// Producer state as of the segment's base offset.
    Snapshot,
    /// Aborted transactions whose marker is in the segment. Missing if there are none.
    TxnIndex,
}

impl SegmentFile {
    /// All kinds.
    pub const ALL: [Self; 5] = [Self::Log, Self::Index, Self::TimeIndex, Self::Snapshot, Self::TxnIndex];

    /// Its suffix, with the dot.
    pub const fn suffix(self) -> &'static str {
        match self {
            Self::Log => ".log",
            Self::Index => ".index",
            Self::TimeIndex => ".timeindex",
            Self::Snapshot => ".snapshot",
            Self::TxnIndex => ".txnindex",
        }
    }

    /// Path of the file of this kind for `base_offset`, relative to the volume.
    pub fn path(self, directory: &str, base_offset: i64) -> String {
        format!("{directory}/{}", self.name(base_offset))
    }

    /// Name of the file of this kind for `base_offset`.
    pub fn name(self, base_offset: i64) -> String {
        format!("{base_offset:020}{}", self.suffix())
    }

    /// The base offset in a file name of this kind; `None` for any other name.
    pub fn base_offset(self, name: &str) -> Option<i64> {
        let digits = name.strip_suffix(self.suffix())?;
        (digits.len() == 20 && digits.bytes().all(|byte| byte.is_ascii_digit()))
            .then(|| digits.parse().ok())
            .flatten()
    }
}

/// New name of a partition's directory that is to be deleted or kept as a stray:
/// `<topic>-<partition>.<unique><suffix>`, cut to 255 bytes as in Kafka.
pub fn aside_directory_name(partition: &TopicPartition, unique: &str, suffix: &str) -> String {
    let tail = format!("-{}.{unique}{suffix}", partition.partition);
    let topic = partition.topic.as_str();
    let room = 255usize.saturating_sub(tail.len()).min(topic.len());
    format!("{}{tail}", topic.get(..room).unwrap_or(topic))
}

/// The partition in the directory name of a stray. `None` for any other name, and if the topic's name was
/// cut.
pub fn partition_of_stray(name: &str) -> Option<TopicPartition> {
    partition_of(name, STRAY_DIRECTORY_SUFFIX)
}

/// The partition in a name of [`aside_directory_name`] with this `suffix`. `None` for any other name, and if
/// the topic's name was cut.
pub fn partition_of(name: &str, suffix: &str) -> Option<TopicPartition> {
    let (partition, unique) = name.strip_suffix(suffix)?.rsplit_once('.')?;
    let is_whole = name.len() < 255 && unique.len() == 32;
    if is_whole { TopicPartition::from_directory_name(partition) } else { None }
}

/// The partition number in the directory name of a stray, even if the topic's name was cut.
pub fn index_of_stray(name: &str) -> Option<i32> {
    let (partition, _unique) = name.strip_suffix(STRAY_DIRECTORY_SUFFIX)?.rsplit_once('.')?;
    partition.rsplit_once('-')?.1.parse().ok().filter(|index| *index >= 0)
}

#[cfg(test)]
mod tests {
    use ketcd_base::types::TopicName;

    use super::*;

    #[test]
    fn segment_file_names_match_kafka() {
        let path = SegmentFile::TimeIndex.path("a-0", 42);
        assert_eq!(path, "a-0/00000000000000000042.timeindex");
        assert_eq!(SegmentFile::TimeIndex.base_offset("00000000000000000042.timeindex"), Some(42));
        for bad in
            ["42.timeindex", "00000000000000000042.index", "0000000000000000004x.timeindex", ".timeindex"]
        {
            assert_eq!(SegmentFile::TimeIndex.base_offset(bad), None, "{bad}");
        }
    }

    #[test]
    fn deleted_directory_name_is_legal_for_long_topic_name() {
        let partition = TopicPartition::new(TopicName::new(&"t".repeat(249)).unwrap(), 7);
        let name = aside_directory_name(&partition, &"u".repeat(32), DELETE_DIRECTORY_SUFFIX);
        assert_eq!(name.len(), 255);
        assert!(name.ends_with("-delete"));
        assert_eq!(TopicPartition::from_directory_name(&name), None);
    }
    #[test]
    fn stray_directory_name_contains_partition() {
        let partition = TopicPartition::new(TopicName::new("a.b-c").unwrap(), 7);
        let name = aside_directory_name(&partition, &"u".repeat(32), STRAY_DIRECTORY_SUFFIX);
        assert_eq!((partition_of_stray(&name), index_of_stray(&name)), (Some(partition), Some(7)));
        let cut = TopicPartition::new(TopicName::new(&"t".repeat(249)).unwrap(), 7);
        let name = aside_directory_name(&cut, &"u".repeat(32), STRAY_DIRECTORY_SUFFIX);
        assert_eq!(index_of_stray(&name), Some(7));
        for other in [name.as_str(), "a-0", "a-0-stray", "a-0.x-delete"] {
            assert_eq!(partition_of_stray(other), None, "{other}");
        }
    }
}
