//! DescribeTopicPartitions (key 75), v0. Returns topics page by page, with eligible leader replicas
//! (KIP-966).
//!
//! - Without names it returns all topics. Topics are sorted by name, with at most `response_partition_limit`
//!   and `max.request.partition.size.limit` partitions.
//! - The cursor names the first partition of the next page.

use std::collections::BTreeSet;
use std::ops::Bound;

use kafka_protocol::messages::describe_topic_partitions_request::Cursor as AskedCursor;
use kafka_protocol::messages::describe_topic_partitions_response::{
    Cursor, DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
};
use kafka_protocol::messages::{
    DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse, TopicName as WireTopicName,
};
use ketcd_base::types::MaybeFuture;
use ketcd_metadata::image::{ClusterImage, TopicImage};
use ketcd_protocol::error::ErrorCode;

use super::dispatch::access::{Access, Operation, ResourceType};
use super::dispatch::endpoint::{Api, RequestContext, Versions};
use super::dispatch::wire::{
    NONE, TOPIC_OPERATIONS, broker_ids, described_partition, entry_ids, is_internal, text, topic_name,
    unknown,
};

impl Api for DescribeTopicPartitionsRequest {
    const VERSIONS: Versions = 0..=0;

    fn handle(self, context: RequestContext, access: Access) -> MaybeFuture<Self::Response> {
        let image = context.broker.cx.image_for_clients();
        let most = context.broker.broker_config().max_request_partition_size_limit.max(1);
        let limit = usize::try_from(self.response_partition_limit.clamp(1, most)).unwrap_or(1);
        let cursor = self.cursor.as_ref();
        let start = self.cursor.as_ref().map_or("", |it| it.topic_name.as_str());
        MaybeFuture::Ready(if self.topics.is_empty() {
            let all = image.topic_names.range::<_, str>((Bound::Included(start), Bound::Unbounded));
            let seen = all.map(|(name, _)| name.as_str()).filter(|name| access.sees_topic(name));
            page(&image, &access, seen, cursor, limit)
        } else {
            let named: BTreeSet<&str> = self.topics.iter().map(|topic| topic.name.as_str()).collect();
            page(&image, &access, named.range(start..).copied(), cursor, limit)
        })
    }
}

fn page<'n>(
    image: &ClusterImage,
    access: &Access,
    names: impl Iterator<Item = &'n str>,
    cursor: Option<&AskedCursor>,
    limit: usize,
) -> DescribeTopicPartitionsResponse {
    let mut remaining = limit;
    let mut topics = Vec::new();
    for name in names {
        let first = cursor
            .filter(|cursor| cursor.topic_name.as_str() == name)
            .map_or(0, |cursor| cursor.partition_index);
        if remaining == 0 {
            return response(topics, Some((name, first)));
        }
        let found = access.topic(Operation::Describe, name);
        let topic = match found.and_then(|()| image.topic(name).ok_or_else(|| unknown(name))) {
            Ok(topic) => topic,
            Err(code) => {
                let refused = DescribeTopicPartitionsResponseTopic::default().with_error_code(code.code());
                topics.push(refused.with_name(Some(WireTopicName(text(name)))));
                continue;
            }
        };
        let first = usize::try_from(first).unwrap_or(0);
        let taken = topic.partitions.len().saturating_sub(first).min(remaining);
        let operations = access.operations(TOPIC_OPERATIONS, ResourceType::Topic, name);
        topics.push(describe(image, topic, first, taken).with_topic_authorized_operations(operations));
        remaining -= taken;
        let next = first + taken;
        if next < topic.partitions.len() {
            return response(topics, Some((name, i32::try_from(next).unwrap_or(i32::MAX))));
        }
    }
    response(topics, None)
}

fn response(
    topics: Vec<DescribeTopicPartitionsResponseTopic>,
    next: Option<(&str, i32)>,
) -> DescribeTopicPartitionsResponse {
    let cursor = next.map(|(name, index)| {
        Cursor::default().with_topic_name(WireTopicName(text(name))).with_partition_index(index)
    });
    DescribeTopicPartitionsResponse::default().with_topics(topics).with_next_cursor(cursor)
}

fn describe(
    image: &ClusterImage,
    topic: &TopicImage,
    first: usize,
    count: usize,
) -> DescribeTopicPartitionsResponseTopic {
    let partitions = (0..).zip(&topic.partitions).skip(first).take(count).map(|(index, partition)| {
        let described =
            described_partition!(DescribeTopicPartitionsResponsePartition, image, index, partition);
        let described = described.with_eligible_leader_replicas(Some(entry_ids(&partition.elr)));
        described.with_last_known_elr(Some(broker_ids(partition.last_known_leader)))
    });
    DescribeTopicPartitionsResponseTopic::default()
        .with_name(Some(topic_name(&topic.name)))
        .with_is_internal(is_internal(topic.name.as_str()))
        .with_topic_id(topic.id.uuid())
        .with_partitions(partitions.collect())
}
