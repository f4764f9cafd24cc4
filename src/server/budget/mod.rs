//! The memory budget of request frames, shared by all connections (KIP-72; rule X3).
//!
//! Only received bytes count, not announced lengths. The exception is a frame that gets one buffer for all
//! its bytes, because its client has sent such a frame before. These rules prevent one client from blocking
//! the others:
//!
//! - **Small requests pass.** The first [`OWN_BYTES`] in flight on a connection are outside of the budget and
//!   never wait. So heartbeats and a follower's fetches always get through, and so do the responses that
//!   depend on them.
//! - **Three pools.** Fetch requests, other frames of up to [`ORDINARY_BYTES`] and longer ones use separate
//!   pools. Without the first one, producers with acks=all could hold all memory while they wait for a
//!   follower whose Fetch request waits for memory.
//! - **Quotas.** Partially received frames use at most 3/4 of the open part of a pool. The frames of one
//!   address use at most 1/2, and a single frame 1/4. Beyond that a frame needs an assured piece, as if the
//!   open part were full.
//! - **No deadlock** between partially received frames: see [`ketcd_base::types::memory`]. The deadline of a
//!   frame bounds how long it holds an assured piece, and the time limits of the handler bound its request.
//! - **Slow frames time out earlier** while other connections wait for memory.
//!
//! The memory of a complete frame is the beginning of its request's
//! [reservation](ketcd_broker::requests::reservation), which [`unsent`] keeps until the response is sent.

pub(super) mod unsent;

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::task::{Context, Poll, ready};

use ketcd_base::types::memory::{HeldMemory, MemoryBudget};
use ketcd_protocol::messages::fetch_response::FETCH_KEY;

use super::usage::UsageGuard;

/// Memory of each connection outside of the budget.
pub(super) const OWN_BYTES: usize = 8 << 10;

/// The largest request of a producer with default settings: 1 MiB of records and their header.
const ORDINARY_BYTES: usize = (1 << 20) + (64 << 10);

/// A smaller budget has no pool for long frames.
const SPLIT_BYTES_MIN: usize = 16 * ORDINARY_BYTES;

/// Fetch requests get one part in this many.
const FETCH_PART: usize = 32;

/// Maximum size of one read of a long frame.
const STEP_BYTES: usize = 256 << 10;

/// The whole budget.
#[derive(Debug)]
pub(super) struct Budget {
    /// For Fetch requests of up to [`ORDINARY_BYTES`].
    fetches: Arc<Pool>,
    ordinary: Arc<Pool>,
    /// `None`: long frames share the ordinary pool.
    large: Option<Arc<Pool>>,
}

#[derive(Debug)]
struct Pool {
    memory: Arc<MemoryBudget>,
    /// Bytes of the open part used by partially received frames.
    receiving: Arc<AtomicUsize>,
}

impl Pool {
    fn new(total_bytes: usize, frame_bytes_max: usize) -> Arc<Self> {
        let memory = Arc::new(MemoryBudget::new(total_bytes, frame_bytes_max));
        Arc::new(Self { memory, receiving: Arc::default() })
    }
}

impl Budget {
    /// A budget of `total_bytes` for frames of up to `frame_bytes_max`.
    pub(super) fn new(total_bytes: usize, frame_bytes_max: usize) -> Self {
        let fetch_bytes = total_bytes / FETCH_PART;
        let fetches = Pool::new(fetch_bytes, ORDINARY_BYTES);
        if total_bytes < SPLIT_BYTES_MIN || frame_bytes_max <= ORDINARY_BYTES {
            return Self {
                fetches,
                ordinary: Pool::new(total_bytes - fetch_bytes, frame_bytes_max),
                large: None,
            };
        }
        let large = frame_bytes_max.saturating_add(total_bytes / 16).min(total_bytes / 8 * 7);
        let large = large.max(total_bytes / 2);
        Self {
            fetches,
            ordinary: Pool::new(total_bytes - fetch_bytes - large, ORDINARY_BYTES),
            large: Some(Pool::new(large, frame_bytes_max)),
        }
    }

    fn pools(&self) -> impl Iterator<Item = &Pool> {
        self.large.iter().chain([&self.ordinary, &self.fetches]).map(Arc::as_ref)
    }

    fn pool(&self, api_key: Option<i16>, frame_bytes: usize) -> &Arc<Pool> {
        match &self.large {
            _ if api_key == Some(FETCH_KEY) && frame_bytes <= ORDINARY_BYTES => &self.fetches,
            Some(large) if frame_bytes > ORDINARY_BYTES => large,
            _ => &self.ordinary,
        }
    }

    pub(super) fn total_bytes(&self) -> usize {
        self.pools().map(|pool| pool.memory.total_bytes()).sum()
    }

    /// The longest frame that fits into the budget.
    pub(super) fn frame_bytes_max(&self) -> usize {
        self.pools().next().map_or(0, |pool| pool.memory.largest_bytes())
    }

    pub(super) fn used_bytes(&self) -> usize {
        self.pools().map(|pool| pool.memory.used_bytes()).sum()
    }

    /// Number of connections that wait for memory.
    pub(super) fn waiting(&self) -> usize {
        self.pools().map(|pool| pool.memory.waiting()).sum()
    }
}

/// Bytes of the open parts used by the partially received frames of one address.
pub(super) type FromAddress = Arc<AtomicUsize>;

/// The memory of a partially received frame.
#[derive(Debug)]
pub(super) struct FrameMemory {
    pool: Arc<Pool>,
    held: HeldMemory,
    /// Set for a frame that arrives in pieces.
    receiving: Option<Receiving>,
    /// The number of bytes at the start of the frame for which memory is reserved.
    covered_bytes: usize,
    /// The frame keeps memory for all its bytes, also while they have not arrived.
    is_whole: bool,
}

/// Open bytes of a partially received frame, counted for its pool and its address.
#[derive(Debug)]
struct Receiving {
    pool: UsageGuard,
    address: UsageGuard,
}

impl Receiving {
    fn set(&mut self, bytes: usize) {
        self.pool.set(bytes);
        self.address.set(bytes);
    }

    /// Whether the frame's quota in the `open` part of the pool allows `step` more bytes.
    fn may_grow(&self, step: usize, open: usize) -> bool {
        self.pool.sum() + step <= open / 4 * 3
            && self.address.sum() + step <= open / 2
            && self.pool.own + step <= open / 4
    }
}

impl FrameMemory {
    /// Reserves nothing yet, for a request `api_key` of `frame_bytes`.
    pub(super) fn new(budget: &Budget, api_key: Option<i16>, frame_bytes: usize) -> Self {
        let pool = Arc::clone(budget.pool(api_key, frame_bytes));
        let held = HeldMemory::new(Arc::clone(&pool.memory));
        Self { pool, held, receiving: None, covered_bytes: 0, is_whole: false }
    }

    /// Whether other connections wait for memory of the same pool.
    pub(super) fn is_short(&self) -> bool {
        self.pool.memory.waiting() > 0
    }

    /// How many more bytes may be received of a frame of `length` from `address`, of which `arrived` have
    /// arrived. Call [`FrameMemory::received`] after the read.
    pub(super) fn poll_room(
        &mut self,
        cx: &mut Context<'_>,
        address: &FromAddress,
        arrived: usize,
        length: usize,
    ) -> Poll<usize> {
        let goal = length.min(arrived + STEP_BYTES);
        if self.covered_bytes < goal {
            let step = goal - self.covered_bytes;
            let rest = length - self.covered_bytes;
            let may_use_open = self.may_grow(address, step);
            ready!(self.held.poll_grow(cx, step, rest, may_use_open));
            self.is_whole = self.held.is_assured();
            self.cover(if self.is_whole { length } else { goal });
        }
        Poll::Ready(self.covered_bytes - arrived)
    }

    /// Reserves memory for the whole frame of `length`, if the open part and the quotas allow that now.
    pub(super) fn try_cover_whole(&mut self, address: &FromAddress, length: usize) {
        let rest = length - self.covered_bytes;
        if !self.is_whole && self.may_grow(address, rest) && self.held.try_grow(rest) {
            self.is_whole = true;
            self.cover(length);
        }
    }

    pub(super) const fn is_whole(&self) -> bool {
        self.is_whole
    }

    fn may_grow(&mut self, address: &FromAddress, step: usize) -> bool {
        let new = || Receiving {
            pool: UsageGuard::new(Arc::clone(&self.pool.receiving)),
            address: UsageGuard::new(Arc::clone(address)),
        };
        self.receiving.get_or_insert_with(new).may_grow(step, self.pool.memory.open_bytes())
    }

    fn cover(&mut self, bytes: usize) {
        self.covered_bytes = bytes;
        if let Some(receiving) = &mut self.receiving {
            receiving.set(self.held.open_bytes());
        }
    }

    /// Updates the reservation after a read: `arrived` bytes of the frame have arrived, and unused memory is
    /// released.
    pub(super) fn received(&mut self, arrived: usize) {
        if !self.is_whole {
            self.held.shrink(self.covered_bytes.saturating_sub(arrived));
            self.cover(arrived);
        }
    }

    /// Ready when memory is reserved for the whole frame, which has arrived.
    pub(super) fn poll_whole(&mut self, cx: &mut Context<'_>, length: usize) -> Poll<()> {
        let rest = length - self.covered_bytes;
        if rest > 0 {
            ready!(self.held.poll_grow(cx, rest, rest, true));
            self.covered_bytes = length;
        }
        Poll::Ready(())
    }

    /// Returns the memory of the complete frame, for the reservation of its request.
    pub(super) fn complete(self) -> HeldMemory {
        self.held
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering;
    use std::task::Waker;

    use ketcd_base::types::memory::MemoryPool;
    use ketcd_broker::requests::memory::RequestMemory;

    use super::*;

    const MIB: usize = 1 << 20;
    const PRODUCE: Option<i16> = Some(0);

    /// Receives as much of a frame as the budget allows. Returns the number of bytes.
    fn receive(memory: &mut FrameMemory, from: &FromAddress, length: usize, up_to: usize) -> usize {
        let mut cx = Context::from_waker(Waker::noop());
        let mut arrived = 0;
        while arrived < up_to {
            let Poll::Ready(room) = memory.poll_room(&mut cx, from, arrived, length) else { break };
            arrived = up_to.min(arrived + room);
            memory.received(arrived);
        }
        arrived
    }

    #[test]
    fn only_received_bytes_are_counted() {
        let budget = Budget::new(512 * MIB, 100 * MIB);
        let address = FromAddress::default();
        let mut memory = FrameMemory::new(&budget, PRODUCE, 100 * MIB);
        assert_eq!(budget.used_bytes(), 0);
        assert_eq!(receive(&mut memory, &address, 100 * MIB, 5 * MIB), 5 * MIB);
        assert_eq!((budget.used_bytes(), address.load(Ordering::Relaxed)), (5 * MIB, 5 * MIB));
        let held = memory.complete();
        assert_eq!((budget.used_bytes(), address.load(Ordering::Relaxed)), (5 * MIB, 0));
        drop(held);
        assert_eq!(budget.used_bytes(), 0);
    }

    #[test]
    fn fetch_request_gets_memory_while_others_hold_all_of_it() {
        for total in [MIB, 128 * MIB] {
            let budget = Budget::new(total, 100 * MIB);
            let address = FromAddress::default();
            let waiting: Vec<FrameMemory> = (0..=total / 10_000)
                .map(|_| {
                    let mut memory = FrameMemory::new(&budget, PRODUCE, 10_000);
                    receive(&mut memory, &address, 10_000, 10_000);
                    memory
                })
                .collect();
            assert!(waiting[0].is_short());
            let mut fetch = FrameMemory::new(&budget, Some(FETCH_KEY), 500_000);
            assert_eq!(receive(&mut fetch, &address, 500_000, 500_000), 500_000);
        }
    }

    #[test]
    fn waiting_frame_leaves_the_queue_when_the_open_part_can_cover_all_of_it() {
        let budget = Budget::new(128 * MIB, 100 * MIB);
        let address = FromAddress::default();
        let mut frames: Vec<FrameMemory> = (0..64).map(|_| FrameMemory::new(&budget, PRODUCE, MIB)).collect();
        for memory in &mut frames {
            receive(memory, &address, MIB, MIB - 1);
        }
        let mut last = frames.pop().unwrap();
        drop(frames);
        assert_eq!(budget.waiting(), 1);

        last.try_cover_whole(&address, MIB);

        assert!(last.is_whole());
        assert_eq!((budget.waiting(), budget.used_bytes()), (0, MIB));
    }

    #[test]
    fn the_largest_frame_fits_into_a_quarter_of_512_mib() {
        let budget = Budget::new(128 * MIB, 100 * MIB);
        assert!(budget.frame_bytes_max() >= 100 * MIB);
        assert_eq!(budget.total_bytes(), 128 * MIB);
    }

    #[test]
    fn budgets_with_their_minimum_sizes_and_the_other_pools_fit_into_the_limit() {
        for limit in [16, 32, 64, 100, 127, 128, 256, 512, 1_000, 4_096, 1 << 20].map(|mib| mib * MIB) {
            let queued = MemoryPool::Frames.of(limit);
            let size = |pool| match pool {
                MemoryPool::Frames => Budget::new(queued, 100 * MIB).total_bytes(),
                MemoryPool::Handlers => RequestMemory::new(queued, limit).total_bytes(),
                // The budget of the handlers includes it.
                MemoryPool::Responses => 0,
                other => other.of(limit),
            };

            let sum: usize = MemoryPool::ALL.into_iter().map(size).sum();
            assert!(sum <= limit, "{sum} of {limit}");
        }
    }

    #[test]
    fn partially_received_frames_of_one_address_leave_memory_for_others() {
        let budget = Budget::new(128 * MIB, 100 * MIB);
        let hostile = FromAddress::default();
        let polite = FromAddress::default();
        for length in [100 * MIB, MIB] {
            let mut held: Vec<FrameMemory> =
                (0..64).map(|_| FrameMemory::new(&budget, PRODUCE, length)).collect();
            for memory in &mut held {
                receive(memory, &hostile, length, length - 1);
            }
            assert!(held[0].is_short(), "{length}");
            assert!(budget.used_bytes() <= 128 * MIB);
            let mut other = FrameMemory::new(&budget, PRODUCE, 500_000);
            assert_eq!(receive(&mut other, &polite, 500_000, 500_000), 500_000, "{length}");
        }
        assert_eq!((budget.used_bytes(), budget.waiting()), (0, 0));
    }
}
