//! DeleteTopics (key 20), v1-6. Marks topics for deletion; v6 names them by name or by id.
//!
//! - As in Kafka, a deletion by name needs the permissions Describe and Delete on the topic, and a deletion
//!   by id needs only Delete.
//! - The id of a topic that etcd does not contain, or whose deletion can be undone, deletes the logs that
//!   brokers still have for it.

use std::collections::BTreeMap;

use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kafka_protocol::messages::{DeleteTopicsRequest, DeleteTopicsResponse, TopicName};
use ketcd_base::types::TopicId;
use ketcd_broker::admin::delete_topics::Deletions;
use ketcd_broker::errors::ApiError;
use ketcd_metadata::image::ClusterImage;
use ketcd_protocol::error::ErrorCode;

use super::create_topics::{LOGGED_ONE_BY_ONE, log_many};
use super::dispatch::access::{Access, Operation};
use super::dispatch::endpoint::{AsyncApi, RequestContext, Versions};
use super::dispatch::outcome::{check_once, timeout};
use super::dispatch::quotas::MutationQuota;
use super::dispatch::wire::{repeated, topic_name};

/// Earlier versions lack the error TOPIC_DELETION_DISABLED (KIP-322).
const FIRST_VERSION_WITH_DELETION_DISABLED: i16 = 3;
/// In earlier versions, a client above its mutation quota is throttled but not refused (KIP-599).
const FIRST_VERSION_WITH_QUOTAS: i16 = 5;

impl AsyncApi for DeleteTopicsRequest {
    const VERSIONS: Versions = 1..=6;

    async fn handle(self, context: RequestContext, access: Access) -> Self::Response {
        let named =
            self.topic_names.into_iter().map(|name| DeleteTopicState::default().with_name(Some(name)));
        let all: Vec<_> = self.topics.into_iter().chain(named).collect();
        let repeated = repeated(all.iter().map(|topic| (topic.name.clone(), topic.topic_id)));
        let are_many = all.len() > LOGGED_ONE_BY_ONE;
        let timeout = timeout(self.timeout_ms);
        let who = context.who();
        let request = Deletions { timeout, who, are_many, ..Deletions::default() };
        let mut mutations = MutationQuota::new(&context, FIRST_VERSION_WITH_QUOTAS);
        let image = context.broker.image();
        let check = |topic: &DeleteTopicState| {
            let found = check_enabled(&context).and_then(|()| find(&image, &access, topic));
            let existing = found.as_ref().ok().and_then(|id| image.topics.get(id));
            let counted = mutations.count(existing.map_or(0, |topic| topic.partitions.len()));
            check_once(&repeated, &(topic.name.clone(), topic.topic_id), "topic").and(counted).and(found)
        };
        let found: Vec<_> = all.iter().map(check).collect();
        let deleted =
            context.broker.admin.delete_topics(found.iter().flatten().copied().collect(), &request).await;
        let results = all.into_iter().zip(found);
        let results = results.map(|(asked, found)| result(&image, &access, asked, found, &deleted));
        let results: Vec<_> = results.collect();
        let deleted = results.iter().filter(|topic| are_many && topic.error_code == 0);
        log_many(&context, "deleted", deleted.filter_map(|topic| topic.name.as_ref()));
        let response = DeleteTopicsResponse::default().with_responses(results);
        response.with_throttle_time_ms(mutations.throttle_time_ms())
    }
}

fn check_enabled(context: &RequestContext) -> Result<(), ApiError> {
    let enabled = context.broker.admin.check_deletion_enabled();
    if context.version >= FIRST_VERSION_WITH_DELETION_DISABLED {
        return enabled;
    }
    enabled.map_err(|error| ApiError { code: ErrorCode::InvalidRequest, ..error })
}

fn result(
    image: &ClusterImage,
    access: &Access,
    asked: DeleteTopicState,
    found: Result<TopicId, ApiError>,
    deleted: &BTreeMap<TopicId, Result<(), ApiError>>,
) -> DeletableTopicResult {
    let deleted = found.and_then(|id| {
        match deleted.get(&id).cloned().unwrap_or_else(|| Err(ErrorCode::UnknownTopicOrPartition.into())) {
            Err(error) if error.code == ErrorCode::UnknownTopicOrPartition && asked.name.is_none() => {
                Err(ErrorCode::UnknownTopicId.into())
            }
            deleted => deleted.map(|()| id),
        }
    });

    let name = asked.name.or_else(|| visible_name(image, access, TopicId::new(asked.topic_id)?));
    let result = DeletableTopicResult::default().with_name(name).with_topic_id(asked.topic_id);
    match deleted {
        Ok(id) => {
            let name = image.topics.get(&id).map(|topic| topic_name(&topic.name));
            result.with_topic_id(id.uuid()).with_name(name)
        }
        Err(error) => result.with_error_code(error.code.code()).with_error_message(error.text()),
    }
}

/// The name of a topic, if the client may describe that topic.
fn visible_name(image: &ClusterImage, access: &Access, id: TopicId) -> Option<TopicName> {
    let name = &image.topic_by_id(id)?.name;
    access.sees_topic(name.as_str()).then(|| topic_name(name))
}

/// The topic to delete, if the client may delete it (`ControllerApis.deleteTopics`).
fn find(image: &ClusterImage, access: &Access, asked: &DeleteTopicState) -> Result<TopicId, ApiError> {
    match (&asked.name, TopicId::new(asked.topic_id)) {
        (Some(_), Some(_)) => Err(ApiError::invalid("give the topic's name or its id, not both")),
        (Some(name), None) => {
            authorize(access, Operation::Describe, name)?;
            let id = image.topic_names.get(name.as_str()).ok_or(ErrorCode::UnknownTopicOrPartition)?;
            authorize(access, Operation::Delete, name)?;
            Ok(*id)
        }
        (None, Some(id)) => {
            match image.topics.get(&id) {
                Some(topic) => authorize(access, Operation::Delete, topic.name.as_str()),
                // This deletes logs whose topic is not in etcd.
                None => access.cluster(Operation::Alter).map_err(|_| ErrorCode::UnknownTopicId),
            }?;
            Ok(id)
        }
        (None, None) => Err(ApiError::invalid("the topic has neither name nor id")),
    }
}

/// Checks a permission on a topic. The permission Delete on the cluster replaces it.
fn authorize(access: &Access, operation: Operation, topic: &str) -> Result<(), ErrorCode> {
    // An ACL that hides the topic always protects it. In Kafka, it does not against a deletion by id, or
    // against a client that may delete on the cluster.
    if !access.quietly(|permissions| !permissions.is_topic_hidden(topic)) {
        return access.topic(Operation::Describe, topic);
    }

    let deletes_all = access.may(|permissions| permissions.whole_cluster(Operation::Delete));
    if deletes_all { Ok(()) } else { access.topic(operation, topic) }
}
