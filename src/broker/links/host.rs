//! Tells a silent host from a busy broker while a probe is late, by opening a connection in each
//! [`PROBE_INTERVAL`].
//!
//! The kernel accepts a connection also for a process that gets no CPU time. Each attempt is a new packet, so
//! a full link must lose all of them, whereas TCP repeats a request only three times in that time. Silence is
//! counted in attempts, not by the clock: a pause of this process is no failure of the other one.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use ketcd_base::net;
use ketcd_base::types::BrokerId;

use crate::context::BrokerContext;
use crate::context::links::PROBE_INTERVAL;

/// A shorter outage is the loss of single packets, which every full link has.
const OUTAGE_MIN: Duration = PROBE_INTERVAL.saturating_mul(3);

/// The connections that accompany one probe.
pub(super) struct HostCheck {
    cx: Arc<BrokerContext>,
    id: BrokerId,
    address: Arc<str>,
    /// Each returns the time after which the host has accepted the connection.
    attempts: FuturesUnordered<BoxFuture<'static, Option<Duration>>>,
    silent_for: Duration,
}

impl HostCheck {
    pub fn new(cx: Arc<BrokerContext>, id: BrokerId, address: &str) -> Self {
        Self {
            cx,
            id,
            address: address.into(),
            attempts: FuturesUnordered::new(),
            silent_for: Duration::ZERO,
        }
    }

    /// Returns when the host has accepted no connection for the limit of its link. Cancel safe.
    pub async fn until_silent(&mut self) {
        while self.responds().await {}
    }

    /// The probe has its response. If that was late, finds out whether packets were lost or delayed.
    pub async fn finish(mut self) {
        if self.attempts.is_empty() {
            self.note_response(Duration::ZERO);
        } else {
            self.responds().await;
        }
    }

    async fn responds(&mut self) -> bool {
        let limit = self.cx.links.to(self.id).silence_limit(self.cx.clock.moment()).max(OUTAGE_MIN);
        while self.silent_for < limit {
            let accepted = self.wait_one_interval().await;
            self.connect(limit);

            if let Some(first) = accepted {
                // TCP may have repeated the packet of that attempt. The next one shows the true round trip.
                let next = self.wait_one_interval().await;
                self.note_response(first.min(next.unwrap_or(first)));
                return true;
            }
            self.silent_for += PROBE_INTERVAL;
        }
        false
    }

    fn connect(&self, limit: Duration) {
        let address = Arc::clone(&self.address);
        let clock = self.cx.clock.clone();
        self.attempts.push(Box::pin(async move {
            let begun = clock.moment();
            net::connect(&address, limit).await.ok()?;
            Some(clock.moment() - begun)
        }));
    }

    /// Returns the shortest round trip of the attempts that succeed meanwhile.
    async fn wait_one_interval(&mut self) -> Option<Duration> {
        let mut interval = std::pin::pin!(tokio::time::sleep(PROBE_INTERVAL));
        let mut round_trips = Vec::new();
        loop {
            tokio::select! {
                biased;
                Some(accepted) = self.attempts.next() => round_trips.extend(accepted),
                () = &mut interval => return round_trips.into_iter().min(),
            }
        }
    }

    fn note_response(&mut self, round_trip: Duration) {
        self.attempts.clear();
        let lost_for = std::mem::take(&mut self.silent_for).saturating_sub(round_trip);
        let outage = if lost_for < OUTAGE_MIN { Duration::ZERO } else { lost_for };
        self.cx.links.update(self.id, |link, now| link.host_responded(round_trip, outage, now));
    }
}
