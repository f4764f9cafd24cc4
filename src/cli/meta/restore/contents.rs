//! Reads what a bucket has of a cluster.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use ketcd_base::types::TopicId;
use ketcd_broker::admin::topics::is_internal;
use ketcd_coordinator::group::OFFSETS_TOPIC;
use ketcd_coordinator::group::command::Name;
use ketcd_coordinator::group::offsets::backup as offsets;
use ketcd_coordinator::restored;
use ketcd_coordinator::runtime::partition_of;
use ketcd_coordinator::share::STATE_TOPIC;
use ketcd_metadata::backup::Backup;
use ketcd_metadata::image::{ClusterImage, ConfigEntity, PartitionImage, TopicImage};
use ketcd_metadata::keys::RestoredShard;
use ketcd_metadata::keys::{ConfigValue, Key};
use ketcd_metadata::restored_offsets::{self, RestoredOffsets, RestoredRecord, SavedOffset};
use ketcd_metadata::tiers;
use ketcd_tier::log_backup::LogBackup;
use ketcd_tier::{self as tier, Bucket as _, Store, TierResult, backup};

use super::bucket::failed;
use super::copied::CopiedRecords;
use crate::prelude::*;

/// How many manifests are read concurrently.
const READS_MAX: usize = 32;

type ByPartition<T> = BTreeMap<(TopicId, i32), T>;

/// What a bucket has of a cluster.
pub struct Contents {
    /// The metadata to write, with the groups' offsets.
    pub backup: Backup,
    /// The metadata as the bucket has it.
    pub image: ClusterImage,
    /// The partitions of tiered topics.
    pub partitions: ByPartition<CopiedRecords>,
    /// The end offsets of the backups of other partitions.
    pub logs: ByPartition<i64>,
    pub groups: BTreeMap<Name, GroupOffsets>,
    /// The backups of offsets and logs that were skipped.
    pub damaged: Vec<String>,
    /// Folders of topics that the metadata lacks.
    pub unknown: Vec<String>,
}

#[derive(Default)]
pub struct GroupOffsets {
    pub count: usize,
    /// So many were beyond the restored records.
    pub capped: usize,
}

impl Contents {
    /// `chosen`: the object with the metadata; `None`: the newest one.
    pub async fn read(store: &Store, chosen: Option<&str>) -> Outcome<Self> {
        let mut backup = read_metadata(store, chosen).await?;
        let image = backup.image();
        backup.retain(|key| !matches!(key, Key::Config(ConfigEntity::RestoredOffsets(_))));

        let partitions = read_manifests(store, &image).await.map_err(failed)?;
        let mut unknown = store.folders("topics").await.map_err(failed)?;
        unknown.retain(|folder| topic_of(folder).is_some_and(|id| !image.topics.contains_key(&id)));

        let mut contents = Self {
            backup,
            image,
            partitions,
            unknown,
            logs: BTreeMap::new(),
            groups: BTreeMap::new(),
            damaged: Vec::new(),
        };
        contents.raise_leader_epochs();
        contents.add_logs(store).await.map_err(failed)?;
        contents.add_offsets(store).await.map_err(failed)?;
        Ok(contents)
    }

    /// The folders of the partitions that lack objects.
    pub fn incomplete_folders(&self) -> Vec<String> {
        self.partitions
            .values()
            .filter(|copied| copied.is_incomplete())
            .map(|copied| copied.folder.clone())
            .collect()
    }

    /// Records may have been copied after the backup of the metadata, also by a cluster that was restored
    /// from it.
    fn raise_leader_epochs(&mut self) {
        for (&(topic, index), copied) in &self.partitions {
            if let Some(leader_epoch) = copied.leader_epoch
                && let Some(state) = self.image.partition(topic, index)
                && state.leader_epoch < leader_epoch
            {
                self.backup
                    .put(&Key::Partition(topic, index), PartitionImage { leader_epoch, ..(**state).clone() });
            }
        }
    }

    /// Notes in the metadata which partitions have a backup of their log.
    async fn add_logs(&mut self, store: &Store) -> TierResult {
        let image = &self.image;
        let mut ends = BTreeMap::new();
        let folders = store.folders(&backup::logs_folder(&image.cluster_id)).await?;
        let topics = folders.iter().filter_map(|folder| image.topic_by_id(topic_of(folder)?));
        for topic in topics.filter(|topic| !image.is_tiered(topic) && !is_internal(topic.name.as_str())) {
            for (index, _) in (0..).zip(&topic.partitions) {
                let folder = backup::log_folder(&image.cluster_id, topic.id, index);
                let Some(log) = LogBackup::newest(store, &folder, &mut self.damaged).await? else { continue };
                ends.insert((topic.id, index), log.end());
                self.logs.insert((topic.id, index), log.end().get());
            }
        }

        let mut entries = image
            .config(&ConfigEntity::RemoteStore)
            .map(|entries| BTreeMap::clone(entries))
            .unwrap_or_default();
        tiers::set_restored_logs(&mut entries, &ends);
        self.backup.put(&Key::Config(ConfigEntity::RemoteStore), ConfigValue { entries });
        Ok(())
    }

    /// Adds the offsets of all groups to the metadata.
    async fn add_offsets(&mut self, store: &Store) -> TierResult {
        let Some(topic) = self.image.topic(OFFSETS_TOPIC).cloned() else { return Ok(()) };
        let mut shards = BTreeMap::<i32, Vec<RestoredRecord>>::new();
        for (index, _) in (0..).zip(&topic.partitions) {
            let mut saved = self.read_offsets(store, &topic, index).await?;
            self.cap_at_partition_ends(&mut saved);
            shards.insert(index, saved.into_iter().map(RestoredRecord::Offset).collect());
        }

        let count = i32::try_from(shards.len()).unwrap_or(i32::MAX);
        for (group, offsets) in self.add_start_offsets(store).await? {
            shards
                .entry(partition_of(&group, count))
                .or_default()
                .extend(RestoredRecord::of_share_group(&group, &offsets));
        }

        for (index, records) in shards {
            self.put_offsets(RestoredShard::Offsets(index), &records);
        }
        Ok(())
    }

    /// Adds the start offsets of share groups to the metadata, and returns them by group.
    async fn add_start_offsets(&mut self, store: &Store) -> TierResult<BTreeMap<Name, Vec<SavedOffset>>> {
        let mut groups = BTreeMap::<Name, Vec<SavedOffset>>::new();
        let Some(topic) = self.image.topic(STATE_TOPIC).cloned() else { return Ok(groups) };
        // The two backups are of different times, so one name may be in both.
        let consumer_groups: BTreeSet<Name> = self.groups.keys().cloned().collect();

        for (index, _) in (0..).zip(&topic.partitions) {
            let mut saved = self.read_offsets(store, &topic, index).await?;
            saved.retain(|one| !consumer_groups.contains(&one.group));
            self.cap_at_partition_ends(&mut saved);

            let records: Vec<_> = saved.iter().cloned().map(RestoredRecord::StartOffset).collect();
            self.put_offsets(RestoredShard::ShareStates(index), &records);
            for one in saved {
                groups.entry(one.group.clone()).or_default().push(one);
            }
        }
        Ok(groups)
    }

    fn put_offsets(&mut self, shard: RestoredShard, records: &[RestoredRecord]) {
        for (key, value) in restored_offsets::encode(shard, records) {
            self.backup.put(&key, value);
        }
    }

    /// Leaves no offset beyond the end of its partition, where it would skip new records.
    fn cap_at_partition_ends(&mut self, saved: &mut Vec<SavedOffset>) {
        saved.retain(|one| self.image.topic_by_id(one.topic_id).is_some());
        for one in saved {
            let partition = (one.topic_id, one.partition);
            let copied_end = self.partitions.get(&partition).map(|copied| &copied.offsets.end);
            let end = copied_end.or(self.logs.get(&partition)).copied().unwrap_or(0);

            let group = self.groups.entry(one.group.clone()).or_default();
            group.count += 1;
            group.capped += usize::from(one.offset > end);
            one.offset = one.offset.min(end);
        }
    }

    /// The newest offsets of a partition of a coordinator's topic that can be read.
    async fn read_offsets(
        &mut self,
        store: &Store,
        topic: &TopicImage,
        index: i32,
    ) -> TierResult<Vec<SavedOffset>> {
        let restored = restored::offsets_of(&self.image, topic.name.as_str(), index);
        for name in
            backup::list(store, &backup::offsets_folder(&self.image.cluster_id, topic.id, index)).await?
        {
            // The last restore has capped these, and its cluster was lost before it wrote them again.
            if restored.is_some() && backup::generation_of(&name) < Some(self.image.restore_generation) {
                break;
            }
            match offsets::decode(&store.get(&name).await?) {
                Some(saved) => return Ok(saved),
                None => self.damaged.push(name),
            }
        }

        let records = restored.iter().flat_map(RestoredOffsets::records);
        Ok(records.filter_map(RestoredRecord::offset).cloned().collect())
    }
}

fn topic_of(folder: &str) -> Option<TopicId> {
    folder.rsplit('/').next()?.parse().ok()
}

/// An earlier backup may grant access that was removed, so only an operator chooses one (rule E16).
async fn read_metadata(store: &Store, chosen: Option<&str>) -> Outcome<Backup> {
    let mut names = backup::list(store, backup::FOLDER).await.map_err(failed)?;
    names.retain(|name| backup::cluster_of(name).is_some());
    let clusters: BTreeSet<_> = names.iter().filter_map(|name| backup::cluster_of(name)).collect();

    let refusal = |cause: String, tried: &str| {
        let others = names.iter().filter(|name| *name != tried);
        others.fold(Error::failure(cause), |error, name| error.help(format!("--backup {name}")))
    };
    let Some(name) = chosen.or(names.first().map(String::as_str)) else {
        return Err(Error::failure("the bucket has no backup of a cluster")
            .help("name the brokers' remote.storage.url, with its prefix"));
    };
    if chosen.is_none() && clusters.len() > 1 {
        return Err(refusal("the bucket has backups of several clusters: choose one".to_owned(), ""));
    }

    let unreadable = |why| refusal(format!("{why}; other backups follow, the newest first"), name).at(name);
    Backup::decode(&store.get(name).await.map_err(failed)?).map_err(unreadable)
}

async fn read_manifests(store: &Store, image: &ClusterImage) -> TierResult<ByPartition<CopiedRecords>> {
    let tiered = image.partitions().filter(|(topic, ..)| image.is_tiered(topic));
    let reads = tiered.map(|(topic, index, _)| async move {
        let folder = tier::prefix_of(topic.id, image.tier_generation(topic.id), index);
        Ok(((topic.id, index), CopiedRecords::read(store, folder).await?))
    });
    stream::iter(reads).buffer_unordered(READS_MAX).try_collect().await
}
