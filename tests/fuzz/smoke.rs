//! Runs the targets without libFuzzer: every committed input, then mutations of them from `harness::seed`.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;

use harness::Random;

use super::TARGETS;

/// The longest input that mutations create, in bytes.
const INPUT_MAX: usize = 16 << 10;
/// Boundary values for lengths, counts and offsets.
const EDGES: [i64; 8] = [0, 1, -1, i32::MAX as i64, i32::MIN as i64, i64::MAX, i64::MIN, 0x7f];

fn corpus(target: &str) -> Vec<(PathBuf, Vec<u8>)> {
    let folder = harness::repository("tests/fuzz/corpus").join(target);
    let mut files: Vec<PathBuf> =
        std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    files.into_iter().map(|path| (path.clone(), std::fs::read(path).unwrap())).collect()
}

/// Runs `target` on its corpus and on `mutations` inputs made from it.
fn smoke(target: &str, mutations: u64) {
    let run = TARGETS.iter().find(|(name, _)| *name == target).unwrap().1;
    let corpus = corpus(target);
    assert!(!corpus.is_empty(), "{target} has no corpus");
    for (path, input) in &corpus {
        assert!(passes(run, input), "{target} fails on {}", path.display());
    }
    let mut random = Random::new(harness::seed());
    for number in 0..mutations {
        let pick = |random: &mut Random| &corpus[random.below(corpus.len() as u64) as usize].1;
        let one = pick(&mut random);
        let other = pick(&mut random);
        let input = mutate(&mut random, one, other);
        if !passes(run, &input) {
            let file = std::env::temp_dir().join(format!("ketcd-fuzz-{target}-{number}"));
            std::fs::write(&file, &input).unwrap();
            panic!("{target} fails on {}: fix the cause and keep the file in the corpus", file.display());
        }
    }
}

fn passes(run: fn(&[u8]), input: &[u8]) -> bool {
    catch_unwind(AssertUnwindSafe(|| run(input))).is_ok()
}

/// Returns `one` with a few changes, of the kinds that libFuzzer makes.
fn mutate(random: &mut Random, one: &[u8], other: &[u8]) -> Vec<u8> {
    let mut input = one.to_vec();
    for _ in 0..random.between(1, 5) {
        let at = random.below(input.len() as u64 + 1) as usize;
        let length = random.below(32) as usize;
        let end = (at + length).min(input.len());
        match random.below(7) {
            0 if at < input.len() => input[at] ^= 1 << random.below(8),
            1 if at < input.len() => input[at] = random.next() as u8,
            2 => drop(input.drain(at..end)),
            3 => input.truncate(at),
            4 => {
                let from = random.below(other.len() as u64 + 1) as usize;
                let to = (from + length).min(other.len());
                drop(input.splice(at..end, other[from..to].iter().copied()));
            }
            5 => {
                let copied = input[at..end].to_vec();
                drop(input.splice(at..at, copied));
            }
            _ => {
                let edge = random.pick(&EDGES).wrapping_add(random.below(3) as i64 - 1).to_be_bytes();
                let width = random.pick(&[1, 2, 4, 8]).min(input.len() - at);
                input[at..at + width].copy_from_slice(&edge[8 - width..]);
            }
        }
    }
    input.truncate(INPUT_MAX);
    input
}

#[test]
fn batch_accepts_no_records_that_consumers_cannot_read() {
    smoke("batch", 2_000);
}

#[test]
fn checkpoint_with_arbitrary_bytes_is_read_or_refused() {
    smoke("checkpoint", 20_000);
}

#[test]
fn etcd_value_with_arbitrary_bytes_gives_an_image() {
    smoke("etcd_value", 5_000);
}

#[test]
fn fetch_session_serves_partitions_that_were_added_and_not_removed() {
    smoke("fetch_session", 5_000);
}

#[test]
fn login_with_arbitrary_bytes_is_refused() {
    smoke("login", 10_000);
}

#[test]
fn request_that_passes_the_guard_is_decoded() {
    smoke("request", 20_000);
}

#[test]
fn segment_with_arbitrary_bytes_is_recovered_to_whole_batches() {
    smoke("segment", 100);
}

mod long {
    #[test]
    fn every_target_passes_ten_times_as_many_mutations() {
        let _permit = harness::Weight::Heavy.take();
        super::smoke("batch", 20_000);
        super::smoke("checkpoint", 200_000);
        super::smoke("etcd_value", 50_000);
        super::smoke("fetch_session", 50_000);
        super::smoke("login", 100_000);
        super::smoke("request", 200_000);
        super::smoke("segment", 1_000);
    }
}
