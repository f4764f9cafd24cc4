//! Files that two directories have in common: a log directory that was adopted from another one uses the same
//! segments.
//!
//! A file system with reflinks (XFS, Btrfs) stores the bytes once until one side changes them. On others both
//! sides have a hard link to one file, which must not be changed: [`crate::sys::Volume::open_to_change`]
//! replaces it by a copy first.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::Path;

use rustix::io::Errno;

use crate::sys::blocking::may_block;
use crate::sys::files::small_file::{self, if_present};
use crate::sys::{Volume, os};

/// How a file came into the second directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkOutcome {
    /// Both directories use the same bytes.
    Linked,
    /// The file system cannot do that: the bytes were copied.
    Copied,
}

impl Volume {
    /// Makes the file `from` available as `path`, without copying its bytes if possible. Neither file changes
    /// when the other one does, if `path` is changed only through a volume. Not synced.
    pub fn link_or_copy(&self, from: &Path, path: &str) -> io::Result<LinkOutcome> {
        may_block("link");
        let to = &self.root().join(path);
        if reflink(from, to)? {
            return Ok(LinkOutcome::Linked);
        }
        match fs::hard_link(from, to) {
            Ok(()) => Ok(LinkOutcome::Linked),
            // Another file system, one without links, or a file of another user.
            Err(error) if is_refused(&error) => copy_start(from, to, u64::MAX).map(|()| LinkOutcome::Copied),
            Err(error) => Err(error),
        }
    }

    /// Identifies the mount. Hard links do not leave it, even for another mount of the same file system.
    pub fn mount_id(&self) -> io::Result<u64> {
        os::mount_id(self.root())
    }

    /// Whether another directory has the same file. Its owner may append to it.
    pub fn is_hard_linked(&self, path: &str) -> io::Result<bool> {
        may_block("stat");
        has_other_names(&self.root().join(path))
    }

    /// Replaces a file by a copy of its first `length` bytes. Readers and other names keep the old file. The
    /// name is not synced.
    pub fn keep_start(&self, path: &str, length: u64) -> io::Result<()> {
        let _call = self.pending().begin_bulk("write");
        self.faults().before_data_write()?;
        replace_by_copy(&self.root().join(path), length)
    }

    /// Copies the first `length` bytes of the file `from` to the new file `path`.
    pub fn copy_start(&self, from: &Path, path: &str, length: u64) -> io::Result<()> {
        may_block("write");
        copy_start(from, &self.root().join(path), length)
    }

    /// Creates the empty file `path` with the mode of the file `like`.
    pub fn create_like(&self, like: &Path, path: &str) -> io::Result<()> {
        may_block("open");
        new_file(&self.root().join(path), &fs::metadata(like)?).map(drop)
    }

    /// Gives `path` the exact modification time of the file `from`.
    pub fn copy_modified(&self, from: &Path, path: &str) -> io::Result<()> {
        may_block("utimensat");
        File::open(self.root().join(path))?.set_modified(fs::metadata(from)?.modified()?)
    }

    /// Writes all changes of the volume to its disk: one call for many files.
    pub fn sync_file_system(&self) -> io::Result<()> {
        may_block("syncfs");
        os::sync_tree(self.root())
    }
}

fn is_refused(error: &io::Error) -> bool {
    let refused = [Errno::XDEV, Errno::PERM, Errno::OPNOTSUPP, Errno::MLINK, Errno::ACCESS, Errno::NOSYS];
    refused.iter().any(|errno| error.raw_os_error() == Some(errno.raw_os_error()))
}

/// Creates a reflink of a file, if the file system supports that.
fn reflink(from: &Path, to: &Path) -> io::Result<bool> {
    let source = File::open(from)?;
    let metadata = source.metadata()?;
    let target = new_file(to, &metadata)?;
    if os::reflink(&source, &target) {
        target.set_modified(metadata.modified()?)?;
        return Ok(true);
    }
    fs::remove_file(to)?;
    Ok(false)
}

/// Creates a file with the mode of another one. Its owner may change it in any case.
fn new_file(path: &Path, like: &fs::Metadata) -> io::Result<File> {
    let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    file.set_permissions(fs::Permissions::from_mode(like.mode() & 0o777 | 0o600))?;
    Ok(file)
}

/// Copies the first `length` bytes of a file, or all if it is shorter. The copy keeps the mode and the
/// modification time, and is synced.
fn copy_start(from: &Path, to: &Path, length: u64) -> io::Result<()> {
    use io::Read as _;
    let source = File::open(from)?;
    let metadata = source.metadata()?;
    let mut target = new_file(to, &metadata)?;
    // Copies within the kernel.
    io::copy(&mut source.take(length), &mut target)?;
    target.set_modified(metadata.modified()?)?;
    target.sync_all()
}

/// Whether the file has other names. `false` if there is no such file.
pub(in crate::sys) fn has_other_names(path: &Path) -> io::Result<bool> {
    Ok(if_present(fs::metadata(path))?.is_some_and(|metadata| metadata.nlink() > 1))
}

/// Replaces the file by a copy of its first `length` bytes. Its other names keep the old file.
pub(in crate::sys) fn replace_by_copy(path: &Path, length: u64) -> io::Result<()> {
    let mut copy = path.as_os_str().to_owned();
    copy.push(".tmp");
    let copy = Path::new(&copy);
    small_file::remove(copy)?;
    copy_start(path, copy, length)?;
    fs::rename(copy, path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn change_of_a_shared_file_leaves_the_original_unchanged() {
        let directory = support::directory();
        let original = directory.path().join("original");
        fs::write(&original, b"0123456789").unwrap();
        fs::create_dir(directory.path().join("new")).unwrap();
        let volume = Volume::open(&directory.path().join("new")).unwrap();
        for name in ["cut", "overwritten"] {
            fs::hard_link(&original, volume.root().join(name)).unwrap();
        }
        assert!(volume.open_file("cut").unwrap().set_size(3).is_err(), "opened for reading");
        volume.open_to_change("cut").unwrap().set_size(3).unwrap();
        volume.write_rebuildable("overwritten", b"new").unwrap();
        assert_eq!(fs::read(&original).unwrap(), b"0123456789");
        assert_eq!(volume.read("cut").unwrap().unwrap(), b"012");
        assert_eq!(volume.read("overwritten").unwrap().unwrap(), b"new");
    }

    #[test]
    fn shared_file_keeps_contents_and_modification_time() {
        let directory = support::directory();
        let original = directory.path().join("original");
        fs::write(&original, b"0123456789").unwrap();
        let old = std::time::SystemTime::UNIX_EPOCH + std::time::Duration::from_secs(1_000_000);
        File::options().write(true).open(&original).unwrap().set_modified(old).unwrap();
        let volume = Volume::open(&directory.path().join("new")).unwrap();
        volume.link_or_copy(&original, "shared").unwrap();
        volume.copy_start(&original, "start", 4).unwrap();
        assert_eq!(volume.read("shared").unwrap().unwrap(), b"0123456789");
        assert_eq!(volume.read("start").unwrap().unwrap(), b"0123");
        for path in ["shared", "start"] {
            assert_eq!(volume.modified_ms(path).unwrap(), Some(1_000_000_000));
        }
    }
}
