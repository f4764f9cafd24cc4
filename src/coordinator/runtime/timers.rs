//! The deadlines of a shard. The runtime sleeps until the next one and then calls the shard.

use std::collections::{BTreeMap, BTreeSet};

use ketcd_base::types::Moment;

/// One deadline for each key. Setting it again moves it. Every operation costs O(log n).
#[derive(Debug)]
pub struct Timers<K> {
    by_key: BTreeMap<K, Moment>,
    by_time: BTreeSet<(Moment, K)>,
}

impl<K> Default for Timers<K> {
    fn default() -> Self {
        Self { by_key: BTreeMap::new(), by_time: BTreeSet::new() }
    }
}

impl<K: Ord + Clone> Timers<K> {
    /// Sets or moves the deadline of `key`.
    pub fn set(&mut self, key: K, at: Moment) {
        if let Some(before) = self.by_key.insert(key.clone(), at) {
            self.by_time.remove(&(before, key.clone()));
        }
        self.by_time.insert((at, key));
    }

    /// Cancels the deadline of `key`, if there is one.
    pub fn cancel(&mut self, key: &K) {
        if let Some(at) = self.by_key.remove(key) {
            self.by_time.remove(&(at, key.clone()));
        }
    }

    /// The deadline of `key`.
    pub fn get(&self, key: &K) -> Option<Moment> {
        self.by_key.get(key).copied()
    }

    /// The earliest deadline.
    pub fn next(&self) -> Option<Moment> {
        self.by_time.first().map(|(at, _)| *at)
    }

    /// Removes and returns the earliest deadline that is not after `now`.
    pub fn pop_due(&mut self, now: Moment) -> Option<K> {
        if self.next()? > now {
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
        pub fn iter(&self) -> impl Iterator<Item = (&K, Moment)> {
            self.by_key.iter().map(|(key, at)| (key, *at))
        }
    }

    #[test]
    fn moved_deadline_is_due_only_at_its_new_time() {
        let mut timers = Timers::default();
        timers.set("join", Moment::from_secs(10));
        timers.set("join", Moment::from_secs(30));
        timers.set("expiry", Moment::from_secs(20));
        assert_eq!(timers.next(), Some(Moment::from_secs(20)));
        assert_eq!(timers.pop_due(Moment::from_secs(29)), Some("expiry"));
        assert_eq!(timers.pop_due(Moment::from_secs(29)), None);
        assert_eq!(timers.pop_due(Moment::from_secs(30)), Some("join"));
        assert_eq!(timers.next(), None);
    }

    #[test]
    fn cancelled_deadline_is_never_due() {
        let mut timers = Timers::default();
        timers.set("expiry", Moment::from_secs(1));
        timers.cancel(&"expiry");
        assert_eq!(timers.pop_due(Moment::NEVER), None);
    }
}
