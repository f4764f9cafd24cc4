//! Reads what a bucket has of a cluster, and takes the bucket over.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use crate::cli::config::SourceArgs;
use crate::cli::prelude::*;
use crate::config::Entry;
use crate::coordinator::group::OFFSETS_TOPIC;
use crate::coordinator::group::offsets::backup::{self as offsets, RestoredOffsets, SavedOffset};
use crate::metadata::backup::Backup;
use crate::metadata::image::{ClusterImage, ConfigEntity, PartitionImage};
use crate::metadata::keys::Key;
use crate::tier::{self, Bucket as _, Manifest, Marker, Store, TierError, TierResult, backup};
use crate::types::{LeaderEpoch, Millis, TopicId};

/// How many manifests are read concurrently.
const READS_MAX: usize = 32;

/// How to reach a bucket. The flags override the configuration of a broker.
#[derive(Debug, clap::Args)]
#[command(next_help_heading = "With a URL")]
pub struct BucketArgs {
    /// Address of the store's server, as remote.storage.endpoint
    #[arg(long, value_name = "URL")]
    endpoint: Option<String>,
    /// Region of the bucket, as remote.storage.region
    #[arg(long, value_name = "NAME")]
    region: Option<String>,
    /// File with the credentials, as remote.storage.credentials.file
    #[arg(long, value_name = "FILE")]
    credentials_file: Option<String>,
    /// Use this backup of the metadata instead of the newest one
    #[arg(long, value_name = "OBJECT")]
    pub backup: Option<String>,
    #[command(flatten)]
    source: SourceArgs,
}

impl BucketArgs {
    pub fn store(&self, url: &str) -> Outcome<Store> {
        let flags = [
            ("URL", "remote.storage.url", Some(url)),
            ("--endpoint", "remote.storage.endpoint", self.endpoint.as_deref()),
            ("--region", "remote.storage.region", self.region.as_deref()),
            ("--credentials-file", "remote.storage.credentials.file", self.credentials_file.as_deref()),
        ];
        let given = flags
            .into_iter()
            .filter_map(|(flag, key, value)| Some(Entry::of_flag(flag, key, value?.to_owned())));
        Ok(Store::new(self.source.settings_with(given.collect())?.store()))
    }
}

/// What the bucket has of a partition.
pub struct CopiedRecords {
    pub offsets: Range<i64>,
    /// The largest timestamp of the last piece.
    pub last_ms: Option<Millis>,
    leader_epoch: Option<LeaderEpoch>,
}

impl CopiedRecords {
    fn of(manifest: Option<Manifest>) -> Self {
        let Manifest { start, end, pieces, epochs, .. } = manifest.unwrap_or_default();
        let last_ms = pieces.last().map(|piece| piece.largest_timestamp).filter(|ms| *ms >= 0);
        Self { offsets: start.get()..end.get(), last_ms, leader_epoch: epochs.latest().map(LeaderEpoch) }
    }
}

/// What a bucket has of a cluster.
pub struct Contents {
    /// The metadata to write, with the groups' offsets.
    pub backup: Backup,
    /// The metadata as the bucket has it.
    pub image: ClusterImage,
    /// The partitions of tiered topics. An error: the manifest is lost.
    pub partitions: BTreeMap<(TopicId, i32), TierResult<CopiedRecords>>,
    /// How many offsets each group has, and how many of them were beyond the copied records.
    pub groups: BTreeMap<String, (usize, usize)>,
    /// The backups of offsets that were skipped.
    pub damaged: Vec<String>,
    /// Folders of topics that the metadata lacks.
    pub unknown: Vec<String>,
}

impl Contents {
    /// `chosen`: the object with the metadata; `None`: the newest one.
    pub async fn read(store: &Store, chosen: Option<&str>) -> Outcome<Self> {
        // Only this call tells a bucket that does not exist from an object that does not.
        store.markers().await.map_err(failed)?;
        let mut backup = read_metadata(store, chosen).await?;
        let image = backup.image();
        backup.retain(|key| !matches!(key, Key::Config(ConfigEntity::RestoredOffsets(..))));
        let partitions = read_manifests(store, &image).await.map_err(failed)?;
        let mut unknown = store.folders("topics").await.map_err(failed)?;
        let id_of = |folder: &str| folder.rsplit('/').next()?.parse::<TopicId>().ok();
        unknown.retain(|folder| id_of(folder).is_some_and(|id| !image.topics.contains_key(&id)));
        let mut contents =
            Self { backup, image, partitions, unknown, groups: BTreeMap::new(), damaged: Vec::new() };
        contents.raise_leader_epochs();
        contents.add_offsets(store).await.map_err(failed)?;
        Ok(contents)
    }

    /// Records may have been copied after the backup of the metadata, also by a cluster that was restored from it.
    fn raise_leader_epochs(&mut self) {
        for (&(topic, index), copied) in &self.partitions {
            if let Ok(CopiedRecords { leader_epoch: Some(leader_epoch), .. }) = *copied
                && let Some(state) = self.image.partition(topic, index)
                && state.leader_epoch < leader_epoch
            {
                self.backup
                    .put(&Key::Partition(topic, index), PartitionImage { leader_epoch, ..(**state).clone() });
            }
        }
    }

    /// Adds the groups' offsets to the metadata. None is beyond the end of its partition, where it would skip new records.
    async fn add_offsets(&mut self, store: &Store) -> TierResult {
        let Some(topic) = self.image.topic(OFFSETS_TOPIC).cloned() else { return Ok(()) };
        for (index, _) in (0..).zip(&topic.partitions) {
            let mut saved = self.read_offsets(store, topic.id, index).await?;
            saved.retain(|one| self.image.topic_by_id(one.topic_id).is_some());
            for one in &mut saved {
                let copied = self.partitions.get(&(one.topic_id, one.partition));
                let end =
                    copied.and_then(|copied| copied.as_ref().ok()).map_or(0, |copied| copied.offsets.end);
                let (all, capped) = self.groups.entry(one.group.to_string()).or_default();
                (*all, *capped) = (*all + 1, *capped + usize::from(one.offset > end));
                one.offset = one.offset.min(end);
            }
            RestoredOffsets::put(&mut self.backup, index, &saved);
        }
        Ok(())
    }

    /// The newest offsets of a partition of the offsets topic that can be read.
    async fn read_offsets(
        &mut self,
        store: &Store,
        topic: TopicId,
        index: i32,
    ) -> TierResult<Vec<SavedOffset>> {
        let restored = RestoredOffsets::of(&self.image, index);
        for name in backup::list(store, &backup::offsets_folder(&self.image.cluster_id, topic, index)).await?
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
        Ok(restored.map(|restored| restored.offsets()).unwrap_or_default())
    }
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

async fn read_manifests(
    store: &Store,
    image: &ClusterImage,
) -> TierResult<BTreeMap<(TopicId, i32), TierResult<CopiedRecords>>> {
    let tiered = image.partitions().filter(|(topic, ..)| image.is_tiered(topic));
    let reads = tiered.map(|(topic, index, state)| async move {
        let generation = image.tier_generation(topic.id);
        let prefix = tier::prefix_of(topic.id, generation, index);
        match tier::newest_manifest(store, &prefix).await {
            // A call that fails does not show that records are lost.
            Err(error @ TierError::Store(_)) => Err(error),
            Ok(None) if state.manifest_in == Some(generation) => {
                Ok(((topic.id, index), Err(TierError::NoManifest(prefix))))
            }
            read => Ok(((topic.id, index), read.map(CopiedRecords::of))),
        }
    });
    stream::iter(reads).buffer_unordered(READS_MAX).try_collect().await
}

/// The store id that the bucket has now. The backup has an earlier one if the brokers of a take-over have not run yet.
pub async fn store_id(store: &Store, cluster_id: &str) -> Outcome<String> {
    let own =
        store.markers().await.map_err(failed)?.into_iter().find(|marker| marker.cluster_id == cluster_id);
    let missing = || Error::failure("the bucket lacks the cluster's object in store/: copy that too");
    Ok(own.ok_or_else(missing)?.store_id)
}

/// Makes `marker` the cluster's only one. Brokers with another store id then stop changing the bucket (rule R7).
pub async fn take_over(store: &Store, marker: &Marker) -> Outcome {
    let mut earlier = store.markers().await.map_err(failed)?;
    earlier.retain(|other| other.cluster_id == marker.cluster_id);
    // ORDER: any new cluster would take a bucket without a marker for its own.
    store.put(&marker.name(), Bytes::new()).await.map_err(failed)?;
    store.delete(earlier.iter().map(Marker::name).collect()).await.map_err(failed)
}

fn failed(error: TierError) -> Error {
    Error::failure(error.to_string())
        .help("check the URL, --endpoint, --region and --credentials-file, and repeat the command")
}
