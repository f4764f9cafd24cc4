//! Finds out which links to other brokers are broken, and who leads while this broker cannot reach etcd.
//!
//! A *link* is the network path between two brokers. A broker's lease shows that it reaches etcd, but not
//! that it reaches its followers. So each broker probes its links:
//!
//! 1. [`probe`] sends a probe over each link every 5 s, in which both ends exchange what they know of the
//!    link. It probes more often while the link is not up, or while a write (`broker/replicas/links.rs`) or a
//!    request (`broker/peers/`) waits for the other broker.
//! 2. While a probe is late, [`host`] tells a silent host from a busy process.
//! 3. The fetchers find a link on which probes pass but records do not
//!    (`broker/replica_fetcher/worker/deadlines.rs`).
//! 4. From this evidence, [`ketcd_replication::links`] decides whether the link is up, broken or recovering.
//!
//! When a link is broken, a leader removes that follower from the ISR early, or hands its leadership over
//! (rules L14, L15). That decision is in `replication/leader/links.rs`. Requests between coordinators and
//! partition leaders go through a third broker ([`crate::relay`]).
//!
//! A wrong judgement of a link costs only a change of the ISR or a hand-over. Both are ordinary etcd
//! transactions, so the safety of records written with `acks=all` does not depend on the judgement.
//!
//! A broker that has lost etcd may have been *deposed*: other brokers may have taken over its partitions, and
//! its metadata image does not show that. [`deposed`] therefore asks the other brokers who leads. With their
//! answers, [`ketcd_replication::deposed`] corrects the image that clients see, and decides which roles the
//! broker gives up (rule L16).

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
