//! A network for one test: each server has its own network namespace, and the test's namespace is the router.
//! Packets between any two servers can be dropped silently or delayed, in one direction or in both. No route
//! leads out of it.
//!
//! The thread that creates the network must be alone in a new namespace
//! ([`crate::scenario::run_in_network`]). Clients run there too. Child processes hold the namespaces, not
//! names, so nothing is left after the test.

mod proxy;
mod shaper;

use std::collections::BTreeMap;
use std::io::Read as _;
use std::net::UdpSocket;
use std::os::fd::AsFd as _;
use std::process::{Child, Stdio};

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use tokio::sync::watch;
use tokio::task::JoinSet;

pub use self::shaper::Shape;
use crate::name_servers::NameServers;
use crate::process::command;

/// The servers' addresses are `10.200.N.2`, the router's `10.200.N.1`.
pub(crate) const NET: &str = "10.200";
/// The routing table that delivers packets to the router's proxies. Each shaper has one of the tables after
/// it.
const PROXY_TABLE: usize = 1000;
/// An Ethernet address that no device has.
const NOBODY: &str = "02:00:00:00:00:01";

/// One server's namespace; it exists as long as the process that holds it.
struct Host {
    holder: Child,
}

/// The router and its servers.
pub struct Network {
    hosts: BTreeMap<u8, Host>,
    /// Directed pairs whose packets are dropped.
    cuts: Vec<(u8, u8)>,
    /// Directed pairs whose packets pass a shaper.
    shaped: Vec<(u8, u8)>,
    silent_hosts: Vec<u8>,
    are_proxies_stalled: watch::Sender<bool>,
    /// Shapers and proxies. A shaper outlives its fault, so that the packets in its queue still arrive.
    tasks: JoinSet<()>,
    /// After [`Network::with_names`].
    pub name_servers: Option<NameServers>,
}

impl Network {
    /// Creates the router in this thread's namespace. The error says what the machine does not allow.
    pub fn new() -> Result<Self, String> {
        run("ip", &["link", "set", "lo", "up"])?;
        for key in ["ip_forward", "conf/all/rp_filter", "conf/default/rp_filter"] {
            let value = if key == "ip_forward" { "1" } else { "0" };
            let path = format!("/proc/sys/net/ipv4/{key}");
            std::fs::write(&path, value).map_err(|error| format!("{path}: {error}"))?;
        }
        Ok(Self {
            hosts: BTreeMap::new(),
            cuts: Vec::new(),
            shaped: Vec::new(),
            silent_hosts: Vec::new(),
            are_proxies_stalled: watch::Sender::new(false),
            tasks: JoinSet::new(),
            name_servers: None,
        })
    }

    /// Adds name servers. The brokers of a cluster then reach each other and etcd by names; clients still use
    /// addresses.
    pub fn with_names(mut self) -> Self {
        self.name_servers = Some(NameServers::start());
        self
    }

    /// Adds a server's namespace and returns its address.
    pub fn add(&mut self, number: u8) -> Result<String, String> {
        // `cat` exits when its input is closed, so at the latest with this process.
        let mut holder = command("unshare")
            .args(["--net", "--", "sh", "-c", "echo here; exec cat"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .map_err(|error| format!("unshare: {error}"))?;
        let mut word = [0; 5];
        let started = holder.stdout.as_mut().expect("piped").read_exact(&mut word);
        let pid = holder.id().to_string();
        self.hosts.insert(number, Host { holder });
        started.map_err(|error| format!("no namespace for a server: {error}"))?;
        let here = format!("{NET}.{number}.1");
        let there = address(number);
        let link = device(number);
        run("ip", &["link", "add", &link, "type", "veth", "peer", "name", "eth0", "netns", &pid])?;
        run("ip", &["addr", "add", &format!("{here}/24"), "dev", &link])?;
        run("ip", &["link", "set", &link, "up"])?;
        let inside = |arguments: &[&str]| self.ip_inside(number, arguments);
        inside(&["link", "set", "lo", "up"])?;
        inside(&["addr", "add", &format!("{there}/24"), "dev", "eth0"])?;
        inside(&["link", "set", "eth0", "up"])?;
        inside(&["route", "add", "default", "via", &here])?;
        Ok(there)
    }

    fn ip_inside(&self, number: u8, arguments: &[&str]) -> Result<(), String> {
        let net = format!("--net=/proc/{}/ns/net", self.hosts[&number].holder.id());
        run("nsenter", &[&[net.as_str(), "--", "ip"], arguments].concat())
    }

    /// The command prefix that runs a program in a server's namespace.
    pub fn inside(&self, number: u8) -> Vec<String> {
        let pid = self.hosts[&number].holder.id();
        vec!["nsenter".to_owned(), format!("--net=/proc/{pid}/ns/net"), "--".to_owned()]
    }

    /// A socket at a server's address.
    pub fn socket_of(&self, number: u8) -> UdpSocket {
        let path = format!("/proc/{}/ns/net", self.hosts[&number].holder.id());
        // A socket stays in the namespace of the thread that opened it.
        let open = std::thread::spawn(move || {
            move_into_link_name_space(std::fs::File::open(path)?.as_fd(), Some(LinkNameSpaceType::Network))?;
            UdpSocket::bind((address(number), 0))
        });
        open.join().expect("a thread").expect("a socket in the server's namespace")
    }

    /// Drops every packet from one server to another. Idempotent.
    pub fn cut(&mut self, from: u8, to: u8) {
        if !self.cuts.contains(&(from, to)) {
            rule("add", from, to);
            self.cuts.push((from, to));
        }
    }

    /// Drops packets in both directions.
    pub fn cut_both(&mut self, one: u8, other: u8) {
        self.cut(one, other);
        self.cut(other, one);
    }

    /// Drops all packets from and to a server, also those of clients.
    pub fn silence(&mut self, number: u8) {
        self.wrong_neighbours("replace", number);
        self.silent_hosts.push(number);
    }

    /// Makes a server and the router send their frames to nobody. A routing rule would give an error to the
    /// clients, which run in the router.
    fn wrong_neighbours(&self, verb: &str, number: u8) {
        let router = format!("{NET}.{number}.1");
        run("ip", &["neigh", verb, &address(number), "lladdr", NOBODY, "dev", &device(number)]).unwrap();
        self.ip_inside(number, &["neigh", verb, &router, "lladdr", NOBODY, "dev", "eth0"]).unwrap();
    }

    /// Delays or drops packets from one server to another, also those of open connections.
    pub fn shape(&mut self, from: u8, to: u8, shape: Shape) {
        let table = (PROXY_TABLE + 1 + self.tasks.len()).to_string();
        let name = format!("shaper{table}");
        self.tasks.spawn(shaper::forward(shaper::open(&name).expect("a TUN device"), shape));

        run("ip", &["link", "set", &name, "up"]).unwrap();
        run("ip", &["route", "add", "default", "dev", &name, "table", &table]).unwrap();
        divert(from, to, &table).unwrap();
        self.shaped.push((from, to));
    }

    /// Leads the connections from one server to a port of another through a proxy. No other packet passes in
    /// that direction any more.
    pub fn add_proxy(&mut self, from: u8, to: u8, port: u16) -> Result<(), String> {
        let server = format!("{}:{port}", address(to)).parse().expect("an address");
        let listener = proxy::listen(&device(from), server).map_err(|error| format!("no proxy: {error}"))?;
        self.tasks.spawn(proxy::serve(listener, self.are_proxies_stalled.subscribe()));

        let table = PROXY_TABLE.to_string();
        run("ip", &["route", "replace", "local", "default", "dev", "lo", "table", &table])?;
        divert(from, to, &table)
    }

    /// The proxies accept connections and bytes, but forward them only after [`Network::heal`].
    pub fn stall_proxies(&mut self) {
        self.are_proxies_stalled.send_replace(true);
    }

    /// Whether any link drops all packets.
    pub const fn has_cuts(&self) -> bool {
        !self.cuts.is_empty() || !self.silent_hosts.is_empty()
    }

    /// Ends all faults.
    pub fn heal(&mut self) {
        for (from, to) in self.cuts.drain(..) {
            rule("del", from, to);
        }
        for (from, to) in self.shaped.drain(..) {
            run("ip", &["rule", "del", "iif", &device(from), "to", &address(to)]).unwrap();
        }
        for number in std::mem::take(&mut self.silent_hosts) {
            self.wrong_neighbours("del", number);
        }
        self.are_proxies_stalled.send_replace(false);
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        for host in self.hosts.values_mut() {
            host.holder.kill().ok();
            host.holder.wait().ok();
        }
    }
}

/// The address of a server.
pub fn address(number: u8) -> String {
    format!("{NET}.{number}.2")
}

/// The router's device that leads to a server.
fn device(number: u8) -> String {
    format!("host{number}")
}

/// Routes the packets from one server to another by this table. What a shaper or a proxy sends on does not
/// match the rule again.
fn divert(from: u8, to: u8, table: &str) -> Result<(), String> {
    run("ip", &["rule", "add", "iif", &device(from), "to", &address(to), "table", table])
}

/// A routing rule that drops forwarded packets silently, also those of open connections, without a packet
/// filter.
fn rule(verb: &str, from: u8, to: u8) {
    let from = address(from);
    let to = address(to);
    run("ip", &["rule", verb, "from", &from, "to", &to, "blackhole"]).unwrap();
}

pub(crate) fn run(program: &str, arguments: &[&str]) -> Result<(), String> {
    let output = command(program)
        .args(arguments)
        .stdin(Stdio::null())
        .output()
        .map_err(|error| format!("{program}: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    let error = String::from_utf8_lossy(&output.stderr);
    Err(format!("{program} {}: {}", arguments.join(" "), error.trim()))
}
