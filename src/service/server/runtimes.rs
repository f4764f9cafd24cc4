//! The data runtimes: threads that serve connections and must never block.
//!
//! They write into the page cache, and that does block when a disk hangs. Other threads then take their place.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::RwLock;
use tokio::runtime::{Builder, Handle};
use tokio_util::sync::CancellationToken;

use super::listener::ServerError;
use super::options::ServerOptions;
use crate::sys;
use crate::types::task;

/// A thread counts as blocked if it runs no new task for this long.
const BLOCKED_AFTER: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(super) struct DataRuntime {
    pub(super) handle: Handle,
    /// Number of its open connections.
    pub(super) load: Arc<AtomicUsize>,
    /// Cancelled to end its connections. One per runtime, so that connections of different threads share no lock.
    pub(super) stop: CancellationToken,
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
    /// Start of the search for the least loaded runtime, so that equally loaded ones are used round-robin.
    next: AtomicUsize,
    /// Cancelled to end the threads, even with open connections.
    end: CancellationToken,
}

impl DataRuntimes {
    pub(super) fn start(options: &ServerOptions) -> Result<Self, ServerError> {
        let (wanted, end) = (options.data_threads.max(1), CancellationToken::new());
        let this = Self { wanted, runtimes: RwLock::default(), next: AtomicUsize::new(0), end };
        this.start_missing()?;
        Ok(this)
    }

    fn start_missing(&self) -> Result<(), ServerError> {
        for _ in self.in_use().len()..self.wanted {
            let mut runtimes = self.runtimes.write();
            let runtime = DataRuntime::start(runtimes.len(), self.end.clone())?;
            runtimes.push(Arc::new(runtime));
        }
        Ok(())
    }

    fn in_use(&self) -> Vec<Arc<DataRuntime>> {
        let runtimes = self.runtimes.read();
        let running = runtimes.iter().filter(|runtime| !runtime.is_blocked.load(Ordering::Relaxed));
        running.take(self.wanted).cloned().collect()
    }

    /// The runtime with the fewest connections.
    pub(super) fn least_loaded(&self) -> Option<Arc<DataRuntime>> {
        let mut runtimes = self.in_use();
        let start = self.next.fetch_add(1, Ordering::Relaxed).checked_rem(runtimes.len())?;
        runtimes.rotate_left(start);
        runtimes.into_iter().min_by_key(|runtime| runtime.load.load(Ordering::Relaxed))
    }

    /// Gives new connections to other threads instead of those that are blocked, until these continue. Returns how many are blocked.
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
    fn start(number: usize, end: CancellationToken) -> Result<Self, ServerError> {
        let name = format!("ketcd-data-{number}");
        let failed = |source| ServerError::Thread { name: name.clone(), source };
        let runtime = Builder::new_current_thread().enable_all().build().map_err(failed)?;
        let handle = runtime.handle().clone();
        let thread = std::thread::Builder::new()
            .name(name.clone())
            .spawn(move || {
                let _forbidden = sys::forbid_blocking();
                runtime.block_on(end.cancelled());
                // Drops the remaining tasks on their own thread.
                drop(runtime);
            })
            .map_err(failed)?;
        let (stop, is_blocked) = (CancellationToken::new(), AtomicBool::new(false));
        Ok(Self { handle, load: Arc::default(), stop, is_blocked, thread })
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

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
