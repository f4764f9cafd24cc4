//! Requests between brokers, with plain types instead of protocol messages.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ketcd_base::types::{self, LeaderEpoch, TopicId};
use ketcd_protocol::apis;
use ketcd_protocol::codec::message::FRAME_BYTES;
use ketcd_protocol::codec::writer::Writer;
use ketcd_protocol::error::ErrorCode;

use super::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use super::messages::offset_fetch_request::OffsetFetchRequestGroup;
use super::messages::{
    ApiVersionsRequest, BrokerId, ListGroupsRequest, ListOffsetsRequest, MetadataRequest, OffsetFetchRequest,
};
use super::reports::{LINK, LinkProbe, LinkReport};
use super::requests::configs::Resource;
use super::requests::reports::ReportError;
use super::requests::topic_name;
use super::{BrokerConn, ClientError};

/// Instead of a timestamp: the log start offset (`ListOffsetsRequest.EARLIEST_TIMESTAMP`).
pub const START: i64 = -2;
/// Instead of a timestamp: the log end offset (`ListOffsetsRequest.LATEST_TIMESTAMP`).
pub const END: i64 = -1;

/// The offsets of a partition that consumers can read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Range {
    /// The log start offset.
    pub start: i64,
    /// The high watermark.
    pub end: i64,
}

/// The leaders that a broker names to its clients.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Leaders {
    pub cluster_id: String,
    pub controller: Option<types::BrokerId>,
    pub partitions: Vec<PartitionLeader>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartitionLeader {
    pub topic: TopicId,
    pub partition: i32,
    pub leader: Option<types::BrokerId>,
    pub epoch: LeaderEpoch,
}

/// A request of another broker, which is forwarded without being decoded.
#[derive(Debug, Clone)]
pub struct RawRequest {
    pub api_key: i16,
    pub version: i16,
    pub correlation_id: i32,
    pub body: Bytes,
}

/// Partition numbers by topic.
pub type Partitions = BTreeMap<String, BTreeSet<i32>>;

/// The part of [`offsets_request`] that asks for the offsets of these partitions at the timestamp `at`.
pub fn offsets_of_topic(name: &str, partitions: impl Iterator<Item = i32>, at: i64) -> ListOffsetsTopic {
    let partition = |index| ListOffsetsPartition::default().with_partition_index(index).with_timestamp(at);
    let partitions = partitions.map(partition).collect();
    ListOffsetsTopic::default().with_name(topic_name(name)).with_partitions(partitions)
}

/// Asks for offsets as a consumer does.
pub fn offsets_request(topics: Vec<ListOffsetsTopic>) -> ListOffsetsRequest {
    ListOffsetsRequest::default().with_replica_id(BrokerId(-1)).with_topics(topics)
}

impl BrokerConn {
    /// Returns as soon as the broker sends any response. Waits at most `limit`.
    pub async fn is_reachable(&mut self, limit: Duration) -> Result<(), ClientError> {
        self.request(&ApiVersionsRequest::default(), 0, limit).await.map(drop)
    }

    /// Tests the link to this broker, which has the id `id`. A refusal has no report, but shows that the link
    /// works.
    pub async fn probe_link(
        &mut self,
        id: i32,
        probe: &LinkProbe,
    ) -> Result<Option<LinkReport>, ClientError> {
        Ok(ReportError::unless_unanswered(self.report(&Resource::Broker(id), &LINK, probe).await)?.ok())
    }

    /// The leaders of all partitions.
    pub async fn leaders(&mut self) -> Result<Leaders, ClientError> {
        let response = self.call(&MetadataRequest::default().with_topics(None)).await?;
        let broker = |id: BrokerId| (id.0 >= 0).then_some(types::BrokerId(id.0));

        let mut partitions = Vec::new();
        for topic in &response.topics {
            let Some(id) = TopicId::new(topic.topic_id) else { continue };
            partitions.extend(topic.partitions.iter().map(|partition| PartitionLeader {
                topic: id,
                partition: partition.partition_index,
                leader: broker(partition.leader_id),
                epoch: LeaderEpoch(partition.leader_epoch),
            }));
        }

        let cluster_id = response.cluster_id.unwrap_or_default().to_string();
        Ok(Leaders { cluster_id, controller: broker(response.controller_id), partitions })
    }

    /// Sends `request` with the client id of this connection. Returns the response frame without its length.
    pub async fn forward(&mut self, request: &RawRequest, limit: Duration) -> Result<Bytes, ClientError> {
        self.reauthenticate_if_due().await?;

        let is_flexible = apis::is_flexible(request.api_key, request.version);
        let mut writer = Writer::new(FRAME_BYTES, request.version, is_flexible);
        writer.begin_request(request.api_key, request.correlation_id, &self.client_id);
        writer.buffer.extend_from_slice(&request.body);
        let frame = writer.finish_frame().pop().unwrap_or_default();

        self.exchange(apis::name(request.api_key), &frame, limit).await
    }

    /// The largest offset that any group of this coordinator committed, by topic and partition. `None` if
    /// the coordinator cannot answer for all its groups, for example while it loads them.
    pub async fn largest_committed(&mut self) -> Result<Option<BTreeMap<(String, i32), i64>>, ClientError> {
        const GROUPS_IN_REQUEST: usize = 100;

        let listed = self.call(&ListGroupsRequest::default()).await?;
        if listed.error_code != 0 {
            return Ok(None);
        }

        let mut largest = BTreeMap::new();
        for groups in listed.groups.chunks(GROUPS_IN_REQUEST) {
            let all_topics = OffsetFetchRequestGroup::default().with_topics(None);
            let groups = groups.iter().map(|group| all_topics.clone().with_group_id(group.group_id.clone()));
            let request = OffsetFetchRequest::default().with_groups(groups.collect());

            let groups = self.call(&request).await?.groups;
            // A share group has no committed offsets, and gets this error.
            let answers = [ErrorCode::None, ErrorCode::GroupIdNotFound].map(ErrorCode::code);
            if !groups.iter().all(|group| answers.contains(&group.error_code)) {
                return Ok(None);
            }
            for topic in groups.iter().flat_map(|group| &group.topics) {
                for partition in &topic.partitions {
                    let known =
                        largest.entry((topic.name.to_string(), partition.partition_index)).or_default();
                    *known = partition.committed_offset.max(*known);
                }
            }
        }
        Ok(Some(largest))
    }

    /// The share groups of this coordinator. `None` while it loads its groups.
    pub async fn share_groups(&mut self) -> Result<Option<Vec<Arc<str>>>, ClientError> {
        let listed = self.call(&ListGroupsRequest::default()).await?;
        let share_groups = listed.groups.iter().filter(|it| it.group_type.as_str() == "share");
        Ok((listed.error_code == 0).then(|| share_groups.map(|it| it.group_id.as_str().into()).collect()))
    }

    /// The offset ranges of partitions that this broker leads. Other partitions are left out.
    pub async fn ranges(&mut self, of: &Partitions) -> Result<BTreeMap<(String, i32), Range>, ClientError> {
        let starts = self.offsets(of, START).await?;
        let range = |(partition, end)| {
            // The start of a tiered partition may be unknown while its store is away.
            let start = starts.get(&partition).copied().unwrap_or(0);
            (partition, Range { start, end })
        };
        Ok(self.offsets(of, END).await?.into_iter().map(range).collect())
    }

    /// The offsets at a timestamp of partitions that this broker leads. Other partitions are left out.
    pub async fn offsets(
        &mut self,
        of: &Partitions,
        at: i64,
    ) -> Result<BTreeMap<(String, i32), i64>, ClientError> {
        let topics = of.iter().map(|(name, indexes)| offsets_of_topic(name, indexes.iter().copied(), at));
        let response = self.call(&offsets_request(topics.collect())).await?;
        let partitions = response.topics.iter().flat_map(|topic| {
            let known = topic.partitions.iter().filter(|partition| partition.error_code == 0);
            known.map(|partition| ((topic.name.to_string(), partition.partition_index), partition.offset))
        });
        Ok(partitions.collect())
    }
}
