//! Opens outgoing TCP connections, for example to brokers, to etcd and to token providers. It copes with slow
//! name servers, and with names that have several addresses.
//!
//! - The look-up of a name has a time limit of its own, which is as long as the system's resolver takes when
//!   its name servers are dead.
//! - All addresses of a name are tried. An address that drops packets delays the next attempt only briefly.
//! - Every connection queries the resolver. While that query is pending, or if it fails, the last known
//!   addresses of the name are used. They may belong to another host by now. So a failure at such an address
//!   is never reported as [`ConnectError::Refused`], and a connection to it is marked with
//!   [`UnconfirmedAddress`].
//!
//! [`loopback`] lets a server listen on both loopback addresses. [`relay`] hands an open connection to a
//! library that only takes addresses.

mod attempts;
mod dns;
pub mod loopback;
pub mod relay;
#[cfg(test)]
mod tests;
mod unconfirmed;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::LazyLock;
use std::time::Duration;

use dns::{DnsCache, Found};
use hyper::Uri;
use tokio::net::TcpStream;
pub use unconfirmed::UnconfirmedAddress;

/// How long a look-up may be pending before remembered addresses are tried. A name server that works responds
/// within it.
const LOOK_UP_GRACE: Duration = Duration::from_millis(100);

static DNS_CACHE: LazyLock<DnsCache> = LazyLock::new(DnsCache::of_system);

/// An open connection.
#[derive(Debug)]
pub struct Connection {
    pub socket: TcpStream,
    /// Set if it leads to a remembered address.
    pub unconfirmed: Option<UnconfirmedAddress>,
}

/// Why there is no connection.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// The look-up failed, and no remembered address accepts a connection.
    #[error("the name cannot be resolved: {0}")]
    Unresolved(String),
    /// Each address that the name has now, and that this host can use, refuses the connection.
    #[error("{0}")]
    Refused(io::Error),
    /// An address has neither accepted nor refused in time.
    #[error("no connection within {0:?}")]
    Timeout(Duration),
    /// The look-up is pending, and the remembered addresses fail in this way.
    #[error("the DNS lookup is still pending, and the cached address fails: {0}")]
    Remembered(Box<Self>),
    /// Any other error of a socket.
    #[error("{0}")]
    Io(io::Error),
}

/// What follows if the remembered addresses fail while the look-up is pending.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OnRememberedFailure {
    /// The look-up goes on, and the caller's next attempt has its result.
    Fail,
    AwaitLookUp,
}

/// Connects to `host:port`. `timeout` applies to the addresses together, and not to the look-up.
pub async fn connect(address: &str, timeout: Duration) -> Result<Connection, ConnectError> {
    connect_with(&DNS_CACHE, address, timeout, OnRememberedFailure::Fail).await
}

/// Connects to `host:port` for a caller that needs to know whether the port refuses connections. Unlike
/// [`connect`], it waits for a slow DNS look-up if the remembered addresses fail.
pub async fn probe(address: &str, timeout: Duration) -> Result<Connection, ConnectError> {
    connect_with(&DNS_CACHE, address, timeout, OnRememberedFailure::AwaitLookUp).await
}

/// The address of `host:port` for a library that opens its own connection. Of several, it is the one that
/// [`connect`] reaches.
pub async fn choose_address(address: &str, timeout: Duration) -> Result<SocketAddr, ConnectError> {
    choose_address_with(&DNS_CACHE, address, timeout).await
}

/// All addresses of `host:port`, for a program that listens only on addresses.
pub async fn resolve(address: &str) -> Result<Vec<SocketAddr>, ConnectError> {
    match Target::parse(address)? {
        Target::Address(address) => Ok(vec![address]),
        Target::Name(name, port) => {
            let found = DNS_CACHE.look_up(name).await.map_err(ConnectError::Unresolved)?;
            Ok(found.iter().map(|address| SocketAddr::new(address.ip(), port)).collect())
        }
    }
}

/// Begins the first look-up of the name in `host:port`, for a later connection.
pub fn look_up_ahead(address: &str) {
    if let Ok(Target::Name(name, _)) = Target::parse(address)
        && DNS_CACHE.last(name).is_none()
    {
        drop(DNS_CACHE.look_up(name));
    }
}

/// Waits until the name in `host:port` has an address, for a caller whose own deadline must not include the
/// first look-up. After that has ended, this never waits for a slow name server again.
pub async fn until_resolved(address: &str) -> Result<(), ConnectError> {
    until_resolved_with(&DNS_CACHE, address).await
}

/// The `host:port` of an `http:` or `https:` URL.
pub fn address_of_url(url: &Uri) -> String {
    let port = url.port_u16().unwrap_or(if url.scheme_str() == Some("https") { 443 } else { 80 });
    format!("{}:{port}", url.host().unwrap_or_default())
}

enum Target<'a> {
    Address(SocketAddr),
    Name(&'a str, u16),
}

impl<'a> Target<'a> {
    fn parse(address: &'a str) -> Result<Self, ConnectError> {
        let parts = address.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
        let (host, port) = parts.ok_or_else(|| ConnectError::Unresolved("it is not HOST:PORT".to_owned()))?;
        let host = host.trim_start_matches('[').trim_end_matches(']');
        Ok(host.parse().map_or(Self::Name(host, port), |ip: IpAddr| Self::Address((ip, port).into())))
    }
}

async fn until_resolved_with(names: &DnsCache, address: &str) -> Result<(), ConnectError> {
    let Target::Name(name, _) = Target::parse(address)? else { return Ok(()) };
    let found = match names.last(name) {
        None => names.look_up(name).await,
        Some(Err(why)) => tokio::time::timeout(LOOK_UP_GRACE, names.look_up(name)).await.unwrap_or(Err(why)),
        Some(known) => known,
    };
    found.map(drop).map_err(ConnectError::Unresolved)
}

async fn choose_address_with(
    names: &DnsCache,
    address: &str,
    timeout: Duration,
) -> Result<SocketAddr, ConnectError> {
    let (name, port) = match Target::parse(address)? {
        Target::Address(address) => return Ok(address),
        Target::Name(name, port) => (name, port),
    };
    if let Ok(Ok(found)) = tokio::time::timeout(LOOK_UP_GRACE, names.look_up(name)).await
        && let [mut only] = *found
    {
        only.set_port(port);
        return Ok(only);
    }

    let connection = connect_with(names, address, timeout, OnRememberedFailure::Fail).await?;
    connection.socket.peer_addr().map_err(ConnectError::Io)
}

async fn connect_with(
    names: &DnsCache,
    address: &str,
    timeout: Duration,
    after_remembered: OnRememberedFailure,
) -> Result<Connection, ConnectError> {
    match Target::parse(address)? {
        Target::Address(address) => connect_to_found(Ok([address].into()), address.port(), timeout).await,
        // Boxed, so that the futures of all callers do not grow by it.
        Target::Name(name, port) => {
            Box::pin(connect_to_name(names, name, port, timeout, after_remembered)).await
        }
    }
}

async fn connect_to_name(
    names: &DnsCache,
    name: &str,
    port: u16,
    timeout: Duration,
    after_remembered: OnRememberedFailure,
) -> Result<Connection, ConnectError> {
    let remembered = names.last(name).and_then(Result::ok);
    let mut look_up = pin!(names.look_up(name));
    let Some(remembered) = remembered else { return connect_to_found(look_up.await, port, timeout).await };
    let mut to_remembered = pin!(async {
        let socket = attempts::first_to_accept(&remembered, port, timeout).await?;
        let ip = socket.peer_addr().map_err(ConnectError::Io)?.ip();
        Ok::<_, ConnectError>(Connection {
            socket,
            unconfirmed: Some(UnconfirmedAddress::new(names, name, &remembered, ip)),
        })
    });
    let after_grace = async {
        tokio::time::sleep(LOOK_UP_GRACE).await;
        to_remembered.as_mut().await
    };
    let found = tokio::select! {
        biased;
        found = &mut look_up => found,
        connected = after_grace => {
            return match connected {
                Ok(connection) => Ok(connection),
                Err(error) if after_remembered == OnRememberedFailure::Fail => {
                    Err(ConnectError::Remembered(error.into()))
                }
                Err(_) => connect_to_found(look_up.await, port, timeout).await,
            };
        }
    };
    match found {
        Err(why) => to_remembered.await.map_err(|_| ConnectError::Unresolved(why)),
        found => connect_to_found(found, port, timeout).await,
    }
}

async fn connect_to_found(found: Found, port: u16, timeout: Duration) -> Result<Connection, ConnectError> {
    let socket = attempts::first_to_accept(&found.map_err(ConnectError::Unresolved)?, port, timeout).await?;
    Ok(Connection { socket, unconfirmed: None })
}
