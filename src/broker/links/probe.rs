//! Probes the link to one broker: seldom, unless something waits for that broker or the link is not up.

use std::sync::Arc;
use std::time::Duration;

use ketcd_base::net;
use ketcd_base::types::BrokerId;
use ketcd_client::reports::{LinkProbe, LinkReport};
use ketcd_client::{BrokerConn, ClientError};
use ketcd_replication::links::LinkState;
use ketcd_security::client::ClientSecurity;
use uuid::Uuid;

use super::host::HostCheck;
use crate::context::BrokerContext;
use crate::context::links::{Links, PROBE_INTERVAL};
use crate::peers::RESPONSE_TIMEOUT;

const CLIENT_ID: &str = "ketcd-link";
/// The interval while nothing waits for the link. These probes let health name it, and compare the clocks.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);
/// The shortest time between two attempts to connect, each of which may cost the other broker a login.
const CONNECT_INTERVAL: Duration = Duration::from_secs(1);
/// More than a jumbo frame: a link that loses only large packets stays broken.
const PADDING_BYTES: usize = 9_216;

/// The process at the other end of a link.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Target {
    pub id: BrokerId,
    pub incarnation: Uuid,
    pub address: String,
}

pub(super) struct Prober {
    cx: Arc<BrokerContext>,
    security: Arc<ClientSecurity>,
    target: Target,
    /// `None` while a probe is under way, so that one which is given up closes it.
    connection: Option<BrokerConn>,
    last_error: Option<ClientError>,
}

impl Prober {
    pub const fn new(cx: Arc<BrokerContext>, security: Arc<ClientSecurity>, target: Target) -> Self {
        Self { cx, security, target, connection: None, last_error: None }
    }

    pub async fn run(mut self) {
        let links = Arc::clone(&self.cx.links);
        let id = self.target.id;
        let probe_requested = links.add(id, self.target.incarnation);
        // A slow name server is not a broken link. If the look-up fails, so do the probes.
        let _ = net::until_resolved(&self.target.address).await;

        loop {
            let mut host = HostCheck::new(Arc::clone(&self.cx), id, &self.target.address);
            match self.probe(&mut host).await {
                Ok(report) => {
                    links.responded(id, report);
                    host.finish().await;
                }
                Err(cause) => links.failed(id, &cause),
            }

            tokio::time::sleep(PROBE_INTERVAL / 2).await;
            let pause = if links.to(id).state() == LinkState::Up { IDLE_INTERVAL } else { PROBE_INTERVAL };
            let _ = tokio::time::timeout(pause, probe_requested.notified()).await;
        }
    }

    /// Returns the report of the other broker, or the cause of the failure.
    async fn probe(&mut self, host: &mut HostCheck) -> Result<Option<LinkReport>, String> {
        let cx = Arc::clone(&self.cx);
        let Target { id, address, .. } = self.target.clone();
        let link = cx.links.to(id);
        let is_broken = link.own_state() == LinkState::Broken;
        let probe = LinkProbe {
            from: cx.id(),
            asks_for_probe: cx.links.take_suspicion(id),
            ended_session: cx.metadata.ended_session(),
            padding: " ".repeat(if link.needs_large_probe() { PADDING_BYTES } else { 0 }),
        };

        self.last_error = None;
        let limit = cx.links.response_limit;
        let cause = tokio::select! {
            biased;
            report = self.until_response(&probe) => return Ok(report),
            () = host.until_silent(), if !is_broken => "its host does not respond".to_owned(),
            () = until_response_limit(&cx.links, id) => format!("it accepts connections, but did not respond \
                within {limit:?}"),
        };
        Err(self.last_error.as_ref().map_or_else(|| format!("{address}: {cause}"), ToString::to_string))
    }

    async fn until_response(&mut self, probe: &LinkProbe) -> Option<LinkReport> {
        loop {
            let pause = if self.connection.is_some() { Duration::ZERO } else { CONNECT_INTERVAL };
            let next_attempt = tokio::time::sleep(pause);
            match self.send(probe).await {
                Ok(report) => return report,
                Err(error) => self.last_error = Some(error),
            }
            next_attempt.await;
        }
    }

    async fn send(&mut self, probe: &LinkProbe) -> Result<Option<LinkReport>, ClientError> {
        let extra_time = self.cx.links.to(self.target.id).extra_time();
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => {
                BrokerConn::connect_to_peer(
                    &self.security,
                    &self.target.address,
                    CLIENT_ID,
                    RESPONSE_TIMEOUT + extra_time,
                )
                .await?
            }
        };
        // If only this connection is lost, as when a firewall forgets it, there is time for another one.
        connection.set_timeout(self.cx.links.response_limit * 2 / 3 + extra_time);

        let sent = self.cx.clock.moment();
        let report = connection.probe_link(self.target.id.get(), probe).await?;
        if let Some(now_ms) = report.and_then(|report| report.now_ms) {
            self.cx.note_clock(self.target.id, now_ms, sent);
        }

        self.connection = Some(connection);
        Ok(report)
    }
}

/// Sleeps in steps, so that a time in which this process did not run counts little: the response may be
/// waiting to be read.
async fn until_response_limit(links: &Links, id: BrokerId) {
    const STEPS: u32 = 8;
    for _ in 0..STEPS {
        tokio::time::sleep(links.response_limit / STEPS).await;
    }
    tokio::time::sleep(links.to(id).extra_time()).await;
}
