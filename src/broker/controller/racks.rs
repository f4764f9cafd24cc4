//! Finds the partitions whose replicas should be in other racks or on other brokers, without visiting all of them each time.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::balance::members;
use crate::broker::admin::leaving::is_leaving;
use crate::controller::racks::Racks;
use crate::controller::substitutes::original_replicas;
use crate::metadata::image::{ClusterImage, PartitionImage, SelectedTopics, TopicImage};

type Condition = fn(&Racks, &PartitionImage) -> bool;

/// The partitions for which a condition holds, updated from image to image. All topics are visited only when the brokers change.
pub(in crate::broker) struct Selection {
    condition: Condition,
    racks: Arc<Racks>,
    topics: SelectedTopics,
}

impl Selection {
    pub fn new(condition: Condition) -> Self {
        Self::with(condition, Racks::default())
    }

    fn with(condition: Condition, racks: Racks) -> Self {
        let racks = Arc::new(racks);
        let same = Arc::clone(&racks);
        let topics = SelectedTopics::new(move |_, topic| {
            !topic.deleting && topic.partitions.iter().any(|state| condition(&same, state))
        });
        Self { condition, racks, topics }
    }

    /// The selected partitions in `image`, with their topics and indexes.
    pub fn of<'i>(
        &mut self,
        image: &'i Arc<ClusterImage>,
    ) -> impl Iterator<Item = (&'i TopicImage, i32, &'i PartitionImage)> {
        let racks = Racks::new(&members(image, &BTreeSet::new(), &|id| is_leaving(image, id)));
        if racks != *self.racks {
            *self = Self::with(self.condition, racks);
        }
        let (condition, racks) = (self.condition, &self.racks);
        let topics = self.topics.of(image);
        let all = topics
            .flat_map(|topic| (0..).zip(&topic.partitions).map(|(index, state)| (&**topic, index, &**state)));
        all.filter(move |(.., state)| condition(racks, state))
    }
}

/// Whether replicas share a rack needlessly. One that is being added does not count: it lacks records.
pub(in crate::broker) fn shares_rack(racks: &Racks, state: &PartitionImage) -> bool {
    racks.is_shared_needlessly(&original_replicas(state))
}

/// Whether the replica of a substitute can move back, or is moving.
pub(super) fn moves_back(racks: &Racks, state: &PartitionImage) -> bool {
    if state.displaced.is_none() {
        return false;
    }
    let replicas = original_replicas(state);
    state
        .substitutes(&replicas)
        .any(|one| state.removing.contains(&one.id) || racks.return_targets(&replicas, one).next().is_some())
}
