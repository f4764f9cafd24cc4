//! Reads and writes the offsets of many groups, whatever their type.

use std::collections::BTreeMap;

use bytes::Bytes;
use ketcd_operations::client::coordinators::Kind;
use ketcd_operations::client::incomplete::may_pass;
use ketcd_operations::client::offsets::ByPartition;
use ketcd_operations::group::committed::{
    Commit, FetchOptions, Offsets, commits, commits_of_many, first_code,
};
use ketcd_operations::group::list::ListedGroup;
use ketcd_operations::group::many::Question;
use ketcd_operations::group::share::Starts;
use ketcd_operations::group::{group_id, share};
use ketcd_operations::prelude::*;
use ketcd_protocol::messages::offsets::{MIRROR_TAG, OffsetOrigin};

use super::plan::OffsetCopy;
use super::{ByGroup, Ends, GroupOffsets, is_share};
use crate::clusters::at_source;

/// The cluster whose offsets are read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Side {
    Source,
    /// The source, which refuses while a transaction may still change an offset.
    StableSource,
    /// The target, which tells the origin of each offset.
    Target,
}

/// Returns the offsets that each of `groups` has in the partitions of `ends`.
pub async fn read(
    cluster: &mut Cluster,
    side: Side,
    groups: &[&ListedGroup],
    ends: &Ends,
) -> ByGroup<GroupOffsets> {
    let options =
        FetchOptions { requires_stable: side == Side::StableSource, wants_origins: side == Side::Target };
    let committing: Vec<&str> =
        groups.iter().filter(|it| !is_share(it)).map(|it| it.group.as_str()).collect();
    let mut answered = commits_of_many(cluster, &committing, options, &|topic| has_topic(ends, topic)).await;

    let mut found = ByGroup::new();
    for listed in groups {
        let group = &listed.group;
        let offsets = match answered.remove(group) {
            Some(offsets) => Ok(offsets),
            None if is_share(listed) => start_offsets(cluster, group).await,
            None if options.requires_stable => {
                retry(Some(cluster.timeout), async || commits(cluster, group, options).await).await
            }
            None => commits(cluster, group, options).await,
        };
        let offsets = noting_gap(cluster, offsets).map(|offsets| within(offsets, ends));
        found.insert(group.clone(), if side == Side::Target { offsets } else { offsets.map_err(at_source) });
    }
    found
}

fn has_topic(ends: &Ends, topic: &str) -> bool {
    ends.range((topic.to_owned(), 0)..).next().is_some_and(|((first, _), _)| first == topic)
}

fn within(offsets: Offsets<Commit>, ends: &Ends) -> GroupOffsets {
    let mut flat = GroupOffsets::new();
    for (topic, partitions) in offsets {
        flat.extend(partitions.into_iter().map(|(partition, commit)| ((topic.clone(), partition), commit)));
    }
    flat.retain(|key, _| ends.contains_key(key));
    flat
}

/// A cluster with a gap does not wait for a coordinator again, so the other groups get their turn.
fn noting_gap<T>(cluster: &mut Cluster, outcome: Outcome<T>) -> Outcome<T> {
    if let Err(error) = &outcome
        && may_pass(error)
    {
        let _ = cluster.gaps.note::<()>(Err(error.clone()));
    }
    outcome
}

/// The start offsets of a share group have one origin for each topic.
async fn start_offsets(cluster: &mut Cluster, group: &str) -> Outcome<Offsets<Commit>> {
    let Starts { offsets, copied, .. } = share::start_offsets(cluster, group).await?;
    let with_origin = |(topic, offsets): (String, BTreeMap<i32, i64>)| {
        let origin = if copied.contains(&topic) { OffsetOrigin::Copied } else { OffsetOrigin::Own };
        let commits = offsets.into_iter().map(|(index, offset)| (index, Commit { origin, ..offset.into() }));
        (topic, commits.collect())
    };
    Ok(offsets.into_iter().map(with_origin).collect())
}

/// Writes the copies of each group to the target. The result is false for a group that is in use there, or
/// whose offsets have changed since they were read.
pub async fn write(
    target: &mut Cluster,
    copies: &[(&ListedGroup, ByPartition<OffsetCopy>)],
) -> ByGroup<bool> {
    let committing = copies.iter().filter(|(listed, _)| !is_share(listed));
    let requests: BTreeMap<&str, _> = committing
        .map(|(listed, copies)| (listed.group.as_str(), commit_request(&listed.group, copies)))
        .collect();
    let question = Question {
        groups_max: 1,
        request: &|groups| groups.first().and_then(|group| requests.get(group)).cloned().unwrap_or_default(),
        answers: &|groups, response| {
            let is_stored = is_stored(first_code(&response));
            groups.iter().filter_map(|group| Some(((*group).to_owned(), is_stored?))).collect()
        },
    };
    let mut answered = target.ask_about_groups(&Vec::from_iter(requests.keys().copied()), &question).await;

    let mut written = ByGroup::new();
    for (ListedGroup { group, .. }, copies) in copies {
        let outcome = match (answered.remove(group), requests.get(group.as_str())) {
            (Some(is_stored), _) => Ok(is_stored),
            (None, Some(request)) => commit(target, group, request).await,
            (None, None) => set_start_offsets(target, group, copies).await,
        };
        written.insert(group.clone(), noting_gap(target, outcome));
    }
    written
}

/// Interprets the error code of a copy. It returns `None` for a failure.
fn is_stored(code: i16) -> Option<bool> {
    match ErrorCode::from_code(code)? {
        ErrorCode::None => Some(true),
        ErrorCode::UnknownMemberId | ErrorCode::NonEmptyGroup | ErrorCode::PolicyViolation => Some(false),
        _ => None,
    }
}

fn commit_request(group: &str, copies: &ByPartition<OffsetCopy>) -> OffsetCommitRequest {
    let mut topics: BTreeMap<&str, Vec<_>> = BTreeMap::new();
    for ((topic, index), OffsetCopy { commit, replaces }) in copies {
        let partition = offset_commit_request::OffsetCommitRequestPartition::default()
            .with_partition_index(*index)
            .with_committed_offset(commit.offset)
            .with_committed_metadata(commit.metadata.clone())
            .with_unknown_tagged_field(MIRROR_TAG, Bytes::copy_from_slice(&replaces.to_be_bytes()));
        topics.entry(topic).or_default().push(partition);
    }
    let topics = topics.into_iter().map(|(topic, partitions)| {
        offset_commit_request::OffsetCommitRequestTopic::default()
            .with_name(topic_name(topic))
            .with_partitions(partitions)
    });
    OffsetCommitRequest::default().with_group_id(group_id(group)).with_topics(topics.collect())
}

async fn commit(target: &mut Cluster, group: &str, request: &OffsetCommitRequest) -> Outcome<bool> {
    let code =
        first_code(&target.call_coordinator(Kind::Group, group, |_| request.clone(), first_code).await?);
    let what = format!("the offsets of group {group:?} were not copied");
    is_stored(code).ok_or_else(|| Error::from_code(what, code, None).at(target.address()))
}

async fn set_start_offsets(
    target: &mut Cluster,
    group: &str,
    copies: &ByPartition<OffsetCopy>,
) -> Outcome<bool> {
    let mut offsets = Offsets::new();
    for ((topic, index), copy) in copies {
        offsets.entry(topic.clone()).or_default().insert(*index, copy.commit.offset);
    }
    match share::copy(target, group, &offsets).await {
        Ok(()) => Ok(true),
        Err(error) => error.code.and_then(|code| is_stored(code.code())).ok_or(error),
    }
}
