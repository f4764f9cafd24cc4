//! The calls on a volume that have not returned yet. They reveal a disk that does not respond.
//!
//! Their age is counted in ticks of the caller, not on a clock: a process that was paused must not blame its
//! disk.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use crate::sys::blocking::may_block;

#[derive(Debug, Default)]
pub struct PendingCalls(Mutex<Calls>);

#[derive(Debug, Default)]
struct Calls {
    last_number: u64,
    by_number: BTreeMap<u64, PendingCall>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PendingCall {
    /// The system call.
    pub name: &'static str,
    /// How many times [`PendingCalls::tick`] has found it.
    pub ticks: u32,
    /// Whether its duration grows with the size of its data.
    is_bulk: bool,
}

/// The call is pending until this is dropped.
#[must_use = "the call is pending only until the guard is dropped"]
#[derive(Debug)]
pub struct CallGuard<'a> {
    calls: &'a PendingCalls,
    number: u64,
}

impl PendingCalls {
    /// Must be called before the call `name`, which may wait for the disk.
    pub fn begin(&self, name: &'static str) -> CallGuard<'_> {
        self.add(PendingCall { name, ticks: 0, is_bulk: false })
    }

    /// Registers the call `name`, which may take long even on a disk that works, and must be called before
    /// that call begins. The call ages only while no sync is completed.
    pub(in crate::sys) fn begin_bulk(&self, name: &'static str) -> CallGuard<'_> {
        self.add(PendingCall { name, ticks: 0, is_bulk: true })
    }

    fn add(&self, call: PendingCall) -> CallGuard<'_> {
        may_block(call.name);
        let mut calls = self.0.lock();
        calls.last_number += 1;
        let number = calls.last_number;
        calls.by_number.insert(number, call);
        CallGuard { calls: self, number }
    }

    /// Notes that the disk has completed a sync.
    pub(in crate::sys) fn synced(&self) {
        self.0.lock().by_number.values_mut().filter(|call| call.is_bulk).for_each(|call| call.ticks = 0);
    }

    /// Makes all calls one tick older, and returns the oldest.
    pub fn tick(&self) -> Option<PendingCall> {
        let mut calls = self.0.lock();
        calls.by_number.values_mut().for_each(|call| call.ticks = call.ticks.saturating_add(1));
        calls.by_number.values().copied().max_by_key(|call| call.ticks)
    }
}

impl Drop for CallGuard<'_> {
    fn drop(&mut self) {
        self.calls.0.lock().by_number.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_sync_is_old_only_while_no_other_sync_is_completed() {
        let calls = PendingCalls::default();
        let oldest = || calls.tick().map(|call| (call.name, call.ticks));
        let sync = calls.begin_bulk("fdatasync");
        assert_eq!(oldest(), Some(("fdatasync", 1)));
        let open = calls.begin("open");
        assert_eq!(oldest(), Some(("fdatasync", 2)));
        calls.synced();
        assert_eq!(oldest(), Some(("open", 2)));
        drop((sync, open));
        assert_eq!(oldest(), None);
    }
}
