//! The `uniform` assignor: balances the partition counts of the members and is sticky.
//!
//! Same guarantees as `org.apache.kafka.coordinator.group.assignor.UniformAssignor`, with another algorithm.
//! If all members subscribe to the same topics, their counts differ by at most one and the number of moves is
//! minimal. Otherwise no single move could give a partition to a member that has at least two fewer.

use super::layout::{Layout, MemberIndex, PartitionPos};
use super::racks::Racks;
use super::subscriptions::Subscriptions;
use super::{Assignment, GroupSpec};

mod mixed;

/// Its name in `group.consumer.assignors` and `group.remote.assignor`.
pub const NAME: &str = "uniform";

/// Assigns the group.
///
/// # Cost
/// O((partitions + members) log topics) if all members subscribe to the same topics. Otherwise each round
/// costs O(partitions log members + topics x subscribers); more than two rounds are rare.
pub fn assign(spec: &GroupSpec<'_>) -> Assignment {
    let subscriptions = Subscriptions::new(spec.members.values());
    if subscriptions.is_homogeneous() {
        assign_homogeneous(spec, &subscriptions)
    } else {
        mixed::assign(spec, &subscriptions)
    }
}

/// Assigns when all members subscribe to the same topics.
fn assign_homogeneous(spec: &GroupSpec<'_>, subscriptions: &Subscriptions) -> Assignment {
    let layout = Layout::new(spec, |topic| subscriptions.reads(topic));
    let racks = Racks::new(spec, &layout);
    let mut kept = Kept::new(spec, &layout, |_, _| true);
    let quotas = quotas(&kept.owned, layout.len());
    for ((member, owned), quota) in kept.owned.iter_mut().enumerate().zip(&quotas) {
        let near = |place| racks.as_ref().is_some_and(|racks| racks.near(member, place));
        for place in take_excess(owned, *quota, near) {
            kept.taken.set(place, false);
        }
    }
    let free = kept.taken.free();
    let seats = seats(&kept.owned, &quotas);
    let seated = match racks {
        Some(racks) => racks.seat(&free, &seats),
        None => free.into_iter().zip(seats).collect(),
    };
    for (place, member) in seated {
        if let Some(owned) = kept.owned.get_mut(member) {
            owned.push(place);
        }
    }
    layout.assignment(spec, kept.owned)
}

/// The partitions that members have and may keep. If two members claim a partition, the first one keeps it.
struct Kept {
    owned: Vec<Vec<PartitionPos>>,
    taken: Taken,
}

impl Kept {
    fn new(
        spec: &GroupSpec<'_>,
        layout: &Layout<'_>,
        may_keep: impl Fn(MemberIndex, PartitionPos) -> bool,
    ) -> Self {
        let mut taken = Taken(vec![false; layout.len()]);
        let owned = spec.members.values().enumerate().map(|(index, member)| {
            let mine = layout.places_of(member.current).filter(|place| may_keep(index, *place));
            mine.filter(|place| taken.set(*place, true)).collect()
        });
        Self { owned: owned.collect(), taken }
    }
}

/// Which partitions have an owner.
struct Taken(Vec<bool>);

impl Taken {
    /// Returns whether the value changed.
    fn set(&mut self, place: PartitionPos, taken: bool) -> bool {
        self.0.get_mut(place).is_some_and(|now| std::mem::replace(now, taken) != taken)
    }

    fn free(&self) -> Vec<PartitionPos> {
        self.0.iter().enumerate().filter(|(_, taken)| !**taken).map(|(place, _)| place).collect()
    }
}

/// Number of partitions per member. The remainder goes first to members that would otherwise give a partition
/// up, then to the first members.
fn quotas(owned: &[Vec<PartitionPos>], partitions: usize) -> Vec<usize> {
    let members = owned.len().max(1);
    let least = partitions / members;
    let mut extra = partitions % members;
    let mut quotas = vec![least; owned.len()];
    for would_lose in [true, false] {
        for (quota, owned) in quotas.iter_mut().zip(owned) {
            if extra > 0 && (owned.len() > least) == would_lose {
                *quota += 1;
                extra -= 1;
            }
        }
    }
    quotas
}

/// Removes the partitions beyond `quota` from `owned`: first those in other racks, then evenly spread over
/// the layout, so that the member keeps some of each topic.
fn take_excess(
    owned: &mut Vec<PartitionPos>,
    quota: usize,
    near: impl Fn(PartitionPos) -> bool,
) -> Vec<PartitionPos> {
    let surplus = owned.len().saturating_sub(quota);
    if surplus == 0 {
        return Vec::new();
    }
    let far_ones = owned.iter().filter(|place| !near(**place)).count();
    let mut far = Spread::new(surplus.min(far_ones), far_ones);
    let mut close = Spread::new(surplus - surplus.min(far_ones), owned.len() - far_ones);
    owned.extract_if(.., |place| if near(*place) { close.next() } else { far.next() }).collect()
}

/// Picks `picks` of `of` items, evenly spread.
struct Spread {
    picks: usize,
    of: usize,
    seen: usize,
}

impl Spread {
    const fn new(picks: usize, of: usize) -> Self {
        Self { picks, of, seen: 0 }
    }

    const fn next(&mut self) -> bool {
        let before = self.seen * self.picks / self.of;
        self.seen += 1;
        self.seen * self.picks / self.of > before
    }
}

/// The members below their quota, round robin, one entry per missing partition.
fn seats(owned: &[Vec<PartitionPos>], quotas: &[usize]) -> Vec<MemberIndex> {
    let missing = |(member, (owned, quota)): (_, (&Vec<PartitionPos>, &usize))| {
        (member, quota.saturating_sub(owned.len()))
    };
    let mut open: Vec<_> = owned.iter().zip(quotas).enumerate().map(missing).collect();
    let mut seats = Vec::new();
    loop {
        open.retain(|(_, missing)| *missing > 0);
        if open.is_empty() {
            return seats;
        }
        for (member, missing) in &mut open {
            seats.push(*member);
            *missing -= 1;
        }
    }
}
