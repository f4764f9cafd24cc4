//! Links between brokers break, or one broker loses etcd (rules L12, L14, L15, L16, L17).

use ketcd_base::types::BrokerId;
use ketcd_base::types::mutation::Mutation;

use super::super::message::ApiError;
use super::super::node::Loss;
use super::super::process::{LAG_MAX, LINK_TIMEOUT, TICK};
use super::super::world::{Event, World};
use super::{changes_partition, fetched_by, guarded};

/// Long enough to find a broken link and to hear from the other brokers.
const REACTION: u64 = LINK_TIMEOUT + 2 * TICK + 20;
const _: () = assert!(REACTION < LAG_MAX - 50, "a follower must not leave because it lags");

/// Broker 1 leads, and all replicas have one record.
fn cluster(replicas: i32, min_isr: usize) -> World {
    let mut world = World::new(3).with_probes().topic(replicas, min_isr);
    world.run(TICK);
    world.acked(1);
    world
}

#[test]
fn follower_with_a_broken_link_leaves_early() {
    let mut world = cluster(3, 2);
    world.cut(3, 1);
    let op = world.produce(1, true);
    world.run(REACTION);
    assert_eq!((world.leader(), world.isr(), world.is_acked(op)), (Some(1), vec![1, 2], true));
    world.ends_well();
}

#[test]
fn paused_follower_does_not_leave_early() {
    let mut world = cluster(3, 2);
    world.nodes.get_mut(&BrokerId(3)).unwrap().paused = true;
    world.produce(1, true);
    world.run(REACTION);
    assert_eq!(world.isr(), [1, 2, 3]);
    world.ends_well();
}

#[test]
fn leader_with_one_follower_neither_removes_it_early_nor_hands_over() {
    guarded(&[Mutation::L14BelowTwo], || {
        for min_isr in [1, 2] {
            let mut world = cluster(2, min_isr);
            world.cut_off(1);
            world.produce(1, true);
            world.run(REACTION);
            assert_eq!((world.leader(), world.isr()), (Some(1), vec![1, 2]));
            world.ends_well();
        }
    });
}

#[test]
fn leader_that_could_go_on_alone_hands_over_unless_that_may_lose_records() {
    for acks_all in [true, false] {
        let mut world = cluster(3, 1);
        world.cut_off(1);
        world.produce(1, acks_all);
        world.run(REACTION);
        assert_eq!(world.leader(), Some(if acks_all { 2 } else { 1 }));
        world.ends_well();
    }
}

#[test]
fn follower_stays_while_the_other_one_has_not_responded() {
    guarded(&[Mutation::L14NotResponded], || {
        let mut world = cluster(3, 2);
        world.cut(3, 1);
        world.nodes.get_mut(&BrokerId(2)).unwrap().paused = true;
        world.produce(1, true);
        world.run(REACTION);
        assert_eq!(world.isr(), [1, 2, 3]);
        world.ends_well();
    });
}

/// Breaks the link between brokers 1 and 3 ten times. Returns how often a write had to wait for that.
fn flap(world: &mut World) -> usize {
    let mut stops = 0;
    for _ in 0..10 {
        world.cut_both(1, 3);
        let op = world.produce(1, true);
        world.run(20);
        stops += usize::from(!world.is_acked(op));
        world.run(REACTION);
        world.mend_both(1, 3);
        world.run(600);
    }
    stops
}

#[test]
fn link_that_flaps_stops_writes_only_until_the_pause_is_long_enough() {
    guarded(&[Mutation::L14NoPause], || {
        let mut world = cluster(3, 2);
        assert!(flap(&mut world) <= 3);
        world.ends_well();
    });
}

#[test]
fn follower_joins_during_its_pause_if_the_isr_needs_it() {
    let mut world = cluster(3, 2);
    flap(&mut world);
    assert_eq!(world.isr(), [1, 2]);

    world.kill(2, Loss::Nothing);
    world.run(TICK);
    assert_eq!(world.isr(), [1, 3]);
    world.ends_well();
}

#[test]
fn leader_without_followers_hands_over_and_is_removed_by_its_successor() {
    let mut world = cluster(3, 2);
    world.cut_off(1);
    world.run(REACTION);
    assert_eq!((world.leader(), world.isr()), (Some(2), vec![2, 3]));
    world.acked(2);
    world.ends_well();
}

#[test]
fn leader_hands_over_when_its_links_break_one_after_the_other() {
    let mut world = cluster(3, 2);
    world.cut_both(1, 2);
    world.produce(1, true);
    world.run(REACTION);
    world.cut_both(1, 3);
    world.run(2 * REACTION);
    assert_eq!((world.leader(), world.isr()), (Some(3), vec![2, 3]));
    world.ends_well();
}

#[test]
fn leader_refuses_acks_1_from_its_decision_to_hand_over() {
    guarded(&[Mutation::L15TakesRecords], || {
        let mut world = cluster(3, 2);
        world.hold(|event| changes_partition(event, 1));
        world.cut_off(1);
        world.run(REACTION);
        let op = world.produce(1, false);
        world.run(20);
        assert_eq!((world.leader(), world.refusal(op)), (Some(1), Some(ApiError::NotLeader)));
        world.ends_well();
    });
}

#[test]
fn leader_that_handed_over_to_followers_without_power_leads_again_with_all_records() {
    guarded(&[Mutation::L15LeavesIsr], || {
        let mut world = cluster(3, 2);
        let records = world.values(1).to_vec();
        for follower in [2, 3] {
            world.unsynced(follower);
            world.kill(follower, Loss::Unsynced);
        }
        world.run(REACTION);
        assert_eq!(world.leader(), Some(2));

        world.run(2_000);
        world.ends_well();
        assert_eq!(world.values(2), records);
        assert_eq!(world.record().unclean_epoch, None, "it was elected from the ISR");
    });
}

#[test]
fn leadership_goes_round_once_if_all_links_are_broken() {
    guarded(&[Mutation::L15Repeats], || {
        let mut world = cluster(3, 2);
        let epoch = world.record().leader_epoch.get();
        world.cut_off(1);
        world.cut_off(2);
        world.run(REACTION);
        assert_eq!((world.leader(), world.record().leader_epoch.get()), (Some(1), epoch + 3));
        world.ends_well();
    });
}

/// All links break for `time`, and then only the one between brokers 2 and 3 comes back.
fn leave_broker_1_cut_off_after(world: &mut World, time: u64) {
    world.cut_off(1);
    world.cut_off(2);
    world.run(time);
    world.mend_both(2, 3);
    world.run(2 * time);
}

#[test]
fn leader_hands_over_again_when_the_others_reach_each_other_again() {
    for time in [500, 1_000, 2_000, 3_000, 5_000] {
        let mut world = cluster(3, 2);
        leave_broker_1_cut_off_after(&mut world, time);
        assert_eq!(world.isr(), [2, 3], "{time}");
        world.ends_well();
    }
}

#[test]
fn leader_does_not_hand_over_again_if_that_would_lose_records_with_acks_1() {
    let mut world = cluster(3, 2);
    world.produce(1, false);
    leave_broker_1_cut_off_after(&mut world, 1_000);
    assert_eq!((world.leader(), world.isr()), (Some(1), vec![1]));
    world.ends_well();
}

#[test]
fn follower_without_the_backlog_does_not_become_the_successor() {
    guarded(&[Mutation::L15LosesBacklog], || {
        let mut world = cluster(3, 2);
        world.hold(|event| fetched_by(event, 2).or(fetched_by(event, 3)).is_some());
        let backlog = world.produce(1, false);
        // The followers lag and leave the ISR. They go on to fetch at the high watermark, but must not join
        // there.
        while world.isr().len() > 1 {
            assert!(world.now < 5_000, "the followers stay in the ISR");
            world.run(1);
        }
        while world.isr().len() < 3 && world.now < 5_000 {
            world.run(1);
        }

        world.cut_off(1);
        world.run(REACTION);
        world.ends_well();
        assert!(world.values(2).contains(&backlog));
    });
}

#[test]
fn deposed_leader_sends_its_consumers_away_although_it_reaches_a_broker_of_its_zone() {
    let mut world = World::new(4).with_probes().topic(3, 2);
    for broker in [1, 4] {
        world.cut_etcd(broker);
        world.cut_both(broker, 2);
        world.cut_both(broker, 3);
    }
    world.run(2_000);

    let read = world.read(1, 0, None);
    world.run(20);
    assert_eq!(world.refusal(read), Some(ApiError::NotLeader));
    world.ends_well();
}

#[test]
fn deposed_leader_sends_its_consumers_away() {
    guarded(&[Mutation::L16IgnoresEpoch, Mutation::L16LeadsIsolated], || {
        for reaches_brokers in [true, false] {
            let mut world = cluster(3, 2);
            world.cut_etcd(1);
            if !reaches_brokers {
                world.cut_off(1);
            }
            world.run(2_000);

            let read = world.read(1, 0, None);
            world.run(20);
            assert_eq!((world.leader(), world.refusal(read)), (Some(2), Some(ApiError::NotLeader)));
            world.ends_well();
        }
    });
}

#[test]
fn leader_serves_while_etcd_is_down_for_all_also_after_it_was_isolated() {
    let mut world = cluster(3, 2);
    world.etcd.down = true;
    world.run(2_000);
    world.acked(1);

    world.cut_off(1);
    world.run(REACTION);
    assert!(world.leader_core(1).is_none());

    world.mend_both(1, 2);
    world.mend_both(1, 3);
    world.run(1_000);
    world.acked(1);
    world.ends_well();
}

#[test]
fn deposed_leader_refuses_acks_1_until_it_has_the_image_with_its_new_registration() {
    guarded(&[Mutation::L12BeforeImage], || {
        let mut world = World::new(3).topic(3, 2);
        world.cut_etcd(1);
        world.run(2_000);
        world.hold(|event| matches!(event, Event::Watch { node: BrokerId(1), .. }));
        world.mend_etcd(1);
        world.run(600);
        assert!(world.process(2).image.brokers.contains_key(&BrokerId(1)) && world.leader_core(1).is_some());

        let op = world.produce(1, false);
        world.run(20);
        assert_eq!(world.refusal(op), Some(ApiError::NotLeader));
        world.ends_well();
    });
}

#[test]
fn leader_whose_renewals_arrive_but_get_no_response_is_replaced() {
    let mut world = cluster(3, 2);
    world.net.no_answers.insert(BrokerId(1));
    world.run(1_400);
    assert_eq!(world.leader(), Some(2));
    world.ends_well();
}

#[test]
fn leader_keeps_its_session_if_it_is_the_last_to_reach_etcd_after_an_outage() {
    guarded(&[Mutation::L17ResignsWithAll], || {
        let mut world = cluster(3, 2);
        let leader = world.record().leader;
        world.etcd.down = true;
        world.cut_etcd(1);
        world.run(2_000);

        let now = world.now;
        world.etcd.up(now);
        world.run(400);
        world.ends_well();
        assert_eq!(world.record().leader, leader);
    });
}
