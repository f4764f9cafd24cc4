//! Tests of the harness: scripted behaviour of a healthy cluster.

use ketcd_base::types::Offset;

use super::message::ClientResponse;
use super::node::Loss;
use super::world::World;

#[test]
fn committed_record_is_on_next_leader() {
    let mut world = World::new(3).topic(3, 2);
    let op = world.produce(1, true);
    world.run(60);
    assert!(world.is_acked(op));
    world.kill(1, Loss::Nothing);
    world.run(400);
    assert_eq!(world.leader(), Some(2));
    assert_eq!(world.isr(), [2, 3]);
    assert_eq!(world.settle(), Ok(()));
    assert_eq!(world.replica(1).log.values, [op]);
}

#[test]
fn graceful_stop_hands_over_leadership_and_keeps_data_intact() {
    let mut world = World::new(3).topic(3, 2);
    world.stop_broker(1);
    world.run(1_000);
    assert_eq!(world.leader(), Some(2));
    assert_eq!(world.isr(), [2, 3]);
    assert!(world.nodes[&ketcd_base::types::BrokerId(1)].process.is_none());
    assert!(world.nodes[&ketcd_base::types::BrokerId(1)].disk.marker.is_some());
    assert_eq!(world.settle(), Ok(()));
}

#[test]
fn last_known_leader_is_elected_when_all_replicas_lost_data() {
    let mut world = World::new(2).topic(2, 1);
    world.kill(2, Loss::Unsynced);
    world.run(1_500);
    assert_eq!(world.isr(), [1]);
    world.kill(1, Loss::Unsynced);
    world.run(1_500);
    world.start_broker(2);
    world.run(2_000);
    assert_ne!(world.leader(), Some(2), "an entry that may have all records blocks the election");
    assert_eq!(world.settle(), Ok(()));
}

/// N46: a restarted process does not continue to lead in its old epoch.
#[test]
fn restarted_leader_sends_new_ballot() {
    let mut world = World::new(3).topic(3, 2);
    let epoch = world.record().leader_epoch;
    world.kill(1, Loss::Nothing);
    world.start_broker(1);
    world.run(400);
    assert!(world.record().leader_epoch > epoch);
    assert!(world.leader_core(1).is_none_or(|core| core.epoch > epoch));
    assert_eq!(world.settle(), Ok(()));
}

#[test]
fn synced_records_survive_power_failure_of_all_brokers() {
    let mut world = World::new(3).topic(3, 2);
    let op = world.produce(1, true);
    world.run(300);
    assert!(world.is_acked(op));
    for broker in 1..=3 {
        world.sync(broker);
    }
    for broker in 1..=3 {
        world.kill(broker, Loss::Unsynced);
    }
    assert_eq!(world.settle(), Ok(()));
    let leader = world.leader().unwrap();
    let read = world.read(leader, 0, None);
    world.run(50);
    let first = Offset::ZERO;
    assert_eq!(world.respond(read), Some(&ClientResponse::Read { from: first, values: vec![op] }));
}
