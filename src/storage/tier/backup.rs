//! The backups in a bucket, from which `ketcd meta restore` brings a cluster back.
//!
//! ```text
//! backup/<cluster id>/metadata/<version>
//! backup/<cluster id>/offsets/<id of the offsets topic>/<partition>/<version>
//! ```
//!
//! No name is written twice, and names sort by version. So a deposed writer cannot replace what its successor has written.

use bytes::Bytes;

use super::{Bucket, TierResult};
use crate::types::{TopicId, random};

/// The folder of all backups.
pub const FOLDER: &str = "backup/";
/// How many earlier versions stay, in case the newest one is damaged.
const EARLIER_KEPT: usize = 4;

/// The age of a backup: its restore generation, and epochs or revisions within that, the most significant first.
#[derive(Debug, Clone, Copy, Default)]
pub struct Version(pub u32, pub [i64; 3]);

impl Version {
    /// A new name in `folder`.
    pub fn name(self, folder: &str) -> String {
        let position = self.1.map(|number| format!("{number:019}")).join("-");
        format!("{folder}{:010}-{position}-{:08x}", self.0, random::below(1 << 32))
    }
}

pub fn metadata_folder(cluster_id: &str) -> String {
    format!("{FOLDER}{cluster_id}/metadata/")
}

pub fn offsets_folder(cluster_id: &str, topic: TopicId, partition: i32) -> String {
    format!("{FOLDER}{cluster_id}/offsets/{topic}/{partition}/")
}

/// The id of the cluster whose metadata the object `name` has; `None` for other objects.
pub fn cluster_of(name: &str) -> Option<&str> {
    Some(name.strip_prefix(FOLDER)?.split_once("/metadata/")?.0)
}

/// The restore generation in the name of a backup; `None` for other objects.
pub fn generation_of(name: &str) -> Option<u32> {
    name.rsplit_once('/')?.1.split_once('-')?.0.parse().ok()
}

/// The names of the backups below `folder`. Those of one folder begin with the newest.
pub async fn list(bucket: &impl Bucket, folder: &str) -> TierResult<Vec<String>> {
    Ok(bucket.list(folder).await?.into_iter().rev().filter(|name| generation_of(name).is_some()).collect())
}

/// Adds a backup to `folder`, and deletes the oldest of those before it.
pub async fn write(bucket: &impl Bucket, folder: &str, version: Version, contents: Bytes) -> TierResult {
    bucket.check().await?;
    let name = version.name(folder);
    bucket.put(&name, contents).await?;
    let earlier = list(bucket, folder).await?.into_iter().filter(|other| *other < name);
    let oldest: Vec<String> = earlier.skip(EARLIER_KEPT).collect();
    if oldest.is_empty() { Ok(()) } else { bucket.delete(oldest).await }
}
