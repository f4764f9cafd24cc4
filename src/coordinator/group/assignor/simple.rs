//! The assignor of share groups. Every partition has the same number of members, just enough that each member
//! has a partition. Members have the same number of partitions, give or take one, and keep those that they
//! have where possible.
//!
//! That holds among the topics that have the same subscribers.

use std::collections::{BTreeMap, BTreeSet};

use ketcd_base::types::TopicId;

use super::Assignment;
use crate::group::command::{Name, Partitions};

pub const NAME: &str = "simple";

type Partition = (TopicId, i32);

/// Assigns each of `partitions` whose topic has at least one subscribed member.
pub fn assign(
    members: &BTreeMap<&Name, BTreeSet<TopicId>>,
    partitions: &Partitions,
    before: &Assignment,
) -> Assignment {
    let mut by_subscribers: BTreeMap<Vec<&Name>, Vec<Partition>> = BTreeMap::new();
    for (topic, indexes) in partitions {
        let subscribers = members.iter().filter(|(_, topics)| topics.contains(topic)).map(|(id, _)| *id);
        by_subscribers
            .entry(subscribers.collect())
            .or_default()
            .extend(indexes.iter().map(|index| (*topic, *index)));
    }
    let mut after: Assignment = members.keys().map(|id| (Name::clone(id), Partitions::new())).collect();
    for (subscribers, partitions) in by_subscribers {
        for ((topic, index), sharers) in share(&subscribers, &partitions, before) {
            for member in sharers {
                after.entry(member.clone()).or_default().entry(topic).or_default().insert(index);
            }
        }
    }
    after
}

/// The members of each partition, if all `members` subscribe to all `partitions`.
fn share<'m>(
    members: &[&'m Name],
    partitions: &[Partition],
    before: &Assignment,
) -> BTreeMap<Partition, Vec<&'m Name>> {
    if members.is_empty() || partitions.is_empty() {
        return BTreeMap::new();
    }
    let sharing = members.len().div_ceil(partitions.len());
    let places = sharing * partitions.len();
    let each = places / members.len();
    let mut with_one_more = places % members.len();
    let mut sharers: BTreeMap<Partition, Vec<&Name>> =
        partitions.iter().map(|one| (*one, Vec::new())).collect();
    // Members by their number of partitions.
    let mut loads = BTreeSet::new();
    for &member in members {
        let had = before.get(member).into_iter().flatten();
        let mut load = 0;
        for partition in had.flat_map(|(topic, indexes)| indexes.iter().map(|index| (*topic, *index))) {
            if load >= each + usize::from(with_one_more > 0) {
                break;
            }
            if let Some(sharers) = sharers.get_mut(&partition).filter(|sharers| sharers.len() < sharing) {
                sharers.push(member);
                load += 1;
            }
        }
        with_one_more -= usize::from(load > each);
        loads.insert((load, member));
    }
    for sharers in sharers.values_mut() {
        let others = loads.iter().filter(|(_, member)| !sharers.contains(member));
        for (load, member) in others.take(sharing - sharers.len()).copied().collect::<Vec<_>>() {
            loads.remove(&(load, member));
            loads.insert((load + 1, member));
            sharers.push(member);
        }
    }
    sharers
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use uuid::Uuid;

    use super::*;

    fn assigned(members: usize, partitions: i32, before: &Assignment) -> Assignment {
        let topic = TopicId::new(Uuid::from_u128(7)).unwrap();
        let names: Vec<Name> = (0..members).map(|number| format!("m{number:02}").into()).collect();
        let members = names.iter().map(|name| (name, BTreeSet::from([topic]))).collect();
        assign(&members, &Partitions::from([(topic, (0..partitions).collect())]), before)
    }

    proptest! {
        #![proptest_config(support::property(256))]

        #[test]
        fn partitions_have_equal_numbers_of_members_and_no_member_is_idle(
            sizes in prop::collection::vec((1..30_usize, 1..30), 1..6),
        ) {
            let mut before = Assignment::new();
            for (members, partitions) in sizes {
                let after = assigned(members, partitions, &before);
                let sharing = members.div_ceil(usize::try_from(partitions).unwrap());
                for index in 0..partitions {
                    prop_assert_eq!(
                        after.values().flat_map(Partitions::values).filter(|of| of.contains(&index)).count(),
                        sharing
                    );
                }
                let loads: BTreeSet<usize> =
                    after.values().map(|of| of.values().map(BTreeSet::len).sum()).collect();
                prop_assert!(
                    loads.first() >= Some(&1) && loads.last().unwrap() - loads.first().unwrap() <= 1,
                    "{loads:?}"
                );
                prop_assert_eq!(&assigned(members, partitions, &after), &after);
                before = after;
            }
        }
    }

    #[test]
    fn new_member_takes_partitions_and_nothing_else_moves() {
        let before = assigned(3, 12, &Assignment::new());
        for (member, partitions) in assigned(4, 12, &before).iter().take(3) {
            assert!(
                partitions.iter().all(|(topic, now)| now.len() == 3 && now.is_subset(&before[member][topic]))
            );
        }
    }
}
