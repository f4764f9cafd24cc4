//! Keeps the safer value where restored metadata would lose records or grant access, and no operator has
//! confirmed that (rule E16). Such a setting is *held*.
//!
//! A broker that knows more than the backup writes its own values into etcd before it uses the restored
//! metadata, so they apply to all brokers. A [`Key::Held`] keeps each restored value until an operator
//! confirms it or changes the setting.
//!
//! For example, the backup has a `retention.ms` of one hour for a topic, and a broker has seen it raised to
//! one week. The broker writes one week back into the topic's settings, and stores the hour under `held/`.
//! The hour applies only when an operator confirms it.
//!
//! The name of a topic that the restore has lost is held too: it is *kept free*, so that brokers do not
//! create the topic again automatically.
//!
//! There are two limits. A broker that was killed knows only its local copy of the metadata, which lacks the
//! changes of its last seconds. And if a name was given to a new topic after the backup, consumer groups lose
//! their committed offsets for the new topic.

use std::collections::BTreeMap;

use ketcd_base::types::TopicName;

use crate::backup::Backup;
use crate::backup::difference::{Difference, Risk};
use crate::image::{ClusterImage, ConfigEntity};
use crate::keys::{HeldValue, Key, Keys, Record, Setting, TopicValue};
use crate::txn::{Guard, GuardedTxn, batches};

/// Returns the etcd transactions that undo the harmful differences in `lost`, which are the changes that the
/// image `known` has and the image `fresh` lacks. `source` tells the operator which file has the state
/// `known`.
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
    /// Encodes `setting` as the value of `key`, or returns `None` if the key must be absent. A name that is
    /// kept free has no topic, and so has no key with settings.
    fn encode(&self, key: &Key, setting: &Setting) -> Option<Vec<u8>> {
        if self.keeps_name_free { None } else { setting.encode(key) }
    }
}

enum Replacement {
    Value(Vec<u8>),
    Deletion,
}

/// Returns what permanently replaces the restored value, if no operator could want the restored value. Such a
/// replacement waits for no confirmation.
fn replacement(known: &ClusterImage, fresh: &ClusterImage, lost: &Difference) -> Option<Replacement> {
    match (&lost.key, &lost.harm) {
        // The restored key marks a topic in use as deleted, so brokers would delete its logs. Without the
        // key, they keep the logs as strays, which are set aside for an operator.
        (Key::TopicById(id), Some(Risk::TopicVanishes)) => {
            fresh.topics.contains_key(id).then_some(Replacement::Deletion)
        }
        // The topic was deleted again after the backup. The time to undo the earlier deletion may be over, so
        // the later deadline must stay.
        (Key::TopicById(id), None) if known.undo(*id).is_some() && fresh.topics.get(id)?.deleting => {
            let mut value = TopicValue::clone(known.topic_values.get(id)?);
            if let Some(undo) = &mut value.undo {
                // The broker epochs in these ISRs may be revisions of another etcd.
                undo.isrs.clear();
            }
            Some(Replacement::Value(Record::new(value).encode()))
        }
        // Elections must wait for the logs of a broker that joined the cluster after the backup.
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

/// Returns the restored values that must wait for an operator, each with the safer value that applies until
/// then.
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

/// Whether the name begins with `__`, as the names of Kafka's internal topics do.
fn is_reserved(name: &TopicName) -> bool {
    name.as_str().starts_with("__")
}

fn config_key(name: &TopicName) -> Key {
    Key::Config(ConfigEntity::Topic(name.clone()))
}

/// Returns the held value that keeps the name of a vanished topic free. A new topic with that name would take
/// the place of the old topic in the groups' committed offsets. A new internal topic would lack the offsets
/// of all groups, or the open transactions.
fn free_name(what: &str, source: &str) -> HeldValue {
    HeldValue {
        restored: Setting::Config(BTreeMap::new()),
        safer: Setting::Config(BTreeMap::new()),
        what: vec![format!("{what}, and it begins again, empty")],
        source: source.to_owned(),
        keeps_name_free: true,
    }
}

/// Adds held values to `backup` that keep the names of the user topics free which vanish when `backup`
/// replaces `present`. Names that are already kept free stay so. An operator who confirms that topics vanish
/// has not yet decided about their logs.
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

/// Extends `txn`, which deletes a topic or its stray logs, so that the topic's name is no longer kept free.
/// The name of an internal topic is not released.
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

/// Whether a restore, or a deletion of keys in etcd, has lost a topic with this name. An operator may have
/// created another topic with the name since.
pub fn has_vanished(image: &ClusterImage, name: &str) -> bool {
    let held = TopicName::new(name).ok().and_then(|name| image.held.get(&config_key(&name)));
    held.is_some_and(|value| value.keeps_name_free)
}

/// Whether a topic with this name must not be created automatically before an operator has decided.
pub fn keeps_name_free(image: &ClusterImage, name: &str) -> bool {
    has_vanished(image, name) && image.topic(name).is_none()
}

/// Returns the held keys that still have the safer value instead of the restored value. The names of vanished
/// user topics are not included, because an operator decides about those names together with the topics'
/// stray logs.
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

/// Returns the etcd transactions that replace each safer value that is [`in_force`] by its restored value.
pub(crate) fn confirm(keys: &Keys, image: &ClusterImage) -> Vec<GuardedTxn> {
    batches(in_force(image).map(|(key, value)| {
        GuardedTxn::new(format!("restored value of {key}"))
            .when(Guard::ChangedAt(keys.bytes(key), image.revision_of(key).unwrap_or(0)))
            .set(keys.bytes(key), value.encode(key, &value.restored))
            .delete(keys.bytes(&Key::Held(Box::new(key.clone()))))
    }))
}
