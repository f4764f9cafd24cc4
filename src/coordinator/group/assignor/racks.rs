//! Which members are in the same rack as a replica of a partition.

use std::collections::{BTreeMap, VecDeque};

use super::GroupSpec;
use super::layout::{Layout, MemberIndex, PartitionPos};

/// The racks of members and partitions, if both are known.
pub struct Racks<'a> {
    members: Vec<Option<&'a str>>,
    partitions: Vec<&'a [&'a str]>,
}

impl<'a> Racks<'a> {
    /// `None` if no member, or no topic of the layout, has racks.
    pub fn new(spec: &GroupSpec<'a>, layout: &Layout<'a>) -> Option<Self> {
        let members: Vec<_> = spec.members.values().map(|member| member.rack).collect();
        let known = members.iter().any(Option::is_some)
            && layout.topics.iter().any(|topic| !topic.spec.racks.is_empty());
        known.then(|| {
            let racks = |topic: &super::layout::LayoutTopic<'a>| {
                let racks = topic.spec.racks.iter().map(Vec::as_slice);
                racks.chain(std::iter::repeat(&[][..])).take(topic.places().len())
            };
            Self { members, partitions: layout.topics.iter().flat_map(racks).collect() }
        })
    }

    /// Whether a replica of `place` is in the rack of `member`.
    pub fn near(&self, member: MemberIndex, place: PartitionPos) -> bool {
        let rack = self.members.get(member).copied().flatten();
        rack.is_some_and(|rack| self.of(place).contains(&rack))
    }

    fn of(&self, place: PartitionPos) -> &[&'a str] {
        self.partitions.get(place).copied().unwrap_or_default()
    }

    /// Assigns `places` to `seats`. `seats` has one entry per partition that a member takes, so both have the
    /// same length. Each partition goes to the rack of its replicas with the most free seats; the others fill
    /// the remaining seats in order. This is a heuristic, not an optimum.
    pub fn seat(&self, places: &[PartitionPos], seats: &[MemberIndex]) -> Vec<(PartitionPos, MemberIndex)> {
        let mut by_rack: BTreeMap<&str, VecDeque<usize>> = BTreeMap::new();
        for (seat, member) in seats.iter().enumerate() {
            if let Some(rack) = self.members.get(*member).copied().flatten() {
                by_rack.entry(rack).or_default().push_back(seat);
            }
        }
        let mut taken = vec![false; seats.len()];
        let mut seated = Vec::with_capacity(places.len());
        let mut far = Vec::new();
        for place in places {
            let free_seats = |rack: &&&str| by_rack.get(**rack).map_or(0, VecDeque::len);
            let best =
                self.of(*place).iter().filter(|rack| free_seats(rack) > 0).max_by_key(free_seats).copied();
            let seat = best.and_then(|rack| by_rack.get_mut(rack)?.pop_front());
            match seat.and_then(|seat| Some((seats.get(seat)?, taken.get_mut(seat)?))) {
                Some((member, taken)) => {
                    *taken = true;
                    seated.push((*place, *member));
                }
                None => far.push(*place),
            }
        }
        let left = seats.iter().zip(&taken).filter(|(_, taken)| !**taken).map(|(member, _)| *member);
        seated.extend(far.into_iter().zip(left));
        seated
    }
}
