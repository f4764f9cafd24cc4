//! Writes points: positions of the active segment at which recovery and truncation can begin (rule S17).
//!
//! A point consists of the index entries before it, a producer snapshot and a row of the list, written in this order. Appends only capture the
//! state, and a storage thread writes it.

use std::io;
use std::sync::Arc;

use ketcd_base::warn;

use crate::background::io_threads::Work;
use crate::error::Unusable;
use crate::format::file_names::SegmentFile;
use crate::log_dir::gate;
use crate::partition_log::Log;
use crate::partition_log::failing::Attempt;
use crate::partition_log::recovery::open::first_offset;
use crate::partition_log::recovery::replay::remove_snapshot;
use crate::partition_log::writer::Writer;
use crate::partition_log::writer_queue::WriterState;
use crate::producers::{snapshot, transactions};
use crate::segment::Segment;
use crate::segment::index::FilesGuard;
use crate::segment::list::Row;

/// Between two points, a log gets at least this many times the bytes of its snapshot.
const RECORDS_PER_SNAPSHOT: usize = 16;
/// The snapshot of more producers takes too long for a thread that serves connections.
const QUICK_SNAPSHOT_PRODUCERS: usize = 1000;

/// The state of a log at its end.
struct Point {
    offset: i64,
    snapshot: Vec<u8>,
    /// An empty segment has none.
    row: Option<Row>,
}

impl Writer {
    pub fn is_point_due(&self) -> bool {
        self.end.position >= self.next_point
    }

    /// Lets a storage thread write the new index entries, and a point if one is due. While the last such job runs, a later append does this.
    #[cold]
    pub fn store_in_background(&mut self, log: &Arc<Log>) {
        let Some(job) = self.background_job.begin() else { return };
        if !self.is_point_due() || self.producers.len() <= QUICK_SNAPSHOT_PRODUCERS {
            return self.capture_and_store(log, job);
        }

        log.enqueue(Work::Append, move |log, state| {
            if let WriterState::Open(writer) = state {
                writer.capture_and_store(log, job);
            }
        });
    }

    fn capture_and_store(&mut self, log: &Arc<Log>, job: impl Send + 'static) {
        let point = self.is_point_due().then(|| self.capture_point(log));
        let segment = Arc::clone(&self.segment);
        let owner = Arc::clone(log);
        log.log_dir().storage.run(Work::Index, move || {
            owner.report_point(owner.store_if_active(&segment, point));
            drop(job);
        });
    }

    /// Writes a point at the log's end. Waits for the disk.
    pub fn write_point(&mut self, log: &Log) -> io::Result<()> {
        let point = self.capture_point(log);
        let files = self.segment.indexes.lock_files().ok_or(io::ErrorKind::NotFound)?;
        log.store_point(&files, &self.segment, &point)
    }

    /// Writes a point after one has failed. Waits for the disk, and fails while a storage thread writes another.
    pub fn repeat_point(&mut self, log: &Log) -> Result<(), Unusable> {
        // ORDER: an earlier point that is written later would shorten the `.txnindex`.
        let Some(_job) = self.background_job.begin() else {
            return Err(Unusable::Io(Arc::new(io::ErrorKind::ResourceBusy.into())));
        };
        self.write_point(log).map_err(|error| log.point_failed(error))
    }

    /// Makes sure that no captured point is written any more, because the records will change. The segment takes no more appends.
    pub fn cancel_points(&self) {
        self.segment.end_extensions();
        drop(self.segment.indexes.lock_files());
    }

    fn capture_point(&mut self, log: &Log) -> Point {
        let log_dir = log.log_dir();
        let snapshot = snapshot::encode(&self.producers, log_dir.clock.latest_ms());
        let least = u32::try_from(snapshot.len() * RECORDS_PER_SNAPSHOT).unwrap_or(u32::MAX);
        self.next_point = self.end.position.saturating_add(log_dir.options.point_interval_bytes.max(least));

        self.segment.set_listed_end(self.end);
        let aborted = self.segment.aborted_sum();
        let row = self.segment.indexes.sums().and_then(|sums| log.row_of(&self.end, sums));
        Point { offset: self.end.offset, snapshot, row: row.map(|row| Row { aborted, ..row }) }
    }
}

impl Log {
    /// Appends go on without points, but their index entries stay in memory, and the next roll will fail. So the log counts as failing.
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

    /// Handles the result of a write that only saves space or a later scan. The log goes on, unless its disk has failed.
    pub(crate) fn report_optional(&self, written: io::Result<()>) {
        let Err(error) = written else { return };
        let error = self.log_dir().write_error("index of a log", error);
        if !std::mem::replace(&mut self.lock_list().has_warned, true) {
            warn!(partition = %self.partition(), %error, "indexes cannot be written: a recovery of this log takes longer");
        }
    }

    fn store_if_active(&self, segment: &Segment, point: Option<Point>) -> io::Result<()> {
        let Some(files) = segment.indexes.lock_files() else { return Ok(()) };
        if segment.is_sealed() || self.log_dir().check().is_err() {
            return Ok(());
        }

        match point {
            Some(point) => self.store_point(&files, segment, &point),
            None => self.store_indexes(&files, segment).map(drop),
        }
    }

    fn store_point(&self, files: &FilesGuard<'_>, segment: &Segment, point: &Point) -> io::Result<()> {
        let log_dir = self.log_dir();
        let has_indexes = self.store_indexes(files, segment)?;

        // ORDER: a snapshot proves that the aborted transactions before it are on the disk, also to earlier versions.
        self.store_aborted(segment, point.offset)?;
        let path = SegmentFile::Snapshot.path(&self.directory(), point.offset);
        log_dir.volume.write_unless_full(&path, &point.snapshot)?;

        let mut list = self.lock_list();
        list.points.add(point.offset, log_dir.clock.elapsed());
        let appended = match &point.row {
            Some(row) if has_indexes => self.append_row(&mut list, row),
            _ => Ok(()),
        };
        let shortened = self.shorten_list(&mut list);
        drop(list);

        // Snapshots must not pile up while the list cannot be written.
        self.report_optional(shortened.and(self.remove_outdated_snapshots()));
        appended
    }

    /// Makes the `.txnindex` of a segment have the transactions that were aborted before `end`, durably. Without any there is no file.
    pub(crate) fn store_aborted(&self, segment: &Segment, end: i64) -> io::Result<()> {
        let bytes = segment.with_aborted(|all| {
            let count = all.partition_point(|aborted| aborted.last_offset < end);
            transactions::encode_index(all.get(..count).unwrap_or_default())
        });
        let Some(bytes) = bytes else { return Ok(()) };

        let volume = &self.log_dir().volume;
        let path = SegmentFile::TxnIndex.path(&self.directory(), segment.base_offset());
        if self.read_derived(SegmentFile::TxnIndex, segment.base_offset())? == bytes {
            return Ok(());
        }
        if bytes.is_empty() {
            gate::remove_other_file(volume, &path)?;
            return volume.sync_directory(&self.directory());
        }
        volume.write_atomically(&path, &bytes)
    }

    /// Removes the snapshots of points that are no longer needed. One at the start of a segment stays as long as that segment.
    pub(super) fn remove_outdated_snapshots(&self) -> io::Result<()> {
        let Some(segments) = self.segments() else { return Ok(()) };
        let first = first_offset(&segments).get();
        let outdated = self.lock_list().points.take_outdated(first, self.high_watermark().get());

        for at in outdated {
            if segments.binary_search_by_key(&at, |segment| segment.base_offset()).is_err() {
                remove_snapshot(self, at)?;
            }
        }
        Ok(())
    }

    /// Whether the caller should sync the log now, so that a recent point counts after a power failure.
    pub(crate) fn take_due_point_sync(&self) -> bool {
        let now = self.log_dir().clock.elapsed();
        let due = self.list.try_lock().and_then(|mut list| list.as_mut()?.points.take_due_sync(now));
        due.is_some_and(|offset| offset > self.recovery_point().get())
    }
}
