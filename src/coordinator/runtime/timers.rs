//! The deadlines of a shard. The runtime sleeps until the next one and then calls the shard.

use std::collections::{BTreeMap, BTreeSet};

use ketcd_base::types::Millis;

/// Deadlines in milliseconds of [`super::Now::elapsed_ms`], one per key: setting it again moves it. Every
/// operation costs O(log n).
#[derive(Debug)]
pub struct Timers<K> {
    by_key: BTreeMap<K, Millis>,
    by_time: BTreeSet<(Millis, K)>,
}

impl<K> Default for Timers<K> {
    fn default() -> Self {
        Self { by_key: BTreeMap::new(), by_time: BTreeSet::new() }
    }
}

impl<K: Ord + Clone> Timers<K> {
    /// Sets or moves the deadline of `key`.
    pub fn set(&mut self, key: K, at_ms: Millis) {
        if let Some(before) = self.by_key.insert(key.clone(), at_ms) {
            self.by_time.remove(&(before, key.clone()));
        }
        self.by_time.insert((at_ms, key));
    }

    /// Cancels the deadline of `key`, if there is one.
    pub fn cancel(&mut self, key: &K) {
        if let Some(at_ms) = self.by_key.remove(key) {
            self.by_time.remove(&(at_ms, key.clone()));
        }
    }

    /// The deadline of `key`.
    pub fn get(&self, key: &K) -> Option<Millis> {
        self.by_key.get(key).copied()
    }

    /// The earliest deadline.
    pub fn next(&self) -> Option<Millis> {
        self.by_time.first().map(|(at_ms, _)| *at_ms)
    }

    /// Removes and returns the earliest deadline that is not after `now_ms`.
    pub fn pop_due(&mut self, now_ms: Millis) -> Option<K> {
        if self.next()? > now_ms {
            return None;
        }
        let (_, key) = self.by_time.pop_first()?;
        self.by_key.remove(&key);
        Some(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl<K> Timers<K> {
        /// Every deadline.
        pub fn iter(&self) -> impl Iterator<Item = (&K, Millis)> {
            self.by_key.iter().map(|(key, at_ms)| (key, *at_ms))
        }
    }

    #[test]
    fn moved_deadline_is_due_only_at_its_new_time() {
        let mut timers = Timers::default();
        timers.set("join", 10);
        timers.set("join", 30);
        timers.set("expiry", 20);
        assert_eq!(timers.next(), Some(20));
        assert_eq!(timers.pop_due(29), Some("expiry"));
        assert_eq!(timers.pop_due(29), None);
        assert_eq!(timers.pop_due(30), Some("join"));
        assert_eq!(timers.next(), None);
    }

    #[test]
    fn cancelled_deadline_is_never_due() {
        let mut timers = Timers::default();
        timers.set("expiry", 1);
        timers.cancel(&"expiry");
        assert_eq!(timers.pop_due(i64::MAX), None);
    }
}
