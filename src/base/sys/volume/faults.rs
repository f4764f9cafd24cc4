//! Faults that tests inject into a volume. The shipped program has `no_faults.rs` in its place.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::{Condvar, Mutex};
use rustix::io::Errno;

/// The faults of a volume. While a test has set none, a call costs one atomic load.
#[derive(Debug, Default)]
pub struct Faults {
    has_some: AtomicBool,
    present: Mutex<FaultState>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct FaultState {
    fail_writes: bool,
    fail_syncs: bool,
    fail_opens: bool,
    lacks_fallocate: bool,
    space_left: Option<u64>,
    steps_left: Option<u64>,
    /// Whether the disk is full after the last step. Otherwise it fails.
    is_full: bool,
    hold_renames: bool,
    hold_writes: bool,
    /// Writes that are blocked now.
    held_writes: usize,
}

impl FaultState {
    /// Counts a change of files or names. Returns the injected error when the allowed steps are used up.
    fn step(&mut self) -> Option<Errno> {
        let left = self.steps_left?.checked_sub(1);
        self.steps_left = Some(left.unwrap_or_default());
        let error = if self.is_full { Errno::NOSPC } else { Errno::IO };
        left.is_none().then_some(error)
    }
}

impl Faults {
    fn set(&self, change: impl FnOnce(&mut FaultState)) {
        change(&mut self.present.lock());
        self.has_some.store(true, Ordering::Release);
        self.changed.notify_all();
    }

    /// Makes the extension of files fail with a full disk after `bytes` more; `None` removes the limit.
    pub fn set_space_left(&self, bytes: Option<u64>) {
        self.set(|present| present.space_left = bytes);
    }

    /// Makes the volume one without `fallocate`.
    pub fn set_lacks_fallocate(&self, lacks: bool) {
        self.set(|present| present.lacks_fallocate = lacks);
    }

    /// Makes every write fail with EIO.
    pub fn set_fail_writes(&self, fail: bool) {
        self.set(|present| present.fail_writes = fail);
    }

    /// Makes every sync fail with EIO.
    pub fn set_fail_syncs(&self, fail: bool) {
        self.set(|present| present.fail_syncs = fail);
    }

    /// Makes every open of a file or directory fail with EMFILE, as in a process without free descriptors.
    pub fn set_fail_opens(&self, fail: bool) {
        self.set(|present| present.fail_opens = fail);
    }

    /// Allows `steps` more changes of files and names (writes, syncs, renames, removals) and fails all later
    /// ones with EIO: the disk is then in the state of a crash at that point. `None` removes the limit.
    pub fn set_steps_left(&self, steps: Option<u64>) {
        self.set(|present| (present.steps_left, present.is_full) = (steps, false));
    }

    /// Allows `steps` more changes of files and names, and fails later changes with ENOSPC, as a full disk
    /// does. `None` removes the limit.
    pub fn set_full_after(&self, steps: Option<u64>) {
        self.set(|present| (present.steps_left, present.is_full) = (steps, true));
    }

    /// The remaining steps of [`Faults::set_steps_left`].
    pub fn steps_left(&self) -> u64 {
        self.present.lock().steps_left.unwrap_or(u64::MAX)
    }

    /// Blocks every rename, as a busy disk does, until this is called with `false`.
    pub fn set_hold_renames(&self, hold: bool) {
        self.set(|present| present.hold_renames = hold);
    }

    /// Blocks every write to a data file, as a busy disk does, until this is called with `false`.
    pub fn set_hold_writes(&self, hold: bool) {
        self.set(|present| present.hold_writes = hold);
    }

    /// Waits until a write to a data file is blocked.
    pub fn wait_for_held_write(&self) {
        self.changed.wait_while(&mut self.present.lock(), |present| present.held_writes == 0);
    }

    /// The remaining bytes of [`Faults::set_space_left`].
    pub(super) fn space_left(&self) -> u64 {
        self.present.lock().space_left.unwrap_or(u64::MAX)
    }

    pub(super) fn before_fallocate(&self) -> rustix::io::Result<()> {
        if self.present.lock().lacks_fallocate { Err(Errno::OPNOTSUPP) } else { Ok(()) }
    }

    /// Fails with the error that `find` returns, if there is one.
    fn check(&self, find: impl FnOnce(&mut FaultState) -> Option<Errno>) -> io::Result<()> {
        let has_some = self.has_some.load(Ordering::Acquire);
        let error = has_some.then(|| find(&mut self.present.lock())).flatten();
        error.map_or(Ok(()), |error| Err(error.into()))
    }

    pub(super) fn before_open(&self) -> io::Result<()> {
        self.check(|present| present.fail_opens.then_some(Errno::MFILE))
    }

    pub(super) fn before_rename(&self) -> io::Result<()> {
        if self.has_some.load(Ordering::Acquire) {
            self.changed.wait_while(&mut self.present.lock(), |present| present.hold_renames);
        }
        self.before_step()
    }

    /// Must be called before a change of files or names.
    pub(super) fn before_step(&self) -> io::Result<()> {
        self.check(FaultState::step)
    }

    pub(super) fn before_extension(&self, bytes: u64) -> io::Result<()> {
        self.check(|present| {
            let left = present.space_left?.checked_sub(bytes);
            present.space_left = left.or(present.space_left);
            left.is_none().then_some(Errno::NOSPC)
        })
    }

    pub(super) fn before_data_write(&self) -> io::Result<()> {
        if self.has_some.load(Ordering::Acquire) {
            let mut present = self.present.lock();
            present.held_writes += 1;
            self.changed.notify_all();
            self.changed.wait_while(&mut present, |present| present.hold_writes);
            present.held_writes -= 1;
        }
        self.before_write()
    }

    pub(super) fn before_write(&self) -> io::Result<()> {
        self.check(|present| present.step().or_else(|| present.fail_writes.then_some(Errno::IO)))
    }

    pub(super) fn before_sync(&self) -> io::Result<()> {
        self.check(|present| present.step().or_else(|| present.fail_syncs.then_some(Errno::IO)))
    }
}
