//! Tracks outages of etcd. An outage lasts while at least one kind of traffic to etcd fails.

use std::collections::BTreeMap;
use std::time::Duration;

use ketcd_base::types::Moment;

/// The kinds of traffic that a broker needs from etcd. Each kind can fail while the others work. The failure
/// of an earlier variant explains the failures of the later variants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Traffic {
    /// The registration and the renewals.
    Lease,
    /// Reads and transactions.
    Requests,
    Watch,
}

/// Tracks which kinds of traffic to etcd fail. All times are readings of
/// [`ketcd_base::types::Clock::moment`].
#[derive(Default)]
pub(super) struct Outages {
    causes: BTreeMap<Traffic, String>,
    /// When the current outage began.
    since: Option<Moment>,
    /// The total length of the outages that have ended.
    ended: Duration,
}

impl Outages {
    /// Returns whether an outage begins with this failure.
    pub fn fails(&mut self, traffic: Traffic, why: &str, now: Moment) -> bool {
        let begins = self.since.is_none();
        self.since.get_or_insert(now);
        self.causes.insert(traffic, why.to_owned());
        begins
    }

    /// Returns the length of the outage, if it ends with this success.
    pub fn works(&mut self, traffic: Traffic, now: Moment) -> Option<Duration> {
        self.causes.remove(&traffic);
        if !self.causes.is_empty() {
            return None;
        }

        let lasted = now - self.since.take()?;
        self.ended += lasted;
        Some(lasted)
    }

    pub fn cause(&self) -> Option<String> {
        self.causes.values().next().cloned()
    }

    pub fn cause_of(&self, traffic: Traffic) -> Option<String> {
        self.causes.get(&traffic).cloned()
    }

    pub fn current(&self, now: Moment) -> Option<Duration> {
        self.since.map(|since| now - since)
    }

    pub fn total(&self, now: Moment) -> Duration {
        self.ended + self.current(now).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renewal_does_not_end_the_outage_of_the_watch() {
        let seconds = Duration::from_secs;
        let mut outages = Outages::default();
        assert!(outages.fails(Traffic::Watch, "stuck", Moment::from_secs(1)));
        assert!(!outages.fails(Traffic::Lease, "refused", Moment::from_secs(2)));
        assert_eq!(outages.cause().unwrap(), "refused");

        assert_eq!(outages.works(Traffic::Lease, Moment::from_secs(3)), None);
        assert_eq!(outages.cause().unwrap(), "stuck");

        assert_eq!(outages.works(Traffic::Watch, Moment::from_secs(5)), Some(seconds(4)));
        assert_eq!(outages.total(Moment::from_secs(9)), seconds(4));
    }
}
