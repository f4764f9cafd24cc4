//! Limits log lines about clients to one per second and key (rule X13). A client must not be able to choose
//! its key: with many keys it could write any number of lines, and suppress those about others.

use std::collections::HashMap;
use std::hash::Hash;
use std::time::Duration;

use parking_lot::Mutex;

use crate::types::Moment;

/// Minimum time between two lines about a client.
const LINE_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum number of remembered clients. If there are lines about more of them within one second, the others
/// only appear in the metrics.
const PEERS_MAX: usize = 1024;

#[derive(Debug, Clone, Copy)]
struct LineState {
    last_line: Moment,
    kept_back: u32,
}

/// Decides which lines are logged.
#[derive(Debug)]
pub struct LineLimit<K> {
    peers: Mutex<HashMap<K, LineState>>,
}

impl<K> Default for LineLimit<K> {
    fn default() -> Self {
        Self { peers: Mutex::default() }
    }
}

impl<K: Hash + Eq> LineLimit<K> {
    /// Whether a line about `peer` may be logged `now`. If so, returns the number of lines suppressed since
    /// the last one.
    pub fn admit(&self, peer: K, now: Moment) -> Option<u32> {
        let mut peers = self.peers.lock();
        if let Some(known) = peers.get_mut(&peer) {
            if now - known.last_line < LINE_INTERVAL {
                known.kept_back = known.kept_back.saturating_add(1);
                return None;
            }
            known.last_line = now;
            return Some(std::mem::take(&mut known.kept_back));
        }
        if peers.len() >= PEERS_MAX {
            peers.retain(|_, known| now - known.last_line < LINE_INTERVAL);
            if peers.len() >= PEERS_MAX {
                return None;
            }
        }
        peers.insert(peer, LineState { last_line: now, kept_back: 0 });
        Some(0)
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use super::*;

    fn peer(last: u8) -> IpAddr {
        IpAddr::from([10, 0, 0, last])
    }

    #[test]
    fn peer_gets_one_line_per_second_with_the_number_of_suppressed_ones() {
        let log = LineLimit::default();
        let at = Moment::from_millis;
        assert_eq!(log.admit(peer(1), at(10_000)), Some(0));
        assert_eq!(log.admit(peer(1), at(10_500)), None);
        assert_eq!(log.admit(peer(1), at(10_999)), None);
        assert_eq!(log.admit(peer(2), at(10_999)), Some(0));
        assert_eq!(log.admit(peer(1), at(11_000)), Some(2));
    }

    #[test]
    fn the_memory_of_peers_is_bounded() {
        let log = LineLimit::default();
        for n in 0..5_000u32 {
            log.admit(IpAddr::from(n.to_be_bytes()), Moment::from_secs(1));
        }
        assert!(log.peers.lock().len() <= PEERS_MAX);
        assert_eq!(log.admit(peer(1), Moment::from_secs(3)), Some(0));
    }
}
