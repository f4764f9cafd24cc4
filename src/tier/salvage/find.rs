//! Finds the batches with a correct checksum among damaged bytes. This module does no I/O.
//!
//! The checksum of a batch does not cover its first 17 bytes: the base offset, the length, the leader epoch
//! and the magic byte. Damage there costs no record. The true length is the one at which the checksum is
//! correct, and [`super::place`] decides the offsets.
//!
//! The value of a record may itself contain Kafka batches. So a batch inside the bytes that a damaged batch
//! claims counts only if there is evidence against that claim.

use std::ops::Range;

use bytes::Bytes;
use crc_fast::{CrcAlgorithm, Digest};
use ketcd_protocol::records::batch::{BATCH_HEADER_BYTES, BatchHeader, LOG_OVERHEAD_BYTES, MAGIC};

/// The position of the magic byte in a batch.
const MAGIC_AT: usize = 16;
/// The position at which the bytes begin that a batch's checksum covers.
const CRC_FROM: usize = 21;

/// A batch whose checksum is correct. Its header may differ from the stored bytes.
#[derive(Debug, Clone)]
pub(super) struct Batch {
    pub header: BatchHeader,
    /// The bytes after the header.
    pub records: Bytes,
}

impl Batch {
    /// The number of its offsets.
    pub fn span(&self) -> i64 {
        i64::from(self.header.last_offset_delta) + 1
    }

    pub fn to_bytes(&self) -> Bytes {
        [&self.header.to_bytes()[..], &self.records].concat().into()
    }
}

/// Batches that follow each other without other bytes between them. Their base offsets and leader epochs are
/// the stored values, which may be wrong.
#[derive(Debug)]
pub(super) struct Run {
    /// The positions of its bytes.
    pub bytes: Range<usize>,
    pub batches: Vec<Batch>,
}

/// Returns the runs in `bytes`, at whose start a batch should begin. Unless `may_be_cut`, a batch should
/// also end with them.
pub(super) fn runs(bytes: &Bytes, may_be_cut: bool) -> Vec<Run> {
    let search = Search::new(bytes, may_be_cut);
    let mut runs: Vec<Run> = Vec::new();
    let mut position = 0;
    while position < bytes.len() {
        let Some(batch) = search.batch_at(position).or_else(|| search.batch_with_other_length(position))
        else {
            position = search.position_after_damage(position);
            continue;
        };

        let end = position + batch.header.size_bytes();
        match runs.last_mut().filter(|run| run.bytes.end == position) {
            Some(run) => {
                run.bytes.end = end;
                run.batches.push(batch);
            }
            None => runs.push(Run { bytes: position..end, batches: vec![batch] }),
        }
        position = end;
    }
    runs
}

struct Search<'a> {
    bytes: &'a Bytes,
    may_be_cut: bool,
    /// The sorted positions whose bytes look like a header.
    starts: Vec<usize>,
}

impl<'a> Search<'a> {
    fn new(bytes: &'a Bytes, may_be_cut: bool) -> Self {
        let mut search = Self { bytes, may_be_cut, starts: Vec::new() };
        let magics = bytes.iter().skip(MAGIC_AT).enumerate().filter(|(_, it)| **it == MAGIC.cast_unsigned());
        search.starts = magics.map(|(at, _)| at).filter(|at| search.header_at(*at).is_some()).collect();
        search
    }

    /// Returns the header at `position`, if the fields that the checksum covers are consistent. Its base
    /// offset and its length may have any value.
    fn header_at(&self, position: usize) -> Option<BatchHeader> {
        let stored: &[u8; BATCH_HEADER_BYTES] = self.bytes.get(position..)?.first_chunk()?;
        let (base_offset, rest) = stored.split_first_chunk()?;
        let (batch_length, _) = rest.split_first_chunk()?;

        let mut plausible = *stored;
        plausible.get_mut(..LOG_OVERHEAD_BYTES)?.fill(0);
        *plausible.get_mut(LOG_OVERHEAD_BYTES - 1)? = u8::MAX;
        *plausible.get_mut(MAGIC_AT)? = MAGIC.cast_unsigned();
        Some(BatchHeader {
            base_offset: i64::from_be_bytes(*base_offset),
            batch_length: i32::from_be_bytes(*batch_length),
            ..BatchHeader::parse(&plausible).ok()?
        })
    }

    fn starts_after(&self, position: usize) -> impl Iterator<Item = usize> {
        self.starts.split_at(self.starts.partition_point(|start| *start <= position)).1.iter().copied()
    }

    /// Returns the batch at `position`, if its checksum is correct with its stored length.
    fn batch_at(&self, position: usize) -> Option<Batch> {
        self.batch_within(position..position + self.header_at(position)?.size_bytes())
    }

    fn batch_within(&self, bytes: Range<usize>) -> Option<Batch> {
        let batch = self.bytes.get(bytes.clone()).filter(|batch| batch.len() >= BATCH_HEADER_BYTES)?;
        let batch_length = i32::try_from(batch.len() - LOG_OVERHEAD_BYTES).ok()?;
        let header = BatchHeader { batch_length, ..self.header_at(bytes.start)? };
        header.verify_crc(batch).ok()?;
        Some(Batch { header, records: self.bytes.slice(bytes.start + BATCH_HEADER_BYTES..bytes.end) })
    }

    /// Returns the batch at `position`, if its checksum is correct up to a later header or the end of the
    /// bytes.
    fn batch_with_other_length(&self, position: usize) -> Option<Batch> {
        let header =
            self.header_at(position).filter(|header| !self.has_confirmed_length(position, header))?;
        let mut checksum = Digest::new(CrcAlgorithm::Crc32Iscsi);
        let mut from = position + CRC_FROM;
        for end in self.starts_after(position + BATCH_HEADER_BYTES - 1).chain([self.bytes.len()]) {
            checksum.update(self.bytes.get(from..end)?);
            if checksum.finalize() == u64::from(header.crc) {
                return self.batch_within(position..end);
            }
            from = end;
        }
        None
    }

    /// Whether a header with the next offset stands where the batch at `position` claims to end.
    fn has_confirmed_length(&self, position: usize, header: &BatchHeader) -> bool {
        let next = self.header_at(position + header.size_bytes());
        self.starts.binary_search(&position).is_ok()
            && next.is_some_and(|next| next.base_offset == header.next_offset())
    }

    /// Returns where the search goes on after the damaged batch at `position`.
    fn position_after_damage(&self, position: usize) -> usize {
        let mut later = self.starts_after(position).filter_map(|at| Some((at, self.batch_at(at)?.header)));
        let is_header = self.starts.binary_search(&position).is_ok();
        let fits =
            |header: &BatchHeader| self.may_be_cut || position + header.size_bytes() <= self.bytes.len();
        let Some(damaged) = self.header_at(position).filter(|header| is_header && fits(header)) else {
            return later.next().map_or(self.bytes.len(), |(at, _)| at);
        };

        let end = position + damaged.size_bytes();
        if self.has_confirmed_length(position, &damaged) {
            return end;
        }

        // The claim is wrong if adjacent batches inside it continue the offsets, or reach its end.
        let mut run = position..position;
        for (at, inner) in later.take_while(|(at, _)| *at < end) {
            if at < run.end {
                continue;
            }
            let start = if at == run.end { run.start } else { at };
            run = start..at + inner.size_bytes();
            let is_continued = run.end == end && run.start < at;
            if inner.base_offset == damaged.next_offset() || run.end > end || is_continued {
                return run.start;
            }
        }
        end
    }
}
