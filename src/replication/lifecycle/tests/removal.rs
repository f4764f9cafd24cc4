use ketcd_base::types::mutation::{Mutation, guarded};
use ketcd_metadata::keys::Key;

use super::*;

type Edit = fn(&mut World);

const WENT_BACK: Action = Action::KeepAsStray(StrayReason::WentBack);

/// A replica that was used, and that a newer record has moved to other brokers.
fn moved_away() -> (World, Life) {
    let mut world = World::with(&[1, 2, 3], |_| {});
    let used = world.state().partition_epoch;
    world.write(|state| state.replicas = vec![id(1), id(3)]);

    let mut life = Life::hosted();
    assert_eq!(life.step(Event::Unassigned { used }, NOW), [Action::Close]);
    (world, life)
}

fn apply(life: &mut Life, world: &World) -> Vec<Action> {
    life.step(Event::ImageApplied { at: world.image.at(topic(), 0), me: id(ME) }, NOW)
}

fn confirm(life: &mut Life, world: &World, epoch: PartitionEpoch, is_current: bool) -> Vec<Action> {
    life.step(Event::EtcdAnswered { at: world.image.at(topic(), 0), epoch, is_current }, NOW)
}

fn find(life: &mut Life, world: &World, partition: i32, is_after_restore: bool) -> Vec<Action> {
    life.step(
        Event::FoundOnDisk { at: world.image.at(topic(), partition), me: id(ME), is_after_restore },
        NOW,
    )
}

fn deletion(record: PartitionEpoch) -> Action {
    Action::Delete { reason: RemovalReason::Reassignment { record }, unclean_election: None }
}

fn make_unreadable(world: &mut World) {
    world.image.unreadable.insert(Key::Partition(topic(), 0));
}

#[test]
fn moved_replica_is_deleted_only_after_etcd_has_confirmed_the_move() {
    let (world, mut life) = moved_away();
    let epoch = world.state().partition_epoch;
    assert_eq!(confirm(&mut life, &world, epoch, true), [], "nobody has asked");
    assert_eq!(apply(&mut life, &world), [Action::Confirm(epoch)]);
    assert_eq!(apply(&mut life, &world), [], "one question at a time");

    assert_eq!(confirm(&mut life, &world, epoch, false), []);
    assert_eq!(apply(&mut life, &world), [Action::Confirm(epoch)]);
    assert_eq!(confirm(&mut life, &world, epoch, true), [deletion(epoch)]);
    assert!(life.can_be_forgotten());
}

#[test]
fn record_that_proves_no_move_causes_no_question_and_voids_an_answer() {
    let table: [(_, Edit); 4] = [
        ("it is unreadable", make_unreadable),
        ("its topic is unknown", |world| drop(world.image.topics.remove(&topic()))),
        ("it lists this broker again", |world| world.write(|state| state.replicas.push(id(ME)))),
        ("it is not newer than the last use", |world| {
            world.revision = 0;
            world.write(|_| {});
        }),
    ];
    for (case, change) in table {
        let (mut world, mut life) = moved_away();
        let epoch = world.state().partition_epoch;
        let mut asking = life.clone();
        apply(&mut asking, &world);

        change(&mut world);
        assert_eq!(apply(&mut life, &world), [], "{case}");
        assert_eq!(confirm(&mut asking, &world, epoch, true), [], "{case}");
        assert!(life.is_unassigned() && asking.is_unassigned(), "{case}");
    }
}

#[test]
fn replica_that_is_assigned_again_keeps_its_log_whatever_etcd_answers() {
    let (world, mut life) = moved_away();
    let epoch = world.state().partition_epoch;
    apply(&mut life, &world);

    assert_eq!(life.step(Event::Assigned(assignment(&world, &Arc::default())), NOW), [Action::WakeAt(NOW)]);
    assert_eq!(confirm(&mut life, &world, epoch, true), []);
    assert!(life.is_hosted());
}

#[test]
fn log_on_the_disk_is_deleted_like_a_moved_replica() {
    let (world, _) = moved_away();
    let epoch = world.state().partition_epoch;
    let mut life = Life::unopened();
    assert_eq!(find(&mut life, &world, 0, false), []);
    assert_eq!(apply(&mut life, &world), [Action::Confirm(epoch)]);
    assert_eq!(find(&mut life, &world, 0, false), [], "each image finds it again");
    assert_eq!(confirm(&mut life, &world, epoch, true), [deletion(epoch)]);
}

#[test]
fn log_on_the_disk_stays_unless_a_current_record_has_moved_it() {
    guarded(&[Mutation::E18Deletes], || {
        let table: [(_, Edit, _, _, &[Action]); 6] = [
            // case, change of the image, partition, after a restore, actions
            ("assigned", |world| world.write(|state| state.replicas.push(id(ME))), 0, true, &[]),
            ("unreadable", make_unreadable, 0, true, &[]),
            ("unknown topic", |world| drop(world.image.topics.remove(&topic())), 0, true, &[]),
            ("unknown partition", |_| {}, 1, false, &[WENT_BACK]),
            ("after a restore", |_| {}, 0, true, &[WENT_BACK]),
            ("from a backup", |world| world.image.restored_revision = world.revision, 0, false, &[WENT_BACK]),
        ];
        for (case, change, partition, is_after_restore, actions) in table {
            let (mut world, _) = moved_away();
            change(&mut world);
            let mut life = Life::unopened();
            assert_eq!(find(&mut life, &world, partition, is_after_restore), actions, "{case}");
            assert!(life.can_be_forgotten(), "{case}");
        }
    });
}

#[test]
fn restore_and_loss_of_the_name_turn_an_unassigned_replica_into_a_stray() {
    guarded(&[Mutation::E18Deletes], || {
        let events = [|| Event::EtcdRestored, || Event::TopicRenamed, || Event::NameTaken];
        let reasons = [StrayReason::WentBack, StrayReason::Renamed, StrayReason::NameTaken];
        for (event, reason) in events.into_iter().zip(reasons) {
            let (world, mut life) = moved_away();
            apply(&mut life, &world);
            assert_eq!(life.step(event(), NOW), [Action::KeepAsStray(reason)]);
            assert_eq!(confirm(&mut life, &world, world.state().partition_epoch, true), []);
            assert_eq!(Life::hosted().step(event(), NOW), []);
        }
    });
}

#[test]
fn log_of_a_deleted_topic_is_kept_while_the_deletion_can_be_undone() {
    let deleted =
        Action::Delete { reason: RemovalReason::TopicDeleted { revision: 9 }, unclean_election: None };
    for (can_be_undone, removal) in [(true, Action::KeepAsStray(StrayReason::MayComeBack)), (false, deleted)]
    {
        let end = |mut life: Life| life.step(Event::TopicDeleted { revision: 9, can_be_undone }, NOW);
        assert_eq!(end(Life::hosted()), [Action::Close, removal.clone()]);
        assert_eq!([end(Life::unopened()), end(moved_away().1)].concat(), [removal.clone(), removal]);
    }
}
