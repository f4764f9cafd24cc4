//! The supervisor: grants and renews the lease, detects its loss and registers again. It retries forever and
//! never ends the process.
//!
//! It has its own thread, runtime and connection to etcd. No log access, memory map or large read runs there,
//! so that a page fault or a slow watch cannot delay a renewal.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ketcd_base::types::{BrokerEpoch, Moment, task};
use ketcd_base::{debug, info, warn};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::register::{AcceptedRegistration, Registrar};
use super::renewals::{RETRY, Renewal, Renewals};
use super::{Session, probe};
use crate::error::MetadataError;
use crate::outage::Traffic;
use crate::restore::detection::STALE_READS_MAX;
use crate::txn::{TxnOutcome, builders};

/// Time between attempts to register again if an operator has to act.
const REFUSED_RETRY: Duration = Duration::from_secs(5);
/// Maximum wait for the revocation of the lease at a graceful stop.
const REVOKE_TIMEOUT: Duration = Duration::from_secs(2);

/// Owns the lease.
pub(crate) struct Supervisor {
    pub session: Arc<Session>,
    pub registrar: Registrar,
    pub closing: CancellationToken,
    /// The renewals of the current registration.
    held: Option<Renewals>,
    /// Number of consecutive responses that belonged to another cluster or an older state.
    suspicions: u32,
    /// The task that enters the controller election.
    campaign: Option<JoinHandle<()>>,
}

impl Supervisor {
    pub fn new(session: Arc<Session>, registrar: Registrar, closing: CancellationToken) -> Self {
        Self { session, registrar, closing, held: None, suspicions: 0, campaign: None }
    }

    /// Runs until shutdown. `started` gets the epoch of the first registration, or the error.
    pub async fn run(mut self, started: oneshot::Sender<Result<BrokerEpoch, MetadataError>>) {
        let first = self.first_registration().await;
        let failed = first.is_err();
        let _ = started.send(first);
        if failed {
            return;
        }
        let closing = self.closing.clone();
        let connector = self.registrar.connector.clone();
        let keys = self.registrar.keys.clone();
        let session = Arc::clone(&self.session);
        tokio::select! {
            biased;
            () = closing.cancelled() => {}
            () = self.renew_forever() => {}
            () = probe::resign_on_request(&connector, &keys, &session) => {}
        }
        self.end().await;
    }

    async fn renew_forever(&mut self) {
        loop {
            self.revoke_if_lost();
            if self.held.is_some() {
                self.keep().await;
                continue;
            }

            // With a registration, a broker that refuses the state of etcd would keep others from taking
            // over.
            let stays_out = self.session.is_last_registration() || self.session.is_refused();
            let pause = if stays_out { REFUSED_RETRY } else { self.register_again().await };
            let _ = tokio::time::timeout(pause, self.session.wake.notified()).await;
        }
    }

    /// Registers for the first time. Waits for an unavailable etcd.
    async fn first_registration(&mut self) -> Result<BrokerEpoch, MetadataError> {
        let mut wait = self.registrar.options.start_wait();
        loop {
            match self.register().await {
                Ok(held) => {
                    let epoch = held.epoch;
                    self.hold(held);
                    wait.end();
                    return Ok(epoch);
                }
                Err(error) => {
                    self.registrar.note_refusal(&error).await;
                    wait.failed(error)?;
                    if self.closing.is_cancelled() {
                        return Err(MetadataError::Closed);
                    }
                    tokio::time::sleep(RETRY / 2).await;
                }
            }
        }
    }

    async fn register(&mut self) -> Result<AcceptedRegistration, MetadataError> {
        let lost = self.session.take_data_lost();
        let registered = self.registrar.register(lost).await;
        if lost && registered.is_err() {
            self.session.note_data_lost();
        }
        registered
    }

    fn hold(&mut self, held: AcceptedRegistration) {
        self.session.registered(held.broker, held.epoch, held.lease, held.deadline);
        self.registrar.node_id = Some(held.broker);
        self.held = Some(Renewals::of(&held, &self.registrar));
        self.suspicions = 0;
    }

    /// The lease of a registration that has ended may still hold a candidacy.
    fn revoke_if_lost(&mut self) {
        if self.session.is_lost()
            && let Some(over) = self.held.take()
        {
            let connector = self.registrar.connector.clone();
            let lease = over.lease.id;
            task::spawn(async move { drop(connector.revoke(lease).await) });
        }
    }

    /// Renews the lease until there is a result for the session, or another task wakes the supervisor.
    async fn keep(&mut self) {
        let Some(renewals) = &mut self.held else { return };
        let lease = Arc::clone(&renewals.lease);
        let renewal = tokio::select! {
            biased;
            renewal = renewals.next() => renewal,
            () = self.session.wake.notified() => return renewals.renew_now(),
        };

        debug!(?renewal, lease = lease.id, "renewal");
        match renewal {
            Renewal::Granted { deadline } => {
                self.session.deadline.set(deadline);
                self.session.note_reachable(Traffic::Lease);
                self.campaign(lease.id, lease.epoch);
            }
            Renewal::Gone => {
                self.held = None;
                self.session.lose(lease.epoch);
            }
            Renewal::NoResponse(why) => self.session.note_unreachable(Traffic::Lease, &why),
        }
    }

    /// Registers again after the old registration ended. The readers of the session state handle roles and
    /// logs.
    async fn register_again(&mut self) -> Duration {
        let Registrar { connector, keys, .. } = &self.registrar;
        if let Err(error) = probe::check_before_registration(connector, keys, &self.session).await {
            self.session.note_unreachable(Traffic::Lease, &error.to_string());
            return RETRY;
        }

        match self.register().await {
            Ok(held) => {
                let lease = held.lease;
                let epoch = held.epoch;
                self.hold(held);
                self.campaign(lease, epoch);
                Duration::ZERO
            }
            Err(MetadataError::Unreachable { why, .. }) => {
                self.session.note_unreachable(Traffic::Lease, &why);
                RETRY
            }
            Err(error @ (MetadataError::RolledBack { .. } | MetadataError::ClusterIdMismatch { .. })) => {
                self.suspicions += 1;
                self.registrar.connector.reset();
                if self.suspicions >= STALE_READS_MAX {
                    self.suspicions = 0;
                    self.registrar.note_refusal(&error).await;
                    self.session.refuse(error);
                }
                RETRY
            }
            Err(error) => {
                match &error {
                    // As for a renewal, an etcd that refuses the login is as good as unreachable.
                    MetadataError::Refused { why, .. } => self.session.note_unreachable(Traffic::Lease, why),
                    // The lease may have ended in an outage, which is over now.
                    _ => self.session.note_reachable(Traffic::Lease),
                }
                self.session.note_failed_registration(error);
                REFUSED_RETRY
            }
        }
    }

    /// Enters the controller election, unless already entered. Runs in a separate task, so that no write
    /// delays a renewal.
    fn campaign(&mut self, lease: i64, epoch: BrokerEpoch) {
        let Some(id) = self.registrar.node_id else { return };
        if self.session.candidacy().is_some() {
            return;
        }
        if self.campaign.as_ref().is_some_and(|task| !task.is_finished()) {
            return;
        }
        let session = Arc::clone(&self.session);
        let connector = self.registrar.connector.clone();
        let txn = builders::candidacy(&self.registrar.keys, id, epoch, lease);
        self.campaign = Some(task::spawn(async move {
            match connector.submit(txn).await {
                Ok(TxnOutcome::Applied { revision }) => session.set_candidacy(lease, revision),
                Ok(TxnOutcome::Rejected { found, .. }) => {
                    // An earlier attempt succeeded although its response was lost.
                    if let Some(candidate) = found.first().filter(|found| found.lease == lease) {
                        session.set_candidacy(lease, candidate.create_revision);
                    }
                }
                // The next renewal tries again.
                Ok(TxnOutcome::Unknown { .. }) | Err(_) => {}
            }
        }));
    }

    /// A graceful stop: revokes the lease, so that the session ends immediately.
    async fn end(&mut self) {
        let Some(held) = self.held.take() else { return };
        if !self.session.graceful.load(Ordering::Acquire) {
            return;
        }

        let revoked =
            tokio::time::timeout(REVOKE_TIMEOUT, self.registrar.connector.revoke(held.lease.id)).await;
        self.session.deadline.set(Moment::BOOT);
        match revoked {
            Ok(Ok(())) => info!(broker_epoch = %held.lease.epoch, "session closed"),
            Ok(Err(error)) => warn!(%error, "cannot revoke the lease: it will expire"),
            Err(_) => warn!("revoking the lease timed out: it will expire"),
        }
    }
}
