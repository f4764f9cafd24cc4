//! Keeps the mirrors and their jobs in line with the metadata of both clusters.
//!
//! Each round reads the topics of both clusters, creates what is missing, and looks at the jobs. It inspects
//! each partition without a running job, writes what it finds into the marks, and only then begins new jobs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ketcd_admin::client::offsets::ByPartition;
use ketcd_admin::client::{address_of, no_leader};
use ketcd_admin::prelude::*;
use ketcd_base::types::mirror::MirrorChange;
use ketcd_base::types::{Clock, TopicId};

use super::copy::TopicCopy;
use super::job::{Job, Route};
use super::lanes::Lanes;
use super::progress::{Progress, Published};
use super::reporter::{Event, Reporter};
use super::{RunOptions, creation};
use crate::clusters::{Clusters, Mirror, Original, SourceTopics, TargetTopics};
use crate::fetch::Place;
use crate::inspect::{Inspection, inspect};
use crate::settings;
use crate::verdict::Verdict;

/// The pauses between rounds grow with the metadata that a round reads, to spare a large source.
const ROUND_PAUSE: Duration = Duration::from_secs(2);
const ROUND_PAUSE_PER_PARTITION: Duration = Duration::from_millis(1);
/// The shortest pause, which applies while partitions wait for an inspection.
const ROUND_PAUSE_MIN: Duration = Duration::from_millis(200);
const SETTINGS_PAUSE: Duration = Duration::from_secs(5);
const SETTINGS_PAUSE_PER_TOPIC: Duration = Duration::from_millis(50);
/// The time in a mark is renewed rarely, because each renewal is a write to etcd.
const SYNCED_PAUSE_MS: i64 = 300_000;
const SYNCED_PAUSE_PER_TOPIC_MS: i64 = 2_000;
const SYNCED_PAUSE_MIN_MS: i64 = 2_000;

pub struct Supervisor<'a> {
    clusters: Clusters,
    options: &'a RunOptions,
    progress: &'a Progress,
    reporter: Reporter<'a>,
    lanes: Lanes,
    clock: Clock,
    /// By the id of the mirror, so that a mirror that was deleted and created again begins anew.
    copies: BTreeMap<TopicId, TopicCopy>,
    /// The ordinary topics of the target that have the name of a chosen topic. The user was told about them.
    left_alone: BTreeSet<String>,
    settings_due_at: Duration,
    setting_problems: Vec<Error>,
}

/// What one round has read, and what it has found wrong so far.
struct Round {
    source: SourceTopics,
    /// The chosen mirrors whose source has a topic of their name.
    mirrors: Vec<Mirror>,
    routes: ByPartition<Route>,
    problems: Vec<Error>,
    /// The metadata was changed, so the next round follows at once.
    has_changed: bool,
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
            left_alone: BTreeSet::new(),
            settings_due_at: Duration::ZERO,
            setting_problems: Vec::new(),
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
        let mut round = self.read_topics().await?;
        self.copies.retain(|id, _| round.mirrors.iter().any(|mirror| mirror.id() == *id));
        self.add_partitions(&mut round).await;
        self.copy_settings(&mut round).await?;

        let due = self.review_jobs(&mut round).await;
        let mut inspections = inspect(&mut self.clusters, &round.source, &due).await;
        self.resume(&mut round, &mut inspections).await;

        let pause = if round.has_changed { Duration::ZERO } else { self.pause_after(&round) };
        self.report(round);
        Ok(pause)
    }

    /// Reads the topics of both clusters, and creates the mirrors that are missing. The next round finds them.
    async fn read_topics(&mut self) -> Outcome<Round> {
        let chosen = &self.options.topics;
        let source = SourceTopics::read(&mut self.clusters.source).await?;
        let target = TargetTopics::read(&mut self.clusters.target, &|name| chosen.has(name)).await?;
        let source_addresses = addresses(&self.clusters.source);
        let target_addresses = addresses(&self.clusters.target);
        self.lanes.keep_only(source_addresses.values());

        let mut missing: BTreeMap<_, _> = source.topics.iter().filter(|(name, _)| chosen.has(name)).collect();
        self.leave_alone(target.ordinary.iter().filter(|name| missing.remove(name).is_some()));
        for name in target.mirrors.iter().map(|mirror| &mirror.name).chain(target.unknown.keys()) {
            missing.remove(name);
        }
        let missing: Vec<_> = missing.into_values().filter(|it| !it.partitions.is_empty()).cloned().collect();

        let problems = target.unknown.into_values().collect();
        let mut round =
            Round { source, mirrors: Vec::new(), routes: BTreeMap::new(), problems, has_changed: false };
        for mirror in target.mirrors {
            match round.source.original_of(&mirror) {
                Original::Found(original) => {
                    round.routes.extend(routes(original, &source_addresses, &mirror, &target_addresses));
                    round.mirrors.push(mirror);
                }
                Original::Recreated => round.mirrors.push(mirror),
                Original::Missing => round.problems.push(mirror.missing_in_source()),
                Original::InOtherCluster => round.problems.push(mirror.of_other_cluster(&round.source)),
            }
        }
        self.create(&missing, &mut round).await?;
        Ok(round)
    }

    fn leave_alone<'n>(&mut self, names: impl Iterator<Item = &'n String>) {
        let names: BTreeSet<String> = names.cloned().collect();
        for name in names.difference(&self.left_alone) {
            let note = format!("{name}: not copied, because the target's topic was promoted or is no mirror");
            self.reporter.tell(Event::Note(note));
        }
        self.left_alone = names;
    }

    async fn create(&mut self, originals: &[MetadataResponseTopic], round: &mut Round) -> Outcome {
        let factor = self.options.replication_factor;
        let outcomes =
            creation::create_mirrors(&mut self.clusters, &round.source.cluster_id, originals, factor);
        for (name, outcome) in outcomes.await? {
            match outcome {
                Ok(()) => {
                    round.has_changed = true;
                    self.reporter.tell(Event::Note(format!("{name}: created the mirror")));
                }
                Err(error) => {
                    let cause = format!("{name}: the mirror cannot be created now: {}", error.cause);
                    round.problems.push(Error { cause, ..error });
                }
            }
        }
        Ok(())
    }

    async fn add_partitions(&mut self, round: &mut Round) {
        for mirror in &round.mirrors {
            let Original::Found(original) = round.source.original_of(mirror) else { continue };
            let total = original.partitions.len();
            if total <= mirror.topic.partitions.len() {
                continue;
            }

            match creation::extend(&mut self.clusters.target, &mirror.name, original).await {
                Ok(()) => {
                    round.has_changed = true;
                    self.reporter
                        .tell(Event::Note(format!("{}: the mirror now has {total} partitions", mirror.name)));
                }
                Err(error) => round.problems.push(error),
            }
        }
    }

    /// Copies the settings of all mirrors when that is due, and the settings of a new mirror at once.
    async fn copy_settings(&mut self, round: &mut Round) -> Outcome {
        let now = self.clock.elapsed();
        let is_due = now >= self.settings_due_at;
        let was_read =
            |mirror: &Mirror| self.copies.get(&mirror.id()).is_some_and(|it| it.setting_warnings.is_some());
        let found =
            round.mirrors.iter().filter(|it| matches!(round.source.original_of(it), Original::Found(_)));
        let mirrors: Vec<&Mirror> = found.filter(|mirror| is_due || !was_read(mirror)).collect();
        if is_due {
            self.setting_problems.clear();
            self.settings_due_at = now + SETTINGS_PAUSE + times(SETTINGS_PAUSE_PER_TOPIC, mirrors.len());
        }

        let names: Vec<&str> = mirrors.iter().map(|mirror| mirror.name.as_str()).collect();
        let read = settings::copy(&mut self.clusters, &names, &mut self.setting_problems).await?;
        for mirror in mirrors {
            let Some(settings) = read.get(&mirror.name) else { continue };
            let copy = self.copies.entry(mirror.id()).or_default();
            *copy.shared.tombstone_retention_ms.lock() = settings.tombstone_retention_ms();
            copy.setting_warnings = Some(settings.warnings(&mirror.name).collect());
        }
        Ok(())
    }

    /// Takes note of the jobs that have ended, and renews the time in the marks. Returns the mirrors with only
    /// the partitions that need an inspection now.
    async fn review_jobs(&mut self, round: &mut Round) -> Vec<Mirror> {
        let now = self.clock.elapsed();
        let topics = i64::try_from(round.mirrors.len()).unwrap_or(i64::MAX);
        let mut due = Vec::new();
        for mirror in &mut round.mirrors {
            let copy = self.copies.entry(mirror.id()).or_default();
            let mut changes = Vec::from_iter(renewal(copy, mirror, topics));
            for index in copied_partitions(&round.source, mirror) {
                let route = round.routes.get(&(mirror.name.clone(), index));
                changes.extend(copy.partitions.entry(index).or_default().review(
                    index,
                    route,
                    &mirror.mark,
                    now,
                ));
            }
            if let Err(error) = change_mark(&mut self.clusters.target, mirror, changes).await {
                round.problems.push(error);
            }

            // Without the source's settings, a job could not tell whether it may miss tombstones.
            let is_recreated = matches!(round.source.original_of(mirror), Original::Recreated);
            let is_due = |index| {
                copy.partitions.get(&index).and_then(|it| it.inspect_at()).is_some_and(|at| at <= now)
            };
            let mut part = mirror.clone();
            part.topic.partitions.retain(|partition| is_due(partition.partition_index));
            if !part.topic.partitions.is_empty() && (copy.setting_warnings.is_some() || is_recreated) {
                due.push(part);
            }
        }
        due
    }

    /// Writes the losses and stops that `inspections` show into the marks, and begins the other partitions.
    async fn resume(&mut self, round: &mut Round, inspections: &mut ByPartition<Outcome<Inspection>>) {
        let now = self.clock.elapsed();
        for mirror in &mut round.mirrors {
            let Some(copy) = self.copies.get_mut(&mirror.id()) else { continue };
            let mut changes = Vec::new();
            let mut continuing = Vec::new();
            for (index, partition) in &mut copy.partitions {
                match inspections.remove(&(mirror.name.clone(), *index)) {
                    Some(Ok(inspection)) => {
                        changes.extend(partition.inspected(*index, &inspection, &mirror.mark, now));
                        if !matches!(inspection.verdict, Verdict::Stop(_)) {
                            continuing.push((*index, partition, inspection));
                        }
                    }
                    Some(Err(error)) => partition.fail(error, now),
                    None => {}
                }
            }

            // ORDER: the mark has a loss before a job fills its gap. The gap could not be told from compaction
            // after a restart.
            let losses = losses_in(&mirror.name, &changes);
            let changed = change_mark(&mut self.clusters.target, mirror, changes).await;
            for (index, partition, inspection) in continuing {
                let is_unrecorded = changed.is_err() && inspection.verdict != Verdict::Continue;
                let route = round.routes.remove(&(mirror.name.clone(), index));
                match (route, &changed) {
                    (_, Err(error)) if is_unrecorded => partition.fail(error.clone(), now),
                    (None, _) => partition.fail(no_leader(&mirror.name, index), now),
                    (Some(route), _) => {
                        let cursor = partition.cursor_after(&inspection, &mirror.mark);
                        let job = Job::new(Arc::clone(&copy.shared), &mirror.mark, route, cursor);
                        self.lanes.start(partition.begin(job));
                    }
                }
            }
            match changed {
                Ok(()) => losses.into_iter().for_each(|loss| self.reporter.tell(Event::Problem(loss))),
                Err(error) => round.problems.push(error),
            }
        }
    }

    fn pause_after(&self, round: &Round) -> Duration {
        let partitions = round.source.topics.values().map(|topic| topic.partitions.len()).sum();
        let regular = ROUND_PAUSE + times(ROUND_PAUSE_PER_PARTITION, partitions);

        let copies = self.copies.values().filter(|copy| copy.setting_warnings.is_some());
        let next = copies.flat_map(|copy| copy.partitions.values()).filter_map(|it| it.inspect_at()).min();
        next.map_or(regular, |at| at.saturating_sub(self.clock.elapsed()).min(regular))
    }

    fn report(&mut self, round: Round) {
        let now = self.clock.elapsed();
        let mut problems = round.problems;
        problems.extend(self.setting_problems.iter().cloned());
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

/// The address of each broker in the last metadata, by its id.
fn addresses(cluster: &Cluster) -> BTreeMap<i32, String> {
    cluster.metadata.brokers.iter().map(|broker| (broker.node_id.0, address_of(broker))).collect()
}

/// Returns the route of each partition that has a leader in both clusters.
fn routes(
    original: &MetadataResponseTopic,
    source_addresses: &BTreeMap<i32, String>,
    mirror: &Mirror,
    target_addresses: &BTreeMap<i32, String>,
) -> ByPartition<Route> {
    let mut targets: BTreeMap<_, _> = Place::all_of(&mirror.topic).map(|it| (it.partition, it)).collect();
    let route = |source: Place| {
        let target = targets.remove(&source.partition)?;
        let source_address = source_addresses.get(&source.leader)?.clone();
        let target_address = target_addresses.get(&target.leader)?.clone();
        Some((target.key(), Route { source, source_address, target, target_address }))
    };
    Place::all_of(original).filter_map(route).collect()
}

/// The partitions of a mirror that its source has too. An operator may have added others.
fn copied_partitions(source: &SourceTopics, mirror: &Mirror) -> impl Iterator<Item = i32> + use<> {
    let of_source = match source.original_of(mirror) {
        Original::Found(original) => original.partitions.len(),
        _ => usize::MAX,
    };
    (0..).take(mirror.topic.partitions.len().min(of_source))
}

/// Returns the change that renews the time in the mark, if that is due for one of so many `topics`. The mark
/// of a compacted topic is renewed sooner, because a restart takes its age for the time spent behind.
fn renewal(copy: &TopicCopy, mirror: &Mirror, topics: i64) -> Option<MirrorChange> {
    let usual_ms = SYNCED_PAUSE_MS.max(SYNCED_PAUSE_PER_TOPIC_MS.saturating_mul(topics));
    let retention_ms = copy.shared.tombstone_retention_ms.lock().unwrap_or(i64::MAX);
    let pause_ms = (retention_ms / 4).clamp(SYNCED_PAUSE_MIN_MS, usual_ms);

    let at_ms = copy.synced_ms()?;
    (at_ms - mirror.mark.synced_ms >= pause_ms).then_some(MirrorChange::Synced { at_ms })
}

/// Writes `changes` to the target, and applies them to the mark in `mirror`.
async fn change_mark(target: &mut Cluster, mirror: &mut Mirror, changes: Vec<MirrorChange>) -> Outcome {
    if changes.is_empty() {
        return Ok(());
    }

    mirror.change_mark(target, &changes).await?;
    if let Some(changed) = changes.iter().try_fold(mirror.mark.clone(), |mark, change| mark.changed(change)) {
        mirror.mark = changed;
    }
    Ok(())
}

fn losses_in(topic: &str, changes: &[MirrorChange]) -> Vec<Error> {
    let describe = |change: &MirrorChange| {
        let MirrorChange::Lost { partition, offsets } = change else { return None };
        Some(crate::clusters::loss(topic, *partition, offsets))
    };
    changes.iter().filter_map(describe).collect()
}

pub fn times(duration: Duration, factor: usize) -> Duration {
    duration.saturating_mul(u32::try_from(factor).unwrap_or(u32::MAX))
}
