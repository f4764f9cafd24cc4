//! How the memory limit of the process is divided ([`MemoryPool`]), and a limit for memory that grows while
//! data arrives, shared by all connections and decompressors ([`MemoryBudget`]).
//!
//! The announced size of a frame may be wrong, and the size of decompressed records is unknown, so memory is
//! taken in steps, when it is needed. Steps alone could deadlock: many holders with partial data fill the
//! budget and none can finish. Therefore a budget has two parts:
//!
//! - the **open** part: each step takes from it if enough is left, and never waits for it;
//! - the **assured** part: if the open part is full, a holder waits for all memory that it may still need, in
//!   one piece.
//!
//! This cannot deadlock:
//! 1. a holder with an assured piece never waits for memory again: it finishes or reaches its deadline, and
//!    returns everything;
//! 2. a waiting holder has no assured piece, so it does not block others from getting theirs;
//! 3. a piece is never larger than the assured part, and pieces are assigned in the order of the requests.
//!
//! So the first holder in the queue gets its piece when earlier pieces are returned, however full the open
//! part is.

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore};

/// The users of large buffers. Each has a fixed share of the memory limit, so that none can make another
/// wait.
///
/// The shares add up to the limit. The pools on the heap have seven eighths, and [`MemoryPool::ReadAhead`] is
/// page cache, which Linux evicts when the program and its metadata need the room.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemoryPool {
    /// The frames of all connections, unless `queued.max.request.bytes` is set.
    Frames,
    /// The work of handlers, and then their responses. It follows `queued.max.request.bytes` too.
    Handlers,
    /// Responses that are larger than the estimates of their requests. It is an eighth of `Handlers`.
    Responses,
    /// Decompressed records.
    Decompression,
    /// The maps of keys and the write buffers of all cleaner threads.
    Cleaner,
    /// One decoded request of another broker, which never waits for memory.
    DecodedRequest,
    /// The responses that the fetchers of a follower get from all leaders.
    ReplicaFetches,
    /// The page cache with the next records of all readers that are behind. Their responses may load as much
    /// again, into the page cache that the other pools leave. With more, Linux would evict records before
    /// they are sent.
    ReadAhead,
    /// Blocks of records from the bucket, unless `remote.storage.cache.bytes` is set.
    RemoteCache,
    /// The partitions that fetch sessions remember.
    FetchSessions,
    /// The partitions that share sessions remember.
    ShareSessions,
}

impl MemoryPool {
    /// Every pool, for the sum of the shares.
    pub const ALL: [Self; 11] = [
        Self::Frames,
        Self::Handlers,
        Self::Responses,
        Self::Decompression,
        Self::Cleaner,
        Self::DecodedRequest,
        Self::ReplicaFetches,
        Self::ReadAhead,
        Self::RemoteCache,
        Self::FetchSessions,
        Self::ShareSessions,
    ];

    /// Returns the bytes of this pool in a process that may use `limit_bytes`.
    pub const fn of(self, limit_bytes: usize) -> usize {
        let thirty_seconds = match self {
            Self::Frames | Self::Handlers => 8,
            Self::ReadAhead => 4,
            Self::Decompression => 3,
            Self::Cleaner | Self::RemoteCache => 2,
            Self::Responses
            | Self::DecodedRequest
            | Self::ReplicaFetches
            | Self::FetchSessions
            | Self::ShareSessions => 1,
        };
        limit_bytes / 32 * thirty_seconds
    }
}

/// A memory limit for many holders.
#[derive(Debug)]
pub struct MemoryBudget {
    open_bytes: usize,
    open_used: AtomicUsize,
    assured_bytes: usize,
    assured: Arc<Semaphore>,
    waiting: AtomicUsize,
}

impl MemoryBudget {
    /// A budget of `total_bytes`, of which one holder may need up to `largest_bytes`. At least 1/16 of it is
    /// open to all.
    pub fn new(total_bytes: usize, largest_bytes: usize) -> Self {
        let most = usize::try_from(u32::MAX).unwrap_or(usize::MAX);
        let assured_bytes = largest_bytes.min(total_bytes - total_bytes / 16).min(most);
        Self {
            open_bytes: total_bytes - assured_bytes,
            open_used: AtomicUsize::new(0),
            assured_bytes,
            assured: Arc::new(Semaphore::new(assured_bytes)),
            waiting: AtomicUsize::new(0),
        }
    }

    /// The whole budget.
    pub const fn total_bytes(&self) -> usize {
        self.open_bytes + self.assured_bytes
    }

    /// The most that one holder can get.
    pub const fn largest_bytes(&self) -> usize {
        self.assured_bytes
    }

    /// The part that is taken in steps.
    pub const fn open_bytes(&self) -> usize {
        self.open_bytes
    }

    /// The number of bytes in use.
    pub fn used_bytes(&self) -> usize {
        let assured = self.assured_bytes.saturating_sub(self.assured.available_permits());
        self.open_used.load(Ordering::Relaxed) + assured
    }

    /// How many holders wait for memory.
    pub fn waiting(&self) -> usize {
        self.waiting.load(Ordering::Relaxed)
    }

    /// Whether the open part holds more than its size, because of [`HeldMemory::overdraw`].
    pub fn is_overdrawn(&self) -> bool {
        self.open_used.load(Ordering::Relaxed) > self.open_bytes
    }

    fn take_open(&self, bytes: usize) -> bool {
        let taken = self.open_used.fetch_add(bytes, Ordering::Relaxed).saturating_add(bytes);
        let fits = taken <= self.open_bytes;
        if !fits {
            self.open_used.fetch_sub(bytes, Ordering::Relaxed);
        }
        fits
    }
}

type Acquire = Pin<Box<dyn Future<Output = Result<OwnedSemaphorePermit, AcquireError>> + Send>>;

/// The memory of one holder within a [`MemoryBudget`]. Dropping it returns everything.
pub struct HeldMemory {
    budget: Arc<MemoryBudget>,
    open_bytes: usize,
    assured: Option<OwnedSemaphorePermit>,
    waiting: Option<Acquire>,
}

impl HeldMemory {
    /// Creates a holder without memory.
    pub const fn new(budget: Arc<MemoryBudget>) -> Self {
        Self { budget, open_bytes: 0, assured: None, waiting: None }
    }

    /// Takes `step` more bytes if the open part has them. The holder then leaves the queue for an assured
    /// piece.
    pub fn try_grow(&mut self, step: usize) -> bool {
        let is_taken = self.budget.take_open(step);
        if is_taken {
            self.open_bytes += step;
            self.stop_waiting();
        }
        is_taken
    }

    /// Takes `bytes` of the open part even if it is full. This counts memory that is already in use.
    pub fn overdraw(&mut self, bytes: usize) {
        self.budget.open_used.fetch_add(bytes, Ordering::Relaxed);
        self.open_bytes += bytes;
    }

    /// Takes `step` more bytes, or registers to be woken when they can be taken. `rest` is all that the
    /// holder may still need, `step` included: at most [`MemoryBudget::largest_bytes`]. With `may_use_open`
    /// false only an assured piece is taken.
    pub fn poll_grow(
        &mut self,
        cx: &mut Context<'_>,
        step: usize,
        rest: usize,
        may_use_open: bool,
    ) -> Poll<()> {
        if self.assured.is_some() {
            return Poll::Ready(());
        }
        if may_use_open && self.try_grow(step) {
            return Poll::Ready(());
        }
        let waiting = self.waiting.get_or_insert_with(|| {
            self.budget.waiting.fetch_add(1, Ordering::Relaxed);
            let permits = u32::try_from(rest.min(self.budget.assured_bytes)).unwrap_or(u32::MAX);
            Box::pin(Arc::clone(&self.budget.assured).acquire_many_owned(permits))
        });
        let Poll::Ready(piece) = waiting.as_mut().poll(cx) else { return Poll::Pending };
        self.stop_waiting();
        // The semaphore is never closed.
        self.assured = piece.ok();
        Poll::Ready(())
    }

    /// Takes `step` more bytes, and blocks the thread until they can be taken. `rest` is all that the holder
    /// may still need, including `step`, and is at most [`MemoryBudget::largest_bytes`].
    pub fn grow_blocking(&mut self, step: usize, rest: usize) {
        pollster::block_on(poll_fn(|cx| self.poll_grow(cx, step, rest, true)));
    }

    /// Returns unused memory that was taken in steps.
    pub fn shrink(&mut self, bytes: usize) {
        if self.assured.is_none() {
            let bytes = bytes.min(self.open_bytes);
            self.open_bytes -= bytes;
            self.budget.open_used.fetch_sub(bytes, Ordering::Relaxed);
        }
    }

    /// Returns all but `bytes` of an assured piece. Its holder must not need more afterwards.
    pub fn shrink_assured_to(&mut self, bytes: usize) {
        if let Some(piece) = &mut self.assured {
            drop(piece.split(piece.num_permits().saturating_sub(bytes)));
        }
    }

    /// The budget from which the holder takes its memory.
    pub fn budget(&self) -> &MemoryBudget {
        &self.budget
    }

    /// Bytes that were taken in steps.
    pub const fn open_bytes(&self) -> usize {
        self.open_bytes
    }

    /// Whether the holder has all memory that it may need.
    pub const fn is_assured(&self) -> bool {
        self.assured.is_some()
    }

    fn stop_waiting(&mut self) {
        if self.waiting.take().is_some() {
            self.budget.waiting.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

impl Drop for HeldMemory {
    fn drop(&mut self) {
        self.stop_waiting();
        self.budget.open_used.fetch_sub(self.open_bytes, Ordering::Relaxed);
    }
}

impl std::fmt::Debug for HeldMemory {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("HeldMemory")
            .field("open_bytes", &self.open_bytes)
            .field("is_assured", &self.is_assured())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use proptest::prelude::*;

    use super::*;

    fn grow(held: &mut HeldMemory, step: usize, rest: usize) -> bool {
        held.poll_grow(&mut Context::from_waker(Waker::noop()), step, rest, true).is_ready()
    }

    #[test]
    fn shares_add_up_to_at_most_the_limit() {
        for limit in [0, 31, 1_000_003, 64 << 20, 512 << 20, 4 << 30, usize::MAX] {
            let sum: u128 = MemoryPool::ALL.iter().map(|pool| pool.of(limit) as u128).sum();
            assert!(sum <= limit as u128, "{sum} of {limit}");
        }
    }

    #[test]
    fn dropped_holders_and_waiters_return_all_memory() {
        let budget = Arc::new(MemoryBudget::new(160, 100));
        let mut holders: Vec<HeldMemory> = (0..4).map(|_| HeldMemory::new(Arc::clone(&budget))).collect();
        assert!(grow(&mut holders[0], 60, 60));
        assert!(grow(&mut holders[1], 10, 100), "all its remaining memory is assured");
        assert!(grow(&mut holders[1], 90, 90));
        assert!(!grow(&mut holders[2], 1, 50));
        assert_eq!((budget.used_bytes(), budget.waiting()), (160, 1));
        holders[0].shrink(20);
        assert!(grow(&mut holders[3], 20, 50));
        drop(holders);
        assert_eq!((budget.used_bytes(), budget.waiting()), (0, 0));
    }

    proptest! {
        #![proptest_config(support::property(256))]

        /// Frames of any size arrive concurrently, and each holds its memory until it is complete.
        #[test]
        fn partially_filled_holders_never_deadlock(
            sizes in prop::collection::vec(1usize..=100, 1..40),
            total in 100usize..300,
            seed in any::<u64>(),
        ) {
            let budget = Arc::new(MemoryBudget::new(total, 100));
            let largest = budget.largest_bytes();
            let mut open: Vec<(usize, HeldMemory)> = sizes
                .iter()
                .map(|size| (size.min(&largest).to_owned(), HeldMemory::new(Arc::clone(&budget))))
                .collect();
            let mut random = seed;
            while !open.is_empty() {
                random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                let first = usize::try_from(random >> 33).unwrap() % open.len();
                // Wherever the search starts, at least one holder can make progress.
                let count = open.len();
                let progress = (0..count).map(|n| (first + n) % count).find(|at| {
                    let (rest, held) = &mut open[*at];
                    let step = (*rest).min(7);
                    let grown = grow(held, step, *rest);
                    *rest -= if grown { step } else { 0 };
                    grown
                });
                prop_assert!(progress.is_some(), "deadlock with {} holders", open.len());
                prop_assert!(budget.used_bytes() <= budget.total_bytes());
                open.retain(|(rest, _)| *rest > 0);
            }
            prop_assert_eq!(budget.used_bytes(), 0);
        }
    }
}
