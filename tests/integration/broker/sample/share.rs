//! Valid requests of the APIs of share groups. Each API has its own group, which does not exist.

use std::sync::Arc;

use bytes::Bytes;
use ketcd::protocol::apis;
use ketcd::protocol::messages::share_fetch::{AcknowledgedPartition, ShareAcknowledge, ShareFetch};
use ketcd::protocol::messages::share_group::{
    AlterShareGroupOffsets, DeleteShareGroupOffsets, DescribeOffsetsOfGroup, DescribeShareGroupOffsets,
    NamedTopic, ShareGroupDescribe, ShareGroupHeartbeat,
};
use ketcd::protocol::messages::share_state::{
    DeleteState, InitializeState, PartitionRequest, ReadState, SummarizeState, WriteState,
};
use ketcd::types::TopicId;

use crate::broker::sample::Subject;
use crate::broker::sample::transactions::encoded;

/// The APIs whose requests this module builds.
pub const APIS: &[&str] = &[
    "ShareGroupHeartbeat",
    "ShareGroupDescribe",
    "ShareFetch",
    "ShareAcknowledge",
    "InitializeShareGroupState",
    "ReadShareGroupState",
    "WriteShareGroupState",
    "DeleteShareGroupState",
    "ReadShareGroupStateSummary",
    "DescribeShareGroupOffsets",
    "AlterShareGroupOffsets",
    "DeleteShareGroupOffsets",
];

/// The complete frame of a valid request.
pub fn frame(key: i16, v: i16, id: i32, subject: &Subject) -> Bytes {
    let name: Arc<str> = subject.topic.name.as_str().into();
    let topic = TopicId::new(subject.topic.id).unwrap_or(TopicId::ZERO);
    let group: Arc<str> = format!("{name}-{key}").into();
    let member = Some("m".into());
    let topics = vec![(topic, vec![AcknowledgedPartition::default()])];
    match apis::name(key) {
        "ShareGroupHeartbeat" => encoded(
            &ShareGroupHeartbeat {
                group,
                member: "m".into(),
                topic_names: Some(vec![name]),
                ..Default::default()
            },
            v,
            id,
        ),
        "ShareGroupDescribe" => {
            encoded(&ShareGroupDescribe { groups: vec![group], include_authorized_operations: true }, v, id)
        }
        "ShareFetch" => encoded(
            &ShareFetch { group: Some(group), member, max_records: 1, topics, ..Default::default() },
            v,
            id,
        ),
        "ShareAcknowledge" => encoded(
            &ShareAcknowledge { group: Some(group), member, session_epoch: 1, renews: false, topics },
            v,
            id,
        ),
        "InitializeShareGroupState" => {
            encoded(&PartitionRequest::request(group, vec![(topic, vec![InitializeState::default()])]), v, id)
        }
        "ReadShareGroupState" => {
            encoded(&PartitionRequest::request(group, vec![(topic, vec![ReadState::default()])]), v, id)
        }
        "WriteShareGroupState" => {
            encoded(&PartitionRequest::request(group, vec![(topic, vec![WriteState::default()])]), v, id)
        }
        "DeleteShareGroupState" => {
            encoded(&PartitionRequest::request(group, vec![(topic, vec![DeleteState::default()])]), v, id)
        }
        "ReadShareGroupStateSummary" => {
            encoded(&PartitionRequest::request(group, vec![(topic, vec![SummarizeState::default()])]), v, id)
        }
        "DescribeShareGroupOffsets" => {
            let asked = DescribeOffsetsOfGroup { group, topics: Some(vec![(name, vec![0])]) };
            encoded(&DescribeShareGroupOffsets { groups: vec![asked] }, v, id)
        }
        "AlterShareGroupOffsets" => encoded(
            &AlterShareGroupOffsets { group, topics: vec![(name, vec![(0, 1)])], is_copy: false },
            v,
            id,
        ),
        _ => encoded(&DeleteShareGroupOffsets { group, topics: vec![NamedTopic { name }] }, v, id),
    }
}
