//! The aborted transactions whose markers are in a segment.

use super::Segment;
use crate::log::format::index::FileSum;
use crate::log::producers::transactions::{AbortedTransaction, encode_index};

/// Where they are.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(in crate::log) enum Aborted {
    Loaded(Vec<AbortedTransaction>),
    /// In the `.txnindex`, which must have this sum if one is known.
    InFile(Option<FileSum>),
    /// Only the batches can tell.
    #[default]
    Unknown,
    /// Some were in a later segment whose file is missing, and may concern any earlier record.
    Lost,
}

impl Aborted {
    pub const NONE: Self = Self::Loaded(Vec::new());
}

/// The sum of the `.txnindex` with these transactions.
pub(in crate::log) fn sum_of(transactions: &[AbortedTransaction]) -> FileSum {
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
            Aborted::InFile(_) | Aborted::Unknown | Aborted::Lost => None,
        }
    }

    pub fn are_aborted_unknown(&self) -> bool {
        matches!(*self.aborted.lock(), Aborted::Unknown)
    }

    pub fn are_aborted_lost(&self) -> bool {
        matches!(*self.aborted.lock(), Aborted::Lost)
    }

    /// The sum that the `.txnindex` should have.
    pub fn aborted_sum(&self) -> Option<FileSum> {
        match &*self.aborted.lock() {
            Aborted::Loaded(transactions) => Some(sum_of(transactions)),
            Aborted::InFile(sum) => *sum,
            Aborted::Unknown | Aborted::Lost => None,
        }
    }

    /// Frees their memory. The `.txnindex` must be written.
    pub(super) fn unload_aborted(&self) {
        if self.with_aborted(<[_]>::is_empty) == Some(false) {
            self.set_aborted(Aborted::InFile(self.aborted_sum()));
        }
    }
}
