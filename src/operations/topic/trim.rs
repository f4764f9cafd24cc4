//! Deletes the oldest records of partitions, with DeleteRecords.

use std::collections::BTreeMap;

use delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use delete_records_response::DeleteRecordsPartitionResult;

use super::mirror::DescribedMirror;
use crate::prelude::*;

/// In a request, this offset means the high watermark.
const HIGH_WATERMARK: i64 = -1;

/// One partition after the deletion, as `-o json` prints it.
#[derive(Debug, Serialize)]
pub struct Trimmed {
    pub partition: i32,
    pub start_offset: i64,
}

/// What is requested of each partition.
pub type Requests = BTreeMap<i32, DeleteRecordsPartition>;

/// Deletes all records of a topic. If a partition has no leader, this deletes nothing.
pub async fn empty(cluster: &mut Cluster, name: &str) -> Outcome<Vec<Trimmed>> {
    let topic = cluster.topic(name).await?;
    if let Some(partition) = topic.partitions.iter().find(|partition| partition.leader_id.0 < 0) {
        let cause =
            format!("nothing was deleted, because {name}-{} has no leader", partition.partition_index);
        return Err(Error::new(ErrorKind::Temporary, cause));
    }

    let all = topic.partitions.iter().map(|partition| (partition.partition_index, HIGH_WATERMARK));
    trim(cluster, &topic, all).await
}

/// Fails if the topic is a mirror. The broker would refuse with the same error code as for a compacted topic,
/// and its response has no room for a message.
pub async fn refuse_mirror(cluster: &mut Cluster, name: &str) -> Outcome {
    if DescribedMirror::among(cluster, vec![name.to_owned()]).await?.is_empty() {
        return Ok(());
    }
    Err(Error::failure(format!("nothing was deleted, because topic {name:?} is a read-only mirror"))
        .help("a mirror follows the log start offset of its source, so delete the records there"))
}

/// Deletes the records of each partition that are before its offset in `starts`.
pub async fn trim(
    cluster: &mut Cluster,
    topic: &MetadataResponseTopic,
    starts: impl IntoIterator<Item = (i32, i64)>,
) -> Outcome<Vec<Trimmed>> {
    refuse_mirror(cluster, &name_of(topic)).await?;
    let request = |(index, offset)| (index, DeleteRecordsPartition::default().with_offset(offset));
    let results = send(cluster, topic, &starts.into_iter().map(request).collect()).await?;
    results.iter().map(|result| Trimmed::of(cluster, topic, result)).collect()
}

/// Sends the requests to the leaders of their partitions. Returns the results in the order of the partitions.
pub async fn send(
    cluster: &mut Cluster,
    topic: &MetadataResponseTopic,
    requests: &Requests,
) -> Outcome<Vec<DeleteRecordsPartitionResult>> {
    let mut topic = topic.clone();
    topic.partitions.retain(|partition| requests.contains_key(&partition.partition_index));

    let timeout_ms = cluster.timeout_ms();
    let request = |indexes: Vec<i32>| {
        let partitions = indexes
            .into_iter()
            .filter_map(|index| Some(requests.get(&index)?.clone().with_partition_index(index)));
        let named = DeleteRecordsTopic::default()
            .with_name(topic_name(&name_of(&topic)))
            .with_partitions(partitions.collect());
        DeleteRecordsRequest::default().with_timeout_ms(timeout_ms).with_topics(vec![named])
    };

    let responses = cluster.call_leaders(&topic, request).await?;
    let topics = responses.into_iter().flat_map(|response| response.topics);
    let mut results: Vec<_> = topics.flat_map(|topic| topic.partitions).collect();
    results.sort_by_key(|result| result.partition_index);
    Ok(results)
}

impl Trimmed {
    /// Fails if the broker has refused. The response has no field for a message, so this explains the codes
    /// that DeleteRecords uses.
    pub fn of(
        cluster: &Cluster,
        topic: &MetadataResponseTopic,
        result: &DeleteRecordsPartitionResult,
    ) -> Outcome<Self> {
        let name = name_of(topic);
        let what = format!("{name}-{} was not trimmed", result.partition_index);
        let explained =
            |why: &str| Error::from_code(&what, result.error_code, Some(why)).at(cluster.address());

        match ErrorCode::from_code(result.error_code) {
            Some(ErrorCode::PolicyViolation) => {
                let why = "the topic is compacted, and records can be deleted only if cleanup.policy \
                    includes delete";
                let remedies = vec![
                    format!(
                        "allow it: ketcd topic alter {name} -c cleanup.policy=compact,delete -c \
                         retention.ms=-1"
                    ),
                    "without retention.ms=-1, that policy also lets old records expire".to_owned(),
                ];
                Err(Error { remedies, ..explained(why) })
            }
            Some(ErrorCode::InvalidTopicException) if topic.is_internal => {
                Err(explained("the records of an internal topic cannot be deleted"))
            }
            _ => {
                cluster.check(&what, result.error_code, &None)?;
                Ok(Self { partition: result.partition_index, start_offset: result.low_watermark })
            }
        }
    }
}
