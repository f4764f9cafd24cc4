//! What a new log directory knows of the old ones: the file `ketcd-adopted`. It shows whether a broker has
//! used them since, and which of their logs may be deleted.

use std::io;
use std::path::{Path, PathBuf};

use ketcd_base::sys::Volume;
use ketcd_base::sys::files::{read, small_file};
use ketcd_base::types::{TopicPartition, checksum, ids};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::format::file_names::{
    CLEAN_SHUTDOWN, KRAFT_DIRECTORY, META_PROPERTIES, RECOVERY_POINT_CHECKPOINT, REPLICATION_CHECKPOINT,
    SegmentFile,
};

/// In the new directory.
pub const ADOPTED_FILE: &str = "ketcd-adopted";
const TITLE: &str = "ketcd-adopted 1";
/// The `meta.properties` of a directory whose logs are deleted. With a valid one, Kafka would serve empty
/// partitions.
const REMOVED: &[u8] =
    b"# `ketcd adopt --remove-old` has deleted the logs of this directory.\nversion=removed\n";

#[derive(Debug, Serialize, Deserialize)]
pub struct OldDirectory {
    pub path: PathBuf,
    fingerprint: Uuid,
    /// See [`hash_of_segments`]. Version 0.6.0 did not write it.
    #[serde(default)]
    segments: Option<Uuid>,
    /// The names of the logs that were taken over.
    pub logs: Vec<String>,
}

impl OldDirectory {
    pub fn new(path: &Path, logs: Vec<String>) -> io::Result<Self> {
        Ok(Self {
            path: path.to_owned(),
            fingerprint: fingerprint(path)?,
            segments: Some(hash_of_segments(path)?),
            logs,
        })
    }

    pub fn write_all(directories: &[Self], new: &Path) -> io::Result<()> {
        small_file::replace_unsynced(
            &new.join(ADOPTED_FILE),
            &checksum::add(TITLE, serde_json::to_vec(directories)?),
        )
    }

    /// Those that may still exist. `None` if no adoption has written the directory `new`.
    pub fn read_all(new: &Path) -> io::Result<Option<Vec<Self>>> {
        let Some(bytes) = small_file::read_if_present(&new.join(ADOPTED_FILE))? else { return Ok(None) };
        let json = checksum::strip(TITLE, &bytes)
            .ok_or_else(|| io::Error::other(format!("{ADOPTED_FILE} is damaged")))?;
        let mut directories: Vec<Self> = serde_json::from_slice(json)?;
        // The new directory may have been moved to the place of an old one.
        directories.retain(|old| {
            !read::is_absent(&old.path.join(META_PROPERTIES)) && !read::is_within(&old.path, new)
        });
        Ok(Some(directories))
    }

    /// Whether a broker has run on it since the adoption.
    pub fn was_used_again(&self) -> io::Result<bool> {
        let meta = small_file::read_if_present(&self.path.join(META_PROPERTIES))?;
        Ok(meta.as_deref() != Some(REMOVED) && fingerprint(&self.path)? != self.fingerprint)
    }

    /// Whether a broker may have written records to it since the adoption. A start of Kafka that has failed
    /// counts as a use, but leaves the segments as they were.
    pub fn may_have_new_records(&self) -> io::Result<bool> {
        Ok(self.was_used_again()? && Some(hash_of_segments(&self.path)?) != self.segments)
    }

    /// No broker starts on it afterwards.
    pub fn mark_removed(&self) -> io::Result<()> {
        Volume::open(&self.path)?.write_atomically(META_PROPERTIES, REMOVED)
    }
}

/// A hash of the files that change when a broker runs on a directory.
fn fingerprint(directory: &Path) -> io::Result<Uuid> {
    let mut content = Vec::new();
    for name in [META_PROPERTIES, RECOVERY_POINT_CHECKPOINT, REPLICATION_CHECKPOINT, CLEAN_SHUTDOWN] {
        if let Some(bytes) = small_file::read_if_present(&directory.join(name))? {
            content.extend(name.bytes().chain(bytes));
        }
    }
    Ok(ids::derive_uuid(&content))
}

/// A hash of the names, sizes and modification times of the segments that have records. It leaves out the
/// metadata log.
fn hash_of_segments(directory: &Path) -> io::Result<Uuid> {
    let volume = Volume::open_existing(directory)?;
    let sorted_names = |path: &str| {
        let mut names: Vec<String> =
            volume.list(path)?.unwrap_or_default().into_iter().map(|it| it.name).collect();
        names.sort_unstable();
        io::Result::Ok(names)
    };

    let mut content = Vec::new();
    for log in sorted_names("")? {
        let is_log =
            TopicPartition::from_directory_name(&log).is_some() && read::is_directory(&directory.join(&log));
        if !is_log || log == KRAFT_DIRECTORY {
            continue;
        }

        for name in sorted_names(&log)?.iter().filter(|name| SegmentFile::Log.base_offset(name).is_some()) {
            let path = format!("{log}/{name}");
            let size_bytes = volume.file_size(&path)?.unwrap_or_default();
            if size_bytes > 0 {
                let modified_ms = volume.modified_ms(&path)?.unwrap_or_default();
                content.extend(format!("{path} {size_bytes} {modified_ms}\n").bytes());
            }
        }
    }
    Ok(ids::derive_uuid(&content))
}
