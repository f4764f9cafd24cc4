//! Transactions in a log: which ones are undecided, and which ones were aborted (`ProducerStateManager`,
//! `TransactionIndex`).
//!
//! Everything here is derived from the batches: a transactional batch opens the transaction of its producer,
//! a marker ends it. Consumers with `read_committed` read up to the first undecided transaction, and skip the
//! records of the aborted ones.

use std::collections::BTreeSet;

use bytes::{Buf as _, BufMut as _};
use ketcd_protocol::records::batch::BatchHeader;

/// How a batch changes the transaction of its producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Change {
    /// The transaction begins at this offset.
    Began(i64),
    Ended {
        producer_id: i64,
        first_offset: i64,
        /// Offset of the marker.
        last_offset: i64,
        commits: bool,
    },
}

/// An aborted transaction (`AbortedTxn`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct AbortedTransaction {
    pub producer_id: i64,
    /// Offset of its first record.
    pub first_offset: i64,
    /// Offset of its marker.
    pub last_offset: i64,
    /// The last stable offset after the marker. No later entry of the index concerns a record below it.
    pub last_stable_offset: i64,
}

impl AbortedTransaction {
    /// Whether this batch has records of the transaction.
    pub fn has(&self, batch: &BatchHeader) -> bool {
        batch.is_transactional()
            && batch.producer_id == self.producer_id
            && (self.first_offset..self.last_offset).contains(&batch.base_offset)
    }
}

/// Size of an entry in `.txnindex`: version i16 = 0, then the four fields as i64, big-endian.
const ENTRY_BYTES: usize = 34;

/// Encodes a `.txnindex` file.
pub(crate) fn encode_index(aborted: &[AbortedTransaction]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(aborted.len() * ENTRY_BYTES);
    for one in aborted {
        bytes.put_i16(0);
        for field in [one.producer_id, one.first_offset, one.last_offset, one.last_stable_offset] {
            bytes.put_i64(field);
        }
    }
    bytes
}

/// Decodes the `.txnindex` of the segment from `base_offset` to `end_offset`; `None` if it is damaged.
pub(crate) fn decode_index(
    bytes: &[u8],
    base_offset: i64,
    end_offset: i64,
) -> Option<Vec<AbortedTransaction>> {
    let (entries, rest) = bytes.as_chunks::<ENTRY_BYTES>();
    let mut before = base_offset - 1;
    let mut aborted = Vec::with_capacity(entries.len());
    for entry in entries {
        let mut entry = entry.as_slice();
        let version = entry.get_i16();
        let one = AbortedTransaction {
            producer_id: entry.get_i64(),
            first_offset: entry.get_i64(),
            last_offset: entry.get_i64(),
            last_stable_offset: entry.get_i64(),
        };

        let is_sound = version == 0
            && (0..one.last_offset).contains(&one.first_offset)
            && (before + 1..end_offset).contains(&one.last_offset)
            && one.last_stable_offset <= one.last_offset + 1;
        if !is_sound {
            return None;
        }

        before = one.last_offset;
        aborted.push(one);
    }

    rest.is_empty().then_some(aborted)
}

/// The transactions that limit the last stable offset.
#[derive(Debug, Default)]
pub(crate) struct OngoingTransactions {
    /// First offsets of the open ones.
    open: BTreeSet<i64>,
    /// First and last offsets of those whose marker may not be committed yet.
    ended: Vec<(i64, i64)>,
    /// See [`OngoingTransactions::open_since`].
    open_since: Option<i64>,
}

impl OngoingTransactions {
    /// Open transactions that begin at these offsets.
    pub fn new(first_offsets: impl IntoIterator<Item = i64>) -> Self {
        let open: BTreeSet<i64> = first_offsets.into_iter().collect();
        Self { open_since: open.first().copied(), open, ended: Vec::new() }
    }

    /// The offset since which some transaction has been open at all times; `None` if none is open.
    /// Transactions that ended before [`OngoingTransactions::new`] are not known, so the true offset may be
    /// lower.
    pub fn open_since(&self) -> Option<i64> {
        if self.open.is_empty() { None } else { self.open_since }
    }

    /// First offset of the first open transaction.
    pub fn first_open(&self) -> Option<i64> {
        self.open.first().copied()
    }

    /// The number of transactions that ended and are still listed.
    pub const fn ended_count(&self) -> usize {
        self.ended.len()
    }

    /// Applies a change. Returns the transaction if it was aborted.
    pub fn apply(&mut self, change: Change) -> Option<AbortedTransaction> {
        match change {
            Change::Began(first_offset) => {
                self.open_since = self.open_since().or(Some(first_offset));
                self.open.insert(first_offset);
                None
            }
            Change::Ended { producer_id, first_offset, last_offset, commits } => {
                self.open.remove(&first_offset);
                self.ended.push((first_offset, last_offset));
                let last_stable_offset = self.first_open().unwrap_or(last_offset + 1);
                let aborted =
                    AbortedTransaction { producer_id, first_offset, last_offset, last_stable_offset };
                (!commits).then_some(aborted)
            }
        }
    }

    /// The first offset of the first transaction whose outcome is not committed at this high watermark.
    pub fn first(&mut self, high_watermark: i64) -> Option<i64> {
        self.ended.retain(|(_, last_offset)| *last_offset >= high_watermark);
        let ended = self.ended.iter().map(|(first_offset, _)| *first_offset);
        ended.chain(self.first_open()).min()
    }
}

/// Adds the transactions of `segment` that have records in `from..to` to `found`. Returns whether later
/// segments have none.
pub(crate) fn select(
    segment: &[AbortedTransaction],
    from: i64,
    to: i64,
    found: &mut Vec<AbortedTransaction>,
) -> bool {
    for one in segment {
        if one.last_offset >= from && one.first_offset < to {
            found.push(*one);
        }
        if one.last_stable_offset >= to {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    fn aborted(producer_id: i64, first_offset: i64, last_offset: i64) -> AbortedTransaction {
        AbortedTransaction { producer_id, first_offset, last_offset, last_stable_offset: last_offset + 1 }
    }

    #[test]
    fn index_has_kafkas_format_and_damage_is_found() {
        let all = [aborted(7, 3, 9), aborted(8, 5, 12)];
        let bytes = encode_index(&all);
        assert_eq!(bytes.len(), 68);
        assert_eq!(bytes[..10], [0, 0, 0, 0, 0, 0, 0, 0, 0, 7]);
        assert_eq!(decode_index(&bytes, 4, 13).unwrap(), all);
        assert_eq!(decode_index(&bytes[..60], 4, 13), None, "cut");
        assert_eq!(decode_index(&bytes, 4, 12), None, "a marker after the end");
        assert_eq!(decode_index(&bytes, 10, 13), None, "a marker before the segment");
        assert_eq!(decode_index(&encode_index(&[all[1], all[0]]), 4, 13), None, "order");
    }

    #[test]
    fn transaction_is_undecided_until_its_marker_is_committed() {
        let mut undecided = OngoingTransactions::default();
        undecided.apply(Change::Began(5));
        undecided.apply(Change::Began(8));
        let end = |producer_id, first_offset, last_offset, commits| Change::Ended {
            producer_id,
            first_offset,
            last_offset,
            commits,
        };
        assert_eq!(undecided.first(9), Some(5));
        assert_eq!(undecided.apply(end(1, 5, 9, true)), None);
        assert_eq!(undecided.first(9), Some(5), "the marker at 9 is not committed");
        assert_eq!(undecided.first(10), Some(8));
        assert_eq!(undecided.open_since(), Some(5), "a cut at 8 would open the first one again");
        let one = undecided.apply(end(2, 8, 11, false)).unwrap();
        assert_eq!((one.first_offset, one.last_stable_offset), (8, 12));
        assert_eq!((undecided.first(12), undecided.open_since()), (None, None));
    }
}
