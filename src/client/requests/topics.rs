//! Creates, extends, moves and deletes topics.

use ketcd_base::types::TopicId;

use super::configs::Resource;
use super::{AdminError, text, topic_name};
use crate::messages::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use crate::messages::create_partitions_request::CreatePartitionsTopic;
use crate::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use crate::messages::delete_topics_request::DeleteTopicState;
use crate::messages::list_partition_reassignments_request::ListPartitionReassignmentsTopics;
use crate::messages::list_partition_reassignments_response::OngoingTopicReassignment;
use crate::messages::{
    AlterPartitionReassignmentsRequest, BrokerId, CreatePartitionsRequest, CreateTopicsRequest,
    CreateTopicsResponse, DeleteTopicsRequest, DeleteTopicsResponse, ListPartitionReassignmentsRequest,
};
use crate::{BrokerConn, ClientError};

/// The first version of DeleteTopics with topic ids.
pub const DELETES_BY_ID: i16 = 6;

/// A topic to create. -1 stands for the broker's default.
pub fn new_topic(
    name: &str,
    partitions: i32,
    replication_factor: i16,
    configs: &[(String, String)],
) -> CreatableTopic {
    let topic = Resource::Topic(name.to_owned());
    let configs = configs.iter().map(|(key, value)| {
        CreatableTopicConfig::default().with_name(text(key)).with_value(Some(text(&topic.plain(key, value))))
    });
    CreatableTopic::default()
        .with_name(topic_name(name))
        .with_num_partitions(partitions)
        .with_replication_factor(replication_factor)
        .with_configs(configs.collect())
}

/// Creates topics, or with `dry_run` only validates them.
pub async fn create(
    peer: &mut BrokerConn,
    topics: Vec<CreatableTopic>,
    dry_run: bool,
) -> Result<CreateTopicsResponse, ClientError> {
    let request = CreateTopicsRequest::default().with_topics(topics).with_timeout_ms(peer.timeout_ms());
    peer.call(&request.with_validate_only(dry_run)).await
}

/// Adds partitions until a topic has `total`. With `validate_only`, the broker only checks the change.
pub async fn extend(
    peer: &mut BrokerConn,
    name: &str,
    total: i32,
    validate_only: bool,
) -> Result<(), AdminError> {
    let topic = CreatePartitionsTopic::default().with_name(topic_name(name)).with_count(total);
    let request = CreatePartitionsRequest::default()
        .with_topics(vec![topic.with_assignments(None)])
        .with_validate_only(validate_only)
        .with_timeout_ms(peer.timeout_ms());
    peer.call(&request).await?.results.iter().try_for_each(|result| {
        let what = format_args!("no partitions were added to topic {name:?}");
        peer.check(what, result.error_code, &result.error_message)
    })
}

/// Deletes topics by name, and from version [`DELETES_BY_ID`] on by id.
pub async fn delete(
    peer: &mut BrokerConn,
    names: &[String],
    ids: &[TopicId],
) -> Result<DeleteTopicsResponse, ClientError> {
    let names = names.iter().map(|name| topic_name(name));
    let request = DeleteTopicsRequest::default().with_timeout_ms(peer.timeout_ms());
    if ids.is_empty() && peer.version_of::<DeleteTopicsRequest>()? < DELETES_BY_ID {
        return peer.call(&request.with_topic_names(names.collect())).await;
    }
    let names = names.map(|name| DeleteTopicState::default().with_name(Some(name)));
    let ids = ids.iter().map(|id| DeleteTopicState::default().with_topic_id(id.uuid()));
    peer.call(&request.with_topics(names.chain(ids).collect())).await
}

/// Sets the replicas of partitions; `None` cancels a move. Returns the errors of single partitions, which say
/// that they were not `done`.
pub async fn reassign(
    peer: &mut BrokerConn,
    name: &str,
    targets: Vec<(i32, Option<Vec<i32>>)>,
    done: &str,
) -> Result<Vec<AdminError>, AdminError> {
    if targets.is_empty() {
        return Ok(Vec::new());
    }
    let partitions = targets.into_iter().map(|(partition, replicas)| {
        let replicas = replicas.map(|ids| ids.into_iter().map(BrokerId).collect());
        ReassignablePartition::default().with_partition_index(partition).with_replicas(replicas)
    });
    let topic =
        ReassignableTopic::default().with_name(topic_name(name)).with_partitions(partitions.collect());
    let request = AlterPartitionReassignmentsRequest::default().with_timeout_ms(peer.timeout_ms());
    let response = peer.call(&request.with_topics(vec![topic])).await?;
    let what = format_args!("the replicas of {name} were not {done}");
    peer.check(what, response.error_code, &response.error_message)?;
    let errors = response.responses.iter().flat_map(|topic| &topic.partitions).filter_map(|one| {
        let what = format_args!("the replicas of {name}-{} were not {done}", one.partition_index);
        peer.check(what, one.error_code, &one.error_message).err()
    });
    Ok(errors.collect())
}

/// Fails if the user may not move replicas. The request has no `validate_only`, so this sends an empty one.
pub async fn check_may_reassign(peer: &mut BrokerConn) -> Result<(), AdminError> {
    let request = AlterPartitionReassignmentsRequest::default().with_timeout_ms(peer.timeout_ms());
    let response = peer.call(&request).await?;
    peer.check("replicas cannot be moved", response.error_code, &response.error_message)
}

/// The reassignments in progress: of these partitions of one topic, or of all topics.
pub async fn reassignments(
    peer: &mut BrokerConn,
    of: Option<(&str, Vec<i32>)>,
) -> Result<Vec<OngoingTopicReassignment>, AdminError> {
    let topics = of.map(|(name, partitions)| {
        vec![
            ListPartitionReassignmentsTopics::default()
                .with_name(topic_name(name))
                .with_partition_indexes(partitions),
        ]
    });
    let request = ListPartitionReassignmentsRequest::default().with_timeout_ms(peer.timeout_ms());
    let response = peer.call(&request.with_topics(topics)).await?;
    peer.check("the reassignments cannot be listed", response.error_code, &response.error_message)?;
    Ok(response.topics)
}
