//! Diverging logs: fetches, divergence, truncation.

use ketcd_base::types::mutation::Mutation;
use ketcd_base::types::{LeaderEpoch, Offset};

use super::super::message::{ApiError, Body, ClientResponse};
use super::super::node::Loss;
use super::super::world::World;
use super::{fetch_of, fetched_by, guarded, tells_high_watermark};

/// Scenario N2 (KIP-101).
#[test]
fn follower_with_stale_high_watermark_keeps_its_records() {
    guarded(&[Mutation::F2ToHighWatermark], || {
        let mut world = World::new(2).topic(2, 2);
        world.hold(|event| tells_high_watermark(event, 2, 1));
        world.acked(1);
        assert_eq!((world.values(2).len(), world.replica(2).high_watermark.get()), (1, 0));
        // Broker 2 leads without hearing from others, and follows again. Its epoch has no record, so it
        // truncates to its own log end.
        world.cut(1, 2);
        world.moves_from(1);
        assert_eq!(world.leader(), Some(2));
        assert_eq!(world.replica(2).high_watermark.get(), 0);
        world.moves_from(2);
        assert_eq!(world.leader(), Some(1));
        world.mend(1, 2);
        world.release();
        world.run(400);
        assert_eq!((world.values(2).len(), world.breach()), (1, None));
        world.ends_well();
    });
}

/// Scenario N3 (KIP-101).
#[test]
fn replicas_with_different_records_at_one_offset_become_equal() {
    guarded(&[Mutation::L10NoDivergence, Mutation::F2OneRound, Mutation::F2ToHighWatermark], || {
        let mut world = World::new(2).topic(2, 1).unclean();
        let both = world.acked(1);
        world.acked(1);
        world.run(30);
        for replica in world.process_mut(2).replicas.values_mut() {
            replica.log.synced = 1;
        }
        for replica in world.process_mut(1).replicas.values_mut() {
            replica.log.sync();
            replica.log.checkpoint = 2;
        }
        world.kill(1, Loss::Unsynced);
        world.kill(2, Loss::Unsynced);
        world.start_broker(2);
        world.run(3_000);
        assert_eq!((world.leader(), world.values(2)), (Some(2), &[both][..]), "an operator allowed it");
        let other = world.acked(2);
        world.start_broker(1);
        world.run(1_500);
        assert_eq!(world.settle(), Ok(()));
        assert_eq!(world.values(1), [both, other]);
    });
}

/// Scenario N4 (KIP-279).
#[test]
fn truncation_after_two_quick_failovers_takes_two_rounds() {
    guarded(&[Mutation::F2OneRound, Mutation::L10NoDivergence], || {
        let mut world = World::new(2).topic(2, 1).unclean();
        let both = world.acked(1);
        // 1 leads alone in epoch 0.
        world.cut(1, 2);
        world.produce(1, false);
        world.run(20);
        world.kill(1, Loss::Nothing);
        world.net = Default::default();
        world.run(1_500);
        // 2 leads alone in epoch 1.
        let second = world.produce(2, false);
        world.run(20);
        world.kill(2, Loss::Nothing);
        world.start_broker(1);
        world.run(2_500);
        // 1 leads alone again in epoch 2.
        assert_eq!(world.leader(), Some(1));
        world.produce(1, false);
        world.produce(1, false);
        world.run(20);
        world.kill(1, Loss::Nothing);
        world.start_broker(2);
        world.run(2_500);
        // 2 leads in epoch 3. Its log has no epoch 2.
        assert_eq!((world.leader(), world.record().leader_epoch), (Some(2), LeaderEpoch(3)));
        let last = world.produce(2, false);
        world.run(20);
        world.start_broker(1);
        world.run(1_000);
        assert_eq!(world.settle(), Ok(()));
        assert_eq!(world.values(1), [both, second, last]);
        assert!(world.checker().counters.truncations >= 2);
    });
}

/// Scenario N5 (KIP-320).
#[test]
fn answer_from_leader_of_another_epoch_truncates_nothing() {
    guarded(&[Mutation::F1OtherEpoch], || {
        let mut world = World::new(3).topic(3, 2);
        world.acked(1);
        // 1 has two records that no other broker has, and then follows.
        world.cut(1, 2);
        world.cut(1, 3);
        world.produce(1, false);
        world.produce(1, false);
        world.run(10);
        world.hold(|event| {
            fetched_by(event, 1).is_some_and(|fetched| {
                fetched.epoch == LeaderEpoch(1) && matches!(fetched.body, Body::Diverging { .. })
            })
        });
        world.process_mut(1).draining = true;
        world.run(100);
        assert_eq!(world.leader(), Some(2));
        world.mend(1, 2);
        world.mend(1, 3);
        world.run(500);
        assert!(!world.held.is_empty(), "the answer of 2 with the diverging epoch is held back");
        // In the next epoch 1 truncates by the answer of leader 3, and continues.
        world.moves_from(2);
        assert_eq!(world.leader(), Some(3));
        world.run(400);
        let more = [world.acked(3), world.acked(3)];
        world.run(200);
        assert!(world.values(1).ends_with(&more));
        world.release();
        world.run(100);
        assert!(world.values(1).ends_with(&more));
        assert_eq!(world.breach(), None);
        world.ends_well();
    });
}

/// Scenario N6 (KIP-320).
#[test]
fn fetch_with_older_leader_epoch_does_not_advance_high_watermark() {
    guarded(&[Mutation::L8NoEpochCheck], || {
        let mut world = World::new(3).topic(3, 2);
        world.acked(1);
        world.cut(1, 2);
        world.hold(|event| {
            fetch_of(event, 3)
                .is_some_and(|fetch| fetch.epoch == LeaderEpoch(0) && fetch.position.offset.get() == 2)
        });
        world.produce(1, false);
        world.run(20);
        assert_eq!((world.values(3).len(), world.held.len()), (2, 1));
        // 2 leads and lacks the record; 3 is cut off, and 1 does not fetch. Then 1 leads again.
        world.hold(|event| fetch_of(event, 1).is_some());
        world.moves_from(1);
        assert_eq!((world.leader(), world.values(3).len(), world.values(1).len()), (Some(2), 1, 2));
        world.mend(1, 2);
        world.cut_both(1, 3);
        world.moves_from(2);
        assert_eq!((world.leader(), world.values(2).len()), (Some(1), 2));
        world.release();
        world.run(200);
        assert_eq!((world.replica(1).high_watermark.get(), world.breach()), (1, None), "3 lacks the record");
        world.ends_well();
    });
}

/// Scenario N6 (KIP-320).
#[test]
fn fetch_with_older_broker_epoch_does_not_advance_high_watermark() {
    guarded(&[Mutation::L3NoReplicaEpoch], || {
        let mut world = World::new(3).topic(3, 2);
        world.hold(|event| fetch_of(event, 3).is_some_and(|fetch| fetch.position.offset.get() == 1));
        world.produce(1, true);
        world.run(20);
        assert_eq!(world.held.len(), 1);
        world.unsynced(3);
        world.cut_off(3);
        world.kill(3, Loss::IoError);
        world.start_broker(3);
        world.run(600);
        assert_eq!((world.isr(), world.values(3)), (vec![1, 2], &[][..]));
        world.release();
        world.run(100);
        assert_eq!((world.isr(), world.breach()), (vec![1, 2], None));
        world.ends_well();
    });
}

/// Scenario N18 (KIP-392).
#[test]
fn consumer_that_reads_on_after_failover_does_not_get_out_of_range() {
    guarded(&[Mutation::C3OutOfRange], || {
        let mut world = World::new(3).topic(3, 2);
        world.acked(1);
        world.run(50);
        world.hold(|event| tells_high_watermark(event, 2, 2) || tells_high_watermark(event, 3, 2));
        let last = world.acked(1);
        // A follower has the record but does not know yet that it is committed.
        let follower = world.read(2, 1, None);
        let leader = world.read(1, 1, None);
        world.run(20);
        let first = Offset::new(1).unwrap();
        assert_eq!(world.respond(follower), Some(&ClientResponse::Read { from: first, values: vec![] }));
        assert_eq!(world.respond(leader), Some(&ClientResponse::Read { from: first, values: vec![last] }));
        world.kill(1, Loss::Nothing);
        world.hold(|event| fetch_of(event, 3).is_some());
        world.run(200);
        assert_eq!((world.leader(), world.replica(2).high_watermark.get()), (Some(2), 1));
        // No records exist between the high watermark and the end of the log yet. The consumer must not reset
        // its offset.
        let on = world.read(2, 2, None);
        world.run(20);
        let next = Offset::new(2).unwrap();
        assert_eq!(world.respond(on), Some(&ClientResponse::Read { from: next, values: vec![] }));
        assert_eq!(world.breach(), None);
        world.ends_well();
    });
}

/// Scenario N18 (KIP-392).
#[test]
fn lagging_follower_sends_consumer_back_to_leader() {
    guarded(&[Mutation::C3OutOfRange], || {
        let mut world = World::new(3).topic(3, 2);
        let first = world.acked(1);
        world.run(50);
        world.falls_behind(3, 1);
        world.acked(1);
        // The follower lacks some records that the consumer has read at the leader. The records that it has
        // are equal.
        let beyond = world.read(3, 3, None);
        let at_the_end = world.read(3, 1, None);
        let below = world.read(3, 0, None);
        let in_sync = world.read(2, 0, None);
        world.run(20);
        assert_eq!(world.refusal(beyond), Some(ApiError::OffsetNotAvailable));
        assert_eq!(world.refusal(at_the_end), Some(ApiError::OffsetNotAvailable));
        let read = ClientResponse::Read { from: Offset::ZERO, values: vec![first] };
        assert_eq!(world.respond(below), Some(&read));
        assert!(
            matches!(world.respond(in_sync), Some(ClientResponse::Read { values, .. }) if values[0] == first)
        );
        assert_eq!(world.breach(), None);
        world.ends_well();
    });
}

/// Scenario N17 (KIP-207).
#[test]
fn latest_offset_is_not_returned_before_it_is_known() {
    guarded(&[Mutation::C2Early], || {
        let mut world = World::new(3).topic(3, 2);
        world.acked(1);
        world.run(50);
        world.hold(|event| tells_high_watermark(event, 2, 2) || tells_high_watermark(event, 3, 2));
        world.acked(1);
        let before = world.latest(1, None);
        world.run(20);
        assert!(world.respond(before).is_some());
        world.kill(1, Loss::Nothing);
        world.hold(|event| fetch_of(event, 3).is_some());
        world.run(200);
        assert_eq!((world.leader(), world.replica(2).high_watermark.get()), (Some(2), 1));
        let after = world.latest(2, None);
        world.run(20);
        assert_eq!((world.refusal(after), world.breach()), (Some(ApiError::OffsetNotAvailable), None));
        world.ends_well();
    });
}
