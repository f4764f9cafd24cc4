//! Copies the committed offsets of consumer groups.
//!
//! The copies have the leader epoch -1. Java's consumer would otherwise take the source's epoch for the
//! newest one, and ignore the target's metadata, whose epochs are lower.

use std::collections::BTreeMap;

use ketcd_operations::client::offsets::ByPartition;
use ketcd_operations::group::committed::{Commit, Offsets, commit_as, commits, first_code};
use ketcd_operations::group::list::{ListedGroup, list};
use ketcd_operations::prelude::*;

use crate::clusters::{Clusters, at_source};
use crate::selection::Selection;

/// The high watermark of each partition of the mirrors whose offsets are copied.
pub type Ends = ByPartition<i64>;

/// Lists the source's groups that are `chosen` and can have committed offsets. A broker that does not respond
/// leaves a gap in `source`.
pub async fn listed(source: &mut Cluster, chosen: &Selection) -> Outcome<Vec<ListedGroup>> {
    let mut groups = list(source).await.map_err(at_source)?;
    groups.retain(|listed| listed.kind != "share" && chosen.has(&listed.group));
    Ok(groups)
}

/// Returns what a group has committed at the source for the partitions in `ends`. No offset is beyond the end
/// of its mirror, where a consumer would reset its position. `require_stable` makes the source refuse while
/// a transaction may still change an offset.
pub async fn committed_at_source(
    source: &mut Cluster,
    group: &str,
    ends: &Ends,
    require_stable: bool,
) -> Outcome<ByPartition<Commit>> {
    let mut found = by_partition(commits(source, group, require_stable).await.map_err(at_source)?);
    found.retain(|key, _| ends.contains_key(key));
    for (key, commit) in &mut found {
        commit.offset = ends.get(key).map_or(commit.offset, |end| commit.offset.min(*end));
    }
    Ok(found)
}

pub async fn committed_at_target(target: &mut Cluster, group: &str) -> Outcome<ByPartition<Commit>> {
    commits(target, group, false).await.map(by_partition)
}

/// Commits offsets in the target. Returns false if the group has members there, whose offsets count.
pub async fn commit(target: &mut Cluster, group: &str, commits: ByPartition<Commit>) -> Outcome<bool> {
    let mut offsets = Offsets::new();
    for ((topic, partition), commit) in commits {
        offsets.entry(topic).or_default().insert(partition, commit);
    }

    let code = first_code(&commit_as(target, group, "", -1, &offsets).await?);
    if code == ErrorCode::UnknownMemberId.code() {
        return Ok(false);
    }
    target.check(format_args!("the offsets of group {group:?} were not copied"), code, &None)?;
    Ok(true)
}

/// Raises the offsets of one group in the target to its offsets at the source. It never lowers an offset,
/// because it cannot tell its own earlier commits from the commits of consumers that have read the mirror.
pub async fn raise(clusters: &mut Clusters, group: &str, ends: &Ends) -> Outcome {
    let mut raised = committed_at_source(&mut clusters.source, group, ends, false).await?;
    if raised.is_empty() {
        return Ok(());
    }

    let current = committed_at_target(&mut clusters.target, group).await?;
    raised.retain(|key, commit| current.get(key).is_none_or(|now| now.offset < commit.offset));
    if !raised.is_empty() {
        commit(&mut clusters.target, group, raised).await?;
    }
    Ok(())
}

fn by_partition(offsets: Offsets<Commit>) -> ByPartition<Commit> {
    let mut flat = BTreeMap::new();
    for (topic, partitions) in offsets {
        flat.extend(partitions.into_iter().map(|(partition, commit)| ((topic.clone(), partition), commit)));
    }
    flat
}
