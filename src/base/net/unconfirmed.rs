//! A connection to a remembered address, until a look-up says whether the name still has it.
//!
//! Kubernetes gives the address of a deleted pod to another one. If that is a broker too, it accepts the
//! connection, and a follower that kept it would ask the wrong broker forever.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use tokio::time::Instant;

use super::dns::DnsCache;

/// The least time between two look-ups for one connection.
const LOOK_UP_INTERVAL: Duration = Duration::from_secs(1);

/// The remembered address of a connection.
pub struct UnconfirmedAddress {
    names: DnsCache,
    name: String,
    /// The result of the look-up that had the address.
    answer: Arc<[SocketAddr]>,
    ip: IpAddr,
    next_look_up: Instant,
}

impl UnconfirmedAddress {
    pub(super) fn new(names: &DnsCache, name: &str, answer: &Arc<[SocketAddr]>, ip: IpAddr) -> Self {
        let names = names.clone();
        let name = name.to_owned();
        let answer = Arc::clone(answer);
        Self { names, name, answer, ip, next_look_up: tokio::time::Instant::now() }
    }

    /// Whether a later look-up has confirmed the address. Without one, the name is looked up again. Never
    /// waits.
    ///
    /// Errors: the name has other addresses now, so the connection must not be used.
    pub fn is_confirmed(&mut self) -> io::Result<bool> {
        match self.names.last(&self.name) {
            Some(Ok(response)) if !Arc::ptr_eq(&response, &self.answer) => {
                let has_it = response.iter().any(|address| address.ip() == self.ip);
                let moved = || io::Error::other(format!("the name no longer has the address {}", self.ip));
                has_it.then_some(true).ok_or_else(moved)
            }
            _ => {
                if self.next_look_up <= tokio::time::Instant::now() {
                    self.next_look_up = tokio::time::Instant::now() + LOOK_UP_INTERVAL;
                    drop(self.names.look_up(&self.name));
                }
                Ok(false)
            }
        }
    }
}

impl fmt::Debug for UnconfirmedAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}", self.name, self.ip)
    }
}
