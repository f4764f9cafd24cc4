//! Operations on sockets that the standard library does not have.
#![allow(unsafe_code)]

use std::io;
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::os::fd::{AsFd, AsRawFd, FromRawFd, RawFd};

/// Limits the unsent bytes that the kernel buffers for a TCP socket beyond the peer's window (`TCP_NOTSENT_LOWAT`). Unlike
/// `SO_SNDBUF` it does not limit bytes in flight, so it does not reduce throughput.
pub fn limit_unsent(socket: &impl AsFd, bytes: u32) -> io::Result<()> {
    let length = libc::socklen_t::try_from(size_of::<u32>()).unwrap_or_default();
    let option = libc::TCP_NOTSENT_LOWAT;
    let value = std::ptr::from_ref(&bytes).cast();
    // SAFETY: the descriptor is borrowed and open; the value is a u32 that lives during the call, and `length` is its size.
    let status =
        unsafe { libc::setsockopt(socket.as_fd().as_raw_fd(), libc::IPPROTO_TCP, option, value, length) };
    if status == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Shuts down all connections that this process has accepted at one of the addresses `listening`, also those whose threads are blocked.
/// Their owners still close the descriptors. Returns their number.
pub fn shut_down_accepted(listening: &[SocketAddr]) -> io::Result<usize> {
    let is_listening = |local: SocketAddr| {
        listening
            .iter()
            .any(|at| at.port() == local.port() && (at.ip().is_unspecified() || at.ip() == local.ip()))
    };
    let mut count = 0;
    for entry in std::fs::read_dir("/proc/self/fd")? {
        let Some(socket) = duplicate_socket(&entry?) else { continue };
        let is_accepted = socket.local_addr().is_ok_and(is_listening) && socket.peer_addr().is_ok();
        count += usize::from(is_accepted && socket.shutdown(Shutdown::Both).is_ok());
    }
    Ok(count)
}

/// The owner of a descriptor may close it at any time, and another one may get its number. So only a duplicate can be examined and used.
fn duplicate_socket(entry: &std::fs::DirEntry) -> Option<TcpStream> {
    let target = std::fs::read_link(entry.path()).ok()?;
    target.to_str()?.strip_prefix("socket:")?;
    let number: RawFd = entry.file_name().to_str()?.parse().ok()?;
    // SAFETY: the call fails for a number that is not open, and leaves an open descriptor as it is.
    let duplicate = unsafe { libc::fcntl(number, libc::F_DUPFD_CLOEXEC, 0) };
    // SAFETY: the duplicate is open and has no other owner. If it is no TCP socket, the calls on it fail.
    (duplicate >= 0).then(|| unsafe { TcpStream::from_raw_fd(duplicate) })
}
