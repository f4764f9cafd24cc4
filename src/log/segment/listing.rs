//! Lists the files of a partition's directory.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use ketcd_base::sys::Volume;
use ketcd_base::sys::files::small_file::if_present;

use super::list::Rows;
use super::scan::{ScanOptions, map_file, scan};
use crate::format::file_names::{CLEANED_SUFFIX, DELETED_SUFFIX, SWAP_SUFFIX, SegmentFile};

/// Suffixes of files that an interrupted operation left behind.
const LEFT_BEHIND: [&str; 4] = [DELETED_SUFFIX, CLEANED_SUFFIX, SWAP_SUFFIX, ".tmp"];

/// The files of a partition's directory.
#[derive(Debug, Clone, Default)]
pub(crate) struct Listing {
    /// Base offsets of the segments, ascending.
    pub bases: Vec<i64>,
    /// Offsets of the producer snapshots, ascending.
    pub snapshots: Vec<i64>,
    /// Base offsets of the segments with an index of aborted transactions.
    pub aborted: BTreeSet<i64>,
    /// Names of files that an interrupted operation left behind.
    pub left_behind: Vec<String>,
}

impl Listing {
    /// `None` if there is no such directory.
    pub fn read(volume: &Volume, directory: &str) -> io::Result<Option<Self>> {
        let Some(entries) = volume.list(directory)? else { return Ok(None) };
        let mut listing = Self::default();
        for entry in entries {
            if let Some(base) = SegmentFile::Log.base_offset(&entry.name) {
                listing.bases.push(base);
            } else if let Some(at) = SegmentFile::Snapshot.base_offset(&entry.name) {
                listing.snapshots.push(at);
            } else if let Some(base) = SegmentFile::TxnIndex.base_offset(&entry.name) {
                listing.aborted.insert(base);
            } else if LEFT_BEHIND.iter().any(|suffix| entry.name.ends_with(suffix)) {
                listing.left_behind.push(entry.name);
            }
        }
        listing.bases.sort_unstable();
        listing.snapshots.sort_unstable();
        Ok(Some(listing))
    }

    /// The log start offset. After a crash, the `recorded` one may be from before a deletion, which the list or renamed files prove.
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
            // The batches of a compacted segment do not tell where it ended. The cleaner renames files too, but replaces their rows.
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

        // The file is removed only when the checkpoint has the new start offset.
        let Some(map) = if_present(map_file(volume, &path_of(last)))? else { return Ok(recorded) };
        Ok(scan(&map, ScanOptions::known(last), |_, _| {})?.end.offset.clamp(recorded, first))
    }

    pub fn has_unfinished_swap(&self) -> bool {
        self.left_behind.iter().any(|name| name.ends_with(SWAP_SUFFIX))
    }
}
