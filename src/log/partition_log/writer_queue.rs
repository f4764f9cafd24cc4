//! The queue that passes a log's writer between threads, in order.
//!
//! It holds the [`Writer`] of an open log. Operations that may wait for a disk are queued: a storage thread takes the writer out until the
//! queue is empty. All changes of the log therefore happen in the order of the calls. A write into the page cache takes the
//! writer out too ([`WriterGuard`]): on a frozen file system it never returns, and must not keep a lock that other threads wait for.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use ketcd_base::sys;
use ketcd_base::types::MaybeFuture;
use ketcd_base::{debug, error, warn};
use parking_lot::{Mutex, MutexGuard};

use super::Log;
use super::recovery::open;
use super::writer::{QUICK_WRITE_MAX, Writer};
use crate::background::io_threads::Work;
use crate::background::stop_signal::Stop;
use crate::error::{ReadError, Unusable};

/// How often a blocked thread checks whether it should give up.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Work on a log that may wait for a disk.
type Job = Box<dyn FnOnce(&Arc<Log>, &mut WriterState) + Send + 'static>;

/// A job, and the kind of threads that it asks for.
struct QueuedJob {
    kind: Work,
    job: Job,
}

/// Returns a job that runs `work`, and the future of its result.
fn job_with_result<T: Send + 'static, E: From<Unusable> + Send + 'static>(
    work: impl FnOnce(&Arc<Log>, &mut WriterState) -> Result<T, E> + Send + 'static,
) -> (Job, MaybeFuture<Result<T, E>>) {
    let (sender, result) = MaybeFuture::promise(|| Err(Unusable::Closed.into()));
    let job: Job = Box::new(move |log, state| drop(sender.send(work(log, state))));
    (job, result)
}

/// The writer of a log, and who waits for it.
#[derive(Debug)]
pub(super) struct Writes {
    pub queue: Mutex<WriterQueue>,
    /// Held by a [`WriterGuard`]. Lock order: this one, then `queue`.
    quick: Mutex<()>,
    /// When writes no longer count as delayed, on [`ketcd_base::types::Clock::elapsed_ms`].
    pub delayed_until_ms: AtomicI64,
}

impl Writes {
    pub fn new(closed: Closed) -> Self {
        let queue = Mutex::new(WriterQueue { state: WriterState::Closed(closed), waiting: VecDeque::new() });
        Self { queue, quick: Mutex::new(()), delayed_until_ms: AtomicI64::new(0) }
    }
}

/// The state of a log's writer, and the queued jobs.
pub(crate) struct WriterQueue {
    pub state: WriterState,
    /// It has no more jobs than there are requests in flight for this partition, which the server's memory budget limits.
    waiting: VecDeque<QueuedJob>,
}

impl std::fmt::Debug for WriterQueue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("WriterQueue").field("waiting", &self.waiting.len()).finish_non_exhaustive()
    }
}

/// Where the writer is. Large variants are boxed, because most logs of a broker with many topics are closed.
pub(crate) enum WriterState {
    Open(Box<Writer>),
    Closed(Closed),
    /// A thread has the writer, and will run the queued jobs.
    Busy,
    /// The log's files are damaged, and stay as they are: see [`Log::accept_damage`].
    Damaged(Box<Unusable>),
    /// The log moves to another log directory: its next use completes the move.
    Moved(Box<dyn PendingSwitch>),
    /// The log has no writer any more and cannot be opened again.
    Gone(Box<Unusable>),
}

/// The last steps of a move to another log directory, which the next use of the log carries out.
pub(crate) trait PendingSwitch: std::fmt::Debug + Send {
    /// Returns how to open the log: in its old directory if the new one has failed. After an error the call may be repeated; otherwise the
    /// next start finishes the steps.
    fn finish_switch(&self, log: &Arc<Log>) -> Result<Closed, Unusable>;

    /// Removes the copy: the log is being deleted.
    fn discard(&self);
}

/// The state of a log whose files are not open.
#[derive(Debug, Clone)]
pub(crate) enum Closed {
    /// Nothing is on the disk yet.
    New,
    /// The log was closed cleanly and has an active segment.
    Clean {
        /// Base offset of the active segment.
        active_base: i64,
        /// Size of the active segment's data in bytes.
        active_position: u32,
    },
    /// The last run did not stop cleanly: the log must be recovered.
    Unclean,
    /// As `Unclean`, but in this run: readers may still use the files.
    Unfinished,
}

/// The writer, on a thread that serves connections. Jobs that are queued meanwhile run after it is dropped.
pub(crate) struct WriterGuard<'a> {
    log: &'a Arc<Log>,
    state: WriterState,
    /// Other threads that serve connections wait briefly for the writer: that is cheaper than a storage thread.
    _others_wait: MutexGuard<'a, ()>,
}

impl WriterGuard<'_> {
    pub fn with<T>(&mut self, work: impl FnOnce(&mut Writer) -> T) -> Option<T> {
        let WriterState::Open(writer) = &mut self.state else { return None };
        Some(work(writer))
    }

    /// Leaves the rest of the operation to a storage thread, before all jobs that were queued since it began.
    pub fn continue_with<T: Send + 'static, E: From<Unusable> + Send + 'static>(
        self,
        work: impl FnOnce(&Arc<Log>, &mut WriterState) -> Result<T, E> + Send + 'static,
    ) -> MaybeFuture<Result<T, E>> {
        let (job, result) = job_with_result(work);
        self.log.writes.queue.lock().waiting.push_front(QueuedJob { kind: Work::Append, job });
        result
    }
}

impl Drop for WriterGuard<'_> {
    fn drop(&mut self) {
        let state = std::mem::replace(&mut self.state, WriterState::Busy);
        let mut queue = self.log.writes.queue.lock();
        if queue.waiting.is_empty() {
            queue.state = state;
            return;
        }
        drop(queue);

        let log = Arc::clone(self.log);
        self.log.log_dir().storage.run(Work::Append, move || log.drain(Work::Append, state));
    }
}

impl Log {
    /// Runs `work`, which must not write, on the writer if the log is open and no storage thread has the writer.
    pub(crate) fn with_open_writer<T>(&self, work: impl FnOnce(&mut Writer) -> T) -> Option<T> {
        let _others_wait = self.writes.quick.try_lock_for(QUICK_WRITE_MAX)?;
        let WriterState::Open(writer) = &mut self.writes.queue.lock().state else { return None };
        Some(work(writer))
    }

    /// Takes the writer for this thread, if the log is open, no storage thread has the writer, and a write would probably not wait for the
    /// disk. Such a wait would stall all connections of this thread.
    pub(super) fn try_take_writer(self: &Arc<Self>) -> Option<WriterGuard<'_>> {
        // If this write blocked the control thread, the broker would keep its session and its leaderships, and serve nothing (rule B5).
        if sys::is_control_thread() {
            return None;
        }

        let others_wait = self.writes.quick.try_lock_for(QUICK_WRITE_MAX)?;
        let mut queue = self.writes.queue.lock();
        let WriterState::Open(writer) = &queue.state else { return None };
        if writer.may_wait(self) {
            return None;
        }

        let state = std::mem::replace(&mut queue.state, WriterState::Busy);
        Some(WriterGuard { log: self, state, _others_wait: others_wait })
    }

    /// Whether a thread has the writer: changes of the log are in progress.
    pub(crate) fn is_busy(&self) -> bool {
        matches!(self.writes.queue.lock().state, WriterState::Busy)
    }

    /// Size of the active segment; `None` if only recovery can find it. Reads no file.
    pub(crate) fn active_bytes(&self) -> Option<u32> {
        if let WriterState::Closed(Closed::Clean { active_position, .. }) = &self.writes.queue.lock().state {
            return Some(*active_position);
        }
        self.segments()?.last().map(|active| active.size_bytes())
    }

    /// Base offset of the active segment; `None` if there is none, or if only recovery can find it. Reads no file.
    pub(crate) fn active_base(&self) -> Option<i64> {
        match &self.writes.queue.lock().state {
            WriterState::Open(writer) => Some(writer.segment.base_offset()),
            WriterState::Closed(Closed::Clean { active_base, .. }) => Some(*active_base),
            WriterState::Busy => self.segments()?.last().map(|active| active.base_offset()),
            _ => None,
        }
    }

    /// Queues `work` after all earlier jobs, on a storage thread. It is done also if the result is dropped.
    pub(crate) fn submit<T: Send + 'static, E: From<Unusable> + Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Arc<Self>, &mut WriterState) -> Result<T, E> + Send + 'static,
    ) -> MaybeFuture<Result<T, E>> {
        self.submit_as(Work::Append, work)
    }

    /// As [`Log::submit`], on a thread for this `kind` of work.
    pub(super) fn submit_as<T: Send + 'static, E: From<Unusable> + Send + 'static>(
        self: &Arc<Self>,
        kind: Work,
        work: impl FnOnce(&Arc<Self>, &mut WriterState) -> Result<T, E> + Send + 'static,
    ) -> MaybeFuture<Result<T, E>> {
        let (job, result) = job_with_result(work);
        self.push(kind, job);
        result
    }

    /// As [`Log::submit_as`], but blocks the calling thread until the result arrives or `stop` is set, since a stopping broker
    /// may close its logs without a result. Returns `None` then; the work may still be done.
    pub(crate) fn run_and_wait<T: Send + 'static>(
        self: &Arc<Self>,
        kind: Work,
        work: impl FnOnce(&Arc<Self>, &mut WriterState) -> T + Send + 'static,
        stop: &Stop,
    ) -> Option<T> {
        let (sender, receiver) = mpsc::sync_channel(1);
        // The send fails if the caller has given up.
        self.enqueue(kind, move |log, state| drop(sender.send(work(log, state))));

        loop {
            match receiver.recv_timeout(POLL_INTERVAL) {
                Ok(result) => return Some(result),
                Err(RecvTimeoutError::Timeout) if !stop.is_set() => {}
                Err(_) => return None,
            }
        }
    }

    /// Opens the log's files if they are closed, as [`Log::run_and_wait`].
    pub(crate) fn open_and_wait(self: &Arc<Self>, stop: &Stop) -> Option<Result<(), Unusable>> {
        self.run_and_wait(Work::Append, |log, state| log.writer(state).map(drop), stop)
    }

    /// Queues a job without a result, as [`Log::submit_as`].
    pub(crate) fn enqueue(
        self: &Arc<Self>,
        kind: Work,
        job: impl FnOnce(&Arc<Self>, &mut WriterState) + Send + 'static,
    ) {
        self.push(kind, Box::new(job));
    }

    /// Queues `job`, and hands the writer to a storage thread unless a thread has it already.
    fn push(self: &Arc<Self>, kind: Work, job: Job) {
        let mut queue = self.writes.queue.lock();
        queue.waiting.push_back(QueuedJob { kind, job });
        if matches!(queue.state, WriterState::Busy) {
            return;
        }
        let state = std::mem::replace(&mut queue.state, WriterState::Busy);
        drop(queue);

        let log = Arc::clone(self);
        let pool = self.pool_for(kind, &state);
        self.log_dir().storage.run(pool, move || log.drain(pool, state));
    }

    /// The pool of threads for the next job, which is of this `kind`. A change of a log that is not recovered runs the recovery first.
    fn pool_for(&self, kind: Work, state: &WriterState) -> Work {
        match (kind, state) {
            (Work::Append | Work::Rewrite, _) if !self.is_recovered() => Work::Recover,
            // The logs of one topic reach `segment.ms` together.
            (Work::Append, WriterState::Open(writer)) if writer.may_roll_and_sync(self) => Work::Rewrite,
            _ => kind,
        }
    }

    /// The number of queued jobs.
    #[cfg(any(test, feature = "testing"))]
    pub fn jobs(&self) -> usize {
        self.writes.queue.lock().waiting.len()
    }

    /// Makes an unused log queue all jobs until [`Log::release`], which takes the returned value.
    pub(crate) fn hold(&self) -> Closed {
        match std::mem::replace(&mut self.writes.queue.lock().state, WriterState::Busy) {
            WriterState::Closed(closed) => closed,
            WriterState::Damaged(_) => Closed::Unclean,
            _ => Closed::New,
        }
    }

    /// Ends [`Log::hold`].
    pub(crate) fn release(self: Arc<Self>, closed: Closed) {
        let storage = self.log_dir().storage.clone();
        storage.run(Work::Append, move || self.drain(Work::Append, WriterState::Closed(closed)));
    }

    /// Runs the queued jobs on this thread, which belongs to `pool`, then puts the state back.
    fn drain(self: Arc<Self>, pool: Work, mut state: WriterState) {
        loop {
            let mut queue = self.writes.queue.lock();
            let Some(QueuedJob { kind, job }) = queue.waiting.pop_front() else {
                queue.state = state;
                return;
            };

            let next_pool = self.pool_for(kind, &state);
            if next_pool != Work::Append && next_pool != pool {
                // Other logs need this thread: slow kinds of work have their own.
                queue.waiting.push_front(QueuedJob { kind, job });
                drop(queue);
                let storage = self.log_dir().storage.clone();
                storage.run(next_pool, move || self.drain(next_pool, state));
                return;
            }
            drop(queue);

            let outcome = catch_unwind(AssertUnwindSafe(|| {
                job(&self, &mut state);
                if cfg!(debug_assertions) {
                    self.assert_invariants(&state);
                }
            }));
            if outcome.is_err() {
                error!(partition = %self.partition(), "a job on the log panicked; the log is recovered");
                self.reopen_unfinished(&mut state);
            }
        }
    }

    /// Returns the writer. Opens the log's files first if they are closed. Waits for the disk.
    pub(crate) fn writer<'a>(
        self: &Arc<Self>,
        state: &'a mut WriterState,
    ) -> Result<&'a mut Writer, Unusable> {
        self.log_dir().check()?;

        if let WriterState::Moved(switch) = state
            && !self.log_dir().stopped.load(Ordering::Acquire)
        {
            let closed = switch.finish_switch(self).inspect_err(|error| {
                warn!(partition = %self.partition(), %error, "the move of a log is not complete yet");
                self.note_not_opened(error);
            })?;
            *state = WriterState::Closed(closed);
        }

        if let WriterState::Closed(closed) = state {
            if self.log_dir().stopped.load(Ordering::Acquire) {
                return Err(Unusable::Closed);
            }
            match open::open(self, closed, false) {
                Ok(writer) => self.opened(state, writer),
                Err(error) if error.is_damage() => {
                    self.keep_closed_as_damaged(state, &error);
                    return Err(error);
                }
                Err(error) => {
                    self.note_not_opened(&error);
                    return Err(error);
                }
            }
        }

        match state {
            WriterState::Open(writer) => Ok(writer),
            WriterState::Damaged(error) | WriterState::Gone(error) => Err(Unusable::clone(error)),
            _ => Err(Unusable::Closed),
        }
    }

    /// Keeps the log closed, because another attempt to open it would find the same damage.
    fn keep_closed_as_damaged(self: &Arc<Self>, state: &mut WriterState, error: &Unusable) {
        self.note_opened();
        error!(partition = %self.partition(), %error, "log is not served");
        *state = WriterState::Damaged(Box::new(error.clone()));
        self.report_damage(error);
    }

    pub(crate) fn opened(self: &Arc<Self>, state: &mut WriterState, writer: Writer) {
        self.note_opened();
        self.lacks_end.store(false, Ordering::Release);
        *state = WriterState::Open(Box::new(writer));
        self.note_files_opened();
    }

    /// Runs `work` on a storage thread for this `kind` of work once the log's files are open. Does not take the writer.
    pub(crate) fn when_open<T: Send + 'static>(
        self: &Arc<Self>,
        kind: Work,
        work: impl FnOnce(&Arc<Self>) -> Result<T, ReadError> + Send + 'static,
    ) -> MaybeFuture<Result<T, ReadError>> {
        let (sender, result) = MaybeFuture::promise(|| Err(Unusable::Closed.into()));
        let log = Arc::clone(self);
        let run = move || drop(sender.send(work(&log)));

        if self.is_open() {
            self.log_dir().storage.run(kind, run);
        } else {
            self.enqueue(Work::Append, move |log, state| {
                // Without a writer there are no segments, and `work` returns the reason.
                if let Err(error) = log.writer(state) {
                    debug!(partition = %log.partition(), %error, "a log cannot be opened");
                }
                log.log_dir().storage.run(kind, run);
            });
        }
        result
    }

    /// Why the log has no segments.
    pub(crate) fn why_closed(&self) -> Unusable {
        if let Err(error) = self.log_dir().check() {
            return error;
        }
        match &self.writes.queue.lock().state {
            WriterState::Damaged(error) | WriterState::Gone(error) => Unusable::clone(error),
            _ => Unusable::Closed,
        }
    }
}
