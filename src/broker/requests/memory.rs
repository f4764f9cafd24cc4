//! The budget for the work on requests and for their responses (rule X3).
//!
//! The server limits the frames that it receives. But two bytes of a frame can name a topic, for which a
//! handler then needs hundreds of bytes: the decoded element, its result, and an error message. So the broker
//! estimates that memory from the counts in a request before it decodes it, and the request waits until it
//! has got that much of a second budget. This budget has the size of `queued.max.request.bytes` too.
//!
//! | part | size | for |
//! |---|---|---|
//! | fetches | 8/32 | fetches, which may wait minutes for records |
//! | open | 3/32 | other requests of moderate size, which must not queue behind the largest ones |
//! | assured | 21/32 | all requests that get nothing of their own part, in the order of their arrival |
//!
//! For example, a DeleteGroups request with 50,000 names of 6 bytes has a frame of 350 KB, and its estimate
//! is 21.6 MB. With a budget of 32 MiB, the assured part has 22 MB, so such requests run one after the other.
//! Meanwhile producers use the open part, and consumers the part for fetches.
//!
//! A response can be larger than the estimate, such as the list of all groups. The part for responses, which
//! adds an eighth to the budget, covers the difference. [`super::reservation`] describes how one request uses
//! these parts.
//!
//! Two kinds of request get no estimate, and so never wait: small ones such as heartbeats, and the requests
//! of other brokers. A Produce request holds its memory until the followers have fetched, so their fetches
//! must not wait for that memory.

use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use kafka_protocol::protocol::Request as _;
use ketcd_base::types::memory::{HeldMemory, MemoryBudget, MemoryPool};
use ketcd_protocol::guard::Checked;
use ketcd_protocol::messages::classic_group::SyncGroup;
use ketcd_protocol::messages::consumer_group::ConsumerGroupHeartbeat;
use ketcd_protocol::messages::fetch_response::FETCH_KEY;
use ketcd_protocol::messages::offsets::OffsetCommit;
use ketcd_protocol::messages::produce::PRODUCE_KEY;
use ketcd_protocol::messages::share_fetch::{ShareAcknowledge, ShareFetch};
use ketcd_protocol::messages::transactions::TxnOffsetCommit;

use super::elements::CONCURRENT_MAX;

const METADATA_KEY: i16 = 3;
const CREATE_TOPICS_KEY: i16 = 19;
const DESCRIBE_CONFIGS_KEY: i16 = 32;

/// The size that the budget keeps with a small `queued.max.request.bytes`, if the memory limit allows it. A
/// smaller budget would refuse requests that real clients send.
const TOTAL_BYTES_MIN: usize = 32 << 20;

/// The part for responses adds one byte to this many of the budget.
const RESPONSE_PART: usize = 8;

/// The estimate for one element. `tests/integration/hostile/long/largest_requests.rs` checks for each API
/// that the broker stays within its limit with it.
const ELEMENT_BYTES: usize = 400;

/// How often a handler copies a string, for example into a key and into an error message.
const TEXT_COPIES: usize = 2;

/// The estimate for the future of an element that is in progress.
const FUTURE_BYTES: usize = 4 << 10;

/// A request whose elements and strings take at most this much is small.
const SMALL_BYTES: usize = 8 << 10;

/// One request gets at most one in this many bytes of a part without a queue.
pub(super) const SHARE_OF_ONE: usize = 4;

/// How often a request that queues for the assured part looks whether its own part has room again.
const RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// How a request uses memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestKind {
    /// Fetch and ShareFetch may wait a long time.
    Fetch,
    /// Applications send these requests all the time. Their handlers have no future for each element.
    Routine,
    /// The response lists the settings of each topic, and [grows](super::reservation::Grant::grow_to) up to a
    /// hundred times the size of the request.
    Listing,
    Other,
}

impl RequestKind {
    #[inline]
    pub const fn of(api_key: i16) -> Self {
        match api_key {
            FETCH_KEY | ShareFetch::KEY => Self::Fetch,
            PRODUCE_KEY
            | METADATA_KEY
            | OffsetCommit::KEY
            | TxnOffsetCommit::KEY
            | SyncGroup::KEY
            | ConsumerGroupHeartbeat::KEY
            | ShareAcknowledge::KEY => Self::Routine,
            CREATE_TOPICS_KEY | DESCRIBE_CONFIGS_KEY => Self::Listing,
            _ => Self::Other,
        }
    }
}

/// The memory that one request needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Demand {
    kind: RequestKind,
    pub bytes: usize,
}

impl Demand {
    /// Estimates the memory for a request that the guard has counted. Returns `None` for a small request.
    #[inline]
    pub fn of(kind: RequestKind, counted: &Checked) -> Option<Self> {
        let text_bytes = counted.text_bytes.saturating_mul(TEXT_COPIES);
        let data_bytes = text_bytes.saturating_add(counted.elements * ELEMENT_BYTES);
        if data_bytes <= SMALL_BYTES {
            return None;
        }

        let futures = match kind {
            RequestKind::Fetch | RequestKind::Routine => 0,
            RequestKind::Listing | RequestKind::Other => counted.elements.min(CONCURRENT_MAX),
        };
        Some(Self { kind, bytes: data_bytes.saturating_add(futures * FUTURE_BYTES) })
    }
}

/// The memory that a request has got for its handler. Dropping it returns the memory.
#[derive(Debug)]
pub struct WorkMemory {
    held: HeldMemory,
    bytes: usize,
    /// Whether it is in the part for fetches, for which no request ever waits.
    pub(super) is_in_part_for_fetches: bool,
}

impl WorkMemory {
    const fn assured(held: HeldMemory, bytes: usize) -> Self {
        Self { held, bytes, is_in_part_for_fetches: false }
    }

    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether it is a piece of the assured part, for which other requests may queue.
    pub(super) const fn is_assured(&self) -> bool {
        self.held.is_assured()
    }

    /// Returns all but `bytes` to the budget.
    pub(super) fn shrink_to(&mut self, bytes: usize) {
        self.held.shrink(self.bytes.saturating_sub(bytes));
        self.held.shrink_assured_to(bytes);
        self.bytes = self.bytes.min(bytes);
    }
}

/// The budget for the requests of one broker.
#[derive(Debug)]
pub struct RequestMemory {
    fetches: Arc<MemoryBudget>,
    /// The open and the assured part.
    others: Arc<MemoryBudget>,
    /// The part for responses that are larger than the estimates of their requests.
    pub(super) responses: Arc<MemoryBudget>,
    /// Counts the bytes that unsent responses share with a cache, such as records from the bucket. They are
    /// in the share of that cache, so this limit only decides when a client that does not read must go.
    pub(super) shared: Arc<MemoryBudget>,
}

impl RequestMemory {
    /// Creates the budget of a broker with this `queued.max.request.bytes` and this memory limit.
    pub fn new(queued_max_request_bytes: usize, limit_bytes: usize) -> Self {
        let total_bytes =
            queued_max_request_bytes.max(TOTAL_BYTES_MIN.min(MemoryPool::Handlers.of(limit_bytes)));
        let fetch_bytes = total_bytes / 4;
        let other_bytes = total_bytes - fetch_bytes;
        Self {
            fetches: Arc::new(MemoryBudget::new(fetch_bytes, 0)),
            others: Arc::new(MemoryBudget::new(other_bytes, other_bytes / 8 * 7)),
            responses: Arc::new(MemoryBudget::new(total_bytes / RESPONSE_PART, 0)),
            shared: Arc::new(MemoryBudget::new(total_bytes / 2, 0)),
        }
    }

    /// The most that one request can get.
    pub fn largest_bytes(&self) -> usize {
        self.others.largest_bytes()
    }

    /// The size of the budget, with the part for responses.
    pub fn total_bytes(&self) -> usize {
        self.fetches.total_bytes() + self.others.total_bytes() + self.responses.total_bytes()
    }

    /// The memory that handlers and unsent responses hold.
    pub fn used_bytes(&self) -> usize {
        self.fetches.used_bytes() + self.others.used_bytes() + self.responses.used_bytes()
    }

    /// How many requests wait for memory.
    pub fn waiting(&self) -> usize {
        self.others.waiting()
    }

    /// Whether requests wait for memory, or large responses may be refused.
    pub fn is_short(&self) -> bool {
        self.waiting() > 0 || self.responses.is_overdrawn()
    }

    /// Reserves memory in the request's own part, if that has room.
    pub fn try_reserve(&self, Demand { kind, bytes }: Demand) -> Option<WorkMemory> {
        let is_in_part_for_fetches = kind == RequestKind::Fetch;
        let budget = if is_in_part_for_fetches { &self.fetches } else { &self.others };
        if bytes > budget.open_bytes() / SHARE_OF_ONE {
            return None;
        }

        let mut held = HeldMemory::new(Arc::clone(budget));
        held.try_grow(bytes).then_some(WorkMemory { held, bytes, is_in_part_for_fetches })
    }

    /// Waits until the request has its memory, which must be at most [`RequestMemory::largest_bytes`].
    pub async fn reserve(&self, demand: Demand) -> WorkMemory {
        if let Some(work) = self.try_reserve(demand) {
            return work;
        }

        // The holder of a piece must never wait again, so a listing asks for all that it may need.
        let bytes = if demand.kind == RequestKind::Listing { self.largest_bytes() } else { demand.bytes };
        // `held` keeps its place in the queue while the loop looks at the request's own part.
        let mut held = HeldMemory::new(Arc::clone(&self.others));

        loop {
            let assured = poll_fn(|cx| held.poll_grow(cx, bytes, bytes, false));
            if tokio::time::timeout(RETRY_INTERVAL, assured).await.is_ok() {
                return WorkMemory::assured(held, bytes);
            }
            if let Some(work) = self.try_reserve(demand) {
                return work;
            }
        }
    }

    /// Waits for the whole assured part. The caller must hold no piece of it.
    pub(super) async fn reserve_assured_part(&self) -> WorkMemory {
        self.reserve_assured(self.largest_bytes()).await
    }

    /// Reserves a piece of the assured part, if that needs no wait.
    pub(super) fn try_reserve_assured(&self, bytes: usize) -> Option<WorkMemory> {
        if bytes > self.largest_bytes() {
            return None;
        }
        // Within tokio's cooperative budget, a busy task would be told to wait for memory that is free.
        tokio::task::unconstrained(self.reserve_assured(bytes)).now_or_never()
    }

    async fn reserve_assured(&self, bytes: usize) -> WorkMemory {
        let mut held = HeldMemory::new(Arc::clone(&self.others));
        poll_fn(|cx| held.poll_grow(cx, bytes, bytes, false)).await;
        WorkMemory::assured(held, bytes)
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use super::*;

    const MIB: usize = 1 << 20;

    fn demand(kind: RequestKind, elements: usize, name_bytes: usize) -> Option<Demand> {
        Demand::of(kind, &Checked { trailing_bytes: 0, elements, text_bytes: elements * name_bytes })
    }

    fn until_full(memory: &RequestMemory, demand: Demand) -> Vec<WorkMemory> {
        std::iter::from_fn(|| memory.try_reserve(demand)).collect()
    }

    #[test]
    fn request_with_few_elements_needs_no_reservation() {
        assert_eq!(demand(RequestKind::Other, 10, 100), None);
    }

    #[test]
    fn broker_with_512_mib_admits_a_request_with_100_000_long_topic_names() {
        let memory = RequestMemory::new(512 * MIB / 4, 512 * MIB);

        assert!(demand(RequestKind::Other, 100_000, 200).unwrap().bytes <= memory.largest_bytes());
    }

    #[tokio::test]
    async fn largest_request_and_waiting_fetches_leave_memory_for_producers() {
        let memory = RequestMemory::new(32 * MIB, 128 * MIB);
        let largest = Demand { kind: RequestKind::Other, bytes: memory.largest_bytes() };

        let _largest = memory.reserve(largest).await;
        let _fetches = until_full(&memory, demand(RequestKind::Fetch, 100, 10).unwrap());

        assert!(memory.try_reserve(demand(RequestKind::Routine, 1_000, 10).unwrap()).is_some());
    }

    #[tokio::test]
    async fn request_returns_the_memory_that_its_response_does_not_need() {
        let memory = RequestMemory::new(32 * MIB, 128 * MIB);
        let mut moderate = memory.try_reserve(demand(RequestKind::Routine, 1_000, 10).unwrap()).unwrap();
        let mut large = memory.reserve(demand(RequestKind::Other, 50_000, 10).unwrap()).await;

        moderate.shrink_to(1_000);
        large.shrink_to(20_000);

        assert_eq!(memory.used_bytes(), 21_000);
    }

    #[tokio::test]
    async fn fetch_gets_scarce_memory_when_its_own_part_is_full() {
        let memory = RequestMemory::new(32 * MIB, 128 * MIB);
        let fetch = demand(RequestKind::Fetch, 100, 10).unwrap();

        let waiting = until_full(&memory, fetch);

        assert!(!waiting[0].is_assured());
        assert!(memory.reserve(fetch).await.is_assured());
    }

    #[tokio::test]
    async fn request_that_queues_behind_the_largest_one_starts_when_its_own_part_has_room() {
        let memory = RequestMemory::new(32 * MIB, 128 * MIB);
        let produce = demand(RequestKind::Routine, 1_000, 10).unwrap();
        let _largest = memory.reserve(Demand { bytes: memory.largest_bytes(), ..produce }).await;
        let earlier = until_full(&memory, produce);

        let mut later = pin!(memory.reserve(produce));
        assert!(later.as_mut().now_or_never().is_none());
        assert_eq!(memory.waiting(), 1);

        drop(earlier);
        assert!(!later.await.is_assured());
        assert_eq!(memory.waiting(), 0);
    }
}
