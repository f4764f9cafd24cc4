//! The cleaner's threads: each picks the log that needs cleaning most, cleans it, and pauses if there is none
//! (Kafka's `LogCleaner`).

use std::collections::{HashMap, HashSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::Duration;

use arc_swap::ArcSwap;
use ketcd_base::telemetry::events;
use ketcd_base::types::throttle::Throttle;
use ketcd_base::types::{Millis, TopicId, TopicPartition};
use ketcd_base::{debug, error, info, warn};
use ketcd_config::{CleanerConfig, TopicConfig};
use ketcd_protocol::records::batch::{BATCH_HEADER_BYTES, BatchHeader};
use parking_lot::Mutex;
use tokio::sync::oneshot::error::TryRecvError;

use super::Stopped;
use super::choose::{self, CleaningPlan, LogInfo, SegmentInfo};
use super::run::{self, Cleaned};
use super::space::ROLLED_BYTES_MIN;
use crate::background::io_threads::{Work, join};
use crate::background::stop_signal::Stop;
use crate::format::file_names::SegmentFile;
use crate::format::offset;
use crate::log_dir::offset_checkpoints::Checkpoint;
use crate::partition_log::writer_queue::WriterState;
use crate::partition_log::{Log, LogTable};
use crate::segment::{BlockingIo, Segment};

/// Shortest time until the next try for a log that could not be cleaned, e.g. because its disk was full.
const RETRY_MS: Millis = 15_000;
/// Pause between two checks whether the settings are confirmed. etcd usually responds within it.
const CONFIRMATION_POLL: Duration = Duration::from_millis(2);

/// The cleaner of a broker.
#[derive(Debug)]
pub struct Cleaner {
    control: Arc<Control>,
    threads: Mutex<Vec<JoinHandle<()>>>,
}

#[derive(Debug, Default)]
pub struct Control {
    logs: Arc<LogTable>,
    config: ArcSwap<CleanerConfig>,
    stop: Stop,
    throttle: Mutex<Throttle>,
    /// Logs that a thread is cleaning. Bound: threads.
    busy: Mutex<HashSet<TopicPartition>>,
    /// Logs that cannot be cleaned, and the segment that prevents it. Bound: logs that exist.
    uncleanable: Mutex<HashMap<(TopicPartition, TopicId), Weak<Segment>>>,
    /// When to try logs again whose cleaning failed, e.g. because the disk was full, on
    /// [`ketcd_base::types::Clock::elapsed_ms`]. Bound: logs that exist.
    postponed: Mutex<HashMap<TopicPartition, (Weak<Log>, Millis)>>,
    /// Plans for logs that were closed since. Bound: logs that exist.
    last_checks: Mutex<HashMap<TopicPartition, LastCheck>>,
}

/// The inputs of the plan for a closed log: while they are the same, opening the log would give the same
/// plan.
#[derive(Debug, Clone)]
struct LastCheck {
    topic: Arc<TopicConfig>,
    first_dirty: i64,
    active_base: i64,
    stable_end: i64,
    plan: CleaningPlan,
}

impl Cleaner {
    /// A cleaner that does nothing yet.
    pub fn new(config: CleanerConfig, logs: Arc<LogTable>) -> Self {
        let control = Control { config: ArcSwap::from_pointee(config), logs, ..Control::default() };
        Self { control: Arc::new(control), threads: Mutex::default() }
    }

    /// Applies `config` and starts missing threads.
    pub fn configure(&self, config: CleanerConfig) {
        self.control.config.store(Arc::new(config));
        self.control.stop.wake();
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

    /// The logs that cannot be cleaned.
    pub fn uncleanable(&self) -> HashSet<TopicPartition> {
        self.control.uncleanable.lock().keys().map(|(partition, _)| partition.clone()).collect()
    }

    /// Whether a log is being cleaned.
    #[cfg(test)]
    pub fn is_busy(&self) -> bool {
        !self.control.busy.lock().is_empty()
    }

    /// See [`crate::LogDirs::clean_dirtiest`].
    pub fn clean_dirtiest(&self) -> Result<Option<Cleaned>, String> {
        self.control.next().map(|job| self.control.clean(&job)).transpose()
    }
}

/// A log to clean. No other thread takes the log until this is dropped.
struct Job {
    log: Arc<Log>,
    plan: CleaningPlan,
    control: Arc<Control>,
}

impl Drop for Job {
    fn drop(&mut self) {
        self.control.busy.lock().remove(self.log.partition());
    }
}

impl Control {
    /// Whether the cleaner was stopped.
    pub fn is_stopped(&self) -> bool {
        self.stop.is_set()
    }

    /// Runs `work` on the log's queue with its writer and waits for the result. Returns [`Stopped::Aborted`]
    /// if the cleaner stops first.
    pub fn with_log<T: Send + 'static>(
        &self,
        log: &Arc<Log>,
        work: impl FnOnce(&Arc<Log>, &mut WriterState) -> T + Send + 'static,
    ) -> Result<T, Stopped> {
        log.run_and_wait(Work::Rewrite, work, &self.stop).ok_or(Stopped::Aborted)
    }

    /// Counts `bytes` of I/O, and waits as long as the configured rate requires.
    pub fn wait_for_rate(&self, bytes: usize, now: Duration) {
        let rate = self.config.load().io_max_bytes_per_second;
        let pause = self.throttle.lock().add(bytes as f64, rate, now);
        // A rate of 0 does not limit.
        if rate > 0.0 && !pause.is_zero() {
            self.stop.wait(pause);
        }
    }

    fn serve(self: Arc<Self>, number: usize) {
        while !self.is_stopped() && number < self.config.load().running_threads() {
            if let Some(job) = self.next().and_then(|job| self.with_current_settings(job)) {
                // `clean` handled the error.
                drop(self.clean(&job));
            } else {
                let backoff = self.config.load().backoff_ms;
                self.stop.wait(Duration::from_millis(u64::try_from(backoff).unwrap_or_default().max(1)));
            }
        }
    }

    /// The log that needs cleaning most (`grabFilthiestCompactedLog`).
    fn next(self: &Arc<Self>) -> Option<Job> {
        let logs: Vec<Arc<Log>> = self.logs.lock().values().cloned().collect();
        self.forget_outdated(&logs);
        let mut ratio_max = 0.0f64;
        let mut best: Option<(Arc<Log>, CleaningPlan)> = None;
        for log in logs {
            if self.is_stopped() {
                return None;
            }
            if !log.config_ref().cleanup_compact || !self.may_clean(&log) {
                continue;
            }
            let is_disk_full = log.log_dir().is_full();
            if is_disk_full {
                self.roll_large_segment(&log);
            }
            let now = log.log_dir().clock.earliest_ms();
            let Some(plan) = self.plan(&log, is_disk_full, now) else { continue };
            ratio_max = ratio_max.max(plan.ratio());
            let is_better = best.as_ref().is_none_or(|(_, best)| plan.ratio() > best.ratio());
            if plan.is_due(&log.config_ref()) && is_better {
                best = Some((log, plan));
            }
        }
        events::CLEANER_DIRTY_RATIO_MAX.set(ratio_max);
        events::CLEANER_UNCLEANABLE_LOGS.set(self.uncleanable.lock().len() as f64);
        let (log, plan) = best?;
        let is_mine = self.busy.lock().insert(log.partition().clone());
        is_mine.then(|| Job { log, plan, control: Arc::clone(self) })
    }

    /// Waits until the settings are confirmed (rule S16), and plans again with them.
    fn with_current_settings(&self, mut job: Job) -> Option<Job> {
        let mut confirmation = job.log.log_dir().confirm_settings();
        while let Err(error) = confirmation.try_recv() {
            if error == TryRecvError::Closed || self.is_stopped() {
                return None;
            }
            self.stop.wait(CONFIRMATION_POLL);
        }

        let now = job.log.log_dir().clock.earliest_ms();
        job.plan = self.plan(&job.log, job.plan.is_disk_full, now)?;
        let config = job.log.config();
        (config.cleanup_compact && job.plan.is_due(&config)).then_some(job)
    }

    /// Rolls the active segment of a log on a full disk. It may be what has filled the disk, and no append
    /// will roll it.
    fn roll_large_segment(&self, log: &Arc<Log>) {
        if log.active_bytes().is_none_or(|bytes| bytes < ROLLED_BYTES_MIN) {
            return;
        }
        // Without preallocation, the new segment needs a few pages of the reserve.
        let topic = TopicConfig { preallocate: false, ..TopicConfig::clone(&log.config()) };
        if let Ok(Err(error)) = self.with_log(log, move |log, state| log.writer(state)?.roll(log, &topic)) {
            warn!(
                partition = %log.partition(), %error, "the active segment cannot be rolled for the cleaner"
            );
        }
    }

    /// Forgets deleted logs, and that a log cannot be cleaned if its bad segment was replaced.
    fn forget_outdated(&self, logs: &[Arc<Log>]) {
        let mut uncleanable = self.uncleanable.lock();
        let mut last_checks = self.last_checks.lock();
        let mut postponed = self.postponed.lock();
        if uncleanable.is_empty() && last_checks.is_empty() && postponed.is_empty() {
            return;
        }
        let known: HashMap<_, _> = logs.iter().map(|log| (log.partition(), log)).collect();
        uncleanable.retain(|(partition, id), bad| {
            known.get(partition).is_some_and(|log| log.topic_id() == *id && may_have(log, bad))
        });
        last_checks.retain(|partition, _| known.contains_key(partition));
        postponed.retain(|partition, _| known.contains_key(partition));
    }

    fn may_clean(&self, log: &Log) -> bool {
        log.is_recovered()
            && log.log_dir().check().is_ok()
            && !self.is_postponed(log)
            && !self.busy.lock().contains(log.partition())
            && !self.uncleanable.lock().contains_key(&(log.partition().clone(), log.topic_id()))
    }

    fn is_postponed(&self, log: &Log) -> bool {
        let now = log.log_dir().clock.elapsed_ms();
        let postponed = self.postponed.lock();
        // Another log may have the name now.
        postponed
            .get(log.partition())
            .is_some_and(|(of, until)| std::ptr::eq(of.as_ptr(), log) && now < *until)
    }

    fn postpone(&self, log: &Arc<Log>) {
        let backoff = self.config.load().backoff_ms.max(RETRY_MS);
        let until = log.log_dir().clock.elapsed_ms().saturating_add(backoff);
        self.postponed.lock().insert(log.partition().clone(), (Arc::downgrade(log), until));
    }

    /// Skips the log until the segment at `base` is replaced. Checks the segment: damaged records are
    /// reported, and then replaced from another replica.
    fn skip(&self, log: &Arc<Log>, base: i64) {
        let segments = log.segments().unwrap_or_default();
        let Some(bad) = segments.iter().find(|segment| segment.base_offset() == base) else {
            return self.postpone(log);
        };
        let end = bad.size_bytes();
        let opened = log.retry(|| bad.map(end, end));
        let checked = opened.and_then(|_| log.provide(BlockingIo::Check(Arc::clone(bad), 0..end)));
        if let Err(error) = checked {
            debug!(partition = %log.partition(), %error, "a segment cannot be checked");
        }
        self.uncleanable.lock().insert((log.partition().clone(), log.topic_id()), Arc::downgrade(bad));
    }

    /// Decides whether a log needs cleaning. Opens a closed log only if the plan may have changed.
    fn plan(&self, log: &Arc<Log>, is_disk_full: bool, now: Millis) -> Option<CleaningPlan> {
        let topic = log.config();
        let log_start = log.log_start_offset().get();
        let log_end = log.log_end_offset().get();
        let stable_end = log.last_stable_offset().get();
        let checkpoint = log.cleaned_offset();
        let (first_dirty, _) = choose::first_dirty(checkpoint, log_start, log_end);
        let active_base = log.active_base()?;
        if active_base <= first_dirty || stable_end <= first_dirty {
            return None;
        }
        if !log.is_open() {
            let last = self.last_checks.lock().get(log.partition()).cloned();
            let holds = last.filter(|last| {
                Arc::ptr_eq(&last.topic, &topic)
                    && (last.first_dirty, last.active_base, last.stable_end)
                        == (first_dirty, active_base, stable_end)
                    && last.plan.is_disk_full == is_disk_full
                    && now <= last.plan.holds_until
                    && !last.plan.is_due(&topic)
            });
            if let Some(last) = holds {
                return Some(last.plan);
            }
            log.open_and_wait(&self.stop)?.ok()?;
        }
        let segments: Vec<SegmentInfo> =
            log.segments()?.iter().map(|segment| segment_info(log, segment, first_dirty, &topic)).collect();
        let info = LogInfo { segments: &segments, log_start, log_end, stable_end, checkpoint, is_disk_full };
        let plan = CleaningPlan::of(info, &topic, now);
        if plan.resets_checkpoint {
            if !topic.cleanup_delete || checkpoint > Some(log_end) {
                warn!(
                    partition = %log.partition(), checkpoint, first_dirty,
                    "cleaner checkpoint is outside the log and is reset"
                );
            }
            log.store_offset(Checkpoint::Cleaner, offset(first_dirty)).ok()?;
        }
        let last = LastCheck { topic, first_dirty, active_base, stable_end, plan };
        self.last_checks.lock().insert(log.partition().clone(), last);
        Some(plan)
    }

    fn clean(&self, job: &Job) -> Result<Cleaned, String> {
        let Job { log, plan, .. } = job;
        let config = self.config.load_full();
        debug!(
            partition = %log.partition(),
            first_dirty = plan.first_dirty,
            to = plan.first_uncleanable,
            ratio = plan.ratio(),
            "cleaning"
        );
        let result = catch_unwind(AssertUnwindSafe(|| run::clean(log, plan, &config, self)));
        let stopped = match result {
            Ok(Ok(cleaned)) => {
                let Cleaned { keys, bytes_read, bytes_written, end_offset, elapsed, .. } = &cleaned;
                events::CLEANER_RUNS.count();
                events::CLEANER_READ_BYTES.add(*bytes_read as f64);
                events::CLEANER_WRITTEN_BYTES.add(*bytes_written as f64);
                events::CLEANER_LAST_RUN_SECONDS.set(elapsed.as_secs_f64());
                info!(
                    partition = %log.partition(), end_offset, keys, bytes_read, bytes_written, ?elapsed,
                    "log cleaned"
                );
                return Ok(cleaned);
            }
            Ok(Err(stopped)) => stopped,
            Err(_) => Stopped::bad(0, 0, "the cleaner panicked"),
        };
        match &stopped {
            Stopped::Aborted => {
                events::CLEANER_ABORTED_RUNS.count();
                if !self.is_stopped() {
                    // The cause may persist, so other logs are cleaned first.
                    self.postpone(log);
                }
            }
            Stopped::Bad { segment, .. } => {
                self.skip(log, *segment);
                events::CLEANER_FAILED_RUNS.count();
                error!(
                    partition = %log.partition(), error = %stopped,
                    "log cannot be cleaned and is skipped until this segment is replaced"
                );
            }
            Stopped::Unusable(_) => {
                events::CLEANER_FAILED_RUNS.count();
                warn!(partition = %log.partition(), error = %stopped, "log was not cleaned; retrying later");
                self.postpone(log);
            }
        }
        Err(stopped.to_string())
    }
}

/// Whether the log may still have the segment: a closed log has no list of its segments.
fn may_have(log: &Log, segment: &Weak<Segment>) -> bool {
    log.segments().is_none_or(|all| all.iter().any(|one| std::ptr::eq(segment.as_ptr(), Arc::as_ptr(one))))
}

/// The facts about a segment that the choice needs. Reads files only if the configuration has compaction
/// lags.
fn segment_info(log: &Log, segment: &Arc<Segment>, first_dirty: i64, topic: &TopicConfig) -> SegmentInfo {
    let is_dirty = segment.end_offset() > first_dirty && segment.size_bytes() > 0;
    let needs_largest = is_dirty && topic.min_compaction_lag_ms > 0;
    let needs_first = is_dirty && topic.max_compaction_lag_ms < Millis::MAX;
    SegmentInfo {
        base_offset: segment.base_offset(),
        size_bytes: u64::from(segment.size_bytes()),
        largest_timestamp: if needs_largest { log.largest_timestamp_of(segment) } else { -1 },
        first_timestamp: if needs_first { first_timestamp(log, segment).unwrap_or(-1) } else { -1 },
    }
}

/// The largest timestamp of a segment's first batch.
fn first_timestamp(log: &Log, segment: &Segment) -> Option<Millis> {
    let path = SegmentFile::Log.path(&log.directory(), segment.base_offset());
    let mut head = [0; BATCH_HEADER_BYTES];
    log.log_dir().volume.open_file(&path).and_then(|file| file.read_exact_at(&mut head, 0)).ok()?;
    BatchHeader::parse(&head).ok().map(|header| header.max_timestamp)
}
