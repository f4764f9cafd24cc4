//! Faults of disks: file systems that fail, and bits that flip in logs.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use ketcd::protocol::records::batch;
pub use support::disk::{Disk, Fault, MemoryDisk, are_possible};

/// The bytes of a batch that its checksum does not cover.
const UNCHECKED_BYTES: usize = 21;

/// A byte of a log file after [`flip_a_bit`].
#[derive(Debug)]
pub struct FlippedBit {
    file: PathBuf,
    position: usize,
    damaged: u8,
}

impl FlippedBit {
    /// Whether the broker has replaced or removed the damaged byte.
    pub fn is_repaired(&self) -> bool {
        std::fs::read(&self.file).ok().and_then(|bytes| bytes.get(self.position).copied())
            != Some(self.damaged)
    }
}

/// Flips one bit in a batch of a log, in a part that the checksum covers. `below` chooses file and position.
/// `None` if the log is empty.
pub fn flip_a_bit(log: &Path, below: &mut impl FnMut(usize) -> usize) -> Option<FlippedBit> {
    let files = std::fs::read_dir(log).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut files: Vec<_> =
        files.filter(|path| path.extension().is_some_and(|extension| extension == "log")).collect();
    files.sort();
    while !files.is_empty() {
        let file = files.swap_remove(below(files.len()));
        let mut bytes = std::fs::read(&file).unwrap();
        let whole = Bytes::copy_from_slice(&bytes);
        let sizes: Vec<_> =
            batch::split(&whole).map_while(Result::ok).map(|(_, batch)| batch.len()).collect();
        if sizes.is_empty() {
            continue;
        }
        let chosen = below(sizes.len());
        let start: usize = sizes[..chosen].iter().sum();
        let position = start + UNCHECKED_BYTES + below(sizes[chosen] - UNCHECKED_BYTES);
        bytes[position] ^= 1 << below(8);
        std::fs::write(&file, &bytes).unwrap();
        return Some(FlippedBit { file, position, damaged: bytes[position] });
    }
    None
}

/// Every file below `directory` whose name ends in `suffix`, sorted by path.
pub fn files_below(directory: &Path, suffix: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut ahead = vec![directory.to_owned()];
    while let Some(directory) = ahead.pop() {
        for entry in std::fs::read_dir(&directory).into_iter().flatten().flatten() {
            let path = entry.path();
            if path.is_dir() {
                ahead.push(path);
            } else if entry.file_name().to_string_lossy().ends_with(suffix) {
                found.push(path);
            }
        }
    }
    found.sort();
    found
}

/// The checksum of every file below `directory`, by its relative path.
pub fn checksums(directory: &Path) -> std::collections::BTreeMap<PathBuf, u32> {
    let of_file = |path: PathBuf| {
        let sum = ketcd::types::checksum::crc32c(&std::fs::read(&path).unwrap());
        (path.strip_prefix(directory).unwrap().to_owned(), sum)
    };
    files_below(directory, "").into_iter().map(of_file).collect()
}
