//! Cleaning on a disk that is full, or has no room for a copy of the segments.
//!
//! Segments are then cleaned one by one, and each needs room only for what is kept of it. That room may come
//! from the disk's reserve, because the old file is removed right after the swap. A segment that does not fit
//! is skipped: later ones may free the space for it.
//!
//! A skipped segment keeps records that should be gone. So the later segments keep what hides those records
//! from consumers: tombstones, markers ([`super::filter::Filter::has_left_records`]) and the indexes of
//! aborted transactions. The cleaner's checkpoint does not move, so the next cleaning repeats the work, also
//! after a crash.

use crate::error::Unusable;
use crate::log_dir::LogDir;

/// The cleaner leaves the disk's reserve divided by this for checkpoints and snapshots.
const RESERVE_PART: u64 = 8;
/// The indexes of a segment are smaller than its size divided by this, unless `index.interval.bytes` is very
/// low.
const INDEX_PART: u64 = 64;
/// On a full disk, an active segment of at least this size is rolled, so that it can be cleaned.
pub const ROLLED_BYTES_MIN: u32 = 1 << 20;

/// Whether a cleaned segment of `bytes` can be written.
pub fn has_room(log_dir: &LogDir, bytes: u64) -> Result<bool, Unusable> {
    let space = log_dir.volume.space().map_err(|error| log_dir.write_error("statvfs", error))?;
    Ok(bytes + bytes / INDEX_PART
        <= space.usable_bytes.saturating_sub(log_dir.options.reserve_bytes / RESERVE_PART))
}
