//! Groups with the runtime and a log in memory.

use std::sync::Arc;

use futures_util::FutureExt as _;
use ketcd_base::types::{Clock, Producer, ProducerEpoch, ProducerId, TopicId};
use ketcd_config::GroupConfig;
use ketcd_metadata::image::ClusterImage;
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::records::marker::EndMarker;
use support::in_time;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::group::command::{
    CommitPartition, CommitTopic, DeleteGroup, DescribeClassic, EndTransaction, JoinGroup, List, Name,
    OffsetCommit, OffsetFetch, OffsetFetchTopic, Protocol, TransactionOffsetCommit,
    TransactionOffsetCommitResult,
};
use crate::group::tests::errors_of;
use crate::runtime::AnyCoordinator as _;
use crate::runtime::testing::memory::MemoryLog;
use crate::runtime::tests::{lead, options};

/// A coordinator that leads its only partition, stored in `log`.
fn coordinator(log: &MemoryLog) -> Arc<GroupCoordinator> {
    let settings = GroupConfig { initial_rebalance_delay_ms: 20, ..GroupConfig::default() };
    let coordinator = GroupCoordinator::new(
        options(),
        settings,
        Arc::default(),
        Clock::system(),
        Box::new(|task| panic!("no share group is here: {task:?}")),
    );
    lead(&coordinator, log, 1);
    coordinator
}

fn commit_of(group: &str, partitions: i32, offset: i64) -> OffsetCommit {
    let partition =
        |index| CommitPartition { index, offset, leader_epoch: -1, metadata: None, ..Default::default() };
    let partitions = (0..partitions).map(partition).collect();
    let topic = CommitTopic { name: "topic".into(), id: TopicId::ZERO, partitions };
    OffsetCommit { group: group.into(), generation: -1, topics: vec![topic], ..OffsetCommit::default() }
}

fn wanted(name: Name) -> OffsetFetchTopic {
    OffsetFetchTopic { name, partitions: vec![0], ..OffsetFetchTopic::default() }
}

/// The committed offset, -1 if there is none.
async fn committed(coordinator: &GroupCoordinator, group: &str) -> i64 {
    let topics = Some(vec![wanted("topic".into())]);
    let request = OffsetFetch { group: group.into(), epoch: -1, topics, ..OffsetFetch::default() };
    in_time(coordinator.ask(group, request)).await.unwrap().topics[0].partitions[0].offset
}

#[tokio::test]
async fn commit_too_large_for_a_segment_is_refused_before_any_change() {
    let log = MemoryLog::new();
    let coordinator = coordinator(&log);
    let response = in_time(coordinator.ask("g", commit_of("g", 10_000, 1))).await.unwrap();
    assert_eq!(response[0].1.len(), 10_000);
    assert!(response[0].1.iter().all(|one| one.error == ErrorCode::InvalidCommitOffsetSize));
    assert!(log.batches().is_empty());
    assert_eq!(committed(&coordinator, "g").await, -1);
}

#[tokio::test]
async fn groups_of_all_shards_are_listed_and_can_be_deleted() {
    let log = MemoryLog::new();
    let coordinator = coordinator(&log);
    for group in ["b", "a"] {
        let response = in_time(coordinator.ask(group, commit_of(group, 1, 1))).await.unwrap();
        assert_eq!(errors_of(&response[0].1), [(0, ErrorCode::None)]);
    }
    let listed = in_time(coordinator.ask_all(List)).await.unwrap().concat();
    assert_eq!(listed.iter().map(|group| &*group.group).collect::<Vec<_>>(), ["a", "b"]);
    assert_eq!(in_time(coordinator.ask("a", DeleteGroup("a".into()))).await, Ok(ErrorCode::None));
    assert_eq!(in_time(coordinator.ask("a", DeleteGroup("a".into()))).await, Ok(ErrorCode::GroupIdNotFound));
    assert_eq!(in_time(coordinator.ask_all(List)).await.unwrap().concat().len(), 1);
    assert_eq!(
        in_time(coordinator.ask("b", DescribeClassic("b".into()))).await.unwrap().error,
        ErrorCode::None
    );
}

/// Rule T8.
#[tokio::test]
async fn end_of_a_transaction_is_answered_when_its_marker_is_committed() {
    let log = MemoryLog::new();
    let coordinator = coordinator(&log);
    let producer = Producer { id: ProducerId(7), epoch: ProducerEpoch(0) };
    let commit = TransactionOffsetCommit { commit: commit_of("g", 1, 5), producer, verification: None };
    let response = in_time(coordinator.ask("g", commit.clone())).await.unwrap();
    let TransactionOffsetCommitResult::Unverified(number) = response else { panic!("{response:?}") };
    let commit = TransactionOffsetCommit { verification: Some(number), ..commit };
    in_time(coordinator.ask("g", commit)).await.unwrap();
    assert_eq!(committed(&coordinator, "g").await, -1);
    let marker = EndMarker { commits: true, coordinator_epoch: 1 };
    let end = EndTransaction { producer, marker, has_new_epoch: false, may_end: None };
    assert_eq!(in_time(coordinator.ask_partition(1, end)).await, Err(ErrorCode::NotCoordinator));
    log.hold_commits();
    let mut ended = Box::pin(coordinator.ask_partition(0, end));
    assert!(ended.as_mut().now_or_never().is_none());
    log.commit();
    assert_eq!(in_time(ended).await, Ok(Ok(())));
    assert_eq!(committed(&coordinator, "g").await, 5);
    lead(&coordinator, &log, 2);
    while in_time(coordinator.ask_all(List)).await.is_err() {
        tokio::task::yield_now().await;
    }
    assert_eq!(committed(&coordinator, "g").await, 5);
}

#[tokio::test]
async fn join_is_answered_when_its_deadline_expires() {
    let log = MemoryLog::new();
    let coordinator = coordinator(&log);
    let timers = tokio::spawn(Arc::clone(&coordinator).run_timers(CancellationToken::new()));
    let join = JoinGroup {
        group: "g".into(),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 60_000,
        protocol_type: "consumer".into(),
        protocols: vec![Protocol { name: "range".into(), metadata: bytes::Bytes::new() }],
        fresh_member: "member-1".into(),
        client_id: "client".into(),
        client_host: "/127.0.0.1".into(),
        ..JoinGroup::default()
    };
    let joined = in_time(coordinator.ask("g", join)).await.unwrap();
    assert_eq!((joined.error, joined.generation), (ErrorCode::None, 1));
    timers.abort();
}

/// The state of the shard would be dropped and loaded again with every new member, and with every deleted
/// topic.
#[tokio::test]
async fn new_members_and_deleted_topics_wait_until_enough_replicas_are_in_sync() {
    let log = MemoryLog::new();
    let coordinator = coordinator(&log);
    let timers = tokio::spawn(Arc::clone(&coordinator).run_timers(CancellationToken::new()));
    let topic = TopicId::new(uuid::Uuid::from_u128(1)).unwrap();
    let mut image = ClusterImage::default();
    image.put_topic(topic, 1, Vec::new());
    coordinator.image_changed(&Arc::new(image.clone()));
    let name: Name = format!("topic-{topic}").into();
    let mut commit = commit_of("g", 1, 5);
    (commit.topics[0].name, commit.topics[0].id) = (name.clone(), topic);
    in_time(coordinator.ask("g", commit)).await.unwrap();
    let committed = async || {
        let topics = Some(vec![wanted(name.clone())]);
        let request = OffsetFetch { group: "g".into(), epoch: -1, topics, ..OffsetFetch::default() };
        in_time(coordinator.ask("g", request)).await.unwrap().topics[0].partitions[0].offset
    };
    log.set_in_sync(false);
    let join = JoinGroup { group: "new".into(), ..JoinGroup::default() };
    assert_eq!(in_time(coordinator.ask("new", join)).await, Err(ErrorCode::CoordinatorNotAvailable));
    Arc::make_mut(image.topics.get_mut(&topic).unwrap()).deleting = true;
    coordinator.image_changed(&Arc::new(image));
    assert_eq!(committed().await, 5);
    log.set_in_sync(true);
    support::eventually("the offset is deleted", async || committed().await != 5).await;
    assert_eq!((committed().await, coordinator.totals().dropped), (-1, 0));
    timers.abort();
}
