use ketcd_base::types::BrokerEpoch;
use ketcd_metadata::image::PartitionImage;

use super::*;

type Edit = fn(&mut PartitionImage);

const AGAIN: Action = Action::OpenAgainAt(Moment::from_secs(105));

/// The circumstances in which a log is opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Given {
    NewTopic,
    BeingAdded,
    FromBackup,
    FromBucket,
    OfflineDirectory,
    BeingRenamed,
    MayBeShort,
    Mirror,
}

fn assign(life: &mut Life, given: &[Given]) -> Vec<Action> {
    let has = |one| given.contains(&one);
    let mut world = World::with(&[1, 2], |state| state.adding.extend(has(Given::BeingAdded).then(|| id(ME))));
    if has(Given::FromBackup) {
        world.image.restored_revision = world.revision;
    }
    Arc::make_mut(&mut world.image.tiers.store).is_restored_from_bucket = has(Given::FromBucket);

    let config = Arc::new(TopicConfig { is_mirror: has(Given::Mirror), ..TopicConfig::default() });
    let usual = assignment(&world, &config);
    let assignment = Assignment {
        first_registration: if has(Given::NewTopic) { BrokerEpoch(1) } else { usual.first_registration },
        is_being_renamed: has(Given::BeingRenamed),
        may_be_in_offline_dir: has(Given::OfflineDirectory),
        may_be_short: has(Given::MayBeShort),
        ..usual
    };
    life.step(Event::Assigned(assignment), NOW)
}

fn open(expects_files: bool) -> Vec<Action> {
    vec![Action::Open { config: Arc::default(), expects_files }]
}

#[test]
fn only_a_replica_that_was_here_before_expects_files() {
    use Given::*;
    let table: [(&[Given], _); 10] = [
        (&[], open(true)),
        (&[NewTopic], open(false)),
        (&[BeingAdded], open(false)),
        (&[FromBackup], open(true)),
        (&[FromBucket], open(true)),
        (&[FromBackup, FromBucket], open(false)),
        (&[BeingRenamed], vec![AGAIN]),
        (&[OfflineDirectory], vec![Action::ReportHidden, AGAIN]),
        (&[OfflineDirectory, NewTopic], open(false)),
        (&[OfflineDirectory, BeingAdded], open(false)),
    ];
    for (given, actions) in table {
        assert_eq!(assign(&mut Life::unopened(), given), actions, "{given:?}");
    }
}

#[test]
fn opened_log_is_lost_or_short_or_simply_serves() {
    use Given::*;
    let gone = || vec![Action::GoOffline(OfflineReason::Gone)];
    let table: [(&[Given], _, _); 6] = [
        (&[], false, vec![]),
        (&[], true, gone()),
        (&[MayBeShort], false, vec![Action::SkipToCommitted]),
        (&[MayBeShort], true, gone()),
        (&[MayBeShort, Mirror], false, vec![]),
        (&[MayBeShort, FromBackup], false, vec![]),
    ];
    for (given, lacks_files, actions) in table {
        let mut life = Life::unopened();
        assign(&mut life, given);
        assert_eq!(life.step(Event::Opened { lacks_files }, NOW), actions, "{given:?}, {lacks_files}");
        assert_eq!(life, Life::hosted());
    }
}

#[test]
fn only_copy_is_compared_with_the_committed_offsets_when_it_is_adopted() {
    // replicas, is internal, was adopted during this process, is compared
    let table: [(&[i32], _, _, _); 4] = [
        (&[ME], false, true, true),
        (&[ME, 1], false, true, false),
        (&[ME], true, true, false),
        (&[ME], false, false, false),
    ];
    for (row, (replicas, is_internal, is_new, is_compared)) in table.into_iter().enumerate() {
        let mut world = World::new(replicas);
        world.adopts_logs();
        let config = Arc::default();
        let usual = assignment(&world, &config);
        let first_registration = if is_new { BrokerEpoch(1) } else { usual.first_registration };

        let mut life = Life::unopened();
        life.step(Event::Assigned(Assignment { is_internal, first_registration, ..usual }), NOW);
        let actions = life.step(Event::Opened { lacks_files: false }, NOW);
        assert_eq!(actions == [Action::SkipToCommitted], is_compared, "{row}");
    }
}

#[test]
fn log_that_cannot_be_opened_is_tried_again() {
    let mut life = Life::unopened();
    assign(&mut life, &[]);
    assert_eq!(life.step(Event::NotOpened, NOW), [AGAIN]);
    assert_eq!(assign(&mut life, &[]), open(true));
}

/// After a restore of etcd, every topic looks new.
#[test]
fn hidden_log_is_reported_once_and_stays_hidden_after_a_restore() {
    let mut life = Life::unopened();
    assign(&mut life, &[Given::OfflineDirectory]);
    assert!(!life.can_be_forgotten());
    assert_eq!(assign(&mut life, &[Given::OfflineDirectory, Given::NewTopic]), [AGAIN]);
}

#[test]
fn only_replica_may_be_short_if_data_may_be_lost_or_it_was_adopted_without_logs() {
    let adopted: Edit = |state| state.why = PartitionImage::ADOPTED_WITHOUT_LOGS.to_owned();
    let table: [(&[i32], Edit, _, _, _); 5] = [
        // replicas, record, registers as intact, disks may have lost data, may be short
        (&[ME], |_| {}, true, false, false),
        (&[ME], |_| {}, true, true, true),
        (&[ME], |_| {}, false, false, true),
        (&[ME], adopted, true, false, true),
        (&[1, ME], |_| {}, false, true, false),
    ];
    for (row, (replicas, edit, is_intact, may_have_lost_data, may_be_short)) in table.into_iter().enumerate()
    {
        let mut world = World::with(replicas, edit);
        let me = world.restarts(ME, is_intact);
        let (topic, state) = world.image.at(topic(), 0).found().unwrap();
        let decide = |is_internal| {
            may_be_short_at_start(&world.image, topic, state, me, may_have_lost_data, is_internal)
        };
        assert_eq!([false, true].map(decide), [may_be_short, false], "{row}");
    }
}
