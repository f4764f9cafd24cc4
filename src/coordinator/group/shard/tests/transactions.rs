//! Offsets that are committed in transactions.

use ketcd_protocol::records::marker::EndMarker;
use ketcd_protocol::state_id::StateId;

use super::world::{World, commit_of, member_commit, producer};
use super::*;
use crate::group::command::{
    CommitPartition, EndTransaction, MarkerRefusal, OffsetCommit, OffsetDelete, TransactionOffsetCommit,
    TransactionOffsetCommitResult,
};
use crate::group::tests::errors_of;

const UNSTABLE: Result<i64, ErrorCode> = Err(ErrorCode::UnstableOffsetCommit);

/// A commit to `g` in a transaction.
fn request(producer: Producer, verification: Option<u64>) -> TransactionOffsetCommit {
    TransactionOffsetCommit { commit: commit_of("g", 5), producer, verification }
}

/// The number of the verification that [`request`] needs; `None` if it was written.
fn needed(world: &mut World, producer: Producer, verification: Option<u64>) -> Option<u64> {
    match world.ask(request(producer, verification)) {
        TransactionOffsetCommitResult::Unverified(number) => Some(number),
        TransactionOffsetCommitResult::Done(topics) => {
            assert_eq!((topics.len(), &*topics[0].0), (1, "t"));
            assert_eq!(errors_of(&topics[0].1), [(0, ErrorCode::None)]);
            None
        }
    }
}

/// A marker with a higher epoch than its transaction (KIP-890).
fn marker_with_new_epoch(producer: Producer) -> EndTransaction {
    let marker = EndMarker { commits: true, coordinator_epoch: 1 };
    EndTransaction { producer, marker, has_new_epoch: true, may_end: None }
}

#[test]
fn late_verification_adds_no_offsets_to_the_next_transaction() {
    let mut world = World::default();
    let producer = producer(7, 0);
    let late = needed(&mut world, producer, None);
    assert_eq!(world.commit_in_transaction(producer, commit_of("g", 5)), ErrorCode::None);
    assert_eq!(world.end_transaction(producer, false), ErrorCode::None);
    assert_eq!(world.commit_in_transaction(producer, commit_of("g", 1)), ErrorCode::None);

    assert!(needed(&mut world, producer, late).is_some());
    assert_eq!(world.end_transaction(producer, true), ErrorCode::None);
    assert_eq!(world.committed("g"), 1);
}

#[test]
fn offsets_of_a_transaction_count_from_its_commit_marker_on() {
    let mut world = World::default();
    assert_eq!(world.commit(commit_of("g", 1)), ErrorCode::None);
    assert_eq!(world.commit_in_transaction(producer(7, 0), commit_of("g", 5)), ErrorCode::None);
    for _ in 0..2 {
        assert_eq!((world.committed("g"), world.stable("g")), (1, UNSTABLE));
        world.reload();
    }
    assert_eq!(world.end_transaction(producer(7, 0), true), ErrorCode::None);
    for _ in 0..2 {
        assert_eq!((world.committed("g"), world.stable("g")), (5, Ok(5)));
        world.reload();
    }
}

#[test]
fn offsets_of_an_aborted_transaction_never_count() {
    let mut world = World::default();
    assert_eq!(world.commit_in_transaction(producer(7, 0), commit_of("g", 5)), ErrorCode::None);
    assert_eq!(world.end_transaction(producer(7, 0), false), ErrorCode::None);
    for _ in 0..2 {
        assert_eq!(world.stable("g"), Ok(-1));
        world.reload();
    }
}

#[test]
fn fetch_of_all_offsets_marks_those_that_may_change() {
    let mut world = World::default();
    world.commit(commit_of("g", 1));
    let mut other = commit_of("g", 5);
    other.topics[0].partitions.push(CommitPartition { index: 1, ..CommitPartition::default() });
    world.commit_in_transaction(producer(7, 0), other);
    let all = OffsetFetch { group: "g".into(), epoch: -1, require_stable: true, ..OffsetFetch::default() };
    let response = world.ask(all);
    let fetched: Vec<_> =
        response.topics[0].partitions.iter().map(|one| (one.index, one.offset, one.error)).collect();
    assert_eq!(fetched, [(0, -1, ErrorCode::UnstableOffsetCommit)]);
}

/// Rule T2.
#[test]
fn only_the_first_commit_of_a_transaction_must_be_verified() {
    let mut world = World::default();
    let seven = producer(7, 0);
    let number = needed(&mut world, seven, Some(9)).expect("no such verification");
    assert_eq!(needed(&mut world, seven, None), Some(number), "a concurrent request");
    assert!(world.log.is_empty() && world.listed().is_empty());
    assert_eq!(needed(&mut world, seven, Some(number)), None);
    assert_eq!(needed(&mut world, seven, None), None);
    world.reload();
    assert_eq!(needed(&mut world, seven, None), None);
    world.end_transaction(seven, true);
    assert!(needed(&mut world, seven, None).is_some());
}

/// Otherwise it would open a transaction that never ends.
#[test]
fn commit_delayed_until_after_the_end_of_its_transaction_is_not_written() {
    let mut world = World::default();
    let number = needed(&mut world, producer(7, 0), None);
    assert_eq!(world.end_transaction(producer(7, 0), false), ErrorCode::None);
    let next = needed(&mut world, producer(7, 0), None);
    assert!(next.is_some() && next != number, "another request is being verified");
    assert_eq!(needed(&mut world, producer(7, 0), number), next);
    assert!(world.listed().is_empty());
}

#[test]
fn memory_for_verifications_is_bounded() {
    let mut world = World::default();
    let first = needed(&mut world, producer(0, 0), None);
    for id in 1..10_001 {
        needed(&mut world, producer(id, 0), None);
    }
    assert_ne!(needed(&mut world, producer(0, 0), first), first, "forgotten");
}

#[test]
fn older_epoch_of_a_producer_neither_commits_nor_ends_the_transaction() {
    let mut world = World::default();
    world.commit_in_transaction(producer(7, 3), commit_of("g", 5));
    for _ in 0..2 {
        let refused = world.commit_in_transaction(producer(7, 2), commit_of("g", 6));
        assert_eq!(refused, ErrorCode::InvalidProducerEpoch);
        assert_eq!(world.end_transaction(producer(7, 2), true), ErrorCode::InvalidProducerEpoch);
        assert_eq!(world.stable("g"), UNSTABLE);
        world.reload();
    }
}

#[test]
fn repeated_marker_with_a_new_epoch_does_not_end_the_next_transaction() {
    let mut world = World::default();
    world.commit_in_transaction(producer(7, 3), commit_of("g", 5));
    let marker = marker_with_new_epoch(producer(7, 4));
    assert_eq!(world.end(marker), ErrorCode::None);
    assert_eq!(world.stable("g"), Ok(5));
    world.commit_in_transaction(producer(7, 4), commit_of("g", 6));
    for _ in 0..2 {
        assert_eq!(world.end(marker), ErrorCode::InvalidProducerEpoch);
        assert_eq!(world.stable("g"), UNSTABLE);
        world.reload();
    }
    assert_eq!(world.end(marker_with_new_epoch(producer(7, 5))), ErrorCode::None);
    assert_eq!(world.stable("g"), Ok(6));
}

/// Rule T7.
#[test]
fn repeated_marker_writes_nothing() {
    let mut world = World::default();
    world.commit_in_transaction(producer(7, 0), commit_of("g", 5));
    world.end_transaction(producer(7, 0), true);
    let batches = world.log.len();
    world.reload();
    assert_eq!(world.end_transaction(producer(7, 0), true), ErrorCode::None);
    assert_eq!((world.log.len(), world.stable("g")), (batches, Ok(5)));
}

/// Rule T6. Scenario N28.
#[test]
fn marker_of_a_replaced_coordinator_does_not_end_the_next_transaction() {
    for has_offsets in [false, true] {
        let mut world = World::default();
        let seven = producer(7, 0);
        let end = |commits, coordinator_epoch| {
            let marker = EndMarker { commits, coordinator_epoch };
            EndTransaction { producer: seven, marker, has_new_epoch: false, may_end: None }
        };
        if has_offsets {
            world.commit_in_transaction(seven, commit_of("g", 5));
        }
        assert_eq!(world.end(end(false, 2)), ErrorCode::None);
        world.commit_in_transaction(seven, commit_of("g", 6));
        for _ in 0..2 {
            assert_eq!(world.end(end(true, 1)), ErrorCode::TransactionCoordinatorFenced);
            assert_eq!(world.stable("g"), UNSTABLE);
            world.reload();
        }
        assert_eq!(world.end(end(false, 3)), ErrorCode::None);
        assert_eq!(world.stable("g"), Ok(-1));
    }
}

#[test]
fn newest_record_wins_whatever_the_order_of_the_markers() {
    let first = producer(1, 0);
    let second = producer(2, 0);
    let mut world = World::default();
    world.commit_in_transaction(first, commit_of("g", 10));
    world.commit(commit_of("g", 20));
    world.end_transaction(first, true);
    assert_eq!(world.committed("g"), 20);
    world.commit_in_transaction(first, commit_of("g", 30));
    world.commit_in_transaction(second, commit_of("g", 40));
    world.end_transaction(second, true);
    assert_eq!(world.committed("g"), 40);
    world.end_transaction(first, true);
    for _ in 0..2 {
        assert_eq!(world.committed("g"), 40);
        world.reload();
    }
    world.commit_in_transaction(first, commit_of("g", 50));
    world.commit_in_transaction(second, commit_of("g", 60));
    world.end_transaction(first, true);
    assert_eq!((world.committed("g"), world.stable("g")), (50, UNSTABLE));
    world.end_transaction(second, false);
    assert_eq!(world.stable("g"), Ok(50));
}

/// The marker is still written: the log has an open transaction.
#[test]
fn commit_marker_brings_no_deleted_offsets_back() {
    let deletions: [fn(&mut World); 2] = [
        |world| assert_eq!(world.delete_group("g"), ErrorCode::None),
        |world| {
            let topics = vec![("t".into(), vec![0])];
            assert_eq!(
                world.ask(OffsetDelete { group: "g".into(), topics }).topics[0].1[0].error,
                ErrorCode::None
            );
        },
    ];
    for delete in deletions {
        for has_committed in [false, true] {
            let mut world = World::default();
            if has_committed {
                world.commit(commit_of("g", 1));
            }
            world.commit_in_transaction(producer(7, 0), commit_of("g", 5));
            delete(&mut world);
            assert_eq!(world.stable("g"), Ok(-1));
            let batches = world.log.len();
            assert_eq!(world.end_transaction(producer(7, 0), true), ErrorCode::None);
            assert_eq!(world.log.len(), batches + 1);
            assert_eq!(world.stable("g"), Ok(-1));
            world.reload();
            assert_eq!((world.stable("g"), world.listed()), (Ok(-1), vec![]));
        }
    }
}

#[test]
fn group_and_offset_of_an_open_transaction_do_not_expire() {
    let mut world = World::default();
    world.commit(commit_of("g", 1));
    world.commit_in_transaction(producer(7, 0), commit_of("g", 5));
    world.commit_in_transaction(producer(7, 0), commit_of("h", 5));
    world.advance(8 * DAY_MS);
    assert_eq!((world.committed("g"), world.listed().len()), (1, 2));
    world.end_transaction(producer(7, 0), false);
    world.advance(world.settings.offsets_retention_check_interval_ms);
    assert_eq!(world.listed(), []);
}

#[test]
fn offsets_of_a_deleted_topic_do_not_come_back_with_the_marker() {
    let mut world = World::default();
    world.commit_in_transaction(producer(7, 0), commit_of("g", 5));
    world.begin_deletion("t");
    world.image_changed();
    world.make_topic("t", 4);
    world.image_changed();
    assert_eq!(world.stable("g"), Ok(-1));
    assert_eq!(world.end_transaction(producer(7, 0), true), ErrorCode::None);
    assert_eq!(world.stable("g"), Ok(-1));
}

#[test]
fn pending_offset_of_a_recreated_topic_survives_the_cleanup_of_the_old_one() {
    let mut world = World::default();
    world.commit(commit_of("g", 1));
    world.begin_deletion("t");
    world.make_topic("t", 4);
    // The commit comes before the shard knows of the deletion.
    world.commit_in_transaction(producer(7, 0), commit_of("g", 5));
    world.image_changed();
    world.end_transaction(producer(7, 0), true);
    world.image_changed();
    assert_eq!(world.stable("g"), Ok(5));
    world.commit_in_transaction(producer(7, 0), commit_of("g", 6));
    world.end_transaction(producer(7, 0), false);
    assert_eq!(world.stable("g"), Ok(5));
}

#[test]
fn member_of_a_classic_group_is_checked_if_the_producer_sends_it() {
    let mut world = World::default();
    let (member, generation) = world.lone_member("g");
    let mut commit = |commit| world.commit_in_transaction(producer(7, 0), commit);
    assert_eq!(commit(member_commit("g", "unknown", generation, 5)), ErrorCode::UnknownMemberId);
    assert_eq!(commit(member_commit("g", &member, generation - 1, 5)), ErrorCode::IllegalGeneration);
    let instance = Some("unknown".into());
    let of_instance = OffsetCommit { instance, ..member_commit("g", &member, generation, 5) };
    assert_eq!(commit(of_instance), ErrorCode::UnknownMemberId);
    let of_unknown = member_commit("unknown", &member, generation, 5);
    assert_eq!(commit(of_unknown.clone()), ErrorCode::GroupIdNotFound);
    assert_eq!(commit(OffsetCommit { knows_stale_epoch: false, ..of_unknown }), ErrorCode::IllegalGeneration);
    assert_eq!(commit(member_commit("g", &member, generation, 5)), ErrorCode::None);
    assert_eq!(commit(commit_of("g", 5)), ErrorCode::None);
}

#[test]
fn replaced_static_member_cannot_commit_in_a_transaction() {
    let mut world = World::default();
    let mut join = world.join("g", "");
    join.instance = Some("static".into());
    assert!(world.asks(Command::Join(join)).is_none());
    let instance = Some("static".into());
    let late = OffsetCommit { instance, ..member_commit("g", "replaced", 1, 5) };
    assert_eq!(world.commit_in_transaction(producer(7, 0), late), ErrorCode::FencedInstanceId);
}

#[test]
fn member_of_a_consumer_group_is_checked_if_the_producer_sends_it() {
    let mut world = World::default();
    let epoch = world.consumer_joins("g", "m");
    let mut commit = |commit| world.commit_in_transaction(producer(7, 0), commit);
    assert_eq!(commit(member_commit("g", "unknown", epoch, 5)), ErrorCode::UnknownMemberId);
    assert_eq!(commit(member_commit("g", "m", epoch + 1, 5)), ErrorCode::StaleMemberEpoch);
    let stale = member_commit("g", "m", epoch - 1, 5);
    assert_eq!(commit(stale.clone()), ErrorCode::StaleMemberEpoch);
    assert_eq!(commit(OffsetCommit { knows_stale_epoch: false, ..stale }), ErrorCode::IllegalGeneration);
    let old = OffsetCommit { knows_stale_epoch: false, ..member_commit("g", "m", epoch, 5) };
    assert_eq!(commit(old), ErrorCode::None);
    assert_eq!(commit(commit_of("g", 5)), ErrorCode::None);
}

#[test]
fn offset_with_too_much_metadata_is_not_part_of_the_transaction() {
    let mut world = World::default();
    let mut commit = commit_of("g", 5);
    commit.topics[0].partitions[0].metadata = Some("x".repeat(4097).into());
    assert_eq!(world.commit_in_transaction(producer(7, 0), commit), ErrorCode::OffsetMetadataTooLarge);
    assert!(world.log.is_empty() && world.listed().is_empty());
}

/// Rule T7.
#[test]
fn marker_without_a_new_epoch_ends_only_the_transaction_that_it_names() {
    let mut world = World::default();
    let seven = producer(7, 0);
    let marker = EndMarker { commits: true, coordinator_epoch: 1 };
    let end = |named| EndTransaction { producer: seven, marker, has_new_epoch: false, may_end: Some(named) };

    world.commit_in_transaction(seven, commit_of("g", 5));
    let Err(MarkerRefusal::OtherTransaction(first)) = world.ask(end(StateId::default())) else { panic!() };
    assert_eq!(world.stable("g"), UNSTABLE);
    assert_eq!(world.ask(end(first)), Ok(()));

    world.commit_in_transaction(seven, commit_of("g", 6));
    for late in [StateId::default(), first] {
        assert_eq!(world.end(end(late)), ErrorCode::ConcurrentTransactions);
    }
    assert_eq!((world.committed("g"), world.stable("g")), (5, UNSTABLE));
}
