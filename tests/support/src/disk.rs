//! A separate disk for a broker: a small ext4 file system that can fail while the broker writes to it.

use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use crate::{command, directory};

/// `FS_IOC_SHUTDOWN` of Linux: all later writes and syncs fail with EIO.
const FS_IOC_SHUTDOWN: libc::c_ulong = 0x8004_587D;
/// Flag of `FS_IOC_SHUTDOWN` that does not even flush the journal.
const WITHOUT_LOG_FLUSH: u32 = 2;

/// An ext4 file system in a sparse file. It is unmounted when dropped.
pub struct Disk {
    image: PathBuf,
    mounted_at: PathBuf,
}

impl Disk {
    /// Creates a file system of `size` (in the format of `truncate`) and mounts it at `folder`. The error
    /// says what this machine lacks.
    pub fn mount(folder: &Path, size: &str) -> Result<Self, String> {
        let image = folder.with_extension("ext4");
        std::fs::create_dir_all(folder).map_err(|error| error.to_string())?;
        run(command("truncate").arg("-s").arg(size).arg(&image))?;
        run(command("mkfs.ext4").args(["-q", "-F"]).arg(&image))?;
        let disk = Self { image, mounted_at: folder.to_owned() };
        disk.attach()?;
        Ok(disk)
    }

    fn attach(&self) -> Result<(), String> {
        run(command("mount").args(["-o", "loop"]).arg(&self.image).arg(&self.mounted_at))
    }

    /// Makes the device fail: data that has not reached it is lost.
    pub fn fail(&self) {
        let folder = std::fs::File::open(&self.mounted_at).expect("a mounted disk");
        let how = WITHOUT_LOG_FLUSH;
        // SAFETY: the call reads one u32 and changes nothing in this process.
        let code = unsafe { libc::ioctl(folder.as_raw_fd(), FS_IOC_SHUTDOWN, &raw const how) };
        assert_eq!(code, 0, "{}", std::io::Error::last_os_error());
    }

    /// Blocks every write to the file system, until the result is dropped.
    pub fn freeze(&self) -> Fault {
        run(command("fsfreeze").arg("--freeze").arg(&self.mounted_at)).expect("a mounted disk");
        let mut undo = command("fsfreeze");
        undo.arg("--unfreeze").arg(&self.mounted_at);
        Fault { undo }
    }

    /// Makes a folder of this disk and its files immutable, until the result is dropped. Writes then fail
    /// also for root, and to open files.
    pub fn make_immutable(&self, folder: &str) -> Fault {
        let change = |attribute| {
            let mut change = command("chattr");
            change.args(["-R", attribute]).arg(self.mounted_at.join(folder));
            change
        };
        // It reports a file that the broker removes meanwhile, and changes the others.
        run(&mut change("+i")).ok();
        Fault { undo: change("-i") }
    }

    /// Writes everything to the device, so that [`Disk::fail`] does not take it back.
    pub fn sync(&self) {
        run(command("sync").arg("--file-system").arg(&self.mounted_at)).expect("a mounted disk");
    }

    /// Makes the device work again, with the data that had reached it. The broker must not run.
    pub fn replace(&self) {
        run(command("umount").arg(&self.mounted_at)).expect("no process uses the disk");

        // A mount namespace that was made meanwhile keeps the failed file system, until its mount point is
        // removed.
        std::fs::remove_dir(&self.mounted_at).expect("an empty mount point");
        std::fs::create_dir(&self.mounted_at).expect("a new mount point");
        self.attach().expect("the file system is mounted again");
    }
}

/// A fault of a [`Disk`] that lasts until this is dropped.
#[must_use]
pub struct Fault {
    undo: Command,
}

impl Drop for Fault {
    fn drop(&mut self) {
        run(&mut self.undo).ok();
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        run(command("umount").arg("-l").arg(&self.mounted_at)).ok();
    }
}

/// A tmpfs, whose free space is exact and whose size can change. It is unmounted when dropped.
pub struct MemoryDisk {
    folder: TempDir,
}

impl MemoryDisk {
    /// Mounts one of `size` (in the format of `mount`). The error says what this machine lacks.
    pub fn mount(size: &str) -> Result<Self, String> {
        let folder = directory();
        run(command("mount")
            .args(["-t", "tmpfs", "-o", &format!("size={size}"), "tmpfs"])
            .arg(folder.path()))?;
        Ok(Self { folder })
    }

    /// Changes its size, like a volume that grows while it is in use.
    pub fn resize(&self, size: &str) {
        run(command("mount").args(["-o", &format!("remount,size={size}")]).arg(self.path()))
            .expect("a mounted disk");
    }

    /// Sets the number of files and folders that it can have; at least those that it has.
    pub fn set_inodes(&self, inodes: u64) {
        run(command("mount").args(["-o", &format!("remount,nr_inodes={inodes}")]).arg(self.path()))
            .expect("a mounted disk");
    }

    pub fn path(&self) -> &Path {
        self.folder.path()
    }
}

impl Drop for MemoryDisk {
    fn drop(&mut self) {
        run(command("umount").arg("-l").arg(self.path())).ok();
    }
}

/// Whether this machine can mount disks for tests.
pub fn are_possible() -> bool {
    let folder = directory();
    Disk::mount(&folder.path().join("disk"), "16M").is_ok()
}

fn run(command: &mut Command) -> Result<(), String> {
    let output = command.output().map_err(|error| format!("{command:?}: {error}"))?;
    let text = String::from_utf8_lossy(&output.stderr);
    output.status.success().then_some(()).ok_or_else(|| format!("{command:?}: {}", text.trim()))
}
