//! The groups that read the topics of a promotion at the source, and whether they are ready to move.

use std::collections::BTreeMap;

use ketcd_metadata::features::STREAMS_VERSION;
use ketcd_operations::group::list::{ListedGroup, list};
use ketcd_operations::group::members::describe_many;
use ketcd_operations::prelude::*;

use crate::clusters::{Clusters, at_source};
use crate::groups::{self, ByGroup, Ends, GroupOffsets, Side, is_active, plan};
use crate::selection::Selection;

/// The groups that have offsets at the source for the partitions of a promotion.
#[derive(Debug)]
pub struct AffectedGroups(Vec<Affected>);

#[derive(Debug)]
struct Affected {
    listed: ListedGroup,
    at_source: GroupOffsets,
    in_target: GroupOffsets,
}

impl AffectedGroups {
    /// Finds the `chosen` groups that read the partitions in `ends`, and fails if one of them cannot move.
    pub async fn read(clusters: &mut Clusters, chosen: &Selection, ends: &Ends) -> Outcome<Self> {
        clusters.forget_failures();
        let mut listed = groups::listed(&mut clusters.source, chosen).await?;
        clusters.source.gaps.check().map_err(|incomplete| {
            at_source(Error { cause: "not all groups can be listed".to_owned(), ..incomplete })
                .help("repeat the command when each group of the source has a coordinator again")
        })?;

        // This request does not require stable offsets, because other groups may always have a transaction.
        let all =
            of_all(groups::read(&mut clusters.source, Side::Source, &Vec::from_iter(&listed), ends).await)?;
        let has_offsets = |listed: &ListedGroup| all.get(&listed.group).is_some_and(|it| !it.is_empty());
        check_stopped(&mut clusters.source, &listed, &has_offsets, ends).await?;
        listed.retain(has_offsets);

        let affected = Vec::from_iter(&listed);
        check_protocols(clusters, &affected).await?;
        check_unused(&mut clusters.target, &affected).await?;
        let mut in_target = of_all(groups::read(&mut clusters.target, Side::Target, &affected, ends).await)?;
        let mut at_source =
            of_all(groups::read(&mut clusters.source, Side::StableSource, &affected, ends).await)?;

        let affected = listed.into_iter().map(|listed| {
            let at_source = at_source.remove(&listed.group).unwrap_or_default();
            let in_target = in_target.remove(&listed.group).unwrap_or_default();
            Affected { listed, at_source, in_target }.unless_in_conflict()
        });
        affected.collect::<Outcome<_>>().map(Self)
    }

    /// Fails if a group has committed since `self` was read. A consumer that assigns its partitions itself,
    /// as Flink does, is no member of its group, so only its commits show it.
    pub fn check_unmoved(&self, later: &Self) -> Outcome {
        let offsets = |group: &Affected| group.at_source.values().map(|it| it.offset).collect::<Vec<_>>();
        let earlier: BTreeMap<_, _> =
            self.0.iter().map(|group| (&group.listed.group, offsets(group))).collect();
        let moved = later.0.iter().find(|group| earlier.get(&group.listed.group) != Some(&offsets(group)));
        let Some(moved) = moved else { return Ok(()) };

        let cause = format!("group {:?} still commits offsets", moved.listed.group);
        Err(stop_consumers(at_source(Error::new(ErrorKind::Temporary, cause))))
    }

    pub fn names(&self) -> Vec<String> {
        self.0.iter().map(|group| group.listed.group.clone()).collect()
    }

    /// Gives each group the offsets in the target that it has at the source.
    pub async fn copy(&self, target: &mut Cluster, ends: &Ends) -> Outcome {
        let copies = self.0.iter().map(|it| (&it.listed, plan::copies(&it.at_source, &it.in_target, ends)));
        let copies: Vec<_> = copies.filter(|(_, copies)| !copies.is_empty()).collect();
        let written = of_all(groups::write(target, &copies).await)?;
        let Some((group, _)) = written.iter().find(|(_, is_stored)| !**is_stored) else { return Ok(()) };

        let cause = format!("group {group:?} has just changed in the target");
        Err(Error::new(ErrorKind::Temporary, cause).help("repeat the command"))
    }
}

impl Affected {
    /// Fails if the target keeps an offset that differs from the source's.
    fn unless_in_conflict(self) -> Outcome<Self> {
        let Some(((topic, partition), here, there)) = plan::conflict(&self.at_source, &self.in_target) else {
            return Ok(self);
        };
        let group = &self.listed.group;
        Err(Error::failure(format!(
            "group {group:?} has offsets of its own in the target: it has offset {here} of \
             {topic}-{partition} there, and {there} at the source"
        ))
        .help(format!("to take the source's offsets: ketcd group delete {group} --topic {topic}"))
        .help(format!("to keep the target's offsets: add --exclude-groups {}", regex::escape(group))))
    }
}

/// Fails if one of the groups has failed.
fn of_all<T>(groups: ByGroup<T>) -> Outcome<BTreeMap<String, T>> {
    groups.into_iter().map(|(group, outcome)| Ok((group, outcome?))).collect()
}

/// Fails if a group with members has offsets in the partitions of `ends`, or is assigned one of them.
async fn check_stopped(
    source: &mut Cluster,
    listed: &[ListedGroup],
    has_offsets: &dyn Fn(&ListedGroup) -> bool,
    ends: &Ends,
) -> Outcome {
    let active: Vec<_> = listed.iter().filter(|listed| is_active(listed)).collect();
    let reading = match active.iter().find(|listed| has_offsets(listed)) {
        Some(listed) => Some(listed.group.clone()),
        None => {
            let assigned = of_all(are_assigned(source, &active, ends).await).map_err(at_source)?;
            assigned.into_iter().find_map(|(group, is_assigned)| is_assigned.then_some(group))
        }
    };
    let Some(group) = reading else { return Ok(()) };

    let cause = format!("group {group:?} still has members");
    Err(stop_consumers(at_source(Error::new(ErrorKind::Temporary, cause))))
}

/// Finds out for each group whether one of its members has a partition in `ends`.
pub async fn are_assigned(source: &mut Cluster, groups: &[&ListedGroup], ends: &Ends) -> ByGroup<bool> {
    let described = describe_many(source, groups).await.into_iter().map(|(name, group)| {
        let is_assigned = group.map(|group| {
            let members = group.into_iter().flat_map(|group| group.members);
            let mut topics = members.filter_map(|member| member.assignment).flat_map(BTreeMap::into_keys);
            topics.any(|topic| ends.contains_key(&(topic, 0)))
        });
        (name, is_assigned)
    });
    described.collect()
}

/// Fails if the target would refuse the members of one of the `affected` groups.
async fn check_protocols(clusters: &mut Clusters, affected: &[&ListedGroup]) -> Outcome {
    let Some(streams) = affected.iter().find(|it| it.kind.eq_ignore_ascii_case("streams")) else {
        return Ok(());
    };
    clusters.check_feature(STREAMS_VERSION, "0.8.0").await.map_err(|error| {
        let group = &streams.group;
        Error { cause: format!("streams group {group:?} cannot move: {}", error.cause), ..error }
    })
}

/// Fails if one of the `affected` groups has members in the target.
async fn check_unused(target: &mut Cluster, affected: &[&ListedGroup]) -> Outcome {
    if affected.is_empty() {
        return Ok(());
    }
    let is_affected = |name: &str| affected.binary_search_by_key(&name, |it| it.group.as_str()).is_ok();
    let listed = list(target).await?;
    let Some(used) = listed.iter().find(|it| is_active(it) && is_affected(&it.group)) else { return Ok(()) };

    let cause = format!("group {:?} has members in the target", used.group);
    Err(stop_consumers(Error::new(ErrorKind::Temporary, cause)))
}

fn stop_consumers(error: Error) -> Error {
    error
        .help("stop its consumers first; a member that did not leave is gone after its session timeout")
        .help("if its consumers have already moved to the target, leave it out with --exclude-groups")
}
