//! The remote segments of a manifest in memory. A leader keeps thousands of them for each partition, so they
//! are [packed](super::packed) in chunks.
//!
//! Copies of a list share their chunks, so a change costs one chunk and not the whole list. Each chunk has a
//! summary, so that sums and searches do not unpack every row.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use ketcd_base::types::{BrokerEpoch, LeaderEpoch, Millis, Offset};
use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::packed::Packed;
use super::{RemoteSegment, Term, Version};

const CHUNK_ROWS: usize = 128;
const COLUMNS: usize = 11;

/// Remote segments in the order of their offsets, which never overlap.
#[derive(Clone, Default)]
pub struct RemoteSegments {
    /// Each has [`CHUNK_ROWS`] rows, except for the last one.
    chunks: Vec<Arc<Chunk>>,
    /// The rows of the chunks that belong to this list. It has a row of each chunk.
    rows: Range<usize>,
}

struct Chunk {
    table: Packed<COLUMNS>,
    summary: Summary,
}

/// What consecutive remote segments have together.
#[derive(Clone, Copy)]
struct Summary {
    start: Offset,
    end: Offset,
    has_gap: bool,
    size_bytes: u64,
    largest_timestamp: Millis,
}

impl Summary {
    const fn of(remote_segment: RemoteSegment) -> Self {
        let RemoteSegment { start, end, size_bytes, largest_timestamp, .. } = remote_segment;
        Self { start, end, has_gap: false, size_bytes, largest_timestamp }
    }

    fn followed_by(self, next: Self) -> Self {
        Self {
            start: self.start,
            end: next.end,
            has_gap: self.has_gap || next.has_gap || self.end < next.start,
            size_bytes: self.size_bytes.saturating_add(next.size_bytes),
            largest_timestamp: self.largest_timestamp.max(next.largest_timestamp),
        }
    }
}

impl Chunk {
    /// `None` if there are no rows.
    fn new(rows: &[RemoteSegment]) -> Option<Arc<Self>> {
        let summary = rows.iter().copied().map(Summary::of).reduce(Summary::followed_by)?;
        let table = Packed::new(&Vec::from_iter(rows.iter().map(to_columns)));
        Some(Arc::new(Self { table, summary }))
    }
}

fn to_columns(remote_segment: &RemoteSegment) -> [i64; COLUMNS] {
    let RemoteSegment { start, end, version, size_bytes, meta_bytes, largest_timestamp, uploaded_ms } =
        *remote_segment;
    [
        start.get(),
        end.get().wrapping_sub(start.get()),
        version.term.restore_generation.into(),
        version.term.leader_epoch.get().into(),
        version.term.broker_epoch.get(),
        version.term.count.cast_signed(),
        version.number.cast_signed(),
        size_bytes.cast_signed(),
        (meta_bytes as u64).cast_signed(),
        largest_timestamp,
        uploaded_ms,
    ]
}

#[allow(clippy::cast_possible_truncation, reason = "each column was made from a value of that type")]
fn from_columns(columns: [i64; COLUMNS]) -> RemoteSegment {
    let [start, records, generation, leader, broker, count, number, size, meta, timestamp, uploaded] =
        columns;
    let term = Term {
        restore_generation: generation as u32,
        leader_epoch: LeaderEpoch(leader as i32),
        broker_epoch: BrokerEpoch(broker),
        count: count.cast_unsigned(),
    };
    RemoteSegment {
        start: Offset::new(start).unwrap_or_default(),
        end: Offset::new(start.wrapping_add(records)).unwrap_or_default(),
        version: Version { term, number: number.cast_unsigned() },
        size_bytes: size.cast_unsigned(),
        meta_bytes: meta.cast_unsigned() as usize,
        largest_timestamp: timestamp,
        uploaded_ms: uploaded,
    }
}

impl RemoteSegments {
    pub fn len(&self) -> usize {
        self.rows.len()
    }

    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    pub fn iter(&self) -> Iter<'_> {
        Iter { chunks: &self.chunks, rows: self.rows.clone() }
    }

    pub fn first(&self) -> Option<RemoteSegment> {
        self.iter().next()
    }

    pub fn last(&self) -> Option<RemoteSegment> {
        self.iter().next_back()
    }

    /// The number of remote segments for which `is_before` holds. They must all come before the others.
    pub fn partition_point(&self, is_before: impl Fn(RemoteSegment) -> bool) -> usize {
        let mut undecided = 0..self.len();
        while !undecided.is_empty() {
            let middle = undecided.start.midpoint(undecided.end);
            if self.iter().nth(middle).is_some_and(&is_before) {
                undecided.start = middle + 1;
            } else {
                undecided.end = middle;
            }
        }
        undecided.start
    }

    /// The remote segments at these indexes, as far as the list has them.
    pub fn range(&self, indexes: Range<usize>) -> Iter<'_> {
        let row = |index: usize| self.rows.start + index.min(self.len());
        Iter { chunks: &self.chunks, rows: row(indexes.start)..row(indexes.end) }
    }

    pub fn push(&mut self, remote_segment: RemoteSegment) {
        self.extend([remote_segment]);
    }

    /// Removes the first `count` remote segments, and returns them.
    pub fn take_first(&mut self, count: usize) -> Self {
        let first = self.range(0..count).to_list();
        *self = self.range(count..self.len()).to_list();
        first
    }

    #[cfg(test)]
    pub(crate) fn heap_bytes(&self) -> usize {
        let chunk_bytes = |chunk: &Arc<Chunk>| size_of::<(Chunk, [usize; 3])>() + chunk.table.heap_bytes();
        self.chunks.iter().map(chunk_bytes).sum()
    }
}

impl Extend<RemoteSegment> for RemoteSegments {
    fn extend<I: IntoIterator<Item = RemoteSegment>>(&mut self, added: I) {
        // The last chunk is packed again, unless it is full.
        let full_chunks = self.rows.end / CHUNK_ROWS;
        let mut open: Vec<_> =
            Iter { chunks: &self.chunks, rows: full_chunks * CHUNK_ROWS..self.rows.end }.collect();
        self.chunks.truncate(full_chunks);

        for remote_segment in added {
            open.push(remote_segment);
            self.rows.end += 1;
            if open.len() == CHUNK_ROWS {
                self.chunks.extend(Chunk::new(&open));
                open.clear();
            }
        }
        self.chunks.extend(Chunk::new(&open));
    }
}

impl FromIterator<RemoteSegment> for RemoteSegments {
    fn from_iter<I: IntoIterator<Item = RemoteSegment>>(remote_segments: I) -> Self {
        let mut list = Self::default();
        list.extend(remote_segments);
        list
    }
}

impl<'a> IntoIterator for &'a RemoteSegments {
    type Item = RemoteSegment;
    type IntoIter = Iter<'a>;

    fn into_iter(self) -> Iter<'a> {
        self.iter()
    }
}

impl PartialEq for RemoteSegments {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other)
    }
}

impl Eq for RemoteSegments {}

impl fmt::Debug for RemoteSegments {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self).finish()
    }
}

impl Serialize for RemoteSegments {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self)
    }
}

impl<'de> Deserialize<'de> for RemoteSegments {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(PackWhileParsing)
    }
}

struct PackWhileParsing;

impl<'de> Visitor<'de> for PackWhileParsing {
    type Value = RemoteSegments;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list of remote segments")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut rows: A) -> Result<RemoteSegments, A::Error> {
        std::iter::from_fn(|| rows.next_element::<RemoteSegment>().transpose()).collect()
    }
}

/// Consecutive remote segments of a list, which are unpacked one by one.
#[derive(Clone)]
pub struct Iter<'a> {
    chunks: &'a [Arc<Chunk>],
    rows: Range<usize>,
}

impl<'a> Iter<'a> {
    fn unpack(&self, row: usize) -> Option<RemoteSegment> {
        Some(from_columns(self.chunks.get(row / CHUNK_ROWS)?.table.row(row % CHUNK_ROWS)))
    }

    /// A list of these remote segments, which shares their chunks.
    pub fn to_list(&self) -> RemoteSegments {
        if self.rows.is_empty() {
            return RemoteSegments::default();
        }

        let chunks = self.rows.start / CHUNK_ROWS..self.rows.end.div_ceil(CHUNK_ROWS);
        let skipped = chunks.start * CHUNK_ROWS;
        RemoteSegments {
            chunks: self.chunks.get(chunks).unwrap_or_default().to_vec(),
            rows: self.rows.start - skipped..self.rows.end - skipped,
        }
    }

    /// Summaries that cover these remote segments in order. A full chunk gives one summary, unless
    /// `needs_rows` holds for that. Every other remote segment gives its own. Each comes with its first row.
    fn summaries<F: Fn(&Summary) -> bool>(
        mut self,
        needs_rows: F,
    ) -> impl Iterator<Item = (usize, Summary)> + use<'a, F> {
        std::iter::from_fn(move || {
            let row = self.rows.start;
            let is_whole = row.is_multiple_of(CHUNK_ROWS) && self.rows.len() >= CHUNK_ROWS;
            match self.chunks.get(row / CHUNK_ROWS) {
                Some(chunk) if is_whole && !needs_rows(&chunk.summary) => {
                    self.rows.start += CHUNK_ROWS;
                    Some((row, chunk.summary))
                }
                _ => Some((row, Summary::of(self.next()?))),
            }
        })
    }

    pub fn size_bytes(self) -> u64 {
        self.summaries(|_| false).map(|(_, summary)| summary.size_bytes).fold(0, u64::saturating_add)
    }

    pub fn largest_timestamp(self) -> Option<Millis> {
        self.summaries(|_| false).map(|(_, summary)| summary.largest_timestamp).max()
    }

    /// The next remote segment whose largest timestamp is at least `timestamp`.
    pub fn next_reaching(&mut self, timestamp: Millis) -> Option<RemoteSegment> {
        let reaches = |summary: &Summary| summary.largest_timestamp >= timestamp;
        let (row, _) = self.clone().summaries(reaches).find(|(_, summary)| reaches(summary))?;
        self.rows.start = row;
        self.next()
    }

    /// Ranges without gaps that together have the offsets of these remote segments, in order.
    pub fn covered_offsets(self) -> impl Iterator<Item = Range<Offset>> + use<'a> {
        self.summaries(|summary| summary.has_gap).map(|(_, summary)| summary.start..summary.end)
    }
}

impl Iterator for Iter<'_> {
    type Item = RemoteSegment;

    fn next(&mut self) -> Option<RemoteSegment> {
        self.nth(0)
    }

    fn nth(&mut self, skipped: usize) -> Option<RemoteSegment> {
        let row = self.rows.nth(skipped)?;
        self.unpack(row)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.rows.size_hint()
    }
}

impl DoubleEndedIterator for Iter<'_> {
    fn next_back(&mut self) -> Option<RemoteSegment> {
        let row = self.rows.next_back()?;
        self.unpack(row)
    }
}

impl ExactSizeIterator for Iter<'_> {}
