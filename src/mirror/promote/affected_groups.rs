//! The groups that read the topics of a promotion at the source, and whether they are ready to move.

use std::collections::BTreeMap;

use ketcd_operations::client::offsets::ByPartition;
use ketcd_operations::group::committed::Commit;
use ketcd_operations::group::list::ListedGroup;
use ketcd_operations::group::members::describe;
use ketcd_operations::prelude::*;

use crate::clusters::{Clusters, at_source};
use crate::groups::{self, Ends, committed_at_source, committed_at_target};
use crate::selection::Selection;

/// The offsets that each group has at the source for the partitions of a promotion.
#[derive(Debug)]
pub struct AffectedGroups(BTreeMap<String, ByPartition<Commit>>);

impl AffectedGroups {
    /// Finds the `chosen` groups that read the partitions in `ends`, and fails if one of them cannot move.
    pub async fn read(clusters: &mut Clusters, chosen: &Selection, ends: &Ends) -> Outcome<Self> {
        clusters.forget_failures();
        let listed = groups::listed(&mut clusters.source, chosen).await?;
        clusters.source.gaps.check().map_err(|incomplete| {
            at_source(Error { cause: "not all groups can be listed".to_owned(), ..incomplete })
                .help("repeat the command when each group of the source has a coordinator again")
        })?;

        let mut affected = BTreeMap::new();
        for group in listed {
            let Some(commits) = final_commits(&mut clusters.source, &group, ends).await? else { continue };
            check_target(&mut clusters.target, &group.group, &commits).await?;
            affected.insert(group.group, commits);
        }
        Ok(Self(affected))
    }

    /// Fails if a group has committed since `self` was read. A consumer that assigns its partitions itself,
    /// as Flink does, is no member of its group, so only its commits show it.
    pub fn check_unmoved(&self, later: &Self) -> Outcome {
        let offsets =
            |commits: &ByPartition<Commit>| commits.values().map(|it| it.offset).collect::<Vec<_>>();
        let moved =
            later.0.iter().find(|(group, commits)| self.0.get(*group).map(offsets) != Some(offsets(commits)));
        let Some((group, _)) = moved else { return Ok(()) };

        let cause = format!("group {group:?} still commits offsets");
        Err(stop_consumers(at_source(Error::new(ErrorKind::Temporary, cause))))
    }

    /// Commits the offsets in the target, and returns the names of the groups.
    pub async fn copy(self, target: &mut Cluster) -> Outcome<Vec<String>> {
        let mut copied = Vec::new();
        for (group, commits) in self.0 {
            if !groups::commit(target, &group, commits).await? {
                return Err(has_members_in_target(&group));
            }
            copied.push(group);
        }
        Ok(copied)
    }
}

/// Returns the offsets of a group that has stopped, or `None` if the group does not read these partitions.
async fn final_commits(
    source: &mut Cluster,
    listed: &ListedGroup,
    ends: &Ends,
) -> Outcome<Option<ByPartition<Commit>>> {
    let group = &listed.group;
    // The first request does not require stable offsets, because other groups may always have a transaction.
    let has_commits = !committed_at_source(source, group, ends, false).await?.is_empty();
    if is_active(listed) && (has_commits || is_assigned(source, group, ends).await.map_err(at_source)?) {
        let cause = format!("group {group:?} still has members");
        return Err(stop_consumers(at_source(Error::new(ErrorKind::Temporary, cause))));
    }
    if !has_commits {
        return Ok(None);
    }

    retry(Some(source.timeout), async || committed_at_source(source, group, ends, true).await).await.map(Some)
}

pub fn is_active(listed: &ListedGroup) -> bool {
    !matches!(listed.state.as_str(), "Empty" | "Dead")
}

/// Whether a member of the group has one of the partitions in `ends`.
pub async fn is_assigned(source: &mut Cluster, group: &str, ends: &Ends) -> Outcome<bool> {
    let members = describe(source, group).await?.map(|group| group.members).unwrap_or_default();
    let mut topics = members.into_iter().filter_map(|member| member.assignment).flat_map(BTreeMap::into_keys);
    Ok(topics.any(|topic| ends.contains_key(&(topic, 0))))
}

/// Fails if the group is in use in the target, where `commits` would overwrite its own offsets.
async fn check_target(target: &mut Cluster, group: &str, commits: &ByPartition<Commit>) -> Outcome {
    if describe(target, group).await?.is_some_and(|described| !described.members.is_empty()) {
        return Err(has_members_in_target(group));
    }

    let current = committed_at_target(target, group).await?;
    for (key @ (topic, partition), commit) in commits {
        let Some(ahead) = current.get(key).filter(|here| here.offset > commit.offset) else { continue };
        return Err(Error::failure(format!(
            "group {group:?} is further ahead in the target: it has offset {} of {topic}-{partition} \
             there, and {} at the source",
            ahead.offset, commit.offset
        ))
        .help(format!("to take the source's offsets: ketcd group delete {group} --topic {topic}"))
        .help(format!("to keep the target's offsets: add --exclude-groups {}", regex::escape(group))));
    }
    Ok(())
}

fn has_members_in_target(group: &str) -> Error {
    stop_consumers(Error::new(ErrorKind::Temporary, format!("group {group:?} has members in the target")))
}

fn stop_consumers(error: Error) -> Error {
    error
        .help("stop its consumers first; a member that did not leave is gone after its session timeout")
        .help("if its consumers have already moved to the target, leave it out with --exclude-groups")
}
