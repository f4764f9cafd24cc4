//! What a machine's disk would still have after a power failure.
//!
//! Each sync saves the bytes of its file, or the names in its directory, under the number of the inode. A
//! tmpfs never uses such a number twice.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::{DirEntryExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

/// The entries of a directory by their names.
pub type Names = BTreeMap<String, Entry>;

#[derive(Debug, Clone, Copy)]
pub struct Entry {
    pub inode: u64,
    pub is_directory: bool,
}

/// The folder with all that a machine has synced.
pub fn folder(machine: usize) -> PathBuf {
    format!("{}/synced-{machine}", crate::ROOT).into()
}

/// The file with the synced state of an inode. It does not exist if the inode was never synced.
pub fn file(machine: usize, inode: u64) -> PathBuf {
    folder(machine).join(inode.to_string())
}

/// Saves the present state of a file or a directory as synced.
pub fn save(machine: usize, path: &Path) -> io::Result<()> {
    let metadata = fs::metadata(path)?;
    let saved = file(machine, metadata.ino());
    if !metadata.is_dir() {
        return crate::sparse::copy(path, &saved);
    }
    let line = |(name, entry): (String, Entry)| format!("{} {} {name}\n", entry.inode, entry.is_directory);
    fs::write(saved, present_names(path)?.into_iter().map(line).collect::<String>())
}

/// The entries that a directory has now.
pub fn present_names(directory: &Path) -> io::Result<Names> {
    let named = |entry: io::Result<fs::DirEntry>| {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        Ok((name, Entry { inode: entry.ino(), is_directory: entry.file_type()?.is_dir() }))
    };
    fs::read_dir(directory)?.map(named).collect()
}

/// The entries that a directory had at its last sync.
pub fn names(machine: usize, inode: u64) -> Names {
    let parse = |line: &str| {
        let mut words = line.splitn(3, ' ');
        let entry = Entry { inode: words.next()?.parse().ok()?, is_directory: words.next()?.parse().ok()? };
        Some((words.next()?.to_owned(), entry))
    };
    let text = fs::read_to_string(file(machine, inode)).unwrap_or_default();
    text.lines().map(|line| parse(line).expect("a line that `save` has written")).collect()
}
