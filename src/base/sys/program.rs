//! The pages of this program's own code.
#![allow(unsafe_code)]

use std::ops::Range;

/// Unmaps the code and the constants of the program. A start uses most of them, or Linux maps them beside
/// those that it uses, and a broker needs few of them again. The pages stay in the page cache, and the next
/// access maps them again. A failure has no effect.
pub fn unmap_code() {
    let maps = std::fs::read_to_string("/proc/self/smaps").unwrap_or_default();
    let addresses = [(unmap_code as *const ()).addr(), "a constant".as_ptr().addr()];
    for range in addresses.into_iter().filter_map(|address| unchanged_map(&maps, address)) {
        // SAFETY: the range is a read-only map of a file, none of whose pages was changed: it has the same
        // contents afterwards.
        unsafe {
            libc::madvise(std::ptr::without_provenance_mut(range.start), range.len(), libc::MADV_DONTNEED)
        };
    }
}

/// The map in `smaps` that contains `address`, if it is read-only and has no page of its own, as for a
/// debugger's breakpoint.
fn unchanged_map(smaps: &str, address: usize) -> Option<Range<usize>> {
    let mut lines = smaps.lines();
    let range = lines.by_ref().filter_map(read_only_range).find(|range| range.contains(&address))?;
    let own = lines.find_map(|line| line.strip_prefix("Anonymous:"))?;
    (own.trim() == "0 kB").then_some(range)
}

/// The addresses in a line such as `5565a000-5566b000 r-xp 00a9b000 fe:00 42 /usr/bin/ketcd`.
fn read_only_range(line: &str) -> Option<Range<usize>> {
    let (start, end) = line.split_once(" r-")?.0.split_once('-')?;
    Some(usize::from_str_radix(start, 16).ok()?..usize::from_str_radix(end, 16).ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_read_only_map_without_changed_pages_is_unmapped() {
        let smaps = "1000-2000 rw-p 0 fe:00 42 /ketcd\nAnonymous: 0 kB\n\
                     2000-3000 r-xp 0 fe:00 42 /ketcd\nRss: 4 kB\nAnonymous:    0 kB\n\
                     3000-4000 r-xp 0 fe:00 42 /ketcd\nAnonymous:    4 kB\n";
        let found = [0x1000, 0x2fff, 0x3000, 0x4000].map(|address| unchanged_map(smaps, address));
        assert_eq!(found, [None, Some(0x2000..0x3000), None, None]);
    }
}
