//! Offsets of partitions: start, end, and by timestamp.

use std::collections::BTreeMap;
use std::time::Duration;

use ketcd_base::types::Millis;
pub use ketcd_client::inter_broker::{END, START};
use ketcd_client::inter_broker::{offsets_of_topic, offsets_request};

use super::by_leader;
use super::leader;
use super::records::{fetch_request, version_max};
use crate::prelude::*;

/// The timestamp with which ListOffsets asks for the record with the largest timestamp (KIP-734).
const MAX_TIMESTAMP: Millis = -3;

/// By topic and partition.
pub type ByPartition<T> = BTreeMap<(String, i32), T>;

/// `isolation.level`, with its number in requests.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[repr(i8)]
pub enum Isolation {
    #[default]
    ReadUncommitted = 0,
    ReadCommitted = 1,
}

impl Cluster {
    /// The offset of the first record of each partition with the timestamp `at` or a later one. Partitions
    /// without such a record or without a leader are left out.
    pub async fn offsets(
        &mut self,
        topic: &MetadataResponseTopic,
        at: Millis,
    ) -> Outcome<BTreeMap<i32, i64>> {
        let found = self.each_offset(topic, at).await.into_iter();
        found.map(|((_, partition), offset)| Ok((partition, offset?))).collect()
    }

    pub(super) async fn each_offset(
        &mut self,
        topic: &MetadataResponseTopic,
        at: Millis,
    ) -> ByPartition<Outcome<i64>> {
        let topics = std::slice::from_ref(topic);
        let responses = self.call_brokers(requests(topics, at, self.isolation), i16::MAX).await;
        self.by_partition(topics, responses, |found| found.offset)
    }

    /// Looks up the offset of the first record with the timestamp `at` or a later timestamp, with one request
    /// to each partition leader. Unlike [`Cluster::offsets`], it returns an offset or an error for each
    /// partition.
    pub async fn offsets_of(
        &mut self,
        topics: &[MetadataResponseTopic],
        at: Millis,
        isolation: Isolation,
    ) -> ByPartition<Outcome<i64>> {
        let responses = self.poll_brokers(requests(topics, at, isolation)).await;
        self.by_partition(topics, responses, |found| found.offset)
    }

    /// Looks up each partition's offset for the timestamp `at` with [`Cluster::offsets_of`], and remembers
    /// the errors as gaps in the command's result.
    pub async fn known_offsets(
        &mut self,
        topics: &[MetadataResponseTopic],
        at: Millis,
    ) -> ByPartition<Result<i64, String>> {
        let offsets = self.offsets_of(topics, at, self.isolation).await;
        offsets.into_iter().map(|(partition, offset)| (partition, self.gaps.note(offset))).collect()
    }

    /// Looks up the largest timestamp of each partition that has records, and remembers the errors as gaps.
    pub async fn newest_timestamps(
        &mut self,
        topics: &[MetadataResponseTopic],
    ) -> ByPartition<Result<Millis, String>> {
        let responses = self.poll_brokers(requests(topics, MAX_TIMESTAMP, self.isolation)).await;
        let found = self.by_partition(topics, responses, |found| found.timestamp);
        found.into_iter().map(|(partition, timestamp)| (partition, self.gaps.note(timestamp))).collect()
    }

    /// Takes the `field` of each partition's response.
    fn by_partition(
        &self,
        topics: &[MetadataResponseTopic],
        responses: Vec<(i32, Outcome<ListOffsetsResponse>)>,
        field: fn(&list_offsets_response::ListOffsetsPartitionResponse) -> i64,
    ) -> ByPartition<Outcome<i64>> {
        let mut found = ByPartition::new();
        for (leader, response) in responses {
            for topic in response.iter().flat_map(|response| &response.topics) {
                for one in topic.partitions.iter().filter(|one| one.error_code != 0 || one.offset >= 0) {
                    let what = format_args!("offsets of {}-{}", topic.name.as_str(), one.partition_index);
                    let offset = self.check(what, one.error_code, &None).map(|()| field(one));
                    found.insert((topic.name.to_string(), one.partition_index), offset);
                }
            }
            let Err(error) = response else { continue };
            for topic in topics {
                let led = topic.partitions.iter().filter(|one| one.leader_id.0 == leader);
                found.extend(led.map(|one| ((name_of(topic), one.partition_index), Err(error.clone()))));
            }
        }
        found
    }

    /// Returns the high watermark from the response to a fetch at `offset`. A new leader refuses ListOffsets
    /// while its high watermark may be behind the old leader's (KIP-207), but it still reports the high
    /// watermark in a fetch response.
    pub async fn high_watermark(
        &mut self,
        topic: &MetadataResponseTopic,
        partition: i32,
        offset: i64,
    ) -> Option<i64> {
        let request = fetch_request(topic, [(partition, offset)], 1, Duration::ZERO);
        let requests = vec![(leader(topic, partition).ok()?, request)];
        let response = self.call_brokers(requests, version_max(topic)).await.pop()?.1.ok()?;
        let mut partitions = response.responses.into_iter().flat_map(|topic| topic.partitions);
        Some(partitions.find(|data| data.error_code == 0)?.high_watermark)
    }
}

/// A request for each leader.
fn requests(
    topics: &[MetadataResponseTopic],
    at: Millis,
    isolation: Isolation,
) -> Vec<(i32, ListOffsetsRequest)> {
    let mut led: BTreeMap<i32, Vec<_>> = BTreeMap::new();
    for topic in topics {
        for (leader, partitions) in by_leader(topic) {
            led.entry(leader).or_default().push(offsets_of_topic(
                &name_of(topic),
                partitions.into_iter(),
                at,
            ));
        }
    }
    let request = |topics| offsets_request(topics).with_isolation_level(isolation as i8);
    led.into_iter().map(|(leader, topics)| (leader, request(topics))).collect()
}
