//! Elections after brokers failed.

use ketcd_base::types::BrokerId;
use ketcd_base::types::mutation::Mutation;
use ketcd_metadata::keys::Key;

use super::super::keys;
use super::super::node::Loss;
use super::super::world::{Event, World};
use super::{changes_partition, guarded};

/// Scenario N11 (KIP-966).
#[test]
fn last_isr_member_is_not_elected_after_losing_records() {
    guarded(
        &[Mutation::U2NoElr, Mutation::B2Ignored, Mutation::L3NoMinIsr, Mutation::U1UnknownIgnored],
        || {
            let mut world = World::new(3).topic(3, 2);
            let acked = world.acked(1);
            world.kill(3, Loss::Nothing);
            world.run(300);
            world.kill(2, Loss::Nothing);
            let alone = world.produce(1, true);
            world.run(300);
            assert_eq!((world.isr(), world.elr()), (vec![1], vec![2]));
            assert!(!world.is_acked(alone));
            world.unsynced(1);
            world.kill(1, Loss::Unsynced);
            world.start_broker(1);
            world.run(3_000);
            assert!(world.process(1).held().is_some());
            assert_eq!(
                (world.record().leader_epoch.get(), world.breach()),
                (0, None),
                "2 may have all records"
            );
            world.start_broker(2);
            world.run(1_500);
            assert_eq!(world.leader(), Some(2));
            world.ends_well();
            assert_eq!(world.values(1), [acked]);
        },
    );
}

/// Scenario N12 (KIP-966).
#[test]
fn intact_elr_member_is_elected_after_all_isr_members_lost_records() {
    guarded(
        &[Mutation::U1UnknownIgnored, Mutation::U1LastKnownFirst, Mutation::U2NoElr, Mutation::B2Ignored],
        || {
            let mut world = World::new(3).topic(3, 3);
            let acked = world.acked(1);
            world.kill(3, Loss::Nothing);
            world.run(300);
            assert_eq!((world.isr(), world.elr()), (vec![1, 2], vec![3]));
            for broker in [1, 2] {
                world.unsynced(broker);
                world.kill(broker, Loss::Unsynced);
            }
            world.run(1_500);
            world.start_broker(1);
            world.start_broker(2);
            world.run(1_500);
            assert_eq!(
                (world.record().leader_epoch.get(), world.breach()),
                (0, None),
                "3 is away and may come back"
            );
            // It is back and registered, but idle: its entry still counts.
            world.start_broker(3);
            let live = keys().bytes(&Key::BrokerLive(BrokerId(3)));
            while !world.etcd.state.keys.contains_key(&live) {
                assert!(world.step(world.now + 1_000));
            }
            world.cut_etcd(3);
            world.run(400);
            assert_eq!((world.record().leader_epoch.get(), world.breach()), (0, None), "3 has everything");
            world.mend_etcd(3);
            world.run(1_500);
            assert_eq!(world.leader(), Some(3));
            world.ends_well();
            assert_eq!(world.values(1), [acked]);
        },
    );
}

/// Scenario N19.
#[test]
fn paused_leader_does_not_acknowledge_waiting_produces_after_it_resumes() {
    guarded(&[Mutation::L11LateAck, Mutation::E6NoDeadline], || {
        let mut world = World::new(3).topic(3, 2);
        world.acked(1);
        world.cut(1, 2);
        world.cut(1, 3);
        let parked: Vec<u64> = (0..200).map(|_| world.produce(1, true)).collect();
        world.run(10);
        world.pause(BrokerId(1));
        world.run(2_700);
        assert_eq!(world.leader(), Some(2));
        // A client keeps its connection, and the leader does not learn of its replacement.
        world.cut_etcd(1);
        let late = world.produce(1, false);
        let late_all = world.produce(1, true);
        world.resume(BrokerId(1));
        world.run(300);
        world.net = Default::default();
        for _ in 0..260 {
            world.produce(2, true);
            world.run(4);
        }
        world.run(500);
        assert_eq!(world.breach(), None);
        assert!(parked.iter().chain([&late, &late_all]).all(|op| !world.is_acked(*op)));
        world.ends_well();
    });
}

/// Scenario N24 (etcd #15247).
#[test]
fn simultaneous_end_of_all_leases_causes_no_unclean_election() {
    guarded(&[Mutation::U2NoElr, Mutation::U1UnknownIgnored, Mutation::B2Ignored], || {
        let mut world = World::new(3).topic(3, 2);
        let acked = world.acked(1);
        for broker in 1..=3 {
            world.end_session(broker);
        }
        for broker in 2..=3 {
            world.cut_etcd(broker);
        }
        world.run(600);
        assert_eq!((world.leader(), world.isr(), world.elr()), (Some(1), vec![1], vec![2, 3]));
        // The broker that came back first loses its unsynced records.
        world.unsynced(1);
        world.kill(1, Loss::Unsynced);
        world.start_broker(1);
        world.run(3_000);
        assert_eq!(world.breach(), None);
        world.ends_well();
        assert_eq!(
            (world.values(1), world.checker().counters.cuts),
            (&[acked][..], 0),
            "no unclean election"
        );
    });
    // All brokers come back intact: no operator has to act.
    let mut world = World::new(3).topic(3, 2);
    let acked = world.acked(1);
    for broker in 1..=3 {
        world.end_session(broker);
    }
    world.run(1_500);
    assert_eq!(
        (world.leader().is_some(), world.isr(), world.checker().counters.cuts),
        (true, vec![1, 2, 3], 0)
    );
    world.ends_well();
    assert_eq!(world.values(3), [acked]);
}

/// Scenario N42.
#[test]
fn absent_intact_follower_blocks_election_of_last_known_leader() {
    guarded(&[Mutation::U1UnknownIgnored, Mutation::U2NoElr], || {
        let mut world = World::new(2).topic(2, 2);
        let acked = world.acked(1);
        world.cut_etcd(2);
        world.end_session(2);
        world.run(300);
        assert_eq!((world.isr(), world.elr()), (vec![1], vec![2]));
        world.unsynced(1);
        world.kill(1, Loss::Unsynced);
        world.start_broker(1);
        world.run(3_000);
        assert_eq!((world.record().leader_epoch.get(), world.breach()), (0, None));
        world.mend_etcd(2);
        world.run(1_500);
        assert_eq!(world.leader(), Some(2));
        world.ends_well();
        assert_eq!(world.values(1), [acked]);
    });
}

#[test]
fn most_complete_log_wins_after_a_power_failure_of_all_replicas() {
    guarded(&[Mutation::U1ShorterLog], || {
        let mut world = World::new(3).topic(3, 2);
        let acked = world.acked(1);
        world.unsynced(1);
        for replica in world.process_mut(3).replicas.values_mut() {
            replica.log.synced = replica.log.values.len();
        }
        (1..=3).for_each(|broker| world.kill(broker, Loss::Unsynced));
        world.run(1_500);

        (1..=3).for_each(|broker| world.start_broker(broker));
        world.run(3_000);
        world.ends_well();
        assert_eq!(world.values(1), [acked]);
    });
}

/// Scenario N44.
#[test]
fn ballot_on_stale_image_keeps_no_broker_that_lost_data() {
    guarded(&[Mutation::E10NoIntact], || {
        let mut world = World::new(3).topic(3, 2);
        world.acked(1);
        world.hold(|event| changes_partition(event, 2) || changes_partition(event, 3));
        world.kill(1, Loss::Nothing);
        world.run(20);
        assert!(!world.held.is_empty(), "2's ballot is on its way, with 3 in sync");
        world.unsynced(3);
        world.cut_both(2, 3);
        world.kill(3, Loss::IoError);
        world.start_broker(3);
        world.run(400);
        assert!(world.process(3).held().is_some());
        world.release();
        world.run(100);
        assert_eq!(world.breach(), None);
        world.ends_well();
    });
}

/// Scenario N46.
#[test]
fn restarted_leader_does_not_continue_in_its_old_epoch() {
    guarded(&[Mutation::E3LeadsOn], || {
        for loss in [Loss::Nothing, Loss::IoError] {
            let mut world = World::new(2).topic(2, 1);
            world.acked(1);
            // The other brokers see neither its port refuse nor its session end.
            world.cut_both(1, 2);
            world.hold(|event| matches!(event, Event::Watch { node: BrokerId(2), .. }));
            world.unsynced(1);
            world.kill(1, loss);
            world.start_broker(1);
            world.run(700);
            assert!(world.process(1).held().is_some());
            assert_eq!(world.breach(), None);
            let epoch = i32::from(loss == Loss::Nothing);
            assert_eq!(world.record().leader_epoch.get(), epoch, "it is elected again if it lost nothing");
            world.ends_well();
            assert_eq!(world.record().leader_epoch.get(), 1);
        }
    });
}
