//! The lag of groups: their committed offsets against the ends of the partitions.

use std::collections::{BTreeMap, BTreeSet};

use super::blocked::oldest_transactions;
use super::committed::{Commit, FetchOptions, Offsets, commits_of_many, committed, without_metadata};
use super::list::{ListedGroup, list};
use super::members::{Group, describe, describe_many, no_such_group, remove_hidden};
use super::partition_lag::PartitionLag;
use super::share::{Lags, start_offsets};
use super::waiting;
use crate::client::incomplete::may_pass;
use crate::client::offsets::{ByPartition, END, START};
use crate::prelude::*;

/// A group's lag, as `-o json` prints it.
#[derive(Debug, Serialize)]
pub struct GroupLag {
    pub group: String,
    pub state: String,
    /// Sum over all partitions with a known lag.
    pub lag: i64,
    /// Partitions whose lag is unknown.
    pub unknown_partitions: usize,
    pub partitions: Vec<PartitionLag>,
    /// Whether the group also reads topics that the user of the web UI may not see. Their lag is missing.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_hidden_topics: bool,
    /// Why its coordinator has not told its offsets.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// A group with its offsets, and for a share group the lags that the broker has counted.
type Position = (Group, Offsets, Lags);

/// Where the partitions of some topics begin and end.
#[derive(Debug, Default)]
pub struct Extents {
    /// The log start offsets, as far as they are known.
    pub starts: ByPartition<i64>,
    /// The high watermarks, or why they are unknown.
    pub ends: ByPartition<Result<i64, String>>,
}

/// The lag of these groups in these topics. An empty list stands for all.
pub async fn lags(cluster: &mut Cluster, groups: &[String], topics: &[String]) -> Outcome<Vec<GroupLag>> {
    let named = !groups.is_empty();
    let listed = if named { Vec::new() } else { all(cluster).await? };
    let mut told = Told::about(cluster, &listed).await;
    let mut seen = Vec::new();
    let mut lags = Vec::new();
    for name in groups.iter().chain(listed.iter().map(|it| &it.group)) {
        match position(cluster, name, topics, &mut told).await {
            Ok(Some(position)) => seen.push(position),
            Ok(None) if named => return Err(no_such_group(cluster, name)),
            // The group was deleted in the meantime.
            Ok(None) => {}
            Err(error) if groups.len() == 1 && !may_pass(&error) => return Err(error),
            Err(error) => lags.push(unknown(name.clone(), cluster.gaps.note::<()>(Err(error)).err())),
        }
    }

    let extents = extents(cluster, &seen).await?;
    let known =
        seen.iter().map(|(group, committed, unfinished)| lag_of(group, committed, unfinished, &extents));
    let mut known = Vec::from_iter(known);
    waiting::add_ages_of_records(cluster, &mut known).await;
    waiting::add_standstills(cluster, &mut known).await;
    add_open_transactions(cluster, &mut known).await;
    known.append(&mut lags);
    Ok(known)
}

/// What the coordinators have told about many groups at once.
struct Told {
    groups: BTreeMap<String, Outcome<Option<Group>>>,
    commits: BTreeMap<String, Offsets<Commit>>,
}

impl Told {
    async fn about(cluster: &mut Cluster, listed: &[ListedGroup]) -> Self {
        let with_commits = listed.iter().filter(|it| it.protocol_type != "share").map(|it| it.group.as_str());
        let with_commits = Vec::from_iter(with_commits);
        Self {
            groups: describe_many(cluster, &Vec::from_iter(listed)).await,
            commits: commits_of_many(cluster, &with_commits, FetchOptions::default(), &|_| true).await,
        }
    }
}

/// Asks for what has not been `told` yet. `None` if the group does not exist.
async fn position(
    cluster: &mut Cluster,
    name: &str,
    topics: &[String],
    told: &mut Told,
) -> Outcome<Option<Position>> {
    let described = match told.groups.remove(name) {
        Some(described) => described,
        None => describe(cluster, name).await,
    };
    let Some(mut group) = described? else { return Ok(None) };
    let (mut committed, unfinished) = if group.is_share() {
        let starts = start_offsets(cluster, name).await?;
        (starts.offsets, starts.lags)
    } else if let Some(commits) = told.commits.remove(name) {
        (without_metadata(commits), Lags::new())
    } else {
        (committed(cluster, name).await?, Lags::new())
    };
    let wanted = |topic: &String| topics.is_empty() || topics.contains(topic);
    committed.retain(|topic, _| wanted(topic));
    group.has_hidden_topics |= remove_hidden(cluster, &mut committed);
    group.has_hidden_topics &= topics.is_empty();
    for assignment in group.members.iter_mut().filter_map(|member| member.assignment.as_mut()) {
        assignment.retain(|topic, _| wanted(topic));
    }
    Ok(Some((group, committed, unfinished)))
}

fn unknown(group: String, error: Option<String>) -> GroupLag {
    GroupLag {
        group,
        state: "Unknown".to_owned(),
        lag: 0,
        unknown_partitions: 0,
        partitions: Vec::new(),
        has_hidden_topics: false,
        error,
    }
}

/// Adds the transactions that may hold the unread records back.
async fn add_open_transactions(cluster: &mut Cluster, lags: &mut [GroupLag]) {
    let mut behind = ByPartition::new();
    for partition in lags.iter().flat_map(|group| &group.partitions) {
        if partition.lag > Some(0)
            && let Some(end) = partition.end
        {
            behind.insert((partition.topic.clone(), partition.partition), end);
        }
    }
    let oldest = oldest_transactions(cluster, &behind).await;
    for partition in lags.iter_mut().flat_map(|group| &mut group.partitions).filter(|it| it.lag > Some(0)) {
        partition.open_transaction = oldest.get(&(partition.topic.clone(), partition.partition)).cloned();
    }
}

/// All groups of consumers, including those that only have offsets.
async fn all(cluster: &mut Cluster) -> Outcome<Vec<ListedGroup>> {
    let mut groups = list(cluster).await?;
    groups.retain(|group| matches!(group.protocol_type.as_str(), "consumer" | "share" | "streams" | ""));
    // Two brokers may list a group while its coordinator moves.
    groups.dedup_by(|a, b| a.group == b.group);
    Ok(groups)
}

/// Looks up the extents of all topics that the groups have committed to or are assigned.
async fn extents(cluster: &mut Cluster, groups: &[Position]) -> Outcome<Extents> {
    let assigned = groups.iter().flat_map(|(group, ..)| &group.members).filter_map(|m| m.assignment.as_ref());
    let committed = groups.iter().flat_map(|(_, committed, _)| committed.keys());
    let topics: BTreeSet<&str> =
        committed.chain(assigned.flat_map(BTreeMap::keys)).map(String::as_str).collect();
    let topics: Vec<&str> = topics.into_iter().collect();
    // A topic may be deleted while its offsets are kept: it has no partitions then.
    let topics = cluster.refresh(Some(&topics), false).await?.topics.clone();
    let ends = cluster.known_offsets(&topics, END).await;
    // The starts only explain a lag. A tiered partition does not know its start while its bucket is down.
    let starts = cluster.offsets_of(&topics, START, cluster.isolation).await;
    let starts = starts.into_iter().filter_map(|(partition, start)| Some((partition, start.ok()?)));
    Ok(Extents { starts: starts.collect(), ends })
}

/// Returns the lag in all partitions of the topics that the group reads. `unfinished` has the lags that the
/// broker has counted for a share group.
pub fn lag_of(group: &Group, committed: &Offsets, unfinished: &Lags, extents: &Extents) -> GroupLag {
    let mut rows: ByPartition<PartitionLag> = BTreeMap::new();
    for (topic, offsets) in committed {
        for (partition, offset) in offsets {
            rows.entry((topic.clone(), *partition)).or_default().committed = Some(*offset);
        }
    }
    for member in &group.members {
        for (topic, partitions) in member.assignment.iter().flatten() {
            partitions
                .iter()
                .for_each(|it| rows.entry((topic.clone(), *it)).or_default().add_consumer(member));
        }
    }
    let topics: BTreeSet<String> = rows.keys().map(|(topic, _)| topic.clone()).collect();
    for topic in topics {
        for (key, _) in extents.ends.range((topic.clone(), 0)..=(topic, i32::MAX)) {
            rows.entry(key.clone()).or_default();
        }
    }

    let complete = |(key, mut row): ((String, i32), PartitionLag)| {
        let end = extents.ends.get(&key).cloned().transpose();
        (row.start, row.end, row.error) =
            (extents.starts.get(&key).copied(), end.clone().ok().flatten(), end.err());
        row.compare_offsets(unfinished.get(&key).copied());
        PartitionLag { topic: key.0, partition: key.1, ..row }
    };
    let partitions: Vec<_> = rows.into_iter().map(complete).collect();
    GroupLag {
        group: group.group.clone(),
        state: group.state.clone(),
        lag: partitions.iter().filter_map(|partition| partition.lag).sum(),
        unknown_partitions: partitions.iter().filter(|partition| partition.lag.is_none()).count(),
        partitions,
        has_hidden_topics: group.has_hidden_topics,
        error: None,
    }
}
