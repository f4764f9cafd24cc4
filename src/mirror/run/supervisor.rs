//! Keeps the mirrors and their jobs in line with the metadata of both clusters.
//!
//! Each round reads the topics of both clusters, creates what is missing, and looks at the jobs. It inspects
//! each partition without a running job, writes what it finds into the marks, and only then begins new jobs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ketcd_base::types::mirror::MirrorChange;
use ketcd_base::types::{Clock, Failing, Moment, TopicId};
use ketcd_operations::client::incomplete::may_pass;
use ketcd_operations::client::offsets::{ByPartition, END, Isolation};
use ketcd_operations::prelude::*;

use super::copy::{QUIET_FAILURE, TopicCopy};
use super::job::Ending;
use super::lanes::Lanes;
use super::progress::{Progress, Published};
use super::reporter::{Event, Reporter};
use super::round::Round;
use super::{RunOptions, creation, times};
use crate::clusters::{Clusters, Mirror, Original, loss};
use crate::inspect::{Inspection, abandoned_transactions, inspect};
use crate::verdict::Verdict;
use crate::{late, settings};

/// The pauses grow with the metadata that is read, to spare a large source.
const ROUND_PAUSE: Duration = Duration::from_secs(2);
const ROUND_PAUSE_PER_PARTITION: Duration = Duration::from_millis(1);
/// The shortest pause, which applies while partitions wait for an inspection.
const ROUND_PAUSE_MIN: Duration = Duration::from_millis(200);
/// The pause between two thorough rounds, which also compare the settings and the ends of all mirrors.
const THOROUGH_PAUSE: Duration = Duration::from_secs(5);
const THOROUGH_PAUSE_PER_TOPIC: Duration = Duration::from_millis(50);

pub struct Supervisor<'a> {
    clusters: Clusters,
    options: &'a RunOptions,
    progress: &'a Progress,
    reporter: Reporter<'a>,
    lanes: Lanes,
    clock: Clock,
    /// By the id of the mirror, so that a mirror that was deleted and created again starts afresh.
    copies: BTreeMap<TopicId, TopicCopy>,
    /// The promoted topics that the user was told about.
    promoted: BTreeSet<String>,
    /// The missing mirrors whose creation fails. Each round finds the causes again, so they are not kept.
    failing_creations: BTreeMap<String, Failing<()>>,
    thorough_round_at: Moment,
    /// The problems that only a thorough round finds again, such as settings that cannot be copied.
    thorough_problems: Vec<Error>,
}

impl<'a> Supervisor<'a> {
    pub fn new(
        clusters: Clusters,
        options: &'a RunOptions,
        progress: &'a Progress,
        reporter: Reporter<'a>,
        lanes: Lanes,
    ) -> Self {
        Self {
            clusters,
            options,
            progress,
            reporter,
            lanes,
            clock: Clock::system(),
            copies: BTreeMap::new(),
            promoted: BTreeSet::new(),
            failing_creations: BTreeMap::new(),
            thorough_round_at: Moment::BOOT,
            thorough_problems: Vec::new(),
        }
    }

    pub async fn run(mut self) {
        loop {
            self.clusters.forget_failures();
            let pause = match self.round().await {
                Ok(pause) => pause,
                Err(error) => {
                    self.reporter.fail_round(error);
                    self.clusters.reconnect().await;
                    ROUND_PAUSE
                }
            };

            tokio::time::sleep(ROUND_PAUSE_MIN).await;
            self.lanes.wait_for_ended_job(pause.saturating_sub(ROUND_PAUSE_MIN)).await;
        }
    }

    /// Returns the pause before the next round.
    async fn round(&mut self) -> Outcome<Duration> {
        let mut round = Round::read(&mut self.clusters, &self.options.topics).await?;
        self.forget_what_is_gone(&round);
        self.create_mirrors(&mut round).await?;
        self.add_partitions(&mut round).await;

        let is_thorough = self.clock.moment() >= self.thorough_round_at;
        if is_thorough {
            let pause = THOROUGH_PAUSE + times(THOROUGH_PAUSE_PER_TOPIC, round.mirrors.len());
            self.thorough_round_at = self.clock.moment() + pause;
            self.thorough_problems.clear();
            self.recall_shortened(&round).await;
            let late = late::records_at_source(&mut self.clusters, &round.source, &round.promoted).await?;
            self.thorough_problems.extend(late);
        }
        self.copy_settings(&round, is_thorough).await?;

        self.review_jobs(&mut round).await;
        let due = self.due_for_inspection(&round);
        let inspections = inspect(&mut self.clusters, &round.source, &due).await;
        self.resume(&mut round, inspections).await;

        let pause = self.pause_after(&round);
        self.report(round);
        Ok(pause)
    }

    /// Ends the jobs of the mirrors that were promoted or deleted, and the lanes of the brokers that have
    /// left.
    fn forget_what_is_gone(&mut self, round: &Round) {
        let ids: BTreeSet<TopicId> = round.mirrors.iter().map(Mirror::id).collect();
        self.copies.retain(|id, _| ids.contains(id));
        self.lanes.keep_only(round.source_addresses.values());

        for name in round.promoted.difference(&self.promoted) {
            self.reporter.tell(Event::Note(format!("{name}: no longer copied, because it was promoted")));
        }
        self.promoted.clone_from(&round.promoted);
    }

    /// Creates the mirrors that are missing. The next round finds them.
    async fn create_mirrors(&mut self, round: &mut Round) -> Outcome {
        let created = creation::create_mirrors(
            &mut self.clusters,
            &round.source.cluster_id,
            &round.missing,
            self.options,
        );
        let outcomes = created.await?;

        let now = self.clock.moment();
        let mut earlier_failures = std::mem::take(&mut self.failing_creations);
        for (name, outcome) in outcomes {
            match outcome {
                Ok(()) => {
                    round.has_changed = true;
                    self.reporter.tell(Event::Note(format!("{name}: created the mirror")));
                }
                Err(error) => {
                    let mut failing = earlier_failures.remove(&name).unwrap_or_default();
                    failing.note((), now);
                    // The partitions of a topic that the source has just created may lack their leaders.
                    if failing.lasted(now) >= QUIET_FAILURE || !may_pass(&error) {
                        let cause = format!("{name}: the mirror cannot be created now: {}", error.cause);
                        round.problems.push(Error { cause, ..error });
                    }
                    self.failing_creations.insert(name, failing);
                }
            }
        }
        Ok(())
    }

    async fn add_partitions(&mut self, round: &mut Round) {
        let mut outcomes = Vec::new();
        for (mirror, original) in round.with_originals() {
            let total = original.partitions.len();
            if total > mirror.topic.partitions.len() {
                let added = creation::extend(&mut self.clusters.target, &mirror.name, total).await;
                outcomes
                    .push(added.map(|()| format!("{}: the mirror now has {total} partitions", mirror.name)));
            }
        }

        for outcome in outcomes {
            match outcome {
                Ok(note) => {
                    round.has_changed = true;
                    self.reporter.tell(Event::Note(note));
                }
                Err(error) => round.problems.push(error),
            }
        }
    }

    /// Ends the jobs whose mirror has lost acknowledged records, for example in a restore from a snapshot.
    /// The next Produce request would show that too, but the partition may be idle.
    async fn recall_shortened(&mut self, round: &Round) {
        // ORDER: the jobs go on during the request, so their ends are taken before it.
        let jobs = self.copies.values().flat_map(TopicCopy::jobs).filter_map(|(_, job)| job);
        let acknowledged: Vec<_> = jobs.map(|job| (job, job.cursor.lock().mirror_end())).collect();
        let topics: Vec<_> = round.mirrors.iter().map(|mirror| mirror.topic.clone()).collect();
        let ends = self.clusters.target.offsets_of(&topics, END, Isolation::ReadUncommitted).await;

        for (job, acknowledged) in acknowledged {
            if matches!(ends.get(&job.route.target.key()), Some(Ok(end)) if *end < acknowledged) {
                job.end(Ending::Recalled);
            }
        }
    }

    /// Copies the settings of the mirrors that are new to this process, or of all mirrors in a thorough
    /// round.
    async fn copy_settings(&mut self, round: &Round, is_thorough: bool) -> Outcome {
        let mirrors = round.with_originals().map(|(mirror, _)| mirror);
        let mirrors: Vec<&Mirror> =
            mirrors.filter(|mirror| is_thorough || !self.has_settings(mirror)).collect();
        let read = settings::copy(&mut self.clusters, &mirrors, &mut self.thorough_problems).await?;

        for mirror in mirrors {
            let Some(settings) = read.get(&mirror.name) else { continue };
            let copy = self.copies.entry(mirror.id()).or_default();
            let kept_ms = settings.tombstone_retention_ms();
            copy.shared.tombstone_retention.lock().note(kept_ms, self.clock.now_ms(), &mirror.mark);
            copy.setting_warnings = Some(settings.warnings(&mirror.name).collect());
        }
        Ok(())
    }

    fn has_settings(&self, mirror: &Mirror) -> bool {
        self.copies.get(&mirror.id()).is_some_and(|copy| copy.setting_warnings.is_some())
    }

    /// Takes note of the jobs that have ended, and renews the time in the marks.
    async fn review_jobs(&mut self, round: &mut Round) {
        let topics = round.mirrors.len();
        for mirror in &mut round.mirrors {
            let mut partitions = mirror.topic.partitions.len();
            if let Original::Found(original) = round.source.original_of(mirror) {
                // An operator may have added partitions that the source lacks.
                partitions = partitions.min(original.partitions.len());
            }

            let copy = self.copies.entry(mirror.id()).or_default();
            let mut changes = copy.review(mirror, partitions, &round.routes, self.clock.moment());
            changes.extend(copy.renewal(&mirror.mark, topics));
            round.problems.extend(change_mark(&mut self.clusters.target, mirror, &changes).await.err());
        }
    }

    /// Returns the mirrors with only the partitions that need an inspection now.
    fn due_for_inspection(&self, round: &Round) -> Vec<Mirror> {
        let now = self.clock.moment();
        let mut due = Vec::new();
        for mirror in &round.mirrors {
            // Without the source's settings, a job could not tell whether it may miss tombstones.
            let is_recreated = matches!(round.source.original_of(mirror), Original::Recreated);
            let is_ready = is_recreated || self.has_settings(mirror);
            let Some(copy) = self.copies.get(&mirror.id()) else { continue };

            if is_ready && copy.next_inspection().is_some_and(|at| at <= now) {
                let mut part = mirror.clone();
                part.topic.partitions.retain(|partition| copy.is_due(partition.partition_index, now));
                due.push(part);
            }
        }
        due
    }

    /// Writes the losses and stops that `inspections` show into the marks, and begins the other partitions.
    async fn resume(&mut self, round: &mut Round, mut inspections: ByPartition<Outcome<Inspection>>) {
        let now = self.clock.moment();
        for mirror in &mut round.mirrors {
            let Some(copy) = self.copies.get_mut(&mirror.id()) else { continue };
            let (changes, continuing) = copy.inspected(mirror, &mut inspections, now);
            // ORDER: the mark has a loss before a job fills its gap, which would look like compaction later.
            let changed = change_mark(&mut self.clusters.target, mirror, &changes).await;
            let abandoned = abandoned_transactions(&mut self.clusters.target, mirror, &continuing).await;

            for (partition, inspection) in continuing {
                let abandoned = match &abandoned {
                    Ok(abandoned) => abandoned.get(&partition).cloned().unwrap_or_default(),
                    Err(error) => {
                        copy.fail(partition, error.clone(), now);
                        continue;
                    }
                };
                if let Verdict::Lost(offsets) = &inspection.verdict {
                    if let Err(error) = &changed {
                        copy.fail(partition, error.clone(), now);
                        continue;
                    }
                    self.reporter.tell(Event::Problem(loss(&mirror.name, partition, offsets)));
                }
                let route = round.routes.remove(&(mirror.name.clone(), partition));
                if let Some(job) = copy.begin(mirror, (partition, inspection), abandoned, route, now) {
                    self.lanes.start(job);
                }
            }
            round.problems.extend(changed.err());
        }
    }

    fn pause_after(&self, round: &Round) -> Duration {
        if round.has_changed {
            return Duration::ZERO;
        }
        let partitions = round.source.topics.values().map(|topic| topic.partitions.len()).sum();
        let regular = ROUND_PAUSE + times(ROUND_PAUSE_PER_PARTITION, partitions);

        let ready = self.copies.values().filter(|copy| copy.setting_warnings.is_some());
        let next = ready.filter_map(TopicCopy::next_inspection).min();
        next.map_or(regular, |at| (at - self.clock.moment()).min(regular))
    }

    fn report(&mut self, round: Round) {
        let now = self.clock.moment();
        let mut problems = round.problems;
        problems.extend(self.thorough_problems.iter().cloned());
        let mut published = BTreeMap::new();
        for mirror in round.mirrors {
            let Some(copy) = self.copies.get(&mirror.id()) else { continue };
            problems.extend(copy.problem(&mirror.name, now));
            problems.extend(copy.setting_warnings.iter().flatten().cloned());
            problems.extend(mirror.stops());
            published.insert(mirror.name, Published::new(mirror.mark, copy));
        }

        self.progress.publish(published);
        self.reporter.finish_round(problems);
    }
}

/// Writes `changes` to the target, and applies them to the mark in `mirror`.
async fn change_mark(target: &mut Cluster, mirror: &mut Mirror, changes: &[MirrorChange]) -> Outcome {
    if changes.is_empty() {
        return Ok(());
    }

    mirror.change_mark(target, changes).await?;
    if let Some(changed) = changes.iter().try_fold(mirror.mark.clone(), |mark, change| mark.changed(change)) {
        mirror.mark = changed;
    }
    Ok(())
}
