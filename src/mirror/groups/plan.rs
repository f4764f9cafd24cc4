//! Decides which offsets of one group are copied. It does no I/O.

use ketcd_operations::client::offsets::ByPartition;
use ketcd_operations::group::committed::Commit;
use ketcd_protocol::messages::offsets::OffsetOrigin;

use super::{Ends, GroupOffsets};

/// An offset to write to the target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OffsetCopy {
    pub commit: Commit,
    /// The offset that the target had when it was read, or -1.
    pub replaces: i64,
}

/// Returns the copies that bring a group's offsets in the `target` to those at the `source`. No copy is
/// beyond the end of its mirror, where a consumer would reset its position.
pub fn copies(source: &GroupOffsets, target: &GroupOffsets, ends: &Ends) -> ByPartition<OffsetCopy> {
    let copy = |(key, original): (&(String, i32), &Commit)| {
        let here = target.get(key);
        // `ends` may be out of date, so an end never lowers an offset.
        let most = here.map_or(0, |here| here.offset).max(*ends.get(key)?);
        let commit = Commit { offset: original.offset.min(most), ..original.clone() };
        let is_needed = here.is_none_or(|here| replaces(&commit, here));
        is_needed.then(|| (key.clone(), OffsetCopy { commit, replaces: here.map_or(-1, |it| it.offset) }))
    };
    source.iter().filter_map(copy).collect()
}

fn replaces(copy: &Commit, here: &Commit) -> bool {
    let text = |commit: &Commit| commit.metadata.clone().unwrap_or_default();
    match here.origin {
        OffsetOrigin::Own => false,
        // A consumer may have committed it. An equal copy gives it an origin.
        OffsetOrigin::Unknown => copy.offset >= here.offset,
        OffsetOrigin::Copied => copy.offset != here.offset || text(copy) != text(here),
        OffsetOrigin::CopiedLongAgo => true,
    }
}

/// Finds a partition in which the `target` keeps another offset than the `source` has. Returns it with the
/// target's offset and the source's.
pub fn conflict<'a>(
    source: &'a GroupOffsets,
    target: &GroupOffsets,
) -> Option<(&'a (String, i32), i64, i64)> {
    source.iter().find_map(|(key, original)| {
        let here = target.get(key)?;
        (here.offset != original.offset && !replaces(original, here)).then_some((
            key,
            here.offset,
            original.offset,
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offsets(offset: i64, origin: OffsetOrigin) -> GroupOffsets {
        [(("t".to_owned(), 0), Commit { origin, ..Commit::from(offset) })].into()
    }

    /// Returns the offset that is copied if the target has the offset 5 with this origin.
    fn copied(at_source: i64, origin: OffsetOrigin, end: i64) -> Option<i64> {
        let ends = [(("t".to_owned(), 0), end)].into();
        let mut copies = copies(&offsets(at_source, OffsetOrigin::Unknown), &offsets(5, origin), &ends);
        copies.pop_first().map(|(_, copy)| copy.commit.offset)
    }

    #[test]
    fn origin_decides_in_which_directions_an_offset_follows_the_source() {
        let followed = |origin| [3, 5, 7].map(|at_source| copied(at_source, origin, 10));
        assert_eq!(followed(OffsetOrigin::Copied), [Some(3), None, Some(7)]);
        assert_eq!(followed(OffsetOrigin::CopiedLongAgo), [Some(3), Some(5), Some(7)]);
        assert_eq!(followed(OffsetOrigin::Unknown), [None, Some(5), Some(7)]);
        assert_eq!(followed(OffsetOrigin::Own), [None, None, None]);
    }

    #[test]
    fn end_of_the_mirror_limits_a_copy_but_lowers_no_offset() {
        assert_eq!([6, 4].map(|end| copied(9, OffsetOrigin::Copied, end)), [Some(6), None]);
    }

    #[test]
    fn offset_that_stays_different_is_a_conflict() {
        let conflicts = |origin| {
            [3, 5, 7].map(|offset| {
                conflict(&offsets(offset, OffsetOrigin::Unknown), &offsets(5, origin)).is_some()
            })
        };
        assert_eq!(conflicts(OffsetOrigin::Own), [true, false, true]);
        assert_eq!(conflicts(OffsetOrigin::Unknown), [true, false, false]);
        assert_eq!(conflicts(OffsetOrigin::Copied), [false; 3]);
    }
}
