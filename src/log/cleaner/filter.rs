//! Filters one batch during compaction, and encodes the kept records (Kafka's `Cleaner`,
//! `MemoryRecords.filterTo`).
//!
//! Pure functions on bytes. Offsets never change; a batch keeps its base and last offset, so that its
//! sequences do not change.
//!
//! A tombstone is *applied* when a cleaning has had its key in the map, and so has removed the older values
//! of that key. Only then does its batch get a *delete horizon*, which is `delete.retention.ms` later. A
//! consumer that has read an older value thus has that much time to reach the tombstone.
//!
//! A horizon in the dirty part of a log proves nothing about this log. Kafka and ketcd 0.6.0 also give one to
//! batches beyond the map, and a follower copies the horizons of its leader. So such a horizon never expires,
//! and is replaced when the batch is applied.

use std::collections::HashMap;

use bytes::Bytes;
use ketcd_base::types::Millis;
use ketcd_protocol::codec::varint;
use ketcd_protocol::records::batch::BatchHeader;
use ketcd_protocol::records::compression::Codec;
use ketcd_protocol::records::marker::Marker;
use ketcd_protocol::records::{self, RecordView, compression};

use super::offset_map::OffsetMap;
use super::transactions::CleanedTransactions;

const ATTRIBUTE_CODEC: i16 = 0x07;
const ATTRIBUTE_DELETE_HORIZON: i16 = 0x40;

/// The last record of a producer that is still active (`LastRecord`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LastRecord {
    /// Offset of its last record; `None` if the log has only a marker of it.
    pub last_offset: Option<i64>,
    pub epoch: i16,
}

/// The rules of one cleaning.
#[derive(Debug, Clone)]
pub struct Filter<'a> {
    pub map: &'a OffsetMap,
    /// Earlier cleanings have applied the records before this offset.
    pub first_dirty: i64,
    pub now: Millis,
    /// When the tombstones expire that this cleaning applies.
    pub delete_horizon: Millis,
    /// Active producers: the batch with the last sequence of each is kept, if necessary as an empty batch.
    pub producers: &'a HashMap<i64, LastRecord>,
    /// The end of the part that may be cleaned: its last batch is kept, if necessary as an empty batch, and
    /// later ones do not change.
    pub upper: i64,
    pub transactions: CleanedTransactions<'a>,
    /// Records that should be gone may stay in the log. Tombstones and markers are then kept, and get no
    /// delete horizon.
    pub has_left_records: bool,
    /// No tombstone or marker expires from this offset on, because a follower is copying the log (rule F9).
    pub kept_from: i64,
    /// The offset after the last batch with one that has expired.
    pub removed_end: Option<i64>,
    /// The earliest delete horizon of the applied tombstones and markers that are kept.
    pub next_horizon: Millis,
}

/// The result for one batch.
#[derive(Debug, PartialEq, Eq)]
pub enum BatchRetention {
    /// The batch is removed.
    Nothing,
    /// The batch is kept unchanged.
    Whole,
    /// The batch is replaced by one with this header and these bytes.
    Part(Box<BatchHeader>, Vec<u8>),
}

impl BatchRetention {
    /// Returns what is left of the batch with this `header` and these `bytes`.
    pub fn kept<'a>(
        &'a self,
        header: &'a BatchHeader,
        bytes: &'a [u8],
    ) -> Option<(&'a BatchHeader, &'a [u8])> {
        match self {
            Self::Nothing => None,
            Self::Whole => Some((header, bytes)),
            Self::Part(header, bytes) => Some((header, bytes)),
        }
    }
}

/// Reads the marker of a control batch; `None` if its record was removed.
pub fn marker(header: &BatchHeader, plain: &[u8]) -> Result<Option<Marker>, String> {
    match records::walk(plain, header.record_count).next() {
        None => Ok(None),
        Some(Ok(record)) => Ok(Some(Marker::of_key(record.key.unwrap_or_default()))),
        Some(Err(error)) => Err(error.to_string()),
    }
}

impl Filter<'_> {
    /// Decides what to keep of the next batch of the log. `bytes` is the whole batch; its CRC was checked.
    pub fn keep(&mut self, header: &BatchHeader, bytes: &[u8]) -> Result<BatchRetention, String> {
        if header.last_offset() >= self.upper {
            return Ok(BatchRetention::Whole);
        }
        let plain = records::plain(header, bytes)?;
        let is_control = header.is_control();
        let discardable = if is_control {
            self.transactions.marker(header, marker(header, &plain)?) && !self.has_left_records
        } else {
            self.transactions.batch(header)
        };
        // Markers are removed like tombstones: a fixed time after the last batch of their transaction was
        // removed (KIP-534).
        let discard = discardable && (!is_control || self.expires(header));

        // One flag for each record: a list of the records themselves can be ten times as large as the batch.
        let mut is_kept = Vec::new();
        let mut has_tombstone = false;
        if !discard {
            for record in records::walk(&plain, header.record_count) {
                let record = record.map_err(|error| error.to_string())?;
                let keeps = is_control || self.keeps_record(header, &record);
                has_tombstone |= keeps && record.value.is_none();
                is_kept.push(keeps);
            }
        }
        if !is_kept.contains(&true) {
            let stays = self.is_last_of_producer(header) || header.next_offset() == self.upper;
            if !stays {
                return Ok(BatchRetention::Nothing);
            }
            if header.record_count == 0 {
                return Ok(BatchRetention::Whole);
            }
            return Ok(empty(header));
        }
        let horizon = self.horizon_of(header, has_tombstone || (discardable && is_control));
        if !is_kept.contains(&false) && horizon == header.delete_horizon_ms() {
            return Ok(BatchRetention::Whole);
        }
        let all = records::walk(&plain, header.record_count).map_while(Result::ok);
        rebuild(header, all.zip(is_kept).filter_map(|(record, keeps)| keeps.then_some(record)), horizon)
    }

    /// Returns the delete horizon that a batch has after this cleaning. `can_expire` says whether the batch
    /// keeps a tombstone, or is the marker of a transaction without records.
    fn horizon_of(&mut self, header: &BatchHeader, can_expire: bool) -> Option<Millis> {
        let is_applied = header.last_offset() <= self.map.latest_offset() && !self.has_left_records;
        if !is_applied {
            return header.delete_horizon_ms();
        }
        // A follower can have a marker with its leader's horizon, and still have records of that transaction.
        if !can_expire {
            return if header.is_control() { None } else { header.delete_horizon_ms() };
        }

        let horizon = self.trusted_horizon(header).unwrap_or(self.delete_horizon);
        self.next_horizon = self.next_horizon.min(horizon);
        Some(horizon)
    }

    /// Returns the delete horizon of a batch that an earlier cleaning of this log has applied.
    fn trusted_horizon(&self, header: &BatchHeader) -> Option<Millis> {
        if header.last_offset() < self.first_dirty { header.delete_horizon_ms() } else { None }
    }

    /// `Cleaner.shouldRetainRecord`.
    fn keeps_record(&mut self, header: &BatchHeader, record: &RecordView<'_>) -> bool {
        let offset = header.base_offset + i64::from(record.offset_delta);
        if offset > self.map.latest_offset() {
            return true;
        }
        // A record without a key is older than the topic's compaction policy.
        let Some(key) = record.key else { return false };
        let is_newest = self.map.get(key).is_none_or(|newest| offset >= newest);
        is_newest && (record.value.is_some() || self.has_left_records || !self.expires(header))
    }

    /// Whether a tombstone or the marker of this batch is removed, which is then noted.
    fn expires(&mut self, header: &BatchHeader) -> bool {
        let is_due = self.trusted_horizon(header).is_some_and(|horizon| horizon <= self.now);
        if !is_due || header.next_offset() > self.kept_from {
            return false;
        }
        self.removed_end = Some(header.next_offset());
        true
    }

    /// Whether the batch contains the last sequence of a producer, or the last epoch of a producer that has
    /// only a marker.
    fn is_last_of_producer(&self, header: &BatchHeader) -> bool {
        if !header.has_producer_id() {
            return false;
        }
        self.producers.get(&header.producer_id).is_some_and(|last| match last.last_offset {
            Some(offset) => header.last_offset() == offset,
            None => header.is_control() && header.producer_epoch == last.epoch,
        })
    }
}

/// The batch without its records before `start`, which DeleteRecords has left in the log.
pub fn records_from(header: BatchHeader, bytes: Bytes, start: i64) -> Result<(BatchHeader, Bytes), String> {
    if start <= header.base_offset {
        return Ok((header, bytes));
    }

    let plain = records::plain(&header, &bytes)?;
    if let Some(error) = records::walk(&plain, header.record_count).find_map(Result::err) {
        return Err(error.to_string());
    }
    let all = records::walk(&plain, header.record_count).flatten();
    let kept = all.filter(|record| header.base_offset + i64::from(record.offset_delta) >= start);
    Ok(match rebuild(&header, kept, header.delete_horizon_ms())? {
        BatchRetention::Part(header, bytes) => (*header, bytes.into()),
        BatchRetention::Whole | BatchRetention::Nothing => (header, bytes.clone()),
    })
}

/// Encodes the batch without records (`DefaultRecordBatch.writeEmptyHeader`).
fn empty(header: &BatchHeader) -> BatchRetention {
    let header = BatchHeader {
        attributes: header.attributes & !ATTRIBUTE_CODEC & !ATTRIBUTE_DELETE_HORIZON,
        base_timestamp: -1,
        record_count: 0,
        ..*header
    };
    finished(header, &[])
}

/// Encodes the batch with the records `kept` only, and with this delete `horizon`. A horizon takes the place
/// of the base timestamp, so the records' deltas are then relative to it.
fn rebuild<'a>(
    header: &BatchHeader,
    kept: impl Iterator<Item = RecordView<'a>>,
    horizon: Option<Millis>,
) -> Result<BatchRetention, String> {
    let base_timestamp = horizon.unwrap_or(header.base_timestamp);
    let shift = header.base_timestamp.wrapping_sub(base_timestamp);
    let mut plain = Vec::new();
    let mut record_count = 0;
    let mut max_timestamp = -1;
    for record in kept {
        record_count += 1;
        max_timestamp = max_timestamp.max(header.base_timestamp.wrapping_add(record.timestamp_delta));
        if shift == 0 {
            plain.extend_from_slice(record.raw);
        } else {
            put_shifted(&mut plain, &record, shift).ok_or("a record cannot be read")?;
        }
    }
    let horizon_attribute = if horizon.is_some() { ATTRIBUTE_DELETE_HORIZON } else { 0 };
    let header = BatchHeader {
        attributes: (header.attributes & !ATTRIBUTE_DELETE_HORIZON) | horizon_attribute,
        base_timestamp,
        max_timestamp: if header.has_log_append_time() { header.max_timestamp } else { max_timestamp },
        record_count,
        ..*header
    };
    let codec = header.codec().ok_or("the codec is unknown")?;
    Ok(match codec {
        Codec::None => finished(header, &plain),
        codec => finished(header, &compression::compress(codec, None, &plain)),
    })
}

/// Writes a record and adds `shift` to its timestamp delta. Everything else is copied, also repeated header
/// keys.
fn put_shifted(output: &mut Vec<u8>, record: &RecordView<'_>, shift: i64) -> Option<()> {
    let mut rest = record.raw;
    varint::take_i32(&mut rest)?;
    let (attributes, tail) = rest.split_first()?;
    rest = tail;
    let delta = varint::take_i64(&mut rest)?.wrapping_add(shift);
    let mut head = Vec::with_capacity(11);
    head.push(*attributes);
    varint::put_i64(&mut head, delta);
    varint::put_i32(output, i32::try_from(head.len() + rest.len()).ok()?);
    output.extend_from_slice(&head);
    output.extend_from_slice(rest);
    Some(())
}

/// Encodes header and records as one batch, with length and CRC.
fn finished(mut header: BatchHeader, body: &[u8]) -> BatchRetention {
    let bytes = header.write(body);
    BatchRetention::Part(Box::new(header), bytes)
}
