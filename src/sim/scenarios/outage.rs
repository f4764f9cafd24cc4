//! etcd is unreachable for one broker or for all.

use ketcd_base::types::mutation::Mutation;

use super::super::message::ApiError;
use super::super::node::Loss;
use super::super::world::World;
use super::guarded;

/// Scenario N22.
#[test]
fn no_record_is_acknowledged_when_a_follower_dies_while_etcd_is_away() {
    guarded(&[Mutation::L4ShrinkEarly, Mutation::E6NoDeadline], || {
        let mut world = World::new(3).topic(3, 2);
        world.etcd.down = true;
        world.run(5_000);
        // No time limit: all in-sync replicas have fetched in this epoch.
        world.acked(1);
        let leader_only = world.produce(1, false);
        world.run(20);
        assert_eq!(world.refusal(leader_only), Some(ApiError::NotLeader), "another broker may lead by now");
        world.kill(3, Loss::Nothing);
        let op = world.produce(1, true);
        world.run(3_000);
        assert_eq!((world.is_acked(op), world.breach()), (false, None), "3 cannot be removed from the ISR");
        let now = world.now;
        world.etcd.up(now);
        world.run(2_500);
        assert_eq!((world.leader(), world.isr()), (Some(1), vec![1, 2]));
        assert!(world.is_acked(op));
        world.ends_well();
    });
}

/// Scenario N22.
#[test]
fn leader_that_is_cut_off_from_etcd_is_replaced() {
    guarded(&[Mutation::E6NoDeadline], || {
        let mut world = World::new(3).topic(3, 2);
        world.cut_etcd(1);
        world.run(100);
        world.acked(1);
        world.run(2_000);
        assert_eq!(world.leader(), Some(2), "its lease has ended");
        let all = world.produce(1, true);
        let leader_only = world.produce(1, false);
        world.run(1_000);
        assert!(!world.is_acked(all) && !world.is_acked(leader_only));
        assert_eq!(world.breach(), None);
        world.acked(2);
        world.ends_well();
    });
}
