//! Creates topics and changes settings.

use ketcd::client::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use ketcd::client::messages::create_topics_response::CreatableTopicResult;
use ketcd::client::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use ketcd::client::messages::{CreateTopicsRequest, IncrementalAlterConfigsRequest};
use ketcd::client::{BrokerConn, ClientError};
use ketcd::protocol::error::ErrorCode;

use super::{View, code, connect, named, text, try_connect, until_all, view};
use crate::{REQUEST_TIMEOUT, Wait};

/// Kafka's numbers for the types of resources that have settings.
pub const TOPIC: i8 = 2;
pub const BROKER: i8 = 4;
pub const GROUP: i8 = 32;

/// A topic to create. With -1 the broker chooses the number of partitions or replicas.
pub fn new_topic(name: &str, partitions: i32, replicas: i16, configs: &[(&str, &str)]) -> CreatableTopic {
    let config = |(key, value): &(&str, &str)| {
        CreatableTopicConfig::default().with_name(text(key)).with_value(Some(text(value)))
    };
    CreatableTopic::default()
        .with_name(named(name))
        .with_num_partitions(partitions)
        .with_replication_factor(replicas)
        .with_configs(configs.iter().map(config).collect())
}

/// A topic to create, with the replicas of each partition.
pub fn assigned_topic(name: &str, partitions: &[&[i32]]) -> CreatableTopic {
    let assignments = (0..).zip(partitions).map(|(index, replicas)| {
        let ids = replicas.iter().map(|&id| id.into()).collect();
        CreatableReplicaAssignment::default().with_partition_index(index).with_broker_ids(ids)
    });
    new_topic(name, -1, -1, &[]).with_assignments(assignments.collect())
}

/// Sends one CreateTopics request.
pub async fn request_topic(
    peer: &mut BrokerConn,
    topic: CreatableTopic,
) -> Result<CreatableTopicResult, ClientError> {
    let timeout_ms = REQUEST_TIMEOUT.as_millis() as i32;
    let request = CreateTopicsRequest::default().with_timeout_ms(timeout_ms).with_topics(vec![topic]);
    Ok(peer.call_at(&request, 7).await?.topics.remove(0))
}

/// Asks once for a topic with the default number of replicas. Returns the error code and the message.
pub async fn try_create_topic(
    bootstrap: &str,
    name: &str,
    partitions: i32,
    configs: &[(&str, &str)],
) -> Result<(ErrorCode, String), ClientError> {
    let result =
        request_topic(&mut try_connect(bootstrap).await?, new_topic(name, partitions, -1, configs)).await?;
    Ok((code(result.error_code), result.error_message.as_deref().unwrap_or_default().to_owned()))
}

/// Creates a topic with the default number of replicas, and waits until all brokers that `bootstrap` knows
/// show its leaders.
pub async fn create_topic(bootstrap: &str, name: &str, partitions: i32, configs: &[(&str, &str)]) {
    let mut brokers = vec![bootstrap.to_owned()];
    let known = view(&brokers, name).await.brokers;
    // A single broker may advertise an address at which the test cannot reach it.
    if known.len() > 1 {
        brokers.extend(known.into_values().filter(|address| address != bootstrap));
    }
    create_on(&brokers, new_topic(name, partitions, -1, configs)).await;
}

/// Creates a topic through the first of these brokers, and waits until all of them show a leader for each
/// partition.
pub async fn create_on(brokers: &[String], topic: CreatableTopic) {
    let wait = Wait::until("the topic is created");
    let mut is_repeated = false;
    loop {
        let result = request_topic(&mut connect(&brokers[0]).await, topic.clone()).await.expect("an answer");
        match code(result.error_code) {
            ErrorCode::None => break,
            ErrorCode::TopicAlreadyExists if is_repeated => break,
            error => assert!(error.retriable(), "{error:?}: {:?}", result.error_message),
        }
        is_repeated = true;
        wait.again(format!("{result:?}")).await;
    }
    until_all(brokers, &topic.name, "every broker shows the leaders of the new topic", View::is_led).await;
}

/// Sets one key of a resource, or deletes it. Returns the error code and the message.
pub async fn alter_config(
    bootstrap: &str,
    (kind, name): (i8, &str),
    key: &str,
    value: Option<&str>,
) -> Result<(ErrorCode, String), ClientError> {
    let config =
        AlterableConfig::default().with_name(text(key)).with_config_operation(i8::from(value.is_none()));
    let resource = AlterConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(text(name))
        .with_configs(vec![config.with_value(value.map(text))]);
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    let result = try_connect(bootstrap).await?.call(&request).await?.responses.remove(0);
    Ok((code(result.error_code), result.error_message.as_deref().unwrap_or_default().to_owned()))
}
