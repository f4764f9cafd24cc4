//! Validates a batch before it is appended, as Kafka's `LogValidator` and
//! `UnifiedLog.analyzeAndValidateRecords` do. It also changes the timestamps and the codec where the topic's
//! configuration requires that. Nothing here takes a lock of the log.

use std::cell::Cell;
use std::cmp::Ordering;
use std::sync::Arc;

use bytes::Bytes;
use ketcd_base::types::{Clock, Millis};
use ketcd_config::{CompressionType, TopicConfig};
use ketcd_protocol::records::batch::{BATCH_HEADER_BYTES, BatchError, BatchHeader, ProducedBatch};
use ketcd_protocol::records::compression::{self, Codec, CompressionError};
use ketcd_protocol::records::{self, RecordError, RecordView};

use crate::error::{AppendError, RecordRefusal, RefusedRecord};
use crate::{AppendOptions, Origin};

/// The bits of a batch's attributes that contain its codec.
const ATTRIBUTE_CODEC: i16 = 0x07;
/// The decompressed records of a batch may be this many times `max.message.bytes`.
const PLAIN_FACTOR: usize = 100;
/// A compressed batch that is larger than this is checked on a storage thread, because the calling thread has
/// other connections to serve.
const QUICK_BYTES_MAX: usize = 32 << 10;
/// The largest size to which a thread that serves connections decompresses a batch. A batch that exceeds it
/// is checked again on a storage thread.
pub(super) const QUICK_PLAIN_BYTES_MAX: usize = 256 << 10;
/// A thread keeps its buffer for decompressed records up to this size.
const BUFFER_KEPT_BYTES: usize = 4 << 20;
/// The largest number of refused records that a response lists. It is more than a producer normally puts into
/// one batch.
const REFUSED_RECORDS_MAX: usize = 10_000;
/// Kafka's value for "no timestamp", which is not checked against bounds.
const NO_TIMESTAMP: Millis = -1;
const NOT_ONE_BATCH: &str = "a produce request must have exactly one batch per partition";

/// The broker's readings of the time for one append, with which the timestamps of the records are checked or
/// replaced.
#[derive(Debug, Clone, Copy)]
pub(crate) struct BrokerTime {
    /// The time on which the brokers agree. It decides which timestamps are too old, so that a single clock
    /// that is ahead refuses no record (rule S15).
    pub agreed: Millis,
    /// The later of `agreed` and this machine's clock. It decides which timestamps are too new. After the
    /// machine has slept, its clients use the new time before the brokers have compared their clocks again.
    pub latest: Millis,
    /// The timestamp that the records get if the topic has `message.timestamp.type=LogAppendTime`.
    pub log_append_time: Millis,
}

impl BrokerTime {
    pub fn read(clock: &Clock, config: &TopicConfig) -> Self {
        let agreed = clock.latest_ms();
        let latest = agreed.max(clock.now_ms());
        // Few topics use LogAppendTime, so the other topics are spared another reading of the clock.
        let log_append_time = if config.log_append_time { clock.log_append_time_ms() } else { agreed };
        Self { agreed, latest, log_append_time }
    }
}

/// A validated batch. Its header has no offsets and no leader epoch yet.
#[derive(Debug, Clone)]
pub(crate) struct ValidatedBatch {
    /// The header that will be stored. The append fills in the base offset and the leader epoch.
    pub header: BatchHeader,
    /// The whole batch. When it is written, `header` replaces its first 61 bytes.
    pub batch: Bytes,
    /// The time that became the records' timestamp, if the topic has `message.timestamp.type=LogAppendTime`.
    pub log_append_time: Option<Millis>,
}

impl ValidatedBatch {
    /// Returns the records, which are the bytes after the header.
    pub fn body(&self) -> &[u8] {
        debug_assert!(self.batch.len() >= BATCH_HEADER_BYTES, "a validated batch has a whole header");
        self.batch.get(BATCH_HEADER_BYTES..).unwrap_or_default()
    }
}

/// Returns the header of `batch`, which must be exactly one batch.
///
/// # Errors
///
/// - [`AppendError::Corrupt`] if the header is malformed or the batch is cut short.
/// - [`AppendError::UnsupportedMagic`] if the batch is not in the format v2.
/// - [`AppendError::InvalidRecord`] if there is no batch or more than one, or if the record count is wrong.
pub(super) fn read_header(batch: &ProducedBatch) -> Result<BatchHeader, AppendError> {
    if batch.bytes.is_empty() {
        return Err(invalid(NOT_ONE_BATCH));
    }
    let header = batch.header.map_err(|error| match error {
        BatchError::BadMagic { magic } => AppendError::UnsupportedMagic { magic },
        BatchError::BadCount { .. } => invalid("record count and last offset delta disagree"),
        error => AppendError::Corrupt(error),
    })?;
    let have = batch.bytes.len();
    let need = header.size_bytes();
    match have.cmp(&need) {
        Ordering::Less => Err(AppendError::Corrupt(BatchError::Truncated { have, need })),
        Ordering::Greater => Err(invalid(NOT_ONE_BATCH)),
        Ordering::Equal => Ok(header),
    }
}

/// Runs [`check`] on a thread that serves connections. Returns `None` if the check would take too long there,
/// so that a storage thread must do it.
#[inline]
pub(super) fn check_if_cheap(
    records: &Bytes,
    header: BatchHeader,
    config: &TopicConfig,
    options: AppendOptions,
    now: BrokerTime,
) -> Option<Result<ValidatedBatch, AppendError>> {
    if is_heavy(&header, config, options.is_caller_busy) {
        return None;
    }

    let plain_bytes_max = plain_bytes_max(config).min(QUICK_PLAIN_BYTES_MAX);
    match check(records, header, config, options.origin, now, plain_bytes_max) {
        Err(AppendError::TooLargeDecompressed { .. }) => None,
        checked => Some(checked),
    }
}

/// Whether a storage thread should check the batch. That is the case if the batch must be recompressed, or if
/// it must be decompressed and either it is large or the caller is busy.
fn is_heavy(header: &BatchHeader, config: &TopicConfig, is_caller_busy: bool) -> bool {
    let Some(codec) = header.codec() else { return false };
    let is_large = is_caller_busy || header.size_bytes() > QUICK_BYTES_MAX;
    target_codec(header, codec, config) != codec
        || (codec != Codec::None && is_large && checks_records(header, codec, config))
}

/// Whether the records of a batch must be checked, and not only its header.
fn checks_records(header: &BatchHeader, codec: Codec, config: &TopicConfig) -> bool {
    codec == Codec::None
        || config.validation_full
        || config.cleanup_compact
        || config.max_decompressed_message_bytes < plain_bytes_max(config)
        || (!config.log_append_time && config.message_timestamp_before_max_ms != Millis::MAX)
        || target_codec(header, codec, config) != codec
}

/// Returns the largest allowed size of a batch's decompressed records, in bytes.
pub(crate) fn plain_bytes_max(config: &TopicConfig) -> usize {
    (config.max_message_bytes as usize).saturating_mul(PLAIN_FACTOR).min(compression::DECOMPRESSED_BYTES_MAX)
}

/// Checks the batch in `records`, whose header is `header`, and gives it the timestamps and the codec that
/// the topic requires. `plain_bytes_max` limits the size of the decompressed records.
///
/// # Cost
///
/// The check makes one pass for the CRC, decompresses the records into a buffer of the thread, and makes one
/// pass over the start of each record. With `log.validation=header`, compressed records are decompressed only
/// if another setting of the topic needs that.
pub(crate) fn check(
    records: &Bytes,
    header: BatchHeader,
    config: &TopicConfig,
    origin: Origin,
    now: BrokerTime,
    plain_bytes_max: usize,
) -> Result<ValidatedBatch, AppendError> {
    check_size(header.size_bytes(), config, origin)?;
    header.verify_crc(records).map_err(AppendError::Corrupt)?;
    check_fields(&header, origin)?;

    let codec = header.codec().ok_or_else(|| bad_compression("the codec is unknown"))?;
    debug_assert!(records.len() >= BATCH_HEADER_BYTES, "the CRC check has refused a batch that is cut short");
    let body = records.get(BATCH_HEADER_BYTES..).unwrap_or_default();
    let mut checked = ValidatedBatch { header, batch: records.clone(), log_append_time: None };
    let mut max_timestamp = header.max_timestamp;
    if checks_records(&header, codec, config) {
        with_plain(codec, body, plain_bytes_max, |plain| {
            max_timestamp = check_records(&header, plain, config, now)?;
            if codec != Codec::None && origin == Origin::Client {
                check_record_sizes(&header, plain, config.max_decompressed_message_bytes)?;
            }

            let target = target_codec(&header, codec, config);
            if target != codec {
                checked = recompress(&header, plain, target, config);
                check_size(checked.header.size_bytes(), config, origin)?;
            }
            Ok(())
        })?;
    } else {
        check_header_timestamps(&header, config, now)?;
    }

    stamp(&mut checked, max_timestamp, config, now);
    Ok(checked)
}

/// Calls `read` with the decompressed records, in a buffer that the thread reuses.
fn with_plain<T>(
    codec: Codec,
    body: &[u8],
    max_bytes: usize,
    read: impl FnOnce(&[u8]) -> Result<T, AppendError>,
) -> Result<T, AppendError> {
    thread_local! {
        static BUFFER: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
    }
    if codec == Codec::None {
        return read(body);
    }
    let mut buffer = BUFFER.take();
    let result =
        match compression::decompress_into(compression::memory(), codec, body, max_bytes, &mut buffer) {
            Ok(_memory) => read(&buffer),
            Err(CompressionError::TooLarge { limit_bytes, .. }) => {
                Err(AppendError::TooLargeDecompressed { max_bytes: limit_bytes })
            }
            Err(error) => Err(bad_compression(error)),
        };
    if buffer.capacity() <= BUFFER_KEPT_BYTES {
        BUFFER.set(buffer);
    }
    result
}

/// Refuses a batch that is too large. `max.message.bytes` applies only to clients. A coordinator's batch must
/// not be split, so only the segment size limits it.
pub(super) fn check_size(size_bytes: usize, config: &TopicConfig, origin: Origin) -> Result<(), AppendError> {
    let over = |max_bytes: u32| u32::try_from(size_bytes).map_or(true, |size| size > max_bytes);
    if origin == Origin::Client && over(config.max_message_bytes) {
        return Err(AppendError::TooLarge { size_bytes, max_bytes: config.max_message_bytes });
    }
    if over(config.segment_bytes) {
        return Err(AppendError::LargerThanSegment { size_bytes, max_bytes: config.segment_bytes });
    }
    Ok(())
}

fn check_record_sizes(header: &BatchHeader, plain: &[u8], max_bytes: usize) -> Result<(), AppendError> {
    // As in Kafka, the varint with the length of a record does not count.
    let size = |record: RecordView<'_>| {
        record.raw.len() - 1 - record.raw.iter().take_while(|byte| **byte >= 0x80).count()
    };
    let mut sizes = records::walk(plain, header.record_count).map_while(Result::ok).map(size);
    if plain.len() > max_bytes && sizes.any(|size| size > max_bytes) {
        return Err(invalid("a record is larger than max.decompressed.message.bytes"));
    }
    Ok(())
}

fn check_fields(header: &BatchHeader, origin: Origin) -> Result<(), AppendError> {
    if header.record_count <= 0 {
        return Err(invalid("a batch must have records"));
    }
    // The parser guarantees 0 <= count - 1 <= last offset delta.
    if header.record_count - 1 != header.last_offset_delta {
        return Err(invalid("record count and last offset delta disagree"));
    }
    if header.has_producer_id()
        && (header.producer_epoch < 0 || (header.base_sequence < 0 && !header.is_control()))
    {
        return Err(invalid("an idempotent batch has no sequence or no producer epoch"));
    }
    if origin == Origin::Client {
        if header.base_offset != 0 {
            return Err(invalid("the base offset of a produced batch must be 0"));
        }
        if header.is_control() {
            return Err(invalid("clients must not write control records"));
        }
    }
    Ok(())
}

/// Checks the records of a batch and returns their largest timestamp.
fn check_records(
    header: &BatchHeader,
    plain: &[u8],
    config: &TopicConfig,
    now: BrokerTime,
) -> Result<Millis, AppendError> {
    let summary = records::validate(header, plain).map_err(|error| match error {
        RecordError::OffsetDelta { .. } => invalid("offset deltas must count the records from 0"),
        RecordError::Count { .. } | RecordError::Trailing { .. } => {
            invalid("the record count in the header does not match the records")
        }
        _ => invalid("records are malformed"),
    })?;

    let lacks_key = config.cleanup_compact && summary.has_null_key && !header.is_control();
    let has_bad_timestamp = if config.log_append_time {
        header.has_log_append_time()
    } else {
        !is_in_bounds(summary.min_timestamp, config, now) || !is_in_bounds(summary.max_timestamp, config, now)
    };
    if lacks_key || has_bad_timestamp {
        let refused: Arc<[_]> = records::walk(plain, header.record_count)
            .map_while(Result::ok)
            .filter_map(|record| {
                let reason = refusal(header, &record, config, now)?;
                Some(RefusedRecord { index: record.offset_delta, reason })
            })
            .take(REFUSED_RECORDS_MAX)
            .collect();
        if !refused.is_empty() {
            return Err(AppendError::RefusedRecords(refused));
        }
    }

    Ok(summary.max_timestamp)
}

/// Returns why the topic refuses a record, or `None` if it accepts the record. The checks have the order of
/// Kafka's `LogValidator.validateRecord`.
fn refusal(
    header: &BatchHeader,
    record: &RecordView<'_>,
    config: &TopicConfig,
    now: BrokerTime,
) -> Option<RecordRefusal> {
    if config.cleanup_compact && record.key.is_none() && !header.is_control() {
        return Some(RecordRefusal::NoKey);
    }
    if config.log_append_time {
        return header.has_log_append_time().then_some(RecordRefusal::LogAppendTime);
    }
    let timestamp = header.base_timestamp.wrapping_add(record.timestamp_delta);
    (!is_in_bounds(timestamp, config, now))
        .then_some(RecordRefusal::TimestampOutOfRange { timestamp, now: now.latest })
}

/// Checks the two timestamps in the header, for a batch whose records are not read.
fn check_header_timestamps(
    header: &BatchHeader,
    config: &TopicConfig,
    now: BrokerTime,
) -> Result<(), AppendError> {
    let reason = if config.log_append_time {
        header.has_log_append_time().then_some(RecordRefusal::LogAppendTime)
    } else {
        [header.base_timestamp, header.max_timestamp]
            .into_iter()
            .find(|timestamp| !is_in_bounds(*timestamp, config, now))
            .map(|timestamp| RecordRefusal::TimestampOutOfRange { timestamp, now: now.latest })
    };
    reason.map_or(Ok(()), |reason| {
        Err(AppendError::RefusedRecords(Arc::new([RefusedRecord { index: 0, reason }])))
    })
}

fn is_in_bounds(timestamp: Millis, config: &TopicConfig, now: BrokerTime) -> bool {
    timestamp == NO_TIMESTAMP
        || (now.agreed.saturating_sub(timestamp) <= config.message_timestamp_before_max_ms
            && timestamp.saturating_sub(now.latest) <= config.message_timestamp_after_max_ms)
}

/// Sets the largest timestamp and the timestamp type in the header that will be stored.
fn stamp(checked: &mut ValidatedBatch, max_timestamp: Millis, config: &TopicConfig, now: BrokerTime) {
    let header = &mut checked.header;
    let (timestamp, log_append_time) =
        if config.log_append_time { (now.log_append_time, true) } else { (max_timestamp, false) };
    if header.max_timestamp != timestamp || header.has_log_append_time() != log_append_time {
        header.set_max_timestamp(timestamp, log_append_time);
        checked.log_append_time = log_append_time.then_some(now.log_append_time);
    }
}

/// Returns the codec with which the topic stores a batch that arrives with the codec `source`. Transaction
/// markers keep their codec.
fn target_codec(header: &BatchHeader, source: Codec, config: &TopicConfig) -> Codec {
    match config.compression {
        _ if header.is_control() => source,
        CompressionType::Producer => source,
        CompressionType::Uncompressed => Codec::None,
        CompressionType::Gzip => Codec::Gzip,
        CompressionType::Snappy => Codec::Snappy,
        CompressionType::Lz4 => Codec::Lz4,
        CompressionType::Zstd => Codec::Zstd,
    }
}

/// Compresses the records into a batch with another codec.
fn recompress(header: &BatchHeader, plain: &[u8], target: Codec, config: &TopicConfig) -> ValidatedBatch {
    let level = match target {
        Codec::Gzip => Some(config.compression_gzip_level),
        Codec::Lz4 => Some(config.compression_lz4_level),
        Codec::Zstd => Some(config.compression_zstd_level),
        Codec::None | Codec::Snappy => None,
    };
    let body = compression::compress(target, level, plain);
    let mut header = *header;
    header.attributes = (header.attributes & !ATTRIBUTE_CODEC) | i16::from(target.id());
    let batch = header.write(&body).into();
    ValidatedBatch { header, batch, log_append_time: None }
}

const fn invalid(reason: &'static str) -> AppendError {
    AppendError::InvalidRecord { reason }
}

fn bad_compression(reason: impl std::fmt::Display) -> AppendError {
    AppendError::BadCompression { reason: reason.to_string().into() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::config;

    #[test]
    fn clock_that_is_ahead_allows_its_own_time_and_the_agreed_one() {
        let config = TopicConfig {
            message_timestamp_before_max_ms: 10,
            message_timestamp_after_max_ms: 10,
            ..config()
        };
        let is_allowed = |timestamp| {
            is_in_bounds(timestamp, &config, BrokerTime { agreed: 100, latest: 900, log_append_time: 100 })
        };
        assert_eq!([89, 90, 910, 911].map(is_allowed), [false, true, true, false]);
    }
}
