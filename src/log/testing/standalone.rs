//! The producers and transactions of a log, without its files.

use ketcd_base::types::{LeaderEpoch, Producer};
use ketcd_protocol::records::batch::{BATCH_HEADER_BYTES, BatchHeader};
use ketcd_protocol::records::marker::EndMarker;

use crate::producers::Producers;
use crate::producers::transactions::{self, AbortedTransaction, Change, OngoingTransactions};
use crate::{AppendError, AppendOptions, VerificationGuard};

/// A batch and its number in the simulation.
#[derive(Debug, Clone)]
pub struct Stored {
    pub header: BatchHeader,
    pub marker: Option<EndMarker>,
    pub number: u64,
}

/// Applies every check and every change of state that an append does.
#[derive(Debug, Default)]
pub struct StandaloneLog {
    pub batches: Vec<Stored>,
    pub producers: Producers,
    undecided: OngoingTransactions,
    aborted: Vec<AbortedTransaction>,
}

impl StandaloneLog {
    /// The log of a replica that has these batches. All other state comes from them (rule T10).
    pub fn recovered(batches: Vec<Stored>) -> Self {
        let mut log = Self::default();
        for batch in batches {
            let change = log.producers.replay(&batch.header, batch.marker, 0);
            log.recorded(batch, change);
        }
        log
    }

    pub fn end(&self) -> i64 {
        self.batches.last().map_or(0, |batch| batch.header.next_offset())
    }

    pub fn verification_guard(&self, producer: Producer, epoch: LeaderEpoch) -> Option<VerificationGuard> {
        self.producers.verification_guard(producer, epoch)
    }

    /// Appends a batch. `body` is what follows its header. Returns the batch's first offset and the offset
    /// after it. If the batch repeats a stored batch, the offsets of the stored batch are returned.
    pub fn append(
        &mut self,
        mut header: BatchHeader,
        body: &[u8],
        number: u64,
        epoch: LeaderEpoch,
        options: AppendOptions,
    ) -> Result<(i64, i64), AppendError> {
        if let Some(stored) = self.producers.admit(&header, body, epoch, options)? {
            return Ok((stored.first_offset(), stored.last_offset + 1));
        }
        header.base_offset = self.end();
        header.partition_leader_epoch = epoch.get();
        let marker = if header.is_control() { EndMarker::read(&header, body) } else { None };
        let change = self.producers.record(&header, marker, 0);
        self.recorded(Stored { header, marker, number }, change);
        Ok((header.base_offset, header.next_offset()))
    }

    /// Appends the batch of a marker.
    pub fn append_marker(
        &mut self,
        batch: &[u8],
        epoch: LeaderEpoch,
        options: AppendOptions,
    ) -> Result<(i64, i64), AppendError> {
        let header = BatchHeader::parse(batch).unwrap();
        self.append(header, &batch[BATCH_HEADER_BYTES..], 0, epoch, options)
    }

    fn recorded(&mut self, batch: Stored, change: Option<Change>) {
        self.aborted.extend(change.and_then(|change| self.undecided.apply(change)));
        self.batches.push(batch);
    }

    /// The offset up to which a consumer with `read_committed` reads.
    pub fn last_stable_offset(&mut self, high_watermark: i64) -> i64 {
        self.undecided.first(high_watermark).unwrap_or(high_watermark).min(high_watermark)
    }

    /// The aborted transactions with records in `from..to`.
    pub fn aborted(&self, from: i64, to: i64) -> Vec<AbortedTransaction> {
        let mut found = Vec::new();
        transactions::select(&self.aborted, from, to, &mut found);
        found
    }
}
