//! Tries the addresses of a host concurrently, each a little after the one before (RFC 8305).

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tokio::net::TcpStream;

use super::ConnectError;

/// How long an address that does not respond delays the next one.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// The connection to `port` of the first address that accepts one.
pub async fn first_to_accept(
    addresses: &[SocketAddr],
    port: u16,
    timeout: Duration,
) -> Result<TcpStream, ConnectError> {
    // However many addresses there are, the last one still has half of the time.
    let delay = ATTEMPT_DELAY.min(timeout / 2 / u32::try_from(addresses.len().max(1)).unwrap_or(u32::MAX));
    let attempts = async {
        let mut untried = addresses.iter();
        let mut pending = FuturesUnordered::new();
        let mut errors = Vec::new();
        loop {
            pending.extend(untried.next().map(|address| attempt(*address, port)));
            tokio::select! {
                biased;
                ended = pending.next() => match ended {
                    Some(Ok(socket)) => return Ok(socket),
                    Some(Err(error)) => errors.push(error),
                    None => return Err(failure(errors)),
                },
                () = tokio::time::sleep(delay), if untried.len() > 0 => {}
            }
        }
    };
    tokio::time::timeout(timeout, attempts).await.unwrap_or(Err(ConnectError::Timeout(timeout)))
}

async fn attempt(mut address: SocketAddr, port: u16) -> io::Result<TcpStream> {
    address.set_port(port);
    let socket = TcpStream::connect(address).await?;
    socket.set_nodelay(true)?;
    Ok(socket)
}

/// Combines the errors of all addresses. The result is "refused" only if the host cannot be running at
/// another address.
fn failure(errors: Vec<io::Error>) -> ConnectError {
    let is_refusal = |error: &io::Error| error.kind() == ErrorKind::ConnectionRefused;
    // For example IPv6 on a host without it.
    let is_unusable = |error: &io::Error| {
        matches!(error.kind(), ErrorKind::AddrNotAvailable | ErrorKind::NetworkUnreachable)
            || error.raw_os_error() == Some(libc::EAFNOSUPPORT)
    };
    match errors.into_iter().min_by_key(|error| (is_unusable(error), is_refusal(error))) {
        Some(error) if is_refusal(&error) => ConnectError::Refused(error),
        Some(error) => ConnectError::Io(error),
        None => ConnectError::Unresolved("it has no address".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_refuses_only_if_each_usable_address_does() {
        use ErrorKind::{AddrNotAvailable, ConnectionRefused, HostUnreachable};
        let refuses = |kinds: &[ErrorKind]| {
            matches!(failure(kinds.iter().map(|kind| (*kind).into()).collect()), ConnectError::Refused(_))
        };
        assert!(refuses(&[ConnectionRefused, ConnectionRefused]));
        assert!(refuses(&[AddrNotAvailable, ConnectionRefused]));
        assert!(refuses(&[ConnectionRefused, AddrNotAvailable]));
        assert!(!refuses(&[HostUnreachable, ConnectionRefused]));
        assert!(!refuses(&[ConnectionRefused, HostUnreachable]));
        assert!(!refuses(&[AddrNotAvailable]));
    }
}
