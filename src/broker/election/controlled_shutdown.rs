//! Controlled shutdown: a broker that is asked to stop waits while its partitions need it (rule U6). On
//! Kubernetes, nothing else keeps a rolling update from stopping a broker while the node of another one is
//! dead.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ketcd_base::types::TopicPartition;
use ketcd_base::types::words::count_with_first;
use ketcd_base::{info, warn};
use ketcd_client::reports::{Message, Problem, ProblemKind};
use ketcd_metadata::MetadataError;
use ketcd_metadata::image::ClusterImage;
use ketcd_replication::members;
use ketcd_replication::stop_order::{Step, StopOrder};

use super::Elections;
use crate::context::BrokerContext;
use crate::links::linked_brokers;

/// The wait in a pod if none is configured. It leaves 10 s of Kubernetes' default grace period for the stop
/// itself.
const WAIT_IN_POD: Duration = Duration::from_secs(20);
/// Interval between two checks of the partitions.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Without etcd, each broker has the reports of all others within this time. An election in etcd is over by
/// then too.
const ALL_KNOW_WITHIN: Duration = Duration::from_secs(3);

/// Returns when this broker may stop, or after `controlled.shutdown.wait.ms`. It serves as before meanwhile.
pub async fn wait_until_safe_to_stop(elections: &Elections) {
    announce(&elections.cx);

    let keys = elections.cx.broker_config();
    let limit = keys.replication.shutdown_wait.or(keys.pod.as_ref().map(|_| WAIT_IN_POD)).unwrap_or_default();
    if limit.is_zero() || !keys.replication.controlled_shutdown || !has_replicas_to_spare(&elections.cx) {
        return;
    }

    tokio::select! {
        () = wait(elections, limit) => {}
        () = until_all_stop_without_etcd(&elections.cx) => info!(
            "all brokers were asked to stop, and none can come back without etcd: stopping"
        ),
        () = tokio::time::sleep(limit) => warn!(
            "controlled.shutdown.wait.ms has passed: stopping although writes may fail without this broker"
        ),
    }
    elections.cx.health.set(ProblemKind::Draining, None);
}

/// Makes the other brokers ask for this one's report, which says from now on that it stops.
fn announce(cx: &BrokerContext) {
    cx.is_asked_to_stop.store(true, Ordering::Relaxed);
    linked_brokers(cx, &cx.image()).for_each(|other| cx.links.suspect(other.id));
}

/// This runs beside [`wait`], whose requests to etcd stall during an outage.
async fn until_all_stop_without_etcd(cx: &BrokerContext) {
    let mut since = cx.clock.moment();
    while cx.clock.moment() < since + ALL_KNOW_WITHIN {
        tokio::time::sleep(POLL_INTERVAL).await;
        if cx.is_etcd_reachable()
            || !linked_brokers(cx, &cx.image()).all(|other| cx.links.is_asked_to_stop(other.id))
        {
            since = cx.clock.moment();
        }
    }
}

async fn wait(elections: &Elections, limit: Duration) {
    let cx = &elections.cx;
    let mut order = StopOrder::new(cx.id(), &cx.image());
    let begun = cx.clock.moment();
    let mut was_needed = false;
    loop {
        let needed = match order.next(&cx.image(), cx.clock.moment() - begun) {
            Step::StopNow => return info!("all brokers were asked to stop, and none comes back: stopping"),
            Step::Wait => needed_by(cx, &cx.image()),
            Step::StopIfSafe => match try_to_leave(elections).await {
                None if was_needed => return info!("the other brokers can go on without this one"),
                None => return,
                needed => needed,
            },
        };
        was_needed |= needed.is_some();
        cx.health.set(ProblemKind::Draining, needed.map(|needed| needed.problem(limit)));

        if cx.image().brokers.get(&cx.id()).is_some_and(|live| !live.waits_to_stop) {
            // After a failure the next round tries again. Until then, other brokers only wait longer than
            // they have to.
            drop(cx.metadata.set_waits_to_stop().await);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Whether waiting can help any partition of this broker.
fn has_replicas_to_spare(cx: &BrokerContext) -> bool {
    let image = cx.image();
    image.partitions().any(|(topic, _, state)| {
        let min = || cx.election_rules(&image, topic).min_insync_replicas;
        state.replicas.contains(&cx.id()) && members::has_replicas_to_spare(state, min())
    })
}

/// Why this broker cannot stop yet.
struct StillNeeded {
    partitions: usize,
    cause: String,
}

impl StillNeeded {
    fn problem(&self, limit: Duration) -> Problem {
        Message {
            fact: &format!("it was asked to stop, but {}", self.cause),
            consequence: &format!("it waits at most {} s", limit.as_secs()),
            repair: "start the broker or the etcd that it waits for, or send a second signal to stop it \
                at once",
        }
        .of(ProblemKind::Draining, self.partitions)
    }
}

/// Announces that this broker stops, unless it is still needed.
async fn try_to_leave(elections: &Elections) -> Option<StillNeeded> {
    loop {
        let image = elections.cx.image();
        if let Some(needed) = needed_by(&elections.cx, &image) {
            return Some(needed);
        }
        let _locked = elections.flags.lock().await;
        match elections.cx.metadata.stop_if_brokers_are_as_in(Arc::clone(&image)).await {
            Ok(false) => {}
            // Without a registration, no partition counts on this broker.
            Ok(true) | Err(MetadataError::NotFound { .. }) => {
                elections.leaving.store(true, Ordering::Release);
                return None;
            }
            Err(error) => {
                let cause = format!("no other broker can take over without etcd: {error}");
                return Some(StillNeeded { partitions: 1, cause });
            }
        }
    }
}

fn needed_by(cx: &BrokerContext, image: &ClusterImage) -> Option<StillNeeded> {
    let mut needing = image.partitions().filter(|(topic, _, state)| {
        members::needs(image, state, cx.id(), cx.election_rules(image, topic).min_insync_replicas)
    });
    let (topic, index, state) = needing.next()?;
    let first = TopicPartition::new(topic.name.clone(), index);
    let partitions = 1 + needing.count();

    let serving: Vec<_> = members::serving(image, state).collect();
    let missing =
        state.replicas.iter().filter(|id| **id != cx.id() && !serving.contains(id)).map(ToString::to_string);
    let cause = format!(
        "{} would have fewer than min.insync.replicas in sync without it. That partition waits for broker {}",
        count_with_first(partitions, "partition", first),
        missing.collect::<Vec<_>>().join(" or ")
    );
    Some(StillNeeded { partitions, cause })
}
