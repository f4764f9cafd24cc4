//! Streams groups: single cases here, and invariants for random events in [`laws`].

mod client;
mod laws;

use std::collections::BTreeMap;

use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::messages::streams_group::*;

use self::client::{Client, numbers, topology};
use super::world::{World, commit_of, member_commit, producer};
use crate::group::command::{DescribeStreams, GroupKind, OffsetCommit, OffsetDelete};
use crate::group::records::{GroupValue, Record};
use crate::runtime::LogRecord as _;

impl World {
    fn describe_streams(&mut self) -> DescribedStreamsGroup {
        *self.ask(DescribeStreams("g".into()))
    }

    /// Commits an offset of partition `index` of `t` for a member.
    fn commit_as(&mut self, member: &str, epoch: i32, index: i32) -> ErrorCode {
        self.commit(commit_to(member, epoch, index))
    }
}

fn commit_to(member: &str, epoch: i32, index: i32) -> OffsetCommit {
    let mut commit = member_commit("g", member, epoch, 7);
    commit.topics[0].partitions[0].index = index;
    commit
}

fn codes(response: &StreamsGroupHeartbeatResponse) -> Vec<i8> {
    response.statuses.as_ref().unwrap().iter().map(|status| status.code).collect()
}

#[test]
fn group_waits_for_its_sources_then_for_its_internal_topics_and_then_for_more_members() {
    let mut world = World::default();
    let mut a = Client::new("a", "p");
    a.join.topology.as_mut().unwrap().subtopologies[0].source_topics.push("u".into());
    let response = a.step(&mut world);
    assert_eq!((codes(&response), response.epoch, response.heartbeat_interval_ms), (vec![5, 1], 1, 5_000));
    assert_eq!(&*world.describe_streams().state, "NotReady");

    world.make_topic("u", 6);
    world.image_changed();
    let result = world.ask(Box::new(a.request()));
    assert_eq!((codes(&result.response), result.response.heartbeat_interval_ms), (vec![5, 3], 2_000));
    assert_eq!((&*result.missing_topics[0].name, result.missing_topics[0].partitions), ("log", 6));

    world.make_topic("log", 6);
    world.image_changed();
    world.advance(2_500);
    let response = a.step(&mut world);
    assert_eq!((codes(&response), response.heartbeat_interval_ms, a.active()), (vec![5], 500, vec![]));
    world.advance(500);
    assert_eq!((codes(&a.step(&mut world)), a.active().len()), (vec![], 6));
    assert_eq!(a.endpoints[0].active["t"].len(), 4, "the smaller topic has no partitions 4 and 5");
    assert_eq!(a.step(&mut world).active, None, "the member has acknowledged its tasks");

    a.leave(&mut world, -1);
    assert_eq!(codes(&a.step(&mut world)), [5], "the delay applies whenever the group was empty");
}

#[test]
fn tasks_are_taken_back_when_a_source_topic_is_deleted() {
    let mut world = World::for_streams(0);
    let mut a = Client::new("a", "p");
    world.settle([&mut a]);
    world.begin_deletion("t");
    world.image_changed();
    assert_eq!((codes(&a.step(&mut world)), a.active()), (vec![1], vec![]));
}

#[test]
fn task_that_changes_its_role_is_in_every_assignment_on_the_way() {
    let mut world = World::for_streams(1);
    let [mut a, mut b] = [Client::new("a", "p"), Client::new("b", "q")];
    world.settle([&mut a]);
    b.step(&mut world);
    assert_eq!((b.active(), b.standby()), (vec![], vec![0, 1]));

    a.step(&mut world);
    assert_eq!((a.active(), a.standby()), (vec![0, 1], vec![2, 3]));
    b.step(&mut world);
    assert!(b.active().is_empty(), "the owner has not reported the change");
    world.settle([&mut a, &mut b]);
    assert_eq!((b.active(), b.standby()), (vec![2, 3], vec![0, 1]));

    a.leave(&mut world, -1);
    b.step(&mut world);
    assert_eq!((b.active(), b.standby()), (vec![0, 1, 2, 3], vec![]));
}

#[test]
fn task_is_taken_back_only_after_its_report_and_a_member_that_never_reports_is_removed() {
    let mut world = World::for_streams(0);
    let [mut a, mut b] = [Client::new("a", "p"), Client::new("b", "q")];
    a.beat(&mut world);
    b.step(&mut world);
    assert_eq!(numbers(&a.beat(&mut world).active.unwrap()).len(), 4);

    world.advance(29_000);
    a.beat(&mut world);
    b.step(&mut world);
    world.advance(1_000);
    b.step(&mut world);
    assert_eq!((b.active().len(), a.beat(&mut world).error), (4, ErrorCode::UnknownMemberId));
}

#[test]
fn commit_with_an_older_epoch_needs_a_task_that_has_been_active_since_then() {
    let mut world = World::for_streams(1);
    let [mut a, mut b] = [Client::new("a", "p"), Client::new("b", "q")];
    world.settle([&mut a]);
    let old = a.epoch;
    world.settle([&mut b, &mut a]);

    assert_eq!(
        [0, 3].map(|index| world.commit_as("a", old, index)),
        [ErrorCode::None, ErrorCode::StaleMemberEpoch]
    );
    assert_eq!(world.commit_as("a", a.epoch + 1, 0), ErrorCode::StaleMemberEpoch);
    assert_eq!(world.commit_as("b", old, 3), ErrorCode::StaleMemberEpoch);
    assert_eq!(world.commit(commit_of("g", 1)), ErrorCode::UnknownMemberId);
    let in_transaction =
        [0, 3].map(|index| world.commit_in_transaction(producer(1, 0), commit_to("a", old, index)));
    assert_eq!(in_transaction, [ErrorCode::None, ErrorCode::StaleMemberEpoch]);

    let deleted = world.ask(OffsetDelete { group: "g".into(), topics: vec![("t".into(), vec![0])] });
    assert_eq!(deleted.topics[0].1[0].error, ErrorCode::GroupSubscribedToTopic);
}

#[test]
fn static_member_returns_to_its_tasks_without_a_rebalance_even_if_the_group_is_full() {
    let mut world = World::for_streams(0);
    world.settings.streams.max_size = 2;
    let [mut a, mut b] = [Client::new("a", "p").with_instance("one"), Client::new("b", "q")];
    world.settle([&mut a, &mut b]);
    let epoch = a.epoch;
    let tasks = a.active();

    let mut again = Client::new("a2", "p").with_instance("one");
    assert_eq!(again.step(&mut world).error, ErrorCode::UnreleasedInstanceId);
    assert_eq!(a.leave(&mut world, -2), ErrorCode::None);
    assert_eq!(Client::new("c", "r").step(&mut world).error, ErrorCode::GroupMaxSizeReached);
    again.step(&mut world);
    assert_eq!((again.epoch, again.active()), (epoch, tasks));
    a.epoch = epoch;
    assert_eq!(a.step(&mut world).error, ErrorCode::FencedInstanceId);
}

#[test]
fn static_member_that_returns_in_another_process_does_not_bring_a_task_there_twice() {
    let mut world = World::for_streams(1);
    let [mut a, mut b] = [Client::new("a", "p").with_instance("one"), Client::new("b", "q")];
    world.settle([&mut a, &mut b]);
    a.leave(&mut world, -2);

    let mut again = Client::new("a2", "q").with_instance("one");
    again.step(&mut world);
    assert_eq!((again.active(), again.standby()), (vec![], vec![]));
    world.settle([&mut again, &mut b]);
    assert_eq!([again.active().len(), b.active().len(), b.standby().len()], [2, 2, 0]);
}

#[test]
fn changed_instance_id_is_free_for_another_member() {
    let mut world = World::for_streams(0);
    Client::new("a", "p").with_instance("one").step(&mut world);
    Client::new("a", "p").with_instance("two").step(&mut world);
    assert_eq!(Client::new("b", "p").with_instance("one").step(&mut world).error, ErrorCode::None);
}

#[test]
fn request_to_shut_down_reaches_all_members_until_they_have_left() {
    let mut world = World::for_streams(0);
    let [mut a, mut b] = [Client::new("a", "p"), Client::new("b", "q").with_instance("one")];
    world.settle([&mut a, &mut b]);
    world.ask(Box::new(StreamsGroupHeartbeat { epoch: -1, shuts_down_application: true, ..a.request() }));
    assert_eq!(codes(&b.step(&mut world)), [status::SHUTDOWN_APPLICATION]);

    b.leave(&mut world, -2);
    assert!(codes(&b.step(&mut world)).is_empty());
}

#[test]
fn only_a_group_without_members_accepts_another_topology() {
    let mut world = World::for_streams(0);
    let [mut a, mut b] = [Client::new("a", "p"), Client::new("b", "q")];
    b.join.topology.as_mut().unwrap().subtopologies[0].changelogs.clear();
    a.step(&mut world);
    assert_eq!(b.step(&mut world).error, ErrorCode::InvalidRequest);

    a.leave(&mut world, -1);
    b.step(&mut world);
    world.reload();
    assert_eq!(b.active().len(), 4);
    assert!(world.describe_streams().subtopologies().all(|part| part.changelogs.is_empty()));
}

#[test]
fn malformed_heartbeat_is_refused_and_creates_no_group() {
    let mut world = World::for_streams(0);
    let changes: [fn(&mut StreamsGroupHeartbeat); 9] = [
        |it| it.group = " ".into(),
        |it| it.member = "".into(),
        |it| it.instance = Some("".into()),
        |it| it.epoch = -3,
        |it| it.epoch = 1,
        |it| it.rebalance_timeout_ms = -1,
        |it| it.topology = None,
        |it| it.warmup = None,
        |it| it.active = Some([("0".into(), [0].into())].into()),
    ];
    for change in changes {
        let mut request = Client::new("a", "p").request();
        change(&mut request);
        assert_eq!(
            world.ask(Box::new(request.clone())).response.error,
            ErrorCode::InvalidRequest,
            "{request:?}"
        );
    }
    assert!(world.listed().is_empty() && world.log.is_empty());
}

#[test]
fn empty_group_changes_between_the_protocols_and_keeps_its_offsets() {
    let mut world = World::for_streams(0);
    let mut a = Client::new("a", "p");
    let (member, generation) = world.lone_member("g");
    world.commit(member_commit("g", &member, generation, 42));
    assert_eq!(a.step(&mut world).error, ErrorCode::GroupIdNotFound);

    world.advance(10_000);
    assert_eq!(a.step(&mut world).error, ErrorCode::None);
    assert_eq!(world.joins("g", "").error, ErrorCode::InconsistentGroupProtocol);
    world.reload();
    assert_eq!((world.listed()[0].kind, world.committed("g")), (GroupKind::Streams, 42));

    world.advance(45_000);
    world.lone_member("g");
    assert_eq!(a.step(&mut world).error, ErrorCode::UnknownMemberId);
    world.reload();
    assert_eq!((world.listed()[0].kind, world.committed("g")), (GroupKind::Classic, 42));
}

#[test]
fn deleted_or_expired_group_leaves_only_tombstones() {
    for expires in [false, true] {
        let mut world = World::for_streams(0);
        let mut a = Client::new("a", "p");
        a.step(&mut world);
        world.commit_as("a", a.epoch, 0);
        assert_eq!(world.delete_group("g"), ErrorCode::NonEmptyGroup);
        a.leave(&mut world, -1);
        if expires {
            world.advance(8 * super::DAY_MS);
        } else {
            assert_eq!(world.delete_group("g"), ErrorCode::None);
        }

        let last = BTreeMap::from_iter(world.records.iter().map(Record::encode));
        assert!(last.values().all(Option::is_none) && world.listed().is_empty(), "{last:?}");
    }
}

/// A broker without streams groups skips their records, and writes a classic group of the same name.
#[test]
fn group_that_a_classic_one_has_replaced_gets_its_tombstones_once() {
    let mut world = World::for_streams(0);
    Client::new("a", "p").step(&mut world);
    world.append(Record::Group { group: "g".into(), value: Some(GroupValue::default()) });

    world.reload();
    assert_eq!(world.listed()[0].kind, GroupKind::Classic);
    let last = BTreeMap::from_iter(world.records.iter().map(Record::encode));
    assert_eq!(last.values().flatten().count(), 1);
    let batches = world.log.len();
    world.reload();
    assert_eq!(world.log.len(), batches);
}

#[test]
fn empty_topology_is_stored_and_has_no_tasks() {
    let mut world = World::for_streams(0);
    let mut a = Client::new("a", "p");
    a.join.topology = Some(Topology { subtopologies: Vec::new(), ..topology() });
    assert_eq!((a.step(&mut world).epoch, a.active()), (2, vec![]));
    assert!(matches!(&world.records[0], Record::Streams { record, .. } if !record.is_tombstone()));
}
