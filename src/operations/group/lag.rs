//! The lag of groups: their committed offsets against the ends of the partitions.

use std::collections::{BTreeMap, BTreeSet};

use ketcd_base::types::Clock;
use ketcd_security::authorizer::ResourceType;

use super::blocked::{OldestTransaction, oldest_transactions};
use super::committed::{Offsets, committed};
use super::list::list;
use super::members::{Group, Member, describe, no_such_group};
use super::share::{Lags, start_offsets};
use crate::client::incomplete::may_pass;
use crate::client::offsets::{ByPartition, END};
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
    /// Why its coordinator has not told its offsets.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// A group with its offsets, and for a share group the lags that the broker has counted.
type Position = (Group, Offsets, Lags);

/// The high watermarks, or why they are unknown.
pub type Ends = ByPartition<Result<i64, String>>;

/// The lag of one partition, as `-o json` prints it.
#[derive(Debug, Serialize)]
pub struct PartitionLag {
    pub topic: String,
    pub partition: i32,
    pub committed: Option<i64>,
    pub end: Option<i64>,
    pub lag: Option<i64>,
    pub member: Option<String>,
    pub client: Option<String>,
    pub host: Option<String>,
    /// Age of the first record that the group has not read; 0 if there is none.
    pub behind_ms: Option<i64>,
    /// Only if the group has a lag.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub open_transaction: Option<OldestTransaction>,
    /// Why its leader has not told the end.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// The lag of these groups in these topics. An empty list stands for all.
pub async fn lags(cluster: &mut Cluster, groups: &[String], topics: &[String]) -> Outcome<Vec<GroupLag>> {
    let named = !groups.is_empty();
    let names = if named { groups.to_vec() } else { all(cluster).await? };
    let mut seen = Vec::new();
    let mut lags = Vec::new();
    for name in names {
        match position(cluster, &name, topics).await {
            Ok(Some(position)) => seen.push(position),
            Ok(None) if named => return Err(no_such_group(cluster, &name)),
            // The group was deleted in the meantime.
            Ok(None) => {}
            Err(error) if groups.len() == 1 && !may_pass(&error) => return Err(error),
            Err(error) => lags.push(unknown(name, cluster.gaps.note::<()>(Err(error)).err())),
        }
    }
    let ends = ends(cluster, &seen).await?;
    lags.splice(
        ..0,
        seen.iter().map(|(group, committed, unfinished)| lag_of(group, committed, unfinished, &ends)),
    );
    explain(cluster, &mut lags).await;
    Ok(lags)
}

/// `None` if the group does not exist.
async fn position(cluster: &mut Cluster, name: &str, topics: &[String]) -> Outcome<Option<Position>> {
    let Some(mut group) = describe(cluster, name).await? else { return Ok(None) };
    let (mut committed, unfinished) = if group.is_share() {
        let starts = start_offsets(cluster, name).await?;
        (starts.offsets, starts.lags)
    } else {
        (committed(cluster, name).await?, Lags::new())
    };
    let wanted = |topic: &String| topics.is_empty() || topics.contains(topic);
    committed.retain(|topic, _| wanted(topic) && cluster.may_describe(ResourceType::Topic, topic));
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
        error,
    }
}

/// Adds how old the unread records are, and the transactions that may hold them back.
async fn explain(cluster: &mut Cluster, lags: &mut [GroupLag]) {
    let mut behind = ByPartition::new();
    for partition in lags.iter_mut().flat_map(|group| &mut group.partitions) {
        partition.behind_ms = behind_ms(cluster, partition).await;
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

/// The names of all groups of consumers, including those that only have offsets.
async fn all(cluster: &mut Cluster) -> Outcome<Vec<String>> {
    let mut groups = list(cluster).await?;
    groups.retain(|group| matches!(group.protocol_type.as_str(), "consumer" | "share" | ""));
    // Two brokers may list a group while its coordinator moves.
    groups.dedup_by(|a, b| a.group == b.group);
    Ok(groups.into_iter().map(|listed| listed.group).collect())
}

/// The end offsets of all topics that the groups have committed to or are assigned.
async fn ends(cluster: &mut Cluster, groups: &[Position]) -> Outcome<Ends> {
    let assigned = groups.iter().flat_map(|(group, ..)| &group.members).filter_map(|m| m.assignment.as_ref());
    let committed = groups.iter().flat_map(|(_, committed, _)| committed.keys());
    let topics: BTreeSet<&str> =
        committed.chain(assigned.flat_map(BTreeMap::keys)).map(String::as_str).collect();
    let topics: Vec<&str> = topics.into_iter().collect();
    // A topic may be deleted while its offsets are kept: it has no partitions then.
    let topics = cluster.refresh(Some(&topics), false).await?.topics.clone();
    Ok(cluster.known_offsets(&topics, END).await)
}

/// `None` if the record cannot be read: the user may lack the permission, or retention has deleted it.
async fn behind_ms(cluster: &mut Cluster, of: &PartitionLag) -> Option<i64> {
    if of.lag? == 0 {
        return Some(0);
    }
    let topic = cluster.known_topic(&of.topic).ok()?;
    let at_ms = cluster.timestamp_at(&topic, of.partition, of.committed?).await?;
    Some(at_ms.map_or(0, |at_ms| Clock::system().now_ms().saturating_sub(at_ms).max(0)))
}

/// `unfinished`: the lags that the broker has counted for a share group.
pub fn lag_of(group: &Group, committed: &Offsets, unfinished: &Lags, ends: &Ends) -> GroupLag {
    let mut owners: BTreeMap<(&str, i32), Option<&Member>> = BTreeMap::new();
    for (topic, partitions) in committed {
        owners.extend(partitions.keys().map(|partition| ((topic.as_str(), *partition), None)));
    }
    for member in &group.members {
        for (topic, partitions) in member.assignment.iter().flatten() {
            owners.extend(partitions.iter().map(|partition| ((topic.as_str(), *partition), Some(member))));
        }
    }
    let partitions: Vec<_> = owners
        .into_iter()
        .map(|((topic, partition), owner)| {
            let committed = committed.get(topic).and_then(|offsets| offsets.get(&partition)).copied();
            let found = ends.get(&(topic.to_owned(), partition));
            let end = found.and_then(|end| end.as_ref().ok()).copied();
            PartitionLag {
                topic: topic.to_owned(),
                partition,
                committed,
                end,
                // A recreated topic may end before the committed offset.
                lag: unfinished
                    .get(&(topic.to_owned(), partition))
                    .copied()
                    .or(committed.zip(end).map(|(committed, end)| end.saturating_sub(committed).max(0))),
                member: owner.map(|member| member.member.clone()),
                client: owner.map(|member| member.client.clone()),
                host: owner.map(|member| member.host.clone()),
                behind_ms: None,
                open_transaction: None,
                error: found.and_then(|end| end.as_ref().err()).cloned(),
            }
        })
        .collect();
    GroupLag {
        group: group.group.clone(),
        state: group.state.clone(),
        lag: partitions.iter().filter_map(|partition| partition.lag).sum(),
        unknown_partitions: partitions.iter().filter(|partition| partition.lag.is_none()).count(),
        partitions,
        error: None,
    }
}
