//! Reads the log directories at the start of a broker, and gives the logs found there to their topics.

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ketcd_base::sys::volume::Entry;
use ketcd_base::sys::{DirectoryLock, Volume};
use ketcd_base::types::{TopicId, TopicPartition, random};
use ketcd_base::{error, warn};
use uuid::Uuid;

use super::LogDirs;
use crate::error::OpenError;
use crate::format::clean_shutdown::{LogEnd, UNKNOWN};
use crate::format::file_names::{
    DELETE_DIRECTORY_SUFFIX, FUTURE_DIRECTORY_SUFFIX, KRAFT_DIRECTORY, MOVED_DIRECTORY_SUFFIX,
    STRAY_DIRECTORY_SUFFIX, SegmentFile, partition_of_stray,
};
use crate::log_dir::identity::{self, Identity, Inherited, PossibleLoss};
use crate::log_dir::offset_checkpoints::{Checkpoint, OffsetCheckpoints};
use crate::log_dir::on_disk::{Found, read_topic_id};
use crate::log_dir::removals::Disposal;
use crate::log_dir::strays::{NAME_IS_TAKEN, RenamedStray, TWO_LOGS, extent_on_disk, keep};
use crate::log_dir::young_logs::YoungLogs;
use crate::log_dir::{LogDir, LogDirsOptions};
use crate::moves::Interrupted;
use crate::partition_log::ClosedLogState;
use crate::partition_log::writer_queue::Closed;

/// The state that [`LogDirs::open`] collects from all directories.
#[derive(Default)]
pub(crate) struct Opened {
    pub log_dirs: Vec<Arc<LogDir>>,
    pub broken: Vec<(PathBuf, String)>,
    pub found: HashMap<TopicPartition, Found>,
    pub missing: HashMap<TopicPartition, Found>,
    /// A directory was not stopped cleanly.
    pub unclean: bool,
    /// A directory may have lost records.
    pub lost: bool,
    /// Ids of the directories in the last run.
    pub last_directories: BTreeSet<Uuid>,
    /// Moves of logs that a crash interrupted.
    pub moves: Interrupted,
    /// Incarnations of this broker since which no directory has lost data; `None` before the first directory
    /// is read.
    pub intact_incarnations: Option<Vec<Uuid>>,
}

/// A directory that this broker may use, locked.
pub(crate) struct Locked {
    path: PathBuf,
    volume: Arc<Volume>,
    directory_lock: DirectoryLock,
    identity: Identity,
}

impl Locked {
    /// Locks a directory and checks which broker and cluster it belongs to.
    ///
    /// Errors: [`OpenError::Io`] if the disk fails. Any other error means that this broker must not use the
    /// directory.
    pub fn new(path: &Path, options: &LogDirsOptions) -> Result<Self, OpenError> {
        let failed = |source| OpenError::Io { path: path.to_owned(), source };
        let volume = Volume::open(path).map_err(failed)?;
        let Some(directory_lock) = DirectoryLock::take(path).map_err(failed)? else {
            return Err(OpenError::Locked { directory: path.to_owned() });
        };
        let identity = identity::identify(&volume, options.node_id, options.cluster_id.as_deref());
        let identity = identity.map_err(|error| match error {
            OpenError::Io { source, .. } => failed(source),
            other => other,
        })?;
        Ok(Self { path: path.to_owned(), volume, directory_lock, identity })
    }
}

impl Opened {
    /// Notes the directory of an I/O error as broken, and returns any other error.
    pub fn usable<T>(&mut self, result: Result<T, OpenError>) -> Result<Option<T>, OpenError> {
        match result {
            Err(OpenError::Io { path, source }) => {
                error!(directory = %path.display(), error = %source, "log directory cannot be used");
                self.broken.push((path, source.to_string()));
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    /// Reads a directory. From now on its last clean stop does not count any more.
    pub fn add(&mut self, locked: Locked, options: &LogDirsOptions) -> Result<(), OpenError> {
        let Locked { path, volume, directory_lock, identity } = locked;
        let failed = |source| OpenError::Io { path: path.clone(), source };
        let directory_id = identity.meta.directory_id;
        let mut ends = identity::take_clean_ends(&volume, directory_id).map_err(failed)?;
        let clean = ends.is_some();
        let last_run = identity::last_run(&volume, options.node_id);
        if last_run.was_earlier_version && OffsetCheckpoints::forget_sums(&volume).map_err(failed)? {
            // The earlier version preserved the open transactions of the run before it, but did not store
            // them with the log ends.
            ends.iter_mut().flat_map(HashMap::values_mut).for_each(|end| end.first_undecided = Some(UNKNOWN));
        }
        self.last_directories.extend(&last_run.directories);
        let intact = clean || last_run.lost_nothing;
        let is_proven_here = |incarnation: &Uuid| last_run.incarnations.contains(incarnation);
        self.intact_incarnations = Some(match self.intact_incarnations.take() {
            None => last_run.incarnations,
            Some(others) => others.into_iter().filter(is_proven_here).collect(),
        });
        let lost = PossibleLoss {
            pages: (!intact && !identity.is_new) || last_run.lost.pages,
            logs: identity.is_new || last_run.lost.logs,
        };
        let inherited = Inherited { lost, stamp: last_run.stamp.unwrap_or_else(random::uuid) };
        if identity.is_new || !intact {
            identity::revoke_run_marker(&volume, options.node_id, &last_run.directories, inherited)
                .map_err(failed)?;
            self.lost = true;
        }
        // ORDER: a start that ends before this finds the directory new again.
        identity.store(&volume).map_err(failed)?;
        self.unclean |= !clean;
        let checkpoints = OffsetCheckpoints::read(&volume).map_err(failed)?;
        let young_logs =
            if clean || lost.pages { YoungLogs::discard(&volume) } else { YoungLogs::read(&volume) };
        let young_logs = young_logs.map_err(failed)?;
        let storage = if self.log_dirs.is_empty() {
            options.storage.clone()
        } else {
            options.storage.for_another_directory()
        };
        let own = LogDirsOptions { storage, ..options.clone() };
        let log_dir = LogDir::new(
            Arc::clone(&volume),
            directory_lock,
            directory_id,
            inherited,
            &path,
            &own,
            checkpoints,
        );
        for entry in volume.list("").map_err(failed)?.unwrap_or_default() {
            if !entry.is_directory || is_outdated_export(&volume, &entry.name).map_err(failed)? {
                continue;
            }
            // As a stray, Kafka's metadata could be deleted.
            if entry.name == KRAFT_DIRECTORY
                || partition_of_stray(&entry.name).as_ref().is_some_and(is_kraft_log)
            {
                continue;
            }
            if entry.name.ends_with(DELETE_DIRECTORY_SUFFIX) {
                log_dir.finish_deletion(entry.name);
            } else if entry.name.ends_with(STRAY_DIRECTORY_SUFFIX) {
                log_dir.renamed_strays.lock().push(RenamedStray::read(&volume, entry.name));
            } else if entry.name.ends_with(FUTURE_DIRECTORY_SUFFIX)
                || entry.name.ends_with(MOVED_DIRECTORY_SUFFIX)
            {
                self.moves.add(&log_dir, entry.name);
            } else if let Some(partition) = TopicPartition::from_directory_name(&entry.name) {
                let end = ends.as_mut().and_then(|ends| ends.remove(&partition));
                let topic_id = match &end {
                    Some(end) => Some(end.topic_id),
                    None => read_topic_id(&volume, &entry.name).map_err(failed)?,
                };
                let found = Found { log_dir: Arc::clone(&log_dir), topic_id, end };
                match self.found.remove(&partition) {
                    None => drop(self.found.insert(partition, found)),
                    Some(first) => {
                        let uses_second = set_one_aside(&partition, &first, &found);
                        self.found.insert(partition, if uses_second { found } else { first });
                    }
                }
            }
        }
        *log_dir.young_logs.lock() = young_logs;
        self.note_missing(&log_dir, ends.unwrap_or_default());
        self.log_dirs.push(log_dir);
        Ok(())
    }

    /// Notes the logs that `log_dir` had in the last run, and whose directories were not found. `ends` has
    /// those that a clean stop has listed.
    fn note_missing(&mut self, log_dir: &Arc<LogDir>, ends: HashMap<TopicPartition, LogEnd>) {
        let mut note = |partition: TopicPartition, topic_id, end| {
            if !self.found.contains_key(&partition) && !is_kraft_log(&partition) {
                self.missing.entry(partition).or_insert(Found {
                    log_dir: Arc::clone(log_dir),
                    topic_id,
                    end,
                });
            }
        };

        for (partition, end) in ends.into_iter().filter(|(_, end)| end.log_end > 0) {
            note(partition, Some(end.topic_id), Some(end));
        }
        for (partition, topic_id) in log_dir.young_logs.lock().iter() {
            note(partition.clone(), Some(topic_id), None);
        }
        let committed = log_dir.checkpoints.lock().partitions_with(Checkpoint::HighWatermark);
        for partition in committed {
            note(partition, None, None);
        }
    }
}

/// Two log directories have a log of the partition, for example after a disk was offline. The one with more
/// records is used, the other one is kept as a stray. If they belong to different topics, the right one is
/// known later: its topic finds it among the strays. Returns whether the second one is used.
fn set_one_aside(partition: &TopicPartition, first: &Found, second: &Found) -> bool {
    let name = partition.to_string();
    let extent = |found: &Found| extent_on_disk(&found.log_dir.volume, &name).ok();
    let uses_second = first.topic_id == second.topic_id && extent(second) > extent(first);
    let surplus = if uses_second { first } else { second };
    if let Err(error) = keep(&surplus.log_dir, partition, surplus.log_start(partition), TWO_LOGS) {
        error!(
            %partition, directory = %surplus.log_dir.path().display(), %error,
            "two log directories have a log of this partition: move this one away"
        );
    }
    uses_second
}

fn is_kraft_log(partition: &TopicPartition) -> bool {
    partition.to_string() == KRAFT_DIRECTORY
}

/// Whether the directory is the metadata of `ketcd export-kraft`, which Kafka has not used. The logs are
/// newer from now on, and Kafka would set aside the logs of topics that the metadata lacks. A file with this
/// name prevents its start.
fn is_outdated_export(volume: &Volume, name: &str) -> io::Result<bool> {
    let is_segment = |entry: &Entry| SegmentFile::Log.base_offset(&entry.name).is_some();
    if name != KRAFT_DIRECTORY || volume.list(name)?.unwrap_or_default().iter().any(is_segment) {
        return Ok(false);
    }
    warn!(
        directory = %volume.root().display(),
        "the metadata for Apache Kafka in this directory is outdated: run `ketcd export-kraft` again before \
         you start Kafka"
    );
    volume.remove_directory(name)?;
    let note = b"Outdated, because ketcd ran again: stop it, and run `ketcd export-kraft`.\n";
    volume.write_unless_full(name, note)?;
    Ok(true)
}

impl LogDirs {
    /// Logs on the disk that were not opened yet, with their topic ids if the files contain them.
    pub fn unopened(&self) -> Vec<(TopicPartition, Option<TopicId>)> {
        self.shared.found.lock().iter().map(|(name, found)| (name.clone(), found.topic_id)).collect()
    }

    /// Returns the stored state of a log on the disk, if it belongs to `topic_id`. A log of another topic is
    /// moved aside.
    pub(super) fn claim(
        &self,
        partition: &TopicPartition,
        topic_id: TopicId,
        found: Found,
    ) -> Option<(Arc<LogDir>, ClosedLogState)> {
        if found.topic_id.is_some_and(|id| id != topic_id) {
            let disposal = Disposal::Stray(found.committed(partition), NAME_IS_TAKEN);
            // The new log waits for this removal, which also logs its errors.
            drop(self.remove_found(partition, &found, disposal));
            return None;
        }
        let known = match found.end {
            Some(end) => ClosedLogState::clean(end),
            None => {
                let checkpoints = found.log_dir.checkpoints.lock();
                let at = |kind: Checkpoint| checkpoints.get(kind, partition);
                let log_start = at(Checkpoint::LogStart);
                let recovery_point = at(Checkpoint::RecoveryPoint);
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
