//! Detects a watch that no longer delivers, for example because its server has stopped applying changes: such a server still keeps
//! connections open and reports its last revision.

use std::time::Duration;

use tokio::time::Instant;

/// How long a watch may deliver nothing new although etcd has newer revisions.
const SILENCE_MAX: Duration = Duration::from_secs(3);

/// What one watch has delivered.
pub(super) struct Delivery {
    /// The watch has delivered all events up to this revision.
    revision: i64,
    /// Since when a newer revision is missing.
    missing_since: Option<Instant>,
}

impl Delivery {
    /// A watch for the events after `revision`.
    pub const fn after(revision: i64) -> Self {
        Self { revision, missing_since: None }
    }

    /// Notes that the events up to `revision` were delivered.
    pub const fn received(&mut self, revision: i64) {
        if revision > self.revision {
            *self = Self::after(revision);
        }
    }

    /// Whether events up to `confirmed`, a revision that etcd has reached, may be missing.
    pub const fn is_behind(&self, confirmed: i64) -> bool {
        self.revision < confirmed
    }

    /// Whether the watch is behind `confirmed` and has delivered nothing new for too long.
    pub fn is_stuck(&mut self, confirmed: i64, now: Instant) -> bool {
        if !self.is_behind(confirmed) {
            self.missing_since = None;
            return false;
        }
        now.duration_since(*self.missing_since.get_or_insert(now)) >= SILENCE_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn watch_is_stuck_if_it_delivers_nothing_new_although_etcd_has_newer_revisions() {
        let start = Instant::now();
        let after = |seconds| start + Duration::from_secs(seconds);
        let mut delivery = Delivery::after(5);
        assert!(!delivery.is_stuck(5, start) && !delivery.is_stuck(5, after(100)), "nothing is missing");
        assert!(!delivery.is_stuck(9, after(101)));
        assert!(!delivery.is_stuck(9, after(103)));
        // A server that no longer applies changes reports its old revision.
        delivery.received(5);
        assert!(delivery.is_stuck(9, after(104)));
        // A slow one delivers something.
        delivery.received(7);
        assert!(!delivery.is_stuck(9, after(105)));
        assert!(!delivery.is_stuck(9, after(107)));
        delivery.received(9);
        assert!(!delivery.is_stuck(9, after(200)));
    }
}
