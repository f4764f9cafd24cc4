//! Clean shutdown of the log directories (rule B1), and recording of I/O errors (rule B2).

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::future::BoxFuture;
use uuid::Uuid;

use crate::types::BrokerEpoch;
use crate::types::mutation::{Bug, seeded};

use super::identity::{self, Lost, NONE_SEEN, RunProof, newest_incarnations};
use super::log_dir::Home;
use super::{LogDirs, LogDirsInner};
use crate::log::background::housekeeping::{Housekeeper, WRITTEN, checkpoint};
use crate::log::background::io_threads::Work;
use crate::log::error::Unusable;
use crate::log::format::clean_shutdown::{LogEnd, LogEnds};
use crate::log::partition_log::Log;

impl LogDirs {
    /// To be called if a start ends before the broker has registered: the clean stop before it counts again. Otherwise a start without etcd
    /// would make the data count as possibly lost when the machine restarts. Blocks on the disk.
    pub fn close_unused(&self) {
        if !self.was_clean() || self.data_may_be_lost() || !self.shared.logs.lock().is_empty() {
            return;
        }
        self.shared.stop_threads();
        self.shared.finish(&[], &[], -1);
    }

    /// Closes all logs, writes their exact ends and, last, the clean shutdown marker (rule B1), and unlocks the directories. Later appends
    /// fail. A directory with a failure gets no marker.
    pub fn close(&self, broker_epoch: Option<BrokerEpoch>) -> BoxFuture<'static, ()> {
        if let Some(housekeeper) = &*self.shared.housekeeper.lock() {
            housekeeper.request_stop();
        }
        // The cleaner stops within milliseconds, and holds no lock that closing needs.
        self.shared.cleaner.request_stop();
        self.shared.moves.request_stop();
        for home in &self.shared.homes {
            home.stopped.store(true, Ordering::Release);
            home.resume_removals();
            if home.check_answers().is_err() {
                tracing::warn!(directory = %home.path().display(), "the broker cannot stop before this disk responds");
            }
        }
        if seeded(Bug::B1MarkerFirst) {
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
                    tracing::error!(partition = %log.partition(), %error, "log was not closed cleanly");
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

    /// As [`LogDirsInner::end_threads`], and prevents later writes.
    pub fn stop_threads(&self) {
        self.end_threads();
        for home in &self.homes {
            home.stopped.store(true, Ordering::Release);
        }
    }

    /// Starts to record I/O errors in every directory that is still writable (rule B2).
    pub fn record_failures(self: &Arc<Self>) {
        for home in &self.homes {
            let (shared, storage) = (Arc::downgrade(self), home.storage.clone());
            home.when_changed(move |failure| {
                if let Some(shared) = shared.upgrade() {
                    shared.health_changed.notify_one();
                }
                let Some(reason) = failure else { return };
                let (shared, reason) = (shared.clone(), reason.to_owned());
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
        for home in &self.homes {
            if let Err(error) = self.write_proof(home, reason, &intact_incarnations) {
                tracing::error!(directory = %home.path().display(), %error, "an I/O error cannot be recorded");
            }
        }
        drop(intact_incarnations);
        if let Some(listener) = self.failure_listener.get() {
            listener();
        }
    }

    /// Writes the marker of this run to a directory.
    pub fn write_proof(&self, home: &Home, io_errors: &str, incarnations: &[Uuid]) -> io::Result<()> {
        let lost = if home.is_settled.load(Ordering::Acquire) {
            Lost::default()
        } else {
            Lost { logs: home.lost.logs || self.lacks_directory, ..home.lost }
        };
        let proof = RunProof {
            io_errors: io_errors.to_owned(),
            incarnations: newest_incarnations(incarnations),
            directories: self.directories.clone(),
            lost,
            ..RunProof::of_this_run(&home.volume, self.node_id)?
        };
        proof.write(&home.volume)
    }

    /// Clears the possible loss that the start found in a directory, once all of its logs are recovered.
    pub fn settle(&self, home: &Arc<Home>) {
        if !home.has_opened_all.load(Ordering::Acquire) || home.is_settled.load(Ordering::Acquire) {
            return;
        }
        let is_settled =
            self.logs.lock().values().filter(|log| log.is_in(home)).all(|log| log.is_recovered());
        home.is_settled.store(is_settled, Ordering::Release);
        if is_settled {
            self.prove_recovery(home);
        }
    }

    fn prove_recovery(&self, home: &Home) {
        let intact_incarnations = self.intact_incarnations.lock();
        // Without a registration, or after an I/O error, the next start must find the loss.
        let may_prove =
            self.is_proven.load(Ordering::Acquire) && self.homes.iter().all(|home| home.failure().is_none());
        if may_prove
            && (home.lost != Lost::default() || self.lacks_directory)
            && let Err(error) = self.write_proof(home, NONE_SEEN, &intact_incarnations)
        {
            tracing::warn!(directory = %home.path().display(), %error, "the run marker cannot be written");
        }
    }

    /// The last step of a clean shutdown: writes checkpoints, ends and marker, then releases the lock.
    fn finish(&self, logs: &[Arc<Log>], ends: &[Result<Option<LogEnd>, Unusable>], broker_epoch: i64) {
        let found = std::mem::take(&mut *self.found.lock());
        if let Some(reason) = self.homes.iter().find_map(|home| home.failure()) {
            self.record_failure(&reason);
        }
        for home in &self.homes {
            let mine = || logs.iter().zip(ends).filter(|(log, _)| log.is_in(home));
            let untouched =
                found.values().filter(|log| Arc::ptr_eq(&log.home, home)).filter_map(|log| log.end.clone());
            let ends = LogEnds {
                directory_id: crate::types::ids::encode_uuid(home.directory_id),
                broker_epoch,
                logs: mine()
                    .filter_map(|(_, end)| end.as_ref().ok().cloned().flatten())
                    .chain(untouched)
                    .collect(),
            };
            let is_clean = mine().all(|(_, end)| end.is_ok()) && home.check().is_ok();
            if checkpoint(home, mine().map(|(log, _)| log), &WRITTEN) {
                home.delete_due_files(i64::MAX);
            }
            // The disk may have been full before.
            checkpoint(home, mine().map(|(log, _)| log), &WRITTEN);
            if is_clean {
                if let Err(error) = identity::leave_clean_ends(&home.volume, &ends) {
                    tracing::error!(directory = %home.path().display(), %error, "the clean shutdown marker cannot be written");
                }
            } else {
                tracing::error!(directory = %home.path().display(), "log directory was not closed cleanly: no clean shutdown marker");
            }
            home.unlock();
        }
    }
}
