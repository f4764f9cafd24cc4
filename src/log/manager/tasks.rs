//! Configures the background work on the logs, and reports its state: the cleaner, moves, the search for
//! damage, the expiry of producers.

use std::collections::HashSet;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ketcd_base::types::{MaybeFuture, Millis, TopicPartition, checksum};
use ketcd_base::warn;
use ketcd_config::CleanerConfig;

use super::LogDirs;
use crate::format::file_names::DAMAGE_REPORT;
use crate::moves::{FutureLog, MoveError};
use crate::{Cleaned, DelayedLog, Log, SettingsChecks};

impl LogDirs {
    pub fn settings_checks(&self) -> Option<&SettingsChecks> {
        self.shared.options.settings_checks.as_deref()
    }

    /// Changes the cleaner's configuration, including the number of its threads.
    pub fn configure_cleaner(&self, config: CleanerConfig) {
        self.shared.cleaner.configure(config);
    }

    /// Whether the cleaner has a running thread.
    pub fn is_cleaner_running(&self) -> bool {
        self.shared.cleaner.is_running()
    }

    /// The logs that the cleaner skips because they cannot be cleaned.
    pub fn uncleanable(&self) -> HashSet<TopicPartition> {
        self.shared.cleaner.uncleanable()
    }

    /// Returns the logs that have been due for cleaning for as long as their `max.compaction.lag.ms`, or for
    /// an hour. The log with the longest delay comes first.
    pub fn delayed_cleanings(&self) -> Vec<DelayedLog> {
        self.shared.cleaner.delayed()
    }

    /// Cleans the log that needs cleaning most, on the calling thread. `None` if no log is due. For tests and
    /// tools: the cleaner's threads do this on their own.
    pub fn clean_dirtiest(&self) -> Result<Option<Cleaned>, String> {
        self.shared.cleaner.clean_dirtiest()
    }

    /// Moves the log of a partition to the log directory at this path. The future completes when the move
    /// would survive a restart, not when the move ends: see [`LogDirs::future_logs`]. Cancels an earlier move
    /// of the log. If the log is in `directory` already, nothing else happens.
    pub fn move_log(
        &self,
        partition: &TopicPartition,
        directory: &Path,
    ) -> Result<MaybeFuture<()>, MoveError> {
        let Some(to) = self.shared.log_dirs.iter().find(|log_dir| log_dir.is_at(directory)) else {
            let path = directory.to_owned();
            let is_broken = self.has_directory(directory);
            return Err(if is_broken { MoveError::Offline(path) } else { MoveError::UnknownDirectory(path) });
        };
        if to.check().and(to.check_responsive()).is_err() {
            return Err(MoveError::Offline(to.path()));
        }
        if to.is_cordoned() {
            return Err(MoveError::Cordoned(to.path()));
        }
        let logs = self.shared.logs.lock();
        let Some(log) = logs.get(partition) else {
            self.shared.moves.prefer(partition, to.directory_id);
            return Err(MoveError::NoLog);
        };
        if log.log_dir().check().and(log.check_responsive()).is_err() {
            return Err(MoveError::Offline(log.log_dir().path()));
        }
        Ok(self.shared.moves.ask(log, to))
    }

    /// The logs that are being moved, and the progress of each.
    pub fn future_logs(&self) -> Vec<FutureLog> {
        self.shared.moves.future_logs()
    }

    /// Sets the total rate of all moves in bytes per second
    /// (`replica.alter.log.dirs.io.max.bytes.per.second`).
    pub fn set_move_rate(&self, bytes_per_second: f64) {
        // A rate of 0 does not limit.
        self.shared.moves.throttle.set_rate(if bytes_per_second > 0.0 { bytes_per_second } else { f64::MAX });
    }

    /// The logs that are known to have holes now. Reads no file.
    pub fn damaged(&self) -> Vec<Arc<Log>> {
        let mut damaged = Vec::new();
        for log_dir in &self.shared.log_dirs {
            log_dir.damaged.lock().retain(|partition| {
                let Some(log) = self.log(partition).filter(|log| log.is_in(log_dir)) else { return false };
                // A log that is being opened has no segments yet.
                let is_busy = log.is_busy();
                let has_holes = !log.holes().is_empty();
                damaged.extend(has_holes.then_some(log));
                has_holes || is_busy
            });
        }
        damaged
    }

    /// The file in which the broker keeps what it reports as damaged or lost, from each directory that has
    /// it. Waits for the disk.
    pub fn read_damage_reports(&self) -> Vec<Vec<u8>> {
        let files = self.shared.log_dirs.iter().filter_map(|log_dir| {
            let file = log_dir.volume.read(DAMAGE_REPORT).transpose()?.unwrap_or_default();
            let contents = checksum::strip(DAMAGE_REPORT, &file).map(<[u8]>::to_vec);
            if contents.is_none() {
                warn!(
                    directory = %log_dir.path().display(),
                    "{DAMAGE_REPORT} is damaged or unreadable: health may lack earlier losses"
                );
            }
            contents
        });
        files.collect()
    }

    /// Writes that file to each directory that works. Waits for the disk.
    pub fn write_damage_report(&self, contents: Vec<u8>) -> io::Result<()> {
        let file = checksum::add(DAMAGE_REPORT, contents);
        let mut working = self
            .shared
            .log_dirs
            .iter()
            .filter(|log_dir| log_dir.check().and(log_dir.check_responsive()).is_ok());
        working.try_for_each(|log_dir| log_dir.volume.write_atomically(DAMAGE_REPORT, &file))
    }

    /// Whether a log that is not open yet was not closed cleanly. Reads no file.
    pub fn has_logs_to_recover(&self) -> bool {
        self.shared.found.lock().values().any(|found| found.end.is_none())
    }

    /// Changes `producer.id.expiration.ms`. The next check applies it.
    pub fn set_producer_id_expiration(&self, expiration_ms: Millis) {
        self.shared.options.producer_id_expiration_ms.store(expiration_ms, Ordering::Relaxed);
    }
}
