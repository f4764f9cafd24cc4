//! Provides what consumers with `isolation.level=read_committed` need: the last stable offset and the aborted
//! transactions.
//!
//! A transaction is *undecided* while it is open, and also after its end until the high watermark has passed
//! its marker. For example, a transaction has records from offset 10 on, and its marker at 14. While the high
//! watermark is between 10 and 14, the last stable offset is 10. It moves on when the high watermark reaches
//! 15.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use ketcd_base::types::{MaybeFuture, Offset};
use parking_lot::Mutex;

use crate::background::io_threads::Work;
use crate::error::ReadError;
use crate::format::offset;
use crate::partition_log::Log;
use crate::partition_log::writer_queue::Writing;
use crate::producers::transactions::{self, AbortedTransaction, Change, OngoingTransactions};
use crate::segment::{BlockingIo, Segment};

/// The length from which an append prunes the list of ended transactions. Pruning removes the transactions
/// whose marker is below the high watermark.
const ENDED_MAX: usize = 64;

/// The list of segments that a log had at one moment. [`Log::has_segments`] tells whether the log still has
/// that list.
#[derive(Debug)]
pub struct SegmentListVersion(Option<Arc<Vec<Arc<Segment>>>>);

/// The undecided transactions of a log: they are open, or the high watermark has not passed their marker.
#[derive(Debug)]
pub(crate) struct UnstableOffsets {
    /// The transactions are allocated only when the log has one, because most logs never do.
    transactions: Mutex<Option<Box<OngoingTransactions>>>,
    /// A lower bound of the first offset of the undecided transactions, which can be read without the lock.
    /// It is `i64::MAX` if there are none.
    from: AtomicI64,
}

impl UnstableOffsets {
    pub fn new(first: Option<i64>) -> Self {
        Self {
            transactions: Mutex::new(first.map(|first| Box::new(OngoingTransactions::new([first])))),
            from: first.unwrap_or(i64::MAX).into(),
        }
    }

    /// Returns the first offset of the first transaction that has no marker yet.
    pub fn first_open(&self) -> Option<i64> {
        self.transactions.lock().as_ref()?.first_open()
    }

    /// Returns the offset since which some transaction has been open at all times, or `None` if no
    /// transaction is open. The true offset may be lower, as [`OngoingTransactions::open_since`] explains.
    pub fn open_since(&self) -> Option<i64> {
        self.transactions.lock().as_ref()?.open_since()
    }
}

impl Log {
    /// Returns the end of the records that `read_committed` consumers may read. That is the high watermark,
    /// or the first offset of the first undecided transaction if that is lower. A transaction is undecided
    /// until the high watermark has passed its marker.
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

        // `first` is -1 if the log must be opened to find its transactions.
        offset(first.max(self.log_start_offset().get())).min(high_watermark)
    }

    /// Returns the present list of segments. [`Log::has_segments`] tells later whether the list has changed.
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

    /// Returns the aborted transactions with records in `from..to`, for consumers with `read_committed`
    /// (Kafka's `UnifiedLog.collectAbortedTransactions`).
    ///
    /// The result matches the records of an earlier read only if the list of segments has not changed since
    /// that read, because the cleaner removes aborted records together with their transactions.
    /// [`Log::has_segments`] checks that.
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

impl Writing<'_> {
    /// Records that a transaction begins or ends. The caller must do this before readers can see the batch.
    /// Returns the transaction if it was aborted.
    pub(crate) fn change_transactions(&self, change: Change) -> Option<AbortedTransaction> {
        let log = self.log;
        let mut locked = log.undecided.transactions.lock();
        let undecided = locked.get_or_insert_default();
        if let Change::Began(first_offset) = change {
            log.undecided.from.fetch_min(first_offset, Ordering::AcqRel);
        }
        // Computing the last stable offset prunes the ended transactions, but a follower may never compute
        // it. The high watermark may stay behind for many transactions, so the list is pruned only when its
        // length is a power of two.
        let count = undecided.ended_count();
        if count >= ENDED_MAX && count.is_power_of_two() && matches!(change, Change::Ended { .. }) {
            undecided.first(log.high_watermark().get());
        }
        undecided.apply(change)
    }
}

impl<W> Writing<'_, W> {
    /// Replaces the log's undecided transactions, when the log is opened or truncated.
    pub(crate) fn set_undecided(&self, mut transactions: OngoingTransactions) {
        let log = self.log;
        let mut undecided = log.undecided.transactions.lock();
        let first = transactions.first(log.high_watermark().get());
        *undecided = first.is_some().then(|| Box::new(transactions));
        log.undecided.from.store(first.unwrap_or(i64::MAX), Ordering::Release);
    }
}

/// Collects aborted transactions segment by segment, because a search may cover more segments than are loaded
/// at the same time.
struct AbortedSearch {
    offsets: Range<i64>,
    /// The search has collected the transactions whose markers lie before this offset. This is `None` when
    /// the search is complete.
    next: Option<i64>,
    found: Vec<AbortedTransaction>,
    /// Whether the `.txnindex` of a searched segment may lack a transaction, because the log has no checksum
    /// of that file (`Aborts::unconfirmed_before`).
    is_unconfirmed: bool,
}

impl AbortedSearch {
    const fn new(offsets: Range<i64>) -> Self {
        Self { next: Some(offsets.start), offsets, found: Vec::new(), is_unconfirmed: false }
    }

    /// Continues the search up to the first segment whose aborted transactions are not loaded. Asks for that
    /// segment to be opened only if the step began with it, so a step that has made progress succeeds. Also
    /// fails if the log is closed, or if a segment's aborted transactions are lost.
    fn step(&mut self, log: &Log) -> Result<(), BlockingIo> {
        let Some(next) = self.next else { return Ok(()) };
        let segments = log.segments_ref();
        let segments = segments.as_ref().ok_or(BlockingIo::Open)?;
        let first = segments.partition_point(|segment| segment.end_offset() <= next);

        let Range { start, end } = self.offsets;
        for (number, segment) in segments.iter().skip(first).enumerate() {
            self.is_unconfirmed |= segment.aborts.unconfirmed_before() > start;
            match segment.aborts.with_loaded(|all| transactions::select(all, start, end, &mut self.found)) {
                Some(true) => break,
                Some(false) => {}
                None if segment.aborts.are_lost() => {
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

    /// Completes the search, and restores the transactions that a `.txnindex` lacks. Waits for the disk.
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
