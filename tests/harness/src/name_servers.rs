//! Two name servers at the router of a [`crate::network::Network`]. The first can stop answering: the
//! resolver of a server then asks the second after its default of 5 s.
//!
//! The server with the address `10.200.N.2` has the name `N.ketcd.test`.

use std::net::UdpSocket;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use rustix::thread::UnshareFlags;
use tempfile::TempDir;

use crate::network::{self, NET};

const DOMAIN: &str = "ketcd.test";
/// Bytes of the header of a DNS message.
const HEADER: usize = 12;
/// The type and the class of a question for an IPv4 address.
const A_IN: [u8; 4] = [0, 1, 0, 1];

/// The name servers. Their threads end soon after it is dropped.
pub struct NameServers {
    first: Arc<Server>,
    _second: Arc<Server>,
    /// Has the resolver's configuration.
    _folder: TempDir,
}

#[derive(Default)]
struct Server {
    is_dead: AtomicBool,
    unanswered: AtomicU32,
}

impl NameServers {
    /// Starts them in this thread's namespace, which must be that of a router. The processes that it starts
    /// from now on use them.
    pub(crate) fn start() -> Self {
        let addresses = [1, 2].map(|number| format!("{NET}.0.{number}"));
        let folder = crate::directory();
        let lines = addresses.each_ref().map(|address| format!("nameserver {address}\n"));
        let file = folder.path().join("resolv.conf");
        std::fs::write(&file, lines.concat()).expect("a new file");
        replace_resolv_conf(&file).expect("who may make a network namespace may also mount");
        let [first, _second] = addresses.map(|address| serve(&address));
        Self { first, _second, _folder: folder }
    }

    /// Makes the first server drop all questions, or answer them again.
    pub fn set_first_dead(&self, is_dead: bool) {
        self.first.is_dead.store(is_dead, Ordering::Relaxed);
    }

    /// Number of questions that the first server has dropped.
    pub fn unanswered(&self) -> u32 {
        self.first.unanswered.load(Ordering::Relaxed)
    }
}

/// `text` with the name of each server in place of its address, if a port follows.
pub fn with_names(text: &str) -> String {
    text.replace(&format!("{NET}."), "").replace(".2:", &format!(".{DOMAIN}:"))
}

/// The settings with which a broker uses names for etcd, and for a second listener between the brokers.
pub(crate) fn broker_settings(number: u8, port: u16, etcd: &str) -> [String; 5] {
    let host = network::address(number);
    let clients = format!("PLAINTEXT://{host}:{port}");
    let brokers = format!("BROKERS://{host}:{}", port + 1);
    [
        format!("listeners={clients},{brokers}"),
        format!("advertised.listeners={clients},{}", with_names(&brokers)),
        "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,BROKERS:PLAINTEXT".to_owned(),
        "inter.broker.listener.name=BROKERS".to_owned(),
        format!("etcd.endpoints={}", with_names(etcd)),
    ]
}

/// Moves this thread to a mount namespace in which `file` configures the resolver.
fn replace_resolv_conf(file: &Path) -> Result<(), String> {
    // SAFETY: only the mounts and the working directory become this thread's own; file descriptors and memory
    // stay shared.
    unsafe { rustix::thread::unshare_unsafe(UnshareFlags::NEWNS) }.map_err(|error| error.to_string())?;
    network::run("mount", &["--make-rprivate", "/"])?;
    // The copies of other tests' disks would keep their file systems in use after those tests have unmounted
    // them.
    let mounts = std::fs::read_to_string("/proc/thread-self/mounts").map_err(|error| error.to_string())?;
    let of_tests = file.ancestors().nth(2).expect("the folder of all directories of this program");
    let disks = mounts.lines().filter_map(|line| line.strip_prefix("/dev/loop")?.split(' ').nth(1));
    for disk in
        disks.filter(|disk| Path::new(disk).parent().is_some_and(|parent| parent.starts_with(of_tests)))
    {
        // A disk whose folder was removed meanwhile is gone here too.
        network::run("umount", &["--lazy", disk]).ok();
    }
    network::run("mount", &["--bind", &file.to_string_lossy(), "/etc/resolv.conf"])
}

fn serve(address: &str) -> Arc<Server> {
    network::run("ip", &["addr", "add", &format!("{address}/32"), "dev", "lo"]).unwrap();
    let socket = UdpSocket::bind((address, 53)).expect("a port in the test's own namespace");
    socket.set_read_timeout(Some(Duration::from_secs(1))).expect("a time limit");
    let server = Arc::<Server>::default();
    let weak = Arc::downgrade(&server);
    std::thread::spawn(move || {
        let mut query = [0; 512];
        while let Some(server) = weak.upgrade() {
            let Ok((length, client)) = socket.recv_from(&mut query) else { continue };
            if server.is_dead.load(Ordering::Relaxed) {
                server.unanswered.fetch_add(1, Ordering::Relaxed);
            } else if let Some(response) = response(&query[..length]) {
                socket.send_to(&response, client).ok();
            }
        }
    });
    server
}

/// The response to a query (RFC 1035). It has an address if the question is for IPv4 and the first label of
/// the name is a number.
fn response(query: &[u8]) -> Option<Vec<u8>> {
    let name_length = query.get(HEADER..)?.iter().position(|byte| *byte == 0)? + 1;
    let question = query.get(HEADER..HEADER + name_length + A_IN.len())?;
    let label = std::str::from_utf8(question.get(1..=usize::from(question[0]))?).ok()?;
    let number = if question.ends_with(&A_IN) { label.parse::<u8>().ok() } else { None };

    let header = [query[0], query[1], 0x81, 0x80, 0, 1, 0, u8::from(number.is_some()), 0, 0, 0, 0];
    let mut response = [&header, question].concat();
    if let Some(number) = number {
        let address: std::net::Ipv4Addr = network::address(number).parse().ok()?;
        let name_of_question = [0xc0, HEADER as u8];
        let time_to_live = [0; 4];
        let length = [0, 4];
        response.extend([&name_of_question[..], &A_IN, &time_to_live, &length, &address.octets()].concat());
    }
    Some(response)
}
