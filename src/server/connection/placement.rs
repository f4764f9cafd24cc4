//! Moves a connection between its own data runtime and the shared one ([`crate::load`]).

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use ketcd_base::debug;
use ketcd_base::telemetry::labels::CloseLabel;
use ketcd_base::types::{Moment, task};
use ketcd_security::stream;

use super::deadlines::Timer;
use super::{ConnectionTask, PollBudget};
use crate::close_reason::CloseEvent;
use crate::runtimes::{DataRuntime, DataRuntimes};

/// A connection that moves this many bytes in one poll would delay the others, so it counts as busy.
const BUSY_BYTES: usize = 256 << 10;
/// The same holds for a poll that takes this long.
const BUSY_TIME: Duration = Duration::from_millis(5);
/// How long a busy connection stays on its own runtime.
const BUSY_FOR: Duration = Duration::from_secs(5);

/// Where a connection may run.
pub(crate) struct Placement {
    runtimes: Arc<DataRuntimes>,
    own: Arc<DataRuntime>,
    /// Whether it has produced or fetched. Other connections gain nothing from the shared runtime, and their
    /// requests may take long.
    pub(super) carries_records: bool,
    busy_until: Moment,
}

impl Placement {
    pub(crate) const fn new(runtimes: Arc<DataRuntimes>, own: Arc<DataRuntime>) -> Self {
        Self { runtimes, own, carries_records: false, busy_until: Moment::BOOT }
    }

    pub(super) fn own(&self) -> &Arc<DataRuntime> {
        &self.own
    }

    pub(super) fn note_poll(&mut self, budget: &PollBudget, begun: Moment, now: Moment) {
        if budget.used_bytes() >= BUSY_BYTES || now - begun >= BUSY_TIME {
            self.busy_until = now + BUSY_FOR;
        }
    }

    fn wanted(&self, now: Moment) -> &Arc<DataRuntime> {
        if self.carries_records && now >= self.busy_until {
            self.runtimes.shared().unwrap_or(&self.own)
        } else {
            &self.own
        }
    }
}

impl ConnectionTask {
    /// Serves the connection until it ends. To be called on its own runtime.
    pub(crate) async fn run(mut self: Box<Self>) -> CloseEvent {
        let own = Arc::clone(&self.placement.own);
        loop {
            let other = match self.serve_on(&own).await {
                Left::Ended(ending) => return ending,
                Left::For(other) => other,
            };

            let handle = other.handle.clone();
            let stay = task::run_on(&handle, async move {
                self.move_here();
                let left = self.serve_on(&other).await;
                (self, left)
            });
            match stay.await {
                Ok((back, Left::For(_))) => self = back,
                Ok((_, Left::Ended(ending))) => return ending,
                Err(_) => return CloseEvent::quiet(CloseLabel::Shutdown),
            }
            self.move_here();
        }
    }

    async fn serve_on(&mut self, here: &Arc<DataRuntime>) -> Left {
        // One poll registers the task for the stop signal: the waker of a task stays the same. Later polls
        // only check the flag.
        let _ = poll_fn(|cx| Poll::Ready(self.stop.as_mut().poll(cx))).await;

        poll_fn(|cx| {
            here.note_traffic();
            if let Poll::Ready(ending) = self.poll_once(cx) {
                return Poll::Ready(Left::Ended(ending));
            }

            let wanted = self.placement.wanted(self.now);
            if Arc::ptr_eq(wanted, here) { Poll::Pending } else { Poll::Ready(Left::For(Arc::clone(wanted))) }
        })
        .await
    }

    /// Registers the socket and the deadlines with this runtime. The timers of pending responses stay with
    /// the last one, which is harmless.
    fn move_here(&mut self) {
        self.alarm = Timer::default();
        if let Err(error) = stream::move_to_this_runtime(&mut self.stream) {
            debug!(%error, "another thread goes on waiting for the socket of a connection");
        }
    }
}

/// Why a connection has left a runtime.
enum Left {
    Ended(CloseEvent),
    For(Arc<DataRuntime>),
}
