//! What all parts of a broker use: its configuration, the metadata, its logs and partitions, and the clock.

pub(super) mod clocks;
pub mod health;
pub(super) mod image_updates;
pub mod links;
pub mod partitions;
pub mod prefix_sizes;
pub mod recovering_logs;
pub mod setting_changes;
pub(super) mod settings_check;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use ketcd_base::types::{BrokerEpoch, BrokerId, Clock, Moment, TopicId, TopicName, TopicPartition};
use ketcd_config::{BrokerConfig, Config, Dynamic, TopicConfig};
use ketcd_coordinator::transaction::STATE_TOPIC;
use ketcd_log::LogDirs;
use ketcd_metadata::image::{ClusterImage, ConfigEntity, ReplicaCounts, ReplicaEntry, TopicImage};
use ketcd_metadata::{Metadata, MetadataError};
use ketcd_protocol::error::ErrorCode;
use ketcd_replication::deposed::{self, CorrectedImage, Outdated};
use ketcd_replication::election::ElectionRules;
use ketcd_replication::{Partition, PartitionError};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use self::clocks::OtherClocks;
use self::health::Health;
use self::links::Links;
use self::partitions::Partitions;
use self::prefix_sizes::PrefixSizes;
use self::recovering_logs::RecoveringLogs;
use super::errors::ApiError;

/// With too few brokers for its replicas, a topic is created once the number of brokers has not changed for
/// this time. In a starting cluster all brokers have joined by then, and a single broker delays its first
/// topic or group no longer than this.
const BROKERS_SETTLE: Duration = Duration::from_secs(3);

/// The configuration, metadata, logs and partitions that all parts of a broker use.
pub struct BrokerContext {
    pub config: Arc<Config>,
    pub metadata: Metadata,
    pub log_dirs: Arc<LogDirs>,
    pub partitions: Partitions,
    pub prefix_sizes: PrefixSizes,
    pub recovering_logs: RecoveringLogs,
    pub clock: Clock,
    other_clocks: OtherClocks,
    pub health: Health,
    pub links: Arc<Links>,
    /// Set while this broker knows that its image is outdated.
    pub(super) corrected: ArcSwapOption<CorrectedImage>,
    pub(super) is_asked_to_stop: AtomicBool,
    /// Cancelled when the broker stops, so that waiting fetches return the records that are available.
    pub(super) stopping: CancellationToken,
    /// Revision of the newest image that [`super::reconcile`] has applied.
    pub(super) applied: watch::Sender<i64>,
    /// The broker epoch of the newest registration of this process that an applied image has shown.
    pub(super) applied_registration: AtomicI64,
    pub(super) replica_counts: Mutex<ReplicaCounts>,
    pub(super) broker_count: Mutex<BrokerCount>,
    shared_topic_config: Mutex<Option<SharedTopicConfig>>,
}

impl BrokerContext {
    pub fn new(config: Arc<Config>, metadata: Metadata, log_dirs: Arc<LogDirs>, clock: Clock) -> Arc<Self> {
        let keys = config.broker();
        Arc::new(Self {
            links: Links::new(keys.replication.link_timeout, keys.etcd.session_ttl, clock.clone()),
            corrected: ArcSwapOption::empty(),
            config,
            metadata,
            log_dirs,
            partitions: Partitions::default(),
            prefix_sizes: PrefixSizes::default(),
            recovering_logs: RecoveringLogs::default(),
            clock,
            other_clocks: OtherClocks::default(),
            health: Health::default(),
            is_asked_to_stop: AtomicBool::new(false),
            stopping: CancellationToken::new(),
            applied: watch::Sender::new(0),
            applied_registration: AtomicI64::new(0),
            replica_counts: Mutex::default(),
            broker_count: Mutex::default(),
            shared_topic_config: Mutex::default(),
        })
    }

    /// This broker's id.
    pub fn id(&self) -> BrokerId {
        self.metadata.broker_id()
    }

    /// The typed broker keys of the static configuration.
    pub fn broker_config(&self) -> &BrokerConfig {
        self.config.broker()
    }

    /// The newest image of the cluster.
    pub fn image(&self) -> Arc<ClusterImage> {
        self.metadata.image()
    }

    /// The image from which clients learn the leaders. Without etcd it has those that other brokers name
    /// (rule L16).
    pub fn image_for_clients(&self) -> Arc<ClusterImage> {
        self.corrected.load().as_ref().map_or_else(|| self.image(), |corrected| Arc::clone(&corrected.image))
    }

    /// Why this broker does not trust its image, if it does not.
    pub fn outdated(&self) -> Option<Outdated> {
        self.corrected.load().as_ref().map(|corrected| corrected.why)
    }

    /// Whether other brokers may have taken over what this one leads (rule L12).
    #[inline]
    pub fn may_be_deposed(&self) -> bool {
        // The session stores a new broker epoch before it ends its fence, so the fence is read first.
        if self.metadata.is_fenced() {
            return true;
        }
        let applied = BrokerEpoch(self.applied_registration.load(Ordering::Acquire));
        deposed::has_roles_of_ended_session(self.metadata.broker_epoch(), applied)
    }

    /// Id and broker epoch of this broker by its own session. The image may show another epoch, or none.
    pub fn replica_entry(&self) -> ReplicaEntry {
        let session = self.metadata.session();
        ReplicaEntry { id: session.broker_id, epoch: session.broker_epoch }
    }

    /// Whether this broker is the controller, and is able to act now.
    pub fn is_acting_controller(&self) -> bool {
        let session = self.metadata.session();
        session.is_controller() && session.reachable && !session.fenced
    }

    pub fn is_etcd_reachable(&self) -> bool {
        self.metadata.session().reachable
    }

    /// The listener on which brokers reach each other, if one is configured.
    pub fn inter_broker_listener(&self) -> Option<&str> {
        self.broker_config().replication.inter_broker_listener.as_deref()
    }

    /// The dynamic values that `image` has for this broker.
    pub fn dynamic<'a>(&self, image: &'a ClusterImage) -> Dynamic<'a> {
        dynamic(image, self.id())
    }

    /// The effective configuration of a topic under `image`. Topics without settings of their own share one.
    pub fn topic_config(&self, image: &ClusterImage, name: &TopicName) -> Arc<TopicConfig> {
        if let Some(own) = image.config(&ConfigEntity::Topic(name.clone())) {
            return Arc::new(self.config.topic_config(own, &self.dynamic(image)));
        }
        let defaults = [ConfigEntity::Broker(self.id()), ConfigEntity::ClusterDefault]
            .map(|entity| image.config(&entity));
        let mut shared = self.shared_topic_config.lock();
        match &*shared {
            Some((of, config)) if of.each_ref().map(Option::as_ref) == defaults => Arc::clone(config),
            _ => {
                let config = Arc::new(self.config.topic_config(&BTreeMap::new(), &self.dynamic(image)));
                *shared = Some((defaults.map(Option::<&_>::cloned), Arc::clone(&config)));
                config
            }
        }
    }

    /// The configuration of a topic's logs under `image`, which also says whether the topic is a mirror.
    pub(crate) fn log_config(&self, image: &ClusterImage, topic: &TopicImage) -> Arc<TopicConfig> {
        let config = self.topic_config(image, &topic.name);
        let is_mirror = image.mirror(topic.id).is_some();
        if !is_mirror && !image.was_mirror(topic.id) {
            return config;
        }
        Arc::new(TopicConfig { is_mirror, has_copied_batches: true, ..Arc::unwrap_or_clone(config) })
    }

    /// Returns the settings that elections of a topic use under `image`.
    pub fn election_rules(&self, image: &ClusterImage, topic: &TopicImage) -> ElectionRules {
        let config = self.topic_config(image, &topic.name);
        // With a lost record of this topic, a transaction would never end, also in topics that forbid unclean
        // elections. Earlier versions created it without the setting.
        let own = || image.config(&ConfigEntity::Topic(topic.name.clone()));
        let may_be_unclean = topic.name.as_str() != STATE_TOPIC
            || own().is_some_and(|own| own.contains_key("unclean.leader.election.enable"));
        ElectionRules {
            min_insync_replicas: usize::try_from(config.min_insync_replicas).unwrap_or(usize::MAX),
            unclean: config.unclean_leader_election_enable && may_be_unclean,
        }
    }

    /// Edits the configuration of `entity` for this broker's own purposes.
    pub async fn edit_config(
        &self,
        entity: ConfigEntity,
        edit: impl Fn(&mut BTreeMap<String, String>) + Send + 'static,
    ) -> Result<(), MetadataError> {
        let change = move |current: &BTreeMap<String, String>| {
            let mut entries = current.clone();
            edit(&mut entries);
            Ok::<_, MetadataError>(entries)
        };
        self.metadata.alter_config(entity, change).await?;
        Ok(())
    }

    /// The replica of a partition on this broker.
    ///
    /// Errors: NOT_LEADER_OR_FOLLOWER if only other brokers have replicas, UNKNOWN_TOPIC_OR_PARTITION if the
    /// partition does not exist.
    pub fn replica(&self, topic: &str, index: i32) -> Result<Arc<Partition>, ApiError> {
        self.partitions.partition(topic, index).ok_or_else(|| match self.not_leader_error(topic, index) {
            Some(error) => error.into(),
            None => ApiError::new(ErrorCode::UnknownTopicOrPartition, "the partition does not exist"),
        })
    }

    /// The `NotLeader` error for a partition without a replica on this broker, with its current leader.
    /// `None` if the partition does not exist.
    pub fn not_leader_error_by_id(&self, topic: TopicId, index: i32) -> Option<PartitionError> {
        let image = self.image_for_clients();
        let topic = image.topic_by_id(topic)?;
        let state = topic.partition(index)?;
        Some(PartitionError::NotLeader {
            partition: TopicPartition::new(topic.name.clone(), index),
            leader: state.leader.map(|leader| leader.id),
            epoch: state.leader_epoch,
        })
    }

    /// Returns the `NotLeader` error, with the current leader, for a partition without a replica on this
    /// broker. The topic is given by name. Returns `None` if the partition does not exist.
    pub fn not_leader_error(&self, topic: &str, index: i32) -> Option<PartitionError> {
        let id = *self.image().topic_names.get(topic)?;
        self.not_leader_error_by_id(id, index)
    }

    /// Waits until this broker has applied the image of `revision`: its partitions are open and have their
    /// roles.
    pub async fn wait_until_applied(&self, revision: i64, timeout: Duration) -> Result<(), MetadataError> {
        let mut applied = self.applied.subscribe();
        let reached = applied.wait_for(|at| *at >= revision);
        match tokio::time::timeout(timeout, reached).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(MetadataError::NotYetVisible { revision, waited: timeout }),
        }
    }

    /// Waits until this broker's registration lists the log directories that are cordoned now, because new
    /// replicas are placed by the registration. The task that writes it keeps trying after this wait has
    /// ended.
    pub async fn wait_until_cordons_are_registered(&self) {
        const TIMEOUT: Duration = Duration::from_secs(5);

        let mut images = self.metadata.images();
        let registered = images.wait_for(|image| {
            image.brokers.get(&self.id()).is_none_or(|me| me.cordoned_directories == self.log_dirs.cordoned())
        });
        let _ = tokio::time::timeout(TIMEOUT, registered).await;
    }

    /// Writes to the audit trail that `who` did `what`.
    pub fn audit(&self, who: &str, what: String, revision: i64) {
        self.metadata.audit(who, &what, revision);
    }

    /// How long the number of brokers has been unchanged.
    pub(super) fn brokers_settled_for(&self) -> Duration {
        self.clock.moment() - self.broker_count.lock().since
    }

    /// Waits for the brokers of a starting cluster: until an image `suffices`, or until the number of brokers
    /// has not changed for [`BROKERS_SETTLE`].
    pub(super) async fn wait_for_brokers(
        &self,
        suffices: impl Fn(&ClusterImage) -> bool,
    ) -> Arc<ClusterImage> {
        let mut images = self.metadata.images();
        loop {
            let image = Arc::clone(&images.borrow_and_update());
            let left = BROKERS_SETTLE.saturating_sub(self.brokers_settled_for());
            if left.is_zero() || suffices(&image) {
                return image;
            }
            // Waits for the next image, or until the time is over.
            let _ = tokio::time::timeout(left, images.changed()).await;
        }
    }
}

/// The configuration shared by topics without settings of their own, and the dynamic broker values that it
/// was computed from.
type SharedTopicConfig = ([Option<Arc<BTreeMap<String, String>>>; 2], Arc<TopicConfig>);

/// The dynamic values that `image` has for the broker `me`.
pub fn dynamic(image: &ClusterImage, me: BrokerId) -> Dynamic<'_> {
    Dynamic {
        broker: image.config(&ConfigEntity::Broker(me)).map(Arc::as_ref),
        cluster: image.config(&ConfigEntity::ClusterDefault).map(Arc::as_ref),
    }
}

/// The number of registered brokers, and since when it is unchanged.
#[derive(Default)]
pub(super) struct BrokerCount {
    count: usize,
    since: Moment,
}

impl BrokerCount {
    pub fn observe(&mut self, count: usize, now: Moment) {
        if self.count != count {
            *self = Self { count, since: now };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settle_time_restarts_when_number_of_brokers_changes() {
        let mut brokers = BrokerCount::default();
        let at = Moment::from_secs;
        brokers.observe(1, at(10));
        brokers.observe(1, at(12));
        assert_eq!(brokers.since, at(10));
        brokers.observe(2, at(13));
        assert_eq!(brokers.since, at(13));
    }
}
