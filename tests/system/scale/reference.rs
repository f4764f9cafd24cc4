//! The broker to which counts are extrapolated: 4 TiB in 4,000 replicas with default segments, on the slow
//! volume.

use harness::measure::short;
use harness::slow_volume::{BYTES_PER_SECOND, SYNC_TIME};

pub const LOGS: usize = 4000;
pub const BYTES: usize = 4 << 40;
/// An active segment is half full on average.
pub const ACTIVE_SEGMENT_BYTES: usize = SEGMENT_BYTES / 2;
pub const SEGMENTS: usize = BYTES / SEGMENT_BYTES;
/// The entries of each index of a full segment, with the default `index.interval.bytes`.
pub const SEGMENT_ENTRIES: usize = SEGMENT_BYTES / 4096;

const SEGMENT_BYTES: usize = 1 << 30;

pub fn time_to_read(bytes: usize) -> String {
    format!("{} s", short(bytes as f64 / BYTES_PER_SECOND as f64))
}

/// The time of syncs that follow each other.
pub fn time_to_sync(syncs: usize) -> String {
    format!("{} s", short(syncs as f64 * SYNC_TIME.as_secs_f64()))
}
