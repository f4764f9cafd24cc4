//! A follower's connection to a leader: pipelined Fetch requests, with responses in the order of the
//! requests.
//!
//! A request may be sent before the response to an earlier one has arrived. Re-authentication needs a
//! connection without requests in flight, so no request waits at the leader beyond the time at which one is
//! due.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use ketcd_protocol::apis;
use ketcd_protocol::messages::fetch_request::FetchRequest;
use ketcd_protocol::messages::fetch_response::{FETCH_KEY, FetchResponse};
use ketcd_security::client::ClientSecurity;
use tokio::time::Instant;

use super::error::ClientError;
use super::{BrokerConn, Responder, messages};

/// First version with the broker epoch of the follower (KIP-903). Without it a fetch must not advance the
/// high watermark or the ISR.
const VERSION_MIN: i16 = 15;

/// A connection on which only Fetch is sent.
#[derive(Debug)]
pub struct ReplicaConnection {
    peer: BrokerConn,
    version: i16,
    last_correlation_id: i32,
    /// Correlation ids of the requests in flight. The caller bounds their number, because it waits for
    /// responses.
    under_way: VecDeque<i32>,
    /// The responses to the oldest of these requests, if they had to be read before a re-authentication.
    arrived: VecDeque<Bytes>,
}

impl ReplicaConnection {
    /// Connects to `address` (`host:port`) and selects the newest version of Fetch that both sides support.
    /// `timeout` applies to both steps.
    ///
    /// Errors: [`ClientError`]; [`ClientError::NotServed`] if the leader supports no version from 15 on.
    pub async fn connect(
        security: &ClientSecurity,
        address: &str,
        client_id: &str,
        timeout: Duration,
    ) -> Result<Self, ClientError> {
        let peer = BrokerConn::connect_to_peer(security, address, client_id, timeout).await?;
        let version = peer.version_of::<messages::FetchRequest>()?;
        if version < VERSION_MIN {
            return Err(ClientError::NotServed { address: peer.address, api: apis::name(FETCH_KEY) });
        }
        Ok(Self {
            peer,
            version,
            last_correlation_id: 0,
            under_way: VecDeque::new(),
            arrived: VecDeque::new(),
        })
    }

    /// Number of requests without a response.
    pub fn under_way(&self) -> usize {
        self.under_way.len()
    }

    /// When a part of a response arrived last.
    pub const fn part_received_at(&self) -> Option<Instant> {
        self.peer.reader.part_received_at
    }

    pub async fn send(&mut self, request: &FetchRequest) -> Result<(), ClientError> {
        self.peer.check_remote()?;
        if self.peer.until_next_login() == Some(Duration::ZERO) {
            self.reauthenticate().await?;
        }
        let shortened = self.waiting_until_next_login(request);
        let request = shortened.as_ref().unwrap_or(request);
        self.last_correlation_id = self.last_correlation_id.checked_add(1).unwrap_or(0);
        let frame = request.encode_frame(self.version, self.last_correlation_id, &self.peer.client_id);
        self.peer.writer.send(&frame).await?;
        self.under_way.push_back(self.last_correlation_id);
        Ok(())
    }

    async fn reauthenticate(&mut self) -> Result<(), ClientError> {
        while self.arrived.len() < self.under_way.len() {
            self.arrived.push_back(self.peer.reader.recv().await?);
        }
        self.peer.reauthenticate_if_due().await
    }

    /// `request` with its wait shortened to the next re-authentication; `None` if its own wait ends before
    /// that.
    fn waiting_until_next_login(&self, request: &FetchRequest) -> Option<FetchRequest> {
        let left_ms = i32::try_from(self.peer.until_next_login()?.as_millis() + 1).ok()?;
        (left_ms < request.max_wait_ms).then(|| FetchRequest { max_wait_ms: left_ms, ..request.clone() })
    }

    /// The response to the oldest request in flight. Cancel-safe.
    pub async fn receive(&mut self) -> Result<FetchResponse, ClientError> {
        let frame = match self.arrived.pop_front() {
            Some(frame) => frame,
            None => self.peer.reader.recv().await?,
        };
        let expected = self.under_way.pop_front().unwrap_or(-1);
        let from = Responder { address: &self.peer.address, api_key: FETCH_KEY, version: self.version };
        let body = from.body(&frame, expected, apis::is_flexible(FETCH_KEY, self.version))?;
        FetchResponse::decode(&body, self.version).map_err(|error| from.undecodable(&error))
    }
}
