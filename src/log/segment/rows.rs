//! The format of `ketcd-segments`, the *list* in which a log writes down what it has (rule S17). The list
//! lets recovery skip the batches that it describes, and it is the evidence that batches have been lost.
//!
//! - A **row** ([`Row`]) describes one segment from its beginning up to a position. For example: "the first
//!   600 bytes of segment 100 end at offset 130, and this is their last batch". A segment gets further rows
//!   as it grows. A missing row is never damage: it only makes a scan longer.
//! - A **point** is a row for whose end offset the log also has a producer snapshot. Together they hold all
//!   that the writer knew there, so recovery and truncation read only the batches after a point. The list
//!   does not mark points, because the snapshot is a file of its own. When the snapshot is deleted, the point
//!   becomes an ordinary row.
//! - A **note** (a field of [`Notes`]) is a fact about the whole log, such as its start offset or its newest
//!   leader epoch. A later note replaces an earlier note of the same kind.
//!
//! Each line consists of a CRC-32C in 8 hex digits, a space, and the JSON that the CRC covers. The first line
//! is the [`Header`], and each other line is a row or a set of notes. In this example, the CRCs and most
//! fields are left out:
//!
//! ```text
//! <crc> {"header":{"version":1,"topic_id":"...","stamp":"..."}}
//! <crc> {"notes":{"epoch":3}}
//! <crc> {"row":{"end":{"base_offset":100,"position":400,"offset":120,...},"epochs":[[3,100]],...}}
//! <crc> {"row":{"end":{"base_offset":100,"position":600,"offset":130,...},"epochs":[[3,100]],...}}
//! ```
//!
//! If the producer snapshot for offset 130 exists, the second row is a point. After a kill, recovery then
//! begins to read segment 100 at position 600.
//!
//! A reader stops before the first bad line, so a file that is cut anywhere is still a true list. Readers
//! ignore unknown fields. `partition_log/segment_list/` reads and writes the file.

use std::collections::BTreeMap;
use std::ops::Range;

use ketcd_base::types::TopicId;
use ketcd_base::types::checksum::crc32c;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::end::SegmentEnd;
use crate::format::index::{FileSum, IndexSums};

const VERSION: u32 = 1;

/// The first line of the list, which names the topic and the log directory's stamp. A list with any other
/// header than the expected header counts as empty.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Header {
    version: u32,
    topic_id: TopicId,
    /// The random value in the log directory's run marker, `ketcd-run`. A version of ketcd that does not
    /// update the lists drops the stamp from the marker, so the lists that it leaves behind no longer count.
    stamp: Uuid,
}

impl Header {
    pub const fn new(topic_id: TopicId, stamp: Uuid) -> Self {
        Self { version: VERSION, topic_id, stamp }
    }

    pub fn encode(self) -> Vec<u8> {
        Line::Header(self).encode()
    }
}

/// A line of `ketcd-segments` that describes one segment from its beginning up to a position, so that the
/// segment can be continued from there without reading its batches.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Row {
    /// The segment, and the position and the offset up to which the row describes it.
    pub end: SegmentEnd,
    /// The lengths and checksums of the offset index and the time index for the batches up to `end`.
    pub indexes: IndexSums,
    /// The leader epochs of the batches up to `end`, each with its start offset. The row needs them because
    /// `leader-epoch-checkpoint` has only the epochs of synced batches.
    pub epochs: Vec<(i32, i64)>,
    /// The length and checksum of the `.txnindex` for the batches up to `end`, if they are known.
    pub aborted: Option<FileSum>,
}

impl Row {
    pub fn encode(&self) -> Vec<u8> {
        Line::Row(self.clone()).encode()
    }
}

/// A line of `ketcd-segments` with facts about the whole log. A field that is set replaces the same field of
/// earlier lines. A value may be lower than the true value, because the newest line may be lost.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Notes {
    /// The log start offset. This note counts if the checkpoint file is damaged or has a lower offset.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub log_start: Option<i64>,
    /// The first offset that compaction has never cleaned. The cleaner's checkpoint file has this offset too,
    /// but without a checksum.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cleaned: Option<i64>,
    /// The offset after the last tombstone or marker that compaction has removed (rule F9).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub removed_end: Option<i64>,
    /// The earliest delete horizon that the last cleaning has left in the log, or `i64::MAX` if there is
    /// none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_horizon: Option<i64>,
    /// The newest leader epoch. The writer notes it before it appends the first batch of that epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub epoch: Option<i32>,
    /// The base offset of the newest segment with records. The writer notes it before it appends the first
    /// batch to that segment, so that recovery misses the file even if no checkpoint knows its records yet.
    ///
    /// It is written with `epoch`, and a line with only an `epoch` ends it. ketcd 0.7.0 writes such lines,
    /// and does not keep this note true.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub newest_segment: Option<i64>,
    /// The base offset of the last segment in which a follower has appended a batch after a gap in the
    /// offsets. The follower notes it before that append.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub segment_with_gaps: Option<i64>,
    /// How far the leaders had compacted their logs when this replica copied from them.
    ///
    /// Each line with an `epoch` must repeat this note, or else the note ends. ketcd 0.6.0 does not know the
    /// note and does not keep it true. That version writes a line with an `epoch` before its first append,
    /// and so ends the note.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clean_copy: Option<CleanCopy>,
}

/// How far the leaders had compacted their logs when this replica copied its records from them (rule F9).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CleanCopy {
    /// No record or marker before this offset replaces, deletes or aborts a record of this log. That also
    /// holds for the offsets that this log has not reached yet.
    pub end: i64,
    /// The epoch of the last leader whose compaction `end` takes into account.
    pub leader_epoch: i32,
}

impl Notes {
    pub fn encode(self) -> Vec<u8> {
        Line::Notes(self).encode()
    }

    /// Whether compaction may have removed offsets from this log, or from the leader's log that it has
    /// copied.
    pub const fn allow_gaps(self) -> bool {
        self.cleaned.is_some() || self.segment_with_gaps.is_some()
    }

    fn has_negative_offset(self) -> bool {
        let copy_end = self.clean_copy.map(|copy| copy.end);
        let offsets = [self.log_start, self.cleaned, self.removed_end, copy_end];
        let segments = [self.newest_segment, self.segment_with_gaps];
        offsets.into_iter().chain(segments).flatten().any(i64::is_negative)
    }

    /// Combines this line with the notes of the `earlier` lines.
    fn or(self, earlier: Self) -> Self {
        let unless_ended = if self.epoch.is_none() { earlier } else { Self::default() };
        Self {
            log_start: self.log_start.or(earlier.log_start),
            cleaned: self.cleaned.or(earlier.cleaned),
            removed_end: self.removed_end.or(earlier.removed_end),
            next_horizon: self.next_horizon.or(earlier.next_horizon),
            epoch: self.epoch.or(earlier.epoch),
            newest_segment: self.newest_segment.or(unless_ended.newest_segment),
            segment_with_gaps: self.segment_with_gaps.or(earlier.segment_with_gaps),
            clean_copy: self.clean_copy.or(unless_ended.clean_copy),
        }
    }
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Line {
    Header(Header),
    Row(Row),
    Notes(Notes),
}

impl Line {
    fn encode(&self) -> Vec<u8> {
        let json = serde_json::to_string(self).expect("plain data is JSON");
        format!("{:08x} {json}\n", crc32c(json.as_bytes())).into_bytes()
    }

    fn decode(line: &[u8]) -> Option<Self> {
        let (sum, json) = std::str::from_utf8(line).ok()?.strip_suffix('\n')?.split_once(' ')?;
        if u32::from_str_radix(sum, 16) != Ok(crc32c(json.as_bytes())) {
            return None;
        }
        serde_json::from_str(json).ok().filter(|line: &Self| !line.has_negative_offset())
    }

    fn has_negative_offset(&self) -> bool {
        match self {
            Self::Header(_) => false,
            Self::Row(row) => row.end.base_offset < 0 || row.end.offset < 0,
            Self::Notes(notes) => notes.has_negative_offset(),
        }
    }
}

/// The contents of a log's `ketcd-segments`: the rows that describe its segments, and its notes.
#[derive(Debug, Clone, Default)]
pub(crate) struct Rows {
    /// The rows by base offset and end position. A later line replaces an earlier line with the same key.
    rows: BTreeMap<(i64, u32), Row>,
    pub notes: Notes,
    /// The number of lines with rows or notes in the file, including the lines that later lines replace.
    pub lines: usize,
    /// Whether decoding stopped before the end of the file, at a bad line or at a wrong header.
    pub has_rest: bool,
}

impl Rows {
    /// Decodes `file` up to its first bad line. The result is empty unless the file begins with `header`.
    pub fn decode(file: &[u8], header: Header) -> Self {
        let mut list = Self::default();
        for (number, line) in file.split_inclusive(|byte| *byte == b'\n').enumerate() {
            match (number, Line::decode(line)) {
                (0, Some(Line::Header(found))) if found == header => {}
                (1.., Some(Line::Row(row))) => {
                    list.rows.insert((row.end.base_offset, row.end.position), row);
                    list.lines += 1;
                }
                (1.., Some(Line::Notes(notes))) => {
                    list.notes = notes.or(list.notes);
                    list.lines += 1;
                }
                _ => return Self { has_rest: true, ..list },
            }
        }
        list
    }

    pub fn encode(&self, header: Header) -> Vec<u8> {
        let mut file = header.encode();
        if self.notes != Notes::default() {
            file.extend(self.notes.encode());
        }
        file.extend(self.rows.values().flat_map(Row::encode));
        file
    }

    pub fn len(&self) -> usize {
        self.rows.len()
    }

    /// Returns the row that describes the segment `base_offset` up to exactly `position`.
    pub fn at(&self, base_offset: i64, position: u32) -> Option<&Row> {
        self.rows.get(&(base_offset, position))
    }

    /// Returns the rows of one segment, beginning with the row that reaches furthest.
    pub fn of_segment(&self, base_offset: i64) -> impl Iterator<Item = &Row> {
        self.rows.range((base_offset, 0)..=(base_offset, u32::MAX)).rev().map(|(_, row)| row)
    }

    pub fn iter(&self) -> impl Iterator<Item = &Row> {
        self.rows.values()
    }

    /// Returns the last row whose batches are all within `offsets`.
    pub fn last_within(&self, offsets: Range<i64>) -> Option<&Row> {
        let candidates = self.rows.range((offsets.start, 0)..(offsets.end, 0));
        candidates.map(|(_, row)| row).rfind(|row| row.end.offset <= offsets.end)
    }

    /// Returns the row whose batches end at `offset`, which is exclusive.
    pub fn ending_at(&self, offset: i64) -> Option<&Row> {
        let before = self.rows.range(..(offset, 0)).rev().map(|(_, row)| row);
        before.take_while(|row| row.end.offset >= offset).find(|row| row.end.offset == offset)
    }

    pub fn retain(&mut self, keeps: impl Fn(&Row) -> bool) {
        self.rows.retain(|_, row| keeps(row));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::topic_id;

    fn header(stamp: u128) -> Header {
        Header::new(topic_id(1), Uuid::from_u128(stamp))
    }

    fn row(position: u32) -> Row {
        let end = SegmentEnd { position, offset: position.into(), ..SegmentEnd::of_empty(0) };
        Row { end, indexes: IndexSums::default(), epochs: vec![(3, 0)], aborted: None }
    }

    #[test]
    fn line_with_a_negative_offset_ends_the_list_although_its_checksum_matches() {
        let notes = Notes { removed_end: Some(-5), ..Notes::default() };
        let negative_row = Row { end: SegmentEnd::of_empty(-5), ..row(0) };

        for line in [notes.encode(), negative_row.encode()] {
            let rows = Rows::decode(&[header(1).encode(), row(100).encode(), line].concat(), header(1));
            assert_eq!((rows.len(), rows.notes, rows.has_rest), (1, Notes::default(), true));
        }
    }

    #[test]
    fn list_ends_before_its_first_incomplete_or_changed_line() {
        let file = [header(1).encode(), row(100).encode(), row(200).encode()].concat();
        assert_eq!(Rows::decode(&file, header(1)).encode(header(1)), file);

        for at in 0..file.len() {
            let good_rows = file[..at].split(|byte| *byte == b'\n').count().saturating_sub(2);
            assert_eq!(Rows::decode(&file[..at], header(1)).len(), good_rows, "{at} bytes");

            let mut changed = file.clone();
            changed[at] ^= 1;
            let rows = Rows::decode(&changed, header(1));
            assert_eq!((rows.len(), rows.has_rest), (good_rows, true), "byte {at}");
        }
    }

    #[test]
    fn note_of_a_clean_copy_ends_when_a_version_that_does_not_know_it_appends_records() {
        let clean_copy = Some(CleanCopy { end: 50, leader_epoch: 3 });
        let noted = Notes { clean_copy, ..Notes::default() };
        let after = |later: Notes| {
            let file = [header(1).encode(), noted.encode(), later.encode()].concat();
            Rows::decode(&file, header(1)).notes.clean_copy
        };

        assert_eq!(after(Notes { log_start: Some(1), ..Notes::default() }), clean_copy);
        assert_eq!(after(Notes { epoch: Some(3), ..noted }), clean_copy);
        assert_eq!(after(Notes { epoch: Some(3), ..Notes::default() }), None);
    }

    #[test]
    fn note_of_the_newest_segment_ends_when_a_version_that_does_not_know_it_appends_records() {
        let noted = Notes { epoch: Some(3), newest_segment: Some(50), ..Notes::default() };

        assert_eq!(Notes { log_start: Some(1), ..Notes::default() }.or(noted).newest_segment, Some(50));
        assert_eq!(Notes { epoch: Some(3), ..Notes::default() }.or(noted).newest_segment, None);
    }

    #[test]
    fn list_with_another_stamp_or_topic_is_empty() {
        let file = [header(1).encode(), row(100).encode()].concat();
        for other in [header(2), Header { topic_id: topic_id(2), ..header(1) }] {
            assert_eq!(Rows::decode(&file, other).len(), 0);
        }
    }
}
