//! The deadlines of a connection, with one timer per connection instead of one per request.
//!
//! Extending a deadline is free: the timer still fires at the old one, and the connection then sets the next.
//! Only an earlier deadline resets the timer.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use ketcd_base::telemetry::labels::CloseLabel;
use ketcd_base::types::Moment;
use tokio::task::{Unconstrained, unconstrained};
use tokio::time::{Sleep, sleep};

use super::requests::Incoming;
use super::{ConnectionTask, Phase};
use crate::budget::FrameMemory;
use crate::budget::unsent::Backlog;
use crate::close_reason::CloseEvent;
use crate::identify::IDENTIFIED_WITHIN;

/// Added to each deadline, because the timer counts in milliseconds of its own clock and must not fire early.
const LATE: Duration = Duration::from_millis(2);

/// Maximum sleep. Longer deadlines are simply checked again.
const SLEEP_MAX: Duration = Duration::from_secs(24 * 3600);

/// Interval of checks whether other connections need the memory of a slow client.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Wakes its task at a given moment, or a little later.
#[derive(Default)]
pub(super) struct Timer {
    /// The timer is exempt from tokio's cooperative budget. Otherwise a busy poll would not register it, and
    /// it would never fire.
    timer: Option<Pin<Box<Unconstrained<Sleep>>>>,
    /// When it fires; `None` if not set, or if it has fired.
    at: Option<Moment>,
}

impl Timer {
    /// Whether it has fired: check the deadlines, then call [`Timer::set`] again.
    pub(super) fn has_fired(&mut self, now: Moment) -> bool {
        self.at.take_if(|at| *at <= now).is_some()
    }

    /// Makes it fire at `at` at the latest.
    pub(super) fn set(&mut self, cx: &mut Context<'_>, now: Moment, at: Moment) {
        let at = at.min(now + SLEEP_MAX);
        if self.at.is_some_and(|set| set <= at) {
            return;
        }
        self.at = Some(at);
        let pause = unconstrained(sleep(at - now + LATE));
        let timer = match &mut self.timer {
            Some(timer) => {
                timer.set(pause);
                timer
            }
            timer @ None => timer.insert(Box::pin(pause)),
        };
        // Polling once is enough: the waker of a task stays the same.
        if let Poll::Ready(()) = timer.as_mut().poll(cx) {
            cx.waker().wake_by_ref();
        }
    }
}

impl ConnectionTask {
    /// The reason to close the connection, if a deadline has passed.
    pub(super) fn overdue(&self) -> Option<CloseEvent> {
        let now = self.now;
        if let Phase::Draining { ending, deadline } | Phase::Lingering { ending, deadline } = &self.phase {
            return (*deadline <= now).then(|| ending.clone());
        }
        let has_passed = |deadline: Option<Moment>| deadline.is_some_and(|deadline| deadline <= now);
        if has_passed(self.frame_deadline()) {
            let what = "a request did not arrive completely in time".to_owned();
            return Some(CloseEvent::logged(CloseLabel::Stalled, what, "check the network to that client"));
        }
        if has_passed(self.unread_deadline()) {
            let what = "the client does not read its responses".to_owned();
            return Some(CloseEvent::logged(CloseLabel::Stalled, what, "check that client"));
        }
        if has_passed(self.slow_reader_deadline()) {
            let what =
                "the client reads a large response slowly, and other clients need its memory".to_owned();
            return Some(CloseEvent::logged(CloseLabel::Stalled, what, "check that client and its network"));
        }
        if has_passed(self.login_deadline()) {
            let what = format!("no SASL authentication within {IDENTIFIED_WITHIN:?}");
            return Some(CloseEvent::logged(CloseLabel::NotAuthenticated, what, "check that client"));
        }
        let is_busy = self.pipeline.has_outgoing() || self.pipeline.awaits_responses();
        (self.idle_deadline() <= now && !is_busy).then(|| CloseEvent::quiet(CloseLabel::Idle))
    }

    /// After a failure, the connection is closed with the response.
    fn login_deadline(&self) -> Option<Moment> {
        let login = &self.connection.login;
        (!login.is_authenticated() && !login.has_failed()).then_some(self.login_deadline)
    }

    fn idle_deadline(&self) -> Moment {
        self.last_traffic + self.shared.options.idle_timeout
    }

    /// Deadline for the rest of the current frame: earlier if others wait for its memory.
    fn frame_deadline(&self) -> Option<Moment> {
        let Incoming { length, since, memory, .. } = self.incoming.as_ref()?;
        let is_short = memory.as_ref().is_some_and(FrameMemory::is_short);
        Some(*since + self.shared.options.frame_time(*length, is_short))
    }

    /// Deadline for the client to read some of its responses. It is earlier if they are in a part of the
    /// memory that is overdrawn.
    fn unread_deadline(&self) -> Option<Moment> {
        let since = self.unread_since?;
        let is_short = self.pipeline.unsent().is_in_overdrawn_part();
        Some(since + self.shared.options.unread_time(is_short))
    }

    /// Deadline for the client to read a response whose memory other clients need. The response then gets as
    /// much time as a frame of its size.
    fn slow_reader_deadline(&self) -> Option<Moment> {
        let Backlog { since, bytes } = self.pipeline.unsent().oldest_that_delays_others()?;
        let is_short = self.shared.service.memory().is_short();
        is_short.then(|| since + self.shared.options.frame_time(bytes, true))
    }

    pub(super) fn next_deadline(&self) -> Moment {
        match &self.phase {
            Phase::Draining { deadline, .. } | Phase::Lingering { deadline, .. } => *deadline,
            Phase::Open => {
                let idle = match self.idle_deadline() {
                    // No traffic, but a request waits for its response: check again after another timeout.
                    passed if passed <= self.now => self.now + self.shared.options.idle_timeout,
                    deadline => deadline,
                };
                let others = [
                    self.frame_deadline(),
                    self.unread_deadline(),
                    self.slow_reader_deadline(),
                    self.login_deadline(),
                ];
                let muted_until = Some(self.muted_until).filter(|until| *until > self.now);
                let first = others.into_iter().flatten().chain(muted_until).fold(idle, Moment::min);
                // Memory may become scarce in the meantime.
                let may_be_short = self.incoming.is_some()
                    || self.unread_since.is_some()
                    || self.pipeline.unsent().reservations() > 0;
                if may_be_short { first.min(self.now + CHECK_INTERVAL) } else { first }
            }
        }
    }
}
