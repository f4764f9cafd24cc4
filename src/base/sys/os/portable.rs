//! The counterparts of the items in `linux.rs`, which describes them. What only saves time or memory there
//! does nothing here.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

pub const O_NOATIME: libc::c_int = 0;
pub const MADV_POPULATE_READ: Option<libc::c_int> = None;
pub const MADV_COLD: Option<libc::c_int> = None;
pub const CAN_LISTEN_ON_BOUND_PORT: bool = false;
pub const DESCRIPTORS: &str = "/dev/fd";

/// What the socket does not take is read again, so this is about the size of its buffer.
const SEND_BYTES_MAX: usize = 128 << 10;

/// Always fails, because this system cannot reserve space in a file. The caller then writes zeros.
pub const fn allocate(_file: &File, _position: u64, _length: u64) -> rustix::io::Result<()> {
    Err(rustix::io::Errno::OPNOTSUPP)
}

pub const fn reflink(_source: &File, _target: &File) -> bool {
    false
}

pub const fn may_have_reflinks(_path: &Path) -> bool {
    false
}

pub fn mount_id(path: &Path) -> io::Result<u64> {
    Ok(fs::metadata(path)?.dev())
}

pub fn sync_tree(directory: &Path) -> io::Result<()> {
    fsync_entries(directory)?;
    // On macOS only this call flushes the cache of the drive, which is too slow to do for each file.
    File::open(directory)?.sync_all()
}

fn fsync_entries(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            fsync_entries(&entry.path())?;
        }
        rustix::fs::fsync(File::open(entry.path())?)?;
    }
    Ok(())
}

pub const fn expect_random_reads(_file: &File) {}

pub const fn bytes_read_by_thread() -> usize {
    0
}

pub const fn device_read_ahead_bytes(_file: &File) -> Option<usize> {
    None
}

pub fn send_file(socket: impl AsFd, file: &File, position: u64, length: usize) -> rustix::io::Result<usize> {
    let mut buffer = Vec::with_capacity(length.min(SEND_BYTES_MAX));
    rustix::io::pread(file, rustix::buffer::spare_capacity(&mut buffer), position)?;
    buffer.truncate(length);
    rustix::io::write(socket, &buffer)
}

/// Rust ignores SIGPIPE for the whole process.
pub const fn send_flags(_has_more: bool) -> libc::c_int {
    0
}

pub const fn limit_unsent(_socket: &impl AsFd, _bytes: u32) -> io::Result<()> {
    Ok(())
}

pub fn is_socket(entry: &Path) -> bool {
    fs::metadata(entry).is_ok_and(|metadata| metadata.file_type().is_socket())
}

pub const fn use_ordinary_pages() {}

pub fn is_from_kernel(signal: &libc::siginfo_t) -> bool {
    // SAFETY: the field is a number, which is set for all signals that a process can send.
    unsafe { signal.si_pid() == 0 }
}

/// A shell that signals the child at the end of its input. Only this process has the other end of that pipe.
#[derive(Debug)]
pub struct ParentDeathSignal(Child);

impl ParentDeathSignal {
    pub fn spawn(mut command: Command) -> io::Result<(Child, Self)> {
        let mut child = command.spawn()?;
        let shell = Command::new("/bin/sh")
            .args(["-c", &format!("read line; kill {}", child.id())])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .process_group(0)
            .spawn()
            .inspect_err(|_| kill(&mut child))?;
        Ok((child, Self(shell)))
    }

    /// Ends the shell that would kill the child. Call this when the child has ended, because another process
    /// may get its id.
    pub fn cancel(&mut self) {
        kill(&mut self.0);
    }
}

fn kill(process: &mut Child) {
    // It may have ended already.
    let _ = process.kill().and_then(|()| process.wait());
}

#[derive(Debug)]
pub struct PreciseTimer;

impl PreciseTimer {
    pub const LATENESS: Duration = Duration::from_millis(2);

    pub const fn new() -> io::Result<Self> {
        Ok(Self)
    }

    pub async fn sleep(&self, duration: Duration) -> io::Result<()> {
        tokio::time::sleep(duration).await;
        Ok(())
    }
}
