//! Keeps the aborted transactions whose abort markers are in a segment. `read_committed` consumers need them
//! to skip aborted records. On the disk, they are in the segment's `.txnindex`.

use std::ops::Range;
use std::sync::atomic::{AtomicI64, Ordering};

use parking_lot::Mutex;

use crate::format::index::FileSum;
use crate::producers::transactions::{AbortedTransaction, encode_index};

/// The aborted transactions of a segment, or where to find them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Aborted {
    Loaded(Vec<AbortedTransaction>),
    /// The transactions are in the `.txnindex`. If a length and checksum are known, the file must match them.
    InFile(Option<FileSum>),
    /// A later segment, whose file is missing, had abort markers. They may concern any earlier record.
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

/// Returns the length and checksum of a `.txnindex` that has these transactions.
pub(crate) fn sum_of(transactions: &[AbortedTransaction]) -> FileSum {
    FileSum::of(&encode_index(transactions))
}

/// The aborted transactions whose markers are in one segment, and how far that list is known to be complete.
#[derive(Debug, Default)]
pub(crate) struct Aborts {
    transactions: Mutex<Aborted>,
    /// The `.txnindex` may lack transactions whose abort markers are before this offset. See
    /// [`Aborts::unconfirmed_before`].
    unconfirmed_before: AtomicI64,
    /// The offsets for which a reader has found that no aborted transaction is missing from the indexes. See
    /// [`Aborts::are_compared`].
    compared: Mutex<Range<i64>>,
}

impl Aborts {
    /// Adds an aborted transaction whose marker was just appended. It is never dropped, because the aborted
    /// transactions of an active segment are always loaded.
    pub fn add(&self, transaction: AbortedTransaction) {
        if let Aborted::Loaded(transactions) = &mut *self.transactions.lock() {
            transactions.push(transaction);
        }
    }

    /// Replaces the aborted transactions, or says where to find them.
    pub fn set(&self, aborted: Aborted) {
        *self.transactions.lock() = aborted;
    }

    /// Calls `read` with the segment's aborted transactions. Returns `None` if they are not loaded.
    pub fn with_loaded<T>(&self, read: impl FnOnce(&[AbortedTransaction]) -> T) -> Option<T> {
        match &*self.transactions.lock() {
            Aborted::Loaded(transactions) => Some(read(transactions)),
            Aborted::InFile(_) | Aborted::Lost => None,
        }
    }

    /// Replaces the segment's aborted transactions by the `rebuilt` list from a scan of the batches. Known
    /// transactions that end later than all rebuilt transactions stay, because their markers may have been
    /// appended during the scan.
    pub fn set_rebuilt(&self, mut rebuilt: Vec<AbortedTransaction>) {
        let last = rebuilt.last().map(|transaction| transaction.last_offset);
        let mut aborted = self.transactions.lock();
        if let Aborted::Loaded(known) = &*aborted {
            rebuilt.extend(known.iter().filter(|transaction| Some(transaction.last_offset) > last));
        }
        *aborted = Aborted::Loaded(rebuilt);
        drop(aborted);

        // ORDER: a reader that finds the transactions confirmed must get all of them.
        self.set_unconfirmed_before(0);
    }

    /// Returns the offset before which the segment's `.txnindex` may lack abort markers, because
    /// `ketcd-segments` has no checksum to verify that file with. The offset is 0 if no transaction can be
    /// missing.
    pub fn unconfirmed_before(&self) -> i64 {
        self.unconfirmed_before.load(Ordering::Acquire)
    }

    /// Sets [`Aborts::unconfirmed_before`], and forgets which offsets readers have compared.
    pub fn set_unconfirmed_before(&self, offset: i64) {
        self.unconfirmed_before.store(offset, Ordering::Release);
        self.note_compared(0..0);
    }

    /// Whether a reader has already found that the log lists every aborted transaction with records at these
    /// `offsets`. The offsets begin in this segment, and may end in a later segment.
    pub fn are_compared(&self, offsets: &Range<i64>) -> bool {
        let compared = self.compared.lock();
        compared.start <= offsets.start && offsets.end <= compared.end
    }

    /// Records that the log lists every aborted transaction with records at these `offsets`.
    pub fn note_compared(&self, offsets: Range<i64>) {
        *self.compared.lock() = offsets;
    }

    /// Whether abort markers were lost with a later segment ([`Aborted::Lost`]).
    pub fn are_lost(&self) -> bool {
        matches!(*self.transactions.lock(), Aborted::Lost)
    }

    /// Returns the length and checksum that the `.txnindex` should have, or `None` if they are not certain.
    pub fn sum(&self) -> Option<FileSum> {
        if self.unconfirmed_before() > 0 {
            return None;
        }

        match &*self.transactions.lock() {
            Aborted::Loaded(transactions) => Some(sum_of(transactions)),
            Aborted::InFile(sum) => *sum,
            Aborted::Lost => None,
        }
    }

    /// Frees the memory of the aborted transactions. The `.txnindex` must already be written.
    pub(super) fn unload(&self) {
        if self.with_loaded(<[_]>::is_empty) == Some(false) {
            self.set(Aborted::InFile(self.sum()));
        }
    }
}
