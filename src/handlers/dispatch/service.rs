//! Passes a frame to its handler: header, guard, registry.

use std::fmt::Display;
use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::messages::ApiKey;
use ketcd_base::telemetry::events;
use ketcd_base::types::memory::MemoryPool;
use ketcd_broker::Broker;
use ketcd_protocol::codec::header;
use ketcd_protocol::{apis, guard};

use super::endpoint::{RequestContext, malformed};
use super::relay;
use super::reply::{CloseReason, Concurrency, Connection, Reply, Service};
use crate::{api_versions, find, sasl_authenticate};

/// The only requests that are allowed before authentication (rule X6).
const BEFORE_LOGIN: [i16; 3] =
    [ApiKey::SaslHandshake as i16, ApiKey::ApiVersions as i16, ApiKey::SaslAuthenticate as i16];

/// Serves the APIs of the registry for one broker.
pub struct BrokerService {
    broker: Arc<Broker>,
}

impl BrokerService {
    /// Serves `broker`.
    pub const fn new(broker: Arc<Broker>) -> Self {
        Self { broker }
    }

    fn dispatch(&self, connection: &Arc<Connection>, frame: &Bytes) -> Result<Reply, CloseReason> {
        let context = |version, correlation_id, client_id| RequestContext {
            broker: Arc::clone(&self.broker),
            connection: Arc::clone(connection),
            version,
            correlation_id,
            client_id,
        };
        if connection.login.has_bare_tokens() {
            return Ok(sasl_authenticate::bare_token(&context(0, 0, None), frame));
        }

        let (header, body) =
            header::parse(frame).map_err(|cause| CloseReason::Malformed(cause.to_string()))?;
        let key = header.api_key;
        let version = header.api_version;
        let context = context(version, header.correlation_id, header.client_id);
        if !BEFORE_LOGIN.contains(&key)
            && !connection.login.admits_requests(|| self.broker.cx.clock.elapsed())
        {
            return Err(CloseReason::NotAuthenticated { api: apis::name(key) });
        }

        let Some(endpoint) = find(key).filter(|endpoint| (endpoint.min..=endpoint.max).contains(&version))
        else {
            if key == api_versions::KEY {
                return Ok(api_versions::unsupported_version(&context));
            }
            return Err(CloseReason::Unsupported { key, version });
        };
        self.check_body(key, version, &body)?;

        if let Some(to) = relay::destination(&context, key) {
            return Ok(relay::forward(context, to, key, body));
        }
        (endpoint.call)(context, body)
    }

    /// Validates the counts and lengths in a request before it is decoded.
    #[inline]
    fn check_body(&self, key: i16, version: i16, body: &Bytes) -> Result<(), CloseReason> {
        let malformed = |cause: &dyn Display| malformed(key, cause);
        let checked = guard::check(key, version, body).map_err(|cause| malformed(&cause))?;

        // A decoded request may use as much memory as the largest frame, but only a small part of the memory
        // limit (rule X3).
        let config = self.broker.broker_config();
        let memory_bytes_max =
            config.socket_request_max_bytes.min(MemoryPool::DecodedRequest.of(config.memory_limit_bytes));
        if checked.memory_bytes() > memory_bytes_max {
            return Err(malformed(&format!("its {} elements are too many", checked.elements)));
        }

        if checked.trailing_bytes > 0 {
            events::TRAILING_BYTES_REQUESTS.count();
        }
        Ok(())
    }
}

impl Service for BrokerService {
    fn concurrency(&self, frame: &[u8]) -> Concurrency {
        let endpoint = frame.first_chunk().and_then(|key| find(i16::from_be_bytes(*key)));
        endpoint.map_or(Concurrency::Exclusive, |endpoint| endpoint.concurrency)
    }

    fn admits_connection(&self, address: IpAddr) -> bool {
        self.broker.auth.admits_connection(address)
    }

    fn call(&self, connection: &Arc<Connection>, frame: Bytes) -> Reply {
        self.dispatch(connection, &frame).unwrap_or_else(|reason| Reply::Ready(Err(reason)))
    }
}
