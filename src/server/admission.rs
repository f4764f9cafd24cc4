//! Limits the number of connections, in total and per address (`max.connections`, `max.connections.per.ip`).

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use ketcd_base::sys::descriptors::{Counted, Purpose, Shares};
use ketcd_base::sys::host;
use ketcd_base::telemetry::events;
use ketcd_base::telemetry::labels::CloseLabel;
use ketcd_config::ConnectionLimits;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use super::budget::FromAddress;

/// The limit that a new connection would exceed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum TooMany {
    #[error("there are as many connections as max.connections allows ({max})")]
    InAll { max: usize },
    #[error("this address has as many connections as max.connections.per.ip allows ({max})")]
    FromAddress { max: usize },
    #[error("the logs have not yet given back enough file descriptors: raise the limit of open files")]
    ForDescriptors,
    #[error("there are too many new connections from this address for the quota connection_creation_rate")]
    New,
}

/// An address with open connections.
#[derive(Debug, Default)]
struct Address {
    connections: usize,
    receiving: FromAddress,
}

/// Counts connections and enforces the limits.
#[derive(Debug)]
pub(super) struct Admission {
    /// The most connections, whatever `limits` allows.
    most: usize,
    descriptors: Shares,
    limits: watch::Receiver<ConnectionLimits>,
    open: AtomicUsize,
    by_address: Mutex<HashMap<IpAddr, Address>>,
    none_left: Notify,
}

impl Admission {
    pub(super) fn new(most: usize, limits: watch::Receiver<ConnectionLimits>) -> Self {
        Self {
            most,
            descriptors: Shares { open_files: host::limits().open_files },
            limits,
            open: AtomicUsize::new(0),
            by_address: Mutex::default(),
            none_left: Notify::new(),
        }
    }

    /// The present limits for all connections, and for those from `address`.
    fn limits(&self, address: IpAddr, is_protected: bool) -> (usize, usize) {
        let limits = self.limits.borrow();
        let in_all = if is_protected { self.most } else { self.most.min(limits.max) };
        // Many clients may be behind one address, but one address must not take all connections.
        let of_any = limits.per_ip_max.min(in_all - in_all / 5);
        (in_all, limits.per_ip_overrides.get(&address).copied().unwrap_or(of_any))
    }

    /// Counts a new connection on the data runtime with the counter `of_runtime`. The limit for all does not
    /// hold for a protected listener.
    pub(super) fn admit(
        self: &Arc<Self>,
        address: IpAddr,
        of_runtime: Arc<AtomicUsize>,
        is_protected: bool,
    ) -> Result<OpenConnection, TooMany> {
        let (in_all, max) = self.limits(address, is_protected);
        let mut by_address = self.by_address.lock();
        if self.open() >= in_all && !is_protected {
            return Err(TooMany::InAll { max: in_all });
        }
        let room = self.descriptors.connections_beside(Purpose::Log.in_use());
        if Purpose::Connection.in_use() >= room && !is_protected {
            return Err(TooMany::ForDescriptors);
        }
        if by_address.get(&address).map_or(0, |known| known.connections) >= max {
            return Err(TooMany::FromAddress { max });
        }
        let from_address = by_address.entry(address).or_default();
        from_address.connections += 1;
        let receiving = from_address.receiving.clone();
        self.open.fetch_add(1, Ordering::SeqCst);
        of_runtime.fetch_add(1, Ordering::Relaxed);
        events::CONNECTIONS_ACCEPTED.count();
        events::CONNECTIONS_OPEN.add(1.0);
        Ok(OpenConnection {
            admission: self.clone(),
            address,
            receiving,
            of_runtime,
            because: CloseLabel::Shutdown,
            _counted: Counted::new(Purpose::Connection),
        })
    }

    pub(super) fn open(&self) -> usize {
        self.open.load(Ordering::SeqCst)
    }

    /// Waits until no connection is open.
    pub(super) async fn none_open(&self) {
        loop {
            let left = self.none_left.notified();
            if self.open() == 0 {
                return;
            }
            left.await;
        }
    }
}

/// One open connection; it counts until it is dropped.
#[derive(Debug)]
pub(super) struct OpenConnection {
    admission: Arc<Admission>,
    address: IpAddr,
    /// Memory of the partially received frames of its address.
    pub(super) receiving: FromAddress,
    of_runtime: Arc<AtomicUsize>,
    /// Why it ended; set before the drop. Shutdown, if the runtime is dropped.
    pub(super) because: CloseLabel,
    _counted: Counted,
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        {
            let mut by_address = self.admission.by_address.lock();
            if let Some(from_address) = by_address.get_mut(&self.address) {
                from_address.connections = from_address.connections.saturating_sub(1);
                if from_address.connections == 0 {
                    by_address.remove(&self.address);
                }
            }
        }
        self.of_runtime.fetch_sub(1, Ordering::Relaxed);
        events::CONNECTIONS_OPEN.add(-1.0);
        events::closed(self.because);
        if self.admission.open.fetch_sub(1, Ordering::SeqCst) == 1 {
            self.admission.none_left.notify_waiters();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_limits_hold_until_a_connection_closes() {
        let other = IpAddr::from([127, 0, 0, 3]);
        let limits =
            ConnectionLimits { max: 3, per_ip_max: 2, per_ip_overrides: [(other, 0)].into(), per_second: 1 };
        let admission = Arc::new(Admission::new(100, watch::channel(limits).1));
        let of_runtime = Arc::new(AtomicUsize::new(0));
        let a = IpAddr::from([127, 0, 0, 1]);
        let b = IpAddr::from([127, 0, 0, 2]);
        let first = admission.admit(a, of_runtime.clone(), false).unwrap();
        let _second = admission.admit(a, of_runtime.clone(), false).unwrap();
        assert_eq!(
            admission.admit(a, of_runtime.clone(), false).unwrap_err(),
            TooMany::FromAddress { max: 2 }
        );
        assert_eq!(
            admission.admit(other, of_runtime.clone(), false).unwrap_err(),
            TooMany::FromAddress { max: 0 }
        );
        let _third = admission.admit(b, of_runtime.clone(), false).unwrap();
        assert_eq!(admission.admit(b, of_runtime.clone(), false).unwrap_err(), TooMany::InAll { max: 3 });
        let of_a_broker = admission.admit(b, of_runtime.clone(), true).unwrap();
        drop((first, of_a_broker));
        let _fourth = admission.admit(a, of_runtime.clone(), false).unwrap();
        assert_eq!(of_runtime.load(Ordering::Relaxed), 3);
    }

    #[test]
    fn changed_limit_holds_for_the_next_connection_of_a_client_but_not_of_a_broker() {
        let limits = watch::Sender::new(ConnectionLimits::default());
        let admission = Arc::new(Admission::new(100, limits.subscribe()));
        let admit = |is_protected| admission.admit([127, 0, 0, 1].into(), Arc::default(), is_protected);
        let _open = admit(false).unwrap();
        limits.send_modify(|limits| limits.max = 1);
        assert_eq!(admit(false).unwrap_err(), TooMany::InAll { max: 1 });
        assert!(admit(true).is_ok());
        limits.send_modify(|limits| limits.max = 2);
        assert!(admit(false).is_ok());
    }
}
