//! Ports that no other test uses, in this process or in another one.

use std::net::{Ipv4Addr, UdpSocket};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

/// Below the ports that Linux gives to connections, so that no client takes the port of a stopped server.
const RANGE: Range<u32> = 11_000..32_600;
/// `ketcd dev --nodes 3` uses three ports in a row.
const PORTS_PER_ROW: u32 = 4;
/// A broker's admin port is 100 above its port for clients, and the port of its embedded etcd 200.
const PORT_OFFSETS: [u32; 3] = [0, 100, 200];
/// The rows that fit below the first admin port.
const ROWS_PER_BAND: u32 = 100 / PORTS_PER_ROW;
const BAND: u32 = 300;

/// Four TCP ports in a row, and those 100 and 200 above them. They are reserved until the last clone is
/// dropped.
#[derive(Debug, Clone)]
pub struct Ports {
    first: u16,
    /// The UDP port of the same number is the lock: the kernel gives it to one process at a time, and frees
    /// it when that ends.
    _lock: Arc<UdpSocket>,
}

impl Ports {
    pub fn reserve() -> Self {
        // Each process starts elsewhere and goes on from there, so that the clients of a finished test find
        // no new server.
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let rows = (RANGE.end - RANGE.start) / BAND * ROWS_PER_BAND;
        let start = std::process::id().wrapping_mul(619) % rows;
        let mut candidates = (0..rows).map(|_| (start + NEXT.fetch_add(1, Ordering::Relaxed)) % rows);
        candidates.find_map(Self::try_row).expect("free ports")
    }

    fn try_row(row: u32) -> Option<Self> {
        let first = RANGE.start + row / ROWS_PER_BAND * BAND + row % ROWS_PER_BAND * PORTS_PER_ROW;
        let lock = UdpSocket::bind((Ipv4Addr::LOCALHOST, first as u16)).ok()?;
        let mut all = PORT_OFFSETS
            .iter()
            .flat_map(|above| (0..PORTS_PER_ROW).map(move |next| (first + above + next) as u16));
        let is_taken = all.any(has_listener);
        (!is_taken).then(|| Self { first: first as u16, _lock: Arc::new(lock) })
    }

    pub const fn first(&self) -> u16 {
        self.first
    }

    /// The first port on the loopback interface. Connections to it are refused until the test starts a server
    /// there.
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.first)
    }
}

/// Whether a program that is not a test listens on the port. The socket never listens itself: a child that
/// another thread starts holds a copy of it for a moment, which would then keep the server from binding.
fn has_listener(port: u16) -> bool {
    let socket = tokio::net::TcpSocket::new_v4().expect("a socket");
    socket.set_reuseaddr(true).and_then(|()| socket.bind((Ipv4Addr::LOCALHOST, port).into())).is_err()
}
