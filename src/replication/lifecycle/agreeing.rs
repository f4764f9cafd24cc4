//! Decides when a leader agrees that a follower cuts its log for a repair (rule S9).
//!
//! The leader must have read the records that the cut removes. Writes with `acks=all` must be able to go on
//! without that follower. And only one in-sync replica is repaired at a time, because the others must stay in
//! the ISR.

use std::collections::BTreeMap;
use std::time::Duration;

use ketcd_base::types::{BrokerId, Moment};
use ketcd_metadata::txn::partition_ref::PartitionRef;

use crate::members;

/// The time within which a replica is expected to leave the ISR after the leader has agreed to its cut.
const LEAVES_WITHIN: Duration = Duration::from_secs(5);

/// The followers of one partition whose last question this broker has answered with an agreement, and when.
#[derive(Debug, Default)]
pub struct Agreements(BTreeMap<BrokerId, Moment>);

impl Agreements {
    /// Returns whether the replica `asker` may cut its log now. `has_read_all` says whether this broker has
    /// read all records that the cut would remove.
    pub fn answer(
        &mut self,
        at: PartitionRef<'_>,
        asker: BrokerId,
        has_read_all: bool,
        min_insync_replicas: usize,
        now: Moment,
    ) -> bool {
        self.0.remove(&asker);
        let must_wait = at.image.is_in_sync((at.topic, at.partition), asker)
            && self.0.keys().any(|other| self.is_in_repair(at, *other, now));
        let is_needed = at.found().is_some_and(|(_, state)| {
            members::is_needed_for_writes(at.image, state, asker, min_insync_replicas)
        });

        let agrees = has_read_all && !must_wait && !is_needed;
        self.0.extend(agrees.then_some((asker, now)));
        agrees
    }

    /// Returns whether `replica` has been allowed to cut its log, and is about to do so or is still fetching
    /// the records again.
    pub fn is_in_repair(&self, at: PartitionRef<'_>, replica: BrokerId, now: Moment) -> bool {
        let is_fetching = at.found().is_some_and(|(_, state)| state.replicas.contains(&replica))
            && at.image.brokers.contains_key(&replica)
            && !at.image.is_in_sync((at.topic, at.partition), replica);
        self.0.get(&replica).is_some_and(|agreed_at| is_fetching || now < *agreed_at + LEAVES_WITHIN)
    }

    /// Forgets the agreement with a replica whose repair is over.
    pub fn forget(&mut self, replica: BrokerId) {
        self.0.remove(&replica);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{World, id, topic};

    fn ask(agreements: &mut Agreements, world: &World, asker: i32, second: u64) -> bool {
        agreements.answer(world.image.at(topic(), 0), id(asker), true, 1, Moment::from_secs(second))
    }

    #[test]
    fn leader_agrees_only_after_its_check_and_if_writes_can_go_on() {
        let world = World::new(&[1, 2, 3]);
        for (has_read_all, min_isr, agrees) in [(true, 2, true), (false, 2, false), (true, 3, false)] {
            let at = world.image.at(topic(), 0);
            assert_eq!(Agreements::default().answer(at, id(2), has_read_all, min_isr, Moment::BOOT), agrees);
        }
    }

    #[test]
    fn second_follower_waits_until_the_first_is_in_sync_again() {
        let mut world = World::new(&[1, 2, 3]);
        let mut agreements = Agreements::default();
        assert!(ask(&mut agreements, &world, 3, 0));
        assert!(!ask(&mut agreements, &world, 2, 1), "the first one is about to leave");

        let isr = world.state().isr.clone();
        world.write(|state| state.isr.truncate(2));
        assert!(!ask(&mut agreements, &world, 2, 1_000));

        world.write(|state| state.isr = isr);
        assert!(ask(&mut agreements, &world, 2, 1_001));
    }
}
