//! The decisions of a replica's life, as tables. The replica is on broker 2.

mod disk;
mod opening;
mod removal;
mod repair;

use super::*;
use crate::testing::{World, id, topic};

const ME: i32 = 2;
const NOW: Moment = Moment::from_secs(100);

/// A replica that follows, and has no fault.
fn condition<'a>(world: &'a World, config: &'a TopicConfig) -> Condition<'a> {
    Condition {
        at: world.image.at(topic(), 0),
        me: world.me(ME),
        rules: ElectionRules { min_insync_replicas: 1, unclean: false },
        reaches_etcd: true,
        leads: false,
        role_epoch: LeaderEpoch(0),
        offline: None,
        health: LogHealth::Works,
        has_failed_operation: false,
        fault: None,
        has_holes: false,
        config,
        is_tiered: false,
    }
}

/// A replica whose topic is older than the broker's process.
fn assignment<'a>(world: &'a World, config: &'a Arc<TopicConfig>) -> Assignment<'a> {
    Assignment {
        at: world.image.at(topic(), 0),
        me: id(ME),
        first_registration: ketcd_base::types::BrokerEpoch(world.revision + 1),
        config,
        is_internal: false,
        is_being_renamed: false,
        may_be_in_offline_dir: false,
        may_be_short: false,
    }
}

#[test]
fn replica_that_works_gets_no_timer_and_can_be_forgotten() {
    let (world, config) = (World::new(&[1, 2]), TopicConfig::default());
    for leads in [false, true] {
        let mut life = Life::hosted();
        assert_eq!(life.step(Event::Observed(Condition { leads, ..condition(&world, &config) }), NOW), []);
        assert!(life.can_be_forgotten());
    }
}
