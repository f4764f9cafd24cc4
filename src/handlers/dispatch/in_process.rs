//! A broker's connection to its own handlers. Requests are checked and logged like a client's, but need no
//! listener.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use futures_util::stream;
use ketcd_broker::Broker;
use ketcd_broker::fetch::FetchPace;
use ketcd_broker::requests::reservation::Reservation;
use ketcd_client::{BrokerConn, ClientError};
use ketcd_operations::client::OwnBroker;
use ketcd_security::client::ClientSecurity;
use ketcd_security::sasl::login::Login;
use tokio::io::{AsyncReadExt as _, DuplexStream};
use tokio_util::io::StreamReader;

use super::endpoint::NO_PORT;
use crate::{BrokerService, Connection, Service as _};

/// This broker as the way to its cluster, for the operations of `ketcd_operations`.
pub struct InProcess {
    pub broker: Arc<Broker>,
    /// The name in the audit trail.
    pub client_id: &'static str,
}

impl OwnBroker for InProcess {
    fn id(&self) -> i32 {
        self.broker.id().get()
    }

    fn security(&self) -> Arc<ClientSecurity> {
        Arc::clone(&self.broker.peers.security)
    }

    fn connect(&self, timeout: Duration) -> LocalBoxFuture<'_, Result<BrokerConn, ClientError>> {
        Box::pin(connect(&self.broker, self.client_id, timeout))
    }
}

/// Connects to `broker`. `client_id` stands in the audit trail. Handlers run on the caller's thread, while it
/// waits for the response.
pub async fn connect(
    broker: &Arc<Broker>,
    client_id: &str,
    timeout: Duration,
) -> Result<BrokerConn, ClientError> {
    connect_as(broker, Login::of_this_broker(), Ipv4Addr::LOCALHOST.into(), client_id, timeout).await
}

/// Connects to `broker` within this process, as a client with this login and address, to which the ACLs
/// apply. Handlers run on the caller's thread, while it waits for the response.
pub async fn connect_as(
    broker: &Arc<Broker>,
    login: Login,
    address: IpAddr,
    client_id: &str,
    timeout: Duration,
) -> Result<BrokerConn, ClientError> {
    // Without a limit, because a request is read only when the caller waits for its response.
    let (requests, received) = tokio::io::duplex(usize::MAX);
    let server = InProcessServer {
        received,
        service: BrokerService::new(Arc::clone(broker)),
        connection: Arc::new(connection(broker, login, address)),
    };
    let responses = stream::unfold(server, |mut server| async { Some((server.respond().await, server)) });
    let transport = tokio::io::join(StreamReader::new(Box::pin(responses)), requests);
    let mut peer =
        BrokerConn::over(Box::new(transport), format!("broker {}", broker.id()).into(), client_id, timeout);
    peer.negotiate().await?;
    Ok(peer)
}

fn connection(broker: &Broker, login: Login, address: IpAddr) -> Connection {
    // Metadata lists the brokers that have this listener.
    let keys = broker.broker_config();
    let first = keys.listeners.first().map(|listener| listener.name.as_str());
    let listener = keys.replication.inter_broker_listener.as_deref().or(first).unwrap_or_default();
    Connection::new(listener.into(), SocketAddr::from((address, NO_PORT)), login, FetchPace::default())
}

struct InProcessServer {
    received: DuplexStream,
    service: BrokerService,
    connection: Arc<Connection>,
}

impl InProcessServer {
    /// The response to the next request.
    async fn respond(&mut self) -> io::Result<Bytes> {
        let mut frame = vec![0; self.received.read_u32().await? as usize];
        self.received.read_exact(&mut frame).await?;
        let mut reservation = Reservation::default();
        let response = self.service.call(&self.connection, frame.into(), &mut reservation).await;
        Ok(response.map_err(|reason| io::Error::other(reason.to_string()))?.chunks.concat().into())
    }
}
