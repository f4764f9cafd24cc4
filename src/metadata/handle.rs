//! The broker's access to the cluster's metadata.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ketcd_base::types::{BrokerEpoch, BrokerId, ProducerId, task};
use ketcd_base::{debug, info};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::changes::producer_ids::ProducerIds;
use super::changes::{CurrentState, Decision, audit};
use super::context::{EtcdContext, MetadataCounters};
use super::error::MetadataError;
use super::etcd::certificates::EtcdCertificates;
use super::etcd::maintenance::EtcdDatabase;
use super::image::ClusterImage;
use super::keys::Key;
use super::session::SessionState;

/// How long a graceful stop waits for the last audit entries.
const AUDIT_FLUSH_TIMEOUT: Duration = Duration::from_secs(3);

/// This broker's access to the cluster's metadata. Cheap to clone. Dropping all clones ends the threads but
/// not the lease, like a crash of the process; [`Metadata::close`] ends both.
#[derive(Clone)]
pub struct Metadata(pub(super) Arc<Inner>);

pub(super) struct Inner {
    pub context: EtcdContext,
    pub producer_ids: Arc<ProducerIds>,
    pub database: watch::Receiver<EtcdDatabase>,
    pub certificates: watch::Receiver<EtcdCertificates>,
    pub audit: audit::writer::Queue,
    /// The metadata thread's runtime, where changes run.
    pub runtime: Handle,
    pub audit_writer: Task,
    pub session_thread: Task,
    pub metadata_thread: Task,
}

/// A background task. Dropping this value stops it.
pub(super) struct Task {
    pub closing: CancellationToken,
    pub ended: CancellationToken,
}

impl Task {
    async fn end(&self) {
        self.closing.cancel();
        self.ended.cancelled().await;
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.closing.cancel();
    }
}

impl Metadata {
    /// The newest image. Lock-free.
    #[inline]
    pub fn image(&self) -> Arc<ClusterImage> {
        self.0.context.cell.image()
    }

    /// A receiver of images; it skips images that are replaced before it reads them.
    pub fn images(&self) -> watch::Receiver<Arc<ClusterImage>> {
        self.0.context.cell.images()
    }

    pub fn session(&self) -> SessionState {
        self.0.context.session.state(&self.image())
    }

    /// Whether other brokers may treat this broker as dead. Reads two atomics and the clock.
    #[inline]
    pub fn is_fenced(&self) -> bool {
        self.0.context.session.is_fenced()
    }

    /// Whether etcd was restored from a backup since this broker's last run. Records of partitions may then
    /// not know of its logs.
    pub fn is_after_restore(&self) -> bool {
        self.0.context.session.is_after_restore()
    }

    /// Whether this broker keeps its image, because etcd does not continue it (rule E13).
    pub fn refuses_etcd(&self) -> bool {
        self.0.context.session.is_refused()
    }

    /// Asks etcd whether another broker has found that it was rolled back.
    pub async fn is_etcd_refused_by_other(&self) -> Result<bool, MetadataError> {
        let context = self.0.context.clone();
        let generation = self.image().restore_generation;
        Ok(self.run(async move { context.connector.is_refused(&context.keys, generation).await }).await??)
    }

    /// This broker's id.
    #[inline]
    pub fn broker_id(&self) -> BrokerId {
        self.0.context.session.broker().unwrap_or(BrokerId(-1))
    }

    /// The broker epoch of this process's newest registration.
    #[inline]
    pub fn broker_epoch(&self) -> BrokerEpoch {
        self.0.context.session.epoch()
    }

    /// The newest registration of this process, if it has ended or was given up.
    pub fn ended_session(&self) -> Option<BrokerEpoch> {
        let session = &self.0.context.session;
        // The epoch is read first, so that it never belongs to a registration which began between the two
        // reads.
        let epoch = session.epoch();
        session.is_lost().then_some(epoch)
    }

    /// Gives up the registration `epoch`: no renewal ends the fence any more. The broker registers again as
    /// soon as it can.
    pub fn resign(&self, epoch: BrokerEpoch, why: &str) {
        self.0.context.session.resign(epoch, why);
    }

    /// Tests the link to etcd in the background, and gives up the registration if only small requests pass,
    /// as with a wrong MTU. The lease would then be renewed indefinitely by a broker that can neither hand
    /// over nor follow the metadata.
    pub fn resign_if_large_requests_fail(&self) {
        self.0.context.session.large_requests_doubted.notify_one();
    }

    /// Broker epochs of this process's registrations. The log directories store a marker for each, which
    /// proves that no data was lost.
    pub fn registrations(&self) -> watch::Receiver<BrokerEpoch> {
        self.0.context.session.registrations()
    }

    /// Records a failed write or sync: the next registration states that data may be lost.
    pub fn note_data_lost(&self) {
        self.0.context.session.note_data_lost();
    }

    /// The epoch of the registration that this broker's id had before the current one. It is 0 if there was
    /// none, or if that registration is known to have used this broker's disks.
    pub fn previous_epoch_elsewhere(&self) -> BrokerEpoch {
        BrokerEpoch(self.0.context.session.previous_epoch_elsewhere.load(Ordering::Acquire))
    }

    /// State of etcd's database, at most 30 s old.
    pub fn etcd_database(&self) -> EtcdDatabase {
        self.0.database.borrow().clone()
    }

    /// The certificates that a new connection to etcd would use. They are checked every 30 s.
    pub fn etcd_certificates(&self) -> EtcdCertificates {
        self.0.certificates.borrow().clone()
    }

    /// Counters for metrics.
    pub fn counters(&self) -> MetadataCounters {
        let outage_ms = u64::try_from(self.0.context.session.outage_total().as_millis()).unwrap_or(u64::MAX);
        MetadataCounters { outage_ms, ..*self.0.context.counters.lock() }
    }

    /// Waits until the image is at `revision` or later.
    pub async fn wait_for(&self, revision: i64, timeout: Duration) -> Result<(), MetadataError> {
        let cell = Arc::clone(&self.0.context.cell);
        self.run(async move { cell.wait_for(revision, timeout).await }).await?
    }

    /// Waits until the image has all that etcd has now.
    pub async fn catch_up(&self) -> Result<(), MetadataError> {
        let context = self.0.context.clone();
        self.run(async move { context.catch_up().await }).await?
    }

    /// Prevents another registration if the session ends from now on. Call it when the broker no longer
    /// serves requests, so that no new broker epoch is registered while the logs are closed.
    pub fn end_with_registration(&self) {
        self.0.context.session.end_with_registration();
    }

    /// Logs a change, and queues it for the audit trail. `who`: the client that requested the change, by its
    /// principal, client id or address. `revision` is 0 if unknown.
    pub fn audit(&self, who: &str, what: &str, revision: i64) {
        Self::log_change(who, what);
        self.add_to_trail(who, what, revision);
    }

    pub fn log_change(who: &str, what: &str) {
        let (who, what) = audit::texts(who, what);
        info!(who, what, "the cluster was changed");
    }

    /// A new producer id from the current block, without waiting; `None` if the block is used up and the next
    /// one is not fetched yet.
    pub fn try_next_producer_id(&self) -> Option<ProducerId> {
        let (id, fetch) = self.0.producer_ids.take(self.image().position().restore());
        if let Some(fetch) = fetch {
            let ids = Arc::clone(&self.0.producer_ids);
            let context = self.0.context.clone();
            task::spawn_on(&self.0.runtime, async move {
                if let Err(error) = ids.refill(&context, fetch).await {
                    debug!(%error, "no new block of producer ids");
                }
            });
        }
        id
    }

    /// A new producer id, fetching a block if there is none.
    pub async fn next_producer_id(&self) -> Result<ProducerId, MetadataError> {
        loop {
            if let Some(id) = self.try_next_producer_id() {
                return Ok(id);
            }
            let ids = Arc::clone(&self.0.producer_ids);
            let context = self.0.context.clone();
            let fetch = Arc::clone(&ids.fetch).lock_owned().await;
            self.run(async move { ids.refill(&context, fetch).await }).await??;
        }
    }

    /// [`EtcdContext::change`] on the metadata thread: it completes even if the caller stops waiting, and
    /// fails within about 2 s while etcd does not respond.
    pub(super) async fn change<T, E>(
        &self,
        key: Key,
        decide: impl FnMut(&CurrentState<T>) -> Result<Decision, E> + Send + 'static,
    ) -> Result<i64, E>
    where
        T: Serialize + DeserializeOwned + Send + Sync + 'static,
        E: From<MetadataError> + Send + 'static,
    {
        let context = self.0.context.clone();
        self.run(async move { context.change(&key, decide).await }).await?
    }

    /// Ends the session: the lease is revoked, then the threads end. Call it last, after the logs are closed.
    pub async fn close(&self) {
        let _ = tokio::time::timeout(AUDIT_FLUSH_TIMEOUT, self.0.audit_writer.end()).await;
        self.0.context.session.graceful.store(true, Ordering::Release);
        self.0.session_thread.end().await;
        self.0.metadata_thread.end().await;
    }

    /// Runs a call on the metadata thread, to completion even if the caller stops waiting.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        call: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, MetadataError> {
        task::run_on(&self.0.runtime, call).await.map_err(|_| MetadataError::Closed)
    }
}
