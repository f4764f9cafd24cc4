//! What the supervisor remembers of one mirror between its rounds, and what it decides from that. It does no
//! I/O, and its callers pass in the time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ketcd_base::types::mirror::{MirrorChange, MirrorMark, Stop};
use ketcd_base::types::{Failing, Millis, Moment};
use ketcd_operations::client::incomplete::may_pass;
use ketcd_operations::client::no_leader;
use ketcd_operations::client::offsets::ByPartition;
use ketcd_operations::prelude::*;

use super::cursor::Cursor;
use super::job::{Ending, Job, Route, SharedTopic};
use crate::batches::Abandoned;
use crate::clusters::Mirror;
use crate::inspect::Inspection;
use crate::verdict::Verdict;

/// The longest pause before a partition that fails is inspected again. The first pauses are shorter.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(5);
/// The pause before a stopped partition is inspected again.
const STOPPED_PAUSE: Duration = Duration::from_secs(30);
/// A failure is reported only after this time, because each change of a leader causes a short one.
pub const QUIET_FAILURE: Duration = Duration::from_secs(5);
/// The time in a mark is renewed rarely, because each renewal is a write to etcd.
const RENEWAL_PAUSE_MS: i64 = 300_000;
const RENEWAL_PAUSE_PER_TOPIC_MS: i64 = 2_000;
const RENEWAL_PAUSE_MIN_MS: i64 = 2_000;

/// The copy of one topic. Dropping it ends its jobs.
#[derive(Debug, Default)]
pub struct TopicCopy {
    pub shared: Arc<SharedTopic>,
    /// Warnings about the settings of the source's topic. It is `None` until the settings were read.
    pub setting_warnings: Option<Vec<Error>>,
    partitions: BTreeMap<i32, PartitionCopy>,
}

impl TopicCopy {
    /// The latest job of each partition, which may have ended.
    pub fn jobs(&self) -> impl Iterator<Item = (i32, Option<&Arc<Job>>)> {
        self.partitions.iter().map(|(index, copy)| (*index, copy.job.as_ref()))
    }

    /// Takes note of the jobs that have ended or have a new route, among the first `partitions` of `mirror`.
    /// Returns the changes that the mark needs.
    pub fn review(
        &mut self,
        mirror: &Mirror,
        partitions: usize,
        routes: &ByPartition<Route>,
        now: Moment,
    ) -> Vec<MirrorChange> {
        let mut changes = Vec::new();
        for index in (0..).take(partitions) {
            let route = routes.get(&(mirror.name.clone(), index));
            changes.extend(self.partitions.entry(index).or_default().review(index, route, &mirror.mark, now));
        }
        changes
    }

    /// Returns the change that renews the time in `mark`, if that is due for one of this many `topics`. The
    /// mark of a compacted topic is renewed sooner, because a restart takes its age for time spent behind.
    /// Another retention of tombstones is written at once.
    pub fn renewal(&self, mark: &MirrorMark, topics: usize) -> Option<MirrorChange> {
        let topics = i64::try_from(topics).unwrap_or(i64::MAX);
        let usual_ms = RENEWAL_PAUSE_MS.max(RENEWAL_PAUSE_PER_TOPIC_MS.saturating_mul(topics));
        let retention = *self.shared.tombstone_retention.lock();
        let at_ms = synced_ms(self.jobs().map(|(_, job)| job)).unwrap_or(0).max(mark.synced_ms);
        let tombstone_retention_ms = retention.since(at_ms);
        let pause_ms = (tombstone_retention_ms.unwrap_or(i64::MAX) / 4).clamp(RENEWAL_PAUSE_MIN_MS, usual_ms);

        let is_due =
            at_ms - mark.synced_ms >= pause_ms || tombstone_retention_ms != mark.tombstone_retention_ms;
        (is_due && retention.is_known()).then_some(MirrorChange::Synced { at_ms, tombstone_retention_ms })
    }

    /// Whether `partition` needs an inspection at the time `now`.
    pub fn is_due(&self, partition: i32, now: Moment) -> bool {
        self.partitions.get(&partition).and_then(PartitionCopy::inspect_at).is_some_and(|at| at <= now)
    }

    /// When the next partition needs an inspection.
    pub fn next_inspection(&self) -> Option<Moment> {
        self.partitions.values().filter_map(PartitionCopy::inspect_at).min()
    }

    /// Takes the `inspections` of this mirror. Returns the changes that its mark needs, and the partitions
    /// that may continue once the mark has these changes.
    pub fn inspected(
        &mut self,
        mirror: &Mirror,
        inspections: &mut ByPartition<Outcome<Inspection>>,
        now: Moment,
    ) -> (Vec<MirrorChange>, Vec<(i32, Inspection)>) {
        let mut changes = Vec::new();
        let mut continuing = Vec::new();
        for (&partition, copy) in &mut self.partitions {
            match inspections.remove(&(mirror.name.clone(), partition)) {
                None => {}
                Some(Err(error)) => copy.fail(error, now),
                Some(Ok(Inspection { verdict: Verdict::Stop(stop), .. })) => {
                    changes.extend(copy.stop(partition, stop, &mirror.mark, now));
                }
                Some(Ok(inspection)) => {
                    if let Verdict::Lost(offsets) = &inspection.verdict {
                        changes.push(MirrorChange::Lost { partition, offsets: offsets.clone() });
                    }
                    continuing.push((partition, inspection));
                }
            }
        }
        (changes, continuing)
    }

    /// Begins a job for an inspected partition, which the caller hands to a lane. A partition without a
    /// `route` fails instead.
    pub fn begin(
        &mut self,
        mirror: &Mirror,
        (partition, inspection): (i32, Inspection),
        abandoned: Vec<Abandoned>,
        route: Option<Route>,
        now: Moment,
    ) -> Option<Arc<Job>> {
        let copy = self.partitions.get_mut(&partition)?;
        let Some(route) = route else {
            copy.fail(no_leader(&mirror.name, partition), now);
            return None;
        };

        let synced_ms = copy.synced_ms(&inspection, &mirror.mark);
        let cursor = Cursor::new(inspection.mirror, inspection.source, synced_ms, abandoned);
        let job = Arc::new(Job::new(Arc::clone(&self.shared), &mirror.mark, route, cursor));
        copy.job = Some(Arc::clone(&job));
        copy.is_copying = true;
        Some(job)
    }

    pub fn fail(&mut self, partition: i32, error: Error, now: Moment) {
        self.partitions.entry(partition).or_default().fail(error, now);
    }

    /// Returns one problem for all partitions of `topic` whose failure has lasted until `now`.
    pub fn problem(&self, topic: &str, now: Moment) -> Option<Error> {
        let mut failing = self.partitions.iter().filter_map(|(index, copy)| {
            let Cause { error, .. } = copy.failing.lasting_cause(QUIET_FAILURE, now)?;
            Some((index, error))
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
        for job in self.jobs().filter_map(|(_, job)| job) {
            job.end(Ending::Recalled);
        }
    }
}

/// The time as of which all partitions with these `jobs` are in sync. It is unknown if one has no job yet.
pub fn synced_ms<'a>(jobs: impl Iterator<Item = Option<&'a Arc<Job>>>) -> Option<Millis> {
    // `None` is less than any time.
    jobs.map(|job| Some(job?.cursor.lock().synced_ms())).min().flatten()
}

/// The copy of one partition.
#[derive(Debug, Default)]
struct PartitionCopy {
    /// The latest job. It is kept after its end, because it knows the last lag.
    job: Option<Arc<Job>>,
    /// Whether `job` was still running at the last review.
    is_copying: bool,
    failing: Failing<Cause>,
    inspect_at: Moment,
}

/// Why the copy of a partition has failed.
#[derive(Debug, PartialEq)]
struct Cause {
    /// The end of the mirror at the failure.
    mirror_end: i64,
    error: Error,
}

impl PartitionCopy {
    /// Compares the job with the current `route` and with the `mark`. Returns the change that the mark needs.
    fn review(
        &mut self,
        partition: i32,
        route: Option<&Route>,
        mark: &MirrorMark,
        now: Moment,
    ) -> Option<MirrorChange> {
        if !self.is_copying {
            return None;
        }
        let job = self.job.as_ref()?;
        if route != Some(&job.route) {
            // A new leader may lack records, on either side.
            job.end(Ending::Recalled);
        }

        let ending = job.ending();
        let cursor = job.cursor.lock().clone();
        self.is_copying = ending.is_none();
        let has_got_past = |end| cursor.mirror_end() > end || (cursor.lag() == 0 && ending.is_none());
        if self.failing.cause().is_some_and(|cause| has_got_past(cause.mirror_end)) {
            self.failing.end();
        }
        let is_resumed = mark.stopped.get(&partition).is_some_and(|stop| has_got_past(stop.mirror_end));

        match ending {
            Some(Ending::Stopped(stop)) => return self.stop(partition, stop, mark, now),
            Some(Ending::Failed(error)) => self.fail(error, now),
            Some(Ending::Recalled) | None => {}
        }
        is_resumed.then_some(MirrorChange::Resumed { partition })
    }

    /// When the partition needs an inspection, or `None` while it is being copied.
    fn inspect_at(&self) -> Option<Moment> {
        (!self.is_copying).then_some(self.inspect_at)
    }

    /// The time as of which the partition is in sync. The last job knows a later time than the mark, unless
    /// the mirror has lost records since.
    fn synced_ms(&self, inspection: &Inspection, mark: &MirrorMark) -> Millis {
        let last = self.job.as_ref().map(|job| job.cursor.lock().clone());
        match last {
            Some(cursor) if cursor.mirror_end() <= inspection.mirror.end => {
                cursor.synced_ms().max(mark.synced_ms)
            }
            _ => mark.synced_ms,
        }
    }

    fn fail(&mut self, error: Error, now: Moment) {
        let mirror_end = self.job.as_ref().map_or(0, |job| job.cursor.lock().mirror_end());
        self.failing.note(Cause { mirror_end, error }, now);
        self.inspect_at = now + (self.failing.lasted(now) / 2).min(RETRY_PAUSE_MAX);
    }

    fn stop(&mut self, partition: i32, stop: Stop, mark: &MirrorMark, now: Moment) -> Option<MirrorChange> {
        self.failing.end();
        self.inspect_at = now + STOPPED_PAUSE;
        let is_new = mark.stopped.get(&partition) != Some(&stop);
        is_new.then_some(MirrorChange::Stopped { partition, stop })
    }
}
