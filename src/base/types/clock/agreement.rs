//! The time on which the clocks of the brokers agree (rule S15). This module does no I/O.
//!
//! Each clock is given as the time that it showed when this machine booted. That stays the same while the
//! clock runs and while the machine sleeps, and changes only when the clock is set.

use std::time::Duration;

use super::{LastRun, Millis, Moment};

/// Clocks that differ by no more than this are equal.
const TOLERANCE_MS: Millis = 10_000;
/// A jump of the median counts when it has lasted this long.
pub const JUMP_COUNTS_AFTER: Duration = Duration::from_millis(JUMP_COUNTS_AFTER_MS.unsigned_abs());
const JUMP_COUNTS_AFTER_MS: Millis = 600_000;
/// By one clock, a longer time between two runs counts as a jump: the machine may have booted with a wrong
/// one.
const PAUSE_MAX_MS: Millis = 3_600_000;
/// The same by two equal clocks, which may have one wrong source. It covers a weekend.
const CONFIRMED_PAUSE_MAX_MS: Millis = 72 * PAUSE_MAX_MS;
/// At an ordinary start, a broker reads a second clock within this time.
const SECOND_CLOCK_WITHIN: Duration = Duration::from_secs(15);

/// What a broker concludes from the clocks that it knows.
#[derive(Debug, Clone, Copy)]
pub(super) struct Agreement {
    /// The median, without a jump that does not count yet.
    accepted: Millis,
    /// The two clocks in the middle, which are the same one for an odd number.
    earlier_median: Millis,
    later_median: Millis,
    jump: Option<Jump>,
    origin: Origin,
    /// A broker without a last run lets nothing expire until then, unless it reads a second clock, or none
    /// can come.
    unconfirmed_until: Option<Moment>,
    /// The last time that two clocks have shown together, or the time of the last run. It decides between two
    /// clocks that differ.
    last_shared: Option<Millis>,
    /// What this broker's clock showed at the last comparison.
    own: Millis,
    /// Until then, the readings of the other clocks may be older than the last jump of this broker's clock.
    readings_outdated_until: Moment,
    is_only_broker: bool,
    /// Its own clock alone confirms a pause between two runs.
    pub trusts_own_clock: bool,
}

/// Where the accepted time comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Origin {
    /// This broker's clock at its first start. It gives way to the first median of three.
    OwnClock,
    /// It gives way to a median that lies near, as soon as there is a second clock, or none can come.
    LastRun {
        median: Millis,
    },
    Median,
}

#[derive(Debug, Clone, Copy)]
struct Jump {
    since: Moment,
    /// Of all medians since then, the nearest to the accepted time.
    to: Millis,
}

pub const fn are_equal(one: Millis, other: Millis) -> bool {
    one.abs_diff(other) <= TOLERANCE_MS.unsigned_abs()
}

impl Agreement {
    pub fn new(own: Millis, now: Moment) -> Self {
        Self {
            accepted: own,
            earlier_median: own,
            later_median: own,
            jump: None,
            origin: Origin::OwnClock,
            unconfirmed_until: Some(now + JUMP_COUNTS_AFTER),
            last_shared: None,
            own,
            readings_outdated_until: Moment::BOOT,
            is_only_broker: false,
            trusts_own_clock: false,
        }
    }

    pub fn last_run(&self) -> LastRun {
        LastRun { accepted: self.accepted, jumped_to: self.jump.map_or(self.accepted, |jump| jump.to) }
    }

    /// Continues with the time of the last run.
    pub fn resume(&mut self, last: LastRun) {
        self.accepted = last.accepted;
        self.origin = Origin::LastRun { median: last.jumped_to };
        self.unconfirmed_until = None;
        self.last_shared = Some(last.accepted);
    }

    /// Notes what this broker's own clock shows at `now`, so that [`Agreement::log_append_time`] knows when
    /// that clock has jumped.
    pub fn observe_own(&mut self, own: Millis, now: Moment) {
        if !are_equal(own, self.own) {
            self.readings_outdated_until = now + SECOND_CLOCK_WITHIN;
        }
        self.own = own;
    }

    /// Applies the clocks of all brokers that are known at `now`. `is_only_broker`: the cluster has no other
    /// clock.
    pub fn observe(&mut self, mut clocks: Vec<Millis>, is_only_broker: bool, now: Moment) {
        clocks.sort_unstable();
        let Some(median) = clocks.get(clocks.len().saturating_sub(1) / 2).copied() else { return };
        self.earlier_median = median;
        self.later_median = clocks.get(clocks.len() / 2).copied().unwrap_or(median);
        self.unconfirmed_until.take_if(|until| clocks.len() > 1 || is_only_broker || now >= *until);

        self.is_only_broker = is_only_broker;
        if clocks.iter().filter(|clock| are_equal(**clock, median)).count() >= 2 {
            self.last_shared = Some(median);
        }

        let jump = self.jump_to(median, now);
        if self.settles(median, &clocks, is_only_broker) || are_equal(median, self.accepted) {
            self.accepted = median;
            self.jump = None;
        } else if now >= jump.since + JUMP_COUNTS_AFTER {
            self.accepted = jump.to;
            self.jump = None;
        } else {
            self.jump = Some(jump);
        }
    }

    /// Whether `median` replaces the time with which this run has begun. That is decided once.
    fn settles(&mut self, median: Millis, clocks: &[Millis], is_only_broker: bool) -> bool {
        let replaces = match self.origin {
            Origin::OwnClock if clocks.len() >= 3 => true,
            Origin::LastRun { median: last } if clocks.len() >= 2 || is_only_broker => {
                let equal = clocks.iter().filter(|clock| are_equal(**clock, median)).count();
                let is_confirmed = equal >= 2 || self.trusts_own_clock;
                let longest = if is_confirmed { CONFIRMED_PAUSE_MAX_MS } else { PAUSE_MAX_MS };
                // Otherwise a broker with short runs would begin its wait again each time.
                let has_jump_lasted =
                    is_confirmed && (JUMP_COUNTS_AFTER_MS..=longest).contains(&median.saturating_sub(last));
                has_jump_lasted || (-PAUSE_MAX_MS..=longest).contains(&median.saturating_sub(self.accepted))
            }
            _ => return false,
        };
        self.origin = Origin::Median;
        replaces
    }

    /// A further jump in the same direction does not begin the wait again, so expiry goes on with a clock
    /// that keeps jumping.
    fn jump_to(&self, median: Millis, now: Moment) -> Jump {
        match self.jump {
            Some(jump) if jump.to.min(median) > self.accepted => Jump { to: jump.to.min(median), ..jump },
            Some(jump) if jump.to.max(median) < self.accepted => Jump { to: jump.to.max(median), ..jump },
            _ => Jump { since: now, to: median },
        }
    }

    /// How long it takes from `now` until a jump counts, if there is one.
    pub fn jump_counts_in(&self, now: Moment) -> Option<Duration> {
        let since = self.jump?.since;
        if matches!(self.origin, Origin::LastRun { .. }) && now < since + SECOND_CLOCK_WITHIN {
            return None;
        }
        Some((since + JUMP_COUNTS_AFTER) - now)
    }

    pub fn earliest(&self) -> Millis {
        if self.unconfirmed_until.is_some() { 0 } else { self.accepted.min(self.earlier_median) }
    }

    pub fn latest(&self) -> Millis {
        self.accepted.max(self.later_median)
    }

    /// The timestamp for a topic with `LogAppendTime`, if this broker's clock shows `own` at `now`.
    ///
    /// A timestamp that is far ahead blocks the retention of its segment and of all later ones, so the agreed
    /// time counts. The exception is a laptop that has just woken: its clock has jumped and is right, and the
    /// comparison of the clocks takes some seconds to show that.
    pub fn log_append_time(&self, own: Millis, now: Moment) -> Millis {
        let agreed = self.most_likely();
        let has_just_jumped = !are_equal(own, self.own) || now < self.readings_outdated_until;
        let longest_sleep = if self.is_only_broker { Millis::MAX } else { CONFIRMED_PAUSE_MAX_MS };

        let may_have_slept = has_just_jumped && (0..=longest_sleep).contains(&own.saturating_sub(agreed));
        if may_have_slept || are_equal(own, agreed) { own } else { agreed }
    }

    /// While one of three brokers is down, two clocks may differ without a majority. The one that has not
    /// jumped is probably right.
    fn most_likely(&self) -> Millis {
        match self.last_shared {
            Some(shared) if !are_equal(self.earlier_median, self.later_median) => {
                std::cmp::min_by_key(self.later_median, self.earlier_median, |clock| clock.abs_diff(shared))
            }
            _ => self.latest(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: Millis = 86_400_000;

    /// The earliest and the latest time in days, after these clocks at these minutes.
    fn days_after(steps: &[(u64, &[Millis])]) -> [Millis; 2] {
        let mut agreement = Agreement::new(0, Moment::BOOT);
        for (minute, days) in steps {
            agreement.observe(
                days.iter().map(|days| days * DAY).collect(),
                days.len() == 1,
                Moment::from_secs(minute * 60),
            );
        }
        [agreement.earliest() / DAY, agreement.latest() / DAY]
    }

    /// Rule S15.
    #[test]
    fn one_clock_of_three_never_counts() {
        for wrong in [30, -30] {
            assert_eq!(days_after(&[(0, &[wrong, 0, 0]), (60, &[wrong, 0, 0])]), [0, 0]);
        }
    }

    #[test]
    fn new_broker_takes_the_first_median_of_three_and_no_later_jump() {
        assert_eq!(days_after(&[(0, &[0]), (1, &[0, -30, -30])]), [-30, -30]);
        assert_eq!(days_after(&[(0, &[0, 0, 0]), (1, &[0, 30, 30])]), [0, 30]);
    }

    #[test]
    fn new_broker_lets_nothing_expire_before_it_has_a_second_clock_or_has_waited() {
        let earliest = |clocks, is_only_broker, now| {
            let mut agreement = Agreement::new(DAY, Moment::BOOT);
            agreement.observe(vec![DAY; clocks], is_only_broker, now);
            agreement.earliest()
        };

        assert_eq!(earliest(1, false, Moment::BOOT), 0);
        assert_eq!(earliest(2, false, Moment::BOOT), DAY);
        assert_eq!(earliest(1, true, Moment::BOOT), DAY);
        assert_eq!(earliest(1, false, Moment::after_boot(JUMP_COUNTS_AFTER)), DAY);
    }

    #[test]
    fn either_of_two_clocks_may_be_right() {
        assert_eq!(days_after(&[(0, &[30, 0]), (60, &[30, 0])]), [0, 30]);
        assert_eq!(days_after(&[(0, &[-30, 0]), (60, &[-30, 0])]), [-30, 0]);
    }

    #[test]
    fn jump_counts_when_it_has_lasted() {
        assert_eq!(days_after(&[(0, &[30]), (9, &[30])]), [0, 30]);
        assert_eq!(days_after(&[(0, &[30]), (10, &[30])]), [30, 30]);
        assert_eq!(days_after(&[(0, &[-30]), (9, &[-30])]), [-30, 0]);
        assert_eq!(days_after(&[(0, &[-30]), (10, &[-30])]), [-30, -30]);
    }

    #[test]
    fn short_pause_counts_at_once_unless_a_second_clock_is_missing() {
        const PAUSE: Millis = 3_000_000;
        let earliest = |clocks: &[Millis], is_only_broker| {
            let mut agreement = Agreement::new(clocks[0], Moment::BOOT);
            agreement.resume(LastRun::default());
            agreement.observe(clocks.to_vec(), is_only_broker, Moment::BOOT);
            agreement.earliest()
        };

        assert_eq!([earliest(&[PAUSE], true), earliest(&[PAUSE, PAUSE], false)], [PAUSE; 2]);
        assert_eq!([earliest(&[PAUSE], false), earliest(&[PAUSE, 0], false), earliest(&[DAY], true)], [0; 3]);
    }

    #[test]
    fn pause_of_three_days_counts_at_once_if_two_clocks_agree_or_the_own_one_is_trusted() {
        let waits = |days: &[Millis], trusts_own_clock| {
            let mut agreement = Agreement { trusts_own_clock, ..Agreement::new(days[0] * DAY, Moment::BOOT) };
            agreement.resume(LastRun::default());
            agreement.observe(days.iter().map(|days| days * DAY).collect(), days.len() == 1, Moment::BOOT);
            agreement.jump_counts_in(Moment::BOOT)
        };

        assert_eq!([waits(&[3, 3], false), waits(&[30, 1, 1], false), waits(&[3], true)], [None; 3]);
        for (days, is_trusted) in
            [(&[4, 4][..], false), (&[1, 2], false), (&[-1, -1], false), (&[1], false), (&[4], true)]
        {
            assert_eq!(waits(days, is_trusted), Some(JUMP_COUNTS_AFTER), "{days:?}");
        }
    }

    #[test]
    fn jump_of_a_short_run_counts_at_the_next_start_if_it_has_lasted() {
        let next_run = |last, own| {
            let mut agreement = Agreement { trusts_own_clock: true, ..Agreement::new(own, Moment::BOOT) };
            agreement.resume(last);
            agreement.observe(vec![own], true, Moment::BOOT);
            agreement.last_run()
        };

        let after_holiday = next_run(LastRun::default(), 14 * DAY);
        let accepted =
            [14 * DAY + 60_000, 15 * DAY, 30 * DAY].map(|own| next_run(after_holiday, own).accepted);
        assert_eq!(accepted, [0, 15 * DAY, 0]);
    }

    /// A broker whose clock has agreed with two others. The first of `days` is what its own clock shows from
    /// the first minute on.
    fn after_jump(days: &[Millis]) -> Agreement {
        let minute = Moment::from_secs(60);
        let mut agreement = Agreement::new(0, Moment::BOOT);
        agreement.observe(vec![0; 3], false, Moment::BOOT);
        agreement.observe_own(days[0] * DAY, minute);
        agreement.observe(days.iter().map(|days| days * DAY).collect(), false, minute);
        agreement
    }

    #[test]
    fn log_append_time_never_follows_one_clock_that_is_a_year_off() {
        for days in [&[365, 0, 0][..], &[-365, 0, 0], &[365, 0], &[0, 365], &[-365, 0], &[0, -365]] {
            for second in [60, 600] {
                let stamped = after_jump(days).log_append_time(days[0] * DAY, Moment::from_secs(second));
                assert_eq!(stamped, 0, "{days:?} at second {second}");
            }
        }
    }

    #[test]
    fn log_append_time_follows_a_clock_that_may_have_slept_until_the_others_were_read_again() {
        let stamped = |days, second| after_jump(days).log_append_time(DAY, Moment::from_secs(second));

        assert_eq!(stamped(&[0, 0, 0], 61), DAY, "before the next comparison");
        assert_eq!(stamped(&[1, 0, 0], 61), DAY, "the readings may be from before the sleep");
        assert_eq!(stamped(&[1, 0, 0], 90), 0);
        assert_eq!(stamped(&[1, 1, 1], 90), DAY);
    }

    #[test]
    fn log_append_time_of_an_only_broker_follows_its_clock_after_a_sleep_of_any_length() {
        let mut agreement = Agreement::new(0, Moment::BOOT);
        agreement.observe(vec![0], true, Moment::BOOT);

        assert_eq!(agreement.log_append_time(30 * DAY, Moment::from_secs(1)), 30 * DAY);
    }

    #[test]
    fn jump_that_is_taken_back_is_forgotten() {
        assert_eq!(days_after(&[(0, &[-30]), (5, &[0])]), [0, 0]);
        assert_eq!(days_after(&[(0, &[30]), (5, &[0]), (10, &[30])]), [0, 30]);
    }

    #[test]
    fn each_part_of_a_repeated_jump_waits_its_own_time() {
        assert_eq!(days_after(&[(0, &[1]), (9, &[30]), (10, &[30])]), [1, 30]);
    }
}
