//! Finds the damage in a segment by comparing its batches with each other and with what the log has written
//! down (rules S7, S8). The functions here wait for the disk.
//!
//! A damaged or missing range is a [`Hole`]. The evidence consists of the checkpoint files, and of the *rows*
//! and *notes* in `ketcd-segments`, which [`super::rows`] explains. Recovery, reads, the background scrub,
//! `ketcd log verify` and `ketcd log repair` all call [`judge`], so they agree on what is damaged. They only
//! choose what to do with the holes.
//!
//! # Example
//!
//! The segment with base offset 100 has three batches. Its row says that it reaches position 600 and
//! offset 130.
//!
//! | batch | positions | offsets |
//! |---|---|---|
//! | first | `0..200` | `100..110` |
//! | second | `200..400` | `110..120` |
//! | third | `400..600` | `120..130` |
//!
//! The disk flips the byte at position 300, and the segment is judged with its checksums:
//!
//! 1. The scan accepts the first batch and stops at the second, whose CRC is wrong. The intact part ends at
//!    position 200 and offset 110.
//! 2. The row proves that the segment had reached offset 130. So the bad bytes are damage, and not a write
//!    that a crash has interrupted.
//! 3. A search, byte by byte, finds the next batch with a correct CRC at position 400. Its base offset
//!    is 120.
//! 4. The result is a hole of the kind [`HoleKind::Batches`], with the bytes `200..400` and the offsets
//!    `110..120`. The scan continues with the third batch, and finds no other hole.
//!
//! If neither a row nor a checkpoint reached beyond offset 110, the same bytes could be an incomplete write
//! after a power failure. There would be no hole, and recovery would truncate the segment at position 200.
//! [`is_hole`] makes this decision.

use std::io;

use ketcd_base::sys::Map;
use ketcd_protocol::records::batch::BatchHeader;

use super::end::SegmentEnd;
use super::holes::{Hole, HoleKind};
use super::raw_batches::{good_batch, header_at, is_torn, next_good_batch};
use super::rows::{Notes, Rows};
use super::scan::{Scan, ScanOptions, next_position, resume};

const CONTRADICTION: &str = "the offsets or leader epochs of two batches contradict each other";

/// What is known about a log without reading its segments. [`judge`] compares a segment with it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Evidence<'a> {
    pub rows: &'a Rows,
    pub log_start: i64,
    /// The checkpoint files prove that the log reaches at least this offset.
    pub known_end: i64,
    /// Whether offsets may be missing, as in a compacted log.
    pub gaps: bool,
    pub last_write: LastWrite,
    /// The CRC is checked only for batches that have offsets from this offset on. See
    /// [`ScanOptions::verify_from`].
    pub verify_from: i64,
    /// The topic's `index.interval.bytes`, for the indexes that the scan builds.
    pub interval_bytes: u32,
}

/// How the writes to a segment have ended, which decides what may follow its last intact batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LastWrite {
    /// All writes were finished, so the file must end with its last batch.
    Complete,
    /// The process died. The page cache survives that, so at most the last batch is partly written.
    Killed,
    /// The machine may have lost its page cache, so any page that was not synced may be missing.
    PowerFailed,
}

/// What [`judge`] has found in a segment.
pub(crate) struct Verdict {
    /// The scan of the batches before the first hole. If there is no hole, any bytes after these batches are
    /// unused space or an incomplete write.
    pub intact: Scan,
    pub holes: Vec<Hole>,
}

/// What the file contains after a run of intact batches.
#[derive(Clone, Copy)]
enum Rest {
    /// The file ends there.
    Nothing,
    /// Zeros stand where the next header would be, as in the unused space of an active segment.
    Zeros,
    /// A partly written batch follows, and no intact batch comes after it.
    TornBatch,
    /// The bytes are not what a killed process leaves behind.
    Other,
}

/// Decides whether the `rest` after the intact batches is damage, as opposed to unused space or an incomplete
/// write. `is_covered` means that a row or a checkpoint proves that the segment had more batches.
const fn is_hole(is_covered: bool, rest: Rest, last_write: LastWrite) -> bool {
    match (is_covered, rest, last_write) {
        (true, _, _) => true,
        (false, Rest::Nothing, _) => false,
        (false, _, LastWrite::Complete) => true,
        (false, _, LastWrite::PowerFailed) => false,
        (false, Rest::Zeros | Rest::TornBatch, LastWrite::Killed) => false,
        (false, Rest::Other, LastWrite::Killed) => true,
    }
}

/// Finds the holes among the batches in `map` that follow the part which `start` has already scanned.
///
/// `end` is the offset at which the segment ends, if that is known. `each` is called for the batches before
/// the first hole. It may also be called for the first batch in that hole, because a batch can turn out to be
/// wrong only when the next header is read.
pub(crate) fn judge(
    map: &Map,
    start: Scan,
    end: Option<i64>,
    evidence: Evidence<'_>,
    each: impl FnMut(&BatchHeader),
) -> io::Result<Verdict> {
    let search = HoleSearch::new(map, start.end.base_offset, end, evidence);
    let (intact, mut next) = search.next_hole(start, each)?;

    let mut holes = Vec::new();
    let mut epoch = intact.epoch;
    while let Some(hole) = next.take() {
        if (hole.bytes.end as usize) < map.len() {
            let end = SegmentEnd { position: hole.bytes.end, offset: hole.offsets.end, ..intact.end };
            let (run, following) =
                search.next_hole(Scan { end, epoch, ..Scan::of_empty(hole.segment) }, |_| {})?;
            epoch = run.epoch;
            next = following;
        }
        holes.push(hole);
    }

    if holes.is_empty() {
        holes.extend(search.ambiguity(&intact.end));
    }
    Ok(Verdict { intact, holes })
}

/// Checks that the leader epoch does not decrease from one segment to the next. `before` and `end` describe
/// the earlier segment, which is intact, and `map` is the segment with the base offset `base`.
///
/// If the epoch decreases, either batch at the border may be wrong, so each of the two gets a hole.
pub(crate) fn judge_border(before: &Map, end: &SegmentEnd, map: &Map, base: i64) -> Option<[Hole; 2]> {
    let hole = |segment, position, header: BatchHeader| Hole {
        segment,
        bytes: position..next_position(position, &header),
        offsets: header.base_offset..header.next_offset(),
        kind: HoleKind::LeaderEpoch,
        reason: CONTRADICTION.to_owned(),
    };

    let position = end.last_batch?.position;
    let (last, first) = header_at(before, position).zip(header_at(map, 0))?;
    if next_position(0, &first) as usize > map.len() {
        // The later batch is cut off. The judgement of its own segment covers it.
        return None;
    }

    let decreases = first.partition_leader_epoch < last.partition_leader_epoch;
    decreases.then(|| [hole(end.base_offset, position, last), hole(base, 0, first)])
}

/// The search for the holes of one segment.
struct HoleSearch<'a> {
    map: &'a Map,
    evidence: Evidence<'a>,
    end: Option<i64>,
    /// A row or a checkpoint proves that the batches of the segment reach at least this offset.
    known_end: i64,
    options: ScanOptions,
}

/// The state of a scan before a batch: the position of that batch, and the end offset and leader epoch of the
/// batch before it.
#[derive(Clone, Copy)]
struct Place {
    position: u32,
    offset: i64,
    epoch: i32,
}

impl<'a> HoleSearch<'a> {
    fn new(map: &'a Map, base: i64, end: Option<i64>, evidence: Evidence<'a>) -> Self {
        // The row may belong to a later segment whose file is missing. This segment then seems to extend over
        // the missing segment's offsets.
        let row = evidence.rows.last_within(base..end.unwrap_or(i64::MAX));
        let by_checkpoints = match end {
            None => evidence.known_end,
            Some(_) if evidence.gaps => base,
            Some(end) => evidence.known_end.min(end),
        };
        let known_end = by_checkpoints.max(row.map_or(base, |row| row.end.offset));

        let options = ScanOptions {
            base_offset: base,
            verify_from: evidence.verify_from,
            gaps: evidence.gaps,
            end_offset: end.unwrap_or(i64::MAX),
            listed: row.filter(|row| row.end.base_offset == base).and_then(|row| row.end.last_batch),
            interval_bytes: evidence.interval_bytes,
        };
        Self { map, evidence, end, known_end, options }
    }

    /// Scans the intact batches after `start`, and returns them with the hole that follows them, if any.
    fn next_hole(&self, start: Scan, mut each: impl FnMut(&BatchHeader)) -> io::Result<(Scan, Option<Hole>)> {
        let mut place =
            Place { position: start.end.position, offset: start.end.offset, epoch: start.epoch.get() };
        let mut before_last = None;
        let mut intact = resume(self.map, start.clone(), self.options, |header, _| {
            before_last = Some(place);
            let position = next_position(place.position, header);
            place = Place { position, offset: header.next_offset(), epoch: header.partition_leader_epoch };
            each(header);
        })?;

        if let Some(before) = before_last
            && let Some((bad, reason)) = self.doubt_of_last_batch(before, place)?
        {
            intact = resume(&self.map.first(before.position as usize), start, self.options, |_, _| {})?;
            intact.stopped_by = Some(reason.to_owned());
            place = bad;
        }

        let is_covered = intact.end.offset.max(self.evidence.log_start) < self.known_end;
        if !is_hole(is_covered, self.rest_after(&intact)?, self.evidence.last_write) {
            return Ok((intact, None));
        }
        let hole = self.hole_after(&intact, place)?;
        Ok((intact, Some(hole)))
    }

    /// Checks the last batch that the scan has accepted, which lies between `before` and `after`.
    ///
    /// The CRC does not cover a batch's length, base offset and leader epoch, and only the next header
    /// confirms them. So the scan may have stopped at a good batch because the accepted batch is wrong. In
    /// that case, this returns the place of the last batch that is in doubt, and the reason.
    fn doubt_of_last_batch(&self, before: Place, after: Place) -> io::Result<Option<(Place, &'static str)>> {
        let next = header_at(self.map, after.position);
        let is_unexplained =
            |last| self.is_unexplained_gap(before, &last) || self.is_unexplained_epoch(before, &last);
        if next.is_none() && header_at(self.map, before.position).is_some_and(is_unexplained) {
            return Ok(Some((
                before,
                "the last batch has an offset or a leader epoch that the log has not noted",
            )));
        }
        if after.position as usize == self.map.len() {
            return Ok(None);
        }
        let Some(last) = good_batch(self.map, before.position)? else {
            return Ok(Some((before, "the length or the checksum of a batch is wrong")));
        };
        let Some(next) = next else { return Ok(None) };

        let overlaps =
            before.offset < last.base_offset && (before.offset..after.offset).contains(&next.base_offset);
        let falls_back = (before.epoch..after.epoch).contains(&next.partition_leader_epoch)
            && next.base_offset >= after.offset
            && good_batch(self.map, after.position)?.is_some();
        Ok((overlaps || falls_back).then_some((after, CONTRADICTION)))
    }

    /// Returns the log's notes if they must account for a gap or a new leader epoch in the batch at `place`.
    /// The writer notes both before it appends such a batch. The notes prove nothing after a power failure,
    /// which may have lost them, or if no epoch was ever noted. They are not needed for a batch that a row
    /// covers.
    fn notes_for(&self, place: Place) -> Option<Notes> {
        let notes = self.evidence.rows.notes;
        let is_unlisted = self.options.listed.is_none_or(|listed| listed.position < place.position);
        let has_all_pages = self.evidence.last_write != LastWrite::PowerFailed;
        (has_all_pages && is_unlisted && notes.epoch.is_some()).then_some(notes)
    }

    /// Whether the batch at `place` skips offsets in a segment whose end is unknown, although the notes show
    /// that neither compaction nor a follower's append has left a gap there.
    fn is_unexplained_gap(&self, place: Place, header: &BatchHeader) -> bool {
        let is_without_gaps = |notes: Notes| {
            notes.segment_with_gaps < Some(self.options.base_offset) && notes.cleaned <= Some(place.offset)
        };
        self.end.is_none()
            && header.base_offset > place.offset
            && self.notes_for(place).is_some_and(is_without_gaps)
    }

    /// Whether the batch at `place` begins a leader epoch that is higher than the newest epoch in the notes.
    fn is_unexplained_epoch(&self, place: Place, header: &BatchHeader) -> bool {
        let epoch = header.partition_leader_epoch;
        epoch > place.epoch && self.notes_for(place).is_some_and(|notes| Some(epoch) > notes.epoch)
    }

    fn rest_after(&self, intact: &Scan) -> io::Result<Rest> {
        let SegmentEnd { position, offset, .. } = intact.end;
        if position as usize == self.map.len() {
            return Ok(Rest::Nothing);
        }
        if intact.stopped_by.is_none() {
            return Ok(Rest::Zeros);
        }

        let is_last = || next_good_batch(self.map, position, offset..i64::MAX).map(|next| next.is_none());
        Ok(if is_torn(self.map, position, offset) && is_last()? { Rest::TornBatch } else { Rest::Other })
    }

    /// Returns the hole that begins after the `intact` batches, and ends at the next intact batch or at the
    /// end of the file. `bad` is the place of the last batch that is known to belong to the hole.
    fn hole_after(&self, intact: &Scan, bad: Place) -> io::Result<Hole> {
        let from = intact.end;
        let reason = intact.stopped_by.as_deref().unwrap_or("batches are missing");
        let hole = |kind, position: u32, offset: i64| Hole {
            segment: from.base_offset,
            bytes: from.position..position,
            offsets: from.offset..offset.max(from.offset),
            kind,
            reason: reason.to_owned(),
        };

        if let Some(header) = good_batch(self.map, bad.position)? {
            let after = next_position(bad.position, &header);
            if self.options.accepts_offsets(bad.position, bad.offset, &header)
                && !self.is_unexplained_gap(bad, &header)
            {
                return Ok(hole(HoleKind::LeaderEpoch, after, header.next_offset()));
            }

            let is_confirmed =
                header_at(self.map, after).is_none_or(|next| next.base_offset >= header.next_offset());
            if !self.options.gaps
                && bad.offset < header.base_offset
                && header.next_offset() <= self.known_end
                && is_confirmed
            {
                return Ok(hole(HoleKind::Batches, bad.position, header.base_offset));
            }
        }

        if let Some((position, next)) =
            next_good_batch(self.map, bad.position, from.offset..self.options.end_offset)?
        {
            return Ok(hole(HoleKind::Batches, position, next.base_offset));
        }
        let end = self.end.unwrap_or_else(|| self.end_of_damaged_log(intact));
        let size = u32::try_from(self.map.len()).expect("the map of a segment is shorter than 4 GiB");
        Ok(hole(HoleKind::Batches, size, end))
    }

    /// Estimates the end offset of a log whose last batches are lost. If no row or checkpoint reaches beyond
    /// the intact batches, only the damaged header can tell how many records it had. Without a plausible
    /// header, one record is assumed.
    fn end_of_damaged_log(&self, intact: &Scan) -> i64 {
        if intact.end.offset < self.known_end {
            return self.known_end;
        }
        let header = header_at(self.map, intact.end.position);
        let plausible = header.filter(|header| header.last_offset_delta == header.record_count - 1);
        intact.end.offset.saturating_add(plausible.map_or(1, |header| header.record_count.into()))
    }

    /// Returns a hole over all offsets of the segment if its batches are in order, but their base offsets and
    /// leader epochs do not add up to the sum in the segment's row. Some batch has changed, and nothing shows
    /// which.
    fn ambiguity(&self, found: &SegmentEnd) -> Option<Hole> {
        let listed = self.evidence.rows.at(found.base_offset, found.position)?.end;
        listed.contradicts(found).then(|| Hole {
            segment: found.base_offset,
            bytes: 0..0,
            offsets: found.base_offset..found.offset,
            kind: HoleKind::Ambiguous,
            reason: "the offset or the leader epoch of a batch has changed".to_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use ketcd_base::sys::Volume;
    use ketcd_protocol::records::batch::BATCH_HEADER_BYTES;
    use uuid::Uuid;

    use super::*;
    use crate::format::index::IndexSums;
    use crate::segment::end::LastBatch;
    use crate::segment::rows::{Header, Row};
    use crate::segment::scan::map_file;
    use crate::testing::topic_id;

    /// Judges the damaged segment from the example at the head of this file, after a power failure.
    fn judge_example(rows: &Rows) -> Verdict {
        let batch = |base_offset| {
            let mut header = BatchHeader { base_offset, last_offset_delta: 9, ..BatchHeader::EMPTY };
            header.write(&[1; 200 - BATCH_HEADER_BYTES])
        };
        let mut file = [100, 110, 120].map(batch).concat();
        file[300] ^= 0xff;

        let directory = support::directory_in_memory();
        let volume = Volume::open(directory.path()).unwrap();
        volume.write_rebuildable("segment", &file).unwrap();
        let evidence = Evidence {
            rows,
            log_start: 100,
            known_end: 100,
            gaps: false,
            last_write: LastWrite::PowerFailed,
            verify_from: 100,
            interval_bytes: 4096,
        };
        judge(&map_file(&volume, "segment").unwrap(), Scan::of_empty(100), None, evidence, |_| {}).unwrap()
    }

    #[test]
    fn border_with_a_cut_batch_has_no_hole_beyond_the_file() {
        let directory = support::directory_in_memory();
        let volume = Volume::open(directory.path()).unwrap();
        let segment = |name: &str, base_offset, partition_leader_epoch, length: usize| {
            let mut header = BatchHeader {
                base_offset,
                partition_leader_epoch,
                last_offset_delta: 0,
                ..BatchHeader::EMPTY
            };
            let batch = header.write(&[1; 200 - BATCH_HEADER_BYTES]);
            volume.write_rebuildable(name, &batch[..length]).unwrap();
            (map_file(&volume, name).unwrap(), header)
        };

        let (earlier, last) = segment("earlier", 0, 5, 200);
        let end = SegmentEnd { last_batch: Some(LastBatch::new(0, &last)), ..SegmentEnd::of_empty(0) };

        assert!(judge_border(&earlier, &end, &segment("whole", 1, 4, 200).0, 1).is_some());
        assert!(judge_border(&earlier, &end, &segment("cut", 1, 4, 150).0, 1).is_none());
    }

    #[test]
    fn flipped_byte_is_a_hole_if_a_row_covers_it_and_else_an_incomplete_write() {
        let header = Header::new(topic_id(1), Uuid::nil());
        let end = SegmentEnd { position: 600, offset: 130, ..SegmentEnd::of_empty(100) };
        let row = Row { end, indexes: IndexSums::default(), epochs: Vec::new(), aborted: None };
        let rows = Rows::decode(&[header.encode(), row.encode()].concat(), header);

        let holes = judge_example(&rows).holes;
        let found: Vec<_> = holes.into_iter().map(|hole| (hole.kind, hole.bytes, hole.offsets)).collect();
        assert_eq!(found, [(HoleKind::Batches, 200..400, 110..120)]);

        let without_row = judge_example(&Rows::default());
        assert_eq!((without_row.holes, without_row.intact.end.position), (Vec::new(), 200));
    }
}
