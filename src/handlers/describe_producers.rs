//! DescribeProducers (key 61), v0. Returns the producers whose state a partition has (KIP-664). Followers
//! answer too.

use futures_util::future::join_all;
use kafka_protocol::messages::describe_producers_response::{
    PartitionResponse, ProducerState, TopicResponse,
};
use kafka_protocol::messages::{
    DescribeProducersRequest, DescribeProducersResponse, ProducerId as WireProducerId,
};
use ketcd_base::types::{LeaderEpoch, Offset};
use ketcd_broker::Broker;
use ketcd_broker::errors::ApiError;
use ketcd_log::{ProducerEntry, ReadError};

use super::dispatch::access::{Access, Operation};
use super::dispatch::endpoint::{AsyncApi, RequestContext, Versions};

impl AsyncApi for DescribeProducersRequest {
    const VERSIONS: Versions = 0..=0;

    async fn handle(self, context: RequestContext, access: Access) -> Self::Response {
        let topics = self.topics.iter().map(|topic| async {
            let indexes = topic.partition_indexes.iter();
            let asked = indexes.map(|index| respond(&context.broker, &access, &topic.name, *index));
            TopicResponse::default().with_partitions(join_all(asked).await).with_name(topic.name.clone())
        });
        DescribeProducersResponse::default().with_topics(join_all(topics).await)
    }
}

async fn respond(broker: &Broker, access: &Access, topic: &str, index: i32) -> PartitionResponse {
    let response = PartitionResponse::default().with_partition_index(index);
    match producers(broker, access, topic, index).await {
        Ok(producers) => response.with_active_producers(producers),
        Err(error) => response.with_error_code(error.code.code()).with_error_message(error.text()),
    }
}

async fn producers(
    broker: &Broker,
    access: &Access,
    topic: &str,
    index: i32,
) -> Result<Vec<ProducerState>, ApiError> {
    access.topic(Operation::Read, topic)?;
    let partition = broker.cx.replica(topic, index)?;
    let producers = partition.log().producers().await.map_err(ReadError::from)?;
    Ok(producers.iter().map(state).collect())
}

fn state(producer: &ProducerEntry) -> ProducerState {
    ProducerState::default()
        .with_producer_id(WireProducerId(producer.producer_id.get()))
        .with_producer_epoch(i32::from(producer.epoch.get()))
        .with_last_sequence(producer.last_sequence.unwrap_or(-1))
        .with_last_timestamp(producer.last_timestamp)
        .with_coordinator_epoch(producer.coordinator_epoch.map_or(-1, LeaderEpoch::get))
        .with_current_txn_start_offset(producer.transaction_start.map_or(-1, Offset::get))
}
