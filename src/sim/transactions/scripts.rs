//! Scenarios N26 to N33, written by hand. `src/sim/scenarios/mod.rs` describes them.

use ketcd_coordinator::transaction::command::Command;

use super::checker::TransactionOutcome;
use super::client::Client;
use super::network::{Caller, PartitionId, Request, Response};
use super::world::{Event, Interception, Interceptor, World};

const SECOND: u64 = 1_000;

/// One producer that has its epoch, of Kafka 4 or older.
fn one_producer(is_new: bool) -> World {
    let mut world = World::new(1, 1, None);
    world.is_busy = false;
    starts(&mut world, is_new);
    world
}

/// Starts another instance of the producer. Returns its number.
fn starts(world: &mut World, is_new: bool) -> usize {
    world.clients.push(Client::new(0, is_new, 10_000));
    let client = world.clients.len() - 1;
    sends(world, client);
    client
}

/// The producer sends its next request, and goes on for a while.
fn sends(world: &mut World, client: usize) {
    let attempt = world.clients[client].attempt;
    world.at(world.now, Event::Send { client, attempt });
    passes(world, 100);
}

fn passes(world: &mut World, ms: u64) {
    assert_eq!(world.run(world.now + ms), Ok(()));
}

/// The first producer runs a transaction with a record in each of these partitions.
fn transaction(world: &mut World, partitions: &[i32], has_offsets: bool, commits: bool) -> u64 {
    let number = world.begin(0, partitions, has_offsets, commits);
    sends(world, 0);
    number
}

fn fate(world: &World, transaction: u64) -> TransactionOutcome {
    world.checker.transactions[&transaction].fate
}

/// Everything that was caught arrives now, and the rest is as usual.
fn releases(world: &mut World) {
    world.catches = None;
    for event in std::mem::take(&mut world.caught) {
        world.at(world.now, event);
    }
    passes(world, 100);
}

#[track_caller]
fn ends_well(world: &mut World) {
    passes(world, 30 * SECOND);
    assert_eq!(world.check_end(), Ok(()));
}

const fn is_end(event: &Event) -> bool {
    matches!(event, Event::Request { request: Request::Transaction(Command::End(_)), .. })
}

const fn is_marker(event: &Event) -> bool {
    matches!(event, Event::Request { request: Request::Marker(_), .. })
}

const fn is_produce(event: &Event) -> bool {
    matches!(event, Event::Request { request: Request::Produce(_), .. })
}

fn copies(is: impl Fn(&Event) -> bool + 'static) -> Option<Interceptor> {
    Some(Box::new(move |event| if is(event) { Interception::Copy } else { Interception::Pass }))
}

fn holds(is: impl Fn(&Event) -> bool + 'static) -> Option<Interceptor> {
    Some(Box::new(move |event| if is(event) { Interception::Hold } else { Interception::Pass }))
}

/// Scenario N26 (rule T1).
#[test]
fn delayed_end_of_a_transaction_does_not_end_the_next_one() {
    let mut world = one_producer(true);
    world.catches = copies(is_end);
    let first = transaction(&mut world, &[0], true, true);
    assert_eq!((fate(&world, first), world.caught.len()), (TransactionOutcome::Committed, 1));
    // The next transaction has written, and its end is delayed.
    world.catches = holds(is_end);
    let copy = world.caught.pop().unwrap();
    transaction(&mut world, &[0, 1], true, false);
    world.at(world.now, copy);
    passes(&mut world, 10);
    assert!(world.data[0].last_stable_offset() < world.data[0].log.end(), "it is still open");
    releases(&mut world);
    ends_well(&mut world);
}

/// Scenario N27 (rule T2).
#[test]
fn batch_that_comes_after_the_end_of_its_transaction_leaves_no_transaction_open() {
    for is_new in [false, true] {
        let mut world = one_producer(is_new);
        world.catches = holds(is_produce);
        transaction(&mut world, &[0], false, true);
        passes(&mut world, 10 * SECOND);
        assert!(world.caught.len() > 1 && world.clients[0].steps.is_empty(), "the producer gave up");
        releases(&mut world);
        assert_eq!(world.data[0].last_stable_offset(), world.data[0].log.end());
        ends_well(&mut world);
    }
}

/// Scenario N28 (rules T6 and T10).
#[test]
fn marker_of_a_replaced_coordinator_does_not_end_the_next_transaction() {
    let mut world = one_producer(false);
    world.catches = holds(is_marker);
    let first = transaction(&mut world, &[0], true, true);
    assert_eq!((fate(&world, first), world.caught.len()), (TransactionOutcome::Committed, 2));
    // The next coordinator writes the markers, and the leaders of the partitions change.
    world.catches = None;
    world.crash(PartitionId::Transactions);
    passes(&mut world, 2 * SECOND);
    world.crash(PartitionId::Data(0));
    world.crash(PartitionId::Groups);
    passes(&mut world, 2 * SECOND);
    let late = std::mem::take(&mut world.caught);
    world.catches = holds(is_end);
    transaction(&mut world, &[0], true, false);
    late.into_iter().for_each(|event| world.at(world.now, event));
    passes(&mut world, 10);
    releases(&mut world);
    ends_well(&mut world);
}

/// Scenario N29 (rule T4).
#[test]
fn epochs_of_failed_writes_are_not_used_up() {
    let mut world = one_producer(true);
    world.catches = holds(is_end);
    transaction(&mut world, &[0], false, true);
    world.caught.clear();
    let before = world.clients[0].producer.epoch.get();
    // No record of the coordinator is committed, and each new one begins without them.
    world.catches =
        holds(|event| matches!(event, Event::Replicated { place: PartitionId::Transactions, .. }));
    let next = starts(&mut world, true);
    for _ in 0..5 {
        world.transactions.crash(0);
        world.checker.failed_over();
        world.transactions.begin(world.now);
        passes(&mut world, SECOND);
    }
    releases(&mut world);
    passes(&mut world, 5 * SECOND);
    assert_eq!(
        world.clients[next].producer.epoch.get(),
        before + 2,
        "one for the fence, one for the producer"
    );
    ends_well(&mut world);
}

/// Scenario N30 (rule T7).
#[test]
fn markers_are_not_sent_any_more_after_a_success() {
    let mut world = one_producer(true);
    // The answers to the first markers are lost.
    let mut responses = 0;
    world.catches = Some(Box::new(move |event| match event {
        Event::Response { caller: Caller::Marker { .. }, .. } => {
            responses += 1;
            if responses <= 2 { Interception::Hold } else { Interception::Pass }
        }
        _ => Interception::Pass,
    }));
    let first = transaction(&mut world, &[0], true, true);
    passes(&mut world, 3 * SECOND);
    assert_eq!((fate(&world, first), world.caught.len()), (TransactionOutcome::Committed, 2));
    world.caught.clear();
    world.catches = holds(is_marker);
    passes(&mut world, 5 * SECOND);
    assert!(world.caught.is_empty(), "{:?}", world.caught);
    ends_well(&mut world);
}

/// Rule T7.
#[test]
fn late_marker_of_the_same_coordinator_does_not_end_the_next_transaction() {
    for (commits, has_new_leaders) in [(true, false), (false, false), (true, true), (false, true)] {
        let mut world = one_producer(false);
        world.catches = copies(is_marker);
        transaction(&mut world, &[0], true, commits);
        let late = std::mem::take(&mut world.caught);
        assert_eq!(late.len(), 4, "two requests for the records, and two for the offsets");

        world.catches = holds(is_end);
        transaction(&mut world, &[0], true, !commits);
        if has_new_leaders {
            world.crash(PartitionId::Data(0));
            world.crash(PartitionId::Groups);
            passes(&mut world, SECOND);
        }
        late.into_iter().for_each(|event| world.at(world.now, event));
        passes(&mut world, 10);
        releases(&mut world);
        ends_well(&mut world);
    }
}

/// Scenario N31 (rule T9).
#[test]
fn transaction_goes_on_after_a_failover_before_its_first_record() {
    for is_new in [false, true] {
        let mut world = one_producer(is_new);
        world.catches = holds(is_produce);
        let first = transaction(&mut world, &[0, 1], true, true);
        world.crash(PartitionId::Transactions);
        passes(&mut world, SECOND);
        releases(&mut world);
        passes(&mut world, 5 * SECOND);
        assert_eq!(fate(&world, first), TransactionOutcome::Committed);
        ends_well(&mut world);
    }
}

/// Scenario N32 (rule T10).
#[test]
fn batch_repeated_after_a_failover_is_found_in_the_log() {
    let mut world = one_producer(true);
    world.catches = holds(|event| {
        matches!(event, Event::Response { caller: Caller::Client { .. }, response: Response::Code(_) })
    });
    let first = transaction(&mut world, &[0], false, true);
    assert_eq!((world.data[0].log.batches.len(), world.caught.len()), (1, 1));
    world.crash(PartitionId::Data(0));
    world.catches = None;
    passes(&mut world, 2 * SECOND);
    assert_eq!(fate(&world, first), TransactionOutcome::Committed);
    assert_eq!(world.data[0].log.batches.len(), 2, "the record and the marker");
    ends_well(&mut world);
}

/// Scenario N33 (rule T5).
#[test]
fn coordinator_that_fails_between_any_two_markers_does_not_split_the_transaction() {
    for is_new in [false, true] {
        for written in 0..=4 {
            let mut world = one_producer(is_new);
            let mut markers = 0;
            world.catches = Some(Box::new(move |event| {
                markers += u32::from(is_marker(event));
                if is_marker(event) && markers > written { Interception::Hold } else { Interception::Pass }
            }));
            let first = transaction(&mut world, &[0, 1, 2], true, true);
            assert_eq!(fate(&world, first), TransactionOutcome::Committed);
            world.crash(PartitionId::Transactions);
            world.catches = None;
            ends_well(&mut world);
        }
    }
}
