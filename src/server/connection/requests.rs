//! Receives the requests of a connection, and starts each when its limits and the earlier requests allow it.
//!
//! A frame never holds shared memory while it waits for its own connection, because the client decides how
//! long that takes, for example with the wait of a fetch. So a frame gets memory only when its request may
//! start, and a limit that the connection reaches afterwards applies to the frame after it.

use std::panic::AssertUnwindSafe;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use ketcd_base::telemetry::labels::CloseLabel;
use ketcd_base::types::Moment;
use ketcd_broker::requests::reservation::Reservation;
use ketcd_handlers::{Concurrency, Reply};
use ketcd_security::stream;

use super::{ConnectionTask, HALF_CLOSED_GRACE, Phase, PollBudget, resize};
use crate::budget::{FrameMemory, OWN_BYTES};
use crate::close_reason::CloseEvent;
use crate::pending::{Panicked, RequestHolds};
use crate::wrong_protocol::{REQUEST_BYTES_MIN, frame_length};

/// Maximum size of a request before the client is authenticated (rule X2).
const LOGIN_BYTES_MAX: usize = 128 << 10;

/// Why [`ConnectionTask::start_requests`] stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stopped {
    /// The rest of the next frame has not arrived.
    NeedsBytes,
    /// The connection has too many requests in flight.
    Full,
    /// The next request waits for memory, which wakes the task.
    NoMemory,
    /// The next request, which is of this kind, must wait until earlier ones are answered.
    Waits(Concurrency),
    /// The client has used up a quota.
    Muted,
    /// The budget of this poll is used up.
    Yielded,
}

/// The frame being received.
#[derive(Debug)]
pub(super) struct Incoming {
    pub(super) length: usize,
    /// When it started, or when reading resumed after a pause of this broker.
    pub(super) since: Moment,
    /// This broker has paused reading, so the client cannot be late.
    pub(super) is_paused: bool,
    /// `None` until it exceeds the connection's own bytes.
    pub(super) memory: Option<FrameMemory>,
}

impl ConnectionTask {
    /// Whether the next request must wait, because the connection has too many requests in flight.
    pub(super) fn is_full(&self) -> bool {
        let options = &self.shared.options;
        let is_at_limit = self.pipeline.requests() >= options.requests_in_flight_max
            || self.frames_bytes + self.pipeline.response_bytes() >= options.bytes_in_flight_max
            || (self.pipeline.unsent().reservations() > 0 && self.must_send_first());
        is_at_limit && !self.next_has_memory()
    }

    /// Whether the connection must send its responses before it may cause more. A response that is not large
    /// is never refused, so this rule bounds how far such responses overdraw the memory.
    fn must_send_first(&self) -> bool {
        let unsent = self.pipeline.unsent();
        unsent.reservations() >= self.shared.options.requests_in_flight_max
            || (unsent.is_in_overdrawn_part() && !self.connection.is_of_broker.load(Ordering::Relaxed))
    }

    /// Whether the next request must wait, because the client has used up a quota.
    pub(super) fn is_muted(&mut self) -> bool {
        let pause = self.pipeline.take_pause();
        if !pause.is_zero() {
            let before = self.muted_until.max(self.now);
            self.muted_until = before.max(self.now + pause);
            self.connection.client.count_throttled(self.muted_until - before);
        }
        self.muted_until > self.now && !self.next_has_memory()
    }

    /// Whether the frame being received holds memory of the budget, or is in the queue for it.
    const fn next_has_memory(&self) -> bool {
        matches!(self.incoming, Some(Incoming { memory: Some(_), .. }))
    }

    /// Whether earlier requests allow the next one to start.
    pub(super) fn may_start(&self, concurrency: Concurrency) -> bool {
        self.pipeline.admits(concurrency) && !self.connection.awaits_memory.load(Ordering::Relaxed)
    }

    /// Starts the received requests in order.
    pub(super) fn start_requests(&mut self, cx: &mut Context<'_>, budget: &mut PollBudget) -> Stopped {
        while matches!(self.phase, Phase::Open) {
            if self.is_full() {
                return Stopped::Full;
            }
            if budget.requests == 0 {
                return Stopped::Yielded;
            }
            if self.is_muted() {
                return Stopped::Muted;
            }

            let Some(length) = self.next_length() else { return Stopped::NeedsBytes };
            let Some(concurrency) = self.next_concurrency(length) else { return Stopped::NeedsBytes };
            if !self.may_start(concurrency) {
                return Stopped::Waits(concurrency);
            }
            if self.reader.arrived(length) == length && self.poll_memory(cx, length).is_pending() {
                return Stopped::NoMemory;
            }

            let Some(frame) = self.reader.take(length) else { return Stopped::NeedsBytes };
            let memory = self.incoming.take().and_then(|incoming| incoming.memory);
            self.is_first_frame = false;
            budget.requests -= 1;
            self.start(concurrency, frame, Reservation::of_frame(memory.map(FrameMemory::complete)));
        }
        Stopped::NeedsBytes
    }

    /// Which requests the next one may run with; `None` until the API key of its frame has arrived.
    fn next_concurrency(&self, length: usize) -> Option<Concurrency> {
        if length < size_of::<i16>() {
            // Only a SASL token without a header is too short for a key.
            return Some(Concurrency::Exclusive);
        }
        self.reader.api_key().map(|key| self.shared.service.concurrency(key))
    }

    /// The length of the frame being received; `None` if the length has not arrived or is invalid.
    fn next_length(&mut self) -> Option<usize> {
        if let Some(incoming) = &self.incoming {
            return Some(incoming.length);
        }

        let prefix = self.reader.prefix()?;
        let mut length_max = self.shared.options.request_bytes_max;
        if !self.connection.login.is_authenticated() {
            length_max = length_max.min(LOGIN_BYTES_MAX);
        }
        // A token without a header may be a short password.
        let length_min = if self.connection.login.has_bare_tokens() { 1 } else { REQUEST_BYTES_MIN };
        let lengths = length_min..=length_max;
        let budget = self.shared.budget.frame_bytes_max();

        match frame_length(prefix, self.is_first_frame, lengths, budget) {
            Ok(length) => {
                self.incoming = Some(Incoming { length, since: self.now, is_paused: false, memory: None });
                Some(length)
            }
            Err(refusal) => {
                let ending = CloseEvent::logged(CloseLabel::NotKafka, refusal.to_string(), refusal.hint());
                self.drain(ending, HALF_CLOSED_GRACE);
                None
            }
        }
    }

    /// Ready when memory is reserved for the received frame.
    fn poll_memory(&mut self, cx: &mut Context<'_>, length: usize) -> Poll<()> {
        let Some(incoming) = &mut self.incoming else { return Poll::Ready(()) };
        if incoming.memory.is_none() && self.frames_bytes + length <= OWN_BYTES {
            return Poll::Ready(());
        }

        let new = || FrameMemory::new(&self.shared.budget, self.reader.api_key(), length);
        incoming.memory.get_or_insert_with(new).poll_whole(cx, length)
    }

    fn start(&mut self, concurrency: Concurrency, frame: Bytes, mut reservation: Reservation) {
        let api_key = frame.first_chunk().map_or(-1, |key| i16::from_be_bytes(*key));
        let bytes = frame.len();
        self.frames_bytes += bytes;
        self.placement.carries_records |= concurrency != Concurrency::Exclusive;

        let call = || self.shared.service.call(&self.connection, frame, &mut reservation);
        match std::panic::catch_unwind(AssertUnwindSafe(call)) {
            Ok(Reply::Ready(Ok(response))) => {
                self.release_frames(bytes);
                let pushed = {
                    let resize = resize(&self.shared, &self.connection);
                    self.pipeline.push_ready(api_key, self.now, response, reservation, &resize)
                };
                if let Err(reason) = pushed {
                    self.drain(CloseEvent::asked_by_handler(&reason), HALF_CLOSED_GRACE);
                }
            }
            Ok(Reply::Pending(response)) => {
                let holds = RequestHolds { frame_bytes: bytes, reservation };
                self.pipeline.push_pending(api_key, concurrency, self.now, holds, response);
            }
            Ok(Reply::Ready(Err(reason))) => {
                self.release_frames(bytes);
                self.drain(CloseEvent::asked_by_handler(&reason), HALF_CLOSED_GRACE);
            }
            Err(payload) => {
                self.release_frames(bytes);
                let panicked = Panicked::new(api_key, payload.as_ref());
                self.drain(CloseEvent::panicked(&panicked), HALF_CLOSED_GRACE);
            }
        }
    }

    /// Stops counting frames whose responses are ready against the connection's limit.
    pub(super) fn release_frames(&mut self, bytes: usize) {
        self.frames_bytes = self.frames_bytes.saturating_sub(bytes);
    }

    pub(super) fn poll_receive(&mut self, cx: &mut Context<'_>) -> Poll<std::io::Result<usize>> {
        if self.reader.holds_nothing() {
            ready!(stream::poll_read_ready(&mut self.stream, cx))?;
        }
        let Some((arrived, length)) = self.reader.large() else {
            return self.reader.poll_receive(cx, &mut self.stream, usize::MAX);
        };

        // Reserve no memory for an announced length before data arrives.
        ready!(stream::poll_read_ready(&mut self.stream, cx))?;
        let Some(incoming) = &mut self.incoming else { return Poll::Pending };
        let new = || FrameMemory::new(&self.shared.budget, self.reader.api_key(), length);
        let memory = incoming.memory.get_or_insert_with(new);
        if self.reader.trusts(length) {
            memory.try_cover_whole(&self.address, length);
        }
        let Poll::Ready(room) = memory.poll_room(cx, &self.address, arrived, length) else {
            incoming.is_paused = true;
            return Poll::Pending;
        };

        if memory.is_whole() {
            self.reader.allocate_whole();
        }
        let received = self.reader.poll_receive(cx, &mut self.stream, room);
        memory.received(self.reader.arrived(length));
        received
    }
}
