//! Registrations of brokers, and what they prove.

use ketcd_base::types::BrokerId;
use ketcd_base::types::mutation::Mutation;
use ketcd_metadata::keys::Key;

use super::super::etcd::Request;
use super::super::keys;
use super::super::node::Loss;
use super::super::world::{Event, World};
use super::guarded;

/// Scenario N9 (KIP-903).
#[test]
fn registration_reports_data_that_may_be_lost() {
    guarded(&[Mutation::B2Ignored], || {
        let mut world = World::new(2).topic(2, 2);
        let acked = world.acked(1);
        world.cut_both(1, 2);
        world.unsynced(2);
        world.kill(2, Loss::Unsynced);
        world.start_broker(2);
        world.run(2_000);
        assert!(world.process(2).held().is_some());
        assert_eq!((world.isr(), world.elr(), world.breach()), (vec![1], vec![], None));
        world.ends_well();
        assert_eq!(world.values(2), [acked]);
    });
}

#[test]
fn late_registration_does_not_report_data_loss_of_a_later_process() {
    let mut world = World::new(2).topic(2, 2);
    let acked = world.acked(1);
    // A process whose data may be lost sends its registration, and ends before etcd gets it.
    world.kill(2, Loss::IoError);
    world.hold(|event| {
        matches!(event, Event::Request { node: BrokerId(2), request: Request::Register { .. }, .. })
    });
    world.start_broker(2);
    world.run(100);
    world.kill(2, Loss::Nothing);
    let late = std::mem::take(&mut world.held);
    world.release();
    world.start_broker(2);
    world.run(2_000);
    assert_eq!(world.isr(), [1, 2], "it has registered and caught up");
    let intact = keys().bytes(&Key::BrokerIntact(BrokerId(2)));
    let known = world.etcd.changed(&intact);
    // The broker ID is free for a moment.
    world.end_session(2);
    for event in late {
        world.at(world.now, event);
    }
    world.run(1);
    assert_eq!(world.etcd.changed(&intact), known, "its data still counts as intact (rule B2)");
    world.ends_well();
    assert_eq!(world.values(2), [acked]);
}

/// Scenario N13.
#[test]
fn broker_that_restarts_within_its_lease_registers_again() {
    guarded(&[Mutation::E3Aba], || {
        let mut world = World::new(2).topic(2, 2);
        world.acked(1);
        // The other brokers get no fetches from it, and do not see its port refuse.
        world.cut_both(1, 2);
        world.hold(|event| matches!(event, Event::Watch { node: BrokerId(1), .. }));
        world.unsynced(2);
        world.kill(2, Loss::IoError);
        world.start_broker(2);
        world.run(300);
        assert!(world.process(2).held().is_some(), "it ended its own old session (rule B7)");
        world.release();
        world.run(200);
        assert_eq!((world.isr(), world.breach()), (vec![1], None));
        world.ends_well();
    });
}

/// Scenario N40.
#[test]
fn copy_of_a_disk_neither_ends_nor_replaces_its_original() {
    guarded(&[Mutation::B7AnyLease, Mutation::B2Ignored], || {
        // The copy is on another host, or in another directory of a host that looks the same.
        for same_host in [false, true] {
            let mut world = World::new(2).topic(2, 2);
            world.acked(1);
            world.copy_disk(1, 9);
            let copy = BrokerId(9);
            let boot = world.nodes[&BrokerId(1)].boot;
            let there = world.nodes.get_mut(&copy).unwrap();
            there.boot = boot + u64::from(!same_host);
            let acked = world.acked(1);
            let epoch = world.process(1).me;
            world.start(copy);
            if same_host {
                world.process_mut(9).named_as(1);
            }
            // The copy waits as long as the original is registered. The original does not notice.
            world.run(3_000);
            assert!(world.process(9).held().is_none());
            assert!(world.process(1).held().is_some());
            assert_eq!((world.process(1).me, world.leader(), world.isr()), (epoch, Some(1), vec![1, 2]));
            // The original is gone, and the copy takes the broker ID: its records may be outdated (rule B4).
            world.kill(1, Loss::Nothing);
            world.run(2_500);
            assert!(world.process(9).held().is_some());
            assert_eq!((world.leader(), world.isr(), world.elr()), (Some(2), vec![2], vec![]));
            assert_eq!(world.breach(), None);
            world.kill(9, Loss::Nothing);
            world.start_broker(1);
            world.run(1_000);
            world.nodes.remove(&copy);
            world.ends_well();
            assert!(world.values(1).contains(&acked));
        }
    });
}

/// Scenario N45.
#[test]
fn start_without_registration_does_not_prove_intact_data() {
    guarded(&[Mutation::B2ProofEarly], || {
        let mut world = World::new(2).topic(2, 2);
        let acked = world.acked(1);
        world.cut_both(1, 2);
        world.unsynced(2);
        world.kill(2, Loss::Unsynced);
        world.cut_etcd(2);
        world.start_broker(2);
        world.run(300);
        world.kill(2, Loss::Nothing);
        world.mend_etcd(2);
        world.start_broker(2);
        world.run(2_500);
        assert!(world.process(2).held().is_some());
        assert_eq!((world.elr(), world.breach()), (vec![], None), "its old entry does not count");
        world.ends_well();
        assert_eq!(world.values(2), [acked]);
        assert!(world.nodes[&BrokerId(2)].lost_in_life.is_none());
    });
}
