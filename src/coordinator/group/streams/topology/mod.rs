//! Checks a topology, and finds out how many partitions its internal topics need.
//!
//! For example, subtopology 0 reads `orders` with 6 partitions and writes the repartition topic `by-user`.
//! Subtopology 1 joins `by-user` with `users`, which has 4 partitions, and has the changelog `totals`.
//! `by-user` would get the 6 partitions of its writer, but the join needs 4. So subtopology 1 has 4 tasks,
//! and `totals` gets a partition for each of them.
//!
//! ketcd counts partitions as Kafka's `InternalTopicManager` does, so topics that Kafka has created fit.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ketcd_base::types::words;
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::messages::streams_group::{
    CopartitionGroup, InternalTopic, Status, Subtopology, Topology, status,
};

use crate::group::command::Name;
use crate::group::heartbeats::Refused;
use crate::schema::flexible;

/// The largest topology. It has room for about 4,000 internal topics.
const TOPOLOGY_BYTES_MAX: usize = 1 << 20;

/// The most topics that a status names.
const NAMED_MAX: usize = 3;

/// Numbers of partitions by topic.
type Counts = BTreeMap<Name, i32>;

/// Returns the number of partitions of a topic, if that topic exists.
type Existing<'a> = &'a dyn Fn(&str) -> Option<i32>;

/// Checks everything that does not depend on the topics of the cluster.
pub(super) fn validate(topology: &Topology) -> Result<(), Refused> {
    if topology.subtopologies.iter().any(|part| !part.source_patterns.is_empty()) {
        let message = "Regular expressions for source topics are not supported with group.protocol=streams.";
        return Err(Refused::new(ErrorCode::InvalidRequest, message));
    }
    if topology.epoch < 0 {
        return Err(Refused::new(ErrorCode::StreamsInvalidTopologyEpoch, "The topology epoch is negative."));
    }
    check_structure(topology).map_err(|why| Refused::new(ErrorCode::StreamsInvalidTopology, why))
}

fn check_structure(topology: &Topology) -> Result<(), String> {
    let size_bytes = flexible(0, topology).len();
    if size_bytes > TOPOLOGY_BYTES_MAX {
        return Err(format!("The topology has {size_bytes} bytes, and may have {TOPOLOGY_BYTES_MAX}."));
    }

    let mut ids = BTreeSet::new();
    let mut readers = BTreeMap::new();
    for part in &topology.subtopologies {
        check_subtopology(part)?;
        if !ids.insert(&part.id) {
            return Err(format!("Two subtopologies have the id {}.", part.id));
        }
        // A group has one offset for each partition. This also limits the tasks to the existing partitions.
        if let Some(topic) =
            part.inputs().find(|it| readers.insert(*it, &part.id).is_some_and(|id| *id != part.id))
        {
            return Err(format!("Two subtopologies read topic {topic}."));
        }
    }

    let counts = repartition_counts(topology, &|_| Some(1));
    let mut repartitioned = topology.subtopologies.iter().flat_map(|part| &part.repartition_sources);
    match repartitioned.find(|topic| !counts.contains_key(&topic.name)) {
        Some(InternalTopic { name, .. }) => Err(format!(
            "The number of partitions of repartition topic {name} cannot be computed: no subtopology writes \
             it, or it is only written in a cycle."
        )),
        None => Ok(()),
    }
}

fn check_subtopology(part: &Subtopology) -> Result<(), String> {
    let id = &part.id;
    if part.inputs().next().is_none() {
        return Err(format!("No source topics found for subtopology {id}."));
    }
    if let Some(InternalTopic { name, partitions, .. }) = part.changelogs.iter().find(|it| it.partitions != 0)
    {
        return Err(format!(
            "Changelog topic {name} must have an undefined partition count, but it is set to {partitions}."
        ));
    }
    if let Some(topic) = part.internal_topics().find(|it| it.partitions < 0) {
        return Err(format!("Topic {} has a negative number of partitions.", topic.name));
    }
    if part.copartition_groups.iter().any(|group| Copartitioned::of(part, group).is_none()) {
        return Err(format!("A copartition group of subtopology {id} names a topic that it does not read."));
    }
    Ok(())
}

/// Whether two topologies differ at most in the order of their subtopologies.
pub(super) fn is_same(one: &Topology, other: &Topology) -> bool {
    one.epoch == other.epoch && in_order(one) == in_order(other)
}

/// Sorts the subtopologies by their ids, which Kafka Streams counts from 0.
fn in_order(topology: &Topology) -> Vec<&Subtopology> {
    let mut parts = Vec::from_iter(&topology.subtopologies);
    parts.sort_by_key(|part| (part.id.len(), &part.id));
    parts
}

/// What the topics of a cluster mean for a topology.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Layout {
    /// The partitions that each source topic has, and that each internal topic needs. It is empty if
    /// `problem` has prevented their computation.
    counts: Counts,
    /// Why the group can have no tasks.
    pub(super) problem: Option<Status>,
    /// The internal topics to create, if nothing else is wrong.
    pub(super) missing: Arc<[InternalTopic]>,
}

impl Layout {
    pub(super) fn new(topology: &Topology, existing: Existing<'_>) -> Self {
        let counts = match counts(topology, existing) {
            Ok(counts) => counts,
            Err(problem) => return Self { problem: Some(problem), ..Self::default() },
        };

        let mut layout = Self { counts, ..Self::default() };
        let internal = topology.subtopologies.iter().flat_map(Subtopology::internal_topics);
        let missing = internal.filter(|topic| existing(&topic.name).is_none());
        let missing: BTreeMap<_, _> = missing.map(|topic| (&topic.name, layout.sized(topic))).collect();
        if !missing.is_empty() {
            let detail = format!("Internal topics are missing: {}", some_of(&Vec::from_iter(missing.keys())));
            layout.problem = Some(Status { code: status::MISSING_INTERNAL_TOPICS, detail });
            layout.missing = missing.into_values().collect();
        }
        layout
    }

    /// The number of partitions of a topic of the topology; 0 if it is not known.
    pub(super) fn partitions(&self, topic: &str) -> i32 {
        self.counts.get(topic).copied().unwrap_or(0)
    }

    /// The number of tasks of a subtopology.
    pub(super) fn tasks(&self, part: &Subtopology) -> i32 {
        if self.problem.is_some() { 0 } else { largest_input(part, &self.counts).unwrap_or(0) }
    }

    /// Gives an internal topic the number of partitions that it needs, if that is known.
    pub(super) fn sized(&self, topic: &InternalTopic) -> InternalTopic {
        let partitions = self.counts.get(&topic.name).copied().unwrap_or(topic.partitions);
        InternalTopic { partitions, ..topic.clone() }
    }
}

fn counts(topology: &Topology, existing: Existing<'_>) -> Result<Counts, Status> {
    let parts = &topology.subtopologies;
    let sources = parts.iter().flat_map(|part| &part.source_topics);
    let missing = BTreeSet::from_iter(sources.filter(|topic| existing(topic).is_none()));
    if !missing.is_empty() {
        let detail = format!("Source topics {} are missing.", some_of(&Vec::from_iter(missing)));
        return Err(Status { code: status::MISSING_SOURCE_TOPICS, detail });
    }

    let mut counts = repartition_counts(topology, existing);
    for part in parts {
        for group in part.copartition_groups.iter().filter_map(|group| Copartitioned::of(part, group)) {
            group.impose(&mut counts, existing)?;
        }
        let tasks = largest_input(part, &counts).unwrap_or(0);
        for changelog in &part.changelogs {
            // A table may use its source topic as its changelog.
            counts.entry(changelog.name.clone()).or_insert(tasks);
        }
    }

    for InternalTopic { name, .. } in parts.iter().flat_map(Subtopology::internal_topics) {
        if let Some((found, &expected)) = existing(name).zip(counts.get(name))
            && found != expected
        {
            return Err(incorrectly_partitioned(format!(
                "Existing topic {name} has different number of partitions: expected {expected}, found {found}"
            )));
        }
    }
    Ok(counts)
}

/// Returns the partitions of the source topics and the repartition topics, before any joins are considered.
///
/// A repartition topic without a fixed number gets the largest number that is known among the inputs of its
/// writer. The subtopologies take turns in the order of their ids. None waits until all its inputs are known,
/// because a foreign-key join is a cycle.
fn repartition_counts(topology: &Topology, existing: Existing<'_>) -> Counts {
    let parts = in_order(topology);
    let mut counts = Counts::new();
    let mut readers = BTreeMap::new();
    for (turn, part) in parts.iter().enumerate() {
        counts.extend(part.source_topics.iter().filter_map(|name| Some((name.clone(), existing(name)?))));
        let fixed = part.repartition_sources.iter().filter(|topic| topic.partitions > 0);
        counts.extend(fixed.map(|topic| (topic.name.clone(), topic.partitions)));
        readers.extend(part.repartition_sources.iter().map(|topic| (&topic.name, turn)));
    }

    let mut unfinished: BTreeMap<usize, &Subtopology> = parts.into_iter().enumerate().collect();
    let mut due: BTreeSet<usize> = unfinished.keys().copied().collect();
    let mut turn = 0;
    while let Some(&next) = due.range(turn..).next().or(due.first()) {
        turn = next;
        due.remove(&turn);
        let Some(&part) = unfinished.get(&turn) else { continue };
        let Some(count) = largest_input(part, &counts) else { continue };
        unfinished.remove(&turn);
        for sink in &part.repartition_sinks {
            counts.entry(sink.clone()).or_insert(count);
            due.extend(readers.get(sink));
        }
    }
    counts
}

fn largest_input(part: &Subtopology, counts: &Counts) -> Option<i32> {
    part.inputs().filter_map(|topic| counts.get(topic).copied()).max()
}

/// The topics of a [`CopartitionGroup`].
struct Copartitioned<'t> {
    sources: Vec<&'t Name>,
    repartitioned: Vec<&'t InternalTopic>,
}

impl<'t> Copartitioned<'t> {
    /// `None` if an index is out of range.
    fn of(part: &'t Subtopology, group: &CopartitionGroup) -> Option<Self> {
        fn pick<'t, T>(all: &'t [T], indexes: &[i16]) -> Option<Vec<&'t T>> {
            indexes.iter().map(|index| all.get(usize::try_from(*index).ok()?)).collect()
        }
        pick(&part.source_patterns, &group.source_patterns)?;
        let sources = pick(&part.source_topics, &group.source_topics)?;
        Some(Self { sources, repartitioned: pick(&part.repartition_sources, &group.repartition_sources)? })
    }

    /// Gives all repartition topics the same number of partitions. The source topics and the repartition
    /// topics with a fixed number decide, and must agree. Without such topics, the largest number wins.
    fn impose(&self, counts: &mut Counts, existing: Existing<'_>) -> Result<(), Status> {
        let fixed = self.repartitioned.iter().filter(|topic| topic.partitions > 0);
        let of_sources = common_count(self.sources.iter().copied(), counts)?;
        let of_fixed = common_count(fixed.clone().map(|topic| &topic.name), counts)?;
        if let Some(count) = of_sources
            && let Some(InternalTopic { name, partitions, .. }) =
                fixed.clone().find(|it| it.partitions != count)
        {
            return Err(incorrectly_partitioned(format!(
                "Number of partitions [{partitions}] of repartition topic [{name}] doesn't match number of \
                 partitions [{count}] of the source topic."
            )));
        }

        let names = self.repartitioned.iter().map(|topic| &topic.name);
        let largest = names.clone().filter_map(|it| existing(it).or_else(|| counts.get(it).copied())).max();
        if let Some(count) = of_sources.or(of_fixed).or(largest) {
            counts.extend(names.map(|name| (name.clone(), count)));
        }
        Ok(())
    }
}

/// The number of partitions that all these topics have; `None` without topics.
fn common_count<'t>(topics: impl Iterator<Item = &'t Name>, counts: &Counts) -> Result<Option<i32>, Status> {
    let own = BTreeMap::from_iter(topics.filter_map(|name| Some((name, *counts.get(name)?))));
    if own.values().min() != own.values().max() {
        let topics = Vec::from_iter(own.iter().map(|(name, count)| format!("{name}={count}"))).join(", ");
        let detail = format!("Following topics do not have the same number of partitions: [{{{topics}}}]");
        return Err(incorrectly_partitioned(detail));
    }
    Ok(own.into_values().next())
}

const fn incorrectly_partitioned(detail: String) -> Status {
    Status { code: status::INCORRECTLY_PARTITIONED_TOPICS, detail }
}

/// Names the first of some topics, and counts the others.
fn some_of(topics: &[impl ToString]) -> String {
    let named = Vec::from_iter(topics.iter().take(NAMED_MAX).map(ToString::to_string)).join(", ");
    match topics.len().saturating_sub(NAMED_MAX) {
        0 => named,
        more => format!("{named} and {}", words::count(more, "additional topic")),
    }
}

#[cfg(test)]
mod tests;
