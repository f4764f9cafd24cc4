//! Detects that etcd was restored from a snapshot (rule E13), even if its revision is higher than before.
//!
//! The *lead* of etcd's raft log is its index minus etcd's revision, which counts the entries that changed no
//! key. An entry raises the revision by at most one, so the lead never decreases. A restore from a snapshot
//! starts a new raft log, but keeps the revision or raises it. The lead then falls below the lead that is
//! stored in the cluster record, the value of the key `cluster`.
//!
//! For example, etcd is at raft index 540 and revision 500, and the cluster record stores the lead 40. After
//! a restore, the index is 5 and the revision is still 500, so the lead is -495.
//!
//! Each broker that sees this compares the metadata with what it has seen ([`super::history`]). The first
//! broker that has seen no later changes writes [`ClusterValue::restored_revision`]. From then on, all
//! brokers know which partition records come from the snapshot.

use std::path::Path;

use etcd_client::{Client, ResponseHeader};
use ketcd_base::types::Millis;
use ketcd_base::warn;

use crate::backup::{Backup, FILE_NAME, changes};
use crate::error::MetadataError;
use crate::etcd::call_error::CallError;
use crate::etcd::client::Connector;
use crate::keys::{ClusterValue, Key, Keys};
use crate::txn::{Guard, GuardedTxn, TxnOutcome};

/// How far the lead in the cluster record may fall behind the real lead before a broker updates it. A higher
/// stored lead keeps a restore visible for longer: the restore is hidden once the new raft log has as many
/// entries without a change as the snapshot's revision and the stored lead together.
const LEAD_STEP: i64 = 1_000;

/// The position of an etcd server in its raft log. `index` was read after `revision`.
#[derive(Debug, Clone, Copy)]
struct RaftPosition {
    index: i64,
    revision: i64,
}

/// The bounds of the present *lead* of etcd's raft log, which is its index minus etcd's revision. etcd does
/// not report the two atomically, so the bounds are equal only while no client writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct IndexAheadOfRevision {
    /// The lower bound of the lead, which is safe to store in the cluster record.
    pub at_least: i64,
    /// The upper bound of the lead, which is safe to compare with a stored lead.
    at_most: i64,
}

impl IndexAheadOfRevision {
    /// Whether etcd was restored from a backup since the lead was `then`.
    pub const fn is_after_restore(self, then: i64) -> bool {
        self.at_most < then
    }

    /// Estimates the last revision of the snapshot from which etcd was restored. Returns the highest of the
    /// keys' `revisions` that is known to come from the snapshot, or 0.
    ///
    /// Each change after the restore has an entry in the new raft log, so the revision minus the raft index
    /// is a lower bound for the revision at the restore. If no broker has written since the restore, the keys
    /// up to a revision that a broker has `seen` come from the snapshot too. Otherwise `seen` must be 0.
    pub fn snapshot_end(self, revisions: impl Iterator<Item = i64>, seen: i64) -> i64 {
        let limit = self.at_most.saturating_neg().max(seen);
        revisions.filter(|revision| *revision <= limit).max().unwrap_or(0)
    }
}

impl Connector {
    /// Replaces the cluster record by the result of `change`, unless that is `None`. Returns whether a write
    /// was attempted, in which case the caller must read etcd again.
    pub(crate) async fn change_cluster(
        &self,
        keys: &Keys,
        change: impl FnOnce(&ClusterValue) -> Option<ClusterValue>,
    ) -> Result<bool, MetadataError> {
        let key = keys.bytes(&Key::Cluster);
        let (stored, _) = self.read(key.clone()).await?;
        let Some(stored) = stored else { return Ok(false) };
        let record = stored.decode::<ClusterValue>()?;
        let Some(next) = change(&record.value) else { return Ok(false) };

        let is_restore = next.restored_revision != record.value.restored_revision;
        let txn = GuardedTxn::new("change of the cluster's record")
            .when(Guard::Is(key.clone(), stored.value))
            .put(key, record.with(next).encode());
        if matches!(self.submit(txn).await?, TxnOutcome::Applied { .. }) && is_restore {
            warn!("etcd was restored from a backup: the logs of the replicas decide which one leads");
        }
        Ok(true)
    }

    /// Returns the lead of etcd's raft log, or `None` if the server does not show it. Call this after a
    /// linearizable read, because the server may have been behind the other members until then.
    pub(crate) async fn raft_lead(&self) -> Result<Option<IndexAheadOfRevision>, CallError> {
        let positions = self.call(|client: Client| async move {
            let mut client = client.maintenance_client();
            let mut positions = [RaftPosition { index: 0, revision: 0 }; 2];
            for position in &mut positions {
                let status = client.status().await?;
                let index = i64::try_from(status.raft_applied_index()).unwrap_or(i64::MAX);
                *position =
                    RaftPosition { index, revision: status.header().map_or(0, ResponseHeader::revision) };
            }
            Ok(positions)
        });

        match positions.await {
            Ok([first, second]) if first.index > 0 => Ok(Some(IndexAheadOfRevision {
                at_least: first.index.saturating_sub(second.revision),
                at_most: second.index.saturating_sub(second.revision),
            })),
            Ok(_) | Err(CallError::Operator(_) | CallError::Request(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

/// What etcd shows about a possible restore from a snapshot.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RestoreSigns {
    /// The present revision of etcd.
    pub revision: i64,
    /// The present lead of etcd's raft log (its index minus the revision), if the server shows it.
    pub lead: Option<IndexAheadOfRevision>,
    /// The last revision that comes from the snapshot, if etcd was restored. See
    /// [`IndexAheadOfRevision::snapshot_end`].
    pub snapshot_end: i64,
}

impl RestoreSigns {
    /// Whether etcd was restored since `cluster` was written.
    pub fn was_restored(&self, cluster: &ClusterValue) -> bool {
        self.lead.zip(cluster.raft_lead).is_some_and(|(now, then)| now.is_after_restore(then))
    }

    /// Returns the next value of the cluster record, if it must mark a restore or store a higher lead. Only a
    /// broker that has seen no change which etcd lacks may write this value.
    pub fn next(&self, cluster: &ClusterValue) -> Option<ClusterValue> {
        if self.was_restored(cluster) {
            return Some(self.mark(cluster));
        }

        let lead = self.lead.map(|lead| lead.at_least);
        let known = cluster.raft_lead.map_or(i64::MIN, |known| known.saturating_add(LEAD_STEP));
        let has_grown = lead.is_some_and(|lead| lead > known);
        has_grown.then(|| ClusterValue { raft_lead: lead, ..cluster.clone() })
    }

    /// Returns the next value of the cluster record when an operator accepts that etcd lacks changes. The
    /// value begins a generation after `newest`, the newest restore generation that is known.
    pub fn accept(&self, cluster: &ClusterValue, newest: u32, now: Millis) -> ClusterValue {
        let mut next = self.mark(cluster);
        next.begin_generation(newest, now);
        next
    }

    /// Returns a cluster record that marks all present keys as coming from a backup.
    fn mark(&self, cluster: &ClusterValue) -> ClusterValue {
        let raft_lead = self.lead.map(|lead| lead.at_least);
        let mut next = ClusterValue { restored_revision: self.revision, raft_lead, ..cluster.clone() };
        let continued_until = if self.was_restored(cluster) { self.snapshot_end } else { 0 };
        next.continues([cluster.position(continued_until)]);
        next
    }
}

/// Reads a broker's local copy of the metadata from its first log `directory`. Returns `None` if the copy is
/// missing or unreadable.
pub(crate) fn copy_in(directory: &Path) -> Option<Backup> {
    changes::read(&directory.join(FILE_NAME)).ok()??.ok()
}

/// The number of consecutive responses with an older state after which a broker refuses etcd. One response is
/// not enough, because old etcd servers sometimes return a stale read.
pub(crate) const STALE_READS_MAX: u32 = 5;

#[cfg(test)]
mod tests {
    use super::*;

    const fn lead(lead: i64) -> IndexAheadOfRevision {
        IndexAheadOfRevision { at_least: lead, at_most: lead }
    }

    const fn signs(lead: Option<IndexAheadOfRevision>) -> RestoreSigns {
        RestoreSigns { revision: 500, lead, snapshot_end: 70 }
    }

    fn created() -> ClusterValue {
        ClusterValue { raft_lead: Some(4), ..ClusterValue::new("c".to_owned(), 0) }
    }

    #[test]
    fn lower_lead_of_the_raft_log_shows_a_restore_once() {
        let next = |cluster: &ClusterValue, now| signs(Some(lead(now))).next(cluster);
        assert_eq!(next(&created(), 4), None);
        assert_eq!(next(&created(), 900), None, "leases and restarts increase it");
        assert_eq!(next(&created(), 1_005).unwrap().raft_lead, Some(1_005), "the record follows");
        assert_eq!(signs(None).next(&created()), None, "the server does not show it");
        let marked = next(&created(), -60).unwrap();
        assert_eq!((marked.restored_revision, marked.raft_lead), (500, Some(-60)));
        assert_eq!(marked.history, [created().position(70)]);
        assert_eq!(next(&marked, -55), None);
    }

    #[test]
    fn accepted_older_metadata_counts_as_restored_and_continues_nothing() {
        let accepted = signs(Some(lead(4))).accept(&created(), 7, 0);
        assert_eq!((accepted.restore_generation, accepted.restored_revision), (8, 500));
        assert_eq!(accepted.history, [created().position(0)]);
    }

    #[test]
    fn cluster_of_an_earlier_version_gets_a_lead() {
        let next = signs(Some(lead(7))).next(&ClusterValue::new("c".to_owned(), 0));
        assert_eq!(next.unwrap().raft_lead, Some(7));
    }

    #[test]
    fn keys_that_were_written_after_a_raised_revision_do_not_belong_to_the_snapshot() {
        let revisions = [40, 70, 1_000_000_071];
        assert_eq!(lead(-1_000_000_060).snapshot_end(revisions.into_iter(), 0), 70);
        assert_eq!(lead(-60).snapshot_end(revisions.into_iter(), 90), 70);
        assert_eq!(lead(-60).snapshot_end(revisions.into_iter(), 0), 40, "in doubt, less");
    }
}
