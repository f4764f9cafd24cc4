//! Remembers since when an operation has failed, and why.

use std::ops::Sub;
use std::time::Duration;

use crate::types::Moment;

/// Tracks the failures of a repeated operation since its last success. It tells its owner how long they have
/// lasted, and whether a failure is worth another log line.
///
/// It reads no clock. Its owner passes in readings of a monotonic clock, whose type is `Time`.
#[derive(Debug)]
pub struct Failing<Cause, Time = Moment>(Option<Failure<Cause, Time>>);

/// The attempts of an operation that have failed in a row.
#[derive(Debug)]
pub struct Failure<Cause, Time = Moment> {
    /// When the first attempt failed.
    pub since: Time,
    /// When the latest attempt failed.
    pub latest: Time,
    /// Why the latest attempt failed.
    pub cause: Cause,
}

impl<Cause, Time> Default for Failing<Cause, Time> {
    fn default() -> Self {
        Self(None)
    }
}

impl<Cause: PartialEq, Time: Copy + Sub<Output = Duration>> Failing<Cause, Time> {
    /// Notes that an attempt has failed. Returns whether that is news: the attempt before it has succeeded,
    /// or has failed for another cause.
    pub fn note(&mut self, cause: Cause, now: Time) -> bool {
        let is_news = self.cause() != Some(&cause);
        let since = self.current().map_or(now, |failure| failure.since);
        self.0 = Some(Failure { since, latest: now, cause });
        is_news
    }

    /// Forgets the failures, because an attempt has succeeded or the operation is no longer needed.
    pub fn end(&mut self) {
        self.0 = None;
    }

    /// Returns the failure that has not ended yet, if there is one.
    pub const fn current(&self) -> Option<&Failure<Cause, Time>> {
        self.0.as_ref()
    }

    /// Returns why the latest attempt has failed, or `None` if the operation does not fail.
    pub fn cause(&self) -> Option<&Cause> {
        self.current().map(|failure| &failure.cause)
    }

    /// Returns the time from the first failure until `now`, or zero if the operation does not fail.
    pub fn lasted(&self, now: Time) -> Duration {
        self.current().map_or(Duration::ZERO, |failure| now - failure.since)
    }

    /// Returns the latest cause, if the operation has failed for at least `time`.
    pub fn lasting_cause(&self, time: Duration, now: Time) -> Option<&Cause> {
        if self.lasted(now) >= time { self.cause() } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn second(number: u64) -> Moment {
        Moment::from_secs(number)
    }

    #[test]
    fn only_a_first_failure_or_another_cause_is_news() {
        let mut failing = Failing::default();
        let news = ["full", "full", "gone", "gone", "full"].map(|cause| failing.note(cause, second(1)));
        assert_eq!(news, [true, false, true, false, true]);

        failing.end();
        assert!(failing.note("full", second(2)));
    }

    #[test]
    fn failure_lasts_from_its_first_attempt_and_has_the_latest_cause() {
        let mut failing = Failing::default();
        failing.note("full", second(10));
        failing.note("gone", second(12));

        let Failure { since, latest, cause } = *failing.current().unwrap();
        assert_eq!((since, latest, cause), (second(10), second(12), "gone"));
        assert_eq!(failing.lasted(second(15)), Duration::from_secs(5));
        assert_eq!(failing.lasting_cause(Duration::from_secs(5), second(14)), None);
        assert_eq!(failing.lasting_cause(Duration::from_secs(5), second(15)), Some(&"gone"));
    }

    #[test]
    fn success_ends_the_failure_and_the_next_one_begins_anew() {
        let mut failing = Failing::default();
        failing.note("full", second(10));
        failing.end();
        assert_eq!(failing.lasted(second(20)), Duration::ZERO);
        assert_eq!(failing.lasting_cause(Duration::ZERO, second(20)), None);

        failing.note("full", second(30));
        assert_eq!(failing.lasted(second(31)), Duration::from_secs(1));
    }

    #[test]
    fn time_that_another_thread_has_read_before_the_failure_counts_as_zero() {
        let mut failing = Failing::default();
        failing.note("full", second(10));
        assert_eq!(failing.lasted(second(9)), Duration::ZERO);
    }
}
