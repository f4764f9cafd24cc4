//! Share groups, with the test as their share coordinator.

use std::collections::BTreeMap;
use std::sync::Arc;

use ketcd_metadata::features;
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::messages::share_state::NO_START;
use proptest::prelude::*;

use super::world::World;
use crate::group::command::{
    AlterStartOffsets, Command, ConsumerGroupHeartbeatResponse, DeleteStartOffsets, DescribeShare,
    InitializedPartitions, Response, ShareGroupHeartbeat, StateChange,
};
use crate::group::context::Ticket;

const FAILED: Result<(), ErrorCode> = Err(ErrorCode::CoordinatorNotAvailable);

impl World {
    /// A full heartbeat of a member of group `g`, which reads `t`.
    fn beat(&mut self, member: &str, epoch: i32) -> ConsumerGroupHeartbeatResponse {
        let group = "g".into();
        let member = member.into();
        let topic_names = Some(vec!["t".into()]);
        self.ask(ShareGroupHeartbeat { group, member, epoch, topic_names, ..ShareGroupHeartbeat::default() })
    }

    /// The partitions that a member gets when it joins, or joins again.
    fn shares(&mut self, member: &str) -> Vec<i32> {
        self.beat(member, 0).assignment.unwrap().partitions.into_values().flatten().collect()
    }

    fn end_task(&mut self, done: Result<(), ErrorCode>) -> StateChange {
        let (group, change) = self.tasks.pop().unwrap();
        assert_eq!(self.tasks, []);
        self.asks(Command::StatesChanged(group, done));
        change
    }

    fn alter(&mut self, offset: i64) -> (Ticket, Option<Response>) {
        self.set_start(offset, false)
    }

    /// Whether the group takes a start offset from the source of a mirror.
    fn takes_copy(&mut self) -> bool {
        let refusal = self.set_start(7, true).1;
        if refusal.is_none() {
            self.end_task(Ok(()));
        }
        refusal != Some(Response::AlterStartOffsets(Err(ErrorCode::PolicyViolation)))
    }

    fn set_start(&mut self, offset: i64, is_copy: bool) -> (Ticket, Option<Response>) {
        let offsets = [((self.image.topic("t").unwrap().id, 0), offset)].into();
        self.asks_as(Command::AlterStartOffsets(AlterStartOffsets { group: "g".into(), offsets, is_copy }))
    }

    /// With the only member `a`, which has all partitions.
    fn with_share_group() -> Self {
        let mut world = Self::default();
        world.beat("a", 0);
        world.end_task(Ok(()));
        assert_eq!(world.shares("a"), [0, 1, 2, 3]);
        world
    }
}

fn state_epoch(change: &StateChange) -> i32 {
    let StateChange::Initialize { state_epoch, .. } = change else { panic!("{change:?}") };
    *state_epoch
}

#[test]
fn partitions_are_assigned_only_after_they_are_initialized() {
    let mut world = World::default();
    assert_eq!(world.beat("a", 0).heartbeat_interval_ms, 500);
    let first = state_epoch(&world.end_task(FAILED));
    assert!(world.shares("a").is_empty());
    world.reload();
    assert!(world.shares("a").is_empty());
    assert!(state_epoch(&world.end_task(Ok(()))) > first + 1, "each attempt fences the earlier ones");
    assert_eq!(world.shares("a"), [0, 1, 2, 3]);
    world.reload();
    assert_eq!(world.beat("a", 0).heartbeat_interval_ms, 5_000);
    assert_eq!(world.tasks, [], "nothing is initialized twice");
}

#[test]
fn members_divide_the_partitions_after_the_assignment_interval_and_a_silent_one_is_removed() {
    let mut world = World::with_share_group();
    world.advance(1);
    world.beat("c", 0);
    world.beat("c", -1);
    world.shares("a");
    assert!(world.shares("b").is_empty());
    world.advance(1_000);
    assert_eq!((world.shares("a"), world.shares("b")), (vec![0, 1], vec![2, 3]));
    let described = world.ask(DescribeShare("g".into()));
    world.reload();
    assert_eq!(world.ask(DescribeShare("g".into())), described);
    world.advance(44_000);
    world.shares("b");
    world.advance(1_000);
    assert_eq!(world.shares("b"), [0, 1, 2, 3]);
    assert_eq!(world.beat("a", described.epoch).error, ErrorCode::UnknownMemberId);
}

#[test]
fn member_that_lost_the_answer_with_its_epoch_is_not_fenced() {
    let mut world = World::with_share_group();
    let before = world.beat("a", 0).epoch;
    world.advance(1_000);
    world.beat("b", 0);
    let after = world.beat("a", before).epoch;
    assert!(after > before);
    assert_eq!(world.beat("a", before).epoch, after);
    assert_eq!(world.beat("a", before - 1).error, ErrorCode::FencedMemberEpoch);
}

#[test]
fn full_group_takes_no_new_member() {
    let mut world = World::with_share_group();
    world.settings.share.max_size = 1;
    assert_eq!(
        [world.beat("a", 0).error, world.beat("b", 0).error],
        [ErrorCode::None, ErrorCode::GroupMaxSizeReached]
    );
}

#[test]
fn nobody_joins_while_offsets_are_altered_and_a_failure_keeps_the_partition() {
    let mut world = World::with_share_group();
    world.beat("a", -1);
    let (ticket, None) = world.alter(7) else { panic!("answered before the task") };
    assert_eq!(world.beat("a", 0).error, ErrorCode::CoordinatorLoadInProgress);
    assert_eq!(
        world.alter(8).1,
        Some(Response::AlterStartOffsets(Err(ErrorCode::CoordinatorLoadInProgress)))
    );
    world.end_task(FAILED);
    assert_eq!(world.responses.remove(&ticket), Some(Response::AlterStartOffsets(FAILED)));
    assert_eq!((world.shares("a"), &world.tasks), (vec![0, 1, 2, 3], &Vec::new()));
}

#[test]
fn change_of_no_offsets_does_not_wait_for_the_task_of_a_member_that_has_left() {
    let mut world = World::default();
    world.beat("a", 0);
    world.beat("a", -1);

    let nothing = AlterStartOffsets { group: "g".into(), offsets: [].into(), is_copy: false };
    let (_, response) = world.asks_as(Command::AlterStartOffsets(nothing));
    assert_eq!(response, Some(Response::AlterStartOffsets(Ok(()))));

    let nothing = DeleteStartOffsets { group: "g".into(), topics: [].into() };
    let (_, response) = world.asks_as(Command::DeleteStartOffsets(nothing));
    assert_eq!(response, Some(Response::DeleteStartOffsets(Ok([].into()))));
}

#[test]
fn group_is_deleted_only_after_its_state_also_if_the_coordinator_changes() {
    let mut world = World::with_share_group();
    world.beat("a", -1);
    world.asks(Command::DeleteGroup("g".into()));
    let deletion = world.tasks[0].1.clone();
    world.reload();
    assert!(world.ask(InitializedPartitions("g".into())).partitions.is_empty(), "their state may be gone");
    let (ticket, _) = world.asks_as(Command::DeleteGroup("g".into()));
    assert_eq!((world.listed().len(), world.end_task(Ok(()))), (1, deletion));
    assert_eq!(world.responses.remove(&ticket), Some(Response::DeleteGroup(ErrorCode::None)));
    assert_eq!(world.listed(), []);
    world.reload();
    assert_eq!(world.listed(), []);
}

#[test]
fn deleted_topic_is_forgotten_and_its_successor_initialized_but_the_group_never_expires() {
    let mut world = World::with_share_group();
    world.begin_deletion("t");
    world.image_changed();
    assert!(world.ask(InitializedPartitions("g".into())).partitions.is_empty());
    world.make_topic("t", 2);
    world.image_changed();
    world.shares("a");
    world.end_task(Ok(()));
    world.advance(1_000);
    assert_eq!(world.shares("a"), [0, 1]);
    world.advance(2 * world.settings.offsets_retention_ms);
    assert_eq!(world.listed().len(), 1);
}

proptest! {
    #![proptest_config(support::property(256))]

    /// A member joins and leaves, an operator moves the first partition, tasks fail, and the coordinator
    /// changes.
    #[test]
    fn partitions_that_are_added_to_a_topic_with_state_begin_at_their_start_and_others_do_not(
        events in prop::collection::vec(0..8_u8, 0..40),
    ) {
        let mut world = World::default();
        world.image.features = features::newest().into();
        let id = world.image.topic("t").unwrap().id;
        let mut starts = BTreeMap::new();
        let mut first_added = None;
        // At the end no member joins: the lag of the last partitions must not need one.
        for event in events.into_iter().chain([5, 6, 6, 0, 6, 6]) {
            match event {
                0 | 1 => {
                    let partitions = &mut Arc::make_mut(world.image.topics.get_mut(&id).unwrap()).partitions;
                    partitions.push(Arc::clone(&partitions[0]));
                    world.image_changed();
                }
                2 => drop(world.beat("a", 0)),
                3 => drop(world.alter(7)),
                4 => {
                    world.tasks.clear();
                    world.reload();
                }
                5 => drop(world.beat("a", -1)),
                _ if world.tasks.is_empty() => {}
                _ => {
                    let (group, change) = world.tasks.pop().unwrap();
                    world.asks(Command::StatesChanged(group, if event == 6 { Ok(()) } else { FAILED }));
                    if event == 6 && let StateChange::Initialize { offsets, .. } = change {
                        starts.extend(offsets.into_iter().map(|((_, index), start)| (index, start)));
                        first_added.get_or_insert(starts.len());
                    }
                }
            }
        }
        if let Some(first_added) = first_added {
            let all = 1..world.image.topic("t").unwrap().partitions.len();
            let expected: Vec<_> = all.map(|index| if index < first_added { NO_START } else { 0 }).collect();
            assert_eq!(starts.into_values().skip(1).collect::<Vec<_>>(), expected);
        }
    }
}

#[test]
fn copies_replace_only_start_offsets_that_are_copies() {
    let mut world = World::default();
    assert!(world.takes_copy());
    world.reload();
    assert!(world.takes_copy());

    world.beat("a", 0);
    world.beat("a", -1);
    world.reload();
    assert!(!world.takes_copy(), "a member has subscribed");

    world.begin_deletion("t");
    world.image_changed();
    world.make_topic("t", 2);
    world.image_changed();
    assert!(world.takes_copy() && world.takes_copy(), "the topic is another one");

    world.alter(1);
    world.end_task(Ok(()));
    assert!(!world.takes_copy(), "an operator has set the offset");
}
