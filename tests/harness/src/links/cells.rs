//! The places and the kinds of faults, and their combinations.

use std::fmt;
use std::time::Duration;

use crate::Cluster;
use crate::cluster::DEFAULT_SESSION_TTL;

pub(super) const BROKERS: [u8; 3] = [1, 2, 3];
/// The host of etcd, or of Kafka's controller.
pub const ETCD: u8 = Cluster::etcd_host(0);
/// The longest time without an acknowledgement that a broken link should cause.
pub(super) const AIM: Duration = Duration::from_secs(3);

/// The links that have a fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place {
    /// From a broker to another one, or to [`ETCD`].
    Link(u8, u8),
    /// From a broker to both other brokers.
    Peers(u8),
    /// From a broker or [`ETCD`] to all other servers.
    Host(u8),
    /// Between all brokers.
    Brokers,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// All packets are lost.
    Cut,
    /// The packets that the first server of the place sends are lost.
    Outbound,
    /// The packets to that server are lost.
    Inbound,
    Flapping,
    /// Only large packets are lost.
    Mtu,
    /// A proxy accepts connections and bytes, and forwards nothing.
    Proxy,
    Slow,
    /// A host loses all packets, also those of clients.
    Silent,
    /// A round trip takes 100 ms.
    Distant,
    /// A reassignment fills the link.
    Full,
    /// Each core has ten busy loops.
    Busy,
}

/// One fault at one place.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cell {
    pub place: Place,
    pub fault: Fault,
}

impl Place {
    /// The server that the name of the place begins with.
    pub(super) const fn first(self) -> u8 {
        match self {
            Self::Link(first, _) | Self::Peers(first) | Self::Host(first) => first,
            Self::Brokers => 1,
        }
    }

    /// Its links, in the outbound direction.
    pub(super) fn links(self) -> Vec<(u8, u8)> {
        let to_others =
            |from, all: &[u8]| all.iter().filter(|&&to| to != from).map(|&to| (from, to)).collect();
        match self {
            Self::Link(from, to) => vec![(from, to)],
            Self::Peers(broker) => to_others(broker, &BROKERS),
            Self::Host(host) => to_others(host, &[1, 2, 3, ETCD]),
            Self::Brokers => vec![(1, 2), (2, 3), (3, 1)],
        }
    }

    pub(super) fn both_directions(self) -> Vec<(u8, u8)> {
        self.links().into_iter().flat_map(|(from, to)| [(from, to), (to, from)]).collect()
    }

    pub(super) fn has_link(self, one: u8, other: u8) -> bool {
        self.both_directions().contains(&(one, other))
    }

    pub(super) const fn has_link_of_etcd(self) -> bool {
        matches!(self, Self::Link(_, ETCD) | Self::Host(_))
    }

    pub(super) const fn has_only_links_of_etcd(self) -> bool {
        matches!(self, Self::Link(_, ETCD) | Self::Host(ETCD))
    }
}

impl Cell {
    /// All cells. Those that take longest come first, so that none of them runs alone at the end.
    pub fn all() -> Vec<Self> {
        use Fault::{Busy, Cut, Distant, Flapping, Full, Inbound, Mtu, Outbound, Proxy, Silent, Slow};

        let hosts = [1, 2, 3, ETCD].map(Place::Host);
        let mut places = vec![Place::Link(1, 2), Place::Link(2, 3), Place::Link(3, 1)];
        places.extend(BROKERS.map(|broker| Place::Link(broker, ETCD)));
        places.extend(BROKERS.map(Place::Peers));
        places.extend(hosts);

        let mut cells = hosts.map(|place| Self { place, fault: Silent }).to_vec();
        for fault in [Flapping, Mtu, Proxy, Cut, Outbound, Inbound, Slow] {
            cells.extend(places.iter().map(|&place| Self { place, fault }));
        }
        cells.extend([Distant, Full, Busy].map(|fault| Self { place: Place::Brokers, fault }));
        cells
    }

    /// Whether no leader may move, and no follower may leave an ISR.
    pub(super) const fn is_harmless(self) -> bool {
        match self.fault {
            Fault::Distant | Fault::Full | Fault::Busy => true,
            Fault::Slow => self.place.has_only_links_of_etcd(),
            _ => false,
        }
    }

    /// Only after this time does a client's progress show that it has survived the fault.
    pub(super) fn shortest_fault(self) -> Duration {
        match self.fault {
            Fault::Flapping => 5 * DEFAULT_SESSION_TTL,
            _ if self.is_harmless() => 2 * DEFAULT_SESSION_TTL,
            _ => DEFAULT_SESSION_TTL + AIM,
        }
    }

    /// The longest gap that is aimed at.
    pub(super) fn aim(self) -> Option<Duration> {
        match self.fault {
            // A leader that reaches nobody is replaced only when its lease ends.
            Fault::Cut | Fault::Outbound | Fault::Inbound if matches!(self.place, Place::Host(1..=3)) => {
                Some(DEFAULT_SESSION_TTL + AIM)
            }
            Fault::Cut | Fault::Outbound | Fault::Inbound | Fault::Silent | Fault::Distant => Some(AIM),
            Fault::Mtu | Fault::Proxy => Some(DEFAULT_SESSION_TTL + AIM),
            Fault::Flapping | Fault::Slow | Fault::Full | Fault::Busy => None,
        }
    }

    /// The broker for which clients wait until their own timeout.
    pub(super) fn silent_broker(self) -> Option<u8> {
        let host = self.place.first();
        (self.fault == Fault::Silent && host != ETCD).then_some(host)
    }
}

impl fmt::Display for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = |host: u8| if host == ETCD { "etcd".to_owned() } else { host.to_string() };
        let place = match self.place {
            Place::Link(from, to) => format!("{from}-{}", name(to)),
            Place::Peers(broker) => format!("{broker}-peers"),
            Place::Host(host) => format!("{}-all", name(host)),
            Place::Brokers => "control".to_owned(),
        };
        f.pad(&format!("{place}.{:?}", self.fault).to_lowercase())
    }
}
