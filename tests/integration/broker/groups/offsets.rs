//! Committed offsets over the protocol: OffsetCommit, OffsetFetch and OffsetDelete.

use harness::client::{connect, named, text};
use ketcd::client::messages::create_topics_request::CreatableTopic;
use ketcd::client::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use ketcd::client::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use ketcd::client::messages::{
    CreateTopicsRequest, DeleteTopicsRequest, GroupId, OffsetDeleteRequest, OffsetFetchRequest,
};
use ketcd::client::{BrokerConn, encode_frame};
use ketcd::protocol::error::ErrorCode;
use ketcd::protocol::messages::offsets::{
    self, CommitPartition, CommitTopic, OffsetCommit, OffsetFetch, OffsetFetchTopic,
};
use ketcd::types::TopicId;

use crate::broker::fixture::{LONG_MS, fresh_name, groups_are_served, shared, topic, topic_with};
use crate::broker::member::{ClassicMember, commit, commit_request, committed, subscription};
use crate::broker::wire;

const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;
const OFFSET_METADATA_TOO_LARGE: i16 = 12;
const INVALID_GROUP_ID: i16 = 24;
const GROUP_ID_NOT_FOUND: i16 = 69;
const GROUP_SUBSCRIBED_TO_TOPIC: i16 = 86;

async fn ready() -> BrokerConn {
    groups_are_served(shared()).await;
    connect(shared()).await
}

fn id(group: &str) -> GroupId {
    GroupId(text(group))
}

#[tokio::test]
async fn offsets_committed_at_any_version_are_fetched_at_any_version() {
    let mut peer = ready().await;
    let topic = topic_with(&mut peer, "versions", 2, &[]).await.name;
    for commit_version in 2..=9 {
        let group = fresh_name("versions");
        let mut request = commit_request(&id(&group), &topic, &[(1, 40 + i64::from(commit_version))]);
        if commit_version >= 6 {
            request.topics[0].partitions[0].committed_leader_epoch = 3;
        }
        if commit_version <= 4 {
            request.retention_time_ms = 3_600_000;
        }
        let response = peer.call_at(&request, commit_version).await.unwrap();
        assert_eq!(response.topics[0].partitions[0].error_code, 0);
        for version in 1..=9 {
            let (offset, epoch, metadata) = fetch_one(&mut peer, version, &group, &topic, 1).await;
            assert_eq!((offset, metadata.as_str()), (40 + i64::from(commit_version), "note"), "v{version}");
            assert_eq!(epoch, if commit_version >= 6 && version >= 5 { 3 } else { -1 }, "v{version}");
            let (offset, epoch, metadata) = fetch_one(&mut peer, version, &group, &topic, 0).await;
            assert_eq!(
                (offset, epoch, metadata.as_str()),
                (-1, -1, ""),
                "no offset is committed for partition 0"
            );
        }
    }
}

async fn fetch_one(
    peer: &mut BrokerConn,
    version: i16,
    group: &str,
    topic: &str,
    index: i32,
) -> (i64, i32, String) {
    if version < 8 {
        let asked =
            OffsetFetchRequestTopic::default().with_name(named(topic)).with_partition_indexes(vec![index]);
        let request = OffsetFetchRequest::default().with_group_id(id(group)).with_topics(Some(vec![asked]));
        let response = peer.call_at(&request, version).await.unwrap();
        let partition = &response.topics[0].partitions[0];
        assert_eq!((response.error_code, partition.error_code, partition.partition_index), (0, 0, index));
        let metadata = partition.metadata.as_ref().unwrap().to_string();
        return (partition.committed_offset, partition.committed_leader_epoch, metadata);
    }
    let asked =
        OffsetFetchRequestTopics::default().with_name(named(topic)).with_partition_indexes(vec![index]);
    let asked = OffsetFetchRequestGroup::default().with_group_id(id(group)).with_topics(Some(vec![asked]));
    let request = OffsetFetchRequest::default().with_groups(vec![asked]);
    let response = peer.call_at(&request, version).await.unwrap();
    let partition = &response.groups[0].topics[0].partitions[0];
    assert_eq!((response.groups[0].error_code, partition.error_code), (0, 0));
    (
        partition.committed_offset,
        partition.committed_leader_epoch,
        partition.metadata.as_ref().unwrap().to_string(),
    )
}

/// The response to a commit by topic id, for partition 0.
async fn commit_by_id(peer: &mut BrokerConn, group: &str, id: TopicId, offset: i64) -> ErrorCode {
    let partition = CommitPartition { offset, ..CommitPartition::default() };
    let topic = CommitTopic { id, partitions: vec![partition], ..CommitTopic::default() };
    let commit = OffsetCommit { group: group.into(), topics: vec![topic], ..OffsetCommit::default() };
    let topic = peer.call_at(&commit, 10).await.unwrap().topics.remove(0);
    assert_eq!(topic.id, id);
    topic.partitions[0].error
}

/// The offsets of topics that are requested by their ids, or all.
async fn fetch_by_id(
    peer: &mut BrokerConn,
    group: &str,
    ids: Option<&[TopicId]>,
) -> Vec<(TopicId, i64, ErrorCode)> {
    let topic =
        |id: &TopicId| OffsetFetchTopic { id: *id, partitions: vec![0], ..OffsetFetchTopic::default() };
    let topics = ids.map(|ids| ids.iter().map(topic).collect());
    let fetch = OffsetFetch { group: group.into(), topics, ..OffsetFetch::default() };
    let request = offsets::OffsetFetchRequest { groups: vec![fetch], ..Default::default() };
    let topics = peer.call_at(&request, 10).await.unwrap().groups.remove(0).topics;
    topics.iter().map(|topic| (topic.id, topic.partitions[0].offset, topic.partitions[0].error)).collect()
}

#[tokio::test]
async fn commit_for_a_deleted_topic_does_not_count_for_its_successor() {
    let mut peer = ready().await;
    let old = topic(&mut peer, "successor").await;
    let group = fresh_name("successor");
    let old_id = TopicId::new(old.id).unwrap();
    assert_eq!(commit_by_id(&mut peer, &group, old_id, 7).await, ErrorCode::None);
    assert_eq!(committed(&mut peer, &group, &old.name, 0).await, 7);
    let found = vec![(old_id, 7, ErrorCode::None)];
    assert_eq!(fetch_by_id(&mut peer, &group, Some(&[old_id])).await, found);
    assert_eq!(fetch_by_id(&mut peer, &group, None).await, found);

    let new_id = recreate(&mut peer, &old.name).await;
    assert_eq!(commit_by_id(&mut peer, &group, old_id, 8).await, ErrorCode::UnknownTopicId);
    let found = vec![(new_id, -1, ErrorCode::None), (old_id, -1, ErrorCode::UnknownTopicId)];
    assert_eq!(fetch_by_id(&mut peer, &group, Some(&[old_id, new_id])).await, found);
    assert_eq!(fetch_by_id(&mut peer, &group, None).await, []);
    assert_eq!(committed(&mut peer, &group, &old.name, 0).await, -1);
    assert_eq!(commit_by_id(&mut peer, &group, TopicId::ZERO, 8).await, ErrorCode::UnknownTopicId);
}

/// Deletes a topic and creates one with the same name. Returns its id.
async fn recreate(peer: &mut BrokerConn, name: &str) -> TopicId {
    let deletion =
        DeleteTopicsRequest::default().with_topic_names(vec![named(name)]).with_timeout_ms(LONG_MS);
    assert_eq!(peer.call_at(&deletion, 5).await.unwrap().responses[0].error_code, 0);
    let topic =
        CreatableTopic::default().with_name(named(name)).with_num_partitions(1).with_replication_factor(1);
    let creation = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(LONG_MS);
    TopicId::new(peer.call_at(&creation, 7).await.unwrap().topics[0].topic_id).unwrap()
}

#[tokio::test]
async fn commit_refuses_only_unknown_partitions() {
    let mut peer = ready().await;
    let topic = topic_with(&mut peer, "mixed", 2, &[]).await.name;
    let group = fresh_name("mixed");
    let mut request = commit_request(&id(&group), &topic, &[(7, 1), (1, 11), (-1, 2), (0, 10), (2, 3)]);
    let unknown = commit_request(&id(&group), "no-such-topic", &[(0, 1)]).topics.remove(0);
    request.topics.insert(0, unknown);
    let response = peer.call_at(&request, 9).await.unwrap();
    let codes: Vec<_> = response
        .topics
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(|one| (one.partition_index, one.error_code)))
        .collect();
    let no = UNKNOWN_TOPIC_OR_PARTITION;
    assert_eq!(codes, [(0, no), (7, no), (1, 0), (-1, no), (0, 0), (2, no)]);
    assert_eq!(committed(&mut peer, &group, &topic, 0).await, 10);
    assert_eq!(committed(&mut peer, &group, &topic, 1).await, 11);
    // An unknown topic has no committed offset, which is not an error.
    assert_eq!(committed(&mut peer, &group, "no-such-topic", 0).await, -1);
}

#[tokio::test]
async fn too_long_metadata_is_refused_per_partition() {
    let mut peer = ready().await;
    let topic = topic_with(&mut peer, "long-note", 2, &[]).await.name;
    let group = fresh_name("long-note");
    let mut request = commit_request(&id(&group), &topic, &[(0, 1), (1, 1)]);
    request.topics[0].partitions[0].committed_metadata = Some(text(&"x".repeat(4097)));
    request.topics[0].partitions[1].committed_metadata = Some(text(&"x".repeat(4096)));
    let response = peer.call_at(&request, 8).await.unwrap();
    let codes: Vec<_> = response.topics[0].partitions.iter().map(|one| one.error_code).collect();
    assert_eq!(codes, [OFFSET_METADATA_TOO_LARGE, 0]);
    let without = commit_request(&id(&group), &topic, &[(0, 2)]);
    let mut without = without;
    without.topics[0].partitions[0].committed_metadata = None;
    assert_eq!(peer.call_at(&without, 8).await.unwrap().topics[0].partitions[0].error_code, 0);
    assert_eq!(fetch_one(&mut peer, 9, &group, &topic, 0).await.2, "", "no metadata is empty metadata");
}

#[tokio::test]
async fn empty_group_id_can_commit_offsets() {
    let mut peer = ready().await;
    let topic = topic(&mut peer, "no-group").await.name;
    assert_eq!(commit(&mut peer, "", &topic, 0, 77).await, 0);
    assert_eq!(committed(&mut peer, "", &topic, 0).await, 77);
}

#[tokio::test]
async fn null_topics_return_all_committed_offsets_of_several_groups() {
    let mut peer = ready().await;
    let first = topic_with(&mut peer, "all-a", 2, &[]).await.name;
    let second = topic(&mut peer, "all-b").await.name;
    let group = fresh_name("all");
    let other = fresh_name("all-other");
    for (topic, partition, offset) in [(&first, 0, 1), (&first, 1, 2), (&second, 0, 3)] {
        assert_eq!(commit(&mut peer, &group, topic, partition, offset).await, 0);
    }
    let everything = |topics: Vec<(String, Vec<(i32, i64)>)>| {
        let mut topics = topics;
        topics.sort();
        assert_eq!(topics, [(first.clone(), vec![(0, 1), (1, 2)]), (second.clone(), vec![(0, 3)])]);
    };
    for version in 2..=7 {
        let request = OffsetFetchRequest::default().with_group_id(id(&group)).with_topics(None);
        let response = peer.call_at(&request, version).await.unwrap();
        let offsets = response.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|one| (one.partition_index, one.committed_offset));
            (topic.name.to_string(), partitions.collect())
        });
        everything(offsets.collect());
    }
    for version in 8..=9 {
        let all = OffsetFetchRequestGroup::default().with_group_id(id(&group)).with_topics(None);
        let none = OffsetFetchRequestGroup::default().with_group_id(id(&other)).with_topics(None);
        let request = OffsetFetchRequest::default().with_groups(vec![none.clone(), all, none]);
        let response = peer.call_at(&request, version).await.unwrap();
        let names: Vec<_> = response.groups.iter().map(|one| one.group_id.as_str()).collect();
        assert_eq!(names, [&*other, &*group], "each once, in the order of the request");
        assert!(response.groups[0].topics.is_empty());
        let offsets = response.groups[1].topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|one| (one.partition_index, one.committed_offset));
            (topic.name.to_string(), partitions.collect())
        });
        everything(offsets.collect());
    }
}

#[tokio::test]
async fn commits_of_one_connection_are_applied_in_order() {
    let mut peer = ready().await;
    let topic = topic(&mut peer, "in-order").await.name;
    let group = fresh_name("in-order");
    let mut socket = wire::open(shared()).await;
    let mut frames = Vec::new();
    for offset in 1..=500 {
        let request = commit_request(&id(&group), &topic, &[(0, offset)]);
        frames.extend_from_slice(&encode_frame(&request, 8, offset as i32, "tests").unwrap());
    }
    tokio::io::AsyncWriteExt::write_all(&mut socket, &frames).await.unwrap();
    for correlation_id in 1..=500i32 {
        let response = wire::receive(&mut socket).await.answer();
        assert_eq!(response[..4], correlation_id.to_be_bytes());
    }
    assert_eq!(committed(&mut peer, &group, &topic, 0).await, 500);
}

async fn delete(peer: &mut BrokerConn, group: &str, topics: &[(&str, &[i32])]) -> (i16, Vec<i16>) {
    let topics = topics.iter().map(|(topic, indexes)| {
        let indexes =
            indexes.iter().map(|index| OffsetDeleteRequestPartition::default().with_partition_index(*index));
        OffsetDeleteRequestTopic::default().with_name(named(topic)).with_partitions(indexes.collect())
    });
    let request = OffsetDeleteRequest::default().with_group_id(id(group)).with_topics(topics.collect());
    let response = peer.call_at(&request, 0).await.unwrap();
    let codes = response.topics.iter().flat_map(|topic| topic.partitions.iter().map(|one| one.error_code));
    (response.error_code, codes.collect())
}

#[tokio::test]
async fn offsets_of_subscribed_topics_are_not_deleted() {
    let mut peer = ready().await;
    let read = topic_with(&mut peer, "read", 2, &[]).await.name;
    let unread = topic_with(&mut peer, "unread", 2, &[]).await.name;
    let group = fresh_name("offset-delete");
    let mut member = ClassicMember::new(shared(), &group, 9).await;
    member.metadata = subscription(&read);
    member.lead_alone("all").await;
    for topic in [&read, &unread] {
        for partition in 0..2 {
            assert_eq!(member.commit(topic, partition, 9).await, 0);
        }
    }
    let deleted =
        delete(&mut peer, &group, &[(&read, &[0]), (&unread, &[1, 5]), ("no-such-topic", &[0])]).await;
    let no = UNKNOWN_TOPIC_OR_PARTITION;
    assert_eq!(deleted, (0, vec![GROUP_SUBSCRIBED_TO_TOPIC, 0, no, no]));
    assert_eq!(committed(&mut peer, &group, &read, 0).await, 9);
    assert_eq!(committed(&mut peer, &group, &unread, 0).await, 9);
    assert_eq!(committed(&mut peer, &group, &unread, 1).await, -1);
    assert_eq!(member.leave().await, 0);
    assert_eq!(delete(&mut peer, &group, &[(&read, &[0, 1])]).await, (0, vec![0, 0]));
    assert_eq!(committed(&mut peer, &group, &read, 1).await, -1);
    assert_eq!(delete(&mut peer, "not-there", &[(&read, &[0])]).await, (GROUP_ID_NOT_FOUND, vec![]));
    assert_eq!(delete(&mut peer, "", &[(&read, &[0])]).await, (INVALID_GROUP_ID, vec![]));
}
