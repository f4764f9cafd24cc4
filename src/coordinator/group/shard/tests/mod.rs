//! Answers of the shard itself: Kafka's errors for unknown groups and members, groups that have only offsets,
//! and invariants for random commands ([`laws`]).

mod laws;
mod share;
mod streams;
mod transactions;
mod world;

use self::world::{World, commit_of, member_commit, topic};
use super::*;
use crate::group::command::{
    ConsumerGroupHeartbeat, ConsumerHeartbeat, FetchedGroup, Heartbeat, LeaveGroup, MemberIdentity,
    MemberResponse, OffsetCommit, OffsetDelete, OffsetFetch, Partitions, SyncGroup,
};
use crate::group::offsets::STEP_TOMBSTONES_MAX;

const DAY_MS: Millis = 86_400_000;

impl GroupShard {
    pub(in crate::group) const fn groups(&self) -> &BTreeMap<Name, Group> {
        &self.groups
    }
}

#[test]
fn unknown_group_has_no_members_and_no_offsets() {
    let mut world = World::default();
    let heartbeat = Heartbeat { group: "g".into(), generation: 1, member: "m".into(), instance: None };
    assert_eq!(world.ask(heartbeat), ErrorCode::UnknownMemberId);
    let sync = SyncGroup { group: "g".into(), generation: 1, member: "m".into(), ..SyncGroup::default() };
    assert_eq!(world.ask(sync).error, ErrorCode::UnknownMemberId);
    let leaver = MemberIdentity { member: "m".into(), ..MemberIdentity::default() };
    let left = world.ask(LeaveGroup { group: "g".into(), members: vec![leaver], ..LeaveGroup::default() });
    let not_left = MemberResponse { member: "m".into(), instance: None, error: ErrorCode::UnknownMemberId };
    assert_eq!((left.error, left.members), (ErrorCode::None, vec![not_left]));
    assert_eq!(world.joins("g", "m").error, ErrorCode::UnknownMemberId);
    assert_eq!(world.delete_group("g"), ErrorCode::GroupIdNotFound);
    let topics = vec![("t".into(), vec![0])];
    let delete = OffsetDelete { group: "g".into(), topics };
    assert_eq!(world.ask(delete).error, ErrorCode::GroupIdNotFound);
    let Response::DescribeClassic(described) = world.command(Command::DescribeClassic("g".into())) else {
        panic!()
    };
    assert_eq!((described.error, &*described.state), (ErrorCode::GroupIdNotFound, "Dead"));
    assert_eq!(world.listed(), []);
    assert_eq!(world.log.len(), 0, "no records were written");
}

#[test]
fn offsets_of_an_unknown_group_are_minus_one_for_any_member() {
    let mut world = World::default();
    for (member, epoch) in [(None, -1), (Some("m".into()), 3)] {
        let topics = Some(vec![topic("t", 7)]);
        let fetch = OffsetFetch {
            group: "g".into(),
            member,
            epoch,
            topics,
            require_stable: true,
            ..Default::default()
        };
        let all = OffsetFetch { topics: None, ..fetch.clone() };
        let none = topic("t", 7).refused(ErrorCode::None);
        assert_eq!(world.ask(fetch).topics, [none]);
        assert_eq!(world.ask(all), FetchedGroup { group: "g".into(), ..FetchedGroup::default() });
    }
}

#[test]
fn commit_of_a_member_to_an_unknown_group_is_refused() {
    let mut world = World::default();
    let commit = member_commit("g", "m", 1, 5);
    assert_eq!(world.commit(commit.clone()), ErrorCode::GroupIdNotFound);
    let of_v8 = OffsetCommit { knows_stale_epoch: false, ..commit };
    assert_eq!(world.commit(of_v8), ErrorCode::IllegalGeneration);
    assert_eq!(world.listed(), []);
}

#[test]
fn commit_without_a_member_creates_a_group_that_has_only_offsets() {
    let mut world = World::default();
    // Old consumers may have an empty group id.
    for group in ["g", ""] {
        assert_eq!(world.commit(commit_of(group, 5)), ErrorCode::None);
        assert_eq!(world.committed(group), 5);
    }
    let listed = |group: &str| ListedGroup {
        group: group.into(),
        protocol_type: Name::default(),
        state: GroupState::Empty,
        kind: GroupKind::Classic,
    };
    assert_eq!(world.listed(), [listed(""), listed("g")]);
    world.reload();
    assert_eq!(world.listed(), [listed(""), listed("g")]);
    assert_eq!(world.committed("g"), 5);
    assert_eq!(world.delete_group("g"), ErrorCode::None);
    assert_eq!((world.committed("g"), world.listed()), (-1, vec![listed("")]));
    world.reload();
    assert_eq!((world.committed("g"), world.listed()), (-1, vec![listed("")]));
}

#[test]
fn refused_commit_creates_no_group() {
    let mut world = World::default();
    let mut commit = commit_of("g", 5);
    commit.topics[0].partitions[0].metadata = Some("x".repeat(4097).into());
    assert_eq!(world.commit(commit), ErrorCode::OffsetMetadataTooLarge);
    let nothing = OffsetCommit { topics: Vec::new(), ..commit_of("g", 5) };
    assert!(world.ask(nothing).is_empty());
    assert_eq!(world.listed(), []);
}

#[test]
fn only_members_commit_to_a_group_with_members() {
    let mut world = World::default();
    let (member, generation) = world.lone_member("g");
    assert_eq!(world.commit(commit_of("g", 5)), ErrorCode::UnknownMemberId);
    assert_eq!(world.commit(member_commit("g", "unknown", generation, 5)), ErrorCode::UnknownMemberId);
    assert_eq!(world.commit(member_commit("g", &member, generation - 1, 5)), ErrorCode::IllegalGeneration);
    assert_eq!(world.commit(member_commit("g", &member, generation + 1, 5)), ErrorCode::IllegalGeneration);
    assert_eq!(world.committed("g"), -1);
    assert_eq!(world.commit(member_commit("g", &member, generation, 5)), ErrorCode::None);
    assert_eq!(world.committed("g"), 5);
}

/// Rule G1: a member that was removed while it was away must not overwrite the commits of its successor.
#[test]
fn late_commit_of_a_removed_member_is_refused_after_the_rebalance() {
    let mut world = World::default();
    let (slow, generation) = world.lone_member("g");
    assert_eq!(world.commit(member_commit("g", &slow, generation, 10)), ErrorCode::None);
    world.advance(10_001);
    let (heir, next) = world.lone_member("g");
    assert_ne!((&heir, next), (&slow, generation));
    assert_eq!(world.commit(member_commit("g", &heir, next, 20)), ErrorCode::None);
    assert_eq!(world.commit(member_commit("g", &slow, generation, 11)), ErrorCode::UnknownMemberId);
    assert_eq!(world.commit(member_commit("g", &slow, next, 11)), ErrorCode::UnknownMemberId);
    assert_eq!(world.commit(member_commit("g", &heir, generation, 11)), ErrorCode::IllegalGeneration);
    assert_eq!(world.committed("g"), 20);
    world.reload();
    assert_eq!(world.commit(member_commit("g", &slow, generation, 11)), ErrorCode::UnknownMemberId);
    assert_eq!(world.committed("g"), 20);
}

/// Rules G1 and G3 with KIP-848.
#[test]
fn late_commit_of_a_fenced_consumer_is_refused() {
    let mut world = World::default();
    let epoch = world.consumer_joins("g", "slow");
    assert_eq!(world.commit(member_commit("g", "slow", epoch, 10)), ErrorCode::None);
    world.advance(45_001);
    let next = world.consumer_joins("g", "heir");
    assert_eq!(world.commit(member_commit("g", "heir", next, 20)), ErrorCode::None);
    assert_eq!(world.commit(member_commit("g", "slow", epoch, 11)), ErrorCode::UnknownMemberId);
    assert_eq!(world.commit(commit_of("g", 11)), ErrorCode::UnknownMemberId);
    assert_eq!(world.committed("g"), 20);
    world.reload();
    assert_eq!(world.commit(member_commit("g", "slow", epoch, 11)), ErrorCode::UnknownMemberId);
}

/// Rule G2: deadlines from before a change of coordinators have no effect, and sessions restart.
#[test]
fn new_coordinator_restarts_the_sessions_of_all_members() {
    let mut world = World::default();
    let (member, generation) = world.lone_member("g");
    world.advance(9_000);
    world.reload();
    world.advance(9_000);
    assert_eq!(world.commit(member_commit("g", &member, generation, 5)), ErrorCode::None);
    world.advance(10_001);
    assert_eq!(world.commit(member_commit("g", &member, generation, 6)), ErrorCode::UnknownMemberId);
    assert_eq!(world.committed("g"), 5);
}

#[test]
fn expired_group_is_deleted_from_memory_and_log() {
    let mut world = World::default();
    assert_eq!(world.commit(commit_of("g", 5)), ErrorCode::None);
    world.advance(7 * DAY_MS - 1);
    assert_eq!(world.committed("g"), 5, "kept for seven days");
    world.advance(world.settings.offsets_retention_check_interval_ms);
    assert_eq!((world.committed("g"), world.listed()), (-1, vec![]));
    world.reload();
    assert_eq!((world.committed("g"), world.listed()), (-1, vec![]));
}

#[test]
fn only_empty_groups_can_be_deleted() {
    let mut world = World::default();
    let (member, _) = world.lone_member("g");
    assert_eq!(world.delete_group("g"), ErrorCode::NonEmptyGroup);
    let leaver = MemberIdentity { member, ..MemberIdentity::default() };
    world.ask(LeaveGroup { group: "g".into(), members: vec![leaver], ..LeaveGroup::default() });
    assert_eq!(world.delete_group("g"), ErrorCode::None);
    world.consumer_joins("h", "m");
    assert_eq!(world.delete_group("h"), ErrorCode::NonEmptyGroup);
    world.reload();
    assert_eq!(world.listed().len(), 1);
}

#[test]
fn describe_finds_only_groups_of_its_own_kind() {
    let mut world = World::default();
    world.commit(commit_of("old", 1));
    world.consumer_joins("new", "m");
    let Response::DescribeClassic(old) = world.command(Command::DescribeClassic("new".into())) else {
        panic!()
    };
    assert_eq!(old.error, ErrorCode::GroupIdNotFound);
    assert_eq!(old.message.as_deref(), Some("Group new is not a classic group."));
    let Response::DescribeConsumer(new) = world.command(Command::DescribeConsumer("old".into())) else {
        panic!()
    };
    assert_eq!(new.error, ErrorCode::GroupIdNotFound);
    assert_eq!(new.message.as_deref(), Some("Group old is not a consumer group."));
}

#[test]
fn other_requests_run_between_the_turns_of_a_long_expiry() {
    let mut world = World::default();
    let mut commit = commit_of("g", 1);
    let one = commit.topics[0].partitions[0].clone();
    let many = 0..i32::try_from(STEP_TOMBSTONES_MAX).unwrap() + 5;
    commit.topics[0].partitions =
        many.map(|index| crate::group::command::CommitPartition { index, ..one.clone() }).collect();
    world.commit(commit);
    world.jump(8 * DAY_MS);
    let result = world.tick();
    assert_eq!(result.records.len(), STEP_TOMBSTONES_MAX);
    assert_eq!(world.shard.next_deadline(), Some(world.now.moment.plus_ms(SOON_MS)));
    world.advance(SOON_MS);
    assert_eq!(world.listed(), []);
}

#[test]
fn names_too_long_for_a_record_are_refused() {
    let mut world = World::default();
    let heartbeat = ConsumerGroupHeartbeat {
        group: "g".into(),
        member: "m".repeat(40_000).into(),
        topic_names: Some(vec![]),
        owned: Some(Partitions::new()),
        rebalance_timeout_ms: 1000,
        ..ConsumerGroupHeartbeat::default()
    };
    assert_eq!(world.ask(ConsumerHeartbeat::from(heartbeat)).error, ErrorCode::InvalidRequest);
    let mut join = world.join("g", "");
    join.fresh_member = "m".repeat(32_768).into();
    assert_eq!(world.ask(join).error, ErrorCode::InvalidRequest);
    assert_eq!(world.listed(), []);
}

/// The bound is `group_bytes_max`: a larger group could not be written.
#[test]
fn group_refuses_members_before_its_record_gets_too_large() {
    let mut world = World::default();
    world.settings.group_bytes_max = 1 << 20;
    let (member, generation) = world.lone_member("other");
    let mut joined = 0;
    for _ in 0..20 {
        let mut join = world.join("huge", "");
        join.protocols[0].metadata = vec![0; 100_000].into();
        if world.asks(Command::Join(join)).is_none() {
            joined += 1;
        }
        let commit = member_commit("other", &member, generation, joined);
        assert_eq!(world.commit(commit), ErrorCode::None, "the limit holds per group");
    }
    assert_eq!(joined, 10, "members of 100 kB in 1 MiB");
    while world.responses.is_empty() {
        world.next_deadline();
    }
    let leads = |response: &Response| match response {
        Response::Join(joined) if joined.leader == joined.member => Some(joined.clone()),
        _ => None,
    };
    let leader = world.responses.values().find_map(leads).unwrap();
    assert_eq!(leader.members.len(), 10);
    let sync = SyncGroup {
        group: "huge".into(),
        generation: leader.generation,
        member: leader.member,
        ..SyncGroup::default()
    };
    assert_eq!(world.ask(sync).error, ErrorCode::None);
    let sizes = world.log.iter().map(bytes::Bytes::len);
    assert!((1_000_000..=1 << 20).contains(&sizes.max().unwrap()));
}

#[test]
fn consumer_group_refuses_a_member_too_large_for_a_record() {
    let mut world = World::default();
    world.settings.group_bytes_max = 1 << 20;
    let names = (0..20_000).map(|n| format!("{n:060}").into()).collect();
    let heartbeat = ConsumerGroupHeartbeat { topic_names: Some(names), ..world::heartbeat("g", "m", 0) };
    assert_eq!(world.ask(ConsumerHeartbeat::from(heartbeat)).error, ErrorCode::GroupMaxSizeReached);
    assert_eq!(world.listed(), []);
    world.consumer_joins("g", "m");
    let mut join = world.join("g", "");
    join.protocols[0].metadata = vec![0; 2 << 20].into();
    assert_eq!(world.ask(join).error, ErrorCode::GroupMaxSizeReached);
    assert_eq!(world.commit(commit_of("g", 1)), ErrorCode::UnknownMemberId, "the group exists");
}

#[test]
fn unused_member_ids_are_bounded() {
    let mut world = World::default();
    world.settings.group_bytes_max = 100_000;
    let mut given = 0;
    for _ in 0..5000 {
        let mut join = world.join("g", "");
        join.must_know_member = true;
        match world.ask(join).error {
            ErrorCode::MemberIdRequired => given += 1,
            error => assert_eq!(error, ErrorCode::GroupMaxSizeReached),
        }
    }
    assert!(given < 400, "{given}");
}

#[test]
fn assignment_too_large_for_a_record_is_refused() {
    let mut world = World::default();
    world.settings.group_bytes_max = 1 << 20;
    let joined = world.joins_until_answered("g");
    let sync = SyncGroup {
        group: "g".into(),
        generation: joined.generation,
        member: joined.member.clone(),
        assignments: vec![(joined.member.clone(), vec![0; 2 << 20].into())],
        ..SyncGroup::default()
    };
    assert_eq!(world.ask(sync.clone()).error, ErrorCode::UnknownServerError);
    let less = SyncGroup { assignments: vec![(joined.member, vec![0; 1 << 19].into())], ..sync };
    assert_eq!(world.ask(less).error, ErrorCode::None);
}
