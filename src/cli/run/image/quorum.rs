//! The voters of KRaft as the members of etcd. The port of a voter is the one for etcd's clients.

use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use ketcd_config::parse_address;
use ketcd_metadata::MetadataError;
use ketcd_metadata::inspect::StoredCluster;
use ketcd_security::Secret;

use crate::meta::etcd::EtcdArgs;

/// Members talk to each other this far from the voter's port. They have stored that address, so the number
/// cannot change.
const PEER_PORT_OFFSET: u16 = 300;
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
pub const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Whether etcd does not answer a read. An etcd that refuses it is running, and the broker has its login.
pub async fn lacks_quorum(stored: &StoredCluster) -> bool {
    matches!(stored.list("").await, Err(MetadataError::Unreachable { .. }))
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Address {
    /// For a listener, empty means all interfaces.
    pub host: String,
    pub port: u16,
}

impl Address {
    /// Reads `HOST:PORT`, which may follow `NAME://`.
    pub fn parse(text: &str) -> Result<Self, String> {
        let (host, port) = parse_address(text.split_once("://").map_or(text, |(_, address)| address))?;
        Ok(Self { host: host.to_ascii_lowercase(), port })
    }

    pub fn for_peers(&self) -> Self {
        let port = self.port.checked_add(PEER_PORT_OFFSET).unwrap_or_else(|| self.port - PEER_PORT_OFFSET);
        Self { host: self.host.clone(), port }
    }

    pub fn url(&self) -> String {
        format!("http://{self}")
    }

    /// Whether it means another host in each container.
    pub fn is_local(&self) -> bool {
        matches!(&*self.host, "" | "localhost")
            || self.host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback() || ip.is_unspecified())
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Voter {
    /// A dynamic quorum names no ids.
    pub id: Option<i64>,
    pub address: Address,
}

impl Voter {
    /// Reads `ID@HOST:PORT` or `HOST:PORT`.
    pub fn parse(text: &str) -> Result<Self, String> {
        let Some((id, address)) = text.split_once('@') else {
            return Ok(Self { id: None, address: Address::parse(text)? });
        };
        let id = id.parse().map_err(|_| format!("{id:?} is not the id of a node"))?;
        Ok(Self { id: Some(id), address: Address::parse(address)? })
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Quorum {
    pub voters: Vec<Voter>,
    pub user: Option<String>,
    pub password: Option<Secret>,
}

impl Quorum {
    pub fn endpoints(&self) -> String {
        self.list(Address::url)
    }

    /// The name of a member is its address.
    pub fn initial_cluster(&self) -> String {
        self.list(|address| format!("{address}={}", address.for_peers().url()))
    }

    pub fn client(&self) -> EtcdArgs {
        EtcdArgs::without_tls(self.endpoints(), self.user.clone(), self.password.clone(), REQUEST_TIMEOUT)
    }

    /// For an operator whose container waits.
    pub fn what_it_needs(&self) -> String {
        if self.voters.len() == 1 {
            return "the voter must run this image with only the role controller. A single voter with both \
                roles runs no etcd: make all brokers voters, or give them an etcd as \
                deploy/compose.yaml does"
                .to_owned();
        }
        let peers = self.list(|address| address.for_peers().to_string());
        format!(
            "most voters must run this image with the same voters and CLUSTER_ID, and reach each other at \
             {peers}. If most have lost their volumes, restore the metadata as \
             docs/compose.md#when-most-voters-have-lost-their-volumes says"
        )
    }

    fn list(&self, entry: impl Fn(&Address) -> String) -> String {
        self.voters.iter().map(|voter| entry(&voter.address)).collect::<Vec<_>>().join(",")
    }
}
