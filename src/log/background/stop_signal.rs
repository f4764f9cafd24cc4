//! How the background threads of the logs pause, and learn that they must end.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

#[derive(Debug, Default)]
pub(crate) struct Stop {
    is_set: AtomicBool,
    /// Whether the next pause, or the present one, is cut short.
    is_woken: Mutex<bool>,
    changed: Condvar,
}

impl Stop {
    pub fn set(&self) {
        self.is_set.store(true, Ordering::Release);
        self.wake();
    }

    pub fn is_set(&self) -> bool {
        self.is_set.load(Ordering::Acquire)
    }

    /// Ends a pause without ending the thread.
    pub fn wake(&self) {
        *self.is_woken.lock() = true;
        self.changed.notify_all();
    }

    /// Pauses for `time` at most. Returns whether the thread must end.
    pub fn wait(&self, time: Duration) -> bool {
        let mut is_woken = self.is_woken.lock();
        self.changed.wait_while_for(&mut is_woken, |is_woken| !*is_woken && !self.is_set(), time);
        *is_woken = false;
        self.is_set()
    }
}
