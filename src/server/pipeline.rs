//! The order of requests and responses: a request starts when the earlier ones of its connection allow it
//! ([`Concurrency`]), and responses are sent in the order of the requests.
//!
//! A response that is not ready immediately waits in [`PendingResponses`]. Consecutive ready responses are
//! sent together ([`Outgoing`]).

use std::collections::VecDeque;
use std::io;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use ketcd_base::telemetry::metrics::{self, Flow};
use ketcd_handlers::{CloseReason, Concurrency, Response};
use ketcd_protocol::messages::fetch_response::FETCH_KEY;

use super::outgoing::{Destination, Outgoing};
use super::pending::{Panicked, PendingResponses, RequestFrame};

/// The most bytes of one write, and of all writes in one poll of a connection, so that other connections are
/// not starved.
pub(super) const WRITE_BYTES_MAX: usize = 1 << 20;

/// A request from its start until its response is queued for the socket.
#[derive(Debug)]
struct InFlightRequest {
    api_key: i16,
    concurrency: Concurrency,
    received_at: Duration,
    response: Option<Response>,
}

/// Memory used by a response. Fetched records are slices of mapped files, which the system can evict, unless
/// they come from the bucket.
fn memory_bytes(api_key: i16, response: &Response) -> usize {
    if api_key == FETCH_KEY { response.remote_bytes } else { response.size_bytes() }
}

/// The result of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Written {
    /// All queued responses are sent.
    All,
    /// The socket is full. It wakes the task when it accepts more.
    Blocked,
    /// The budget of this poll is used up.
    Yielded,
}

/// The requests in flight of one connection and its unsent responses.
#[derive(Default)]
pub(super) struct Pipeline {
    /// Oldest first, with consecutive numbers from `first_number`.
    slots: VecDeque<InFlightRequest>,
    first_number: u64,
    pending: PendingResponses,
    /// Number of appends in `pending`, and whether there is an exclusive request ([`Concurrency`]).
    appends: usize,
    exclusive: bool,
    /// Why the connection ends after the responses in `slots`.
    closing: Option<CloseReason>,
    /// How long the connection is not read.
    pause: Duration,
    /// The responses that are ready to be sent.
    outgoing: Outgoing,
    /// Size of the responses in `slots` that wait for an older one.
    waiting_bytes: usize,
    /// The part of `waiting_bytes` that uses memory.
    waiting_memory_bytes: usize,
    /// Memory of the responses added to `outgoing` since it was last empty.
    outgoing_memory_bytes: usize,
    /// Whether a response that [holds memory](Response::holds_memory) was added to `outgoing` since it was
    /// last empty.
    outgoing_holds_memory: bool,
}

impl Pipeline {
    /// Number of requests whose response is not queued for the socket.
    pub(super) fn requests(&self) -> usize {
        self.slots.len()
    }

    /// Size of the unsent responses.
    pub(super) const fn response_bytes(&self) -> usize {
        self.outgoing.size_bytes() + self.waiting_bytes
    }

    /// Maximum memory of the unsent responses.
    pub(super) const fn memory_bytes(&self) -> usize {
        self.waiting_memory_bytes + self.outgoing_memory_bytes
    }

    /// Whether an unsent response holds memory that other clients may need. That can also be a response that
    /// waits behind a fetch.
    pub(super) fn holds_memory(&self) -> bool {
        let mut waiting = self.slots.iter().filter_map(|slot| slot.response.as_ref());
        self.outgoing_holds_memory
            || (self.waiting_bytes > 0 && waiting.any(|response| response.holds_memory))
    }

    /// Whether a request may start while earlier ones are not answered.
    pub(super) fn admits(&self, concurrency: Concurrency) -> bool {
        match concurrency {
            Concurrency::Exclusive => self.pending.is_empty(),
            Concurrency::Append => !self.exclusive,
            Concurrency::Read => !self.exclusive && self.appends == 0,
        }
    }

    /// Takes the reason why the connection must be closed. Earlier responses are still sent.
    pub(super) fn take_closing(&mut self) -> Option<CloseReason> {
        self.closing.take()
    }

    /// Takes the longest pause of the responses since the last call.
    pub(super) fn take_pause(&mut self) -> Duration {
        std::mem::take(&mut self.pause)
    }

    /// Whether a response is not ready yet.
    pub(super) fn awaits_responses(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Whether data waits for the socket.
    pub(super) fn has_outgoing(&self) -> bool {
        self.outgoing.size_bytes() > 0
    }

    /// Whether no request or response is left.
    pub(super) fn is_empty(&self) -> bool {
        self.slots.is_empty() && !self.has_outgoing()
    }

    /// Adds the next request, with its response.
    pub(super) fn push_ready(&mut self, api_key: i16, received_at: Duration, mut response: Response) {
        self.note_ready(api_key, &mut response);
        let concurrency = Concurrency::Exclusive;
        self.slots.push_back(InFlightRequest { api_key, concurrency, received_at, response: Some(response) });
    }

    /// Adds the next request, whose response is not ready.
    pub(super) fn push_pending(
        &mut self,
        api_key: i16,
        concurrency: Concurrency,
        received_at: Duration,
        frame: RequestFrame,
        response: BoxFuture<'static, Result<Response, CloseReason>>,
    ) {
        let number = self.first_number + self.slots.len() as u64;
        self.appends += usize::from(concurrency == Concurrency::Append);
        self.exclusive |= concurrency == Concurrency::Exclusive;
        self.slots.push_back(InFlightRequest { api_key, concurrency, received_at, response: None });
        self.pending.push(number, api_key, frame, response);
    }

    /// Polls the responses, and passes each that is ready through `admit`. Returns the size of the frames
    /// that are no longer needed.
    pub(super) fn poll_responses(
        &mut self,
        cx: &mut Context<'_>,
        admit: impl Fn(Response) -> Result<Response, CloseReason>,
    ) -> Result<usize, Panicked> {
        let mut frame_bytes_done = 0;
        while let Some(done) = self.pending.take_ready(cx)? {
            frame_bytes_done += done.frame_bytes;
            self.fill_slot(done.number, done.response.and_then(&admit));
        }
        Ok(frame_bytes_done)
    }

    /// Counts a response that waits in its slot, and takes over what it asks of the connection.
    #[inline]
    fn note_ready(&mut self, api_key: i16, response: &mut Response) {
        self.closing = response.then_close.take().or(self.closing.take());
        self.pause = self.pause.max(response.pause);
        self.waiting_bytes += response.size_bytes();
        self.waiting_memory_bytes += memory_bytes(api_key, response);
    }

    fn fill_slot(&mut self, number: u64, response: Result<Response, CloseReason>) {
        // Without a slot, an earlier request has ended the connection.
        let index = number.checked_sub(self.first_number).and_then(|index| usize::try_from(index).ok());
        let Some(index) = index else { return };
        let Some(&InFlightRequest { api_key, concurrency, .. }) = self.slots.get(index) else { return };

        match concurrency {
            Concurrency::Exclusive => self.exclusive = false,
            Concurrency::Append => self.appends -= 1,
            Concurrency::Read => {}
        }

        match response {
            Ok(mut response) => {
                self.note_ready(api_key, &mut response);
                if let Some(slot) = self.slots.get_mut(index) {
                    slot.response = Some(response);
                }
            }
            Err(reason) => {
                self.drop_slots_from(index);
                self.closing = Some(reason);
            }
        }
    }

    fn drop_slots_from(&mut self, index: usize) {
        for slot in self.slots.drain(index..) {
            if let Some(response) = slot.response {
                self.waiting_bytes -= response.size_bytes();
                self.waiting_memory_bytes -= memory_bytes(slot.api_key, &response);
            }
        }
    }

    /// Queues the responses that are next in order, at most the bytes of one poll.
    fn queue_ready(&mut self, now: Duration) {
        while self.outgoing.size_bytes() < WRITE_BYTES_MAX {
            let Some(slot) = self.slots.front_mut() else { return };
            let Some(response) = slot.response.take() else { return };
            metrics::request_done(slot.api_key, now.saturating_sub(slot.received_at));

            let bytes = response.size_bytes();
            let memory_bytes = memory_bytes(slot.api_key, &response);
            self.waiting_bytes -= bytes;
            self.waiting_memory_bytes -= memory_bytes;
            self.outgoing_memory_bytes += memory_bytes;

            self.outgoing_holds_memory |= response.holds_memory;
            self.outgoing.push(response);
            self.slots.pop_front();
            self.first_number += 1;
        }
    }

    /// Writes responses in order until none is left, the socket is full or `allowance` bytes are written.
    pub(super) fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        stream: &mut impl Destination,
        now: Duration,
        allowance: &mut usize,
    ) -> io::Result<Written> {
        loop {
            self.queue_ready(now);
            if !self.has_outgoing() {
                self.outgoing_memory_bytes = 0;
                self.outgoing_holds_memory = false;
                self.outgoing.release_unused_memory();
                return Ok(Written::All);
            }
            if *allowance == 0 {
                return Ok(Written::Yielded);
            }

            let Poll::Ready(written) = self.outgoing.poll_write(cx, stream, now, *allowance)? else {
                return Ok(Written::Blocked);
            };
            *allowance = allowance.saturating_sub(written);
            metrics::count(Flow::SentBytes, written as u64);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use bytes::Bytes;

    use super::*;

    impl Destination for Vec<u8> {
        fn plain_socket(&self) -> Option<&tokio::net::TcpStream> {
            None
        }
    }

    fn frame() -> RequestFrame {
        RequestFrame { bytes: 10, _memory: None }
    }

    fn respond(text: &'static str) -> Response {
        Bytes::from_static(text.as_bytes()).into()
    }

    fn written(pipeline: &mut Pipeline) -> String {
        let mut cx = Context::from_waker(Waker::noop());
        let mut out = Vec::new();
        let mut allowance = WRITE_BYTES_MAX;
        pipeline.poll_responses(&mut cx, Ok).unwrap();
        pipeline.poll_write(&mut cx, &mut out, Duration::ZERO, &mut allowance).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn ready_response_waits_for_older_ones() {
        let mut pipeline = Pipeline::default();
        let (send, receive) = tokio::sync::oneshot::channel::<Response>();
        pipeline.push_ready(0, Duration::ZERO, respond("a"));
        pipeline.push_pending(
            0,
            Concurrency::Append,
            Duration::ZERO,
            frame(),
            Box::pin(async { Ok(receive.await.unwrap()) }),
        );
        pipeline.push_ready(0, Duration::ZERO, respond("c"));
        assert_eq!(written(&mut pipeline), "a");
        assert_eq!((pipeline.requests(), pipeline.response_bytes()), (2, 1));
        send.send(respond("b")).unwrap();
        assert_eq!(written(&mut pipeline), "bc");
        assert!(pipeline.is_empty());
        assert_eq!(pipeline.response_bytes(), 0);
    }

    #[test]
    fn response_holds_its_memory_while_it_waits_for_an_older_one() {
        let mut pipeline = Pipeline::default();
        let (send, receive) = tokio::sync::oneshot::channel::<Response>();
        let older = Box::pin(async { Ok(receive.await.unwrap()) });
        pipeline.push_pending(1, Concurrency::Read, Duration::ZERO, frame(), older);
        pipeline.push_ready(0, Duration::ZERO, Response { holds_memory: true, ..respond("b") });
        assert_eq!(written(&mut pipeline), "");
        assert!(pipeline.holds_memory());

        send.send(respond("a")).unwrap();
        assert_eq!(written(&mut pipeline), "ab");
        assert!(!pipeline.holds_memory());
    }

    #[test]
    fn turn_writes_only_its_share_and_the_next_one_continues() {
        let mut pipeline = Pipeline::default();
        let mut cx = Context::from_waker(Waker::noop());
        for byte in 0..5u8 {
            pipeline.push_ready(0, Duration::ZERO, Bytes::from(vec![byte; 400_000]).into());
        }
        let mut out = Vec::new();
        let mut allowance = WRITE_BYTES_MAX;
        let end = pipeline.poll_write(&mut cx, &mut out, Duration::ZERO, &mut allowance).unwrap();
        assert_eq!((end, out.len()), (Written::Yielded, WRITE_BYTES_MAX));
        allowance = WRITE_BYTES_MAX;
        let end = pipeline.poll_write(&mut cx, &mut out, Duration::ZERO, &mut allowance).unwrap();
        assert_eq!((end, out.len()), (Written::All, 2_000_000));
        assert!(
            (0..5u8).all(|byte| out[usize::from(byte) * 400_000..][..400_000].iter().all(|b| *b == byte))
        );
    }

    #[test]
    fn panic_of_a_delayed_response_is_reported_with_its_api() {
        let mut pipeline = Pipeline::default();
        pipeline.push_pending(
            7,
            Concurrency::Append,
            Duration::ZERO,
            frame(),
            Box::pin(async { panic!("boom {}", 1) }),
        );
        let mut cx = Context::from_waker(Waker::noop());
        let panicked = pipeline.poll_responses(&mut cx, Ok).unwrap_err();
        assert_eq!(panicked, Panicked { api_key: 7, message: "boom 1".into() });
    }

    #[test]
    fn failed_response_closes_the_connection_after_earlier_responses() {
        let mut pipeline = Pipeline::default();
        let (send, receive) = tokio::sync::oneshot::channel::<Response>();
        let reason = CloseReason::Unencodable { api: "Fetch" };
        let first = async { Ok(receive.await.unwrap()) };
        let failing = std::future::ready(Err(reason.clone()));
        pipeline.push_pending(0, Concurrency::Append, Duration::ZERO, frame(), Box::pin(first));
        pipeline.push_pending(1, Concurrency::Append, Duration::ZERO, frame(), Box::pin(failing));
        pipeline.push_ready(2, Duration::ZERO, respond("never sent"));
        assert_eq!(written(&mut pipeline), "");
        assert_eq!(pipeline.take_closing(), Some(reason));
        send.send(respond("first")).unwrap();
        assert_eq!(written(&mut pipeline), "first");
        assert!(pipeline.is_empty());
        assert_eq!(pipeline.response_bytes(), 0);
    }

    #[test]
    fn only_appends_and_reads_start_before_earlier_requests_end() {
        use Concurrency::{Append, Exclusive, Read};
        let admitted = |first| {
            let mut pipeline = Pipeline::default();
            let (send, receive) = tokio::sync::oneshot::channel::<Response>();
            let later = async { Ok(receive.await.unwrap()) };
            pipeline.push_pending(0, first, Duration::ZERO, frame(), Box::pin(later));
            let admitted = [Exclusive, Append, Read].map(|next| pipeline.admits(next));
            send.send(respond("a")).unwrap();
            assert_eq!(written(&mut pipeline), "a");
            assert!([Exclusive, Append, Read].iter().all(|next| pipeline.admits(*next)));
            admitted
        };
        assert_eq!(admitted(Exclusive), [false, false, false]);
        assert_eq!(admitted(Append), [false, true, false]);
        assert_eq!(admitted(Read), [false, true, true]);
    }
}
