//! One log directory on the disk: its files, its free space.

pub mod data_file;
#[cfg_attr(not(any(test, feature = "testing")), path = "no_faults.rs")]
pub mod faults;
pub mod hard_links;
mod mmap_appender;
pub mod pending;

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use self::data_file::DataFile;
use self::faults::Faults;
use self::pending::PendingCalls;
use super::blocking::may_block;
use super::files::small_file::{self, if_present};
use crate::sys::files::sendfile::SendableFile;

/// Access to the files of one log directory. Paths are relative to it. Every method may wait for a disk.
#[derive(Debug)]
pub struct Volume {
    root: PathBuf,
    /// The open directory `root`: syncing it needs no free file descriptor.
    directory: File,
    faults: Faults,
    pending: PendingCalls,
}

/// An entry of a directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// Its file name; entries whose names are not UTF-8 are left out.
    pub name: String,
    /// Whether it is a directory.
    pub is_directory: bool,
}

/// Space of a file system, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Space {
    /// Its size.
    pub total_bytes: u64,
    /// The free space for unprivileged processes.
    pub usable_bytes: u64,
    /// No more files can be created.
    pub lacks_inodes: bool,
}

impl Volume {
    /// The volume at `root`, which is created if it does not exist.
    pub fn open(root: &Path) -> io::Result<Arc<Self>> {
        may_block("mkdir");
        fs::create_dir_all(root)?;
        Self::open_existing(root)
    }

    /// The volume at `root`, which must exist.
    pub fn open_existing(root: &Path) -> io::Result<Arc<Self>> {
        may_block("open");
        let root = root.canonicalize()?;
        let directory = File::open(&root)?;
        Ok(Arc::new(Self { directory, root, faults: Faults::default(), pending: PendingCalls::default() }))
    }

    /// Its absolute path.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// The faults that tests inject here.
    pub const fn faults(&self) -> &Faults {
        &self.faults
    }

    /// The calls that wait for its disk.
    pub const fn pending(&self) -> &PendingCalls {
        &self.pending
    }

    /// Creates a directory, if it does not exist. Its parent is not synced.
    pub fn create_directory(&self, path: &str) -> io::Result<()> {
        let _call = self.pending.begin("mkdir");
        match fs::create_dir(self.root.join(path)) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
            done => done,
        }
    }

    /// Creates a file for reading and writing, or opens it if it exists.
    pub fn create_file(self: &Arc<Self>, path: &str) -> io::Result<DataFile> {
        let _call = self.pending.begin("open");
        self.faults.before_open()?;
        let path = self.root.join(path);
        let file = OpenOptions::new().create(true).truncate(false).read(true).write(true).open(path)?;
        Ok(DataFile::new(file, Arc::clone(self)))
    }

    /// Opens an existing file for reading. A change of it fails: see [`Volume::open_to_change`].
    pub fn open_file(self: &Arc<Self>, path: &str) -> io::Result<DataFile> {
        let _call = self.pending.begin("open");
        self.faults.before_open()?;
        let file = File::open(self.root.join(path))?;
        Ok(DataFile::new(file, Arc::clone(self)))
    }

    /// Opens an existing file for `sendfile`. `None` if that fails, or too many are open: its bytes can also
    /// be sent from a map.
    pub fn open_to_send(&self, path: &str) -> Option<SendableFile> {
        let _call = self.pending.begin("open");
        SendableFile::open(&self.root.join(path))
    }

    /// Opens an existing file for reading and writing. If the file has other names (hard links), it is
    /// replaced by a copy first: another directory uses the same bytes. Then this costs as much as the file
    /// is large.
    pub fn open_to_change(self: &Arc<Self>, path: &str) -> io::Result<DataFile> {
        let _call = self.pending.begin_bulk("open");
        self.faults.before_open()?;
        let full = self.root.join(path);
        if hard_links::has_other_names(&full)? {
            self.faults.before_write()?;
            hard_links::replace_by_copy(&full, u64::MAX)?;
        }
        let file = OpenOptions::new().read(true).write(true).open(full)?;
        Ok(DataFile::new(file, Arc::clone(self)))
    }

    /// All bytes of a file, or `None` if there is none.
    pub fn read(&self, path: &str) -> io::Result<Option<Vec<u8>>> {
        let _call = self.pending.begin("read");
        self.faults.before_open()?;
        small_file::read_if_present(&self.root.join(path))
    }

    /// Writes a file that may be incomplete after a crash: for data that can be rebuilt.
    pub fn write_rebuildable(&self, path: &str, bytes: &[u8]) -> io::Result<()> {
        let _call = self.pending.begin("write");
        self.faults.before_open()?;
        self.faults.before_write()?;
        let path = self.root.join(path);
        if hard_links::has_other_names(&path)? {
            fs::remove_file(&path)?;
        }
        fs::write(path, bytes)
    }

    /// Writes a file that can be rebuilt, and that may be incomplete after a crash. A full disk is not an
    /// error: the file is then removed, and it is rebuilt when it is needed.
    pub fn write_unless_full(&self, path: &str, bytes: &[u8]) -> io::Result<()> {
        match self.write_rebuildable(path, bytes) {
            Err(error) if is_full(&error) => self.remove_file(path),
            written => written,
        }
    }

    /// Makes `bytes` all that a file has from `position` on, without a sync: for data that can be rebuilt.
    /// Creates the file if it does not exist. Returns its size before.
    pub fn replace_end(self: &Arc<Self>, path: &str, position: u64, bytes: &[u8]) -> io::Result<u64> {
        let file = if_present(self.open_to_change(path))?.map_or_else(|| self.create_file(path), Ok)?;
        let size = file.size()?;
        if size > position {
            self.faults.before_step()?;
            file.set_size(position)?;
        }

        if !bytes.is_empty() {
            let _call = self.pending.begin("write");
            // A part of the bytes would hide those that a later call appends.
            file.write_at(bytes, position).inspect_err(|_| drop(file.set_size(position.min(size))))?;
        }
        Ok(size)
    }

    /// Replaces a file as a whole: after a crash it has either its old or its new content (rule S6).
    pub fn write_atomically(&self, path: &str, bytes: &[u8]) -> io::Result<()> {
        let _call = self.pending.begin("fsync");
        self.faults.before_open()?;
        self.faults.before_write()?;
        let target = self.root.join(path);
        let temporary = self.root.join(format!("{path}.tmp"));
        let mut file = File::create(&temporary)?;
        file.write_all(bytes)?;
        // ORDER: sync the bytes, then rename, then sync the name before this returns.
        self.faults.before_sync()?;
        file.sync_all()?;
        fs::rename(&temporary, &target)?;
        let parent = target.parent().unwrap_or(&self.root);
        File::open(parent)?.sync_all()
    }

    /// Replaces a file with [`Volume::write_atomically`]. If the disk is full, it overwrites the old file in
    /// place, which needs no space but is not atomic. Use it only for a file whose reader recognizes an
    /// incomplete write.
    pub fn write_also_if_full(&self, path: &str, bytes: &[u8]) -> io::Result<()> {
        let full = match self.write_atomically(path, bytes) {
            Err(error) if is_full(&error) => error,
            written => return written,
        };
        let _call = self.pending.begin("fsync");
        let file = OpenOptions::new().write(true).open(self.root.join(path)).map_err(|_| full)?;
        file.write_all_at(bytes, 0)?;
        file.set_len(bytes.len() as u64)?;
        file.sync_all()
    }

    /// Renames a file or a directory. The directory is not synced.
    pub fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let _call = self.pending.begin("rename");
        self.faults.before_rename()?;
        fs::rename(self.root.join(from), self.root.join(to))
    }

    /// Removes a file, or a directory with its content, if it exists.
    pub fn remove(&self, path: &str) -> io::Result<()> {
        match self.remove_file(path) {
            // macOS gives the second error for a directory.
            Err(error)
                if matches!(error.kind(), io::ErrorKind::IsADirectory | io::ErrorKind::PermissionDenied)
                    && self.root.join(path).is_dir() =>
            {
                self.remove_directory(path)
            }
            removed => removed,
        }
    }

    /// Removes a file, if it exists.
    pub fn remove_file(&self, path: &str) -> io::Result<()> {
        let _call = self.pending.begin_bulk("unlink");
        self.faults.before_step()?;
        small_file::remove(&self.root.join(path))
    }

    /// Removes a directory with its content, if it exists.
    pub fn remove_directory(&self, path: &str) -> io::Result<()> {
        let _call = self.pending.begin_bulk("unlink");
        self.faults.before_open()?;
        if_present(fs::remove_dir_all(self.root.join(path))).map(drop)
    }

    /// Syncs the names in a directory to the disk (rule S10). `""` is the volume's root.
    pub fn sync_directory(&self, path: &str) -> io::Result<()> {
        let _call = self.pending.begin("fsync");
        if path.is_empty() {
            self.faults.before_sync()?;
            return self.directory.sync_all();
        }
        self.faults.before_open()?;
        self.faults.before_sync()?;
        File::open(self.root.join(path))?.sync_all()
    }

    /// Lists a directory, in any order; `None` if it does not exist. `""` is the volume's root.
    pub fn list(&self, path: &str) -> io::Result<Option<Vec<Entry>>> {
        let _call = self.pending.begin("readdir");
        self.faults.before_open()?;
        let Some(entries) = if_present(fs::read_dir(self.root.join(path)))? else { return Ok(None) };
        let mut listed = Vec::new();
        for entry in entries {
            let entry = entry?;
            if let Ok(name) = entry.file_name().into_string() {
                listed.push(Entry { name, is_directory: entry.file_type()?.is_dir() });
            }
        }
        Ok(Some(listed))
    }

    /// Size of a file in bytes, or `None` if there is none.
    pub fn file_size(&self, path: &str) -> io::Result<Option<u64>> {
        let _call = self.pending.begin("stat");
        Ok(if_present(fs::metadata(self.root.join(path)))?.map(|metadata| metadata.len()))
    }

    /// When a file was last written, in milliseconds since the epoch, or `None` if there is none.
    pub fn modified_ms(&self, path: &str) -> io::Result<Option<i64>> {
        let _call = self.pending.begin("stat");
        let metadata = if_present(fs::metadata(self.root.join(path)))?;
        Ok(metadata.map(|metadata| metadata.mtime() * 1000 + metadata.mtime_nsec() / 1_000_000))
    }

    /// The space of its file system. A test may limit it.
    pub fn space(&self) -> io::Result<Space> {
        let _call = self.pending.begin("statvfs");
        let stat = rustix::fs::statvfs(&self.root)?;
        let usable_bytes = stat.f_bavail.saturating_mul(stat.f_frsize);
        Ok(Space {
            total_bytes: stat.f_blocks.saturating_mul(stat.f_frsize),
            usable_bytes: usable_bytes.min(self.faults.space_left()),
            // File systems that allocate inodes on demand report none at all.
            lacks_inodes: stat.f_files > 0 && stat.f_favail == 0,
        })
    }

    /// The device id of the file system: another id means another disk (rule B2).
    pub fn device_id(&self) -> io::Result<u64> {
        Ok(fs::metadata(&self.root)?.dev())
    }

    /// The inode of the directory: a copy of the directory has another one.
    pub fn directory_inode(&self) -> io::Result<u64> {
        Ok(fs::metadata(&self.root)?.ino())
    }
}

/// Whether the disk, or the quota of this user, has no more space.
pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn volume() -> (tempfile::TempDir, Arc<Volume>) {
        let directory = support::directory();
        let volume = Volume::open(&directory.path().join("data")).unwrap();
        (directory, volume)
    }

    #[test]
    fn atomic_write_replaces_whole_file() {
        let (_directory, volume) = volume();
        volume.write_atomically("checkpoint", b"a long first content").unwrap();
        volume.write_atomically("checkpoint", b"second").unwrap();
        assert_eq!(volume.read("checkpoint").unwrap().unwrap(), b"second");
        let names: Vec<_> = volume.list("").unwrap().unwrap().into_iter().map(|entry| entry.name).collect();
        assert_eq!(names, ["checkpoint"]);
    }

    #[test]
    fn map_longer_than_its_file_shows_bytes_written_later() {
        let (_directory, volume) = volume();
        let file = volume.create_file("segment").unwrap();
        let map = file.map(1 << 20).unwrap();
        file.extend(0, 64 * 1024, false).unwrap();
        file.write_both_at(b"head", b"body", 4094).unwrap();
        let slice = map.slice(4094..4102).unwrap();
        assert_eq!(slice, b"headbody"[..]);
        assert!(map.is_resident(4094..4102));
        map.populate(0..64 * 1024).unwrap();
        assert!(map.slice(0..(1 << 20) + 1).is_none());
        drop((map, file));
        assert_eq!(slice, b"headbody"[..]);
        assert_eq!(volume.file_size("segment").unwrap(), Some(64 * 1024));
    }

    #[test]
    fn extension_beyond_quota_fails_with_storage_full() {
        let (_directory, volume) = volume();
        let file = volume.create_file("segment").unwrap();
        volume.faults().set_space_left(Some(10_000));
        file.extend(0, 8192, false).unwrap();
        assert_eq!(file.extend(8192, 16_384, false).unwrap_err().kind(), io::ErrorKind::StorageFull);
        volume.faults().set_space_left(None);
        file.extend(8192, 16_384, false).unwrap();
    }
}
