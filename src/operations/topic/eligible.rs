//! The eligible leader replicas of a topic (KIP-966), which Metadata does not tell.

use std::collections::BTreeMap;

use ketcd_client::messages::describe_topic_partitions_request::{Cursor, TopicRequest};

use crate::prelude::*;

pub struct EligibleReplicas {
    pub present: Vec<BrokerId>,
    pub last_known: Vec<BrokerId>,
}

/// By partition. The result is empty if the broker is too old to have them.
pub async fn eligible_replicas(
    cluster: &mut Cluster,
    topic: &str,
) -> Outcome<BTreeMap<i32, EligibleReplicas>> {
    let mut eligible = BTreeMap::new();
    if !cluster.first.serves::<DescribeTopicPartitionsRequest>() {
        return Ok(eligible);
    }

    let mut request = DescribeTopicPartitionsRequest::default()
        .with_topics(vec![TopicRequest::default().with_name(topic_name(topic))])
        .with_cursor(None);
    loop {
        let page = cluster.ask(&request).await?;
        for partition in page.topics.into_iter().flat_map(|topic| topic.partitions) {
            let present = partition.eligible_leader_replicas.unwrap_or_default();
            let last_known = partition.last_known_elr.unwrap_or_default();
            eligible.insert(partition.partition_index, EligibleReplicas { present, last_known });
        }

        let Some(next) = page.next_cursor else { return Ok(eligible) };
        request.cursor = Some(
            Cursor::default().with_topic_name(next.topic_name).with_partition_index(next.partition_index),
        );
    }
}
