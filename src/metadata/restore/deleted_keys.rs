//! Finds keys that another program, such as `etcdctl`, has deleted. The cluster has not decided to remove
//! them, so a missing key must not be taken to mean the default settings. This file does no I/O.
//!
//! `known` is the image of the metadata that the broker has seen, and `fresh` is the image that etcd has now.

use std::collections::BTreeSet;

use imbl::ordmap::DiffItem;
use ketcd_base::types::{TopicId, TopicName};

use super::held;
use crate::backup::difference::{Difference, Risk};
use crate::error::MetadataError;
use crate::image::ClusterImage;
use crate::keys::{ConfigEntity, Key};

/// Returns the settings whose keys `fresh` lacks, although no broker can have deleted them: brokers only
/// empty such keys. The cost is linear in the number of changes.
pub fn settings(known: &ClusterImage, fresh: &ClusterImage) -> Vec<Difference> {
    if known.cluster_id != fresh.cluster_id || known.position().restore() != fresh.position().restore() {
        return Vec::new();
    }

    let mut lost = Vec::new();
    for change in known.configs.diff(&fresh.configs) {
        if let DiffItem::Remove(entity, entries) = change
            && should_have_key(known, fresh, entity)
        {
            lost.extend(entries.iter().map(|(name, value)| {
                let what = format!("{entity}: {name} is removed, because its key was deleted in etcd");
                let harm = Risk::Entry { name: name.clone(), safer: Some(value.clone()) };
                Difference::new(Key::Config(entity.clone()), what, Some(harm))
            }));
        }
    }
    lost
}

fn should_have_key(known: &ClusterImage, fresh: &ClusterImage, entity: &ConfigEntity) -> bool {
    let key = Key::Config(entity.clone());
    if !key.stays_when_empty() || fresh.revision_of(&key).is_some() {
        return false;
    }

    // Deleting a topic also deletes the key with its settings, and the topic may have been undeleted since.
    // So the key must exist only if the topic's own key is unchanged.
    let ConfigEntity::Topic(name) = entity else { return true };
    fresh
        .topic(name.as_str())
        .is_some_and(|topic| known.revision_of(&Key::TopicById(topic.id)) == Some(topic.mod_revision))
}

/// Returns a difference for each topic in `with_deleted_keys` that `fresh` lacks altogether, unless its name
/// is in use again or is already kept free ([`held`]).
pub fn topics(
    known: &ClusterImage,
    fresh: &ClusterImage,
    with_deleted_keys: &BTreeSet<TopicId>,
) -> Vec<Difference> {
    let is_free =
        |name: &TopicName| !fresh.topic_names.contains_key(name) && !held::has_vanished(fresh, name.as_str());
    with_deleted_keys
        .iter()
        .filter_map(|id| known.topic_by_id(*id))
        .filter(|topic| !fresh.topics.contains_key(&topic.id) && is_free(&topic.name))
        .map(|topic| {
            let what = format!("topic {} vanishes, because its keys were deleted in etcd", topic.name);
            Difference::new(Key::TopicById(topic.id), what, Some(Risk::TopicVanishes))
        })
        .collect()
}

/// Returns an error if a topic has lost one of its two keys, the key for its id or the key for its name. No
/// command could use or delete such a topic.
pub fn half_of_topic(known: &ClusterImage, fresh: &ClusterImage) -> Option<MetadataError> {
    let was_whole = |key: &Key| match key {
        Key::TopicByName(name) => known.topic_names.contains_key(name),
        key => known.revision_of(key).is_some(),
    };
    let key = missing_halves(fresh).find(was_whole)?;
    Some(MetadataError::ChangeRolledBack { lost: format!("lacks the key {key}") })
}

/// Returns the missing keys of the topics that have only one of their two keys. Each topic in use must have a
/// key for its id and a key for its name.
pub fn missing_halves(image: &ClusterImage) -> impl Iterator<Item = Key> {
    let without_id = image.topic_names.values().filter(|id| !image.topics.contains_key(*id));
    let without_name =
        image.topics.values().filter(|topic| !topic.deleting && !image.topic_names.contains_key(&topic.name));
    let missing = without_id
        .map(|id| Key::TopicById(*id))
        .chain(without_name.map(|topic| Key::TopicByName(topic.name.clone())));
    missing.filter(|key| !image.unreadable.contains(key))
}
