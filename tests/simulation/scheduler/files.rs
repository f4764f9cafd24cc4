//! File operations. Other threads may run before each of them, and the accidents of disks happen in them.

use std::ffi::{CStr, CString, c_char, c_int, c_uint, c_void};
use std::path::Path;

use world::{CLIENTS, EPOCH, SECOND, Volume, World};

use crate::time::{timespec, wait_until};
use crate::{IS_SIMULATED, fail, now, unsimulated};

/// Where a file is.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    Disk,
    Bucket,
    Elsewhere,
}

impl Place {
    fn of_name(path: &[u8]) -> Self {
        if path.starts_with(world::DISKS.as_bytes()) {
            Self::Disk
        } else if path.starts_with(world::BUCKET.as_bytes()) {
            Self::Bucket
        } else {
            Self::Elsewhere
        }
    }

    unsafe fn of_path(path: *const c_char) -> Self {
        // SAFETY: the caller has passed a C string.
        Self::of_name(unsafe { CStr::from_ptr(path) }.to_bytes())
    }

    fn of_descriptor(file: c_int) -> Self {
        let path = std::fs::read_link(path_of(file)).unwrap_or_default();
        Self::of_name(path.as_os_str().as_encoded_bytes())
    }

    const fn volume(self, world: &World) -> Volume {
        match self {
            Self::Bucket => world.bucket,
            _ => world.machines[world.running_machine()].disk,
        }
    }
}

fn path_of(file: c_int) -> String {
    format!("/proc/self/fd/{file}")
}

/// Returns the machine whose disk has the file. An operator's command runs on another machine.
fn owner_of(file: c_int) -> Option<usize> {
    let path = std::fs::read_link(path_of(file)).ok()?;
    path.to_str()?.strip_prefix(world::DISKS)?.split('/').next()?.parse().ok()
}

/// Whether the calling thread belongs to a server. The driver reaches all files at once.
fn is_server() -> bool {
    IS_SIMULATED.get() && world::with(|world| world.running_machine() != CLIENTS)
}

/// Waits as long as an operation takes, which is up to `usual` nanoseconds on a volume that works. Returns
/// whether the operation succeeds.
fn operate(place: impl FnOnce() -> Place, usual: i64) -> bool {
    let place = if is_server() { place() } else { Place::Elsewhere };
    if place == Place::Elsewhere {
        return true;
    }
    let volume = || world::with(|world| place.volume(world));
    let longest = if volume() == Volume::Slow { SECOND / 3 } else { usual };
    let duration = world::with(|world| world.draw() % (longest.cast_unsigned() + 1));
    world::with(count_down);
    wait_until(now() + duration.cast_signed());
    while volume() == Volume::Hangs {
        wait_until(now() + SECOND / 4);
    }
    volume() != Volume::Fails
}

/// Kills the running process if this is the file operation that the driver has chosen.
fn count_down(world: &mut World) {
    let process = world.running_process();
    let left = &mut world.processes[process].file_operations_left;
    let is_last = *left == 1;
    *left = left.saturating_sub(1);
    if is_last {
        world.signal(process, libc::SIGKILL);
    }
}

/// Replaces functions of libc by ones that first [`operate`] on the place of their file.
macro_rules! operations {
    ($($name:ident($($argument:ident: $type:ty),*) -> $result:ty, $place:expr;)*) => {$(
        #[unsafe(no_mangle)]
        #[allow(unused_unsafe, reason = "only paths are pointers")]
        unsafe extern "C" fn $name($($argument: $type),*) -> $result {
            // SAFETY: the arguments are the caller's.
            unsafe {
                if !operate(|| $place, 0) {
                    return fail(libc::EIO);
                }
                real!($name: fn($($type),*) -> $result)($($argument),*)
            }
        }
    )*};
}

operations! {
    pread64(file: c_int, bytes: *mut c_void, length: usize, at: i64) -> isize, Place::of_descriptor(file);
    pwrite64(file: c_int, bytes: *const c_void, length: usize, at: i64) -> isize, Place::of_descriptor(file);
    ftruncate64(file: c_int, length: i64) -> c_int, Place::of_descriptor(file);
    rename(from: *const c_char, to: *const c_char) -> c_int, Place::of_path(to);
    linkat(a: c_int, from: *const c_char, b: c_int, to: *const c_char, flags: c_int) -> c_int,
        Place::of_path(to);
    unlink(path: *const c_char) -> c_int, Place::of_path(path);
    unlinkat(folder: c_int, name: *const c_char, flags: c_int) -> c_int, Place::of_descriptor(folder);
    mkdir(path: *const c_char, mode: c_uint) -> c_int, Place::of_path(path);
    rmdir(path: *const c_char) -> c_int, Place::of_path(path);
}

/// Hides the files that describe the real machine, except that each simulated machine has a boot id.
#[unsafe(no_mangle)]
unsafe extern "C" fn open64(path: *const c_char, flags: c_int, mode: c_uint) -> c_int {
    // SAFETY: the arguments are the caller's.
    unsafe {
        let open = real!(open64: fn(*const c_char, c_int, c_uint) -> c_int);
        match CStr::from_ptr(path).to_bytes() {
            _ if !IS_SIMULATED.get() => open(path, flags, mode),
            b"/proc/sys/kernel/random/boot_id" => {
                let own = world::boot_id_file(world::with(|world| world.running_machine()));
                open(CString::new(own).expect("a path without zeros").as_ptr(), flags, mode)
            }
            name if name.starts_with(b"/proc/") || name.starts_with(b"/sys/") => fail(libc::ENOENT),
            name if operate(|| Place::of_name(name), 0) => open(path, flags, mode),
            _ => fail(libc::EIO),
        }
    }
}

#[unsafe(no_mangle)]
extern "C" fn fsync(file: c_int) -> c_int {
    if !operate(|| Place::of_descriptor(file), SECOND / 200) {
        return fail(libc::EIO);
    }
    if world::with(|world| world.saves_synced)
        && let Some(machine) = owner_of(file)
        && machine != world::ETCD
    {
        unsimulated(|| world::synced::save(machine, Path::new(&path_of(file)))).expect("a copy of the file");
    }
    0
}

#[unsafe(no_mangle)]
extern "C" fn fdatasync(file: c_int) -> c_int {
    fsync(file)
}

/// The kernel stamps files with the real clock. A file with such a time has changed since it was last seen
/// here, and now gets the virtual time.
#[unsafe(no_mangle)]
unsafe extern "C" fn statx(
    folder: c_int,
    path: *const c_char,
    flags: c_int,
    mask: c_uint,
    status: *mut libc::statx,
) -> c_int {
    /// No real clock has reached this second, and no simulated one goes back to it.
    const REAL_BEFORE: i64 = EPOCH / SECOND - 100_000_000;

    // SAFETY: the arguments are the caller's, and the kernel has filled `status` if the call has succeeded.
    unsafe {
        let statx = real!(statx: fn(c_int, *const c_char, c_int, c_uint, *mut libc::statx) -> c_int);
        let result = statx(folder, path, flags, mask, status);
        if result != 0 || !IS_SIMULATED.get() {
            return result;
        }
        let status = &mut *status;
        if status.stx_mtime.tv_sec < REAL_BEFORE {
            let time = timespec(world::with(|world| world.wall_clock(world.running_machine())));
            (status.stx_mtime.tv_sec, status.stx_mtime.tv_nsec) = (time.tv_sec, time.tv_nsec as u32);
            let is_open = *path == 0;
            let place = if is_open { Place::of_descriptor(folder) } else { Place::of_path(path) };
            match place {
                Place::Elsewhere => 0,
                _ if is_open => libc::futimens(folder, [time, time].as_ptr()),
                _ => libc::utimensat(folder, path, [time, time].as_ptr(), 0),
            };
        }
        (status.stx_atime, status.stx_ctime, status.stx_btime) =
            (status.stx_mtime, status.stx_mtime, status.stx_mtime);
        0
    }
}
