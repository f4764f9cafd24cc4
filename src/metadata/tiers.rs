//! Describes what etcd knows of tiered storage: the id of the store, and the *generation* of a topic's tier.
//! This module does no I/O.
//!
//! A topic's objects lie in a folder for its generation, which begins at 0. The transaction that disables
//! tiering, or makes the topic's deletion final, begins the next one. That is the proof with which the
//! controller empties the earlier folders, and it keeps their records from coming back. Enabling changes
//! nothing here, so a topic finds its records again after a restore has lost its settings.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdMap;
use ketcd_base::types::{Offset, TopicId};
use ketcd_config::value::is_true;

use super::error::MetadataError;
use super::features::{self, TIERED_VERSION};
use super::image::{ClusterImage, ConfigEntity, TopicImage};
use super::keys::{Key, Keys, Position, Setting, ValueError};
use super::txn::{Guard, GuardedTxn};

/// The setting of a topic.
pub const ENABLE: &str = "remote.storage.enable";

// The entries of a `TierState`.
const GENERATION: &str = "generation";
const DELETING: &str = "deleting";

// The entries of the `StoreState`.
const STORE_ID: &str = "id";
const READ_ONLY: &str = "read.only";
const RESTORED_FROM_BUCKET: &str = "logs.lost";
pub(super) const LAST_BACKUP: &str = "last.backup";
/// A topic id, a dot and a partition index follow.
const RESTORED_LOG: &str = "restored.log.";

type Entries = BTreeMap<String, String>;

/// The decoded entries of [`ConfigEntity::Tier`] and [`ConfigEntity::RemoteStore`]. The image also keeps the
/// entries themselves, because a backup must not lose entries that later versions have written.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Tiers {
    topics: OrdMap<TopicId, TierState>,
    pub store: Arc<StoreState>,
}

impl Tiers {
    /// Fails if an entry cannot be parsed. With a default in its place, brokers would use the wrong folder or
    /// an outdated bucket.
    pub(super) fn put(&mut self, entity: &ConfigEntity, entries: &Entries) -> Result<(), ValueError> {
        match entity {
            ConfigEntity::Tier(topic) => drop(self.topics.insert(*topic, TierState::decode(entries)?)),
            ConfigEntity::RemoteStore => self.store = Arc::new(StoreState::decode(entries)?),
            _ => {}
        }
        Ok(())
    }

    pub(super) fn remove(&mut self, entity: &ConfigEntity) {
        match entity {
            ConfigEntity::Tier(topic) => drop(self.topics.remove(topic)),
            ConfigEntity::RemoteStore => self.store = Arc::default(),
            _ => {}
        }
    }
}

/// The remote tier of a topic that has given one up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct TierState {
    generation: u32,
    /// The earlier generations may still have objects.
    is_deleting: bool,
}

impl TierState {
    fn decode(entries: &Entries) -> Result<Self, ValueError> {
        let generation = entries.get(GENERATION).and_then(|text| text.parse().ok());
        let generation = generation.ok_or_else(|| invalid_entry(GENERATION))?;
        Ok(Self { generation, is_deleting: entries.contains_key(DELETING) })
    }
}

/// The bucket of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StoreState {
    /// The id in the bucket's marker.
    pub id: Option<String>,
    /// The cluster is the rehearsal of a restore, whose brokers must not change the bucket.
    pub is_read_only: bool,
    /// From a restore from the bucket until all partitions have had a leader: an operator has accepted that
    /// logs are missing.
    pub is_restored_from_bucket: bool,
    /// The last backup in the bucket, stored before that is written. etcd's revision does not show whether
    /// the bucket has later metadata, because it soon passes the revision of the backup.
    pub last_backup: Option<Position>,
    /// The end offset of each partition's backup, from a restore until the records of that backup are
    /// committed.
    pub restored_logs: BTreeMap<(TopicId, i32), Offset>,
}

impl StoreState {
    fn decode(entries: &Entries) -> Result<Self, ValueError> {
        let mut restored_logs = BTreeMap::new();
        for (name, end) in entries.iter().filter(|(name, _)| name.starts_with(RESTORED_LOG)) {
            let end = end.parse().ok().and_then(Offset::new).ok_or_else(|| invalid_entry(RESTORED_LOG))?;
            restored_logs.extend(partition_in(name).map(|partition| (partition, end)));
        }

        Ok(Self {
            id: entries.get(STORE_ID).cloned(),
            is_read_only: entries.get(READ_ONLY).is_some_and(|text| text != "false"),
            is_restored_from_bucket: entries.contains_key(RESTORED_FROM_BUCKET),
            last_backup: last_backup_in(entries)?,
            restored_logs,
        })
    }

    pub fn encode(&self) -> Entries {
        let mut entries = Entries::new();
        if let Some(id) = &self.id {
            entries.insert(STORE_ID.to_owned(), id.clone());
        }
        if self.is_read_only {
            entries.insert(READ_ONLY.to_owned(), true.to_string());
        }
        if self.is_restored_from_bucket {
            entries.insert(RESTORED_FROM_BUCKET.to_owned(), true.to_string());
        }
        if let Some(at) = self.last_backup {
            note_backup(&mut entries, at);
        }

        set_restored_logs(&mut entries, &self.restored_logs);
        entries
    }
}

fn invalid_entry(name: &str) -> ValueError {
    ValueError::Malformed { why: format!("its entry {name} is missing or invalid") }
}

fn restored_log_entry(topic: TopicId, partition: i32) -> String {
    format!("{RESTORED_LOG}{topic}.{partition}")
}

/// The reverse of [`restored_log_entry`].
fn partition_in(name: &str) -> Option<(TopicId, i32)> {
    let (topic, partition) = name.strip_prefix(RESTORED_LOG)?.split_once('.')?;
    Some((topic.parse().ok()?, partition.parse().ok()?))
}

fn last_backup_in(entries: &Entries) -> Result<Option<Position>, ValueError> {
    let parsed = entries.get(LAST_BACKUP).map(|json| serde_json::from_str(json));
    parsed.transpose().map_err(|_| invalid_entry(LAST_BACKUP))
}

/// Whether a topic with these settings of its own is tiered.
pub fn is_enabled(settings: &Entries) -> bool {
    settings.get(ENABLE).is_some_and(is_true)
}

// The following functions change entries in place, so that entries written by later versions stay.

/// Notes in the entries of a tier that the generations before `generation` are empty.
pub fn note_emptied(entries: &mut Entries, generation: u32, is_topic_gone: bool) {
    if TierState::decode(entries).is_ok_and(|tier| tier.generation == generation) {
        entries.retain(|name, _| name != DELETING && !is_topic_gone);
    }
}

/// Raises [`StoreState::last_backup`]. If a former controller lowered it, brokers would refuse the bucket
/// until a restore.
pub fn note_backup(entries: &mut Entries, at: Position) {
    let noted = last_backup_in(entries).unwrap_or_default();
    entries.insert(LAST_BACKUP.to_owned(), serde_json::json!(Some(at).max(noted)).to_string());
}

/// Sets [`StoreState::id`], unless it is no longer `expected`.
pub fn replace_store_id(entries: &mut Entries, expected: Option<&str>, id: &str) {
    if entries.get(STORE_ID).map(String::as_str) == expected {
        entries.insert(STORE_ID.to_owned(), id.to_owned());
    }
}

/// Clears [`StoreState::is_restored_from_bucket`].
pub fn end_restore(entries: &mut Entries) {
    entries.remove(RESTORED_FROM_BUCKET);
}

pub fn set_restored_logs(entries: &mut Entries, ends: &BTreeMap<(TopicId, i32), Offset>) {
    entries.retain(|name, _| !name.starts_with(RESTORED_LOG));
    for (&(topic, partition), end) in ends {
        entries.insert(restored_log_entry(topic, partition), end.to_string());
    }
}

pub fn remove_restored_logs(entries: &mut Entries, partitions: &[(TopicId, i32)]) {
    for &(topic, partition) in partitions {
        entries.remove(&restored_log_entry(topic, partition));
    }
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
        if self.is_tiered(topic) {
            is_unreadable(ConfigEntity::Tier(topic.id))
        } else {
            is_unreadable(ConfigEntity::Topic(topic.name.clone())) && self.store_id().is_some()
        }
    }

    /// 0 for a topic that has never given up a tier. See also [`ClusterImage::is_tier_unknown`].
    pub fn tier_generation(&self, topic: TopicId) -> u32 {
        self.tiers.topics.get(&topic).map_or(0, |tier| tier.generation)
    }

    /// The topics whose earlier generations may have objects, each with its present one.
    pub fn tiers_to_empty(&self) -> impl Iterator<Item = (TopicId, u32)> {
        let deleting = self.tiers.topics.iter().filter(|(_, tier)| tier.is_deleting);
        deleting.map(|(topic, tier)| (*topic, tier.generation))
    }

    /// The last backup that this metadata continues. If the bucket has a later one, etcd and the brokers'
    /// copies went back together.
    pub fn last_backup(&self) -> Position {
        // In a restore from the bucket, an operator has chosen among all earlier backups.
        let generation = if self.is_restored_from_bucket() { self.restore_generation } else { 0 };
        let chosen = Position { generation, ..Position::default() };
        self.history.iter().copied().chain(self.tiers.store.last_backup).fold(chosen, Ord::max)
    }

    pub fn store_id(&self) -> Option<&str> {
        self.tiers.store.id.as_deref()
    }

    pub fn is_store_read_only(&self) -> bool {
        self.tiers.store.is_read_only
    }

    pub fn is_restored_from_bucket(&self) -> bool {
        self.tiers.store.is_restored_from_bucket
    }

    /// The partitions that wait for their backup, each with its end offset.
    pub fn restored_logs(&self) -> impl Iterator<Item = (TopicId, i32, Offset)> {
        self.tiers.store.restored_logs.iter().map(|(&(topic, partition), &end)| (topic, partition, end))
    }

    pub fn restored_log_end(&self, topic: TopicId, partition: i32) -> Option<Offset> {
        self.tiers.store.restored_logs.get(&(topic, partition)).copied()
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

    /// Fails unless [`TIERED_VERSION`] is finalized.
    pub fn check_tiering(&self) -> Result<(), MetadataError> {
        if features::find(TIERED_VERSION).is_some_and(|feature| self.level(feature) > 0) {
            return Ok(());
        }
        let why = format!(
            "tiered storage needs {TIERED_VERSION} 1: when all brokers run this version, run ketcd cluster \
             features {TIERED_VERSION}=1"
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
            Tiers::default().put(&entity, &[(name.into(), value.into())].into()).is_ok()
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
        image.tiers.put(&ConfigEntity::RemoteStore, &entries).unwrap();
        assert_eq!(image.last_backup(), at(10));
    }

    #[test]
    fn state_of_the_store_is_read_back_as_it_was_written() {
        let topic = TopicId::new(uuid::Uuid::from_u128(7)).unwrap();
        let store = StoreState {
            id: Some("s".to_owned()),
            is_read_only: true,
            is_restored_from_bucket: true,
            last_backup: Some(Position { revision: 3, ..Position::default() }),
            restored_logs: [((topic, 2), Offset::new(40).unwrap())].into(),
        };

        let entries = store.encode();
        let restored_log = format!("restored.log.{topic}.2");
        assert_eq!(
            Vec::from_iter(entries.keys()),
            ["id", "last.backup", "logs.lost", "read.only", &restored_log]
        );
        assert_eq!(StoreState::decode(&entries).unwrap(), store);
    }
}
