//! Decides when `ketcd topic consume --idle-timeout` ends.

use std::time::Duration;

use ketcd_base::types::Moment;

/// One fetch from every leader, with the printing of its records.
pub struct Round {
    pub began: Moment,
    pub ended: Moment,
    /// All records that were printed so far.
    pub records: u64,
    /// Whether a leader has more records than it has returned.
    pub is_behind: bool,
}

/// Only fetches without records count as idle. Joining a group and a slow reader of the output do not.
pub struct IdleTimeout {
    limit: Duration,
    /// How much longer it waits for records that are known to exist, such as those that a leader downloads
    /// from the bucket.
    extension: Duration,
    records: u64,
    idle_since: Option<Moment>,
    is_over: bool,
}

impl IdleTimeout {
    pub const fn new(limit: Duration, extension: Duration) -> Self {
        Self { limit, extension, records: 0, idle_since: None, is_over: false }
    }

    pub const fn is_over(&self) -> bool {
        self.is_over
    }

    pub const fn restart(&mut self) {
        self.idle_since = None;
        self.is_over = false;
    }

    pub fn note(&mut self, round: &Round) {
        if round.records > self.records {
            self.records = round.records;
            return self.restart();
        }

        let since = *self.idle_since.get_or_insert(round.began);
        let limit = if round.is_behind { self.limit.saturating_add(self.extension) } else { self.limit };
        self.is_over = round.ended - since >= limit;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_record_restarts_the_time_and_unread_records_extend_it() {
        let mut idle = IdleTimeout::new(Duration::from_secs(5), Duration::from_secs(10));
        let mut is_over_after = |began, ended, records, is_behind| {
            idle.note(&Round {
                began: Moment::from_secs(began),
                ended: Moment::from_secs(ended),
                records,
                is_behind,
            });
            idle.is_over()
        };

        assert!(!is_over_after(100, 104, 0, false));
        assert!(!is_over_after(104, 200, 1, false));
        assert!(!is_over_after(200, 204, 1, false));
        assert!(!is_over_after(204, 210, 1, true));
        assert!(is_over_after(210, 211, 1, false));
    }
}
