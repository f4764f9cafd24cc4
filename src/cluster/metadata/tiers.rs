//! What etcd knows of tiered storage: the id of the store, and the *generation* of a topic's tier. Pure.
//!
//! A topic's objects lie in a folder for its generation, which begins at 0. The transaction that disables tiering, or makes the topic's
//! deletion final, begins the next one. That is the proof with which the controller empties the earlier folders, and it keeps their records
//! from coming back. Enabling changes nothing here, so a topic finds its records again after a restore has lost its settings.

use std::collections::BTreeMap;

use super::error::MetadataError;
use super::features::{self, STRAY_LOGS, TIERED_VERSION};
use super::image::{ClusterImage, ConfigEntity, TopicImage};
use super::keys::{Key, Keys, Position, Setting, ValueError};
use super::txn::{Guard, GuardedTxn};
use crate::types::{Offset, TopicId};

/// The setting of a topic.
pub const ENABLE: &str = "remote.storage.enable";
/// An entry of [`ConfigEntity::RemoteStore`]: the id in the bucket's marker.
pub const STORE_ID: &str = "id";
/// Another one: `true` in the rehearsal of a restore, whose brokers must not change the bucket.
pub const READ_ONLY: &str = "read.only";
/// Another one, from a restore from the bucket until all partitions have had a leader: an operator has accepted that logs are missing.
pub const LOGS_LOST: &str = "logs.lost";
/// Another one: the [`Position`] of the last backup in the bucket, stored before that is written. etcd's revision does not show whether the
/// bucket has later metadata, because it soon passes that of the backup.
pub const LAST_BACKUP: &str = "last.backup";
/// The prefix of more entries: see [`restored_log_entry`].
pub const RESTORED_LOG: &str = "restored.log.";
/// An entry of [`ConfigEntity::Tier`].
const GENERATION: &str = "generation";
/// Another one, until the earlier generations are empty.
const DELETING: &str = "deleting";

type Entries = BTreeMap<String, String>;

/// Whether a topic with these settings of its own is tiered.
pub fn is_enabled(settings: &Entries) -> bool {
    settings.get(ENABLE).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

/// The entry with the end offset of a partition's backup, from a restore until the records of that backup are committed.
pub fn restored_log_entry(topic: TopicId, partition: i32) -> String {
    format!("{RESTORED_LOG}{topic}.{partition}")
}

fn generation_in(entries: &Entries) -> Option<u32> {
    entries.get(GENERATION)?.parse().ok()
}

fn last_backup_in(entries: &Entries) -> Option<Position> {
    serde_json::from_str(entries.get(LAST_BACKUP)?).ok()
}

/// Fails if an entry cannot be parsed. With a default in its place, brokers would use the wrong folder or an outdated bucket.
pub(super) fn check_entries(entity: &ConfigEntity, entries: &Entries) -> Result<(), ValueError> {
    let name = match entity {
        ConfigEntity::Tier(_) if generation_in(entries).is_none() => GENERATION,
        ConfigEntity::RemoteStore
            if entries.contains_key(LAST_BACKUP) && last_backup_in(entries).is_none() =>
        {
            LAST_BACKUP
        }
        ConfigEntity::RemoteStore
            if entries
                .iter()
                .any(|(name, end)| name.starts_with(RESTORED_LOG) && end.parse::<u64>().is_err()) =>
        {
            RESTORED_LOG
        }
        _ => return Ok(()),
    };
    Err(ValueError::Malformed { why: format!("its entry {name} is missing or invalid") })
}

/// Notes in the entries of a tier that the generations before `generation` are empty.
pub fn note_emptied(entries: &mut Entries, generation: u32, is_topic_gone: bool) {
    if generation_in(entries) == Some(generation) {
        entries.retain(|name, _| name != DELETING && !is_topic_gone);
    }
}

/// Raises [`LAST_BACKUP`] in the entries of the store. If a former controller lowered it, brokers would refuse the bucket until a restore.
pub fn note_backup(entries: &mut Entries, at: Position) {
    let noted = last_backup_in(entries);
    entries.insert(LAST_BACKUP.to_owned(), serde_json::json!(Some(at).max(noted)).to_string());
}

/// Adds the end of a topic's present generation to `txn`.
pub(super) fn end_generation(
    txn: GuardedTxn,
    keys: &Keys,
    image: &ClusterImage,
    topic: TopicId,
) -> GuardedTxn {
    let key = Key::Config(ConfigEntity::Tier(topic));
    if image.unreadable.contains(&key) {
        // The present generation is unknown, so the objects stay.
        return txn;
    }

    let next = image.tier_generation(topic).saturating_add(1);
    let entries = [(GENERATION.to_owned(), next.to_string()), (DELETING.to_owned(), true.to_string())];
    txn.when(Guard::ChangedAt(keys.bytes(&key), image.revision_of(&key).unwrap_or(0)))
        .set(keys.bytes(&key), Setting::Config(entries.into()).encode(&key))
}

/// Makes `txn`, which enables tiering, depend on the feature levels.
pub(super) fn with_levels(
    txn: GuardedTxn,
    keys: &Keys,
    image: &ClusterImage,
) -> Result<GuardedTxn, MetadataError> {
    image.check_tiering()?;
    Ok(txn.when(Guard::ChangedBefore(keys.bytes(&Key::Cluster), image.revision + 1)))
}

impl ClusterImage {
    pub fn is_tiered(&self, topic: &TopicImage) -> bool {
        !topic.deleting
            && self.config(&ConfigEntity::Topic(topic.name.clone())).is_some_and(|own| is_enabled(own))
    }

    /// Whether a value that cannot be read hides if, or where, the topic has records in the bucket.
    pub fn is_tier_unknown(&self, topic: &TopicImage) -> bool {
        if self.unreadable.is_empty() {
            return false;
        }
        let is_unreadable = |entity| self.unreadable.contains(&Key::Config(entity));
        match self.is_tiered(topic) {
            true => is_unreadable(ConfigEntity::Tier(topic.id)),
            false => is_unreadable(ConfigEntity::Topic(topic.name.clone())) && self.store_id().is_some(),
        }
    }

    /// 0 for a topic that has never given up a tier. See also [`ClusterImage::is_tier_unknown`].
    pub fn tier_generation(&self, topic: TopicId) -> u32 {
        self.config(&ConfigEntity::Tier(topic)).and_then(|entries| generation_in(entries)).unwrap_or(0)
    }

    /// The topics whose earlier generations may have objects, each with its present one.
    pub fn tiers_to_empty(&self) -> impl Iterator<Item = (TopicId, u32)> {
        let tiers = self.configs.range(ConfigEntity::Tier(TopicId::ZERO)..ConfigEntity::RemoteStore);
        tiers.filter_map(|(entity, entries)| match entity {
            ConfigEntity::Tier(topic) if entries.contains_key(DELETING) => {
                Some((*topic, generation_in(entries)?))
            }
            _ => None,
        })
    }

    fn store_entry(&self, name: &str) -> Option<&str> {
        self.config(&ConfigEntity::RemoteStore)?.get(name).map(String::as_str)
    }

    /// The last backup that this metadata continues. If the bucket has a later one, etcd and the brokers' copies went back together.
    pub fn last_backup(&self) -> Position {
        let noted = self.config(&ConfigEntity::RemoteStore).and_then(|entries| last_backup_in(entries));
        // In a restore from the bucket, an operator has chosen among all earlier backups.
        let generation = if self.are_logs_lost() { self.restore_generation } else { 0 };
        let chosen = Position { generation, ..Position::default() };
        self.history.iter().copied().chain(noted).fold(chosen, Ord::max)
    }

    pub fn store_id(&self) -> Option<&str> {
        self.store_entry(STORE_ID)
    }

    /// See [`LOGS_LOST`].
    pub fn are_logs_lost(&self) -> bool {
        self.store_entry(LOGS_LOST).is_some()
    }

    /// The partitions that wait for their backup, each with its end offset: see [`restored_log_entry`].
    pub fn restored_logs(&self) -> impl Iterator<Item = (TopicId, i32, Offset)> {
        let entries = self.config(&ConfigEntity::RemoteStore).into_iter().flat_map(|entries| entries.iter());
        entries.filter_map(|(name, end)| {
            let (topic, partition) = name.strip_prefix(RESTORED_LOG)?.split_once('.')?;
            Some((topic.parse().ok()?, partition.parse().ok()?, Offset::new(end.parse().ok()?)?))
        })
    }

    pub fn restored_log_end(&self, topic: TopicId, partition: i32) -> Option<Offset> {
        Offset::new(self.store_entry(&restored_log_entry(topic, partition))?.parse().ok()?)
    }

    pub fn is_store_read_only(&self) -> bool {
        self.store_entry(READ_ONLY).is_some_and(|it| it != "false")
    }

    /// A topic that is tiered, or was when it was deleted and can come back.
    pub(super) fn first_tiered(&self) -> Option<&TopicImage> {
        let was_tiered =
            |topic: &TopicImage| self.undo(topic.id).is_some_and(|undo| is_enabled(&undo.configs));
        self.topics.values().map(AsRef::as_ref).find(|topic| self.is_tiered(topic) || was_tiered(topic))
    }

    /// Whether the bucket may have records of this cluster.
    pub fn uses_remote_storage(&self) -> bool {
        self.first_tiered().is_some() || self.tiers_to_empty().next().is_some()
    }

    /// Fails unless the feature levels keep out all versions that would take evicted records for deleted ones.
    pub fn check_tiering(&self) -> Result<(), MetadataError> {
        // The first version checks no other feature.
        self.check_level(STRAY_LOGS, ENABLE)?;
        if features::find(TIERED_VERSION).is_some_and(|feature| self.level(feature) > 0) {
            return Ok(());
        }
        let why = format!(
            "tiered storage needs {TIERED_VERSION} 1: when all brokers run this version, run ketcd cluster features {TIERED_VERSION}=1"
        );
        Err(MetadataError::Invalid { what: ENABLE.to_owned(), why })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generation_or_backup_that_cannot_be_parsed_is_an_error() {
        let is_valid = |entity, name: &str, value: &str| {
            check_entries(&entity, &[(name.into(), value.into())].into()).is_ok()
        };
        assert!(is_valid(ConfigEntity::Tier(TopicId::ZERO), GENERATION, "2"));
        assert!(!is_valid(ConfigEntity::Tier(TopicId::ZERO), GENERATION, "two"));
        assert!(!is_valid(ConfigEntity::Tier(TopicId::ZERO), DELETING, "true"));
        assert!(!is_valid(ConfigEntity::RemoteStore, LAST_BACKUP, "{"));
    }

    #[test]
    fn late_note_of_an_earlier_backup_changes_nothing() {
        let mut entries = Entries::new();
        let at = |revision| Position { revision, ..Position::default() };
        for revision in [8, 10, 9] {
            note_backup(&mut entries, at(revision));
        }
        let mut image = ClusterImage::default();
        image.configs.insert(ConfigEntity::RemoteStore, entries.into());
        assert_eq!(image.last_backup(), at(10));
    }
}
