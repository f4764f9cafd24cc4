//! Which parts of files are in memory. After an eviction, these are the parts that were read or written
//! since.

use std::fs::File;
use std::path::Path;

use rustix::fs::{Advice, SeekFrom, fadvise, seek};
use rustix::mm::{MapFlags, ProtFlags, mmap, munmap};
use rustix::param::page_size;

use crate::disk::files_below;

/// Removes the files below `directory` from the page cache, except for pages that a process has mapped.
pub fn evict(directory: &Path) {
    // A running broker may have removed a file meanwhile.
    for file in files_below(directory, "").iter().flat_map(File::open) {
        // Linux keeps dirty pages.
        file.sync_data().expect("a sync");
        fadvise(&file, 0, None, Advice::DontNeed).expect("an advice");
    }
}

/// Whether [`evict`] has an effect on the folders of tests. It has none if they are in memory.
pub fn can_evict() -> bool {
    let directory = crate::directory();
    let file = directory.path().join("probe");
    std::fs::write(&file, vec![1; page_size()]).expect("a file of the test");

    evict(directory.path());
    cached_bytes(&file) == 0
}

/// The bytes of a file that are in the page cache. The hole at the end of an active segment does not count,
/// because no disk reads it.
pub fn cached_bytes(path: &Path) -> usize {
    let file = File::open(path).expect("a file of the test");
    let length = seek(&file, SeekFrom::Hole(0)).unwrap_or(0) as usize;
    if length == 0 {
        return 0;
    }

    let mut pages = vec![0u8; length.div_ceil(page_size())];
    // SAFETY: the map is new, and none of its bytes is touched. `pages` has a byte for each of its pages.
    unsafe {
        let map =
            mmap(std::ptr::null_mut(), length, ProtFlags::READ, MapFlags::SHARED, &file, 0).expect("a map");
        assert_eq!(libc::mincore(map, length, pages.as_mut_ptr()), 0);
        munmap(map, length).expect("it is mapped");
    }
    pages.iter().filter(|page| *page & 1 != 0).count() * page_size()
}
