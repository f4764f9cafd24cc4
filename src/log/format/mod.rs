//! The names and formats of the files beside the segments.

pub mod checkpoint;
pub(super) mod clean_shutdown;
pub mod empty;
pub mod file_names;
pub mod index;
pub mod leader_epochs;

use ketcd_base::types::Offset;

/// Converts a raw offset of the log. A negative value becomes 0.
///
/// Negative offsets are refused where they are read: in batch headers, file names, checkpoints, producer
/// snapshots and `ketcd-moved`. The exception is `ketcd-segments`, whose lines are trusted if their checksums
/// match. So this function must not panic.
pub(super) fn offset(raw: i64) -> Offset {
    Offset::new(raw).unwrap_or_default()
}
