//! Passes the [`Writer`] of a log from thread to thread, so that all changes of the log happen in the order
//! of the calls.
//!
//! An operation that may wait for a disk is queued as a *job*. A storage thread takes the writer out of the
//! queue, runs jobs until none is left, and puts the writer back.
//!
//! A thread that serves connections writes into the page cache itself, but it takes the writer out too
//! ([`WriterGuard`]). On a frozen file system such a write never returns, so it must not hold a lock that
//! other threads wait for without a time limit.
//!
//! For example, three batches arrive for an open log whose file has room for only the first:
//!
//! 1. The thread that has received batch 1 takes the writer, writes the batch and puts the writer back. The
//!    result is ready immediately.
//! 2. The thread of batch 2 takes the writer and finds no room. It puts the rest of its append at the front
//!    of the queue, and hands the writer to a storage thread.
//! 3. The thread of batch 3 finds the state [`WriterState::Busy`], and queues its append behind batch 2.
//! 4. The storage thread extends the file, appends batches 2 and 3, and puts the writer back.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use ketcd_base::sys;
use ketcd_base::types::{AtomicMoment, MaybeFuture};
use ketcd_base::{debug, error, warn};
use parking_lot::{Mutex, MutexGuard};

use super::Log;
use super::writer::{QUICK_WRITE_MAX, Writer};
use crate::background::io_threads::Work;
use crate::background::stop_signal::Stop;
use crate::error::{ReadError, Unusable};

/// How often a blocked thread checks whether it should give up.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The right to change a log. Only this module creates it, for the one thread that has taken the log's
/// writer out of the queue. So its methods are the operations that must not run concurrently.
///
/// The parameter `W` says what is known about the log:
///
/// - A job gets a `Writing<WriterState>`, because its log may be closed or damaged. That type opens, recovers
///   and closes the log.
/// - [`Writing::open`] returns a `Writing<Writer>`, which also proves that the log is open. That type
///   appends, rolls and cuts segments.
/// - The methods for any `W` are the steps that both need, such as replacing the list of segments.
pub(crate) struct Writing<'a, W = Writer> {
    pub log: &'a Arc<Log>,
    pub writer: &'a mut W,
    /// Keeps other modules from creating a value.
    _from_queue: (),
}

impl<'a, W> Writing<'a, W> {
    const fn new(log: &'a Arc<Log>, writer: &'a mut W) -> Self {
        Self { log, writer, _from_queue: () }
    }
}

/// Work on a log that may wait for a disk.
type Job = Box<dyn FnOnce(&mut Writing<'_, WriterState>) + Send + 'static>;

/// A job, and the kind of storage thread that should run it.
struct QueuedJob {
    kind: Work,
    job: Job,
}

/// Returns a job that runs `work`, and the future of its result.
fn job_with_result<T: Send + 'static, E: From<Unusable> + Send + 'static>(
    work: impl FnOnce(&mut Writing<'_, WriterState>) -> Result<T, E> + Send + 'static,
) -> (Job, MaybeFuture<Result<T, E>>) {
    let (sender, result) = MaybeFuture::promise(|| Err(Unusable::Closed.into()));
    let job: Job = Box::new(move |writing| drop(sender.send(work(writing))));
    (job, result)
}

/// The writer of a log, and the jobs and threads that wait for it.
#[derive(Debug)]
pub(super) struct Writes {
    pub queue: Mutex<WriterQueue>,
    /// A [`WriterGuard`] holds this lock. Other threads wait for it no longer than [`QUICK_WRITE_MAX`]. Lock
    /// order: `quick`, then `queue`.
    quick: Mutex<()>,
    /// The time until which the log's writes count as delayed by Linux.
    pub delayed_until: AtomicMoment,
}

impl Writes {
    pub fn new(closed: Closed) -> Self {
        let queue = Mutex::new(WriterQueue { state: WriterState::Closed(closed), waiting: VecDeque::new() });
        Self { queue, quick: Mutex::new(()), delayed_until: AtomicMoment::default() }
    }
}

/// The state of a log's writer, and the queued jobs.
pub(crate) struct WriterQueue {
    pub state: WriterState,
    /// The jobs that have not begun. There are no more of them than requests in flight for this partition,
    /// which the server's memory budget limits.
    waiting: VecDeque<QueuedJob>,
}

impl std::fmt::Debug for WriterQueue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("WriterQueue").field("waiting", &self.waiting.len()).finish_non_exhaustive()
    }
}

/// Says where the writer of a log is, or why the log has no writer. Large variants are boxed, because most
/// logs of a broker with many topics are closed.
pub(crate) enum WriterState {
    Open(Box<Writer>),
    Closed(Closed),
    /// A thread has the writer, and will run the queued jobs.
    Busy,
    /// The log's files are damaged. They stay unchanged until [`Log::accept_damage`] is called.
    Damaged(Box<Unusable>),
    /// The log is moving to another log directory, and its next use completes the move.
    Moved(Box<dyn PendingSwitch>),
    /// The log has no writer any more and cannot be opened again.
    Gone(Box<Unusable>),
}

impl WriterState {
    /// Chooses the pool of storage threads for a job of this `kind`. A job that changes a `log` which is not
    /// recovered goes to the pool for recoveries, because it recovers the log first.
    fn pool_for(&self, log: &Log, kind: Work) -> Work {
        match (kind, self) {
            (Work::Append | Work::Rewrite, _) if !log.is_recovered() => Work::Recover,
            // The logs of a topic all reach `segment.ms` at about the same time. Their syncs would occupy the
            // threads that other appends need.
            (Work::Append, Self::Open(writer)) if writer.may_roll_and_sync(log) => Work::Rewrite,
            _ => kind,
        }
    }
}

/// The last steps of a move to another log directory, which the next use of the log carries out.
pub(crate) trait PendingSwitch: std::fmt::Debug + Send {
    /// Completes the move, and returns the state from which to open the log. The log stays in its old
    /// directory if the new directory has failed.
    ///
    /// After an error, the call may be repeated. If it is not, the broker's next start completes the steps.
    fn finish_switch(&self, writing: &Writing<'_, WriterState>) -> Result<Closed, Unusable>;

    /// Removes the copy in the new directory, because the log is being deleted.
    fn discard(&self);
}

/// The state of a log whose files are not open.
#[derive(Debug, Clone)]
pub(crate) enum Closed {
    /// Nothing is on the disk yet.
    New,
    /// The log was closed cleanly and has an active segment.
    Clean {
        /// The base offset of the active segment.
        active_base: i64,
        /// The size of the active segment's batches, in bytes.
        active_position: u32,
    },
    /// The broker's last run did not stop cleanly, so the log must be recovered.
    Unclean,
    /// A change of the log's files has failed in this run of the broker, so the log must be recovered.
    /// Readers may still be using the files.
    Unfinished,
}

/// Holds the writer of a log on a thread that serves connections. Jobs that are queued meanwhile run after
/// the guard is dropped.
pub(crate) struct WriterGuard<'a> {
    pub log: &'a Arc<Log>,
    state: WriterState,
    /// Other threads that serve connections wait briefly for this lock, because that is cheaper than handing
    /// their appends to a storage thread.
    _others_wait: MutexGuard<'a, ()>,
}

impl WriterGuard<'_> {
    /// Runs `work` with the right to write. Returns `None` if the log is not open.
    pub fn with<T>(&mut self, work: impl FnOnce(&mut Writing<'_>) -> T) -> Option<T> {
        let WriterState::Open(writer) = &mut self.state else { return None };
        Some(work(&mut Writing::new(self.log, writer.as_mut())))
    }

    /// Releases the writer and leaves `work`, the rest of the operation, to a storage thread. `work` runs
    /// before all jobs that were queued while this guard was held.
    pub fn continue_with<T: Send + 'static, E: From<Unusable> + Send + 'static>(
        self,
        work: impl FnOnce(&mut Writing<'_, WriterState>) -> Result<T, E> + Send + 'static,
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
    /// Runs `work` on the writer, on this thread. `work` must not write to a file, because the queue is
    /// locked meanwhile. Returns `None` if the log is not open or another thread keeps the writer.
    pub(crate) fn with_open_writer<T>(&self, work: impl FnOnce(&mut Writer) -> T) -> Option<T> {
        let _others_wait = self.writes.quick.try_lock_for(QUICK_WRITE_MAX)?;
        let WriterState::Open(writer) = &mut self.writes.queue.lock().state else { return None };
        Some(work(writer))
    }

    /// Takes the writer for this thread. Returns `None` if the log is not open, if another thread keeps the
    /// writer, or if a write would probably wait for the disk. Such a wait would stall all connections of
    /// this thread.
    pub(super) fn try_take_writer(self: &Arc<Self>) -> Option<WriterGuard<'_>> {
        // If a write blocked the control thread, the broker would keep its etcd session and its leaderships,
        // but serve nothing (rule B5).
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

    /// Whether a thread has taken the writer, which means that changes of the log are in progress.
    pub(crate) fn is_busy(&self) -> bool {
        matches!(self.writes.queue.lock().state, WriterState::Busy)
    }

    /// Returns the size of the active segment without reading a file, or `None` if only recovery can find
    /// that size.
    pub(crate) fn active_bytes(&self) -> Option<u32> {
        if let WriterState::Closed(Closed::Clean { active_position, .. }) = &self.writes.queue.lock().state {
            return Some(*active_position);
        }
        self.segments()?.last().map(|active| active.size_bytes())
    }

    /// Returns the base offset of the active segment without reading a file. Returns `None` if the log has no
    /// segment, or if only recovery can find the offset.
    pub(crate) fn active_base(&self) -> Option<i64> {
        match &self.writes.queue.lock().state {
            WriterState::Open(writer) => Some(writer.segment.base_offset()),
            WriterState::Closed(Closed::Clean { active_base, .. }) => Some(*active_base),
            WriterState::Busy => self.segments()?.last().map(|active| active.base_offset()),
            _ => None,
        }
    }

    /// Queues `work` to run on a storage thread after all earlier jobs of the log. The work is done even if
    /// the caller drops the result.
    pub(crate) fn submit<T: Send + 'static, E: From<Unusable> + Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&mut Writing<'_, WriterState>) -> Result<T, E> + Send + 'static,
    ) -> MaybeFuture<Result<T, E>> {
        self.submit_as(Work::Append, work)
    }

    /// Queues `work` to run after all earlier jobs of the log, on a storage thread for this `kind` of work.
    /// The work is done even if the caller drops the result.
    pub(super) fn submit_as<T: Send + 'static, E: From<Unusable> + Send + 'static>(
        self: &Arc<Self>,
        kind: Work,
        work: impl FnOnce(&mut Writing<'_, WriterState>) -> Result<T, E> + Send + 'static,
    ) -> MaybeFuture<Result<T, E>> {
        let (job, result) = job_with_result(work);
        self.push(kind, job);
        result
    }

    /// Queues `work` for a storage thread of this `kind`, and blocks the calling thread until the result
    /// arrives.
    ///
    /// Returns `None` if `stop` is set first, because a stopping broker may close its logs without giving a
    /// result. The work may still be done in that case.
    pub(crate) fn run_and_wait<T: Send + 'static>(
        self: &Arc<Self>,
        kind: Work,
        work: impl FnOnce(&mut Writing<'_, WriterState>) -> T + Send + 'static,
        stop: &Stop,
    ) -> Option<T> {
        let (sender, receiver) = mpsc::sync_channel(1);
        // The send fails if the caller has given up.
        self.enqueue(kind, move |writing| drop(sender.send(work(writing))));

        loop {
            match receiver.recv_timeout(POLL_INTERVAL) {
                Ok(result) => return Some(result),
                Err(RecvTimeoutError::Timeout) if !stop.is_set() => {}
                Err(_) => return None,
            }
        }
    }

    /// Opens the log's files if they are closed, and blocks the calling thread meanwhile. Returns `None` if
    /// `stop` is set before the result arrives.
    pub(crate) fn open_and_wait(self: &Arc<Self>, stop: &Stop) -> Option<Result<(), Unusable>> {
        self.run_and_wait(Work::Append, |writing| writing.open().map(drop), stop)
    }

    /// Queues a `job` that has no result, to run after all earlier jobs of the log on a storage thread for
    /// this `kind` of work.
    pub(crate) fn enqueue(
        self: &Arc<Self>,
        kind: Work,
        job: impl FnOnce(&mut Writing<'_, WriterState>) + Send + 'static,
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
        let pool = state.pool_for(self, kind);
        self.log_dir().storage.run(pool, move || log.drain(pool, state));
    }

    /// Returns the number of queued jobs.
    #[cfg(any(test, feature = "testing"))]
    pub fn jobs(&self) -> usize {
        self.writes.queue.lock().waiting.len()
    }

    /// Makes a log that was not used yet queue all its jobs, without running them. Pass the returned state to
    /// [`Log::release`] to let them run.
    pub(crate) fn hold(&self) -> Closed {
        match std::mem::replace(&mut self.writes.queue.lock().state, WriterState::Busy) {
            WriterState::Closed(closed) => closed,
            WriterState::Damaged(_) => Closed::Unclean,
            _ => Closed::New,
        }
    }

    /// Runs the jobs that were queued since [`Log::hold`], which has returned `closed`.
    pub(crate) fn release(self: Arc<Self>, closed: Closed) {
        let storage = self.log_dir().storage.clone();
        storage.run(Work::Append, move || self.drain(Work::Append, WriterState::Closed(closed)));
    }

    /// Runs the queued jobs on this thread, which belongs to `pool`, and then puts `state` back into the
    /// queue. A slow job that needs another pool continues there, with the jobs behind it.
    fn drain(self: Arc<Self>, pool: Work, mut state: WriterState) {
        loop {
            let mut queue = self.writes.queue.lock();
            let Some(QueuedJob { kind, job }) = queue.waiting.pop_front() else {
                queue.state = state;
                return;
            };

            let next_pool = state.pool_for(&self, kind);
            if next_pool != Work::Append && next_pool != pool {
                // Slow kinds of work have their own pools, because other logs need this thread.
                queue.waiting.push_front(QueuedJob { kind, job });
                drop(queue);
                let storage = self.log_dir().storage.clone();
                storage.run(next_pool, move || self.drain(next_pool, state));
                return;
            }
            drop(queue);

            let mut writing = Writing::new(&self, &mut state);
            let outcome = catch_unwind(AssertUnwindSafe(|| {
                job(&mut writing);
                if cfg!(debug_assertions) {
                    writing.assert_invariants();
                }
            }));
            if outcome.is_err() {
                error!(partition = %self.partition(), "a job on the log panicked; the log is recovered");
                writing.reopen_unfinished();
            }
        }
    }

    /// Runs `work` on a storage thread for this `kind` of work, after opening the log's files if they are
    /// closed. `work` runs without the writer, so it does not delay appends.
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
            self.enqueue(Work::Append, move |writing| {
                // If the log cannot be opened, `work` finds no segments and returns the reason itself.
                if let Err(error) = writing.open() {
                    debug!(partition = %writing.log.partition(), %error, "a log cannot be opened");
                }
                writing.log.log_dir().storage.run(kind, run);
            });
        }
        result
    }

    /// Returns the error that explains why the log has no segments.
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

impl Writing<'_, WriterState> {
    /// Opens the log's files if they are closed, and returns the right to write to the open log. Waits for
    /// the disk.
    pub fn open(&mut self) -> Result<Writing<'_>, Unusable> {
        let log = self.log;
        log.log_dir().check()?;

        if let WriterState::Moved(switch) = &*self.writer
            && !log.log_dir().stopped.load(Ordering::Acquire)
        {
            let closed = switch.finish_switch(self).inspect_err(|error| {
                warn!(partition = %log.partition(), %error, "the move of a log is not complete yet");
                self.note_not_opened(error);
            })?;
            *self.writer = WriterState::Closed(closed);
        }

        if let WriterState::Closed(closed) = &*self.writer {
            if log.log_dir().stopped.load(Ordering::Acquire) {
                return Err(Unusable::Closed);
            }
            match self.open_closed(closed, false) {
                Ok(writer) => self.opened(writer),
                Err(error) if error.is_damage() => {
                    self.keep_closed_as_damaged(&error);
                    return Err(error);
                }
                Err(error) => {
                    self.note_not_opened(&error);
                    return Err(error);
                }
            }
        }

        match self.writer {
            WriterState::Open(writer) => Ok(Writing::new(log, writer.as_mut())),
            WriterState::Damaged(error) | WriterState::Gone(error) => Err(Unusable::clone(error)),
            _ => Err(Unusable::Closed),
        }
    }

    /// Returns the right to write to the open log, or `None` if the log is not open. Touches no file.
    pub fn if_open(&mut self) -> Option<Writing<'_>> {
        let WriterState::Open(writer) = self.writer else { return None };
        Some(Writing::new(self.log, writer.as_mut()))
    }

    /// Returns the right to write through a new `writer`, which is not the log's writer yet because the log
    /// is still being opened.
    pub(super) const fn through<'b>(&'b self, writer: &'b mut Writer) -> Writing<'b> {
        Writing::new(self.log, writer)
    }

    /// Keeps the log closed, because another attempt to open it would find the same damage.
    fn keep_closed_as_damaged(&mut self, error: &Unusable) {
        self.note_opened();
        error!(partition = %self.log.partition(), %error, "log is not served");
        *self.writer = WriterState::Damaged(Box::new(error.clone()));
        self.report_damage(error);
    }

    /// Makes `writer` the writer of the log, whose files have just been opened.
    pub(crate) fn opened(&mut self, writer: Writer) {
        self.note_opened();
        *self.writer = WriterState::Open(Box::new(writer));
        self.note_files_opened();
    }
}
