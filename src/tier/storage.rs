//! What the tiered partitions of a broker share.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use ketcd_base::types::throttle::SharedThrottle;
use ketcd_base::types::{Clock, task};
use ketcd_config::{RemoteLimits, StoreConfig};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::Semaphore;

use super::cache::Cache;
use super::error::TierResult;
use super::remote_segment::RemoteSegmentMeta;
use super::store::{SCANS_MAX, Store};

/// The most remote segments that are uploaded at a time.
const UPLOADS_MAX: u32 = 8;
/// The most blocks that are downloaded at a time.
const DOWNLOADS_MAX: u32 = 32;
/// The most partitions that list their objects or delete a backlog at a time. One listing stays free for a
/// leader whose role or whose operator waits for it.
const CLEAN_UPS_MAX: usize = SCANS_MAX - 1;
/// The part of the cache that holds the indexes of remote segments.
const METAS_PART: usize = 8;

/// The store, and the threads that call it. No other thread waits for the store (rule R5).
pub struct RemoteStorage {
    pub store: Store,
    pub runtime: Handle,
    pub cache_max_bytes: usize,
    pub(super) clock: Clock,
    pub(super) blocks: Arc<Cache<Bytes>>,
    pub(super) metas: Arc<Cache<Arc<RemoteSegmentMeta>>>,
    pub(super) uploads: Transfers,
    pub(super) downloads: Transfers,
    pub(super) clean_ups: Semaphore,
    leaderships: AtomicU64,
    threads: Option<Runtime>,
}

impl RemoteStorage {
    pub fn start(config: StoreConfig, cache_max_bytes: usize, clock: Clock) -> Arc<Self> {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let mut builder = Builder::new_multi_thread();
        builder
            .worker_threads(cores.div_ceil(2).min(UPLOADS_MAX as usize))
            .thread_name("ketcd-tier")
            .enable_all();
        let threads = builder.build().expect("threads can be started");

        let runtime = threads.handle().clone();
        let metas_bytes = cache_max_bytes / METAS_PART;
        Arc::new(Self {
            store: Store::new(config),
            blocks: Cache::new(cache_max_bytes - metas_bytes, runtime.clone()),
            metas: Cache::new(metas_bytes, runtime.clone()),
            uploads: Transfers::new(UPLOADS_MAX),
            downloads: Transfers::new(DOWNLOADS_MAX),
            clean_ups: Semaphore::new(CLEAN_UPS_MAX),
            leaderships: AtomicU64::new(0),
            threads: Some(threads),
            runtime,
            cache_max_bytes,
            clock,
        })
    }

    pub fn set_limits(&self, limits: &RemoteLimits) {
        self.uploads.throttle.set_rate(limits.copy_bytes_per_second as f64);
        self.downloads.throttle.set_rate(limits.fetch_bytes_per_second as f64);
    }

    pub fn cache_bytes(&self) -> usize {
        self.blocks.used_bytes() + self.metas.used_bytes()
    }

    /// See [`Term::count`](super::Term::count).
    pub(super) fn count_leadership(&self) -> u64 {
        self.leaderships.fetch_add(1, Ordering::Relaxed)
    }

    /// Runs `work` on the store's threads, to its end even if the caller stops waiting.
    pub async fn run<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> T {
        // The threads live as long as `self`, so the task is not cancelled.
        task::run_on(&self.runtime, work)
            .await
            .unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
    }
}

impl Drop for RemoteStorage {
    fn drop(&mut self) {
        // A folder may hang, and this may be one of the threads.
        self.threads.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

/// The limits of the transfers in one direction.
pub(super) struct Transfers {
    permits: Semaphore,
    /// How many of them a transfer takes: see [`Transfers::run`].
    weight: AtomicU32,
    weight_max: u32,
    throttle: SharedThrottle,
    queue: tokio::sync::Mutex<()>,
}

impl Transfers {
    fn new(concurrent: u32) -> Self {
        let permits = Semaphore::new(concurrent as usize);
        Self {
            permits,
            weight: 1.into(),
            weight_max: concurrent / 2,
            throttle: SharedThrottle::default(),
            queue: ().into(),
        }
    }

    /// Runs a transfer beside others. After timeouts fewer run at a time: on a slow link, all would miss
    /// their deadlines together.
    pub async fn run<T>(&self, store: &Store, work: impl Future<Output = TierResult<T>>) -> TierResult<T> {
        let _permits = self.permits.acquire_many(self.weight.load(Ordering::Relaxed)).await;
        let began = tokio::time::Instant::now();
        let result = work.await;
        let timed_out = result.is_err() && began.elapsed() >= store.config().request_timeout;
        let next = |weight: u32| if timed_out { weight * 2 } else { weight - 1 }.clamp(1, self.weight_max);
        self.weight.update(Ordering::Relaxed, Ordering::Relaxed, next);
        result
    }

    /// Waits until the rate allows for all earlier transfers, then counts this one.
    pub async fn pace(&self, bytes: usize, clock: &Clock) {
        let _first = self.queue.lock().await;
        while let pause = self.throttle.add(0, None, clock.moment())
            && pause >= Duration::from_millis(1)
        {
            // The rate may change meanwhile.
            tokio::time::sleep(pause.min(Duration::from_secs(1))).await;
        }
        self.throttle.add(bytes, None, clock.moment());
    }
}
