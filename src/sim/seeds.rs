//! Runs many seeds, replays one seed, and searches for seeded bugs. `make test` leaves out the tests in
//! [`long`].
//!
//! | variable | means |
//! |---|---|
//! | `KETCD_SIM_SEEDS` | how many seeds `many_seeds_keep_every_invariant` runs (default: [`LATER_SEEDS`]) |
//! | `KETCD_SIM_FROM` | its first seed; `every_seeded_bug_is_found` starts there, not at the known seeds |
//! | `KETCD_SIM_SEED` | one seed, with its trace |
//! | `KETCD_SIM_BUG` | seeds this bug ([`Mutation`]) |

use std::any::Any;
use std::ops::Range;
use std::str::FromStr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use ketcd_base::types::Clock;
use ketcd_base::types::mutation::{Mutation, set_mutation};

use super::checker::Counters;
use super::schedule;
use super::world::Trace;

/// The seeds of `make test`.
const FIRST_SEEDS: Range<u64> = 0..100;
/// The seeds that `make test-all` adds.
const LATER_SEEDS: Range<u64> = FIRST_SEEDS.end..2_000;
/// Each seeded bug must be found within this many seeds.
const DETECTION_SEEDS_MAX: u64 = 2_000;

/// The simulation has neither settings nor stray logs. `make seeded` finds these in `cluster/operators`.
const FOUND_BY_OPERATORS: [Mutation; 4] =
    [Mutation::E15OnlyEpochs, Mutation::E16NotHeld, Mutation::E17OnlyAssigned, Mutation::E18Deletes];

/// The simulated leaders run with `etcd.outage.acks1=reject`. A test of the partition finds this.
const FOUND_BY_UNIT_TESTS: [Mutation; 1] = [Mutation::L12BeforeHighWatermark];

/// These break no invariant of the checker: they stop clients, or lose records that it does not promise.
/// `scenarios` finds them.
const FOUND_BY_SCENARIOS: [Mutation; 15] = [
    // This one breaks an invariant, but needs more faults at once than the first 2,000 seeds have.
    Mutation::L3NoReplicaEpoch,
    Mutation::L12BeforeImage,
    Mutation::L14BelowTwo,
    Mutation::L14NotResponded,
    Mutation::L14NoPause,
    Mutation::L15LeavesIsr,
    Mutation::L15TakesRecords,
    Mutation::L15Repeats,
    Mutation::L15LosesBacklog,
    Mutation::L16IgnoresEpoch,
    Mutation::L16LeadsIsolated,
    Mutation::L17ResignsWithAll,
    Mutation::U1ShorterLog,
    Mutation::U4PrefersDamaged,
    Mutation::U4KeepsUnchecked,
];

/// The seeded bugs that the simulation must find, each with a seed that is known to find it.
pub const MUTATIONS: &[(Mutation, u64)] = &[
    (Mutation::E1NoCompare, 1),
    (Mutation::E2NoFence, 41),
    (Mutation::E3Aba, 1),
    (Mutation::E3LeadsOn, 1),
    (Mutation::E4NoEpoch, 7),
    (Mutation::E5LeaseIsProof, 6),
    (Mutation::E6NoDeadline, 3),
    (Mutation::E7NoResync, 2),
    (Mutation::E9UnknownIsRejected, 77),
    (Mutation::E10NoIntact, 40),
    (Mutation::E13Believes, 1_676),
    (Mutation::E13NotRaised, 20),
    (Mutation::E13OldIsr, 20),
    (Mutation::L1NoReset, 1),
    (Mutation::L1Unsettled, 12),
    (Mutation::L3LocalIsr, 0),
    (Mutation::L3NoMinIsr, 1),
    (Mutation::L3IneligibleHolds, 79),
    (Mutation::L4ShrinkEarly, 0),
    (Mutation::L4OtherOutcome, 220),
    (Mutation::L5NotThisEpoch, 0),
    (Mutation::L5BelowHighWatermark, 7),
    (Mutation::L5BelowEpochStart, 28),
    (Mutation::L6RemovesItself, 0),
    (Mutation::L7NoMinIsr, 1),
    (Mutation::L8NoEpochCheck, 2),
    (Mutation::L10NoDivergence, 2),
    (Mutation::L11LateAck, 3),
    (Mutation::L13ExpandBeforeRecovered, 1),
    (Mutation::F1OtherEpoch, 365),
    (Mutation::F2ToHighWatermark, 1),
    (Mutation::F2OneRound, 2),
    (Mutation::F5Blind, 0),
    (Mutation::F7OldEpoch, 214),
    (Mutation::B1MarkerFirst, 694),
    (Mutation::B2Ignored, 6),
    (Mutation::B2ProofEarly, 49),
    (Mutation::B3TooEarly, 2),
    (Mutation::B5Stays, 7),
    (Mutation::B7AnyLease, 0),
    (Mutation::S10NameTooEarly, 329),
    (Mutation::U1Unclean, 8),
    (Mutation::U1UnknownIgnored, 46),
    (Mutation::U1LastKnownFirst, 27),
    (Mutation::U1OfflineNotAwaited, 389),
    (Mutation::U1LostLogStaysInSync, 5),
    (Mutation::U2NoElr, 1),
    (Mutation::U2NoClear, 0),
    (Mutation::U2RefutedCounts, 308),
    (Mutation::U4OutsideIsr, 6),
    (Mutation::U4KeepsOutOfSync, 823),
    (Mutation::U5TakenBack, 55),
    (Mutation::S9CutAndGoOn, 26),
    (Mutation::S9CutInService, 14),
    (Mutation::S9SameEpoch, 104),
    (Mutation::S9LastCopyLeaves, 26),
    (Mutation::C2Early, 28),
    (Mutation::C3OutOfRange, 5),
    (Mutation::C3OldLeader, 162),
];

pub fn variable<T: FromStr>(name: &str) -> Option<T> {
    std::env::var(name).ok()?.parse().ok()
}

pub fn seeded_bug() -> Option<Mutation> {
    let name = std::env::var("KETCD_SIM_BUG").ok().filter(|name| !name.is_empty())?;
    let bug = all_bugs().find(|bug| format!("{bug:?}") == name);
    Some(bug.unwrap_or_else(|| panic!("no bug is called {name}")))
}

/// The bugs of both simulations.
fn all_bugs() -> impl Iterator<Item = Mutation> {
    MUTATIONS
        .iter()
        .chain(super::transactions::seeds::MUTATIONS)
        .chain(super::tiering::MUTATIONS)
        .map(|(bug, _)| *bug)
}

/// The seeds that the variables select, or else `default`.
pub fn selected(default: Range<u64>) -> Range<u64> {
    let from = variable("KETCD_SIM_FROM").unwrap_or(default.start);
    from..from + variable("KETCD_SIM_SEEDS").unwrap_or(default.end - default.start)
}

/// Runs one seed on this thread.
fn run(seed: u64, bug: Option<Mutation>, trace: Trace) -> (Result<(), String>, Counters, Option<u64>) {
    set_mutation(None);
    let outcome = std::panic::catch_unwind(|| {
        let mut world = schedule::world_of(seed);
        world.trace = trace;
        set_mutation(bug);
        let result = schedule::run(&mut world);
        (result, world.checker.counters, world.trace.hash)
    });
    set_mutation(None);
    outcome.unwrap_or_else(|panic| (Err(reason(panic.as_ref())), Counters::default(), None))
}

/// What a panic says.
pub fn reason(panic: &(dyn Any + Send)) -> String {
    let why = panic.downcast_ref::<String>().map(String::as_str);
    let why = why.or_else(|| panic.downcast_ref::<&str>().copied());
    format!("a panic: {}", why.unwrap_or_default())
}

/// Runs seeds on every core until one fails. Returns the smallest failing seed, and the counters of all runs.
pub fn search<C: Default + Send>(
    seeds: Range<u64>,
    run: impl Fn(u64) -> (Result<(), String>, C) + Sync,
    add: fn(&mut C, &C),
) -> (Option<(u64, String)>, C) {
    let next = AtomicU64::new(seeds.start);
    let failed: Mutex<Option<(u64, String)>> = Mutex::new(None);
    let total = Mutex::new(C::default());
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..cores {
            scope.spawn(|| {
                let mut sum = C::default();
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= seeds.end || failed.lock().unwrap().is_some() {
                        break;
                    }
                    let (result, counters) = run(seed);
                    add(&mut sum, &counters);
                    if let Err(why) = result {
                        let mut failed = failed.lock().unwrap();
                        if failed.as_ref().is_none_or(|(first, _)| seed < *first) {
                            *failed = Some((seed, why));
                        }
                    }
                }
                add(&mut total.lock().unwrap(), &sum);
            });
        }
    });
    (failed.into_inner().unwrap(), total.into_inner().unwrap())
}

impl Counters {
    fn add(&mut self, other: &Self) {
        self.steps += other.steps;
        self.acked += other.acked;
        self.leader_changes += other.leader_changes;
        self.cuts += other.cuts;
        self.truncations += other.truncations;
        self.registrations += other.registrations;
        self.losses += other.losses;
        self.reads += other.reads;
        self.acked_lost += other.acked_lost;
        self.restores += other.restores;
    }
}

/// Runs seeds of the simulated cluster.
fn search_cluster(seeds: Range<u64>, bug: Option<Mutation>) -> (Option<(u64, String)>, Counters) {
    let run = |seed| {
        let (result, counters, _) = run(seed, bug, Trace::default());
        (result, counters)
    };
    search(seeds, run, Counters::add)
}

/// The command that reproduces a failure.
pub fn replay(target: &str, seed: u64, bug: Option<Mutation>) -> String {
    let bug = bug.map_or_else(String::new, |bug| format!(" BUG={bug:?}"));
    format!("make {target} SEED={seed}{bug}")
}

/// Checks that `seeds` keep every invariant, and that they exercise every kind of event.
fn assert_invariants(seeds: Range<u64>) {
    let clock = Clock::system();
    let begun = clock.moment();
    let from = seeds.start;
    let count = seeds.end - seeds.start;
    let (failed, did) = search_cluster(seeds, seeded_bug());
    if let Some((seed, why)) = failed {
        panic!("seed {seed}: {why}\n  see it: {}", replay("sim", seed, seeded_bug()));
    }
    let seconds = (clock.moment() - begun).as_secs_f64();
    println!("{count} seeds in {seconds:.1} s ({:.0} seeds/s): {did:?}", count as f64 / seconds);
    let too_few = format!("too few events: {did:?}\n  see it: make sim FROM={from} SEEDS={count}");
    let each = |total: u64, at_least: u64| total >= at_least * count / 10;
    assert!(each(did.acked, 50) && each(did.leader_changes, 10) && each(did.registrations, 40), "{too_few}");
    assert!(did.restores * 100 >= count, "{too_few}");
    assert!(each(did.truncations, 1) && each(did.reads, 20) && each(did.losses, 3), "{too_few}");
}

#[test]
fn first_seeds_keep_every_invariant() {
    assert_invariants(FIRST_SEEDS);
}

#[test]
fn one_seed_prints_its_trace() {
    let Some(seed) = variable("KETCD_SIM_SEED") else { return };
    let (result, counters, _) = run(seed, seeded_bug(), Trace { print: true, hash: None });
    println!("{counters:?}");
    assert_eq!(result, Ok(()), "seed {seed}");
}

#[test]
fn same_seed_gives_same_trace() {
    for seed in 0..6 {
        let hash = || run(seed, None, Trace { print: false, hash: Some(0xcbf2_9ce4_8422_2325) }).2;
        assert_eq!(hash(), hash(), "see it twice: {}", replay("sim", seed, None));
    }
    let first = |seed| run(seed, None, Trace { print: false, hash: Some(0) }).2;
    assert_ne!(first(1), first(2));
}

/// Checks that `search` finds each of `bugs`, or only `KETCD_SIM_BUG`. A change of the simulation changes
/// what a seed means, so a known seed is only tried first.
pub fn assert_found(
    bugs: &[(Mutation, u64)],
    search: impl Fn(Range<u64>, Mutation) -> Option<(u64, String)>,
) {
    let wanted = seeded_bug();
    let from = variable::<u64>("KETCD_SIM_FROM");
    let mut missed = Vec::new();
    for (bug, known) in bugs.iter().copied().filter(|(bug, _)| wanted.is_none_or(|wanted| wanted == *bug)) {
        // A bug that needs several faults at once may be rarer than that.
        let count = DETECTION_SEEDS_MAX.max(known + 1);
        let found = match from {
            Some(from) => search(from..from + count, bug),
            None => search(known..known + 1, bug).or_else(|| search(0..count, bug)),
        };
        match found {
            Some((seed, why)) => println!("{bug:?}: seed {seed} (listed: {known}): {why}"),
            None => missed.push(format!("{bug:?} is not found in {count} seeds: make sim-bugs BUG={bug:?}")),
        }
    }
    assert!(missed.is_empty(), "{}", missed.join("\n"));
}

#[test]
fn list_of_seeded_bugs_is_complete() {
    let source = include_str!("../base/types/mutation.rs");
    let (_, list) = source.split_once("pub enum Mutation {").unwrap();
    let (list, _) = list.split_once("\n}").unwrap();
    let names = list.lines().filter_map(|line| line.trim().strip_suffix(','));
    let names: Vec<&str> = names.filter(|name| !name.starts_with("//")).collect();
    let found: Vec<String> = all_bugs()
        .chain(FOUND_BY_OPERATORS)
        .chain(FOUND_BY_UNIT_TESTS)
        .chain(FOUND_BY_SCENARIOS)
        .map(|bug| format!("{bug:?}"))
        .collect();
    let missing: Vec<&&str> =
        names.iter().filter(|name| !found.iter().any(|found| found == **name)).collect();
    assert_eq!((names.len(), missing), (found.len(), Vec::new()));
}

#[test]
fn seeds_that_failed_before_pass() {
    let folder = support::repository("src/sim/regressions");
    let mut files: Vec<_> = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    for file in files.into_iter().filter(|file| file.extension().is_some_and(|extension| extension == "txt"))
    {
        let text = std::fs::read_to_string(&file).unwrap();
        for line in text.lines().filter(|line| !line.starts_with('#') && !line.trim().is_empty()) {
            let seed = line.trim().parse().unwrap_or_else(|_| panic!("{}: {line:?}", file.display()));
            let (result, ..) = run(seed, None, Trace::default());
            assert_eq!(result, Ok(()), "{}: see it: {}", file.display(), replay("sim", seed, None));
        }
    }
}

mod long {
    use super::*;

    #[test]
    fn many_seeds_keep_every_invariant() {
        assert_invariants(selected(LATER_SEEDS));
    }

    #[test]
    fn every_seeded_bug_is_found() {
        assert_found(MUTATIONS, |seeds, bug| search_cluster(seeds, Some(bug)).0);
    }
}
