//! Operations on sockets that the standard library does not have.
#![allow(unsafe_code)]

use std::io;
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::os::fd::{FromRawFd, RawFd};

use tokio::net::TcpSocket;

use super::os;
pub use super::os::{limit_unsent, send_flags};

/// Free ports on loopback, for listeners in other processes.
#[derive(Debug, Default)]
pub struct ReservedPorts(Vec<TcpSocket>);

impl ReservedPorts {
    pub fn add(&mut self) -> io::Result<u16> {
        let socket = TcpSocket::new_v4()?;
        socket.bind(SocketAddr::from(([127, 0, 0, 1], 0)))?;
        socket.set_reuseaddr(true)?;
        let port = socket.local_addr()?.port();
        self.0.push(socket);
        Ok(port)
    }

    /// Where the system allows it, the ports stay reserved: no other program gets one by chance, also while
    /// its listener restarts.
    pub fn allow_listeners(&mut self) {
        if !os::CAN_LISTEN_ON_BOUND_PORT {
            self.0.clear();
        }
    }
}

/// Shuts down all connections that this process has accepted at one of the addresses `listening`, also those
/// whose threads are blocked. Their owners still close the descriptors. Returns their number.
pub fn shut_down_accepted(listening: &[SocketAddr]) -> io::Result<usize> {
    let is_listening = |local: SocketAddr| {
        listening
            .iter()
            .any(|at| at.port() == local.port() && (at.ip().is_unspecified() || at.ip() == local.ip()))
    };
    let mut count = 0;
    for entry in std::fs::read_dir(os::DESCRIPTORS)? {
        let Some(socket) = duplicate_socket(&entry?) else { continue };
        let is_accepted = socket.local_addr().is_ok_and(is_listening) && socket.peer_addr().is_ok();
        count += usize::from(is_accepted && socket.shutdown(Shutdown::Both).is_ok());
    }
    Ok(count)
}

/// The owner of a descriptor may close it at any time, and another one may get its number. So only a
/// duplicate can be examined and used.
fn duplicate_socket(entry: &std::fs::DirEntry) -> Option<TcpStream> {
    if !os::is_socket(&entry.path()) {
        return None;
    }

    let number: RawFd = entry.file_name().to_str()?.parse().ok()?;
    // SAFETY: the call fails for a number that is not open, and leaves an open descriptor as it is.
    let duplicate = unsafe { libc::fcntl(number, libc::F_DUPFD_CLOEXEC, 0) };
    // SAFETY: the duplicate is open and has no other owner. If it is no TCP socket, the calls on it fail.
    (duplicate >= 0).then(|| unsafe { TcpStream::from_raw_fd(duplicate) })
}
