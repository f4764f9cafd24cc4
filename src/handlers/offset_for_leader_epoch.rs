//! OffsetForLeaderEpoch (key 23), v2-4. Returns where a leader epoch ends in the log, so that consumers
//! detect a truncation (KIP-320).

use kafka_protocol::messages::offset_for_leader_epoch_request::OffsetForLeaderPartition;
use kafka_protocol::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderTopicResult,
};
use kafka_protocol::messages::{OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse};
use ketcd_base::types::{LeaderEpoch, Offset};
use ketcd_broker::Broker;
use ketcd_broker::errors::ApiError;
use ketcd_broker::requests::elements::each_partition;
use tokio::time::Instant;

use super::dispatch::access::{Access, Operation};
use super::dispatch::endpoint::{AsyncApi, RequestContext, Versions};
use super::dispatch::wire::{NONE, leader_epoch};
use super::list_offsets::ROLE_TIMEOUT;

impl AsyncApi for OffsetForLeaderEpochRequest {
    const VERSIONS: Versions = 2..=4;

    async fn handle(self, context: RequestContext, access: Access) -> Self::Response {
        let ready_by = Instant::now() + ROLE_TIMEOUT;
        let results = each_partition(
            &self.topics,
            |topic| &topic.partitions,
            async |topic, asked| {
                result(asked.partition, end_of(&context.broker, &access, &topic.topic, asked, ready_by).await)
            },
        );
        let topics = results.await.into_iter().zip(&self.topics).map(|(partitions, topic)| {
            OffsetForLeaderTopicResult::default().with_partitions(partitions).with_topic(topic.topic.clone())
        });
        OffsetForLeaderEpochResponse::default().with_topics(topics.collect())
    }
}

fn result(index: i32, end: Result<Option<(LeaderEpoch, Offset)>, ApiError>) -> EpochEndOffset {
    let result = EpochEndOffset::default().with_partition(index).with_leader_epoch(NONE).with_end_offset(-1);
    match end {
        Ok(None) => result,
        Ok(Some((epoch, end))) => result.with_leader_epoch(epoch.get()).with_end_offset(end.get()),
        Err(error) => result.with_error_code(error.code.code()),
    }
}

async fn end_of(
    broker: &Broker,
    access: &Access,
    topic: &str,
    asked: &OffsetForLeaderPartition,
    ready_by: Instant,
) -> Result<Option<(LeaderEpoch, Offset)>, ApiError> {
    if !access.may(|permissions| permissions.whole_cluster(Operation::ClusterAction)) {
        access.topic(Operation::Describe, topic)?;
    }
    let partition = broker.cx.replica(topic, asked.partition)?;
    partition.check_leader(leader_epoch(asked.current_leader_epoch))?;
    partition.ready_before(ready_by).await?;
    Ok(leader_epoch(asked.leader_epoch).and_then(|epoch| partition.end_offset_for_epoch(epoch)))
}
