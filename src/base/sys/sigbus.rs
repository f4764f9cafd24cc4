//! The SIGBUS handler. If a memory-mapped file cannot be read, the process prints one line and exits
//! (rule S2). If a record cannot be stored through a map, because the disk is full or fails, only that copy
//! fails (rule S1).
#![allow(unsafe_code)]

use std::io;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering, compiler_fence};

/// Exit code after a SIGBUS: 128 + 7, as a shell would report the signal.
pub const SIGBUS_EXIT_CODE: i32 = 135;

const REASON: &[u8] =
    b"ketcd: fatal: a memory-mapped log file could not be read (SIGBUS): disk error, or file truncated by \
     another process; stopping\n";

/// The map that a thread stores to, for its signal handler. The atomics need no initialization, so the
/// handler may use them.
struct Target {
    start: AtomicUsize,
    length: AtomicUsize,
    has_failed: AtomicBool,
}

thread_local! {
    static TARGET: Target = const {
        Target { start: AtomicUsize::new(0), length: AtomicUsize::new(0), has_failed: AtomicBool::new(false) }
    };
}

/// Installs the handler for the whole process. Call it before any map is touched.
pub fn install() -> io::Result<()> {
    let handler: extern "C" fn(libc::c_int, *mut libc::siginfo_t, *mut libc::c_void) = handle;
    // SAFETY: the structure is plain data for which zero is valid; the handler only makes system calls that
    // are async-signal-safe.
    let status = unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        action.sa_sigaction = handler as libc::sighandler_t;
        action.sa_flags = libc::SA_ONSTACK | libc::SA_SIGINFO;
        libc::sigaction(libc::SIGBUS, &raw const action, std::ptr::null_mut())
    };
    if status == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Copies `bytes` to `at` in a shared map of a file, which begins at `start` and has `length` bytes. Returns
/// `false` if the file cannot take them. Then the map has lost its file, and must be dropped.
///
/// The eight bytes from `last` on are stored after all others, atomically: if the process dies before, they
/// keep their old values.
///
/// # Safety
/// The map is writable, contains the copied range, and has no references to its bytes. The handler is
/// installed.
pub(super) unsafe fn store(bytes: &[u8], last: usize, start: *mut u8, length: usize, at: usize) -> bool {
    let (before, rest) = bytes.split_at(last);
    let (word, after) = rest.split_first_chunk::<8>().expect("a piece has these eight bytes");
    TARGET.with(|target| {
        target.has_failed.store(false, Ordering::Relaxed);
        target.start.store(start as usize, Ordering::Relaxed);
        target.length.store(length, Ordering::Relaxed);
        // ORDER: the handler runs on this thread, between these two fences.
        compiler_fence(Ordering::SeqCst);
        // SAFETY: see above; `bytes` does not overlap with a map of which there are no references.
        unsafe {
            let to = start.add(at);
            std::ptr::copy_nonoverlapping(before.as_ptr(), to, before.len());
            std::ptr::copy_nonoverlapping(after.as_ptr(), to.add(last + word.len()), after.len());
            // ORDER: a signal ends the process between two instructions, so the order of the instructions is
            // sufficient.
            compiler_fence(Ordering::SeqCst);
            to.add(last).cast::<u64>().write_unaligned(u64::from_ne_bytes(*word));
        }
        compiler_fence(Ordering::SeqCst);
        target.length.store(0, Ordering::Relaxed);
        !target.has_failed.load(Ordering::Relaxed)
    })
}

extern "C" fn handle(_signal: libc::c_int, info: *mut libc::siginfo_t, _context: *mut libc::c_void) {
    // SAFETY: the kernel passes a valid structure.
    let address = unsafe { (*info).si_addr() } as usize;
    if !TARGET.with(|target| replace(target, address)) {
        // SAFETY: both calls are async-signal-safe and the message is static.
        unsafe {
            libc::write(libc::STDERR_FILENO, REASON.as_ptr().cast(), REASON.len());
            libc::_exit(SIGBUS_EXIT_CODE);
        }
    }
}

/// Replaces the target's map by empty memory if `address` is in it, so that the copy can end.
fn replace(target: &Target, address: usize) -> bool {
    let start = target.start.load(Ordering::Relaxed);
    let length = target.length.load(Ordering::Relaxed);
    if !(start..start + length).contains(&address) {
        return false;
    }
    target.has_failed.store(true, Ordering::Relaxed);
    let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_FIXED;
    // SAFETY: the range is a map that only this thread uses, and which it drops.
    let memory = unsafe {
        libc::mmap(start as *mut libc::c_void, length, libc::PROT_READ | libc::PROT_WRITE, flags, -1, 0)
    };
    memory != libc::MAP_FAILED
}
