//! While this broker cannot reach etcd, it asks the other brokers who leads, and lets its clients go there (rule L16).

use std::sync::Arc;
use std::time::Duration;

use ketcd_base::{debug, info, warn};
use tokio_util::sync::CancellationToken;

use super::linked_brokers;
use crate::broker::context::BrokerContext;
use crate::broker::context::image_updates::ImageUpdates;
use crate::broker::context::links::PROBE_INTERVAL;
use crate::broker::peers::{BrokerRequest, Peers};
use crate::client::inter_broker::Leaders;
use crate::client::{BrokerConn, ClientError};
use crate::metadata::image::ClusterImage;
use crate::replication::IsrCheckQueue;
use crate::replication::deposed::{CorrectedImage, Outdated, PeerMetadata};
use crate::replication::links::LinkState;
use crate::types::BrokerId;

/// How often the session is checked while it is in order. No image announces that etcd is gone.
const SESSION_CHECK_INTERVAL: Duration = Duration::from_secs(3);

/// Keeps [`BrokerContext::image_for_clients`] current until `stop`.
pub async fn run(
    cx: Arc<BrokerContext>,
    peers: Arc<Peers>,
    isr_checks: Arc<IsrCheckQueue>,
    stop: CancellationToken,
) {
    let mut images = ImageUpdates::new(&cx, stop.clone());
    let mut corrector = Corrector { cx, peers, isr_checks, peer: None, used: None };
    let mut pause = None;
    while let Some(image) = images.next(pause).await {
        pause = stop.run_until_cancelled(corrector.check(&image)).await.flatten();
    }
}

struct Corrector {
    cx: Arc<BrokerContext>,
    peers: Arc<Peers>,
    isr_checks: Arc<IsrCheckQueue>,
    peer: Option<PeerMetadata>,
    used: Option<Inputs>,
}

/// What a corrected image was computed from.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Inputs {
    own_revision: i64,
    peer_revision: Option<i64>,
    is_isolated: bool,
}

impl Corrector {
    /// Returns the time until the next check, if no image arrives before.
    async fn check(&mut self, image: &ClusterImage) -> Option<Duration> {
        let others: Vec<BrokerId> = linked_brokers(&self.cx, image).map(|broker| broker.id).collect();
        let session = self.cx.metadata.session();
        let may_be_deposed = self.cx.may_be_deposed();
        if others.is_empty() || (session.reachable && !may_be_deposed) {
            self.peer = None;
            self.used = None;
            self.publish(None);
            return (!others.is_empty()).then(|| session.remaining.min(SESSION_CHECK_INTERVAL));
        }

        for id in &others {
            self.cx.links.request_probe(*id);
        }
        self.ask_newer_broker(&others, image).await;

        let is_unreachable = |id: &BrokerId| self.cx.links.to(*id).own_state() == LinkState::Broken;
        let inputs = Inputs {
            own_revision: image.revision,
            peer_revision: self.peer.as_ref().map(|peer| peer.revision),
            is_isolated: may_be_deposed && others.iter().all(is_unreachable),
        };
        if self.used.replace(inputs) != Some(inputs) {
            self.publish(CorrectedImage::new(image, self.cx.id(), self.peer.as_ref(), inputs.is_isolated));
        }
        Some(PROBE_INTERVAL)
    }

    /// Reads the leaders from the broker with the newest metadata, if that is newer than what is known here.
    async fn ask_newer_broker(&mut self, others: &[BrokerId], image: &ClusterImage) {
        let known = self.peer.as_ref().map_or(0, |peer| peer.revision).max(image.revision);
        let reports = others.iter().filter_map(|id| Some((*id, self.cx.links.report_of(*id)?)));
        let newer = reports.filter(|(_, report)| report.revision > known);
        let Some((id, report)) = newer.max_by_key(|(_, report)| report.revision) else { return };

        match self.peers.ask_broker(id, &ReadLeaders).await {
            Ok(leaders) => {
                self.peer = Some(PeerMetadata {
                    revision: report.revision,
                    is_registered: report.is_sender_registered,
                    leaders,
                });
            }
            Err(Some(error)) => debug!(broker = %id, %error, "cannot read the leaders from another broker"),
            Err(None) => {}
        }
    }

    fn publish(&self, corrected: Option<CorrectedImage>) {
        let before = self.cx.outdated();
        let now = corrected.as_ref().map(|corrected| corrected.why);
        if before.is_none() && now.is_none() {
            return;
        }

        self.cx.corrected.store(corrected.map(Arc::new));
        self.isr_checks.request_roles();
        match now {
            _ if now == before => {}
            Some(why) => warn!("{}", describe(why)),
            None => info!("this broker names the leaders of its own metadata again"),
        }
    }
}

/// For the log and the readiness probe.
pub const fn describe(why: Outdated) -> &'static str {
    match why {
        Outdated::Behind => {
            "other brokers have newer metadata: this broker sends clients to the leaders that they name"
        }
        Outdated::Deposed => {
            "the cluster goes on without this broker: it sends clients to the leaders that other brokers name"
        }
        Outdated::Isolated => {
            "this broker reaches neither etcd nor another broker: it sends its clients away"
        }
    }
}

struct ReadLeaders;

impl BrokerRequest for ReadLeaders {
    type Response = Leaders;

    async fn send(&self, peer: &mut BrokerConn) -> Result<Leaders, ClientError> {
        peer.leaders().await
    }
}
