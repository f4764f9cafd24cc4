//! Wakes the timer task when the earliest deadline of all shards changes.

use ketcd_base::types::{AtomicMoment, Moment};
use tokio::sync::Notify;

/// Wakes the timer task when a deadline is set that is earlier than the one it sleeps for.
#[derive(Debug)]
pub(super) struct TimerWaker {
    /// Until when the task sleeps. [`Moment::NEVER`] while it searches the deadlines, so that any deadline
    /// set meanwhile wakes it.
    wakes_at: AtomicMoment,
    earlier: Notify,
}

impl TimerWaker {
    pub fn new() -> Self {
        Self { wakes_at: AtomicMoment::new(Moment::NEVER), earlier: Notify::new() }
    }

    /// Called after a shard stored `deadline` as its next one.
    pub fn set(&self, deadline: Moment) {
        if deadline < self.wakes_at.get() {
            self.earlier.notify_one();
        }
    }

    /// Returns the next deadline, which `inspect` finds, and records that the task sleeps until then.
    pub fn next(&self, inspect: impl FnOnce() -> Moment) -> Moment {
        self.wakes_at.set(Moment::NEVER);
        let next = inspect();
        self.wakes_at.set(next);
        next
    }

    /// Waits until an earlier deadline is set.
    pub async fn earlier(&self) {
        self.earlier.notified().await;
    }
}
