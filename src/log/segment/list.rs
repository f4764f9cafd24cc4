//! The format of `ketcd-segments`, in which a log writes down what it has (rule S17).
//!
//! Each line is a CRC-32C in 8 hex digits, a space, and the JSON that it covers. The first line is the [`Header`], and each other one a
//! [`Row`] or [`Notes`]. The list ends before the first bad line, so every beginning of the file is a true list.
//! Readers ignore unknown fields.

use std::collections::BTreeMap;
use std::ops::Range;

use ketcd_base::types::TopicId;
use ketcd_base::types::checksum::crc32c;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::end::SegmentEnd;
use crate::format::index::{FileSum, IndexSums};

const VERSION: u32 = 1;

/// Says whose list this is. One with another header counts as empty.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Header {
    version: u32,
    topic_id: TopicId,
    /// The stamp in the run marker of the log directory.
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

/// Describes a segment up to a position.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Row {
    pub end: SegmentEnd,
    pub indexes: IndexSums,
    /// The leader epochs of these batches, and their start offsets. `leader-epoch-checkpoint` has only those of synced batches.
    pub epochs: Vec<(i32, i64)>,
    /// The sum of the `.txnindex` for these batches, if that is known.
    pub aborted: Option<FileSum>,
}

impl Row {
    pub fn encode(&self) -> Vec<u8> {
        Line::Row(self.clone()).encode()
    }
}

/// Facts about the whole log. Each replaces the one in earlier lines, and may be lower than the true one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Notes {
    /// It counts if its checkpoint is damaged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub log_start: Option<i64>,
    /// The first offset that was never cleaned. Its checkpoint has no checksum.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cleaned: Option<i64>,
    /// The offset after the last tombstone or marker that compaction has removed (rule F9).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub removed_end: Option<i64>,
    /// The newest leader epoch, noted before its first batch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub epoch: Option<i32>,
    /// The base offset of the last segment to which a follower has appended after a gap, noted before that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub segment_with_gaps: Option<i64>,
    /// Each line with an `epoch` must repeat this note. ketcd 0.6.0 does not keep it true, and ends it with the line that it writes before its
    /// first append.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clean_copy: Option<CleanCopy>,
}

/// How far the leaders had compacted their logs when this replica copied its records from them (rule F9).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CleanCopy {
    /// No record of this log is replaced, deleted or aborted by a record or marker before this offset, even by one that the log has not reached.
    pub end: i64,
    /// The epoch of the last leader that `end` allows for.
    pub leader_epoch: i32,
}

impl Notes {
    pub fn encode(self) -> Vec<u8> {
        Line::Notes(self).encode()
    }

    /// Whether compaction may have removed offsets from this log, or from the leader's log that it has copied.
    pub const fn allow_gaps(self) -> bool {
        self.cleaned.is_some() || self.segment_with_gaps.is_some()
    }

    fn or(self, earlier: Self) -> Self {
        let earlier_copy = if self.epoch.is_none() { earlier.clean_copy } else { None };
        Self {
            log_start: self.log_start.or(earlier.log_start),
            cleaned: self.cleaned.or(earlier.cleaned),
            removed_end: self.removed_end.or(earlier.removed_end),
            epoch: self.epoch.or(earlier.epoch),
            segment_with_gaps: self.segment_with_gaps.or(earlier.segment_with_gaps),
            clean_copy: self.clean_copy.or(earlier_copy),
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
        serde_json::from_str(json).ok()
    }
}

/// The rows of a list.
#[derive(Debug, Clone, Default)]
pub(crate) struct Rows {
    /// By base offset and position. A later line replaces an earlier one.
    rows: BTreeMap<(i64, u32), Row>,
    pub notes: Notes,
    /// The number of rows and notes in the file, including replaced ones.
    pub lines: usize,
    /// Whether the file has bytes that do not count.
    pub has_rest: bool,
}

impl Rows {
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

    pub fn at(&self, base_offset: i64, position: u32) -> Option<&Row> {
        self.rows.get(&(base_offset, position))
    }

    /// The rows of one segment, the newest first.
    pub fn of_segment(&self, base_offset: i64) -> impl Iterator<Item = &Row> {
        self.rows.range((base_offset, 0)..=(base_offset, u32::MAX)).rev().map(|(_, row)| row)
    }

    pub fn iter(&self) -> impl Iterator<Item = &Row> {
        self.rows.values()
    }

    /// The last row whose batches are all within `offsets`.
    pub fn last_within(&self, offsets: Range<i64>) -> Option<&Row> {
        let candidates = self.rows.range((offsets.start, 0)..(offsets.end, 0));
        candidates.map(|(_, row)| row).rfind(|row| row.end.offset <= offsets.end)
    }

    /// The row whose batches end at `offset`.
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
    fn list_with_another_stamp_or_topic_is_empty() {
        let file = [header(1).encode(), row(100).encode()].concat();
        for other in [header(2), Header { topic_id: topic_id(2), ..header(1) }] {
            assert_eq!(Rows::decode(&file, other).len(), 0);
        }
    }
}
