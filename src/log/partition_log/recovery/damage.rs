//! Handles a log in which recovery has found a *hole*, a range that is damaged or missing (rules S7, S9).
//!
//! Such a log is not served, and its files stay unchanged. Its owner must first make sure that no other
//! replica will truncate its own log to match this shorter log, and then calls [`Log::accept_damage`].

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ketcd_base::types::{LeaderEpoch, MaybeFuture, Offset};

use crate::background::io_threads::Work;
use crate::error::{AppendError, Unusable};
use crate::format::empty::empty_batches;
use crate::format::file_names::SegmentFile;
use crate::format::offset;
use crate::log_dir::strays::{Extent, extent_before};
use crate::partition_log::Log;
use crate::partition_log::segment_list::read_header;
use crate::partition_log::writer_queue::{Closed, WriterState, Writing};
use crate::segment::holes::{Hole, HoleKind};
use crate::segment::judge::{Evidence, LastWrite};
use crate::segment::rows::Rows;

/// Which part of a log is missing, if it is [`Unusable::EndMissing`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MissingPart {
    /// The log ends before records that it had. A power failure can cause that.
    End,
    /// The disk or the directory of the log is gone. A power failure cannot explain that.
    WholeLog,
}

/// The offsets whose records a log has lost, as [`Log::accept_damage`] returns them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Missing {
    /// The first offset whose record is lost. The log's remaining records end here.
    pub from: Offset,
    /// The offset after the last record that the log is known to have had.
    pub to: Offset,
}

impl Missing {
    /// Whether no record is known to be missing.
    pub const fn is_empty(&self) -> bool {
        self.to.get() <= self.from.get()
    }
}

impl Log {
    /// Recovers a log that is [`Unusable::EndMissing`] or [`Unusable::Corrupt`] up to its first bad batch,
    /// and drops the rest. Call it only if the dropped records can be fetched from another replica, or if no
    /// replica has them.
    ///
    /// A partition's only replica passes `skip_to`, so that it does not reuse the missing offsets. Empty
    /// batches then cover them, at least up to `skip_to`.
    ///
    /// Returns the missing offsets, or `None` if the log was not damaged.
    pub fn accept_damage(
        self: &Arc<Self>,
        skip_to: Option<Offset>,
    ) -> MaybeFuture<Result<Option<Missing>, Unusable>> {
        self.submit_as(Work::Rewrite, move |writing| {
            let known = match &*writing.writer {
                WriterState::Damaged(error) => match **error {
                    Unusable::EndMissing { known, .. } => writing.known_end().max(known.get()),
                    _ => writing.known_end(),
                },
                _ => return writing.open().map(|_| None),
            };
            // The log may have had readers before the damage was found.
            let writer = writing.open_closed(&Closed::Unfinished, true)?;
            let end = writer.end.offset;
            writing.opened(writer);
            let to = known.max(end).max(skip_to.unwrap_or_default().get());
            if skip_to.is_some()
                && let Err(error) = writing.skip(end, to)
            {
                // The next attempt must skip the same offsets.
                writing.close_unfinished();
                let missing = Unusable::EndMissing { end: offset(end), known: offset(to) };
                *writing.writer = WriterState::Damaged(Box::new(missing));
                return Err(error);
            }
            Ok(Some(Missing { from: offset(end), to: offset(to) }))
        })
    }

    /// Begins the leader epoch `epoch`, and appends empty batches up to the offset `to`, so that no new
    /// record gets an earlier offset. This also restores a skip that was lost when the log was emptied.
    pub fn skip_to(self: &Arc<Self>, to: Offset, epoch: LeaderEpoch) -> MaybeFuture<Result<(), Unusable>> {
        self.submit_as(Work::Rewrite, move |writing| {
            let end = writing.open()?.writer.end.offset;
            writing.log.begin_epoch(epoch);
            writing.skip(end, to.get())
        })
    }

    /// How far the remaining records of a log reach that is [`Unusable::EndMissing`]. Without any, the log
    /// still reaches its start offset. Returns `None` for any other log, and if the files cannot be read.
    /// Waits for the disk.
    pub fn extent_before_missing_end(&self) -> Option<Extent> {
        let Unusable::EndMissing { end, .. } = self.damage()? else { return None };
        let found = extent_before(&self.log_dir().volume, &self.directory(), end.get()).ok()?;
        Some(Extent { end, ..found })
    }

    /// Marks a log that has no files as [`Unusable::EndMissing`]. Call it if the log is known to have had
    /// files. Returns false, and changes nothing, if the log has files.
    pub(crate) fn misses_files(&self) -> bool {
        let mut queue = self.writes.queue.lock();
        let is_new = matches!(queue.state, WriterState::Closed(Closed::New));
        if is_new {
            self.recovered.store(false, Ordering::Release);
            let start = self.log_start_offset();
            queue.state = WriterState::Damaged(Box::new(Unusable::EndMissing { end: start, known: start }));
        }
        is_new
    }

    /// Whether the log has no files yet.
    pub(crate) fn is_new(&self) -> bool {
        matches!(self.writes.queue.lock().state, WriterState::Closed(Closed::New))
    }

    /// Returns the error that keeps the log from being served, if recovery has found records missing or
    /// damaged.
    pub fn damage(&self) -> Option<Unusable> {
        match &self.writes.queue.lock().state {
            WriterState::Damaged(error) => Some(Unusable::clone(error)),
            _ => None,
        }
    }
}

impl Writing<'_, WriterState> {
    /// Appends empty batches so that the next record gets the offset `to`.
    fn skip(&mut self, from: i64, to: i64) -> Result<(), Unusable> {
        let epoch = self.log.latest_epoch().unwrap_or(LeaderEpoch(0));
        for empty in empty_batches(from..to, epoch.get()) {
            self.append_here(empty, epoch).map_err(|error| match error {
                AppendError::Unusable(unusable) => unusable,
                other => Unusable::Io(Arc::new(io::Error::other(other.to_string()))),
            })?;
        }
        Ok(())
    }

    /// Returns the offset that the log is known to have reached, because the records before it were committed
    /// or synced.
    fn known_end(&self) -> i64 {
        self.log.high_watermark().max(self.log.recovery_point()).get()
    }

    /// Fails with [`Unusable::EndMissing`] if committed or synced records lie beyond `end`, the end offset
    /// that recovery has found. Records before the log start offset do not count.
    pub(super) fn check_end(&self, end: i64) -> Result<(), Unusable> {
        let end = end.max(self.log.log_start_offset().get());
        let known = self.known_end();
        if end < known {
            return Err(Unusable::EndMissing { end: offset(end), known: offset(known) });
        }
        Ok(())
    }

    /// Fails with [`Unusable::EndMissing`] if the list knows a segment after `last`, the last one on the
    /// disk. `end` is the end offset that recovery has found. After a power failure the list proves nothing,
    /// because its note may have reached the disk before the name of the segment.
    pub(super) fn check_newest_segment(&self, rows: &Rows, last: i64, end: i64) -> Result<(), Unusable> {
        let Some(newest) = rows.notes.newest_segment else { return Ok(()) };
        if newest <= last || self.log.log_dir().lost.pages {
            return Ok(());
        }

        let end = offset(end).max(self.log.log_start_offset());
        // The segment was noted for a batch, so it had at least one offset.
        let listed_end =
            rows.of_segment(newest).next().map_or(newest.saturating_add(1), |row| row.end.offset);
        Err(Unusable::EndMissing { end, known: offset(listed_end).max(end) })
    }

    /// Returns the evidence against which recovery judges the segments from the recovery point on. After a
    /// power failure, committed records that were not synced may be missing, so only the recovery point
    /// proves where the log reached. `rows` must have only rows that can be trusted.
    pub(super) fn evidence_after_crash<'a>(&self, rows: &'a Rows) -> Evidence<'a> {
        let log = self.log;
        let verify_from = log.recovery_point().get();
        if log.log_dir().lost.pages {
            Evidence {
                known_end: verify_from,
                last_write: LastWrite::PowerFailed,
                verify_from,
                ..log.evidence(rows)
            }
        } else {
            Evidence {
                known_end: self.known_end(),
                last_write: LastWrite::Killed,
                verify_from,
                ..log.evidence(rows)
            }
        }
    }

    /// Returns the error for a log with a `hole` in a file of `size` bytes. `later` has the base offsets of
    /// the following segments. The error is [`Unusable::Corrupt`] if batches follow the hole or only a leader
    /// epoch is wrong, and otherwise [`Unusable::EndMissing`].
    pub(super) fn error_of(&self, hole: Hole, size: u64, later: &[i64]) -> io::Result<Unusable> {
        let is_before_records = u64::from(hole.bytes.end) < size || hole.kind == HoleKind::LeaderEpoch;
        if is_before_records || self.has_batches(later)? {
            return Ok(Unusable::Corrupt(Box::new(hole)));
        }

        let end = offset(hole.offsets.start).max(self.log.log_start_offset());
        Ok(Unusable::EndMissing { end, known: offset(hole.offsets.end.max(self.known_end())) })
    }

    /// Whether one of the segments at `bases` begins with a batch.
    fn has_batches(&self, bases: &[i64]) -> io::Result<bool> {
        for base in bases {
            let file =
                self.log.log_dir().volume.open_file(&SegmentFile::Log.path(&self.log.directory(), *base))?;
            if read_header(&file, 0)?.is_some_and(|header| header.base_offset >= *base) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl<W> Writing<'_, W> {
    /// Lowers the recovery point to `synced` and the high watermark to `committed`, where they are higher.
    /// Call it before records are removed, so that they do not count as lost if the removal is interrupted.
    pub(crate) fn lower_known_end(&self, synced: i64, committed: i64) {
        let log = self.log;
        log.recovery_point.fetch_min(synced, Ordering::AcqRel);
        log.high_watermark.fetch_min(committed, Ordering::AcqRel);
        log.activate();
    }
}
