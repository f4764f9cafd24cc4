//! Random numbers from a seed: SplitMix64. The same seed gives the same numbers on every machine.

use proptest::test_runner::{Config, RngAlgorithm, RngSeed};

/// The seed of the running test: `KETCD_SEED`, or else always the same. If the test fails, its output says
/// how to repeat it.
pub fn seed() -> u64 {
    let seed = std::env::var("KETCD_SEED").map_or(1, |seed| seed.parse().expect("KETCD_SEED is a number"));
    // Other variables may set the number of cases.
    let others = std::env::vars()
        .filter(|(name, _)| ["KETCD_", "PROPTEST_"].iter().any(|prefix| name.starts_with(prefix)));
    let others = others.filter(|(name, _)| !["KETCD_SEED", "KETCD_TEST_REPORTS"].contains(&name.as_str()));
    let others: String = others.map(|(name, value)| format!(" {name}={value}")).collect();
    println!("to repeat: KETCD_SEED={seed}{others} cargo test {}", crate::test_name());
    seed
}

/// A stream of numbers.
#[derive(Debug, Clone)]
pub struct Random {
    state: u64,
}

impl Random {
    pub const fn new(seed: u64) -> Self {
        Self::from_state(seed ^ 0x9e37_79b9_7f4a_7c15)
    }

    /// The plain SplitMix64 stream, for tests whose seeds were chosen with it.
    pub const fn from_state(state: u64) -> Self {
        Self { state }
    }

    #[allow(clippy::should_implement_trait, reason = "the stream has no end")]
    pub fn next(&mut self) -> u64 {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.state;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// A number below `bound`; 0 if `bound` is 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        if bound == 0 { 0 } else { self.next() % bound }
    }

    /// A number in `[from, to]`.
    pub fn between(&mut self, from: u64, to: u64) -> u64 {
        from + self.below(to.saturating_sub(from) + 1)
    }

    /// True in `percent` of 100 calls.
    pub fn chance(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }

    /// True in one of `times` calls.
    pub fn once_in(&mut self, times: u64) -> bool {
        self.below(times) == 0
    }

    /// One of `choices`, which must not be empty.
    pub fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[usize::try_from(self.below(choices.len() as u64)).unwrap()].clone()
    }
}

/// The configuration of a property that runs `cases` cases. If `PROPTEST_CASES` is set, proptest uses that
/// number instead.
pub fn property(cases: u32) -> Config {
    Config {
        cases,
        // Without optimisation, the default generator (ChaCha) costs more than most properties.
        rng_algorithm: RngAlgorithm::XorShift,
        rng_seed: RngSeed::Fixed(seed()),
        failure_persistence: None,
        ..Config::default()
    }
}
