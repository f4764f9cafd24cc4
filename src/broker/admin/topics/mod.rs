//! Creates and extends topics: checks names, placement and configuration, makes one change in etcd, and waits
//! until this broker has applied it.

mod default_replicas;
mod mirrors;
pub(super) mod replica_limit;
mod validation;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use ketcd_base::types::{BrokerId, TopicId, TopicName, random, words};
use ketcd_client::requests::mirrors::MARK_SETTING;
use ketcd_config::validate_topic_configs;
use ketcd_config::value::is_true;
use ketcd_coordinator::group::OFFSETS_TOPIC;
use ketcd_coordinator::{share, transaction};
use ketcd_metadata::image::{ClusterImage, PartitionImage, TopicImage};
use ketcd_metadata::restore::held;
use ketcd_metadata::{Metadata, MetadataError, NewTopic, tiers};
use ketcd_protocol::error::ErrorCode;
use tokio::time::Instant;

use self::replica_limit::{NewReplicas, Reservation};
pub use self::validation::CreationMode;
use super::Admin;
use super::adoption::TOPIC_ID_CONFIG;
use super::assignment::{Hosts, check_assignment};
use super::refusals;
use super::undelete::UNCLEAN_CONFIG;
use crate::errors::ApiError;

/// The most partitions of one topic: its creation is one Txn of at most 1 MiB (rule E11).
pub const TOPIC_PARTITIONS_MAX: i32 = 50_000;

/// How long the creation of a topic waits for this broker to register again.
const REGISTERED_WITHIN: Duration = Duration::from_secs(2);

/// A topic to create, as the client requested it.
#[derive(Debug, Clone, Default)]
pub struct TopicSpec {
    /// Its name, not yet validated.
    pub name: String,
    /// Number of partitions; `None` for `num.partitions`.
    pub partitions: Option<i32>,
    /// Number of replicas; `None` for `default.replication.factor`.
    pub replication_factor: Option<i32>,
    /// Replicas by partition, in place of the two numbers.
    pub assignment: Option<Vec<Vec<BrokerId>>>,
    /// Configuration overrides.
    pub configs: BTreeMap<String, String>,
    /// The client, for the audit trail.
    pub who: String,
    /// The caller logs one line for many topics.
    pub is_one_of_many: bool,
    /// No request has asked for it.
    pub is_automatic: bool,
}

impl TopicSpec {
    fn places_partitions(&self) -> bool {
        self.partitions.is_some() || self.replication_factor.is_some() || self.assignment.is_some()
    }

    fn takes_default_replicas(&self) -> bool {
        self.replication_factor.is_none() && self.assignment.is_none()
    }
}

/// A disk that hangs does not keep topics from being created.
const STRAYS_WITHIN: Duration = Duration::from_secs(2);

impl Admin {
    /// Only its logs show that a topic has vanished if no broker has seen that, and the history of etcd is
    /// compacted.
    async fn has_strays_of(&self, name: &TopicName) -> bool {
        if is_internal(name.as_str()) {
            return false;
        }

        let logs = Arc::clone(&self.strays);
        let strays = self.cx.log_dirs.on_storage_thread(move || logs.strays());
        let strays = tokio::time::timeout(STRAYS_WITHIN, strays).await.unwrap_or_default();
        strays.iter().filter_map(|stray| stray.partition.as_ref()).any(|partition| partition.topic == *name)
    }

    /// Creates a topic and waits until this broker serves it. If `mode` only validates, nothing is changed,
    /// and the topic has the zero id.
    pub async fn create_topic(
        &self,
        spec: TopicSpec,
        mode: impl Into<CreationMode>,
        timeout: Duration,
    ) -> Result<NewTopic, ApiError> {
        if spec.takes_default_replicas() {
            self.wait_for_default_replicas(&spec.name).await;
        }
        let deadline = Instant::now() + timeout;
        let _turn = self.collisions.lock(&spec.name).await;
        let limited_turn = self.turn_under_limits(&spec.name).await;
        if let CreationMode::Validate(validated) = mode.into() {
            let topic = self.new_topic(&spec).await?;
            if !is_internal(&spec.name) {
                self.validate_room(&self.cx.image(), &topic.name, &topic.assignment, &validated)?;
            }
            return Ok(NewTopic { id: TopicId::ZERO, ..topic });
        }

        let (created, room) = self.new_topic_with_room(&spec, deadline).await?;
        let metadata = self.cx.metadata.clone();
        let topic = created.clone();
        let written = room.hold_during(async move { metadata.create_topic(topic).await }).await;
        drop(limited_turn);
        let revision = written.map_err(|error| match error {
            MetadataError::AlreadyExists { .. } => exists(&created.name),
            error => error.into(),
        })?;

        let partitions = words::count(created.assignment.len(), "partition");
        let done = if created.replaces_revision > 0 { "brought back" } else { "created" };
        let kind = if created.mirror.is_some() { "mirror" } else { "topic" };
        let settings = created.configs.iter().map(|(key, value)| format!(", {key}={value}"));
        let what = format!("{done} {kind} {} with {partitions}{}", created.name, String::from_iter(settings));
        self.audit_topic(&spec.who, spec.is_one_of_many, &what, revision);
        self.cx.wait_until_applied(revision, deadline.duration_since(Instant::now())).await?;
        Ok(created)
    }

    /// The topic that `spec` asks for, and the room for its replicas. An internal topic always gets room,
    /// because no group or transaction could start without it.
    async fn new_topic_with_room(
        &self,
        spec: &TopicSpec,
        deadline: Instant,
    ) -> Result<(NewTopic, Reservation), ApiError> {
        loop {
            let topic = self.new_topic(spec).await?;
            let replicas = NewReplicas::of(&topic.assignment);
            if is_internal(&spec.name) {
                return Ok((topic, self.replica_limit.reserve_regardless(&replicas)));
            }
            match self.replica_limit.reserve(&replicas) {
                Ok(Some(room)) => return Ok((topic, room)),
                Ok(None) => {}
                // Another client has just created the topic, which therefore counted twice.
                Err(_) if self.cx.image().topic(&spec.name).is_some() => return Err(exists(&topic.name)),
                Err(refusal) => return Err(refusal),
            }

            // An assignment may take megabytes, and hundreds of topics may wait.
            drop(topic);
            self.replica_limit.wait_for_others(&replicas, deadline).await?;
        }
    }

    /// Checks the name and the configuration of `spec`, and places its replicas.
    async fn new_topic(&self, spec: &TopicSpec) -> Result<NewTopic, ApiError> {
        let image = self.image_to_place_by().await;
        let name = TopicName::new(&spec.name).map_err(|why| refusals::invalid_name(&spec.name, &why))?;
        if name.as_str() == TopicName::KRAFT_METADATA {
            return Err(ApiError::invalid(format!("Creation of internal topic {name} is prohibited.")));
        }
        if image.topic_names.contains_key(&name) {
            return Err(exists(&name));
        }
        if spec.is_automatic
            && (held::keeps_name_free(&image, name.as_str()) || self.has_strays_of(&name).await)
        {
            let message = format!(
                "topic {name} has vanished in a restore: adopt or delete its logs (ketcd topic strays), or \
                 run ketcd topic create"
            );
            return Err(ApiError::new(ErrorCode::UnknownTopicOrPartition, message));
        }
        self.collisions.check(&image, &name)?;

        let mut requested = spec.configs.clone();
        let mark = requested.remove(MARK_SETTING);
        let adopted = match requested.remove(TOPIC_ID_CONFIG) {
            Some(_) if mark.is_some() => {
                return Err(ApiError::invalid(format!(
                    "existing logs cannot become a mirror: leave out {TOPIC_ID_CONFIG} or {MARK_SETTING}"
                )));
            }
            Some(_) if spec.places_partitions() => {
                return Err(ApiError::invalid(format!(
                    "{TOPIC_ID_CONFIG} places the partitions where their logs are: leave out partitions, \
                     replicas and assignment"
                )));
            }
            Some(id) => {
                let unclean = requested.remove(UNCLEAN_CONFIG).is_some_and(is_true);
                Some(self.adoption(&id, &name, unclean).await?)
            }
            None => None,
        };
        let (new_id, adoption) = adopted.unzip();
        let assignment = match &adoption {
            Some(adoption) => adoption.assignment.clone(),
            None => self.placed(&image, |image| self.assignment_of(image, spec)).await?,
        };

        let mirror = match mark {
            Some(json) => Some(mirrors::new_mark(&image, &name, &json, assignment.len())?),
            None => adoption.as_ref().and_then(|adoption| adoption.mirror.clone()),
        };

        let mut configs = adoption.as_ref().map(|adoption| adoption.configs.clone()).unwrap_or_default();
        configs.append(&mut requested);
        if let Some(id) = new_id {
            self.adopt_tier(id, &mut configs).await?;
        }
        let entries = configs.iter().map(|(key, value)| (key.as_str(), Some(value.as_str())));
        let configs = validate_topic_configs(&self.cx.config, &self.cx.dynamic(&image), entries)?;
        check_tiering(&image, &name, &configs)?;

        let id = new_id.or_else(|| TopicId::new(random::uuid())).unwrap_or(TopicId::ZERO);
        let replaces_revision = adoption.as_ref().map_or(0, |adoption| adoption.replaces_revision);
        let adopts_logs_from = adoption.map(|adoption| adoption.leader_epoch);
        let topic = NewTopic { id, name, assignment, configs, adopts_logs_from, replaces_revision, mirror };
        self.check_limits_of_new(&image, &topic)?;
        Ok(topic)
    }

    pub(super) fn audit_topic(&self, who: &str, is_one_of_many: bool, what: &str, revision: i64) {
        let audit = if is_one_of_many { Metadata::add_to_trail } else { Metadata::audit };
        audit(&self.cx.metadata, who, what, revision);
    }

    /// An image that contains this broker. After an outage of etcd the broker registers again, and is missing
    /// for a moment.
    async fn image_to_place_by(&self) -> Arc<ClusterImage> {
        let mut images = self.cx.metadata.images();
        let mut registrations = self.cx.metadata.registrations();
        let shown = async {
            while !self.cx.image().is_registered(self.cx.replica_entry()) {
                let received = tokio::select! {
                    changed = images.changed() => changed,
                    changed = registrations.changed() => changed,
                };
                if received.is_err() {
                    return;
                }
            }
        };
        // If the broker stays unregistered, placement uses the image without it.
        let _ = tokio::time::timeout(REGISTERED_WITHIN, shown).await;
        self.cx.image()
    }

    /// The replicas that `place` chooses. A failure is retried with a current image, because `image` may lack
    /// brokers that just registered.
    async fn placed<T>(
        &self,
        image: &ClusterImage,
        place: impl Fn(&ClusterImage) -> Result<T, ApiError>,
    ) -> Result<T, ApiError> {
        match place(image) {
            Err(_) if self.cx.metadata.catch_up().await.is_ok() => place(&self.cx.image()),
            placed => placed,
        }
    }

    fn assignment_of(&self, image: &ClusterImage, spec: &TopicSpec) -> Result<Vec<Vec<BrokerId>>, ApiError> {
        if let Some(assignment) = &spec.assignment {
            if spec.partitions.is_some() || spec.replication_factor.is_some() {
                return Err(ApiError::invalid(
                    "give either a replica assignment, or partitions and a replication factor",
                ));
            }
            check_assignment(image, assignment)?;
            return Ok(assignment.clone());
        }
        let partitions = spec.partitions.unwrap_or(self.cx.broker_config().num_partitions);
        check_count(partitions)?;
        let factor = spec.replication_factor.unwrap_or_else(|| self.default_replicas(image).into());
        let start = usize::try_from(random::below(1 << 16)).unwrap_or(0);
        Hosts::of(image).place(None, partitions, factor, start)
    }

    /// Extends a topic to `count` partitions. `added` contains the replicas of the new ones; without it this
    /// broker places them.
    pub async fn create_partitions(
        &self,
        name: &str,
        count: i32,
        added: Option<Vec<Vec<BrokerId>>>,
        mode: impl Into<CreationMode>,
        timeout: Duration,
        who: &str,
    ) -> Result<(), ApiError> {
        let deadline = Instant::now() + timeout;
        let mode = mode.into();
        let (revision, before) = loop {
            let _turn = self.turn_under_limits(name).await;
            let image = self.image_to_place_by().await;
            let topic = image.topic(name).ok_or(ErrorCode::UnknownTopicOrPartition)?;
            let assignment = self.replicas_to_add(&image, topic, count, added.as_ref()).await?;
            image.check_partition_limits(name, assignment.len())?;
            let factor = assignment.iter().map(Vec::len).min().unwrap_or(0);
            Self::check_limits_of_replicas(&image, &topic.name, None, factor)?;
            if let CreationMode::Validate(validated) = &mode {
                return self.validate_room(&image, &topic.name, &assignment, validated);
            }

            let replicas = NewReplicas::of(&assignment);
            let id = topic.id;
            let before = topic.partitions.len();
            let was_changed_meanwhile =
                || self.cx.image().topic(name).is_none_or(|now| now.partitions.len() != before);
            let room = match self.replica_limit.reserve(&replicas) {
                Ok(Some(room)) => room,
                Ok(None) => {
                    // An assignment may take megabytes, and hundreds of topics may wait.
                    drop(assignment);
                    self.replica_limit.wait_for_others(&replicas, deadline).await?;
                    continue;
                }
                Err(_) if was_changed_meanwhile() => continue,
                Err(refusal) => return Err(refusal),
            };

            let metadata = self.cx.metadata.clone();
            let creation = async move { metadata.create_partitions(id, before, assignment).await };
            let created = room.hold_during(creation).await;
            if matches!(created, Err(MetadataError::Conflict { .. })) {
                self.cx.metadata.catch_up().await?;
                if was_changed_meanwhile() {
                    continue;
                }
            }
            break (created?, before);
        };

        self.cx.audit(who, format!("raised topic {name} from {before} to {count} partitions"), revision);
        Ok(self.cx.wait_until_applied(revision, deadline.duration_since(Instant::now())).await?)
    }

    /// The replicas of the new partitions of a topic that is extended to `count`.
    async fn replicas_to_add(
        &self,
        image: &Arc<ClusterImage>,
        topic: &TopicImage,
        count: i32,
        added: Option<&Vec<Vec<BrokerId>>>,
    ) -> Result<Vec<Vec<BrokerId>>, ApiError> {
        let name = topic.name.as_str();
        if is_internal(name) {
            return Err(invalid_partitions(format!(
                "the number of partitions of {name} cannot change: it decides which broker coordinates a \
                 group or transaction"
            )));
        }
        let now = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
        if count == now {
            return Err(invalid_partitions(format!("Topic already has {now} partition(s).")));
        }
        if count < now {
            return Err(invalid_partitions(format!(
                "The topic {name} currently has {now} partition(s); {count} would not be an increase."
            )));
        }
        check_count(count)?;
        if self.restore.is_being_restored(image, topic).await {
            let message = format!(
                "the logs of topic {name} are being compared after a restore of etcd: see ketcd \
                 cluster health"
            );
            return Err(ApiError::new(ErrorCode::ReassignmentInProgress, message));
        }
        self.placed(image, |image| added_replicas(image, topic, count - now, added.cloned())).await
    }
}

/// Refuses `settings` that make a topic tiered, if the topic or the cluster does not allow that.
pub(super) fn check_tiering(
    image: &ClusterImage,
    name: &TopicName,
    settings: &BTreeMap<String, String>,
) -> Result<(), ApiError> {
    if !tiers::is_enabled(settings) || image.topic(name.as_str()).is_some_and(|topic| image.is_tiered(topic))
    {
        return Ok(());
    }
    if is_internal(name.as_str()) {
        let why = format!("{name} cannot be tiered: its coordinators need all of its records on the disk");
        return Err(ApiError::new(ErrorCode::InvalidConfig, why));
    }
    image.check_tiering().map_err(|error| ApiError::new(ErrorCode::InvalidConfig, error))
}

fn exists(name: &TopicName) -> ApiError {
    ApiError::new(ErrorCode::TopicAlreadyExists, format!("Topic '{name}' already exists."))
}

pub fn not_found(name: impl Display) -> ApiError {
    ApiError::new(ErrorCode::UnknownTopicOrPartition, format!("The topic '{name}' does not exist."))
}

fn invalid_partitions(message: String) -> ApiError {
    ApiError::new(ErrorCode::InvalidPartitions, message)
}

pub fn invalid_assignment(why: impl Display) -> ApiError {
    let message = format!("replica assignment is not usable: {why}");
    ApiError::new(ErrorCode::InvalidReplicaAssignment, message)
}

fn check_count(partitions: i32) -> Result<(), ApiError> {
    if partitions > TOPIC_PARTITIONS_MAX {
        return Err(invalid_partitions(format!(
            "{partitions} partitions are more than the {TOPIC_PARTITIONS_MAX} that one topic can have"
        )));
    }
    Ok(())
}

/// The topics in which the coordinators store their state.
pub const INTERNAL_TOPICS: [&str; 3] = [OFFSETS_TOPIC, transaction::STATE_TOPIC, share::STATE_TOPIC];

/// Whether it is one of [`INTERNAL_TOPICS`]. Each Produce request asks, so the prefix comes first.
#[inline]
pub fn is_internal(name: &str) -> bool {
    name.starts_with("__") && INTERNAL_TOPICS.contains(&name)
}

fn added_replicas(
    image: &ClusterImage,
    topic: &TopicImage,
    added: i32,
    given: Option<Vec<Vec<BrokerId>>>,
) -> Result<Vec<Vec<BrokerId>>, ApiError> {
    // Replicas that a reassignment adds do not count.
    let kept = |partition: &PartitionImage| partition.replicas.len().saturating_sub(partition.adding.len());
    let factor = topic.partitions.first().map_or(1, |partition| kept(partition).max(1));
    if let Some(given) = given {
        if usize::try_from(added).ok() != Some(given.len()) {
            let why =
                format!("it lists {}, and the request adds {added}", words::count(given.len(), "partition"));
            return Err(invalid_assignment(why));
        }
        check_assignment(image, &given)?;
        if given.iter().any(|replicas| replicas.len() != factor) {
            let why = format!("each partition needs {}", words::count(factor, "replica"));
            return Err(invalid_assignment(why));
        }
        return Ok(given);
    }
    let factor = i32::try_from(factor).unwrap_or(i32::MAX);
    Hosts::of(image).place(Some(topic), added, factor, topic.partitions.len())
}
