//! The renewals of one lease.
//!
//! If a response is late, the next renewal goes to the next endpoint at once. The late one is still awaited,
//! and counts from the time when it was sent (rule E6). So a dead member is left quickly, and a slow etcd
//! does not cost the session.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use ketcd_base::info;
use ketcd_base::types::{BrokerEpoch, Moment};
use tokio::time::{Instant, sleep_until, timeout};

use super::register::{AcceptedRegistration, Registrar};
use super::{Session, deadline_of};
use crate::etcd::call_error::CallError;
use crate::etcd::client::{Connector, KeepAlive};
use crate::keys::Key;

/// Time between attempts while etcd does not respond.
pub(super) const RETRY: Duration = Duration::from_millis(500);

/// What the renewals have shown.
#[derive(Debug)]
pub(super) enum Renewal {
    Granted {
        deadline: Moment,
    },
    /// The lease or the registration is gone.
    Gone,
    NoResponse(String),
}

pub(super) struct Renewals {
    pub lease: Arc<Lease>,
    session: Arc<Session>,
    /// The stream of the newest granted renewal, unless another renewal uses it.
    stream: Option<KeepAlive>,
    under_way: FuturesUnordered<BoxFuture<'static, Response>>,
    /// Those under way that are not late yet, the oldest first.
    awaited: VecDeque<Sent>,
    /// When the next one is sent.
    due: Instant,
    /// When the newest granted one was sent.
    granted_at: Instant,
    /// How long that one took; zero after a failure.
    last_taken: Duration,
    /// A renewal has failed, so the watch may have missed the end of the registration: the next ones also
    /// read its key.
    is_doubtful: bool,
}

#[derive(Clone, Copy)]
struct Sent {
    at: Instant,
    /// The same time on the clock of the session's deadline.
    on_clock: Moment,
    /// Identifies the connection.
    generation: u64,
    opens_stream: bool,
    reads_key: bool,
}

struct Response {
    sent: Sent,
    result: Result<Granted, CallError>,
}

struct Granted {
    ttl: Duration,
    stream: KeepAlive,
}

impl Renewals {
    /// The registration may have taken long, so the first renewal is due immediately.
    pub fn of(registration: &AcceptedRegistration, registrar: &Registrar) -> Self {
        let lease = Lease {
            id: registration.lease,
            epoch: registration.epoch,
            ttl: registration.granted,
            key: registrar.keys.bytes(&Key::BrokerLive(registration.broker)),
            connector: registrar.connector.clone(),
        };
        let now = Instant::now();
        Self {
            lease: Arc::new(lease),
            session: Arc::clone(&registrar.session),
            stream: None,
            under_way: FuturesUnordered::new(),
            awaited: VecDeque::new(),
            due: now,
            granted_at: now,
            last_taken: registrar.connector.response_time().recent(),
            is_doubtful: false,
        }
    }

    /// Makes a renewal due now, unless one is awaited.
    pub fn renew_now(&mut self) {
        if self.awaited.is_empty() {
            self.due = Instant::now();
        }
    }

    /// Sends the renewals that are due until one of them shows something new. Cancel safe.
    pub async fn next(&mut self) -> Renewal {
        loop {
            let limit = self.late_after();
            let late_at = self.awaited.front().map(|oldest| oldest.at + limit);
            tokio::select! {
                biased;
                Some(response) = self.under_way.next() => {
                    if let Some(renewal) = self.receive(response) {
                        return renewal;
                    }
                }
                () = sleep_until(late_at.unwrap_or(self.due)), if late_at.is_some() => {
                    self.leave_endpoint();
                    return Renewal::NoResponse(format!("timed out after {:.1} s", limit.as_secs_f64()));
                }
                () = sleep_until(self.due) => self.send(),
            }
        }
    }

    /// An outage is detected within a third of the lease plus this time.
    fn late_after(&self) -> Duration {
        let configured = self.lease.connector.response_time().shortest_timeout();
        let usual = (self.lease.ttl / 3).min(configured * 3 / 4);
        // After half of the lease, there is just enough left to renew it at another member.
        (self.last_taken * 3 / 2).clamp(usual, self.lease.ttl / 2)
    }

    fn send(&mut self) {
        let lease = Arc::clone(&self.lease);
        let stream = self.stream.take();
        let sent = Sent {
            at: Instant::now(),
            on_clock: self.session.clock.moment(),
            generation: stream.as_ref().map_or_else(|| lease.connector.generation(), |open| open.generation),
            opens_stream: stream.is_none(),
            reads_key: self.is_doubtful,
        };

        self.due = sent.at + lease.ttl / 3;
        self.awaited.push_back(sent);
        self.under_way.push(Box::pin(async move {
            let result = if sent.reads_key {
                // One after the other, the two calls to a slow etcd would take most of the lease.
                tokio::try_join!(lease.renew(stream), lease.check_key()).map(|(granted, ())| granted)
            } else {
                lease.renew(stream).await
            };
            Response { sent, result }
        }));
    }

    fn leave_endpoint(&mut self) {
        for sent in self.awaited.drain(..) {
            self.lease.connector.failed(sent.generation);
        }
        self.stream = None;
        self.is_doubtful = true;
        self.last_taken = Duration::ZERO;
        self.due = Instant::now();
    }

    /// `None` if the response shows nothing new.
    fn receive(&mut self, Response { sent, result }: Response) -> Option<Renewal> {
        match result {
            Err(CallError::LeaseGone) => Some(Renewal::Gone),
            Ok(granted) => self.count(sent, granted),
            Err(error) if self.awaited.iter().any(|awaited| awaited.at == sent.at) => {
                self.leave_endpoint();
                if sent.opens_stream {
                    self.due += RETRY;
                }
                Some(Renewal::NoResponse(error.to_string()))
            }
            Err(_) => None,
        }
    }

    fn count(&mut self, sent: Sent, granted: Granted) -> Option<Renewal> {
        // Old servers renew revoked leases, so a late renewal alone does not lift a fence.
        let lacks_proof = self.is_doubtful && !sent.reads_key && self.session.is_fenced();
        if sent.at < self.granted_at || lacks_proof {
            return None;
        }

        // The renewals that replaced a late one need a new connection, and may take even longer.
        if self.is_doubtful {
            self.awaited.clear();
        }
        self.awaited.retain(|awaited| awaited.at > sent.at);
        if self.awaited.is_empty() {
            self.due = sent.at + granted.ttl / 3;
        }

        self.is_doubtful = false;
        self.granted_at = sent.at;
        self.last_taken = sent.at.elapsed();
        self.stream = Some(granted.stream);
        Some(Renewal::Granted { deadline: deadline_of(sent.on_clock, granted.ttl) })
    }
}

/// The lease of a registration.
pub(super) struct Lease {
    pub id: i64,
    pub epoch: BrokerEpoch,
    ttl: Duration,
    /// The key of the registration.
    key: Vec<u8>,
    connector: Connector,
}

impl Lease {
    /// Renews on the open stream. Opens a new stream if there is none, or if its auth token has expired.
    async fn renew(&self, stream: Option<KeepAlive>) -> Result<Granted, CallError> {
        if let Some(mut stream) = stream {
            let renewal = self.connector.response_time().clone().measure(stream.renew());
            match timeout(self.ttl, renewal).await.map_err(|_| CallError::timed_out("renewal"))? {
                Err(error) if error.needs_login() => {}
                renewed => return Ok(Granted { ttl: renewed?, stream }),
            }
        }
        Ok(Granted { ttl: self.ttl, stream: self.connector.keep_alive(self.id).await? })
    }

    async fn check_key(&self) -> Result<(), CallError> {
        match self.connector.read(self.key.clone()).await? {
            (Some(live), _) if live.create_revision == self.epoch.get() => Ok(()),
            (_, revision) => {
                info!(broker_epoch = %self.epoch, revision, "registration expired during the etcd outage");
                Err(CallError::LeaseGone)
            }
        }
    }
}
