//! Listens on `::1` beside `127.0.0.1`.
//!
//! On macOS and Debian, `localhost` means both addresses, and librdkafka picks one of them at random. A
//! server that listens only on `127.0.0.1` refuses half of its connections there.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};

use socket2::{Domain, Socket, Type};

use crate::{debug, warn};

/// Listens on the port of `address` at `::1`, if `address` is on `127.0.0.1`. The socket is in non-blocking
/// mode.
///
/// A failure does not stop a server, because the machine may have no IPv6.
pub fn listen_on_ipv6_too(address: SocketAddr, backlog: i32) -> Option<TcpListener> {
    if address.ip() != Ipv4Addr::LOCALHOST {
        return None;
    }

    let port = address.port();
    match listen(SocketAddr::from((Ipv6Addr::LOCALHOST, port)), backlog) {
        Ok(listener) => Some(listener),
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
            warn!(
                "port {port} of ::1 is taken, so clients of localhost may reach another server: give them \
                 {address}"
            );
            None
        }
        Err(error) => {
            debug!(port, %error, "the port is open only on 127.0.0.1, and not on ::1");
            None
        }
    }
}

/// The address of a client of [`listen_on_ipv6_too`], as ACLs, quotas and log lines see it. A client of
/// `localhost` does not choose its address, so a rule for `127.0.0.1` must apply on both sockets.
pub fn as_ipv4(client: SocketAddr) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, client.port()))
}

fn listen(address: SocketAddr, backlog: i32) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::IPV6, Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    socket.bind(&address.into())?;
    socket.listen(backlog)?;
    socket.set_nonblocking(true)?;
    Ok(socket.into())
}
