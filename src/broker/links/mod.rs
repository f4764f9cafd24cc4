//! Finds the links to other brokers that are broken, and what has changed while this broker cannot reach
//! etcd.
//!
//! [`probe`] tests one link, [`host`] tells a silent host from a busy one, and [`deposed`] asks other brokers
//! for the leaders. [`ketcd_replication::links`] and [`ketcd_replication::deposed`] decide.

pub mod deposed;
mod host;
mod probe;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ketcd_base::types::task;
use ketcd_client::reports::{LinkProbe, LinkReport};
use ketcd_metadata::image::{BrokerImage, ClusterImage, ReplicaEntry};
use ketcd_security::client::ClientSecurity;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use self::probe::{Prober, Target};
use super::context::BrokerContext;
use super::context::image_updates::ImageUpdates;
use super::peers::address_of;

/// Probes the links to all other brokers until `stop`.
pub async fn run(cx: Arc<BrokerContext>, security: Arc<ClientSecurity>, stop: CancellationToken) {
    let mut images = ImageUpdates::new(&cx, stop);
    let mut probers: BTreeMap<Target, AbortOnDropHandle<()>> = BTreeMap::new();
    while let Some(image) = images.next(None).await {
        let target = |broker: &BrokerImage| {
            let address = address_of(broker, cx.inter_broker_listener())?;
            Some(Target { id: broker.id, incarnation: broker.incarnation, address })
        };
        let targets: Vec<Target> = linked_brokers(&cx, &image).filter_map(target).collect();

        probers.retain(|target, _| targets.contains(target));
        for target in targets {
            probers.entry(target).or_insert_with_key(|target| {
                let prober = Prober::new(Arc::clone(&cx), Arc::clone(&security), target.clone());
                AbortOnDropHandle::new(task::spawn(prober.run()))
            });
        }
    }
}

/// The brokers that this one should reach. One that stops closes its port before its registration ends.
pub(super) fn linked_brokers<'i>(
    cx: &BrokerContext,
    image: &'i ClusterImage,
) -> impl Iterator<Item = &'i BrokerImage> {
    let me = cx.id();
    image.brokers.values().map(Arc::as_ref).filter(move |broker| broker.id != me && !broker.stopping)
}

/// Responds to the probe of another broker.
pub fn respond(cx: &BrokerContext, probe: &LinkProbe) -> LinkReport {
    if probe.asks_for_probe {
        cx.links.request_probe(probe.from);
    }

    let image = cx.image();
    let has_etcd = cx.is_etcd_reachable() && !cx.may_be_deposed();
    if let Some(entry) = probe.ended_session.map(|epoch| ReplicaEntry { id: probe.from, epoch })
        && has_etcd
        && image.is_registered(entry)
    {
        // After a failure, the next probe asks again.
        let metadata = cx.metadata.clone();
        task::spawn(async move { drop(metadata.end_session_of(entry).await) });
    }

    LinkReport {
        has_etcd,
        is_asked_to_stop: cx.is_asked_to_stop.load(Ordering::Relaxed),
        now_ms: Some(cx.clock.now_ms()),
        state: cx.links.to(probe.from).own_state(),
        revision: image.revision,
        is_sender_registered: image.brokers.contains_key(&probe.from),
    }
}
