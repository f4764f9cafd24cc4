//! The memory of one request, from its frame to the last byte of its response (rule X3).
//!
//! The server creates a [`Reservation`] with each frame and owns it, so the memory returns however the
//! request ends. The handler enlarges it through a [`Grant`]. It has three stages:
//!
//! | stage | it holds | if there is no room |
//! |---|---|---|
//! | 1. The frame arrives. | memory of the server's budget for frames | the connection is not read |
//! | 2. The handler works. | the frame, and an estimate from [`RequestMemory`] | the request waits |
//! | 3. The response is sent. | the size of the response | a large response is refused |
//!
//! A small request with a small response holds nothing, and costs no allocation, lock or atomic operation.
//!
//! # Example
//!
//! A broker with 512 MiB gets a DescribeConfigs request for 10,000 topics. Its frame has 200 KB.
//!
//! 1. The reservation holds these 200 KB. The estimate for the handler is 5 MB, which is too much for the
//!    open part, so the request queues for the assured part. Nobody knows yet how long the response will be.
//!    Therefore the request asks for all 84 MiB of that part, and not for 5 MB now and more later.
//! 2. The handler builds a response of 20 MB. Meanwhile producers use the open part, and consumers the part
//!    for fetches.
//! 3. The reservation shrinks to 20 MB, and the server drops it after the last byte. If the client stops
//!    reading while another request waits for memory, the server closes the connection after 12 seconds.
//!
//! # Why no clients can deadlock it
//!
//! A request waits only for an assured piece: first for its frame, and then for its handler. Both queues are
//! served in order, and no piece is larger than its part. So it is enough that each holder of a piece ends.
//! A frame gets memory only when the earlier requests of its connection let it start, and has a deadline
//! while it arrives. Then it waits only for the second queue. The holder of a piece of the second queue never
//! waits for memory again:
//!
//! - **A reservation that grows** ([`Grant::grow_to`]) waits only if it has no piece yet, and then for all
//!   that it may still need. What it holds meanwhile is in parts for which no request waits.
//! - **A response that is ready** never waits. It gets its memory at once, or its connection is closed.
//! - **Pipelined requests** get their memory in their order, because a connection starts nothing while one of
//!   its requests waits for memory. So a response never stands behind a request that waits for its piece.
//! - **A client that does not read** has a deadline while others are short of memory. The deadline begins
//!   when the response is ready, so it also covers a response that stands behind a parked fetch.
//! - **A parked fetch** uses the part for fetches, for which no request waits. If that part is full, the
//!   fetch gets a piece, and then waits for records for at most a second.
//! - **A member that waits for its group** releases its reservation, because the other members need memory
//!   to join.
//! - **Other brokers** wait for no piece of the second queue, unless decoding a request would take more than
//!   its own share of the memory. Their responses are never refused, and the frames of Fetch requests have
//!   their own pool. So a Produce request with `acks=all` cannot hold the memory that its followers need.

use std::sync::{Arc, Weak};

use ketcd_base::types::memory::HeldMemory;
use parking_lot::Mutex;

use super::memory::{Demand, RequestMemory, SHARE_OF_ONE, WorkMemory};

/// A response is large if it needs this much beyond the estimate of its request. A smaller one usually fits
/// into the buffer of its socket, and is never refused.
const LARGE_BYTES: usize = 256 << 10;

/// The memory of one request. Dropping it returns everything.
#[derive(Debug, Default)]
pub struct Reservation {
    /// The memory of the frame, until there are `parts`. Most requests need no more.
    frame: Option<HeldMemory>,
    parts: Option<Arc<Mutex<Parts>>>,
}

/// What a reservation holds in each part of the memory. Each byte is in only one of them.
#[derive(Debug, Default)]
struct Parts {
    frame: Option<HeldMemory>,
    /// The memory for the handler. The response uses it afterwards.
    work: Option<WorkMemory>,
    /// The bytes of the response that `work` does not cover.
    response: Option<HeldMemory>,
    /// The bytes that the response shares with a cache.
    shared: Option<HeldMemory>,
    delays_others: bool,
}

/// The memory that a response keeps until it is sent.
#[derive(Debug, Clone, Copy, Default)]
pub struct ResponseSize {
    /// The bytes that only this response uses.
    pub own_bytes: usize,
    /// The bytes that belong to a cache, and that the response keeps in memory if the cache drops them.
    pub shared_bytes: usize,
    /// Whether the response goes to another broker, and so must not be refused.
    pub is_for_broker: bool,
}

/// The refusal of a large response, because earlier ones have used up the memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NoRoom {
    /// The size of the earlier responses.
    pub unsent_bytes: usize,
}

impl Reservation {
    /// Creates the reservation of a request whose frame holds `frame`. A small frame holds nothing.
    #[inline]
    pub const fn of_frame(frame: Option<HeldMemory>) -> Self {
        Self { frame, parts: None }
    }

    /// Returns the handle through which a handler enlarges this reservation.
    pub fn grant(&mut self) -> Grant {
        Grant { parts: Arc::downgrade(self.parts()), ..Grant::default() }
    }

    /// Resizes the reservation to the size of its response, which is ready. This never waits.
    ///
    /// The response that overdraws the part for responses is still admitted, because it is already in memory,
    /// and so that a response of any size can be sent. Further large ones are refused until it is sent.
    pub fn keep_for_response(&mut self, memory: &RequestMemory, size: ResponseSize) -> Result<(), NoRoom> {
        let mut parts = self.parts().lock();
        parts.frame = None;
        if let Some(work) = &mut parts.work {
            work.shrink_to(size.own_bytes);
        }

        let missing = size.own_bytes.saturating_sub(parts.covered_bytes());
        let is_large = missing + parts.response_bytes() >= LARGE_BYTES && !size.is_for_broker;
        if missing > 0 && !parts.response(memory).try_grow(missing) {
            if !is_large {
                parts.response(memory).overdraw(missing);
            } else if let Some(spare) = memory.try_reserve_assured(size.own_bytes) {
                parts.replace_by(spare);
            } else if missing >= LARGE_BYTES && memory.responses.is_overdrawn() {
                return Err(NoRoom { unsent_bytes: memory.responses.used_bytes() });
            } else {
                parts.response(memory).overdraw(missing);
            }
        }

        if size.shared_bytes > 0 {
            parts.shared.insert(HeldMemory::new(Arc::clone(&memory.shared))).overdraw(size.shared_bytes);
        }
        parts.delays_others =
            is_large || parts.work.as_ref().is_some_and(|work| !work.is_in_part_for_fetches);
        Ok(())
    }

    /// Whether the unsent response holds memory that other clients may need. A consumer may pause for minutes
    /// in the middle of a response, so the server gives a client a deadline only in that case.
    pub fn delays_others(&self) -> bool {
        self.parts.as_ref().is_some_and(|parts| parts.lock().delays_others)
    }

    /// Whether the unsent response is in a part of the memory that holds more than its size.
    pub fn is_in_overdrawn_part(&self) -> bool {
        self.parts.as_ref().is_some_and(|parts| {
            let parts = parts.lock();
            parts.response.iter().chain(&parts.shared).any(|held| held.budget().is_overdrawn())
        })
    }

    fn parts(&mut self) -> &Arc<Mutex<Parts>> {
        let new = || Arc::new(Mutex::new(Parts { frame: self.frame.take(), ..Parts::default() }));
        self.parts.get_or_insert_with(new)
    }
}

impl Parts {
    fn response(&mut self, memory: &RequestMemory) -> &mut HeldMemory {
        self.response.get_or_insert_with(|| HeldMemory::new(Arc::clone(&memory.responses)))
    }

    fn response_bytes(&self) -> usize {
        self.response.as_ref().map_or(0, HeldMemory::open_bytes)
    }

    /// The size that the response may have without more memory.
    fn covered_bytes(&self) -> usize {
        self.work.as_ref().map_or(0, WorkMemory::bytes) + self.response_bytes()
    }

    /// Covers the whole response by `work`, and returns what has covered it so far.
    fn replace_by(&mut self, work: WorkMemory) {
        self.work = Some(work);
        self.response = None;
    }

    /// Grows to `bytes` without a wait, and returns whether the handler may go on. The holder of an assured
    /// piece always may, because it must not wait again.
    fn try_grow_to(&mut self, memory: &RequestMemory, bytes: usize) -> bool {
        let missing = bytes.saturating_sub(self.covered_bytes());
        if missing == 0 || self.work.as_ref().is_some_and(WorkMemory::is_assured) {
            return true;
        }
        self.response_bytes() + missing <= memory.responses.open_bytes() / SHARE_OF_ONE
            && self.response(memory).try_grow(missing)
    }
}

/// A handler's handle of the [`Reservation`] of its request. It keeps no memory alive. The default belongs to
/// no reservation and never waits, which suits small requests and those of other brokers.
#[derive(Debug, Clone, Default)]
pub struct Grant {
    parts: Weak<Mutex<Parts>>,
    estimated_bytes: usize,
    /// Whether other requests may have to queue for this memory. The handler must then not wait for long.
    pub is_scarce: bool,
}

impl Grant {
    /// Adds the memory that the request has got for `demand` to the reservation.
    pub fn add(&mut self, demand: Demand, work: WorkMemory) {
        self.estimated_bytes = demand.bytes;
        self.is_scarce = work.is_assured();
        self.with_parts(|parts| parts.work = Some(work));
    }

    /// Returns all memory of the reservation, including the frame's.
    pub fn release(&self) {
        self.with_parts(|parts| *parts = Parts::default());
    }

    /// The size to which the response may grow. About half of the estimate is for the decoded request.
    pub fn response_bytes_max(&self, memory: &RequestMemory) -> usize {
        memory.largest_bytes().saturating_sub(self.estimated_bytes / 2)
    }

    /// Waits until the reservation covers a response of `bytes`, which may grow further up to
    /// [`Grant::response_bytes_max`]. Only a [listing](super::memory::RequestKind::Listing) may call this.
    pub async fn grow_to(&self, memory: &RequestMemory, bytes: usize) {
        if self.with_parts(|parts| parts.try_grow_to(memory, bytes)) == Some(false) {
            let whole = memory.reserve_assured_part().await;
            self.with_parts(|parts| parts.replace_by(whole));
        }
    }

    /// Calls `change` unless the request has ended or has no reservation.
    fn with_parts<T>(&self, change: impl FnOnce(&mut Parts) -> T) -> Option<T> {
        self.parts.upgrade().map(|parts| change(&mut parts.lock()))
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt as _;
    use ketcd_base::types::memory::MemoryBudget;
    use ketcd_protocol::guard::Checked;

    use super::*;
    use crate::requests::memory::RequestKind;

    const MIB: usize = 1 << 20;

    /// The assured part has 84 MiB, and the part for responses 16 MiB.
    fn memory() -> RequestMemory {
        RequestMemory::new(128 * MIB, 512 * MIB)
    }

    fn own(own_bytes: usize) -> ResponseSize {
        ResponseSize { own_bytes, ..ResponseSize::default() }
    }

    async fn started(memory: &RequestMemory, kind: RequestKind, elements: usize) -> (Reservation, Grant) {
        let demand = Demand::of(kind, &Checked { trailing_bytes: 0, elements, text_bytes: 0 }).unwrap();
        let mut reservation = Reservation::default();
        let mut grant = reservation.grant();
        grant.add(demand, memory.reserve(demand).await);
        (reservation, grant)
    }

    /// The reservation of a small request whose response is ready.
    fn answered(memory: &RequestMemory, size: ResponseSize) -> Result<Reservation, NoRoom> {
        let mut reservation = Reservation::default();
        reservation.keep_for_response(memory, size).map(|()| reservation)
    }

    #[test]
    fn frame_is_released_when_the_response_is_ready() {
        let frames = Arc::new(MemoryBudget::new(MIB, 0));
        let mut frame = HeldMemory::new(Arc::clone(&frames));
        assert!(frame.try_grow(1_000));
        let mut reservation = Reservation::of_frame(Some(frame));

        drop(reservation.grant());
        assert_eq!(frames.used_bytes(), 1_000);

        reservation.keep_for_response(&memory(), own(MIB)).unwrap();
        assert_eq!(frames.used_bytes(), 0);
    }

    #[tokio::test]
    async fn response_is_counted_once_whether_it_is_smaller_or_larger_than_the_estimate() {
        let memory = memory();
        for (elements, bytes) in [(1_000, 20_000), (1_000, 3 * MIB), (100_000, MIB), (1_000, 50 * MIB)] {
            let (mut reservation, _grant) = started(&memory, RequestKind::Routine, elements).await;

            reservation.keep_for_response(&memory, own(bytes)).unwrap();
            assert_eq!(memory.used_bytes(), bytes);

            drop(reservation);
            assert_eq!(memory.used_bytes(), 0, "the grant keeps nothing");
        }
    }

    #[test]
    fn only_a_large_response_to_a_client_is_refused_until_earlier_ones_are_sent() {
        let memory = memory();
        let _in_assured_part = answered(&memory, own(memory.largest_bytes())).unwrap();
        let overdraft = answered(&memory, own(20 * MIB)).unwrap();
        assert!(memory.is_short() && overdraft.is_in_overdrawn_part() && overdraft.delays_others());

        assert_eq!(answered(&memory, own(MIB)).unwrap_err(), NoRoom { unsent_bytes: 20 * MIB });
        assert!(answered(&memory, own(100_000)).is_ok());
        assert!(answered(&memory, ResponseSize { shared_bytes: MIB, ..own(1_000) }).is_ok());
        assert!(answered(&memory, ResponseSize { is_for_broker: true, ..own(MIB) }).is_ok());

        drop(overdraft);
        assert!(answered(&memory, own(MIB)).is_ok());
    }

    #[tokio::test]
    async fn paused_consumer_delays_nobody() {
        let memory = memory();
        let (mut reservation, _) = started(&memory, RequestKind::Fetch, 1_000).await;

        reservation
            .keep_for_response(&memory, ResponseSize { shared_bytes: 100 * MIB, ..own(50_000) })
            .unwrap();

        assert!(!reservation.delays_others() && !memory.is_short());
    }

    #[tokio::test]
    async fn listings_that_grow_at_the_same_time_finish_one_after_the_other() {
        let memory = memory();
        let (large, large_grant) = started(&memory, RequestKind::Listing, 10_000).await;
        let (first, first_grant) = started(&memory, RequestKind::Listing, 100).await;
        let (_second, second_grant) = started(&memory, RequestKind::Listing, 100).await;
        assert!(first_grant.grow_to(&memory, 2 * MIB).now_or_never().is_some(), "a short list never waits");

        let mut first_grows = pin!(first_grant.grow_to(&memory, 60 * MIB));
        let mut second_grows = pin!(second_grant.grow_to(&memory, 60 * MIB));
        assert!(first_grows.as_mut().now_or_never().is_none());
        assert!(second_grows.as_mut().now_or_never().is_none());
        assert!(large_grant.grow_to(&memory, 60 * MIB).now_or_never().is_some());

        drop(large);
        first_grows.await;
        assert!(second_grows.as_mut().now_or_never().is_none());

        drop(first);
        second_grows.await;
        assert_eq!(memory.used_bytes(), memory.largest_bytes());
    }
}
