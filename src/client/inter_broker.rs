//! Requests between brokers, with plain types instead of protocol messages.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::messages::describe_configs_request::DescribeConfigsResource;
use super::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use super::messages::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use super::messages::{
    ApiVersionsRequest, BrokerId, DescribeConfigsRequest, ListGroupsRequest, ListOffsetsRequest,
    OffsetFetchRequest, TopicName,
};
use super::{BrokerConn, ClientError, StrBytes};

/// `ConfigResource.Type.BROKER` on the wire.
const BROKER_RESOURCE: i8 = 4;
/// `ListOffsetsRequest.EARLIEST_TIMESTAMP`.
const START: i64 = -2;
/// `ListOffsetsRequest.LATEST_TIMESTAMP`.
const END: i64 = -1;

/// The offsets of a partition that consumers can read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Range {
    /// The log start offset.
    pub start: i64,
    /// The high watermark.
    pub end: i64,
}

/// Partition numbers by topic.
pub type Partitions = BTreeMap<String, BTreeSet<i32>>;

impl BrokerConn {
    /// Returns as soon as the broker sends any response. Waits at most `limit`.
    pub async fn is_reachable(&mut self, limit: Duration) -> Result<(), ClientError> {
        self.request(&ApiVersionsRequest::default(), 0, limit).await.map(drop)
    }

    /// The value of a key in the configuration of this broker; `None` if the key does not exist.
    pub async fn broker_config_entry(&mut self, id: i32, name: &str) -> Result<Option<String>, ClientError> {
        let resource = DescribeConfigsResource::default()
            .with_resource_type(BROKER_RESOURCE)
            .with_resource_name(StrBytes::from_string(id.to_string()))
            .with_configuration_keys(Some(vec![StrBytes::from_string(name.to_owned())]));
        let answer = self.call(&DescribeConfigsRequest::default().with_resources(vec![resource])).await?;
        let entry =
            answer.results.into_iter().flat_map(|result| result.configs).find(|it| it.name.as_str() == name);
        Ok(entry.and_then(|entry| entry.value).map(|value| value.to_string()))
    }

    /// The largest offset that any group of this coordinator committed for a partition, 0 if there is none. `None`
    /// while the coordinator loads its groups.
    pub async fn largest_committed(
        &mut self,
        topic: &str,
        partition: i32,
    ) -> Result<Option<i64>, ClientError> {
        let listed = self.call(&ListGroupsRequest::default()).await?;
        if listed.error_code != 0 {
            return Ok(None);
        }
        let topics = OffsetFetchRequestTopics::default()
            .with_name(TopicName(StrBytes::from_string(topic.to_owned())))
            .with_partition_indexes(vec![partition]);
        let groups = listed.groups.into_iter().map(|group| {
            OffsetFetchRequestGroup::default()
                .with_group_id(group.group_id)
                .with_topics(Some(vec![topics.clone()]))
        });
        let request = OffsetFetchRequest::default().with_groups(groups.collect());
        if request.groups.is_empty() {
            return Ok(Some(0));
        }
        let answer = self.call(&request).await?;
        let topics = answer.groups.iter().flat_map(|group| &group.topics);
        let offsets = topics.flat_map(|topic| &topic.partitions).map(|partition| partition.committed_offset);
        Ok(Some(offsets.fold(0, i64::max)))
    }

    /// The share groups of this coordinator; none while it loads its groups.
    pub async fn share_groups(&mut self) -> Result<Vec<Arc<str>>, ClientError> {
        let listed = self.call(&ListGroupsRequest::default()).await?.groups;
        Ok(listed
            .iter()
            .filter(|it| it.group_type.as_str() == "share")
            .map(|it| it.group_id.as_str().into())
            .collect())
    }

    /// The offset ranges of partitions that this broker leads. Other partitions are left out.
    pub async fn ranges(&mut self, of: &Partitions) -> Result<BTreeMap<(String, i32), Range>, ClientError> {
        let starts = self.offsets(of, START).await?;
        let mut ends = self.offsets(of, END).await?;
        let range = |(partition, start)| {
            let end = ends.remove(&partition)?;
            Some((partition, Range { start, end }))
        };
        Ok(starts.into_iter().filter_map(range).collect())
    }

    /// The offsets at a timestamp of partitions that this broker leads. Other partitions are left out.
    pub async fn offsets(
        &mut self,
        of: &Partitions,
        at: i64,
    ) -> Result<BTreeMap<(String, i32), i64>, ClientError> {
        let one = |index: &i32| {
            ListOffsetsPartition::default()
                .with_partition_index(*index)
                .with_current_leader_epoch(-1)
                .with_timestamp(at)
        };
        let topics = of.iter().map(|(name, partitions)| {
            ListOffsetsTopic::default()
                .with_name(TopicName(StrBytes::from_string(name.clone())))
                .with_partitions(partitions.iter().map(one).collect())
        });
        let request =
            ListOffsetsRequest::default().with_replica_id(BrokerId(-1)).with_topics(topics.collect());
        let answer = self.call(&request).await?;
        let partitions = answer.topics.iter().flat_map(|topic| {
            let known = topic.partitions.iter().filter(|partition| partition.error_code == 0);
            known.map(|partition| ((topic.name.to_string(), partition.partition_index), partition.offset))
        });
        Ok(partitions.collect())
    }
}
