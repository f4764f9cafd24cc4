//! A model of the probes between brokers, and of the questions of a broker that has lost etcd. It uses no
//! random numbers.

use std::sync::Arc;

use ketcd_base::types::{BrokerId, Moment};
use ketcd_client::inter_broker::{Leaders, PartitionLeader};
use ketcd_client::reports::LinkReport;
use ketcd_replication::deposed::{
    CorrectedImage, EtcdOutage, OutageRound, PeerMetadata, SessionStep, may_be_isolated,
};
use ketcd_replication::election::leader_now;
use ketcd_replication::links::{Link, LinkState};

use super::World;
use crate::duration;
use crate::etcd::TTL;
use crate::process::{LINK_TIMEOUT, Process, Session};

impl World {
    /// Switches the reactions to broken links on.
    pub const fn with_probes(mut self) -> Self {
        self.has_probes = true;
        self
    }

    /// Runs one round of probes on a host.
    pub(super) fn probe_links(&mut self, host: BrokerId) {
        let process = self.process(host.get());
        let others: Vec<BrokerId> =
            process.image.brokers.keys().copied().filter(|id| *id != process.id).collect();
        for other in &others {
            self.probe(host, *other);
        }

        let corrected = self.corrected_image(host, &others);
        self.process_mut(host.get()).corrected = corrected;
        self.resign_if_due(host, &others);
    }

    fn resign_if_due(&mut self, host: BrokerId, others: &[BrokerId]) {
        let now = self.now;
        let reports: Vec<LinkReport> = others.iter().filter_map(|id| self.report_of(*id, host)).collect();

        let process = self.process_mut(host.get());
        let Some(lease) = process.held().map(|held| held.lease) else { return };
        if now <= process.deadline {
            process.outage = EtcdOutage::default();
            return;
        }

        let round = OutageRound {
            is_fenced: true,
            revision: process.image.revision,
            reports: &reports,
            session_ttl: duration(TTL),
        };
        if process.outage.observe(round, Moment::from_millis(now)) == SessionStep::Resign {
            process.session = Session::Away { next_at: now };
            self.etcd.end_lease(lease);
            self.etcd_has_written(None);
        }
    }

    /// The process on the host `to`, if packets pass in both directions.
    fn reached(&self, from: BrokerId, to: BrokerId) -> Option<&Process> {
        let is_cut = self.net.cut.contains(&(from, to)) || self.net.cut.contains(&(to, from));
        if is_cut { None } else { self.nodes[&to].process.as_ref() }
    }

    fn report_of(&self, other: BrokerId, asking: BrokerId) -> Option<LinkReport> {
        let other = self.reached(asking, other)?;
        Some(LinkReport {
            is_asked_to_stop: false,
            now_ms: None,
            state: other.links.get(&asking).map_or(LinkState::Up, Link::own_state),
            revision: other.image.revision,
            is_sender_registered: other.image.brokers.contains_key(&asking),
            has_etcd: !self.etcd.down && !other.is_fenced(self.now),
        })
    }

    fn probe(&mut self, from: BrokerId, to: BrokerId) {
        let now = self.now;
        let is_paused = self.nodes[&to].paused;
        let reported = self.report_of(to, from).map(|report| report.state);

        let process = self.process_mut(from.get());
        let link =
            Arc::make_mut(&mut process.links).entry(to).or_insert_with(|| Link::new(duration(LINK_TIMEOUT)));
        if let Some(reported) = reported {
            process.silent_since.remove(&to);
            if !is_paused {
                link.responded(reported, Moment::from_millis(now));
            }
        } else {
            let since = *process.silent_since.entry(to).or_insert(now);
            if duration(now - since) >= link.silence_limit(Moment::from_millis(now)) {
                link.failed(Moment::from_millis(now));
            }
        }
    }

    fn corrected_image(&self, host: BrokerId, others: &[BrokerId]) -> Option<CorrectedImage> {
        let process = self.process(host.get());
        if !process.is_fenced(self.now) || others.is_empty() {
            return None;
        }

        let reached = others.iter().filter_map(|id| self.reached(host, *id));
        let peer =
            reached.max_by_key(|other| other.image.revision).map(|other| metadata_of(other, process.id));
        let (lost, reached): (Vec<_>, Vec<_>) =
            others.iter().partition(|id| process.links[id].state() == LinkState::Broken);
        let reports: Vec<_> = reached.iter().map(|id| self.report_of(*id, host)).collect();
        let lost = if may_be_isolated(&reports, lost.len()) { lost } else { Vec::new() };
        CorrectedImage::new(&process.image, process.id, peer.as_ref(), &lost)
    }
}

fn metadata_of(other: &Process, asking: BrokerId) -> PeerMetadata {
    let image = &other.image;
    let partitions = image.partitions().map(|(topic, partition, state)| PartitionLeader {
        topic: topic.id,
        partition,
        leader: leader_now(image, state),
        epoch: state.leader_epoch,
    });
    PeerMetadata {
        revision: image.revision,
        is_registered: image.brokers.contains_key(&asking),
        leaders: Leaders {
            cluster_id: image.cluster_id.to_string(),
            controller: None,
            partitions: partitions.collect(),
        },
    }
}
