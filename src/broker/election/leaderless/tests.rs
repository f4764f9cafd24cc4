//! Tests when a broker sends its ballots.

//! Tests campaigns with data: images, times and outcomes in, ballots out.

use ketcd_base::types::{BrokerEpoch, BrokerId, PartitionEpoch, TopicName};
use ketcd_metadata::MetadataError;
use ketcd_metadata::image::{BrokerImage, PartitionImage};
use ketcd_replication::election::ElectionReason;
use uuid::Uuid;

use super::*;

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
        self.leaderless.observe(&Arc::new(image.clone()), ME, Moment::from_millis(at));
    }

    fn ballots(&mut self, at: u64) -> Vec<Ballot> {
        let unclean = self.unclean;
        let not_ready = self.not_ready.clone();
        let rules = |_: &ClusterImage, _: &TopicImage| ElectionRules { min_insync_replicas: 1, unclean };
        self.leaderless.ballots(Moment::from_millis(at), rules, |_, index| !not_ready.contains(&index))
    }

    /// The partitions of the ballots sent at a time.
    fn sent(&mut self, at: u64) -> Vec<i32> {
        self.ballots(at).iter().map(|ballot| ballot.change.partition).collect()
    }

    fn next(&self) -> Option<u64> {
        self.leaderless.next_due().map(|at| u64::try_from(at.ms_since_boot()).unwrap())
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
    // Partition 0: rank 0. Partition 1: behind broker 3. Partition 2: its leader lives. Partition 3: no
    // replica on this broker.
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
        campaign.leaderless.note_outcome(
            &ballots[0],
            &PartitionOutcome::Rejected,
            Moment::from_millis(now),
            1.0,
        );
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
        campaign.leaderless.note_outcome(&ballots[0], &PartitionOutcome::Rejected, Moment::BOOT, chance);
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
        campaign.leaderless.note_outcome(&first[0], &outcome, Moment::BOOT, 1.0);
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
            campaign.leaderless.note_outcome(ballot, &written, Moment::from_millis(1), 0.5);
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
