//! Finds the brokers that are permanently gone. [`super::balance`] moves their replicas like those
//! of a broker that leaves. The absences are not stored: a broker that comes back keeps what it still has,
//! and gets the rest back.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ketcd_base::types::{BrokerId, Moment};
use ketcd_base::warn;

/// Since when each broker has been offline, as this controller has observed it.
#[derive(Debug, Default)]
pub(super) struct OfflineSince {
    since: BTreeMap<BrokerId, Moment>,
    /// The brokers that have been offline for too long.
    pub gone: BTreeSet<BrokerId>,
}

impl OfflineSince {
    /// Notes which brokers are `offline` now. They are gone after `limit`; `None`: never.
    pub fn observe(&mut self, offline: impl Iterator<Item = BrokerId>, now: Moment, limit: Option<Duration>) {
        self.since = offline.map(|id| (id, self.since.get(&id).copied().unwrap_or(now))).collect();
        let is_over = |since: &Moment| limit.is_some_and(|limit| now - *since >= limit);
        let gone: BTreeSet<_> =
            self.since.iter().filter(|(_, since)| is_over(since)).map(|(id, _)| *id).collect();
        for id in gone.difference(&self.gone) {
            warn!(
                broker = %id,
                "a broker has been offline for replica.replacement.delay.ms: its replicas are reassigned"
            );
        }
        self.gone = gone;
    }

    pub fn duration_of(&self, id: BrokerId, now: Moment) -> Duration {
        self.since.get(&id).map_or(Duration::ZERO, |since| now - *since)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn broker_is_gone_only_after_one_long_absence() {
        let mut absences = OfflineSince::default();
        let limit = Some(Duration::from_secs(10));
        let mut gone_at = |second, offline: &[i32], limit| {
            absences.observe(offline.iter().copied().map(BrokerId), Moment::from_secs(second), limit);
            absences.gone.iter().map(|id| id.get()).collect::<Vec<_>>()
        };
        assert!(gone_at(100, &[3, 4], limit).is_empty());
        assert!(gone_at(105, &[4], limit).is_empty());
        assert_eq!(gone_at(110, &[3, 4], limit), [4]);
        assert_eq!(gone_at(120, &[3], limit), [3]);
        assert!(gone_at(999, &[3], None).is_empty());
    }
}
