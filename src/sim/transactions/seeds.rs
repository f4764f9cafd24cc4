//! Runs many seeds, replays one seed, and searches for seeded bugs. These tests read the same `KETCD_SIM_*`
//! environment variables as the tests of the simulated cluster.

use std::ops::Range;

use ketcd_base::types::Clock;
use ketcd_base::types::mutation::{Mutation, set_mutation};
use support::Random;

use super::super::seeds::{assert_found, reason, replay, search, seeded_bug, selected, variable};
use super::checker::Counters;
use super::network::{FaultRates, PartitionId};
use super::world::{END_MS, Event, FAULTS_END_MS, World};

/// The seeds of `make test`.
const FIRST_SEEDS: Range<u64> = 0..10;
/// The seeds that `make test-all` adds.
const LATER_SEEDS: Range<u64> = FIRST_SEEDS.end..150;

/// The seeded bugs that this simulation must find, each with a seed that is known to find it.
pub const MUTATIONS: &[(Mutation, u64)] = &[
    (Mutation::T1SameEpoch, 0),
    (Mutation::T1NotRepeated, 0),
    (Mutation::T2Unverified, 27),
    (Mutation::T2OldGuard, 27),
    (Mutation::T3AddsToDecided, 0),
    (Mutation::T4Early, 2),
    (Mutation::T5Forgotten, 0),
    (Mutation::T6AnyCoordinator, 28),
    (Mutation::T6OffsetsOfAnyCoordinator, 451),
    (Mutation::T7EndsNext, 14),
    (Mutation::T7AnyState, 22),
    (Mutation::T8NotApplied, 0),
    (Mutation::T9OnlyInMemory, 3),
    (Mutation::T10NotRebuilt, 0),
    (Mutation::T11Repeated, 33),
];

fn world_of(seed: u64) -> World {
    let mut random = Random::new(seed);
    let slots = random.pick(&[1, 1, 2, 3]);
    // Some producers use up their epochs.
    let epoch = random.chance(20).then_some(i16::MAX - 6);
    let mut world = World::new(seed, slots, epoch);
    world.network.weather = FaultRates {
        late: random.pick(&[0, 2, 10]),
        lost: random.pick(&[0, 2, 5]),
        repeated: random.pick(&[0, 2, 10]),
    };
    world.slow = random.pick(&[0, 5, 20]);
    world.fragile = random.pick(&[0, 0, 3, 20]);
    for slot in 0..slots {
        world.at(random.below(100), Event::Starts { slot });
    }
    world.at(FAULTS_END_MS, Event::FaultsEnd);
    if random.chance(20) {
        // Markers of replaced coordinators arrive late, and the transactions of a producer share an epoch.
        world.network.weather = FaultRates { late: 25, lost: 0, repeated: 0 };
        world.fragile = 25;
        world.has_old_clients_only = true;
        return world;
    }
    let places = [
        PartitionId::Transactions,
        PartitionId::Groups,
        PartitionId::Data(0),
        PartitionId::Data(1),
        PartitionId::Data(2),
    ];
    for place in places {
        let pause = random.pick(&[300, 2_000, 6_000, FAULTS_END_MS]);
        let mut at = random.below(pause);
        while at < FAULTS_END_MS {
            world.at(at, Event::Crash(place));
            at += random.between(pause / 10, pause * 2);
        }
    }
    // Without etcd there are no elections, and no producer ids. Most seeds have no outage, because it delays
    // the other faults.
    let outages = if seed % 4 == 1 { random.between(1, 4) } else { 0 };
    for _ in 0..outages {
        let from = random.below(FAULTS_END_MS);
        let to = (from + random.between(200, 5_000)).min(FAULTS_END_MS);
        world.outages.push(from..to);
        if random.chance(30) {
            world.at(to, Event::EtcdRestored);
        }
    }
    // An instance starts although the one before it goes on.
    for _ in 0..random.below(4) {
        let slot = usize::try_from(random.below(slots as u64)).unwrap();
        world.at(random.below(FAULTS_END_MS), Event::Starts { slot });
    }
    world
}

fn run(seed: u64, bug: Option<Mutation>, prints: bool) -> (Result<(), String>, Counters) {
    set_mutation(bug);
    let outcome = std::panic::catch_unwind(|| {
        let mut world = world_of(seed);
        world.prints = prints;
        let result = world.run(END_MS).and_then(|()| world.check_end());
        (result, world.checker.counters)
    });
    set_mutation(None);
    outcome.unwrap_or_else(|panic| (Err(reason(panic.as_ref())), Counters::default()))
}

/// Checks that `seeds` keep every invariant, and that they exercise every kind of event.
fn assert_invariants(seeds: Range<u64>) {
    let clock = Clock::system();
    let begun = clock.moment();
    let from = seeds.start;
    let count = seeds.end - seeds.start;
    let bug = seeded_bug();
    let (failed, did) = search(seeds, |seed| run(seed, bug, false), Counters::add);
    if let Some((seed, why)) = failed {
        panic!("seed {seed}: {why}\n  see it: {}", replay("sim-transactions", seed, bug));
    }
    let seconds = (clock.moment() - begun).as_secs_f64();
    println!("{count} seeds in {seconds:.1} s: {did:?}");
    let too_few =
        format!("too few events: {did:?}\n  see it: make sim-transactions FROM={from} SEEDS={count}");
    let each = |total: u64, at_least: u64| total * 10 >= at_least * count;
    assert!(each(did.committed, 50) && each(did.aborted, 50) && each(did.failovers, 100), "{too_few}");
    assert!(each(did.dead, 10) && each(did.unknown, 1), "{too_few}");
}

#[test]
fn first_seeds_keep_every_invariant() {
    assert_invariants(FIRST_SEEDS);
}

#[test]
fn one_seed_prints_its_trace() {
    let Some(seed) = variable("KETCD_SIM_SEED") else { return };
    let (result, counters) = run(seed, seeded_bug(), true);
    println!("{counters:?}");
    assert_eq!(result, Ok(()), "seed {seed}");
}

mod long {
    use super::*;

    #[test]
    fn many_seeds_keep_every_invariant() {
        assert_invariants(selected(LATER_SEEDS));
    }

    #[test]
    fn every_seeded_bug_is_found() {
        assert_found(MUTATIONS, |seeds, bug| {
            search(seeds, |seed| run(seed, Some(bug), false), Counters::add).0
        });
    }
}
