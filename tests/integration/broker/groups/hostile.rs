//! Group requests that are far too large: they are served or refused with limited memory, and other groups
//! are not affected.

use harness::client::{connect, text};
use harness::in_time;
use ketcd::client::encode_frame;
use ketcd::client::messages::offset_fetch_request::OffsetFetchRequestGroup;
use ketcd::client::messages::{DeleteGroupsRequest, DescribeGroupsRequest, GroupId, OffsetFetchRequest};
use tokio::io::AsyncWriteExt;
use tokio::task::JoinSet;

use crate::broker::fixture::{OwnBroker, fresh_name, groups_are_served, shared, topic};
use crate::broker::member::{ClassicMember, MEMBER_ID_REQUIRED, commit, commit_request, committed};
use crate::broker::wire::{self, Outcome};

const INVALID_COMMIT_OFFSET_SIZE: i16 = 28;
const GROUP_MAX_SIZE_REACHED: i16 = 81;

/// A member of another group joins, commits and leaves.
async fn others_are_served(topic: &str) {
    let mut member = ClassicMember::new(shared(), &fresh_name("other"), 9).await;
    member.lead_alone("all").await;
    assert_eq!(member.commit(topic, 0, 1).await, 0);
    assert_eq!(member.leave().await, 0);
}

#[tokio::test]
async fn requests_for_very_many_groups_return_them_in_order() {
    groups_are_served(shared()).await;
    let mut peer = connect(shared()).await;
    let topic = topic(&mut peer, "many-groups").await.name;
    let real = fresh_name("many-groups");
    assert_eq!(commit(&mut peer, &real, &topic, 0, 9).await, 0);
    let mut names: Vec<_> = (0..20_000).map(|n| GroupId(text(&format!("no-such-{n}")))).collect();
    names.push(GroupId(text(&real)));

    let request = DescribeGroupsRequest::default().with_groups(names.clone());
    let response = peer.call_at(&request, 6).await.unwrap();
    let ids: Vec<_> = response.groups.iter().map(|one| one.group_id.clone()).collect();
    assert!(ids == names, "as asked");
    assert_eq!(response.groups.iter().filter(|one| one.error_code == 0).count(), 1);

    let all =
        |name: &GroupId| OffsetFetchRequestGroup::default().with_group_id(name.clone()).with_topics(None);
    let request = OffsetFetchRequest::default().with_groups(names.iter().map(all).collect());
    let response = peer.call_at(&request, 9).await.unwrap();
    let ids: Vec<_> = response.groups.iter().map(|one| one.group_id.clone()).collect();
    assert!(ids == names, "as asked");
    assert_eq!(response.groups.last().unwrap().topics[0].partitions[0].committed_offset, 9);

    let request = DeleteGroupsRequest::default().with_groups_names(names.clone());
    let response = peer.call_at(&request, 2).await.unwrap();
    let deleted = response.results.iter().filter(|one| one.error_code == 0).count();
    assert_eq!((response.results.len(), deleted), (names.len(), 1));
    others_are_served(&topic).await;
}

#[tokio::test]
async fn join_flood_in_one_group_does_not_block_other_groups() {
    groups_are_served(shared()).await;
    let mut peer = connect(shared()).await;
    let topic = topic(&mut peer, "flood").await.name;
    let mut first = ClassicMember::new(shared(), &fresh_name("flood"), 3).await;
    first.lead_alone("all").await;
    // Before the version that requires a member id, each join without an id adds a member, and all wait for
    // the first member.
    let mut sockets = Vec::new();
    for _ in 0..20 {
        let mut socket = wire::open(shared()).await;
        let mut frames = Vec::new();
        for n in 0..100 {
            frames
                .extend(encode_frame(&first.join_request().with_member_id(text("")), 3, n, "flood").unwrap());
        }
        // They fit into the buffers of the socket, also if the broker reads only the first one.
        in_time(socket.write_all(&frames)).await.unwrap();
        sockets.push(socket);
        others_are_served(&topic).await;
    }
    drop(sockets);
    others_are_served(&topic).await;
}

/// A group is stored as one record, which must fit into a segment of its log. A group that would exceed it
/// accepts no more members.
#[tokio::test]
async fn members_with_huge_metadata_fill_only_their_group() {
    const MEMBERS: usize = 8;
    let data = harness::directory();
    let broker = OwnBroker::start(data.path(), &["offsets.topic.segment.bytes=1048576"]).await;
    groups_are_served(&broker.address).await;
    let mut peer = connect(&broker.address).await;
    let topic = topic(&mut peer, "huge-members").await.name;
    let mut other = ClassicMember::new(&broker.address, "other", 9).await;
    other.lead_alone("all").await;
    let mut joins = JoinSet::new();
    for _ in 0..MEMBERS {
        let mut member = ClassicMember::new(&broker.address, "huge", 3).await;
        member.metadata = vec![0; 100_000].into();
        joins.spawn(async move { member.join().await.error_code });
    }
    // Half a segment holds five of them; accepted members wait for the others to join again.
    let mut refused = 0;
    while refused < MEMBERS - 5 {
        let joined = in_time(joins.join_next()).await;
        match joined.unwrap().unwrap() {
            0 => {}
            error => {
                assert_eq!(error, GROUP_MAX_SIZE_REACHED);
                refused += 1;
            }
        }
        assert_eq!(other.heartbeat().await, 0, "another group is not affected");
        assert_eq!(other.commit(&topic, 0, 1).await, 0);
    }
    joins.abort_all();
    drop(joins);
    broker.stop().await;
}

/// An assigned member id is kept until it is used or its session expires, and counts as a member of the
/// group.
#[tokio::test]
async fn pending_member_ids_are_limited_by_the_group_size() {
    crowd_asks_for_member_ids(2_000).await;
}

async fn crowd_asks_for_member_ids(requests: usize) {
    const CONNECTIONS: usize = 10;
    const MEMBERS_MAX: usize = 1000;
    let data = harness::directory();
    let broker = OwnBroker::start(data.path(), &["group.max.size=1000"]).await;
    groups_are_served(&broker.address).await;
    let mut peer = connect(&broker.address).await;
    let topic = topic(&mut peer, "crowd").await.name;
    let mut other = ClassicMember::new(&broker.address, "other", 9).await;
    other.lead_alone("all").await;
    let mut crowd = JoinSet::new();
    for _ in 0..CONNECTIONS {
        let mut member = ClassicMember::new(&broker.address, "crowd", 9).await;
        crowd.spawn(async move {
            let mut given = 0;
            for _ in 0..requests / CONNECTIONS {
                let request = member.join_request().with_member_id(text(""));
                match member.peer.call_at(&request, 9).await.unwrap().error_code {
                    MEMBER_ID_REQUIRED => given += 1,
                    error => assert_eq!(error, GROUP_MAX_SIZE_REACHED),
                }
            }
            given
        });
    }
    let mut given = 0;
    while let Some(asked) = crowd.join_next().await {
        given += asked.unwrap();
        assert_eq!(other.heartbeat().await, 0, "another group is not affected");
        assert_eq!(other.commit(&topic, 0, 1).await, 0);
    }
    assert_eq!(given, MEMBERS_MAX);
    broker.stop().await;
}

mod long {
    use harness::Weight;

    use super::*;

    #[tokio::test]
    async fn commit_of_very_many_partitions_is_refused_per_partition() {
        let _permit = Weight::Heavy.take();
        groups_are_served(shared()).await;
        let mut peer = connect(shared()).await;
        let topic = topic(&mut peer, "huge-commit").await.name;
        let group = fresh_name("huge-commit");
        let id = GroupId(text(&group));
        // Only the first partition exists.
        let all: Vec<_> = (0..500_000).map(|index| (index, 1)).collect();
        let response = peer.call_at(&commit_request(&id, &topic, &all), 8).await.unwrap();
        let partitions = &response.topics[0].partitions;
        assert_eq!((partitions.len(), partitions[0].error_code), (500_000, 0));
        assert!(partitions[1..].iter().all(|one| one.error_code == 3));
        assert_eq!(committed(&mut peer, &group, &topic, 0).await, 1);
        // The same partition repeated so often that the commit exceeds the log's maximum batch.
        let same: Vec<_> = (0..700_000).map(|offset| (0, offset)).collect();
        let response = peer.call_at(&commit_request(&id, &topic, &same), 8).await.unwrap();
        assert!(response.topics[0].partitions.iter().all(|one| one.error_code == INVALID_COMMIT_OFFSET_SIZE));
        assert_eq!(committed(&mut peer, &group, &topic, 0).await, 1, "no offset was committed");
        // More partitions than the decoder accepts.
        let beyond: Vec<_> = (0..1_100_000).map(|index| (index, 1)).collect();
        let frame = encode_frame(&commit_request(&id, &topic, &beyond), 8, 1, "tests").unwrap();
        assert_eq!(wire::exchange(&mut wire::open(shared()).await, &frame).await, Outcome::Closed);
        assert_eq!(commit(&mut peer, &group, &topic, 0, 2).await, 0);
        others_are_served(&topic).await;
    }

    #[tokio::test]
    async fn pending_member_ids_are_limited_in_a_flood_of_50_000_requests() {
        let _permit = Weight::Heavy.take();
        crowd_asks_for_member_ids(50_000).await;
    }
}
