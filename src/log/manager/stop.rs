//! Clean shutdown of the log directories (rule B1), and the run markers, which record I/O errors and possible
//! losses (rule B2).

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::future::BoxFuture;
use ketcd_base::types::mutation::{Mutation, mutated};
use ketcd_base::types::{BrokerEpoch, Moment, ids};
use ketcd_base::{error, warn};
use uuid::Uuid;

use super::housekeeping::{Housekeeper, WRITTEN, checkpoint};
use super::{LogDirs, LogDirsInner};
use crate::background::io_threads::Work;
use crate::error::Unusable;
use crate::format::clean_shutdown::{LogEnd, LogEnds};
use crate::log_dir::LogDir;
use crate::log_dir::identity::{self, NO_IO_ERRORS, PossibleLoss, RunMarker, newest_incarnations};
use crate::partition_log::Log;

impl LogDirs {
    /// To be called if a start ends before the broker has registered: the clean stop before it counts again.
    /// Otherwise a start without etcd would make the data count as possibly lost when the machine restarts.
    /// Blocks on the disk.
    pub fn close_unused(&self) {
        if !self.was_clean() || self.data_may_be_lost() || !self.shared.logs.lock().is_empty() {
            return;
        }
        self.shared.stop_threads();
        self.shared.finish(&[], &[], -1);
    }

    /// Closes all logs, writes their exact ends and, last, the clean shutdown marker (rule B1), and unlocks
    /// the directories. Later appends fail. A directory with a failure gets no marker.
    pub fn close(&self, broker_epoch: Option<BrokerEpoch>) -> BoxFuture<'static, ()> {
        if let Some(housekeeper) = &*self.shared.housekeeper.lock() {
            housekeeper.request_stop();
        }
        // The cleaner stops within milliseconds, and holds no lock that closing needs.
        self.shared.cleaner.request_stop();
        self.shared.moves.request_stop();
        for log_dir in &self.shared.log_dirs {
            log_dir.stopped.store(true, Ordering::Release);
            log_dir.resume_removals();
            if log_dir.check_responsive().is_err() {
                warn!(
                    directory = %log_dir.path().display(), "the broker cannot stop before this disk responds"
                );
            }
        }
        if mutated(Mutation::B1MarkerFirst) {
            self.shared.finish(&[], &[], -1); // what rule B1 forbids
        }
        let logs: Vec<Arc<Log>> = self.shared.logs.lock().drain().map(|(_, log)| log).collect();
        let closing: Vec<_> = logs.iter().map(|log| log.close_files()).collect();
        let shared = Arc::clone(&self.shared);
        Box::pin(async move {
            shared.names.all_free().await;
            let mut ends = Vec::with_capacity(closing.len());
            for (log, step) in logs.iter().zip(closing) {
                let end = step.await;
                if let Err(error) = &end {
                    error!(partition = %log.partition(), %error, "log was not closed cleanly");
                }
                ends.push(end);
            }
            let finished = shared.storage.clone().call(Work::Maintenance, move || {
                shared.end_threads();
                shared.finish(&logs, &ends, broker_epoch.map_or(-1, BrokerEpoch::get));
            });
            finished.await;
        })
    }
}

impl LogDirsInner {
    /// Stops the background threads, and waits for their end.
    pub fn end_threads(&self) {
        let housekeeper = self.housekeeper.lock().take();
        housekeeper.into_iter().for_each(Housekeeper::stop);
        self.cleaner.stop();
        self.moves.stop();
    }

    /// Stops the background threads, waits for their end, and prevents later writes to the log directories.
    pub fn stop_threads(&self) {
        self.end_threads();
        for log_dir in &self.log_dirs {
            log_dir.stopped.store(true, Ordering::Release);
        }
    }

    /// Starts to record I/O errors in every directory that is still writable (rule B2).
    pub fn record_failures(self: &Arc<Self>) {
        for log_dir in &self.log_dirs {
            let shared = Arc::downgrade(self);
            let storage = log_dir.storage.clone();
            log_dir.when_changed(move |failure| {
                if let Some(shared) = shared.upgrade() {
                    shared.health_changed.notify_one();
                }
                let Some(reason) = failure else { return };
                let shared = shared.clone();
                let reason = reason.to_owned();
                // The calling thread may be one that must not block.
                storage.run(Work::Maintenance, move || {
                    if let Some(shared) = shared.upgrade() {
                        shared.record_failure(&reason);
                    }
                });
            });
        }
    }

    fn record_failure(&self, reason: &str) {
        let intact_incarnations = self.intact_incarnations.lock();
        for log_dir in &self.log_dirs {
            if let Err(error) = self.write_run_marker(log_dir, reason, &intact_incarnations) {
                error!(directory = %log_dir.path().display(), %error, "an I/O error cannot be recorded");
            }
        }
        drop(intact_incarnations);
        if let Some(listener) = self.failure_listener.get() {
            listener();
        }
    }

    /// Writes the marker of this run to a directory.
    pub fn write_run_marker(
        &self,
        log_dir: &LogDir,
        io_errors: &str,
        incarnations: &[Uuid],
    ) -> io::Result<()> {
        let lost = if log_dir.is_settled.load(Ordering::Acquire) {
            PossibleLoss::default()
        } else {
            PossibleLoss { logs: log_dir.lost.logs || self.lacks_directory, ..log_dir.lost }
        };
        let marker = RunMarker {
            io_errors: io_errors.to_owned(),
            incarnations: newest_incarnations(incarnations),
            directories: self.directories.clone(),
            lost,
            stamp: Some(log_dir.stamp),
            ..RunMarker::of_this_run(&log_dir.volume, self.node_id)?
        };
        marker.write(&log_dir.volume)
    }

    /// Clears the possible loss that the start found in a directory, once all of its logs are recovered.
    pub fn settle(&self, log_dir: &Arc<LogDir>) {
        if !log_dir.has_opened_all.load(Ordering::Acquire) || log_dir.is_settled.load(Ordering::Acquire) {
            return;
        }
        let is_settled =
            self.logs.lock().values().filter(|log| log.is_in(log_dir)).all(|log| log.is_recovered());
        log_dir.is_settled.store(is_settled, Ordering::Release);
        if is_settled {
            self.record_recovery(log_dir);
        }
    }

    fn record_recovery(&self, log_dir: &LogDir) {
        let intact_incarnations = self.intact_incarnations.lock();
        // Without a registration, or after an I/O error, the next start must find the loss.
        let may_prove = self.is_proven.load(Ordering::Acquire)
            && self.log_dirs.iter().all(|log_dir| log_dir.failure().is_none());
        if may_prove
            && (log_dir.lost != PossibleLoss::default() || self.lacks_directory)
            && let Err(error) = self.write_run_marker(log_dir, NO_IO_ERRORS, &intact_incarnations)
        {
            warn!(directory = %log_dir.path().display(), %error, "the run marker cannot be written");
        }
    }

    /// The last step of a clean shutdown: writes checkpoints, ends and marker, then releases the lock.
    fn finish(&self, logs: &[Arc<Log>], ends: &[Result<Option<LogEnd>, Unusable>], broker_epoch: i64) {
        let found = std::mem::take(&mut *self.found.lock());
        if let Some(reason) = self.log_dirs.iter().find_map(|log_dir| log_dir.failure()) {
            self.record_failure(&reason);
        }
        for log_dir in &self.log_dirs {
            let mine = || logs.iter().zip(ends).filter(|(log, _)| log.is_in(log_dir));
            let closed = mine().filter_map(|(_, end)| end.as_ref().ok().cloned().flatten());
            let untouched = found.values().filter(|log| Arc::ptr_eq(&log.log_dir, log_dir));
            let all = closed.chain(untouched.filter_map(|log| log.end.clone())).collect();
            let directory_id = ids::encode_uuid(log_dir.directory_id);
            let ends = LogEnds { directory_id, broker_epoch, logs: all };
            let is_clean = mine().all(|(_, end)| end.is_ok()) && log_dir.check().is_ok();
            if checkpoint(log_dir, mine().map(|(log, _)| log), &WRITTEN) {
                log_dir.delete_due_files(Moment::NEVER);
            }
            // The disk may have been full before.
            checkpoint(log_dir, mine().map(|(log, _)| log), &WRITTEN);
            if is_clean {
                if let Err(error) = identity::leave_clean_ends(&log_dir.volume, &ends) {
                    error!(
                        directory = %log_dir.path().display(), %error,
                        "the clean shutdown marker cannot be written"
                    );
                }
            } else {
                error!(
                    directory = %log_dir.path().display(),
                    "log directory was not closed cleanly: no clean shutdown marker"
                );
            }
            log_dir.unlock();
        }
    }
}
