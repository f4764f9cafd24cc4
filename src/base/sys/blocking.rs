//! Detects blocking calls in the data runtimes: threads that serve connections must never wait for a disk.
//!
//! A data thread calls [`forbid_blocking`] once. From then on every file system call of [`sys`](super) that
//! may block (open, fsync, fallocate, rename, a read of absent pages) is counted, and fails an assertion in
//! debug builds.
//!
//! A write into the page cache is not among these, because it blocks only if the disk hangs. The control
//! thread must avoid even that.

use std::cell::Cell;
use std::marker::PhantomData;
use std::sync::atomic::{AtomicU64, Ordering};

thread_local! {
    static FORBIDDEN: Cell<bool> = const { Cell::new(false) };
    static IS_CONTROL_THREAD: Cell<bool> = const { Cell::new(false) };
}

static BLOCKED_CALLS: AtomicU64 = AtomicU64::new(0);

/// While this guard exists, calls that may wait for a disk are forbidden on the thread that created it.
#[must_use = "blocking is forbidden only until the guard is dropped"]
#[derive(Debug)]
pub struct BlockingForbidden {
    before: bool,
    not_send: PhantomData<*const ()>,
}

/// Forbids calls that may wait for a disk on this thread, until the guard is dropped.
pub fn forbid_blocking() -> BlockingForbidden {
    BlockingForbidden { before: FORBIDDEN.replace(true), not_send: PhantomData }
}

impl Drop for BlockingForbidden {
    fn drop(&mut self) {
        FORBIDDEN.set(self.before);
    }
}

/// Marks this thread as the one that replaces blocked threads and hands leaderships over when a disk hangs.
pub fn mark_control_thread() {
    IS_CONTROL_THREAD.set(true);
}

#[inline]
pub fn is_control_thread() -> bool {
    IS_CONTROL_THREAD.get()
}

/// The number of forbidden calls in this process. Any value but 0 is a bug.
pub fn blocked_calls() -> u64 {
    BLOCKED_CALLS.load(Ordering::Relaxed)
}

/// Must be called before `call`, which may wait for a disk.
pub(super) fn may_block(call: &str) {
    if FORBIDDEN.get() {
        BLOCKED_CALLS.fetch_add(1, Ordering::Relaxed);
        debug_assert!(std::thread::panicking(), "{call} on a thread that must not wait for a disk");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocking_call_on_guarded_thread_is_detected() {
        let caught = std::thread::spawn(|| {
            let _guard = forbid_blocking();
            std::panic::catch_unwind(|| may_block("open")).is_err()
        });
        assert_eq!(caught.join().unwrap(), cfg!(debug_assertions), "in a release build it is only counted");
        assert!(blocked_calls() > 0);
        may_block("open");
    }
}
