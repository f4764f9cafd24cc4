//! Leases: their TTL, their deadline and their keys. Pure: the time is an argument.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ketcd_base::types::Moment;

use super::error::RequestError;
use super::mvcc::Key;

/// Minimum TTL in seconds: 1.5 times the default election timeout, rounded up, as in an etcd server with
/// default settings.
pub const MIN_TTL_SECONDS: i64 = 2;
/// Maximum TTL in seconds (etcd's `MaxLeaseTTL`).
pub const MAX_TTL_SECONDS: i64 = 9_000_000_000;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lease {
    /// Granted TTL in seconds.
    pub ttl: i64,
    /// When it expires, on the caller's clock.
    pub deadline: Moment,
    /// The keys that are deleted with it.
    pub keys: BTreeSet<Key>,
}

/// All leases by id.
#[derive(Debug, Default)]
pub struct Leases(BTreeMap<i64, Lease>);

/// The deadline of a lease that is granted or renewed now with `ttl` seconds.
fn deadline(now: Moment, ttl: i64) -> Moment {
    now + Duration::from_secs(u64::try_from(ttl).unwrap_or(0))
}

impl Leases {
    pub fn check_grant(&self, id: i64, ttl: i64) -> Result<i64, RequestError> {
        if ttl > MAX_TTL_SECONDS {
            return Err(RequestError::LeaseTtlTooLarge);
        }
        if self.0.contains_key(&id) {
            return Err(RequestError::LeaseExists);
        }
        Ok(ttl.max(MIN_TTL_SECONDS))
    }

    /// Adds a lease with its full TTL from `now` on. Also used for leases read from the file: a restart
    /// expires no lease.
    pub fn insert(&mut self, id: i64, ttl: i64, now: Moment) {
        self.0.insert(id, Lease { ttl, deadline: deadline(now, ttl), keys: BTreeSet::new() });
    }

    /// The lease. Expired leases exist until they are revoked.
    pub fn get(&self, id: i64) -> Option<&Lease> {
        self.0.get(&id)
    }

    /// Removes a lease. The caller deletes its keys.
    pub fn remove(&mut self, id: i64) -> Option<Lease> {
        self.0.remove(&id)
    }

    /// Renews a lease and returns its TTL; `None` if there is no such lease or it has expired (its keys are
    /// about to be deleted, so a late renewal must fail).
    pub fn renew(&mut self, id: i64, now: Moment) -> Option<i64> {
        let lease = self.0.get_mut(&id).filter(|lease| lease.deadline > now)?;
        lease.deadline = deadline(now, lease.ttl);
        Some(lease.ttl)
    }

    /// Attaches `key` to a lease. Does nothing for lease 0 or an unknown one.
    pub fn attach(&mut self, id: i64, key: &Key) {
        if let Some(lease) = self.0.get_mut(&id) {
            lease.keys.insert(key.clone());
        }
    }

    pub fn detach(&mut self, id: i64, key: &Key) {
        if let Some(lease) = self.0.get_mut(&id) {
            lease.keys.remove(key);
        }
    }

    /// Expired leases, in order of their deadlines.
    pub fn ended(&self, now: Moment) -> Vec<i64> {
        let mut ended: Vec<_> = self
            .0
            .iter()
            .filter(|(_, lease)| lease.deadline <= now)
            .map(|(id, lease)| (lease.deadline, *id))
            .collect();
        ended.sort_unstable();
        ended.into_iter().map(|(_, id)| id).collect()
    }

    /// The earliest deadline.
    pub fn next_deadline(&self) -> Option<Moment> {
        self.0.values().map(|lease| lease.deadline).min()
    }

    /// The ids of all leases, ascending.
    pub fn ids(&self) -> impl Iterator<Item = i64> {
        self.0.keys().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ttl_is_raised_to_the_minimum_and_refused_above_the_maximum() {
        let leases = Leases::default();
        assert_eq!(leases.check_grant(1, 0), Ok(MIN_TTL_SECONDS));
        assert_eq!(leases.check_grant(1, 60), Ok(60));
        assert_eq!(leases.check_grant(1, MAX_TTL_SECONDS + 1), Err(RequestError::LeaseTtlTooLarge));
    }

    #[test]
    fn renewal_succeeds_only_before_the_lease_expires() {
        let mut leases = Leases::default();
        leases.insert(7, 5, Moment::BOOT);
        assert_eq!(leases.renew(7, Moment::from_secs(4)), Some(5));
        assert!(leases.ended(Moment::from_secs(8)).is_empty());
        assert_eq!(leases.ended(Moment::from_secs(9)), [7]);
        assert_eq!(leases.renew(7, Moment::from_secs(9)), None);
    }
}
