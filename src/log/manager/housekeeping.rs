//! Periodic work: retention, checkpoints, timed syncs, closing idle logs, dropping maps, expiring checks and
//! producers, the canary file.
//!
//! Each directory has a thread, so that a disk that hangs stops only its own work. It decides what is due;
//! work on a log goes through the log's queue. One more thread verifies segments, and one detects disks that
//! hang.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::Duration;

use ketcd_base::types::{Millis, Moment};
use ketcd_base::{debug, warn};
use tokio::sync::oneshot::error::TryRecvError;

use super::{LogDirsInner, scrub};
use crate::background::io_threads::{SingleJob, Work, join};
use crate::background::stop_signal::Stop;
use crate::error::Unusable;
use crate::log_dir::LogDir;
use crate::log_dir::hang::{self, Detector};
use crate::log_dir::offset_checkpoints::{Checkpoint, OffsetCheckpoints};
use crate::log_dir::settings_check::Confirmation;
use crate::partition_log::Log;
use crate::partition_log::registry::LogRegistry;
use crate::segment::Segment;

/// Interval of the rounds.
pub(super) const ROUND: Duration = Duration::from_secs(1);
/// A checkpoint that may lag is delayed by one round per this many lines, because Kafka's checkpoints can
/// only be written whole.
const LINES_PER_ROUND: usize = 5_000;
/// Housekeeping checks that a log still has its active file until this number of seconds after its last
/// append or read.
const IN_USE_S: u64 = 2;
/// After this many rounds, the files for `sendfile` are closed, and maps are dropped. Otherwise everything
/// that consumers ever read would count as memory of this process, and keep its page tables.
const UNMAP_ROUNDS: u64 = 10;
/// Batches that were checked or appended are trusted for this time, the latter for up to twice as long.
/// Readers that follow each other closely share a check.
const CHECKS_LAST: Duration = Duration::from_secs(60);

/// The checkpoints that [`checkpoint`] writes.
pub(crate) const WRITTEN: [Checkpoint; 3] =
    [Checkpoint::RecoveryPoint, Checkpoint::LogStart, Checkpoint::HighWatermark];

type ThreadBody = dyn FnOnce(&Weak<LogDirsInner>, &Stop) + Send;

/// The background threads of the log directories: housekeeping, the scrub, and the detection of hangs.
#[derive(Debug)]
pub(crate) struct Housekeeper {
    stop: Arc<Stop>,
    threads: Vec<JoinHandle<()>>,
}

impl Housekeeper {
    pub fn start(shared: &Arc<LogDirsInner>) -> Self {
        let stop = Arc::new(Stop::default());
        let start = |name: &str, serve: Box<ThreadBody>| {
            let stop = Arc::clone(&stop);
            let weak = Arc::downgrade(shared);
            std::thread::Builder::new()
                .name(name.to_owned())
                .spawn(move || serve(&weak, &stop))
                .expect("a thread can be started at start-up")
        };
        let of_directory = |at| start("housekeeping", Box::new(move |shared, stop| serve(shared, at, stop)));
        let mut threads: Vec<_> = (0..shared.log_dirs.len()).map(of_directory).collect();
        threads.extend([start("scrub", Box::new(scrub::serve)), start("hang", Box::new(watch_for_hangs))]);
        Self { stop, threads }
    }

    /// Signals the threads to end after their current work.
    pub fn request_stop(&self) {
        self.stop.set();
    }

    /// Waits for the end of the threads.
    pub fn stop(self) {
        self.request_stop();
        self.threads.into_iter().for_each(join);
    }
}

/// Runs a round of housekeeping each second in the directory number `at`, until `stop` is set.
fn serve(shared: &Weak<LogDirsInner>, at: usize, stop: &Stop) {
    while !stop.wait(ROUND) {
        let Some(shared) = shared.upgrade() else { return };
        let Some((log_dir, rounds)) = shared.log_dirs.iter().zip(&shared.rounds).nth(at) else { return };
        rounds.lock().next(&shared, log_dir);
    }
}

/// The state of the periodic work in one directory.
#[derive(Debug, Default)]
pub(crate) struct HousekeepingState {
    number: u64,
    /// When retention is next checked. The first round sets it.
    next_retention: Option<Moment>,
    /// The confirmation of the topics' settings by etcd, while a retention check waits for it (rule S16).
    confirmation: Option<Confirmation>,
    /// When the producers are next checked for expiry.
    next_expiry: Moment,
    /// When the high watermarks are next written. Only a round writes them, so they may be a second late.
    next_high_watermarks: Moment,
    /// When the recovery points are next written.
    next_recovery_points: Moment,
    /// When [`Segment::expire_checks`] is next called.
    next_check_expiry: Moment,
    point_syncs: SingleJob,
    /// Logs with open files, or with offsets that a checkpoint lacks. A round costs nothing for the others.
    active: Vec<Arc<Log>>,
}

impl HousekeepingState {
    /// Makes all work due that the next round would leave to a later one.
    pub fn make_all_due(&mut self) {
        *self = Self {
            next_retention: Some(Moment::BOOT),
            confirmation: self.confirmation.take(),
            active: std::mem::take(&mut self.active),
            ..Self::default()
        };
    }

    /// Gives the logs that have moved to another directory to the rounds of that one.
    pub fn pass_moved_logs_on(&mut self, registry: &LogRegistry, log_dir: &Arc<LogDir>) {
        for moved in self.active.extract_if(.., |log| !log.is_in(log_dir)) {
            registry.add_activated(Arc::downgrade(&moved));
        }
    }

    /// Runs one round.
    pub fn next(&mut self, shared: &LogDirsInner, log_dir: &Arc<LogDir>) {
        let now_ms = shared.clock.earliest_ms();
        let now = shared.clock.moment();
        self.retain_if_confirmed(shared, log_dir, now_ms);
        if self.take_retention_check(now, shared.options.retention_check_interval_ms)
            && !with_retention_due(shared, log_dir, now_ms).is_empty()
        {
            self.confirmation = Some(log_dir.confirm_settings());
            self.retain_if_confirmed(shared, log_dir, now_ms);
        }

        // ORDER: first, so that a directory counts as settled only if this round sees all of its recovered
        // logs.
        shared.settle(log_dir);
        self.pass_moved_logs_on(&shared.registry, log_dir);
        self.active.extend(shared.registry.take_activated(log_dir));
        self.active.iter().for_each(maintain);
        shared.registry.give_back_descriptors(log_dir);
        shared.cleaner.wake_if_needed(&self.active);
        self.sync_points(log_dir);
        if self.number.is_multiple_of(UNMAP_ROUNDS) {
            log_dir.sendable_files.lock().clear();
            for_each_segment(&self.active, |segment| {
                if !segment.close_if_unused() {
                    segment.unmap();
                }
            });
        }
        if now >= self.next_check_expiry {
            self.next_check_expiry = now + CHECKS_LAST;
            for_each_segment(&self.active, Segment::expire_checks);
        }
        if now >= self.next_expiry {
            self.next_expiry = now.plus_ms(shared.options.producer_id_expiration_check_interval_ms);
            expire_producers(&self.active, now_ms);
        }
        let due = self.take_due(log_dir);
        log_dir.write_canary();
        log_dir.update_space();
        if log_dir.is_full() {
            self.active.iter().for_each(|log| log.free_space(u64::MAX));
            log_dir.end_delete_delays();
        } else {
            self.active
                .iter()
                .filter(|log| log.has_deleted_segments())
                .for_each(|log| log.free_space(u64::MAX));
        }
        if checkpoint(log_dir, self.active.iter().filter(|log| log.is_in(log_dir)), &due) {
            log_dir.delete_due_files(now);
        }
        log_dir.resume_removals();
        self.active.retain(stays_active);
        self.number += 1;
    }

    /// Returns whether a retention check is due, and then schedules the next one. The first check is due one
    /// interval after the first round.
    fn take_retention_check(&mut self, now: Moment, interval_ms: Millis) -> bool {
        let next = self.next_retention.get_or_insert(now.plus_ms(interval_ms));
        let is_due = *next <= now && self.confirmation.is_none();
        if is_due {
            *next = now.plus_ms(interval_ms);
        }
        is_due
    }

    /// Syncs the logs with old points one after the other, which leaves most of the disk to clients.
    fn sync_points(&self, log_dir: &LogDir) {
        let Some(job) = self.point_syncs.begin() else { return };
        let due: Vec<_> = self.active.iter().filter(|log| log.take_due_point_sync()).cloned().collect();
        if due.is_empty() {
            return;
        }

        log_dir.storage.run(Work::Sync, move || {
            for log in due.iter().filter(|log| log.is_open()) {
                // The log reports its failure.
                let _ = log.sync_now();
            }
            drop(job);
        });
    }

    /// Completes a retention check when the settings are confirmed (rule S16).
    fn retain_if_confirmed(&mut self, shared: &LogDirsInner, log_dir: &Arc<LogDir>, now: Millis) {
        match self.confirmation.as_mut().map(Confirmation::try_recv) {
            None | Some(Err(TryRecvError::Empty)) => {}
            Some(Err(TryRecvError::Closed)) => self.confirmation = Some(log_dir.confirm_settings()),
            Some(Ok(())) => {
                self.confirmation = None;
                for log in with_retention_due(shared, log_dir, now) {
                    // Runs on the log's queue, where failures are reported.
                    drop(log.apply_retention(now));
                }
            }
        }
    }

    /// Returns the checkpoints that may lag and are due now.
    fn take_due(&mut self, log_dir: &LogDir) -> Vec<Checkpoint> {
        let now = log_dir.clock.moment();
        let mut due = Vec::new();
        let high_watermark_interval = log_dir.options.high_watermark_checkpoint_interval;
        for (kind, next, interval) in [
            (Checkpoint::RecoveryPoint, &mut self.next_recovery_points, Duration::ZERO),
            (Checkpoint::HighWatermark, &mut self.next_high_watermarks, high_watermark_interval),
        ] {
            if now >= *next {
                let lines = log_dir.checkpoints.lock().lines(kind);
                *next = now + interval.max(pause_after(lines));
                due.push(kind);
            }
        }
        due
    }
}

fn pause_after(lines: usize) -> Duration {
    ROUND.saturating_mul(u32::try_from(lines / LINES_PER_ROUND).unwrap_or(u32::MAX))
}

/// Whether housekeeping must check the log again, even if it does not change until then. See
/// [`Log::activate`].
fn stays_active(log: &Arc<Log>) -> bool {
    log.stays_active(|| {
        let log_dir = log.log_dir();
        let is_written =
            |written: &OffsetCheckpoints| WRITTEN.iter().all(|kind| !is_behind(written, *kind, log));
        !log.is_removed()
            && (log.is_open() || !log.is_recovered() || !is_written(&log_dir.checkpoints.lock()))
    })
}

/// The logs that have something to delete. Idle logs stay closed.
fn with_retention_due(shared: &LogDirsInner, log_dir: &Arc<LogDir>, now: Millis) -> Vec<Arc<Log>> {
    let mut logs: Vec<Arc<Log>> =
        shared.logs.lock().values().filter(|log| log.is_in(log_dir)).cloned().collect();
    logs.retain(|log| log.is_retention_due(now));
    logs
}

fn for_each_segment(logs: &[Arc<Log>], call: fn(&Segment)) {
    for log in logs {
        log.segments().iter().flat_map(|segments| segments.iter()).for_each(|segment| call(segment));
    }
}

/// Checks that a log in use still has its file, syncs it when its flush interval is over, and closes it when
/// it is idle.
fn maintain(log: &Arc<Log>) {
    let Some(segments) = log.segments() else { return };
    if let Some(active) = segments.last() {
        active.expire_hot_bytes();
    }

    let idle_s = (log.log_dir().clock.moment() - log.last_used()).as_secs();
    if idle_s <= IN_USE_S && !log.has_failed() {
        // The log records the failure. If a concurrent rename caused it, it ends when the log repeats the
        // check in its queue.
        let _ = log.check_active_file();
    }
    let is_synced = log.recovery_point() >= log.log_end_offset();
    let flush_ms = log.config_ref().flush_ms;
    if !is_synced && flush_ms.is_some_and(|flush_ms| log.unsynced_for(flush_ms)) {
        log.sync_soon();
    }
    let idle_close_s = u64::try_from(log.log_dir().options.idle_close_ms).unwrap_or(u64::MAX) / 1000;
    // Closing the segments would drop the list of their damaged records. A log that cannot be written may not
    // open again.
    if idle_s >= idle_close_s && log.holes().is_empty() && !log.has_failed() {
        // Runs on the log's queue; the next use opens the log again.
        drop(log.close_files());
    }
}

fn expire_producers(logs: &[Arc<Log>], now: Millis) {
    for log in logs {
        let before = log.producers_expire_before(now);
        if log.with_open_writer(|writer| writer.producers.expire(before)).is_none() && log.is_busy() {
            // A storage thread has the writer, and on a slow disk it would have it at the next check too.
            drop(log.submit(move |writing| {
                if let Some(open) = writing.if_open() {
                    open.writer.producers.expire(before);
                }
                Ok::<_, Unusable>(())
            }));
        }
    }
}

/// Writes the log start offsets of a directory, and the other checkpoints that are `due`, if they are out of
/// date. Returns whether deleted files may be removed: until the new log start offsets are on the disk, a
/// start needs the files to know that they were deleted. Only a full disk does not wait.
pub(crate) fn checkpoint<'a>(
    log_dir: &LogDir,
    logs: impl Iterator<Item = &'a Arc<Log>> + Clone,
    due: &[Checkpoint],
) -> bool {
    if log_dir.check().is_err() {
        return false;
    }
    let fill = |kind: Checkpoint| {
        let behind: Vec<_> = {
            let written = log_dir.checkpoints.lock();
            let known = logs.clone().filter(|log| log.is_recovered());
            known.filter(|log| is_behind(&written, kind, log)).cloned().collect()
        };
        if behind.is_empty() {
            return true;
        }
        let directory_id = log_dir.directory_id;
        let stored = log_dir.store(kind, move |offsets| {
            // A log that was moved or removed in the meantime has no offsets here.
            let here = behind.iter().filter(|log| log.directory_id() == directory_id && !log.is_removed());
            offsets.extend(here.map(|log| (log.partition().clone(), offset_for(kind, log))));
        });
        if let Err(error) = &stored {
            warn!(
                directory = %log_dir.path().display(), file = kind.file(), %error,
                "checkpoint cannot be written"
            );
        }
        matches!(stored, Ok(()) | Err(Unusable::DiskFull { .. }))
    };
    if due.contains(&Checkpoint::RecoveryPoint) {
        fill(Checkpoint::RecoveryPoint);
    }
    let may_remove = fill(Checkpoint::LogStart);
    // Settled before this round: all logs whose log start offset may be missing are among `logs`.
    if log_dir.is_settled.load(Ordering::Acquire)
        && let Err(error) = log_dir.write_checkpoints(|all| all.certify_log_starts(&log_dir.volume))
    {
        debug!(
            directory = %log_dir.path().display(), %error,
            "checksum of the log start offsets cannot be written"
        );
    }
    if due.contains(&Checkpoint::HighWatermark) {
        fill(Checkpoint::HighWatermark);
    }
    may_remove
}

/// The present offset of a log for one of the checkpoints in [`WRITTEN`].
fn offset_for(kind: Checkpoint, log: &Log) -> i64 {
    let offset = match kind {
        Checkpoint::RecoveryPoint => log.recovery_point(),
        Checkpoint::LogStart => log.log_start_offset(),
        Checkpoint::HighWatermark | Checkpoint::Cleaner => log.high_watermark(),
    };
    offset.get()
}

fn is_behind(written: &OffsetCheckpoints, kind: Checkpoint, log: &Log) -> bool {
    offset_for(kind, log) != written.get(kind, log.partition())
}

/// Watches for disks that hang, until `stop` is set.
fn watch_for_hangs(shared: &Weak<LogDirsInner>, stop: &Stop) {
    let mut detectors = Vec::new();
    while !stop.wait(hang::TICK) {
        let Some(shared) = shared.upgrade() else { return };
        detectors.resize_with(shared.log_dirs.len(), || Detector::with_limit(shared.options.hang_limit));
        for (log_dir, detector) in shared.log_dirs.iter().zip(&mut detectors) {
            if hang::begins_to_hang(log_dir, detector) {
                shared.hang_began.notify_one();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_long_checkpoints_are_written_less_often() {
        assert_eq!(pause_after(4_999), Duration::ZERO);
        assert_eq!(pause_after(100_000), Duration::from_secs(20));
    }
}
