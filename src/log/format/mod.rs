//! The names and formats of the files beside the segments.

pub mod checkpoint;
pub(super) mod clean_shutdown;
pub mod empty;
pub mod file_names;
pub mod index;
pub mod leader_epochs;

use ketcd_base::types::Offset;

/// Converts a raw offset of the log, which is never negative: every reader of batches and files refuses a
/// negative offset. Each request passes this function, so only debug builds check that.
pub(super) fn offset(raw: i64) -> Offset {
    debug_assert!(raw >= 0, "the log has the negative offset {raw}");
    Offset::new(raw).unwrap_or_default()
}
