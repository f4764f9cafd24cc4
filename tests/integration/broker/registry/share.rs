//! The expected responses to the requests of `sample::share`.

use bytes::Bytes;
use harness::client::text;
use harness::eventually;
use ketcd::client::BrokerConn;
use ketcd::client::messages::FindCoordinatorRequest;
use ketcd::protocol::apis;
use ketcd::protocol::error::ErrorCode;
use ketcd::protocol::messages::share_fetch::{ShareAcknowledge, ShareFetch};
use ketcd::protocol::messages::share_group::{
    AlterShareGroupOffsets, DeleteShareGroupOffsets, DescribeShareGroupOffsets, ShareGroupDescribe,
    ShareGroupHeartbeat,
};
use ketcd::protocol::messages::share_state::{
    DeleteState, InitializeState, PartitionRequest, ReadState, SummarizeState, WriteState,
};
use ketcd::types::TopicId;

use crate::broker::registry::body;

/// Waits until the broker is the share coordinator of all keys.
pub async fn are_served(peer: &mut BrokerConn) {
    let find = FindCoordinatorRequest::default().with_key_type(2).with_coordinator_keys(vec![text("any")]);
    let topics = vec![(
        TopicId::ZERO,
        (0..30).map(|index| SummarizeState { index, ..SummarizeState::default() }).collect(),
    )];
    let summarize = SummarizeState::request("any".into(), topics);
    eventually("the share coordinator", async || {
        peer.call(&find).await.unwrap();
        peer.call(&summarize).await.unwrap().topics[0]
            .1
            .iter()
            .all(|summary| summary.error.is_none())
            .then_some(())
    })
    .await;
}

/// The first error of a response.
pub fn error(key: i16, v: i16, id: i32, answer: Bytes) -> ErrorCode {
    fn of_state<Q: PartitionRequest>(v: i16, id: i32, answer: Bytes) -> ErrorCode {
        Q::error(&Q::responses(body::<Q::Request>(v, id, answer))[0].1[0])
    }
    match apis::name(key) {
        "ShareGroupHeartbeat" => body::<ShareGroupHeartbeat>(v, id, answer).error,
        "ShareGroupDescribe" => body::<ShareGroupDescribe>(v, id, answer).groups[0].error,
        "ShareFetch" => {
            let answer = body::<ShareFetch>(v, id, answer);
            answer.topics.first().map_or(answer.error, |(_, partitions)| partitions[0].error)
        }
        "ShareAcknowledge" => body::<ShareAcknowledge>(v, id, answer).error,
        "InitializeShareGroupState" => of_state::<InitializeState>(v, id, answer),
        "ReadShareGroupState" => of_state::<ReadState>(v, id, answer),
        "WriteShareGroupState" => of_state::<WriteState>(v, id, answer),
        "DeleteShareGroupState" => of_state::<DeleteState>(v, id, answer),
        "ReadShareGroupStateSummary" => of_state::<SummarizeState>(v, id, answer),
        "DescribeShareGroupOffsets" => body::<DescribeShareGroupOffsets>(v, id, answer).groups[0].error,
        "AlterShareGroupOffsets" => {
            let answer = body::<AlterShareGroupOffsets>(v, id, answer);
            answer.topics.first().map_or(answer.error, |topic| topic.partitions[0].error)
        }
        _ => body::<DeleteShareGroupOffsets>(v, id, answer).error,
    }
}

/// The error that a sample request gets.
pub fn expected(key: i16, topic_exists: bool) -> ErrorCode {
    match apis::name(key) {
        "ShareGroupDescribe" | "DeleteShareGroupOffsets" => ErrorCode::GroupIdNotFound,
        // The group has no state in the partition.
        "ShareFetch" if topic_exists => ErrorCode::NotLeaderOrFollower,
        "ReadShareGroupState" | "WriteShareGroupState" => ErrorCode::InvalidRequest,
        "ShareFetch" => ErrorCode::UnknownTopicId,
        "ShareAcknowledge" => ErrorCode::ShareSessionNotFound,
        "InitializeShareGroupState" | "AlterShareGroupOffsets" if !topic_exists => {
            ErrorCode::UnknownTopicOrPartition
        }
        _ => ErrorCode::None,
    }
}
