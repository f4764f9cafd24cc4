//! The aborted transactions whose markers are in a segment.

use std::ops::Range;
use std::sync::atomic::Ordering;

use super::Segment;
use crate::format::index::FileSum;
use crate::producers::transactions::{AbortedTransaction, encode_index};

/// Where they are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Aborted {
    Loaded(Vec<AbortedTransaction>),
    /// In the `.txnindex`, which must have this sum if one is known.
    InFile(Option<FileSum>),
    /// Some were in a later segment whose file is missing, and may concern any earlier record.
    Lost,
}

impl Aborted {
    pub const NONE: Self = Self::Loaded(Vec::new());
}

impl Default for Aborted {
    fn default() -> Self {
        Self::NONE
    }
}

/// The sum of the `.txnindex` with these transactions.
pub(crate) fn sum_of(transactions: &[AbortedTransaction]) -> FileSum {
    FileSum::of(&encode_index(transactions))
}

impl Segment {
    /// Adds an aborted transaction whose marker was appended. Those of an active segment are always loaded.
    pub fn add_aborted(&self, transaction: AbortedTransaction) {
        if let Aborted::Loaded(transactions) = &mut *self.aborted.lock() {
            transactions.push(transaction);
        }
    }

    pub fn set_aborted(&self, aborted: Aborted) {
        *self.aborted.lock() = aborted;
    }

    /// Calls `read` with the aborted transactions, if they are loaded.
    pub fn with_aborted<T>(&self, read: impl FnOnce(&[AbortedTransaction]) -> T) -> Option<T> {
        match &*self.aborted.lock() {
            Aborted::Loaded(transactions) => Some(read(transactions)),
            Aborted::InFile(_) | Aborted::Lost => None,
        }
    }

    /// Replaces the aborted transactions by those that a scan of the batches has found. Later ones stay: their markers may have been appended
    /// during the scan.
    pub fn set_rebuilt_aborted(&self, mut rebuilt: Vec<AbortedTransaction>) {
        let last = rebuilt.last().map(|transaction| transaction.last_offset);
        let mut aborted = self.aborted.lock();
        if let Aborted::Loaded(known) = &*aborted {
            rebuilt.extend(known.iter().filter(|transaction| Some(transaction.last_offset) > last));
        }
        *aborted = Aborted::Loaded(rebuilt);
        drop(aborted);

        // ORDER: a reader that finds the transactions confirmed must get all of them.
        self.set_aborts_unconfirmed_before(0);
    }

    /// The segment's `.txnindex` may lack aborted transactions whose markers are before this offset, because `ketcd-segments` has no sum to
    /// check that file against. The offset is 0 if no transaction can be missing.
    pub fn aborts_unconfirmed_before(&self) -> i64 {
        self.aborts_unconfirmed_before.load(Ordering::Acquire)
    }

    pub fn set_aborts_unconfirmed_before(&self, offset: i64) {
        self.aborts_unconfirmed_before.store(offset, Ordering::Release);
        self.note_aborts_compared(0..0);
    }

    /// Whether a reader has already found that the log lists every aborted transaction with records at these `offsets`. They begin in this
    /// segment, and may end in a later one.
    pub fn are_aborts_compared(&self, offsets: &Range<i64>) -> bool {
        let compared = self.aborts_compared.lock();
        compared.start <= offsets.start && offsets.end <= compared.end
    }

    pub fn note_aborts_compared(&self, offsets: Range<i64>) {
        *self.aborts_compared.lock() = offsets;
    }

    pub fn are_aborted_lost(&self) -> bool {
        matches!(*self.aborted.lock(), Aborted::Lost)
    }

    /// The sum that the `.txnindex` should have, if that is certain.
    pub fn aborted_sum(&self) -> Option<FileSum> {
        if self.aborts_unconfirmed_before() > 0 {
            return None;
        }

        match &*self.aborted.lock() {
            Aborted::Loaded(transactions) => Some(sum_of(transactions)),
            Aborted::InFile(sum) => *sum,
            Aborted::Lost => None,
        }
    }

    /// Frees their memory. The `.txnindex` must be written.
    pub(super) fn unload_aborted(&self) {
        if self.with_aborted(<[_]>::is_empty) == Some(false) {
            self.set_aborted(Aborted::InFile(self.aborted_sum()));
        }
    }
}
