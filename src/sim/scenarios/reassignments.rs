//! Reassignments and preferred elections do not rely on a replica that is dead or damaged (rule U4).

use ketcd_base::types::BrokerId;
use ketcd_base::types::mutation::Mutation;

use super::super::controller::AdminRequest;
use super::super::node::Loss;
use super::super::world::World;
use super::guarded;

impl World {
    fn reassign(&mut self, target: &[i32]) {
        let target = target.iter().copied().map(BrokerId).collect();
        self.wish(&AdminRequest::Reassign(0, target), Some(BrokerId(1)));
        self.run(1_500);
    }
}

#[test]
fn fewer_replicas_wait_for_the_dead_one_that_they_keep() {
    let mut world = World::new(3).topic(3, 1);
    world.kill(3, Loss::Nothing);
    world.run(600);
    let acked = world.acked(1);

    world.reassign(&[1, 3]);
    assert_eq!(world.breach(), None);
    assert_eq!(world.values(2), [acked]);

    world.ends_well();
    assert_eq!(world.record().replicas, [BrokerId(1), BrokerId(3)]);
    assert_eq!(world.values(3), [acked]);
}

#[test]
fn fewer_replicas_wait_for_the_silent_one_that_they_keep() {
    guarded(&[Mutation::U4KeepsUnchecked], || {
        let mut world = World::new(3).topic(3, 1);
        world.acked(1);
        world.pause(BrokerId(3));

        world.reassign(&[1, 3]);
        assert!(world.record().replicas.contains(&BrokerId(2)));

        world.resume(BrokerId(3));
        world.ends_well();
        assert_eq!(world.record().replicas, [BrokerId(1), BrokerId(3)]);
    });
}

#[test]
fn fewer_replicas_wait_for_one_that_responds_but_is_out_of_sync() {
    guarded(&[Mutation::U4KeepsOutOfSync], || {
        let mut world = World::new(3).topic(3, 1);
        world.moves_from(1);
        world.cut_both(2, 3);
        world.run(1_500);
        assert_eq!((world.controller(), world.leader()), (Some(BrokerId(1)), Some(2)));
        world.acked(2);

        world.reassign(&[2, 3]);
        assert!(world.record().replicas.contains(&BrokerId(1)));

        world.ends_well();
        assert_eq!(world.record().replicas, [BrokerId(2), BrokerId(3)]);
    });
}

#[test]
fn only_remaining_replica_repairs_unknown_damage_before_the_others_are_removed() {
    for kept in [1, 2] {
        guarded(&[Mutation::U4KeepsUnchecked], || {
            let mut world = World::new(3).topic(3, 1);
            let acked = [world.acked(1), world.acked(1), world.acked(1)];
            world.process_mut(kept).replicas.get_mut(&0).unwrap().log.flipped = Some(1);

            world.reassign(&[kept]);
            world.ends_well();
            let log = &world.replica(kept).log;
            assert_eq!(world.record().replicas, [BrokerId(kept)]);
            assert_eq!((&log.values[..], log.flipped, log.scrubbed), (&acked[..], None, None));
        });
    }
}

#[test]
fn preferred_replica_is_elected_only_after_its_repair() {
    guarded(&[Mutation::U4PrefersDamaged], || {
        let mut world = World::new(3).topic(3, 2);
        world.acked(1);
        world.moves_from(1);
        // Writes now need broker 1, so its repair waits.
        world.kill(3, Loss::Nothing);
        world.run(600);
        world.scrub(BrokerId(1));

        let epoch = world.record().leader_epoch;
        world.wish(&AdminRequest::Balance, None);
        world.run(600);
        assert_eq!((world.leader(), world.isr()), (Some(2), vec![1, 2]));
        assert_eq!(world.record().leader_epoch, epoch, "broker 1 has led, and has handed back");

        world.start_broker(3);
        world.run(3_000);
        world.wish(&AdminRequest::Balance, None);
        world.run(600);
        assert_eq!(world.leader(), Some(1));
        world.ends_well();
    });
}
