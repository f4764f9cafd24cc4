//! The *scrub*: reads the segments of an open log from start to end to find their *holes*, the ranges that
//! are damaged or missing. It finds damage in records that no consumer reads.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ketcd_base::types::MaybeFuture;

use crate::background::io_threads::Work;
use crate::error::{ReadError, Unusable};
use crate::partition_log::Log;
use crate::segment::scan::{Scan, ScanOptions, next_position, resume};
use crate::segment::{BlockingIo, Segment};

/// The number of bytes that the scrub checks in one step. It can pause or end between two steps.
const STRIDE_BYTES: u32 = 1 << 20;
/// A scrub that is pausing notices within this time that the broker is stopping.
const STOP_NOTICED_WITHIN: Duration = Duration::from_millis(100);

impl Log {
    /// Checks the segments that overlap `offsets`, on a storage thread. Afterwards [`Log::holes`] includes
    /// all holes of these segments.
    pub fn check_offsets(self: &Arc<Self>, offsets: Range<i64>) -> MaybeFuture<Result<(), ReadError>> {
        self.check_offsets_paced(offsets, |_| Some(Duration::ZERO))
    }

    /// Checks the segments that overlap `offsets` for holes, on a storage thread and at a limited rate.
    /// `pace` gets the number of bytes of each step, and returns the pause after that step. If it returns
    /// `None`, the check fails with [`Unusable::Closed`].
    pub fn check_offsets_paced(
        self: &Arc<Self>,
        offsets: Range<i64>,
        mut pace: impl FnMut(u32) -> Option<Duration> + Send + 'static,
    ) -> MaybeFuture<Result<(), ReadError>> {
        self.when_open(Work::Scrub, move |log| {
            log.scrub(offsets, &mut |bytes| pace(bytes).is_some_and(|pause| log.sleep_unless_stopped(pause)))
        })
    }

    /// Blocks this thread for `pause`. Returns false as soon as the broker stops.
    #[allow(clippy::disallowed_methods, reason = "the pause limits a rate, and waits for no event")]
    fn sleep_unless_stopped(&self, mut pause: Duration) -> bool {
        while !self.log_dir().stopped.load(Ordering::Acquire) {
            if pause.is_zero() {
                return true;
            }

            // An idle log would be closed, and the check would fail.
            self.touch();
            let step = pause.min(STOP_NOTICED_WITHIN);
            std::thread::sleep(step);
            pause -= step;
        }
        false
    }

    /// Checks the segments that overlap `offsets`, and records their holes. `goes_on` gets the number of
    /// bytes of each step, and may wait. If it returns false, the check fails with [`Unusable::Closed`].
    /// Waits for the disk.
    pub(crate) fn scrub(
        &self,
        offsets: Range<i64>,
        goes_on: &mut impl FnMut(u32) -> bool,
    ) -> Result<(), ReadError> {
        let segments = self.segments().ok_or_else(|| self.why_closed())?;
        let chosen = |segment: &&Arc<Segment>| {
            segment.base_offset() < offsets.end && offsets.start < segment.end_offset()
        };
        for segment in segments.iter().filter(chosen).filter(|segment| segment.size_bytes() > 0) {
            let scrub = SegmentScrub { log: self, segment };
            match scrub.run(goes_on) {
                // The segment has left the log. If the cleaner has replaced it, the cleaner has also checked
                // it.
                Err(_) if self.is_open() && !self.has_segment(segment) => {}
                Err(ReadError::Damaged { .. }) if segment.has_holes() => {}
                checked => checked?,
            }
        }
        Ok(())
    }
}

/// The scrub of one segment.
struct SegmentScrub<'a> {
    log: &'a Log,
    segment: &'a Arc<Segment>,
}

impl SegmentScrub<'_> {
    /// Checks the segment in steps, and records its holes. [`Log::scrub`] describes `goes_on`.
    fn run(&self, goes_on: &mut impl FnMut(u32) -> bool) -> Result<(), ReadError> {
        let Self { log, segment } = *self;
        if segment.file.is_sealed() {
            // An existing map stays readable after its file was removed, so the scan alone would not notice a
            // missing file.
            log.provide(BlockingIo::Segment(Arc::clone(segment)))?;
        }

        // The end is read only once, because the active segment may grow faster than it is checked.
        let (end_offset, size) = segment.tail();
        let gaps = log.may_have_gaps();
        let options = ScanOptions {
            verify_from: i64::MIN,
            gaps,
            end_offset,
            ..ScanOptions::known(segment.base_offset())
        };
        let mut found = Scan::of_empty(segment.base_offset());
        while found.end.position < size {
            let from = found.end.position;
            found = self.scan_stride(found, size, options)?;
            if !goes_on(found.end.position - from) {
                return Err(Unusable::Closed.into());
            }
            if found.end.position == from {
                break;
            }
        }

        let is_whole = found.end.position == size && (gaps || found.end.offset == end_offset);
        let has_known_epoch = log.latest_epoch().is_none_or(|latest| found.epoch <= latest);
        if is_whole
            && has_known_epoch
            && !segment.listed_end().is_some_and(|listed| listed.contradicts(&found.end))
        {
            return Ok(());
        }
        log.check(segment, 0..segment.size_bytes())
    }

    /// Continues a scan for [`STRIDE_BYTES`], or for one batch if that is larger.
    fn scan_stride(&self, found: Scan, size: u32, options: ScanOptions) -> Result<Scan, ReadError> {
        let Self { log, segment } = *self;
        // An idle log would be closed, and would forget the holes that were found.
        log.touch();
        let from = found.end.position;
        let map = log.retry(|| segment.map(size, size))?;
        if segment.size_bytes() < size || !log.has_segment(segment) {
            return Err(Unusable::Closed.into());
        }

        // Readers trust a checked batch while it is in the page cache. This scan loads evicted pages again,
        // which would hide from them that the pages were evicted.
        let stride_end = from.saturating_add(STRIDE_BYTES).min(size);
        segment.forget_checks_if_evicted(&map, from..stride_end);
        let first = log.retry(|| segment.header_at(&map, from, size));
        let end = first.map_or(stride_end, |first| next_position(from, &first).max(stride_end));

        let scanned = resume(&map.first(end as usize), found, options, |_, _| {});
        scanned.map_err(|error| log.read_failed(segment, error))
    }
}
