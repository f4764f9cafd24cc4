//! Reads the files of a segment without a broker, for `ketcd log`.

pub mod dump;
pub mod index;
pub mod markers;
pub mod verify;

use std::path::Path;

/// The base offset in a file's name.
fn base_offset(path: &Path) -> Option<i64> {
    path.file_stem()?.to_str()?.parse().ok().filter(|offset| *offset >= 0)
}
