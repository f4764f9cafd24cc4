//! Connects a log with its log directory: where its files are, whether the disk can be used, and the
//! directory's checkpoints and gate.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ketcd_base::types::Offset;
use parking_lot::RwLockReadGuard;

use super::Log;
use super::index_files::IndexFiles;
use super::location::Location;
use crate::error::Unusable;
use crate::log_dir::LogDir;
use crate::log_dir::gate::Permit;
use crate::log_dir::offset_checkpoints::Checkpoint;
use crate::removal_reason::RemovalReason;
use crate::segment::rows::Header;

impl Log {
    /// Returns the log directory that has the log's files. It changes only in `Writing::change_dir`.
    pub(crate) fn log_dir(&self) -> arc_swap::Guard<Arc<LogDir>> {
        self.log_dir.load()
    }

    /// Returns the id of the log directory that has the log's files.
    pub fn directory_id(&self) -> uuid::Uuid {
        self.log_dir().directory_id
    }

    /// Whether the log's files are in `log_dir`.
    pub(crate) fn is_in(&self, log_dir: &Arc<LogDir>) -> bool {
        Arc::ptr_eq(&self.log_dir.load(), log_dir)
    }

    /// Returns the name of the partition's directory, relative to the volume, for example `orders-3`.
    pub(crate) fn directory(&self) -> String {
        self.partition.to_string()
    }

    /// Returns where the log's files are now. A move to another log directory changes that.
    pub(crate) fn location(&self) -> Location {
        let log_dir = self.log_dir();
        let list_header = Header::new(self.topic_id, log_dir.stamp);
        Location { volume: Arc::clone(&log_dir.volume), directory: self.directory(), list_header }
    }

    /// Returns the index files of the log's segments, for one operation.
    pub(super) fn index_files(&self) -> IndexFiles<'_> {
        IndexFiles::new(self.location(), self.config_ref().index_interval_bytes, &self.list)
    }

    /// Keeps other threads from renaming the files of the segments until the guard is dropped.
    pub(crate) fn hold_file_names(&self) -> RwLockReadGuard<'_, ()> {
        self.swapping.read()
    }

    /// Returns the log directory for a read, and marks the log as recently used. Fails while the directory is
    /// offline.
    pub(crate) fn dir_for_read(&self) -> Result<arc_swap::Guard<Arc<LogDir>>, Unusable> {
        let log_dir = self.log_dir();
        log_dir.check()?;
        self.usage.touch(&log_dir);
        Ok(log_dir)
    }

    /// Returns the log directory for an append, and marks the log as recently used. Fails while the directory
    /// is offline, its disk hangs, or the file of the active segment is known to be removed.
    pub(crate) fn dir_for_append(&self) -> Result<arc_swap::Guard<Arc<LogDir>>, Unusable> {
        let log_dir = self.dir_for_read()?;
        log_dir.check_responsive()?;
        // The removed file is still open and would accept the records, but a restart would not find them.
        if self.failure.lacks_active_file.load(Ordering::Relaxed) {
            return Err(self.active_file_removed());
        }
        Ok(log_dir)
    }

    /// Fails while the log's disk hangs. Appends must not wait for such a disk, because they would hold up
    /// their connections and use up the memory for requests.
    pub fn check_responsive(&self) -> Result<(), Unusable> {
        self.log_dir().check_responsive()
    }

    /// Writes an offset of this log to a checkpoint of its log directory.
    pub(crate) fn store_offset(&self, kind: Checkpoint, at: Offset) -> Result<(), Unusable> {
        let partition = self.partition.clone();
        self.log_dir().store(kind, move |offsets| {
            offsets.insert(partition.clone(), at.get());
        })
    }

    /// Returns the first offset that compaction has never cleaned, or `None` if the log was never compacted.
    pub(crate) fn cleaned_offset(&self) -> Option<i64> {
        self.log_dir().checkpoints.lock().find(Checkpoint::Cleaner, &self.partition)
    }

    /// Asks the log directory's gate for a permit to remove these `offsets` of the partition. The gate
    /// refuses offsets that the evidence in `reason` does not cover (rule S14).
    pub fn permit(&self, reason: RemovalReason, offsets: Range<i64>) -> Result<Permit, Unusable> {
        self.log_dir().permit(&self.partition, reason, offsets)
    }
}
