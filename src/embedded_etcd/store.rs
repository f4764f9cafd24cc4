//! The state in memory. Pure: no I/O, no clock.
//!
//! A request changes it through an [`Execution`](super::txn::Execution), immediately. Its [`Record`]s must be
//! durable before the caller sends the response and before it makes the new revision visible. Reads get the
//! newest visible revision as an argument, so that they do not see changes that are not durable yet.

use std::sync::Arc;

use ketcd_base::types::Moment;

use super::lease::Leases;
use super::mvcc::{Mvcc, Version};
use super::record::Record;

/// How much history is retained before an automatic compaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retention {
    /// Number of revisions that can still be read and watched.
    pub revisions: i64,
    /// Maximum size of keys and values of these changes in memory; above it, the older half is compacted.
    pub bytes: usize,
}

impl Default for Retention {
    fn default() -> Self {
        Self { revisions: 10_000, bytes: 32 << 20 }
    }
}

#[derive(Debug, Default)]
pub struct Store {
    pub map: Mvcc,
    pub leases: Leases,
}

impl Store {
    /// Applies one record. All state changes go through this function, live and during a replay, except that
    /// a live compaction and the renewals of leases change the map and the leases themselves: after a restart
    /// every lease has its full TTL anyway. In a replay a compaction must come before the changes, and a
    /// lease before its keys.
    pub fn replay(&mut self, record: &Record, now: Moment) {
        match record {
            Record::Changed(change) => self.replay_change(change),
            Record::Granted { id, ttl } => self.leases.insert(*id, *ttl, now),
            Record::Revoked { id } => drop(self.leases.remove(*id)),
            Record::Compacted { revision, .. } => self.map.restore_compacted(*revision),
        }
    }

    fn replay_change(&mut self, change: &Arc<Version>) {
        let before = self.map.live_at(&change.key, i64::MAX).map_or(0, |(_, live)| live.lease);
        let after = change.live.as_ref().map_or(0, |live| live.lease);
        if before != after {
            self.leases.detach(before, &change.key);
            self.leases.attach(after, &change.key);
        }
        self.map.insert(Arc::clone(change));
    }

    /// The revision for a compaction that brings the history within `retention`; `None` if none is due.
    /// Allows a tenth above the limit, so that compactions are rare.
    pub fn due_compaction(&self, retention: &Retention) -> Option<i64> {
        let newest = self.map.revision();
        let oldest = self.map.compacted().max(0);
        if newest - oldest > retention.revisions + retention.revisions / 10 {
            return Some(newest - retention.revisions);
        }
        if self.map.log_bytes() > retention.bytes {
            return Some(self.map.middle_revision()).filter(|middle| *middle > oldest);
        }
        None
    }
}
