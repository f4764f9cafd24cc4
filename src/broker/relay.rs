//! Sends requests between coordinators and leaders through a third broker while their own link is broken.
//!
//! Both ends of that link go on leading. Without a way between them, each transaction and share group that
//! needs both would stand still. The client id of such a request names its destination.

use std::time::Duration;

use bytes::Bytes;
use ketcd_base::types::{BrokerId, random};
use ketcd_client::inter_broker::RawRequest;
use ketcd_client::{BrokerConn, ClientError};
use ketcd_replication::links::LinkState;

use super::peers::{BrokerRequest, CLIENT_ID, Peers};

/// The id of the destination follows.
const CLIENT_ID_PREFIX: &str = "ketcd-relay-to-";
/// No sender waits longer.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(30);

/// The broker that a request with this client id is meant for, if it asks to be forwarded.
#[inline]
pub fn destination(client_id: &str) -> Option<BrokerId> {
    client_id.strip_prefix(CLIENT_ID_PREFIX)?.parse().ok().map(BrokerId)
}

impl Peers {
    /// Sends a request to the leader of a partition or to a coordinator. While the link to that broker is
    /// broken, the request goes through a third broker.
    pub(super) async fn ask_leader<R: BrokerRequest>(
        &self,
        to: BrokerId,
        request: &R,
    ) -> Result<R::Response, Option<ClientError>> {
        let through = match self.relay_to(to) {
            Some(through) => through,
            None => match self.ask_broker(to, request).await {
                Ok(response) => return Ok(response),
                Err(error) => self.relay_to(to).ok_or(error)?,
            },
        };
        self.ask_broker(through, &Relayed { to, request }).await
    }

    /// Any broker that can forward, if the link to `to` is not up. One that does not reach `to` either fails,
    /// and a retry takes another one.
    fn relay_to(&self, to: BrokerId) -> Option<BrokerId> {
        let links = &self.cx.links;
        let is_up = |id| links.to(id).state() == LinkState::Up;
        if is_up(to) || !links.has_early_reactions() {
            return None;
        }

        // Versions that give no report do not forward.
        let mut relays = self.others();
        relays.retain(|id| is_up(*id) && links.report_of(*id).is_some());
        let chosen = random::below(relays.len().max(1) as u64);
        relays.get(usize::try_from(chosen).ok()?).copied()
    }

    /// Sends the request of another broker on. Returns the response frame without its length.
    pub async fn forward(&self, to: BrokerId, request: &RawRequest) -> Option<Bytes> {
        if self.cx.links.to(to).own_state() == LinkState::Broken {
            return None;
        }
        self.ask_broker(to, request).await.ok()
    }
}

struct Relayed<'r, R> {
    to: BrokerId,
    request: &'r R,
}

impl<R: BrokerRequest> BrokerRequest for Relayed<'_, R> {
    type Response = R::Response;

    async fn send(&self, peer: &mut BrokerConn) -> Result<Self::Response, ClientError> {
        peer.set_client_id(&format!("{CLIENT_ID_PREFIX}{}", self.to));
        let response = self.request.send(peer).await;
        peer.set_client_id(CLIENT_ID);
        response
    }
}

impl BrokerRequest for RawRequest {
    type Response = Bytes;

    async fn send(&self, peer: &mut BrokerConn) -> Result<Bytes, ClientError> {
        peer.forward(self, FORWARD_TIMEOUT).await
    }
}
