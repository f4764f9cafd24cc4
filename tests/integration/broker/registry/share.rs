//! The expected responses to the requests of `sample::share`.

use bytes::Bytes;
use harness::client::text;
use harness::eventually;
use ketcd::client::BrokerConn;
use ketcd::client::messages::FindCoordinatorRequest;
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
    let topics =
        vec![(TopicId::ZERO, (0..30).map(|index| SummarizeState { index, leader_epoch: 0 }).collect())];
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
    match key {
        76 => body::<ShareGroupHeartbeat>(v, id, answer).error,
        77 => body::<ShareGroupDescribe>(v, id, answer).groups[0].error,
        78 => {
            let answer = body::<ShareFetch>(v, id, answer);
            answer.topics.first().map_or(answer.error, |(_, partitions)| partitions[0].error)
        }
        79 => body::<ShareAcknowledge>(v, id, answer).error,
        83 => of_state::<InitializeState>(v, id, answer),
        84 => of_state::<ReadState>(v, id, answer),
        85 => of_state::<WriteState>(v, id, answer),
        86 => of_state::<DeleteState>(v, id, answer),
        87 => of_state::<SummarizeState>(v, id, answer),
        90 => body::<DescribeShareGroupOffsets>(v, id, answer).groups[0].error,
        91 => {
            let answer = body::<AlterShareGroupOffsets>(v, id, answer);
            answer.topics.first().map_or(answer.error, |topic| topic.partitions[0].error)
        }
        _ => body::<DeleteShareGroupOffsets>(v, id, answer).error,
    }
}

/// The error that a sample request gets.
pub const fn expected(key: i16, topic_exists: bool) -> ErrorCode {
    match key {
        77 | 92 => ErrorCode::GroupIdNotFound,
        // The group has no state in the partition.
        78 if topic_exists => ErrorCode::NotLeaderOrFollower,
        84 | 85 => ErrorCode::InvalidRequest,
        78 => ErrorCode::UnknownTopicId,
        79 => ErrorCode::ShareSessionNotFound,
        83 | 91 if !topic_exists => ErrorCode::UnknownTopicOrPartition,
        _ => ErrorCode::None,
    }
}
