//! Restores what is derived from the batches of a log: the state of its producers, and the indexes of aborted
//! transactions (rule T10). The functions here wait for the disk.
//!
//! A producer snapshot is written after the `.txnindex` files have all aborted transactions before its
//! offset. So only the batches after the newest snapshot are read. A *row* in `ketcd-segments` gives the file
//! position for a snapshot's offset, and the checksum of the `.txnindex` up to there. A row with a snapshot
//! is a *point*.
//!
//! # Example
//!
//! After a crash, a log has the segments 0 and 100, and ends at offset 180. It has snapshots at the offsets
//! 100, 150 and 200. Producer 7 began a transaction at offset 140, whose abort marker is at offset 160.
//!
//! 1. The snapshot at 200 describes records that are gone, so it is removed. The snapshot at 150 is loaded.
//!    It shows that producer 7 has an open transaction since offset 140.
//! 2. Segment 0 ends before offset 150, so it is not read. Its `.txnindex` is loaded when a reader needs it.
//! 3. The aborted transactions of segment 100 with markers before offset 150 come from its `.txnindex`, and
//!    are compared with the checksum in the row for offset 150.
//! 4. The batches `150..180` are read, beginning at that row's position. They update the producers, and the
//!    marker at 160 adds the aborted transaction from 140 to 160.
//!
//! If the checksum in step 3 differs, the snapshot at 150 is removed too. The replay then begins again with
//! the snapshot at 100, reads all of segment 100, and so needs nothing from its `.txnindex`.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::sync::Arc;

use ketcd_base::sys::files::small_file::if_present;
use ketcd_base::types::Millis;
use ketcd_base::warn;
use ketcd_protocol::records::batch::BATCH_HEADER_BYTES;
use ketcd_protocol::records::marker::EndMarker;

use super::sealed::judge_end;
use crate::format::file_names::SegmentFile;
use crate::partition_log::Log;
use crate::partition_log::segment_list::has_last_batch_of;
use crate::partition_log::writer_queue::Writing;
use crate::producers::transactions::{self, AbortedTransaction, OngoingTransactions};
use crate::producers::{Producers, snapshot};
use crate::segment::Segment;
use crate::segment::aborted::{Aborted, sum_of};
use crate::segment::directory_files::DirectoryFiles;
use crate::segment::rows::{Row, Rows};
use crate::segment::scan::{ScanOptions, scan_from};

/// The state of the producers and their transactions, which advances as the batches of a log are read.
struct Replay<'a> {
    producers: Producers,
    undecided: OngoingTransactions,
    /// The log's rows, which give the file position and the checksum of the `.txnindex` at a snapshot's
    /// offset.
    rows: &'a Rows,
    now: Millis,
}

impl<'a> Replay<'a> {
    fn new(log: &Log, rows: &'a Rows, producers: Producers) -> Self {
        let open = producers.iter().filter_map(|(_, state)| state.transaction_start);
        let now = log.log_dir().clock.latest_ms();
        Self { undecided: OngoingTransactions::new(open), producers, rows, now }
    }

    /// Sets the aborted transactions of `segment`. Its `.txnindex` supplies them up to the snapshot at the
    /// offset `from`, and the batches are read from there on. The snapshot may lie in the middle of a
    /// segment, even of a sealed segment, because a crash can lose the snapshot at the segment's end.
    ///
    /// Errors: [`ErrorKind::InvalidData`] if the `.txnindex` is damaged or does not match the checksum in its
    /// row.
    fn continue_index(
        &mut self,
        log: &Log,
        segment: &Segment,
        on_disk: &DirectoryFiles,
        from: i64,
    ) -> io::Result<()> {
        let mut aborted = Vec::new();
        let mut unconfirmed_before = 0;
        if segment.base_offset() < from {
            // The file was written for the newest point, whose records may be gone, so it may have entries
            // beyond the segment's end. Without a checksum to verify the file, an entry that is also beyond
            // the newest snapshot counts as damage.
            let listed = self.rows.ending_at(from).and_then(|row| row.aborted);
            let newest = segment.end_offset().max(on_disk.snapshots.last().copied().unwrap_or_default());
            aborted = read_aborted(log, segment, if listed.is_some() { i64::MAX } else { newest })?;
            aborted.retain(|transaction| transaction.last_offset < from);

            match listed {
                Some(sum) if sum == sum_of(&aborted) => {}
                Some(_) => {
                    return Err(io::Error::new(
                        ErrorKind::InvalidData,
                        "a .txnindex is missing or has changed",
                    ));
                }
                None => unconfirmed_before = from,
            }
        }

        aborted.extend(self.read(log, segment, from)?);
        segment.aborts.set_unconfirmed_before(unconfirmed_before);
        segment.aborts.set(Aborted::Loaded(aborted));
        Ok(())
    }

    /// Reads the batches of `segment` from offset `from` on. Returns the transactions that were aborted
    /// there.
    fn read(&mut self, log: &Log, segment: &Segment, from: i64) -> io::Result<Vec<AbortedTransaction>> {
        let mut aborted = Vec::new();
        if segment.end_offset() <= from || segment.size_bytes() == 0 {
            return Ok(aborted);
        }
        let path = SegmentFile::Log.path(&log.directory(), segment.base_offset());
        let file = log.log_dir().volume.open_file(&path)?;
        let position = match self.rows.of_segment(segment.base_offset()).find(|row| row.end.offset <= from) {
            Some(row) if has_last_batch_of(&file, row)? => row.end.position,
            _ => 0,
        };

        let map = file.map(segment.size_bytes() as usize)?;
        scan_from(&map, position, ScanOptions::known(segment.base_offset()), |header, batch| {
            if header.base_offset >= from {
                let body = if header.is_control() { batch.get(BATCH_HEADER_BYTES..) } else { None };
                let marker = body.and_then(|body| EndMarker::read(header, body));
                let change = self.producers.replay(header, marker, self.now);
                aborted.extend(change.and_then(|change| self.undecided.apply(change)));
            }
        })?;
        Ok(aborted)
    }
}

impl Writing<'_> {
    /// Gives the writer the producer state at its end, from the newest valid snapshot and the batches after
    /// it. Also sets the aborted transactions of all segments, and removes snapshots that are no longer
    /// needed. `segments` has the sealed segments.
    ///
    /// If a damaged `.txnindex` makes a snapshot within a segment useless, the state is rebuilt from a
    /// snapshot at the start of a segment.
    pub(crate) fn load_producers(
        &mut self,
        on_disk: &DirectoryFiles,
        rows: &Rows,
        segments: &[Arc<Segment>],
    ) -> io::Result<()> {
        self.writer.producers = match self.replay_producers(on_disk, rows, segments) {
            Err(error) if error.kind() == ErrorKind::InvalidData => {
                warn!(
                    partition = %self.log.partition(),
                    %error,
                    "the producer state is rebuilt from the start of a segment"
                );
                let (snapshots, inside): (Vec<i64>, Vec<i64>) =
                    on_disk.snapshots.iter().partition(|at| on_disk.bases.binary_search(at).is_ok());
                for at in inside {
                    self.log.location().remove_snapshot(at)?;
                }
                self.replay_producers(&DirectoryFiles { snapshots, ..on_disk.clone() }, rows, segments)
            }
            loaded => loaded,
        }?;
        Ok(())
    }

    /// Makes one attempt of [`Writing::load_producers`], with the snapshots in `on_disk`.
    fn replay_producers(
        &self,
        on_disk: &DirectoryFiles,
        rows: &Rows,
        segments: &[Arc<Segment>],
    ) -> io::Result<Producers> {
        let log = self.log;
        let (from, producers) = load_snapshot(log, on_disk, rows, self.writer.end.offset)?;
        let mut replay = Replay::new(log, rows, producers);
        for segment in segments {
            if segment.end_offset() <= from {
                if precedes_missing_aborts(log, segment, on_disk, rows)? {
                    segment.aborts.set(Aborted::Lost);
                } else {
                    set_stored_aborted(segment, on_disk, rows);
                }
                continue;
            }

            replay.continue_index(log, segment, on_disk, from)?;
            let has_index = on_disk.aborted.contains(&segment.base_offset());
            if has_index || segment.aborts.with_loaded(<[_]>::is_empty) == Some(false) {
                log.index_files().replace_aborted(segment)?;
            }
        }

        replay.continue_index(log, &self.writer.segment, on_disk, from)?;
        let Replay { mut producers, undecided, .. } = replay;
        self.set_undecided(undecided);
        if from < self.writer.end.offset {
            producers.expire(log.producers_expire_before(log.log_dir().clock.earliest_ms()));
        }
        Ok(producers)
    }
}

impl<W> Writing<'_, W> {
    /// Removes all producer snapshots of a log. Call it when the log restarts empty.
    pub(crate) fn remove_snapshots(&self) -> io::Result<()> {
        let log = self.log;
        for at in DirectoryFiles::read(&log.log_dir().volume, &log.directory())?.unwrap_or_default().snapshots
        {
            log.location().remove_snapshot(at)?;
        }
        Ok(())
    }
}

/// Whether a segment is missing after `segment`, and a row or a leftover `.txnindex` shows that it had
/// aborted transactions. `segment` seems to extend over the offsets of such a missing segment.
fn precedes_missing_aborts(
    log: &Log,
    segment: &Segment,
    on_disk: &DirectoryFiles,
    rows: &Rows,
) -> io::Result<bool> {
    let later = segment.base_offset() + 1..segment.end_offset();
    let has_index = !later.is_empty() && on_disk.aborted.range(later.clone()).next().is_some();
    if has_index && !segment.has_holes() {
        judge_end(log, rows, segment, later.end)?;
    }

    let has_aborts =
        |row: &Row| later.contains(&row.end.base_offset) && row.aborted.is_some_and(|sum| sum.bytes > 0);
    Ok(segment.has_holes() && (has_index || rows.iter().any(has_aborts)))
}

/// Tells a sealed segment whether its `.txnindex` has aborted transactions, and which checksum that file
/// should have. Reads no file.
fn set_stored_aborted(segment: &Segment, on_disk: &DirectoryFiles, rows: &Rows) {
    let base = segment.base_offset();
    let listed = rows.at(base, segment.size_bytes()).and_then(|row| row.aborted);

    let is_confirmed = listed.is_some() || segment.size_bytes() == 0;
    segment.aborts.set_unconfirmed_before(if is_confirmed { 0 } else { segment.end_offset() });
    segment.aborts.set(match listed {
        Some(sum) if sum.bytes == 0 => Aborted::NONE,
        Some(sum) => Aborted::InFile(Some(sum)),
        None if on_disk.aborted.contains(&base) => Aborted::InFile(None),
        None => Aborted::NONE,
    });
}

/// Returns the offset and the producers of the newest valid snapshot up to `end`. Without such a snapshot, it
/// returns offset 0 and no producers, so that the whole log is replayed. Removes the snapshots that are no
/// longer needed, and tells the segment list which points remain.
fn load_snapshot(log: &Log, on_disk: &DirectoryFiles, rows: &Rows, end: i64) -> io::Result<(i64, Producers)> {
    let log_dir = log.log_dir();
    let offsets = on_disk.bases.first().copied().unwrap_or_default()..=end;
    let mut loaded = None;
    let mut points = BTreeSet::new();

    for at in on_disk.snapshots.iter().copied().rev() {
        if !offsets.contains(&at) {
            log.location().remove_snapshot(at)?;
        } else if loaded.is_none() {
            loaded = read_snapshot(log, at..end, rows.notes.removed_end.unwrap_or_default())?
                .map(|producers| (at, producers));
            keep_or_remove(log, &mut points, at, loaded.is_some())?;
        } else if on_disk.bases.binary_search(&at).is_err() {
            keep_or_remove(log, &mut points, at, rows.ending_at(at).is_some())?;
        }
    }

    // ORDER: the removal of a snapshot beyond the end is synced before any append. Otherwise a power failure
    // could bring the snapshot back when other records have taken its offsets.
    if on_disk.snapshots.last().is_some_and(|newest| *newest > end) {
        log_dir.volume.sync_directory(&log.directory())?;
    }

    log.list.set_points(points, log.recovery_point().get(), log_dir.clock.moment());
    Ok(loaded.unwrap_or_default())
}

/// Reads the snapshot with which a replay of the offsets `replayed` begins. Returns `None` if the snapshot is
/// missing or damaged. It also does so if a transaction is open in the snapshot and compaction may have
/// removed its marker, because that transaction would stay open forever. Compaction has removed markers only
/// before `removed_end`.
fn read_snapshot(log: &Log, replayed: Range<i64>, removed_end: i64) -> io::Result<Option<Producers>> {
    let lacks_markers = replayed.start < removed_end.min(replayed.end);
    let is_usable = |producers: &Producers| {
        !lacks_markers || producers.iter().all(|(_, state)| state.transaction_start.is_none())
    };
    let file = log.location().read_derived(SegmentFile::Snapshot, replayed.start)?;
    Ok(snapshot::decode(&file).filter(is_usable))
}

fn keep_or_remove(log: &Log, points: &mut BTreeSet<i64>, at: i64, is_usable: bool) -> io::Result<()> {
    if !is_usable {
        return log.location().remove_snapshot(at);
    }
    points.insert(at);
    Ok(())
}

/// Loads the aborted transactions of `segment`, a sealed member of the log's `segments`, from its
/// `.txnindex`. Rebuilds that index if it is missing or has changed.
pub(crate) fn load_aborted(log: &Log, segments: &[Arc<Segment>], segment: &Segment) -> io::Result<()> {
    let is_expected = |read: &[_]| segment.aborts.sum().map_or(!read.is_empty(), |sum| sum == sum_of(read));
    match read_aborted(log, segment, segment.end_offset()) {
        Ok(read) if is_expected(&read) => segment.aborts.set(Aborted::Loaded(read)),
        Err(error) if error.kind() != ErrorKind::InvalidData => return Err(error),
        _ => rebuild_aborted(log, segments, segment)?,
    }
    Ok(())
}

/// Rebuilds the aborted transactions of `segment` from its batches. A transaction may have begun in an
/// earlier member of `segments`, so the replay starts at the newest valid snapshot at or before the segment's
/// base offset.
pub(crate) fn rebuild_aborted(log: &Log, segments: &[Arc<Segment>], segment: &Segment) -> io::Result<()> {
    let earlier = || segments.iter().filter(|other| other.base_offset() < segment.base_offset());
    let bases = earlier().map(|other| other.base_offset()).chain([segment.base_offset()]);
    let read = |at| {
        let producers = read_snapshot(log, at..segment.end_offset(), log.removed_end().get())?;
        io::Result::Ok(producers.map(|producers| (at, producers)))
    };
    let (from, producers) = bases.rev().find_map(|at| read(at).transpose()).transpose()?.unwrap_or_default();

    let no_rows = Rows::default();
    let mut replay = Replay::new(log, &no_rows, producers);
    for other in earlier() {
        // Retention may have removed the earlier segment in the meantime.
        if_present(replay.read(log, other, from))?;
    }
    let aborted = replay.read(log, segment, from)?;
    if !aborted.is_empty() {
        warn!(
            partition = %log.partition(),
            segment = segment.base_offset(),
            "the index of aborted transactions is rebuilt"
        );
    }
    segment.aborts.set_rebuilt(aborted);

    // The index of a sealed segment is written now, or each opening of the log would repeat the scan. The
    // index of the active segment is written with its next point.
    if segment.file.is_sealed()
        && let Some(_files) = segment.indexes.lock_files()
    {
        log.report_optional(log.index_files().replace_aborted(segment));
    }
    Ok(())
}

fn read_aborted(log: &Log, segment: &Segment, end: i64) -> io::Result<Vec<AbortedTransaction>> {
    let path = SegmentFile::TxnIndex.path(&log.directory(), segment.base_offset());
    let bytes = log.location().read_derived(SegmentFile::TxnIndex, segment.base_offset())?;
    transactions::decode_index(&bytes, segment.base_offset(), end)
        .ok_or_else(|| io::Error::new(ErrorKind::InvalidData, format!("{path} is damaged")))
}
