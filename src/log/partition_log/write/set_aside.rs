//! Sets records aside before a truncation removes what may be their last copy.
//!
//! The records become a *stray*, which is a log that stays on the disk but is not served. An operator can
//! make a topic of a stray.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ketcd_base::types::{LeaderEpoch, MaybeFuture, Offset, TopicId, random};
use ketcd_base::warn;

use crate::background::io_threads::Work;
use crate::error::{FileError, Unusable};
use crate::format::file_names::{DELETE_DIRECTORY_SUFFIX, SegmentFile, aside_directory_name};
use crate::format::leader_epochs::Epochs;
use crate::format::offset;
use crate::log_dir::offset_checkpoints::Checkpoint;
use crate::log_dir::on_disk::{write_epochs, write_topic_id};
use crate::log_dir::strays::{SetAside, extent_on_disk, keep};
use crate::partition_log::Log;
use crate::partition_log::recovery::repair;
use crate::partition_log::writer_queue::{WriterState, Writing};
use crate::producers::transactions::OngoingTransactions;
use crate::removal_reason::RemovalReason;
use crate::segment::directory_files::DirectoryFiles;
use crate::segment::scan::map_segment;

/// The name that error messages give to the making of a stray.
const KEEP: &str = "keeping a log as a stray";

/// The reason that is given for keeping a whole log as a stray although its topic exists.
const LEADER_LACKS_RECORDS: &str = "the leader lacks committed records";

/// Says whether the records that a follower has, and its leader lacks, may have been acknowledged (rule F3).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Diverged {
    /// The leader of `epoch` has all records that were acknowledged with acks=all, so the diverging records
    /// can be removed.
    Uncommitted { epoch: LeaderEpoch },
    /// The winner of `election` may have lacked acknowledged records, so the diverging records are copied to
    /// a stray before they are removed.
    MaybeAcknowledged { election: LeaderEpoch },
}

impl Log {
    /// Restarts the log, empty, at the offset `at`, and keeps the old log on the disk as a stray.
    ///
    /// A follower does this when a leader was elected without its committed records, because the old log may
    /// be their last copy. An operator can make a topic of the stray.
    pub fn set_aside(self: &Arc<Self>, at: Offset) -> MaybeFuture<Result<(), Unusable>> {
        self.submit_as(Work::Rewrite, move |writing| {
            writing.rewrite(KEEP, |open| open.restart_keeping_stray(at))
        })
    }

    /// Truncates the log to `end`, for a follower whose log diverges from its leader's log.
    ///
    /// If the log was compacted beyond `end`, compaction may have removed records in favour of newer records
    /// that are now truncated. The log would then lack keys that the leader has. So such a log is kept as a
    /// stray and begins again, empty, at its log start offset, and the follower copies everything from the
    /// leader. If the leader's log begins elsewhere, rule F8 applies.
    pub fn truncate_diverged(
        self: &Arc<Self>,
        end: Offset,
        records: Diverged,
    ) -> MaybeFuture<Result<(), Unusable>> {
        self.submit_as(Work::Rewrite, move |writing| writing.truncate_or_keep(end, records))
    }

    /// Makes a stray of the first damaged segment and all later segments. Call it before those segments are
    /// cut, because the winner of `election` may lack their intact records. Does nothing if the log is not
    /// damaged, or if it has reached the epoch of that election.
    pub fn copy_damaged_to_stray(
        self: &Arc<Self>,
        election: LeaderEpoch,
    ) -> MaybeFuture<Result<(), Unusable>> {
        self.submit_as(Work::Rewrite, move |writing| {
            let log = writing.log;
            let damaged = match &*writing.writer {
                WriterState::Damaged(error) => match &**error {
                    Unusable::Corrupt(hole) => Some(offset(hole.segment)),
                    _ => None,
                },
                _ => log.holes().first().map(|hole| offset(hole.segment)),
            };
            let Some(base) = damaged else { return Ok(()) };
            writing.link_to_stray(base, election).map_err(|error| log.log_dir().write_error(KEEP, error))
        })
    }
}

impl Writing<'_, WriterState> {
    /// Truncates the log to `end` or keeps all of it as a stray, as [`Log::truncate_diverged`] describes.
    fn truncate_or_keep(&mut self, end: Offset, records: Diverged) -> Result<(), Unusable> {
        let log = self.log;
        self.open()?;
        let cleaned = log.cleaned_offset();
        if cleaned.is_none_or(|cleaned| cleaned <= end.get()) {
            let reason = match records {
                Diverged::Uncommitted { epoch } => {
                    RemovalReason::Divergence { epoch, high_watermark: log.high_watermark() }
                }
                Diverged::MaybeAcknowledged { election } => {
                    let copied = self.copy_to_stray(end.max(log.log_start_offset()), election);
                    RemovalReason::SetAside {
                        stray: copied.map_err(|error| log.log_dir().write_error(KEEP, error))?,
                    }
                }
            };
            return self.truncate(end, reason);
        }

        warn!(
            partition = %log.partition(),
            %end,
            cleaned,
            "the log was compacted beyond the end of the truncation: it is copied from the leader again"
        );
        let begin = end.min(log.log_start_offset());
        self.rewrite(KEEP, |open| open.restart_keeping_stray(begin))
    }

    /// Makes a stray of the segments from `base` on, unless the log has reached the epoch of `election`.
    fn link_to_stray(&self, base: Offset, election: LeaderEpoch) -> io::Result<()> {
        let log = self.log;
        let log_dir = log.log_dir();
        let last = extent_on_disk(&log_dir.volume, &log.directory())?.leader_epoch;
        if last >= election {
            return Ok(());
        }

        // If the log's directory is gone, no record is left to save. An error would block the repair forever.
        let mut bases = DirectoryFiles::read(&log_dir.volume, &log.directory())?.unwrap_or_default().bases;
        bases.retain(|other| *other >= base.get());
        let stray = log.topic_id().of_set_aside(last, election).of_copy_in(log_dir.directory_id);
        self.make_stray(stray, base.max(log.log_start_offset()), |to| self.link_segments(bases, to))
    }

    /// Copies the records from `start` on to a stray, and returns the stray's topic id.
    fn copy_to_stray(&self, start: Offset, election: LeaderEpoch) -> io::Result<TopicId> {
        let log = self.log;
        let last = log.epoch_of(offset(log.log_end_offset().get() - 1)).unwrap_or(LeaderEpoch(-1));
        let stray = log.topic_id().of_set_aside(last, election);
        self.make_stray(stray, start, |to| self.copy_records(start, to))?;
        Ok(stray)
    }

    /// Durably creates the stray with the id `stray`, unless it exists already. `fill` gets the name of a new
    /// directory, and writes the segments into it.
    fn make_stray(
        &self,
        stray: TopicId,
        start: Offset,
        fill: impl FnOnce(&str) -> io::Result<()>,
    ) -> io::Result<()> {
        let log = self.log;
        let log_dir = log.log_dir();
        let aside = SetAside { partition: log.partition(), topic: log.topic_id(), stray, start };

        if log_dir.volume.file_size(&aside.directory())?.is_none() {
            // The copy is made under the name of a deleted log, so that the broker's next start removes it if
            // it is incomplete.
            let unique = random::uuid().simple().to_string();
            let copy = aside_directory_name(log.partition(), &unique, DELETE_DIRECTORY_SUFFIX);
            log_dir.volume.create_directory(&copy)?;
            let copied = fill(&copy).and_then(|()| aside.finish(&log_dir, &copy));
            copied.inspect_err(|_| log_dir.finish_deletion(copy))?;
        }

        // ORDER: the stray's name is synced before the log loses a record.
        log_dir.volume.sync_directory("")
    }

    /// Hard-links or copies the segments at `bases` into the directory `to`, and syncs them.
    fn link_segments(&self, bases: impl IntoIterator<Item = i64>, to: &str) -> io::Result<()> {
        let volume = &self.log.log_dir().volume;
        for base in bases {
            let from = SegmentFile::Log.path(&self.log.directory(), base);
            let path = SegmentFile::Log.path(to, base);
            volume.link_or_copy(&volume.root().join(from), &path)?;
            volume.open_file(&path)?.sync()?;
        }
        Ok(())
    }

    /// Writes the batches from `start` on into the directory `to`. Only the batches of the first segment need
    /// disk space, because the later segments are hard-linked where that is possible.
    fn copy_records(&self, start: Offset, to: &str) -> io::Result<()> {
        let log = self.log;
        let volume = &log.log_dir().volume;
        let (cut, segments) =
            self.find_cut(start.get())?.zip(log.segments()).ok_or(io::ErrorKind::NotFound)?;

        let bytes = cut.position as usize..cut.target.size_bytes() as usize;
        let next = segments.get(cut.at + 1).map(|next| next.base_offset());
        if next != Some(cut.end_offset) {
            let map = map_segment(volume, &log.directory(), cut.target.base_offset())?;
            let file = volume.create_file(&SegmentFile::Log.path(to, cut.end_offset))?;
            repair::copy(&map, bytes, &file, &mut 0)?;
            file.sync()?;
        }

        self.link_segments(segments.iter().skip(cut.at + 1).map(|segment| segment.base_offset()), to)?;

        let mut epochs = Epochs::new(log.epoch_entries());
        epochs.truncate_from_end(log.log_end_offset().get());
        epochs.truncate_from_start(cut.end_offset);
        write_epochs(volume, to, epochs.entries())
    }
}

impl Writing<'_> {
    /// Keeps the whole log as a stray, and begins an empty log at `at` in a new directory.
    fn restart_keeping_stray(&mut self, at: Offset) -> Result<(), FileError> {
        let log = self.log;
        let log_dir = log.log_dir();
        // The log may be the last copy of its records, so all of it must be on the disk.
        self.finish_files()?;
        let _no_sync = log.syncs.running.lock();
        log.write_epochs()?;
        // The strays of all partitions of a topic get the same id, so that they can be adopted together.
        write_topic_id(&log_dir.volume, &log.directory(), log.topic_id().of_strays())?;
        if let Err(error) = keep(&log_dir, log.partition(), log.log_start_offset(), LEADER_LACKS_RECORDS) {
            // If the old id cannot be written back either, the broker's next start takes the log for a stray.
            let _ = write_topic_id(&log_dir.volume, &log.directory(), log.topic_id());
            return Err(error.into());
        }
        let stray = log.topic_id().of_strays();
        log.permit(RemovalReason::SetAside { stray }, log.log_start_offset().get()..self.writer.end.offset)?;

        // ORDER: the old log is safe as a stray before its offsets are forgotten. If an earlier step fails,
        // the next attempt must still find that the records are committed.
        log.store_offset(Checkpoint::RecoveryPoint, Offset::ZERO)?;
        self.limit_checkpoints(at.get())?;
        self.lower_known_end(0, at.get());
        log.store_offset(Checkpoint::LogStart, at)?;
        *self.writer = self.create(at.get())?;
        self.set_undecided(OngoingTransactions::default());
        self.set_segments(Some(vec![Arc::clone(&self.writer.segment)]));
        log.epochs.change(Epochs::clear);
        log.size_bytes.store(0, Ordering::Relaxed);
        Ok(())
    }
}
