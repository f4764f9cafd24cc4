//! The links between the servers. The scheduler redirects their connections to this relay, which delays,
//! holds or resets each direction.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::try_join;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::task::spawn_local;
use world::{CLIENTS, MACHINES_MAX, RELAY_PORT, SILENT_PORT, World};

use super::address;
use crate::history::{LinkConnections, LinkFault};
use crate::journal::{note, now, pause};

/// One direction of the connections that one machine opens to another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Direction {
    caller: usize,
    server: usize,
    is_to_server: bool,
}

impl Direction {
    const fn both(caller: usize, server: usize) -> [Self; 2] {
        [Self { caller, server, is_to_server: true }, Self { caller, server, is_to_server: false }]
    }

    const fn sender(self) -> usize {
        if self.is_to_server { self.caller } else { self.server }
    }
}

/// What happens to the bytes in one direction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    /// They stay in the sender's kernel, which drops them if the sender resets the connection.
    Lost,
    /// They are delivered later in any case.
    Held,
    Delayed,
    Reset,
}

#[derive(Debug, Default)]
pub struct Relay {
    faults: RefCell<BTreeMap<Direction, Fault>>,
}

impl Relay {
    pub async fn start(&'static self) -> io::Result<()> {
        world::with(|world| world.has_relay = true);
        for to in 1..MACHINES_MAX {
            let listener = TcpListener::bind((world::address(CLIENTS), RELAY_PORT + to as u16)).await?;
            spawn_local(self.accept(listener, to));
        }

        // The kernel ignores attempts to connect while the queue of a listener is full.
        let silent = SocketAddr::from((world::address(CLIENTS), SILENT_PORT));
        let socket = TcpSocket::new_v4()?;
        socket.bind(silent)?;
        std::mem::forget((socket.listen(0)?, TcpStream::connect(silent).await?));
        Ok(())
    }

    pub fn break_link(&self, from: usize, to: usize, fault: LinkFault, connections: LinkConnections) {
        let directions = match connections {
            LinkConnections::All => [Direction::both(from, to), Direction::both(to, from)].concat(),
            LinkConnections::Opened => Direction::both(from, to).into(),
            LinkConnections::Accepted => Direction::both(to, from).into(),
        };
        for direction in directions {
            let fault = match fault {
                LinkFault::Outbound if direction.sender() != from => continue,
                LinkFault::Inbound if direction.sender() == from => continue,
                LinkFault::Cut | LinkFault::Outbound | LinkFault::Inbound => Fault::Lost,
                LinkFault::Proxy => Fault::Held,
                LinkFault::Slow => Fault::Delayed,
                LinkFault::Resets => Fault::Reset,
            };
            self.faults.borrow_mut().insert(direction, fault);
            let Direction { caller, server, .. } = direction;
            world::with(|world| world.machines[caller].cannot_connect_to[server] = fault == Fault::Lost);
        }
    }

    pub fn mend(&self) {
        for Direction { caller, server, .. } in self.faults.take().into_keys() {
            world::with(|world| world.machines[caller].cannot_connect_to[server] = false);
        }
    }

    fn fault(&self, direction: Direction) -> Option<Fault> {
        self.faults.borrow().get(&direction).copied()
    }

    async fn accept(&'static self, listener: TcpListener, to: usize) {
        while let Ok((caller, SocketAddr::V4(source))) = listener.accept().await {
            let from = world::machine_at(*source.ip()).expect("the caller is a machine");
            spawn_local(self.connect(caller, from, to));
        }
    }

    /// Serves one connection. An error on either side resets both.
    async fn connect(&self, mut caller: TcpStream, from: usize, to: usize) -> io::Result<()> {
        let Ok(mut server) = TcpStream::connect(address(to)).await else { return caller.set_zero_linger() };
        caller.set_nodelay(true)?;
        server.set_nodelay(true)?;

        let ((requests, to_caller), (responses, to_server)) = (caller.split(), server.split());
        let [there, back] = Direction::both(from, to);
        let there = self.forward(requests, to_server, there);
        let back = self.forward(responses, to_caller, back);
        if try_join(there, back).await.is_err() {
            caller.set_zero_linger()?;
            server.set_zero_linger()?;
        }
        Ok(())
    }

    async fn forward(
        &self,
        mut from: ReadHalf<'_>,
        mut to: WriteHalf<'_>,
        direction: Direction,
    ) -> io::Result<()> {
        let mut bytes = Vec::new();
        loop {
            bytes.clear();
            bytes.reserve(4096);
            let read = from.read_buf(&mut bytes).await;
            match self.fault(direction) {
                None => {}
                Some(Fault::Delayed) => pause(500).await,
                Some(Fault::Reset) if world::with(World::draw).is_multiple_of(20) => {
                    return Err(io::ErrorKind::ConnectionReset.into());
                }
                Some(Fault::Reset) => {}
                Some(fault @ (Fault::Lost | Fault::Held)) => {
                    self.outlast_fault(direction).await;
                    if let Some(reset) = from.as_ref().take_error()?.filter(|_| fault == Fault::Lost) {
                        return Err(reset);
                    }
                    note(format_args!("{} bytes arrive late: {direction:?}", bytes.len()));
                }
            }
            if read? == 0 {
                // After a fault, TCP sends one packet at a time, so the end comes after the last bytes.
                pause(1).await;
                return to.shutdown().await;
            }
            // What has arrived meanwhile was sent at about the same time.
            while from.try_read_buf(&mut bytes).is_ok_and(|length| length > 0) {}
            to.write_all(&bytes).await?;
        }
    }

    /// Waits until a link works, and then for TCP's next attempt, which comes later the longer it has failed.
    async fn outlast_fault(&self, direction: Direction) {
        let since = now();
        while self.fault(direction).is_some() {
            pause(200).await;
        }
        let longest = (now() - since).min(Duration::from_secs(8));
        pause(world::with(World::draw) % longest.as_millis() as u64).await;
    }
}
