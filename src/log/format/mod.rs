//! The names and formats of the files beside the segments.

pub mod checkpoint;
pub(super) mod clean_shutdown;
pub mod empty;
pub mod file_names;
pub mod index;
pub mod leader_epochs;

use ketcd_base::types::Offset;

/// Converts a raw offset of the log, which is never negative.
pub(super) fn offset(raw: i64) -> Offset {
    Offset::new(raw).unwrap_or_default()
}
