//! Detects a watch that no longer delivers, for example because its server has stopped applying changes: such
//! a server still keeps connections open and reports its last revision. A quiet watch looks the same, so etcd
//! is then asked for its revision.

use std::time::Duration;

use ketcd_base::types::Backoff;
use tokio::time::{Instant, sleep};

use super::RETRY;
use super::error::WatchError;
use crate::context::EtcdContext;
use crate::etcd::call_error::CallError;
use crate::etcd::client::Connection;
use crate::image::apply::{Change, KeyEvent};
use crate::keys::Key;

/// How long a watch may deliver nothing new although etcd has newer revisions.
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// How that time grows while one watch after the other fails.
const SILENCE_BACKOFF: Backoff = Backoff::new(SILENCE_MAX, Duration::from_secs(24));
/// How long a watch is quiet before etcd is asked for its revision. The read takes the place of the
/// connection's ping.
pub(super) const QUIET_MAX: Duration = Duration::from_secs(5);

/// The limit for [`Delivery::is_stuck`]. It grows with the failures, because the missing events may be too
/// many for a slow link.
pub(super) fn silence_limit(response_time: Duration, failures: u32) -> Duration {
    SILENCE_BACKOFF.after(failures.saturating_add(1)) + response_time
}

/// Asks for etcd's revision on the connection of a watch; `None` if etcd refuses to tell.
///
/// Errors: why the connection is dead. A timeout does not show that, because etcd may be slow; the response
/// to a later request on another connection does.
pub(super) async fn ask_revision(
    context: &EtcdContext,
    connection: &Connection,
) -> Result<Option<i64>, WatchError> {
    let connector = &context.connector;
    let key = context.keys.bytes(&Key::Cluster);
    let overtaken = async {
        connector.response_time().until_timeout(Instant::now()).await;
        connector.failed(connection.generation);
        while connector.read(key.clone()).await.is_err() {
            sleep(RETRY).await;
        }
    };

    let response = tokio::select! {
        biased;
        response = connector.revision_on(connection, key.clone()) => response,
        () = overtaken => return Err(WatchError::DeadConnection),
    };
    match response {
        Ok(revision) => Ok(Some(revision)),
        Err(error) if error.is_unresponsive() => Err(error.into()),
        // The auth token may have expired, which does not end a watch. This read logs in again.
        Err(_) => Ok(connector.read(key.clone()).await.ok().map(|(_, revision)| revision)),
    }
}

/// Fails if `events` delete keys while etcd serves no request. An etcd that receives no packets, or refuses
/// the brokers' user, expires all leases and still sends those deletions. No broker could win an election, so
/// this one keeps its roles as in any outage. The next watch delivers the events again.
pub(super) async fn confirm_deletions(context: &EtcdContext, events: &[KeyEvent]) -> Result<(), WatchError> {
    let has_deletions = events.iter().any(|event| event.change == Change::Delete);
    if !has_deletions || context.session.check_reachable().is_ok() {
        return Ok(());
    }

    match context.connector.read(context.keys.bytes(&Key::Cluster)).await {
        Err(error) if error.is_unresponsive() => Err(error.into()),
        Err(refusal @ CallError::Operator(_)) => Err(refusal.into()),
        _ => Ok(()),
    }
}

/// What one watch has delivered.
pub(super) struct Delivery {
    /// The watch has delivered all events up to this revision.
    revision: i64,
    /// Since when a newer revision is missing.
    missing_since: Option<Instant>,
}

impl Delivery {
    /// A watch for the events after `revision`.
    pub const fn after(revision: i64) -> Self {
        Self { revision, missing_since: None }
    }

    /// Notes that the events up to `revision` were delivered.
    pub const fn received(&mut self, revision: i64) {
        if revision > self.revision {
            *self = Self::after(revision);
        }
    }

    /// Whether events up to `confirmed`, a revision that etcd has reached, may be missing.
    pub const fn is_behind(&self, confirmed: i64) -> bool {
        self.revision < confirmed
    }

    /// Whether the watch is behind `confirmed` and has delivered nothing new for `limit`.
    pub fn is_stuck(&mut self, confirmed: i64, now: Instant, limit: Duration) -> bool {
        if !self.is_behind(confirmed) {
            self.missing_since = None;
            return false;
        }
        now.duration_since(*self.missing_since.get_or_insert(now)) >= limit
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn watch_is_stuck_if_it_delivers_nothing_new_although_etcd_has_newer_revisions() {
        let start = Instant::now();
        let after = |seconds| start + Duration::from_secs(seconds);
        let mut delivery = Delivery::after(5);
        assert!(
            !delivery.is_stuck(5, start, SILENCE_MAX) && !delivery.is_stuck(5, after(100), SILENCE_MAX),
            "nothing is missing"
        );
        assert!(!delivery.is_stuck(9, after(101), SILENCE_MAX));
        assert!(!delivery.is_stuck(9, after(103), SILENCE_MAX));
        // A server that no longer applies changes reports its old revision.
        delivery.received(5);
        assert!(delivery.is_stuck(9, after(104), SILENCE_MAX));
        // A slow one delivers something.
        delivery.received(7);
        assert!(!delivery.is_stuck(9, after(105), SILENCE_MAX));
        assert!(!delivery.is_stuck(9, after(107), SILENCE_MAX));
        delivery.received(9);
        assert!(!delivery.is_stuck(9, after(200), SILENCE_MAX));
    }
}
