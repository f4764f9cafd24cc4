//! Deletes the oldest records of partitions, with DeleteRecords.

use std::collections::BTreeMap;

use bytes::Bytes;
use delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use delete_records_response::DeleteRecordsPartitionResult;
use ketcd_client::reports::EMPTYING_TAG;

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

    let all = topic.partitions.iter().map(|partition| (partition.partition_index, emptying(HIGH_WATERMARK)));
    trim(cluster, &topic, &all.collect()).await
}

/// The request to delete all records of a partition that ends at `end`, whatever its `cleanup.policy` is.
pub fn emptying(end: i64) -> DeleteRecordsPartition {
    before(end).with_unknown_tagged_field(EMPTYING_TAG, Bytes::new())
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

/// Deletes the records that `requests` name.
pub async fn trim(
    cluster: &mut Cluster,
    topic: &MetadataResponseTopic,
    requests: &Requests,
) -> Outcome<Vec<Trimmed>> {
    refuse_mirror(cluster, &name_of(topic)).await?;
    let results = send(cluster, topic, requests).await?;
    Trimmed::all(cluster, topic, &results)
}

/// The request to delete the records of a partition before `offset`.
pub fn before(offset: i64) -> DeleteRecordsPartition {
    DeleteRecordsPartition::default().with_offset(offset)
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

    let responses = cluster.call_leaders(&topic, request).await.map_err(|error| Error {
        cause: format!("the records may or may not be deleted: {}", error.cause),
        ..error
    })?;
    let topics = responses.into_iter().flat_map(|response| response.topics);
    let mut results: Vec<_> = topics.flat_map(|topic| topic.partitions).collect();
    results.sort_by_key(|result| result.partition_index);
    Ok(results)
}

impl Trimmed {
    /// Fails if a partition has failed. The error then says in how many others the records are deleted.
    pub fn all(
        cluster: &Cluster,
        topic: &MetadataResponseTopic,
        results: &[DeleteRecordsPartitionResult],
    ) -> Outcome<Vec<Self>> {
        let trimmed: Outcome<_> = results.iter().map(|result| Self::of(cluster, topic, result)).collect();
        trimmed.map_err(|mut error| {
            if let others @ 1.. = results.iter().filter(|result| result.error_code == 0).count() {
                error.cause += &format!("; the records of {} are deleted", count(others, "other partition"));
            }
            error
        })
    }

    /// Fails if the broker has refused. The response has no field for a message, so this explains the codes
    /// that DeleteRecords uses.
    fn of(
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
                let why = "the topic is compacted, and its oldest records can be deleted only if \
                    cleanup.policy includes delete";
                let remedies = vec![
                    format!("ketcd can empty such a topic: ketcd topic trim {name} --before end"),
                    format!(
                        "allow it: ketcd topic alter {name} -c cleanup.policy=compact,delete -c \
                         retention.ms=-1"
                    ),
                    "without retention.ms=-1, that policy also lets old records expire".to_owned(),
                ];
                Err(Error { remedies, ..explained(why) })
            }
            Some(code @ (ErrorCode::RequestTimedOut | ErrorCode::NotLeaderOrFollower)) => {
                let what =
                    format!("the records of {name}-{} may or may not be deleted", result.partition_index);
                Err(Error::from_code(what, code.code(), None).at(cluster.address()))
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
