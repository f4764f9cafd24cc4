//! Finds out from a response to a fetch how the transaction of each batch has ended.

use std::collections::BTreeMap;

use bytes::Bytes;
use ketcd_operations::prelude::*;
use ketcd_protocol::records::batch::{BATCH_HEADER_BYTES, BatchHeader};
use ketcd_protocol::records::marker::EndMarker;

/// The state of the transaction of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum TransactionState {
    Committed,
    Aborted,
    /// The record is not below the last stable offset, and the response has no marker for it.
    Open,
    /// The transaction has ended after this response. Only a fetch with `read_committed` tells how.
    Unknown,
}

/// The state for each batch; `None` for markers and batches outside of transactions. `aborted` is what a
/// fetch with `read_committed` has returned: producer ids with the first offsets of their aborted
/// transactions.
pub fn states(
    batches: &[(BatchHeader, Bytes)],
    last_stable_offset: i64,
    aborted: Option<&[(i64, i64)]>,
) -> Vec<Option<TransactionState>> {
    let markers = batches.iter().filter(|(header, _)| header.is_control());
    let last_markers: BTreeMap<i64, i64> =
        markers.map(|(header, _)| (header.producer_id, header.base_offset)).collect();
    let without_marker = |header: &BatchHeader| {
        let begun = last_markers.get(&header.producer_id).copied().unwrap_or(i64::MIN)..=header.base_offset;
        let is_this =
            |(producer, first): &(i64, i64)| *producer == header.producer_id && begun.contains(first);
        match aborted {
            _ if header.base_offset >= last_stable_offset => TransactionState::Open,
            Some(aborted) if aborted.iter().any(is_this) => TransactionState::Aborted,
            Some(_) => TransactionState::Committed,
            None => TransactionState::Unknown,
        }
    };
    let mut next_markers = BTreeMap::new();
    let mut states = Vec::new();
    for (header, batch) in batches.iter().rev() {
        if header.is_control()
            && let Some(marker) = EndMarker::read(header, batch.get(BATCH_HEADER_BYTES..).unwrap_or_default())
        {
            let state = if marker.commits { TransactionState::Committed } else { TransactionState::Aborted };
            next_markers.insert(header.producer_id, state);
        }
        let state =
            || next_markers.get(&header.producer_id).copied().unwrap_or_else(|| without_marker(header));
        states.push((header.is_transactional() && !header.is_control()).then(state));
    }
    states.reverse();
    states
}
