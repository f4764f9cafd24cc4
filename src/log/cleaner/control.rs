//! The loop of a cleaner thread, and the state that all these threads share.
//!
//! A *survey* makes a plan for each compacted log, and fills the [`Schedule`] with the logs that are due. The
//! threads then give each of these logs its turn. The next survey follows when the schedule is empty, or
//! after `log.cleaner.backoff.ms`, even in the middle of a long turn.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use ketcd_base::telemetry::events;
use ketcd_base::types::throttle::Throttle;
use ketcd_base::types::{Clock, Millis, Moment, TopicPartition};
use ketcd_base::{debug, error, info, warn};
use ketcd_config::{CleanerConfig, TopicConfig};
use parking_lot::Mutex;
use tokio::sync::oneshot::error::TryRecvError;

use super::Stopped;
use super::choose::CleaningPlan;
use super::obstacles::Obstacles;
use super::planner::{Planner, is_replayed};
use super::run::{self, Cleaned};
use super::schedule::{DueLog, Outcome, Schedule};
use crate::background::io_threads::Work;
use crate::background::stop_signal::Stop;
use crate::partition_log::writer_queue::{WriterState, Writing};
use crate::partition_log::{Log, LogTable};

/// The pause between two checks whether etcd or the replicas have responded. They usually do within it.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// How often the cleaner checks whether the segment that it has just rolled is committed.
const COMMIT_POLLS_MAX: usize = 100;
/// A log counts as delayed when it has been due for as long as its `max.compaction.lag.ms`, but not sooner or
/// later than these limits.
const TOLERATED_DELAY_MIN: Duration = Duration::from_secs(10);
const TOLERATED_DELAY_MAX: Duration = Duration::from_secs(3600);
/// A log that a coordinator replays counts as delayed when it has been blocked for this long. Producers add
/// their consumer offsets just before they commit, so such a transaction is stuck, and each failover of the
/// coordinator takes longer meanwhile.
const TOLERATED_BLOCK_OF_REPLAYED: Duration = Duration::from_secs(10);

/// A log with which the cleaner has fallen behind.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DelayedLog {
    pub partition: TopicPartition,
    /// The time for which the log has been due for cleaning.
    pub delay: Duration,
}

/// Says whether a cleaning has the thread to itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Turn {
    /// The cleaning has the thread's whole map of keys, and urgent logs may interrupt it.
    Whole,
    /// The cleaning interrupts another one, which keeps its map of keys meanwhile.
    Interruption,
}

#[derive(Debug, Default)]
pub struct Control {
    pub config: ArcSwap<CleanerConfig>,
    pub stop: Stop,
    pub obstacles: Obstacles,
    pub planner: Planner,
    pub schedule: Mutex<Schedule>,
    logs: Arc<LogTable>,
    clock: Clock,
    throttle: Mutex<Throttle>,
    /// When the next survey is due.
    next_survey: Mutex<Moment>,
}

/// The turn of a log. No other thread takes the log until this is dropped.
struct Job<'a> {
    control: &'a Control,
    log: Arc<Log>,
    turn: Turn,
    outcome: Outcome,
}

impl Drop for Job<'_> {
    fn drop(&mut self) {
        self.control.schedule.lock().end_turn(self.log.partition(), self.outcome);
    }
}

impl Control {
    pub fn new(config: CleanerConfig, logs: Arc<LogTable>, clock: Clock) -> Self {
        Self { config: ArcSwap::from_pointee(config), logs, clock, ..Self::default() }
    }

    pub fn is_stopped(&self) -> bool {
        self.stop.is_set()
    }

    /// Runs `work` on the log's queue with its writer and waits for the result. Returns [`Stopped::Aborted`]
    /// if the cleaner stops first.
    pub fn with_log<T: Send + 'static>(
        &self,
        log: &Arc<Log>,
        work: impl FnOnce(&mut Writing<'_, WriterState>) -> T + Send + 'static,
    ) -> Result<T, Stopped> {
        log.run_and_wait(Work::Rewrite, work, &self.stop).ok_or(Stopped::Aborted)
    }

    /// Counts `bytes` of I/O, and waits as long as the configured rate requires.
    pub fn wait_for_rate(&self, bytes: usize) {
        let rate = self.config.load().io_max_bytes_per_second;
        let pause = self.throttle.lock().add(bytes as f64, rate, self.clock.moment());
        // A rate of 0 does not limit.
        if rate > 0.0 && !pause.is_zero() {
            self.stop.wait(pause);
        }
    }

    /// Makes a thread survey the logs soon, whether it pauses or cleans.
    pub fn request_survey(&self) {
        *self.next_survey.lock() = Moment::BOOT;
        self.stop.wake();
    }

    /// The body of the thread with this `number`.
    pub fn serve(&self, number: usize) {
        while !self.is_stopped() && number < self.config.load().running_threads() {
            let queued = if self.is_survey_due() { None } else { self.begin(Turn::Whole) };
            let job = queued.or_else(|| {
                self.survey();
                self.begin(Turn::Whole)
            });

            match job.filter(|job| self.has_current_settings(&job.log)) {
                // `work` has reported the error.
                Some(job) => drop(self.work(job)),
                None => drop(self.stop.wait(self.backoff())),
            }
        }
    }

    /// Surveys the logs, and cleans the first that needs it, on the calling thread.
    pub fn clean_next(&self) -> Result<Option<Cleaned>, String> {
        self.survey();
        while let Some(job) = self.begin(Turn::Whole) {
            if let Some(cleaned) = self.work(job)? {
                return Ok(Some(cleaned));
            }
        }
        Ok(None)
    }

    /// Cleans the small urgent logs in the middle of the turn of the log `interrupted`, if a survey is due.
    pub fn interrupt(&self, interrupted: &Log) {
        if !self.is_survey_due() {
            return;
        }

        self.survey();
        while let Some(job) = self.begin(Turn::Interruption).filter(|job| self.has_current_settings(&job.log))
        {
            // `work` has reported the error.
            drop(self.work(job));
            // The log would be closed as idle.
            interrupted.touch();
        }
    }

    /// Returns the logs that have been due for too long, with the longest delay first.
    pub fn delayed(&self) -> Vec<DelayedLog> {
        let mut delayed: Vec<_> = (self.schedule.lock().delays(self.clock.moment()))
            .map(|(partition, delay)| DelayedLog { partition: partition.clone(), delay })
            .collect();

        delayed.retain(|one| {
            let Some(log) = self.log(&one.partition) else { return false };
            let lag = duration_of(log.config_ref().max_compaction_lag_ms);
            let blocked_for = self.schedule.lock().blocked_for(&one.partition);
            one.delay > lag.clamp(TOLERATED_DELAY_MIN, TOLERATED_DELAY_MAX)
                || (blocked_for > TOLERATED_BLOCK_OF_REPLAYED && is_replayed(&log))
        });
        delayed.sort_by_key(|one| std::cmp::Reverse(one.delay));
        delayed
    }

    fn backoff(&self) -> Duration {
        duration_of(self.config.load().backoff_ms.max(1))
    }

    fn is_survey_due(&self) -> bool {
        self.clock.moment() >= *self.next_survey.lock()
    }

    /// Fills the schedule with the logs that are due (Kafka's `grabFilthiestCompactedLog`).
    fn survey(&self) {
        *self.next_survey.lock() = self.clock.moment() + self.backoff();
        self.planner.forget_deleted_logs();
        let mut logs: Vec<Arc<Log>> = self.logs.lock().values().cloned().collect();
        logs.retain(|log| log.config_ref().cleanup_compact);

        let mut held = self.obstacles.remaining();
        held.extend(self.schedule.lock().running().iter().cloned());
        let uncleanable = self.obstacles.uncleanable();
        // These logs are reported on their own, and do not count as delayed.
        logs.retain(|log| !uncleanable.contains(log.partition()));

        let mut due = Vec::new();
        let mut skipped = Vec::new();
        let mut ratio_max = 0.0f64;
        for log in logs.iter().take_while(|_| !self.is_stopped()) {
            if held.contains(log.partition()) || !is_usable(log) {
                skipped.push(log.partition().clone());
            } else if let Some(plan) = self.planner.plan(log, log.log_dir().is_full(), &self.stop) {
                ratio_max = ratio_max.max(plan.ratio());
                due.extend(due_log(log, &plan));
            }
        }

        let now = self.clock.moment();
        let mut schedule = self.schedule.lock();
        schedule.fill(due, &skipped, now);
        let delay_max = schedule.delays(now).map(|(_, delay)| delay).max().unwrap_or_default();
        events::CLEANER_DELAY_MAX_SECONDS.set(delay_max.as_secs_f64());
        events::CLEANER_DIRTY_RATIO_MAX.set(ratio_max);
        events::CLEANER_UNCLEANABLE_LOGS.set(uncleanable.len() as f64);
    }

    fn log(&self, partition: &TopicPartition) -> Option<Arc<Log>> {
        self.logs.lock().get(partition).cloned()
    }

    /// Takes the next log from the schedule.
    fn begin(&self, turn: Turn) -> Option<Job<'_>> {
        loop {
            let partition = match turn {
                Turn::Whole => self.schedule.lock().begin_turn(),
                Turn::Interruption => self.schedule.lock().begin_interruption(),
            }?;
            // The log may have been deleted since the survey, or its disk may have failed.
            match self.log(&partition).filter(|log| is_usable(log)) {
                Some(log) => return Some(Job { control: self, log, turn, outcome: Outcome::Unfinished }),
                None => self.schedule.lock().end_turn(&partition, Outcome::Unfinished),
            }
        }
    }

    /// Waits until etcd has confirmed the settings of the log (rule S16), and returns whether it has.
    fn has_current_settings(&self, log: &Log) -> bool {
        let mut confirmation = log.log_dir().confirm_settings();
        while let Err(error) = confirmation.try_recv() {
            if error == TryRecvError::Closed || self.is_stopped() {
                return false;
            }
            self.stop.wait(POLL_INTERVAL);
        }
        !self.is_stopped()
    }

    /// Carries out a job, and reports its result. Returns `None` if the log turned out not to be due.
    fn work(&self, mut job: Job<'_>) -> Result<Option<Cleaned>, String> {
        let result = catch_unwind(AssertUnwindSafe(|| self.roll_and_clean(&mut job)));
        match result.unwrap_or_else(|_| Err(Stopped::bad(0, 0, "the cleaner panicked"))) {
            Ok(cleaned) => Ok(cleaned.inspect(report_cleaned)),
            Err(stopped) => {
                self.report_stopped(&job.log, &stopped);
                Err(stopped.to_string())
            }
        }
    }

    fn roll_and_clean(&self, job: &mut Job<'_>) -> Result<Option<Cleaned>, Stopped> {
        let log = Arc::clone(&job.log);
        let is_disk_full = log.log_dir().is_full();
        // The log and its settings may have changed since the survey.
        let current_plan = || {
            self.planner.forget_plan(&log);
            let plan = self.planner.plan(&log, is_disk_full, &self.stop);
            if log.config_ref().cleanup_compact { plan } else { None }
        };

        let mut plan = current_plan();
        if plan.is_some_and(|plan| plan.rolls) {
            match self.roll(&log) {
                Ok(()) => plan = current_plan(),
                // Cleaning the sealed segments may free the space that the roll needs.
                Err(_) if plan.is_some_and(|plan| plan.should_clean(&log.config_ref())) => {}
                Err(stopped) => return Err(stopped),
            }
        }
        let Some(plan) = plan.filter(|plan| plan.should_clean(&log.config_ref())) else {
            if !plan.is_some_and(|plan| plan.is_blocked) {
                job.outcome = Outcome::CaughtUp;
            }
            return Ok(None);
        };

        debug!(
            partition = %log.partition(),
            first_dirty = plan.first_dirty,
            to = plan.first_uncleanable,
            ratio = plan.ratio(),
            "cleaning"
        );
        let cleaned = run::clean(&log, &plan, job.turn, self)?;
        if cleaned.end_offset >= plan.first_uncleanable {
            // A blocked log is cleaned only for its expired tombstones, and its dirty part still waits.
            job.outcome = if plan.is_blocked { Outcome::Unfinished } else { Outcome::CaughtUp };
        } else if job.turn == Turn::Whole {
            job.outcome = Outcome::TooManyKeys;
        }
        Ok(Some(cleaned))
    }

    /// Rolls the active segment, so that its records can be cleaned.
    fn roll(&self, log: &Arc<Log>) -> Result<(), Stopped> {
        // The log may be idle, or its disk full. Without preallocation, the new segment needs a few pages.
        let topic = TopicConfig { preallocate: false, ..TopicConfig::clone(&log.config()) };
        self.with_log(log, move |writing| writing.open()?.roll(&topic))??;
        self.planner.note_roll(log);

        // The last records of a busy log are still on their way to the replicas. Without this short wait,
        // their whole segment would stay dirty until the next survey.
        let end = log.active_base().unwrap_or_default();
        for _ in 0..COMMIT_POLLS_MAX {
            if log.last_stable_offset().get() >= end || self.stop.wait(POLL_INTERVAL) {
                break;
            }
        }
        Ok(())
    }

    fn report_stopped(&self, log: &Arc<Log>, stopped: &Stopped) {
        match stopped {
            Stopped::Aborted => {
                events::CLEANER_ABORTED_RUNS.count();
                // The cause may persist, so other logs are cleaned first.
                self.obstacles.postpone(log);
            }
            Stopped::Bad { segment, .. } => {
                self.obstacles.skip(log, *segment);
                events::CLEANER_FAILED_RUNS.count();
                error!(
                    partition = %log.partition(), error = %stopped,
                    "log cannot be cleaned and is skipped until this segment is replaced"
                );
            }
            Stopped::Unusable(_) => {
                events::CLEANER_FAILED_RUNS.count();
                warn!(partition = %log.partition(), error = %stopped, "log was not cleaned; retrying later");
                self.obstacles.postpone(log);
            }
        }
    }
}

/// A disk that hangs would hold the thread, and with it the logs of the other disks.
fn is_usable(log: &Log) -> bool {
    log.is_recovered() && log.log_dir().check().is_ok() && log.check_responsive().is_ok()
}

fn due_log(log: &Log, plan: &CleaningPlan) -> Option<DueLog> {
    let has_work = plan.rolls || plan.should_clean(&log.config_ref());
    (has_work || plan.is_blocked).then(|| DueLog {
        partition: log.partition().clone(),
        is_urgent: plan.is_urgent,
        has_work,
        is_blocked: plan.is_blocked,
        size_bytes: log.size_bytes(),
        dirty_ratio: plan.ratio(),
    })
}

fn report_cleaned(cleaned: &Cleaned) {
    let Cleaned { partition, keys, bytes_read, bytes_written, end_offset, elapsed } = cleaned;
    events::CLEANER_RUNS.count();
    events::CLEANER_READ_BYTES.add(*bytes_read as f64);
    events::CLEANER_WRITTEN_BYTES.add(*bytes_written as f64);
    events::CLEANER_LAST_RUN_SECONDS.set(elapsed.as_secs_f64());
    info!(%partition, end_offset, keys, bytes_read, bytes_written, ?elapsed, "log cleaned");
}

fn duration_of(ms: Millis) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or_default())
}
