//! The state of this broker's links to the others. [`crate::links`] and the fetchers write it, and whoever
//! waits for another broker asks for a probe.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ketcd_base::types::{BrokerId, Clock, Moment};
use ketcd_base::{info, warn};
use ketcd_client::reports::LinkReport;
use ketcd_replication::links::{Link, LinkState, LinkTable};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use uuid::Uuid;

/// How often a link is probed while something waits for it.
pub const PROBE_INTERVAL: Duration = Duration::from_millis(150);
/// The timeout by which health judges links while `broker.link.timeout.ms` is 0.
const TIMEOUT_FOR_HEALTH: Duration = Duration::from_secs(3);
/// A broker without etcd probes the others several times within this time.
const REPORT_AGE_MAX: Duration = Duration::from_secs(1);
/// When etcd returns, all brokers find it within this time.
const ETCD_FOUND_WITHIN: Duration = Duration::from_secs(8);

/// The links to all brokers that this one has seen.
pub struct Links {
    /// `broker.link.timeout.ms`.
    timeout: Duration,
    /// How long a broker may leave a request without any response although its host responds:
    /// `etcd.session.ttl`.
    pub response_limit: Duration,
    clock: Clock,
    table: watch::Sender<Arc<LinkTable>>,
    peers: Mutex<BTreeMap<BrokerId, Peer>>,
}

/// What the probes of a link need beside its state.
#[derive(Default)]
struct Peer {
    incarnation: Option<Uuid>,
    probe_requested: Arc<Notify>,
    is_suspected: bool,
    /// Each [`StalledFetch`] holds a reference.
    stalled_fetches: Arc<()>,
    report: Option<LinkReport>,
    /// When a report has last said that it lacks etcd.
    lacked_etcd_at: Option<Moment>,
    /// Unlike the report, this stays when the process ends.
    is_asked_to_stop: bool,
    /// Why the link broke last.
    cause: String,
}

/// Keeps a link broken for as long as it exists, also if probes pass.
pub struct StalledFetch {
    _reference: Arc<()>,
}

impl Links {
    pub fn new(timeout: Duration, response_limit: Duration, clock: Clock) -> Arc<Self> {
        Arc::new(Self {
            timeout,
            response_limit,
            clock,
            table: watch::Sender::default(),
            peers: Mutex::default(),
        })
    }

    /// Whether leaders react to broken links.
    pub const fn has_early_reactions(&self) -> bool {
        !self.timeout.is_zero()
    }

    pub fn table(&self) -> Arc<LinkTable> {
        Arc::clone(&self.table.borrow())
    }

    /// Announces the changes after which a leader may decide otherwise.
    pub fn changes(&self) -> watch::Receiver<Arc<LinkTable>> {
        self.table.subscribe()
    }

    pub fn to(&self, id: BrokerId) -> Link {
        self.table.borrow().get(&id).cloned().unwrap_or_default()
    }

    /// The last report of a broker, unless it has stopped responding.
    pub fn report_of(&self, id: BrokerId) -> Option<LinkReport> {
        self.peers.lock().get(&id)?.report
    }

    /// Returns the last report of a broker, if that broker has responded within `REPORT_AGE_MAX` plus
    /// `extra_time`.
    pub fn recent_report_of(&self, id: BrokerId, extra_time: Duration) -> Option<LinkReport> {
        let since = self.clock.moment() - (REPORT_AGE_MAX + extra_time);
        if self.to(id).has_responded_since(since) { self.report_of(id) } else { None }
    }

    /// Whether a broker lacks etcd, or has only found it again a little sooner than others.
    pub fn has_just_lacked_etcd(&self, id: BrokerId) -> bool {
        let lacked_at = self.peers.lock().get(&id).and_then(|peer| peer.lacked_etcd_at);
        lacked_at.is_some_and(|at| self.clock.moment() < at + ETCD_FOUND_WITHIN)
    }

    pub fn is_asked_to_stop(&self, id: BrokerId) -> bool {
        self.peers.lock().get(&id).is_some_and(|peer| peer.is_asked_to_stop)
    }

    pub fn cause_of_failure(&self, id: BrokerId) -> String {
        self.peers.lock().get(&id).map(|peer| peer.cause.clone()).unwrap_or_default()
    }

    /// Adds the link to a process. A new process does not inherit the failures of the last one. Returns the
    /// signal for its probes.
    pub fn add(&self, id: BrokerId, incarnation: Uuid) -> Arc<Notify> {
        let mut peers = self.peers.lock();
        let peer = peers.entry(id).or_default();
        if peer.incarnation != Some(incarnation) {
            *peer = Peer { incarnation: Some(incarnation), ..Peer::default() };

            let timeout = if self.has_early_reactions() { self.timeout } else { TIMEOUT_FOR_HEALTH };
            self.table.send_if_modified(|table| {
                let before = Arc::make_mut(table).insert(id, Link::new(timeout));
                before.is_some_and(|before| before.state() != LinkState::Up)
            });
        }
        Arc::clone(&peer.probe_requested)
    }

    /// Requests a probe from this end of a link.
    pub fn request_probe(&self, id: BrokerId) {
        if let Some(peer) = self.peers.lock().get(&id) {
            peer.probe_requested.notify_one();
        }
    }

    /// Requests probes from both ends of a link, because something waits for it.
    pub fn suspect(&self, id: BrokerId) {
        if let Some(peer) = self.peers.lock().get_mut(&id) {
            peer.is_suspected = true;
            peer.probe_requested.notify_one();
        }
    }

    /// Whether the link was suspected since the last call.
    pub fn take_suspicion(&self, id: BrokerId) -> bool {
        self.peers.lock().get_mut(&id).is_some_and(|peer| std::mem::take(&mut peer.is_suspected))
    }

    /// A broker has responded to a probe.
    pub fn responded(&self, id: BrokerId, report: Option<LinkReport>) {
        if let Some(peer) = self.peers.lock().get_mut(&id) {
            peer.report = report;
            peer.is_asked_to_stop |= report.is_some_and(|report| report.is_asked_to_stop);
            if report.is_some_and(|report| !report.has_etcd) {
                peer.lacked_etcd_at = Some(self.clock.moment());
            }

            if Arc::strong_count(&peer.stalled_fetches) > 1 {
                return;
            }
        }

        let reported = report.map_or(LinkState::Up, |report| report.state);
        if self.update(id, |link, now| link.responded(reported, now)) == Some(LinkState::Up) {
            info!(broker = %id, "the link to a broker works again");
        }
    }

    pub fn failed(&self, id: BrokerId, cause: &str) {
        let is_new = self.to(id).own_state() != LinkState::Broken;
        if let Some(peer) = self.peers.lock().get_mut(&id) {
            peer.report = None;
            if is_new {
                warn!(broker = %id, cause, "cannot reach a broker");
                cause.clone_into(&mut peer.cause);
            }
        }
        self.update(id, Link::failed);
    }

    /// A fetcher has received nothing from its leader for [`Links::response_limit`].
    pub fn fetch_stalled(&self, leader: BrokerId) -> StalledFetch {
        let reference = self.peers.lock().get(&leader).map(|peer| Arc::clone(&peer.stalled_fetches));
        self.failed(leader, &format!("its fetches received nothing for {:?}", self.response_limit));
        StalledFetch { _reference: reference.unwrap_or_default() }
    }

    /// Calls `change` with a link and the time. Returns the state of the link, if that has changed.
    pub fn update(&self, id: BrokerId, change: impl FnOnce(&mut Link, Moment)) -> Option<LinkState> {
        let mut new_state = None;
        self.table.send_if_modified(|table| {
            let last_failure = table.values().filter_map(Link::broken_at).max();
            let has_responded = |link: &Link| last_failure.is_some_and(|at| link.has_responded_since(at));
            let Some(link) = Arc::make_mut(table).get_mut(&id) else { return false };

            let before = link.clone();
            change(link, self.clock.moment());
            new_state = Some(link.state()).filter(|state| *state != before.state());
            new_state.is_some() || has_responded(link) != has_responded(&before)
        });

        if new_state == Some(LinkState::Broken) {
            // The other links show which of the two brokers is cut off.
            self.table().keys().for_each(|other| self.suspect(*other));
        }
        new_state
    }
}
