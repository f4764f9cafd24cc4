//! Keeps the safer value where restored metadata would lose records or grant access, and no operator has confirmed that (rule E16).
//!
//! A broker that knows more than the backup writes its own values into etcd before it uses the restored metadata, so they hold for all
//! brokers. A [`Key::Held`] keeps each restored value until an operator confirms it, or changes that key.
//!
//! A broker that was killed knows only its copy, which lacks the changes of its last seconds. If a name was given to a new topic after the
//! backup, groups lose their offsets of the new topic.

use std::collections::BTreeMap;

use ketcd_base::types::TopicName;

use crate::backup::Backup;
use crate::backup::difference::{Difference, Risk};
use crate::image::{ClusterImage, ConfigEntity};
use crate::keys::{HeldValue, Key, Keys, Record, Setting, TopicValue};
use crate::txn::{Guard, GuardedTxn, batches};

/// The changes that undo the harm among `lost`, the changes of `known` that `fresh` lacks. `source` names a file with the state `known`.
pub(crate) fn hold(
    keys: &Keys,
    known: &ClusterImage,
    fresh: &ClusterImage,
    lost: &[Difference],
    source: &str,
) -> Vec<GuardedTxn> {
    let change = |key: &Key| {
        let unchanged = Guard::ChangedAt(keys.bytes(key), fresh.revision_of(key).unwrap_or(0));
        GuardedTxn::new(format!("safer value of {key}")).when(unchanged)
    };

    let replacements: BTreeMap<&Key, _> =
        lost.iter().filter_map(|one| Some((&one.key, replacement(known, fresh, one)?))).collect();
    let replaced = replacements.into_iter().map(|(key, replacement)| match replacement {
        Replacement::Value(value) => change(key).set(keys.bytes(key), Some(value)),
        Replacement::Deletion => change(key).set(keys.bytes(key), None),
    });

    let held = held_values(known, fresh, lost, source).into_iter().map(|(key, value)| {
        let change = change(&key).set(keys.bytes(&key), value.encode(&key, &value.safer));
        change.put(keys.bytes(&Key::Held(Box::new(key))), Record::new(value).encode())
    });
    batches(replaced.chain(held))
}

impl HeldValue {
    /// A name that is kept free has no topic, and so no key with settings.
    fn encode(&self, key: &Key, setting: &Setting) -> Option<Vec<u8>> {
        if self.keeps_name_free { None } else { setting.encode(key) }
    }
}

enum Replacement {
    Value(Vec<u8>),
    Deletion,
}

/// What replaces the restored value without a confirmation, because no operator could want that one.
fn replacement(known: &ClusterImage, fresh: &ClusterImage, lost: &Difference) -> Option<Replacement> {
    match (&lost.key, &lost.harm) {
        // Brokers would delete the logs of this topic. Without its key, they keep them as strays.
        (Key::TopicById(id), Some(Risk::TopicVanishes)) => {
            fresh.topics.contains_key(id).then_some(Replacement::Deletion)
        }
        // The time of an earlier deletion may be over.
        (Key::TopicById(id), None) if known.undo(*id).is_some() && fresh.topics.get(id)?.deleting => {
            let mut value = TopicValue::clone(known.topic_values.get(id)?);
            if let Some(undo) = &mut value.undo {
                // Their broker epochs may be revisions of another etcd.
                undo.isrs.clear();
            }
            Some(Replacement::Value(Record::new(value).encode()))
        }
        // Elections must wait for the logs of a broker that is newer than the backup.
        (Key::BrokerMeta(id), _) => {
            Some(Replacement::Value(Record::new(known.broker_meta.get(id)?.clone()).encode()))
        }
        (key, _) if key.is_never_rolled_back() => {
            let value = known.setting(key).and_then(|setting| setting.encode(key));
            Some(value.map_or(Replacement::Deletion, Replacement::Value))
        }
        _ => None,
    }
}

/// The restored values that wait for an operator, each with the safer one.
fn held_values(
    known: &ClusterImage,
    fresh: &ClusterImage,
    lost: &[Difference],
    source: &str,
) -> BTreeMap<Key, HeldValue> {
    let unchanged = |restored: Setting| HeldValue {
        safer: restored.clone(),
        restored,
        what: Vec::new(),
        source: source.to_owned(),
        keeps_name_free: false,
    };

    let mut held = BTreeMap::new();
    for Difference { key, what, harm, .. } in lost {
        match (key, harm, fresh.setting(key)) {
            (Key::TopicById(id), Some(Risk::TopicVanishes), _) => {
                if let Some(topic) = known.topics.get(id)
                    && !fresh.topic_names.contains_key(&topic.name)
                {
                    held.insert(config_key(&topic.name), free_name(what, source));
                }
            }
            (Key::BrokerMeta(_), ..) => {}
            (_, Some(harm), Some(restored)) if !key.is_never_rolled_back() => {
                let value = held.entry(key.clone()).or_insert_with(|| {
                    match fresh.held.get(key).filter(|it| it.safer == restored && !it.keeps_name_free) {
                        Some(earlier) => HeldValue { source: source.to_owned(), ..HeldValue::clone(earlier) },
                        None => unchanged(restored),
                    }
                });
                harm.undo(&mut value.safer);
                value.what.push(what.clone());
            }
            _ => {}
        }
    }
    held
}

/// Whether the name is one of those that Kafka keeps for its own topics.
fn is_reserved(name: &TopicName) -> bool {
    name.as_str().starts_with("__")
}

fn config_key(name: &TopicName) -> Key {
    Key::Config(ConfigEntity::Topic(name.clone()))
}

/// Keeps the name of a topic that has vanished. A new topic would take the place of its committed offsets, and a new internal topic would lack
/// those of all groups, or the open transactions.
fn free_name(what: &str, source: &str) -> HeldValue {
    HeldValue {
        restored: Setting::Config(BTreeMap::new()),
        safer: Setting::Config(BTreeMap::new()),
        what: vec![format!("{what}, and it begins again, empty")],
        source: source.to_owned(),
        keeps_name_free: true,
    }
}

/// Keeps the names of users' topics that `backup` lacks, when it replaces `present`. To confirm that they vanish is no decision about their logs.
pub(crate) fn keep_names_free(backup: &mut Backup, present: &ClusterImage) {
    let restored = backup.image();
    let vanishing = present.topic_names.iter().filter(|(_, id)| restored.topic_by_id(**id).is_none());
    let vanished = present.held.keys().filter_map(|key| match key {
        Key::Config(ConfigEntity::Topic(name)) if keeps_name_free(present, name.as_str()) => Some(name),
        _ => None,
    });

    for name in vanishing.map(|(name, _)| name).chain(vanished) {
        if !is_reserved(name) && !restored.topic_names.contains_key(name) {
            let value = free_name(&format!("topic {name} vanishes"), "a broker's first log directory");
            backup.put(&Key::Held(Box::new(config_key(name))), value);
        }
    }
}

/// Adds to the deletion of a topic, or of stray logs, that their name is not kept any longer.
pub(crate) fn release_name(
    txn: GuardedTxn,
    keys: &Keys,
    image: &ClusterImage,
    name: &TopicName,
) -> GuardedTxn {
    if is_reserved(name) || !has_vanished(image, name.as_str()) {
        return txn;
    }
    txn.delete(keys.bytes(&Key::Held(Box::new(config_key(name)))))
}

/// Whether a restore has lost a topic with this name. An operator may have created another one since.
pub fn has_vanished(image: &ClusterImage, name: &str) -> bool {
    let held = TopicName::new(name).ok().and_then(|name| image.held.get(&config_key(&name)));
    held.is_some_and(|value| value.keeps_name_free)
}

/// Whether a topic with this name must not be created automatically before an operator has decided.
pub fn keeps_name_free(image: &ClusterImage, name: &str) -> bool {
    has_vanished(image, name) && image.topic(name).is_none()
}

/// The keys that still have the safer value instead of the restored one. The names of users' topics are not among them: an operator decides
/// about those with their stray logs.
pub fn in_force(image: &ClusterImage) -> impl Iterator<Item = (&Key, &HeldValue)> {
    let held = image.held.iter().map(|(key, value)| (key, &**value));
    held.filter(move |(key, value)| {
        let applies = match key {
            Key::Config(ConfigEntity::Topic(name)) if !image.topic_names.contains_key(name) => {
                value.keeps_name_free && is_reserved(name)
            }
            _ => !value.keeps_name_free,
        };
        applies && image.setting(key).is_some_and(|now| now == value.safer)
    })
}

/// The changes that put the restored values in the place of those that are [`in_force`].
pub(crate) fn confirm(keys: &Keys, image: &ClusterImage) -> Vec<GuardedTxn> {
    batches(in_force(image).map(|(key, value)| {
        GuardedTxn::new(format!("restored value of {key}"))
            .when(Guard::ChangedAt(keys.bytes(key), image.revision_of(key).unwrap_or(0)))
            .set(keys.bytes(key), value.encode(key, &value.restored))
            .delete(keys.bytes(&Key::Held(Box::new(key.clone()))))
    }))
}
