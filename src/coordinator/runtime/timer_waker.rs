//! Wakes the timer task when the earliest deadline of all shards changes.

use std::sync::atomic::{AtomicI64, Ordering};

use ketcd_base::types::Millis;
use tokio::sync::Notify;

/// No deadline.
pub(super) const NEVER: Millis = Millis::MAX;

/// Wakes the timer task when a deadline is set that is earlier than the one it sleeps for.
#[derive(Debug)]
pub(super) struct TimerWaker {
    /// Until when the task sleeps. [`NEVER`] while it searches the deadlines, so that any deadline set
    /// meanwhile wakes it.
    wakes_at: AtomicI64,
    earlier: Notify,
}

impl TimerWaker {
    pub fn new() -> Self {
        Self { wakes_at: AtomicI64::new(NEVER), earlier: Notify::new() }
    }

    /// Called after a shard stored `deadline` as its next one.
    pub fn set(&self, deadline: Millis) {
        if deadline < self.wakes_at.load(Ordering::SeqCst) {
            self.earlier.notify_one();
        }
    }

    /// Returns the next deadline, which `look` finds, and records that the task sleeps until then.
    pub fn next(&self, inspect: impl FnOnce() -> Millis) -> Millis {
        self.wakes_at.store(NEVER, Ordering::SeqCst);
        let next = inspect();
        self.wakes_at.store(next, Ordering::SeqCst);
        next
    }

    /// Waits until an earlier deadline is set.
    pub async fn earlier(&self) {
        self.earlier.notified().await;
    }
}
