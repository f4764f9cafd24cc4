//! Conversions between the protocol's types and ketcd's, shared by handlers.

use std::collections::BTreeSet;

use kafka_protocol::messages::{BrokerId as WireBrokerId, TopicName as WireTopicName};
use kafka_protocol::protocol::StrBytes;
use ketcd_base::types::{BrokerId, LeaderEpoch, TopicName};
use ketcd_broker::admin::configs::broker_entity;
pub use ketcd_broker::admin::topics::is_internal;
use ketcd_broker::errors::ApiError;
use ketcd_client::requests::configs::RESOURCE_APPLIED;
use ketcd_metadata::image::{ConfigEntity, Endpoint, ReplicaEntry};
use ketcd_metadata::keys::Applied;
use ketcd_protocol::error::ErrorCode;

use super::access::{Access, Operation};

/// Null value of leader ids and epochs in the protocol.
pub const NONE: i32 = -1;

/// Converts a text to the codec's type.
pub fn text(text: impl AsRef<str>) -> StrBytes {
    StrBytes::from_string(text.as_ref().to_owned())
}

/// Converts a topic name to the codec's type.
pub fn topic_name(name: &TopicName) -> WireTopicName {
    WireTopicName(text(name.as_str()))
}

/// Converts a broker id to the codec's type.
pub const fn broker_id(id: BrokerId) -> WireBrokerId {
    WireBrokerId(id.get())
}

/// Converts broker ids to the codec's type.
pub fn broker_ids(ids: impl IntoIterator<Item = BrokerId>) -> Vec<WireBrokerId> {
    ids.into_iter().map(broker_id).collect()
}

/// The broker ids of ELR entries.
pub fn entry_ids(entries: &[ReplicaEntry]) -> Vec<WireBrokerId> {
    broker_ids(entries.iter().map(|entry| entry.id))
}

/// Describes a partition. The types of Metadata and DescribeTopicPartitions have the same fields.
macro_rules! described_partition {
    ($type:ident, $image:expr, $index:expr, $partition:expr) => {{
        // A restarted broker leads nothing until it is elected again.
        let leader = ketcd_replication::election::leader_now($image, $partition);
        let code = if leader.is_some() { ErrorCode::None } else { ErrorCode::LeaderNotAvailable };
        let replicas = || $partition.replicas.iter().copied();
        $type::default()
            .with_error_code(code.code())
            .with_partition_index($index)
            .with_leader_id(kafka_protocol::messages::BrokerId(leader.map_or(NONE, |id| id.get())))
            .with_leader_epoch($partition.leader_epoch.get())
            .with_replica_nodes(broker_ids(replicas()))
            .with_isr_nodes(broker_ids(ketcd_replication::members::in_sync($image, $partition)))
            .with_offline_replicas(broker_ids(replicas().filter(|id| !$image.brokers.contains_key(id))))
    }};
}

pub(crate) use described_partition;

/// Converts the leader epoch of a request: `-1` means that the client has none.
pub fn leader_epoch(raw: i32) -> Option<LeaderEpoch> {
    (raw >= 0).then_some(LeaderEpoch(raw))
}

/// The endpoint that clients of `listener` should use.
pub fn endpoint_of<'a>(endpoints: &'a [Endpoint], listener: &str) -> Option<&'a Endpoint> {
    endpoints.iter().find(|endpoint| endpoint.listener == listener)
}

/// Operations that Kafka defines for a topic, as a bit field over `AclOperation` codes. Without an authorizer
/// all are allowed.
pub const TOPIC_OPERATIONS: i32 = bits(&[3, 4, 5, 6, 7, 8, 10, 11]);
/// Operations that Kafka defines for the cluster (`AclEntry.supportedOperations`).
pub const CLUSTER_OPERATIONS: i32 = bits(&[5, 7, 8, 9, 10, 11, 12]);
/// Operations that Kafka defines for a group.
pub const GROUP_OPERATIONS: i32 = bits(&[3, 6, 8, 10, 11]);
/// The operations were not requested.
pub const OPERATIONS_OMITTED: i32 = i32::MIN;

const fn bits(codes: &[i32]) -> i32 {
    let mut field = 0;
    let mut rest = codes;
    while let [code, others @ ..] = rest {
        field |= 1 << *code;
        rest = others;
    }
    field
}

/// The error for a topic that does not exist.
pub fn unknown(name: &str) -> ErrorCode {
    match TopicName::new(name) {
        Ok(_) => ErrorCode::UnknownTopicOrPartition,
        Err(_) => ErrorCode::InvalidTopicException,
    }
}

/// Returns what a request names more than once. Kafka refuses these items, because a response has only one
/// outcome for each.
pub fn repeated<T: Ord>(all: impl IntoIterator<Item = T>) -> BTreeSet<T> {
    let mut seen = BTreeSet::new();
    let mut repeated = BTreeSet::new();
    for one in all {
        if let Some(first) = seen.replace(one) {
            repeated.insert(first);
        }
    }
    repeated
}

/// Keeps only the first item of each key. Otherwise a small request that repeats an item could get a response
/// of any size.
pub fn keep_first<T, K: Ord>(all: &mut Vec<T>, key: impl Fn(&T) -> K) {
    let mut seen = BTreeSet::new();
    all.retain(|one| seen.insert(key(one)));
}

/// Keeps each partition only where a request first names it, also if the request repeats its topic. This is
/// for APIs whose result for one partition can be large.
pub fn keep_first_partitions<'a, T: Ord + Copy>(topics: impl IntoIterator<Item = (T, &'a mut Vec<i32>)>) {
    let mut seen = BTreeSet::new();
    for (topic, indexes) in topics {
        indexes.retain(|index| seen.insert((topic, *index)));
    }
}

/// Type code of topics in requests about configurations.
pub const RESOURCE_TOPIC: i8 = 2;
/// Type code of brokers in requests about configurations.
pub const RESOURCE_BROKER: i8 = 4;
/// Type code of a broker's loggers in requests about configurations (KIP-412).
pub const RESOURCE_BROKER_LOGGER: i8 = 8;
/// Type code of groups in requests about configurations (KIP-848).
pub const RESOURCE_GROUP: i8 = 32;

/// Converts a configuration resource of a request, on which the client must be allowed to do `operation`.
///
/// Errors: INVALID_TOPIC_EXCEPTION or INVALID_REQUEST for invalid names, and for resource types without a
/// configuration.
pub fn config_entity(
    access: &Access,
    operation: Operation,
    resource_type: i8,
    name: &str,
) -> Result<ConfigEntity, ApiError> {
    match resource_type {
        RESOURCE_TOPIC => access.topic(operation, name),
        RESOURCE_GROUP => access.group(operation, name),
        _ => access.cluster(operation),
    }?;
    match resource_type {
        RESOURCE_TOPIC => TopicName::new(name)
            .map(ConfigEntity::Topic)
            .map_err(|cause| ApiError::new(ErrorCode::InvalidTopicException, cause)),
        RESOURCE_BROKER => broker_entity(name)
            .ok_or_else(|| ApiError::invalid(format!("{name:?} is not the id of a broker"))),
        RESOURCE_GROUP if name.is_empty() => {
            Err(ApiError::invalid("groups have no common configuration: name one"))
        }
        RESOURCE_GROUP => Ok(ConfigEntity::Group(name.to_owned())),
        RESOURCE_APPLIED if !name.is_empty() => Ok(ConfigEntity::Applied(Applied::parse(name))),
        other => Err(ApiError::invalid(format!(
            "resource type {other} has no configuration here: topics are 2, brokers 4, their loggers 8, \
             groups 32"
        ))),
    }
}
