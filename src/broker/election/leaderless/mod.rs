//! Tracks partitions that have lost their leader, and decides when this broker sends ballots for them. Pure:
//! images, times and outcomes in, ballots out.
//!
//! Cost: for each image, only topics and partitions that it changed are examined. All partitions are examined
//! when a broker registered, left or changed its flags, or when data was lost; the first ballots do not wait
//! for that.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ketcd_base::types::{Backoff, LeaderEpoch, Moment, TopicId};
use ketcd_metadata::PartitionOutcome;
use ketcd_metadata::image::{ClusterImage, ConfigEntity, ReplicaEntry, TopicImage};
use ketcd_replication::election::{self, Ballot, ElectionRules};

use crate::context::partitions::PartitionId;

/// How long a candidate waits for each candidate ahead of it.
pub(super) const RANK_STEP: Duration = Duration::from_millis(400);
/// Pause before a partition whose log is not recovered or not open yet is examined again.
const NOT_READY_RETRY: Duration = Duration::from_millis(100);
/// Pause after a ballot whose response was lost. The next ballot has the same compares, so that etcd accepts
/// at most one of both.
const UNKNOWN_RETRY: Duration = Duration::from_millis(200);
/// Pause after a ballot that could not be sent to etcd.
const NOT_SENT_RETRY: Duration = Duration::from_millis(500);
/// Pause after a ballot was sent or won, in case no image shows the outcome.
const OUTCOME_RETRY: Duration = Duration::from_secs(5);
/// The longest pauses after rejected ballots. A candidate waits for a random part of them.
const CONFLICT_BACKOFF: Backoff = Backoff::from_millis(20, 640);
/// Most ballots of one batch. The next batch uses the newest image.
pub(super) const BALLOTS_MAX: usize = 2_048;
/// Topics that are examined before the first ballots, if all must be.
pub(super) const EXAMINED_FIRST: usize = 256;

/// The partitions without a leader that have a replica on this broker.
#[derive(Debug, Default)]
pub(super) struct LeaderlessPartitions {
    seen: Arc<ClusterImage>,
    me: Option<ReplicaEntry>,
    partitions: BTreeMap<PartitionId, Leaderless>,
    /// The partitions that have a time for their next check, earliest first. So those for which this broker
    /// ranks first come first.
    due: BTreeSet<(Moment, PartitionId)>,
    /// The first topic that is not examined yet, and since when the examination is due.
    unexamined: Option<(TopicId, Moment)>,
}

#[derive(Debug)]
struct Leaderless {
    /// The leader epoch that ended.
    epoch: LeaderEpoch,
    since: Moment,
    /// Its time in [`LeaderlessPartitions::due`]; `None`: only after a change.
    check_at: Option<Moment>,
    /// No ballot is sent before this time, even after a change.
    not_before: Moment,
    /// Number of rejected ballots in a row.
    losses: u32,
}

impl LeaderlessPartitions {
    /// Applies a newer image, and this broker's id and epoch by its own session.
    pub fn observe(&mut self, image: &Arc<ClusterImage>, me: ReplicaEntry, now: Moment) {
        let seen = std::mem::replace(&mut self.seen, Arc::clone(image));
        for id in image.changed_topics(&seen) {
            let Some(topic) = image.topic_by_id(id) else {
                self.remove_topic(id);
                continue;
            };
            let has_same_config = seen.has_same_config(image, &ConfigEntity::Topic(topic.name.clone()));
            let before = if has_same_config { seen.topics.get(&id) } else { None };
            self.examine(topic, before, me, now);
        }

        let is_same = self.me.replace(me) == Some(me) && seen.has_same_brokers(image);
        if !is_same || seen.intact != image.intact || !seen.has_same_defaults(image, me.id) {
            self.unexamined = Some((TopicId::ZERO, now));
            self.examine_next(EXAMINED_FIRST);
        }
    }

    fn examine_next(&mut self, most: usize) {
        let Some((from, since)) = self.unexamined else { return };
        let Some(me) = self.me else { return };

        let image = Arc::clone(&self.seen);
        let (topics, next) = image.topics_from(from, most);
        for topic in topics.into_iter().filter(|topic| !topic.deleting) {
            self.examine(topic, None, me, since);
        }
        self.unexamined = next.map(|next| (next, since));
    }

    /// Skips partitions that are the same in `before`.
    fn examine(
        &mut self,
        topic: &TopicImage,
        before: Option<&Arc<TopicImage>>,
        me: ReplicaEntry,
        now: Moment,
    ) {
        for (index, state) in (0..).zip(&topic.partitions) {
            let id = (topic.id, index);
            let epoch = state.leader_epoch;
            let before = before.and_then(|before| before.partition(index));
            if before.is_some_and(|before| Arc::ptr_eq(before, state)) {
                continue;
            }

            let is_leaderless = state.replicas.contains(&me.id) && election::is_leaderless(&self.seen, state);
            // With another epoch, another broker led meanwhile, and is gone too.
            if self.partitions.get(&id).is_some_and(|partition| !is_leaderless || partition.epoch != epoch) {
                self.remove(id);
            }

            if is_leaderless {
                let partition =
                    Leaderless { epoch, since: now, check_at: None, not_before: Moment::BOOT, losses: 0 };
                self.partitions.entry(id).or_insert(partition);
                self.check_at(id, Some(now));
            }
        }
    }

    fn remove_topic(&mut self, topic: TopicId) {
        let partitions: Vec<_> =
            self.partitions.range((topic, 0)..=(topic, i32::MAX)).map(|(id, _)| *id).collect();
        for id in partitions {
            self.remove(id);
        }
    }

    fn remove(&mut self, id: PartitionId) {
        self.check_at(id, None);
        self.partitions.remove(&id);
    }

    fn check_at(&mut self, id: PartitionId, at: Option<Moment>) {
        let Some(partition) = self.partitions.get_mut(&id) else { return };
        let at = at.map(|at| at.max(partition.not_before));
        if let Some(before) = std::mem::replace(&mut partition.check_at, at) {
            self.due.remove(&(before, id));
        }
        self.due.extend(at.map(|at| (at, id)));
    }

    /// The number of partitions without a leader.
    #[cfg(test)]
    pub fn count(&self) -> usize {
        self.partitions.len()
    }

    /// When [`LeaderlessPartitions::ballots`] has something to do next; `None`: only after a change.
    pub fn next_due(&self) -> Option<Moment> {
        self.unexamined.map(|(_, since)| since).or(self.due.first().map(|(at, _)| *at))
    }

    /// Returns the ballots to send now, by the image that was observed last; a candidate of rank k waits for
    /// the k ahead of it. `can_serve`: whether the log of a partition is recovered and its directory works.
    pub fn ballots(
        &mut self,
        now: Moment,
        rules: impl Fn(&ClusterImage, &TopicImage) -> ElectionRules,
        can_serve: impl Fn(TopicId, i32) -> bool,
    ) -> Vec<Ballot> {
        let mut ballots = Vec::new();
        while ballots.is_empty() && self.next_due().is_some_and(|at| at <= now) {
            let due = self.due.iter().take_while(|(at, _)| *at <= now).take(BALLOTS_MAX);
            for (at, id @ (topic, index)) in due.copied().collect::<Vec<_>>() {
                if !can_serve(topic, index) {
                    self.check_at(id, Some(now + NOT_READY_RETRY));
                    continue;
                }
                let Some((ballot, partition)) = self.ballot(id, &rules).zip(self.partitions.get(&id)) else {
                    self.check_at(id, None);
                    continue;
                };

                // The comparison is not with `now`: with thousands of partitions, the candidates ahead need
                // more time than the delay.
                let due_at = partition.since + rank_delay(ballot.rank);
                if due_at > at {
                    self.check_at(id, Some(due_at));
                } else {
                    ballots.push(ballot);
                    self.check_at(id, Some(now + OUTCOME_RETRY));
                }
            }

            if ballots.is_empty() {
                self.examine_next(usize::MAX);
            }
        }
        ballots
    }

    fn ballot(
        &self,
        (topic, index): PartitionId,
        rules: impl Fn(&ClusterImage, &TopicImage) -> ElectionRules,
    ) -> Option<Ballot> {
        let rules = rules(&self.seen, self.seen.topics.get(&topic)?);
        election::ballot(self.seen.at(topic, index), self.me?, rules)
    }

    /// Applies the outcome of a ballot. `chance`, from 0 to 1, is random: candidates that lost retry at
    /// different times.
    pub fn note_outcome(&mut self, ballot: &Ballot, outcome: &PartitionOutcome, now: Moment, chance: f64) {
        let id = (ballot.change.topic, ballot.change.partition);
        let Some(partition) = self.partitions.get_mut(&id) else { return };
        let pause = match outcome {
            PartitionOutcome::Written(_) => OUTCOME_RETRY,
            PartitionOutcome::Rejected => {
                partition.losses = partition.losses.saturating_add(1);
                CONFLICT_BACKOFF.after(partition.losses).mul_f64(chance.clamp(0.0, 1.0))
            }
            PartitionOutcome::Unknown { .. } => UNKNOWN_RETRY,
            PartitionOutcome::NotSent(_) => NOT_SENT_RETRY,
        };
        partition.not_before = now + pause;
        self.check_at(id, Some(now));
    }
}

/// How long a candidate of `rank` waits for those ahead of it.
fn rank_delay(rank: usize) -> Duration {
    RANK_STEP.saturating_mul(u32::try_from(rank).unwrap_or(u32::MAX))
}
