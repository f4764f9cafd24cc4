//! The cluster's metadata as one immutable snapshot. Requests read it without locks.

pub mod apply;
pub mod compare;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use ketcd_base::types::mirror::MirrorMark;
use ketcd_base::types::mutation::{Mutation, mutated};
use ketcd_base::types::quota::{Quota, QuotaEntity};
use ketcd_base::types::{BrokerEpoch, BrokerId, ControllerEpoch, Location, TopicId, TopicName};
use ketcd_security::authorizer::Acls;

pub use super::keys::{BrokerImage, ConfigEntity, Endpoint, PartitionImage, ReplicaEntry};
use super::keys::{BrokerMetaValue, HeldValue, Key, Position, Record, Setting, TopicValue, UndeleteInfo};
use super::restored_offsets::RestoredOffsets;
use super::tiers::Tiers;

/// The cluster's metadata at one etcd revision. Clones share what did not change: a change costs the same
/// with 100,000 topics, and the maps know what differs between two images.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ClusterImage {
    /// The image contains all changes up to this etcd revision, as reported by the server.
    pub revision: i64,
    /// The largest `mod_revision` applied, <= `revision`. Events up to it are duplicates.
    pub events_revision: i64,
    /// The cluster's id in Kafka's base64 form.
    pub cluster_id: Arc<str>,
    /// See [`super::keys::ClusterValue::restore_generation`].
    pub restore_generation: u32,
    /// See [`super::keys::ClusterValue::restored_revision`].
    pub restored_revision: i64,
    /// See [`super::keys::ClusterValue::raft_lead`].
    pub raft_lead: Option<i64>,
    /// See [`super::keys::ClusterValue::history`].
    pub history: Arc<[Position]>,
    /// Finalized levels of the features that the cluster's record lists: see [`ClusterImage::level`].
    pub features: Arc<BTreeMap<String, i16>>,
    /// Brokers with a live registration.
    pub brokers: OrdMap<BrokerId, Arc<BrokerImage>>,
    /// Broker epoch of each broker's last registration that ended while it was shutting down. Readers of
    /// images may miss the one that shows the shutdown. Empty after a snapshot.
    pub stopped: OrdMap<BrokerId, BrokerEpoch>,
    /// `mod_revision` of each `brokers/intact/<id>`: the broker has lost no data since this broker epoch.
    pub intact: OrdMap<BrokerId, BrokerEpoch>,
    /// The elected controller and its fence, if there is one.
    pub controller: Option<(BrokerId, ControllerEpoch)>,
    /// All candidates by lease; the one with the smallest epoch is the controller.
    pub candidates: OrdMap<i64, CandidateImage>,
    /// Broker metadata that outlives a registration.
    pub broker_meta: OrdMap<BrokerId, Arc<BrokerMetaValue>>,
    /// Topics by name; a topic whose deletion has begun is not here.
    pub topic_names: OrdMap<TopicName, TopicId>,
    /// Topics by id, including those being deleted.
    pub topics: OrdMap<TopicId, Arc<TopicImage>>,
    /// The value of each topic. It implies the state of partitions without a record.
    pub topic_values: OrdMap<TopicId, Arc<TopicValue>>,
    /// Fields of partition records that only later versions define, to be written back. Empty if all brokers
    /// have the same version.
    pub partition_extras: OrdMap<(TopicId, i32), Arc<serde_json::Map<String, serde_json::Value>>>,
    /// Start of the next block of producer ids.
    pub producer_ids_next: i64,
    /// Dynamic configuration by entity: key -> value.
    pub configs: OrdMap<ConfigEntity, Arc<BTreeMap<String, String>>>,
    /// What `configs` says about tiered storage.
    pub tiers: Tiers,
    /// The offsets of groups in `configs`.
    pub restored_offsets: RestoredOffsets,
    /// ACLs.
    pub acls: Arc<Acls>,
    /// Restored values that wait for an operator, by their keys: see [`super::restore::held`].
    pub held: OrdMap<Key, Arc<HeldValue>>,
    /// `mod_revision` of the keys of the cluster, known brokers, configuration and ACLs. Topics and
    /// partitions have their own.
    pub revisions: OrdMap<Key, i64>,
    /// Keys whose present value cannot be read.
    pub unreadable: BTreeSet<Key>,
}

/// A candidate for the controller's role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CandidateImage {
    pub broker: BrokerId,
    /// The broker epoch of its registration.
    pub broker_epoch: BrokerEpoch,
    /// `create_revision` of its key.
    pub epoch: ControllerEpoch,
}

/// A topic: the value of `topics/id/<uuid>` and the partitions' records. `Eq` lets `Arc` compare pointers
/// first: a comparison of two images does not look into topics that they share.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicImage {
    pub id: TopicId,
    pub name: TopicName,
    /// `mod_revision` of the topic's value, compared by every change of the topic.
    pub mod_revision: i64,
    /// Its deletion has started.
    pub deleting: bool,
    /// Its partitions, by index. A partition without a record is in the state that the assignment implies.
    pub partitions: Vec<Arc<PartitionImage>>,
}

impl TopicImage {
    #[inline]
    pub fn partition(&self, index: i32) -> Option<&Arc<PartitionImage>> {
        self.partitions.get(usize::try_from(index).ok()?)
    }
}

/// The state of the data of a replica in an ISR or ELR (see the terms in `src/RULES.md`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplicaData {
    /// The broker is registered and has lost no data since.
    Intact,
    /// The broker is offline. Its data may still be intact.
    BrokerOffline,
    /// The broker may have lost data since.
    MaybeLost,
}

impl ClusterImage {
    pub const fn position(&self) -> Position {
        let Self { restore_generation: generation, restored_revision, revision, .. } = *self;
        Position { generation, restored_revision, revision }
    }

    /// Returns the `mod_revision` of a key that outlives processes, if the key exists. The revision of a
    /// partition is 0 while it has no partition record.
    pub fn revision_of(&self, key: &Key) -> Option<i64> {
        match key {
            Key::TopicById(id) => self.topics.get(id).map(|topic| topic.mod_revision),
            Key::Partition(id, index) => self.partition(*id, *index).map(|state| state.partition_epoch.get()),
            key => self.revisions.get(key).copied(),
        }
    }

    /// The content of a key with configuration or ACLs, which is empty if the key does not exist; `None` for
    /// other keys.
    pub fn setting(&self, key: &Key) -> Option<Setting> {
        match key {
            Key::Config(entity) => {
                Some(Setting::Config(self.config(entity).map(|it| (**it).clone()).unwrap_or_default()))
            }
            Key::Acls(resource) => {
                Some(Setting::Acls(self.acls.get(resource).map(|it| (**it).clone()).unwrap_or_default()))
            }
            _ => None,
        }
    }

    /// All client quotas, as Kafka's keys with numbers.
    pub fn quotas(&self) -> impl Iterator<Item = (&QuotaEntity, &BTreeMap<String, String>)> {
        let first = ConfigEntity::Quota(QuotaEntity::default());
        self.configs.range(first..).filter_map(|(entity, quotas)| match entity {
            ConfigEntity::Quota(entity) => Some((entity, &**quotas)),
            _ => None,
        })
    }

    /// Whether there are client quotas. Each request asks this.
    #[inline]
    pub fn has_quotas(&self) -> bool {
        self.configs.get_max().is_some_and(|(entity, _)| matches!(entity, ConfigEntity::Quota(_)))
    }

    #[inline]
    pub fn quota(&self, entity: &QuotaEntity, quota: Quota) -> Option<f64> {
        let quotas = self.configs.get(&ConfigEntity::Quota(entity.clone()))?;
        quotas.get(quota.name())?.parse().ok().filter(|per_second| *per_second > 0.0)
    }

    /// The topic of that name, unless it does not exist or is being deleted.
    #[inline]
    pub fn topic(&self, name: &str) -> Option<&Arc<TopicImage>> {
        self.topics.get(self.topic_names.get(name)?)
    }

    #[inline]
    pub fn partition(&self, topic: TopicId, index: i32) -> Option<&Arc<PartitionImage>> {
        self.topics.get(&topic)?.partition(index)
    }

    pub fn is_in_sync(&self, (topic, index): (TopicId, i32), broker: BrokerId) -> bool {
        self.partition(topic, index).is_some_and(|state| state.isr.iter().any(|entry| entry.id == broker))
    }

    pub fn partition_mut(&mut self, topic: TopicId, index: i32) -> Option<&mut Arc<PartitionImage>> {
        Arc::make_mut(self.topics.get_mut(&topic)?).partitions.get_mut(usize::try_from(index).ok()?)
    }

    /// Returns every partition with its topic and its index. Topics that are being deleted are left out.
    pub fn partitions(&self) -> impl Iterator<Item = (&TopicImage, i32, &PartitionImage)> {
        let topics = self.topics.values().filter(|topic| !topic.deleting);
        topics
            .flat_map(|topic| (0..).zip(&topic.partitions).map(|(index, state)| (&**topic, index, &**state)))
    }

    /// The topic with that id, unless it does not exist or is being deleted.
    #[inline]
    pub fn topic_by_id(&self, id: TopicId) -> Option<&Arc<TopicImage>> {
        self.topics.get(&id).filter(|topic| !topic.deleting)
    }

    /// Whether the topic with that id is deleted, and cannot come back.
    pub fn is_gone(&self, id: TopicId) -> bool {
        self.topic_by_id(id).is_none() && self.undo(id).is_none()
    }

    /// Whether the topic is known to be deleted permanently. Unlike [`ClusterImage::is_gone`], this is false
    /// for a topic that may only have vanished in an accident, and whose logs an operator can adopt.
    pub fn is_known_as_deleted(&self, id: TopicId) -> bool {
        let had_accident =
            self.restored_revision != 0 || self.restore_generation != 0 || !self.held.is_empty();
        self.is_gone(id) && (self.topics.contains_key(&id) || !had_accident)
    }

    /// What a deleted topic needs to come back; `None` if it cannot, or is not deleted.
    pub fn undo(&self, topic: TopicId) -> Option<&UndeleteInfo> {
        self.topic_values.get(&topic)?.undo.as_deref()
    }

    /// The mark of a topic that is a mirror.
    pub fn mirror(&self, topic: TopicId) -> Option<&MirrorMark> {
        self.topic_values.get(&topic)?.mirror.as_deref()
    }

    /// Whether a topic was a mirror, and has been promoted.
    pub fn was_mirror(&self, topic: TopicId) -> bool {
        self.topic_values.get(&topic).is_some_and(|value| value.was_mirror)
    }

    /// Whether a topic is a mirror whose mark is older than the last restore of the metadata (rule M8).
    pub fn is_paused_mirror(&self, id: TopicId) -> bool {
        let Some((mark, topic)) = self.mirror(id).zip(self.topics.get(&id)) else { return false };
        match mark.restore {
            // A move to another etcd loses no change, and leaves no restored revision.
            Some(restore) => self.restored_revision != 0 && restore != self.position().restore(),
            None => topic.mod_revision <= self.restored_revision,
        }
    }

    /// Whether a topic is a mirror that takes records and offsets from its source.
    pub fn takes_copies(&self, topic: TopicId) -> bool {
        self.mirror(topic).is_some() && !self.is_paused_mirror(topic)
    }

    /// All mirrors with their marks, including deleted mirrors that can come back.
    pub fn mirrors(&self) -> impl Iterator<Item = (&TopicValue, &MirrorMark)> {
        let kept = self.topic_values.values().filter(|topic| !topic.deleting || topic.undo.is_some());
        kept.filter_map(|topic| Some((&**topic, topic.mirror.as_deref()?)))
    }

    /// The topics with these ids that exist; `None`: all topics.
    pub fn topics_or_all<'t>(
        &self,
        ids: Option<impl IntoIterator<Item = &'t TopicId>>,
    ) -> impl Iterator<Item = &Arc<TopicImage>> {
        let all = ids.is_none().then(|| self.topics.values()).into_iter().flatten();
        all.chain(ids.into_iter().flatten().filter_map(|id| self.topics.get(id)))
    }

    /// Topics that differ from those in `before` or have another configuration, also those that exist only
    /// there. Linear in the changes.
    pub fn changed_topics(&self, before: &Self) -> BTreeSet<TopicId> {
        let topics = before.topics.diff(&self.topics).map(|change| *changed_key(&change));
        let configured = before.configs.diff(&self.configs).filter_map(|change| match changed_key(&change) {
            ConfigEntity::Topic(name) => self.topic_names.get(name).copied(),
            ConfigEntity::Tier(topic) => Some(*topic),
            _ => None,
        });
        topics.chain(configured).collect()
    }

    /// Whether a topic of `before` is gone or being deleted, has come back, or another one has its name.
    pub fn has_lost_topics(&self, before: &Self) -> bool {
        let is_lost = |id: &TopicId| self.topic_by_id(*id).is_none();
        let mut changed = before.topics.diff(&self.topics).map(|change| changed_key(&change));
        changed.any(|id| is_lost(id) || before.undo(*id).is_some())
            || before.topic_names.diff(&self.topic_names).any(|change| !matches!(change, DiffItem::Add(..)))
    }

    /// Up to `most` topics from the id `from` on, and the id of the next one.
    pub fn topics_from(&self, from: TopicId, most: usize) -> (Vec<&Arc<TopicImage>>, Option<TopicId>) {
        let mut topics = self.topics.range(from..).map(|(_, topic)| topic);
        (topics.by_ref().take(most).collect(), topics.next().map(|topic| topic.id))
    }

    /// Whether the state of this partition comes from a backup of etcd. Leader epochs, changes of the ISR and
    /// reports of lost data may be missing.
    pub fn is_from_backup(&self, topic: &TopicImage, state: &PartitionImage) -> bool {
        topic.mod_revision.max(state.partition_epoch.get()) <= self.restored_revision
    }

    /// Removes the leaders from the states that come from a backup: another broker may have led since, so the
    /// logs must decide (rule E13).
    pub fn forget_restored_leaders(&mut self) {
        let is_led = |image: &Self, topic: &TopicImage, state: &PartitionImage| {
            state.leader.is_some() && image.is_from_backup(topic, state) && !mutated(Mutation::E13OldIsr)
        };
        let restored = self.clone();
        for (topic, index, state) in
            restored.partitions().filter(|(topic, _, state)| is_led(&restored, topic, state))
        {
            if let Some(slot) = self.partition_mut(topic.id, index) {
                *slot = Arc::new(PartitionImage { leader: None, ..state.clone() });
            }
        }
    }

    /// The record of a partition as in this image, with the fields of later versions. A change of the
    /// partition starts from it.
    pub fn partition_record(&self, topic: TopicId, partition: i32) -> Option<Record<PartitionImage>> {
        let image = self.partition(topic, partition)?;
        let unknown = self.partition_extras.get(&(topic, partition));
        let unknown = unknown.map(|unknown| unknown.as_ref().clone()).unwrap_or_default();
        Some(Record::with_unknown(image.as_ref().clone(), unknown))
    }

    /// The state of the data behind `entry`. An entry without a broker epoch (0) may have lost data.
    pub fn replica_data(&self, entry: ReplicaEntry) -> ReplicaData {
        if entry.epoch.get() <= 0 || self.intact.get(&entry.id).is_some_and(|since| *since > entry.epoch) {
            ReplicaData::MaybeLost
        } else if self.brokers.get(&entry.id).is_some_and(|live| live.epoch >= entry.epoch) {
            ReplicaData::Intact
        } else {
            ReplicaData::BrokerOffline
        }
    }

    /// Whether the broker is still registered with this broker epoch.
    #[inline]
    pub fn is_registered(&self, entry: ReplicaEntry) -> bool {
        self.brokers.get(&entry.id).is_some_and(|live| live.epoch == entry.epoch)
    }

    /// Whether the broker is registered, or was before and is not removed from the metadata.
    pub fn knows(&self, id: BrokerId) -> bool {
        self.brokers.contains_key(&id) || self.broker_meta.contains_key(&id)
    }

    /// Whether `other` has the same registrations with the same flags.
    pub fn has_same_brokers(&self, other: &Self) -> bool {
        let same = |(a, b): (&Arc<BrokerImage>, &Arc<BrokerImage>)| {
            Arc::ptr_eq(a, b) || (a.id, a.epoch, a.mod_revision) == (b.id, b.epoch, b.mod_revision)
        };
        self.brokers.len() == other.brokers.len()
            && self.brokers.values().zip(other.brokers.values()).all(same)
    }

    /// Whether a broker is registered and still recovers logs. It may be in the ISR of a partition that it
    /// cannot serve yet.
    pub fn recovers_logs(&self, id: BrokerId) -> bool {
        self.brokers.get(&id).is_some_and(|live| live.recovers_logs)
    }

    /// Where a broker runs, or where it ran last.
    pub fn location_of(&self, id: BrokerId) -> Location {
        let last = || self.broker_meta.get(&id).map(|meta| meta.location());
        self.brokers.get(&id).map(|live| live.location()).or_else(last).unwrap_or_default()
    }

    /// Whether `other` has the same dynamic configuration of `entity`. Compares pointers: images share
    /// unchanged entries.
    pub fn has_same_config(&self, other: &Self, entity: &ConfigEntity) -> bool {
        match (self.config(entity), other.config(entity)) {
            (None, None) => true,
            (Some(a), Some(b)) => Arc::ptr_eq(a, b),
            _ => false,
        }
    }

    /// Whether `other` has the same dynamic configuration of this broker and of all brokers.
    pub fn has_same_defaults(&self, other: &Self, id: BrokerId) -> bool {
        let defaults = [ConfigEntity::ClusterDefault, ConfigEntity::Broker(id)];
        defaults.iter().all(|entity| self.has_same_config(other, entity))
    }

    /// The configuration of a single group, if it has any.
    #[inline]
    pub fn group_config(&self, group: &str) -> Option<&BTreeMap<String, String>> {
        if self.configs.is_empty() {
            return None;
        }
        self.config(&ConfigEntity::Group(group.to_owned())).map(AsRef::as_ref)
    }

    /// The dynamic configuration of `entity`, if it has any.
    #[inline]
    pub fn config(&self, entity: &ConfigEntity) -> Option<&Arc<BTreeMap<String, String>>> {
        self.configs.get(entity)
    }

    /// The number of users that have a credential. The key of a deleted user may stay without one.
    pub fn user_count(&self) -> usize {
        let users = self.configs.iter().filter(|(entity, _)| matches!(entity, ConfigEntity::User(_)));
        users.filter(|(_, entries)| entries.keys().any(|name| is_credential(name))).count()
    }
}

/// Whether the entry `name` of a [`ConfigEntity::User`] is a SCRAM credential.
pub fn is_credential(name: &str) -> bool {
    name.starts_with("SCRAM-")
}

fn changed_key<'i, K, V>(change: &DiffItem<'i, 'i, K, V>) -> &'i K {
    match change {
        DiffItem::Add(key, _) | DiffItem::Remove(key, _) | DiffItem::Update { new: (key, _), .. } => key,
    }
}

/// The topics for which a condition holds, updated incrementally: the cost of each image is linear in its
/// changes.
pub struct SelectedTopics {
    seen: Arc<ClusterImage>,
    ids: BTreeSet<TopicId>,
    is_selected: Box<Condition>,
}

type Condition = dyn Fn(&ClusterImage, &TopicImage) -> bool + Send + Sync;

impl SelectedTopics {
    pub fn new(is_selected: impl Fn(&ClusterImage, &TopicImage) -> bool + Send + Sync + 'static) -> Self {
        Self { seen: Arc::default(), ids: BTreeSet::new(), is_selected: Box::new(is_selected) }
    }

    /// Those in `image`.
    pub fn of<'i>(&mut self, image: &'i Arc<ClusterImage>) -> impl Iterator<Item = &'i Arc<TopicImage>> {
        if self.seen.position().restore() != image.position().restore() {
            // See `is_from_backup`.
            (self.seen, self.ids) = Default::default();
        }
        for id in image.changed_topics(&self.seen) {
            if image.topics.get(&id).is_some_and(|topic| (self.is_selected)(image, topic)) {
                self.ids.insert(id);
            } else {
                self.ids.remove(&id);
            }
        }
        self.seen = Arc::clone(image);
        self.ids.iter().filter_map(|id| image.topics.get(id))
    }
}

/// The number of replicas of each broker, updated incrementally: the cost of each image is linear in its
/// changes.
#[derive(Debug, Default)]
pub struct ReplicaCounts {
    seen: Arc<ClusterImage>,
    counts: BTreeMap<BrokerId, usize>,
}

impl ReplicaCounts {
    /// Those in `image`.
    pub fn of(&mut self, image: &Arc<ClusterImage>) -> &BTreeMap<BrokerId, usize> {
        for id in image.changed_topics(&self.seen) {
            for broker in replicas(image, id) {
                *self.counts.entry(*broker).or_default() += 1;
            }
            for broker in replicas(&self.seen, id) {
                *self.counts.entry(*broker).or_default() -= 1;
            }
        }
        self.seen = Arc::clone(image);
        &self.counts
    }
}

/// The replicas of all partitions of a topic that is not being deleted.
fn replicas(image: &ClusterImage, topic: TopicId) -> impl Iterator<Item = &BrokerId> {
    let topic = image.topic_by_id(topic);
    topic.into_iter().flat_map(|topic| &topic.partitions).flat_map(|partition| &partition.replicas)
}

#[cfg(any(test, feature = "testing"))]
impl ClusterImage {
    /// Registers a broker with this epoch, without flags.
    pub fn put_broker(&mut self, entry: ReplicaEntry) {
        self.brokers.insert(entry.id, Arc::new(BrokerImage::of(entry.id, entry.epoch)));
    }

    /// Adds a topic `id` with these partitions. Its value was written at `mod_revision`.
    pub fn put_topic(&mut self, id: TopicId, mod_revision: i64, partitions: Vec<PartitionImage>) {
        let name = TopicName::new(&format!("topic-{id}")).expect("a valid name");
        let partitions = partitions.into_iter().map(Arc::new).collect();
        self.topic_names.insert(name.clone(), id);
        let topic = TopicImage { id, name, mod_revision, deleting: false, partitions };
        self.topics.insert(id, Arc::new(topic));
    }
}
