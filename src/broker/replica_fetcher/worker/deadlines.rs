//! When a fetcher gives up its connection because the leader does not respond.

use std::time::Duration;

use ketcd_client::replica_fetch::ReplicaConnection;
use ketcd_replication::links::LinkState;
use tokio::time::Instant;

use super::{Ended, Worker};
use crate::replica_fetcher::progress::WorkerKind;

/// A timer that is later than this shows that the process did not run. A connection that was quiet for longer may be lost.
const MOMENT: Duration = Duration::from_secs(1);

/// A request without a response.
pub(super) struct PendingFetch {
    /// Since when no byte has arrived, as far as is known.
    quiet_since: Instant,
    /// How long no byte may arrive.
    quiet_limit: Duration,
    /// What a full link adds to that.
    extra_time: Duration,
    /// When the whole response must be there (`replica.socket.timeout.ms`). A copy goes on for as long as bytes arrive.
    times_out_at: Option<Instant>,
}

impl PendingFetch {
    pub fn next_deadline(&self) -> Instant {
        let quiet_until = self.quiet_since + self.quiet_limit + self.extra_time;
        self.times_out_at.map_or(quiet_until, |at| at.min(quiet_until))
    }
}

impl Worker {
    /// The deadlines of a request that was just sent, and that the leader may hold for `wait`.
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

    /// Checks the oldest pending request, after a timer or a change of the links.
    pub(super) fn check_deadlines(
        &mut self,
        fetch: &mut PendingFetch,
        connection: &ReplicaConnection,
    ) -> Result<(), Ended> {
        let now = tokio::time::Instant::now();
        // After one stall the next request gets its whole time, or a leader that is only very slow could never respond.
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

        // When the link is back, a new connection works long before TCP repeats its packets on this one.
        let is_broken = self.shared.links.has_early_reactions() && link.own_state() == LinkState::Broken;
        if fetch.times_out_at.is_some_and(|at| now >= at) || (is_broken && quiet_for >= MOMENT) {
            return Err(Ended::Silent);
        }
        Ok(())
    }

    /// Marks the link to the leader as broken until a response arrives. Small probes pass where records do not, as with a wrong MTU.
    pub(super) fn note_stall(&mut self) {
        // A copy may only wait for the leader's disk.
        if self.kind == WorkerKind::Live {
            self.stall = Some(self.shared.links.fetch_stalled(self.leader));
        }
    }
}
