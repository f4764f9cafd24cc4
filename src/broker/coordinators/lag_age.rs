//! Estimates how long a record has been in its partition, from the ends that the scrapes have seen. It does
//! no I/O. The timestamps of records would need reads from disks, and producers may set them to any time.
//!
//! For example, scrapes have seen the end 100 at 12:00 and the end 180 at 12:01. At 12:05, the record at
//! offset 150 has waited for at least four minutes.

use ketcd_base::types::Moment;

/// The most ends that a partition remembers. With these, an estimate of up to a week is less than half too
/// short, whereas a recent one is as exact as the interval of the scrapes.
const ENDS_MAX: usize = 32;

/// Some ends of one partition in ascending order, each with the moment at which it was first seen.
#[derive(Debug, Clone, Default)]
pub(super) struct SeenEnds(Vec<(i64, Moment)>);

impl SeenEnds {
    pub fn note(&mut self, end: i64, now: Moment) {
        // After a truncation, or in a new topic of the same name, other records get the later offsets.
        if let Some(first_beyond) = self.0.iter().position(|(seen, _)| *seen > end) {
            self.0.truncate(first_beyond);
        }
        if self.0.last().is_none_or(|(last, _)| *last < end) {
            self.0.push((end, now));
        }
        if self.0.len() > ENDS_MAX {
            self.forget_least_useful(now);
        }
    }

    /// Removes the end whose loss makes the estimates shorter by the smallest part.
    fn forget_least_useful(&mut self, now: Moment) {
        let age = |index: usize| self.0.get(index).map_or(0.0, |(_, seen)| (now - *seen).as_secs_f64());
        // The records after the previous end would get the age of the next one.
        let kept_part = |index: &usize| age(index + 1) / age(index - 1);
        if let Some(index) = (1..self.0.len() - 1).max_by(|a, b| kept_part(a).total_cmp(&kept_part(b))) {
            self.0.remove(index);
        }
    }

    /// Returns the first moment at which the record at `offset` is known to have existed.
    pub fn since(&self, offset: i64) -> Option<Moment> {
        self.0.iter().find(|(end, _)| *end > offset).map(|(_, seen)| *seen)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_is_as_old_as_the_first_end_after_it() {
        let mut ends = SeenEnds::default();
        for (end, second) in [(100, 0), (180, 60), (180, 120)] {
            ends.note(end, Moment::from_secs(second));
        }
        let seconds = [99, 150, 180].map(|offset| ends.since(offset));
        assert_eq!(seconds, [Some(Moment::from_secs(0)), Some(Moment::from_secs(60)), None]);

        ends.note(20, Moment::from_secs(200));
        assert_eq!(ends.since(10), Some(Moment::from_secs(200)), "the topic was created again");
    }

    #[test]
    fn estimate_is_never_too_long_and_less_than_half_too_short_after_a_week_of_scrapes() {
        const SCRAPES: u32 = 7 * 24 * 120;
        let at = |scrape: u32| Moment::from_secs(30 * u64::from(scrape));
        let mut ends = SeenEnds::default();
        (0..=SCRAPES).for_each(|scrape| ends.note(i64::from(scrape) + 1, at(scrape)));

        assert_eq!(ends.0.len(), ENDS_MAX);
        for written in 0..SCRAPES {
            let (age, estimate) =
                (at(SCRAPES) - at(written), at(SCRAPES) - ends.since(written.into()).unwrap());
            assert!(estimate <= age && estimate >= age / 2, "{estimate:?} for {age:?}");
        }
    }
}
