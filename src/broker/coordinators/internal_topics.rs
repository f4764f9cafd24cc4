//! The internal topics of the coordinators. They are created at their first use, and get more replicas when
//! the cluster grows.
//!
//! Apache Kafka does not create its internal topics before there are enough brokers. ketcd creates them on
//! one broker, and the controller starts ordinary reassignments when other brokers join. If at least two
//! brokers run, offline brokers get replicas too, so that a topic which is created during a rolling upgrade
//! survives the restart of the next broker.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared};
use ketcd_base::{error, info, warn};
use ketcd_controller::placement::{Candidate, Round};
use ketcd_coordinator::runtime::{AnyCoordinator, InternalTopic};
use ketcd_metadata::image::{ClusterImage, ConfigEntity, TopicImage};
use ketcd_metadata::restore::held;
use ketcd_protocol::error::ErrorCode;
use ketcd_replication::reassignment;
use tokio_util::sync::CancellationToken;

use super::Coordinators;
use crate::admin::assignment::Hosts;
use crate::admin::leaving::is_leaving;
use crate::admin::reassignments::Reassign;
use crate::admin::topics::TopicSpec;

/// How long a client's request waits for the creation of a topic.
const CREATE_TIMEOUT: Duration = Duration::from_secs(5);
/// Time between two checks of the number of replicas.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The number of brokers must be unchanged for this time, so that a broker that joins briefly causes no
/// copies.
const SETTLED: Duration = Duration::from_secs(30);
/// Time limit for starting the reassignments.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The user in the audit trail.
const AUDIT_USER: &str = "controller";

/// Concurrent requests for a topic share its creation.
pub(super) type Creation = Shared<BoxFuture<'static, Result<(), Arc<str>>>>;

impl Coordinators {
    /// Creates the topic of a coordinator and waits until this broker serves it. Concurrent calls share one
    /// creation.
    pub async fn make_internal_topic(
        self: &Arc<Self>,
        coordinator: &Arc<dyn AnyCoordinator>,
    ) -> Result<(), Arc<str>> {
        let creation = {
            let mut topics = self.creations.lock();
            let name = coordinator.options().topic.name;
            let running = topics.remove(name).filter(|creation| creation.peek().is_none());
            let creation = running.unwrap_or_else(|| {
                let here = Arc::clone(self);
                let coordinator = Arc::clone(coordinator);
                async move { here.create_internal_topic(coordinator.as_ref()).await }.boxed().shared()
            });
            topics.insert(name, creation.clone());
            creation
        };
        creation.await
    }

    /// Waits in a starting cluster until there are enough brokers for the topic.
    async fn wait_for_replicas(&self, topic: &InternalTopic) -> Arc<ClusterImage> {
        let wanted = usize::try_from(topic.replication_factor).unwrap_or(1);
        let suffices = |image: &ClusterImage| {
            image.topic(topic.name).is_some() || replicas_possible(image, topic.replication_factor) >= wanted
        };
        self.cx.wait_for_brokers(suffices).await
    }

    async fn create_internal_topic(&self, coordinator: &dyn AnyCoordinator) -> Result<(), Arc<str>> {
        let options = coordinator.options();
        let topic = &options.topic;
        let image = self.wait_for_replicas(topic).await;
        if image.topic(topic.name).is_some() {
            return Ok(());
        }
        if held::keeps_name_free(&image, topic.name) {
            let cause =
                "the restored metadata lacks it, and an operator must decide: see ketcd cluster health";
            return Err(cause.into());
        }
        let replicas = initial_replicas(&image, topic.replication_factor);
        let spec = TopicSpec {
            name: topic.name.to_owned(),
            partitions: Some(topic.partitions),
            replication_factor: Some(i32::try_from(replicas).unwrap_or(i32::MAX)),
            configs: configs(topic, replicas),
            who: format!("{} coordinator", options.name),
            ..TopicSpec::default()
        };
        match self.admin.create_topic(spec, false, CREATE_TIMEOUT).await {
            Ok(created) => {
                let partitions = created.assignment.len();
                info!(topic = topic.name, partitions, replicas, "{} created", topic.title);
                Ok(())
            }
            // Another broker created it: the image will contain it soon.
            Err(error) if error.code == ErrorCode::TopicAlreadyExists => Ok(()),
            Err(cause) => {
                error!(%cause, "{} cannot be created", topic.title);
                Err(cause.to_string().into())
            }
        }
    }
}

/// `factor`, or the number of brokers that accept replicas if that is lower.
fn replicas_possible(image: &ClusterImage, factor: i16) -> usize {
    let live = image.brokers.values().filter(|broker| broker.takes_replicas()).count();
    live.clamp(1, usize::try_from(factor).unwrap_or(1).max(1))
}

/// The replication factor of a new internal topic. It counts the offline brokers, unless the running brokers
/// are too few to take writes with [`min_isr`] of three replicas.
fn initial_replicas(image: &ClusterImage, factor: i16) -> usize {
    let hosts = Hosts::of(image);
    let staying = hosts.running().filter(|id| !is_leaving(image, *id));
    let writable = staying.filter_map(|id| image.brokers.get(&id)).filter(|live| live.takes_records());
    if writable.count() < 2 {
        return replicas_possible(image, factor);
    }

    hosts.count_staying(image).min(usize::try_from(factor).unwrap_or(1).max(1))
}

/// `min.insync.replicas` of an internal topic with this number of replicas: 2 for three or more. `None`: the
/// brokers' default applies.
const fn min_isr(replicas: usize) -> Option<usize> {
    if replicas >= 3 { Some(2) } else { None }
}

fn configs(topic: &InternalTopic, replicas: usize) -> BTreeMap<String, String> {
    let min_isr = min_isr(replicas).map(|min_isr| ("min.insync.replicas", min_isr.to_string()));
    // A value of the coordinator's own configuration comes last and replaces this one.
    let configs = min_isr.into_iter().chain(topic.configs.iter().cloned());
    configs.map(|(key, value)| (key.to_owned(), value)).collect()
}

/// Adds missing replicas while this broker is the controller, until `stop`.
pub async fn run(coordinators: Arc<Coordinators>, stop: CancellationToken) {
    while stop.run_until_cancelled(tokio::time::sleep(CHECK_INTERVAL)).await.is_some() {
        if coordinators.cx.is_acting_controller() && coordinators.cx.brokers_settled_for() >= SETTLED {
            for coordinator in coordinators.all() {
                grow(&coordinators, &coordinator.options().topic).await;
            }
        }
    }
}

async fn grow(coordinators: &Coordinators, internal: &InternalTopic) {
    let image = coordinators.cx.image();
    let replicas = replicas_possible(&image, internal.replication_factor);
    let Some(topic) = image.topic(internal.name) else { return };
    let reassigns = missing(&image, topic, replicas);
    if reassigns.is_empty() {
        return;
    }
    let partitions = reassigns.len();
    info!(topic = internal.name, replicas, partitions, "adding replicas to the {}", internal.title);
    if let Some(min_isr) = min_isr(replicas) {
        // The effective value is at most a partition's number of replicas: it rises when the new replicas are
        // added.
        let set = move |entries: &mut BTreeMap<String, String>| {
            entries.entry("min.insync.replicas".to_owned()).or_insert_with(|| min_isr.to_string());
        };
        if let Err(cause) = coordinators.cx.edit_config(ConfigEntity::Topic(topic.name.clone()), set).await {
            warn!(topic = internal.name, %cause, "min.insync.replicas is not set");
        }
    }
    let outcomes = coordinators.admin.reassign(&reassigns, true, TIMEOUT, AUDIT_USER).await;
    for (reassign, outcome) in reassigns.iter().zip(outcomes) {
        if let Err(cause) = outcome {
            warn!(topic = internal.name, partition = reassign.partition, %cause, "replicas are not added");
        }
    }
}

/// Reassignments for the partitions with fewer than `replicas`: current replicas first, then new ones, in
/// unused racks and on unused nodes if possible.
fn missing(image: &ClusterImage, topic: &TopicImage, replicas: usize) -> Vec<Reassign> {
    let live = image.brokers.values().filter(|broker| broker.takes_replicas());
    let candidates: Vec<Candidate> = live.map(|broker| Candidate::of(broker)).collect();
    if candidates.len() < replicas {
        return Vec::new();
    }
    let mut round =
        Round::new(&candidates).beside(topic.partitions.iter().map(|state| state.replicas.as_slice()));
    (0..)
        .zip(topic.partitions.iter().enumerate())
        .filter(|(_, (_, state))| state.replicas.len() < replicas && !reassignment::in_progress(state))
        .map(|(partition, (place, state))| {
            let current =
                state.replicas.iter().map(|id| Candidate { id: *id, location: image.location_of(*id) });
            let target = round.fill(&current.collect::<Vec<_>>(), replicas, place);
            Reassign { topic: topic.name.as_str().into(), partition, target: Some(target) }
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use ketcd_base::types::{BrokerEpoch, BrokerId, TopicId, TopicName};
    use ketcd_metadata::image::{BrokerImage, PartitionImage};
    use ketcd_metadata::keys::BrokerMetaValue;

    use super::*;

    fn ids(ids: &[i32]) -> Vec<BrokerId> {
        ids.iter().map(|id| BrokerId(*id)).collect()
    }

    fn partition(replicas: &[i32], adding: &[i32]) -> Arc<PartitionImage> {
        Arc::new(PartitionImage {
            replicas: ids(replicas),
            leader: None,
            isr: vec![],
            adding: ids(adding),
            ..PartitionImage::assigned(Vec::new())
        })
    }

    #[test]
    fn partitions_get_missing_replicas_and_keep_current_ones() {
        let mut image = ClusterImage::default();
        for (id, rack) in [(1, "a"), (2, "a"), (3, "b"), (4, "c")] {
            let broker = BrokerImage {
                rack: Some(rack.to_owned()),
                draining: id == 4,
                ..BrokerImage::of(BrokerId(id), BrokerEpoch(1))
            };
            image.brokers.insert(BrokerId(id), Arc::new(broker));
        }
        let topic = TopicImage {
            id: TopicId::new(uuid::Uuid::from_u128(1)).unwrap(),
            name: TopicName::new("__consumer_offsets").unwrap(),
            mod_revision: 1,
            deleting: false,
            partitions: vec![
                partition(&[2], &[]),
                partition(&[1, 2, 3], &[]),
                partition(&[1, 3], &[3]),
                partition(&[4], &[]),
            ],
        };
        let mut found = Vec::new();
        for reassign in missing(&image, &topic, 3) {
            let mut target = reassign.target.unwrap();
            let kept = target[0];
            target.sort_unstable();
            found.push((reassign.partition, kept.get(), target));
        }
        let first = &found[0];
        let last = &found[1];
        assert_eq!(found.len(), 2, "complete partitions and those in reassignment are unchanged: {found:?}");
        assert_eq!(*first, (0, 2, ids(&[1, 2, 3])));
        assert_eq!((last.0, last.1, last.2.len()), (3, 4, 3));
    }

    fn image(brokers: i32, draining: i32) -> ClusterImage {
        let mut image = ClusterImage::default();
        for id in 0..brokers {
            let broker =
                BrokerImage { draining: id < draining, ..BrokerImage::of(BrokerId(id), BrokerEpoch(1)) };
            image.brokers.insert(BrokerId(id), Arc::new(broker));
        }
        image
    }

    #[test]
    fn internal_topic_has_configured_replicas_or_one_per_available_broker() {
        for (brokers, draining, factor, expected) in
            [(3, 0, 3, 3), (5, 0, 3, 3), (2, 0, 3, 2), (3, 1, 3, 2), (1, 0, 3, 1), (3, 0, 1, 1), (0, 0, 3, 1)]
        {
            let possible = replicas_possible(&image(brokers, draining), factor);
            assert_eq!(possible, expected, "{brokers} brokers, {draining} draining, factor {factor}");
        }
    }

    #[test]
    fn new_internal_topic_counts_offline_and_draining_brokers_if_two_brokers_run() {
        for (running, draining, expected) in [(3, 1, 3), (2, 0, 3), (1, 0, 1)] {
            let mut image = image(running, draining);
            image.broker_meta.extend((0..3).map(|id| (BrokerId(id), Arc::<BrokerMetaValue>::default())));

            assert_eq!(initial_replicas(&image, 3), expected, "{running} running, {draining} draining");
        }
    }

    #[test]
    fn internal_topic_with_three_replicas_needs_two_in_sync() {
        let topic = InternalTopic {
            name: "__state",
            title: "topic",
            partitions: 1,
            replication_factor: 3,
            configs: vec![("cleanup.policy", "compact".to_owned())],
        };
        let of = |replicas| configs(&topic, replicas).get("min.insync.replicas").cloned();
        assert_eq!((of(1), of(2), of(3)), (None, None, Some("2".to_owned())));
        assert_eq!(configs(&topic, 3).len(), 2);
    }
}
