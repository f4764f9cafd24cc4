//! AlterPartitionReassignments (key 45), v0-1, and ListPartitionReassignments (key 46), v0 (KIP-455). Any
//! broker handles them.
//!
//! - A null list of replicas cancels a reassignment. v1 can forbid changes of the replication factor
//!   (KIP-860).
//! - The response confirms that a reassignment has started; the controller completes it.
//! - Partitions that do not exist or are not being reassigned are not listed, without an error, as in Kafka.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use kafka_protocol::messages::list_partition_reassignments_response::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
};
use ketcd_base::types::{BrokerId, MaybeFuture};
use ketcd_broker::admin::reassignments::{Reassign, ongoing};
use ketcd_metadata::image::TopicImage;

use super::dispatch::access::{Access, Operation};
use super::dispatch::endpoint::{Api, AsyncApi, RequestContext, Versions};
use super::dispatch::outcome::{check_once, timeout, with_outcome};
use super::dispatch::wire::{broker_ids, repeated, topic_name};

impl AsyncApi for AlterPartitionReassignmentsRequest {
    const VERSIONS: Versions = 0..=1;

    async fn handle(self, context: RequestContext, access: Access) -> Self::Response {
        if let Err(code) = access.cluster(Operation::Alter) {
            return AlterPartitionReassignmentsResponse::default().with_error_code(code.code());
        }
        let allow = context.version < 1 || self.allow_replication_factor_change;
        let partitions = || {
            let topics = self.topics.iter();
            topics.flat_map(|topic| topic.partitions.iter().map(move |one| (&topic.name, one)))
        };
        let repeated = repeated(partitions().map(|(topic, one)| (topic, one.partition_index)));
        let requests: Vec<Reassign> = partitions()
            .filter(|(topic, one)| !repeated.contains(&(*topic, one.partition_index)))
            .map(|(topic, one)| Reassign {
                topic: topic.as_str().into(),
                partition: one.partition_index,
                target: one.replicas.as_ref().map(|ids| ids.iter().map(|id| BrokerId(id.0)).collect()),
            })
            .collect();
        let reassigned =
            context.broker.admin.reassign(&requests, allow, timeout(self.timeout_ms), &context.who()).await;
        let mut outcomes = reassigned.into_iter();
        let topics = self.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|one| {
                let once = check_once(&repeated, &(&topic.name, one.partition_index), "partition");
                let outcome = once.and_then(|()| outcomes.next().unwrap_or(Ok(())));
                let result = ReassignablePartitionResponse::default()
                    .with_partition_index(one.partition_index)
                    .with_error_message(None);
                with_outcome!(result, outcome)
            });
            ReassignableTopicResponse::default()
                .with_name(topic.name.clone())
                .with_partitions(partitions.collect())
        });
        AlterPartitionReassignmentsResponse::default()
            .with_error_message(None)
            .with_allow_replication_factor_change(allow)
            .with_responses(topics.collect())
    }
}

impl Api for ListPartitionReassignmentsRequest {
    const VERSIONS: Versions = 0..=0;

    fn handle(self, context: RequestContext, access: Access) -> MaybeFuture<Self::Response> {
        let response = ListPartitionReassignmentsResponse::default();
        if let Err(code) = access.cluster(Operation::Describe) {
            return MaybeFuture::Ready(response.with_error_code(code.code()));
        }
        let image = context.broker.image();
        let topics: Vec<OngoingTopicReassignment> = match self.topics {
            None => image.topics.values().filter_map(|topic| moving(topic, |_| true)).collect(),
            Some(asked) => {
                let mut wanted: BTreeMap<&str, BTreeSet<i32>> = BTreeMap::new();
                for topic in &asked {
                    wanted.entry(&topic.name).or_default().extend(&topic.partition_indexes);
                }
                let listed = wanted.iter().filter_map(|(name, indexes)| {
                    moving(image.topic(name)?, |index| indexes.contains(&index))
                });
                listed.collect()
            }
        };
        MaybeFuture::Ready(response.with_error_message(None).with_topics(topics))
    }
}

fn moving(topic: &TopicImage, wanted: impl Fn(i32) -> bool) -> Option<OngoingTopicReassignment> {
    if topic.deleting {
        return None;
    }
    let partitions = ongoing(topic).filter(|(index, _)| wanted(*index)).map(|(index, state)| {
        OngoingPartitionReassignment::default()
            .with_partition_index(index)
            .with_replicas(broker_ids(state.replicas.iter().copied()))
            .with_adding_replicas(broker_ids(state.arriving()))
            .with_removing_replicas(broker_ids(state.removing.iter().copied()))
    });
    let partitions: Vec<_> = partitions.collect();
    (!partitions.is_empty()).then(|| {
        OngoingTopicReassignment::default().with_name(topic_name(&topic.name)).with_partitions(partitions)
    })
}
