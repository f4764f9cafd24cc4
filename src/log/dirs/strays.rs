//! Strays: logs whose topic id is not in etcd. A broker never removes them: an operator decides.
//!
//! A stray stays in its directory while the partition's name is free. When another topic gets the name, the directory is renamed to
//! `<topic>-<partition>.<unique>-stray`, as in Apache Kafka. When the topic id is in etcd again, the log is opened unchanged, under the
//! topic's current name.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::log::background::io_threads::Work;
use crate::sys::Volume;
use crate::types::{LeaderEpoch, MaybeFuture, Offset, TopicId, TopicPartition, random};

use super::LogDirs;
use super::log_dir::{LogDir, RenamedStray};
use super::offset_checkpoints::{Checkpoint, offset};
use super::on_disk::{Found, read_epochs, read_topic_id};
use crate::log::error::{FileError, OpenError, Unusable};
use crate::log::format::checkpoint;
use crate::log::format::leader_epochs::Epochs;
use crate::log::format::names::{
    DELETE_DIRECTORY_SUFFIX, LOG_START_CHECKPOINT, PARTITION_METADATA, STRAY_DIRECTORY_SUFFIX,
    aside_directory_name, index_of_stray, partition_of_stray,
};
use crate::log::partition_log::Log;
use crate::log::producers::transactions::OngoingTransactions;
use crate::log::recovery::listing::Listing;
use crate::log::recovery::open::create;
use crate::log::segment::scan::{ScanOptions, map_segment, scan};
use crate::log::write::writer::Writer;

/// The name of the operation [`Log::set_aside`] in error messages.
const KEEP: &str = "keeping a log as a stray";
/// Why a stray is renamed.
pub(in crate::log) const NAME_IS_TAKEN: &str = "another topic uses the name of its directory";
/// Why the log of a deleted topic is kept.
pub const MAY_COME_BACK: &str = "its deletion can be undone";
/// Why a log is kept although its topic exists.
const LEADER_LACKS_RECORDS: &str = "the leader lacks committed records";
/// Why one of two logs of a partition is kept aside.
pub(super) const TWO_LOGS: &str =
    "another log directory has a log of this partition with at least as many records";

/// A log whose topic is not in etcd.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stray {
    /// Its partition; `None` if the directory's name does not contain it.
    pub partition: Option<TopicPartition>,
    /// The number of the partition.
    pub index: Option<i32>,
    /// Its topic's id; `None` if `partition.metadata` is missing or damaged.
    pub topic_id: Option<TopicId>,
    pub directory: PathBuf,
    /// Bytes of its files.
    pub size_bytes: u64,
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

impl LogDirs {
    /// The strays: logs for which `is_known` returns false. Each is read from the disk once. Of the open logs, only those in `unused` count.
    pub fn strays(
        &self,
        unused: &[TopicPartition],
        is_known: impl Fn(&TopicPartition, Option<TopicId>) -> bool,
    ) -> Vec<Stray> {
        let renamed = self.shared.log_dirs.iter().flat_map(|log_dir| {
            let names = log_dir.renamed_strays.lock().clone();
            names.into_iter().map(move |stray| (log_dir, stray.name, None))
        });
        // Logs stay open when their topic disappears from etcd.
        let open: Vec<_> = unused
            .iter()
            .filter_map(|partition| self.log(partition))
            .filter(|log| !is_known(log.partition(), Some(log.topic_id())))
            .map(|log| (log.partition().clone(), Arc::clone(&log.log_dir())))
            .collect();
        let open =
            open.iter().map(|(partition, log_dir)| (log_dir, partition.to_string(), Some(partition.clone())));
        let found = self.shared.found.lock().clone();
        let in_place = found
            .iter()
            .map(|(partition, found)| (&found.log_dir, partition.to_string(), Some(partition.clone())));
        let mut seen = self.shared.seen_strays.lock();
        let mut strays = Vec::new();
        for (log_dir, name, in_place) in renamed.chain(in_place).chain(open) {
            let stray = seen.entry(log_dir.path().join(&name)).or_insert_with(|| describe(log_dir, &name));
            let is_stray = match in_place {
                Some(partition) => !is_known(&partition, stray.topic_id),
                // An operator may have removed it.
                None => log_dir.volume.file_size(&name).is_ok_and(|size| size.is_some()),
            };
            if is_stray {
                strays.push(stray.clone());
            }
        }
        strays.sort_unstable_by(|a, b| a.directory.cmp(&b.directory));
        strays
    }

    /// Whether a renamed stray has a topic id for which `is_meant` returns true. Reads memory only.
    pub fn has_renamed_stray(&self, is_meant: impl Fn(TopicId) -> bool) -> bool {
        let has = |log_dir: &Arc<LogDir>| {
            log_dir.renamed_strays.lock().iter().any(|stray| stray.topic_id.is_some_and(&is_meant))
        };
        self.shared.log_dirs.iter().any(has)
    }

    /// The open log of a stray, if the log was opened before its topic disappeared from etcd.
    pub fn open_stray(&self, stray: &Stray) -> Option<Arc<Log>> {
        let open = self.log(stray.partition.as_ref()?)?;
        (Some(open.topic_id()) == stray.topic_id).then_some(open)
    }

    /// The extent of a stray. Reads the headers of its last segment. Waits for the disk.
    pub fn extent(&self, stray: &Stray) -> std::io::Result<Extent> {
        if let Some(log) = self.open_stray(stray) {
            let leader_epoch = log.latest_epoch().unwrap_or(LeaderEpoch(-1));
            return Ok(Extent { leader_epoch, end: log.log_end_offset() });
        }
        let name = stray.directory.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let log_dir = self
            .shared
            .log_dirs
            .iter()
            .find(|log_dir| stray.directory.parent() == Some(log_dir.path().as_path()));
        log_dir
            .map_or(Err(std::io::ErrorKind::NotFound.into()), |log_dir| extent_on_disk(&log_dir.volume, name))
    }

    /// Renames the stray with this topic id and partition number to `partition`. Waits for the disk.
    pub(super) fn take_back(
        &self,
        partition: &TopicPartition,
        topic_id: TopicId,
    ) -> Result<Option<Found>, OpenError> {
        self.set_aside_under_other_name(partition, topic_id)?;
        for log_dir in &self.shared.log_dirs {
            let is_it = |stray: &&RenamedStray| {
                stray.topic_id == Some(topic_id) && index_of_stray(&stray.name) == Some(partition.partition)
            };
            let Some(RenamedStray { name, .. }) = log_dir.renamed_strays.lock().iter().find(is_it).cloned()
            else {
                continue;
            };
            let failed = |source| OpenError::Io { path: log_dir.path().join(&name), source };
            let start = log_dir.volume.read(&format!("{name}/{LOG_START_CHECKPOINT}")).map_err(failed)?;
            // The checkpoint has one entry, under the log's old name.
            let start = start.and_then(|bytes| checkpoint::decode_offsets(&bytes)?.into_values().next());
            // ORDER: store the start offset before the rename: a crash must not restore deleted records.
            log_dir.forget([partition].into_iter()).map_err(failed)?;
            log_dir
                .checkpoints
                .lock()
                .change(Checkpoint::LogStart, &log_dir.volume, |offsets| {
                    offsets.extend(start.map(|start| (partition.clone(), start)));
                })
                .map_err(failed)?;
            log_dir.volume.rename(&name, &partition.to_string()).map_err(failed)?;
            log_dir.renamed_strays.lock().retain(|other| other.name != name);
            log_dir.root_dirty.store(true, Ordering::Release);
            tracing::info!(%partition, %topic_id, stray = name, "the topic of a stray log is in etcd again; the log is no longer a stray");
            return Ok(Some(Found { log_dir: Arc::clone(log_dir), topic_id: Some(topic_id), end: None }));
        }
        Ok(None)
    }

    /// Renames a stray of this topic id and partition number that still has its topic's old name.
    fn set_aside_under_other_name(
        &self,
        partition: &TopicPartition,
        topic_id: TopicId,
    ) -> Result<(), OpenError> {
        let is_it = |(name, found): &(&TopicPartition, &Found)| {
            found.topic_id == Some(topic_id) && name.partition == partition.partition
        };
        let stray =
            self.shared.found.lock().iter().find(is_it).map(|(name, found)| (name.clone(), found.clone()));
        let Some((name, found)) = stray else { return Ok(()) };
        keep(&found.log_dir, &name, found.log_start(&name), NAME_IS_TAKEN)
            .map_err(|source| OpenError::Io { path: found.log_dir.path().join(name.to_string()), source })?;
        self.shared.found.lock().remove(&name);
        Ok(())
    }

    /// Gives a renamed stray the id of its topic's strays, so that it is never taken back. Waits for the disk.
    pub fn separate_from_topic(&self, stray: &Stray) -> std::io::Result<()> {
        let Some(id) = stray.topic_id.map(TopicId::of_strays) else { return Ok(()) };
        for log_dir in &self.shared.log_dirs {
            let mut strays = log_dir.renamed_strays.lock();
            if let Some(renamed) =
                strays.iter_mut().find(|one| log_dir.path().join(&one.name) == stray.directory)
            {
                write_topic_id(&log_dir.volume, &renamed.name, id)?;
                renamed.topic_id = Some(id);
            }
        }
        self.shared.seen_strays.lock().remove(&stray.directory);
        Ok(())
    }

    /// Deletes the renamed strays of a topic. Returns the partition number and the pending result of each deletion.
    pub fn delete_renamed_strays(&self, topic_id: TopicId) -> Vec<(i32, MaybeFuture<Result<(), Unusable>>)> {
        self.delete_renamed(|_, id| id == Some(topic_id))
    }

    /// As [`LogDirs::delete_renamed_strays`], for those whose directory and topic id satisfy `is_meant`.
    pub fn delete_renamed(
        &self,
        is_meant: impl Fn(PathBuf, Option<TopicId>) -> bool,
    ) -> Vec<(i32, MaybeFuture<Result<(), Unusable>>)> {
        let mut deletions = Vec::new();
        for log_dir in &self.shared.log_dirs {
            let strays = std::mem::take(&mut *log_dir.renamed_strays.lock());
            let (gone, kept): (Vec<_>, Vec<_>) = strays
                .into_iter()
                .partition(|stray| is_meant(log_dir.path().join(&stray.name), stray.topic_id));
            log_dir.renamed_strays.lock().extend(kept);
            for stray in gone {
                let index = index_of_stray(&stray.name).unwrap_or_default();
                let here = Arc::clone(log_dir);
                let deletion = log_dir.storage.call(Work::Maintenance, move || here.delete_stray(stray));
                deletions.push((index, deletion.map(|done| done.unwrap_or(Err(Unusable::Closed)))));
            }
        }
        deletions
    }
}

impl Log {
    /// As [`Log::restart_at`], but keeps the old log as a stray: the leader was elected without its committed records, and this may be their
    /// last copy. An operator can make a topic of it.
    pub fn set_aside(self: &Arc<Self>, at: Offset) -> MaybeFuture<Result<(), Unusable>> {
        self.submit(move |log, state| {
            log.rewrite(state, KEEP, |writer| log.restart_keeping_stray(writer, at))
        })
    }

    /// Truncates the log to `end`, for a follower whose log diverges from its leader's. If compaction removed records because of newer ones that
    /// are truncated now, the log would lack keys that the leader has. Then it is kept as a stray and begins again, empty, at its log start:
    /// everything is copied from the leader. If the leader's log begins elsewhere, rule F8 applies.
    pub fn truncate_diverged(self: &Arc<Self>, end: Offset) -> MaybeFuture<Result<(), Unusable>> {
        self.submit(
            move |log, state| {
                let cleaned = log.log_dir().checkpoints.lock().find(Checkpoint::Cleaner, log.partition());
                if cleaned.is_none_or(|cleaned| cleaned <= end.get()) {
                    return log.truncate(state, end);
                }
                tracing::warn!(partition = %log.partition(), %end, cleaned, "the log was compacted beyond the end of the truncation: it is copied from the leader again");
                let begin = end.min(log.log_start_offset());
                log.rewrite(state, KEEP, |writer| log.restart_keeping_stray(writer, begin))
            },
        )
    }

    fn restart_keeping_stray(self: &Arc<Self>, writer: &mut Writer, at: Offset) -> Result<(), FileError> {
        let log_dir = self.log_dir();
        // It may be the last copy: all of it must be on the disk.
        self.finish_files(writer)?;
        let _no_sync = self.syncing.lock();
        self.write_epochs()?;
        // The copies of all partitions have the same id, so that they can be adopted together.
        write_topic_id(&log_dir.volume, &self.directory(), self.topic_id().of_strays())?;
        if let Err(error) = keep(&log_dir, self.partition(), self.log_start_offset(), LEADER_LACKS_RECORDS) {
            // If this fails too, the next start takes the log for a stray.
            let _ = write_topic_id(&log_dir.volume, &self.directory(), self.topic_id());
            return Err(error.into());
        }
        // ORDER: the old log is safe before its offsets are forgotten: until then, the next attempt must find them committed.
        log_dir.store_offset(Checkpoint::RecoveryPoint, self.partition(), Offset::ZERO)?;
        self.limit_checkpoints(at.get())?;
        self.lower_known_end(0, at.get());
        log_dir.store_offset(Checkpoint::LogStart, self.partition(), at)?;
        *writer = create(self, at.get())?;
        self.set_undecided(OngoingTransactions::default());
        self.set_segments(Some(vec![Arc::clone(&writer.segment)]));
        self.change_epochs(Epochs::clear);
        self.size_bytes.store(0, Ordering::Relaxed);
        Ok(())
    }
}

fn write_topic_id(volume: &Volume, directory: &str, id: TopicId) -> std::io::Result<()> {
    let path = format!("{directory}/{PARTITION_METADATA}");
    volume.write_atomically(&path, checkpoint::encode_partition_metadata(id).as_bytes())
}

impl LogDir {
    fn delete_stray(&self, stray: RenamedStray) -> Result<(), Unusable> {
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
        tracing::warn!(%partition, stray = name, "a log is kept as a stray: {why}");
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

fn describe(log_dir: &LogDir, name: &str) -> Stray {
    let partition = partition_of_stray(name).or_else(|| TopicPartition::from_directory_name(name));
    Stray {
        index: partition.as_ref().map(|partition| partition.partition).or_else(|| index_of_stray(name)),
        partition,
        topic_id: read_topic_id(&log_dir.volume, name),
        directory: log_dir.path().join(name),
        size_bytes: size_of_files(&log_dir.volume, name),
    }
}

fn size_of_files(volume: &Volume, directory: &str) -> u64 {
    let entries = volume.list(directory).ok().flatten().unwrap_or_default();
    let size = |name: String| volume.file_size(&format!("{directory}/{name}")).ok().flatten();
    entries.into_iter().filter_map(|entry| size(entry.name)).sum()
}
