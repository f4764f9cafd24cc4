//! One connection: one task reads frames, calls the service and writes the responses.
//!
//! One poll of the task starts the received requests, polls their responses, writes those that are ready and
//! receives more data. It repeats this until the socket has no data, a limit is reached or the poll's budget
//! is used up. The connection is not read while it has too many requests in flight or while its next request
//! waits for memory ([`super::budget`]), which causes TCP back-pressure.
//!
//! This file has that loop, the writing and the end of the connection. [`requests`] receives and starts the
//! requests, and [`deadlines`] closes a connection that is idle or too slow.

mod deadlines;
mod placement;
mod requests;

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use ketcd_base::telemetry::labels::CloseLabel;
use ketcd_base::telemetry::metrics::{self, Flow};
use ketcd_base::types::Moment;
use ketcd_broker::requests::reservation::{NoRoom, Reservation, ResponseSize};
use ketcd_handlers::{CloseReason, Connection, Response};
use ketcd_security::stream::Stream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::sync::WaitForCancellationFutureOwned;

use self::deadlines::Timer;
pub(super) use self::placement::Placement;
use self::requests::{Incoming, Stopped};
use super::budget::FromAddress;
use super::close_reason::CloseEvent;
use super::frames::FrameReader;
use super::identify::IDENTIFIED_WITHIN;
use super::lifecycle::ServerState;
use super::pipeline::{Pipeline, Resize, WRITE_BYTES_MAX, Written};

/// Maximum number of requests started in one poll.
const POLL_REQUESTS_MAX: usize = 256;

/// Maximum number of bytes received in one poll.
const POLL_BYTES_MAX: usize = 2 << 20;

/// Time limit for the remaining responses after the client has closed its sending side.
const HALF_CLOSED_GRACE: Duration = Duration::from_secs(5);

/// Time that the client has to close the connection after our last byte. Closing earlier, with unread data in
/// the socket, would reset the connection and lose responses in flight.
const LINGER: Duration = Duration::from_millis(300);

/// A connection starts in [`Phase::Open`]; phases only advance.
#[derive(Debug)]
enum Phase {
    /// Requests are accepted.
    Open,
    /// No more requests are accepted. Pending responses are sent until the deadline.
    Draining { ending: CloseEvent, deadline: Moment },
    /// Our side is closed. The client must close its side before the deadline.
    Lingering { ending: CloseEvent, deadline: Moment },
}

/// What remains of the budget of one poll.
struct PollBudget {
    requests: usize,
    received_bytes: usize,
    sent_bytes: usize,
}

impl PollBudget {
    const FULL: Self =
        Self { requests: POLL_REQUESTS_MAX, received_bytes: POLL_BYTES_MAX, sent_bytes: WRITE_BYTES_MAX };

    const fn used_bytes(&self) -> usize {
        (Self::FULL.received_bytes - self.received_bytes) + (Self::FULL.sent_bytes - self.sent_bytes)
    }
}

/// Returns the function with which the pipeline counts a response in the broker's memory.
#[inline]
fn resize(shared: &ServerState, connection: &Connection) -> impl Resize {
    move |reservation: &mut Reservation, response: &Response| {
        let bytes = response.size_bytes();
        let size = ResponseSize {
            own_bytes: bytes.saturating_sub(response.mapped_bytes + response.shared_bytes),
            shared_bytes: response.shared_bytes,
            is_for_broker: connection.is_of_broker.load(Ordering::Relaxed),
        };
        match reservation.keep_for_response(shared.service.memory(), size) {
            Ok(()) => Ok(shared.options.clock.moment()),
            Err(NoRoom { unsent_bytes }) => Err(CloseReason::ResponsesUnread { bytes, unsent_bytes }),
        }
    }
}

/// The state of one connection's task.
pub(super) struct ConnectionTask {
    shared: Arc<ServerState>,
    stream: Stream,
    /// TLS may hold written data that the socket has not accepted.
    needs_flush: bool,
    connection: Arc<Connection>,
    /// The time by which the client must have authenticated.
    login_deadline: Moment,
    phase: Phase,
    reader: FrameReader,
    pipeline: Pipeline,
    address: FromAddress,
    /// Size of the frames in `pipeline` whose response is not ready.
    frames_bytes: usize,
    /// The next frame, once its length has arrived.
    incoming: Option<Incoming>,
    /// The connection is not read before this time.
    muted_until: Moment,
    /// Since when the client has read nothing of a pending response.
    unread_since: Option<Moment>,
    is_first_frame: bool,
    sent_anything: bool,
    now: Moment,
    last_traffic: Moment,
    alarm: Timer,
    placement: Placement,
    stop: Pin<Box<WaitForCancellationFutureOwned>>,
}

impl ConnectionTask {
    pub(super) fn new(
        shared: Arc<ServerState>,
        stream: Stream,
        connection: Arc<Connection>,
        address: FromAddress,
        placement: Placement,
    ) -> Self {
        let now = shared.options.clock.moment();
        Self {
            stop: Box::pin(placement.own().stop.clone().cancelled_owned()),
            placement,
            shared,
            stream,
            needs_flush: false,
            connection,
            login_deadline: now + IDENTIFIED_WITHIN,
            phase: Phase::Open,
            reader: FrameReader::new(),
            pipeline: Pipeline::default(),
            address,
            frames_bytes: 0,
            incoming: None,
            muted_until: Moment::BOOT,
            unread_since: None,
            is_first_frame: true,
            sent_anything: false,
            now,
            last_traffic: now,
            alarm: Timer::default(),
        }
    }

    fn poll_once(&mut self, cx: &mut Context<'_>) -> Poll<CloseEvent> {
        self.now = self.shared.options.clock.moment();
        if self.shared.is_stopping() {
            self.drain(CloseEvent::quiet(CloseLabel::Shutdown), self.shared.grace());
        }

        if let Some(incoming @ Incoming { is_paused: true, .. }) = &mut self.incoming {
            incoming.since = self.now;
        }
        if self.alarm.has_fired(self.now)
            && let Some(ending) = self.overdue()
        {
            return Poll::Ready(ending);
        }

        let begun = self.now;
        let mut budget = PollBudget::FULL;
        let result = self.poll_work(cx, &mut budget);
        if result.is_pending() {
            self.placement.note_poll(&budget, begun, self.shared.options.clock.moment());
            self.reader.release_unused_memory();
            self.alarm.set(cx, self.now, self.next_deadline());
        }
        result
    }

    fn poll_work(&mut self, cx: &mut Context<'_>, budget: &mut PollBudget) -> Poll<CloseEvent> {
        loop {
            let stopped = self.start_requests(cx, budget);
            if let Some(incoming) = &mut self.incoming {
                incoming.is_paused = !matches!(stopped, Stopped::NeedsBytes | Stopped::Yielded);
            }

            let polled = self.pipeline.poll_responses(cx, &resize(&self.shared, &self.connection));
            match polled {
                Ok(frames_bytes) => self.release_frames(frames_bytes),
                Err(panicked) => return Poll::Ready(CloseEvent::panicked(&panicked)),
            }
            if let Some(reason) = self.pipeline.take_closing() {
                self.drain(CloseEvent::asked_by_handler(&reason), HALF_CLOSED_GRACE);
            }

            let written = match self.write(cx, budget) {
                Ok(written) => written,
                Err(_) => return Poll::Ready(CloseEvent::quiet(CloseLabel::Network)),
            };
            if written == Written::Yielded || stopped == Stopped::Yielded || budget.received_bytes == 0 {
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }

            match &self.phase {
                Phase::Open => {}
                Phase::Draining { .. } if !self.pipeline.is_empty() || self.needs_flush => {
                    return Poll::Pending;
                }
                Phase::Draining { .. } | Phase::Lingering { .. } => return self.poll_end(cx),
            }

            match stopped {
                Stopped::Full if !self.is_full() => continue,
                Stopped::Waits(concurrency) if self.may_start(concurrency) => continue,
                Stopped::Full | Stopped::Waits(_) | Stopped::NoMemory | Stopped::Muted | Stopped::Yielded => {
                    return Poll::Pending;
                }
                // A response that became ready in this poll.
                Stopped::NeedsBytes if self.is_muted() => return Poll::Pending,
                Stopped::NeedsBytes => {}
            }

            match self.poll_receive(cx) {
                Poll::Pending => return Poll::Pending,
                Poll::Ready(Ok(0)) => self.drain(CloseEvent::quiet(CloseLabel::Client), HALF_CLOSED_GRACE),
                Poll::Ready(Ok(bytes)) => {
                    budget.received_bytes = budget.received_bytes.saturating_sub(bytes);
                    metrics::count(Flow::ReceivedBytes, bytes as u64);
                    self.now = self.shared.options.clock.moment();
                    self.last_traffic = self.now;
                }
                Poll::Ready(Err(_)) => return Poll::Ready(CloseEvent::quiet(CloseLabel::Network)),
            }
        }
    }

    fn write(&mut self, cx: &mut Context<'_>, budget: &mut PollBudget) -> std::io::Result<Written> {
        if self.pipeline.is_empty() && !self.needs_flush {
            return Ok(Written::All);
        }

        let before = budget.sent_bytes;
        let now = self.shared.options.clock.moment();
        let mut written = self.pipeline.poll_write(cx, &mut self.stream, now, &mut budget.sent_bytes)?;
        self.needs_flush |= budget.sent_bytes < before;
        if written == Written::All && self.needs_flush {
            match Pin::new(&mut self.stream).poll_flush(cx)? {
                Poll::Ready(()) => self.needs_flush = false,
                Poll::Pending => written = Written::Blocked,
            }
        }

        if budget.sent_bytes < before {
            self.connection.client.count_sent(before - budget.sent_bytes);
            self.sent_anything = true;
            self.last_traffic = now;
            self.unread_since = None;
        }

        match written {
            Written::Blocked => self.unread_since = self.unread_since.or(Some(now)),
            Written::All => self.unread_since = None,
            Written::Yielded => {}
        }
        Ok(written)
    }

    /// Accepts no more requests. The connection ends when all pending responses are sent, or after `grace`.
    /// The first reason is kept.
    fn drain(&mut self, ending: CloseEvent, grace: Duration) {
        if matches!(self.phase, Phase::Open) {
            self.phase = Phase::Draining { ending, deadline: self.now + grace };
        }
    }

    /// Closes our side, then waits briefly for the client to close its side.
    fn poll_end(&mut self, cx: &mut Context<'_>) -> Poll<CloseEvent> {
        if let Phase::Draining { ending, .. } = &self.phase {
            let ending = ending.clone();
            if ending.because == CloseLabel::Client || !self.sent_anything {
                return Poll::Ready(ending);
            }
            if Pin::new(&mut self.stream).poll_shutdown(cx).is_pending() {
                return Poll::Pending;
            }
            self.phase = Phase::Lingering { ending, deadline: self.now + LINGER };
        }

        let Phase::Lingering { ending, .. } = &self.phase else { return Poll::Pending };
        let mut scrap = [0; 4096];
        loop {
            let mut scrap = ReadBuf::new(&mut scrap);
            match Pin::new(&mut self.stream).poll_read(cx, &mut scrap) {
                Poll::Pending => return Poll::Pending,
                Poll::Ready(Ok(())) if !scrap.filled().is_empty() => {}
                Poll::Ready(_) => return Poll::Ready(ending.clone()),
            }
        }
    }
}
