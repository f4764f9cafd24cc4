//! Numbers the states of share partitions, so that a request that arrives late changes no later state.
//!
//! A state gets a new number when it is initialized, loaded by a leader, or deleted. A write keeps the
//! number, because the writes after one load can be merged in any order.

use std::collections::BTreeMap;

use super::ShareKey;

/// The numbers of the states of one shard. They are only in memory.
#[derive(Debug, Default)]
pub(super) struct StateNumbers {
    /// A state that has not been replaced since the shard was loaded has no entry, and the number 0.
    replaced: BTreeMap<ShareKey, i64>,
    /// The number of all partitions without a state. Each deletion changes it.
    absent: i64,
    last: i64,
}

impl StateNumbers {
    pub fn of(&self, key: &ShareKey, has_state: bool) -> i64 {
        if has_state { self.replaced.get(key).copied().unwrap_or(0) } else { self.absent }
    }

    pub fn note_replaced(&mut self, key: &ShareKey) {
        self.last += 1;
        self.replaced.insert(key.clone(), self.last);
    }

    pub fn note_deleted(&mut self, key: &ShareKey) {
        self.last += 1;
        self.replaced.remove(key);
        self.absent = self.last;
    }
}
