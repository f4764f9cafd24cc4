//! The disks of the machines. Each is a tmpfs of its own, so that it can really fill.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use support::Random;
use world::{ROOT, sparse, synced};

use crate::history::Topic;

/// With this much free space, a broker reserves none in advance.
const SIZE_BYTES: u64 = 16 << 30;

/// The disk of a machine.
#[derive(Debug, Clone, Copy)]
pub struct Disk(pub usize);

impl Disk {
    pub fn mount(self) -> io::Result<()> {
        fs::create_dir(self.root())?;
        self.set_size(SIZE_BYTES, 0)?;
        self.reboot()?;
        self.empty()
    }

    /// The log directory.
    pub fn data(self) -> PathBuf {
        self.root().join("data")
    }

    pub fn folder_of(self, topic: Topic) -> PathBuf {
        self.data().join(format!("{topic}-0"))
    }

    /// Shrinks the disk until this much is free.
    pub fn leave_free(self, bytes: u64) -> io::Result<()> {
        self.set_size(self.used_bytes()? + bytes, libc::MS_REMOUNT)
    }

    pub fn grow(self) -> io::Result<()> {
        self.set_size(SIZE_BYTES, libc::MS_REMOUNT)
    }

    pub fn empty(self) -> io::Result<()> {
        recreate(&self.data())?;
        self.sync()
    }

    pub fn take_snapshot(self) -> io::Result<()> {
        copy_tree(&self.data(), &self.snapshot())
    }

    pub fn has_snapshot(self) -> bool {
        self.snapshot().exists()
    }

    pub fn restore_snapshot(self) -> io::Result<()> {
        copy_tree(&self.snapshot(), &self.data())?;
        self.sync()
    }

    /// Loses some of what was not synced, and gives the machine a new boot id.
    ///
    /// The names are either all as they are now, or each as its directory was last synced. Each page of a
    /// file is either as it is now, or as it was last synced.
    pub fn lose_power(self, random: &mut Random) -> io::Result<()> {
        let (keeps_names, percent) = (random.chance(50), random.pick(&[0, 0, 50, 100]));
        let after = PathBuf::from(format!("{ROOT}/after-power-failure"));
        let inode = fs::metadata(self.data())?.ino();
        let mut failure = PowerFailure { machine: self.0, keeps_names, percent, random };
        failure.directory(inode, &self.data(), &after)?;

        copy_tree(&after, &self.data())?;
        self.reboot()?;
        self.sync()
    }

    /// Makes the whole disk durable as it is, if a power failure may need to know.
    pub fn sync(self) -> io::Result<()> {
        fn save(machine: usize, path: &Path) -> io::Result<()> {
            if path.is_dir() {
                fs::read_dir(path)?.try_for_each(|entry| save(machine, &entry?.path()))?;
            }
            synced::save(machine, path)
        }
        recreate(&synced::folder(self.0))?;
        if world::with(|world| world.saves_synced) { save(self.0, &self.data()) } else { Ok(()) }
    }

    fn reboot(self) -> io::Result<()> {
        let random = world::with(world::World::draw);
        fs::write(world::boot_id_file(self.0), format!("00000000-0000-4000-8000-{:012x}\n", random >> 16))
    }

    fn root(self) -> PathBuf {
        world::disk(self.0).into()
    }

    fn snapshot(self) -> PathBuf {
        format!("{ROOT}/snapshot-{}", self.0).into()
    }

    fn used_bytes(self) -> io::Result<u64> {
        let path = std::ffi::CString::new(world::disk(self.0))?;
        // SAFETY: the path ends with a zero, and zeros are a valid `statvfs`, which the call fills.
        unsafe {
            let mut status: libc::statvfs = std::mem::zeroed();
            succeeded(libc::statvfs(path.as_ptr(), &raw mut status))?;
            Ok((status.f_blocks - status.f_bfree) * status.f_frsize)
        }
    }

    fn set_size(self, bytes: u64, flags: libc::c_ulong) -> io::Result<()> {
        mount_tmpfs(&world::disk(self.0), bytes, flags)
    }
}

struct PowerFailure<'a> {
    machine: usize,
    keeps_names: bool,
    /// The chance of each change to have reached the disk without a sync.
    percent: u64,
    random: &'a mut Random,
}

impl PowerFailure<'_> {
    /// Writes what is left of a directory to `to`. The directory is now at `path`, unless it was renamed or
    /// removed.
    fn directory(&mut self, inode: u64, path: &Path, to: &Path) -> io::Result<()> {
        recreate(to)?;
        let names =
            if self.keeps_names { synced::present_names(path)? } else { synced::names(self.machine, inode) };
        for (name, entry) in names {
            let write = if entry.is_directory { Self::directory } else { Self::file };
            write(self, entry.inode, &path.join(&name), &to.join(&name))?;
        }
        Ok(())
    }

    fn file(&mut self, inode: u64, path: &Path, to: &Path) -> io::Result<()> {
        let saved = synced::file(self.machine, inode);
        if saved.exists() {
            sparse::copy(&saved, to)?
        } else {
            fs::write(to, "")?
        }

        let Some(present) = fs::metadata(path).ok().filter(|present| present.ino() == inode) else {
            return Ok(());
        };
        let to = File::options().write(true).open(to)?;
        let synced_bytes = to.metadata()?.len();
        sparse::copy_pages(&File::open(path)?, &to, || self.random.chance(self.percent))?;
        to.set_len(if self.random.chance(self.percent) { present.len() } else { synced_bytes })
    }
}

pub fn mount_tmpfs(path: &str, bytes: u64, flags: libc::c_ulong) -> io::Result<()> {
    let (path, options) = (std::ffi::CString::new(path)?, std::ffi::CString::new(format!("size={bytes}"))?);
    let kind = c"tmpfs".as_ptr();
    // SAFETY: all strings end with a zero.
    succeeded(unsafe { libc::mount(kind, path.as_ptr(), kind, flags, options.as_ptr().cast()) })
}

fn succeeded(status: i32) -> io::Result<()> {
    if status == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Makes `path` an empty directory.
fn recreate(path: &Path) -> io::Result<()> {
    if path.exists() {
        fs::remove_dir_all(path)?;
    }
    fs::create_dir_all(path)
}

/// Replaces the directory `to` with a copy of `from`.
pub fn copy_tree(from: &Path, to: &Path) -> io::Result<()> {
    recreate(to)?;
    for (name, entry) in synced::present_names(from)? {
        let copy = if entry.is_directory { copy_tree } else { sparse::copy };
        copy(&from.join(&name), &to.join(&name))?;
    }
    Ok(())
}
