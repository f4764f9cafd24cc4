//! Members of groups that send bare requests, so that one thread can run thousands of them.

pub mod classic;
pub mod consumer;
mod heartbeats;
pub mod streams;

use std::time::Duration;

use ketcd::client::BrokerConn;
use ketcd::client::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ketcd::client::messages::{FindCoordinatorRequest, GroupId, OffsetCommitRequest, TopicName};

use crate::TIMEOUT;
use crate::client::text;

/// The topic that groups read.
pub const TOPIC: &str = "bench-topic";
/// Retriable coordinator errors: load in progress, not available, not coordinator.
const RETRIABLE_ERRORS: [i16; 3] = [14, 15, 16];

/// How long a group took to settle.
pub struct RebalanceTimes {
    pub start_ms: f64,
    pub leave_ms: f64,
}

pub fn group(name: &str) -> GroupId {
    GroupId(text(name))
}

pub fn topic() -> TopicName {
    TopicName(text(TOPIC))
}

/// Whether an error is retriable.
pub fn passes(error_code: i16) -> bool {
    RETRIABLE_ERRORS.contains(&error_code)
}

/// Requests the coordinator until there is one: the first request creates its topic.
pub async fn find_coordinator(peer: &mut BrokerConn) {
    loop {
        let request =
            FindCoordinatorRequest::default().with_key_type(0).with_coordinator_keys(vec![text("any")]);
        let response = peer.call_within(&request, 4, TIMEOUT).await.expect("an answer");
        if response.coordinators.first().is_some_and(|found| found.error_code == 0) {
            return;
        }
        crate::pause(Duration::from_millis(50)).await;
    }
}

/// Commits an offset for partitions of [`TOPIC`], without being a member.
pub async fn commit(peer: &mut BrokerConn, name: &str, partitions: std::ops::Range<i32>, offset: i64) {
    let partitions = partitions.map(|index| {
        OffsetCommitRequestPartition::default()
            .with_partition_index(index)
            .with_committed_offset(offset)
            .with_committed_metadata(Some(text("")))
    });
    let topic = OffsetCommitRequestTopic::default().with_name(topic()).with_partitions(partitions.collect());
    let request = OffsetCommitRequest::default()
        .with_group_id(group(name))
        .with_generation_id_or_member_epoch(-1)
        .with_topics(vec![topic]);
    loop {
        let response = peer.call_within(&request, 8, TIMEOUT).await.expect("an answer");
        let mut codes = response.topics.iter().flat_map(|topic| &topic.partitions).map(|p| p.error_code);
        match codes.find(|code| *code != 0) {
            None => return,
            Some(code) => assert!(passes(code), "commit: error {code}"),
        }
        crate::pause(Duration::from_millis(20)).await;
    }
}
