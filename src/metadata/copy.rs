//! Reads a cluster's keys from an etcd, and writes a [`Backup`] into one: for backups, and to copy the
//! metadata of a single broker from its embedded etcd to etcd servers.
//!
//! Revisions of the source mean nothing in the target: the cluster's record gets a new restore generation,
//! after which brokers do not compare them. That record is written last. Until then there is no cluster, or
//! brokers do not follow it ([`UNFINISHED`]), so an interrupted copy can be repeated.

use std::collections::BTreeSet;
use std::time::Duration;

use ketcd_base::types::{Clock, Millis};

use super::backup::Backup;
use super::backup::difference::{self, TopicDefaults};
use super::context::EtcdContext;
use super::error::MetadataError;
use super::handle::Metadata;
use super::image::ClusterImage;
use super::image::apply::from_snapshot;
use super::inspect::StoredCluster;
use super::keys::{ClusterValue, Key, Position, Record, UNFINISHED};
use super::restore::detection::{IndexAheadOfRevision, RestoreSigns};
use super::restore::held;
use super::txn::{Guard, GuardedTxn, Stored, TxnOutcome, batches};
use super::watch::load::load;

/// Where a backup comes from, and what a copy of it does to the target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// The whole metadata of stopped brokers moves to another etcd.
    Move,
    /// The target has lost its metadata. The backup may lack the last changes.
    Restore,
    /// The backup is restored to a target that may have older metadata of the cluster, and even running
    /// brokers. The backup may lack the last changes.
    Replace,
}

/// The result of a copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Copied {
    /// The cluster's id.
    pub cluster_id: String,
    /// Number of written keys; `None` if the target already has that cluster.
    pub keys: Option<usize>,
    /// The revision of the target.
    pub revision: i64,
}

/// The metadata that an etcd has, as an operator is shown it before a restore.
pub struct TargetState {
    pub image: ClusterImage,
    /// The cluster's record, also as stored; `None` if there is no cluster.
    cluster: Option<(Record<ClusterValue>, Vec<u8>)>,
    lead: Option<IndexAheadOfRevision>,
    /// See [`IndexAheadOfRevision::snapshot_end`].
    snapshot_end: i64,
}

impl TargetState {
    pub async fn read(from: &StoredCluster) -> Result<Self, MetadataError> {
        let (stored, _) = from.connector.read(from.keys.bytes(&Key::Cluster)).await?;
        let decode = |stored: Stored| Ok::<_, MetadataError>((stored.decode()?, stored.value));
        let all = load(&from.connector, &from.keys).await?;
        let lead = from.connector.raft_lead().await?;
        let revisions = all.entries.iter().map(|entry| entry.mod_revision);
        Ok(Self {
            image: from_snapshot(&from.keys, &all.entries, all.revision).image,
            cluster: stored.map(decode).transpose()?,
            lead,
            snapshot_end: lead.map_or(0, |lead| lead.snapshot_end(revisions, 0)),
        })
    }

    fn signs(&self) -> RestoreSigns {
        RestoreSigns { revision: self.image.revision, lead: self.lead, snapshot_end: self.snapshot_end }
    }

    /// Whether etcd was restored from its own snapshot, and the cluster's record does not say so yet.
    pub fn was_restored(&self) -> bool {
        self.cluster.as_ref().is_some_and(|(cluster, _)| self.signs().was_restored(&cluster.value))
    }

    /// Fails if a replacement of the metadata has not ended.
    pub const fn check_whole(&self) -> Result<(), MetadataError> {
        if self.image.restored_revision == UNFINISHED { Err(MetadataError::BeingReplaced) } else { Ok(()) }
    }

    /// The state up to which etcd is known to have all that brokers have seen, if it is at `revision` now.
    fn complete_until(&self, revision: i64) -> Position {
        let is_whole = self.lead.is_some() && !self.was_restored();
        Position { revision: if is_whole { revision } else { self.snapshot_end }, ..self.image.position() }
    }
}

/// Reads the metadata of a cluster at the time `now`.
pub async fn read(from: &StoredCluster, now: Millis) -> Result<Backup, MetadataError> {
    let source = load(&from.connector, &from.keys).await?;
    let backup = Backup::of_entries(&from.keys, &source.entries, source.revision, now)?;
    if backup.position().restored_revision == UNFINISHED {
        return Err(MetadataError::BeingReplaced);
    }
    Ok(backup)
}

/// Writes the metadata of a cluster into `to`. Changes nothing if the target has another cluster, or already
/// this one, unless the purpose is [`Purpose::Replace`]. Restarts an interrupted copy.
///
/// Errors: [`MetadataError::AlreadyExists`]; [`MetadataError::SharedWithKubernetes`]; errors of the target.
pub async fn write(to: &StoredCluster, backup: &Backup, purpose: Purpose) -> Result<Copied, MetadataError> {
    write_over(to, &TargetState::read(to).await?, backup, purpose).await
}

/// Whether [`write_over`] would write; `false` if the target keeps the cluster that it has. Errors: as
/// [`write()`].
pub async fn admits(
    to: &StoredCluster,
    present: &TargetState,
    backup: &Backup,
    purpose: Purpose,
) -> Result<bool, MetadataError> {
    if to.connector.holds_kubernetes().await? {
        return Err(MetadataError::SharedWithKubernetes);
    }
    match &present.cluster {
        Some((there, _)) if there.value.cluster_id != backup.cluster_id => {
            let what = format!("another cluster ({}) under {}", there.value.cluster_id, to.keys.prefix());
            Err(MetadataError::AlreadyExists { what })
        }
        // Two adoptions of one Kafka have the same id.
        Some((there, _))
            if purpose == Purpose::Move && there.value.created_ms != backup.cluster()?.value.created_ms =>
        {
            let what = format!(
                "a cluster with this id from another adoption or first start under {}",
                to.keys.prefix()
            );
            Err(MetadataError::AlreadyExists { what })
        }
        there => Ok(there.is_none() || purpose == Purpose::Replace),
    }
}

/// Fails if the target refuses changes. etcd checks permissions and its quota also for this transaction,
/// whose guard never holds.
pub async fn check_writable(to: &StoredCluster) -> Result<(), MetadataError> {
    let key = to.keys.bytes(&Key::Cluster);
    match to.submit(guarded(&Guard::CreatedAt(key.clone(), i64::MAX)).put(key, Vec::new())).await {
        Ok(_) | Err(MetadataError::Conflict { .. }) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Writes `backup` to the target, after an operator has seen how the backup differs from `present`. Brokers
/// then override none of these values ([`held`]).
pub async fn write_over(
    to: &StoredCluster,
    present: &TargetState,
    backup: &Backup,
    purpose: Purpose,
) -> Result<Copied, MetadataError> {
    let now = Clock::system().now_ms();
    let mut cluster = backup.cluster()?;
    cluster.value.continues(present.image.history.iter().copied().chain([backup.position()]));
    cluster.value.begin_generation(present.image.restore_generation, now);
    cluster.value.raft_lead = present.lead.map(|lead| lead.at_least);
    let mut backup = backup.clone();
    backup.keep_from(&present.image, present.complete_until(present.image.revision));
    held::keep_names_free(&mut backup, &present.image);
    backup.forget_revisions();
    if purpose != Purpose::Move {
        backup.skip_lost(now);
    }
    let cluster_id = backup.cluster_id.clone();
    let key = to.keys.bytes(&Key::Cluster);
    if !admits(to, present, &backup, purpose).await? {
        return Ok(Copied { cluster_id, keys: None, revision: present.image.revision });
    }
    let guard = match &present.cluster {
        None => Guard::CreatedAt(key.clone(), 0),
        Some((_, bytes)) => {
            cluster.value.restored_revision = UNFINISHED;
            cluster.value.continues([present.complete_until(present.image.revision)]);
            let unfinished = cluster.encode();
            to.submit(guarded(&Guard::Is(key.clone(), bytes.clone())).put(key.clone(), unfinished.clone()))
                .await?;
            // Elections since the read do not count as differences that an operator has to see.
            let now = load(&to.connector, &to.keys).await?;
            let image = from_snapshot(&to.keys, &now.entries, now.revision).image;
            let differences = difference::between(&present.image, &image, &TopicDefaults::new());
            if differences.iter().all(|one| one.key == Key::Cluster) {
                cluster.value.continues([present.complete_until(now.revision)]);
            }
            Guard::Is(key.clone(), unfinished)
        }
    };
    let written = to.write_keys(&backup, &guard).await?;
    cluster.value.restored_revision = if purpose == Purpose::Move { 0 } else { written };
    let revision = to.submit(guarded(&guard).put(key, cluster.encode())).await?;
    if purpose != Purpose::Move && present.cluster.is_some() {
        // The restore is complete, so a failure here is none of the restore.
        let _ = to.add_to_trail("restore", "replaced the metadata by a backup", now).await;
    }
    Ok(Copied { cluster_id, keys: Some(backup.len()), revision })
}

/// Accepts the metadata in an etcd that was restored from a backup, although brokers have seen later changes.
///
/// Errors: [`MetadataError::NotFound`] if there is no cluster; [`MetadataError::BeingReplaced`]; errors of
/// the target.
pub async fn accept(to: &StoredCluster, present: &TargetState) -> Result<(), MetadataError> {
    let Some((cluster, bytes)) = &present.cluster else {
        return Err(MetadataError::NotFound { what: format!("a cluster under {}", to.keys.prefix()) });
    };
    present.check_whole()?;
    let accepted = present.signs().accept(&cluster.value, 0, Clock::system().now_ms());
    let key = to.keys.bytes(&Key::Cluster);
    let change =
        guarded(&Guard::Is(key.clone(), bytes.clone())).put(key, cluster.clone().with(accepted).encode());
    to.submit(change).await.map(drop)
}

/// Replaces the safer values that brokers have written in `present` by the restored ones.
pub async fn confirm(to: &StoredCluster, present: &TargetState) -> Result<(), MetadataError> {
    for change in held::confirm(&to.keys, &present.image) {
        to.submit(change).await?;
    }
    Ok(())
}

impl Metadata {
    /// Accepts the metadata in an etcd that was restored from a backup ([`accept`]).
    pub async fn accept_restored(&self) -> Result<(), MetadataError> {
        let EtcdContext { connector, keys, .. } = self.0.context.clone();
        let stored = StoredCluster { connector, keys };
        self.run(async move { accept(&stored, &TargetState::read(&stored).await?).await }).await?
    }
}

impl StoredCluster {
    /// Replaces all keys that a backup contains, except the cluster's record. Returns the revision of the
    /// last change.
    async fn write_keys(&self, backup: &Backup, guard: &Guard) -> Result<i64, MetadataError> {
        let present = load(&self.connector, &self.keys).await?;
        let puts: Vec<(Vec<u8>, Vec<u8>)> = backup
            .keys()
            .map(|(name, value)| (format!("{}{name}", self.keys.prefix()).into_bytes(), value))
            .collect();
        let names: BTreeSet<&[u8]> = puts.iter().map(|(key, _)| key.as_slice()).collect();
        // Running brokers keep their registrations.
        let is_old = |key: &[u8]| {
            let stays = matches!(
                self.keys.parse(key),
                Ok(Key::Cluster
                    | Key::BrokerLive(_)
                    | Key::BrokerLast(_)
                    | Key::BrokerMeta(_)
                    | Key::BrokerAutoId(_)
                    | Key::Candidate(_)
                    | Key::Audit(_))
            );
            !stays && !names.contains(key)
        };
        let old = present.entries.iter().map(|event| event.key.clone()).filter(|key| is_old(key));
        let changes =
            old.map(|key| (key, None)).chain(puts.iter().cloned().map(|(key, value)| (key, Some(value))));
        let mut revision = present.revision;
        for txn in batches(changes.map(|(key, value)| guarded(guard).set(key, value))) {
            revision = self.submit(txn).await?;
        }
        Ok(revision)
    }

    /// Returns the revision of the change.
    pub(super) async fn submit(&self, txn: GuardedTxn) -> Result<i64, MetadataError> {
        let what = "the metadata, which a broker or another command has changed meanwhile,".to_owned();
        match self.connector.submit(txn).await? {
            TxnOutcome::Applied { revision } => Ok(revision),
            TxnOutcome::Rejected { .. } => Err(MetadataError::Conflict { what, attempts: 1 }),
            TxnOutcome::Unknown { why } => Err(MetadataError::Unreachable { why, since: Duration::ZERO }),
        }
    }
}

/// A change that fails if brokers or another copy have changed the cluster's record.
fn guarded(guard: &Guard) -> GuardedTxn {
    GuardedTxn::new("copy of the metadata").when(guard.clone())
}
