//! Finds the *holes* of a log, its damaged or missing ranges, from the files alone. It needs no open log, so
//! `ketcd log verify` and `ketcd log repair` can use it without a broker.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use ketcd_base::sys::Volume;
use ketcd_base::types::TopicPartition;

use super::list_files;
use crate::log_dir::offset_checkpoints::{Checkpoint, OffsetCheckpoints};
use crate::log_dir::on_disk::read_list;
use crate::segment::holes::{Hole, HoleKind};
use crate::segment::judge::{Evidence, LastWrite, judge, judge_border};
use crate::segment::rows::Rows;
use crate::segment::scan::{Scan, map_segment};

/// Finds the holes of the log in the directory `partition` of a log directory. Reads the whole log. With
/// `allows_gaps`, the log counts as compacted, so a gap between two offsets is not damage.
///
/// Errors: the directory is missing, or a file cannot be read.
pub fn holes(volume: &Arc<Volume>, partition: &str, allows_gaps: bool) -> io::Result<Vec<Hole>> {
    // ORDER: the checkpoints and rows are read before the segments. A running broker may extend the log
    // during a dry run, and newer evidence would make the segments seem too short.
    let checkpoints = OffsetCheckpoints::read(volume)?;
    let rows = read_list(volume, partition)?.map(|(_, rows)| rows).unwrap_or_default();
    let on_disk = list_files(volume, partition)?;

    let name = TopicPartition::from_directory_name(partition);
    let checkpoint = |kind| checkpoints.find(kind, name.as_ref()?);
    // This is `None` for a copy of a partition's directory, which the checkpoints do not list.
    let known_end = checkpoint(Checkpoint::RecoveryPoint).max(checkpoint(Checkpoint::HighWatermark));
    // Until the broker has completed a swap, records that seem to be missing may be in the cleaned segment.
    let is_known = known_end.is_some() && !on_disk.has_unfinished_swap();
    let rows = if on_disk.has_unfinished_swap() { Rows::default() } else { rows };
    let is_compacted = checkpoint(Checkpoint::Cleaner).is_some() || rows.notes.allow_gaps();

    let log_start = if is_known && checkpoints.log_starts_are_certain() {
        let recorded = checkpoint(Checkpoint::LogStart).unwrap_or_default();
        on_disk.log_start(volume, partition, &rows, recorded, is_compacted)?
    } else {
        on_disk.bases.first().copied().unwrap_or_default()
    };

    let evidence = Evidence {
        rows: &rows,
        log_start,
        known_end: known_end.unwrap_or_default(),
        gaps: allows_gaps || is_compacted || !is_known,
        last_write: LastWrite::Killed,
        verify_from: i64::MIN,
        interval_bytes: u32::MAX,
    };
    holes_in(volume, partition, &on_disk.bases, evidence, |_| true)
}

/// Finds the holes in each segment of `bases` whose range of offsets `chosen` accepts. `evidence` applies to
/// the active segment, and is made stricter for a segment whose end is known.
pub(super) fn holes_in(
    volume: &Arc<Volume>,
    partition: &str,
    bases: &[i64],
    evidence: Evidence<'_>,
    chosen: impl Fn(Range<i64>) -> bool,
) -> io::Result<Vec<Hole>> {
    let mut holes = Vec::new();
    let before_first = evidence.log_start..bases.first().copied().unwrap_or_default();
    if !before_first.is_empty() && chosen(before_first.clone()) {
        holes.push(Hole::before_first_segment(before_first));
    }

    let of_sealed = Evidence { known_end: i64::MAX, last_write: LastWrite::Complete, ..evidence };
    let mut previous = None;
    for (at, &base) in bases.iter().enumerate() {
        let next_base = bases.get(at + 1).copied();
        let before = previous.take();
        if !chosen(base..next_base.unwrap_or(i64::MAX)) {
            continue;
        }

        // A clean close leaves a row at the end of the active segment.
        let map = map_segment(volume, partition, base)?;
        let closed = evidence.rows.last_within(base..i64::MAX).map(|row| row.end).filter(|end| {
            (end.base_offset, end.position as usize) == (base, map.len()) && end.offset == evidence.known_end
        });
        let end = next_base.or(closed.map(|end| end.offset));
        let verdict =
            judge(&map, Scan::of_empty(base), end, if end.is_some() { of_sealed } else { evidence }, |_| {})?;

        let is_in_order = verdict.holes.iter().all(|hole| hole.kind == HoleKind::Ambiguous);
        let border = if is_in_order && let Some((map_before, end)) = before {
            judge_border(&map_before, &end, &map, base)
        } else {
            None
        };
        previous = verdict.holes.is_empty().then_some((map, verdict.intact.end));
        holes.extend(border.map_or(verdict.holes, Vec::from));
    }
    Ok(holes)
}
