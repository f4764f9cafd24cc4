//! The committed offsets of a group.

use std::collections::BTreeMap;

use ketcd_client::StrBytes;

use super::group_id;
use crate::client::coordinators::Kind;
use crate::prelude::*;

/// Offsets by topic and partition.
pub type Offsets<T = i64> = BTreeMap<String, BTreeMap<i32, T>>;

/// A committed offset, and the text that its consumer has stored with it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Commit {
    pub offset: i64,
    pub metadata: Option<StrBytes>,
}

impl From<i64> for Commit {
    fn from(offset: i64) -> Self {
        Self { offset, metadata: Some(StrBytes::default()) }
    }
}

pub async fn committed(cluster: &mut Cluster, group: &str) -> Outcome<Offsets> {
    let offsets_of =
        |commits: BTreeMap<i32, Commit>| commits.into_iter().map(|(index, it)| (index, it.offset));
    let topics = commits(cluster, group, false).await?.into_iter();
    Ok(topics.map(|(topic, commits)| (topic, offsets_of(commits).collect())).collect())
}

/// Returns the committed offsets with their metadata. With `require_stable`, the error is temporary while an
/// open transaction has offsets for the group (KIP-447).
pub async fn commits(cluster: &mut Cluster, group: &str, require_stable: bool) -> Outcome<Offsets<Commit>> {
    let request = |version| {
        let request = OffsetFetchRequest::default().with_require_stable(require_stable);
        if version >= 8 {
            let all = offset_fetch_request::OffsetFetchRequestGroup::default()
                .with_group_id(group_id(group))
                .with_topics(None);
            request.with_groups(vec![all])
        } else {
            request.with_group_id(group_id(group)).with_topics(None)
        }
    };
    let code = |response: &OffsetFetchResponse| {
        response.groups.first().map_or(response.error_code, |it| it.error_code)
    };
    let response = cluster.call_coordinator(Kind::Group, group, request, code).await?;
    if code(&response) != ErrorCode::GroupIdNotFound.code() {
        cluster.check(format_args!("offsets of group {group:?}"), code(&response), &None)?;
    }
    let old = response.topics.iter().flat_map(|topic| {
        let partitions = topic.partitions.iter();
        partitions.map(|p| (&topic.name, p.partition_index, p.committed_offset, &p.metadata, p.error_code))
    });
    let new = response.groups.iter().flat_map(|group| &group.topics).flat_map(|topic| {
        let partitions = topic.partitions.iter();
        partitions.map(|p| (&topic.name, p.partition_index, p.committed_offset, &p.metadata, p.error_code))
    });
    let mut offsets = Offsets::new();
    for (topic, partition, offset, metadata, code) in old.chain(new) {
        let topic = topic.to_string();
        cluster.check(format_args!("offset of {topic}-{partition}"), code, &None)?;
        if offset >= 0 {
            offsets
                .entry(topic)
                .or_default()
                .insert(partition, Commit { offset, metadata: metadata.clone() });
        }
    }
    Ok(offsets)
}

/// Commits `offsets` for a group without members.
pub async fn commit(cluster: &mut Cluster, group: &str, offsets: &Offsets) -> Outcome {
    let response = commit_as(cluster, group, "", -1, offsets).await?;
    for topic in &response.topics {
        for partition in &topic.partitions {
            let what =
                format!("the offset of {}-{} was not moved", topic.name.as_str(), partition.partition_index);
            cluster.check(what, partition.error_code, &None).map_err(|error| {
                // Kafka's error for a commit without a member id to a group that has members.
                let has_joined = partition.error_code == ErrorCode::UnknownMemberId.code();
                if has_joined { error.help("a consumer has joined meanwhile: stop it first") } else { error }
            })?;
        }
    }
    Ok(())
}

/// The first error code in the response to a commit.
pub fn first_code(response: &OffsetCommitResponse) -> i16 {
    let mut codes = response.topics.iter().flat_map(|topic| &topic.partitions).map(|p| p.error_code);
    codes.find(|code| *code != ErrorCode::None.code()).unwrap_or_default()
}

/// Commits `offsets` as a member in a generation.
pub async fn commit_as(
    cluster: &mut Cluster,
    group: &str,
    member: &str,
    generation: i32,
    offsets: &Offsets<impl Into<Commit> + Clone>,
) -> Outcome<OffsetCommitResponse> {
    let partition = |partition: i32, commit: Commit| {
        offset_commit_request::OffsetCommitRequestPartition::default()
            .with_partition_index(partition)
            .with_committed_offset(commit.offset)
            .with_committed_metadata(commit.metadata)
    };
    let request = |_| {
        let topics = offsets.iter().map(|(topic, partitions)| {
            let partitions =
                partitions.iter().map(|(index, it)| partition(*index, it.clone().into())).collect();
            offset_commit_request::OffsetCommitRequestTopic::default()
                .with_name(topic_name(topic))
                .with_partitions(partitions)
        });
        OffsetCommitRequest::default()
            .with_group_id(group_id(group))
            .with_member_id(text(member))
            .with_generation_id_or_member_epoch(generation)
            .with_topics(topics.collect())
    };
    cluster.call_coordinator(Kind::Group, group, request, first_code).await
}
