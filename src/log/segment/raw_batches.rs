//! Recognises batches in bytes that may be damaged, so that [`super::judge`] can find where the damage ends.
//! A batch is *good* if its header can be parsed and its CRC is correct. The functions here wait for the
//! disk.

use std::io;
use std::ops::Range;

use ketcd_base::sys::Map;
use ketcd_protocol::records::batch::{BATCH_HEADER_BYTES, BatchHeader, LOG_OVERHEAD_BYTES, MAGIC};

use super::index::PAGE_BYTES;
use super::scan::{next_position, read_ahead};

/// The position of the magic byte in a batch.
const MAGIC_AT: usize = 16;
/// The eight bytes of a small batch that an append stores last: most of its length, its leader epoch and its
/// magic byte. They are never all zeros in a complete batch, so zeros there show an interrupted append.
pub(crate) const STORED_LAST: Range<usize> = 9..MAGIC_AT + 1;
/// The number of bytes at the end of a batch that [`is_torn`] examines. In a complete batch, they are hardly
/// ever all zeros.
const TAIL_BYTES: usize = 8;

/// Returns the header at `position`, if it can be parsed. The rest of the batch may be damaged.
pub(crate) fn header_at(map: &Map, position: u32) -> Option<BatchHeader> {
    let start = position as usize;
    BatchHeader::parse(map.get(start..start + BATCH_HEADER_BYTES)?).ok()
}

/// Returns the header at `position`, if its batch is complete and has the correct CRC.
pub(super) fn good_batch(map: &Map, position: u32) -> io::Result<Option<BatchHeader>> {
    let Some(header) = header_at(map, position) else { return Ok(None) };
    Ok(has_checksum_of(map, position..next_position(position, &header), &header)?.then_some(header))
}

/// Whether `bytes` are a batch with the CRC in `header`. The length in `header` is ignored, because it may be
/// the damaged field.
fn has_checksum_of(map: &Map, bytes: Range<u32>, header: &BatchHeader) -> io::Result<bool> {
    let bytes = bytes.start as usize..bytes.end as usize;
    let Some(batch) = map.get(bytes.clone()).filter(|batch| batch.len() >= BATCH_HEADER_BYTES) else {
        return Ok(false);
    };
    let Ok(batch_length) = i32::try_from(batch.len() - LOG_OVERHEAD_BYTES) else { return Ok(false) };

    // Load the next header too, because the callers read it.
    map.populate(bytes.start..map.len().min(bytes.end + BATCH_HEADER_BYTES))?;
    Ok(BatchHeader { batch_length, ..*header }.verify_crc(batch).is_ok())
}

/// Returns the position and the header of the first good batch within `offsets` that follows the bad batch at
/// the position `bad`.
pub(super) fn next_good_batch(
    map: &Map,
    bad: u32,
    offsets: Range<i64>,
) -> io::Result<Option<(u32, BatchHeader)>> {
    let next = search(map, bad as usize + 1, &offsets)?;
    let Some(((found, _), header)) = next.zip(header_at(map, bad)) else { return Ok(next) };

    // The value of a record may itself contain Kafka batches. So a batch that was found inside the bad batch
    // counts only if the bad batch's CRC shows that it really ends there, and that its length is wrong.
    let end = next_position(bad, &header);
    if found >= end || has_checksum_of(map, bad..found, &header)? {
        return Ok(next);
    }
    search(map, end as usize, &offsets)
}

/// Returns the first good batch within `offsets`, trying each position from `at` on.
fn search(map: &Map, mut at: usize, offsets: &Range<i64>) -> io::Result<Option<(u32, BatchHeader)>> {
    let mut present = at;
    while at + BATCH_HEADER_BYTES <= map.len() {
        present = read_ahead(map, present, at + BATCH_HEADER_BYTES)?;
        // Skip quickly to the next magic byte, because most of the searched bytes are zeros.
        let last_start = present - BATCH_HEADER_BYTES;
        let magics = map
            .get(at + MAGIC_AT..last_start + MAGIC_AT + 1)
            .expect("the read-ahead ends within the map, and after the header at `at`");
        let Some(skipped) = magics.iter().position(|byte| *byte == MAGIC.cast_unsigned()) else {
            at = last_start + 1;
            continue;
        };

        let position = u32::try_from(at + skipped).expect("the map of a segment is shorter than 4 GiB");
        if let Some(header) = good_batch_within(map, position, offsets)? {
            return Ok(Some((position, header)));
        }
        at += skipped + 1;
    }
    Ok(None)
}

/// Returns the header at `position`, if its batch is good and lies within `offsets`. The damage may end
/// inside this batch's base offset, which the CRC does not cover, so the next header must not contradict that
/// offset.
fn good_batch_within(map: &Map, position: u32, offsets: &Range<i64>) -> io::Result<Option<BatchHeader>> {
    let is_within =
        |header: BatchHeader| offsets.start <= header.base_offset && header.next_offset() <= offsets.end;
    if !header_at(map, position).is_some_and(is_within) {
        return Ok(None);
    }

    Ok(good_batch(map, position)?.filter(|header| {
        header_at(map, next_position(position, header))
            .is_none_or(|next| next.base_offset >= header.next_offset())
    }))
}

/// Whether the bytes at `position` can be an interrupted append of the batch with the base offset `offset`. A
/// process that dies during an append leaves either the beginning of the batch up to the end of a page, or
/// any of its bytes without [`STORED_LAST`].
pub(super) fn is_torn(map: &Map, position: u32, offset: i64) -> bool {
    let are_zeros =
        |bytes: Range<usize>| map.get(bytes).is_none_or(|bytes| bytes.iter().all(|byte| *byte == 0));
    let start = position as usize;
    let header = header_at(map, position).filter(|header| header.base_offset == offset);
    let end = start + header.map_or(BATCH_HEADER_BYTES, |header| header.size_bytes());

    // One zero at the end proves nothing: most batches end with a zero, because their last record has no
    // headers.
    let last_page = (end - 1) / PAGE_BYTES * PAGE_BYTES;
    are_zeros(start + STORED_LAST.start..start + STORED_LAST.end)
        || are_zeros(last_page.max(end - TAIL_BYTES)..end)
}
