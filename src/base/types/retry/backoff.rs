//! Pauses that double with each failure, up to a limit.

use std::time::Duration;

/// The pauses between the attempts of an operation that keeps failing. Each pause is twice as long as the one
/// before it, up to a limit.
///
/// The caller counts its failures and does the waiting, so a state machine can use this type too.
#[derive(Debug, Clone, Copy)]
pub struct Backoff {
    first: Duration,
    longest: Duration,
}

impl Backoff {
    /// Creates a backoff that begins with the pause `first`. No pause exceeds `longest`, not even the first.
    pub const fn new(first: Duration, longest: Duration) -> Self {
        Self { first, longest }
    }

    /// Creates a backoff from its first and its longest pause in milliseconds.
    pub const fn from_millis(first: u64, longest: u64) -> Self {
        Self::new(Duration::from_millis(first), Duration::from_millis(longest))
    }

    /// Returns the pause after this number of failures in a row. Without a failure, there is no pause.
    pub fn after(self, failures: u32) -> Duration {
        let Some(doublings) = failures.checked_sub(1) else { return Duration::ZERO };
        let nanos = self.first.as_nanos().saturating_mul(2_u128.saturating_pow(doublings));
        Duration::from_nanos_u128(nanos.min(self.longest.as_nanos()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_doubles_with_each_failure_up_to_the_limit() {
        let backoff = Backoff::from_millis(20, 100);
        let pauses = [0, 1, 2, 3, 4, 5].map(|failures| backoff.after(failures).as_millis());
        assert_eq!(pauses, [0, 20, 40, 80, 100, 100]);
    }

    #[test]
    fn limit_also_applies_to_the_first_pause() {
        assert_eq!(Backoff::from_millis(10, 3).after(1), Duration::from_millis(3));
    }

    #[test]
    fn no_number_of_failures_overflows() {
        let unlimited = Backoff::new(Duration::from_nanos(1), Duration::MAX);
        assert_eq!(unlimited.after(41), Duration::from_nanos(1 << 40));
        for failures in [128, 129, u32::MAX] {
            assert_eq!(unlimited.after(failures), Duration::MAX);
            assert_eq!(Backoff::from_millis(0, 100).after(failures), Duration::ZERO);
        }
    }
}
