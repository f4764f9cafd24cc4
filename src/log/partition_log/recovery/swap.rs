//! Replaces adjacent segments by the cleaned segment that compaction has made from them (rule S11,
//! KAFKA-6264).
//!
//! A swap has four steps, and [`Writing::settle_swaps`] deals with a crash at any of them when the log is
//! next opened. A *row* is the description of a segment in `ketcd-segments`.
//!
//! 1. `.log.cleaned` is written and synced, the rows of the old segments are removed, and `.index.cleaned`
//!    and `.timeindex.cleaned` are written. After a crash, the cleaned files are removed.
//! 2. The cleaned files are renamed to `.index.swap`, `.timeindex.swap` and, last, `.log.swap`. Then the
//!    directory is synced. Once `.log.swap` exists, the swap is committed, and is completed after a crash.
//! 3. The files of the old segments are renamed to `.deleted`. After a crash, the old segments that begin
//!    within the offsets of the new segment are removed.
//! 4. The `.swap` files get their final names, `.log` last, and the directory is synced. The new segment gets
//!    a row.
//!
//! Readers keep their maps of the old files (rule S3).
//!
//! # Example
//!
//! The segments 0, 100 and 200 are cleaned into one segment, and the active segment begins at 300. The last
//! batch that compaction keeps ends at offset 150. The table leaves out the indexes and the leading zeros.
//!
//! | after step | old segments | new segment |
//! |---|---|---|
//! | 1 | `0.log`, `100.log`, `200.log` | `0.log.cleaned` |
//! | 2 | `0.log`, `100.log`, `200.log` | `0.log.swap` |
//! | 3 | `0.log.deleted`, `100.log.deleted`, `200.log.deleted` | `0.log.swap` |
//! | 4 | `0.log.deleted`, `100.log.deleted`, `200.log.deleted` | `0.log` |
//!
//! If the broker crashes after step 2, [`Writing::settle_swaps`] scans `0.log.swap` and finds its end at
//! offset 150. It removes segment 100, and renames `0.log.swap` over `0.log`. Nothing shows that segment 200
//! was cleaned too, so that segment stays. Its records are back until the next cleaning removes them, as in
//! Kafka's `LogLoader`.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ketcd_base::sys::files::small_file::if_present;
use ketcd_base::types::Offset;
use ketcd_base::{debug, info};
use ketcd_protocol::records::batch::BatchHeader;

use crate::error::Unusable;
use crate::format::file_names::{CLEANED_SUFFIX, DELETED_SUFFIX, SWAP_SUFFIX, SegmentFile};
use crate::format::index::{FileSum, IndexSums};
use crate::log_dir::gate::{self, Permit};
use crate::partition_log::Log;
use crate::partition_log::writer_queue::{WriterState, Writing};
use crate::producers::transactions::decode_index;
use crate::removal_reason::RemovalReason;
use crate::segment::Segment;
use crate::segment::aborted::Aborted;
use crate::segment::end::SegmentEnd;
use crate::segment::rows::{Row, Rows};
use crate::segment::scan::{Scan, ScanOptions, map_file, scan};

/// The files of a cleaned segment, in the order of their renames. Renaming the last file to `.log.swap`
/// commits the swap.
const FILES: [SegmentFile; 3] = [SegmentFile::Index, SegmentFile::TimeIndex, SegmentFile::Log];

/// A cleaned segment whose `.log.cleaned` file is written and synced. Its indexes are still in memory.
#[derive(Debug)]
pub(crate) struct CleanedSegment {
    pub end: SegmentEnd,
    /// The contents of the segment's `.index` file.
    pub index: Vec<u8>,
    /// The contents of the segment's `.timeindex` file.
    pub times: Vec<u8>,
    /// Whether the cleaned segment replaces a single segment and has kept all its markers. The old
    /// `.txnindex` then stays, because aborted records may be left.
    pub keeps_txn_index: bool,
    /// The offset after the last tombstone or marker that this cleaning has removed as expired.
    pub removed_end: Option<i64>,
}

impl Writing<'_, WriterState> {
    /// Replaces `sources`, which are adjacent segments of the log, by `cleaned`, and returns the new segment.
    /// The newer records that supersede the removed records must be synced, and lie before `keys_end`.
    ///
    /// Errors: [`Unusable::Closed`] if the log no longer has `sources`.
    pub fn swap(
        &mut self,
        sources: &[Arc<Segment>],
        cleaned: &CleanedSegment,
        keys_end: Offset,
    ) -> Result<Arc<Segment>, Unusable> {
        let log = self.log;
        self.open()?;
        let Some((before, after)) = surroundings(log, sources) else {
            self.discard_cleaned(cleaned.end.base_offset);
            return Err(Unusable::Closed);
        };

        let end = last_of(sources).end_offset().min(keys_end.get());
        let permit = log.permit(RemovalReason::Compaction { keys_end }, cleaned.end.base_offset..end)?;
        if let Err(error) = self.prepare_swap(sources, cleaned) {
            self.discard_cleaned(cleaned.end.base_offset);
            return Err(log.log_dir().write_error("cleaning", error));
        }
        self.commit_swap(&permit, sources, cleaned, before, after).map_err(|error| {
            // The swap is committed but incomplete. Opening the log again completes it.
            self.reopen_unfinished();
            log.log_dir().write_error("swap of a cleaned segment", error)
        })
    }

    /// Removes the rows of `sources`, writes the cleaned indexes, and renames the cleaned files to `.swap`.
    /// The last rename commits the swap. These are steps 1 and 2 at the head of this file, without the sync
    /// of the directory.
    fn prepare_swap(&self, sources: &[Arc<Segment>], cleaned: &CleanedSegment) -> std::io::Result<()> {
        let log = self.log;
        let end = last_of(sources).base_offset();
        let remove_rows = |rows: &mut Rows| {
            rows.retain(|row| !(cleaned.end.base_offset..=end).contains(&row.end.base_offset))
        };
        // ORDER: `removed_end` is on the disk before a tombstone or a marker leaves it (rule F9).
        let rows = match cleaned.removed_end {
            Some(removed_end) => log.list.store_removed_end(&log.location(), removed_end, remove_rows)?,
            None => log.list.change(&log.location(), remove_rows)?,
        };
        self.load_notes(rows.notes);
        if let Some(removed_end) = cleaned.removed_end {
            log.lock_expiry().removed(removed_end);
        }

        let volume = &log.log_dir().volume;
        let directory = log.directory();
        let path = |kind: SegmentFile| kind.path(&directory, cleaned.end.base_offset);
        for (kind, bytes) in [(SegmentFile::Index, &cleaned.index), (SegmentFile::TimeIndex, &cleaned.times)]
        {
            volume.write_rebuildable(&format!("{}{CLEANED_SUFFIX}", path(kind)), bytes)?;
        }
        for kind in FILES {
            let path = path(kind);
            volume.rename(&format!("{path}{CLEANED_SUFFIX}"), &format!("{path}{SWAP_SUFFIX}"))?;
        }
        Ok(())
    }

    /// Syncs the committed swap, removes the files of `sources`, and puts the cleaned segment in their place.
    /// These are steps 3 and 4 at the head of this file. After an error, the next opening of the log
    /// completes them.
    fn commit_swap(
        &self,
        permit: &Permit,
        sources: &[Arc<Segment>],
        cleaned: &CleanedSegment,
        before: Segments,
        after: Segments,
    ) -> std::io::Result<Arc<Segment>> {
        let log = self.log;
        let volume = &log.log_dir().volume;
        let directory = log.directory();
        // ORDER: the swap is synced before an old file is removed.
        volume.sync_directory(&directory)?;
        let end_offset = last_of(sources).end_offset();
        let stored = IndexSums { offsets: FileSum::of(&cleaned.index), times: FileSum::of(&cleaned.times) };
        let found = Scan { end: cleaned.end, stored, ..Scan::of_empty(cleaned.end.base_offset) };
        let segment = Arc::new(Segment::sealed_after(found, end_offset));
        if cleaned.keeps_txn_index
            && let Some(source) = sources.first()
        {
            segment.aborts.set_unconfirmed_before(source.aborts.unconfirmed_before());
            segment.aborts.set(Aborted::InFile(source.aborts.sum()));
        }
        {
            // The lock keeps other threads from opening files by these names, where they would read another
            // segment's bytes.
            let _alone = log.swapping.write();
            for source in sources {
                source.set_replaced();
                // The producer snapshot at the first segment's base offset is still valid.
                let kinds = if source.base_offset() != cleaned.end.base_offset {
                    &SegmentFile::ALL[..]
                } else if cleaned.keeps_txn_index {
                    &FILES[..]
                } else {
                    &[SegmentFile::TxnIndex, SegmentFile::Index, SegmentFile::TimeIndex, SegmentFile::Log][..]
                };
                self.remove_files(permit, source.base_offset(), kinds)?;
            }
            for kind in FILES {
                let path = kind.path(&directory, cleaned.end.base_offset);
                volume.rename(&format!("{path}{SWAP_SUFFIX}"), &path)?;
            }
            let all = before.into_iter().chain([Arc::clone(&segment)]).chain(after);
            self.set_segments(Some(all.collect()));
        }
        let old: u64 = sources.iter().map(|source| u64::from(source.size_bytes())).sum();
        log.size_bytes.fetch_add(u64::from(cleaned.end.position), Ordering::Relaxed);
        log.size_bytes.fetch_sub(old, Ordering::Relaxed);
        self.note_first_timestamp();
        volume.sync_directory(&directory)?;

        if let Some(row) = self.row_of(&cleaned.end, stored) {
            let appended =
                log.list.append_row(&log.location(), &Row { aborted: segment.aborts.sum(), ..row });
            log.report_optional(appended);
        }
        Ok(segment)
    }

    /// Deletes the `.log.deleted` files of `sources` without waiting for `file.delete.delay.ms`. Their swap
    /// must be complete and synced.
    pub fn remove_replaced(&self, sources: &[Arc<Segment>]) {
        let log = self.log;
        for source in sources {
            let path = SegmentFile::Log.path(&log.directory(), source.base_offset());
            if let Err(error) =
                gate::remove_other_file(&log.log_dir().volume, &format!("{path}{DELETED_SUFFIX}"))
            {
                debug!(
                    partition = %log.partition(),
                    %error,
                    "cannot remove a replaced segment before its delay ends"
                );
            }
        }
    }

    /// Removes the `.cleaned` and `.swap` files of a cleaned segment that will not be swapped in.
    pub fn discard_cleaned(&self, base_offset: i64) {
        let log = self.log;
        if log.log_dir().stopped.load(Ordering::Acquire) {
            // Another process may be using the directory by now. The next opening of the log removes the
            // files.
            return;
        }
        for kind in FILES {
            let path = kind.path(&log.directory(), base_offset);
            for suffix in [CLEANED_SUFFIX, SWAP_SUFFIX] {
                if let Err(error) = gate::remove_other_file(&log.log_dir().volume, &format!("{path}{suffix}"))
                {
                    debug!(
                        partition = %log.partition(),
                        %error,
                        "cannot remove a cleaned file; the next opening of the log removes it"
                    );
                }
            }
        }
    }

    /// Completes the committed swaps that a crash has interrupted, and removes the files of swaps that were
    /// not committed. Call it before reading the files of a log.
    pub fn settle_swaps(&self) -> std::io::Result<()> {
        let log = self.log;
        let directory = log.directory();
        let volume = &log.log_dir().volume;
        let Some(entries) = volume.list(&directory)? else { return Ok(()) };
        let names: Vec<String> = entries.into_iter().map(|entry| entry.name).collect();
        let unsettled = |name: &&String| name.ends_with(CLEANED_SUFFIX) || name.ends_with(SWAP_SUFFIX);
        if !names.iter().any(|name| unsettled(&name)) {
            return Ok(());
        }
        let swapped = names.iter().filter_map(|name| name.strip_suffix(SWAP_SUFFIX));
        let mut bases: Vec<i64> = swapped.filter_map(|name| SegmentFile::Log.base_offset(name)).collect();
        bases.sort_unstable();
        for base in &bases {
            self.finish_swap(*base, &names)?;
        }
        let is_swapped = |name: &str| {
            name.strip_suffix(SWAP_SUFFIX).is_some_and(|name| {
                FILES.iter().filter_map(|kind| kind.base_offset(name)).any(|at| bases.contains(&at))
            })
        };
        for name in names.iter().filter(unsettled).filter(|name| !is_swapped(name)) {
            gate::remove_other_file(volume, &format!("{directory}/{name}"))?;
        }
        info!(partition = %log.partition(), swapped = bases.len(), "recovered from an interrupted cleaning");
        volume.sync_directory(&directory)
    }

    /// Completes the committed swap of the segment at `base`. `names` lists the files in the log's directory.
    fn finish_swap(&self, base: i64, names: &[String]) -> std::io::Result<()> {
        let log = self.log;
        let directory = log.directory();
        let volume = &log.log_dir().volume;
        let path = format!("{}{SWAP_SUFFIX}", SegmentFile::Log.path(&directory, base));
        let map = map_file(volume, &path)?;
        let mut markers = HashSet::new();
        let note_marker = |header: &BatchHeader, _: &[u8]| {
            if header.is_control() && header.record_count > 0 {
                markers.insert(header.base_offset);
            }
        };
        let end = scan(&map, ScanOptions::known(base), note_marker)?.end.offset;
        // The old `.txnindex` stays only if the new segment has the marker of each entry. An entry without
        // its marker would make consumers skip the producer's later records.
        let index = volume.read(&SegmentFile::TxnIndex.path(&directory, base))?.unwrap_or_default();
        let keeps_txn_index = decode_index(&index, base, end)
            .is_some_and(|aborted| aborted.iter().all(|one| markers.contains(&one.last_offset)));
        for name in names.iter().filter(|name| !name.ends_with(DELETED_SUFFIX)) {
            let within = SegmentFile::ALL.iter().find_map(|kind| kind.base_offset(name));
            let is_stale_index = !keeps_txn_index && SegmentFile::TxnIndex.base_offset(name) == Some(base);
            if is_stale_index || within.is_some_and(|at| at > base && at < end) {
                log.log_dir().delete_file_now(&Permit::UNUSED, &format!("{directory}/{name}"))?;
            }
        }
        for kind in FILES {
            let path = kind.path(&directory, base);
            // If the `.swap` file does not exist, it got its final name before the crash.
            if_present(volume.rename(&format!("{path}{SWAP_SUFFIX}"), &path))?;
        }
        Ok(())
    }
}

type Segments = Vec<Arc<Segment>>;

/// Returns the log's segments before and after `sources`. Returns `None` if `sources` is empty or the log no
/// longer has these segments.
fn surroundings(log: &Log, sources: &[Arc<Segment>]) -> Option<(Segments, Segments)> {
    let all = log.segments()?;
    let first = sources.first()?;
    let at = all.partition_point(|segment| segment.base_offset() < first.base_offset());
    let (before, rest) = all.split_at_checked(at)?;
    let (mine, after) = rest.split_at_checked(sources.len())?;
    let is_same = mine.iter().zip(sources).all(|(a, b)| Arc::ptr_eq(a, b));
    // The active segment is never replaced, so at least one segment must follow.
    (is_same && !after.is_empty()).then(|| (before.to_vec(), after.to_vec()))
}

/// Returns the last of the segments that a swap replaces. Call it only after [`surroundings`] has found them.
fn last_of(sources: &[Arc<Segment>]) -> &Segment {
    sources.last().expect("`surroundings` refuses a swap without sources")
}
