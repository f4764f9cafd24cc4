//! Registration of this broker: checks the cluster id, takes a node id, and waits for another session that
//! holds the id.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ketcd_base::types::ids::encode_uuid;
use ketcd_base::types::mutation::{Mutation, mutated};
use ketcd_base::types::{BrokerEpoch, BrokerId, Moment, random};
use ketcd_base::{info, warn};
use uuid::Uuid;

use super::{Session, deadline_of};
use crate::error::MetadataError;
use crate::etcd::client::Connector;
use crate::features;
use crate::image::ClusterImage;
use crate::image::apply::from_snapshot;
use crate::keys::{AutoIdValue, BrokerImage, BrokerLastValue, ClusterValue, Key, Keys, Record};
use crate::options::MetadataOptions;
use crate::restore::continuity::{Continuity, Evidence, classify};
use crate::restore::detection::{self, RestoreSigns};
use crate::restore::history;
use crate::state_file::{PersistedSession, StateFile};
use crate::txn::builders::{self, ClusterKey};
use crate::txn::{Stored, TxnOutcome};
use crate::watch::load::load;

/// The smallest automatic node id: Kafka's first one above `reserved.broker.max.id`.
const AUTO_ID_FIRST: u64 = 1001;
/// Poll interval while the lease of another session with this node id runs out.
const HOLDER_POLL: Duration = Duration::from_millis(200);
/// Added to the remaining time of that lease: etcd ends leases with some delay.
const HOLDER_GRACE: Duration = Duration::from_millis(2_500);
/// Attempts of one registration under conflicts.
const ATTEMPTS: u32 = 10;

/// A registration that etcd accepted.
pub(crate) struct AcceptedRegistration {
    pub broker: BrokerId,
    pub epoch: BrokerEpoch,
    pub lease: i64,
    pub granted: Duration,
    pub deadline: Moment,
}

/// Registers this broker in etcd.
pub(crate) struct Registrar {
    pub session: Arc<Session>,
    pub connector: Connector,
    pub keys: Keys,
    pub options: MetadataOptions,
    pub state_file: StateFile,
    /// The state file as the previous process left it.
    last_run: PersistedSession,
    /// The node id; `None` until an automatic id is taken.
    pub node_id: Option<BrokerId>,
    /// This process has not registered yet: check whether the etcd belongs to Kubernetes.
    pub first: bool,
}

impl Registrar {
    /// Creates a registrar with a separate etcd connection, and the login of `connector`.
    pub fn new(
        session: Arc<Session>,
        connector: &Connector,
        options: MetadataOptions,
    ) -> Result<Self, MetadataError> {
        let state_file = StateFile::open(&options.state_dir)?;
        Ok(Self {
            session,
            connector: connector.with_own_connection(),
            keys: options.keys(),
            last_run: state_file.state(),
            node_id: options.node_id,
            state_file,
            first: true,
            options,
        })
    }

    /// Registers under a new lease.
    ///
    /// Errors: [`MetadataError::Unreachable`] can be retried; the others need an operator.
    pub async fn register(&mut self, data_may_be_lost: bool) -> Result<AcceptedRegistration, MetadataError> {
        for _ in 0..ATTEMPTS {
            let (cluster, last, releases) =
                tokio::join!(self.check_cluster(), self.last_registration(), self.check_releases());
            let cluster = cluster?;
            let last = last?;
            releases?;
            // Restored metadata may be in a new etcd.
            if (self.first || self.session.is_after_restore()) && self.options.creates_login {
                self.connector.enable_auth(&self.keys, &self.options.connection).await?;
            }
            // A running broker only reports an open etcd: a refusal would stop its clients.
            if self.session.broker().is_none() {
                self.connector.check_protection().await?;
            }
            // The lease comes after the checks: the grants of a broker that waits for an operator would hide
            // that etcd was restored.
            let sent = self.options.clock.moment();
            let (lease, granted) = self.connector.grant(self.options.session_ttl).await?;
            self.first = false;
            let id = self.take_node_id().await?;
            let value = Record::new(self.session.registration.lock().clone());
            let incarnation = value.value.incarnation;
            let note = move |state: &mut PersistedSession| {
                state.lease = lease;
                state.incarnation = Some(incarnation);
            };
            self.state_file.update_soon(note).await;
            let lost = data_may_be_lost || self.disks_are_older_than(last.as_ref());
            let elsewhere = last.as_ref().filter(|last| !self.is_from_these_disks(last));
            let elsewhere = elsewhere.map_or(0, |last| last.mod_revision);
            let last = last.map_or(0, |last| last.mod_revision);
            let txn = builders::register(&self.keys, id, &value, lease, lost, cluster);
            let txn = builders::as_last_registration(txn, &self.keys, id, incarnation, last);
            match self.connector.submit(txn).await? {
                TxnOutcome::Applied { revision } => {
                    if lost && !data_may_be_lost {
                        warn!(
                            broker = %id,
                            "the data directories are older than this broker's last registration: its \
                             replicas catch up again"
                        );
                    }
                    self.session.previous_epoch_elsewhere.store(elsewhere, Ordering::Release);
                    let deadline = deadline_of(sent, granted);
                    let epoch = BrokerEpoch(revision);
                    info!(broker = %id, broker_epoch = %epoch, ttl_s = granted.as_secs(), "registered");
                    return Ok(AcceptedRegistration { broker: id, epoch, lease, granted, deadline });
                }
                TxnOutcome::Unknown { why } => {
                    // The transaction needs its lease: after the revocation it can no longer take effect.
                    self.connector.revoke(lease).await?;
                    return Err(MetadataError::Unreachable { why, since: Duration::ZERO });
                }
                TxnOutcome::Rejected { found, .. } => {
                    let _ = self.connector.revoke(lease).await;
                    let live = self.keys.bytes(&Key::BrokerLive(id));
                    if let Some(holder) = found.into_iter().find(|stored| stored.key == live) {
                        self.end_or_await_holder(id, &holder).await?;
                    }
                }
            }
        }
        Err(MetadataError::Conflict { what: "registration".into(), attempts: ATTEMPTS })
    }

    /// Fails at the start while a broker of a release that is too old is registered. A running broker
    /// registers again beside such a broker, because a refusal would stop its clients.
    async fn check_releases(&self) -> Result<(), MetadataError> {
        if self.session.broker().is_some() {
            return Ok(());
        }
        self.connector.check_releases(&self.keys, self.node_id).await
    }

    /// Reads the last registration under this node id. There is none before an automatic id is taken.
    async fn last_registration(&self) -> Result<Option<Stored>, MetadataError> {
        let Some(id) = self.node_id else { return Ok(None) };
        Ok(self.connector.read(self.keys.bytes(&Key::BrokerLast(id))).await?.0)
    }

    /// Whether this process has sent the registration `last`, or the process that used these disks before it.
    fn is_from_these_disks(&self, last: &Stored) -> bool {
        let own = [Some(self.options.registration.incarnation), self.last_run.incarnation];
        last.decode::<BrokerLastValue>().is_ok_and(|last| own.contains(&Some(last.value.incarnation)))
    }

    /// Whether the disks are older than the last registration: a restored snapshot, or a copy of disks that
    /// stayed in use. Then data may be lost (rule B2). An earlier registration of this process does not
    /// count, even if its response was lost.
    fn disks_are_older_than(&self, last: Option<&Stored>) -> bool {
        let known = |incarnation: Uuid| {
            incarnation == self.options.registration.incarnation
                || self.options.intact_incarnations.contains(&incarnation)
        };
        // After an accepted rollback etcd may hold an older registration than the disks.
        let is_rolled_back = self.options.accept_rollback
            && last.is_none_or(|last| last.mod_revision <= self.last_run.highest_revision);
        let last = last.and_then(|last| last.decode::<BrokerLastValue>().ok());
        !is_rolled_back && !last.is_some_and(|last| known(last.value.incarnation))
    }

    /// Checks that this etcd belongs to the broker's cluster and was not rolled back (rule E13). Returns the
    /// state of the cluster key, which the registration compares.
    async fn check_cluster(&self) -> Result<ClusterKey, MetadataError> {
        loop {
            // Before the read: the watch may deliver newer revisions while the read is under way.
            let seen = self.state_file.state();
            let registry = async {
                if !self.first || self.options.allow_kubernetes {
                    return Ok(false);
                }
                self.connector.holds_kubernetes().await
            };
            let read = self.connector.read(self.keys.bytes(&Key::Cluster));
            let (registry, cluster) = tokio::join!(registry, read);
            let (stored, now) = cluster?;
            if registry? {
                return Err(MetadataError::SharedWithKubernetes);
            }
            let accepts_older = self.options.accept_rollback || mutated(Mutation::E13Believes);
            let expected = self.options.known_cluster_id.clone().or(seen.cluster_id.clone());
            let Some(stored) = stored else { return self.new_cluster(expected).await };
            let record = stored.decode::<ClusterValue>()?;
            features::check_finalized(&record.value.levels())?;
            if let Some(expected) = expected.filter(|expected| *expected != record.value.cluster_id) {
                return Err(MetadataError::ClusterIdMismatch { expected, found: record.value.cluster_id });
            }
            // After the check of the cluster id: revisions of another cluster's etcd cannot be compared.
            let seen = seen.revision_in(record.value.restore_generation);
            if now < seen && !accepts_older {
                return Err(MetadataError::RolledBack { seen, now });
            }
            if self.first && self.note_restore(&record.value, now).await? {
                continue;
            }
            if self.options.accept_rollback {
                self.state_file.update_soon(move |state| state.highest_revision = now).await;
            }
            return Ok(ClusterKey::Unchanged(stored.value));
        }
    }

    /// The record of a cluster that this registration creates. A broker of another cluster needs an
    /// operator's consent.
    async fn new_cluster(&self, expected: Option<String>) -> Result<ClusterKey, MetadataError> {
        if !self.options.accept_rollback
            && let Some(expected) = expected.clone()
        {
            return Err(MetadataError::ClusterIdMismatch { expected, found: "none".into() });
        }
        if expected.is_none()
            && let Some(check) = &self.options.check_new_cluster
        {
            check().await?;
        }

        let now = self.options.clock.now_ms();
        let has_lost = expected.is_some();
        let id = expected.or_else(|| self.options.new_cluster_id.clone());
        let mut value = ClusterValue::new(id.unwrap_or_else(|| encode_uuid(random::uuid())), now);
        if has_lost {
            // Brokers then keep their copies of the lost metadata.
            value.begin_generation(self.last_run.restore_generation, now);
            self.session.set_after_restore();
        }
        value.raft_lead = self.connector.raft_lead().await?.map(|lead| lead.at_least);
        Ok(ClusterKey::Absent(Record::new(value)))
    }

    /// Acts on whether etcd continues this broker's last run. Returns whether the cluster's record, which was
    /// `cluster` at `revision`, has changed.
    async fn note_restore(&self, cluster: &ClusterValue, revision: i64) -> Result<bool, MetadataError> {
        let seen = self.state_file.state();
        let position = cluster.position(revision);
        let last_write = self.connector.find_write(&self.keys, seen.last_write_before(position));
        let is_refused = self.connector.is_refused(&self.keys, position.generation);
        let (last_write, lead, is_refused) =
            tokio::try_join!(last_write, self.connector.raft_lead(), is_refused)?;
        let mut signs = RestoreSigns { revision, lead, snapshot_end: 0 };
        let was_restored = signs.was_restored(cluster);

        // Without a sign of a restore, the start needs no keys. The watch compares them when it has read
        // them.
        let mut known = seen.outline();
        let mut fresh = cluster.outline(revision);
        let mut refusal = seen.refusal_in(position.generation);
        if was_restored || position.restore() != known.position().restore() || self.options.accept_rollback {
            self.session.set_after_restore();
            if let Some(images) = self.read_copy_and_keys(&mut signs, was_restored).await? {
                // The copy may be some seconds behind.
                let seen = seen.revision_in(position.generation);
                refusal = refusal
                    .or((revision < seen).then_some(MetadataError::RolledBack { seen, now: revision }));
                (known, fresh) = images;
            }
        }

        let snapshot_end = was_restored.then_some(signs.snapshot_end);
        let evidence = Evidence {
            snapshot_end,
            last_write,
            refusal,
            with_deleted_keys: [].into(),
            accepts_rollback: self.options.accept_rollback,
        };
        let next = match classify(&known, &fresh, &evidence) {
            Continuity::Refused(error) => return Err(error),
            Continuity::Accepted => {
                Some(signs.accept(cluster, seen.restore_generation, self.options.clock.now_ms()))
            }
            // An outdated ISR could elect this broker, in an epoch that the others have used already.
            _ if is_refused && !self.options.accept_rollback => return Err(MetadataError::RefusedByOther),
            Continuity::Continues
            | Continuity::LacksKeys(_)
            | Continuity::Restored
            | Continuity::Replaced => signs.next(cluster),
        };

        let Some(next) = next else { return Ok(false) };
        self.connector.change_cluster(&self.keys, |now| (now == cluster).then_some(next)).await?;
        Ok(true)
    }

    /// Reads this broker's copy of the metadata and the keys in etcd, and completes `signs`. `None` if there
    /// is no copy.
    async fn read_copy_and_keys(
        &self,
        signs: &mut RestoreSigns,
        was_restored: bool,
    ) -> Result<Option<(ClusterImage, ClusterImage)>, MetadataError> {
        let all = load(&self.connector, &self.keys).await?;
        let copy = detection::copy_in(&self.options.state_dir);
        let revisions = all.entries.iter().map(|entry| entry.mod_revision);
        let seen = copy.as_ref().map_or(0, |copy| copy.revision);
        signs.snapshot_end = signs.lead.map_or(0, |lead| lead.snapshot_end(revisions, seen));

        let fresh = from_snapshot(&self.keys, &all.entries, all.revision).image;
        Ok(copy.map(|copy| (history::to_compare(copy, &fresh, was_restored), fresh)))
    }

    pub async fn note_refusal(&self, error: &MetadataError) {
        self.connector.note_refusal(&self.keys, &self.state_file, error).await;
    }

    /// Checks the cluster, then takes an automatic node id for a broker that has none.
    pub async fn choose_node_id(&mut self) -> Result<BrokerId, MetadataError> {
        self.check_cluster().await?;
        // With `etcd.login.create`, the registration protects etcd and then checks it.
        if !self.options.creates_login {
            self.connector.check_protection().await?;
        }
        self.take_node_id().await
    }

    /// The configured node id, or a new automatic one.
    async fn take_node_id(&mut self) -> Result<BrokerId, MetadataError> {
        if let Some(id) = self.node_id {
            return Ok(id);
        }
        let BrokerImage { incarnation, host, .. } = &self.options.registration;
        let value = Record::new(AutoIdValue { incarnation: *incarnation, host: host.clone() });
        let id = |number| BrokerId(i32::try_from(number).unwrap_or(i32::MAX));
        let take = |number| builders::take_node_id(&self.keys, id(number), &value);
        let lowest = Key::BrokerAutoId(BrokerId(0));
        let id = id(self.connector.append(&self.keys, &lowest, AUTO_ID_FIRST, take).await?);
        self.node_id = Some(id);
        Ok(id)
    }

    /// Handles another session that holds this node id. If it belongs to an earlier process of this broker,
    /// its lease is revoked; otherwise this waits until it ends.
    async fn end_or_await_holder(&self, id: BrokerId, holder: &Stored) -> Result<(), MetadataError> {
        let live = Record::<BrokerImage>::decode(&holder.value).map(|record| record.value).ok();
        let now = self.session.registration.lock().clone();
        // The embedded etcd has ended with the last process, and only one process can open it.
        let has_ended = self.options.runs_embedded_store && self.session.broker().is_none();
        if has_ended
            || live
                .as_ref()
                .is_some_and(|live| live.is_predecessor_of(&now, holder.lease, self.last_run.lease))
        {
            return Ok(self.connector.revoke(holder.lease).await?);
        }
        let host = live.map_or_else(|| "an unreadable registration".to_owned(), |live| live.host);
        let mut before = self.connector.time_to_live(holder.lease).await?;
        warn!(
            broker = %id, host, wait_s = before.left.as_secs(),
            "node.id is in use, waiting for that session's end"
        );

        while !self.ends_within(holder, before.left + HOLDER_GRACE).await? {
            // Only a renewal by the holder shows that it runs. A new leader of etcd renews all leases, and a
            // busy one revokes them late.
            let after = self.connector.time_to_live(holder.lease).await?;
            let is_renewed = after.raft_term == before.raft_term && !after.left.is_zero();
            if is_renewed || holder.lease == 0 {
                return Err(MetadataError::DuplicateNodeId { id, host });
            }
            before = after;
        }
        Ok(())
    }

    async fn ends_within(&self, registration: &Stored, limit: Duration) -> Result<bool, MetadataError> {
        let clock = &self.options.clock;
        let until = clock.moment() + limit;
        while clock.moment() < until {
            tokio::time::sleep(HOLDER_POLL).await;
            let (now, _) = self.connector.read(registration.key.clone()).await?;
            if now.is_none_or(|now| now.create_revision != registration.create_revision) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
