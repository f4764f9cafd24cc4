//! Proves that brokers react early to a fault, without measuring time.
//!
//! Even brokers that do not react get over most faults, when some timeout ends. So a cell sets each timeout
//! that it must not need beyond the patience of its checks. A cluster that waits for one of them then fails,
//! on a fast machine as on a slow one.

use std::time::Duration;

use super::cells::{Cell, Fault};
use crate::Broker;
use crate::cluster::{DEFAULT_SESSION_TTL, LONG_REPLICA_LAG};

/// The most that librdkafka accepts, and longer than a fault lasts.
const LONGEST_REQUEST: Duration = Duration::from_secs(300);

#[derive(Debug, Clone, Copy)]
pub(super) struct Timeouts {
    /// `replica.lag.time.max.ms`
    pub replica_lag: Duration,
    /// `etcd.session.ttl`
    pub session_ttl: Duration,
    /// How long producers without transactions wait for a response; `None` is the default of their library.
    pub request: Option<Duration>,
}

impl Timeouts {
    pub const DEFAULT: Self =
        Self { replica_lag: Duration::from_secs(30), session_ttl: DEFAULT_SESSION_TTL, request: None };

    /// The defaults for the timeouts that `cell` may need, and long ones for the others.
    pub fn of(cell: Cell) -> Self {
        // A harmless fault must change nothing, which longer timeouts would make easier.
        if cell.aim().is_none() || cell.is_harmless() {
            return Self::DEFAULT;
        }

        let mut timeouts = Self { replica_lag: LONG_REPLICA_LAG, ..Self::DEFAULT };
        if !needs_lease(cell) {
            timeouts.session_ttl = Broker::LONGEST_LEASE;
        }
        if cell.silent_broker().is_none() {
            timeouts.request = Some(LONGEST_REQUEST);
        }
        timeouts
    }
}

/// A broker that has lost etcd is replaced when its lease ends. A link that still accepts connections counts
/// as broken after the same time.
fn needs_lease(cell: Cell) -> bool {
    cell.place.has_link_of_etcd() || matches!(cell.fault, Fault::Mtu | Fault::Proxy)
}
