//! Backups of a cluster's metadata. A backup is one file with the cluster's keys, except the keys of running
//! processes.
//!
//! `ketcd meta backup` writes one, and every broker keeps one in its first log directory ([`FILE_NAME`]), so
//! that the metadata survives the loss of etcd: see also [`changes`]. Metadata that comes from another system
//! takes the same form.
//!
//! Format: see [`checksum`]. The contents are one JSON object.

pub mod changes;

pub mod difference;

mod from_image;

use std::collections::{BTreeMap, BTreeSet};

use ketcd_base::types::{BrokerId, LeaderEpoch, Millis, checksum};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::{RawValue, to_raw_value};
use uuid::Uuid;

use super::error::MetadataError;
use super::image::apply::{self, Change, KeyEvent};
use super::image::{ClusterImage, ConfigEntity};
use super::keys::{
    BrokerLastValue, ClusterValue, ConfigValue, Key, Keys, Position, ProducerIdsValue, Record,
    first_after_rollback,
};

/// Name of the file in which a broker keeps the metadata.
pub const FILE_NAME: &str = "ketcd-metadata";
const TITLE: &str = "ketcd-metadata 1";

/// Leader epochs that are skipped after etcd went back to an older state: more than a partition has changes
/// of leader between two backups.
pub const EPOCHS_SKIPPED: i32 = 1_000;

/// The metadata of a cluster at one revision of its etcd.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Backup {
    /// The cluster's id.
    pub cluster_id: String,
    pub revision: i64,
    /// When it was made, milliseconds since the Unix epoch.
    pub taken_ms: Millis,
    /// Values by key, without the cluster's prefix. Their text stays as it is: a cluster may have a million
    /// of them.
    entries: BTreeMap<String, Box<RawValue>>,
    /// The `mod_revision` of keys: it shows whether etcd has lost changes. Earlier versions wrote only those
    /// of partitions.
    #[serde(default)]
    revisions: BTreeMap<String, i64>,
}

impl PartialEq for Backup {
    fn eq(&self, other: &Self) -> bool {
        self.encode() == other.encode()
    }
}

/// A part of a partition's record.
#[derive(Deserialize)]
struct Epoch {
    leader_epoch: LeaderEpoch,
}

/// Keys without a cluster's prefix, but with a `/` at the beginning.
fn relative() -> Keys {
    Keys::under("")
}

impl Backup {
    /// A backup with the key `cluster` only.
    pub fn new(cluster: ClusterValue, revision: i64, taken_ms: Millis) -> Self {
        let mut backup = Self::empty(cluster.cluster_id.clone(), revision, taken_ms);
        backup.put(&Key::Cluster, cluster);
        backup
    }

    fn empty(cluster_id: String, revision: i64, taken_ms: Millis) -> Self {
        let entries = BTreeMap::new();
        let revisions = BTreeMap::new();
        Self { cluster_id, revision, taken_ms, entries, revisions }
    }

    /// The keys as read from etcd. Registrations and candidacies are left out: they end with their processes.
    ///
    /// Errors: [`MetadataError::Invalid`] if there is no cluster; [`MetadataError::Unreadable`] if a value is
    /// not JSON.
    pub(super) fn of_entries(
        keys: &Keys,
        entries: &[KeyEvent],
        revision: i64,
        taken_ms: Millis,
    ) -> Result<Self, MetadataError> {
        let image = apply::from_snapshot(keys, entries, revision).image;
        let mut backup = Self::empty(image.cluster_id.to_string(), revision, taken_ms);

        for event in entries {
            let key = keys.parse(&event.key).ok();
            let name = event.key.strip_prefix(keys.prefix().as_bytes());
            let name = name.and_then(|name| std::str::from_utf8(name).ok());
            let Some(name) = name else { continue };
            let Change::Put { value, .. } = &event.change else { continue };
            if let Some(Key::BrokerLive(_) | Key::Candidate(_) | Key::BrokerIntact(_) | Key::Held(_)) = key {
                continue;
            }

            let value = serde_json::from_slice(value).map_err(|error| MetadataError::Unreadable {
                key: name.to_owned(),
                why: super::keys::ValueError::Malformed { why: error.to_string() },
            })?;
            backup.entries.insert(name.to_owned(), value);
            if key.is_some_and(|key| image.revision_of(&key).is_some()) {
                backup.revisions.insert(name.to_owned(), event.mod_revision);
            }
        }

        if !backup.entries.contains_key("cluster") {
            let why = format!("there is no cluster under {}", keys.prefix());
            return Err(MetadataError::Invalid { what: "backup of the metadata".into(), why });
        }

        backup.mark_lost(&image);
        Ok(backup)
    }

    /// See [`from_image::with_lost_marked`].
    fn mark_lost(&mut self, image: &ClusterImage) {
        for (topic, index, _) in image.partitions() {
            if let Some(record) = from_image::with_lost_marked(image, topic, index) {
                self.put_record(&Key::Partition(topic.id, index), &record);
            }
        }
    }

    /// Sets the value of a key.
    pub fn put<T: Serialize + serde::de::DeserializeOwned>(&mut self, key: &Key, value: T) {
        self.put_record(key, &Record::new(value));
    }

    fn put_record<T: Serialize>(&mut self, key: &Key, record: &Record<T>) {
        self.entries.extend([entry(key, record)]);
    }

    /// Takes what must not be rolled back from `present`, the metadata that this backup replaces. It is
    /// complete up to `complete`.
    pub(super) fn keep_from(&mut self, present: &ClusterImage, complete: Position) {
        let image = self.image();
        // The revision of an etcd without the cluster may be higher too, but the keys that it lacks were not
        // removed by brokers.
        let is_newer = !present.cluster_id.is_empty() && complete > self.position();

        for id in image.topics.values().filter(|topic| topic.deleting).map(|topic| topic.id) {
            match present.topic_values.get(&id) {
                // Its logs become strays instead of being deleted.
                Some(value) if !value.deleting => drop(self.entries.remove(&name_of(&Key::TopicById(id)))),
                Some(value) if is_newer && value.undo.is_some() => {
                    self.put(&Key::TopicById(id), value.clone())
                }
                _ => {}
            }
        }

        if is_newer {
            self.keep_expired_ends(&image, present);
            self.keep_keys_that_never_roll_back(&image, present);
            self.remove_brokers_that_have_left(present);
        }
    }

    /// Takes the keys that a restore never rolls back from `present`. With the earlier owners of an object,
    /// for example, `--prune` would delete what was released since. `image` is the image of this backup.
    fn keep_keys_that_never_roll_back(&mut self, image: &ClusterImage, present: &ClusterImage) {
        // A bucket knows the generations of its tiers better than an etcd that may have gone back.
        let is_tier = |key: &Key| matches!(key, Key::Config(ConfigEntity::Tier(_)));
        let stays =
            |key: &Key| key.is_never_rolled_back() && !(is_tier(key) && image.is_restored_from_bucket());
        self.retain(|key| !stays(key));

        for (entity, entries) in &present.configs {
            let key = Key::Config(entity.clone());
            if stays(&key) {
                self.put(&key, ConfigValue { entries: entries.as_ref().clone() });
            }
        }
    }

    /// Elections would wait for them.
    fn remove_brokers_that_have_left(&mut self, present: &ClusterImage) {
        let has_left =
            |id| !present.knows(id) && present.partitions().all(|(.., state)| !state.replicas.contains(&id));
        self.retain(|key| !matches!(key, Key::BrokerMeta(id) if has_left(*id)));
    }

    /// No restore brings back records that have expired during an outage of the store. A leader that does not
    /// know of them would take the gap for a lost manifest (rule R7). `image` is the image of this backup.
    fn keep_expired_ends(&mut self, image: &ClusterImage, present: &ClusterImage) {
        if image.is_restored_from_bucket() {
            return;
        }

        for (topic, index, state) in image.partitions() {
            let Some(mut offsets) = state.tier_offsets else { continue };
            let Some(newer) = present.partition(topic.id, index) else { continue };

            let expired_end = newer.tier_offsets_in(offsets.generation).expired_end;
            if expired_end > offsets.expired_end
                && let Some(mut record) = image.partition_record(topic.id, index)
            {
                offsets.expired_end = expired_end;
                record.value.tier_offsets = Some(offsets);
                self.put_record(&Key::Partition(topic.id, index), &record);
            }
        }
    }

    /// Prepares the backup for an etcd that has lost later changes: their leader epochs and producer ids are
    /// not used again.
    pub fn skip_lost(&mut self, now: Millis) {
        let image = self.image();
        for topic in image.topics.values().filter(|topic| !topic.deleting) {
            for (partition, index) in topic.partitions.iter().zip(0..) {
                let has_record = partition.partition_epoch.get() > 0;
                if has_record && let Some(mut record) = image.partition_record(topic.id, index) {
                    skip(&mut record.value.leader_epoch);
                    self.put_record(&Key::Partition(topic.id, index), &record);
                }
            }
            if let Some(value) = image.topic_values.get(&topic.id) {
                let mut value = value.as_ref().clone();
                skip(&mut value.leader_epoch);
                self.put(&Key::TopicById(topic.id), value);
            }
        }
        let next = image.producer_ids_next.saturating_add(first_after_rollback(now));
        self.put(&Key::ProducerIds, ProducerIdsValue { next, base: None });
    }

    /// Replaces broker epochs, which are revisions of another etcd: a replica has lost data since its epoch
    /// (0), or it has not (1).
    pub(super) fn forget_revisions(&mut self) {
        fn forget(value: &mut Value) {
            match value {
                Value::Array(values) => values.iter_mut().for_each(forget),
                // A `ReplicaEntry`.
                Value::Object(fields) if fields.contains_key("id") && fields.contains_key("epoch") => {
                    let is_intact =
                        fields.get("epoch").and_then(Value::as_i64).is_some_and(|epoch| epoch > 0);
                    fields.insert("epoch".to_owned(), i64::from(is_intact).into());
                }
                Value::Object(fields) => fields.values_mut().for_each(forget),
                _ => {}
            }
        }
        self.revisions.clear();
        let is_replicated = |name: &str| name.starts_with("topics/id/") || name.starts_with("partitions/");
        for (_, text) in self.entries.iter_mut().filter(|(name, _)| is_replicated(name)) {
            let mut value = serde_json::from_str(text.get()).expect("it is JSON");
            forget(&mut value);
            *text = to_raw_value(&value).expect("a JSON value has a text");
        }
    }

    /// Keeps the keys for which `keep` returns true. Keys of later versions are kept.
    pub fn retain(&mut self, keep: impl Fn(&Key) -> bool) {
        let keys = relative();
        self.entries
            .retain(|name, _| keys.parse(format!("/{name}").as_bytes()).map_or(true, |key| keep(&key)));
    }

    /// The keys without the cluster's prefix, and their values. `cluster` is not among them.
    pub(super) fn keys(&self) -> impl Iterator<Item = (&str, Vec<u8>)> {
        let others = self.entries.iter().filter(|(name, _)| *name != "cluster");
        others.map(|(name, value)| (name.as_str(), value.get().as_bytes().to_vec()))
    }

    pub(super) fn cluster(&self) -> Result<Record<ClusterValue>, MetadataError> {
        let value = self.entries.get("cluster").map(|value| value.get()).unwrap_or_default();
        Record::decode(value.as_bytes())
            .map_err(|why| MetadataError::Unreadable { key: "cluster".into(), why })
    }

    /// Sorts backups of a cluster by their age: revisions begin again after a restore.
    pub fn age(&self) -> (u32, i64) {
        let cluster = self.cluster();
        (cluster.map_or(0, |cluster| cluster.value.restore_generation), self.revision)
    }

    pub fn position(&self) -> Position {
        let cluster = self.cluster();
        cluster.map_or(Position::default(), |cluster| cluster.value.position(self.revision))
    }

    /// The number of keys.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether there are no keys.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The ids of the log directories that a broker had, if it was running when the backup was made.
    pub fn directories_of(&self, broker: i32) -> Vec<Uuid> {
        let value = self.entries.get(&name_of(&Key::BrokerLast(BrokerId(broker))));
        let last = value.and_then(|value| Record::<BrokerLastValue>::decode(value.get().as_bytes()).ok());
        last.map(|last| last.value.directories).unwrap_or_default()
    }

    /// The metadata as brokers see it, without running brokers.
    pub fn image(&self) -> ClusterImage {
        // A key without a revision may be as new as the backup. A partition's revision is its epoch, which
        // must not seem newer than it was.
        let unknown = |name: &str| if name.starts_with("partitions/") { 1 } else { self.revision.max(1) };
        let entries = self.entries.iter().map(|(name, value)| KeyEvent {
            key: format!("/{name}").into_bytes(),
            mod_revision: self.revisions.get(name).copied().unwrap_or_else(|| unknown(name)),
            change: Change::Put { value: value.get().as_bytes().to_vec(), create_revision: 1 },
        });
        let entries: Vec<KeyEvent> = entries.collect();
        apply::from_snapshot(&relative(), &entries, self.revision.max(1)).image
    }

    /// Builds an image of only the keys that are newer in this backup than in `image`, and of what belongs to
    /// them. Comparing the keys costs less than building the whole image with [`Backup::image`].
    pub(super) fn image_above(mut self, image: &ClusterImage) -> ClusterImage {
        let keys = relative();
        let mut newer = BTreeSet::from([name_of(&Key::Cluster)]);

        for (name, revision) in &self.revisions {
            let Ok(key) = keys.parse(format!("/{name}").as_bytes()) else { continue };
            if image.revision_of(&key).is_none_or(|now| now >= *revision)
                && !self.has_newer_epoch(name, &key, image)
            {
                continue;
            }
            newer.insert(name.clone());
            // Neither a record nor the settings of a topic mean anything without the topic.
            let topic = match &key {
                Key::Partition(topic, _) => Some(*topic),
                Key::Config(ConfigEntity::Topic(name)) => image.topic_names.get(name).copied(),
                _ => None,
            };
            newer.extend(topic.map(|topic| name_of(&Key::TopicById(topic))));
        }

        self.entries.retain(|name, _| newer.contains(name));
        let mut above = self.image();
        // These are not known to be newer.
        let known = above.revisions.into_iter().filter(|(key, _)| self.revisions.contains_key(&name_of(key)));
        above.revisions = known.collect();
        above
    }

    /// Whether `image` lacks a key with the settings of brokers, or of one of its topics.
    pub(super) fn has_settings_missing_in(&self, image: &ClusterImage) -> bool {
        let keys = relative();
        let configs = self.entries.keys().filter(|name| name.starts_with("config/"));
        configs.filter_map(|name| keys.parse(format!("/{name}").as_bytes()).ok()).any(|key| match &key {
            Key::Config(ConfigEntity::Topic(name)) if !image.topic_names.contains_key(name) => false,
            key => key.stays_when_empty() && image.revision_of(key).is_none(),
        })
    }

    /// Whether the entry `name` is the record of a partition with a higher leader epoch than in `image`.
    fn has_newer_epoch(&self, name: &str, key: &Key, image: &ClusterImage) -> bool {
        let Key::Partition(topic, index) = key else { return false };
        let stored =
            self.entries.get(name).and_then(|stored| serde_json::from_str::<Epoch>(stored.get()).ok());
        let now = image.partition(*topic, *index);
        stored.zip(now).is_some_and(|(stored, now)| stored.leader_epoch > now.leader_epoch)
    }

    /// Encodes the file.
    pub fn encode(&self) -> Vec<u8> {
        checksum::add_to_json(TITLE, self)
    }

    pub fn decode(file: &[u8]) -> Result<Self, InvalidBackup> {
        let json = checksum::strip(TITLE, file).ok_or(InvalidBackup::WrongChecksum)?;
        Ok(serde_json::from_slice(json)?)
    }
}

#[derive(Debug, thiserror::Error)]
pub enum InvalidBackup {
    #[error("this is not a whole backup of ketcd's metadata: its first line does not match the rest")]
    WrongChecksum,
    #[error(transparent)]
    Malformed(#[from] serde_json::Error),
}

fn skip(epoch: &mut LeaderEpoch) {
    *epoch = LeaderEpoch(epoch.get().saturating_add(EPOCHS_SKIPPED));
}

fn entry<T: Serialize>(key: &Key, record: &Record<T>) -> (String, Box<RawValue>) {
    (name_of(key), to_raw_value(record).expect("values are structs of strings, numbers and lists"))
}

fn name_of(key: &Key) -> String {
    let name = String::from_utf8(relative().bytes(key)).expect("keys are text");
    name.trim_start_matches('/').to_owned()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::image::PartitionImage;

    #[test]
    fn image_above_has_only_topics_with_newer_records() {
        let ids = [1, 2].map(|number| ketcd_base::types::TopicId::new(Uuid::from_u128(number)).unwrap());
        let with_epochs = |epochs: [i32; 2]| {
            let mut backup = Backup::new(ClusterValue::new("x".to_owned(), 0), 9, 0);
            for (id, epoch) in ids.into_iter().zip(epochs) {
                let topic =
                    serde_json::json!({"name": id, "created_ms": 0, "assignment": [[1]], "epochs": []});
                backup.put(&Key::TopicById(id), topic);
                let key = Key::Partition(id, 0);
                backup.put(
                    &key,
                    PartitionImage { leader_epoch: LeaderEpoch(epoch), ..PartitionImage::default() },
                );
                backup.revisions.insert(name_of(&key), 5);
            }
            backup
        };
        let above = with_epochs([3, 4]).image_above(&with_epochs([3, 3]).image());
        assert_eq!(above.topics.keys().collect::<Vec<_>>(), [&ids[1]]);
    }

    #[test]
    fn backup_of_image_keeps_all_feature_levels() {
        for transactions in 0..=2 {
            let mut cluster = ClusterValue::new("x".to_owned(), 0);
            let later = ("later".to_owned(), 3);
            cluster.finalize([("transaction.version".to_owned(), transactions), later]);
            let image = ClusterImage { features: Arc::new(cluster.levels()), ..ClusterImage::default() };
            let kept = Backup::of_image(&image, 0).image();
            assert_eq!(kept.features, image.features);
            let feature = crate::features::find("transaction.version").unwrap();
            assert_eq!(kept.level(feature), transactions);
        }
    }
}
