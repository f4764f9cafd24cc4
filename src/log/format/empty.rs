//! Batches without records, which make readers skip offsets (`DefaultRecordBatch.writeEmptyHeader`).

use std::ops::Range;

use bytes::Bytes;
use ketcd_protocol::records::batch::BatchHeader;

/// Covers the offsets from `from` to before `to`, at most 2^31 - 1.
pub fn empty_batch(from: i64, to: i64, epoch: i32) -> Vec<u8> {
    let mut header = BatchHeader {
        base_offset: from,
        partition_leader_epoch: epoch,
        last_offset_delta: i32::try_from(to - from - 1).unwrap_or(i32::MAX),
        ..BatchHeader::EMPTY
    };
    header.write(&[])
}

/// Covers any number of offsets.
pub fn empty_batches(offsets: Range<i64>, epoch: i32) -> Vec<Bytes> {
    let end = offsets.end;
    let batch_at = |from: i64| empty_batch(from, end.min(from.saturating_add(i32::MAX.into())), epoch).into();
    offsets.step_by(i32::MAX as usize).map(batch_at).collect()
}
