//! Small files that are always replaced as a whole.

use std::ffi::OsString;
use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

/// The result of an access to a file or directory; `None` if there is none.
pub fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// Reads the whole file at `path`; `None` if there is none.
pub fn read_if_present(path: &Path) -> io::Result<Option<Vec<u8>>> {
    if_present(fs::read(path))
}

/// Device and inode of the directory at `path`, which is created if it does not exist. A copy of the
/// directory has other values.
pub fn directory_identity(path: &Path) -> io::Result<(u64, u64)> {
    fs::create_dir_all(path)?;
    let metadata = fs::metadata(path)?;
    Ok((metadata.dev(), metadata.ino()))
}

/// Removes a file, if there is one.
pub fn remove(path: &Path) -> io::Result<()> {
    if_present(fs::remove_file(path)).map(drop)
}

/// Renames a file.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)
}

/// The name under which a file is written before it replaces the one at `path`. No other file in a user's
/// directory has it.
fn temporary(path: &Path) -> PathBuf {
    let mut name = OsString::from(".");
    name.push(path.file_name().unwrap_or_default());
    name.push(".ketcd-new");
    path.with_file_name(name)
}

/// Creates the directory of the file at `path`, if it is missing. A running broker must not call this for a
/// log directory: if that has vanished, a few new files in its place would block the next start.
pub fn create_directory_of(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), fs::create_dir_all)
}

/// Replaces the file at `path` by one with `contents`. Its directory must exist. If the process dies, either
/// the old or the new file exists. The file is not synced, so after a power failure it may be old, empty or
/// absent.
pub fn replace_unsynced(path: &Path, contents: &[u8]) -> io::Result<()> {
    let temporary = temporary(path);
    let mut file = fs::File::create(&temporary)?;
    file.write_all(contents)?;
    drop(file);
    fs::rename(&temporary, path)
}

/// Appends to the file at `path`, which only this user may read, and syncs it.
pub fn append_secret(path: &Path, contents: &[u8]) -> io::Result<()> {
    let mut file = fs::OpenOptions::new().append(true).create(true).mode(0o600).open(path)?;
    file.write_all(contents)?;
    file.sync_data()
}

/// Replaces the file at `path` with a file that has `contents` and that only this user may read. The
/// directory must exist. The new file is synced before it is renamed into place.
pub fn replace_secret(path: &Path, contents: &[u8]) -> io::Result<()> {
    let temporary = temporary(path);
    // The mode applies to new files only.
    remove(&temporary)?;
    let mut file = fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(&temporary)?;
    file.write_all(contents)?;
    file.sync_all()?;
    drop(file);
    fs::rename(&temporary, path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replacing_a_file_leaves_files_with_similar_names() {
        let directory = support::directory();
        let at = |name: &str| directory.path().join(name);
        fs::write(at("prod.tmp"), "mine").unwrap();
        replace_secret(&at("prod.backup"), b"one").unwrap();
        replace_unsynced(&at("prod.backup"), b"two").unwrap();
        assert_eq!(fs::read(at("prod.tmp")).unwrap(), b"mine");
        assert_eq!(fs::read(at("prod.backup")).unwrap(), b"two");
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 2);
    }
}
