//! Opens the files of segments for readers. The functions here wait for the disk.
//!
//! A segment file that is missing, too short or unreadable becomes a [`Hole`]: the log reports its offsets as
//! damaged, and still serves the other segments.

use std::io::{self, ErrorKind};
use std::sync::Arc;

use ketcd_base::sys::DataFile;
use ketcd_base::types::MaybeFuture;

use crate::background::io_threads::Work;
use crate::error::ReadError;
use crate::format::file_names::SegmentFile;
use crate::partition_log::Log;
use crate::partition_log::recovery::replay::load_aborted;
use crate::segment::Segment;
use crate::segment::holes::{Hole, HoleKind};
use crate::segment::index::NotLoaded;

impl Log {
    /// Calls `open` while the files of `segment` cannot be renamed. If `open` finds the segment's file
    /// missing or unreadable, the segment becomes a hole. If the segment has left the log, a missing file is
    /// no error, and the caller must look at the log's segments again.
    pub(super) fn load(
        &self,
        segment: &Arc<Segment>,
        open: impl FnOnce() -> io::Result<()>,
    ) -> Result<(), ReadError> {
        let no_swap = self.hold_file_names();
        let opened = if segment.is_replaced() { Err(ErrorKind::NotFound.into()) } else { open() };
        drop(no_swap);

        let Err(error) = opened else { return Ok(()) };
        match error.kind() {
            // The segment has left the log meanwhile. The reader's next attempt sees the new segments.
            ErrorKind::NotFound if !self.has_segment(segment) => Ok(()),
            ErrorKind::NotFound => {
                if !segment.has_holes() {
                    self.note_all_missing_files(&error);
                }
                Err(self.note_bad_file(segment, HoleKind::MissingFile, &error))
            }
            ErrorKind::InvalidData => Err(self.note_bad_file(segment, HoleKind::UnreadableFile, &error)),
            _ => Err(self.log_dir().write_error("open of a segment", error).into()),
        }
    }

    /// Maps a sealed segment and its offset index, and loads its aborted transactions.
    pub(super) fn open_segment(&self, segment: &Arc<Segment>) -> io::Result<()> {
        let map = self.open_records(segment)?.map(segment.size_bytes() as usize)?;
        if segment.aborts.with_loaded(|_| ()).is_none() && !segment.aborts.are_lost() {
            load_aborted(self, &self.segments_to_replay()?, segment)?;
        }

        segment.set_map(map);
        self.load_index(segment, SegmentFile::Index, NotLoaded(0))
    }

    /// Returns the segments from which aborted transactions are rebuilt. A transaction may begin in an
    /// earlier segment than its marker, so a rebuild without them could be wrong. If the log was closed, the
    /// error is `NotFound`, which [`Log::load`] takes for a segment that has left the log.
    pub(super) fn segments_to_replay(&self) -> io::Result<Arc<Vec<Arc<Segment>>>> {
        self.segments().ok_or_else(|| ErrorKind::NotFound.into())
    }

    /// Loads the part of an index that a search has `needed`, and counts the new map against the limit of the
    /// log directory (rule S13). The caller holds the lock `swapping`.
    pub(super) fn load_index(
        &self,
        segment: &Arc<Segment>,
        kind: SegmentFile,
        needed: NotLoaded,
    ) -> io::Result<()> {
        // If the segment has left the log, the reader's next attempt finds the present segments.
        let Some(files) = segment.indexes.lock_files() else { return Ok(()) };

        self.index_files().load(&files, segment, kind, needed)?;
        self.log_dir().count_maps_of(segment);
        Ok(())
    }

    fn open_records(&self, segment: &Segment) -> io::Result<DataFile> {
        let path = SegmentFile::Log.path(&self.directory(), segment.base_offset());
        let size_before = segment.size_bytes();
        let file = self.log_dir().volume.open_file(&path).map_err(|error| match error.kind() {
            ErrorKind::PermissionDenied => io::Error::new(ErrorKind::InvalidData, error),
            _ => error,
        })?;

        // An append or a truncation may change the segment meanwhile.
        if file.size()? < u64::from(size_before.min(segment.size_bytes())) {
            return Err(io::Error::new(ErrorKind::InvalidData, "a segment is shorter than it was"));
        }
        Ok(file)
    }

    /// Returns the error for mapped pages that could not be loaded. If the file was cut or is gone, the
    /// segment becomes a hole. Otherwise the log directory fails, unless the error is temporary.
    pub(crate) fn read_failed(&self, segment: &Arc<Segment>, error: io::Error) -> ReadError {
        match self.load(segment, || self.open_records(segment).map(drop)) {
            Err(cut @ ReadError::Damaged { .. }) => cut,
            _ => self.log_dir().fail_unless_temporary("read", error).into(),
        }
    }

    /// Looks for missing files among all sealed segments, because an operator who deletes one segment file
    /// usually deletes several.
    fn note_all_missing_files(&self, error: &io::Error) {
        let _no_swap = self.hold_file_names();
        let segments = self.segments().unwrap_or_default();
        // ORDER: the first segment comes last. When its file is missing, the log start offset may move past
        // all missing segments that are known by then.
        for segment in segments.iter().rev().skip(1).filter(|segment| !segment.has_holes()) {
            let is_missing =
                self.open_records(segment).is_err_and(|error| error.kind() == ErrorKind::NotFound);
            if is_missing && self.has_segment(segment) {
                self.note_bad_file(segment, HoleKind::MissingFile, error);
            }
        }
    }

    fn note_bad_file(&self, segment: &Segment, kind: HoleKind, error: &io::Error) -> ReadError {
        let base = segment.base_offset();
        let reason = format!("{}: {error}", SegmentFile::Log.name(base));
        let hole = Hole {
            segment: base,
            bytes: 0..segment.size_bytes(),
            offsets: base..segment.end_offset(),
            kind,
            reason,
        };
        self.note_holes(segment, vec![hole.clone()]);
        hole.error()
    }

    /// Tries again to open the segment files that were missing or unreadable, and checks each file that can
    /// now be opened, for example because an operator has corrected its owner.
    pub fn retry_bad_files(self: &Arc<Self>) -> MaybeFuture<Result<(), ReadError>> {
        self.when_open(Work::Read, |log| {
            let is_of_file =
                |hole: &Hole| matches!(hole.kind, HoleKind::MissingFile | HoleKind::UnreadableFile);
            for segment in
                log.segments().unwrap_or_default().iter().filter(|segment| segment.size_bytes() > 0)
            {
                if segment.holes().iter().any(is_of_file)
                    && log.load(segment, || log.open_segment(segment)).is_ok()
                {
                    log.check(segment, 0..segment.size_bytes())?;
                }
            }
            Ok(())
        })
    }
}
