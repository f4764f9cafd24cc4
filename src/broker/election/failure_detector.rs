//! The failure detector. It finds dead broker processes before their lease in etcd ends: a process is dead if
//! its connections close *and* its port refuses new ones.
//!
//! Every broker keeps one idle connection to each of the next [`WATCHED_MAX`] live brokers in the ring of
//! ids. In a cluster of any size, each broker is therefore watched by as many others as it watches. A timeout
//! proves nothing: a silent host stays registered until its lease ends. A refusal at a remembered
//! address proves nothing either, because the name may have another one now. A wrong decision costs the
//! deposed broker a new registration, nothing else.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ketcd_base::telemetry::events;
use ketcd_base::types::{BrokerId, TopicId, task};
use ketcd_base::{debug, warn};
use ketcd_client::{BrokerConn, ClientError};
use ketcd_metadata::image::{BrokerImage, ClusterImage, ReplicaEntry};
use ketcd_security::client::ClientSecurity;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::Elections;
use super::suspected::{AbsentBrokers, HOLD_MAX};
use crate::context::image_updates::ImageUpdates;
use crate::peers::address_of;

/// Most brokers that one broker watches.
const WATCHED_MAX: usize = 8;
/// How long a connection may take to be made.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Time until a broker that could not be reached is tried again.
const RETRY: Duration = Duration::from_secs(1);
/// Most probes of a port after a connection closed: a dying process may close its connections before its
/// port.
const PROBES: u32 = 20;
/// Pause between two probes.
const PROBE_PAUSE: Duration = Duration::from_millis(5);
/// Most attempts to end the session of a dead broker in etcd, and the pause between them.
const END_TRIES: u32 = 20;
const END_PAUSE: Duration = Duration::from_millis(250);
/// Client id of these connections.
const CLIENT_ID: &str = "ketcd-evidence";
/// How long a response that names a leader waits for that leader to respond to a check. A dead process is
/// detected within this time.
const CHECK_TIMEOUT: Duration = Duration::from_millis(20);
/// Most checks that wait for one broker. Further requests do not wait.
const CHECKS_MAX: usize = 1_024;
/// Time limit of a check on the connection. It is long because a paused process responds when it continues,
/// and only a closed connection proves a failure.
const NO_LIMIT: Duration = Duration::from_secs(86_400);
/// How long clients still get the address of a dead broker, unless the session timeout is shorter.
const LISTED_MAX: Duration = Duration::from_secs(5);

/// Brokers that are dead or may be. Shared with the request handlers.
#[derive(Debug, Default)]
pub(super) struct FailureDetector {
    absent: Mutex<AbsentBrokers>,
    /// Notified when a broker is suspected or cleared.
    changed: watch::Sender<()>,
    /// Channels to the tasks that watch other brokers. A check gets a value if the broker responds, and a
    /// closed channel if its connection ends.
    checks: Mutex<BTreeMap<ReplicaEntry, mpsc::Sender<oneshot::Sender<()>>>>,
}

impl FailureDetector {
    fn suspect(&self, entry: ReplicaEntry) {
        self.absent.lock().suspect(entry);
        self.changed.send_replace(());
    }

    fn clear(&self, entry: ReplicaEntry) {
        self.absent.lock().clear(entry);
        self.changed.send_replace(());
    }

    /// Checks whether a watched broker is alive. Returns when it responds, is suspected, or does not respond
    /// in time.
    async fn check_broker(&self, entry: ReplicaEntry) {
        let (check, response) = oneshot::channel();
        let asked = self.checks.lock().get(&entry).is_some_and(|to| to.try_send(check).is_ok());
        if asked {
            let _ = tokio::time::timeout(CHECK_TIMEOUT, response).await;
        }
    }
}

/// A watched broker registration and its address.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Watched {
    entry: ReplicaEntry,
    address: String,
}

/// Watches other brokers until `stop`.
pub async fn run(elections: Arc<Elections>, stop: CancellationToken) {
    let mut images = ImageUpdates::new(&elections.cx, stop);
    let mut watches: BTreeMap<Watched, AbortOnDropHandle<()>> = BTreeMap::new();
    while let Some(image) = images.next(None).await {
        // This notes the time at which brokers have left the image.
        drop(elections.absent_brokers());

        let wanted = neighbours(&image, elections.cx.id(), elections.cx.inter_broker_listener());
        watches.retain(|watched, _| wanted.contains(watched));
        for watched in wanted {
            let begin = |watched: &Watched| {
                AbortOnDropHandle::new(task::spawn(watch(Arc::clone(&elections), watched.clone())))
            };
            watches.entry(watched).or_insert_with_key(begin);
        }
    }
}

/// Returns the brokers that `me` watches: the next ones in the ring of live ids.
fn neighbours(image: &ClusterImage, me: BrokerId, listener: Option<&str>) -> Vec<Watched> {
    let ring = image.brokers.range(me..).chain(image.brokers.range(..me));
    let others = ring.map(|(_, broker)| broker).filter(|broker| broker.id != me).take(WATCHED_MAX);
    let watched = others.filter_map(|broker| {
        let entry = ReplicaEntry { id: broker.id, epoch: broker.epoch };
        Some(Watched { entry, address: address_of(broker, listener)? })
    });
    watched.collect()
}

/// Watches one broker registration for as long as the image contains it.
async fn watch(elections: Arc<Elections>, watched: Watched) {
    let detector = &elections.detector;
    let security = &elections.peers.security;
    let mut connected = None;
    loop {
        let peer = match connected.take() {
            Some(peer) => Ok(peer),
            None => BrokerConn::connect_to_peer(security, &watched.address, CLIENT_ID, CONNECT_TIMEOUT).await,
        };

        if let Ok(peer) = peer
            && let ClientError::Closed { .. } = watch_connection(detector, watched.entry, peer).await
        {
            match probe(security, &watched.address).await {
                Ok(peer) => {
                    connected = Some(peer);
                    continue;
                }
                // This needs a separate task, because the current one ends as soon as the image shows that
                // the session ended.
                Err(ClientError::Refused { .. }) => {
                    let ended = task::spawn(end_dead_session(Arc::clone(&elections), watched.clone()));
                    let _ = ended.await;
                }
                Err(_) => detector.clear(watched.entry),
            }
        }

        // Without an established connection before it, a refusal proves nothing: the port may belong to
        // another process, or not be open yet.
        tokio::time::sleep(RETRY).await;
    }
}

/// Sends the requested checks to the broker until the connection ends. The broker is marked as suspected
/// before the waiting requests continue.
async fn watch_connection(
    detector: &FailureDetector,
    entry: ReplicaEntry,
    mut peer: BrokerConn,
) -> ClientError {
    detector.clear(entry);
    let (checks, mut asked) = mpsc::channel(CHECKS_MAX);
    {
        let mut open = detector.checks.lock();
        open.retain(|_, to| !to.is_closed());
        open.insert(entry, checks);
    }

    let mut waiting = Vec::new();
    let error = loop {
        tokio::select! {
            biased;
            error = peer.closed() => break error,
            Some(check) = asked.recv() => waiting.push(check),
        }
        while let Ok(check) = asked.try_recv() {
            waiting.push(check);
        }

        match peer.is_reachable(NO_LIMIT).await {
            Ok(()) => {
                for check in waiting.drain(..) {
                    // The receiver may have stopped waiting.
                    let _ = check.send(());
                }
            }
            Err(error) => break error,
        }
    };

    if let ClientError::Closed { .. } = error {
        detector.suspect(entry);
    }
    detector.checks.lock().remove(&entry);
    error
}

/// Tries to connect again to a broker whose connection closed. [`ClientError::Refused`]: its process is dead.
/// Other errors say nothing.
async fn probe(security: &ClientSecurity, address: &str) -> Result<BrokerConn, ClientError> {
    for _ in 1..PROBES {
        match BrokerConn::probe(security, address, CLIENT_ID, CONNECT_TIMEOUT).await {
            // Accepted by a port that is about to close, or by a server at its connection limit.
            Err(ClientError::Closed { .. }) => tokio::time::sleep(PROBE_PAUSE).await,
            probed => return probed,
        }
    }
    BrokerConn::probe(security, address, CLIENT_ID, CONNECT_TIMEOUT).await
}

/// Ends the session of a dead broker, unless it has ended already or the broker is in a controlled shutdown.
async fn end_dead_session(elections: Arc<Elections>, watched: Watched) {
    let entry = watched.entry;
    for _ in 0..END_TRIES {
        let image = elections.cx.image();
        // A broker in a controlled shutdown has handed over its leaderships, and ends its session itself
        // after it closed its logs.
        let stops = image.brokers.get(&entry.id).is_none_or(|live| live.stopping);
        if stops || !image.is_registered(entry) || elections.is_leaving() {
            return;
        }

        if !elections.cx.metadata.is_fenced() {
            match elections.cx.metadata.end_session_of(entry).await {
                Ok(true) => {
                    events::SESSIONS_ENDED.count();
                    warn!(
                        dead = %entry.id, broker_epoch = %entry.epoch, address = watched.address,
                        "broker is dead: its connection closed and its port refuses connections; its lease \
                         in etcd is revoked"
                    );
                    return;
                }
                Ok(false) => return,
                Err(error) => debug!(%error, dead = %entry.id, "session of a dead broker is not ended"),
            }
        }
        tokio::time::sleep(END_PAUSE).await;
    }
}

impl Elections {
    /// Applies the newest image and returns the brokers that are dead or may be.
    fn absent_brokers(&self) -> AbsentBrokers {
        let mut absent = self.detector.absent.lock();
        let kept = LISTED_MAX.min(self.cx.broker_config().etcd.session_ttl);
        // The image is read under the lock, so that images are applied in order.
        absent.observe(&self.cx.image(), self.cx.clock.moment(), kept);
        absent.clone()
    }

    /// Number of other brokers to which this one has an open connection, so that it detects their failure
    /// immediately.
    pub fn watched_brokers(&self) -> usize {
        self.detector.checks.lock().values().filter(|checks| !checks.is_closed()).count()
    }

    /// Brokers that died recently. Clients still get their addresses.
    pub fn brokers_that_died(&self) -> Vec<Arc<BrokerImage>> {
        self.absent_brokers().died().cloned().collect()
    }

    /// Other brokers that lead partitions of `topics` (`None`: all topics) and could be replaced. Any of them
    /// may just have died.
    pub fn replaceable_leaders(&self, topics: Option<&[TopicId]>) -> Vec<ReplicaEntry> {
        self.absent_brokers().replaceable_leaders(topics, self.cx.id()).into_iter().collect()
    }

    /// Waits while a leader of `topics` is dead or may be and its successor is being elected. Then the image
    /// names the new leader. `leaders` are the brokers to check. Waits at most [`HOLD_MAX`].
    pub async fn until_leaders_are_known(&self, topics: Option<&[TopicId]>, leaders: Vec<ReplicaEntry>) {
        let detector = &self.detector;
        let begun = self.cx.clock.moment();
        let mut images = self.cx.metadata.images();
        let mut changed = detector.changed.subscribe();
        join_all(leaders.into_iter().map(|leader| detector.check_broker(leader))).await;

        let mut held = false;
        loop {
            images.mark_unchanged();
            changed.mark_unchanged();
            let waited = self.cx.clock.moment() - begun;
            let reachable = self.cx.is_etcd_reachable();
            if !self.absent_brokers().is_held(topics, waited, reachable) {
                break;
            }

            held = true;
            tokio::select! {
                changed = images.changed() => if changed.is_err() { return },
                _ = changed.changed() => {}
                () = tokio::time::sleep(HOLD_MAX.saturating_sub(waited)) => {}
            }
        }

        if held {
            // If this broker is the new leader, it can then serve the client's next request.
            let left = HOLD_MAX.saturating_sub(self.cx.clock.moment() - begun);
            let _ = self.cx.wait_until_applied(self.cx.image().revision, left).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use ketcd_base::types::BrokerEpoch;
    use ketcd_metadata::image::{BrokerImage, Endpoint};
    use support::Ports;

    use super::*;

    fn broker(id: i32, endpoints: &[(&str, &str, u16)]) -> Arc<BrokerImage> {
        let endpoint = |(listener, host, port): &(&str, &str, u16)| Endpoint {
            listener: (*listener).into(),
            host: (*host).into(),
            port: *port,
            security_protocol: "PLAINTEXT".into(),
        };
        Arc::new(BrokerImage {
            endpoints: endpoints.iter().map(endpoint).collect(),
            ..BrokerImage::of(BrokerId(id), BrokerEpoch(1))
        })
    }

    #[test]
    fn each_broker_is_watched_by_as_many_brokers_as_it_watches() {
        let mut image = ClusterImage::default();
        for id in 0..30 {
            image.brokers.insert(BrokerId(id * 7), broker(id * 7, &[("PLAINTEXT", "h", 1)]));
        }
        let mut watched: BTreeMap<BrokerId, usize> = BTreeMap::new();
        for id in image.brokers.keys() {
            let chosen = neighbours(&image, *id, None);
            assert_eq!(chosen.len(), WATCHED_MAX);
            for other in chosen {
                assert_ne!(other.entry.id, *id);
                *watched.entry(other.entry.id).or_default() += 1;
            }
        }
        assert!(watched.len() == 30 && watched.values().all(|by| *by == WATCHED_MAX), "{watched:?}");
        // In a small cluster every broker watches all others.
        image.brokers = image.brokers.into_iter().filter(|(id, _)| id.get() < 21).collect();
        assert_eq!(neighbours(&image, BrokerId(7), None).len(), 2);
        image.brokers = image.brokers.into_iter().filter(|(id, _)| id.get() < 7).collect();
        assert_eq!(neighbours(&image, BrokerId(0), None), []);
    }

    #[test]
    fn address_is_that_of_inter_broker_listener_or_else_of_first_listener() {
        let both = broker(1, &[("PUBLIC", "a.example", 9092), ("REPLICATION", "::1", 9093)]);
        assert_eq!(address_of(&both, Some("replication")).as_deref(), Some("[::1]:9093"));
        assert_eq!(address_of(&both, Some("OTHER")), None, "only the end of its lease shows its death");
        assert_eq!(address_of(&both, None).as_deref(), Some("a.example:9092"));
        assert_eq!(address_of(&broker(1, &[]), None), None);
    }

    #[tokio::test]
    async fn port_that_refuses_is_distinguished_from_port_that_accepts_and_closes() {
        // No process listens: refused at once.
        let port = Ports::reserve();
        let address = port.address();
        assert!(matches!(
            probe(&ClientSecurity::default(), &address).await,
            Err(ClientError::Refused { .. })
        ));
        // A port that accepts connections and closes them is neither dead nor alive.
        let listener = tokio::net::TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let closing = tokio::spawn(async move {
            loop {
                drop(listener.accept().await);
            }
        });
        let probed = probe(&ClientSecurity::default(), &address).await;
        assert!(!matches!(probed, Ok(_) | Err(ClientError::Refused { .. })), "{probed:?}");
        closing.abort();
    }

    #[tokio::test]
    async fn port_that_closes_connections_before_it_stops_listening_is_detected_as_dead() {
        let port = Ports::reserve();
        let listener = tokio::net::TcpListener::bind(port.address()).await.unwrap();
        let address = port.address();
        let dying = tokio::spawn(async move {
            for _ in 0..3 {
                drop(listener.accept().await);
            }
        });
        assert!(matches!(
            probe(&ClientSecurity::default(), &address).await,
            Err(ClientError::Refused { .. })
        ));
        dying.await.unwrap();
    }
}
