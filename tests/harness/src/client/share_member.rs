//! A member of a share group that sends single requests, to ketcd or to Apache Kafka.

use std::ops::Range;
use std::sync::Arc;

use ketcd::client::messages::{FindCoordinatorRequest, MetadataRequest};
use ketcd::client::{BrokerConn, StrBytes};
use ketcd::protocol::error::ErrorCode;
use ketcd::protocol::messages::consumer_group::ConsumerGroupHeartbeatResponse;
use ketcd::protocol::messages::share_fetch::{
    AcknowledgedPartition, AcknowledgementBatch, CLOSES, ShareAcknowledge, ShareFetch, ShareFetchResponse,
};
use ketcd::protocol::messages::share_group::{
    DescribeOffsetsOfGroup, DescribeShareGroupOffsets, ShareGroupHeartbeat,
};
use ketcd::types::TopicId;

use super::{GROUP, alter_config, connect};
use crate::Wait;

pub const ACCEPT: i8 = 1;
pub const RELEASE: i8 = 2;
pub const REJECT: i8 = 3;

/// It reads the first partition of its assignment.
pub struct ShareMember {
    pub coordinator: BrokerConn,
    /// The connection to the leader of its partition.
    pub peer: BrokerConn,
    heartbeat: ShareGroupHeartbeat,
    pub topic: TopicId,
    /// The partition that its requests name.
    pub index: i32,
    session_epoch: i32,
}

/// Sets a key of a group.
pub async fn configure(address: &str, group: &str, key: &str, value: &str) -> ErrorCode {
    alter_config(address, (GROUP, group), key, Some(value)).await.expect("an answer").0
}

/// Lets a group begin with the oldest records.
pub async fn from_earliest(address: &str, group: &str) {
    assert_eq!(configure(address, group, "share.auto.offset.reset", "earliest").await, ErrorCode::None);
}

/// The acquired offsets of a response, with their delivery counts.
pub fn acquired(response: &ShareFetchResponse) -> Vec<(Range<i64>, i16)> {
    let all = response
        .topics
        .iter()
        .flat_map(|(_, partitions)| partitions)
        .flat_map(|partition| &partition.acquired);
    all.map(|records| (records.first_offset..records.last_offset + 1, records.deliveries)).collect()
}

/// The start offset and the lag of a group in each of its partitions, from its coordinator.
pub async fn lags(coordinator: &mut BrokerConn, group: &str) -> Vec<(i64, i64)> {
    let request = DescribeShareGroupOffsets {
        groups: vec![DescribeOffsetsOfGroup { group: group.into(), topics: None }],
    };
    let topics = coordinator.call(&request).await.expect("an answer").groups.remove(0).topics;
    topics.iter().flat_map(|topic| &topic.partitions).map(|one| (one.offset, one.lag)).collect()
}

/// Sends heartbeats until the member has partitions, or is refused. Returns the connection to its
/// coordinator, and the last answer.
pub async fn join(
    address: &str,
    heartbeat: &mut ShareGroupHeartbeat,
) -> (BrokerConn, ConsumerGroupHeartbeatResponse) {
    let find = FindCoordinatorRequest::default()
        .with_coordinator_keys(vec![StrBytes::from_string(heartbeat.group.to_string())]);
    let mut first = connect(address).await;
    let wait = Wait::until("the member gets partitions");
    loop {
        let found = first.call(&find).await.expect("an answer").coordinators.remove(0);
        if found.error_code == 0 {
            let mut coordinator = connect(&format!("{}:{}", found.host, found.port)).await;
            let response = coordinator.call(heartbeat).await.expect("an answer");
            heartbeat.epoch = response.epoch;
            let is_assigned =
                response.assignment.as_ref().is_some_and(|assignment| !assignment.partitions.is_empty());
            if is_assigned || !(response.error.is_none() || response.error.retriable()) {
                return (coordinator, response);
            }
        }
        wait.again("").await;
    }
}

/// The first heartbeat of a member.
pub fn heartbeat(group: &str, member: &str, topic: &str) -> ShareGroupHeartbeat {
    let topic_names = Some(vec![topic.into()]);
    ShareGroupHeartbeat {
        group: group.into(),
        member: member.into(),
        topic_names,
        ..ShareGroupHeartbeat::default()
    }
}

impl ShareMember {
    pub async fn join(address: &str, group: &str, member: &str, topic: &str) -> Self {
        let mut heartbeat = heartbeat(group, member, topic);
        let (mut coordinator, response) = join(address, &mut heartbeat).await;
        assert_eq!(response.error, ErrorCode::None, "{response:?}");
        let (topic, indexes) =
            response.assignment.and_then(|mut it| it.partitions.pop_first()).expect("a topic");
        let index = *indexes.first().expect("a partition");
        let all = coordinator.call(&MetadataRequest::default().with_topics(None)).await.expect("an answer");
        let partitions =
            &all.topics.iter().find(|it| it.topic_id == topic.uuid()).expect("the topic").partitions;
        let leader =
            partitions.iter().find(|it| it.partition_index == index).expect("the partition").leader_id;
        let leader = all.brokers.iter().find(|it| it.node_id == leader).expect("a leader");
        let peer = connect(&format!("{}:{}", leader.host, leader.port)).await;
        Self { coordinator, peer, heartbeat, topic, index, session_epoch: 0 }
    }

    /// The next fetch of its session, with one type of acknowledgement for these offsets. It does not wait.
    pub fn request(&mut self, acknowledged: impl IntoIterator<Item = Range<i64>>, kind: i8) -> ShareFetch {
        let batch = |offsets: Range<i64>| AcknowledgementBatch {
            first_offset: offsets.start,
            last_offset: offsets.end - 1,
            types: vec![kind],
        };
        let partition = AcknowledgedPartition {
            index: self.index,
            batches: acknowledged.into_iter().map(batch).collect(),
        };
        self.session_epoch += 1;
        ShareFetch {
            group: Some(Arc::clone(&self.heartbeat.group)),
            member: Some(Arc::clone(&self.heartbeat.member)),
            session_epoch: self.session_epoch - 1,
            min_bytes: 1,
            max_bytes: 50 << 20,
            max_records: 500,
            batch_size: 500,
            topics: vec![(self.topic, vec![partition])],
            ..ShareFetch::default()
        }
    }

    /// Sends its next fetch, after `change`.
    pub async fn fetch_with(&mut self, change: impl FnOnce(&mut ShareFetch)) -> ShareFetchResponse {
        let mut request = self.request(None, ACCEPT);
        change(&mut request);
        self.peer.call(&request).await.expect("an answer")
    }

    /// Repeats [`ShareMember::fetch_with`] while a partition has a retriable error, as it does until its
    /// state is loaded.
    pub async fn fetch_loaded(&mut self, change: impl Fn(&mut ShareFetch)) -> ShareFetchResponse {
        let wait = Wait::until("the share partition is loaded");
        loop {
            let response = self.fetch_with(&change).await;
            if response.topics.iter().flat_map(|(_, partitions)| partitions).all(|it| !it.error.retriable()) {
                return response;
            }
            wait.again(format!("{response:?}")).await;
        }
    }

    /// Adds the first `count` partitions of a topic to its session, and waits until they are loaded. They
    /// must have no records.
    pub async fn add_partitions(&mut self, topic: TopicId, count: i32) {
        let all: Vec<_> =
            (0..count).map(|index| AcknowledgedPartition { index, batches: Vec::new() }).collect();
        assert_eq!(
            acquired(&self.fetch_loaded(|request| request.topics = vec![(topic, all.clone())]).await),
            []
        );
    }

    /// Fetches what is there.
    pub async fn fetch(&mut self) -> Vec<(Range<i64>, i16)> {
        acquired(&self.fetch_loaded(|_| ()).await)
    }

    /// Fetches, and waits for records longer than a test may take: only they can wake it.
    pub async fn wait(&mut self) -> Vec<(Range<i64>, i16)> {
        acquired(&self.fetch_loaded(|request| request.max_wait_ms = 300_000).await)
    }

    pub async fn acknowledge(&mut self, offsets: Range<i64>, kind: i8) -> ErrorCode {
        let ShareFetch { group, member, session_epoch, topics, .. } = self.request(Some(offsets), kind);
        let request = ShareAcknowledge { group, member, session_epoch, renews: false, topics };
        let response = self.peer.call(&request).await.expect("an answer");
        response.topics.first().map_or(response.error, |(_, partitions)| partitions[0].error)
    }

    /// Leaves the group, and keeps its session.
    pub async fn leave(&mut self) {
        let request = ShareGroupHeartbeat { epoch: -1, ..self.heartbeat.clone() };
        assert_eq!(self.coordinator.call(&request).await.expect("an answer").error, ErrorCode::None);
    }

    /// Closes its session and leaves the group.
    pub async fn close(mut self) {
        self.fetch_with(|request| request.session_epoch = CLOSES).await;
        self.leave().await;
    }
}
