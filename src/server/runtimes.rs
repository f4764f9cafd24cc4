//! The data runtimes: threads that serve connections and must never block.
//!
//! They write into the page cache, and that does block when a disk hangs. Other threads then take their
//! place.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use futures_util::future::join_all;
use ketcd_base::sys::{self, host::RunDelay};
use ketcd_base::types::{Clock, task};
use parking_lot::{Mutex, RwLock};
use tokio::runtime::{Builder, Handle};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::identify::HandshakeQueue;
use super::listener::ServerError;
use super::load::{Load, ThreadTimes};
use super::options::ServerOptions;

/// A thread counts as blocked if it runs no new task for this long.
const BLOCKED_AFTER: Duration = Duration::from_millis(500);

/// How often a runtime with traffic reports its times. That timer also saves a system call for each request
/// that waits: when a new timer is the next one, tokio interrupts the runtime's wait for events, even from
/// its own thread.
const TICK: Duration = Duration::from_millis(50);

/// How often a data thread returns unused memory to the system. The allocator keeps memory that was in use
/// during the last four seconds.
const RETURN_MEMORY_EVERY: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct DataRuntime {
    pub(super) handle: Handle,
    /// Number of the open connections whose own runtime it is.
    pub(super) connections: Arc<AtomicUsize>,
    /// Cancelled to end its connections. One per runtime, so that connections of different threads share no
    /// lock.
    pub(super) stop: CancellationToken,
    pub(super) handshakes: Arc<HandshakeQueue>,
    /// Notified when a connection runs on it.
    traffic: Arc<Notify>,
    /// Its thread waits for a disk that hangs, and gets no connections.
    is_blocked: AtomicBool,
    thread: JoinHandle<()>,
}

#[derive(Debug)]
pub(super) struct DataRuntimes {
    /// `data.threads`.
    wanted: usize,
    /// The first `wanted` of them that are not blocked are in use. The others stand in for blocked ones.
    runtimes: RwLock<Vec<Arc<DataRuntime>>>,
    /// The first of `runtimes`, which connections share.
    first: Arc<DataRuntime>,
    load: Arc<SharedLoad>,
    /// Start of the search for the least loaded runtime, so that equally loaded ones are used round-robin.
    next: AtomicUsize,
    /// Cancelled to end the threads, even with open connections.
    end: CancellationToken,
}

/// The [`Load`], and copies of its results that connections read without a lock.
#[derive(Debug)]
struct SharedLoad {
    load: Mutex<Load>,
    fits_one_thread: AtomicBool,
    are_cores_full: Arc<AtomicBool>,
}

impl SharedLoad {
    fn add(&self, times: ThreadTimes) {
        let now = Clock::system().moment();
        let mut load = self.load.lock();
        load.add(times, now);
        self.are_cores_full.store(load.are_cores_full(now), Ordering::Relaxed);
        self.fits_one_thread.store(load.fits_one_thread(now), Ordering::Relaxed);
    }
}

impl DataRuntimes {
    pub(super) fn start(options: &ServerOptions) -> Result<Self, ServerError> {
        let end = CancellationToken::new();
        let load = Arc::new(SharedLoad {
            load: Mutex::default(),
            fits_one_thread: AtomicBool::new(true),
            are_cores_full: Arc::default(),
        });
        let first = Arc::new(DataRuntime::start(0, Arc::clone(&load), end.clone())?);

        let this = Self {
            wanted: options.data_threads.max(1),
            runtimes: RwLock::new(vec![Arc::clone(&first)]),
            first,
            load,
            next: AtomicUsize::new(0),
            end,
        };
        this.start_missing()?;
        Ok(this)
    }

    fn start_missing(&self) -> Result<(), ServerError> {
        for _ in self.in_use().len()..self.wanted {
            let mut runtimes = self.runtimes.write();
            let runtime = DataRuntime::start(runtimes.len(), Arc::clone(&self.load), self.end.clone())?;
            runtimes.push(Arc::new(runtime));
        }
        Ok(())
    }

    fn in_use(&self) -> Vec<Arc<DataRuntime>> {
        let runtimes = self.runtimes.read();
        let running = runtimes.iter().filter(|runtime| !runtime.is_blocked.load(Ordering::Relaxed));
        running.take(self.wanted).cloned().collect()
    }

    /// The runtime for all connections that carry small batches, while it has time for them.
    pub(super) fn shared(&self) -> Option<&Arc<DataRuntime>> {
        let fits = self.load.fits_one_thread.load(Ordering::Relaxed);
        (fits && !self.first.is_blocked.load(Ordering::Relaxed)).then_some(&self.first)
    }

    /// Set while the data threads wait longer for a core than they run.
    pub(super) fn are_cores_full(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.load.are_cores_full)
    }

    /// The runtime with the fewest connections.
    pub(super) fn least_loaded(&self) -> Option<Arc<DataRuntime>> {
        let mut runtimes = self.in_use();
        let start = self.next.fetch_add(1, Ordering::Relaxed).checked_rem(runtimes.len())?;
        runtimes.rotate_left(start);
        runtimes.into_iter().min_by_key(|runtime| runtime.connections.load(Ordering::Relaxed))
    }

    /// Gives new connections to other threads instead of those that are blocked, until these continue.
    /// Returns how many are blocked.
    pub(super) async fn replace_blocked(&self) -> Result<usize, ServerError> {
        let blocked = self.without_response(BLOCKED_AFTER).await;
        for runtime in &blocked {
            runtime.is_blocked.store(true, Ordering::Relaxed);
            let continues = Arc::clone(runtime);
            task::spawn_on(
                &runtime.handle,
                async move { continues.is_blocked.store(false, Ordering::Relaxed) },
            );
        }
        self.start_missing()?;
        Ok(blocked.len())
    }

    /// Signals all connections to end.
    pub(super) fn stop_connections(&self) {
        self.runtimes.read().iter().for_each(|runtime| runtime.stop.cancel());
    }

    /// Signals the threads to end, which closes all open connections. Does not wait.
    pub(super) fn end(&self) {
        self.end.cancel();
    }

    /// Whether every thread has ended.
    pub(super) fn have_ended(&self) -> bool {
        self.runtimes.read().iter().all(|runtime| runtime.thread.is_finished())
    }

    /// The runtimes in use that do not run a new task within `timeout`.
    pub(super) async fn without_response(&self, timeout: Duration) -> Vec<Arc<DataRuntime>> {
        let ask = |runtime: Arc<DataRuntime>| async move {
            let ran = tokio::time::timeout(timeout, task::spawn_on(&runtime.handle, async {})).await;
            (!matches!(ran, Ok(Ok(())))).then_some(runtime)
        };
        join_all(self.in_use().into_iter().map(ask)).await.into_iter().flatten().collect()
    }
}

impl DataRuntime {
    fn start(number: usize, load: Arc<SharedLoad>, end: CancellationToken) -> Result<Self, ServerError> {
        let name = format!("ketcd-data-{number}");
        let failed = |source| ServerError::Thread { name: name.clone(), source };
        let runtime = Builder::new_current_thread().enable_all().build().map_err(failed)?;
        let handle = runtime.handle().clone();
        let traffic = Arc::new(Notify::new());
        task::spawn_on(&handle, report_times(Arc::clone(&traffic), load));
        task::spawn_on(&handle, return_memory());

        let thread = std::thread::Builder::new()
            .name(name.clone())
            .spawn(move || {
                let _forbidden = sys::forbid_blocking();
                runtime.block_on(end.cancelled());
                // Drops the remaining tasks on their own thread.
                drop(runtime);
            })
            .map_err(failed)?;

        Ok(Self {
            handle,
            connections: Arc::default(),
            stop: CancellationToken::new(),
            traffic,
            handshakes: Arc::new(HandshakeQueue::new()),
            is_blocked: AtomicBool::new(false),
            thread,
        })
    }

    pub(super) fn note_traffic(&self) {
        self.traffic.notify_one();
    }
}

/// Runs on each data thread. Without traffic it does not wake the thread.
async fn report_times(traffic: Arc<Notify>, load: Arc<SharedLoad>) {
    let mut run_delay = RunDelay::of_this_thread();
    let mut reported = ThreadTimes::default();
    loop {
        traffic.notified().await;
        tokio::time::sleep(TICK).await;

        let total = ThreadTimes {
            running: Clock::cpu_time_of_thread(),
            waiting: run_delay.as_mut().and_then(RunDelay::total).unwrap_or(reported.waiting),
        };
        let running = total.running.saturating_sub(reported.running);
        let waiting = total.waiting.saturating_sub(reported.waiting);
        load.add(ThreadTimes { running, waiting });
        reported = total;
    }
}

/// Runs on each data thread. By itself, the allocator returns memory only while a thread allocates a lot, so
/// a quiet broker would keep all that its busiest moment has needed.
async fn return_memory() {
    loop {
        tokio::time::sleep(RETURN_MEMORY_EVERY).await;
        mimalloc::collect(false);
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn no_thread_is_shared_after_the_threads_have_reported_a_high_load() {
        let runtimes = DataRuntimes::start(&ServerOptions::new(Vec::new())).unwrap();
        assert!(runtimes.shared().is_some());

        // The first interval begins with the process, and ends with the first report after 100 ms.
        let running = Duration::from_secs(3_600);
        support::eventually_blocking("the connections are spread", || {
            runtimes.load.add(ThreadTimes { running, waiting: running * 2 });
            runtimes.shared().is_none()
        });
        assert!(runtimes.are_cores_full().load(Ordering::Relaxed));
        runtimes.end();
    }

    #[tokio::test]
    async fn call_that_may_wait_for_a_disk_is_detected_on_every_data_thread() {
        let runtimes =
            DataRuntimes::start(&ServerOptions { data_threads: 2, ..ServerOptions::new(Vec::new()) })
                .unwrap();
        let before = sys::blocked_calls();
        for runtime in runtimes.in_use() {
            // An assertion fails in debug builds.
            let called = runtime.handle.spawn(async { drop(sys::Volume::open(Path::new("/"))) });
            assert_eq!(called.await.is_err(), cfg!(debug_assertions));
        }
        assert!(sys::blocked_calls() >= before + 2);
        runtimes.end();
    }
}
