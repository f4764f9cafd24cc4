//! Lists the files in a partition's directory, and finds the log start offset that they imply.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use ketcd_base::sys::Volume;
use ketcd_base::sys::files::small_file::if_present;

use super::rows::Rows;
use super::scan::{ScanOptions, map_file, scan};
use crate::format::file_names::{CLEANED_SUFFIX, DELETED_SUFFIX, EMPTYING, SWAP_SUFFIX, SegmentFile};

/// Suffixes of files that an interrupted operation left behind.
const LEFT_BEHIND: [&str; 4] = [DELETED_SUFFIX, CLEANED_SUFFIX, SWAP_SUFFIX, ".tmp"];

/// The files of a partition's directory.
#[derive(Debug, Clone, Default)]
pub(crate) struct DirectoryFiles {
    /// The base offsets of the segments, in ascending order.
    pub bases: Vec<i64>,
    /// The offsets of the producer snapshots, in ascending order.
    pub snapshots: Vec<i64>,
    /// The base offsets of the segments that have a `.txnindex`, the index of aborted transactions.
    pub aborted: BTreeSet<i64>,
    /// The names of the files that an interrupted deletion, compaction or atomic write has left behind.
    pub left_behind: Vec<String>,
    /// Whether the directory has the file [`EMPTYING`].
    pub is_being_emptied: bool,
}

impl DirectoryFiles {
    /// Lists `directory`. Returns `None` if it does not exist.
    pub fn read(volume: &Volume, directory: &str) -> io::Result<Option<Self>> {
        let Some(entries) = volume.list(directory)? else { return Ok(None) };
        let mut files = Self::default();
        for entry in entries {
            if let Some(base) = SegmentFile::Log.base_offset(&entry.name) {
                files.bases.push(base);
            } else if let Some(at) = SegmentFile::Snapshot.base_offset(&entry.name) {
                files.snapshots.push(at);
            } else if let Some(base) = SegmentFile::TxnIndex.base_offset(&entry.name) {
                files.aborted.insert(base);
            } else if entry.name == EMPTYING {
                files.is_being_emptied = true;
            } else if LEFT_BEHIND.iter().any(|suffix| entry.name.ends_with(suffix)) {
                files.left_behind.push(entry.name);
            }
        }
        files.bases.sort_unstable();
        files.snapshots.sort_unstable();
        Ok(Some(files))
    }

    /// Returns the log start offset. After a crash, the offset that is `recorded` in the checkpoint may date
    /// from before a deletion of segments.
    ///
    /// The offset is raised only if `ketcd-segments` or a file that was renamed for deletion proves the
    /// deletion. Otherwise a lost first segment would pass for a deleted segment.
    pub fn log_start(
        &self,
        volume: &Arc<Volume>,
        directory: &str,
        rows: &Rows,
        recorded: i64,
        may_have_gaps: bool,
    ) -> io::Result<i64> {
        let recorded = recorded.max(rows.notes.log_start.unwrap_or_default());
        let Some(&first) = self.bases.first() else { return Ok(recorded) };
        if first <= recorded {
            return Ok(recorded);
        }

        let deleted = self.left_behind.iter().filter_map(|name| name.strip_suffix(DELETED_SUFFIX));
        let bases = deleted.filter_map(|name| SegmentFile::Log.base_offset(name));
        let Some(last) = bases.filter(|base| *base < first).max() else { return Ok(recorded) };
        let path_of = |base| format!("{}{DELETED_SUFFIX}", SegmentFile::Log.path(directory, base));
        if may_have_gaps {
            // The batches of a compacted segment do not tell where it ended, so the rows must decide. The
            // cleaner also renames files for deletion, but it replaces their rows. A renamed file that still
            // matches its row was therefore deleted from the start of the log.
            let Some(row) = rows.last_within(0..first).filter(|row| row.end.offset > recorded) else {
                return Ok(first);
            };
            let is_deleted =
                volume.file_size(&path_of(row.end.base_offset))? == Some(row.end.position.into());
            return Ok(if is_deleted { first } else { recorded });
        }

        if rows.of_segment(last).any(|row| row.end.offset == first) {
            return Ok(first);
        }

        // A renamed file is removed only when the checkpoint has the new start offset. So if the file is gone
        // by now, there is nothing left to prove.
        let Some(map) = if_present(map_file(volume, &path_of(last)))? else { return Ok(recorded) };
        Ok(scan(&map, ScanOptions::known(last), |_, _| {})?.end.offset.clamp(recorded, first))
    }

    pub fn has_unfinished_swap(&self) -> bool {
        self.left_behind.iter().any(|name| name.ends_with(SWAP_SUFFIX))
    }
}
