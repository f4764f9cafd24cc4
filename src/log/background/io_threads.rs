//! The storage threads: they may wait for disks, so that the data runtimes never do.
//!
//! Each kind of work ([`Work`]) has a blocking pool of tokio for itself: a sync that takes a second does not
//! delay reads, and a look-up that decompresses for a second does not delay appends. A pool starts its
//! threads when it needs them. Its queue holds at most one job per segment plus one per read or look-up in
//! flight; the server's memory budget limits the requests, and so the queues.
//!
//! Each log directory has its own pools for the work on logs, so that a disk that hangs blocks only its own
//! threads.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::thread::JoinHandle;

use ketcd_base::types::{MaybeFuture, task};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{Mutex, OwnedMutexGuard};

/// A network volume needs milliseconds for a sync, but serves many at once.
pub(crate) const SYNC_THREADS: usize = 32;

/// Kinds of work. They do not wait for each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Work {
    /// Changes of a log, in order: appends that need the disk, and opening.
    Append,
    /// Changes of a log that sync or remove files, in order. A hand-over truncates hundreds of logs at once,
    /// and appends must not wait for that.
    Rewrite,
    /// Changes of a log that is not recovered yet, in order. A recovery may take minutes, and recovered logs
    /// do not wait for it.
    Recover,
    /// Extending files ahead of time.
    Extend,
    /// Appends whose batch must be decompressed first. The work of that log continues on this thread in its
    /// order; other logs do not wait.
    Check,
    /// Reads of pages that are not in memory.
    Read,
    /// The same before a reader asks for them.
    ReadAhead,
    /// Look-ups of offsets by time, which decompress batches.
    LookUp,
    /// Checks of whole segments, which may take hours.
    Scrub,
    Sync,
    /// Closing logs, which syncs them. Thousands may wait, and must not delay the syncs for which clients
    /// wait.
    Close,
    /// Writing index entries and points of active segments.
    Index,
    /// Writing a checkpoint for many logs.
    Checkpoint,
    /// Removing the files of deleted logs.
    Remove,
    /// Start and shutdown of a broker, and operator requests.
    Maintenance,
    /// Descriptions of the directories, which must also be possible while one of them hangs.
    Describe,
}

impl Work {
    /// Whether all directories share its thread, which keeps the order of its jobs.
    const fn is_common(self) -> bool {
        matches!(self, Self::Remove | Self::Maintenance | Self::Describe)
    }
}

/// The threads for one kind of work.
struct PoolConfig {
    work: Work,
    thread_name: &'static str,
    threads: usize,
}

/// The pool for each kind of work, if `storage.threads` is `threads`.
const fn pool_configs(threads: usize) -> [PoolConfig; 16] {
    [
        PoolConfig { work: Work::Append, thread_name: "storage", threads },
        PoolConfig { work: Work::Recover, thread_name: "recover", threads },
        PoolConfig { work: Work::Check, thread_name: "check", threads },
        PoolConfig { work: Work::Read, thread_name: "read", threads },
        PoolConfig { work: Work::ReadAhead, thread_name: "read-ahead", threads },
        PoolConfig { work: Work::Index, thread_name: "index", threads },
        PoolConfig { work: Work::Sync, thread_name: "sync", threads: SYNC_THREADS },
        PoolConfig { work: Work::Rewrite, thread_name: "rewrite", threads: SYNC_THREADS },
        PoolConfig { work: Work::Close, thread_name: "close", threads: SYNC_THREADS },
        PoolConfig { work: Work::Checkpoint, thread_name: "checkpoint", threads: 1 },
        // With two threads, one slow look-up does not delay all others.
        PoolConfig { work: Work::LookUp, thread_name: "look-up", threads: 2 },
        PoolConfig { work: Work::Scrub, thread_name: "verify", threads: 2 },
        PoolConfig { work: Work::Extend, thread_name: "extend", threads: 1 },
        PoolConfig { work: Work::Remove, thread_name: "remove", threads: 1 },
        PoolConfig { work: Work::Maintenance, thread_name: "maintenance", threads: 1 },
        PoolConfig { work: Work::Describe, thread_name: "describe", threads: 1 },
    ]
}

fn start_pool(config: PoolConfig) -> (Work, Arc<Runtime>) {
    let PoolConfig { work, thread_name, threads } = config;
    let pool = Builder::new_current_thread().thread_name(thread_name).max_blocking_threads(threads).build();
    (work, Arc::new(pool.expect("a runtime without I/O needs no resources")))
}

/// A handle to the storage threads. Cheap to clone; the threads end when the last handle is gone and the
/// queues are empty.
#[derive(Debug, Clone)]
pub struct Storage(Arc<Pools>);

#[derive(Debug)]
struct Pools {
    threads: usize,
    by_work: BTreeMap<Work, Arc<Runtime>>,
    #[cfg(any(test, feature = "testing"))]
    unfinished: tokio_util::task::TaskTracker,
}

impl Storage {
    /// Up to `threads` threads for appends, as many for reads, recoveries and checks (at least one), and a
    /// few for other work.
    pub fn start(threads: usize) -> Self {
        let threads = threads.max(1);
        Self(Arc::new(Pools {
            threads,
            by_work: pool_configs(threads).map(start_pool).into(),
            #[cfg(any(test, feature = "testing"))]
            unfinished: tokio_util::task::TaskTracker::new(),
        }))
    }

    /// The threads for one more log directory.
    pub(crate) fn for_another_directory(&self) -> Self {
        let common = self.0.by_work.iter().filter(|(work, _)| work.is_common());
        let common = common.map(|(work, pool)| (*work, Arc::clone(pool)));
        let own = pool_configs(self.0.threads)
            .into_iter()
            .filter(|config| !config.work.is_common())
            .map(start_pool);
        Self(Arc::new(Pools {
            threads: self.0.threads,
            by_work: own.chain(common).collect(),
            #[cfg(any(test, feature = "testing"))]
            unfinished: self.0.unfinished.clone(),
        }))
    }

    /// Queues `job` for a thread of `work`. A panic ends only this job, and drops its promise.
    pub(crate) fn run(&self, work: Work, job: impl FnOnce() + Send + 'static) {
        #[cfg(any(test, feature = "testing"))]
        let job = {
            let job = ketcd_base::types::mutation::with_mutation(job);
            let unfinished = self.0.unfinished.token();
            move || {
                job();
                drop(unfinished);
            }
        };
        // A pool that ends drops its queue, with appends that were accepted: each job keeps the pools alive.
        let alive = self.clone();
        if let Some(pool) = self.0.by_work.get(&work) {
            task::spawn_blocking_on(pool.handle(), move || {
                job();
                drop(alive);
            });
        }
    }

    /// Waits until all queued jobs, and the jobs that they queued, are done.
    #[cfg(any(test, feature = "testing"))]
    pub fn settle(&self) {
        // A closed tracker still counts new jobs.
        self.0.unfinished.close();

        // The thread that ended the last job may wake the waiters only after the next job was queued.
        while !self.0.unfinished.is_empty() {
            pollster::block_on(self.0.unfinished.wait());
        }
    }

    /// Runs `job` on a thread for `work` and returns its result; `None` if it panicked.
    pub(crate) fn call<T: Send + 'static>(
        &self,
        work: Work,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> MaybeFuture<Option<T>> {
        let (sender, step) = MaybeFuture::promise(|| None);
        self.run(work, move || {
            // The caller may have dropped the future.
            let _ = sender.send(Some(job()));
        });
        step
    }
}

impl Drop for Pools {
    fn drop(&mut self) {
        // No job is left, and this may be a thread that must not block, or one of a pool.
        let pools = std::mem::take(&mut self.by_work).into_values();
        pools.filter_map(Arc::into_inner).for_each(Runtime::shutdown_background);
    }
}

/// Lets its owner have at most one job queued or running.
#[derive(Debug, Default)]
pub(crate) struct SingleJob(Arc<Mutex<()>>);

impl SingleJob {
    /// `None` until the last result is dropped.
    pub fn begin(&self) -> Option<OwnedMutexGuard<()>> {
        Arc::clone(&self.0).try_lock_owned().ok()
    }
}

/// Waits for the end of a thread, unless it is the calling thread, which happens if it drops the last handle
/// itself.
pub(crate) fn join(thread: JoinHandle<()>) {
    if thread.thread().id() != std::thread::current().id() {
        // A panic of the thread is already logged.
        let _ = thread.join();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    #[test]
    fn jobs_run_in_order_and_a_panic_ends_only_its_job() {
        let storage = Storage::start(1);
        let first = storage.call(Work::Maintenance, || 1);
        let second: MaybeFuture<Option<i32>> =
            storage.call(Work::Maintenance, || panic!("expected in this test"));
        let third = storage.call(Work::Maintenance, || 3);
        assert_eq!(first.wait_blocking(), Some(1));
        assert_eq!(second.wait_blocking(), None);
        assert_eq!(third.wait_blocking(), Some(3));
    }

    #[test]
    fn settle_waits_for_a_job_although_others_keep_ending() {
        let storage = Storage::start(1);
        let is_done = Arc::new(AtomicBool::new(false));
        let was_done = || {
            let done = Arc::clone(&is_done);
            storage.run(Work::Maintenance, move || done.store(true, Ordering::Release));
            storage.settle();
            is_done.swap(false, Ordering::Acquire)
        };

        std::thread::scope(|scope| {
            let waiter = scope.spawn(|| (0..50_000).all(|_| was_done()));
            while !waiter.is_finished() {
                drop(storage.0.unfinished.token());
            }
            assert!(waiter.join().unwrap());
        });
    }

    #[test]
    fn jobs_queued_before_shutdown_still_run() {
        let storage = Storage::start(2);
        let steps: Vec<_> = (0..100).map(|i| storage.call(Work::Maintenance, move || i)).collect();
        drop(storage);
        let sum: i32 = steps.into_iter().map(|step| step.wait_blocking().unwrap()).sum();
        assert_eq!(sum, 4950);
    }
}
