//! Hides from consumers the empty batches with which a mirror covers the gaps of its source (rule M6).
//!
//! The source has no batch in such a gap, and some clients cannot read one: kafka-go fails at two in a row,
//! and KafkaJS repeats a fetch that returns nothing else. For example, a mirror has records at the offsets 0
//! and 9, and an empty batch from 1 to 8. A fetch at offset 1 returns the record at 9, as it does at the
//! source.

use bytes::Bytes;
use ketcd_base::types::Offset;
use ketcd_log::{AbortedTransaction, Read, ReadOptions};
use ketcd_protocol::records::batch::{BatchHeader, split};
use ketcd_replication::{Partition, PartitionError};

use super::read::read_with_aborted;

/// Works like [`read_with_aborted`], but returns a gap only if nothing readable follows it. The consumer then
/// needs that batch to reach the end.
///
/// It also reads on if it has found only the empty batches that compaction keeps for producers, because
/// kafka-go repeats a fetch that returns no record. The batches of other topics are not looked at.
#[inline]
pub(super) async fn read_for_consumer(
    partition: &Partition,
    mut from: Offset,
    mut options: ReadOptions,
    read_committed: bool,
) -> Result<(Read, Vec<AbortedTransaction>), PartitionError> {
    let (is_mirrored, is_compacted) = {
        let config = partition.log().config_ref();
        (config.has_copied_batches, config.cleanup_compact)
    };

    loop {
        let (mut read, aborted) = read_with_aborted(partition, from, options, read_committed).await?;
        if (is_mirrored || is_compacted)
            && let Some(end) = end_without_records(&read)
            && end < options.end
        {
            from = end;
            options.cursor = read.cursor;
            continue;
        }

        if is_mirrored
            && let Some(last_gap) = remove_gaps(&mut read)
            && read.size_bytes == 0
        {
            read.size_bytes = last_gap.len();
            read.chunks.push(last_gap);
        }
        return Ok((read, aborted));
    }
}

/// Returns the offset after the batches of `read`, if it has some and all of them are empty.
fn end_without_records(read: &Read) -> Option<Offset> {
    let mut end = None;
    for found in read.chunks.iter().flat_map(split) {
        let (header, _) = found.ok()?;
        if header.record_count > 0 {
            return None;
        }
        end = Offset::new(header.next_offset());
    }
    end
}

/// Removes the empty batches without a producer from `read`, and returns the last one. A chunk without such
/// a batch stays as it is, so it can still be sent with `sendfile`.
fn remove_gaps(read: &mut Read) -> Option<Bytes> {
    let mut last = None;
    for mut rest in std::mem::take(&mut read.chunks) {
        while let Some((position, header)) = first_gap(&rest) {
            let before = rest.split_to(position);
            read.chunks.extend(Some(before).filter(|before| !before.is_empty()));
            let gap = rest.split_to(header.size_bytes());
            read.size_bytes -= gap.len();
            last = Some(gap);
        }
        read.chunks.extend(Some(rest).filter(|rest| !rest.is_empty()));
    }
    last
}

/// Finds the first empty batch without a producer among whole `batches`, and returns its position.
fn first_gap(batches: &[u8]) -> Option<(usize, BatchHeader)> {
    let mut position = 0;
    loop {
        let header = BatchHeader::parse(batches.get(position..)?).ok()?;
        let end = position + header.size_bytes();
        if header.may_stand_for_lost_offsets() && end <= batches.len() {
            return Some((position, header));
        }
        position = end;
    }
}

#[cfg(test)]
mod tests {
    use ketcd_log::format::empty::empty_batch;

    use super::*;

    /// An empty batch that compaction has kept for its producer, as the source has it too.
    fn of_producer(base_offset: i64) -> Vec<u8> {
        BatchHeader { base_offset, last_offset_delta: 0, producer_id: 7, ..BatchHeader::EMPTY }.write(&[])
    }

    fn read_of(chunks: &[Vec<u8>]) -> Read {
        let size_bytes = chunks.iter().map(Vec::len).sum();
        Read { chunks: chunks.iter().cloned().map(Bytes::from).collect(), size_bytes, ..Read::default() }
    }

    #[test]
    fn read_goes_on_after_empty_batches_of_producers_too() {
        let end = |chunks: &[Vec<u8>]| end_without_records(&read_of(chunks)).map(Offset::get);
        let mut record =
            BatchHeader { base_offset: 4, last_offset_delta: 0, record_count: 1, ..BatchHeader::EMPTY };
        let empty = [of_producer(2), empty_batch(3, 4, 0)].concat();

        assert_eq!(end(&[empty_batch(1, 2, 0), empty.clone()]), Some(4));
        assert_eq!(end(&[empty, record.write(b"record")]), None);
        assert_eq!(end(&[]), None);
    }

    #[test]
    fn only_the_batches_without_records_and_producer_are_removed() {
        let mixed = [empty_batch(0, 2, 0), of_producer(2), empty_batch(3, 5, 0), empty_batch(5, 9, 0)];
        let mut read = read_of(&[mixed.concat(), of_producer(9)]);
        let untouched = read.chunks[1].as_ptr();

        assert_eq!(remove_gaps(&mut read).unwrap(), empty_batch(5, 9, 0));
        assert_eq!(read.chunks.concat(), [of_producer(2), of_producer(9)].concat());
        assert_eq!((read.size_bytes, read.chunks[1].as_ptr()), (read.chunks.concat().len(), untouched));
    }
}
