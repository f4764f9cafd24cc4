//! While this broker cannot reach etcd, it asks the other brokers who leads, and lets its clients go there
//! (rules L16, L17).
//!
//! A majority of brokers without etcd goes on as in an outage of etcd, so its clients do not find the leaders
//! on the other side.

use std::sync::Arc;
use std::time::Duration;

use ketcd_base::types::BrokerId;
use ketcd_base::{info, warn};
use ketcd_client::inter_broker::Leaders;
use ketcd_client::{BrokerConn, ClientError};
use ketcd_metadata::SessionState;
use ketcd_metadata::image::ClusterImage;
use ketcd_replication::PartitionEvents;
use ketcd_replication::deposed::{
    CorrectedImage, EtcdOutage, OutageRound, Outdated, PeerMetadata, SessionStep, may_be_isolated,
};
use ketcd_replication::links::LinkState;
use tokio_util::sync::CancellationToken;

use super::linked_brokers;
use crate::context::BrokerContext;
use crate::context::image_updates::ImageUpdates;
use crate::context::links::PROBE_INTERVAL;
use crate::peers::{BrokerRequest, Peers};

/// How often the session is checked while it and all links are in order. No image announces that etcd is
/// gone.
const SESSION_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Keeps [`BrokerContext::image_for_clients`] current until `stop`.
pub async fn run(
    cx: Arc<BrokerContext>,
    peers: Arc<Peers>,
    partition_events: Arc<PartitionEvents>,
    stop: CancellationToken,
) {
    let mut images = ImageUpdates::new(&cx, stop.clone());
    let mut corrector =
        Corrector { cx, peers, partition_events, outage: EtcdOutage::default(), peer: None, used: None };
    let mut pause = None;
    while let Some(image) = images.next(pause).await {
        pause = stop.run_until_cancelled(corrector.check(&image)).await.flatten();
    }
}

struct Corrector {
    cx: Arc<BrokerContext>,
    peers: Arc<Peers>,
    partition_events: Arc<PartitionEvents>,
    outage: EtcdOutage,
    peer: Option<PeerMetadata>,
    used: Option<Inputs>,
}

/// What a corrected image was computed from.
#[derive(PartialEq, Eq)]
struct Inputs {
    own_revision: i64,
    peer_revision: Option<i64>,
    lost: Vec<BrokerId>,
}

impl Corrector {
    /// Returns the time until the next check, if no image arrives before.
    async fn check(&mut self, image: &ClusterImage) -> Option<Duration> {
        let others: Vec<BrokerId> = linked_brokers(&self.cx, image).map(|broker| broker.id).collect();
        let session = self.cx.metadata.session();
        let may_be_deposed = self.cx.may_be_deposed();
        if others.is_empty() || (session.reachable && !may_be_deposed) {
            self.outage = EtcdOutage::default();
            self.peer = None;
            self.used = None;
            self.publish(None);
            let has_broken_link = others.iter().any(|id| self.is_broken(*id));
            let pause =
                if has_broken_link { PROBE_INTERVAL } else { session.remaining.min(SESSION_CHECK_INTERVAL) };
            return (!others.is_empty()).then_some(pause);
        }

        for id in &others {
            self.cx.links.request_probe(*id);
        }
        if !session.reachable {
            self.resign_if_due(&session, &others, image);
        }

        let lost = self.learn_leaders(&others, image).await;
        let inputs = Inputs {
            own_revision: image.revision,
            peer_revision: self.peer.as_ref().map(|peer| peer.revision),
            lost: if may_be_deposed { lost } else { Vec::new() },
        };
        if self.used.as_ref() != Some(&inputs) {
            self.publish(CorrectedImage::new(image, self.cx.id(), self.peer.as_ref(), &inputs.lost));
            self.used = Some(inputs);
        }
        Some(PROBE_INTERVAL)
    }

    fn is_broken(&self, id: BrokerId) -> bool {
        self.cx.links.to(id).state() == LinkState::Broken
    }

    /// Learns the leaders if that is possible. Otherwise returns the brokers that may have taken over
    /// unnoticed.
    async fn learn_leaders(&mut self, others: &[BrokerId], image: &ClusterImage) -> Vec<BrokerId> {
        let (lost, reached): (Vec<_>, Vec<_>) = others.iter().partition(|id| self.is_broken(**id));
        let reports: Vec<_> = reached.iter().map(|id| self.cx.links.report_of(*id)).collect();
        if may_be_isolated(&reports, lost.len()) {
            return lost;
        }

        match self.ask_newer_broker(&reached, image).await {
            Ok(()) => Vec::new(),
            // The leaders need large packets, which a link may lose although its probes pass.
            Err(_) => others.to_vec(),
        }
    }

    fn resign_if_due(&mut self, session: &SessionState, others: &[BrokerId], image: &ClusterImage) {
        let reports: Vec<_> = others.iter().filter_map(|id| self.cx.links.report_of(*id)).collect();
        let round = OutageRound {
            is_fenced: session.fenced,
            revision: image.revision,
            reports: &reports,
            session_ttl: self.cx.broker_config().etcd.session_ttl,
        };

        let metadata = &self.cx.metadata;
        match self.outage.observe(round, self.cx.clock.moment()) {
            SessionStep::Keep => {}
            SessionStep::Resign => metadata.resign(session.broker_epoch, "only this broker has lost etcd"),
            SessionStep::ResignIfLargeRequestsFail => metadata.resign_if_large_requests_fail(),
        }
    }

    /// Reads the leaders from the broker with the newest metadata, if that is newer than what is known here.
    async fn ask_newer_broker(
        &mut self,
        others: &[BrokerId],
        image: &ClusterImage,
    ) -> Result<(), Option<ClientError>> {
        let known = self.peer.as_ref().map_or(0, |peer| peer.revision).max(image.revision);
        let reports = others.iter().filter_map(|id| Some((*id, self.cx.links.report_of(*id)?)));
        let newer = reports.filter(|(_, report)| report.revision > known);
        let Some((id, report)) = newer.max_by_key(|(_, report)| report.revision) else { return Ok(()) };

        let leaders = self.peers.ask_broker(id, &ReadLeaders).await?;
        self.peer = Some(PeerMetadata {
            revision: report.revision,
            is_registered: report.is_sender_registered,
            leaders,
        });
        Ok(())
    }

    fn publish(&self, corrected: Option<CorrectedImage>) {
        let before = self.cx.outdated();
        let now = corrected.as_ref().map(|corrected| corrected.why);
        if before.is_none() && now.is_none() {
            return;
        }

        self.cx.corrected.store(corrected.map(Arc::new));
        self.partition_events.request_roles();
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
            "this broker reaches neither etcd nor a broker that has etcd: it sends its clients away"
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
