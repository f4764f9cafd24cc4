//! Writes the new log directory.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use ketcd_base::sys::Volume;
use ketcd_base::sys::files::small_file;
use ketcd_base::sys::volume::hard_links::LinkOutcome;
use ketcd_base::types::{BrokerId, ids, random};
use uuid::Uuid;

use super::source::{SourceDirectory, SourceLog};
use crate::format::checkpoint::{MetaProperties, encode_epochs, encode_partition_metadata};
use crate::format::clean_shutdown::{LogEnd, LogEnds};
use crate::format::file_names::{
    LEADER_EPOCH_CHECKPOINT, META_PROPERTIES, PARTITION_METADATA, RUN_MARKER, SegmentFile,
};
use crate::log_dir::identity::{self, RunMarker};
use crate::log_dir::offset_checkpoints::{Checkpoint, OffsetCheckpoints, Offsets};

/// `meta.properties` until everything is written: no broker starts on it.
const UNFINISHED: &str =
    "# `ketcd adopt` did not finish: remove this directory, and run it again.\nversion=unfinished\n";

/// Whether an adoption began to write this directory and did not finish: no broker has used it.
pub fn is_unfinished(path: &Path) -> bool {
    small_file::read_if_present(&path.join(META_PROPERTIES))
        .is_ok_and(|bytes| bytes.as_deref() == Some(UNFINISHED.as_bytes()))
}

/// Marks a directory as one that an adoption is writing, until its `meta.properties` is replaced or removed.
pub fn mark_unfinished(volume: &Volume) -> io::Result<()> {
    volume.write_atomically(META_PROPERTIES, UNFINISHED.as_bytes())
}

/// Returns the `directory.id` of a finished log directory.
pub fn directory_id(path: &Path) -> Option<Uuid> {
    let bytes = small_file::read_if_present(&path.join(META_PROPERTIES)).ok()??;
    Some(MetaProperties::decode(&bytes).ok()?.directory_id)
}

/// Returns the ids of all log directories of the broker that the directory at `path` belongs to. The list
/// is empty if that directory does not record them.
pub fn directory_ids_of_broker(path: &Path) -> Vec<Uuid> {
    let bytes = small_file::read_if_present(&path.join(RUN_MARKER)).ok().flatten().unwrap_or_default();
    serde_json::from_slice(&bytes).map(|marker: RunMarker| marker.directories).unwrap_or_default()
}

/// A new log directory.
#[derive(Debug)]
pub struct Target {
    volume: Arc<Volume>,
    node_id: BrokerId,
    cluster_id: Option<String>,
    directory_id: Uuid,
    /// The logs that a broker can open without a recovery.
    ends: Vec<LogEnd>,
    offsets: BTreeMap<Checkpoint, Offsets>,
}

impl Target {
    /// Creates the directory `path` for the broker `node_id`. It must not exist, or have nothing but its lock
    /// and [`mark_unfinished`].
    pub fn create(path: &Path, node_id: BrokerId, cluster_id: Option<String>) -> io::Result<Self> {
        let volume = Volume::open(path)?;
        let entries = volume.list("")?.unwrap_or_default();
        let is_unused = |name: &str| {
            ["lost+found", ".lock"].contains(&name) || (name == META_PROPERTIES && is_unfinished(path))
        };
        if !entries.iter().all(|entry| is_unused(&entry.name)) {
            return Err(io::ErrorKind::DirectoryNotEmpty.into());
        }
        mark_unfinished(&volume)?;
        Ok(Self {
            volume,
            node_id,
            cluster_id,
            directory_id: random::uuid(),
            ends: Vec::new(),
            offsets: BTreeMap::new(),
        })
    }

    /// Adds a log. Returns how many bytes had to be copied.
    pub fn add(&mut self, source: &SourceDirectory, log: &SourceLog) -> io::Result<u64> {
        let directory = log.partition.to_string();
        self.volume.create_directory(&directory)?;
        let torn = log.torn.map(|(base, position)| (SegmentFile::Log.name(base), u64::from(position)));
        let mut copied = log.converted_bytes();
        for name in &log.files {
            let from = source.path().join(&directory).join(name);
            let to = format!("{directory}/{name}");
            match &torn {
                Some((torn, position)) if torn == name => {
                    self.volume.copy_start(&from, &to, *position)?;
                    copied += position;
                }
                _ if self.volume.link_or_copy(&from, &to)? == LinkOutcome::Copied => {
                    copied += self.volume.file_size(&to)?.unwrap_or_default();
                }
                _ => {}
            }
        }
        self.write_new_files(source, log, &directory)?;
        // The log continues here. Appending to the last segment would need a copy of it.
        self.volume.create_file(&SegmentFile::Log.path(&directory, log.end.log_end))?;
        let LogEnd { log_start, log_end, high_watermark, .. } = log.end;
        for (kind, offset) in [
            (Checkpoint::RecoveryPoint, Some(log_end)),
            (Checkpoint::LogStart, Some(log_start)),
            (Checkpoint::HighWatermark, Some(high_watermark)),
            (Checkpoint::Cleaner, log.cleaned),
        ] {
            let offsets = self.offsets.entry(kind).or_default();
            offsets.extend(offset.map(|offset| (log.partition.clone(), offset)));
        }
        if log.is_clean {
            self.ends.push(LogEnd { topic_id: log.topic_id, ..log.end.clone() });
        }
        Ok(copied)
    }

    /// Writes the files that the old log lacks, or has in another format. [`Target::finish`] syncs them.
    fn write_new_files(&self, source: &SourceDirectory, log: &SourceLog, directory: &str) -> io::Result<()> {
        let write = |name, text: String| {
            self.volume.write_rebuildable(&format!("{directory}/{name}"), text.as_bytes())
        };
        write(PARTITION_METADATA, encode_partition_metadata(log.topic_id))?;
        if !log.converted.is_empty() {
            write(LEADER_EPOCH_CHECKPOINT, encode_epochs(&log.end.epochs))?;
        }
        log.converted
            .values()
            .try_for_each(|(conversion, _)| conversion.write(&source.volume, &self.volume, directory))
    }

    /// Writes everything to the disk and makes the directory usable. It proves that the broker lost no data
    /// since `incarnation`, which must be its last registration in etcd.
    pub fn finish(self, incarnation: Uuid) -> io::Result<()> {
        Self::finish_all(vec![self], incarnation)
    }

    /// Like [`Target::finish`], for all log directories of one broker.
    pub fn finish_all(mut targets: Vec<Self>, incarnation: Uuid) -> io::Result<()> {
        let directories: Vec<Uuid> = targets.iter().map(|target| target.directory_id).collect();
        for target in &mut targets {
            target.sync(incarnation, &directories)?;
        }

        // ORDER: while the first directory is unfinished, the adoption can be repeated.
        for Self { volume, node_id, cluster_id, directory_id, .. } in targets.into_iter().rev() {
            let meta = MetaProperties::new(node_id, cluster_id, directory_id);
            volume.write_atomically(META_PROPERTIES, meta.encode().as_bytes())?;
        }
        Ok(())
    }

    /// Writes everything but `meta.properties` to the disk. `directories` are the ids of all log
    /// directories of the broker.
    fn sync(&mut self, incarnation: Uuid, directories: &[Uuid]) -> io::Result<()> {
        let mut checkpoints = OffsetCheckpoints::default();
        for (kind, offsets) in std::mem::take(&mut self.offsets) {
            checkpoints.change(kind, &self.volume, |all| *all = offsets)?;
        }
        let marker = RunMarker {
            incarnations: vec![incarnation],
            directories: directories.to_vec(),
            ..RunMarker::of_this_run(&self.volume, self.node_id)?
        };
        marker.write(&self.volume)?;

        // ORDER: the clean shutdown marker states that everything is on the disk.
        self.volume.sync_file_system()?;
        let directory_id = ids::encode_uuid(self.directory_id);
        let ends = LogEnds { directory_id, broker_epoch: -1, logs: std::mem::take(&mut self.ends) };
        identity::leave_clean_ends(&self.volume, &ends)
    }
}
