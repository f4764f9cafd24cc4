//! The four codecs in the formats of Kafka's clients, with limits against hostile input (rule X4).
//!
//! - gzip: one or more members.
//! - snappy: xerial's stream of blocks (as the Java client and this broker write), or one raw block (as
//!   librdkafka may write).
//! - lz4: the frame format with independent blocks, as in `KafkaLZ4BlockInputStream`.
//! - zstd: any level, with a window of at most 128 MiB, as in Kafka's reader.
//!
//! Decompression writes to a buffer that grows with the actual output. It stops at `max_bytes` and at
//! [`RATIO_MAX`], and all threads of the process share one budget ([`set_memory`]).

use std::borrow::Cow;
use std::cell::RefCell;
use std::io::{self, Read, Write};
use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use ketcd_base::types::enumeration;
use ketcd_base::types::memory::{HeldMemory, MemoryBudget};
use zstd::zstd_safe::{DCtx, DParameter, ResetDirective};

use super::{lz4, snappy};

/// The largest decompressed size of any batch, independent of the topic's configuration (rule X4).
pub const DECOMPRESSED_BYTES_MAX: usize = 256 << 20;

/// Maximum ratio of output to input, once the output is larger than [`RATIO_FREE_BYTES`]. Records of zeros
/// stay far below it unless a batch contains tens of megabytes of them.
pub const RATIO_MAX: usize = 1024;
/// The ratio is not checked for output up to this size.
pub const RATIO_FREE_BYTES: usize = 16 << 20;
/// Output up to this size is not counted against the budget: one thread decompresses one batch at a time.
pub const UNCOUNTED_BYTES: usize = 1 << 20;
/// Initial capacity of the output.
const STEP_BYTES_MIN: usize = 4 << 10;
thread_local! {
    /// Reused, because creating a decoder costs more than decompressing a small batch.
    static ZSTD: RefCell<DCtx<'static>> = RefCell::new(DCtx::create());
}

/// Largest window that is written, and that the reused decoders accept: 2^23 bytes.
const ZSTD_WINDOW_LOG_MAX: u32 = 23;
/// Largest window that is read: Kafka's Java client declares it at level 22.
const ZSTD_READ_WINDOW_LOG_MAX: u32 = 27;

enumeration! {
    /// The compression codec of a batch. The discriminant is the number in the batch's attributes.
    #[derive(Default)]
    pub enum Codec {
        /// No compression.
        #[default]
        None = 0 => "none",
        /// RFC 1952.
        Gzip = 1 => "gzip",
        /// Blocks in xerial's framing.
        Snappy = 2 => "snappy",
        /// LZ4's frame format.
        Lz4 = 3 => "lz4",
        /// RFC 8878 (KIP-110).
        Zstd = 4 => "zstd",
    }
}

impl Codec {
    /// The codec with this number in the attributes; `None` if undefined.
    pub fn from_id(id: u8) -> Option<Self> {
        Self::ALL.get(usize::from(id)).copied()
    }

    /// The number in the attributes.
    pub const fn id(self) -> u8 {
        self as u8
    }

    /// The codec with this name in `compression.type`. Topics use `uncompressed` for `none`.
    pub fn from_name(name: &str) -> Option<Self> {
        if name == "uncompressed" { Some(Self::None) } else { Self::named(name) }
    }
}

/// Why data cannot be decompressed.
#[derive(Debug, thiserror::Error)]
pub enum CompressionError {
    /// The output exceeds the limit or the allowed ratio, or declares to do so.
    #[error("{codec} data of {compressed_bytes} bytes expands to more than {limit_bytes} bytes")]
    TooLarge {
        codec: Codec,
        /// Size of the input.
        compressed_bytes: usize,
        /// The exceeded limit.
        limit_bytes: usize,
    },
    /// The data is invalid for the codec.
    #[error("{codec} data is malformed: {reason}")]
    Malformed {
        codec: Codec,
        /// The decoder's error.
        reason: String,
    },
}

/// Compresses `data`. `level` is the value of `compression.gzip.level` or `compression.zstd.level`, limited
/// to the codec's range; `None` is Kafka's default. LZ4 and snappy have no levels.
pub fn compress(codec: Codec, level: Option<i32>, data: &[u8]) -> Vec<u8> {
    match codec {
        Codec::None => data.to_vec(),
        Codec::Gzip => {
            let level =
                level.and_then(|level| u32::try_from(level).ok()).map_or(6, |level| level.clamp(1, 9));
            let buffer = Vec::with_capacity(data.len() / 2);
            let mut encoder = flate2::write::GzEncoder::new(buffer, flate2::Compression::new(level));
            encoder.write_all(data).and_then(|()| encoder.finish()).expect("memory takes every write")
        }
        Codec::Snappy => snappy::compress(data),
        Codec::Lz4 => lz4::compress(data),
        Codec::Zstd => {
            let levels = zstd::compression_level_range();
            let level = level.unwrap_or(3).clamp(*levels.start(), *levels.end());
            let mut buffer = Vec::with_capacity(data.len() / 2);
            let mut encoder = zstd::stream::write::Encoder::new(&mut buffer, level)
                .expect("a level in range makes an encoder");
            // The highest levels would choose windows that readers with a memory limit refuse.
            encoder
                .window_log(ZSTD_WINDOW_LOG_MAX.min(window_log(data.len())))
                .expect("a window in range is set");
            encoder.write_all(data).and_then(|()| encoder.finish()).expect("memory takes every write");
            buffer
        }
    }
}

/// Smallest zstd window that contains all of `bytes`, at least 1 KiB.
fn window_log(bytes: usize) -> u32 {
    (usize::BITS - bytes.saturating_sub(1).leading_zeros()).max(10)
}

/// Decompressed records, with their part of the memory budget.
#[derive(Debug)]
pub struct Decompressed<'a> {
    bytes: Cow<'a, [u8]>,
    _memory: Option<HeldMemory>,
}

impl Deref for Decompressed<'_> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes
    }
}

/// The budget if [`set_memory`] was not called: in tools and tests.
const MEMORY_BYTES_DEFAULT: usize = 1 << 30;

static MEMORY: OnceLock<Arc<MemoryBudget>> = OnceLock::new();

/// Sets the memory limit for all decompressed records of the process. One batch may use two thirds of it.
/// Has an effect only once, before the first decompression.
pub fn set_memory(total_bytes: usize) {
    // A second broker in the same process shares the budget.
    let _ = MEMORY.set(Arc::new(MemoryBudget::new(total_bytes, total_bytes / 3 * 2)));
}

/// The budget of the process.
pub fn memory() -> &'static Arc<MemoryBudget> {
    MEMORY.get_or_init(|| Arc::new(MemoryBudget::new(MEMORY_BYTES_DEFAULT, MEMORY_BYTES_DEFAULT / 2)))
}

/// Decompresses the records of a batch. For [`Codec::None`] it returns the input without a copy.
///
/// For output beyond [`UNCOUNTED_BYTES`] it blocks the thread while the budget of the process is exhausted.
/// Call it from a thread that may block, or with a `max_bytes` of at most [`UNCOUNTED_BYTES`].
///
/// Errors: [`CompressionError::TooLarge`] as soon as the output exceeds `max_bytes`, the ratio or the budget;
/// [`CompressionError::Malformed`] for invalid or truncated data.
///
/// # Cost
/// Memory: at most twice the output, and the decoder's own state (at most 8 MiB for zstd, 4 MiB for lz4).
pub fn decompress(codec: Codec, data: &[u8], max_bytes: usize) -> Result<Decompressed<'_>, CompressionError> {
    decompress_within(memory(), codec, data, max_bytes)
}

pub(crate) fn decompress_within<'a>(
    budget: &Arc<MemoryBudget>,
    codec: Codec,
    data: &'a [u8],
    max_bytes: usize,
) -> Result<Decompressed<'a>, CompressionError> {
    if codec == Codec::None && data.len() <= max_bytes {
        return Ok(Decompressed { bytes: Cow::Borrowed(data), _memory: None });
    }
    let mut output = Vec::new();
    let memory = decompress_into(budget, codec, data, max_bytes, &mut output)?;
    Ok(Decompressed { bytes: Cow::Owned(output), _memory: Some(memory) })
}

/// Decompresses the records of a batch into `output`, which is cleared first and may grow to `max_bytes`.
/// After an error, the content of `output` is undefined. The returned value holds the output's part of
/// `budget`, so drop it when the content is no longer needed. [`decompress`] describes the errors and when
/// the call blocks.
pub fn decompress_into(
    budget: &Arc<MemoryBudget>,
    codec: Codec,
    data: &[u8],
    max_bytes: usize,
    output: &mut Vec<u8>,
) -> Result<HeldMemory, CompressionError> {
    output.clear();
    let max_bytes = match codec {
        Codec::None => max_bytes,
        _ => max_bytes.min(budget.largest_bytes().max(UNCOUNTED_BYTES)),
    };
    let mut bound = OutputLimit::new(codec, data.len(), max_bytes, HeldMemory::new(Arc::clone(budget)));
    match codec {
        Codec::None if data.len() > max_bytes => Err(bound.too_large()),
        Codec::None => {
            output.extend_from_slice(data);
            Ok(())
        }
        Codec::Gzip => bound.read(flate2::bufread::MultiGzDecoder::new(data), output),
        Codec::Snappy => snappy::decompress(data, &mut bound, output),
        Codec::Lz4 => lz4::decompress(data, &mut bound, output),
        // The memory for its window is released immediately.
        Codec::Zstd if has_large_window(data) => {
            expand_zstd(&mut bound, &mut DCtx::create(), ZSTD_READ_WINDOW_LOG_MAX, data, output)
        }
        Codec::Zstd => ZSTD
            .with_borrow_mut(|context| expand_zstd(&mut bound, context, ZSTD_WINDOW_LOG_MAX, data, output)),
    }?;
    Ok(bound.memory)
}

fn expand_zstd(
    bound: &mut OutputLimit,
    context: &mut DCtx<'static>,
    window_log_max: u32,
    data: &[u8],
    output: &mut Vec<u8>,
) -> Result<(), CompressionError> {
    // Resets the decoder, because the last stream may have ended with an error.
    context
        .reset(ResetDirective::SessionAndParameters)
        .and_then(|_| context.set_parameter(DParameter::WindowLogMax(window_log_max)))
        .map_err(|code| bound.malformed(zstd::zstd_safe::get_error_name(code)))?;
    bound.read(zstd::stream::read::Decoder::with_context(data, context), output)
}

/// Whether the first frame declares a window above 2^[`ZSTD_WINDOW_LOG_MAX`] bytes (RFC 8878, 3.1.1.1).
fn has_large_window(frame: &[u8]) -> bool {
    let Some(descriptor) = frame.get(4) else { return false };
    let Some(window) = frame.get(5) else { return false };
    let is_single_segment = descriptor & 0x20 != 0;
    if is_single_segment {
        // The window is the whole content. Its size follows the id of the dictionary.
        let id_bytes = [0, 1, 2, 4].get(usize::from(descriptor & 3)).copied().unwrap_or(0);
        let size = frame.get(5 + id_bytes..).unwrap_or_default();
        let size = match descriptor >> 6 {
            2 => size.first_chunk().map(|size| u64::from(u32::from_le_bytes(*size))),
            3 => size.first_chunk().map(|size| u64::from_le_bytes(*size)),
            // Two bytes at most.
            _ => None,
        };
        return size.is_some_and(|size| size > 1 << ZSTD_WINDOW_LOG_MAX);
    }
    // The exponent in the upper five bits, the mantissa in the others.
    u32::from(window >> 3) + 10 + u32::from(window & 7 != 0) > ZSTD_WINDOW_LOG_MAX
}

/// The output limit of one decompression, and its part of the budget.
pub(crate) struct OutputLimit {
    codec: Codec,
    compressed_bytes: usize,
    pub(super) limit_bytes: usize,
    memory: HeldMemory,
}

impl OutputLimit {
    fn new(codec: Codec, compressed_bytes: usize, max_bytes: usize, memory: HeldMemory) -> Self {
        let ratio_bytes = RATIO_FREE_BYTES.max(compressed_bytes.saturating_mul(RATIO_MAX));
        Self { codec, compressed_bytes, limit_bytes: max_bytes.min(ratio_bytes), memory }
    }

    pub(crate) fn too_large(&self) -> CompressionError {
        let Self { codec, compressed_bytes, limit_bytes, .. } = *self;
        CompressionError::TooLarge { codec, compressed_bytes, limit_bytes }
    }

    pub(crate) fn malformed(&self, reason: impl ToString) -> CompressionError {
        CompressionError::Malformed { codec: self.codec, reason: reason.to_string() }
    }

    /// Reserves space in `output` for `more` bytes, at most one byte beyond the limit. Blocks while the
    /// budget is exhausted.
    pub(super) fn make_room(&mut self, output: &mut Vec<u8>, more: usize) {
        let needed = output.len() + more;
        let capacity = output.capacity();
        if needed <= capacity {
            return;
        }
        let grown = needed.max(capacity.saturating_mul(2).min(self.limit_bytes + 1));
        let counted = capacity.max(UNCOUNTED_BYTES);
        if grown > counted {
            self.memory.grow_blocking(grown - counted, self.limit_bytes.saturating_sub(counted) + 1);
        }
        output.reserve_exact(grown - output.len());
    }

    /// Appends the output of `decoder` to `output`, at most one byte beyond the limit.
    pub(crate) fn read(
        &mut self,
        mut decoder: impl Read,
        output: &mut Vec<u8>,
    ) -> Result<(), CompressionError> {
        let guess = self.compressed_bytes.saturating_mul(3).clamp(STEP_BYTES_MIN, UNCOUNTED_BYTES);
        loop {
            let spare = output.capacity() - output.len();
            let step = output.len().max(guess).max(spare).min(self.limit_bytes + 1 - output.len());
            self.make_room(output, step);
            let room = u64::try_from(step).unwrap_or(u64::MAX);
            let read: io::Result<usize> = decoder.by_ref().take(room).read_to_end(output);
            let read = read.map_err(|error| self.malformed(error))?;
            if output.len() > self.limit_bytes {
                return Err(self.too_large());
            }
            if read < step {
                return Ok(());
            }
        }
    }
}
