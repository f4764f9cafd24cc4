//! LZ4's frame format as used by Kafka's Java client (`KafkaLZ4BlockInputStream`).
//!
//! A frame: magic, flags, block size code, optional content size (8 bytes), header checksum; blocks (u32
//! length, bytes, optional checksum); an end mark of zero, optional content checksum. All little-endian.

use std::io::Write as _;

use lz4_flex::frame::{BlockMode, BlockSize, FrameDecoder, FrameEncoder, FrameInfo};

use super::compression::{CompressionError, OutputLimit};

const MAGIC: [u8; 4] = [0x04, 0x22, 0x4d, 0x18];
const VERSION_MASK: u8 = 0xc0;
const VERSION: u8 = 0x40;
const INDEPENDENT_BLOCKS: u8 = 0x20;
const BLOCK_CHECKSUMS: u8 = 0x10;
const CONTENT_SIZE: u8 = 0x08;
const CONTENT_CHECKSUM: u8 = 0x04;
/// The highest bit of a block's length: the block is not compressed.
const STORED: u32 = 1 << 31;
/// The header that the Java client and librdkafka write: independent blocks of at most 64 KiB, without
/// checksums.
const USUAL_HEADER: [u8; 7] = [0x04, 0x22, 0x4d, 0x18, 0x60, 0x40, 0x82];
const USUAL_BLOCK_BYTES: usize = 64 << 10;
/// Most blocks expand by less than this factor.
const USUAL_RATIO: usize = 8;

pub(crate) fn compress(data: &[u8]) -> Vec<u8> {
    // The settings of the Java client: blocks of 64 KiB, independent, no checksums, no content size.
    let info = FrameInfo::new().block_size(BlockSize::Max64KB).block_mode(BlockMode::Independent);
    let mut encoder = FrameEncoder::with_frame_info(info, Vec::with_capacity(data.len() / 2));
    // Without the flush, the crate adds the content size to a frame of one block.
    encoder.write_all(data).and_then(|()| encoder.flush()).expect("memory takes every write");
    encoder.finish().expect("memory takes every write")
}

pub(crate) fn decompress(
    data: &[u8],
    bound: &mut OutputLimit,
    output: &mut Vec<u8>,
) -> Result<(), CompressionError> {
    let frame = one_frame(data).map_err(|reason| bound.malformed(reason))?;
    if let Some(block) = only_block(frame)
        && append_small_block(block, bound, output)
    {
        return Ok(());
    }
    bound.read(FrameDecoder::new(frame), output)
}

/// The frame with a right header checksum. In message format 0, Kafka's checksum also covers the magic number
/// (KIP-57).
pub(super) fn with_header_checksum(frame: &[u8]) -> Vec<u8> {
    let has_size = frame.get(MAGIC.len()).is_some_and(|flags| flags & CONTENT_SIZE != 0);
    let end = MAGIC.len() + if has_size { 10 } else { 2 };
    let descriptor = frame.get(MAGIC.len()..end).unwrap_or_default();
    let [_, checksum, ..] = twox_hash::XxHash32::oneshot(0, descriptor).to_le_bytes();

    let mut corrected = frame.to_vec();
    if let Some(stored) = corrected.get_mut(end) {
        *stored = checksum;
    }
    corrected
}

/// The block of a complete frame that has the usual header and one compressed block.
fn only_block(frame: &[u8]) -> Option<&[u8]> {
    let (length, rest) = frame.strip_prefix(&USUAL_HEADER)?.split_first_chunk()?;
    let block = rest.strip_suffix(&[0; 4])?;
    (usize::try_from(u32::from_le_bytes(*length)) == Ok(block.len())).then_some(block)
}

/// The crate's frame decoder allocates and fills 64 KiB for each frame, which costs more than a batch of a
/// few records. Returns `false` if the block is larger than expected or malformed: that decoder then reads
/// it.
fn append_small_block(block: &[u8], bound: &mut OutputLimit, output: &mut Vec<u8>) -> bool {
    let from = output.len();
    let room = block.len().saturating_mul(USUAL_RATIO);
    if room > USUAL_BLOCK_BYTES || from + room > bound.limit_bytes {
        return false;
    }

    bound.make_room(output, room);
    output.resize(from + room, 0);
    let written = lz4_flex::block::decompress_into(block, output.get_mut(from..).unwrap_or_default());
    output.truncate(from + written.as_ref().map_or(0, |bytes| *bytes));
    written.is_ok()
}

/// The first frame in `data`, checked to be complete, because the crate accepts a missing end mark. Refuses
/// frames that Kafka's reader refuses and the crate would accept: other formats and versions, and dependent
/// blocks.
fn one_frame(data: &[u8]) -> Result<&[u8], &'static str> {
    const TRUNCATED: &str = "truncated frame";
    let (magic, rest) = data.split_first_chunk::<4>().ok_or(TRUNCATED)?;
    if *magic != MAGIC {
        return Err("not an lz4 frame");
    }
    let flags = *rest.first().ok_or(TRUNCATED)?;
    if flags & VERSION_MASK != VERSION {
        return Err("unknown frame version");
    }
    if flags & INDEPENDENT_BLOCKS == 0 {
        return Err("dependent blocks are not supported");
    }
    let optional = |flag: u8, bytes: usize| if flags & flag == 0 { 0 } else { bytes };
    // Flags, block size code, checksum of the header.
    let mut rest = rest.get(3 + optional(CONTENT_SIZE, 8)..).ok_or(TRUNCATED)?;
    loop {
        let (length, after) = rest.split_first_chunk::<4>().ok_or(TRUNCATED)?;
        let length = u32::from_le_bytes(*length);
        if length == 0 {
            let after = after.get(optional(CONTENT_CHECKSUM, 4)..).ok_or(TRUNCATED)?;
            return Ok(data.get(..data.len() - after.len()).unwrap_or_default());
        }
        let block = usize::try_from(length & !STORED).map_err(|_| TRUNCATED)?;
        rest = after.get(block.saturating_add(optional(BLOCK_CHECKSUMS, 4))..).ok_or(TRUNCATED)?;
    }
}
