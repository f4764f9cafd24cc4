//! Aborted transactions and their markers during compaction (Kafka's `CleanedTransactionMetadata`).

use std::collections::{BTreeMap, HashSet};

use ketcd_protocol::records::batch::BatchHeader;
use ketcd_protocol::records::marker::Marker;

use crate::AbortedTransaction;

/// The state of transactions during a scan of whole batches from the start.
#[derive(Debug, Clone, Default)]
pub struct CleanedTransactions<'a> {
    /// Aborted transactions that begin later in the scan.
    aborted: &'a [AbortedTransaction],
    /// Open aborted transactions by producer, and whether the scan has seen a batch of them.
    aborting: BTreeMap<i64, bool>,
    /// Producers with batches of an open committed transaction.
    committing: HashSet<i64>,
}

impl<'a> CleanedTransactions<'a> {
    /// `aborted` is sorted by first offset.
    pub fn new(aborted: &'a [AbortedTransaction]) -> Self {
        Self { aborted, ..Self::default() }
    }

    /// Adds a data batch. Returns true if it belongs to an aborted transaction, so that its records can be
    /// removed.
    pub fn batch(&mut self, header: &BatchHeader) -> bool {
        self.begin_up_to(header.last_offset());
        if !header.is_transactional() {
            return false;
        }
        if let Some(seen) = self.aborting.get_mut(&header.producer_id) {
            *seen = true;
            return true;
        }
        self.committing.insert(header.producer_id);
        false
    }

    /// Adds a control batch; `marker` is `None` if its record was removed. Returns true if no batch of its
    /// transaction is left: the marker can then be removed after its delete horizon.
    pub fn marker(&mut self, header: &BatchHeader, marker: Option<Marker>) -> bool {
        self.begin_up_to(header.last_offset());
        match marker {
            None => true,
            Some(Marker::Abort) => !self.aborting.remove(&header.producer_id).unwrap_or_default(),
            Some(Marker::Commit) => !self.committing.remove(&header.producer_id),
            Some(Marker::Other) => false,
        }
    }

    fn begin_up_to(&mut self, offset: i64) {
        while let [next, later @ ..] = self.aborted
            && next.first_offset <= offset
        {
            self.aborted = later;
            self.aborting.entry(next.producer_id).or_default();
        }
    }
}
