//! The supervisor: grants and renews the lease, detects its loss and registers again. It retries forever and never
//! ends the process.
//!
//! It has its own thread, runtime and connection to etcd. No log access, memory map or large read runs there, so that
//! a page fault or a slow watch cannot delay a renewal.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use etcd_client::{LeaseKeepAliveStream, LeaseKeeper};
use ketcd_base::{debug, error, info, warn};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::register::{AcceptedRegistration, Registrar};
use super::{Session, deadline_of};
use crate::metadata::error::MetadataError;
use crate::metadata::etcd::call_error::CallError;
use crate::metadata::keys::Key;
use crate::metadata::restore::detection::STALE_READS_MAX;
use crate::metadata::txn::{Outcome, builders};
use crate::types::{BrokerEpoch, task};

/// Time between attempts while etcd does not respond.
const RETRY: Duration = Duration::from_millis(500);
/// Time between attempts to register again if an operator has to act.
const REFUSED_RETRY: Duration = Duration::from_secs(5);
/// Maximum wait for the revocation of the lease at a graceful stop.
const REVOKE_TIMEOUT: Duration = Duration::from_secs(2);

/// Owns the lease.
pub(in crate::metadata) struct Supervisor {
    pub session: Arc<Session>,
    pub registrar: Registrar,
    pub closing: CancellationToken,
    held: Option<AcceptedRegistration>,
    stream: Option<(LeaseKeeper, LeaseKeepAliveStream)>,
    /// A renewal failed: before the session counts as confirmed again, a read must show that the broker's own key
    /// exists.
    doubtful: bool,
    /// Number of consecutive responses that belonged to another cluster or an older state.
    suspicions: u32,
    /// The last logged error, to log it only once.
    last_error: Option<MetadataError>,
    /// The task that enters the controller election.
    campaign: Option<JoinHandle<()>>,
}

/// The outcome of one renewal.
#[derive(Debug)]
enum Renewal {
    Granted(Duration),
    LeaseGone,
    NoResponse(String),
}

impl Supervisor {
    pub fn new(session: Arc<Session>, registrar: Registrar, closing: CancellationToken) -> Self {
        Self {
            session,
            registrar,
            closing,
            held: None,
            stream: None,
            doubtful: false,
            suspicions: 0,
            last_error: None,
            campaign: None,
        }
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
        tokio::select! {
            biased;
            () = closing.cancelled() => {}
            () = self.renew_forever() => {}
        }
        self.end().await;
    }

    async fn renew_forever(&mut self) {
        loop {
            let pause = self.step().await;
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
        self.held = Some(held);
        self.stream = None;
        self.doubtful = false;
        self.suspicions = 0;
        self.last_error = None;
    }

    /// One round: renews the lease or registers again. Returns the time until the next round.
    async fn step(&mut self) -> Duration {
        if self.session.is_lost()
            && let Some(over) = self.held.take()
        {
            // The lease of the ended registration may still hold a candidacy.
            let connector = self.registrar.connector.clone();
            task::spawn(async move { drop(connector.revoke(over.lease).await) });
        }
        match self.held.as_ref().map(|held| (held.lease, held.granted, held.epoch)) {
            Some((lease, granted, epoch)) => self.keep(lease, granted, epoch).await,
            // With a registration, a broker that refuses the state of etcd would keep others from taking over.
            None if self.session.is_last_registration() || self.session.is_refused() => REFUSED_RETRY,
            None => self.register_again().await,
        }
    }

    async fn keep(&mut self, lease: i64, granted: Duration, epoch: BrokerEpoch) -> Duration {
        let sent = self.registrar.options.clock.elapsed();
        let renewal = self.renew(lease, granted).await;
        debug!(?renewal, lease, "renewal");
        match renewal {
            Renewal::Granted(ttl) => {
                if self.doubtful && !self.is_still_registered(epoch).await {
                    return if self.held.is_some() { RETRY } else { Duration::ZERO };
                }
                self.doubtful = false;
                self.session.set_deadline(deadline_of(sent, ttl));
                self.session.note_reachable();
                self.campaign(lease, epoch);
                self.until_third(sent, ttl)
            }
            Renewal::LeaseGone => {
                self.lose(epoch);
                Duration::ZERO
            }
            Renewal::NoResponse(why) => {
                if self.stream.take().is_some() {
                    // The next renewal goes to another endpoint, if there are several.
                    self.registrar.connector.reset();
                }
                self.doubtful = true;
                self.session.note_unreachable(&why);
                RETRY
            }
        }
    }

    /// The registration is gone from etcd.
    fn lose(&mut self, epoch: BrokerEpoch) {
        self.held = None;
        self.stream = None;
        self.session.lose(epoch);
    }

    /// The time until a third of the lease has passed since the renewal was sent.
    fn until_third(&self, sent: Duration, granted: Duration) -> Duration {
        (sent + granted / 3).saturating_sub(self.registrar.options.clock.elapsed())
    }

    /// Sends one renewal and waits for its response, on the open stream or a new one.
    async fn renew(&mut self, lease: i64, granted: Duration) -> Renewal {
        // An outage is detected within a third of the lease plus this time.
        let deadline = (granted / 3).min(self.registrar.connector.request_timeout() * 3 / 4);
        if let Some((keeper, stream)) = &mut self.stream {
            let exchange = async {
                keeper.keep_alive().await?;
                stream.message().await
            };
            match tokio::time::timeout(deadline, exchange).await {
                Ok(Ok(Some(response))) if response.ttl() > 0 => {
                    return Renewal::Granted(Duration::from_secs(response.ttl().unsigned_abs()));
                }
                Ok(Ok(Some(_))) => return Renewal::LeaseGone,
                Err(_) => {
                    return Renewal::NoResponse(format!("timed out after {:.1} s", deadline.as_secs_f64()));
                }
                // The server ended the stream, for example because its leader or the password has changed.
                Ok(Ok(None) | Err(_)) => {
                    self.session.note_unreachable("the lease keep-alive stream ended");
                    self.stream = None;
                    self.doubtful = true;
                    self.registrar.connector.reset();
                }
            }
        }
        match self.registrar.connector.keep_alive(lease, deadline).await {
            Ok(opened) => {
                self.stream = Some(opened);
                Renewal::Granted(granted)
            }
            Err(CallError::LeaseGone) => Renewal::LeaseGone,
            Err(error) => Renewal::NoResponse(error.to_string()),
        }
    }

    /// After an outage: checks that this broker's registration still exists. If not, the broker registers again.
    async fn is_still_registered(&mut self, epoch: BrokerEpoch) -> bool {
        let Some(id) = self.registrar.node_id else { return false };
        let key = self.registrar.keys.bytes(&Key::BrokerLive(id));
        match self.registrar.connector.read(key).await {
            Ok((Some(live), _)) if live.create_revision == epoch.get() => true,
            Ok((_, revision)) => {
                info!(broker_epoch = %epoch, revision, "registration expired during the etcd outage");
                self.lose(epoch);
                false
            }
            Err(error) => {
                self.session.note_unreachable(&error.to_string());
                false
            }
        }
    }

    /// Registers again after the old registration ended. The readers of the session state handle roles and logs.
    async fn register_again(&mut self) -> Duration {
        self.stream = None;
        match self.register().await {
            Ok(held) => {
                let (lease, epoch) = (held.lease, held.epoch);
                self.hold(held);
                self.campaign(lease, epoch);
                // The registration may have taken long, so the first renewal follows immediately.
                Duration::ZERO
            }
            Err(MetadataError::Unreachable { why, .. }) => {
                self.session.note_unreachable(&why);
                RETRY
            }
            Err(error @ (MetadataError::RolledBack { .. } | MetadataError::ClusterIdMismatch { .. })) => {
                self.suspicions += 1;
                self.registrar.connector.reset();
                if self.suspicions >= STALE_READS_MAX {
                    self.suspicions = 0;
                    self.session.refuse(error);
                }
                RETRY
            }
            Err(error) => {
                if error == MetadataError::NoSpace {
                    // The lease may have ended in an outage, which is over now.
                    self.session.note_reachable();
                }
                if self.last_error.as_ref() != Some(&error) {
                    error!(%error, "cannot register again, this broker stays fenced");
                    self.last_error = Some(error);
                }
                REFUSED_RETRY
            }
        }
    }

    /// Enters the controller election, unless already entered. Runs in a separate task, so that no write delays a renewal.
    fn campaign(&mut self, lease: i64, epoch: BrokerEpoch) {
        let Some(id) = self.registrar.node_id.filter(|_| self.session.candidacy().is_none()) else { return };
        if self.campaign.as_ref().is_some_and(|task| !task.is_finished()) {
            return;
        }
        let session = Arc::clone(&self.session);
        let connector = self.registrar.connector.clone();
        let txn = builders::candidacy(&self.registrar.keys, id, epoch, lease);
        self.campaign = Some(task::spawn(async move {
            match connector.submit(txn).await {
                Ok(Outcome::Applied { revision }) => session.set_candidacy(lease, revision),
                Ok(Outcome::Rejected { found, .. }) => {
                    // An earlier attempt succeeded although its response was lost.
                    if let Some(candidate) = found.first().filter(|found| found.lease == lease) {
                        session.set_candidacy(lease, candidate.create_revision);
                    }
                }
                // The next renewal tries again.
                Ok(Outcome::Unknown { .. }) | Err(_) => {}
            }
        }));
    }

    /// A graceful stop: revokes the lease, so that the session ends immediately.
    async fn end(&mut self) {
        let Some(held) = self.held.take().filter(|_| self.session.graceful.load(Ordering::Acquire)) else {
            return;
        };
        let revoked = tokio::time::timeout(REVOKE_TIMEOUT, self.registrar.connector.revoke(held.lease)).await;
        self.session.set_deadline(Duration::ZERO);
        match revoked {
            Ok(Ok(())) => info!(broker_epoch = %held.epoch, "session closed"),
            Ok(Err(error)) => warn!(%error, "cannot revoke the lease: it will expire"),
            Err(_) => warn!("revoking the lease timed out: it will expire"),
        }
    }
}
