//! Divides the file descriptors of the process, so that clients cannot take logs offline, and logs cannot
//! lock clients out (rule S13). It calls no disk and takes no lock.
//!
//! | purpose | its part of the limit of open files |
//! |---|---|
//! | connections | up to a half |
//! | logs | a quarter, and what they borrow of the unused part of connections |
//! | files for `sendfile` | a sixteenth |
//! | everything else, such as new segments, other brokers, etcd and probes | three sixteenths |
//!
//! A log syncs before it closes its file, and a new connection must not wait for that. So logs leave an
//! eighth free for new connections, and give more back as connections use it.

use std::sync::atomic::{AtomicU64, Ordering};

/// What a descriptor is counted for.
#[derive(Debug, Clone, Copy)]
pub enum Purpose {
    Connection,
    Log,
    Sending,
}

impl Purpose {
    /// How many descriptors the process has open for this purpose.
    pub fn in_use(self) -> u64 {
        self.counter().load(Ordering::Relaxed)
    }

    const fn counter(self) -> &'static AtomicU64 {
        static CONNECTIONS: AtomicU64 = AtomicU64::new(0);
        static LOGS: AtomicU64 = AtomicU64::new(0);
        static SENDING: AtomicU64 = AtomicU64::new(0);
        match self {
            Self::Connection => &CONNECTIONS,
            Self::Log => &LOGS,
            Self::Sending => &SENDING,
        }
    }
}

/// Counts one descriptor until it is dropped.
#[derive(Debug)]
pub struct Counted(Purpose);

impl Counted {
    pub fn new(purpose: Purpose) -> Self {
        purpose.counter().fetch_add(1, Ordering::Relaxed);
        Self(purpose)
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.counter().fetch_sub(1, Ordering::Relaxed);
    }
}

/// The parts of a limit of open files.
#[derive(Debug, Clone, Copy)]
pub struct Shares {
    pub open_files: u64,
}

impl Shares {
    /// The most connections, if logs have borrowed nothing.
    pub const fn connections_max(self) -> u64 {
        self.open_files / 2
    }

    /// The most connections while this many `logs` are open.
    pub fn connections_beside(self, logs: u64) -> u64 {
        self.of_connections_and_logs().saturating_sub(logs).min(self.connections_max())
    }

    /// The most logs while this many `connections` are open.
    pub fn logs_beside(self, connections: u64) -> u64 {
        let for_connections = connections.saturating_add(self.open_files / 8).min(self.connections_max());
        self.of_connections_and_logs() - for_connections
    }

    pub const fn sending_max(self) -> u64 {
        self.open_files / 16
    }

    const fn of_connections_and_logs(self) -> u64 {
        self.connections_max() + self.open_files / 4
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHARES: Shares = Shares { open_files: 20_000 };

    #[test]
    fn logs_borrow_what_connections_do_not_need_and_keep_their_quarter() {
        assert_eq!(
            [0, 2_000, 7_500, 12_000].map(|open| SHARES.logs_beside(open)),
            [12_500, 10_500, 5_000, 5_000]
        );
    }

    #[test]
    fn connections_find_room_without_waiting_for_logs_until_they_have_their_half() {
        for connections in (0..10_000).step_by(500) {
            let most = SHARES.connections_beside(SHARES.logs_beside(connections));
            assert_eq!(most, (connections + 2_500).min(10_000));
        }
    }
}
