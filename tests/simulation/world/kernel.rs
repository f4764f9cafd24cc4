//! System calls that bypass libc, whose functions the scheduler replaces.

use std::sync::atomic::AtomicU32;
use std::time::Duration;

/// Makes a system call. An error is returned as a negative number.
///
/// # Safety
///
/// The arguments must be valid for the call.
pub unsafe fn call<const N: usize>(number: i64, arguments: [i64; N]) -> i64 {
    let argument = |index: usize| arguments.get(index).copied().unwrap_or(0);
    let result;
    // SAFETY: this is Linux's convention for x86-64, and the caller answers for the arguments.
    unsafe {
        std::arch::asm!(
            "syscall",
            inlateout("rax") number => result,
            in("rdi") argument(0), in("rsi") argument(1), in("rdx") argument(2),
            in("r10") argument(3), in("r8") argument(4), in("r9") argument(5),
            lateout("rcx") _, lateout("r11") _,
            options(nostack),
        );
    }
    result
}

/// Sleeps in real time while `word` is zero. It may return early.
pub(crate) fn sleep_while_zero(word: &AtomicU32) {
    // SAFETY: the kernel only reads the word.
    unsafe { call(libc::SYS_futex, [word.as_ptr() as i64, libc::FUTEX_WAIT.into()]) };
}

/// Ends [`sleep_while_zero`], also in another process.
pub(crate) fn wake(word: &AtomicU32) {
    // SAFETY: the kernel uses only the address of the word.
    unsafe { call(libc::SYS_futex, [word.as_ptr() as i64, libc::FUTEX_WAKE.into(), 1]) };
}

/// Sleeps in real time.
pub fn sleep(duration: Duration) {
    let time = [duration.as_secs() as i64, duration.subsec_nanos().into()];
    // SAFETY: the array has the layout of a `timespec`, which the kernel only reads.
    unsafe { call(libc::SYS_nanosleep, [time.as_ptr() as i64]) };
}

/// Sends a signal to a thread, and returns whether that thread exists. The signal 0 only asks.
pub(crate) fn signal_thread([process, thread]: [libc::pid_t; 2], signal: i32) -> bool {
    // SAFETY: the call takes no pointer.
    unsafe { call(libc::SYS_tgkill, [process.into(), thread.into(), signal.into()]) == 0 }
}

/// The process id and the thread id of the calling thread.
pub(crate) fn own_ids() -> [libc::pid_t; 2] {
    // SAFETY: neither call takes an argument.
    unsafe { [libc::getpid(), libc::gettid()] }
}
