//! Decides whether the copy of a partition may go on. It does no I/O.

use std::ops::Range;

use ketcd_base::types::mirror::{MIRRORED_PRODUCER_BIT, MirrorMark, Stop, StopCause};
use ketcd_protocol::records::batch::BatchHeader;

use crate::batches::has_all_records;

/// The offsets that a partition has in one cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Extent {
    /// The log start offset.
    pub start: i64,
    /// The last stable offset.
    pub stable: i64,
    /// The high watermark.
    pub end: i64,
}

impl Extent {
    pub const fn has_open_transaction(self) -> bool {
        self.stable < self.end
    }
}

/// How the last batch of a mirror compares with the source's batch at that offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LastBatch {
    Same,
    /// The batches differ. The offset is the first one of the mirror's batch.
    Differs(i64),
    /// One side has deleted or compacted the batch, so the comparison proves nothing.
    Unknown,
}

impl LastBatch {
    /// Compares the first batches that a fetch at `offset` returns from the mirror and from the source, if
    /// the source has that offset. Both headers are as a mirror stores them.
    pub fn compare(offset: i64, mirror: &BatchHeader, source: Option<&BatchHeader>) -> Self {
        if mirror.has_producer_id() && mirror.producer_id & MIRRORED_PRODUCER_BIT == 0 {
            // A producer has written this batch. A restore of etcd has made a promoted topic a mirror again.
            return Self::Differs(mirror.base_offset);
        }
        let is_removed = |it: &BatchHeader| it.base_offset > offset || it.may_stand_for_lost_offsets();
        let Some(source) = source.filter(|source| !is_removed(mirror) && !is_removed(source)) else {
            return Self::Unknown;
        };

        // Compaction keeps these fields. The checksum does not cover the base offset.
        let identity = |it: &BatchHeader| (it.base_offset, it.last_offset(), it.producer(), it.base_sequence);
        let is_cleaned = |it: &BatchHeader| !has_all_records(it) || it.delete_horizon_ms().is_some();
        if identity(mirror) != identity(source) {
            Self::Differs(mirror.base_offset)
        } else if mirror.crc == source.crc {
            Self::Same
        } else if is_cleaned(mirror) || is_cleaned(source) {
            Self::Unknown
        } else {
            Self::Differs(mirror.base_offset)
        }
    }
}

/// What happens next to a partition of a mirror.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    Continue,
    /// The source has deleted these offsets before they were copied. The copy continues after them, once the
    /// mark has them.
    Lost(Range<i64>),
    Stop(Stop),
}

/// Judges `partition` of a mirror whose source still has the same topic.
pub fn judge(mark: &MirrorMark, partition: i32, mirror: Extent, source: Extent, last: LastBatch) -> Verdict {
    if let Some(stop) = mark.stopped.get(&partition)
        && still_holds(stop, last)
    {
        return Verdict::Stop(*stop);
    }

    let stop = |cause, source_offset| Verdict::Stop(Stop { cause, mirror_end: mirror.end, source_offset });
    if source.end < mirror.end {
        return stop(StopCause::Truncated, source.end);
    }
    if let LastBatch::Differs(offset) = last {
        return stop(StopCause::Diverged, offset);
    }

    let lost = mirror.end.max(mark.first_offset(partition))..source.start;
    if lost.is_empty() { Verdict::Continue } else { Verdict::Lost(lost) }
}

/// Whether an earlier stop still applies. The source may since have deleted or compacted the evidence of a
/// divergence, so only a last batch that is the same lifts such a stop.
fn still_holds(stop: &Stop, last: LastBatch) -> bool {
    match stop.cause {
        StopCause::Recreated | StopCause::Truncated | StopCause::Diverged => last != LastBatch::Same,
        StopCause::TombstonesMayBeLost => true,
        // The next attempt shows whether the cause is gone.
        StopCause::MarkerMayBeLost | StopCause::Unreadable | StopCause::TooLarge => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batches::tests::header;

    fn extent(offsets: Range<i64>) -> Extent {
        Extent { start: offsets.start, stable: offsets.end, end: offsets.end }
    }

    fn cause(verdict: Verdict) -> Option<StopCause> {
        if let Verdict::Stop(stop) = verdict { Some(stop.cause) } else { None }
    }

    #[test]
    fn source_that_ends_earlier_or_has_another_last_batch_stops_the_copy() {
        let judged = |source, last| judge(&MirrorMark::default(), 0, extent(0..10), extent(source), last);
        assert_eq!(judged(0..10, LastBatch::Same), Verdict::Continue);
        assert_eq!(cause(judged(0..9, LastBatch::Unknown)), Some(StopCause::Truncated));
        assert_eq!(cause(judged(0..20, LastBatch::Differs(8))), Some(StopCause::Diverged));
    }

    #[test]
    fn stop_after_a_truncation_ends_only_with_the_same_last_batch() {
        let stop = Stop { cause: StopCause::Truncated, mirror_end: 10, source_offset: 5 };
        let mark = MirrorMark { stopped: [(0, stop)].into(), ..MirrorMark::default() };
        assert_eq!(judge(&mark, 0, extent(0..10), extent(15..20), LastBatch::Unknown), Verdict::Stop(stop));
        assert_eq!(judge(&mark, 0, extent(0..10), extent(0..20), LastBatch::Same), Verdict::Continue);
    }

    #[test]
    fn only_records_that_the_source_had_since_the_creation_of_the_mirror_are_lost() {
        let mark = MirrorMark { first_offsets: vec![100], ..MirrorMark::default() };
        let judged =
            |partition, start| judge(&mark, partition, extent(0..0), extent(start..200), LastBatch::Unknown);
        assert_eq!(judged(0, 100), Verdict::Continue);
        assert_eq!(judged(0, 150), Verdict::Lost(100..150));
        assert_eq!(judged(1, 100), Verdict::Lost(0..100));
    }

    #[test]
    fn batch_of_a_producer_of_the_target_differs_whatever_the_source_has() {
        assert_eq!(LastBatch::compare(9, &header(5..10, 7), None), LastBatch::Differs(5));
        assert_eq!(LastBatch::compare(9, &header(5..10, -1), None), LastBatch::Unknown);
    }

    #[test]
    fn compaction_of_the_last_batch_is_no_divergence() {
        let copied = BatchHeader { crc: 1, ..header(5..10, 7 | MIRRORED_PRODUCER_BIT) };
        let compared = |source| LastBatch::compare(9, &copied, Some(&source));
        assert_eq!(compared(copied), LastBatch::Same);
        assert_eq!(compared(BatchHeader { crc: 2, record_count: 1, ..copied }), LastBatch::Unknown);
        assert_eq!(compared(header(12..14, 7)), LastBatch::Unknown);

        assert_eq!(compared(BatchHeader { crc: 2, ..copied }), LastBatch::Differs(5));
        assert_eq!(compared(BatchHeader { base_offset: 6, ..copied }), LastBatch::Differs(5));
        assert_eq!(compared(BatchHeader { record_count: 1, ..header(5..10, 8) }), LastBatch::Differs(5));
    }
}
