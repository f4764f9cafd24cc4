//! Admin requests of a broker to its own handlers. They are checked and logged like those of a client, but need no listener and no rights.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use super::refused_batches::RefusedBatches;
use super::{BrokerService, Connection, Service as _, find};
use crate::admin::Admin;
use crate::broker::Broker;
use crate::protocol::apis;
use crate::protocol::peer::{PeerError, Request, decode_frame, encode_frame};
use crate::security::login::Login;

const ADDRESS: &str = "this broker";
const TIMEOUT_MS: i32 = 30_000;
/// The length before each frame.
const LENGTH_BYTES: usize = 4;

pub struct OwnHandlers {
    service: BrokerService,
    connection: Arc<Connection>,
    /// Stands in the audit trail.
    client_id: &'static str,
}

impl OwnHandlers {
    pub fn new(broker: &Arc<Broker>, client_id: &'static str) -> Self {
        // Metadata lists the brokers that have this listener.
        let keys = broker.broker_config();
        let first = keys.listeners.first().map(|listener| listener.name.as_str());
        let connection = Connection {
            listener: keys.replication.inter_broker_listener.as_deref().or(first).unwrap_or_default().into(),
            peer: SocketAddr::from((Ipv4Addr::LOCALHOST, 0)),
            refused_batches: RefusedBatches::default(),
            login: Login::of_this_broker(),
        };
        Self { service: BrokerService::new(Arc::clone(broker)), connection: Arc::new(connection), client_id }
    }
}

impl Admin for OwnHandlers {
    fn address(&self) -> &str {
        ADDRESS
    }

    fn timeout_ms(&self) -> i32 {
        TIMEOUT_MS
    }

    fn version_of<R: Request>(&self) -> Result<i16, PeerError> {
        let version = find(R::KEY).map(|endpoint| endpoint.max.min(R::VERSIONS.max));
        version.ok_or_else(|| PeerError::NotServed { address: ADDRESS.into(), api: apis::name(R::KEY) })
    }

    async fn call<R: Request>(&mut self, request: &R) -> Result<R::Response, PeerError> {
        let version = self.version_of::<R>()?;
        let frame = encode_frame(request, version, 0, self.client_id)?.slice(LENGTH_BYTES..);
        let response = self.service.call(&self.connection, frame).await.map_err(|reason| {
            PeerError::Unencodable { api: apis::name(R::KEY), version, reason: reason.to_string() }
        })?;
        decode_frame::<R>(
            &ADDRESS.into(),
            &bytes::Bytes::from(response.chunks.concat()).slice(LENGTH_BYTES..),
            version,
            0,
        )
    }
}
