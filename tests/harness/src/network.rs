//! A network for one test: each server has its own network namespace, and the test's namespace is the router. Packets between any
//! two servers can be dropped silently, in one direction or in both.
//!
//! The thread that creates the network must be alone in a new namespace ([`crate::scenario::run_in_network`]). Clients run there too. Child
//! processes hold the namespaces, not names, so nothing is left after the test.

use std::collections::BTreeMap;
use std::io::Read as _;
use std::net::UdpSocket;
use std::os::fd::AsFd as _;
use std::process::{Child, Stdio};

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::name_servers::NameServers;
use crate::process::command;

/// The servers' addresses are `10.200.N.2`, the router's `10.200.N.1`.
pub(crate) const NET: &str = "10.200";

/// One server's namespace; it exists as long as the process that holds it.
struct Host {
    holder: Child,
}

/// The router and its servers.
pub struct Network {
    hosts: BTreeMap<u8, Host>,
    /// Directed pairs whose packets are dropped.
    cuts: Vec<(u8, u8)>,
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
        Ok(Self { hosts: BTreeMap::new(), cuts: Vec::new(), name_servers: None })
    }

    /// Adds name servers. The brokers of a cluster then reach each other and etcd by names; clients still use addresses.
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
        let (here, there) = (format!("{NET}.{number}.1"), address(number));
        let link = format!("host{number}");
        run("ip", &["link", "add", &link, "type", "veth", "peer", "name", "eth0", "netns", &pid])?;
        run("ip", &["addr", "add", &format!("{here}/24"), "dev", &link])?;
        run("ip", &["link", "set", &link, "up"])?;
        let inside = |arguments: &[&str]| {
            let net = format!("--net=/proc/{pid}/ns/net");
            run("nsenter", &[&[net.as_str(), "--", "ip"], arguments].concat())
        };
        inside(&["link", "set", "lo", "up"])?;
        inside(&["addr", "add", &format!("{there}/24"), "dev", "eth0"])?;
        inside(&["link", "set", "eth0", "up"])?;
        inside(&["route", "add", "default", "via", &here])?;
        Ok(there)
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

    /// Whether any packets are dropped.
    pub const fn has_cuts(&self) -> bool {
        !self.cuts.is_empty()
    }

    /// Stops dropping packets.
    pub fn heal(&mut self) {
        for (from, to) in self.cuts.drain(..) {
            rule("del", from, to);
        }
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

/// A routing rule that drops forwarded packets silently, also those of open connections, without a packet filter.
fn rule(verb: &str, from: u8, to: u8) {
    let (from, to) = (address(from), address(to));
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
