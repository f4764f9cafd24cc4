//! Reads and checks the log directory of a broker that will be adopted. Changes nothing.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Buf as _;
use ketcd_base::sys::files::read;
use ketcd_base::sys::{DirectoryLock, Volume};
use ketcd_base::types::{LeaderEpoch, Millis, Offset, TopicId, TopicPartition};

use super::convert::{Conversion, has_legacy_message};
use crate::format::checkpoint::MetaProperties;
use crate::format::clean_shutdown::LogEnd;
use crate::format::file_names::{
    CLEAN_SHUTDOWN, DELETE_DIRECTORY_SUFFIX, KRAFT_DIRECTORY, LEADER_EPOCH_CHECKPOINT, META_PROPERTIES,
    SWAP_SUFFIX, SegmentFile,
};
use crate::format::index::{self, TIME_ENTRY_BYTES};
use crate::format::leader_epochs::Epochs;
use crate::format::offset;
use crate::log_dir::offset_checkpoints::{Checkpoint, OffsetCheckpoints};
use crate::log_dir::on_disk::{read_epochs, read_topic_id};
use crate::producers::snapshot;
use crate::segment::end::SegmentEnd;
use crate::segment::scan::{Scan, ScanOptions, map_segment, resume};

/// How often a preview reads a log whose segments disappear while it reads them.
const PREVIEW_ATTEMPTS: usize = 5;

/// Why the logs of a directory cannot be taken over.
#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    /// The I/O error.
    #[error("{}: {source}", .path.display())]
    Io {
        /// The directory.
        path: PathBuf,
        source: io::Error,
    },
    /// A broker or a command uses the directory.
    #[error("{}: a broker uses this directory, or another command: stop it first", .path.display())]
    InUse {
        /// The directory.
        path: PathBuf,
    },
    /// There is no valid `meta.properties`.
    #[error("{}: {why}", .path.display())]
    NoLogDirectory {
        /// The directory.
        path: PathBuf,
        /// What is wrong.
        why: String,
    },
    /// Files of a log are missing or damaged.
    #[error("{}: {why}", .path.display())]
    BadLog {
        /// The partition's directory.
        path: PathBuf,
        /// What is wrong.
        why: String,
    },
}

/// Where old message formats are looked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Depth {
    /// At both ends of each segment, and before the first leader epoch: Kafka forgets all epochs when it
    /// appends an old message.
    Quick,
    EveryBatch,
}

/// The log directory of a broker. After [`SourceDirectory::read`], no broker can open it while this exists.
#[derive(Debug)]
pub struct SourceDirectory {
    /// Its identity.
    pub meta: MetaProperties,
    /// Whether a broker with ZooKeeper created the directory. Kafka's migration to KRaft does not change
    /// that.
    pub uses_zookeeper: bool,
    /// Whether the broker was stopped cleanly.
    pub was_clean: bool,
    /// The logs, sorted by partition.
    pub logs: Vec<SourceLog>,
    /// Directories of other kinds: logs that are being moved, and strays.
    pub others: Vec<String>,
    /// Partitions with committed records according to a checkpoint, but without a directory.
    pub missing: Vec<TopicPartition>,
    pub(super) volume: Arc<Volume>,
    _lock: Option<DirectoryLock>,
}

/// A log to take over.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceLog {
    pub partition: TopicPartition,
    /// [`TopicId::ZERO`] if the files have none. The caller must then set it.
    pub topic_id: TopicId,
    /// The newest leader epoch; -1 if there is none.
    pub leader_epoch: LeaderEpoch,
    /// The high watermark in the checkpoint. If it is above the end, committed records are lost.
    pub high_watermark: Offset,
    /// Its state after the adoption.
    pub(super) end: LogEnd,
    /// Whether `end` has everything that a broker needs to open the log without a recovery.
    pub(super) is_clean: bool,
    /// The last segment with records, and where its valid batches end, if the file cannot be linked as it is.
    pub(super) torn: Option<(i64, u32)>,
    /// First offset that was never cleaned; only for logs that were cleaned.
    pub(super) cleaned: Option<i64>,
    /// Names of the files to take over as they are.
    pub(super) files: Vec<String>,
    pub(super) converted: Converted,
}

/// The segments with old message formats by their base offsets, each with the end of its new file.
type Converted = BTreeMap<i64, (Conversion, SegmentEnd)>;

impl SourceLog {
    /// The offset after the last record.
    pub fn end_offset(&self) -> Offset {
        offset(self.end.log_end)
    }

    /// The names of its segments that are not converted, and where the valid batches of each end:
    /// [`u64::MAX`] for the end of the file.
    pub fn segments(&self) -> impl Iterator<Item = (&str, u64)> {
        let torn = self.torn.map(|(base, position)| (SegmentFile::Log.name(base), u64::from(position)));
        let segments = self.files.iter().filter(|name| SegmentFile::Log.base_offset(name).is_some());
        segments.map(move |name| {
            (name.as_str(), torn.as_ref().filter(|(torn, _)| torn == name).map_or(u64::MAX, |(_, end)| *end))
        })
    }

    /// Size of its segments.
    pub const fn size_bytes(&self) -> u64 {
        self.end.size_bytes
    }

    /// Size of the new files for segments with old message formats.
    pub fn converted_bytes(&self) -> u64 {
        self.converted.values().map(|(_, end)| u64::from(end.position)).sum()
    }

    /// The bytes that must be written even where files can be linked.
    pub fn unshared_bytes(&self) -> u64 {
        self.converted_bytes() + self.torn.map_or(0, |(_, position)| u64::from(position))
    }
}

impl SourceDirectory {
    /// Reads the directory at `path`. Of each log it reads the ends of the segments, all old message formats,
    /// and after a crash all records since the last sync. Calls `each` after each log.
    pub fn read(path: &Path, depth: Depth, each: impl FnMut()) -> Result<Self, SourceError> {
        let failed = |source: io::Error| SourceError::Io { path: path.to_owned(), source };
        let volume = open(path).map_err(failed)?;
        let lock = DirectoryLock::take_to_read(path).map_err(failed)?;
        let lock = lock.ok_or_else(|| SourceError::InUse { path: path.to_owned() })?;
        Self::read_volume(path, volume, Some(lock), depth, each)
    }

    /// Reads a directory whose broker may be running, and takes no lock. Unless the broker has stopped
    /// cleanly, this skips the ends of the logs, so the result must not be given to a
    /// [`Target`](super::Target).
    pub fn preview(path: &Path, depth: Depth, each: impl FnMut()) -> Result<Self, SourceError> {
        let volume = open(path).map_err(|source| SourceError::Io { path: path.to_owned(), source })?;
        Self::read_volume(path, volume, None, depth, each)
    }

    fn read_volume(
        path: &Path,
        volume: Arc<Volume>,
        lock: Option<DirectoryLock>,
        depth: Depth,
        mut each: impl FnMut(),
    ) -> Result<Self, SourceError> {
        let failed = |source: io::Error| SourceError::Io { path: path.to_owned(), source };
        let no_directory = |why: String| SourceError::NoLogDirectory { path: path.to_owned(), why };
        let meta = volume.read(META_PROPERTIES).map_err(failed)?;
        let meta =
            meta.ok_or_else(|| no_directory(format!("there is no {META_PROPERTIES}: not a log directory")))?;
        let uses_zookeeper = MetaProperties::is_of_zookeeper(&meta);
        let meta = MetaProperties::decode_any_version(&meta)
            .map_err(|why| no_directory(format!("{META_PROPERTIES}: {why}")))?;
        let was_clean = volume.read(CLEAN_SHUTDOWN).map_err(failed)?.is_some();
        let checkpoints = OffsetCheckpoints::read_of_kafka(&volume).map_err(failed)?;
        let may_be_running = lock.is_none() && !was_clean;

        let mut logs = Vec::new();
        let mut others = Vec::new();
        for entry in volume.list("").map_err(failed)?.unwrap_or_default() {
            if !entry.is_directory || entry.name == KRAFT_DIRECTORY || entry.name == "lost+found" {
                continue;
            }
            let Some(partition) = TopicPartition::from_directory_name(&entry.name) else {
                if !entry.name.ends_with(DELETE_DIRECTORY_SUFFIX) {
                    others.push(entry.name);
                }
                continue;
            };
            let reader = Reader { volume: &volume, directory: &entry.name, was_clean, depth };
            let log = if may_be_running {
                reader.preview(&partition, &checkpoints)
            } else {
                reader.read(partition, &checkpoints).map(Some)
            };
            logs.extend(log.map_err(|source| {
                let path = path.join(&entry.name);
                match source.kind() {
                    io::ErrorKind::InvalidData => SourceError::BadLog { path, why: source.to_string() },
                    _ => SourceError::Io { path, source },
                }
            })?);
            each();
        }

        logs.sort_unstable_by(|a, b| a.partition.cmp(&b.partition));
        let mut missing = checkpoints.partitions_with(Checkpoint::HighWatermark);
        missing.retain(|partition| logs.binary_search_by(|log| log.partition.cmp(partition)).is_err());
        Ok(Self { meta, uses_zookeeper, was_clean, logs, others, missing, volume, _lock: lock })
    }

    pub fn path(&self) -> &Path {
        self.volume.root()
    }
}

fn open(path: &Path) -> io::Result<Arc<Volume>> {
    if !read::is_directory(path) {
        return Err(io::ErrorKind::NotADirectory.into());
    }
    Volume::open_existing(path)
}

/// The error of a log whose files are missing or damaged.
fn bad<T>(why: impl Into<String>) -> io::Result<T> {
    Err(io::Error::new(io::ErrorKind::InvalidData, why.into()))
}

/// Reads one partition's directory.
struct Reader<'a> {
    volume: &'a Arc<Volume>,
    directory: &'a str,
    was_clean: bool,
    depth: Depth,
}

/// The end of a log.
struct Tail {
    end_offset: i64,
    epoch: LeaderEpoch,
    torn: Option<(i64, u32)>,
    /// Whether bytes follow the last valid batch.
    is_cut: bool,
}

/// Returns the base offsets of the segments among the files of a log, in ascending order.
fn base_offsets(file_names: &[String]) -> Vec<i64> {
    let mut bases: Vec<i64> =
        file_names.iter().filter_map(|name| SegmentFile::Log.base_offset(name)).collect();
    bases.sort_unstable();
    bases
}

impl Reader<'_> {
    fn read(&self, partition: TopicPartition, checkpoints: &OffsetCheckpoints) -> io::Result<SourceLog> {
        let topic_id = read_topic_id(self.volume, self.directory)?.unwrap_or(TopicId::ZERO);
        let names = self.file_names()?;
        if names.iter().any(|name| name.ends_with(SWAP_SUFFIX)) {
            return bad(
                "the broker was killed while it replaced segments: start it once more, and stop it cleanly",
            );
        }
        let bases = base_offsets(&names);
        let Some(first) = bases.first().copied() else { return bad("there is no segment") };
        let recovery_point = checkpoints.get(Checkpoint::RecoveryPoint, &partition);
        let log_start = checkpoints.get(Checkpoint::LogStart, &partition).max(first);

        let mut epochs = read_epochs(self.volume, self.directory)?;
        let stored = Epochs::new(epochs.clone().unwrap_or_default());
        let legacy = self.legacy_segments(&bases, &stored, log_start)?;
        let mut converted = Converted::new();
        if !legacy.is_empty() {
            epochs = Some(self.try_conversion(&bases, &legacy, &stored, &mut converted)?.entries().to_vec());
        }

        let Tail { end_offset, epoch, torn, .. } = self.tail(&bases, recovery_point, &converted)?;
        if end_offset < recovery_point.max(log_start) {
            return bad(format!(
                "the log ends at offset {end_offset}, but it had records up to {}: files are damaged or \
                 incomplete",
                recovery_point.max(log_start) - 1
            ));
        }
        epochs.iter_mut().for_each(|epochs| epochs.retain(|(_, start)| *start < end_offset));
        let newest = epochs.as_ref().and_then(|epochs| epochs.last()).map_or(-1, |(epoch, _)| *epoch);
        let (is_decided, first_undecided) = self.first_undecided(end_offset)?;
        let has_records = end_offset > first;
        let high_watermark = checkpoints.get(Checkpoint::HighWatermark, &partition);
        let end = LogEnd {
            partition: partition.to_string(),
            topic_id,
            log_start,
            log_end: end_offset,
            high_watermark: high_watermark.clamp(log_start, end_offset),
            active_base: end_offset,
            active_position: 0,
            size_bytes: self.size(&bases, torn, &converted)?,
            first_largest_timestamp: if converted.contains_key(&first) {
                Millis::MIN
            } else {
                self.largest_timestamp(first)?
            },
            epochs: epochs.clone().unwrap_or_default(),
            first_undecided,
        };
        let is_kept = |name: &String| {
            let is_segment_file = SegmentFile::ALL.iter().any(|kind| kind.base_offset(name).is_some());
            let is_empty_end = SegmentFile::ALL.iter().any(|kind| {
                *kind != SegmentFile::Snapshot
                    && kind.base_offset(name).is_some_and(|base| base >= end_offset)
            });
            let is_converted = [SegmentFile::Log, SegmentFile::Index, SegmentFile::TimeIndex]
                .iter()
                .any(|kind| kind.base_offset(name).is_some_and(|base| converted.contains_key(&base)));
            (is_segment_file && !is_empty_end && !is_converted)
                || (name == LEADER_EPOCH_CHECKPOINT && converted.is_empty())
        };
        Ok(SourceLog {
            cleaned: checkpoints.find(Checkpoint::Cleaner, &partition),
            partition,
            topic_id,
            leader_epoch: epoch.max(LeaderEpoch(newest)),
            high_watermark: offset(high_watermark),
            end,
            is_clean: self.was_clean && (!has_records || (epochs.is_some() && is_decided)),
            torn,
            files: names.into_iter().filter(is_kept).collect(),
            converted,
        })
    }

    /// Reads what is certain about a log while its broker writes to it. Returns `None` if the broker has
    /// deleted the log meanwhile.
    fn preview(
        &self,
        partition: &TopicPartition,
        checkpoints: &OffsetCheckpoints,
    ) -> io::Result<Option<SourceLog>> {
        // Retention or compaction may remove a segment after it was listed.
        let mut attempts = 1;
        loop {
            match self.preview_once(partition, checkpoints) {
                Err(error) if error.kind() == io::ErrorKind::NotFound && attempts < PREVIEW_ATTEMPTS => {
                    attempts += 1;
                }
                log => return log,
            }
        }
    }

    fn preview_once(
        &self,
        partition: &TopicPartition,
        checkpoints: &OffsetCheckpoints,
    ) -> io::Result<Option<SourceLog>> {
        let bases = base_offsets(&self.file_names()?);
        let Some((&active, sealed)) = bases.split_last() else { return Ok(None) };
        let first = sealed.first().copied().unwrap_or(active);
        let log_start = checkpoints.get(Checkpoint::LogStart, partition).max(first);

        let stored = Epochs::new(read_epochs(self.volume, self.directory)?.unwrap_or_default());
        let legacy = self.legacy_segments(&bases, &stored, log_start)?;
        let mut converted = Converted::new();
        if !legacy.is_empty() {
            self.try_conversion(&bases, &legacy, &stored, &mut converted)?;
        }

        let size_bytes = self.size(&bases, None, &converted)?;
        let unconverted = sealed.iter().filter(|base| !converted.contains_key(base));
        Ok(Some(SourceLog {
            partition: partition.clone(),
            topic_id: read_topic_id(self.volume, self.directory)?.unwrap_or(TopicId::ZERO),
            leader_epoch: LeaderEpoch(stored.latest().unwrap_or(-1)),
            high_watermark: offset(checkpoints.get(Checkpoint::HighWatermark, partition)),
            end: LogEnd { log_start, log_end: active, size_bytes, ..LogEnd::default() },
            is_clean: false,
            torn: None,
            cleaned: None,
            files: unconverted.map(|base| SegmentFile::Log.name(*base)).collect(),
            converted,
        }))
    }

    fn file_names(&self) -> io::Result<Vec<String>> {
        let entries = self.volume.list(self.directory)?.unwrap_or_default();
        Ok(entries.into_iter().map(|entry| entry.name).collect())
    }

    /// The base offsets of the segments with old message formats.
    fn legacy_segments(&self, bases: &[i64], stored: &Epochs, log_start: i64) -> io::Result<Vec<i64>> {
        let search_until = match (self.depth, stored.entries().first()) {
            (Depth::Quick, Some((_, start))) if *start <= log_start => 0,
            (Depth::Quick, Some((_, start))) => *start,
            _ => i64::MAX,
        };

        let mut legacy = Vec::new();
        for base in bases {
            if has_legacy_message(&self.volume.root().join(self.directory), *base, search_until)? {
                legacy.push(*base);
            }
        }
        Ok(legacy)
    }

    /// Converts the `legacy` segments without writing them. Returns the leader epochs of the converted log.
    fn try_conversion(
        &self,
        bases: &[i64],
        legacy: &[i64],
        stored: &Epochs,
        converted: &mut Converted,
    ) -> io::Result<Epochs> {
        let mut epochs = Epochs::default();
        let ends = bases.iter().copied().skip(1).chain([i64::MAX]);
        for (base, end) in bases.iter().copied().zip(ends) {
            if Some(&base) > legacy.last() && stored.epoch_of(base).is_some() {
                epochs.continue_with(&stored.within(base..i64::MAX));
                break;
            }

            let conversion = Conversion {
                offsets: base..end,
                epoch_before: LeaderEpoch(epochs.latest().unwrap_or(-1)),
                may_be_torn: !self.was_clean && end == i64::MAX,
            };
            let found = conversion.read(self.volume, self.directory, |header, _| {
                let start = if epochs.latest().is_some() { header.base_offset } else { base };
                epochs.assign(header.partition_leader_epoch, start);
                Ok(())
            })?;
            if legacy.binary_search(&base).is_ok() {
                converted.insert(base, (conversion, found.end));
            }
        }
        Ok(epochs)
    }

    /// Finds the end of the log, and verifies all batches after the recovery point.
    fn tail(&self, bases: &[i64], recovery_point: i64, converted: &Converted) -> io::Result<Tail> {
        let first = bases.partition_point(|base| *base < recovery_point).saturating_sub(1);
        let mut tail = Tail { end_offset: 0, epoch: LeaderEpoch(-1), torn: None, is_cut: false };
        for (base, at) in bases.iter().copied().zip(0..).skip(first) {
            if tail.is_cut
                && let Some((torn, position)) = tail.torn
            {
                return bad(format!(
                    "segment {torn} is damaged at position {position}, and other segments follow it"
                ));
            }
            if let Some((_, end)) = converted.get(&base) {
                tail = Tail { end_offset: end.offset, torn: None, ..tail };
                continue;
            }
            let map = map_segment(self.volume, self.directory, base)?;
            let size = map.len();
            tail.end_offset = tail.end_offset.max(base);
            if size == 0 {
                continue;
            }
            let options = ScanOptions { verify_from: recovery_point, ..ScanOptions::known(base) };
            let begin = index::last_position_before(self.volume, self.directory, base, size, recovery_point)?;
            let scan_at = |position| {
                resume(&map, Scan { epoch: tail.epoch, ..Scan::within(base, position) }, options, |_, _| {})
            };
            let mut found = scan_at(begin)?;
            if found.end.position == begin && begin > 0 {
                // The index is wrong.
                found = scan_at(0)?;
            }
            if self.was_clean
                && let Some(why) = &found.stopped_by
            {
                return bad(format!("segment {base} is damaged at position {}: {why}", found.end.position));
            }
            tail.end_offset = found.end.offset.max(base);
            tail.epoch = found.epoch;
            if bases.get(at + 1).is_some_and(|next| found.end.offset > *next) {
                return bad(format!(
                    "segment {base} ends at offset {}, after the next one begins",
                    found.end.offset
                ));
            }
            // A broker that was killed may truncate its last segment at its next start, so the file cannot be
            // linked.
            tail.is_cut = (found.end.position as usize) < size;
            let is_shareable = self.was_clean && !tail.is_cut;
            tail.torn = (!is_shareable).then_some((base, found.end.position));
        }
        Ok(tail)
    }

    /// Whether the producer state at the end is known, and the first offset of the first open transaction.
    fn first_undecided(&self, end_offset: i64) -> io::Result<(bool, Option<i64>)> {
        let bytes = self.volume.read(&SegmentFile::Snapshot.path(self.directory, end_offset))?;
        let Some(producers) = bytes.and_then(|bytes| snapshot::decode(&bytes)) else {
            return Ok((false, None));
        };
        Ok((true, producers.iter().filter_map(|(_, state)| state.transaction_start).min()))
    }

    fn size(&self, bases: &[i64], torn: Option<(i64, u32)>, converted: &Converted) -> io::Result<u64> {
        let mut total = 0;
        for base in bases {
            let path = SegmentFile::Log.path(self.directory, *base);
            total += match (converted.get(base), torn) {
                (Some((_, end)), _) => u64::from(end.position),
                (_, Some((torn, position))) if torn == *base => u64::from(position),
                _ => self.volume.file_size(&path)?.unwrap_or_default(),
            };
        }
        Ok(total)
    }

    /// The largest timestamp of a segment: the last entry of its time index. [`Millis::MIN`] if it is
    /// unknown.
    fn largest_timestamp(&self, base: i64) -> io::Result<Millis> {
        let bytes = self.volume.read(&SegmentFile::TimeIndex.path(self.directory, base))?.unwrap_or_default();
        let last = bytes.as_chunks::<TIME_ENTRY_BYTES>().0.last();
        let timestamp = last.map(|entry| entry.as_slice().get_i64()).filter(|timestamp| *timestamp > 0);
        Ok(timestamp.unwrap_or(Millis::MIN))
    }
}
