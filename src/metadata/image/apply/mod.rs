//! Applies etcd events to a cluster image. Pure: the same events on the same image give the same image.
//!
//! An unreadable value does not stop the application: it becomes an [`Anomaly`], which the caller counts and
//! logs. It must not delete records or grant access: the last readable value stays, and where ACLs never were
//! readable, everything is denied.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdMap;
use ketcd_base::types::{BrokerEpoch, BrokerId, ControllerEpoch, PartitionEpoch, TopicId};
use ketcd_config::{KEEP_ALL_RECORDS, KEEP_ALL_RECORDS_BY_DEFAULT};
use ketcd_security::authorizer::{AclEntry, Operation, Permission};

use super::{CandidateImage, ClusterImage, TopicImage};
use crate::keys::{
    AclsValue, BrokerImage, BrokerMetaValue, CandidateValue, ClusterValue, ConfigEntity, ConfigValue, Key,
    KeyError, Keys, PartitionImage, ProducerIdsValue, Record, ReplicaEntry, TopicNameValue, TopicValue,
    ValueError,
};

/// Number of adjacent topics that are searched for an equal value, so that it is stored only once.
const NEIGHBOURS: usize = 16;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyEvent {
    pub key: Vec<u8>,
    /// The revision of the change.
    pub mod_revision: i64,
    pub change: Change,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// The key was written.
    Put {
        value: Vec<u8>,
        /// Revision of the key's creation.
        create_revision: i64,
    },
    /// The key was deleted.
    Delete,
}

/// An irregularity found while events were applied, for logs, metrics and tests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Anomaly {
    /// A key of this topic was deleted while the topic was in use. No broker does that.
    KeyOfTopicDeleted(TopicId),
    /// Events that the image already contains; ignored.
    AlreadyApplied { events: usize },
    /// A key under the prefix that is not ketcd's.
    UnknownKey(KeyError),
    /// A value that cannot be read.
    UnreadableValue {
        key: Key,
        mod_revision: i64,
        /// What is wrong.
        error: ValueError,
    },
    /// A partition record with an older leader epoch than the image has (rule E14); ignored.
    StalePartition { topic: TopicId, partition: i32 },
    /// A partition record whose topic has no such partition; ignored.
    OrphanPartition { topic: TopicId, partition: i32 },
}

/// The result of an application.
#[derive(Debug, Clone, PartialEq)]
pub struct Applied {
    pub image: ClusterImage,
    /// The irregularities.
    pub anomalies: Vec<Anomaly>,
}

/// Builds the image of all keys at `revision`.
pub fn from_snapshot(keys: &Keys, entries: &[KeyEvent], revision: i64) -> Applied {
    from_later_snapshot(keys, &ClusterImage::default(), entries, revision)
}

/// Like [`from_snapshot`], but an unreadable value does not replace the last readable one, which is taken
/// from `known`, an older image.
pub fn from_later_snapshot(
    keys: &Keys,
    known: &ClusterImage,
    entries: &[KeyEvent],
    revision: i64,
) -> Applied {
    let mut loading = Loading::new(keys, known);
    loading.add(entries.iter().cloned());
    loading.finish(revision)
}

/// Builds an image as [`from_later_snapshot`] does, from entries that come in parts.
pub struct Loading<'k> {
    keys: &'k Keys,
    builder: Builder<'k>,
    /// Records of partitions need their topic, whose key comes later in etcd's order.
    partitions: Vec<(Key, i64, Change)>,
}

impl<'k> Loading<'k> {
    pub fn new(keys: &'k Keys, known: &'k ClusterImage) -> Self {
        let builder = Builder { image: ClusterImage::default(), known: Some(known), anomalies: Vec::new() };
        Self { keys, builder, partitions: Vec::new() }
    }

    pub fn add(&mut self, entries: impl IntoIterator<Item = KeyEvent>) {
        for KeyEvent { key, mod_revision, change } in entries {
            match self.keys.parse(&key) {
                Ok(key @ Key::Partition(..)) => self.partitions.push((key, mod_revision, change)),
                Ok(key) => self.builder.change(key, mod_revision, &change),
                Err(error) => self.builder.anomalies.push(Anomaly::UnknownKey(error)),
            }
        }
    }

    pub fn finish(mut self, revision: i64) -> Applied {
        for (key, mod_revision, change) in self.partitions {
            self.builder.change(key, mod_revision, &change);
        }
        self.builder.finish(revision, revision, 0)
    }
}

/// Applies `events`, which are in revision order, to `image`. Events up to `image.events_revision` are
/// ignored. `progress` is the revision of etcd's progress notification, or 0.
pub fn apply(keys: &Keys, image: &ClusterImage, events: &[KeyEvent], progress: i64) -> Applied {
    let mut builder = Builder { image: image.clone(), known: None, anomalies: Vec::new() };
    let mut parsed = builder.parse(keys, events, image.events_revision);
    // Within one revision a topic comes before its partitions, whatever the order of the operations.
    parsed.sort_by_key(|(key, event)| (event.mod_revision, rank(key)));
    let last = events.iter().map(|event| event.mod_revision).max().unwrap_or(0);
    parsed.into_iter().for_each(|(key, event)| builder.change(key, event.mod_revision, &event.change));
    let events_revision = image.events_revision.max(last);
    let revision = image.revision.max(events_revision).max(progress);
    builder.finish(events_revision, revision, image.restored_revision)
}

/// Sort order within one revision: topics before partitions.
const fn rank(key: &Key) -> u8 {
    match key {
        Key::TopicById(_) => 0,
        Key::Partition(..) => 2,
        _ => 1,
    }
}

/// Copies the entry of `key`, if there is one.
fn copy_entry<K: Ord + Clone, V: Clone>(from: &OrdMap<K, V>, to: &mut OrdMap<K, V>, key: &K) {
    if let Some(value) = from.get(key) {
        to.insert(key.clone(), value.clone());
    }
}

struct Builder<'k> {
    image: ClusterImage,
    /// The last image before a full read. Events need none: they change the last image itself.
    known: Option<&'k ClusterImage>,
    anomalies: Vec<Anomaly>,
}

impl Builder<'_> {
    /// Reads the keys of the events after `seen`.
    fn parse<'e>(&mut self, keys: &Keys, events: &'e [KeyEvent], seen: i64) -> Vec<(Key, &'e KeyEvent)> {
        let mut parsed = Vec::with_capacity(events.len());
        let mut old = 0;
        for event in events {
            if event.mod_revision <= seen {
                old += 1;
                continue;
            }
            match keys.parse(&event.key) {
                Ok(key) => parsed.push((key, event)),
                Err(error) => self.anomalies.push(Anomaly::UnknownKey(error)),
            }
        }
        if old > 0 {
            self.anomalies.push(Anomaly::AlreadyApplied { events: old });
        }
        parsed
    }

    fn change(&mut self, key: Key, mod_revision: i64, change: &Change) {
        let was_readable = !self.image.unreadable.remove(&key);
        let Change::Put { value, create_revision } = change else {
            // An operator may delete an unreadable key as a repair.
            if was_readable && let Some(topic) = self.topic_in_use(&key) {
                self.anomalies.push(Anomaly::KeyOfTopicDeleted(topic));
            }
            return self.delete(&key);
        };
        if matches!(key, Key::Cluster | Key::BrokerMeta(_) | Key::Config(_) | Key::Acls(_)) {
            self.image.revisions.insert(key.clone(), mod_revision);
        }
        if let Err(error) = self.put(&key, value, *create_revision, mod_revision) {
            self.image.unreadable.insert(key.clone());
            self.keep_last_readable(&key, *create_revision);
            self.replace_unreadable(&key);
            self.anomalies.push(Anomaly::UnreadableValue { key, mod_revision, error });
        }
    }

    fn topic_in_use(&self, key: &Key) -> Option<TopicId> {
        let topic = match key {
            Key::TopicById(id) | Key::Partition(id, _) => self.image.topic_by_id(*id),
            Key::TopicByName(name) => self.image.topic_by_id(*self.image.topic_names.get(name)?),
            _ => None,
        };
        Some(topic?.id)
    }

    /// Takes the last readable value from the image before a full read. For partitions see
    /// [`Self::put_partition`].
    fn keep_last_readable(&mut self, key: &Key, create_revision: i64) {
        // A key that was created since has no earlier value: the value of its predecessor was deleted.
        let Some(known) = self.known.filter(|known| create_revision <= known.events_revision) else {
            return;
        };
        let image = &mut self.image;
        match key {
            Key::Cluster => {
                image.cluster_id = Arc::clone(&known.cluster_id);
                image.restore_generation = known.restore_generation;
                image.restored_revision = known.restored_revision;
                image.history = Arc::clone(&known.history);
                image.features = Arc::clone(&known.features);
            }
            Key::BrokerLive(id) => copy_entry(&known.brokers, &mut image.brokers, id),
            Key::BrokerMeta(id) => copy_entry(&known.broker_meta, &mut image.broker_meta, id),
            Key::Candidate(lease) => copy_entry(&known.candidates, &mut image.candidates, lease),
            Key::TopicByName(name) => copy_entry(&known.topic_names, &mut image.topic_names, name),
            Key::TopicById(id) => {
                if let Some(value) = known.topic_values.get(id)
                    && let Some(topic) = known.topics.get(id)
                {
                    self.put_topic(*id, value.as_ref().clone(), topic.mod_revision);
                }
            }
            Key::Partition(topic, partition) => {
                copy_entry(&known.partition_extras, &mut image.partition_extras, &(*topic, *partition));
            }
            Key::Config(entity) => {
                if let Some(entries) = known.configs.get(entity)
                    && decode_config(image, entity, entries).is_ok()
                {
                    image.configs.insert(entity.clone(), Arc::clone(entries));
                }
            }
            Key::Acls(resource) => {
                if let Some(entries) = known.acls.get(resource) {
                    Arc::make_mut(&mut image.acls).insert(resource.clone(), entries.clone());
                }
            }
            Key::ProducerIds => image.producer_ids_next = known.producer_ids_next,
            Key::Held(key) => copy_entry(&known.held, &mut image.held, key),
            Key::BrokerIntact(_) | Key::BrokerLast(_) | Key::BrokerAutoId(_) | Key::Audit(_) => {}
        }
    }

    /// Without a readable value the defaults would apply, which may delete records or allow what an ACL
    /// denies. If there is no earlier value, another one takes its place that does neither.
    fn replace_unreadable(&mut self, key: &Key) {
        let entries = |entries: &[(&str, &str)]| {
            let entries = entries.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
            Arc::new(entries.collect::<BTreeMap<_, _>>())
        };
        let configs = &mut self.image.configs;
        match key {
            Key::Config(entity @ ConfigEntity::Topic(_)) => {
                configs.entry(entity.clone()).or_insert_with(|| entries(&KEEP_ALL_RECORDS));
            }
            Key::Config(entity @ (ConfigEntity::Broker(_) | ConfigEntity::ClusterDefault)) => {
                configs.entry(entity.clone()).or_insert_with(|| entries(&KEEP_ALL_RECORDS_BY_DEFAULT));
            }
            Key::Acls(resource) => {
                let deny_all = AclEntry {
                    principal: "User:*".to_owned(),
                    host: "*".to_owned(),
                    operation: Operation::All,
                    permission: Permission::Deny,
                };
                let acls = Arc::make_mut(&mut self.image.acls);
                acls.entry(resource.clone()).or_insert_with(|| Arc::new([deny_all].into()));
            }
            _ => {}
        }
    }

    /// Completes the image. `restored_revision` is the value that the previous image had in that field.
    fn finish(mut self, events_revision: i64, revision: i64, restored_revision: i64) -> Applied {
        if self.image.restored_revision != restored_revision {
            self.image.forget_restored_leaders();
        }
        self.image.revision = revision;
        self.image.events_revision = events_revision;
        let first = self.image.candidates.values().min_by_key(|candidate| candidate.epoch);
        self.image.controller = first.map(|candidate| (candidate.broker, candidate.epoch));
        Applied { image: self.image, anomalies: self.anomalies }
    }

    fn put(
        &mut self,
        key: &Key,
        value: &[u8],
        create_revision: i64,
        mod_revision: i64,
    ) -> Result<(), ValueError> {
        let image = &mut self.image;
        match key {
            Key::Cluster => {
                let cluster = Record::<ClusterValue>::decode(value)?.value;
                image.features = Arc::new(cluster.levels());
                image.restore_generation = cluster.restore_generation;
                image.restored_revision = cluster.restored_revision;
                image.raft_lead = cluster.raft_lead;
                image.history = cluster.history.into();
                image.cluster_id = cluster.cluster_id.into();
            }
            Key::BrokerLive(id) => {
                let mut broker = Record::<BrokerImage>::decode(value)?.value;
                broker.id = *id;
                broker.epoch = BrokerEpoch(create_revision);
                broker.mod_revision = mod_revision;
                image.brokers.insert(*id, Arc::new(broker));
            }
            Key::BrokerIntact(id) => drop(image.intact.insert(*id, BrokerEpoch(mod_revision))),
            Key::BrokerMeta(id) => {
                let meta = Record::<BrokerMetaValue>::decode(value)?.value;
                image.broker_meta.insert(*id, Arc::new(meta));
            }
            Key::Candidate(lease) => {
                let CandidateValue { broker, broker_epoch } = Record::decode(value)?.value;
                let epoch = ControllerEpoch(create_revision);
                image.candidates.insert(*lease, CandidateImage { broker, broker_epoch, epoch });
            }
            Key::TopicByName(name) => {
                let TopicNameValue { id } = Record::decode(value)?.value;
                // The name is stored only once.
                let known = image.topics.get(&id).map(|topic| &topic.name).filter(|known| *known == name);
                image.topic_names.insert(known.unwrap_or(name).clone(), id);
            }
            Key::TopicById(id) => self.put_topic(*id, Record::decode(value)?.value, mod_revision),
            Key::Partition(topic, partition) => {
                return self.put_partition(*topic, *partition, value, mod_revision);
            }
            Key::Config(entity) => {
                let config = Record::<ConfigValue>::decode(value)?.value;
                decode_config(image, entity, &config.entries)?;
                if config.entries.is_empty() && key.stays_when_empty() {
                    image.configs.remove(entity);
                } else {
                    image.configs.insert(entity.clone(), Arc::new(config.entries));
                }
            }
            Key::Acls(resource) => {
                let acls = Record::<AclsValue>::decode(value)?.value;
                Arc::make_mut(&mut image.acls).insert(resource.clone(), Arc::new(acls.entries));
            }
            Key::ProducerIds => {
                image.producer_ids_next = Record::<ProducerIdsValue>::decode(value)?.value.next
            }
            Key::Held(key) => {
                drop(image.held.insert(Key::clone(key), Arc::new(Record::decode(value)?.value)))
            }
            Key::BrokerLast(_) | Key::BrokerAutoId(_) | Key::Audit(_) => {}
        }
        Ok(())
    }

    fn delete(&mut self, key: &Key) {
        let image = &mut self.image;
        image.revisions.remove(key);
        match key {
            Key::BrokerLive(id) => {
                if let Some(broker) = image.brokers.remove(id).filter(|broker| broker.stopping) {
                    image.stopped.insert(*id, broker.epoch);
                }
            }
            Key::BrokerIntact(id) => drop(image.intact.remove(id)),
            Key::BrokerMeta(id) => drop(image.broker_meta.remove(id)),
            Key::Candidate(lease) => drop(image.candidates.remove(lease)),
            Key::TopicByName(name) => drop(image.topic_names.remove(name)),
            Key::TopicById(id) => {
                image.topics.remove(id);
                image.topic_values.remove(id);
            }
            Key::Partition(topic, partition) => self.delete_partition(*topic, *partition),
            Key::Config(entity) => {
                image.configs.remove(entity);
                image.tiers.remove(entity);
                if let ConfigEntity::RestoredOffsets(part) = entity {
                    image.restored_offsets.remove(*part);
                }
            }
            Key::Acls(resource) => drop(Arc::make_mut(&mut image.acls).remove(resource)),
            Key::Held(key) => drop(image.held.remove(key.as_ref())),
            // ketcd never deletes the cluster key; the watch refuses an etcd without it.
            Key::Cluster | Key::BrokerLast(_) | Key::BrokerAutoId(_) | Key::ProducerIds | Key::Audit(_) => {}
        }
    }

    /// Partitions with a record keep their state; the others get the assignment in `value`.
    fn put_topic(&mut self, id: TopicId, value: TopicValue, mod_revision: i64) {
        let value = self.compact(id, value);
        let known = self.image.topics.get(&id);
        let mut partitions: Vec<Arc<PartitionImage>> = Vec::with_capacity(value.assignment.len());
        for (index, replicas) in (0..).zip(&value.assignment) {
            let recorded = known
                .and_then(|topic| topic.partitions.get(partitions.len()))
                .filter(|partition| partition.partition_epoch.get() > 0);
            let partition = recorded.cloned().unwrap_or_else(|| {
                let partition = as_assigned(&value, index, replicas);
                // Equal adjacent partitions point to one entry: most partitions of small clusters are equal.
                match partitions.last() {
                    Some(last) if **last == partition => Arc::clone(last),
                    _ => self.shared(id, partition),
                }
            });
            partitions.push(partition);
        }
        let topic =
            TopicImage { id, name: value.name.clone(), mod_revision, deleting: value.deleting, partitions };
        self.image.topics.insert(id, Arc::new(topic));
        self.image.topic_values.insert(id, Arc::new(value));
    }

    /// Frees the parser's spare capacity, and reuses the broker epochs of an adjacent topic: they differ only
    /// after a restart.
    fn compact(&self, id: TopicId, mut value: TopicValue) -> TopicValue {
        value.assignment.shrink_to_fit();
        let mut neighbours = self.image.topic_values.range(..id).rev().take(NEIGHBOURS);
        if let Some((_, equal)) = neighbours.find(|(_, other)| other.epochs == value.epochs) {
            value.epochs = Arc::clone(&equal.epochs);
        }
        value
    }

    fn put_partition(
        &mut self,
        topic: TopicId,
        partition: i32,
        value: &[u8],
        mod_revision: i64,
    ) -> Result<(), ValueError> {
        let Some(present) = self.image.partition(topic, partition) else {
            self.anomalies.push(Anomaly::OrphanPartition { topic, partition });
            return Ok(());
        };
        let partition_epoch = PartitionEpoch(mod_revision);
        if present.partition_epoch >= partition_epoch {
            return Ok(());
        }
        // The first epoch of a topic says nothing about a record: it rises when the topic adopts logs of more
        // partitions.
        let has_record = present.partition_epoch.get() > 0;
        match Record::<PartitionImage>::decode(value) {
            Ok(record) if has_record && record.value.leader_epoch < present.leader_epoch => {
                self.anomalies.push(Anomaly::StalePartition { topic, partition });
                Ok(())
            }
            Ok(record) => {
                self.set_partition(topic, partition, PartitionImage { partition_epoch, ..record.value });
                let extras = &mut self.image.partition_extras;
                if record.unknown.is_empty() {
                    extras.remove(&(topic, partition));
                } else {
                    extras.insert((topic, partition), Arc::new(record.unknown));
                }
                Ok(())
            }
            Err(error) => {
                // The last readable state is outdated and the new one is unreadable: the partition has no
                // leader.
                let last = self.known.and_then(|known| known.partition(topic, partition)).unwrap_or(present);
                let without_leader = PartitionImage {
                    leader: None,
                    isr: Vec::new(),
                    elr: Vec::new(),
                    last_known_leader: None,
                    why: format!("unreadable record: {error}"),
                    partition_epoch,
                    ..last.as_ref().clone()
                };
                self.set_partition(topic, partition, without_leader);
                Err(error)
            }
        }
    }

    fn delete_partition(&mut self, topic: TopicId, partition: i32) {
        self.image.partition_extras.remove(&(topic, partition));
        let Some(value) = self.image.topic_values.get(&topic) else { return };
        let Ok(index) = usize::try_from(partition) else { return };
        let Some(replicas) = value.assignment.get(index) else { return };
        self.set_partition(topic, partition, as_assigned(value, partition, replicas));
    }

    fn set_partition(&mut self, topic: TopicId, partition: i32, state: PartitionImage) {
        let state = self.shared(topic, state);
        if let Some(slot) = self.image.partition_mut(topic, partition) {
            *slot = state;
        }
    }

    /// The entry of an equal partition among the topics before this one, or a new one. There are few ways to
    /// assign replicas, and one transaction changes neighbours.
    fn shared(&self, topic: TopicId, state: PartitionImage) -> Arc<PartitionImage> {
        let neighbours = self.image.topics.range(..topic).rev().take(NEIGHBOURS);
        let equal =
            neighbours.filter_map(|(_, topic)| topic.partitions.first()).find(|other| ***other == state);
        equal.cloned().unwrap_or_else(|| Arc::new(state))
    }
}

/// Puts the entries that are not settings into the typed fields of the image.
fn decode_config(
    image: &mut ClusterImage,
    entity: &ConfigEntity,
    entries: &BTreeMap<String, String>,
) -> Result<(), ValueError> {
    if let ConfigEntity::RestoredOffsets(part) = entity {
        image.restored_offsets.put(*part, entries);
    }
    image.tiers.put(entity, entries)
}

/// The state of a partition that has no record.
pub(crate) fn as_assigned(value: &TopicValue, partition: i32, replicas: &[BrokerId]) -> PartitionImage {
    let entry = |broker: &BrokerId| ReplicaEntry { id: *broker, epoch: value.epoch_of(*broker, partition) };
    let assigned = PartitionImage::assigned(replicas.iter().map(entry).collect());
    // An adopted or undeleted topic begins with the logs that could be found.
    let unclean_epoch = (value.leader_epoch.get() > 0).then_some(value.leader_epoch);
    PartitionImage { leader_epoch: value.leader_epoch, unclean_epoch, ..assigned }
}
