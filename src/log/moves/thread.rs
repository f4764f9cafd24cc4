//! The requested moves of logs between directories, and the thread that runs them. The thread ends when no
//! move is left.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::Duration;

use ketcd_base::types::throttle::SharedThrottle;
use ketcd_base::types::{MaybeFuture, TopicPartition};
use ketcd_base::{error, info};
use parking_lot::Mutex;
use uuid::Uuid;

use super::copy::Copy;
use super::switch::REST_BYTES_MAX;
use super::{FutureLog, Move, Stopped};
use crate::background::io_threads::{Work, join};
use crate::background::stop_signal::Stop;
use crate::log_dir::LogDir;
use crate::partition_log::Log;
use crate::partition_log::writer_queue::{WriterState, Writing};

/// Longest pause between two checks of the rate and of cancellation.
const PAUSE: Duration = Duration::from_millis(200);

/// The moves of a broker.
#[derive(Debug, Default)]
pub struct Moves {
    requested: Mutex<Requested>,
    pub throttle: SharedThrottle,
    stop: Stop,
    /// Incomplete copies of an earlier run.
    left: Mutex<Vec<(Arc<LogDir>, String)>>,
}

#[derive(Debug, Default)]
struct Requested {
    /// Bound: logs that exist.
    moves: BTreeMap<TopicPartition, Arc<Move>>,
    /// Cancelled moves whose copies are to be removed.
    cancelled: Vec<Arc<Move>>,
    /// Directories of logs that do not exist yet (`LogManager.preferredLogDirs`). Bound: [`PREFERRED_MAX`].
    preferred: HashMap<TopicPartition, Uuid>,
    thread: Option<JoinHandle<()>>,
}

/// Most entries of [`Requested::preferred`].
const PREFERRED_MAX: usize = 100_000;

impl Moves {
    /// Creates the state after a start that found the incomplete copies `left`.
    pub fn after(left: Vec<(Arc<LogDir>, String)>) -> Self {
        Self { left: Mutex::new(left), ..Self::default() }
    }

    /// Removes incomplete copies of an earlier run. The logs are open, so moves that continue have a new copy
    /// or get one before this.
    pub fn remove_old_copies(&self) {
        for (log_dir, name) in self.left.lock().drain(..) {
            let storage = log_dir.storage.clone();
            storage.run(Work::Maintenance, move || log_dir.remove_copy(&name));
        }
    }

    /// Stores the requested directory of a log that does not exist yet.
    pub fn prefer(&self, partition: &TopicPartition, directory: Uuid) {
        let mut requested = self.requested.lock();
        if requested.preferred.len() < PREFERRED_MAX {
            requested.preferred.insert(partition.clone(), directory);
        }
    }

    /// Removes and returns the requested directory of a log.
    pub fn take_preferred(&self, partition: &TopicPartition) -> Option<Uuid> {
        self.requested.lock().preferred.remove(partition)
    }

    /// Moves `log` to `to`; replaces an earlier request. The future completes when the move would continue
    /// after a restart.
    pub fn ask(self: &Arc<Self>, log: &Arc<Log>, to: &Arc<LogDir>) -> MaybeFuture<()> {
        let mut requested = self.requested.lock();
        let known = requested.moves.get(log.partition()).filter(|one| Arc::ptr_eq(&one.log, log)).cloned();
        if known.as_ref().is_some_and(|one| Arc::ptr_eq(&one.to, to)) {
            return MaybeFuture::Ready(());
        }
        // A move that is already switching to its copy cannot be cancelled: the next move begins at its
        // target.
        let goes_to = known.filter(|one| !one.cancel()).map(|one| Arc::clone(&one.to));
        let (before, begun) = if Arc::ptr_eq(to, &goes_to.unwrap_or_else(|| Arc::clone(&log.log_dir()))) {
            (requested.moves.remove(log.partition()), MaybeFuture::Ready(()))
        } else {
            let one = Arc::new(Move::new(log, to));
            let begins = Arc::clone(&one);
            // An error occurs again, and is handled, when the thread runs the move.
            let begun = to.storage.call(Work::Maintenance, move || drop(begins.begin())).map(drop);
            (requested.moves.insert(log.partition().clone(), one), begun)
        };
        requested.cancelled.extend(before);
        self.start(&mut requested);
        begun
    }

    pub fn future_logs(&self) -> Vec<FutureLog> {
        self.requested.lock().moves.values().map(|one| one.describe()).collect()
    }

    /// Cancels the running move and prevents new ones.
    pub fn request_stop(&self) {
        self.stop.set();
    }

    /// Stops the thread and waits for its end.
    pub fn stop(&self) {
        self.request_stop();
        let thread = self.requested.lock().thread.take();
        thread.into_iter().for_each(join);
    }

    fn start(self: &Arc<Self>, requested: &mut Requested) {
        let is_running = requested.thread.as_ref().is_some_and(|thread| !thread.is_finished());
        if self.stop.is_set() || is_running {
            return;
        }
        let moves = Arc::clone(self);
        match std::thread::Builder::new().name("log-move".to_owned()).spawn(move || moves.serve()) {
            Ok(thread) => requested.thread = Some(thread),
            Err(error) => error!(%error, "the thread that moves logs cannot be started"),
        }
    }

    fn serve(self: Arc<Self>) {
        loop {
            let (cancelled, next) = {
                let mut requested = self.requested.lock();
                let next = if self.stop.is_set() { None } else { requested.moves.values().next().cloned() };
                if next.is_none() {
                    requested.thread = None;
                }
                (std::mem::take(&mut requested.cancelled), next)
            };
            if !self.stop.is_set() {
                cancelled.iter().filter_map(|one| one.take_copy()).for_each(Copy::discard);
            }
            let Some(one) = next else { return };
            self.carry_out(&one);
            let mut requested = self.requested.lock();
            if !self.stop.is_set()
                && requested.moves.get(one.log.partition()).is_some_and(|now| Arc::ptr_eq(now, &one))
            {
                requested.moves.remove(one.log.partition());
            }
        }
    }

    fn carry_out(&self, one: &Arc<Move>) {
        let started = one.log.log_dir().clock.moment();
        let partition = one.log.partition();
        let from = one.log.log_dir().path();
        let to = one.to.path();
        info!(%partition, from = %from.display(), to = %to.display(), "log is being moved");
        match self.copy(one) {
            Ok(()) => {
                let elapsed = one.to.clock.moment() - started;
                let bytes = one.copied_bytes.load(Ordering::Relaxed);
                info!(%partition, to = %to.display(), bytes, ?elapsed, "log moved");
            }
            Err(Stopped::Cancelled | Stopped::Changed) => {
                info!(
                    %partition, to = %to.display(),
                    "log not moved: the move was cancelled, or the broker is stopping"
                );
            }
            Err(Stopped::Failed(error)) => {
                error!(%partition, to = %to.display(), %error, "log cannot be moved and stays where it is");
            }
        }
    }

    /// Copies the log and replaces it with the copy.
    fn copy(&self, one: &Arc<Move>) -> Result<(), Stopped> {
        one.begin()?;
        let Some(mut copy) = one.take_copy() else { return Err(Stopped::Cancelled) };
        if one.log.is_in(&one.to) {
            // The log is still there: an earlier move away from it did not complete.
            self.give_up(copy);
            return Ok(());
        }
        let prepared = self.open(one).and_then(|()| Ok(copy.prepare(&one.log)?));
        if let Err(stopped) = prepared {
            self.give_up(copy);
            return Err(stopped);
        }
        loop {
            let done = match self.catch_up(one, &mut copy) {
                Ok(()) => {
                    let moved = Arc::clone(one);
                    let work = move |writing: &mut Writing<'_, WriterState>| {
                        let done = writing.switch_to(&mut copy, &moved);
                        (copy, done)
                    };
                    // This runs as `Work::Check` because it waits long for the disk, and other logs must not
                    // wait for it.
                    let switched = one.log.run_and_wait(Work::Check, work, &self.stop);
                    let Some((same, done)) = switched else { return Err(Stopped::Cancelled) };
                    copy = same;
                    done
                }
                stopped => stopped,
            };
            match done {
                Ok(()) => return Ok(()),
                Err(Stopped::Changed) if !one.is_cancelled() && self.open(one).is_ok() => {}
                Err(stopped) => {
                    self.give_up(copy);
                    return Err(stopped);
                }
            }
        }
    }

    /// Removes the copy of a failed move. If the broker is stopping, the copy stays, and the next start
    /// begins the move again.
    fn give_up(&self, copy: Copy) {
        if !self.stop.is_set() {
            copy.discard();
        }
    }

    /// Opens the log's files if they are closed.
    fn open(&self, one: &Arc<Move>) -> Result<(), Stopped> {
        Ok(one.log.open_and_wait(&self.stop).ok_or(Stopped::Cancelled)??)
    }

    /// Copies until at most half of [`REST_BYTES_MAX`] is missing.
    fn catch_up(&self, one: &Arc<Move>, copy: &mut Copy) -> Result<(), Stopped> {
        loop {
            copy.catch_up(&one.log, false, |end, bytes| {
                one.copied_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
                one.copied_end.store(end, Ordering::Relaxed);
                self.wait_for_rate(one, bytes)
            })?;
            let segments = one.log.segments().ok_or(Stopped::Changed)?;
            if copy.missing_bytes(&segments) <= REST_BYTES_MAX / 2 {
                return Ok(());
            }
        }
    }

    /// Counts `bytes` as copied, and waits as long as the rate requires.
    fn wait_for_rate(&self, one: &Move, mut bytes: usize) -> Result<(), Stopped> {
        // A log that is being moved is not idle.
        one.log.touch();
        loop {
            let pause = self.throttle.add(std::mem::take(&mut bytes), None, one.to.clock.moment());
            if one.is_cancelled() || self.stop.is_set() {
                return Err(Stopped::Cancelled);
            }
            if pause.is_zero() {
                return Ok(());
            }
            self.stop.wait(pause.min(PAUSE));
        }
    }
}
