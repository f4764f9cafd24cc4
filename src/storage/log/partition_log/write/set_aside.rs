//! Keeps the records of a log as a stray, where a truncation would remove what may be their last copy.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ketcd_base::warn;

use crate::log::error::{FileError, Unusable};
use crate::log::format::leader_epochs::Epochs;
use crate::log::log_dir::offset_checkpoints::Checkpoint;
use crate::log::log_dir::on_disk::write_topic_id;
use crate::log::log_dir::strays::keep;
use crate::log::partition_log::Log;
use crate::log::partition_log::recovery::open::create;
use crate::log::partition_log::writer::Writer;
use crate::log::partition_log::writer_queue::WriterState;
use crate::log::producers::transactions::OngoingTransactions;
use crate::types::{MaybeFuture, Offset};

/// The name of the operation [`Log::set_aside`] in error messages.
const KEEP: &str = "keeping a log as a stray";

/// Why a log is kept although its topic exists.
const LEADER_LACKS_RECORDS: &str = "the leader lacks committed records";

impl Log {
    /// As [`Log::restart_at`], but keeps the old log as a stray: the leader was elected without its committed records, and this may be their
    /// last copy. An operator can make a topic of it.
    pub fn set_aside(self: &Arc<Self>, at: Offset) -> MaybeFuture<Result<(), Unusable>> {
        self.submit(move |log, state| {
            log.rewrite(state, KEEP, |writer| log.restart_keeping_stray(writer, at))
        })
    }

    /// Truncates the log to `end`, for a follower whose log diverges from its leader's. If compaction removed records because of newer ones that
    /// are truncated now, the log would lack keys that the leader has. Then it is kept as a stray and begins again, empty, at its log start:
    /// everything is copied from the leader. If the leader's log begins elsewhere, rule F8 applies.
    pub fn truncate_diverged(self: &Arc<Self>, end: Offset) -> MaybeFuture<Result<(), Unusable>> {
        self.submit(move |log, state| log.truncate_or_keep(state, end))
    }

    fn truncate_or_keep(self: &Arc<Self>, state: &mut WriterState, end: Offset) -> Result<(), Unusable> {
        let cleaned = self.cleaned_offset();
        if cleaned.is_none_or(|cleaned| cleaned <= end.get()) {
            return self.truncate(state, end);
        }
        warn!(partition = %self.partition(), %end, cleaned, "the log was compacted beyond the end of the truncation: it is copied from the leader again");
        let begin = end.min(self.log_start_offset());
        self.rewrite(state, KEEP, |writer| self.restart_keeping_stray(writer, begin))
    }

    fn restart_keeping_stray(self: &Arc<Self>, writer: &mut Writer, at: Offset) -> Result<(), FileError> {
        let log_dir = self.log_dir();
        // It may be the last copy: all of it must be on the disk.
        self.finish_files(writer)?;
        let _no_sync = self.syncs.running.lock();
        self.write_epochs()?;
        // The copies of all partitions have the same id, so that they can be adopted together.
        write_topic_id(&log_dir.volume, &self.directory(), self.topic_id().of_strays())?;
        if let Err(error) = keep(&log_dir, self.partition(), self.log_start_offset(), LEADER_LACKS_RECORDS) {
            // If this fails too, the next start takes the log for a stray.
            let _ = write_topic_id(&log_dir.volume, &self.directory(), self.topic_id());
            return Err(error.into());
        }
        // ORDER: the old log is safe before its offsets are forgotten: until then, the next attempt must find them committed.
        self.store_offset(Checkpoint::RecoveryPoint, Offset::ZERO)?;
        self.limit_checkpoints(at.get())?;
        self.lower_known_end(0, at.get());
        self.store_offset(Checkpoint::LogStart, at)?;
        *writer = create(self, at.get())?;
        self.set_undecided(OngoingTransactions::default());
        self.set_segments(Some(vec![Arc::clone(&writer.segment)]));
        self.change_epochs(Epochs::clear);
        self.size_bytes.store(0, Ordering::Relaxed);
        Ok(())
    }
}
