//! One Fetch request for partitions of any topics, with uncommitted records.

use std::collections::HashMap;
use std::time::Duration;

use ketcd_client::{BrokerConn, ClientError};
use ketcd_operations::prelude::*;
use uuid::Uuid;

/// The last version of Fetch that names topics. Later versions have their ids.
const LAST_VERSION_WITH_NAMES: i16 = 12;

/// A partition and its leader in one cluster, as the metadata shows them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Place {
    pub topic: TopicName,
    /// It is nil if the cluster has no topic ids.
    pub topic_id: Uuid,
    pub partition: i32,
    pub leader: i32,
    pub leader_epoch: i32,
}

impl Place {
    pub fn all_of(topic: &MetadataResponseTopic) -> impl Iterator<Item = Self> {
        topic.partitions.iter().map(|partition| Self {
            topic: topic.name.clone().unwrap_or_default(),
            topic_id: topic.topic_id,
            partition: partition.partition_index,
            leader: partition.leader_id.0,
            leader_epoch: partition.leader_epoch,
        })
    }

    /// The key of this partition in a map by topic and partition.
    pub fn key(&self) -> (String, i32) {
        (self.topic.to_string(), self.partition)
    }
}

/// What a request asks of one partition.
#[derive(Debug, Clone, Copy)]
pub struct Wanted<'a> {
    pub place: &'a Place,
    pub offset: i64,
    pub bytes_max: i32,
}

/// A response, with the data or the error of each partition in the order of the request.
#[derive(Debug)]
pub struct Fetched {
    pub partitions: Vec<Outcome<fetch_response::PartitionData>>,
    /// How long the broker's quota asks the client to wait.
    pub throttle: Duration,
}

/// Fetches at most `bytes_max`, and lets the broker `wait` for records. The broker serves the partitions in
/// their order. Only the first partition with records gets a batch that exceeds a limit (KIP-74).
///
/// The request names the leader epoch of each partition, so it fails if the leader has changed since the
/// metadata was read, even if the leadership has returned to the same broker.
pub async fn fetch(
    peer: &mut BrokerConn,
    wanted: &[Wanted<'_>],
    bytes_max: i32,
    wait: Duration,
) -> Result<Fetched, ClientError> {
    let mut version = peer.version_of::<FetchRequest>()?;
    if wanted.iter().any(|one| one.place.topic_id.is_nil()) {
        version = version.min(LAST_VERSION_WITH_NAMES);
    }
    let request = FetchRequest::default()
        .with_max_wait_ms(i32::try_from(wait.as_millis()).unwrap_or(i32::MAX))
        .with_min_bytes(1)
        .with_max_bytes(bytes_max)
        .with_topics(wanted.chunk_by(|a, b| a.place.topic == b.place.topic).map(topic_of).collect());

    let response = peer.call_within(&request, version, peer.timeout() + wait).await?;
    let throttle = Duration::from_millis(u64::try_from(response.throttle_time_ms).unwrap_or(0));
    Ok(Fetched { partitions: in_order(response, wanted, version), throttle })
}

/// Builds the part of a request for neighbouring partitions of one topic.
fn topic_of(wanted: &[Wanted<'_>]) -> fetch_request::FetchTopic {
    let mut topic = fetch_request::FetchTopic::default();
    for Wanted { place, offset, bytes_max } in wanted {
        let partition = fetch_request::FetchPartition::default()
            .with_partition(place.partition)
            .with_current_leader_epoch(place.leader_epoch)
            .with_fetch_offset(*offset)
            .with_partition_max_bytes(*bytes_max);
        topic.partitions.push(partition);
        topic.topic = place.topic.clone();
        topic.topic_id = place.topic_id;
    }
    topic
}

fn in_order(
    response: FetchResponse,
    wanted: &[Wanted<'_>],
    version: i16,
) -> Vec<Outcome<fetch_response::PartitionData>> {
    let mut found = HashMap::new();
    for topic in response.responses {
        for data in topic.partitions {
            found.insert((topic.topic.clone(), topic.topic_id, data.partition_index), data);
        }
    }

    let take = |Wanted { place, .. }: &Wanted<'_>| {
        let key = if version > LAST_VERSION_WITH_NAMES {
            (TopicName::default(), place.topic_id, place.partition)
        } else {
            (place.topic.clone(), Uuid::nil(), place.partition)
        };
        check("the fetch failed", response.error_code, None)?;
        // A broker that throttles the client leaves all partitions out.
        let data = found.remove(&key).unwrap_or_else(unanswered);
        check("the fetch failed", data.error_code, None)?;
        Ok(data)
    };
    wanted.iter().map(take).collect()
}

/// The data of a partition that says nothing about its log.
fn unanswered() -> fetch_response::PartitionData {
    fetch_response::PartitionData::default().with_high_watermark(-1).with_log_start_offset(-1)
}
