//! etcd is restored from a backup (rule E13). For blocks of producer ids (rule T11) see
//! [`super::super::transactions`].

use ketcd_base::types::BrokerId;
use ketcd_base::types::mutation::Mutation;

use super::super::message::ApiError;
use super::super::node::Loss;
use super::super::world::World;
use super::guarded;

/// Broker 2 leads and has acknowledged records in an epoch that the restored etcd lacks: there, 1 leads in
/// the previous epoch.
fn led_in_an_epoch_that_is_forgotten() -> (World, Vec<u64>) {
    let mut world = World::new(3).topic(3, 2);
    let mut acked = vec![world.acked(1)];
    world.backup();
    for from in [1, 2, 1, 2, 1, 2, 1, 2, 1] {
        world.moves_from(from);
    }
    acked.extend([world.acked(2), world.acked(2)]);
    assert_eq!((world.leader(), world.record().leader_epoch.get()), (Some(2), 9));
    // Long enough for the disks to record the revision.
    world.run(600);
    world.restore();
    assert_eq!((world.leader(), world.record().leader_epoch.get()), (Some(1), 0));
    (world, acked)
}

/// Scenario N23.
#[test]
fn brokers_refuse_restored_etcd_until_operator_accepts_it() {
    guarded(&[Mutation::E13Believes, Mutation::E13NotRaised], || {
        let (mut world, acked) = led_in_an_epoch_that_is_forgotten();
        world.run(2_000);
        let leader_only = world.produce(2, false);
        world.run(20);
        assert_eq!(world.refusal(leader_only), Some(ApiError::NotLeader), "another broker may lead by now");
        // After a restart they still refuse.
        for broker in 1..=3 {
            world.kill(broker, Loss::Nothing);
        }
        for broker in 1..=3 {
            world.start_broker(broker);
        }
        world.run(3_000);
        assert_eq!((world.record().leader_epoch.get(), world.breach()), (0, None), "epoch 1 was used before");
        assert!((1..=3).all(|broker| world.process(broker).held().is_none()));
        // An operator accepts the restore. The backup lacks nothing that matters, so no record is lost.
        for broker in 1..=3 {
            world.accept(BrokerId(broker));
        }
        world.ends_well();
        assert!(world.record().leader_epoch.get() > 1_000, "{:?}", world.record());
        assert!((1..=3).all(|broker| world.values(broker) == acked));
    });
}

/// Scenario N23. The disks do not record the revision, as if a snapshot was restored with a higher one.
#[test]
fn logs_elect_the_leader_if_no_broker_detects_the_restore() {
    guarded(&[Mutation::E13OldIsr], || {
        let (mut world, acked) = led_in_an_epoch_that_is_forgotten();
        for broker in 1..=3 {
            world.kill(broker, Loss::Nothing);
            world.nodes.get_mut(&BrokerId(broker)).unwrap().disk.highest = i64::MAX;
        }
        for broker in 1..=3 {
            world.start_broker(broker);
            world.process_mut(broker).knows_no_revision();
        }
        world.run(3_000);
        assert!(world.record().leader_epoch.get() > 1_000, "{:?}", world.record());
        assert_eq!(world.breach(), None);
        world.ends_well();
        assert!((1..=3).all(|broker| world.values(broker) == acked));
    });
}

/// Scenario N23. In the backup, the broker that starts first is in sync, but it lacks an acknowledged record.
#[test]
fn most_complete_log_leads_after_a_restore() {
    guarded(&[Mutation::E13NotRaised, Mutation::E13OldIsr], || {
        let mut world = World::new(2).topic(2, 1);
        let both = world.acked(1);
        world.moves_from(1);
        world.moves_from(2);
        world.run(100);
        world.backup();
        world.falls_behind(2, 1);
        assert_eq!((world.isr(), world.record().leader_epoch.get()), (vec![1], 2));
        // 1 starts another epoch and acknowledges a record that no other broker has.
        world.kill(1, Loss::Nothing);
        world.start_broker(1);
        world.run(1_000);
        assert_eq!((world.leader(), world.record().leader_epoch.get()), (Some(1), 3));
        let alone = world.acked(1);
        world.kill(1, Loss::Nothing);
        world.restore();
        assert_eq!(world.isr(), [1, 2]);
        world.accept(BrokerId(2));
        world.run(3_000);
        assert!(world.leader_core(2).is_none(), "it waits for the log of 1");
        world.accept(BrokerId(1));
        assert_eq!(world.settle(), Ok(()));
        assert_eq!(world.values(1), world.values(2));
        assert!([both, alone].iter().all(|value| world.values(1).contains(value)));
        assert_eq!(world.checker().counters.acked_lost, 0);
    });
}
