//! Stores small pieces in a file's page cache through a map, without a system call for each.
//!
//! A `pwrite` of one small record batch costs 1.6 us on a virtual machine with ext4, a store 0.3, with its
//! part of the page faults.
#![allow(unsafe_code)]

use std::fs::File;

use memmap2::{Advice, MmapMut, MmapOptions};

use crate::sys::sigbus;

/// Larger pieces cause so many page faults that a system call is as cheap.
const PIECE_BYTES_MAX: usize = 1024;
/// Size of a map. A multiple of every page size.
const MAP_BYTES: usize = 64 << 10;
/// Number of small pieces in a row that must come before a map is worth its costs.
const PIECES_MIN: u32 = 16;

/// The part of a file that grows in small pieces.
#[derive(Debug, Default)]
pub(super) struct MmapAppender {
    map: Option<MmapMut>,
    /// Position of the map in the file.
    start: u64,
    /// Number of small pieces in a row.
    pieces: u32,
}

impl MmapAppender {
    /// Stores `bytes` at `position`, the eight from `last` on after all others. Returns `false` if they must
    /// be written by a system call instead, which also returns the error of a full disk.
    pub fn store(&mut self, file: &File, bytes: &[u8], last: usize, position: u64) -> bool {
        if bytes.len() > PIECE_BYTES_MAX {
            *self = Self::default();
            return false;
        }
        self.pieces = self.pieces.saturating_add(1);
        let at = usize::try_from(position % MAP_BYTES as u64).unwrap_or(MAP_BYTES);
        if self.pieces <= PIECES_MIN || at + bytes.len() > MAP_BYTES {
            return false;
        }
        let start = position - at as u64;
        if self.map.is_none() || self.start != start {
            self.map = map(file, start);
            self.start = start;
        }
        let Some(map) = &mut self.map else {
            // The file system cannot map a file for writing. The next attempt follows after the same number
            // of pieces.
            self.pieces = 0;
            return false;
        };
        // SAFETY: the range is in the map, which is used here only. Other maps of the file are read below the
        // log's end, which is at `position`. `map` has installed the handler.
        let stored = unsafe { sigbus::store(bytes, last, map.as_mut_ptr(), MAP_BYTES, at) };
        if !stored {
            *self = Self::default();
        }
        stored
    }
}

fn map(file: &File, start: u64) -> Option<MmapMut> {
    // A program that uses this library may not have done it at its start.
    sigbus::install().ok()?;
    // SAFETY: the file belongs to a directory that this process has locked. If it is shorter than the map, or
    // its disk fails, the handler ends the store.
    let map = unsafe { MmapOptions::new().offset(start).len(MAP_BYTES).map_mut(file) }.ok()?;
    // Otherwise Linux reads the pages after a new one ahead.
    map.advise(Advice::Random).ok()?;
    Some(map)
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::os::unix::fs::FileExt;

    use super::*;

    const LAST: usize = 9;

    /// Appends pieces of `size` bytes and returns how many were stored through a map.
    fn append(file: &File, size: usize, count: usize) -> usize {
        let mut stores = MmapAppender::default();
        let pieces = (0..count).map(|number| vec![number as u8; size]);
        let stored = pieces.zip((0..).step_by(size)).filter(|(piece, position)| {
            let stored = stores.store(file, piece, LAST, *position);
            if !stored {
                file.write_all_at(piece, *position).unwrap();
            }
            stored
        });
        stored.count()
    }

    #[test]
    fn file_has_all_pieces_in_order() {
        for (size, stored) in [(100, 1900..1990), (1000, 1900..1990), (1025, 0..1)] {
            let mut file = tempfile::tempfile().unwrap();
            file.set_len(size as u64 * 2000).unwrap();
            let count = append(&file, size, 2000);
            assert!(stored.contains(&count), "{count} of 2000 pieces of {size} bytes");
            let mut bytes = Vec::new();
            file.read_to_end(&mut bytes).unwrap();
            assert!(
                bytes
                    .chunks(size)
                    .zip(0..)
                    .all(|(piece, number)| piece.iter().all(|byte| *byte == number as u8))
            );
            assert_eq!(bytes.len(), size * 2000);
        }
    }

    #[test]
    fn store_fails_if_the_file_cannot_take_it_and_works_again_later() {
        let file = tempfile::tempfile().unwrap();
        file.set_len(1 << 20).unwrap();
        let mut stores = MmapAppender::default();
        let mut stored = |position| {
            let mut count = 0;
            for _ in 0..20 {
                if stores.store(&file, &[1; 500], LAST, position) {
                    count += 1;
                }
            }
            count
        };
        assert_eq!(stored(0), 4);
        // A page behind the end causes the same signal as one without space.
        file.set_len(0).unwrap();
        assert_eq!(stored(8000), 0);
        file.set_len(1 << 20).unwrap();
        assert_eq!(stored(8000), 6);
    }

    /// The disk has no space for the page in the middle of a piece: that ends the store there, like the death
    /// of the process.
    #[test]
    fn store_that_ends_in_the_middle_leaves_its_last_word_unchanged() {
        let page_bytes = rustix::param::page_size() as u64;
        for size in [61, 100, 300, 1000] {
            for left in LAST as u64 + 8..size {
                let file = tempfile::tempfile().unwrap();
                file.set_len(page_bytes).unwrap();
                let mut stores = MmapAppender { pieces: PIECES_MIN, ..MmapAppender::default() };
                let position = page_bytes - left;
                assert!(!stores.store(&file, &vec![1; size as usize], LAST, position));
                let mut word = [2; 8];
                file.read_exact_at(&mut word, position + LAST as u64).unwrap();
                assert_eq!(word, [0; 8], "{left} of {size} bytes have space");
            }
        }
    }
}
