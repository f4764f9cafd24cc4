//! Changes the offsets, the segments and the directory of a log, which only the holder of its writer may do.
//! The other modules build their operations on these methods of [`Writing`].

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ketcd_config::TopicConfig;

#[cfg(doc)]
use super::Log;
use super::recovery::damage::MissingPart;
use super::writer_queue::{WriterState, Writing};
use super::{are_in_order, contains};
use crate::error::Unusable;
use crate::format::offset;
use crate::log_dir::LogDir;
use crate::log_dir::gate::Permit;
use crate::removal_reason::RemovalReason;
use crate::segment::Segment;

impl<W> Writing<'_, W> {
    /// Returns the segments of the log, which must be open. No other thread can close it meanwhile.
    pub(super) fn open_segments(&self) -> Arc<Vec<Arc<Segment>>> {
        self.log.segments().expect("an open log has published its segments")
    }

    /// Replaces the log's segments. Waits until no other thread uses the index files of the segments that
    /// leave the log.
    pub(crate) fn set_segments(&self, segments: Option<Vec<Arc<Segment>>>) {
        let log = self.log;
        debug_assert!(
            segments.as_deref().is_none_or(are_in_order),
            "the segments of {} are out of order",
            log.partition
        );
        let new = segments.map(Arc::new);
        let old = log.segments.swap(new.clone()).unwrap_or_default();

        let staying = new.as_ref().map(|all| all.as_slice()).unwrap_or_default();
        for leaving in old.iter().filter(|segment| !contains(staying, segment)) {
            leaving.indexes.give_up_files();
        }
        if new.is_none() {
            log.list.close();
        }
        log.activate();
    }

    /// Adds `segment` as the last segment of the open log.
    pub(super) fn push_segment(&self, segment: Arc<Segment>) {
        let mut segments = self.open_segments().to_vec();
        segments.push(segment);
        self.set_segments(Some(segments));
    }

    /// Moves the log's end after an append of `size_bytes`, and tells the listener of [`Log::on_append`],
    /// unless that listener must wait for the sync.
    pub(super) fn publish_end(&self, end_offset: i64, size_bytes: usize, config: &TopicConfig) {
        let log = self.log;
        debug_assert!(end_offset >= log.log_end_offset().get(), "an append shortens {}", log.partition);
        log.log_end.store(end_offset, Ordering::Release);
        if config.flush_ack {
            log.syncs.unsynced_bytes.fetch_add(size_bytes, Ordering::AcqRel);
            return;
        }
        if let Some(listener) = log.appended.get() {
            listener(offset(end_offset), size_bytes);
        }
    }

    /// Returns a permit to remove the files before `end`. Fails if the log start offset is below `end`.
    pub(super) fn permit_before_start(&self, end: i64) -> Result<Permit, Unusable> {
        self.log.permit(RemovalReason::BeforeStart { start: self.log.log_start_offset() }, 0..end)
    }

    /// Raises the log start offset, and the high watermark with it, to `start_offset`.
    pub(super) fn set_log_start(&self, _: &Permit, start_offset: i64) {
        let log = self.log;
        log.log_start.fetch_max(start_offset, Ordering::AcqRel);
        log.high_watermark.fetch_max(start_offset, Ordering::AcqRel);
        log.activate();
    }

    /// Sets the offsets after the log was opened or truncated.
    pub(super) fn set_offsets(&self, start: i64, end: i64, recovery_point: i64) {
        let log = self.log;
        debug_assert!((0..=end).contains(&start), "the log begins at {start} and ends at {end}");
        debug_assert!(recovery_point <= end, "the log is synced to {recovery_point}, but ends at {end}");

        log.log_start.store(start, Ordering::Release);
        log.log_end.store(end, Ordering::Release);
        log.recovery_point.store(recovery_point, Ordering::Release);
        let high_watermark = log.high_watermark.load(Ordering::Acquire);
        log.high_watermark.store(high_watermark.max(start).min(end), Ordering::Release);
        log.recovered.store(true, Ordering::Release);
        log.activate();
    }
}

impl Writing<'_, WriterState> {
    /// Tells the listener of [`Log::on_damage`] which part of the log is missing. Waits for the disk.
    pub(super) fn report_damage(&self, error: &Unusable) {
        let log = self.log;
        let missing = matches!(error, Unusable::EndMissing { .. }).then(|| {
            let is_gone = matches!(log.log_dir().volume.list(&log.directory()), Ok(None));
            if is_gone { MissingPart::WholeLog } else { MissingPart::End }
        });
        if let Some(report) = log.damaged.get() {
            report(missing);
        }
    }

    /// Calls `rename`, which moves the log's files to the log directory `to`, and then makes `to` the log's
    /// directory.
    pub(crate) fn change_dir(
        &self,
        to: &Arc<LogDir>,
        rename: impl FnOnce() -> Result<(), Unusable>,
    ) -> Result<(), Unusable> {
        let log = self.log;
        // The first lock keeps other threads from syncing the old files instead of the new files. The second
        // lock keeps them from opening a file while its name changes.
        let _no_sync = log.syncs.running.lock();
        let _alone = log.swapping.write();
        rename()?;
        log.log_dir.swap(Arc::clone(to)).logs.fetch_sub(1, Ordering::Relaxed);
        to.logs.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    /// Panics if an open log breaks one of the invariants of [`Log`].
    ///
    /// The start, the end and the segments stand still. Other threads may raise the high watermark and the
    /// recovery point meanwhile, but only up to the end, which breaks no comparison here.
    pub(super) fn assert_invariants(&self) {
        let log = self.log;
        // A log that is not open may be damaged or not recovered, and then has only the offsets of
        // checkpoints.
        let WriterState::Open(writer) = &*self.writer else { return };
        let partition = &log.partition;

        // The last stable offset is in order whenever these offsets are. Computing it would forget ended
        // transactions, and a debug build must behave like a release build.
        let start = log.log_start.load(Ordering::Acquire);
        let high_watermark = log.high_watermark.load(Ordering::Acquire);
        let recovery_point = log.recovery_point.load(Ordering::Acquire);
        let end = log.log_end.load(Ordering::Acquire);
        assert!(
            [0, start, high_watermark, end].is_sorted(),
            "{partition} has the start {start}, the high watermark {high_watermark} and the end {end}"
        );
        assert!(recovery_point <= end, "{partition} is synced to {recovery_point}, but ends at {end}");

        let segments = self.open_segments();
        assert!(are_in_order(&segments), "the segments of {partition} are out of order");
        assert!(
            segments.last().is_some_and(|last| Arc::ptr_eq(last, &writer.segment)),
            "the writer of {partition} does not append to the last segment"
        );
    }
}
