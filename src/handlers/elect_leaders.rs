//! ElectLeaders (key 43), v0-2. Preferred and unclean elections (KIP-460). Any broker handles it.
//!
//! - v0 supports only the preferred election, and has no top-level error.
//! - Without partitions it covers all of them. The response then leaves out the partitions that have the
//!   right leader, as in Kafka. It also leaves out a partition whose preferred replica is damaged.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use kafka_protocol::messages::{ElectLeadersRequest, ElectLeadersResponse, TopicName as WireTopicName};
use ketcd_broker::Broker;
use ketcd_broker::admin::elect_leaders::{ElectionKind, ElectionRequest, is_not_needed};
use ketcd_protocol::error::ErrorCode;

use super::dispatch::access::{Access, Operation};
use super::dispatch::endpoint::{AsyncApi, RequestContext, Versions};
use super::dispatch::outcome::{timeout, with_outcome};
use super::dispatch::wire::text;

impl AsyncApi for ElectLeadersRequest {
    const VERSIONS: Versions = 0..=2;

    async fn handle(self, context: RequestContext, access: Access) -> Self::Response {
        let kind = match self.election_type {
            _ if context.version < 1 => ElectionKind::Preferred,
            0 => ElectionKind::Preferred,
            1 => ElectionKind::Unclean,
            _ => return ElectLeadersResponse::default().with_error_code(ErrorCode::InvalidRequest.code()),
        };

        let allowed = access.cluster(Operation::Alter);
        let all = self.topic_partitions.is_none();
        let requests = match &self.topic_partitions {
            None if allowed.is_err() => Vec::new(),
            None => all_that_need(&context.broker, kind).await,
            Some(topics) => {
                let named = topics.iter().flat_map(|topic| {
                    let name: Arc<str> = topic.topic.as_str().into();
                    topic
                        .partitions
                        .iter()
                        .map(move |index| ElectionRequest { topic: name.clone(), partition: *index })
                });
                // A partition that is named twice is handled once.
                named.collect::<std::collections::BTreeSet<_>>().into_iter().collect()
            }
        };

        let outcomes = match allowed {
            Ok(()) => {
                context.broker.admin.elect(kind, &requests, timeout(self.timeout_ms), &context.who()).await
            }
            Err(code) => vec![Err(code.into()); requests.len()],
        };

        let mut topics: BTreeMap<Arc<str>, Vec<PartitionResult>> = BTreeMap::new();
        for (ask, outcome) in requests.into_iter().zip(outcomes) {
            if all && outcome.as_ref().is_err_and(|error| error.code == ErrorCode::ElectionNotNeeded) {
                continue;
            }
            let result = PartitionResult::default().with_partition_id(ask.partition);
            topics.entry(ask.topic).or_default().push(with_outcome!(result, outcome));
        }
        let results = topics.into_iter().map(|(topic, results)| {
            ReplicaElectionResult::default()
                .with_topic(WireTopicName(text(topic)))
                .with_partition_result(results)
        });

        let response = ElectLeadersResponse::default().with_replica_election_results(results.collect());
        match allowed {
            Err(code) if context.version >= 1 => response.with_error_code(code.code()),
            _ => response,
        }
    }
}

async fn all_that_need(broker: &Broker, kind: ElectionKind) -> Vec<ElectionRequest> {
    let image = broker.cx.image();
    let mut requests: Vec<_> = image
        .partitions()
        .filter(|(_, _, state)| !is_not_needed(&image, kind, state))
        .map(|(topic, partition, _)| ElectionRequest { topic: topic.name.as_str().into(), partition })
        .collect();

    if kind == ElectionKind::Preferred {
        let skipped = broker.admin.with_damaged_preferred(&requests).await;
        requests.retain(|request| !skipped.contains(request));
    }
    requests
}
