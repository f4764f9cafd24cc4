//! Decides when a replica fetcher gives up its connection because the leader does not respond.
//!
//! A *live* worker fetches for replicas that are in sync or nearly so. Producers wait for it, so it gives up
//! early. A *copy* worker fetches large responses for replicas that are far behind, and waits as long as
//! bytes keep arriving.
//!
//! A *link* is what this broker knows about the network path to another broker, mainly from small probes. A
//! *stall* is a live fetch that has received nothing for too long. It marks the link as broken even if the
//! probes pass.

use std::time::Duration;

use ketcd_client::replica_fetch::ReplicaConnection;
use ketcd_replication::links::LinkState;
use tokio::time::Instant;

use super::{Ended, Worker};
use crate::replica_fetcher::progress::WorkerKind;

/// The tolerance for short delays. A timer that fires later than this shows that the process itself did not
/// run. On a broken link, a connection that was quiet for this long is given up.
const MOMENT: Duration = Duration::from_secs(1);

/// The deadlines of a Fetch request whose response has not arrived yet.
pub(super) struct PendingFetch {
    /// The time from which the leader's silence is counted. The arrival of a part of a response resets it.
    quiet_since: Instant,
    /// How long the leader may send nothing before the fetcher gives up the connection.
    quiet_limit: Duration,
    /// The time that is added to `quiet_limit` on a congested link, where TCP may have to repeat packets.
    extra_time: Duration,
    /// The time at which the whole response must have arrived (`replica.socket.timeout.ms`). It is `None` for
    /// a copy worker, which waits as long as bytes keep arriving.
    times_out_at: Option<Instant>,
}

impl PendingFetch {
    pub fn next_deadline(&self) -> Instant {
        let quiet_until = self.quiet_since + self.quiet_limit + self.extra_time;
        self.times_out_at.map_or(quiet_until, |at| at.min(quiet_until))
    }
}

impl Worker {
    /// Returns the deadlines for a request that was just sent, and that the leader may delay for `wait` until
    /// it has records.
    pub(super) fn pending_fetch(&self, wait: Duration) -> PendingFetch {
        let now = tokio::time::Instant::now();
        let limit = self.shared.links.response_limit;
        let timeout = self.shared.config.socket_timeout + wait;
        let is_live = self.kind == WorkerKind::Live;
        PendingFetch {
            quiet_since: now,
            quiet_limit: if is_live { limit.max(wait + limit / 2) } else { timeout },
            extra_time: Duration::ZERO,
            times_out_at: is_live.then_some(now + timeout),
        }
    }

    /// Fails with [`Ended::Silent`] if the connection must be given up because `fetch`, the oldest pending
    /// request, has waited too long. The worker calls this after a timer fires or a link changes.
    pub(super) fn check_deadlines(
        &mut self,
        fetch: &mut PendingFetch,
        connection: &ReplicaConnection,
    ) -> Result<(), Ended> {
        let now = tokio::time::Instant::now();
        // The silence does not count in two cases. After a stall, the next request gets its whole timeout, or
        // else a leader that is only very slow could never respond. And if the timer is late, this process
        // was paused, which is not the leader's fault.
        if self.stall.is_some() || now > fetch.next_deadline() + MOMENT {
            fetch.quiet_since = now;
        }
        if let Some(received_at) = connection.part_received_at() {
            fetch.quiet_since = fetch.quiet_since.max(received_at);
        }

        let link = self.shared.links.to(self.leader);
        fetch.extra_time = link.extra_time();
        let quiet_for = now.duration_since(fetch.quiet_since);
        if quiet_for >= fetch.quiet_limit + fetch.extra_time {
            self.note_stall();
            return Err(Ended::Silent);
        }

        // Give up early on a broken link. When the link is back, a new connection works long before TCP
        // retransmits the packets of the old connection.
        let is_broken = self.shared.links.has_early_reactions() && link.own_state() == LinkState::Broken;
        if fetch.times_out_at.is_some_and(|at| now >= at) || (is_broken && quiet_for >= MOMENT) {
            return Err(Ended::Silent);
        }
        Ok(())
    }

    /// Marks the link to the leader as broken until a response arrives. The probes alone would miss a link
    /// that passes small packets and drops large packets, as with a wrong MTU.
    pub(super) fn note_stall(&mut self) {
        // The silence of a copy worker's connection proves nothing: the leader may just be waiting for its
        // disk.
        if self.kind == WorkerKind::Live {
            self.stall = Some(self.shared.links.fetch_stalled(self.leader));
        }
    }
}
