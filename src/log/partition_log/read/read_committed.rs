//! What consumers with `read_committed` need: the last stable offset and the aborted transactions.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use ketcd_base::types::{MaybeFuture, Offset};
use parking_lot::Mutex;

use crate::background::io_threads::Work;
use crate::error::ReadError;
use crate::format::offset;
use crate::partition_log::Log;
use crate::producers::transactions::{self, AbortedTransaction, Change, OngoingTransactions};
use crate::segment::{BlockingIo, Segment};

/// Committed transactions are removed from the list of ended ones when it is longer than this.
const ENDED_MAX: usize = 64;

/// A list of segments; see [`Log::segments_version`].
#[derive(Debug)]
pub struct SegmentListVersion(Option<Arc<Vec<Arc<Segment>>>>);

/// The transactions of a log whose outcome is not committed.
#[derive(Debug)]
pub(crate) struct UnstableOffsets {
    /// `None` until the log has a transaction, because most logs never get one.
    transactions: Mutex<Option<Box<OngoingTransactions>>>,
    /// A lower bound of their first offset; `i64::MAX` if there are none.
    from: AtomicI64,
}

impl UnstableOffsets {
    pub fn new(first: Option<i64>) -> Self {
        Self {
            transactions: Mutex::new(first.map(|first| Box::new(OngoingTransactions::new([first])))),
            from: first.unwrap_or(i64::MAX).into(),
        }
    }
}

impl Log {
    /// End of the records that `read_committed` consumers may read: the high watermark, or the first offset of the first transaction
    /// whose outcome is not committed.
    #[inline]
    pub fn last_stable_offset(&self) -> Offset {
        let high_watermark = self.high_watermark();
        if self.undecided.from.load(Ordering::Acquire) >= high_watermark.get() {
            return high_watermark;
        }
        self.first_undecided_before(high_watermark)
    }

    fn first_undecided_before(&self, high_watermark: Offset) -> Offset {
        let mut undecided = self.undecided.transactions.lock();
        let first = undecided.as_mut().and_then(|all| all.first(high_watermark.get())).unwrap_or(i64::MAX);
        self.undecided.from.store(first, Ordering::Release);
        drop(undecided);
        offset(first).max(self.log_start_offset()).min(high_watermark)
    }

    /// Applies a change of a transaction, before the batch is published. Returns the transaction if it was aborted.
    pub(crate) fn change_transactions(&self, change: Change) -> Option<AbortedTransaction> {
        let mut locked = self.undecided.transactions.lock();
        let undecided = locked.get_or_insert_default();
        if let Change::Began(first_offset) = change {
            self.undecided.from.fetch_min(first_offset, Ordering::AcqRel);
        }
        // A follower may never compute its last stable offset. The high watermark may stay behind for many transactions: the longer the list,
        // the less often it is pruned.
        let count = undecided.ended_count();
        if count >= ENDED_MAX && count.is_power_of_two() && matches!(change, Change::Ended { .. }) {
            undecided.first(self.high_watermark().get());
        }
        undecided.apply(change)
    }

    /// Replaces the undecided transactions, when the log is opened or truncated.
    pub(crate) fn set_undecided(&self, mut transactions: OngoingTransactions) {
        let mut undecided = self.undecided.transactions.lock();
        let first = transactions.first(self.high_watermark().get());
        *undecided = first.is_some().then(|| Box::new(transactions));
        self.undecided.from.store(first.unwrap_or(i64::MAX), Ordering::Release);
    }

    /// First offset of the first open transaction.
    pub(crate) fn first_undecided(&self) -> Option<i64> {
        self.undecided.transactions.lock().as_ref()?.first_open()
    }

    /// See [`OngoingTransactions::open_since`].
    pub(crate) fn undecided_since(&self) -> Option<i64> {
        self.undecided.transactions.lock().as_ref()?.open_since()
    }

    /// The present list of segments, to find out with [`Log::has_segments`] whether it has changed since.
    pub fn segments_version(&self) -> SegmentListVersion {
        SegmentListVersion(self.segments())
    }

    /// Whether the log still has the list of segments `seen`.
    pub fn has_segments(&self, seen: &SegmentListVersion) -> bool {
        match (seen, self.segments_ref().as_ref()) {
            (SegmentListVersion(Some(seen)), Some(now)) => Arc::ptr_eq(seen, now),
            _ => false,
        }
    }

    /// The aborted transactions with records in `from..to`, for consumers with `read_committed`
    /// (`UnifiedLog.collectAbortedTransactions`).
    ///
    /// They belong to records that were read before only if the list of segments has not changed since: the cleaner removes aborted records
    /// and their transactions together.
    pub fn aborted_transactions(
        self: &Arc<Self>,
        from: Offset,
        to: Offset,
    ) -> MaybeFuture<Result<Vec<AbortedTransaction>, ReadError>> {
        let mut search = AbortedSearch::new(from.get()..to.get());
        while search.next.is_some() {
            if search.step(self).is_err() || search.is_unconfirmed {
                return self.when_open(Work::Read, move |log| search.finish(log));
            }
        }
        MaybeFuture::Ready(Ok(search.found))
    }

    #[cfg(test)]
    pub(crate) fn ended_transactions(&self) -> usize {
        self.undecided.transactions.lock().as_ref().map_or(0, |all| all.ended_count())
    }
}

/// Collects aborted transactions segment by segment, because those of many segments are not in memory together.
struct AbortedSearch {
    offsets: Range<i64>,
    /// The markers before this offset are collected; `None` when all are.
    next: Option<i64>,
    found: Vec<AbortedTransaction>,
    /// Whether one of the segments may lack a transaction: see [`Segment::aborts_unconfirmed_before`].
    is_unconfirmed: bool,
}

impl AbortedSearch {
    const fn new(offsets: Range<i64>) -> Self {
        Self { next: Some(offsets.start), offsets, found: Vec::new(), is_unconfirmed: false }
    }

    /// Goes on up to the first segment that must be opened. Fails only if that is the next one.
    fn step(&mut self, log: &Log) -> Result<(), BlockingIo> {
        let Some(next) = self.next else { return Ok(()) };
        let segments = log.segments_ref();
        let segments = segments.as_ref().ok_or(BlockingIo::Open)?;
        let first = segments.partition_point(|segment| segment.end_offset() <= next);

        let Range { start, end } = self.offsets;
        for (number, segment) in segments.iter().skip(first).enumerate() {
            self.is_unconfirmed |= segment.aborts_unconfirmed_before() > start;
            match segment.with_aborted(|all| transactions::select(all, start, end, &mut self.found)) {
                Some(true) => break,
                Some(false) => {}
                None if segment.are_aborted_lost() => {
                    let reason = "a segment with aborted transactions is missing".into();
                    let lost = ReadError::Damaged {
                        segment: offset(segment.base_offset()),
                        position: segment.size_bytes(),
                        reason,
                    };
                    return Err(BlockingIo::Failed(lost));
                }
                None if number == 0 => return Err(BlockingIo::Segment(Arc::clone(segment))),
                None => {
                    self.next = Some(segment.base_offset());
                    return Ok(());
                }
            }
        }
        self.next = None;
        Ok(())
    }

    /// Waits for the disk.
    fn finish(mut self, log: &Log) -> Result<Vec<AbortedTransaction>, ReadError> {
        self.collect_rest(log)?;
        if !self.is_unconfirmed {
            return Ok(self.found);
        }

        log.restore_missing_aborts(self.offsets.clone())?;
        // This reader or another one may have restored transactions since they were collected.
        let mut again = Self::new(self.offsets);
        again.collect_rest(log)?;
        Ok(again.found)
    }

    fn collect_rest(&mut self, log: &Log) -> Result<(), ReadError> {
        while self.next.is_some() {
            log.retry(|| self.step(log))?;
        }
        Ok(())
    }
}
