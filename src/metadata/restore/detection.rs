//! Detects that etcd was restored from a backup (rule E13), also if its revision is higher than before.
//!
//! The *lead* of etcd's raft log is its index minus the revision: the number of its entries that changed no key. An entry raises the revision
//! by one at most, so the lead never decreases. A restore from a snapshot starts a new raft log but keeps the revision, or raises it: the lead
//! falls below the one in the cluster's record, and each broker compares the metadata with what it has seen ([`super::history`]). The first
//! that has seen no later changes writes [`ClusterValue::restored_revision`]. Then all brokers know which records come from the backup.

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

/// How far the lead in the cluster's record may fall behind. Entries after a restore hide it once they are as many as the revisions of the backup
/// and this lead together.
const LEAD_STEP: i64 = 1_000;

/// The position of an etcd server in its raft log. `index` was read after `revision`.
#[derive(Debug, Clone, Copy)]
struct RaftPosition {
    index: i64,
    revision: i64,
}

/// Bounds of the present lead of etcd's raft log. Both are exact while no client writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct IndexAheadOfRevision {
    /// The lead is not lower: this may be stored.
    pub at_least: i64,
    /// The lead is not higher: this may be compared with a stored one.
    at_most: i64,
}

impl IndexAheadOfRevision {
    /// Whether etcd was restored from a backup since the lead was `then`.
    pub const fn is_after_restore(self, then: i64) -> bool {
        self.at_most < then
    }

    /// The last of the `revisions` of keys that come from the snapshot from which etcd was restored, as far as that can be told. Each later
    /// change has an entry in the new raft log. If no broker has written since, the keys up to a revision that one has `seen` count too.
    pub fn snapshot_end(self, revisions: impl Iterator<Item = i64>, seen: i64) -> i64 {
        let limit = self.at_most.saturating_neg().max(seen);
        revisions.filter(|revision| *revision <= limit).max().unwrap_or(0)
    }
}

impl Connector {
    /// Changes the cluster's record, unless `change` returns `None`. Returns whether etcd has to be read again.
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

    /// The lead of the raft log; `None` if the server does not show it. Call it after a linearizable read: the server may have been behind
    /// before.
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

/// What etcd shows of a restore.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RestoreSigns {
    /// The present revision of etcd.
    pub revision: i64,
    /// The present lead of its raft log, if known.
    pub lead: Option<IndexAheadOfRevision>,
    /// See [`IndexAheadOfRevision::snapshot_end`].
    pub snapshot_end: i64,
}

impl RestoreSigns {
    /// Whether etcd was restored since `cluster` was written.
    pub fn was_restored(&self, cluster: &ClusterValue) -> bool {
        self.lead.zip(cluster.raft_lead).is_some_and(|(now, then)| now.is_after_restore(then))
    }

    /// The next value of the cluster's record for a broker that has seen no change that etcd lacks, if the record has to change.
    pub fn next(&self, cluster: &ClusterValue) -> Option<ClusterValue> {
        if self.was_restored(cluster) {
            return Some(self.mark(cluster));
        }

        let lead = self.lead.map(|lead| lead.at_least);
        let known = cluster.raft_lead.map_or(i64::MIN, |known| known.saturating_add(LEAD_STEP));
        let has_grown = lead.is_some_and(|lead| lead > known);
        has_grown.then(|| ClusterValue { raft_lead: lead, ..cluster.clone() })
    }

    /// The next value of the record if an operator accepts that etcd lacks changes. `newest`: the newest restore generation that is known.
    pub fn accept(&self, cluster: &ClusterValue, newest: u32, now: Millis) -> ClusterValue {
        let mut next = self.mark(cluster);
        next.begin_generation(newest, now);
        next
    }

    /// Marks all present keys as coming from a backup.
    fn mark(&self, cluster: &ClusterValue) -> ClusterValue {
        let raft_lead = self.lead.map(|lead| lead.at_least);
        let mut next = ClusterValue { restored_revision: self.revision, raft_lead, ..cluster.clone() };
        let continued_until = if self.was_restored(cluster) { self.snapshot_end } else { 0 };
        next.continues([cluster.position(continued_until)]);
        next
    }
}

/// The metadata as the broker with this first log directory has seen it last; `None` if it has no copy, or an unreadable one.
pub(crate) fn copy_in(directory: &Path) -> Option<Backup> {
    changes::read(&directory.join(FILE_NAME)).ok()??.ok()
}

/// Number of consecutive responses with an older state after which etcd is refused. Old servers sometimes
/// return a stale read.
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
