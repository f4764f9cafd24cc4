//! What the supervisor reads from both clusters at the beginning of a round.

use std::collections::{BTreeMap, BTreeSet};

use ketcd_operations::client::address_of;
use ketcd_operations::client::offsets::ByPartition;
use ketcd_operations::prelude::*;

use super::job::Route;
use crate::clusters::{Clusters, Mirror, Original, SourceTopics, TargetTopics, never_mirrored};
use crate::fetch::Place;
use crate::selection::Selection;

/// The address of each broker by its id.
type Addresses = BTreeMap<i32, String>;

/// The chosen topics in both clusters, and what the round has found wrong so far.
pub struct Round {
    pub source: SourceTopics,
    pub source_addresses: Addresses,
    /// The mirrors whose source has a topic of their name, unless they are paused.
    pub mirrors: Vec<Mirror>,
    /// The route of each partition that has a leader in both clusters.
    pub routes: ByPartition<Route>,
    /// The source's topics whose names the target does not have.
    pub missing: Vec<MetadataResponseTopic>,
    /// The source's topics whose mirrors were promoted.
    pub promoted: BTreeSet<String>,
    pub problems: Vec<Error>,
    /// The round has changed the target's topics, so the next round follows at once.
    pub has_changed: bool,
}

impl Round {
    pub async fn read(clusters: &mut Clusters, chosen: &Selection) -> Outcome<Self> {
        let source = SourceTopics::read(&mut clusters.source).await?;
        let target = TargetTopics::read(&mut clusters.target, &|name| chosen.has(name)).await?;

        let taken = target.ordinary.iter().filter(|name| source.topics.contains_key(*name));
        let mut round = Self {
            source_addresses: addresses(&clusters.source),
            mirrors: Vec::new(),
            routes: ByPartition::new(),
            missing: missing_in(&target, &source, chosen),
            promoted: target.promoted.into_iter().filter(|name| source.topics.contains_key(name)).collect(),
            problems: target.unknown.into_values().chain(taken.map(|name| never_mirrored(name))).collect(),
            has_changed: false,
            source,
        };
        let target_addresses = addresses(&clusters.target);
        for mirror in target.mirrors {
            round.add(mirror, &target_addresses);
        }
        Ok(round)
    }

    fn add(&mut self, mirror: Mirror, target_addresses: &Addresses) {
        match self.source.original_of(&mirror) {
            Original::Found(_) | Original::Recreated if mirror.mark.is_paused => {
                self.problems.extend(mirror.pause());
            }
            Original::Found(original) => {
                self.routes.extend(routes(original, &self.source_addresses, &mirror, target_addresses));
                self.mirrors.push(mirror);
            }
            Original::Recreated => self.mirrors.push(mirror),
            Original::Missing => self.problems.push(mirror.missing_in_source()),
            Original::InOtherCluster if self.source.topics.contains_key(&mirror.name) => {
                self.problems.push(mirror.of_other_cluster(&self.source));
            }
            // Another command copies this topic from its own source.
            Original::InOtherCluster => {}
        }
    }

    /// The mirrors whose source still has the same topic, each with that topic.
    pub fn with_originals(&self) -> impl Iterator<Item = (&Mirror, &MetadataResponseTopic)> {
        self.mirrors.iter().filter_map(|mirror| match self.source.original_of(mirror) {
            Original::Found(original) => Some((mirror, original)),
            _ => None,
        })
    }
}

fn missing_in(
    target: &TargetTopics,
    source: &SourceTopics,
    chosen: &Selection,
) -> Vec<MetadataResponseTopic> {
    let existing = target.names();
    let missing = source.topics.iter().filter(|(name, _)| chosen.has(name) && !existing.contains(name));
    // A broker lists a topic without partitions while it is being created.
    missing.map(|(_, topic)| topic).filter(|topic| !topic.partitions.is_empty()).cloned().collect()
}

fn addresses(cluster: &Cluster) -> Addresses {
    cluster.metadata.brokers.iter().map(|broker| (broker.node_id.0, address_of(broker))).collect()
}

fn routes(
    original: &MetadataResponseTopic,
    source_addresses: &Addresses,
    mirror: &Mirror,
    target_addresses: &Addresses,
) -> ByPartition<Route> {
    let mut targets: BTreeMap<_, _> = Place::all_of(&mirror.topic).map(|it| (it.partition, it)).collect();
    let route = |source: Place| {
        let target = targets.remove(&source.partition)?;
        let source_address = source_addresses.get(&source.leader)?.clone();
        let target_address = target_addresses.get(&target.leader)?.clone();
        Some((target.key(), Route { source, source_address, target, target_address }))
    };
    Place::all_of(original).filter_map(route).collect()
}
