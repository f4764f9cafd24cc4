//! Turns the metadata that a broker has in memory into a backup. Fields that only later versions define are
//! missing from it, except in partition records.

use ketcd_base::types::{BrokerEpoch, Millis, checksum};
use serde::de::DeserializeOwned;
use serde::{Serialize, Serializer};
use serde_json::value::RawValue;

use super::{Backup, TITLE, entry, name_of};
use crate::features;
use crate::image::{ClusterImage, PartitionImage, ReplicaData, ReplicaEntry, TopicImage};
use crate::keys::{
    AclsValue, BrokerLastValue, ClusterValue, ConfigValue, Key, ProducerIdsValue, Record, TopicNameValue,
};

type Entry = (String, Box<RawValue>);

impl Backup {
    pub fn of_image(image: &ClusterImage, taken_ms: Millis) -> Self {
        let empty = Self::empty(image.cluster_id.to_string(), image.revision, taken_ms);
        Self { entries: entries(image, taken_ms).collect(), revisions: revisions(image).collect(), ..empty }
    }

    /// Encodes [`Backup::of_image`] entry by entry, because all entries together would need as much memory as
    /// the image.
    pub fn encode_image(image: &ClusterImage, taken_ms: Millis) -> Vec<u8> {
        #[derive(Serialize)]
        struct File<'i, E, R> {
            cluster_id: &'i str,
            revision: i64,
            taken_ms: Millis,
            entries: E,
            revisions: R,
        }
        let entries = Object(|| entries(image, taken_ms));
        let revisions = Object(|| revisions(image));
        let file =
            File { cluster_id: &image.cluster_id, revision: image.revision, taken_ms, entries, revisions };
        checksum::add_to_json(TITLE, &file)
    }
}

/// A JSON object with the fields that a function yields.
struct Object<F>(F);

impl<F: Fn() -> I, I: Iterator<Item = (String, V)>, V: Serialize> Serialize for Object<F> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0())
    }
}

fn entries(image: &ClusterImage, taken_ms: Millis) -> impl Iterator<Item = Entry> {
    fn put<T: Serialize + DeserializeOwned>(key: Key, value: T) -> Entry {
        entry(&key, &Record::new(value))
    }

    let topics = image.topic_values.iter().map(|(id, value)| put(Key::TopicById(*id), value.clone()));
    let names = image.topic_names.iter();
    let names = names.map(|(name, id)| put(Key::TopicByName(name.clone()), TopicNameValue { id: *id }));
    let records = image.partitions().filter_map(|(topic, index, state)| {
        let stored = || (state.partition_epoch.get() > 0).then(|| image.partition_record(topic.id, index))?;
        let record = with_lost_marked(image, topic, index).or_else(stored)?;
        Some(entry(&Key::Partition(topic.id, index), &record))
    });

    let configs = image.configs.iter().map(|(entity, entries)| {
        put(Key::Config(entity.clone()), ConfigValue { entries: entries.as_ref().clone() })
    });
    let acls = image.acls.iter().map(|(resource, entries)| {
        put(Key::Acls(resource.clone()), AclsValue { entries: entries.as_ref().clone() })
    });

    let known = image.broker_meta.iter().map(|(id, meta)| put(Key::BrokerMeta(*id), meta.clone()));
    // Other brokers' disks then count as older than their last registration: they catch up.
    let last = image.brokers.iter().map(|(id, live)| {
        let last = BrokerLastValue { incarnation: live.incarnation, directories: live.directories.clone() };
        put(Key::BrokerLast(*id), last)
    });

    let next = image.producer_ids_next;
    let producer_ids = (next > 0).then(|| put(Key::ProducerIds, ProducerIdsValue { next, base: None }));
    let cluster = [put(Key::Cluster, cluster(image, taken_ms))].into_iter().chain(producer_ids);

    cluster.chain(known).chain(last).chain(configs).chain(acls).chain(topics).chain(names).chain(records)
}

fn cluster(image: &ClusterImage, created_ms: Millis) -> ClusterValue {
    let mut cluster = ClusterValue::new(image.cluster_id.to_string(), created_ms);
    cluster.restore_generation = image.restore_generation;
    cluster.restored_revision = image.restored_revision;
    cluster.history = image.history.to_vec();
    // The image does not list features at their `level_before`, while the new value has the newest levels.
    let known = features::FEATURES.iter().map(|feature| (feature.name.to_owned(), image.level(feature)));
    cluster.finalize(known.chain(image.features.iter().map(|(name, level)| (name.clone(), *level))));
    cluster
}

fn revisions(image: &ClusterImage) -> impl Iterator<Item = (String, i64)> {
    let stored = image.partitions().filter(|(.., state)| state.partition_epoch.get() > 0);
    let records =
        stored.map(|(topic, index, state)| (Key::Partition(topic.id, index), state.partition_epoch.get()));
    let topics = image.topics_or_all(Some(image.topic_values.keys()));
    let topics = topics.map(|topic| (Key::TopicById(topic.id), topic.mod_revision));
    let others = image.revisions.iter().map(|(key, revision)| (key.clone(), *revision));
    records.chain(topics).chain(others).map(|(key, revision)| (name_of(&key), revision))
}

/// A record that says which replicas may have lost data; `None` if there is nothing to mark. In etcd the
/// revision of `brokers/intact` has that information, and a revision cannot be copied.
pub(super) fn with_lost_marked(
    image: &ClusterImage,
    topic: &TopicImage,
    index: i32,
) -> Option<Record<PartitionImage>> {
    let is_unmarked =
        |entry: &ReplicaEntry| entry.epoch.get() != 0 && image.replica_data(*entry) == ReplicaData::MaybeLost;
    // A single replica leads, whatever it has lost.
    let state = topic.partition(index).filter(|state| !topic.deleting && state.replicas.len() > 1)?;
    state.isr.iter().chain(&state.elr).find(|entry| is_unmarked(entry))?;
    let mut record = image.partition_record(topic.id, index)?;
    let entries = record.value.isr.iter_mut().chain(&mut record.value.elr);
    entries.filter(|entry| is_unmarked(entry)).for_each(|entry| entry.epoch = BrokerEpoch(0));
    Some(record)
}
