//! Lists, renames and deletes *strays*, the logs that stay on the disk although no replica of this broker
//! uses them. `ketcd_replication::lifecycle::strays` says when a stray is deleted.
//!
//! A stray stays in its directory while the partition's name is free. When another topic gets the name, the
//! directory is renamed to `<topic>-<partition>.<unique>-stray`, as in Apache Kafka. When the topic id is in
//! etcd again, the log is opened unchanged, under the topic's current name.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ketcd_base::info;
use ketcd_base::sys::Volume;
use ketcd_base::types::{LeaderEpoch, MaybeFuture, Offset, TopicId, TopicPartition};

use super::{LogDirs, housekeeping};
use crate::background::io_threads::Work;
use crate::error::{OpenError, Unusable};
use crate::format::file_names::{index_of_stray, partition_of_stray};
use crate::log_dir::offset_checkpoints::{Checkpoint, Offsets};
use crate::log_dir::on_disk::{Found, clear_list, read_topic_id, write_topic_id};
use crate::log_dir::strays::{
    Extent, NAME_IS_TAKEN, RenamedStray, SetAsideNote, extent_on_disk, keep, read_offset,
};
use crate::log_dir::{LogDir, gate};
use crate::partition_log::Log;
use crate::removal_reason::RemovalReason;

/// A log that stays on the disk although no replica of this broker uses it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stray {
    /// Its partition; `None` if the directory's name does not contain it.
    pub partition: Option<TopicPartition>,
    /// The number of the partition.
    pub index: Option<i32>,
    /// Its topic's id; `None` if `partition.metadata` is missing or damaged.
    pub topic_id: Option<TopicId>,
    pub directory: PathBuf,
    /// The log start offset that it had when it was renamed, or 0 if that is unknown.
    pub start: Offset,
    /// Bytes of its files.
    pub size_bytes: u64,
    pub set_aside: Option<SetAsideNote>,
}

impl LogDirs {
    /// The strays: logs for which `is_known` returns false. Each is read from the disk once. Of the open
    /// logs, only those in `unused` count.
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
                // A crash has interrupted the creation of this log.
                Some(_) if stray.topic_id.is_none() && stray.size_bytes == 0 => false,
                Some(partition) => !is_known(&partition, stray.topic_id),
                None => log_dir.still_has_stray(&name),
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
    pub fn extent(&self, stray: &Stray) -> io::Result<Extent> {
        if let Some(log) = self.open_stray(stray) {
            let leader_epoch = log.latest_epoch().unwrap_or(LeaderEpoch(-1));
            return Ok(Extent { leader_epoch, end: log.log_end_offset() });
        }
        let name =
            stray.directory.file_name().and_then(|name| name.to_str()).ok_or(io::ErrorKind::NotFound)?;
        let is_parent = |log_dir: &&Arc<LogDir>| stray.directory.parent() == Some(log_dir.volume.root());
        let log_dir = self.shared.log_dirs.iter().find(is_parent).ok_or(io::ErrorKind::NotFound)?;
        extent_on_disk(&log_dir.volume, name)
    }

    /// Renames the stray with this topic id and partition number to `partition`. Waits for the disk.
    pub(super) fn take_back(
        &self,
        partition: &TopicPartition,
        topic_id: TopicId,
    ) -> Result<Option<Found>, OpenError> {
        self.rename_stray_under_other_name(partition, topic_id)?;
        for log_dir in &self.shared.log_dirs {
            let is_it = |stray: &&RenamedStray| stray.is_of(topic_id, partition.partition);
            let Some(RenamedStray { name, .. }) = log_dir.renamed_strays.lock().iter().find(is_it).cloned()
            else {
                continue;
            };
            let failed = |source| OpenError::Io { path: log_dir.path().join(&name), source };
            // ORDER: store the start offset before the rename: a crash must not restore deleted records.
            log_dir.forget([partition].into_iter()).map_err(failed)?;
            let lost_end =
                lacks_end(&log_dir.volume, &name).map_err(failed)?.then_some(Checkpoint::HighWatermark);
            for kind in [Checkpoint::LogStart, Checkpoint::Cleaner].into_iter().chain(lost_end) {
                let Some(offset) = read_offset(&log_dir.volume, &name, kind).map_err(failed)? else {
                    continue;
                };
                let add = |offsets: &mut Offsets| offsets.extend([(partition.clone(), offset)]);
                log_dir.write_checkpoints(|all| all.change(kind, &log_dir.volume, add)).map_err(failed)?;
            }
            // No recovery has removed the rows that a power failure made wrong.
            clear_list(&log_dir.volume, &name).map_err(failed)?;
            log_dir.volume.rename(&name, &partition.to_string()).map_err(failed)?;
            log_dir.renamed_strays.lock().retain(|other| other.name != name);
            log_dir.root_dirty.store(true, Ordering::Release);
            let remembered = format!("{partition}/{}", Checkpoint::HighWatermark.file());
            // The log must not be missed because of this file, which is written again for the next stray.
            let _ = gate::remove_other_file(&log_dir.volume, &remembered);
            info!(
                %partition, %topic_id, stray = name,
                "the topic of a stray log is in etcd again; the log is no longer a stray"
            );
            return Ok(Some(Found { log_dir: Arc::clone(log_dir), topic_id: Some(topic_id), end: None }));
        }
        Ok(None)
    }

    /// Renames a stray of this topic id and partition number that still has its topic's old name.
    fn rename_stray_under_other_name(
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

    /// Gives a renamed stray the id of its topic's strays, so that it is never taken back. Waits for the
    /// disk.
    pub fn separate_from_topic(&self, stray: &Stray) -> io::Result<()> {
        let Some(id) = stray.topic_id.map(TopicId::of_strays) else { return Ok(()) };
        for log_dir in &self.shared.log_dirs {
            let mut strays = log_dir.renamed_strays.lock();
            let is_it = |one: &&mut RenamedStray| log_dir.path().join(&one.name) == stray.directory;
            if let Some(renamed) = strays.iter_mut().find(is_it) {
                write_topic_id(&log_dir.volume, &renamed.name, id)?;
                renamed.topic_id = Some(id);
            }
        }
        self.shared.seen_strays.lock().remove(&stray.directory);
        Ok(())
    }

    /// The directories of the strays with a [`SetAsideNote`], except those whose id `is_in_use`. Reads memory
    /// only.
    pub fn expiring_strays(&self, is_in_use: impl Fn(TopicId) -> bool) -> Vec<(PathBuf, SetAsideNote)> {
        let mut found = Vec::new();
        for log_dir in &self.shared.log_dirs {
            let strays = log_dir.renamed_strays.lock();
            let unused = strays.iter().filter(|stray| !stray.topic_id.is_some_and(&is_in_use));
            found.extend(
                unused.filter_map(|stray| Some((log_dir.path().join(&stray.name), stray.set_aside.clone()?))),
            );
        }
        found
    }

    /// `log.retention.check.interval.ms`, but no less than a round of the housekeeping.
    pub fn retention_check_interval(&self) -> Duration {
        Duration::from_millis(self.shared.options.retention_check_interval_ms.unsigned_abs())
            .max(housekeeping::ROUND)
    }

    /// Deletes the renamed strays whose directory and topic id satisfy `is_meant`. Returns the partition
    /// number and the pending result of each deletion.
    pub fn delete_renamed(
        &self,
        reason: &RemovalReason,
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
                let reason = reason.clone();
                let deletion =
                    log_dir.storage.call(Work::Maintenance, move || here.delete_stray(stray, reason));
                deletions.push((index, deletion.map(|done| done.unwrap_or(Err(Unusable::Closed)))));
            }
        }
        deletions
    }
}

fn describe(log_dir: &LogDir, name: &str) -> Stray {
    let partition = partition_of_stray(name).or_else(|| TopicPartition::from_directory_name(name));
    let start = read_offset(&log_dir.volume, name, Checkpoint::LogStart).ok().flatten();
    Stray {
        index: partition.as_ref().map(|partition| partition.partition).or_else(|| index_of_stray(name)),
        partition,
        // A stray without an id is neither adopted nor deleted.
        topic_id: read_topic_id(&log_dir.volume, name).ok().flatten(),
        directory: log_dir.path().join(name),
        start: start.and_then(Offset::new).unwrap_or_default(),
        size_bytes: size_of_files(&log_dir.volume, name),
        set_aside: SetAsideNote::read(&log_dir.volume, name),
    }
}

fn size_of_files(volume: &Volume, directory: &str) -> u64 {
    let entries = volume.list(directory).ok().flatten().unwrap_or_default();
    let size = |name: String| volume.file_size(&format!("{directory}/{name}")).ok().flatten();
    entries.into_iter().filter_map(|entry| size(entry.name)).sum()
}

/// Returns whether the files of a renamed stray end before the high watermark that it remembers. Recovery
/// then needs that offset to notice the loss. An intact log gets its high watermark from its new leader.
fn lacks_end(volume: &Arc<Volume>, stray: &str) -> io::Result<bool> {
    let Some(committed) = read_offset(volume, stray, Checkpoint::HighWatermark)? else { return Ok(false) };
    Ok(extent_on_disk(volume, stray)?.end.get() < committed)
}
