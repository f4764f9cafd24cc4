//! The order of requests and responses: a request starts when the earlier ones of its connection allow it
//! ([`Concurrency`]), and responses are sent in the order of the requests.
//!
//! A response that is not ready immediately waits in [`PendingResponses`]. Consecutive ready responses are
//! sent together ([`Outgoing`]). The reservation of a request stays with its response ([`UnsentMemory`]).

use std::collections::VecDeque;
use std::io;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use ketcd_base::telemetry::metrics::{self, Flow};
use ketcd_base::types::Moment;
use ketcd_broker::requests::reservation::Reservation;
use ketcd_handlers::{CloseReason, Concurrency, Response};
use ketcd_protocol::messages::produce::PRODUCE_KEY;

use super::budget::unsent::{Backlog, UnsentMemory};
use super::outgoing::{Destination, Outgoing};
use super::pending::{Panicked, PendingResponses, ReadyResponse, RequestHolds};

/// The most bytes of one write, and of all writes in one poll of a connection, so that other connections are
/// not starved.
pub(super) const WRITE_BYTES_MAX: usize = 1 << 20;

/// A request from its start until its response is queued for the socket.
#[derive(Debug)]
struct InFlightRequest {
    api_key: i16,
    concurrency: Concurrency,
    received_at: Moment,
    response: Option<Response>,
}

/// Resizes a reservation to its response and returns the time, or refuses the response. The pipeline calls it
/// only for a response that exceeds the connection's own bytes.
pub(super) trait Resize: Fn(&mut Reservation, &Response) -> Result<Moment, CloseReason> {}

impl<F: Fn(&mut Reservation, &Response) -> Result<Moment, CloseReason>> Resize for F {}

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
    unsent: UnsentMemory,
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

    /// The memory of the unsent responses.
    pub(super) const fn unsent(&self) -> &UnsentMemory {
        &self.unsent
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

    /// The number that the next request gets.
    fn next_number(&self) -> u64 {
        self.first_number + self.slots.len() as u64
    }

    /// Adds the next request, with its response. Fails if there is no memory to keep the response.
    pub(super) fn push_ready(
        &mut self,
        api_key: i16,
        received_at: Moment,
        mut response: Response,
        reservation: Reservation,
        resize: &impl Resize,
    ) -> Result<(), CloseReason> {
        self.note_ready(self.next_number(), &mut response, reservation, resize)?;
        let concurrency = Concurrency::Exclusive;
        self.slots.push_back(InFlightRequest { api_key, concurrency, received_at, response: Some(response) });
        Ok(())
    }

    /// Adds the next request, whose response is not ready.
    pub(super) fn push_pending(
        &mut self,
        api_key: i16,
        concurrency: Concurrency,
        received_at: Moment,
        holds: RequestHolds,
        response: BoxFuture<'static, Result<Response, CloseReason>>,
    ) {
        let number = self.next_number();
        self.appends += usize::from(concurrency == Concurrency::Append);
        self.exclusive |= concurrency == Concurrency::Exclusive;
        self.slots.push_back(InFlightRequest { api_key, concurrency, received_at, response: None });
        self.pending.push(number, api_key, holds, response);
    }

    /// Polls the responses that were not ready. Returns the size of the frames that are no longer needed.
    pub(super) fn poll_responses(
        &mut self,
        cx: &mut Context<'_>,
        resize: &impl Resize,
    ) -> Result<usize, Panicked> {
        let mut frame_bytes_done = 0;
        while let Some(done) = self.pending.take_ready(cx)? {
            frame_bytes_done += done.holds.frame_bytes;
            self.fill_slot(done, resize);
        }
        Ok(frame_bytes_done)
    }

    /// Counts a response that waits in its slot, and takes over what it asks of the connection.
    #[inline]
    fn note_ready(
        &mut self,
        number: u64,
        response: &mut Response,
        mut reservation: Reservation,
        resize: &impl Resize,
    ) -> Result<(), CloseReason> {
        let bytes = response.size_bytes();
        if !self.unsent.try_own(bytes.saturating_sub(response.mapped_bytes)) {
            let since = resize(&mut reservation, response)?;
            self.unsent.keep(number, reservation, Backlog { since, bytes: self.response_bytes() + bytes });
        }

        self.closing = response.then_close.take().or(self.closing.take());
        self.pause = self.pause.max(response.pause);
        self.waiting_bytes += bytes;
        Ok(())
    }

    fn fill_slot(&mut self, ReadyResponse { number, holds, response }: ReadyResponse, resize: &impl Resize) {
        // Without a slot, an earlier request has ended the connection.
        let index = number.checked_sub(self.first_number).and_then(|index| usize::try_from(index).ok());
        let Some(index) = index else { return };
        let Some(&InFlightRequest { concurrency, .. }) = self.slots.get(index) else { return };

        match concurrency {
            Concurrency::Exclusive => self.exclusive = false,
            Concurrency::Append => self.appends -= 1,
            Concurrency::Read => {}
        }

        let refusal = match response {
            Ok(mut response) => match self.note_ready(number, &mut response, holds.reservation, resize) {
                Ok(()) => {
                    if let Some(slot) = self.slots.get_mut(index) {
                        slot.response = Some(response);
                    }
                    return;
                }
                Err(reason) => reason,
            },
            Err(reason) => reason,
        };
        self.drop_slots_from(index);
        self.closing = Some(refusal);
    }

    fn drop_slots_from(&mut self, index: usize) {
        for response in self.slots.drain(index..).filter_map(|slot| slot.response) {
            self.waiting_bytes -= response.size_bytes();
        }
        self.unsent.release_from(self.next_number());
    }

    /// Queues the responses that are next in order, at most the bytes of one poll.
    fn queue_ready(&mut self, now: Moment) {
        while self.outgoing.size_bytes() < WRITE_BYTES_MAX {
            let Some(slot) = self.slots.front_mut() else { return };
            let Some(response) = slot.response.take() else { return };
            metrics::request_done(slot.api_key, now - slot.received_at);
            if slot.api_key == PRODUCE_KEY {
                let appended_at = response.appended_at.map_or(now, |at| at.max(slot.received_at));
                metrics::produce_done([appended_at - slot.received_at, now - appended_at, response.pause]);
            }

            self.waiting_bytes -= response.size_bytes();
            self.outgoing.push(response);
            self.unsent.queued(self.first_number, self.outgoing.size_bytes());
            self.slots.pop_front();
            self.first_number += 1;
        }
    }

    /// Writes responses in order until none is left, the socket is full or `allowance` bytes are written.
    pub(super) fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        stream: &mut impl Destination,
        now: Moment,
        allowance: &mut usize,
    ) -> io::Result<Written> {
        loop {
            self.queue_ready(now);
            if !self.has_outgoing() {
                if self.waiting_bytes == 0 {
                    self.unsent.all_sent();
                }
                self.outgoing.release_unused_memory();
                return Ok(Written::All);
            }
            if *allowance == 0 {
                return Ok(Written::Yielded);
            }

            let Poll::Ready(written) = self.outgoing.poll_write(cx, stream, now, *allowance)? else {
                return Ok(Written::Blocked);
            };
            self.unsent.written(written);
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

    fn frame() -> RequestHolds {
        RequestHolds { frame_bytes: 10, ..RequestHolds::default() }
    }

    fn admit(_: &mut Reservation, _: &Response) -> Result<Moment, CloseReason> {
        Ok(Moment::BOOT)
    }

    fn push(pipeline: &mut Pipeline, response: Response) {
        pipeline.push_ready(0, Moment::BOOT, response, Reservation::default(), &admit).unwrap();
    }

    fn respond(text: &'static str) -> Response {
        Bytes::from_static(text.as_bytes()).into()
    }

    fn written(pipeline: &mut Pipeline) -> String {
        let mut cx = Context::from_waker(Waker::noop());
        let mut out = Vec::new();
        let mut allowance = WRITE_BYTES_MAX;
        pipeline.poll_responses(&mut cx, &admit).unwrap();
        pipeline.poll_write(&mut cx, &mut out, Moment::BOOT, &mut allowance).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn ready_response_waits_for_older_ones() {
        let mut pipeline = Pipeline::default();
        let (send, receive) = tokio::sync::oneshot::channel::<Response>();
        push(&mut pipeline, respond("a"));
        pipeline.push_pending(
            0,
            Concurrency::Append,
            Moment::BOOT,
            frame(),
            Box::pin(async { Ok(receive.await.unwrap()) }),
        );
        push(&mut pipeline, respond("c"));
        assert_eq!(written(&mut pipeline), "a");
        assert_eq!((pipeline.requests(), pipeline.response_bytes()), (2, 1));
        send.send(respond("b")).unwrap();
        assert_eq!(written(&mut pipeline), "bc");
        assert!(pipeline.is_empty());
        assert_eq!(pipeline.response_bytes(), 0);
    }

    #[test]
    fn response_keeps_its_reservation_behind_an_older_one_and_until_its_last_byte() {
        let mut pipeline = Pipeline::default();
        let (send, receive) = tokio::sync::oneshot::channel::<Response>();
        let older = Box::pin(async { Ok(receive.await.unwrap()) });
        pipeline.push_pending(1, Concurrency::Read, Moment::BOOT, frame(), older);
        push(&mut pipeline, Bytes::from(vec![0; WRITE_BYTES_MAX]).into());
        assert_eq!(written(&mut pipeline), "");
        assert_eq!(pipeline.unsent().reservations(), 1);

        send.send(respond("a")).unwrap();
        assert_eq!(written(&mut pipeline).len(), WRITE_BYTES_MAX);
        assert_eq!(pipeline.unsent().reservations(), 1);

        assert_eq!(written(&mut pipeline).len(), 1);
        assert_eq!(pipeline.unsent().reservations(), 0);
    }

    #[test]
    fn mapped_records_and_the_first_small_responses_need_no_reservation() {
        let mut pipeline = Pipeline::default();
        for _ in 0..2 {
            push(&mut pipeline, Response { mapped_bytes: 99_000, ..Bytes::from(vec![0; 100_000]).into() });
            push(&mut pipeline, Bytes::from(vec![0; 10_000]).into());
            assert_eq!(pipeline.unsent().reservations(), 0);

            push(&mut pipeline, Bytes::from(vec![0; 10_000]).into());
            assert_eq!(pipeline.unsent().reservations(), 1);
            written(&mut pipeline);
        }
    }

    #[test]
    fn turn_writes_only_its_share_and_the_next_one_continues() {
        let mut pipeline = Pipeline::default();
        let mut cx = Context::from_waker(Waker::noop());
        for byte in 0..5u8 {
            push(&mut pipeline, Bytes::from(vec![byte; 400_000]).into());
        }
        let mut out = Vec::new();
        let mut allowance = WRITE_BYTES_MAX;
        let end = pipeline.poll_write(&mut cx, &mut out, Moment::BOOT, &mut allowance).unwrap();
        assert_eq!((end, out.len()), (Written::Yielded, WRITE_BYTES_MAX));
        allowance = WRITE_BYTES_MAX;
        let end = pipeline.poll_write(&mut cx, &mut out, Moment::BOOT, &mut allowance).unwrap();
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
            Moment::BOOT,
            frame(),
            Box::pin(async { panic!("boom {}", 1) }),
        );
        let mut cx = Context::from_waker(Waker::noop());
        let panicked = pipeline.poll_responses(&mut cx, &admit).unwrap_err();
        assert_eq!(panicked, Panicked { api_key: 7, message: "boom 1".into() });
    }

    #[test]
    fn failed_response_closes_the_connection_after_earlier_responses() {
        let mut pipeline = Pipeline::default();
        let (send, receive) = tokio::sync::oneshot::channel::<Response>();
        let reason = CloseReason::Unencodable { api: "Fetch" };
        let first = async { Ok(receive.await.unwrap()) };
        let failing = std::future::ready(Err(reason.clone()));
        pipeline.push_pending(0, Concurrency::Append, Moment::BOOT, frame(), Box::pin(first));
        pipeline.push_pending(1, Concurrency::Append, Moment::BOOT, frame(), Box::pin(failing));
        push(&mut pipeline, respond("never sent"));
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
            pipeline.push_pending(0, first, Moment::BOOT, frame(), Box::pin(later));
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
