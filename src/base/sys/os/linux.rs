//! The calls that only Linux has.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd as _, OwnedFd};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command};
use std::time::Duration;

use rustix::fs::{AtFlags, CWD, FallocateFlags, StatxFlags, statx};
use rustix::process::{Signal, getpid, getppid, set_parent_process_death_signal};
use rustix::time::{Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

pub const O_NOATIME: libc::c_int = libc::O_NOATIME;
pub const MADV_POPULATE_READ: Option<libc::c_int> = Some(libc::MADV_POPULATE_READ);
pub const MADV_COLD: Option<libc::c_int> = Some(libc::MADV_COLD);
/// Whether `SO_REUSEADDR` lets a socket listen on a port to which another is bound.
pub const CAN_LISTEN_ON_BOUND_PORT: bool = true;
/// The folder with an entry for each descriptor of this process.
pub const DESCRIPTORS: &str = "/proc/self/fd";

/// Reserves disk space for a range of a file.
pub fn allocate(file: &File, position: u64, length: u64) -> rustix::io::Result<()> {
    rustix::fs::fallocate(file, FallocateFlags::empty(), position, length)
}

/// Lets `target` share the bytes of `source`. Returns whether the file system can do that.
pub fn reflink(source: &File, target: &File) -> bool {
    rustix::fs::ioctl_ficlone(target, source).is_ok()
}

/// False for the common file systems that never have them.
pub fn may_have_reflinks(path: &Path) -> bool {
    !rustix::fs::statfs(path)
        .is_ok_and(|stat| [libc::EXT4_SUPER_MAGIC, libc::TMPFS_MAGIC].contains(&stat.f_type))
}

/// 0 before Linux 5.8.
pub fn mount_id(path: &Path) -> io::Result<u64> {
    Ok(statx(CWD, path, AtFlags::empty(), StatxFlags::MNT_ID)?.stx_mnt_id)
}

/// Writes all changes below a directory to its disk.
pub fn sync_tree(directory: &Path) -> io::Result<()> {
    Ok(rustix::fs::syncfs(File::open(directory)?)?)
}

/// Sends as much as the socket takes of a range of a file.
pub fn send_file(
    socket: impl AsFd,
    file: &File,
    mut position: u64,
    length: usize,
) -> rustix::io::Result<usize> {
    rustix::fs::sendfile(socket, file, Some(&mut position), length)
}

/// Makes a read of this open file load only the pages that it needs. A failure has no effect.
pub fn expect_random_reads(file: &File) {
    let _ = rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::Random);
}

/// The bytes that this thread has asked disks for since it began.
pub fn bytes_read_by_thread() -> usize {
    const BLOCK_BYTES: usize = 512;

    // SAFETY: `rusage` consists of integers, so zeros are a valid value. The call writes only into it.
    let usage = unsafe {
        let mut usage: libc::rusage = std::mem::zeroed();
        libc::getrusage(libc::RUSAGE_THREAD, &raw mut usage);
        usage
    };
    usize::try_from(usage.ru_inblock).unwrap_or(0).saturating_mul(BLOCK_BYTES)
}

/// The `read_ahead_kb` of the device that has this file, in bytes. `None` if sysfs does not name that device.
pub fn device_read_ahead_bytes(file: &File) -> Option<usize> {
    let device = rustix::fs::fstat(file).ok()?.st_dev;
    let device = format!("{}:{}", rustix::fs::major(device), rustix::fs::minor(device));
    // A partition has the setting of its disk.
    let folders = [format!("/sys/class/bdi/{device}"), format!("/sys/dev/block/{device}/../bdi")];

    let read = |folder: &String| std::fs::read_to_string(format!("{folder}/read_ahead_kb")).ok();
    folders.iter().find_map(read)?.trim().parse::<usize>().ok()?.checked_mul(1024)
}

/// Returns the flags for a send. With `has_more`, the bytes may share a packet with the bytes of the next
/// send.
pub const fn send_flags(has_more: bool) -> libc::c_int {
    if has_more { libc::MSG_NOSIGNAL | libc::MSG_MORE } else { libc::MSG_NOSIGNAL }
}

/// Limits the unsent bytes that the kernel buffers for a TCP socket beyond the peer's window
/// (`TCP_NOTSENT_LOWAT`). Unlike `SO_SNDBUF` it does not limit bytes in flight, so it does not reduce
/// throughput.
pub fn limit_unsent(socket: &impl AsFd, bytes: u32) -> io::Result<()> {
    let length = libc::socklen_t::try_from(size_of::<u32>()).unwrap_or_default();
    let option = libc::TCP_NOTSENT_LOWAT;
    let value = std::ptr::from_ref(&bytes).cast();
    // SAFETY: the descriptor is borrowed and open; the value is a u32 that lives during the call, and
    // `length` is its size.
    let status =
        unsafe { libc::setsockopt(socket.as_fd().as_raw_fd(), libc::IPPROTO_TCP, option, value, length) };
    if status == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// For an entry of [`DESCRIPTORS`]. It waits for no disk.
pub fn is_socket(entry: &Path) -> bool {
    std::fs::read_link(entry).is_ok_and(|target| target.to_string_lossy().starts_with("socket:"))
}

/// Disables transparent huge pages for this process. Otherwise they back the allocator's first gigabyte, and
/// an idle broker uses three times the memory that it needs. Call this before threads are started. A failure
/// has no effect.
pub fn use_ordinary_pages() {
    let _ = rustix::thread::disable_transparent_huge_pages(true);
}

/// The sender's id does not tell, because it is also 0 for a process outside of a container.
pub const fn is_from_kernel(signal: &libc::siginfo_t) -> bool {
    signal.si_code == libc::SI_KERNEL
}

/// Sends SIGTERM to a child when the thread that started it ends, for any reason.
#[derive(Debug)]
pub struct ParentDeathSignal;

impl ParentDeathSignal {
    pub fn spawn(mut command: Command) -> io::Result<(Child, Self)> {
        let parent = getpid();
        let before_exec = move || {
            set_parent_process_death_signal(Some(Signal::TERM))?;
            // The parent may have ended before the line above.
            if getppid() == Some(parent) { Ok(()) } else { Err(io::ErrorKind::BrokenPipe.into()) }
        };
        // SAFETY: between fork and exec only two system calls are made; nothing is allocated and no lock is
        // taken.
        unsafe {
            command.pre_exec(before_exec);
        }
        Ok((command.spawn()?, Self))
    }

    /// Call this when the child has ended.
    pub const fn cancel(&mut self) {}
}

/// A timer for one task, with the kernel's precision (tens of microseconds). Tokio's timer has a precision of
/// only one millisecond.
#[derive(Debug)]
pub struct PreciseTimer {
    timer: AsyncFd<OwnedFd>,
}

impl PreciseTimer {
    /// Waking up takes about this long.
    pub const LATENESS: Duration = Duration::from_micros(60);

    /// A timer. Must be called within a tokio runtime.
    pub fn new() -> io::Result<Self> {
        let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
        let timer = rustix::time::timerfd_create(TimerfdClockId::Boottime, flags)?;
        // SAFETY: an `OwnedFd` is open and stays the same descriptor until it is dropped, which the `AsyncFd`
        // that owns it does after it has left the reactor.
        let timer = unsafe { AsyncFd::register_with_interest(timer, Interest::READABLE) }?;
        Ok(Self { timer })
    }

    pub async fn sleep(&self, duration: Duration) -> io::Result<()> {
        let value = Timespec {
            tv_sec: i64::try_from(duration.as_secs()).unwrap_or(i64::MAX),
            // A value of zero would disarm the timer.
            tv_nsec: i64::from(duration.subsec_nanos().max(1)),
        };
        let spec = Itimerspec { it_interval: Timespec { tv_sec: 0, tv_nsec: 0 }, it_value: value };
        rustix::time::timerfd_settime(self.timer.get_ref(), TimerfdTimerFlags::empty(), &spec)?;
        loop {
            let mut ready = self.timer.readable().await?;
            let mut expirations = [0; 8];
            // Setting the timer clears earlier expirations, so a successful read belongs to this call.
            if let Ok(read) = ready.try_io(|timer| Ok(rustix::io::read(timer.get_ref(), &mut expirations)?)) {
                return read.map(drop);
            }
        }
    }
}
