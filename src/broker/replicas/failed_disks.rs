//! Takes a replica offline when its disk or its log fails, as soon as other replicas can serve its partition,
//! and brings it back online when the failure has ended (rule B5). A log that is full, hangs or cannot be
//! written may still be readable, so it stays online if no other replica can take over.
//!
//! This task also lists two kinds of log directories in the broker's registration in etcd, so that they get
//! no new replicas: the directories that accept no records, and the directories that an operator has
//! cordoned.

use std::sync::Arc;
use std::time::Duration;

use ketcd_base::types::task;
use ketcd_base::{debug, info, warn};
use ketcd_log::LogHealth;
use ketcd_metadata::Directories;
use ketcd_metadata::image::{ClusterImage, ReplicaEntry, TopicImage};
use ketcd_replication::Partition;
use ketcd_replication::offline::{self, Decision, OfflineReason, Stage};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::context::BrokerContext;

/// The interval of the checks while replicas are failing. By the next check, other replicas may be able to
/// take over, or the logs may work again.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Takes the replicas of this broker offline and back online, until `stop`.
pub async fn run(cx: Arc<BrokerContext>, stop: CancellationToken) {
    let mut known = Vec::new();
    let mut announced = registered(&cx);
    loop {
        let any_fails = check_replicas(&cx);
        let offline = cx.log_dirs.offline();
        if offline != known {
            report(&offline);
            known.clone_from(&offline);
        }
        let directories = Directories { offline, cordoned: cx.log_dirs.cordoned() };
        let announcing = Some(&directories) != announced.as_ref();
        if announcing {
            match cx.metadata.set_directories(directories.clone()).await {
                Ok(_) => announced = Some(directories),
                Err(cause) => {
                    // The broker's next registration would carry the state that has just failed. So the state
                    // must be sent again even if the directories return to what was last announced.
                    announced = None;
                    debug!(%cause, "the state of the log directories cannot be registered, retrying");
                }
            }
        }
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            () = cx.log_dirs.health_changed() => {}
            () = tokio::time::sleep(POLL_INTERVAL), if any_fails || announcing => {}
        }
    }
}

/// The directories that this broker's registration lists, if it has one.
fn registered(cx: &BrokerContext) -> Option<Directories> {
    let image = cx.image();
    let me = image.brokers.get(&cx.id())?;
    Some(Directories { offline: me.offline_directories.clone(), cordoned: me.cordoned_directories.clone() })
}

fn report(directories: &[Uuid]) {
    if directories.is_empty() {
        info!("all log directories take records again");
    } else {
        warn!(
            ?directories,
            "log directories take no records: other brokers lead their partitions where possible"
        );
    }
}

/// Takes failing replicas offline, and working ones back online. Returns whether any replica fails.
fn check_replicas(cx: &BrokerContext) -> bool {
    let image = cx.image();
    let me = cx.replica_entry();
    let mut any_fails = false;
    for held in cx.partitions.topics() {
        let Some(topic) = image.topic_by_id(held.id) else { continue };
        for partition in held.partitions() {
            let health = partition.log().health();
            let is_out = partition.offline_state().is_some_and(|(reason, _)| reason.is_temporary());
            if partition.log().has_failed() && health != LogHealth::Offline {
                any_fails = true;
                try_again(partition);
            }
            if health == LogHealth::Works && !is_out {
                continue;
            }
            any_fails |= health != LogHealth::Works;
            match (should_go_offline(cx, &image, topic, partition, me, health), is_out) {
                (true, false) => drop(partition.take_offline(reason_for(health))),
                (false, true) => partition.rejoin(),
                _ => {}
            }
        }
    }
    any_fails
}

/// Repeats, in the background, the operation that has failed on a log. The next check of the replicas sees
/// the result.
fn try_again(partition: &Arc<Partition>) {
    let is_replaceable = matches!(partition.offline_state(), Some((_, Stage::Replaceable)));
    let works = partition.log().try_again(is_replaceable);
    let partition = Arc::clone(partition);
    task::spawn(async move {
        // The partition's role may have waited for the log.
        if works.await
            && let Err(cause) = partition.ready().await
        {
            debug!(partition = %partition.name(), %cause, "a log still cannot be used");
        }
    });
}

const fn reason_for(health: LogHealth) -> OfflineReason {
    match health {
        LogHealth::NotOpened => OfflineReason::NotOpened,
        LogHealth::NotWritten => OfflineReason::NotWritten,
        LogHealth::Hangs => OfflineReason::Hangs,
        LogHealth::Works | LogHealth::Offline => OfflineReason::Offline,
    }
}

/// Returns whether a replica with this `health` should be offline, so that only other replicas serve its
/// partition.
fn should_go_offline(
    cx: &BrokerContext,
    image: &ClusterImage,
    topic: &TopicImage,
    partition: &Partition,
    me: ReplicaEntry,
    health: LogHealth,
) -> bool {
    let index = partition.name().partition;
    let Some(state) = topic.partition(index) else { return false };
    match health {
        LogHealth::Works => false,
        // Without etcd no other replica can take over, so going offline would only stop clients from reading.
        LogHealth::NotWritten | LogHealth::Hangs => {
            cx.is_etcd_reachable() && offline::is_served_by_another(image, state, me.id, reason_for(health))
        }
        LogHealth::NotOpened | LogHealth::Offline => {
            let rules = cx.election_rules(image, topic);
            let reason = reason_for(health);
            let last_role = partition.role().epoch();
            let decision = offline::decide(image.at(topic.id, index), me, reason, last_role, rules);
            decision != Decision::Reached(Stage::LastCopy)
        }
    }
}
