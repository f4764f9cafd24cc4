//! The copy of a log during a move, in a directory called `<topic>-<partition>.<unique>-future`.
//!
//! Bytes below a segment's end never change. A segment that replaces another one (by cleaning or truncation)
//! has another id. So a segment is copied while it is written, and copied again if it was replaced.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::Arc;

use ketcd_base::sys::DataFile;
use ketcd_base::types::random;
use ketcd_base::warn;

use super::Stopped;
use crate::error::Unusable;
use crate::format::file_names::{
    DELETE_DIRECTORY_SUFFIX, FUTURE_DIRECTORY_SUFFIX, SegmentFile, aside_directory_name,
};
use crate::log_dir::LogDir;
use crate::log_dir::gate::Permit;
use crate::log_dir::on_disk::{write_epochs, write_topic_id};
use crate::partition_log::Log;
use crate::partition_log::location::Location;
use crate::partition_log::segment_list::SegmentList;
use crate::segment::Segment;
use crate::segment::rows::Header;

/// Bytes copied at a time.
pub const CHUNK_BYTES: usize = 1 << 20;

/// The files of a segment other than its records.
const SIDE_FILES: [SegmentFile; 4] =
    [SegmentFile::Index, SegmentFile::TimeIndex, SegmentFile::Snapshot, SegmentFile::TxnIndex];

/// A copy of a log. Its directory stays when this is dropped.
#[derive(Debug)]
pub struct Copy {
    pub to: Arc<LogDir>,
    pub directory: String,
    /// The copied segments by base offset.
    segments: BTreeMap<i64, Copied>,
    buffer: Vec<u8>,
}

/// One segment of the copy.
#[derive(Debug)]
struct Copied {
    /// [`Segment::id`] of the original.
    id: u32,
    position: u32,
    /// Open until the segment is copied completely.
    file: Option<DataFile>,
}

impl Copy {
    /// Creates the directory: from now on the move resumes after a restart. Waits for the disk.
    pub fn begin(log: &Log, to: &Arc<LogDir>) -> Result<Self, Unusable> {
        to.check()?;
        let unique = random::uuid().simple().to_string();
        let directory = aside_directory_name(log.partition(), &unique, FUTURE_DIRECTORY_SUFFIX);
        to.volume.create_directory(&directory).map_err(|error| to.write_error("copy of a log", error))?;
        Ok(Self { to: Arc::clone(to), directory, segments: BTreeMap::new(), buffer: Vec::new() })
    }

    /// Writes the partition metadata, and checks that the disk has enough space. Call it before the first
    /// [`Copy::catch_up`].
    ///
    /// Errors: [`Unusable`]; also if the new log directory already contains a log of that name.
    pub fn prepare(&self, log: &Log) -> Result<(), Unusable> {
        let failed = |error| self.to.write_error("copy of a log", error);
        if self.to.volume.file_size(&log.directory()).map_err(failed)?.is_some() {
            return Err(failed(ErrorKind::AlreadyExists.into()));
        }
        self.to.check_space(log.size_bytes())?;
        write_topic_id(&self.to.volume, &self.directory, log.topic_id()).map_err(failed)
    }

    /// Bytes of the log's segments that are not copied yet.
    pub fn missing_bytes(&self, segments: &[Arc<Segment>]) -> u64 {
        let missing = |segment: &Arc<Segment>| {
            let copied = self.segments.get(&segment.base_offset()).filter(|copied| copied.id == segment.id());
            u64::from(segment.size_bytes().saturating_sub(copied.map_or(0, |copied| copied.position)))
        };
        segments.iter().map(missing).sum()
    }

    /// Copies what the log has and the copy lacks, and syncs it. Calls `copied` after each chunk with the end
    /// offset and the number of bytes; an error from it ends the copy. `is_finished`: the active segment
    /// takes no more records, and its index files are written.
    pub fn catch_up(
        &mut self,
        log: &Log,
        is_finished: bool,
        mut copied: impl FnMut(i64, usize) -> Result<(), Stopped>,
    ) -> Result<(), Stopped> {
        let segments = log.segments().ok_or(Stopped::Changed)?;
        self.drop_all_but(&segments)?;
        for (number, segment) in segments.iter().enumerate() {
            // A sealed last segment may still become active again: its roll is not complete, and can fail.
            let is_final = is_finished || number + 1 < segments.len();
            let done = self.copy_segment(log, segment, is_final, &mut copied);
            match done {
                // The segment was truncated, cleaned or deleted during the copy.
                Err(Stopped::Failed(_)) if !log.has_segment(segment) => return Err(Stopped::Changed),
                done => done?,
            }
        }
        Ok(())
    }

    /// Adds the other files of the log. The caller holds the log's writer, and has called
    /// `Writing::finish_files` and [`Copy::catch_up`].
    pub fn finish(&self, log: &Log) -> Result<(), Stopped> {
        let failed = |error| self.to.write_error("copy of a log", error);
        // The producer state at the log's end.
        self.copy_file(log, SegmentFile::Snapshot, log.log_end_offset().get())?;
        write_epochs(&self.to.volume, &self.directory, &log.epoch_entries()).map_err(failed)?;
        self.copy_list(log).map_err(failed)?;
        Ok(())
    }

    /// Writes the log's `ketcd-segments` into the copy, with the header that the new log directory expects.
    fn copy_list(&self, log: &Log) -> std::io::Result<()> {
        // An error of the old disk must not count as a failure of the new disk. The copy can do without the
        // rows, but not without `removed_end` (rule F9), which the open log also has in memory.
        let mut rows = SegmentList::read(&log.location()).unwrap_or_default();
        let removed_end = Some(log.removed_end().get()).filter(|end| *end > 0);
        rows.notes.removed_end = rows.notes.removed_end.max(removed_end);

        let copy = Location {
            volume: Arc::clone(&self.to.volume),
            directory: self.directory.clone(),
            list_header: Header::new(log.topic_id(), self.to.stamp),
        };
        SegmentList::write_copy(&copy, &rows)
    }

    /// Removes the copy, unless it has replaced the log already.
    pub fn discard(self) {
        if self.directory.ends_with(FUTURE_DIRECTORY_SUFFIX) {
            self.to.remove_copy(&self.directory);
        }
    }

    /// Removes copies of segments that the log no longer has.
    fn drop_all_but(&mut self, segments: &[Arc<Segment>]) -> Result<(), Stopped> {
        let is_there =
            |base: i64, id: u32| segments.iter().any(|one| one.base_offset() == base && one.id() == id);
        let gone = self.segments.iter().filter(|(base, copied)| !is_there(**base, copied.id));
        let gone: Vec<i64> = gone.map(|(base, _)| *base).collect();
        let failed = |error| self.to.write_error("copy of a log", error);
        for base in gone {
            for kind in SegmentFile::ALL {
                self.to
                    .delete_file_now(&Permit::UNUSED, &kind.path(&self.directory, base))
                    .map_err(failed)?;
            }
            self.segments.remove(&base);
        }
        Ok(())
    }

    fn copy_segment(
        &mut self,
        log: &Log,
        segment: &Arc<Segment>,
        is_final: bool,
        copied: &mut impl FnMut(i64, usize) -> Result<(), Stopped>,
    ) -> Result<(), Stopped> {
        let failed = |error| self.to.write_error("copy of a log", error);
        let unreadable = |error| log.log_dir().write_error("read", error);
        let base = segment.base_offset();
        let (end_offset, end) = segment.tail();
        if !self.segments.contains_key(&base) {
            let path = SegmentFile::Log.path(&self.directory, base);
            let file = Some(self.to.volume.create_file(&path).map_err(failed)?);
            self.segments.insert(base, Copied { id: segment.id(), position: 0, file });
        }
        let Some(Copied { position, file: Some(file), .. }) = self.segments.get_mut(&base) else {
            return Ok(());
        };
        if *position < end {
            self.to.check_space(u64::from(end - *position))?;
            let source = open_source(log, segment).map_err(unreadable)?;
            while *position < end {
                let count = ((end - *position) as usize).min(CHUNK_BYTES);
                self.buffer.resize(count, 0);
                source.read_exact_at(&mut self.buffer, u64::from(*position)).map_err(unreadable)?;
                file.write_at(&self.buffer, u64::from(*position)).map_err(failed)?;
                *position += u32::try_from(count).expect("the chunk ends at or before `end`");
                copied(if *position == end { end_offset } else { base }, count)?;
            }
            file.sync().map_err(|error| self.to.fail("copy of a log", &error))?;
        }
        if is_final {
            self.copy_side_files(log, base)?;
        }
        Ok(())
    }

    /// Copies the other files of a segment that does not change any more, and closes the copy's file.
    fn copy_side_files(&mut self, log: &Log, base: i64) -> Result<(), Stopped> {
        for kind in SIDE_FILES {
            self.copy_file(log, kind, base)?;
        }
        let path = SegmentFile::Log.path(&log.directory(), base);
        let modified_ms = log.log_dir().volume.modified_ms(&path).ok().flatten();
        if let Some(copied) = self.segments.get_mut(&base)
            && let Some(file) = copied.file.take()
            && let Some(modified_ms) = modified_ms
        {
            // Retention uses the file's time for records without timestamps.
            file.set_modified_ms(modified_ms).map_err(|error| self.to.write_error("copy of a log", error))?;
        }
        Ok(())
    }

    /// Copies a small file that can be rebuilt, if it exists.
    fn copy_file(&self, log: &Log, kind: SegmentFile, at: i64) -> Result<(), Stopped> {
        let read = log.log_dir().volume.read(&kind.path(&log.directory(), at));
        let Some(bytes) = read.map_err(|error| log.log_dir().write_error("read", error))? else {
            return Ok(());
        };
        let path = kind.path(&self.directory, at);
        let written = match kind {
            // After a power failure, a short one of these would be believed.
            SegmentFile::TxnIndex | SegmentFile::TimeIndex => self.to.volume.write_atomically(&path, &bytes),
            _ => self.to.volume.write_rebuildable(&path, &bytes),
        };
        written.map_err(|error| self.to.write_error("copy of a log", error))?;
        Ok(())
    }
}

impl LogDir {
    /// Schedules the deletion of a copy's directory. Renames it immediately, because a restart would resume
    /// the move.
    pub fn remove_copy(&self, name: &str) {
        let unique = name.strip_suffix(FUTURE_DIRECTORY_SUFFIX).unwrap_or(name);
        let aside = format!("{unique}{DELETE_DIRECTORY_SUFFIX}");
        if let Err(error) = self.delete_directory(&Permit::UNUSED, name, aside, 0) {
            warn!(directory = %name, %error, "cannot remove the copy of a log");
        }
    }
}

fn open_source(log: &Log, segment: &Segment) -> io::Result<Arc<DataFile>> {
    // A swap renames files: wait until it ends, then check whether the segment was replaced.
    let _no_swap = log.hold_file_names();
    if segment.is_replaced() {
        return Err(ErrorKind::NotFound.into());
    }
    let path = SegmentFile::Log.path(&log.directory(), segment.base_offset());
    segment.file.handle().map_or_else(|| log.log_dir().volume.open_file(&path).map(Arc::new), Ok)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::*;
    use crate::tests::compacting::seal;
    use crate::tests::compacting::transactions::{data, marker};

    #[test]
    fn segment_whose_first_roll_failed_is_copied_completely() {
        let fixture = Fixture::new();
        let log = fixture.log(config());
        data(&log, 5, 0, &[("k", Some("aborted"))]);
        marker(&log, 5, false);
        let mut copy = Copy::begin(&log, &Arc::clone(&log.log_dir())).unwrap();
        let mut catch_up = |log: &Log| copy.catch_up(log, false, |_, _| Ok(())).unwrap();
        let active = Arc::clone(log.segments().unwrap().last().unwrap());
        // A roll that fails when it writes the index files.
        active.file.seal(active.size_bytes()).unwrap();
        catch_up(&log);
        active.file.unseal();
        append_ok(&log, batch(NOW, &[b"later"]));
        seal(&log);
        catch_up(&log);
        for kind in [SegmentFile::Log, SegmentFile::TxnIndex] {
            let read = |directory: &str| fixture.path().join(kind.path(directory, 0));
            let original = std::fs::read(read(&log.directory())).unwrap();
            assert!(!original.is_empty());
            assert_eq!(std::fs::read(read(&copy.directory)).unwrap(), original, "{kind:?}");
        }
    }
}
