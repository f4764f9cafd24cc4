//! Finds the values that differ between two states of a cluster's metadata. This module does no I/O.
//!
//! `ketcd meta restore` prints these differences, and brokers search them for changes that etcd has lost
//! ([`crate::restore::history`]). Leaders and replicas are not among them: after a restore, the logs decide
//! those.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use ketcd_base::types::{TopicId, TopicName, words};
use ketcd_config::value::is_true;
use ketcd_security::authorizer::{AclEntry, Permission, ResourcePattern};

use crate::features::FEATURES;
use crate::image::{ClusterImage, ConfigEntity};
use crate::keys::{Key, Setting, UndeleteInfo};
use crate::tiers;

/// The values that topics have without dynamic configuration, by their keys. A command does not know them.
pub type TopicDefaults = BTreeMap<String, String>;

/// One thing that is different in a later state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Difference {
    pub key: Key,
    /// The key whose change has caused it. That is the topic's own if a topic had its settings under another
    /// name, or was deleted.
    pub cause: Key,
    /// For operators. It contains no secret.
    pub what: String,
    pub harm: Option<Risk>,
}

impl Difference {
    pub(crate) fn new(key: Key, what: String, harm: Option<Risk>) -> Self {
        Self { cause: key.clone(), key, what, harm }
    }
}

/// How a difference loses records or grants access.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Risk {
    /// A topic is no longer served.
    TopicVanishes,
    /// A promoted topic is a mirror again, so `ketcd mirror run` may delete the topic's own records.
    PromotionIsLost,
    /// An entry of a configuration had a safer value, or none.
    Entry { name: String, safer: Option<String> },
    /// An ACL that allows is back, or one that denies is gone.
    Acl(AclEntry),
}

/// The values of a setting that keep more records.
#[derive(Debug, Clone, Copy)]
enum SaferValues {
    /// The larger ones; a negative number means no limit.
    Larger,
    /// The smaller ones: an election after a restore relies on each record having had this many copies.
    Smaller,
    /// Those with fewer of the words in a list.
    Fewer,
    /// `false`.
    Off,
    /// `true`.
    On,
}

/// The settings that can make brokers lose records: the topic's key, the broker's key, and which values are
/// safer.
const DATA_LOSS_SETTINGS: [(&str, &str, SaferValues); 9] = [
    (tiers::ENABLE, tiers::ENABLE, SaferValues::On),
    ("retention.ms", "log.retention.ms", SaferValues::Larger),
    ("retention.bytes", "log.retention.bytes", SaferValues::Larger),
    ("cleanup.policy", "log.cleanup.policy", SaferValues::Fewer),
    ("delete.retention.ms", "log.cleaner.delete.retention.ms", SaferValues::Larger),
    ("min.compaction.lag.ms", "log.cleaner.min.compaction.lag.ms", SaferValues::Larger),
    ("unclean.leader.election.enable", "unclean.leader.election.enable", SaferValues::Off),
    ("min.insync.replicas", "min.insync.replicas", SaferValues::Smaller),
    ("delete.undo.ms", "delete.undo.ms", SaferValues::Larger),
];

impl SaferValues {
    /// Whether `after` may keep fewer records than `before`. `None`: the value is unknown.
    fn is_lost(self, before: Option<&str>, after: Option<&str>) -> bool {
        match self {
            Self::Larger => {
                let limit = |text: &str| {
                    text.trim().parse::<i64>().ok().map(|limit| if limit < 0 { i64::MAX } else { limit })
                };
                after.and_then(limit).unwrap_or(0) < before.and_then(limit).unwrap_or(i64::MAX)
            }
            Self::Smaller => Self::Larger.is_lost(after, before),
            Self::Fewer => {
                let words = |text: &str| -> BTreeSet<String> {
                    text.split(',').map(str::trim).filter(|word| !word.is_empty()).map(Into::into).collect()
                };
                !words(after.unwrap_or("compact,delete")).is_subset(&words(before.unwrap_or_default()))
            }
            Self::Off => after.is_none_or(is_true) && !before.is_some_and(is_true),
            Self::On => before.is_some_and(is_true) && !after.is_some_and(is_true),
        }
    }
}

/// The differences that `after` has from `before`, the harmful ones first. A value that cannot be read has
/// none.
pub fn between(before: &ClusterImage, after: &ClusterImage, defaults: &TopicDefaults) -> Vec<Difference> {
    let states = States { before, after, defaults };
    let topics: BTreeSet<_> = before.topics.keys().chain(after.topics.keys()).collect();
    let entities: BTreeSet<_> = before.configs.keys().chain(after.configs.keys()).collect();
    let resources: BTreeSet<_> = before.acls.keys().chain(after.acls.keys()).collect();
    let mut all: Vec<Difference> = topics.into_iter().filter_map(|id| states.of_topic(*id)).collect();
    all.extend(after.topic_names.iter().flat_map(|(name, id)| states.of_topic_config(name, *id)));
    let others = entities.into_iter().filter(|entity| !matches!(entity, ConfigEntity::Topic(_)));
    all.extend(others.flat_map(|entity| states.of_config(entity, before.config(entity).map(AsRef::as_ref))));
    all.extend(resources.into_iter().flat_map(|resource| states.of_acls(resource)));
    all.extend(states.of_brokers().chain(states.of_features()));
    all.retain(|one| !before.unreadable.contains(&one.key) && !after.unreadable.contains(&one.key));
    all.sort_by_key(|one| one.harm.is_none());
    all
}

impl Risk {
    /// Gives `setting` the safer value.
    pub fn undo(&self, setting: &mut Setting) {
        match (self, setting) {
            (Self::Entry { name, safer }, Setting::Config(entries)) => {
                entries.remove(name);
                entries.extend(safer.clone().map(|safer| (name.clone(), safer)));
            }
            (Self::Acl(entry), Setting::Acls(entries)) if entry.permission == Permission::Allow => {
                entries.remove(entry);
            }
            (Self::Acl(entry), Setting::Acls(entries)) => entries.extend([entry.clone()]),
            _ => {}
        }
    }
}

struct States<'s> {
    before: &'s ClusterImage,
    after: &'s ClusterImage,
    defaults: &'s TopicDefaults,
}

impl States<'_> {
    fn of_topic(&self, id: TopicId) -> Option<Difference> {
        let was = self.before.topic_by_id(id);
        let is = self.after.topic_by_id(id);
        let name = &self.before.topics.get(&id).or(self.after.topics.get(&id))?.name;

        let undo_ends_earlier =
            |was: &UndeleteInfo| self.after.undo(id).is_none_or(|is| is.until_ms < was.until_ms);
        let (what, harm) = match (was, is) {
            (Some(was), None) => (
                format!("vanishes (partitions: {}); its logs are kept as strays", was.partitions.len()),
                Some(Risk::TopicVanishes),
            ),
            (None, Some(_)) => ("comes back, with the records that brokers still have".to_owned(), None),
            (Some(_), Some(is)) if self.before.mirror(id).is_none() && self.after.mirror(id).is_some() => (
                format!(
                    "is a mirror again and refuses producers, until you run ketcd mirror promote {} --force",
                    is.name
                ),
                Some(Risk::PromotionIsLost),
            ),
            (Some(was), Some(is)) if was.name != is.name => (format!("gets the name {}", is.name), None),
            (Some(was), Some(is)) if was.partitions.len() != is.partitions.len() => {
                let was = was.partitions.len();
                let is = is.partitions.len();
                (
                    format!(
                        "has {} instead of {was}; those with records stay",
                        words::count(is, "partition")
                    ),
                    None,
                )
            }
            (None, None) if self.before.undo(id).is_some() && !self.after.topics.contains_key(&id) => {
                ("is no longer listed as deleted; its logs are kept as strays".to_owned(), None)
            }
            (None, None) if self.before.undo(id).is_some_and(undo_ends_earlier) => {
                ("was deleted again since; it keeps its later time for an undelete".to_owned(), None)
            }
            _ => return None,
        };

        Some(Difference::new(Key::TopicById(id), format!("topic {name} {what}"), harm))
    }

    /// Compares with the settings that the topic with this id had, also under another name or while it was
    /// deleted.
    fn of_topic_config(&self, name: &TopicName, id: TopicId) -> Vec<Difference> {
        let entity = ConfigEntity::Topic(name.clone());
        let was = self.before.topic_by_id(id).map(|was| ConfigEntity::Topic(was.name.clone()));
        let own = was.as_ref().and_then(|was| self.before.config(was)).map(AsRef::as_ref);
        let mut differences = self.of_config(&entity, own.or(self.before.undo(id).map(|undo| &undo.configs)));
        if was != Some(entity) {
            differences.retain(|one| one.harm.is_some());
            differences.iter_mut().for_each(|one| one.cause = Key::TopicById(id));
        }
        differences
    }

    /// `before`: the entries that it had.
    fn of_config(&self, entity: &ConfigEntity, before: Option<&BTreeMap<String, String>>) -> Vec<Difference> {
        let both = before.into_iter().chain(self.after.config(entity).map(AsRef::as_ref));
        let names: BTreeSet<&String> = both.flat_map(BTreeMap::keys).collect();
        let was = |name: &String| before.and_then(|entries| entries.get(name)).map(String::as_str);
        names.into_iter().filter_map(|name| self.of_entry(entity, name, was(name))).collect()
    }

    fn of_entry(&self, entity: &ConfigEntity, name: &str, was: Option<&str>) -> Option<Difference> {
        let is = entry(self.after, entity, name);
        if was == is || (*entity == ConfigEntity::RemoteStore && name == tiers::LAST_BACKUP) {
            return None;
        }

        let is_topic = matches!(entity, ConfigEntity::Topic(_));
        let has_settings =
            is_topic || matches!(entity, ConfigEntity::Broker(_) | ConfigEntity::ClusterDefault);
        let setting = DATA_LOSS_SETTINGS.into_iter().find(|(of_topic, of_broker, _)| {
            has_settings && name == *if is_topic { of_topic } else { of_broker }
        });
        let is_harmful = match setting {
            Some((of_topic, of_broker, safer)) => {
                let inherited = |image| {
                    let default = self.defaults.get(of_topic).map(String::as_str);
                    entry(image, &ConfigEntity::ClusterDefault, of_broker).or(default)
                };
                safer.is_lost(was.or(inherited(self.before)), is.or(inherited(self.after)))
            }
            None => matches!(entity, ConfigEntity::User(_) | ConfigEntity::Token(_)) && is.is_some(),
        };

        let change = match (was, is) {
            _ if is_topic || setting.is_some() => {
                format!("{} instead of {}", is.unwrap_or("the default"), was.unwrap_or("the default"))
            }
            // Other values may be secrets.
            (None, _) => "comes back".to_owned(),
            (_, None) => "is removed".to_owned(),
            _ => "gets another value".to_owned(),
        };

        let harm = is_harmful.then(|| Risk::Entry { name: name.to_owned(), safer: was.map(str::to_owned) });
        Some(Difference::new(Key::Config(entity.clone()), format!("{entity}: {name} {change}"), harm))
    }

    fn of_acls(&self, resource: &ResourcePattern) -> Vec<Difference> {
        let [was, is] =
            [self.before, self.after].map(|image| image.acls.get(resource).cloned().unwrap_or_default());
        let difference = |entry: &AclEntry| {
            let comes_back = is.contains(entry);
            let is_harmful = comes_back == (entry.permission == Permission::Allow);
            let what = comes_or_goes(format_args!("ACL of {resource}: {entry}"), comes_back);
            Difference::new(Key::Acls(resource.clone()), what, is_harmful.then(|| Risk::Acl(entry.clone())))
        };
        was.symmetric_difference(&is).map(difference).collect()
    }

    fn of_brokers(&self) -> impl Iterator<Item = Difference> {
        let [was, is] = [self.before, self.after].map(|image| &image.broker_meta);
        let ids = was.keys().chain(is.keys()).filter(move |id| was.contains_key(*id) != is.contains_key(*id));
        ids.map(move |id| {
            let what = comes_or_goes(format_args!("broker {id}"), is.contains_key(id));
            Difference::new(Key::BrokerMeta(*id), what, None)
        })
    }

    fn of_features(&self) -> impl Iterator<Item = Difference> {
        FEATURES.iter().filter_map(|feature| {
            let was = self.before.level(feature);
            let is = self.after.level(feature);
            let what = format!("feature {} is at level {is} instead of {was}", feature.name);
            (was != is).then(|| Difference::new(Key::Cluster, what, None))
        })
    }
}

fn entry<'i>(image: &'i ClusterImage, entity: &ConfigEntity, name: &str) -> Option<&'i str> {
    image.config(entity)?.get(name).map(String::as_str)
}

fn comes_or_goes(what: impl Display, comes_back: bool) -> String {
    format!("{what} {}", if comes_back { "comes back" } else { "is removed" })
}
