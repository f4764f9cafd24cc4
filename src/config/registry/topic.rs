//! The configuration of a topic.

use ketcd_base::types::{BrokerId, Millis};

use super::table::{Values, keys};
use crate::value::Value;

keys! {
    /// All topic keys with their effective values: the topic's own, else the broker's, else the default.
    #[derive(Debug, Clone, PartialEq)]
    pub struct TopicConfig {
        ["Topics"]
        /// How old records are removed. delete: whole segments, by age and size. compact: all records except
        /// the latest of each key. Both can be combined.
        cleanup_delete: bool = "cleanup.policy = delete (list compact|delete from=log.cleanup.policy)",
            |policy| policy.includes("delete");
        /// `cleanup.policy` contains `compact`. A tiered topic is never compacted, even if the cluster's
        /// default changes to that.
        cleanup_compact: bool,
            |values| values("cleanup.policy").includes("compact")
                && !bool::from(values("remote.storage.enable"));
        /// Compression of stored batches. producer: as the producer sent them.
        compression: CompressionType =
            "compression.type = producer (string uncompressed|zstd|lz4|snappy|gzip|producer \
             from=compression.type)";
        /// Compression level for compression.type=gzip. -1: the default of gzip.
        compression_gzip_level: i32 = "compression.gzip.level = -1 (int 1..9|-1 from=compression.gzip.level)";
        /// Compression level for compression.type=lz4.
        compression_lz4_level: i32 = "compression.lz4.level = 9 (int 1..17 from=compression.lz4.level)";
        /// Compression level for compression.type=zstd.
        compression_zstd_level: i32 =
            "compression.zstd.level = 3 (int -131072..22 from=compression.zstd.level)";
        /// Minimum time that tombstones (records without a value) remain in a compacted log.
        delete_retention_ms: Millis =
            "delete.retention.ms = 86400000 (long >=0 from=log.cleaner.delete.retention.ms)";
        /// Allow share groups to use this topic for dead letters.
        takes_dead_letters: bool = "errors.deadletterqueue.group.enable = false (boolean)";
        /// Delay before the files of a deleted segment are removed.
        file_delete_delay_ms: Millis =
            "file.delete.delay.ms = 60000 (long >=0 from=log.segment.delete.delay.ms)";
        /// Number of records after which a log is synced to disk. By default, the operating system decides.
        flush_messages: Option<u64> =
            "flush.messages = 9223372036854775807 (long >=1 from=log.flush.interval.messages)",
            |count| count.unless(|count| count == i64::MAX);
        /// Maximum time before a record is synced to disk. By default, the operating system decides.
        flush_ms: Option<Millis> =
            "flush.ms = 9223372036854775807 (long >=0 \
             from=log.flush.interval.ms,log.flush.scheduler.interval.ms)",
            |ms| ms.unless(|ms| ms == i64::MAX);
        /// Number of bytes between two entries of the offset index.
        index_interval_bytes: u32 = "index.interval.bytes = 4096 (int >=0 from=log.index.interval.bytes)";
        /// Maximum time before a record is compacted.
        max_compaction_lag_ms: Millis =
            "max.compaction.lag.ms = 9223372036854775807 (long >=1 from=log.cleaner.max.compaction.lag.ms)";
        /// Maximum size of a record batch, after compression.
        max_message_bytes: u32 = "max.message.bytes = 1048588 (int >=0 from=message.max.bytes)";
        /// Maximum size of one record in a compressed batch that is produced. Stored records are not checked.
        max_decompressed_message_bytes: usize =
            "max.decompressed.message.bytes = 2147483639 (int 1..2147483639 \
             from=max.decompressed.message.bytes)";
        /// Timestamp of stored records. CreateTime: as set by the producer. LogAppendTime: the time of the
        /// append.
        log_append_time: bool =
            "message.timestamp.type = CreateTime (string CreateTime|LogAppendTime \
             from=log.message.timestamp.type)",
            |kind| kind.includes("LogAppendTime");
        /// Records with an older timestamp are refused.
        message_timestamp_before_max_ms: Millis =
            "message.timestamp.before.max.ms = 9223372036854775807 (long >=0 \
             from=log.message.timestamp.before.max.ms)";
        /// Records with a timestamp further in the future than this are refused.
        message_timestamp_after_max_ms: Millis =
            "message.timestamp.after.max.ms = 3600000 (long >=0 from=log.message.timestamp.after.max.ms)";
        /// Minimum fraction of uncompacted bytes before a log is compacted.
        min_cleanable_dirty_ratio: f64 =
            "min.cleanable.dirty.ratio = 0.5 (double 0..1 from=log.cleaner.min.cleanable.ratio)";
        /// Minimum age of a record before it is compacted.
        min_compaction_lag_ms: Millis =
            "min.compaction.lag.ms = 0 (long >=0 from=log.cleaner.min.compaction.lag.ms)";
        /// Leaders that send no faster than leader.replication.throttled.rate to followers that are not in
        /// sync: partition:broker pairs, or * for all.
        throttled_leaders: ThrottledReplicas =
            "leader.replication.throttled.replicas = (list throttled-replicas)";
        /// Followers that fetch no faster than follower.replication.throttled.rate until they are in sync:
        /// partition:broker pairs, or * for all. Replicas that a reassignment adds need no entry.
        throttled_followers: ThrottledReplicas =
            "follower.replication.throttled.replicas = (list throttled-replicas)";
        /// Minimum number of in-sync replicas for writes with acks=all.
        min_insync_replicas: u32 = "min.insync.replicas = 1 (int >=1 from=min.insync.replicas)";
        /// Allocate the full size of a new segment file in advance.
        preallocate: bool = "preallocate = false (boolean from=log.preallocate)";
        /// Size of a partition above which its oldest segments are deleted. -1: no limit.
        retention_bytes: Option<u64> = "retention.bytes = -1 (long from=log.retention.bytes)",
            |bytes| bytes.unless(|bytes| bytes < 0);
        /// Age above which segments are deleted. -1: no limit.
        retention_ms: Option<Millis> =
            "retention.ms = 604800000 (long >=-1 \
             from=log.retention.ms,log.retention.minutes,log.retention.hours)",
            |ms| ms.unless(|ms| ms < 0);
        /// Copy closed segments to the bucket of remote.storage.url, so that local.retention.ms and
        /// local.retention.bytes can free the disks.
        remote_storage_enable: bool =
            "remote.storage.enable = false (boolean see=remote.storage.url,local.retention.ms)";
        /// Copy no more segments to the bucket. Those that are there stay readable until they expire.
        remote_copy_disable: bool = "remote.log.copy.disable = false (boolean see=remote.storage.enable)";
        /// Allow remote.storage.enable to be turned off, which deletes the topic's records in the bucket.
        remote_delete_on_disable: bool =
            "remote.log.delete.on.disable = false (boolean see=remote.storage.enable)";
        /// `local.retention.bytes`, with the total retention for -2. `None`: no limit.
        local_retention_bytes: Option<u64>, |values| local_retention(values, "local.retention.bytes");
        /// `local.retention.ms`, with the total retention for -2. `None`: no limit.
        local_retention_ms: Option<Millis>, |values| local_retention(values, "local.retention.ms");
        /// Maximum size of a segment file.
        segment_bytes: u32 = "segment.bytes = 1073741824 (int >=1048576 from=log.segment.bytes)";
        /// Maximum size of an index file.
        segment_index_bytes: u32 = "segment.index.bytes = 10485760 (int >=4 from=log.index.size.max.bytes)";
        /// Maximum random reduction of the time after which a new segment begins, so that not all logs do
        /// this at the same time.
        segment_jitter_ms: Millis =
            "segment.jitter.ms = 0 (long >=0 from=log.roll.jitter.ms,log.roll.jitter.hours)";
        /// Time after which a new segment begins even if the current one is not full.
        segment_ms: Millis = "segment.ms = 604800000 (long >=1 from=log.roll.ms,log.roll.hours)",
            |ms| ms.unless(|ms| ms < 1).unwrap_or(Millis::MAX);
        /// Allow a replica that is not in sync to become leader if no other replica is available. Records can
        /// be lost.
        unclean_leader_election_enable: bool =
            "unclean.leader.election.enable = false (boolean from=unclean.leader.election.enable)";
        /// How compressed batches are checked. full: every record, as in Kafka. header: only the batch
        /// header, for trusted producers.
        validation_full: bool = "log.validation = full (string full|header ketcd from=log.validation)",
            |validation| validation.includes("full");
        /// When a record counts as written. none: when it is in the page cache, as in Kafka. ack: when it is
        /// synced to disk.
        flush_ack: bool = "ketcd.flush = none (string none|ack ketcd see=flush.messages,flush.ms)",
            |flush| flush.includes("ack");
        /// Whether the topic is a mirror. No key sets this: the broker takes it from the topic's mark.
        is_mirror: bool;
        /// Whether the topic is a mirror or was one. No key sets this either.
        has_copied_batches: bool;
    }
}

fn local_retention<T: From<Value>>(values: Values<'_>, name: &str) -> Option<T> {
    let name = if values(name).integer() == -2 { name.trim_start_matches("local.") } else { name };
    values(name).unless(|limit| limit < 0)
}

impl TopicConfig {
    /// Whether `retention.ms` and `retention.bytes` delete records. A mirror follows the log start offset of
    /// its source instead (rule M4).
    pub const fn has_retention(&self) -> bool {
        self.cleanup_delete && !self.is_mirror
    }

    /// Age at which a segment is rolled, in milliseconds: `segment.ms`, but on a compacted topic at most
    /// `max.compaction.lag.ms`, because the active segment is never cleaned (`LogConfig.maxSegmentMs`,
    /// KIP-354).
    pub fn roll_ms(&self) -> Millis {
        if self.cleanup_compact && self.max_compaction_lag_ms > 0 {
            self.segment_ms.min(self.max_compaction_lag_ms)
        } else {
            self.segment_ms
        }
    }
}

/// `compression.type`: keep the producer's compression, or store every batch with the same one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CompressionType {
    /// As the producer sent it.
    Producer,
    /// `uncompressed`.
    Uncompressed,
    /// `gzip`.
    Gzip,
    /// `snappy`.
    Snappy,
    /// `lz4`.
    Lz4,
    /// `zstd`.
    Zstd,
}

impl From<Value> for CompressionType {
    fn from(value: Value) -> Self {
        match value.to_text().as_str() {
            "uncompressed" => Self::Uncompressed,
            "gzip" => Self::Gzip,
            "snappy" => Self::Snappy,
            "lz4" => Self::Lz4,
            "zstd" => Self::Zstd,
            _ => Self::Producer,
        }
    }
}

/// The replicas of a topic that a replication throttle limits (KIP-73).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ThrottledReplicas {
    /// `*`
    All,
    /// Partition and broker of each.
    Some(Vec<(i32, BrokerId)>),
}

impl ThrottledReplicas {
    /// Whether the replica of a partition on a broker is one of them.
    pub fn include(&self, partition: i32, broker: BrokerId) -> bool {
        match self {
            Self::All => true,
            Self::Some(replicas) => replicas.contains(&(partition, broker)),
        }
    }
}

impl From<Value> for ThrottledReplicas {
    fn from(value: Value) -> Self {
        if value.includes("*") {
            return Self::All;
        }
        let replica = |entry: &String| {
            let (partition, broker) = entry.split_once(':')?;
            Some((partition.parse().ok()?, BrokerId(broker.parse().ok()?)))
        };
        Self::Some(Vec::from(value).iter().filter_map(replica).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn throttled_replicas_are_all_or_pairs_of_partition_and_broker() {
        let list = |entries: &[&str]| {
            ThrottledReplicas::from(Value::List(entries.iter().map(ToString::to_string).collect()))
        };
        let some = list(&["0:101", "1:102"]);
        assert!(some.include(0, BrokerId(101)) && some.include(1, BrokerId(102)));
        assert!(!some.include(0, BrokerId(102)) && !some.include(101, BrokerId(0)));
        assert!(list(&["*"]).include(7, BrokerId(7)));
        assert!(!list(&[]).include(0, BrokerId(0)));
    }
}
