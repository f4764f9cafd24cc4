//! Tracks a broker's network links to the other brokers: which are broken, which have only just come back,
//! and which are slow. This module does no I/O, and all times are readings of the caller's clock.
//!
//! A link has the worse of the states that its two ends see. Each end reports only what it has seen itself,
//! so that two brokers do not keep each other's suspicion alive.
//!
//! For example, `broker.link.timeout.ms` is 3 seconds, and a probe fails. The link is now broken. After the
//! next response it is recovering, and it is up again when it has worked for a *pause* of 6 seconds. Each
//! further failure of the link after it was up doubles the pause, up to 192 seconds. After the link has been
//! up for 10 minutes, the next pause is 6 seconds again.

use std::collections::BTreeMap;
use std::time::Duration;

use ketcd_base::types::{Backoff, BrokerId, Moment};
pub use ketcd_client::reports::LinkState;

/// How long a link must work after its first failure before it is up again, as a multiple of the link's
/// timeout.
const FIRST_PAUSE: u32 = 2;
/// The longest time for which a link must work after a failure, as a multiple of the link's timeout.
const LONGEST_PAUSE: u32 = 64;
/// After a link has been up for this many timeouts, its next failure counts as the first.
const FORGOTTEN_AFTER: u32 = 200;
/// Outages that are shorter than the timeout add up if they take more than `1 / OUTAGE_SHARE` of the time.
const OUTAGE_SHARE: u32 = 10;

/// A write that waits this long for a follower is slow.
pub const SLOW_WRITE: Duration = Duration::from_secs(1);
/// A follower counts as slow when slow writes have waited for it this long in total.
const SLOW_IN_TOTAL: Duration = Duration::from_secs(3);
/// After this time without a slow write, the total time of a follower's slow writes starts again from zero.
const SLOW_REMEMBERED: Duration = Duration::from_secs(10);

/// The links of a broker, keyed by the broker at the other end. A link that is not in the table counts as up.
pub type LinkTable = BTreeMap<BrokerId, Link>;

/// The link to one process of another broker.
#[derive(Debug, Clone, Default)]
pub struct Link {
    timeout: Duration,
    /// The state of the link as this broker's own probes and fetches show it.
    own: LinkState,
    own_since: Moment,
    /// The state that the other end has reported last.
    reported: LinkState,
    /// How often the link has failed while it was up, since it was last up for a long time.
    failures: u32,
    up_until: Moment,
    broken_at: Moment,
    responded_at: Option<Moment>,
    round_trip: Duration,
    /// The time at which the recent short outages are forgotten. Each outage moves it further ahead.
    outages_until: Moment,
    slow_for: Duration,
    slow_at: Moment,
}

impl Link {
    /// Creates a link that is up. `timeout` is `broker.link.timeout.ms`.
    pub fn new(timeout: Duration) -> Self {
        Self { timeout, ..Self::default() }
    }

    /// Returns the worse of the states that the two ends see.
    pub fn state(&self) -> LinkState {
        self.own.max(self.reported)
    }

    /// Returns the state that this broker has seen itself, without the report of the other end.
    pub const fn own_state(&self) -> LinkState {
        self.own
    }

    /// Returns how long the link must work after a failure before it is up again.
    pub fn pause(&self) -> Duration {
        Backoff::new(self.timeout * FIRST_PAUSE, self.timeout * LONGEST_PAUSE).after(self.failures)
    }

    /// Returns when the link was last up. The value has a meaning only while the link is not up.
    pub const fn up_until(&self) -> Moment {
        self.up_until
    }

    /// Returns when the link broke, or `None` if it is not broken now.
    pub fn broken_at(&self) -> Option<Moment> {
        (self.state() == LinkState::Broken).then_some(self.broken_at)
    }

    /// Returns whether the next probe must show that large packets pass. That is in doubt while this broker
    /// finds the link broken. It is also in doubt before the first response, because a broker that has
    /// restarted knows nothing of earlier failures.
    pub fn needs_large_probe(&self) -> bool {
        self.own == LinkState::Broken || self.responded_at.is_none()
    }

    pub fn has_responded_since(&self, time: Moment) -> bool {
        self.state() != LinkState::Broken && self.responded_at > Some(time)
    }

    /// Returns how long the other host may be silent from `now` on before the link counts as broken. Recent
    /// outages shorten that time, and the long round trips of a saturated link extend it.
    pub fn silence_limit(&self, now: Moment) -> Duration {
        let outages = (self.outages_until - now) / OUTAGE_SHARE;
        self.timeout.saturating_sub(outages).max(self.timeout / 3) + self.round_trip * 2
    }

    /// Returns the extra time that a request gets on a saturated link, where TCP may have to retransmit a
    /// packet more than once.
    pub fn extra_time(&self) -> Duration {
        self.round_trip * 8
    }

    /// Returns whether the link has been broken for longer than a leader needs to react to the failure.
    pub fn is_long_broken(&self, now: Moment) -> bool {
        self.broken_at().is_some_and(|at| now > at + self.reaction_time())
    }

    pub fn reaction_time(&self) -> Duration {
        self.timeout * 2
    }

    /// Returns when a reaction to the current failure may be repeated, if it was last tried at the time `at`.
    /// The pause doubles with each attempt, up to a limit.
    pub fn next_attempt_after(&self, at: Moment) -> Moment {
        let failed_for = at - self.up_until;
        at + failed_for.clamp(self.timeout * FIRST_PAUSE, self.timeout * LONGEST_PAUSE)
    }

    /// Notes that the other host has responded to a packet after `round_trip`. Before that packet, all
    /// packets were lost for the duration `outage`.
    pub fn host_responded(&mut self, round_trip: Duration, outage: Duration, now: Moment) {
        // The queues of a saturated link run empty now and then, so one quick response lowers the estimate
        // only a little.
        self.round_trip = round_trip.max(self.round_trip * 3 / 4);

        let until = self.outages_until.max(now) + outage * OUTAGE_SHARE;
        self.outages_until = until.min(now + self.timeout * OUTAGE_SHARE);
    }

    /// Notes that the other broker has responded to a probe, and that it sees the link in the state
    /// `reported`.
    pub fn responded(&mut self, reported: LinkState, now: Moment) {
        let has_paused = now - self.own_since >= self.pause();
        let own = match self.own {
            // A broker that has never responded before was still starting, so its link needs no pause.
            LinkState::Broken if self.responded_at.is_none() => LinkState::Up,
            LinkState::Broken => LinkState::Recovering,
            LinkState::Recovering if has_paused => LinkState::Up,
            unchanged => unchanged,
        };
        self.responded_at = Some(now);
        self.change(own, reported, now);
    }

    /// Notes that a probe or a fetch has failed.
    pub fn failed(&mut self, now: Moment) {
        if self.own == LinkState::Up && self.responded_at.is_some() {
            if now - self.own_since >= self.timeout * FORGOTTEN_AFTER {
                self.failures = 0;
            }
            self.failures += 1;
        }
        self.change(LinkState::Broken, self.reported, now);
    }

    fn change(&mut self, own: LinkState, reported: LinkState, now: Moment) {
        match self.state() {
            LinkState::Up => {
                self.up_until = now;
                self.broken_at = now;
            }
            LinkState::Recovering => self.broken_at = now,
            // Writes have waited because the link was broken, and not because the follower is slow.
            LinkState::Broken => self.slow_for = Duration::ZERO,
        }

        if own != self.own {
            self.own_since = now;
        }
        self.own = own;
        self.reported = reported;
    }

    /// Notes that a slow write has waited for the follower at the other end for a further `time`.
    pub fn delayed_write(&mut self, time: Duration, now: Moment) {
        if now - self.slow_at > SLOW_REMEMBERED {
            self.slow_for = Duration::ZERO;
        }
        self.slow_for += time;
        self.slow_at = now;
    }

    pub fn is_slow(&self, now: Moment) -> bool {
        let is_recent = now - self.slow_at <= SLOW_REMEMBERED;
        self.state() == LinkState::Up && self.slow_for >= SLOW_IN_TOTAL && is_recent
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::secs;

    fn working() -> Link {
        let mut link = Link::new(secs(3));
        link.responded(LinkState::Up, Moment::from_secs(0));
        link
    }

    /// Breaks the link at second `now`, and returns for how many seconds it must respond before it is up
    /// again.
    fn seconds_to_recover(link: &mut Link, now: &mut u64) -> u64 {
        let begun = *now;
        link.failed(Moment::from_secs(begun));
        loop {
            link.responded(LinkState::Up, Moment::from_secs(*now));
            if link.state() == LinkState::Up {
                return *now - begun;
            }
            *now += 1;
        }
    }

    #[test]
    fn pause_doubles_with_each_failure_until_the_link_has_worked_for_long() {
        let mut link = working();
        let mut now = 1;
        let pauses = [(); 7].map(|()| seconds_to_recover(&mut link, &mut now));
        assert_eq!(pauses, [6, 12, 24, 48, 96, 192, 192]);

        now += 600;
        assert_eq!(seconds_to_recover(&mut link, &mut now), 6);
    }

    #[test]
    fn failure_during_the_pause_begins_the_same_pause_again() {
        let mut link = working();
        link.failed(Moment::from_secs(1));
        link.responded(LinkState::Up, Moment::from_secs(2));
        assert_eq!(seconds_to_recover(&mut link, &mut 7), 6);
    }

    #[test]
    fn broker_that_was_slow_to_start_has_no_pause() {
        assert_eq!(seconds_to_recover(&mut Link::new(secs(3)), &mut 1), 0);
    }

    #[test]
    fn report_of_the_other_end_breaks_the_link_but_is_not_reported_back() {
        let mut link = working();
        link.responded(LinkState::Broken, Moment::from_secs(1));
        link.responded(LinkState::Broken, Moment::from_secs(2));
        assert_eq!(link.broken_at(), Some(Moment::from_secs(1)));
        assert_eq!(link.own_state(), LinkState::Up);
        assert!(!link.has_responded_since(Moment::from_secs(0)));
    }

    #[test]
    fn short_outages_add_up_unless_they_are_rare() {
        let mut link = working();
        link.host_responded(secs(0), secs(1), Moment::from_secs(1));
        assert_eq!(link.silence_limit(Moment::from_secs(1)), secs(2));
        assert_eq!(link.silence_limit(Moment::from_secs(11)), secs(3));

        link.host_responded(secs(0), secs(2), Moment::from_secs(2));
        assert_eq!(link.silence_limit(Moment::from_secs(2)), secs(1));
    }

    #[test]
    fn full_link_gets_more_time() {
        let mut link = working();
        link.host_responded(secs(2), secs(0), Moment::from_secs(2));
        assert_eq!(link.silence_limit(Moment::from_secs(2)), secs(7));
    }

    #[test]
    fn follower_is_slow_only_while_slow_writes_keep_coming() {
        let mut link = working();
        link.delayed_write(secs(2), Moment::from_secs(1));
        link.delayed_write(secs(2), Moment::from_secs(20));
        assert!(!link.is_slow(Moment::from_secs(20)));

        link.delayed_write(secs(2), Moment::from_secs(25));
        assert!(link.is_slow(Moment::from_secs(25)));
        assert!(!link.is_slow(Moment::from_secs(36)));
    }
}
