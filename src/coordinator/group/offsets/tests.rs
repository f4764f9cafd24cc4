//! Commit, fetch and expiry of offsets.

use std::sync::Arc;

use ketcd_base::types::{LeaderEpoch, Moment, ProducerEpoch, TopicName};
use ketcd_config::GroupConfig;
use ketcd_metadata::image::TopicImage;
use uuid::Uuid;

use super::*;
use crate::group::command::{CommitPartition, CommitTopic};
use crate::group::context::{CoordinatorResult, Now};
use crate::group::tests::errors_of;
use crate::runtime::{LogRecord as _, Timers};

const DAY_MS: Millis = 86_400_000;

/// Offsets with the context of a step.
#[derive(Default)]
struct World {
    offsets: Offsets,
    settings: GroupConfig,
    image: ClusterImage,
    wall_ms: Millis,
    log: Vec<Record>,
}

impl World {
    fn step<T>(&mut self, act: impl FnOnce(&mut Offsets, &mut Context<'_>) -> T) -> T {
        let mut timers = Timers::default();
        let mut result = CoordinatorResult::default();
        let mut context = Context {
            now: Now { wall_ms: self.wall_ms, moment: Moment::BOOT, uncertainty_ms: 0 },
            epoch: LeaderEpoch(1),
            load_id: 1,
            batch_bytes_max: usize::MAX,
            settings: &self.settings,
            image: &self.image,
            timers: &mut timers,
            result: &mut result,
        };
        let response = act(&mut self.offsets, &mut context);
        self.log.append(&mut result.records);
        response
    }

    fn commit(&mut self, group: &str, topic: &str, partitions: &[(i32, i64)]) -> Vec<PartitionError> {
        let id = self.image.topic_names.get(topic).copied().unwrap_or_default();
        let request = commit(group, topic, id, partitions);
        self.step(|offsets, context| offsets.commit(context, &request, |_, _| ErrorCode::None)).remove(0).1
    }

    fn committed(&self, group: &str, topic: &str, partition: i32) -> i64 {
        fetch(&self.offsets, group, topic, partition).offset
    }

    fn fetch_all(&self, group: &str) -> Vec<FetchedOffsets> {
        let request = OffsetFetch { group: group.into(), require_stable: true, ..OffsetFetch::default() };
        self.offsets.fetch(&self.image, &request)
    }

    fn make_topic(&mut self, name: &str, id: TopicId) {
        let topic = TopicImage {
            id,
            name: TopicName::new(name).unwrap(),
            mod_revision: 1,
            deleting: false,
            partitions: vec![],
        };
        self.image.topic_names.insert(TopicName::new(name).unwrap(), id);
        self.image.topics.insert(id, Arc::new(topic));
    }

    fn begin_deletion(&mut self, name: &str) {
        let id = self.image.topic_names.remove(name).unwrap();
        Arc::make_mut(self.image.topics.get_mut(&id).unwrap()).deleting = true;
    }

    fn forget_deleted(&mut self) -> bool {
        self.step(|offsets, context| offsets.forget_deleted_topics(context))
    }

    fn expire(&mut self, group: &str, offset_expiration: OffsetExpiration, read: &str) -> bool {
        self.step(|offsets, context| {
            offsets.expire(context, &group.into(), offset_expiration, |topic| topic == read)
        })
    }

    /// The offsets after a replay of the encoded log.
    fn replayed(&self) -> Offsets {
        let mut offsets = Offsets::default();
        for record in &self.log {
            let (key, value) = record.encode();
            match Record::decode(&key, value.as_deref()).unwrap().unwrap() {
                Record::OffsetCommit { group, topic, partition, value } => {
                    offsets.replay(&group, &topic, partition, value, None);
                }
                other => panic!("no offset: {other:?}"),
            }
        }
        offsets
    }
}

fn id(number: u128) -> TopicId {
    TopicId::new(Uuid::from_u128(number)).unwrap()
}

fn commit(group: &str, topic: &str, id: TopicId, partitions: &[(i32, i64)]) -> OffsetCommit {
    let partition = |(index, offset): &(i32, i64)| CommitPartition {
        index: *index,
        offset: *offset,
        leader_epoch: 4,
        metadata: None,
        ..Default::default()
    };
    let partitions = partitions.iter().map(partition).collect();
    OffsetCommit {
        group: group.into(),
        generation: -1,
        topics: vec![CommitTopic { name: topic.into(), id, partitions }],
        ..OffsetCommit::default()
    }
}

fn fetch(offsets: &Offsets, group: &str, topic: &str, partition: i32) -> FetchedOffset {
    fetch_by_id(offsets, group, topic, TopicId::ZERO, partition)
}

fn fetch_by_id(offsets: &Offsets, group: &str, topic: &str, id: TopicId, partition: i32) -> FetchedOffset {
    let topic = OffsetFetchTopic { name: topic.into(), id, partitions: vec![partition] };
    let request = OffsetFetch {
        group: group.into(),
        topics: Some(vec![topic]),
        require_stable: true,
        ..OffsetFetch::default()
    };
    offsets.fetch(&ClusterImage::default(), &request).remove(0).partitions.remove(0)
}

fn everything(offsets: &Offsets) -> Vec<(Name, Name, i32, i64)> {
    let mut all: Vec<_> =
        offsets.iter(&ClusterImage::default()).map(|(g, t, p, o)| (g.clone(), t.clone(), p, o)).collect();
    all.sort();
    all
}

#[test]
fn fetch_returns_all_committed_fields_and_minus_one_for_others() {
    let mut world = World::default();
    let mut request = commit("g", "t", TopicId::ZERO, &[(3, 17)]);
    request.topics[0].partitions[0].metadata = Some("where I was".into());
    world.step(|offsets, context| offsets.commit(context, &request, |_, _| ErrorCode::None));
    let fetched = fetch(&world.offsets, "g", "t", 3);
    assert_eq!((fetched.offset, fetched.leader_epoch, &*fetched.metadata), (17, 4, "where I was"));
    for (group, topic, partition) in [("g", "t", 4), ("g", "u", 3), ("h", "t", 3)] {
        let fetched = fetch(&world.offsets, group, topic, partition);
        assert_eq!((fetched.offset, fetched.leader_epoch, fetched.error), (-1, -1, ErrorCode::None));
    }
}

#[test]
fn fetch_of_all_offsets_returns_only_those_of_the_group() {
    let mut world = World::default();
    world.commit("g", "b", &[(0, 1)]);
    world.commit("g", "a", &[(1, 2), (0, 3)]);
    world.commit("g", "b", &[(5, 4)]);
    world.commit("other", "a", &[(0, 9)]);
    let all = world.fetch_all("g");
    let all: Vec<_> = all
        .iter()
        .map(|topic| {
            let offsets = topic.partitions.iter().map(|one| (one.index, one.offset));
            (&*topic.name, offsets.collect::<Vec<_>>())
        })
        .collect();
    assert_eq!(all, [("b", vec![(0, 1), (5, 4)]), ("a", vec![(0, 3), (1, 2)])]);
    assert_eq!(world.fetch_all("nobody"), []);
}

#[test]
fn too_large_metadata_fails_only_its_partition() {
    let mut world = World::default();
    world.settings.offset_metadata_max_bytes = 4;
    let mut request = commit("g", "t", TopicId::ZERO, &[(0, 1), (1, 1), (2, 1)]);
    request.topics[0].partitions[0].metadata = Some("12345".into());
    // Four UTF-16 code units, twelve bytes: Kafka counts code units.
    request.topics[0].partitions[1].metadata = Some("✓✓✓✓".into());
    let response = world.step(|offsets, context| offsets.commit(context, &request, |_, _| ErrorCode::None));
    let errors = [(0, ErrorCode::OffsetMetadataTooLarge), (1, ErrorCode::None), (2, ErrorCode::None)];
    assert_eq!((response.len(), &*response[0].0), (1, "t"));
    assert_eq!(errors_of(&response[0].1), errors);
    assert_eq!(everything(&world.offsets).len(), 2);
    assert_eq!(world.log.len(), 2);
}

#[test]
fn refused_commit_keeps_the_old_offset() {
    let mut world = World::default();
    world.commit("g", "t", &[(0, 5), (1, 5)]);
    let request = commit("g", "t", TopicId::ZERO, &[(0, 9), (1, 9)]);
    let check = |_: &CommitTopic, partition| {
        if partition == 0 { ErrorCode::StaleMemberEpoch } else { ErrorCode::None }
    };
    let response = world.step(|offsets, context| offsets.commit(context, &request, check));
    assert_eq!(errors_of(&response[0].1), [(0, ErrorCode::StaleMemberEpoch), (1, ErrorCode::None)]);
    assert_eq!((world.committed("g", "t", 0), world.committed("g", "t", 1)), (5, 9));
}

#[test]
fn offsets_decrease_only_by_a_commit() {
    let mut world = World::default();
    world.commit("g", "t", &[(0, 100)]);
    world.commit("g", "t", &[(0, 7)]);
    assert_eq!(world.committed("g", "t", 0), 7);
    assert_eq!(everything(&world.replayed()), everything(&world.offsets));
}

#[test]
fn delete_keeps_offsets_of_subscribed_topics() {
    let mut world = World::default();
    world.commit("g", "read", &[(0, 1)]);
    world.commit("g", "left", &[(0, 1), (1, 1)]);
    let topics = vec![("read".into(), vec![0]), ("left".into(), vec![0, 7]), ("never".into(), vec![0])];
    let request = OffsetDelete { group: "g".into(), topics };
    let records = world.log.len();
    let response = world.step(|offsets, context| offsets.delete(context, &request, |topic| topic == "read"));
    let none = ErrorCode::None;
    let error = |index, error| PartitionError { index, error };
    assert_eq!(
        (&*response[0].0, &response[0].1[..]),
        ("read", &[error(0, ErrorCode::GroupSubscribedToTopic)][..])
    );
    assert_eq!((&*response[1].0, &response[1].1[..]), ("left", &[error(0, none), error(7, none)][..]));
    assert_eq!((&*response[2].0, &response[2].1[..]), ("never", &[error(0, none)][..]));
    assert_eq!(world.log.len() - records, 1, "one tombstone, for the existing offset");
    assert_eq!(world.committed("g", "read", 0), 1);
    assert_eq!(world.committed("g", "left", 0), -1);
    assert_eq!(everything(&world.replayed()), everything(&world.offsets));
}

#[test]
fn delete_group_removes_only_its_own_offsets() {
    let mut world = World::default();
    world.commit("g", "t", &[(0, 1), (1, 1)]);
    world.commit("h", "t", &[(0, 1)]);
    world.step(|offsets, context| offsets.delete_group(context, &"g".into()));
    assert_eq!(everything(&world.offsets), [("h".into(), "t".into(), 0, 1)]);
    assert_eq!(world.offsets.groups(), ["h".into()]);
    assert_eq!(everything(&world.replayed()), everything(&world.offsets));
}

#[test]
fn retention_starts_at_the_commit_or_when_the_group_becomes_empty() {
    let mut world = World { wall_ms: 10 * DAY_MS, ..World::default() };
    world.commit("g", "t", &[(0, 1)]);
    world.wall_ms = 12 * DAY_MS;
    world.commit("g", "t", &[(1, 1)]);
    world.wall_ms = 17 * DAY_MS;
    assert!(!world.expire("g", OffsetExpiration::InUse, ""), "offsets of a group in use do not expire");
    assert!(
        !world.expire("g", OffsetExpiration::Since(10 * DAY_MS + 1), ""),
        "empty for a moment less than 7 days"
    );
    assert_eq!(everything(&world.offsets).len(), 2);
    assert!(!world.expire("g", OffsetExpiration::SinceCommit, "t"), "a member subscribes to the topic");
    assert_eq!(everything(&world.offsets).len(), 2);
    assert!(!world.expire("g", OffsetExpiration::SinceCommit, ""));
    assert_eq!(everything(&world.offsets), [("g".into(), "t".into(), 1, 1)]);
    assert!(!world.expire("g", OffsetExpiration::Since(10 * DAY_MS), ""), "committed less than 7 days ago");
    assert_eq!(everything(&world.offsets).len(), 1);
    world.wall_ms = 19 * DAY_MS;
    assert!(world.expire("g", OffsetExpiration::Since(10 * DAY_MS), ""), "nothing is left");
    assert_eq!(everything(&world.offsets), []);
    assert_eq!(everything(&world.replayed()), []);
}

#[test]
fn offset_with_expire_timestamp_expires_even_if_the_group_is_active() {
    let mut world = World { wall_ms: 1000, ..World::default() };
    let mut request = commit("g", "t", id(7), &[(0, 1)]);
    request.retention_ms = 500;
    world.step(|offsets, context| offsets.commit(context, &request, |_, _| ErrorCode::None));
    assert_eq!(fetch(&world.offsets, "g", "t", 0).leader_epoch, 4);
    assert_eq!(fetch(&world.replayed(), "g", "t", 0), fetch(&world.offsets, "g", "t", 0));
    world.wall_ms = 1499;
    assert!(!world.expire("g", OffsetExpiration::Since(0), ""));
    world.wall_ms = 1500;
    assert!(world.expire("g", OffsetExpiration::Since(1500), ""));
}

#[test]
fn offsets_of_a_topic_being_deleted_are_deleted_in_all_groups() {
    let mut world = World::default();
    world.make_topic("t", id(1));
    world.make_topic("u", id(2));
    world.commit("g", "t", &[(0, 1)]);
    world.commit("h", "t", &[(0, 1)]);
    world.commit("h", "u", &[(0, 1)]);
    let mut request = commit("h", "t", id(1), &[(5, 1)]);
    request.retention_ms = DAY_MS;
    world.step(|offsets, context| offsets.commit(context, &request, |_, _| ErrorCode::None));
    assert!(!world.forget_deleted());
    assert_eq!(everything(&world.offsets).len(), 4);
    world.begin_deletion("t");
    assert!(!world.forget_deleted());
    assert_eq!(everything(&world.offsets), [("h".into(), "u".into(), 0, 1)]);
    assert_eq!(everything(&world.replayed()), everything(&world.offsets));
    let records = world.log.len();
    assert!(!world.forget_deleted());
    assert_eq!(world.log.len(), records, "each offset gets one tombstone");
}

#[test]
fn offsets_of_the_old_topic_are_deleted_after_a_topic_is_recreated() {
    let mut world = World::default();
    world.make_topic("t", id(1));
    world.commit("g", "t", &[(0, 100), (1, 100)]);
    world.make_topic("t", id(2));
    world.image.topics.remove(&id(1));
    world.commit("g", "t", &[(0, 3)]);
    world.forget_deleted();
    assert_eq!(everything(&world.offsets), [("g".into(), "t".into(), 0, 3)]);
    // The same after a replay of a log without the tombstones.
    world.log.truncate(3);
    world.offsets = world.replayed();
    world.forget_deleted();
    assert_eq!(everything(&world.offsets), [("g".into(), "t".into(), 0, 3)]);
}

/// The tombstones wait while too few replicas are in sync.
#[test]
fn offsets_of_a_deleted_topic_do_not_count_for_its_successor_before_their_deletion() {
    let mut world = World::default();
    world.make_topic("t", id(1));
    world.commit("g", "t", &[(0, 100)]);
    let group = Name::from("g");
    let topic = Name::from("t");
    let producer = Producer { id: ProducerId(7), epoch: ProducerEpoch(0) };
    let value = OffsetCommitValue {
        offset: 200,
        leader_epoch: 0,
        metadata: Name::default(),
        commit_timestamp: 0,
        expire_timestamp: -1,
        topic_id: id(1),
        ..Default::default()
    };
    world.offsets.replay(&group, &topic, 0, Some(value), Some(producer));
    assert_eq!(fetch_by_id(&world.offsets, "g", "t", id(1), 0).error, ErrorCode::UnstableOffsetCommit);
    world.make_topic("t", id(2));
    world.image.topics.remove(&id(1));
    for transaction_is_open in [true, false] {
        let fetched = fetch_by_id(&world.offsets, "g", "t", id(2), 0);
        assert_eq!(fetched, FetchedOffset::default(), "open: {transaction_is_open}");
        assert_eq!(world.fetch_all("g"), []);
        assert_eq!(world.offsets.iter(&world.image).count(), 0);
        world.offsets.replay_marker(producer.id, EndMarker { coordinator_epoch: 1, commits: true });
    }
    world.commit("g", "t", &[(0, 3)]);
    assert_eq!(fetch_by_id(&world.offsets, "g", "t", id(2), 0).offset, 3);
    assert_eq!(world.fetch_all("g")[0].id, id(2));
}

#[test]
fn offset_with_an_expire_timestamp_does_not_count_for_the_successor_of_its_topic() {
    let mut world = World::default();
    world.make_topic("t", id(1));
    let request = OffsetCommit { retention_ms: DAY_MS, ..commit("g", "t", id(1), &[(0, 100)]) };
    world.step(|offsets, context| offsets.commit(context, &request, |_, _| ErrorCode::None));
    world.make_topic("t", id(2));
    world.image.topics.remove(&id(1));
    for offsets in [&world.offsets, &world.replayed()] {
        assert_eq!(fetch_by_id(offsets, "g", "t", id(1), 0).offset, 100);
        assert_eq!(fetch_by_id(offsets, "g", "t", id(2), 0), FetchedOffset::default());
    }
}

#[test]
fn offsets_of_a_topic_missing_in_the_image_are_kept() {
    let mut world = World::default();
    world.make_topic("t", id(1));
    world.commit("g", "t", &[(0, 100)]);
    world.image = ClusterImage::default();
    world.forget_deleted();
    assert_eq!(world.committed("g", "t", 0), 100);
}

#[test]
fn expiry_continues_in_the_next_turn_at_the_tombstone_limit() {
    let mut world = World::default();
    world.make_topic("t", id(1));
    let many: Vec<(i32, i64)> = (0..25_000).map(|partition| (partition, 1)).collect();
    world.commit("g", "t", &many);
    world.wall_ms = 8 * DAY_MS;
    assert!(!world.expire("g", OffsetExpiration::SinceCommit, ""));
    assert_eq!(everything(&world.offsets).len(), 15_000);
    world.begin_deletion("t");
    assert!(world.forget_deleted());
    assert!(!world.forget_deleted());
    assert_eq!(everything(&world.offsets), []);
}

/// Not a benchmark: the bound fails only for quadratic steps or much larger entries.
#[test]
fn commit_fetch_and_expiry_of_many_offsets_take_linear_time() {
    let mut world = World::default();
    // In an unfavourable order.
    let many: Vec<(i32, i64)> = (0..200_000i64).map(|n| ((n * 7919 % 200_003) as i32, n)).collect();
    let response = world.commit("g", "t", &many);
    assert_eq!(response.len(), 200_000);
    assert_eq!(world.log.len(), 200_000);
    assert_eq!(world.committed("g", "t", 7919), 1);
    let key = std::mem::size_of::<table::OffsetKey>();
    let entry = std::mem::size_of::<table::StoredOffset>();
    assert!(key + entry <= 64, "{key} + {entry} bytes for an offset");
    world.log.clear();
    world.step(|offsets, context| offsets.delete_group(context, &"g".into()));
    assert_eq!(world.log.len(), 200_000);
    assert_eq!(everything(&world.offsets).len(), 0);
}
