//! Committed records that are damaged on one replica (rule S9).

use ketcd_base::types::BrokerId;
use ketcd_base::types::mutation::Mutation;

use super::super::node::Loss;
use super::super::world::World;
use super::guarded;

/// Scenario N35.
#[test]
fn leader_with_a_flipped_bit_in_its_log_is_replaced_after_restart() {
    guarded(&[Mutation::S9CutAndGoOn], || {
        for others_first in [false, true] {
            let mut world = World::new(3).topic(3, 2);
            let acked = [world.acked(1), world.acked(1), world.acked(1)];
            for broker in [2, 3] {
                world.kill(broker, Loss::Nothing);
            }
            world.kill(1, Loss::Damage);
            let order = if others_first { [2, 3, 1] } else { [1, 2, 3] };
            for broker in order {
                world.start_broker(broker);
                world.run(1_500);
            }
            world.ends_well();
            assert_ne!(world.leader(), Some(1));
            assert_eq!(world.values(1), acked);
        }
    });
}

#[test]
fn damaged_last_copy_stays_electable() {
    guarded(&[Mutation::S9LastCopyLeaves], || {
        let mut world = World::new(2).topic(2, 1);
        world.kill(2, Loss::Nothing);
        world.run(600);
        assert_eq!(world.isr(), [1]);
        let acked = world.acked(1);
        world.kill(1, Loss::Damage);
        world.start_broker(1);
        world.run(1_500);
        world.start_broker(2);
        world.ends_well();
        assert_eq!(world.values(2), [acked]);
    });
}

#[test]
fn leader_is_replaced_before_its_damaged_log_is_truncated() {
    guarded(&[Mutation::S9CutInService], || {
        let mut world = World::new(3).topic(3, 2);
        let acked = [world.acked(1), world.acked(1), world.acked(1)];
        world.scrub(BrokerId(1));
        world.run(1_500);
        world.ends_well();
        assert_ne!(world.leader(), Some(1));
        assert_eq!(world.values(1), acked);
    });
}
