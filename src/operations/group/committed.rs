//! The committed offsets of a group.

use std::collections::BTreeMap;

use bytes::Bytes;
use ketcd_client::StrBytes;
use ketcd_protocol::messages::offsets::{MIRROR_TAG, OffsetOrigin};

use super::group_id;
use super::many::Question;
use crate::client::coordinators::Kind;
use crate::prelude::*;

/// The first version of OffsetFetch with several groups.
const FIRST_VERSION_WITH_GROUPS: i16 = 8;
/// The most groups in one OffsetFetch request. A group may have thousands of offsets.
const GROUPS_PER_FETCH: usize = 250;

/// Offsets by topic and partition.
pub type Offsets<T = i64> = BTreeMap<String, BTreeMap<i32, T>>;

/// A committed offset, and the text that its consumer has stored with it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Commit {
    pub offset: i64,
    pub metadata: Option<StrBytes>,
    /// It is known only if [`FetchOptions::wants_origins`] has asked for it.
    pub origin: OffsetOrigin,
}

/// How committed offsets are read.
#[derive(Debug, Clone, Copy, Default)]
pub struct FetchOptions {
    /// Whether the error is temporary while an open transaction has offsets for the group (KIP-447).
    pub requires_stable: bool,
    /// Whether ketcd should tell where the offsets of mirrors come from.
    pub wants_origins: bool,
}

impl From<i64> for Commit {
    fn from(offset: i64) -> Self {
        Self { offset, metadata: Some(StrBytes::default()), origin: OffsetOrigin::Unknown }
    }
}

pub async fn committed(cluster: &mut Cluster, group: &str) -> Outcome<Offsets> {
    commits(cluster, group, FetchOptions::default()).await.map(without_metadata)
}

pub(super) fn without_metadata(commits: Offsets<Commit>) -> Offsets {
    let offsets = |commits: BTreeMap<i32, Commit>| commits.into_iter().map(|(index, it)| (index, it.offset));
    commits.into_iter().map(|(topic, commits)| (topic, offsets(commits).collect())).collect()
}

/// Returns the committed offsets with their metadata.
pub async fn commits(cluster: &mut Cluster, group: &str, options: FetchOptions) -> Outcome<Offsets<Commit>> {
    let request = |version| {
        if version >= FIRST_VERSION_WITH_GROUPS {
            return fetch_request(&[group], options);
        }
        let request = OffsetFetchRequest::default().with_require_stable(options.requires_stable);
        request.with_group_id(group_id(group)).with_topics(None)
    };
    let code = |response: &OffsetFetchResponse| {
        response.groups.first().map_or(response.error_code, |it| it.error_code)
    };
    let response = cluster.call_coordinator(Kind::Group, group, request, code).await?;
    if code(&response) != ErrorCode::GroupIdNotFound.code() {
        cluster.check(format_args!("offsets of group {group:?}"), code(&response), &None)?;
    }

    let old = response.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|it| {
            let commit = Commit { metadata: it.metadata.clone(), ..it.committed_offset.into() };
            (topic.name.as_str(), it.partition_index, commit, it.error_code)
        })
    });
    let fetched = old.chain(response.groups.iter().flat_map(fetched_in));
    offsets_of(fetched).map_err(|error| error.at(cluster.address()))
}

/// Returns the committed offsets of those `groups` whose coordinators tell them at once, for the `wanted`
/// topics. Ask about the other groups with [`commits`].
pub async fn commits_of_many(
    cluster: &mut Cluster,
    groups: &[&str],
    options: FetchOptions,
    wanted: &dyn Fn(&str) -> bool,
) -> BTreeMap<String, Offsets<Commit>> {
    if !cluster.first.version_of::<OffsetFetchRequest>().is_ok_and(|it| it >= FIRST_VERSION_WITH_GROUPS) {
        return BTreeMap::new();
    }

    let answer = |group: &offset_fetch_response::OffsetFetchResponseGroup| {
        let offsets = offsets_of(fetched_in(group).filter(|(topic, ..)| wanted(topic))).ok()?;
        (group.error_code == 0).then(|| (group.group_id.to_string(), offsets))
    };
    let question = Question {
        groups_max: GROUPS_PER_FETCH,
        request: &|groups| fetch_request(groups, options),
        answers: &|_, response| response.groups.iter().filter_map(answer).collect(),
    };
    cluster.ask_about_groups(groups, &question).await
}

fn fetch_request(groups: &[&str], options: FetchOptions) -> OffsetFetchRequest {
    let all_of = |group: &&str| {
        let mut all = offset_fetch_request::OffsetFetchRequestGroup::default()
            .with_group_id(group_id(group))
            .with_topics(None);
        all.unknown_tagged_fields
            .extend(options.wants_origins.then(|| (MIRROR_TAG, Bytes::from_static(&[1]))));
        all
    };
    let request = OffsetFetchRequest::default().with_require_stable(options.requires_stable);
    request.with_groups(groups.iter().map(all_of).collect())
}

/// One offset in a response: its topic, its partition, the commit, and the error code.
type Fetched<'a> = (&'a str, i32, Commit, i16);

fn fetched_in(group: &offset_fetch_response::OffsetFetchResponseGroup) -> impl Iterator<Item = Fetched<'_>> {
    group.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|it| {
            let code = it.unknown_tagged_fields.get(&MIRROR_TAG).and_then(|field| field.first());
            let origin = OffsetOrigin::of_code(code.map_or(0, |code| code.cast_signed()));
            let commit = Commit { offset: it.committed_offset, metadata: it.metadata.clone(), origin };
            (topic.name.as_str(), it.partition_index, commit, it.error_code)
        })
    })
}

/// Collects the offsets of one group, and fails if a partition has an error.
fn offsets_of<'a>(fetched: impl Iterator<Item = Fetched<'a>>) -> Outcome<Offsets<Commit>> {
    let mut offsets = Offsets::new();
    for (topic, partition, commit, code) in fetched {
        check(format_args!("offset of {topic}-{partition}"), code, None)?;
        if commit.offset >= 0 {
            offsets.entry(topic.to_owned()).or_default().insert(partition, commit);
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
    offsets: &Offsets,
) -> Outcome<OffsetCommitResponse> {
    let partition = |(index, offset): (&i32, &i64)| {
        offset_commit_request::OffsetCommitRequestPartition::default()
            .with_partition_index(*index)
            .with_committed_offset(*offset)
    };
    let request = |_| {
        let topics = offsets.iter().map(|(topic, partitions)| {
            let partitions = partitions.iter().map(partition).collect();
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
