//! OffsetForLeaderEpoch (key 23), v2-4. Returns where a leader epoch ends in the log, so that consumers
//! detect a truncation (KIP-320).

use futures_util::future::join_all;
use kafka_protocol::messages::offset_for_leader_epoch_request::OffsetForLeaderPartition;
use kafka_protocol::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderTopicResult,
};
use kafka_protocol::messages::{OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse};
use ketcd_base::types::{LeaderEpoch, Offset};
use ketcd_broker::Broker;
use ketcd_broker::errors::ApiError;

use super::dispatch::access::{Access, Operation};
use super::dispatch::endpoint::{AsyncApi, RequestContext, Versions};
use super::dispatch::wire::{NONE, leader_epoch};
use super::list_offsets::ROLE_TIMEOUT;

impl AsyncApi for OffsetForLeaderEpochRequest {
    const VERSIONS: Versions = 2..=4;

    async fn handle(self, context: RequestContext, access: Access) -> Self::Response {
        let topics = self.topics.iter().map(|topic| async {
            let asked = topic.partitions.iter().map(|one| async {
                let result = EpochEndOffset::default().with_partition(one.partition);
                let result = result.with_leader_epoch(NONE).with_end_offset(-1);
                match end_of(&context.broker, &access, &topic.topic, one).await {
                    Ok(None) => result,
                    Ok(Some((epoch, end))) => {
                        result.with_leader_epoch(epoch.get()).with_end_offset(end.get())
                    }
                    Err(error) => result.with_error_code(error.code.code()),
                }
            });
            let result = OffsetForLeaderTopicResult::default().with_partitions(join_all(asked).await);
            result.with_topic(topic.topic.clone())
        });
        OffsetForLeaderEpochResponse::default().with_topics(join_all(topics).await)
    }
}

async fn end_of(
    broker: &Broker,
    access: &Access,
    topic: &str,
    asked: &OffsetForLeaderPartition,
) -> Result<Option<(LeaderEpoch, Offset)>, ApiError> {
    if !access.may(|permissions| permissions.whole_cluster(Operation::ClusterAction)) {
        access.topic(Operation::Describe, topic)?;
    }
    let partition = broker.cx.replica(topic, asked.partition)?;
    partition.check_leader(leader_epoch(asked.current_leader_epoch))?;
    partition.ready_before(tokio::time::Instant::now() + ROLE_TIMEOUT).await?;
    Ok(leader_epoch(asked.leader_epoch).and_then(|epoch| partition.end_offset_for_epoch(epoch)))
}
