//! What the supervisor remembers of one mirror between its rounds. It does no I/O.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ketcd_admin::client::incomplete::may_pass;
use ketcd_admin::prelude::*;
use ketcd_base::types::Millis;
use ketcd_base::types::mirror::{MirrorChange, MirrorMark, Stop};

use super::cursor::Cursor;
use super::job::{Ending, Job, Route, SharedTopic};
use crate::inspect::Inspection;
use crate::verdict::Verdict;

/// The longest pause before a partition that fails is inspected again. The first pauses are shorter.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(5);
/// The pause before a stopped partition is inspected again.
const STOPPED_PAUSE: Duration = Duration::from_secs(30);
/// A failure that may pass is reported only after this time, because each change of a leader causes one.
const QUIET_FAILURE: Duration = Duration::from_secs(5);

/// The copy of one topic.
#[derive(Debug, Default)]
pub struct TopicCopy {
    pub shared: Arc<SharedTopic>,
    /// Warnings about the settings of the source's topic. It is `None` until the settings were read.
    pub setting_warnings: Option<Vec<Error>>,
    pub partitions: BTreeMap<i32, PartitionCopy>,
}

impl TopicCopy {
    /// The time as of which all partitions are in sync, if all are being copied.
    pub fn synced_ms(&self) -> Option<Millis> {
        let of_partition = |copy: &PartitionCopy| Some(copy.job.as_ref()?.cursor.lock().synced_ms());
        // `None` is less than any time.
        self.partitions.values().map(of_partition).min().flatten()
    }

    /// Returns one problem for all partitions of `topic` whose failure has lasted until `now`.
    pub fn problem(&self, topic: &str, now: Duration) -> Option<Error> {
        let mut failing = self.partitions.iter().filter_map(|(index, copy)| {
            let Failure { since, error, .. } = copy.failure.as_ref()?;
            let lasts = now.saturating_sub(*since) >= QUIET_FAILURE;
            lasts.then_some((index, error))
        });
        let (first, error) = failing.next()?;

        let partitions =
            words::count_with_first(failing.count() + 1, "partition", format!("{topic}-{first}"));
        let cause = format!("{topic}: {partitions} cannot be copied now: {}", error.cause);
        let remedies = if may_pass(error) { Vec::new() } else { error.remedies.clone() };
        Some(Error { cause, remedies, ..error.clone() })
    }
}

impl Drop for TopicCopy {
    fn drop(&mut self) {
        for job in self.partitions.values().filter_map(|copy| copy.job.as_ref()) {
            job.end(Ending::Recalled);
        }
    }
}

/// The copy of one partition.
#[derive(Debug, Default)]
pub struct PartitionCopy {
    /// The latest job. It is kept after its end, because it knows the last lag.
    pub job: Option<Arc<Job>>,
    /// Whether the end of `job` was taken into account.
    has_noted_ending: bool,
    failure: Option<Failure>,
    inspect_at: Duration,
}

#[derive(Debug)]
struct Failure {
    /// When the first of the consecutive failures happened.
    since: Duration,
    /// The end of the mirror at the last failure.
    mirror_end: i64,
    error: Error,
}

impl PartitionCopy {
    /// Compares the job with the current `route` and with the `mark`, at the time `now`. Returns the change
    /// that the mark needs for `partition`.
    pub fn review(
        &mut self,
        partition: i32,
        route: Option<&Route>,
        mark: &MirrorMark,
        now: Duration,
    ) -> Option<MirrorChange> {
        let job = Arc::clone(self.job.as_ref().filter(|_| !self.has_noted_ending)?);
        if route != Some(&job.route) {
            // A new leader may lack records, on either side.
            job.end(Ending::Recalled);
        }

        let ending = job.ending();
        self.has_noted_ending = ending.is_some();
        let cursor = job.cursor.lock().clone();
        let is_past = |end| cursor.mirror_end() > end || (cursor.lag() == 0 && ending.is_none());
        self.failure.take_if(|failure| is_past(failure.mirror_end));
        let is_resumed = mark.stopped.get(&partition).is_some_and(|stop| is_past(stop.mirror_end));

        match ending {
            Some(Ending::Stopped(stop)) => return self.stop(partition, stop, mark, now),
            Some(Ending::Failed(error)) => self.fail(error, now),
            Some(Ending::Recalled) | None => {}
        }
        is_resumed.then_some(MirrorChange::Resumed { partition })
    }

    /// When the partition needs an inspection, or `None` while it is being copied.
    pub fn inspect_at(&self) -> Option<Duration> {
        (self.job.is_none() || self.has_noted_ending).then_some(self.inspect_at)
    }

    /// Returns the change that the mark needs after an inspection. The copy may go on if this leaves
    /// `inspection` with another verdict than a stop, and the mark has been changed.
    pub fn inspected(
        &mut self,
        partition: i32,
        inspection: &Inspection,
        mark: &MirrorMark,
        now: Duration,
    ) -> Option<MirrorChange> {
        match &inspection.verdict {
            Verdict::Continue => None,
            Verdict::Lost(offsets) => Some(MirrorChange::Lost { partition, offsets: offsets.clone() }),
            Verdict::Stop(stop) => self.stop(partition, *stop, mark, now),
        }
    }

    /// Begins a job, which the caller hands to a lane.
    pub fn begin(&mut self, job: Job) -> Arc<Job> {
        self.has_noted_ending = false;
        Arc::clone(self.job.insert(Arc::new(job)))
    }

    /// The cursor with which a job continues after `inspection`.
    pub fn cursor_after(&self, inspection: &Inspection, mark: &MirrorMark) -> Cursor {
        // The last job knows a later time than the mark, unless the mirror has lost records since.
        let known = self.job.as_ref().map(|job| job.cursor.lock().clone());
        let known = known.filter(|cursor| cursor.mirror_end() <= inspection.mirror.end);
        let synced_ms = known.map_or(mark.synced_ms, |cursor| cursor.synced_ms().max(mark.synced_ms));
        Cursor::new(inspection.mirror, inspection.source, synced_ms)
    }

    pub fn fail(&mut self, error: Error, now: Duration) {
        let since = self.failure.as_ref().map_or(now, |failure| failure.since);
        let mirror_end = self.job.as_ref().map_or(0, |job| job.cursor.lock().mirror_end());
        self.failure = Some(Failure { since, mirror_end, error });
        self.inspect_at = now + (now.saturating_sub(since) / 2).min(RETRY_PAUSE_MAX);
    }

    fn stop(&mut self, partition: i32, stop: Stop, mark: &MirrorMark, now: Duration) -> Option<MirrorChange> {
        self.failure = None;
        self.inspect_at = now + STOPPED_PAUSE;
        let is_new = mark.stopped.get(&partition) != Some(&stop);
        is_new.then_some(MirrorChange::Stopped { partition, stop })
    }
}
