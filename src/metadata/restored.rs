//! Detects that etcd was restored from a backup (rule E13), also if its revision is higher than before.
//!
//! The *lead* of etcd's raft log is its index minus the revision: the number of its entries that changed no key. An entry raises the revision
//! by one at most, so the lead never decreases. A restore from a snapshot starts a new raft log but keeps the revision, or raises it: the lead
//! falls below the one in the cluster's record, and a starting broker compares the metadata with its own copy. The first one that has seen no later
//! changes writes [`ClusterValue::restored_revision`]. From then on, all brokers know which records come from the backup.

use std::path::Path;

use etcd_client::{Client, ResponseHeader};

use super::backup::{Backup, FILE_NAME, changes};
use super::call_error::CallError;
use super::client::Connector;
use super::compare;
use super::error::MetadataError;
use super::image::ClusterImage;
use super::keys::ClusterValue;
use super::state_file::SeenEtcd;

/// How far the lead in the cluster's record may fall behind. Entries after a restore hide it once they are as many as the revisions of the backup
/// and this lead together.
const LEAD_STEP: i64 = 1_000;

/// The position of an etcd server in its raft log. `index` was read after `revision`.
#[derive(Debug, Clone, Copy)]
struct Position {
    index: i64,
    revision: i64,
}

/// Bounds of the present lead of etcd's raft log. Both are exact while no client writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RaftLead {
    /// The lead is not lower: this may be stored.
    pub at_least: i64,
    /// The lead is not higher: this may be compared with a stored one.
    at_most: i64,
}

impl RaftLead {
    /// Whether etcd was restored from a backup since the lead was `then`.
    pub const fn is_after_restore(self, then: i64) -> bool {
        self.at_most < then
    }
}

impl Connector {
    /// The lead of the raft log; `None` if the server does not show it. Call it after a linearizable read: the server may have been behind
    /// before.
    pub(super) async fn raft_lead(&self) -> Result<Option<RaftLead>, CallError> {
        let positions = self.call(|client: Client| async move {
            let mut client = client.maintenance_client();
            let mut positions = [Position { index: 0, revision: 0 }; 2];
            for position in &mut positions {
                let status = client.status().await?;
                let index = i64::try_from(status.raft_applied_index()).unwrap_or(i64::MAX);
                *position = Position { index, revision: status.header().map_or(0, ResponseHeader::revision) };
            }
            Ok(positions)
        });
        match positions.await {
            Ok([first, second]) if first.index > 0 => Ok(Some(RaftLead {
                at_least: first.index.saturating_sub(second.revision),
                at_most: second.index.saturating_sub(second.revision),
            })),
            Ok(_) | Err(CallError::Operator(_) | CallError::Request(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

/// What a starting broker knows about etcd.
pub(super) struct Evidence<'a> {
    /// What the broker stored in its last run.
    pub last_run: &'a SeenEtcd,
    /// The present revision of etcd.
    pub revision: i64,
    /// The present lead of its raft log, if known.
    pub lead: Option<RaftLead>,
    /// An operator has accepted older metadata.
    pub accepts_older: bool,
}

impl Evidence<'_> {
    /// Whether etcd was restored since `cluster` was written.
    fn was_restored(&self, cluster: &ClusterValue) -> bool {
        self.lead.zip(cluster.raft_lead).is_some_and(|(now, then)| now.is_after_restore(then))
    }

    /// Whether other brokers have noticed a restore since this broker's last run.
    pub fn is_known(&self, cluster: &ClusterValue) -> bool {
        let last = (self.last_run.restore_generation, self.last_run.restored_revision);
        (cluster.restore_generation, cluster.restored_revision) > last
    }

    /// Whether the metadata in etcd has to be compared with the broker's own copy before the broker registers.
    pub fn needs_comparison(&self, cluster: &ClusterValue) -> bool {
        cluster.restore_generation <= self.last_run.restore_generation
            && (self.was_restored(cluster) || self.is_known(cluster) || self.accepts_older)
    }

    /// The next value of the cluster's record, if it has to change. `is_older`: etcd lacks changes that this broker has seen, which an operator
    /// has accepted.
    pub fn next(&self, cluster: &ClusterValue, is_older: bool) -> Option<ClusterValue> {
        let lead = self.lead.map(|lead| lead.at_least);
        if self.was_restored(cluster) || is_older {
            return Some(ClusterValue {
                restored_revision: self.revision,
                raft_lead: lead,
                ..cluster.clone()
            });
        }
        let known = cluster.raft_lead.map_or(i64::MIN, |known| known.saturating_add(LEAD_STEP));
        lead.is_some_and(|lead| lead > known).then(|| ClusterValue { raft_lead: lead, ..cluster.clone() })
    }
}

/// The metadata as the broker with this first log directory has seen it last; `None` if it has no copy, or an unreadable one.
pub(super) fn copy_in(directory: &Path) -> Option<Backup> {
    changes::read(&directory.join(FILE_NAME)).ok()??.ok()
}

/// A change that the copy in `directory` has and `fresh` lacks.
pub(super) fn missing_change(directory: &Path, fresh: &ClusterImage) -> Option<MetadataError> {
    compare::missing_change(&copy_in(directory)?.image(), fresh)
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn lead(lead: i64) -> Option<RaftLead> {
        Some(RaftLead { at_least: lead, at_most: lead })
    }

    /// What a broker writes that finds this lead at revision 500, and whether it compares its copy before.
    fn found(cluster: &ClusterValue, lead: Option<RaftLead>, is_older: bool) -> (Option<ClusterValue>, bool) {
        let last_run = SeenEtcd::default();
        let evidence = Evidence { last_run: &last_run, revision: 500, lead, accepts_older: is_older };
        (evidence.next(cluster, is_older), evidence.needs_comparison(cluster))
    }

    #[test]
    fn lower_lead_of_the_raft_log_shows_a_restore_once() {
        let created = ClusterValue { raft_lead: Some(4), ..ClusterValue::new("c".to_owned(), 0) };
        assert_eq!(found(&created, lead(4), false), (None, false));
        assert_eq!(found(&created, lead(900), false), (None, false), "leases and restarts increase it");
        let (later, is_compared) = found(&created, lead(1_005), false);
        assert_eq!((later.unwrap().raft_lead, is_compared), (Some(1_005), false), "the record follows");
        assert_eq!(found(&created, None, false), (None, false), "the server does not show it");
        let (marked, is_compared) = found(&created, lead(-60), false);
        let marked = marked.unwrap();
        assert_eq!((marked.restored_revision, marked.raft_lead, is_compared), (500, Some(-60), true));
        assert_eq!(found(&marked, lead(-55), false), (None, true), "the next broker compares its copy, too");
    }

    #[test]
    fn accepted_older_metadata_counts_as_restored() {
        let created = ClusterValue { raft_lead: Some(4), ..ClusterValue::new("c".to_owned(), 0) };
        let marked = found(&created, lead(4), true).0.unwrap();
        assert_eq!(marked.restored_revision, 500);
    }

    #[test]
    fn cluster_of_an_earlier_version_gets_a_lead() {
        let created = ClusterValue::new("c".to_owned(), 0);
        let (next, is_compared) = found(&created, lead(7), false);
        assert_eq!((next.unwrap().raft_lead, is_compared), (Some(7), false));
    }
}
