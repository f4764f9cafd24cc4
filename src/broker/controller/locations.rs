//! Finds the partitions whose replicas should be in other racks, on other nodes or on other brokers, without
//! visiting all of them each time.

use std::collections::BTreeSet;
use std::sync::Arc;

use ketcd_controller::locations::Locations;
use ketcd_metadata::image::{ClusterImage, PartitionImage, SelectedTopics, TopicImage};

use super::balance::members;
use crate::admin::leaving::is_leaving;

type Condition = fn(&Locations, &PartitionImage) -> bool;

/// The partitions for which a condition holds, updated from image to image. All topics are visited only when
/// the brokers change.
pub(crate) struct Selection {
    condition: Condition,
    locations: Arc<Locations>,
    topics: SelectedTopics,
}

impl Selection {
    pub fn new(condition: Condition) -> Self {
        Self::with(condition, Locations::default())
    }

    fn with(condition: Condition, locations: Locations) -> Self {
        let locations = Arc::new(locations);
        let same = Arc::clone(&locations);
        let topics = SelectedTopics::new(move |_, topic| {
            !topic.deleting && topic.partitions.iter().any(|state| condition(&same, state))
        });
        Self { condition, locations, topics }
    }

    /// The selected partitions in `image`, with their topics and indexes.
    pub fn of<'i>(
        &mut self,
        image: &'i Arc<ClusterImage>,
    ) -> impl Iterator<Item = (&'i TopicImage, i32, &'i PartitionImage)> {
        let locations = Locations::new(&members(image, &BTreeSet::new(), &|id| is_leaving(image, id)));
        if locations != *self.locations {
            *self = Self::with(self.condition, locations);
        }
        let condition = self.condition;
        let locations = &self.locations;
        let topics = self.topics.of(image);
        let all = topics
            .flat_map(|topic| (0..).zip(&topic.partitions).map(|(index, state)| (&**topic, index, &**state)));
        all.filter(move |(.., state)| condition(locations, state))
    }
}

/// Whether replicas share a rack needlessly. One that is being added does not count: it lacks records.
pub(crate) fn shares_rack(locations: &Locations, state: &PartitionImage) -> bool {
    locations.share_rack_needlessly(&state.original_replicas())
}

/// Whether replicas share a node needlessly. A replica that is being added does not count, because it lacks
/// records.
pub(crate) fn shares_node(locations: &Locations, state: &PartitionImage) -> bool {
    locations.moves_to_other_nodes(&state.original_replicas()).next().is_some()
}

/// Whether the replica of a substitute can move back, or is moving.
pub(super) fn moves_back(locations: &Locations, state: &PartitionImage) -> bool {
    if state.displaced.is_none() {
        return false;
    }
    let replicas = state.original_replicas();
    state.substitutes(&replicas).any(|one| {
        state.removing.contains(&one.id) || locations.return_targets(&replicas, one).next().is_some()
    })
}
