//! A simulation of the leaders of one tiered partition. Replaced leaders go on working, and the store delays
//! calls, fails them, applies them late, and loses objects.
//!
//! The fence and the planner of [`ketcd_tier`] are the broker's own. [`store`] stands for the bucket, and
//! [`leader`] for a log and the task that makes the rounds. [`world`] makes the faults, and checks after
//! every step that each acknowledged record which has not expired is read at its offset, and no other one.

mod leader;
mod store;
mod world;

use std::ops::Range;

use ketcd_base::types::mutation::{Mutation, set_mutation};

use self::world::{Counters, World};
use super::seeds::{assert_found, reason, replay, search, seeded_bug, selected, variable};

/// The seeds of `make test`.
const FIRST_SEEDS: Range<u64> = 0..10;
/// The seeds that `make test-all` adds.
const LATER_SEEDS: Range<u64> = FIRST_SEEDS.end..100;

/// The seeded bugs that this simulation must find, each with a seed that is known to find it.
pub const MUTATIONS: &[(Mutation, u64)] = &[
    (Mutation::R1Unstable, 0),
    (Mutation::R2Unconfirmed, 0),
    (Mutation::R2Unverified, 0),
    (Mutation::R2NoClaim, 1),
    (Mutation::R2NoFence, 0),
    (Mutation::R3Unconfirmed, 3),
    (Mutation::R3LaterTerm, 2),
    (Mutation::R4UnknownIsDeleted, 0),
    (Mutation::R6AnyEpoch, 0),
    (Mutation::R6ShortLog, 1),
    (Mutation::R7AbsentIsEmpty, 9),
    (Mutation::R7OutdatedManifest, 15),
];

fn run(seed: u64, bug: Option<Mutation>, prints: bool) -> (Result<(), String>, Counters) {
    set_mutation(bug);
    let outcome = std::panic::catch_unwind(|| World::new(seed, prints).run());
    set_mutation(None);
    outcome.map_or_else(
        |panic| (Err(reason(panic.as_ref())), Counters::default()),
        |counters| (Ok(()), counters),
    )
}

/// Checks that `seeds` keep every invariant, and that they exercise every kind of event.
fn assert_invariants(seeds: Range<u64>) {
    let count = seeds.end - seeds.start;
    let bug = seeded_bug();
    let (failed, did) = search(seeds, |seed| run(seed, bug, false), Counters::add);
    if let Some((seed, why)) = failed {
        panic!("seed {seed}: {why}\n  see it: {}", replay("sim-tiering", seed, bug));
    }
    println!("{count} seeds: {did:?}");
    let Counters { evictions, fenced, restarts, late_calls, uploaded_again } = did;
    assert!(
        evictions >= count
            && fenced >= count
            && late_calls >= count
            && restarts.min(uploaded_again) * 10 >= count,
        "too few events"
    );
}

#[test]
fn first_seeds_keep_every_invariant() {
    assert_invariants(FIRST_SEEDS);
}

#[test]
fn one_seed_prints_its_trace() {
    let Some(seed) = variable("KETCD_SIM_SEED") else { return };
    assert_eq!(run(seed, seeded_bug(), true).0, Ok(()), "seed {seed}");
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
