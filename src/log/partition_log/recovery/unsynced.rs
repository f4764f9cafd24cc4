//! Finds the end of a log after an unclean stop (rules S7, S17).
//!
//! The segments from the recovery point on are scanned, each from its newest usable *row* in
//! `ketcd-segments`. The log ends at the first bad batch. If that batch is an incomplete write, the log is
//! truncated there. If it is a *hole*, recovery fails unless the caller accepts damage ([`super::damage`]).
//! The [head of this crate](crate) explains rows and holes.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use ketcd_base::{info, warn};

use super::open::Opened;
use super::sealed::{remove_foreign_batches, sealed_before};
use crate::error::{FileError, Unusable};
use crate::format::file_names::SegmentFile;
use crate::format::leader_epochs::Epochs;
use crate::log_dir::gate::{self, Permit};
use crate::log_dir::on_disk::read_epochs;
use crate::partition_log::Log;
use crate::partition_log::writer::Writer;
use crate::partition_log::writer_queue::{WriterState, Writing};
use crate::removal_reason::{RemovalReason, UNKNOWN_END};
use crate::segment::Segment;
use crate::segment::directory_files::DirectoryFiles;
use crate::segment::end::SegmentEnd;
use crate::segment::holes::{Hole, HoleKind};
use crate::segment::judge::judge;
use crate::segment::rows::{Row, Rows};
use crate::segment::scan::Scan;

#[derive(Debug, Clone, Copy)]
pub(super) struct RecoveryOptions {
    /// Whether the log is truncated at a hole, or may end before records that it once had. Otherwise both are
    /// errors.
    pub accepts_damage: bool,
    /// Whether readers may still have mapped the bytes after the new end. The last file must not become
    /// shorter then, so these bytes are overwritten with zeros.
    pub has_readers: bool,
}

impl Writing<'_, WriterState> {
    /// Recovers the segments in `on_disk`, keeping everything up to the first bad batch after the recovery
    /// point. Removed segments are also removed from `on_disk`. `rows` must have only rows that can be
    /// trusted: after a power failure, these are the rows up to the recovery point.
    pub(super) fn recover_segments(
        &self,
        on_disk: &mut DirectoryFiles,
        rows: &Rows,
        options: RecoveryOptions,
    ) -> Result<Opened, FileError> {
        let log = self.log;
        let bases = on_disk.bases.clone();
        let epochs = read_epochs(&log.log_dir().volume, &log.directory())?;
        // Without `leader-epoch-checkpoint`, all segments are scanned to restore the leader epochs.
        let first = match &epochs {
            Some(_) => bases.partition_point(|base| *base < log.recovery_point().get()).saturating_sub(1),
            None => 0,
        };

        let mut recovery = Recovery {
            writing: self,
            rows,
            segments: sealed_before(log, rows, &bases, first)?,
            epochs: Epochs::new(epochs.unwrap_or_default()),
            resumed_at: BTreeMap::new(),
            unlisted: Vec::new(),
        };

        for (at, base) in bases.iter().copied().enumerate().skip(first) {
            let later = bases.get(at + 1..).expect("`at` is an index of `bases`");
            let next = later.first().copied();
            if let Some(next) = next {
                remove_foreign_batches(log, base, next)?;
            }

            let scanned = recovery.scan(base, next)?;
            match next {
                Some(next) if scanned.continues_at(next, log.may_have_gaps()) => {
                    recovery.seal(scanned, next)?
                }
                Some(next) if next <= log.log_start_offset().get() => {
                    *on_disk = self.remove_deleted_segments(&bases, next)?;
                    return self.recover_segments(on_disk, rows, options);
                }
                _ => {
                    let writer = self.end_log(scanned, later, rows, options)?;
                    on_disk.bases.truncate(at + 1);
                    return Ok(recovery.finish(writer)?);
                }
            }
        }
        Err(Unusable::Closed.into())
    }

    /// Makes the `scanned` segment the active segment, and returns its writer. Removes the bytes after its
    /// intact batches, and the `later` segments. If records are damaged or missing and `options` does not
    /// accept that, it fails and changes nothing.
    fn end_log(
        &self,
        scanned: Scanned,
        later: &[i64],
        rows: &Rows,
        options: RecoveryOptions,
    ) -> Result<Writer, FileError> {
        let log = self.log;
        let Scanned { path, size, found, hole } = scanned;
        let base = found.end.base_offset;
        if !options.accepts_damage {
            if let Some(hole) = hole {
                return Err(self.error_of(hole, size, later)?.into());
            }
            self.check_end(found.end.offset)?;
            self.check_newest_segment(rows, *later.last().unwrap_or(&base), found.end.offset)?;
        }

        let file = log.log_dir().volume.open_to_change(&path)?;
        let has_rest = found.stopped_by.is_some() || !later.is_empty();
        let permit = if has_rest {
            permit_for_rest(log, found.end.offset, options.accepts_damage)?
        } else {
            Permit::UNUSED
        };

        let position = u64::from(found.end.position);
        if position < size {
            if let Some(reason) = &found.stopped_by {
                warn!(
                    partition = %log.partition(),
                    segment = base,
                    position,
                    bytes = size - position,
                    reason,
                    "incomplete batch at the end of the log is truncated"
                );
            }
            if options.has_readers {
                gate::overwrite(&permit, &file, position..size)?;
            } else {
                gate::cut_file(&permit, &file, position)?;
            }
        }

        for later in later {
            warn!(
                partition = %log.partition(),
                segment = later,
                "segment after the incomplete batch is removed"
            );
            self.remove_segment(&permit, *later)?;
        }

        let file_bytes = length_of(file.size()?);
        Ok(self.writer_after(Arc::new(file), found, file_bytes))
    }

    /// Removes the segments before `end`, which must not exceed the log start offset, and lists the directory
    /// again. Such segments remain if their deletion has failed, and a gap after them must not be taken for
    /// the end of the log.
    fn remove_deleted_segments(&self, bases: &[i64], end: i64) -> Result<DirectoryFiles, FileError> {
        let log = self.log;
        let permit = self.permit_before_start(end)?;
        for base in bases.iter().take_while(|base| **base < end) {
            info!(
                partition = %log.partition(),
                segment = base,
                "a segment before the start offset is removed"
            );
            self.remove_segment(&permit, *base)?;
        }
        Ok(DirectoryFiles::read(&log.log_dir().volume, &log.directory())?.ok_or(Unusable::Closed)?)
    }
}

/// What recovery has learned from the segments that it has passed so far.
struct Recovery<'a> {
    writing: &'a Writing<'a, WriterState>,
    rows: &'a Rows,
    segments: Vec<Arc<Segment>>,
    epochs: Epochs,
    /// The position at which the scan of each segment began, by the segment's base offset.
    resumed_at: BTreeMap<i64, u32>,
    /// The sealed segments that have no row for their end yet. `finish` writes these rows.
    unlisted: Vec<(Arc<Segment>, SegmentEnd)>,
}

/// The result of scanning a segment's file. `found` describes the intact batches at its start.
struct Scanned {
    path: String,
    size: u64,
    found: Scan,
    /// The hole that follows the intact batches, if any.
    hole: Option<Hole>,
}

impl Scanned {
    fn is_whole(&self) -> bool {
        self.size == u64::from(self.found.end.position)
    }

    /// Whether no records are missing before the segment at `next`.
    fn continues_at(&self, next: i64, may_have_gaps: bool) -> bool {
        // A gap is acceptable where the cleaner may have removed records. But if the file ends in zeros, a
        // power failure has lost its last records.
        let is_gap = may_have_gaps && self.is_whole() && self.found.end.offset < next;
        self.hole.is_none() && self.found.stopped_by.is_none() && (self.found.end.offset == next || is_gap)
    }
}

impl Recovery<'_> {
    fn scan(&mut self, base: i64, next: Option<i64>) -> io::Result<Scanned> {
        let log = self.writing.log;
        let path = SegmentFile::Log.path(&log.directory(), base);
        let file = log.log_dir().volume.open_file(&path)?;
        let size = file.size()?;
        let map = file.map(length_of(size) as usize)?;

        let row = log.index_files().row_to_resume(&file, self.rows.of_segment(base))?;
        if let Some(row) = row {
            self.epochs.continue_with(&row.epochs);
        }
        let start = row.map_or_else(|| Scan::of_empty(base), Scan::at);
        self.resumed_at.insert(base, start.end.position);

        let verdict = judge(&map, start, next, self.writing.evidence_after_crash(self.rows), |header| {
            self.epochs.assign(header.partition_leader_epoch, header.base_offset);
        })?;
        let hole = verdict.holes.into_iter().find(|hole| hole.kind != HoleKind::Ambiguous);
        Ok(Scanned { path, size, found: verdict.intact, hole })
    }

    /// Completes the roll of a segment that the segment at `next` continues: cuts off its unused space, and
    /// writes its indexes and syncs it where that is needed.
    fn seal(&mut self, mut scanned: Scanned, next: i64) -> Result<(), FileError> {
        let log = self.writing.log;
        let volume = &log.log_dir().volume;
        if !scanned.is_whole() {
            let file = volume.open_to_change(&scanned.path)?;
            gate::cut_file(&Permit::UNUSED, &file, scanned.found.end.position.into())?;
        }

        scanned.found.finish_times();
        let end = scanned.found.end;
        let is_listed = self.has_resumed_at(&end) && scanned.found.times.is_empty();
        let segment = Arc::new(Segment::sealed_after(scanned.found, next));
        if !is_listed
            && let Some(files) = segment.indexes.lock_files()
            && log.index_files().store(&files, &segment)?
        {
            self.unlisted.push((Arc::clone(&segment), end));
        }

        // The segment is synced now, because the log's next sync covers only open files, and then counts
        // everything as synced.
        if next > log.recovery_point().get() || !is_listed {
            log.sync_segment(&segment, &volume.open_file(&scanned.path)?)?;
        }
        self.segments.push(segment);
        Ok(())
    }

    fn has_resumed_at(&self, end: &SegmentEnd) -> bool {
        self.resumed_at.get(&end.base_offset) == Some(&end.position)
    }

    /// Gives the log the recovered leader epochs, and updates `ketcd-segments`: removes the rows that the
    /// scans did not rely on, and adds the missing rows of sealed segments.
    fn finish(self, writer: Writer) -> io::Result<Opened> {
        let log = self.writing.log;
        let has_row = self.has_resumed_at(&writer.end);
        log.epochs.change(|known| {
            *known = self.epochs;
            true
        });

        let location = log.location();
        // ORDER: a row that recovery did not trust is removed before other records can be written at its
        // position.
        let kept = log.list.retain(&location, writer.end.base_offset, |row| {
            match self.resumed_at.range(..=row.end.base_offset).next_back() {
                Some((base, position)) => *base == row.end.base_offset && row.end.position <= *position,
                None => true,
            }
        })?;
        self.writing.load_notes(kept.notes);

        for (segment, end) in &self.unlisted {
            if let Some(row) = segment.indexes.sums().and_then(|sums| self.writing.row_of(end, sums)) {
                let aborted = self.rows.at(end.base_offset, end.position).and_then(|old| old.aborted);
                log.list.append_row(&location, &Row { aborted, ..row })?;
            }
        }
        Ok(Opened { writer, segments: self.segments, has_row })
    }
}

/// Asks for the permit to remove everything after the intact batches, which end at the offset `end`.
fn permit_for_rest(log: &Log, end: i64, accepts_damage: bool) -> Result<Permit, Unusable> {
    let recovery_point = log.recovery_point();
    let reason = if accepts_damage {
        RemovalReason::Damage
    } else {
        RemovalReason::IncompleteWrite { recovery_point }
    };
    log.permit(reason, end.max(log.log_start_offset().get())..UNKNOWN_END)
}

/// Limits the size of a segment's file to 32 bits. A position has 32 bits, so no batch can lie beyond that
/// limit.
fn length_of(size: u64) -> u32 {
    u32::try_from(size).unwrap_or(u32::MAX)
}
