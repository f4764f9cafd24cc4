use super::*;

const LATER: Action = Action::WakeAt(Moment::from_secs(101));

#[test]
fn failing_replica_goes_offline_only_if_another_one_can_take_over() {
    let (shared, alone, config) = (World::new(&[1, 2]), World::new(&[2]), TopicConfig::default());
    let table = [
        // health, reason, also without etcd
        (LogHealth::NotWritten, OfflineReason::NotWritten, false),
        (LogHealth::Hangs, OfflineReason::Hangs, false),
        (LogHealth::NotOpened, OfflineReason::NotOpened, true),
        (LogHealth::Offline, OfflineReason::Offline, true),
    ];
    for (health, reason, also_without_etcd) in table {
        let observe = |world, reaches_etcd, offline| {
            let failing = Condition { health, reaches_etcd, offline, ..condition(world, &config) };
            Life::hosted().step(Event::Observed(failing), NOW)
        };
        let goes_offline = [Action::GoOffline(reason), LATER];
        let is_offline = Some((reason, Stage::Pending));

        assert_eq!(observe(&shared, true, None), goes_offline, "{health:?}");
        assert_eq!(observe(&shared, false, None) == goes_offline, also_without_etcd, "{health:?}");
        assert_eq!(observe(&shared, true, is_offline), [LATER], "{health:?}");
        assert_eq!(observe(&alone, true, None), [LATER], "{health:?}");
        assert_eq!(observe(&alone, true, is_offline), [Action::Rejoin, LATER], "{health:?}");
    }
}

#[test]
fn replica_whose_log_works_again_comes_back_unless_it_needs_a_repair() {
    let (world, config) = (World::new(&[1, 2]), TopicConfig::default());
    for (reason, action) in [(OfflineReason::Hangs, Action::Rejoin), (OfflineReason::Damaged, LATER)] {
        let works = Condition { offline: Some((reason, Stage::Replaceable)), ..condition(&world, &config) };
        assert_eq!(Life::hosted().step(Event::Observed(works), NOW), [action]);
    }
}

#[test]
fn failed_operation_is_repeated_with_one_timer_until_it_succeeds() {
    let (world, config) = (World::new(&[1, 2]), TopicConfig::default());
    let works = condition(&world, &config);
    let failed = Condition { has_failed_operation: true, ..works };
    let repeat = || Action::RepeatOperation { is_replaceable: false };

    let mut life = Life::hosted();
    assert_eq!(life.step(Event::Observed(failed), NOW), [repeat(), LATER]);
    assert_eq!(life.step(Event::Observed(failed), NOW + PACE / 2), [repeat()]);
    assert_eq!(
        life.step(Event::Observed(failed), Moment::from_secs(101)),
        [repeat(), Action::WakeAt(Moment::from_secs(102))]
    );
    assert_eq!(life.step(Event::Observed(works), Moment::from_secs(102)), []);
    assert!(life.can_be_forgotten());
}
