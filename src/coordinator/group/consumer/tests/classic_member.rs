//! Classic members that join a consumer group with partitions that they had before.

use std::collections::BTreeSet;

use ketcd_protocol::error::ErrorCode;

use super::client::{Client, subscription};
use super::world::{GROUP, World, topic_id};
use crate::group::command::{
    Command, JoinGroup, JoinGroupResponse, LeaveGroup, MemberIdentity, Protocol, Response,
};

/// A consumer group with a member of the new protocol.
fn world() -> World {
    let mut world = World::new();
    world.set_topic("t", 2);
    let mut member = Client::new(0, 0, false, false, false);
    member.topics = vec!["t".into()];
    let request = member.request(&world.image).unwrap();
    world.ask(request);
    world
}

/// JoinGroup of a member that still has a partition. It gets the id `fresh` if it sends none.
fn joins(world: &mut World, member: &str, fresh: &str) -> JoinGroupResponse {
    let owned = BTreeSet::from([(topic_id("t"), 0)]);
    let join = JoinGroup {
        group: GROUP.into(),
        member: member.into(),
        instance: None,
        client_id: "c".into(),
        client_host: "/127.0.0.1".into(),
        protocol_type: "consumer".into(),
        protocols: vec![Protocol { name: "p".into(), metadata: subscription(&["t".into()], &owned) }],
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 60_000,
        reason: None,
        fresh_member: fresh.into(),
        must_know_member: true,
        can_skip_assignment: true,
    };
    match world.ask(Command::Join(join)).1.responses.remove(0).1 {
        Response::Join(response) => response,
        other => panic!("{other:?}"),
    }
}

#[test]
fn removed_member_that_keeps_its_partitions_can_join_with_a_new_id() {
    let mut world = world();
    assert_eq!(joins(&mut world, "removed", "unused").error, ErrorCode::UnknownMemberId);
    let refused = joins(&mut world, "", "new");
    assert_eq!((refused.error, &*refused.member), (ErrorCode::MemberIdRequired, "new"));
    let joined = joins(&mut world, "new", "unused");
    assert_eq!((joined.error, &*joined.member), (ErrorCode::None, "new"));
}

#[test]
fn member_id_is_new_only_once() {
    let mut world = world();
    joins(&mut world, "", "new");
    assert_eq!(joins(&mut world, "new", "unused").error, ErrorCode::None);
    let leaver = MemberIdentity { member: "new".into(), ..MemberIdentity::default() };
    world.ask(Command::Leave(LeaveGroup {
        group: GROUP.into(),
        members: vec![leaver],
        ..LeaveGroup::default()
    }));
    assert_eq!(joins(&mut world, "new", "unused").error, ErrorCode::UnknownMemberId);
}
