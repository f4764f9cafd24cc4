//! The report about a broker's clients.

use std::collections::BTreeSet;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

/// Selects clients. A client must meet all conditions that are set.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClientFilter {
    /// The client has written to this topic, or read it.
    pub topic: Option<String>,
    pub user: Option<String>,
}

/// The clients of a broker that a [`ClientFilter`] selects.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct ClientList {
    pub clients: Vec<ClientReport>,
    /// The asker has no rights on the cluster, so the list has only the clients of its own user.
    pub has_only_own: bool,
}

/// All connections with the same user, client id, host and software count as one client.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ClientIdentity {
    /// It is `None` for failed logins that have not named an existing user.
    pub user: Option<String>,
    pub client_id: String,
    pub host: IpAddr,
    /// The name and the version of its library (KIP-511), or `None` if it has not told them.
    pub software: Option<String>,
}

/// What one client does.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ClientReport {
    #[serde(flatten)]
    pub identity: ClientIdentity,
    #[serde(flatten)]
    pub figures: ClientFigures,
    /// The topics that it has written to, as far as the asker may describe them.
    pub writes: BTreeSet<String>,
    /// The topics that it has fetched from, as far as the asker may describe them.
    pub reads: BTreeSet<String>,
    /// The broker had no room to remember some of its topics.
    pub has_more_topics: bool,
}

/// The figures of a client. Rates are averages over the last 30 to 60 seconds. The other figures count from
/// the time when the broker began to list the client.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClientFigures {
    /// It is 0 for a client that has left.
    pub connections: usize,
    pub requests_per_second: f64,
    pub bytes_in_per_second: f64,
    pub bytes_out_per_second: f64,
    /// How long quotas have made its connections wait.
    pub throttled_seconds: f64,
    /// The number of requests of which the ACLs have denied at least a part.
    pub denials: u64,
    pub failed_logins: u64,
}

impl ClientReport {
    /// Adds what the same client does on another broker.
    pub fn add(&mut self, mut other: Self) {
        let sum = &mut self.figures;
        let added = other.figures;
        sum.connections += added.connections;
        sum.requests_per_second += added.requests_per_second;
        sum.bytes_in_per_second += added.bytes_in_per_second;
        sum.bytes_out_per_second += added.bytes_out_per_second;
        sum.throttled_seconds += added.throttled_seconds;
        sum.denials += added.denials;
        sum.failed_logins += added.failed_logins;

        self.writes.append(&mut other.writes);
        self.reads.append(&mut other.reads);
        self.has_more_topics |= other.has_more_topics;
    }
}
