//! Writes *points*, which are positions in the active segment at which recovery and truncation can begin
//! (rule S17).
//!
//! A point consists of the index entries before it, a producer snapshot, and a *row* in the [segment
//! list](crate::partition_log::segment_list), which describes the segment up to that position. The three
//! parts are written in this order. An append only captures the state, and a storage thread writes it.

use std::io;
use std::sync::Arc;

use ketcd_base::warn;

use crate::background::io_threads::Work;
use crate::error::Unusable;
use crate::format::file_names::SegmentFile;
use crate::partition_log::Log;
use crate::partition_log::failing::Attempt;
use crate::partition_log::writer::Writer;
use crate::partition_log::writer_queue::Writing;
use crate::producers::snapshot;
use crate::segment::Segment;
use crate::segment::index::FilesGuard;
use crate::segment::rows::{Notes, Row};

/// Between two points, a log grows by at least this many times the size of its producer snapshot. That limits
/// the cost of points in a log with many producers.
const RECORDS_PER_SNAPSHOT: usize = 16;
/// With more producers than this, encoding the snapshot takes too long for a thread that serves connections.
const QUICK_SNAPSHOT_PRODUCERS: usize = 1000;

/// The captured state of a log at `offset`, which was its end at that time.
struct Point {
    offset: i64,
    snapshot: Vec<u8>,
    /// The row for `ketcd-segments`. An empty segment has no row.
    row: Option<Row>,
}

impl Point {
    /// Writes the parts of the point in their order: the indexes, the producer snapshot, the row.
    fn store(&self, log: &Log, files: &FilesGuard<'_>, segment: &Segment) -> io::Result<()> {
        let index_files = log.index_files();
        let has_indexes = index_files.store(files, segment)?;

        // ORDER: the aborted transactions are stored before the snapshot. Recovery takes a snapshot as proof
        // that they are on the disk, also in earlier versions of ketcd.
        index_files.store_aborted(segment, self.offset)?;
        let location = log.location();
        location
            .volume
            .write_unless_full(&location.path(SegmentFile::Snapshot, self.offset), &self.snapshot)?;

        let row = if has_indexes { self.row.as_ref() } else { None };
        let added = log.list.add_point(&location, self.offset, row, log.log_dir().clock.moment());

        // Old snapshots are removed even after an error: they must not pile up while the list cannot be
        // written.
        if let Some(segments) = log.segments() {
            let shortened = log.list.shorten(&location, &segments);
            let removed = log.list.remove_old_points(&location, &segments, log.high_watermark().get());
            log.report_optional(shortened.and(removed));
        }
        added
    }
}

impl Writer {
    pub fn is_point_due(&self) -> bool {
        self.end.position >= self.next_point
    }

    /// Ensures that no captured point is written any more, because the records are about to change. Waits for
    /// a point that is being written. The segment takes no more appends afterwards.
    pub fn cancel_points(&self) {
        self.segment.file.end_extensions();
        drop(self.segment.indexes.lock_files());
    }
}

impl Writing<'_> {
    /// Lets a storage thread write the new index entries, and a point if a point is due. Does nothing while
    /// the previous such job is still running, because a later append calls this again.
    #[cold]
    pub fn store_in_background(&mut self) {
        let Some(job) = self.writer.background_job.begin() else { return };
        if !self.writer.is_point_due() || self.writer.producers.len() <= QUICK_SNAPSHOT_PRODUCERS {
            return self.capture_and_store(job);
        }

        self.log.enqueue(Work::Append, move |writing| {
            if let Some(mut open) = writing.if_open() {
                open.capture_and_store(job);
            }
        });
    }

    /// Captures a point if one is due, and lets a storage thread write it and the new index entries. `job` is
    /// dropped when that thread is done.
    fn capture_and_store(&mut self, job: impl Send + 'static) {
        let point = self.writer.is_point_due().then(|| self.capture_point());
        let segment = Arc::clone(&self.writer.segment);
        let owner = Arc::clone(self.log);
        self.log.log_dir().storage.run(Work::Index, move || {
            owner.report_point(owner.store_if_active(&segment, point));
            drop(job);
        });
    }

    /// Writes a point at the log's end. Waits for the disk.
    pub fn write_point(&mut self) -> io::Result<()> {
        let point = self.capture_point();
        let files = self.writer.segment.indexes.lock_files().ok_or(io::ErrorKind::NotFound)?;
        point.store(self.log, &files, &self.writer.segment)
    }

    /// Writes a point again after the write of a point has failed. Waits for the disk. Fails while a storage
    /// thread is writing another point.
    pub fn repeat_point(&mut self) -> Result<(), Unusable> {
        // ORDER: no background job may be running. If its earlier point were written after this point, it
        // would shorten the `.txnindex`.
        let Some(_job) = self.writer.background_job.begin() else {
            return Err(Unusable::Io(Arc::new(io::ErrorKind::ResourceBusy.into())));
        };
        self.write_point().map_err(|error| self.log.point_failed(error))
    }

    /// Captures the state at the log's end, and sets the position at which the next point is due.
    fn capture_point(&mut self) -> Point {
        let log_dir = self.log.log_dir();
        let snapshot = snapshot::encode(&self.writer.producers, log_dir.clock.latest_ms());
        let least = u32::try_from(snapshot.len() * RECORDS_PER_SNAPSHOT).unwrap_or(u32::MAX);
        self.writer.next_point =
            self.writer.end.position.saturating_add(log_dir.options.point_interval_bytes.max(least));

        self.writer.segment.set_listed_end(self.writer.end);
        let aborted = self.writer.segment.aborts.sum();
        let row = self.writer.segment.indexes.sums().and_then(|sums| self.row_of(&self.writer.end, sums));
        Point { offset: self.writer.end.offset, snapshot, row: row.map(|row| Row { aborted, ..row }) }
    }
}

impl<W> Writing<'_, W> {
    /// Appends notes to `ketcd-segments` without a sync. They only help to recognize damage, so the log goes
    /// on if the write fails.
    pub(crate) fn append_notes(&self, notes: Notes) {
        let log = self.log;
        log.report_optional(log.list.append_notes(&log.location(), notes));
    }
}

impl Log {
    /// Marks the log as failing if a point could not be written. Appends go on without points, but their
    /// index entries stay in memory, and the next roll will fail.
    pub(crate) fn report_point(&self, written: io::Result<()>) {
        if let Err(error) = written {
            self.point_failed(error);
        }
    }

    fn point_failed(&self, error: io::Error) -> Unusable {
        let error = self.log_dir().write_error("write of an index, a snapshot or the segment list", error);
        self.note_not_written(Attempt::Point, &error);
        error
    }

    /// Handles the result of a write that only saves space or a later scan. The log goes on, unless its disk
    /// has failed.
    pub(crate) fn report_optional(&self, written: io::Result<()>) {
        let Err(error) = written else { return };
        let error = self.log_dir().write_error("index of a log", error);
        if self.list.is_first_failure() {
            warn!(
                partition = %self.partition(),
                %error,
                "indexes cannot be written: a recovery of this log takes longer"
            );
        }
    }

    fn store_if_active(&self, segment: &Segment, point: Option<Point>) -> io::Result<()> {
        let Some(files) = segment.indexes.lock_files() else { return Ok(()) };
        if segment.file.is_sealed() || self.log_dir().check().is_err() {
            return Ok(());
        }

        match point {
            Some(point) => point.store(self, &files, segment),
            None => self.index_files().store(&files, segment).map(drop),
        }
    }

    /// Whether the caller should sync the log now, so that a recent point counts after a power failure.
    pub(crate) fn take_due_point_sync(&self) -> bool {
        let due = self.list.take_due_sync(self.log_dir().clock.moment());
        due.is_some_and(|offset| offset > self.recovery_point().get())
    }
}
