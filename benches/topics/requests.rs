//! What a client asks, in the same way of ketcd and of Apache Kafka.

use std::time::{Duration, Instant};

use harness::logs;
use ketcd::client::messages::create_topics_request::CreatableTopic;
use ketcd::client::messages::describe_topic_partitions_request::TopicRequest;
use ketcd::client::messages::metadata_request::MetadataRequestTopic;
use ketcd::client::messages::metadata_response::MetadataResponseTopic;
use ketcd::client::messages::produce_request::{PartitionProduceData, TopicProduceData};
use ketcd::client::messages::{
    CreateTopicsRequest, DeleteTopicsRequest, DescribeTopicPartitionsRequest, MetadataRequest,
    ProduceRequest, TopicName,
};
use ketcd::client::{BrokerConn, StrBytes};

use crate::cluster::LONG_TIMEOUT;

pub fn name(text: String) -> TopicName {
    TopicName(StrBytes::from_string(text))
}

/// Creates topics of one partition with three replicas, in one request.
pub async fn create(peer: &mut BrokerConn, names: impl IntoIterator<Item = TopicName>) {
    let topic =
        |name| CreatableTopic::default().with_name(name).with_num_partitions(1).with_replication_factor(3);
    let request = CreateTopicsRequest::default().with_topics(names.into_iter().map(topic).collect());
    let response = peer.call(&request.with_timeout_ms(300_000)).await.unwrap();
    assert!(response.topics.iter().all(|topic| topic.error_code == 0), "{:?}", response.topics.first());
}

pub async fn delete(peer: &mut BrokerConn, names: impl IntoIterator<Item = TopicName>) {
    let request = DeleteTopicsRequest::default().with_topic_names(names.into_iter().collect());
    let response = peer.call_at(&request.with_timeout_ms(300_000), 5).await.unwrap();
    assert!(response.responses.iter().all(|topic| topic.error_code == 0), "{:?}", response.responses.first());
}

/// Finds the leader of a topic and produces to it with acks=all, until a record is acknowledged. `peers`: the
/// brokers 1 to 3.
pub async fn produce(peers: &mut [BrokerConn], topic: &TopicName) {
    let asked = MetadataRequestTopic::default().with_name(Some(topic.clone()));
    let metadata =
        MetadataRequest::default().with_topics(Some(vec![asked])).with_allow_auto_topic_creation(false);
    let records = PartitionProduceData::default().with_records(Some(logs::batch(1, 100)));
    let data = TopicProduceData::default().with_name(topic.clone()).with_partition_data(vec![records]);
    let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(60_000).with_topic_data(vec![data]);
    let begun = Instant::now();
    loop {
        let described = peers[0].call(&metadata).await.unwrap();
        let leader = described.topics[0].partitions.first().map_or(-1, |partition| partition.leader_id.0);
        if let Ok(place) = usize::try_from(leader - 1) {
            let response = peers[place].call_at(&request, 9).await.unwrap();
            if response.responses[0].partition_responses[0].error_code == 0 {
                return;
            }
        }
        assert!(begun.elapsed() < LONG_TIMEOUT, "no record is acknowledged");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

/// All topics, in the order of their ids.
pub async fn all_topics(peer: &mut BrokerConn) -> Vec<MetadataResponseTopic> {
    let mut topics = peer.call(&MetadataRequest::default().with_topics(None)).await.unwrap().topics;
    topics.sort_by_key(|topic| topic.topic_id);
    topics
}

/// Those of `topics` that `gone` leads, or no broker. Not asked with Metadata, whose response ketcd delays
/// during an election.
pub async fn without_new_leader(peer: &mut BrokerConn, topics: &[TopicName], gone: i32) -> Vec<TopicName> {
    let asked = topics.iter().map(|name| TopicRequest::default().with_name(name.clone()));
    let request = DescribeTopicPartitionsRequest::default().with_topics(asked.collect());
    let mut topics = peer.call(&request).await.unwrap().topics;
    topics.retain(|topic| [gone, -1].contains(&topic.partitions[0].leader_id.0));
    topics.into_iter().filter_map(|topic| topic.name).collect()
}
