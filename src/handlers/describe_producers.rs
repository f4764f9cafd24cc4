//! DescribeProducers (key 61), v0. Returns the producers whose state a partition has (KIP-664). Followers
//! answer too.

use kafka_protocol::messages::describe_producers_response::{
    PartitionResponse, ProducerState, TopicResponse,
};
use kafka_protocol::messages::{
    DescribeProducersRequest, DescribeProducersResponse, ProducerId as WireProducerId,
};
use ketcd_base::types::{LeaderEpoch, Offset};
use ketcd_broker::Broker;
use ketcd_broker::errors::ApiError;
use ketcd_broker::requests::elements::each_partition;
use ketcd_log::{ProducerEntry, ReadError};

use super::dispatch::access::{Access, Operation};
use super::dispatch::endpoint::{AsyncApi, RequestContext, Versions};
use super::dispatch::wire::keep_first_partitions;

impl AsyncApi for DescribeProducersRequest {
    const VERSIONS: Versions = 0..=0;

    async fn handle(mut self, context: RequestContext, access: Access) -> Self::Response {
        keep_first_partitions(
            self.topics.iter_mut().map(|topic| (&topic.name, &mut topic.partition_indexes)),
        );

        let results = each_partition(
            &self.topics,
            |topic| &topic.partition_indexes,
            |topic, index| respond(&context.broker, &access, &topic.name, *index),
        );
        let topics = results.await.into_iter().zip(&self.topics).map(|(partitions, topic)| {
            TopicResponse::default().with_partitions(partitions).with_name(topic.name.clone())
        });
        DescribeProducersResponse::default().with_topics(topics.collect())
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
