//! Read access to files that the broker does not write, for tools.

use std::fs::File;
use std::io::{self, IsTerminal, Read};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use super::text_file;

/// Opens a file (or pipe) to be read from its beginning.
pub fn open(path: &Path) -> io::Result<impl Read + IsTerminal + Send + 'static> {
    File::open(path)
}

pub fn is_stderr_a_file() -> bool {
    rustix::fs::fstat(io::stderr())
        .is_ok_and(|stat| rustix::fs::FileType::from_raw_mode(stat.st_mode).is_file())
}

/// A file that is read at given positions.
#[derive(Debug)]
pub struct FileReader {
    file: File,
    size_bytes: u64,
}

impl FileReader {
    /// Opens a file and reads its current size.
    pub fn open(path: &Path) -> io::Result<Self> {
        let file = File::open(path)?;
        let size_bytes = file.metadata()?.len();
        Ok(Self { file, size_bytes })
    }

    /// Its size when it was opened, in bytes.
    pub const fn size_bytes(&self) -> u64 {
        self.size_bytes
    }

    /// Fills `buffer` from `position` on.
    pub fn read_exact_at(&self, buffer: &mut [u8], position: u64) -> io::Result<()> {
        self.file.read_exact_at(buffer, position)
    }
}

/// A whole file, at most `bytes_max` of it.
pub fn small(path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(bytes_max).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// A whole file that a person wrote: see [`text_file::decode_or_latin_1`].
pub fn text(path: &Path) -> io::Result<String> {
    Ok(text_file::decode_or_latin_1(std::fs::read(path)?)?)
}

/// The size of a regular file; `None` for a pipe or a terminal.
pub fn size_of_file(path: &Path) -> Option<u64> {
    path.metadata().ok().filter(std::fs::Metadata::is_file).map(|file| file.len())
}

/// Whether `path` is `directory` or lies in it, also through symbolic links. Both must exist.
pub fn is_within(path: &Path, directory: &Path) -> bool {
    matches!(
        (path.canonicalize(), directory.canonicalize()),
        (Ok(path), Ok(directory)) if path.starts_with(&directory)
    )
}

/// Whether the path exists.
pub fn exists(path: &Path) -> bool {
    path.exists()
}

/// Unlike `!exists`, this is false for a path that this user may not look at.
pub fn is_absent(path: &Path) -> bool {
    matches!(path.try_exists(), Ok(false))
}

/// The entries of a directory in the order of their names: the path, and whether it is a directory itself.
pub fn directory(path: &Path) -> io::Result<Vec<(PathBuf, bool)>> {
    let mut entries = Vec::new();
    for entry in std::fs::read_dir(path)? {
        let entry = entry?;
        entries.push((entry.path(), entry.file_type()?.is_dir()));
    }
    entries.sort();
    Ok(entries)
}

/// Whether the path is an accessible directory.
pub fn is_directory(path: &Path) -> bool {
    path.is_dir()
}

/// Whether the path is an accessible file.
pub fn is_file(path: &Path) -> bool {
    path.is_file()
}
