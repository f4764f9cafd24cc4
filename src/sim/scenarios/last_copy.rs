//! With `min.insync.replicas=1`, the only member of the ISR loses records that the other replicas have
//! (rule U1).

use ketcd_base::types::BrokerId;
use ketcd_base::types::mutation::Mutation;
use ketcd_replication::election::WAIT_AFTER_POWER_FAILURE;

use super::super::node::Loss;
use super::super::world::World;
use super::guarded;

/// All three brokers have the returned record. Brokers 3 and 2 have stopped, and then broker 1 has ended with
/// `loss`.
fn stopped_in_turn(mut world: World, loss: Loss) -> (World, u64) {
    let acked = world.acked(1);
    for broker in [3, 2] {
        world.stop_broker(broker);
        world.run(1_500);
    }
    assert_eq!((world.isr(), world.elr()), (vec![1], vec![]));

    world.unsynced(1);
    world.kill(1, loss);
    (world, acked)
}

fn has_leader(world: &World) -> bool {
    world.leader().is_some_and(|leader| world.leader_core(leader).is_some())
}

fn power_failure_wait() -> u64 {
    u64::try_from(WAIT_AFTER_POWER_FAILURE.as_millis()).unwrap()
}

#[test]
fn complete_log_leads_if_the_last_copy_returns_without_its_folder() {
    guarded(&[Mutation::U1LostLogStaysInSync, Mutation::U1ShorterLog], || {
        let (mut world, acked) = stopped_in_turn(World::new(3).topic(3, 1), Loss::Folders);
        for broker in [2, 3, 1] {
            world.start_broker(broker);
            world.run(1_500);
        }
        world.ends_well();
        assert_eq!(world.values(1), [acked]);
    });
}

#[test]
fn election_waits_for_offline_replicas_if_the_last_copy_returns_first() {
    for loss in [Loss::Folders, Loss::Disk, Loss::Unsynced] {
        guarded(&[Mutation::U1OfflineNotAwaited], || {
            let (mut world, acked) = stopped_in_turn(World::new(3).topic(3, 1), loss);
            for broker in [1, 2] {
                world.start_broker(broker);
                world.run(3_000);
                assert!(!has_leader(&world), "{loss:?}: {:?}", world.record());
            }
            world.ends_well();
            assert_eq!(world.values(1), [acked]);
        });
    }
}

#[test]
fn wait_after_the_loss_of_a_disk_outlasts_five_minutes_and_a_restart() {
    let (mut world, acked) = stopped_in_turn(World::new(3).topic(3, 1), Loss::Disk);
    world.start_broker(1);
    world.run(1_500);
    world.kill(1, Loss::Nothing);
    world.start_broker(1);

    world.run(power_failure_wait() + 5_000);
    assert!(!has_leader(&world), "{:?}", world.record());
    world.ends_well();
    assert_eq!(world.values(1), [acked]);
}

#[test]
fn wait_after_a_power_failure_ends_after_five_minutes() {
    let mut world = World::new(2).topic(2, 1);
    let acked = world.acked(1);
    world.stop_broker(2);
    world.run(1_500);
    world.sync(1);
    world.kill(1, Loss::Unsynced);
    world.start_broker(1);

    world.run(power_failure_wait() - 1_000);
    assert!(!has_leader(&world), "{:?}", world.record());
    world.run(5_000);
    assert!(has_leader(&world), "{:?}", world.record());
    world.ends_well();
    assert_eq!(world.values(2), [acked]);
}

#[test]
fn unclean_election_does_not_wait_for_offline_replicas() {
    let (mut world, _) = stopped_in_turn(World::new(3).topic(3, 1).unclean(), Loss::Folders);
    world.start_broker(1);
    world.run(1_500);
    assert!(has_leader(&world) && world.nodes[&BrokerId(2)].process.is_none(), "{:?}", world.record());
    assert_eq!(world.settle(), Ok(()));
}
