//! Binds listeners and explains errors.

use std::io;
use std::net::{SocketAddr, TcpListener, ToSocketAddrs};
use std::sync::Arc;

use ketcd_base::debug;
use ketcd_base::telemetry::process::{self, PortOwner};
use socket2::{Domain, Protocol, SockRef, Socket, Type};

use super::options::ListenerOptions;

/// Why the server does not start.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    /// No listener is configured.
    #[error("no listener is configured: set listeners, e.g. PLAINTEXT://localhost:9092")]
    NoListener,
    /// The host of a listener cannot be resolved.
    #[error("listener {listener}: host {host:?} cannot be resolved: {source}")]
    Resolve {
        listener: Arc<str>,
        /// The host as configured.
        host: String,
        /// The resolver's error.
        source: io::Error,
    },
    /// Another process listens on the port.
    #[error(
        "listener {listener}: port {} of {} is taken{}: stop it, or listen on another port",
        address.port(),
        address.ip(),
        by(holder.as_ref())
    )]
    PortTaken {
        listener: Arc<str>,
        address: SocketAddr,
        /// The other process, if it is visible.
        holder: Option<PortOwner>,
    },
    /// The port requires root privileges.
    #[error(
        "listener {listener}: binding {address} is not permitted: ports below 1024 need root or \
         CAP_NET_BIND_SERVICE"
    )]
    NotPermitted { listener: Arc<str>, address: SocketAddr },
    /// The address does not belong to this machine.
    #[error(
        "listener {listener}: {} is no address of this machine: bind 0.0.0.0 and put the name that clients \
         use in advertised.listeners",
        address.ip()
    )]
    NotOurAddress { listener: Arc<str>, address: SocketAddr },
    /// Any other bind error.
    #[error("listener {listener}: cannot listen on {address}: {source}")]
    Bind {
        listener: Arc<str>,
        address: SocketAddr,
        /// The system's error.
        source: io::Error,
    },
    /// A thread or its runtime could not be started.
    #[error("cannot start thread {name}: {source}")]
    Thread {
        /// Name of the thread.
        name: String,
        /// The system's error.
        source: io::Error,
    },
}

fn by(holder: Option<&PortOwner>) -> String {
    holder.map_or_else(String::new, |holder| format!(" by {} (pid {})", holder.program, holder.pid))
}

#[derive(Debug, Clone)]
pub struct BoundListener {
    pub name: Arc<str>,
    /// Its address, with the actual port if 0 was configured. The first one, if its host has several.
    pub address: SocketAddr,
}

/// Binds a listener to every address of its host. Returns the first address and all sockets, in non-blocking
/// mode. Connections are refused until [`listen`] is called.
pub(super) fn bind(options: &ListenerOptions) -> Result<(BoundListener, Vec<TcpListener>), ServerError> {
    let mut addresses = addresses_of(options)?.into_iter();
    let Some(first) = addresses.next() else { return Err(ServerError::NoListener) };
    let first_socket = reserve(first).map_err(|(address, error)| refused(&options.name, address, error))?;
    let address = first_socket.local_addr().map_err(|error| refused(&options.name, first, error))?;
    let mut sockets = vec![first_socket];
    for mut other in addresses {
        other.set_port(address.port());
        match reserve(other) {
            Ok(socket) => sockets.push(socket),
            Err((_, error)) if options.port != 0 && is_taken(&error) => {
                return Err(refused(&options.name, other, error));
            }
            // Many machines without IPv6 have `localhost ::1` in their hosts file.
            Err((_, error)) => {
                debug!(listener = %options.name, address = %other, %error, "address left out")
            }
        }
    }
    Ok((BoundListener { name: options.name.clone(), address }, sockets))
}

/// Starts to accept connections on the sockets of a listener, with queue size `backlog`.
pub(super) fn listen(
    options: &ListenerOptions,
    sockets: &[TcpListener],
    backlog: i32,
) -> Result<(), ServerError> {
    sockets.iter().try_for_each(|socket| {
        let address = socket.local_addr().unwrap_or_else(|_| SocketAddr::from(([0u16; 8], options.port)));
        SockRef::from(socket).listen(backlog).map_err(|error| refused(&options.name, address, error))
    })
}

/// IPv4 addresses come first: most clients try them first, and the first one is printed.
fn addresses_of(options: &ListenerOptions) -> Result<Vec<SocketAddr>, ServerError> {
    if options.host.is_empty() {
        return Ok(vec![SocketAddr::from(([0u16; 8], options.port))]);
    }
    let host = options.host.trim_start_matches('[').trim_end_matches(']');
    let mut addresses: Vec<SocketAddr> = (host, options.port)
        .to_socket_addrs()
        .map_err(|source| ServerError::Resolve {
            listener: options.name.clone(),
            host: options.host.clone(),
            source,
        })?
        .collect();
    addresses.sort_by_key(|address| (address.is_ipv6(), *address));
    addresses.dedup();
    Ok(addresses)
}

/// Binds `address` with [`reserve`], and listens on it with queue size `backlog`. Errors include the address.
pub(super) fn open(address: SocketAddr, backlog: i32) -> Result<TcpListener, (SocketAddr, io::Error)> {
    let socket = reserve(address)?;
    SockRef::from(&socket).listen(backlog).map_err(|error| (address, error))?;
    Ok(socket)
}

/// Binds `address` in non-blocking mode. `[::]` means all addresses of both families; without IPv6 in the
/// kernel, `0.0.0.0` replaces it. Errors include the address.
fn reserve(address: SocketAddr) -> Result<TcpListener, (SocketAddr, io::Error)> {
    match reserve_exactly(address) {
        Err(error) if address.is_ipv6() && address.ip().is_unspecified() && !is_taken(&error) => {
            let ipv4 = SocketAddr::from(([0, 0, 0, 0], address.port()));
            reserve_exactly(ipv4).map_err(|error| (ipv4, error))
        }
        opened => opened.map_err(|error| (address, error)),
    }
}

fn reserve_exactly(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    if address.is_ipv6() {
        // The wildcard address serves both families; a specific IPv6 address serves only itself.
        socket.set_only_v6(!address.ip().is_unspecified())?;
    }
    socket.bind(&address.into())?;
    socket.set_nonblocking(true)?;
    Ok(socket.into())
}

fn is_taken(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::AddrInUse
}

/// The error for an address that the listener called `listener` cannot have.
pub(super) fn refused(listener: &Arc<str>, address: SocketAddr, source: io::Error) -> ServerError {
    let listener = listener.clone();
    match source.kind() {
        io::ErrorKind::AddrInUse => {
            ServerError::PortTaken { listener, address, holder: process::listener_of(address.port()) }
        }
        io::ErrorKind::PermissionDenied => ServerError::NotPermitted { listener, address },
        io::ErrorKind::AddrNotAvailable => ServerError::NotOurAddress { listener, address },
        _ => ServerError::Bind { listener, address, source },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(host: &str, port: u16) -> ListenerOptions {
        ListenerOptions::plaintext("PLAINTEXT", host, port)
    }

    #[test]
    fn error_for_a_used_port_names_the_process_and_gives_advice() {
        let any = options("127.0.0.1", 0);
        let (bound, sockets) = bind(&any).unwrap();
        let same = options("127.0.0.1", bound.address.port());
        let (_, late) = bind(&same).unwrap();
        listen(&any, &sockets, 16).unwrap();
        for error in [bind(&same).unwrap_err(), listen(&same, &late, 16).unwrap_err()] {
            let error = error.to_string();
            assert!(error.contains(&format!("(pid {})", std::process::id())), "{error}");
            assert!(error.contains("listen on another port"), "{error}");
        }
    }

    #[test]
    fn empty_host_binds_every_interface_and_refuses_before_listen() {
        let (bound, sockets) = bind(&options("", 0)).unwrap();
        assert!(bound.address.ip().is_unspecified());
        let connect = || std::net::TcpStream::connect(("127.0.0.1", bound.address.port()));
        assert_eq!(connect().unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
        listen(&options("", 0), &sockets, 16).unwrap();
        connect().unwrap();
    }

    #[test]
    fn error_for_an_address_of_another_machine_gives_advice() {
        let error = bind(&options("192.0.2.1", 0)).unwrap_err();
        assert!(matches!(error, ServerError::NotOurAddress { .. }), "{error}");
        assert!(error.to_string().contains("advertised.listeners"));
    }

    #[test]
    fn error_for_an_unknown_host_contains_its_name() {
        let error = bind(&options("no-such-host.invalid", 0)).unwrap_err();
        assert!(error.to_string().contains("no-such-host.invalid"), "{error}");
    }
}
