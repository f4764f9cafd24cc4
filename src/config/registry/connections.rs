//! The limits for connections.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::table::keys;

keys! {
    /// The limits for new connections. Open ones stay if a limit is lowered.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct ConnectionLimits {
        ["Connections"]
        /// Maximum number of connections. At most half of the process's file descriptors are used for
        /// connections; the rest is for logs.
        max: usize = "max.connections = 2147483647 (int >=0 cluster-wide)";
        /// Maximum number of connections from one IP address, and at most four fifths of max.connections.
        per_ip_max: usize = "max.connections.per.ip = 2147483647 (int >=0 cluster-wide)";
        /// Other limits than max.connections.per.ip for some addresses, as ADDRESS:COUNT.
        per_ip_overrides: BTreeMap<IpAddr, usize> =
            "max.connections.per.ip.overrides = (string cluster-wide)",
            |text| connection_overrides(&text.to_text()).0;
        /// Maximum number of new connections per second. More connections wait until they are accepted.
        per_second: u32 = "max.connection.creation.rate = 2147483647 (int >=0 cluster-wide)";
    }
}

/// Parses `max.connections.per.ip.overrides`. Also returns the entries that are not ADDRESS:COUNT.
pub(crate) fn connection_overrides(text: &str) -> (BTreeMap<IpAddr, usize>, Vec<&str>) {
    let parse = |entry: &str| {
        let (address, count) = entry.rsplit_once(':')?;
        let address = address.trim_start_matches('[').trim_end_matches(']');
        Some((address.parse().ok()?, count.parse().ok()?))
    };
    let mut overrides = BTreeMap::new();
    let mut others = Vec::new();
    for entry in text.split(',').map(str::trim).filter(|entry| !entry.is_empty()) {
        match parse(entry) {
            Some((address, count)) => drop(overrides.insert(address, count)),
            None => others.push(entry),
        }
    }
    (overrides, others)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overrides_are_addresses_with_counts() {
        let (parsed, others) = connection_overrides("10.0.0.1:5, [::1]:7,host:5,::2:8,10.0.0.1");
        assert_eq!(parsed.into_values().collect::<Vec<_>>(), [5, 7, 8]);
        assert_eq!(others, ["host:5", "10.0.0.1"]);
        assert_eq!(connection_overrides(""), (BTreeMap::new(), Vec::new()));
    }
}
