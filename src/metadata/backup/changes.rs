//! The changes since a broker last wrote its full copy of the metadata. With many topics, a full copy per
//! change would cost too much.
//!
//! [`FILE_NAME`] is beside the copy. For each change it has a record with a [`checksum`], whose contents are
//! one line of JSON. A record counts if it follows the state before it: the file may be older than the copy,
//! and end with an incomplete record.

use std::io;
use std::path::Path;
use std::sync::Arc;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use ketcd_base::sys::files::small_file;
use ketcd_base::types::{Millis, checksum};
use serde::{Deserialize, Serialize};

use super::{Backup, InvalidBackup};
use crate::image::ClusterImage;

/// Name of the file.
pub const FILE_NAME: &str = "ketcd-metadata-changes";
const TITLE: &str = "ketcd-metadata-change 1";

#[derive(Debug, Serialize, Deserialize)]
pub struct Change {
    /// Restore generation and revision of the state that it changes.
    after: (u32, i64),
    /// Only the keys that it writes.
    written: Backup,
    deleted: Vec<String>,
}

impl Change {
    /// The change from one image to a later one. Both must have the same `intact`, which also affects
    /// replicas of unchanged partitions.
    pub fn between(before: &ClusterImage, after: &ClusterImage, now: Millis) -> Self {
        let written = Backup::of_image(&different(after, before), now);
        let gone = Backup::of_image(&different(before, after), now);
        let deleted = gone.entries.into_keys().filter(|name| !written.entries.contains_key(name)).collect();
        Self { after: (before.restore_generation, before.revision), written, deleted }
    }

    /// The record for the file.
    pub fn encode(&self) -> Vec<u8> {
        checksum::add_to_json(TITLE, self)
    }
}

/// Reads the copy of the metadata at `path` with the later changes beside it; `None` if there is none.
pub fn read(path: &Path) -> io::Result<Option<Result<Backup, InvalidBackup>>> {
    let Some(file) = small_file::read_if_present(path)? else { return Ok(None) };
    let changes = if path.file_name().is_some_and(|name| name == super::FILE_NAME) {
        small_file::read_if_present(&path.with_file_name(FILE_NAME))?
    } else {
        None
    };
    Ok(Some(Backup::decode(&file).map(|mut backup| {
        backup.follow(&changes.unwrap_or_default());
        backup
    })))
}

impl Backup {
    fn follow(&mut self, mut file: &[u8]) {
        let length =
            |file: &[u8]| Some(file.iter().enumerate().filter(|(_, byte)| **byte == b'\n').nth(1)?.0 + 1);
        while let Some((record, rest)) = length(file).and_then(|length| file.split_at_checked(length)) {
            let change = checksum::strip(TITLE, record).and_then(|json| serde_json::from_slice(json).ok());
            let Some(Change { after, written, deleted }) = change else { return };
            file = rest;
            if after != self.age() {
                continue;
            }
            for name in &deleted {
                self.entries.remove(name);
                self.revisions.remove(name);
            }
            self.entries.extend(written.entries);
            self.revisions.extend(written.revisions);
            self.revision = written.revision;
            self.taken_ms = written.taken_ms;
        }
    }
}

/// `image` with only those topics, configurations and ACLs that differ in `other`.
fn different(image: &ClusterImage, other: &ClusterImage) -> ClusterImage {
    fn entries<K: Ord + Clone, V: PartialEq + Clone>(
        of: &OrdMap<K, V>,
        other: &OrdMap<K, V>,
    ) -> OrdMap<K, V> {
        let changes = other.diff(of).filter_map(|change| match change {
            DiffItem::Add(key, value) | DiffItem::Update { new: (key, value), .. } => {
                Some((key.clone(), value.clone()))
            }
            DiffItem::Remove(..) => None,
        });
        changes.collect()
    }
    ClusterImage {
        topic_names: entries(&image.topic_names, &other.topic_names),
        topics: entries(&image.topics, &other.topics),
        topic_values: entries(&image.topic_values, &other.topic_values),
        configs: entries(&image.configs, &other.configs),
        revisions: entries(&image.revisions, &other.revisions),
        acls: Arc::new(entries(&image.acls, &other.acls)),
        ..image.clone()
    }
}

#[cfg(test)]
mod tests {
    use ketcd_base::types::{LeaderEpoch, PartitionEpoch, TopicId};
    use ketcd_security::authorizer::{
        AclEntry, Operation, PatternType, Permission, ResourcePattern, ResourceType,
    };

    use super::*;
    use crate::image::{ConfigEntity, PartitionImage};

    fn state(epoch: i32) -> PartitionImage {
        let leader_epoch = LeaderEpoch(epoch);
        let partition_epoch = PartitionEpoch(epoch.into());
        PartitionImage { leader_epoch, partition_epoch, ..PartitionImage::default() }
    }

    fn topic(name: &str) -> ResourcePattern {
        ResourcePattern { kind: ResourceType::Topic, pattern: PatternType::Literal, name: name.into() }
    }

    fn allow_reading(image: &mut ClusterImage, name: &str) {
        let entry = AclEntry {
            principal: "User:alice".into(),
            host: "*".into(),
            operation: Operation::Read,
            permission: Permission::Allow,
        };
        Arc::make_mut(&mut image.acls).insert(topic(name), Arc::new([entry].into()));
    }

    #[test]
    fn change_of_acls_names_only_the_resources_that_changed() {
        let mut before = ClusterImage::default();
        allow_reading(&mut before, "kept");
        allow_reading(&mut before, "removed");
        let mut after = before.clone();
        allow_reading(&mut after, "added");
        Arc::make_mut(&mut after.acls).remove(&topic("removed"));

        let change = Change::between(&before, &after, 0);

        let written: Vec<_> = change.written.entries.keys().filter(|key| key.contains("acls/")).collect();
        assert!(matches!(written[..], [key] if key.ends_with("added")), "{written:?}");
        assert!(matches!(&change.deleted[..], [key] if key.ends_with("removed")), "{:?}", change.deleted);
    }

    #[test]
    fn changes_lead_from_the_whole_copy_to_each_later_image() {
        let directory = support::directory();
        let copy = directory.path().join("ketcd-metadata");
        let changes = directory.path().join(FILE_NAME);
        let ids: Vec<TopicId> = (1..=3).map(|id| TopicId::new(uuid::Uuid::from_u128(id)).unwrap()).collect();
        let mut image = ClusterImage { revision: 1, ..ClusterImage::default() };
        image.put_topic(ids[0], 1, vec![state(1), state(1)]);
        image.put_topic(ids[1], 1, vec![state(1)]);
        std::fs::write(&copy, Backup::encode_image(&image, 0)).unwrap();

        let mut file = Change::between(&ClusterImage::default(), &image, 0).encode();
        let mut later = |change: &dyn Fn(&mut ClusterImage)| {
            let before = image.clone();
            image.revision += 1;
            change(&mut image);
            file.extend(Change::between(&before, &image, 0).encode());
            std::fs::write(&changes, &file).unwrap();
            assert_eq!(read(&copy).unwrap().unwrap().unwrap(), Backup::of_image(&image, 0));
            (image.clone(), file.len())
        };
        later(&|image| image.put_topic(ids[2], 2, vec![state(2)]));
        later(&|image| image.put_topic(ids[0], 1, vec![state(3), state(0)]));
        later(&|image| {
            let entries = Arc::new([("retention.ms".to_owned(), "1".to_owned())].into());
            image.configs.insert(ConfigEntity::ClusterDefault, entries);
        });
        let (complete, length) = later(&|image| {
            let topic = image.topics.remove(&ids[1]).unwrap();
            image.topic_names.remove(&topic.name);
            image.configs.clear();
        });
        later(&|image| image.put_topic(ids[1], 9, vec![state(9)]));
        file.truncate(length + 70);
        std::fs::write(&changes, &file).unwrap();
        assert_eq!(
            read(&copy).unwrap().unwrap().unwrap(),
            Backup::of_image(&complete, 0),
            "the last record is incomplete"
        );
    }
}
