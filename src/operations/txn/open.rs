//! The transactions that are open in partitions, and what their coordinators know of them.

use super::describe::{Described, describe};
use crate::client::coordinators::Kind;
use crate::prelude::*;

/// An open transaction in a partition, as `-o json` prints it.
#[derive(Debug, Clone, Serialize)]
pub struct OpenTransaction {
    pub topic: String,
    pub partition: i32,
    pub producer_id: i64,
    pub producer_epoch: i16,
    /// Epoch of the last coordinator that wrote a marker here, -1 if none did.
    pub coordinator_epoch: i32,
    /// Offset of its first record.
    pub start_offset: i64,
    pub last_timestamp: i64,
}

/// Every open transaction in the partitions of `topic` that have a leader.
pub async fn open_in(cluster: &mut Cluster, topic: &MetadataResponseTopic) -> Outcome<Vec<OpenTransaction>> {
    let name = name_of(topic);
    let request = |partitions| {
        let topic = describe_producers_request::TopicRequest::default()
            .with_name(topic_name(&name))
            .with_partition_indexes(partitions);
        DescribeProducersRequest::default().with_topics(vec![topic])
    };
    let topics = cluster.call_leaders(topic, request).await?.into_iter().flat_map(|response| response.topics);
    let mut open = Vec::new();
    for partition in topics.flat_map(|topic| topic.partitions) {
        let what = format_args!("the producers of {name}-{}", partition.partition_index);
        cluster.check(what, partition.error_code, &None)?;
        let producers = partition.active_producers.into_iter();
        open.extend(producers.filter(|one| one.current_txn_start_offset >= 0).map(|one| OpenTransaction {
            topic: name.clone(),
            partition: partition.partition_index,
            producer_id: one.producer_id.0,
            producer_epoch: i16::try_from(one.producer_epoch).unwrap_or(i16::MAX),
            coordinator_epoch: one.coordinator_epoch,
            start_offset: one.current_txn_start_offset,
            last_timestamp: one.last_timestamp,
        }));
    }
    Ok(open)
}

/// The transactional ids of the producers of these transactions, and an error for each coordinator or id that
/// cannot be asked.
pub async fn describe_producers(
    cluster: &mut Cluster,
    open: &[OpenTransaction],
) -> Outcome<Vec<Outcome<Described>>> {
    let mut producers: Vec<_> = open.iter().map(|one| ProducerId(one.producer_id)).collect();
    producers.sort_unstable();
    producers.dedup();
    let request = ListTransactionsRequest::default().with_producer_id_filters(producers);
    let mut described = Vec::new();
    for listed in
        cluster.call_coordinators(Kind::Transaction, &request, |response| response.error_code).await?
    {
        match listed {
            Ok((_, response)) => {
                for one in response.transaction_states {
                    described.push(describe(cluster, &one.transactional_id).await);
                }
            }
            Err(error) => described.push(Err(error)),
        }
    }
    Ok(described)
}

/// Writes the marker that aborts a transaction in one partition, without the transaction's coordinator.
pub async fn abort(cluster: &mut Cluster, one: &OpenTransaction) -> Outcome {
    let mut topic = cluster.topic(&one.topic).await?;
    topic.partitions.retain(|partition| partition.partition_index == one.partition);
    let request = |partitions| {
        let topic =
            write_txn_markers_request::WritableTxnMarkerTopic::default().with_name(topic_name(&one.topic));
        let marker = write_txn_markers_request::WritableTxnMarker::default()
            .with_producer_id(ProducerId(one.producer_id))
            .with_producer_epoch(one.producer_epoch)
            .with_coordinator_epoch(one.coordinator_epoch.max(0))
            .with_transaction_result(false)
            .with_topics(vec![topic.with_partition_indexes(partitions)]);
        WriteTxnMarkersRequest::default().with_markers(vec![marker])
    };
    for response in cluster.call_leaders(&topic, request).await? {
        let topics = response.markers.iter().flat_map(|marker| &marker.topics);
        for partition in topics.flat_map(|topic| &topic.partitions) {
            let what = format_args!("the transaction in {}-{} was not aborted", one.topic, one.partition);
            cluster.check(what, partition.error_code, &None)?;
        }
    }
    Ok(())
}
