//! Shows on stderr how fast records are read or written, and for how much longer.

use std::time::Duration;

use ketcd_base::types::{Clock, Moment};

use crate::prelude::*;

pub struct Meter {
    /// `produced`, `consumed`
    verb: &'static str,
    begun: Moment,
    /// `None`: nothing is shown.
    progress: Option<Progress>,
    shown_records: u64,
}

impl Meter {
    pub fn start(verb: &'static str, is_shown: bool) -> Self {
        let begun = Clock::system().moment();
        Self { verb, begun, progress: is_shown.then(Progress::start), shown_records: 0 }
    }

    /// Takes the totals so far. `part`: how much is done, and of how much, where the end is known.
    pub fn show(&mut self, records: u64, bytes: u64, part: Option<(u64, u64)>) {
        let Some(progress) = &mut self.progress else { return };
        if records <= self.shown_records {
            return;
        }

        progress.show(|| {
            self.shown_records = records;
            format!("{} {}", self.verb, figures(records, bytes, part, Clock::system().moment() - self.begun))
        });
    }
}

fn figures(records: u64, bytes: u64, part: Option<(u64, u64)>, time: Duration) -> String {
    let left = part.filter(|(done, _)| *done > 0).and_then(|(done, all)| {
        Duration::try_from_secs_f64(time.as_secs_f64() * all.saturating_sub(done) as f64 / done as f64).ok()
    });
    let left = left.map(|left| format!(", {} left", words::seconds(left.as_secs()))).unwrap_or_default();
    let records = count(usize::try_from(records).unwrap_or(usize::MAX), "record");
    format!("{records}, {:.1} MB/s{left}", bytes as f64 / 1e6 / time.as_secs_f64())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_left_follows_from_the_part_that_is_done() {
        let after_20_s = |part| figures(500, 50_000_000, part, Duration::from_secs(20));
        assert_eq!(after_20_s(Some((1, 5))), "500 records, 2.5 MB/s, 1m20s left");
        assert_eq!(after_20_s(None), "500 records, 2.5 MB/s");
    }
}
