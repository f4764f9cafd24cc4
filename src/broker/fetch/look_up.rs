//! Finds the partitions that a fetch names, by the name or by the id of their topic.

use std::sync::Arc;

use ketcd_protocol::error::ErrorCode;
use ketcd_replication::Partition;
use ketcd_replication::fetch_waiter::{PartitionKey, TopicKey};
use ketcd_security::authorizer::Operation;

use super::fetched::FetchError;
use crate::auth::permissions::Permissions;
use crate::context::BrokerContext;
use crate::context::partitions::{Topic, TopicTable};

/// Checks that the client may read a topic. An id that the image of the permissions lacks stays unknown to
/// the fetch, so that a topic which appears during its wait is never read without a check of the ACLs.
pub(super) fn check_read(permissions: &Permissions, topic: &TopicKey) -> Result<(), ErrorCode> {
    let name = match topic {
        TopicKey::Name(name) => &**name,
        TopicKey::Id(id) => permissions.image.topics.get(id).ok_or(ErrorCode::UnknownTopicId)?.name.as_str(),
    };
    if permissions.topic(Operation::Read, name) { Ok(()) } else { Err(ErrorCode::TopicAuthorizationFailed) }
}

#[inline]
pub(super) fn topic_in<'t>(topics: &'t TopicTable, key: &TopicKey) -> Option<&'t Arc<Topic>> {
    match key {
        TopicKey::Name(name) => topics.by_name(name),
        TopicKey::Id(id) => topics.by_id(*id),
    }
}

pub(crate) fn find(cx: &BrokerContext, key: &PartitionKey) -> Result<Arc<Partition>, FetchError> {
    let topics = cx.partitions.table();
    let partition = topic_in(&topics, &key.topic).and_then(|topic| topic.partition(key.index));
    partition.cloned().ok_or_else(|| why_missing(cx, key))
}

/// The error for a partition that this broker does not hold.
pub(super) fn why_missing(cx: &BrokerContext, PartitionKey { topic, index }: &PartitionKey) -> FetchError {
    let not_leader = match topic {
        TopicKey::Name(name) => cx.not_leader_error(name, *index),
        TopicKey::Id(id) if cx.image().topic_by_id(*id).is_none() => return ErrorCode::UnknownTopicId.into(),
        TopicKey::Id(id) => cx.not_leader_error_by_id(*id, *index),
    };
    not_leader.map_or_else(|| ErrorCode::UnknownTopicOrPartition.into(), FetchError::from)
}
