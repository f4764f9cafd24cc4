//! Tracks partitions that have lost their leader, and decides when this broker sends ballots for them. Pure: images, times and outcomes in,
//! ballots out.
//!
//! Cost: for each image, only topics and partitions that it changed are examined. All partitions are examined when a broker registered,
//! left or changed its flags, or when data was lost; the first ballots do not wait for that.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::broker::context::partitions::PartitionId;
use crate::metadata::PartitionOutcome;
use crate::metadata::image::{ClusterImage, ConfigEntity, ReplicaEntry, TopicImage};
use crate::replication::election::{self, Ballot, ElectionRules};
use crate::types::{LeaderEpoch, TopicId};

/// How long a candidate waits for each candidate ahead of it.
pub(super) const RANK_STEP: Duration = Duration::from_millis(400);
/// Pause before a partition whose log is not recovered or not open yet is examined again.
const NOT_READY_RETRY: Duration = Duration::from_millis(100);
/// Pause after a ballot whose response was lost. The next ballot has the same compares, so that etcd accepts at most one of both.
const UNKNOWN_RETRY: Duration = Duration::from_millis(200);
/// Pause after a ballot that could not be sent to etcd.
const NOT_SENT_RETRY: Duration = Duration::from_millis(500);
/// Pause after a ballot was sent or won, in case no image shows the outcome.
const OUTCOME_RETRY: Duration = Duration::from_secs(5);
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
    /// The partitions that have a time for their next check, earliest first. So those for which this broker ranks first come first.
    due: BTreeSet<(Duration, PartitionId)>,
    /// The first topic that is not examined yet, and since when the examination is due.
    unexamined: Option<(TopicId, Duration)>,
}

#[derive(Debug)]
struct Leaderless {
    /// The leader epoch that ended.
    epoch: LeaderEpoch,
    since: Duration,
    /// Its time in [`LeaderlessPartitions::due`]; `None`: only after a change.
    check_at: Option<Duration>,
    /// No ballot is sent before this time, even after a change.
    not_before: Duration,
    /// Number of rejected ballots in a row.
    losses: u32,
}

impl LeaderlessPartitions {
    /// Applies a newer image, and this broker's id and epoch by its own session.
    pub fn observe(&mut self, image: &Arc<ClusterImage>, me: ReplicaEntry, now: Duration) {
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
        now: Duration,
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
                    Leaderless { epoch, since: now, check_at: None, not_before: Duration::ZERO, losses: 0 };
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

    fn check_at(&mut self, id: PartitionId, at: Option<Duration>) {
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
    pub fn next_due(&self) -> Option<Duration> {
        self.unexamined.map(|(_, since)| since).or(self.due.first().map(|(at, _)| *at))
    }

    /// Returns the ballots to send now, by the image that was observed last; a candidate of rank k waits for the k ahead of it.
    /// `can_serve`: whether the log of a partition is recovered and its directory works.
    pub fn ballots(
        &mut self,
        now: Duration,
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

                // The comparison is not with `now`: with thousands of partitions, the candidates ahead need more time than the delay.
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

    /// Applies the outcome of a ballot. `chance`, from 0 to 1, is random: candidates that lost retry at different times.
    pub fn note_outcome(&mut self, ballot: &Ballot, outcome: &PartitionOutcome, now: Duration, chance: f64) {
        let id = (ballot.change.topic, ballot.change.partition);
        let Some(partition) = self.partitions.get_mut(&id) else { return };
        let pause = match outcome {
            PartitionOutcome::Written(_) => OUTCOME_RETRY,
            PartitionOutcome::Rejected => {
                partition.losses = partition.losses.saturating_add(1);
                conflict_pause(partition.losses).mul_f64(chance.clamp(0.0, 1.0))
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

/// Longest pause after this many losses: 20 ms, doubling to 640 ms.
fn conflict_pause(losses: u32) -> Duration {
    Duration::from_millis(10_u64 << losses.min(6))
}

#[cfg(test)]
mod tests {
    //! Tests campaigns with data: images, times and outcomes in, ballots out.

    use std::time::Duration;

    use uuid::Uuid;

    use super::*;
    use crate::metadata::MetadataError;
    use crate::metadata::image::{BrokerImage, PartitionImage};
    use crate::replication::election::ElectionReason;
    use crate::types::{BrokerEpoch, BrokerId, PartitionEpoch, TopicName};

    const NONE: [i32; 0] = [];
    const ME: ReplicaEntry = ReplicaEntry { id: BrokerId(2), epoch: BrokerEpoch(20) };

    /// Broker n has broker epoch 10 n.
    fn entry(id: i32) -> ReplicaEntry {
        ReplicaEntry { id: BrokerId(id), epoch: BrokerEpoch(i64::from(id) * 10) }
    }

    fn topic_id(n: u128) -> TopicId {
        TopicId::new(Uuid::from_u128(n)).unwrap()
    }

    fn broker(id: i32) -> Arc<BrokerImage> {
        let epoch = entry(id).epoch;
        Arc::new(BrokerImage::of(BrokerId(id), epoch))
    }

    /// Partitions with these replicas, the first one leading, all in sync.
    fn topic(n: u128, partitions: &[&[i32]]) -> Arc<TopicImage> {
        let state = |replicas: &&[i32]| {
            let isr: Vec<ReplicaEntry> = replicas.iter().map(|id| entry(*id)).collect();
            Arc::new(PartitionImage {
                replicas: replicas.iter().map(|id| BrokerId(*id)).collect(),
                leader: isr.first().copied(),
                leader_epoch: LeaderEpoch(3),
                isr,
                partition_epoch: PartitionEpoch(50),
                ..PartitionImage::assigned(Vec::new())
            })
        };
        let name = TopicName::new(&format!("t{n}")).unwrap();
        let partitions = partitions.iter().map(state).collect();
        Arc::new(TopicImage { id: topic_id(n), name, mod_revision: 40, deleting: false, partitions })
    }

    fn image(live: &[i32], topics: &[Arc<TopicImage>]) -> ClusterImage {
        ClusterImage {
            revision: 100,
            brokers: live.iter().map(|id| (BrokerId(*id), broker(*id))).collect(),
            topics: topics.iter().map(|topic| (topic.id, Arc::clone(topic))).collect(),
            ..ClusterImage::default()
        }
    }

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    struct Campaign {
        leaderless: LeaderlessPartitions,
        unclean: bool,
        not_ready: Vec<i32>,
    }

    impl Campaign {
        fn new() -> Self {
            Self { leaderless: LeaderlessPartitions::default(), unclean: false, not_ready: vec![] }
        }

        fn observe(&mut self, image: &ClusterImage, at: u64) {
            self.leaderless.observe(&Arc::new(image.clone()), ME, ms(at));
        }

        fn ballots(&mut self, at: u64) -> Vec<Ballot> {
            let unclean = self.unclean;
            let not_ready = self.not_ready.clone();
            let rules = |_: &ClusterImage, _: &TopicImage| ElectionRules { min_insync_replicas: 1, unclean };
            self.leaderless.ballots(ms(at), rules, |_, index| !not_ready.contains(&index))
        }

        /// The partitions of the ballots sent at a time.
        fn sent(&mut self, at: u64) -> Vec<i32> {
            self.ballots(at).iter().map(|ballot| ballot.change.partition).collect()
        }

        fn next(&self) -> Option<u64> {
            self.leaderless.next_due().map(|at| u64::try_from(at.as_millis()).unwrap())
        }
    }

    #[test]
    fn no_ballot_is_sent_while_all_leaders_live() {
        let mut campaign = Campaign::new();
        campaign.observe(&image(&[1, 2, 3], &[topic(1, &[&[1, 2, 3], &[2, 3, 1]])]), 0);
        assert_eq!((campaign.leaderless.count(), campaign.next()), (0, None));
        assert_eq!(campaign.sent(10_000), NONE);
    }

    #[test]
    fn first_candidate_sends_ballot_at_once_and_others_after_their_delay() {
        let topics = [topic(1, &[&[1, 2, 3], &[1, 3, 2], &[3, 2, 1], &[1, 3]])];
        let mut campaign = Campaign::new();
        campaign.observe(&image(&[1, 2, 3], &topics), 0);
        campaign.observe(&image(&[2, 3], &topics), 1_000);
        // Partition 0: rank 0. Partition 1: behind broker 3. Partition 2: its leader lives. Partition 3: no replica on this broker.
        assert_eq!((campaign.leaderless.count(), campaign.next()), (2, Some(1_000)));
        assert_eq!(campaign.sent(1_000), [0]);
        assert_eq!(campaign.sent(1_399), NONE);
        assert_eq!(campaign.sent(1_400), [1]);
    }

    #[test]
    fn partitions_of_other_candidates_wait_until_own_ones_are_done() {
        let topics = [topic(1, &[&[1, 3, 2], &[1, 2, 3]])];
        let mut campaign = Campaign::new();
        campaign.observe(&image(&[1, 2, 3], &topics), 0);
        campaign.observe(&image(&[2, 3], &topics), 0);
        assert_eq!(campaign.sent(400), [1], "although the turn of the other one has come");
        assert_eq!(campaign.next(), Some(400), "it is still due");
        assert_eq!(campaign.sent(400), [0]);
    }

    #[test]
    fn rank_delay_starts_when_leader_is_first_seen_gone() {
        let topics = [topic(1, &[&[1, 3, 2]])];
        let mut campaign = Campaign::new();
        campaign.observe(&image(&[2, 3], &topics), 0);
        assert_eq!(campaign.sent(0), NONE);
        // Other changes do not delay the ballot further.
        for at in [100, 200, 300] {
            campaign.observe(&image(&[2, 3, 4 + i32::try_from(at).unwrap()], &topics), at);
            assert_eq!(campaign.sent(at), NONE);
        }
        assert_eq!((campaign.next(), campaign.sent(400)), (Some(400), vec![0]));
    }

    #[test]
    fn campaign_ends_when_another_replica_is_elected() {
        let before = topic(1, &[&[1, 3, 2], &[1, 3, 2]]);
        let mut campaign = Campaign::new();
        campaign.observe(&image(&[2, 3], &[Arc::clone(&before)]), 0);
        assert_eq!(campaign.sent(0), NONE);
        let mut after = TopicImage::clone(&before);
        let won = PartitionImage {
            leader: Some(entry(3)),
            leader_epoch: LeaderEpoch(4),
            ..PartitionImage::clone(&before.partitions[0])
        };
        after.partitions[0] = Arc::new(won);
        let after = Arc::new(after);
        campaign.observe(&image(&[2, 3], &[Arc::clone(&after)]), 50);
        assert_eq!((campaign.leaderless.count(), campaign.sent(400)), (1, vec![1]));
        // The new leader dies too: a new vacancy with its own times.
        campaign.observe(&image(&[2], &[after]), 5_000);
        assert_eq!(campaign.sent(5_000), [0, 1], "no candidate is ahead any more");
    }

    #[test]
    fn partition_is_examined_again_until_its_log_is_recovered() {
        let topics = [topic(1, &[&[1, 2], &[1, 2]])];
        let mut campaign = Campaign::new();
        campaign.not_ready = vec![1];
        campaign.observe(&image(&[2], &topics), 0);
        assert_eq!(campaign.sent(0), [0]);
        campaign.not_ready.clear();
        assert_eq!(campaign.sent(99), NONE);
        assert_eq!(campaign.sent(100), [1]);
    }

    #[test]
    fn pause_after_rejected_ballots_grows_with_each_loss() {
        let topics = [topic(1, &[&[1, 2]])];
        let mut campaign = Campaign::new();
        campaign.observe(&image(&[2], &topics), 0);
        let mut now = 0;
        let mut pauses = Vec::new();
        for _ in 0..8 {
            let ballots = campaign.ballots(now);
            assert_eq!(ballots.len(), 1, "at {now}");
            campaign.leaderless.note_outcome(&ballots[0], &PartitionOutcome::Rejected, ms(now), 1.0);
            // Other changes do not shorten the pause.
            campaign.observe(&image(&[2, 9], &topics), now);
            campaign.observe(&image(&[2], &topics), now);
            let next = campaign.next().unwrap();
            pauses.push(next - now);
            now = next;
        }
        assert_eq!(pauses, [20, 40, 80, 160, 320, 640, 640, 640]);
    }

    #[test]
    fn pause_after_rejected_ballot_is_random() {
        let topics = [topic(1, &[&[1, 2]])];
        for (chance, expected) in [(0.0, 0), (0.25, 5), (1.0, 20)] {
            let mut campaign = Campaign::new();
            campaign.observe(&image(&[2], &topics), 0);
            let ballots = campaign.ballots(0);
            campaign.leaderless.note_outcome(
                &ballots[0],
                &PartitionOutcome::Rejected,
                Duration::ZERO,
                chance,
            );
            assert_eq!(campaign.next(), Some(expected));
        }
    }

    #[test]
    fn ballots_are_retried_after_lost_responses_and_etcd_outages() {
        let topics = [topic(1, &[&[1, 2]])];
        let unknown = PartitionOutcome::Unknown { why: "lost".into() };
        let not_sent = PartitionOutcome::NotSent(MetadataError::NoSpace);
        for (outcome, expected) in [(unknown, 200), (not_sent, 500)] {
            let mut campaign = Campaign::new();
            campaign.observe(&image(&[2], &topics), 0);
            let first = campaign.ballots(0);
            campaign.leaderless.note_outcome(&first[0], &outcome, Duration::ZERO, 1.0);
            assert_eq!(campaign.sent(expected - 1), NONE);
            // The same compares: etcd accepts at most one of both.
            assert_eq!(campaign.ballots(expected), first);
        }
    }

    #[test]
    fn restarted_broker_campaigns_for_partitions_that_it_led() {
        // Partition 0 is led by the previous registration of this broker.
        let before = topic(1, &[&[2, 1], &[1, 2]]);
        let mut topic = TopicImage::clone(&before);
        let old = ReplicaEntry { id: ME.id, epoch: BrokerEpoch(15) };
        topic.partitions[0] = Arc::new(PartitionImage {
            leader: Some(old),
            isr: vec![old, entry(1)],
            ..PartitionImage::clone(&before.partitions[0])
        });
        let mut campaign = Campaign::new();
        campaign.observe(&image(&[1, 2], &[Arc::new(topic)]), 0);
        let ballots = campaign.ballots(0);
        assert_eq!(ballots.len(), 1);
        assert_eq!((ballots[0].change.partition, ballots[0].reason), (0, ElectionReason::InSync));
    }

    #[test]
    fn no_ballot_is_sent_before_image_shows_own_registration() {
        let topics = [topic(1, &[&[1, 2]])];
        let mut campaign = Campaign::new();
        campaign.observe(&image(&[], &topics), 0);
        assert_eq!(campaign.sent(0), NONE);
        assert_eq!(campaign.next(), None, "the image that shows the registration resumes the campaign");
        campaign.observe(&image(&[2], &topics), 10);
        assert_eq!(campaign.sent(10), [0]);
    }

    #[test]
    fn partition_is_examined_again_when_configuration_allows_unclean_election() {
        // Broker 2 is no longer in sync, and the only in-sync one is offline.
        let before = topic(1, &[&[1, 2]]);
        let mut topic = TopicImage::clone(&before);
        topic.partitions[0] =
            Arc::new(PartitionImage { isr: vec![entry(1)], ..PartitionImage::clone(&before.partitions[0]) });
        let mut image = image(&[2], &[Arc::new(topic)]);
        image.topic_names.insert(before.name.clone(), before.id);
        let mut campaign = Campaign::new();
        campaign.observe(&image, 0);
        assert_eq!((campaign.sent(0), campaign.next()), (vec![], None));
        for entity in [ConfigEntity::Topic(before.name.clone()), ConfigEntity::ClusterDefault] {
            let mut campaign = Campaign::new();
            campaign.observe(&image, 0);
            assert_eq!(campaign.sent(0), NONE);
            campaign.unclean = true;
            image.configs.insert(entity.clone(), Arc::default());
            campaign.observe(&image, 5);
            let ballots = campaign.ballots(5);
            assert_eq!((ballots.len(), ballots[0].reason), (1, ElectionReason::Unclean), "{entity:?}");
            image.configs.remove(&entity);
        }
    }

    #[test]
    fn deleted_topic_is_removed() {
        let topics = [topic(1, &[&[1, 2]]), topic(2, &[&[1, 2]])];
        let mut campaign = Campaign::new();
        campaign.observe(&image(&[2], &topics), 0);
        assert_eq!(campaign.leaderless.count(), 2);
        let mut deleting = TopicImage::clone(&topics[0]);
        deleting.deleting = true;
        campaign.observe(&image(&[2], &[Arc::new(deleting)]), 1);
        assert_eq!((campaign.leaderless.count(), campaign.next()), (0, None));
    }

    #[test]
    fn large_failover_is_sent_in_batches() {
        let partitions = vec![[1, 2].as_slice(); 2 * BALLOTS_MAX + 10];
        let topics = [topic(1, &partitions)];
        let mut campaign = Campaign::new();
        campaign.observe(&image(&[1, 2], &topics), 0);
        campaign.observe(&image(&[2], &topics), 1);
        let mut sent = 0;
        for expected in [BALLOTS_MAX, BALLOTS_MAX, 10, 0] {
            let ballots = campaign.ballots(1);
            assert_eq!(ballots.len(), expected);
            sent += ballots.len();
            for ballot in &ballots {
                let written = PartitionOutcome::Written(PartitionEpoch(200));
                campaign.leaderless.note_outcome(ballot, &written, ms(1), 0.5);
            }
        }
        assert_eq!(sent, partitions.len());
    }

    #[test]
    fn first_ballots_are_sent_before_all_topics_are_examined() {
        let topics: Vec<_> = (1..=3 * EXAMINED_FIRST as u128).map(|n| topic(n, &[&[1, 2]])).collect();
        let mut campaign = Campaign::new();
        campaign.observe(&image(&[1, 2], &topics), 0);
        campaign.observe(&image(&[2], &topics), 1);
        assert_eq!((campaign.sent(1).len(), campaign.next()), (EXAMINED_FIRST, Some(1)));
        campaign.observe(&image(&[2], &topics), 2);
        assert_eq!(campaign.sent(2).len(), 2 * EXAMINED_FIRST);
    }
}
