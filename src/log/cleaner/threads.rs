//! Starts and stops the cleaner's threads, and reports the state of the cleaner (Kafka's `LogCleaner`).

use std::collections::HashSet;
use std::sync::Arc;
use std::thread::JoinHandle;

use ketcd_base::error;
use ketcd_base::types::{Clock, TopicPartition};
use ketcd_config::CleanerConfig;
use parking_lot::Mutex;

use super::control::{Control, DelayedLog};
use super::run::Cleaned;
use crate::background::io_threads::join;
use crate::partition_log::{Log, LogTable};

/// The cleaner of a broker.
#[derive(Debug)]
pub struct Cleaner {
    control: Arc<Control>,
    threads: Mutex<Vec<JoinHandle<()>>>,
}

impl Cleaner {
    /// Creates a cleaner that does nothing yet.
    pub fn new(config: CleanerConfig, logs: Arc<LogTable>, clock: Clock) -> Self {
        Self { control: Arc::new(Control::new(config, logs, clock)), threads: Mutex::default() }
    }

    /// Applies `config` and starts missing threads.
    pub fn configure(&self, config: CleanerConfig) {
        self.control.config.store(Arc::new(config));
        self.control.request_survey();
        self.start();
    }

    /// Starts the configured threads that do not run.
    pub fn start(&self) {
        let wanted = self.control.config.load().running_threads();
        let mut threads = self.threads.lock();
        for number in 0..wanted {
            if self.control.is_stopped() || threads.get(number).is_some_and(|thread| !thread.is_finished()) {
                continue;
            }
            let control = Arc::clone(&self.control);
            let started = std::thread::Builder::new()
                .name(format!("cleaner-{number}"))
                .spawn(move || control.serve(number));
            match (started, threads.get_mut(number)) {
                (Ok(thread), Some(place)) => *place = thread,
                (Ok(thread), None) => threads.push(thread),
                (Err(error), _) => {
                    error!(%error, "cannot start a log cleaner thread");
                    return;
                }
            }
        }
    }

    /// Ends the cleaner's pause if one of these `logs` is replayed by a coordinator and has grown. A busy
    /// coordinator would write far more during a whole pause than its successor should replay.
    pub fn wake_if_needed(&self, logs: &[Arc<Log>]) {
        if logs.iter().any(|log| self.is_needed_for(log)) {
            self.control.request_survey();
        }
    }

    /// Whether `log` should not wait for the end of the cleaner's pause.
    pub fn is_needed_for(&self, log: &Arc<Log>) -> bool {
        self.control.planner.has_outgrown_replay(log)
    }

    /// Aborts running cleanings, and starts no more.
    pub fn request_stop(&self) {
        self.control.stop.set();
    }

    /// Waits for the end of the threads.
    pub fn stop(&self) {
        self.request_stop();
        let threads = std::mem::take(&mut *self.threads.lock());
        threads.into_iter().for_each(join);
    }

    /// Whether there is a thread that cleans logs.
    pub fn is_running(&self) -> bool {
        self.threads.lock().iter().any(|thread| !thread.is_finished())
    }

    /// Returns the logs that cannot be cleaned.
    pub fn uncleanable(&self) -> HashSet<TopicPartition> {
        self.control.obstacles.uncleanable()
    }

    /// See [`crate::LogDirs::delayed_cleanings`].
    pub fn delayed(&self) -> Vec<DelayedLog> {
        self.control.delayed()
    }

    /// Whether a log is being cleaned.
    #[cfg(test)]
    pub fn is_busy(&self) -> bool {
        !self.control.schedule.lock().running().is_empty()
    }

    /// See [`crate::LogDirs::clean_dirtiest`].
    pub fn clean_dirtiest(&self) -> Result<Option<Cleaned>, String> {
        self.control.clean_next()
    }
}
