//! The in-sync set, and which replicas must have a record before it is committed.

use ketcd_base::types::BrokerId;
use ketcd_base::types::mutation::Mutation;

use super::super::controller::AdminRequest;
use super::super::message::ApiError;
use super::super::node::Loss;
use super::super::world::{Event, World};
use super::{changes_partition, fetched_by, guarded, tells_high_watermark};

/// Broker 3 is about to stop and has left the ISR. It does not notice that, and keeps fetching.
fn stops_and_fetches_on(world: &mut World) {
    world.stop_broker(3);
    while world.isr().len() == 3 {
        if world.process(1).image.brokers[&BrokerId(3)].stopping {
            world.cut_etcd(3);
        }
        let next = world.now + 1;
        world.step(next);
    }
}

/// Scenario N1 (Jepsen on Kafka, 2013).
#[test]
fn records_of_a_leader_without_followers_are_not_lost() {
    // min.insync.replicas = 1: records that it acknowledges alone are available again when it returns.
    guarded(&[Mutation::U1Unclean], || {
        let mut world = World::new(3).topic(3, 1);
        world.cut_off(1);
        let first = world.produce(1, true);
        world.run(900);
        assert_eq!((world.isr(), world.is_acked(first)), (vec![1], true));
        let alone = world.acked(1);
        world.kill(1, Loss::Nothing);
        world.run(3_000);
        assert_eq!(world.leader(), Some(1), "no other broker has the record");
        world.ends_well();
        assert_eq!(world.values(2), [first, alone]);
    });
    // min.insync.replicas = 2: the leader alone acknowledges nothing.
    guarded(&[Mutation::L7NoMinIsr], || {
        let mut world = World::new(3).topic(3, 2);
        world.cut_off(1);
        world.produce(1, false);
        world.run(900);
        assert_eq!((world.isr(), world.elr().is_empty()), (vec![1], false));
        let alone = world.produce(1, true);
        world.run(100);
        assert_eq!(world.refusal(alone), Some(ApiError::NotEnoughReplicas));
        world.ends_well();
    });
}

/// Scenario N7 (KIP-320).
#[test]
fn follower_below_epoch_start_does_not_join_isr_on_stale_high_watermark() {
    guarded(&[Mutation::L5BelowEpochStart], || {
        let mut world = World::new(3).topic(3, 2);
        let first = world.acked(1);
        world.run(50);
        // 3 has only the first record; 2 has all, but does not receive the new high watermark.
        world.hold(|event| tells_high_watermark(event, 2, 2));
        world.falls_behind(3, 1);
        assert_eq!((world.replica(1).high_watermark.get(), world.values(2).len()), (2, 2));
        assert_eq!(world.replica(2).high_watermark.get(), 1);
        world.kill(1, Loss::Nothing);
        world.hold(|event| fetched_by(event, 3).is_some());
        world.mend_both(2, 3);
        world.run(300);
        assert_eq!(world.leader(), Some(2));
        assert_eq!(world.values(3), [first], "it is at the high watermark that 2 knows");
        assert_eq!((world.isr(), world.breach()), (vec![2], None));
        world.ends_well();
        assert_eq!(world.values(3).len(), 2);
    });
}

/// Scenario N8 (KIP-966).
#[test]
fn follower_that_left_and_rejoined_isr_must_fetch_in_this_epoch() {
    guarded(&[Mutation::L5NotThisEpoch], || {
        let mut world = World::new(3).topic(3, 2);
        world.falls_behind(3, 1);
        world.acked(1);
        world.moves_from(1);
        assert_eq!(world.leader(), Some(2));
        world.run(300);
        assert_eq!((world.isr(), world.breach()), (vec![1, 2], None));
        world.ends_well();
    });
}

/// Scenario N9 (KIP-903).
#[test]
fn follower_that_lost_its_disk_is_not_added_to_isr() {
    guarded(&[Mutation::E4NoEpoch], || {
        let mut world = World::new(2).topic(2, 1);
        world.falls_behind(2, 1);
        world.acked(1);
        world.hold(|event| changes_partition(event, 1));
        world.mend_both(1, 2);
        while world.held.is_empty() {
            world.run(5);
        }
        world.kill(2, Loss::Disk);
        world.cut_both(1, 2);
        world.start_broker(2);
        world.run(2_000);
        assert!(world.process(2).held().is_some(), "a new registration without data");
        world.release();
        world.run(100);
        assert_eq!((world.isr(), world.breach()), (vec![1], None));
        world.ends_well();
    });
}

/// Scenario N10 (KIP-841).
#[test]
fn stopping_broker_is_not_added_back_to_isr() {
    guarded(&[Mutation::U5TakenBack], || {
        let mut world = World::new(3).topic(3, 2);
        world.acked(1);
        stops_and_fetches_on(&mut world);
        world.run(300);
        assert_eq!((world.isr(), world.breach()), (vec![1, 2], None));
        world.ends_well();
    });
}

/// Scenario N14 (KIP-497).
#[test]
fn proposed_isr_shrink_does_not_advance_high_watermark() {
    guarded(&[Mutation::L4ShrinkEarly], || {
        let mut world = World::new(3).topic(3, 2);
        world.hold(|event| changes_partition(event, 1));
        world.cut_off(3);
        let op = world.produce(1, true);
        world.run(1_500);
        assert!(!world.held.is_empty(), "the shrink is on its way");
        assert_eq!((world.isr(), world.is_acked(op), world.breach()), (vec![1, 2, 3], false, None));
        world.release();
        world.run(600);
        assert_eq!((world.isr(), world.is_acked(op)), (vec![1, 2], true));
        world.ends_well();
    });
}

/// Scenario N15 (KAFKA-12686).
#[test]
fn answer_to_isr_change_may_arrive_after_newer_image() {
    guarded(&[Mutation::L4OtherOutcome], || {
        let mut world = World::new(4).topic(3, 2);
        world.falls_behind(3, 1);
        world.acked(1);
        world.hold(|event| changes_partition(event, 1));
        world.mend_both(1, 3);
        while world.held.is_empty() {
            world.run(5);
        }
        world.cut_off(3);
        // Another broker changes the record in the same leader epoch. 1 sees that change before it gets its
        // answer.
        world.process_mut(2).wishes.push(AdminRequest::Reassign(0, [1, 2, 3, 4].map(BrokerId).to_vec()));
        world.run(120);
        assert_eq!(world.record().adding, [BrokerId(4)]);
        world.holds.clear();
        world.hold(|event| matches!(event, Event::Watch { node: BrokerId(1), .. }));
        let now = world.now;
        for event in std::mem::take(&mut world.held) {
            world.at(now, event);
        }
        world.run(30);
        world.produce(1, true);
        world.run(800);
        assert_eq!(world.breach(), None);
        world.ends_well();
    });
}

/// Scenario N16 (KAFKA-15021).
#[test]
fn follower_that_may_not_join_isr_does_not_hold_back_high_watermark() {
    guarded(&[Mutation::L3IneligibleHolds], || {
        let mut world = World::new(3).topic(3, 2);
        world.acked(1);
        let epoch = world.record().leader_epoch;
        stops_and_fetches_on(&mut world);
        world.run(200);
        world.cut(1, 3);
        let op = world.produce(1, true);
        world.run(60);
        assert!(world.is_acked(op), "{:?}", world.respond(op));
        assert_eq!(world.record().leader_epoch, epoch, "an ISR change is not a leader change (rule E1)");
        world.ends_well();
    });
}

/// Scenario N41.
#[test]
fn isr_change_without_answer_may_take_effect_later() {
    guarded(&[Mutation::E9UnknownIsRejected], || {
        let mut world = World::new(2).topic(2, 1);
        world.falls_behind(2, 1);
        world.acked(1);
        world.hold(|event| changes_partition(event, 1));
        world.mend_both(1, 2);
        while world.held.is_empty() {
            world.run(5);
        }
        world.cut_both(1, 2);
        assert_eq!(world.values(2).len(), 2);
        let second = world.produce(1, true);
        world.run(2_000);
        assert!(!world.is_acked(second), "2 may be in the ISR by now");
        world.release();
        world.run(50);
        assert_eq!(world.breach(), None);
        world.ends_well();
    });
}

#[test]
fn lower_min_insync_replicas_takes_effect_once_elr_is_empty() {
    guarded(&[Mutation::U2NoClear], || {
        let mut world = World::new(3).topic(3, 2);
        world.acked(1);
        world.kill(3, Loss::Nothing);
        world.run(300);
        world.kill(2, Loss::Nothing);
        world.run(300);
        assert_eq!((world.isr(), world.elr()), (vec![1], vec![2]));
        world.hold(|event| changes_partition(event, 1));
        world.configure(1);
        world.run(50);
        let alone = world.produce(1, true);
        world.run(50);
        assert!(!world.is_acked(alone), "2 may still be elected, and lacks it");
        world.release();
        world.run(200);
        assert_eq!((world.elr(), world.is_acked(alone)), (vec![], true));
        world.kill(1, Loss::Nothing);
        world.start_broker(2);
        world.run(3_000);
        assert_eq!(
            (world.record().leader_epoch.get(), world.breach()),
            (0, None),
            "no other broker has the record"
        );
        world.ends_well();
        assert!(world.values(2).contains(&alone));
    });
}

/// Scenario N43.
#[test]
fn isr_entry_that_may_have_lost_data_does_not_count_for_min_insync_replicas() {
    guarded(&[Mutation::U2RefutedCounts], || {
        let mut world = World::new(2).topic(2, 2);
        world.acked(1);
        world.hold(|event| changes_partition(event, 1));
        world.unsynced(2);
        world.kill(2, Loss::IoError);
        world.start_broker(2);
        world.run(500);
        assert_eq!(world.values(2).len(), 1, "the new process has caught up; the entry is still the old one");
        let op = world.produce(1, true);
        world.run(60);
        assert!(!world.is_acked(op), "one intact copy is too few");
        world.ends_well();
    });
}
