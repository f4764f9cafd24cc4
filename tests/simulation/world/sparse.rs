//! Copies of files that are mostly holes, as the active segments of a log are.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

/// The size of the unit that a disk writes as a whole.
pub const PAGE_BYTES: u64 = 4096;

/// Copies a file with its time, and leaves its holes as they are.
pub fn copy(from: &Path, to: &Path) -> io::Result<()> {
    let (from, to) = (File::open(from)?, File::create(to)?);
    let metadata = from.metadata()?;
    to.set_len(metadata.len())?;
    copy_pages(&from, &to, || true)?;
    to.set_modified(metadata.modified()?)
}

/// Copies those pages of a file that are no holes, and that `is_chosen` chooses.
pub fn copy_pages(from: &File, to: &File, mut is_chosen: impl FnMut() -> bool) -> io::Result<()> {
    let mut page = [0; PAGE_BYTES as usize];
    let mut position = 0;
    while let Some(start) = next_data(from, position) {
        if is_chosen() {
            let length = from.read_at(&mut page, start)?;
            to.write_all_at(&page[..length], start)?;
        }
        position = start + PAGE_BYTES;
    }
    Ok(())
}

/// The first position from `position` on that is not in a hole.
fn next_data(file: &File, position: u64) -> Option<u64> {
    // SAFETY: the descriptor is open, and the call takes no pointer.
    u64::try_from(unsafe { libc::lseek(file.as_raw_fd(), position as i64, libc::SEEK_DATA) }).ok()
}
