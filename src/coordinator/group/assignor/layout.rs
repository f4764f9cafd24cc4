//! All partitions of a group in one index space, and its members by number. The assignors work on these
//! numbers.

use std::collections::BTreeMap;
use std::ops::Range;

use ketcd_base::types::TopicId;

use super::{Assignment, GroupSpec, TopicSpec};
use crate::group::command::Partitions;

/// Position of a member among the group's members, ordered by id.
pub type MemberIndex = usize;
/// Position of a partition among all partitions of the group, ordered by topic id and index.
pub type PartitionPos = usize;

/// All partitions of the group in one index space.
pub struct Layout<'a> {
    /// The topics in order.
    pub topics: Vec<LayoutTopic<'a>>,
    places: Vec<(TopicId, i32)>,
    ranges: BTreeMap<TopicId, Range<PartitionPos>>,
}

pub struct LayoutTopic<'a> {
    pub id: TopicId,
    places: Range<PartitionPos>,
    /// The topic as the assignor received it.
    pub spec: &'a TopicSpec<'a>,
}

impl<'a> Layout<'a> {
    /// Lays out the topics of `spec` for which `wanted` returns true.
    pub fn new(spec: &'a GroupSpec<'a>, wanted: impl Fn(TopicId) -> bool) -> Self {
        let mut layout = Self { topics: Vec::new(), places: Vec::new(), ranges: BTreeMap::new() };
        for (id, topic) in spec.topics.iter().filter(|(id, _)| wanted(**id)) {
            let first = layout.places.len();
            layout.places.extend((0..topic.partitions).map(|partition| (*id, partition)));
            layout.ranges.insert(*id, first..layout.places.len());
            layout.topics.push(LayoutTopic { id: *id, places: first..layout.places.len(), spec: topic });
        }
        layout
    }

    /// Number of partitions.
    pub const fn len(&self) -> usize {
        self.places.len()
    }

    pub fn topic(&self, topic: TopicId) -> Range<PartitionPos> {
        self.ranges.get(&topic).cloned().unwrap_or_default()
    }

    /// The positions of the partitions in `owned`, ascending. Partitions that do not exist are left out.
    pub fn places_of(&self, owned: &Partitions) -> impl Iterator<Item = PartitionPos> {
        owned.iter().flat_map(|(topic, partitions)| {
            let places = self.topic(*topic);
            let place = move |partition: &i32| places.clone().nth(usize::try_from(*partition).ok()?);
            partitions.iter().filter_map(place)
        })
    }

    /// Converts `owned`, the places of each member in member order, to an assignment.
    pub fn assignment(&self, spec: &GroupSpec<'_>, owned: Vec<Vec<PartitionPos>>) -> Assignment {
        let named = |mut places: Vec<PartitionPos>| {
            places.sort_unstable();
            let mut topics: Vec<(TopicId, Vec<i32>)> = Vec::new();
            for (topic, partition) in places.iter().filter_map(|place| self.places.get(*place)) {
                match topics.last_mut() {
                    Some((last, partitions)) if last == topic => partitions.push(*partition),
                    _ => topics.push((*topic, vec![*partition])),
                }
            }
            topics.into_iter().map(|(topic, partitions)| (topic, partitions.into_iter().collect())).collect()
        };
        spec.members.keys().cloned().zip(owned.into_iter().map(named)).collect()
    }
}

impl LayoutTopic<'_> {
    pub fn places(&self) -> Range<PartitionPos> {
        self.places.clone()
    }
}
