//! The backups in a bucket, from which `ketcd meta restore` brings a cluster back.
//!
//! ```text
//! backup/<cluster id>/metadata/<version>
//! backup/<cluster id>/offsets/<id of a coordinator's topic>/<partition>/<version>
//! backup/<cluster id>/logs/<topic id>/<partition>/<version>
//! ```
//!
//! No name is written twice, and names sort by version. So a deposed writer cannot replace what its successor
//! has written.

use bytes::Bytes;
use ketcd_base::types::{BrokerEpoch, LeaderEpoch, TopicId, random};

use super::{Bucket, TierResult};

/// The folder of all backups.
pub const FOLDER: &str = "backup/";
/// How many earlier versions stay, in case the newest one is damaged.
const EARLIER_KEPT: usize = 4;

/// The age of a backup. The most significant field comes first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Version {
    pub restore_generation: u32,
    pub origin: Origin,
    /// Counts the writes of a process, so that one that arrives late sorts before its repetition.
    pub attempt: i64,
}

/// What orders the backups of one folder within a restore generation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// The revisions of the metadata's last restore and of its last change.
    Metadata { restored_revision: i64, revision: i64 },
    /// The writer of a partition's backup. A single replica keeps its leader epoch when its broker starts
    /// again.
    Leader { leader_epoch: LeaderEpoch, broker_epoch: BrokerEpoch },
}

impl Default for Origin {
    fn default() -> Self {
        Self::Metadata { restored_revision: 0, revision: 0 }
    }
}

impl Version {
    /// A new name in `folder`.
    pub fn name(self, folder: &str) -> String {
        let Self { restore_generation, origin, attempt } = self;
        let (major, minor) = match origin {
            Origin::Metadata { restored_revision, revision } => (restored_revision, revision),
            Origin::Leader { leader_epoch, broker_epoch } => (leader_epoch.get().into(), broker_epoch.get()),
        };

        let unique = random::below(1 << 32);
        format!("{folder}{restore_generation:010}-{major:019}-{minor:019}-{attempt:019}-{unique:08x}")
    }
}

pub fn metadata_folder(cluster_id: &str) -> String {
    format!("{FOLDER}{cluster_id}/metadata/")
}

pub fn offsets_folder(cluster_id: &str, topic: TopicId, partition: i32) -> String {
    format!("{FOLDER}{cluster_id}/offsets/{topic}/{partition}/")
}

pub fn logs_folder(cluster_id: &str) -> String {
    format!("{FOLDER}{cluster_id}/logs/")
}

pub fn log_folder(cluster_id: &str, topic: TopicId, partition: i32) -> String {
    format!("{}{topic}/{partition}/", logs_folder(cluster_id))
}

/// The id of the cluster whose metadata the object `name` has; `None` for other objects.
pub fn cluster_of(name: &str) -> Option<&str> {
    Some(name.strip_prefix(FOLDER)?.split_once("/metadata/")?.0)
}

/// The restore generation in the name of a backup; `None` for other objects.
pub fn generation_of(name: &str) -> Option<u32> {
    name.rsplit_once('/')?.1.split_once('-')?.0.parse().ok()
}

/// Returns the names of the backups below `folder`. The backups of each folder are listed newest first.
pub async fn list(bucket: &impl Bucket, folder: &str) -> TierResult<Vec<String>> {
    Ok(bucket.list(folder).await?.into_keys().rev().filter(|name| generation_of(name).is_some()).collect())
}

/// Adds a backup to `folder`, and returns its name.
pub async fn write(
    bucket: &impl Bucket,
    folder: &str,
    version: Version,
    contents: Bytes,
) -> TierResult<String> {
    bucket.check().await?;
    let name = version.name(folder);
    bucket.put(&name, contents).await?;
    Ok(name)
}

/// Deletes the oldest backups of `folder` before the one that was `written`.
pub async fn prune(bucket: &impl Bucket, folder: &str, written: &str) -> TierResult {
    let earlier = list(bucket, folder).await?.into_iter().filter(|other| **other < *written);
    let mut oldest: Vec<String> = earlier.skip(EARLIER_KEPT).collect();
    if oldest.is_empty() {
        return Ok(());
    }

    bucket.check().await?;
    bucket.delete(&mut oldest).await
}
