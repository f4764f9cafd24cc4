//! Many connections that never log in.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};

use harness::{Weight, eventually, in_time};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpSocket, TcpStream};

use crate::broker::wire;
use crate::hostile::MIB;
use crate::hostile::shared::LimitedBroker;

/// This number of connections may use [`MEMORY_BYTES`].
const CONNECTIONS: usize = 15_000;
const MEMORY_BYTES: usize = 256 * MIB;
/// One address may not have all connections.
const ADDRESSES: usize = 4;
/// These connections fit into the broker's backlog. With more, the kernel drops some and the client repeats
/// them after a second.
const CONCURRENT_CONNECTIONS: usize = 500;
/// After this time the broker closes a connection that has not logged in.
const LOGIN_TIME: Duration = Duration::from_secs(10);

#[tokio::test]
async fn connections_before_login_use_little_memory() {
    let _permit = Weight::Heavy.take();
    let files = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: files, maximum: files }).unwrap();
    // A broker accepts half as many connections as it may open files.
    let count = CONNECTIONS.min(files.unwrap_or(u64::MAX) as usize / 2 - 100);
    let client_hello = [0x16, 3, 1, 2, 0, 1, 0, 1, 0xfc, 3, 3];
    let api_versions = wire::request(18, 0, 1, &[]);
    for (security, sent) in [(&["--sasl"][..], &api_versions[..]), (&["--tls", "--sasl"], &client_hello)] {
        let mut broker = LimitedBroker::start_with(security);
        let metric = |name: &str| broker.node.metric(&format!("ketcd_server_connections_{name}")) as usize;
        let before = broker.memory_bytes();
        let accepted = metric("accepted_total");
        let begun = Instant::now();
        let mut clients = Vec::new();
        let mut open = 0;
        let mut used = 0;
        while clients.len() < count {
            for number in clients.len()..count.min(clients.len() + CONCURRENT_CONNECTIONS) {
                clients.push(connect(&broker.node.bootstrap(), number, sent).await);
            }
            let what = "all connections are open, but for those whose time for a login has ended";
            let now_open = eventually(what, async || {
                let are_accepted = metric("accepted_total") >= accepted + clients.len();
                let open = metric("open");
                (are_accepted && (open >= clients.len() || begun.elapsed() > LOGIN_TIME)).then_some(open)
            });
            open = open.max(now_open.await);
            used = used.max(broker.memory_bytes().saturating_sub(before));
        }
        println!("{security:?}: {open} connections use {} MiB, {} bytes each", used / MIB, used / open);
        assert!(used / open <= MEMORY_BYTES / CONNECTIONS, "{used} bytes for {open} connections");
        drop(clients);
        broker.is_well_after("connections before a login", before);
    }
}

/// Opens the connection of this number, and sends these bytes.
async fn connect(address: &str, number: usize, sent: &[u8]) -> TcpStream {
    let to: SocketAddr = address.parse().unwrap();
    let socket = TcpSocket::new_v4().unwrap();
    // Other tests need the ports of 127.0.0.1.
    let from = Ipv4Addr::new(127, 0, 0, (2 + number % ADDRESSES) as u8);
    socket.bind((from, 0).into()).unwrap();
    let mut stream = in_time(socket.connect(to)).await.unwrap();
    stream.write_all(sent).await.unwrap();
    stream
}
