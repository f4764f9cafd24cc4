//! Finds and reads the manifests of a partition.

use std::collections::BTreeSet;

use ketcd_base::types::mutation::{Mutation, mutated};

use crate::error::{TierError, TierResult, unless_lost};
use crate::manifest::{Base, Manifest, RemoteSegment, Version};
use crate::store::{Bucket, Sizes};

/// The number of a claim.
pub(super) const CLAIM: u64 = 0;
/// How often a manifest is looked for that a leader replaces meanwhile.
const READ_ATTEMPTS: usize = 4;

pub(super) fn manifest_name(prefix: &str, version: Version) -> String {
    format!("{prefix}/manifests/{version}")
}

/// The manifests and claims of a partition.
pub(super) async fn manifests(bucket: &impl Bucket, prefix: &str) -> TierResult<BTreeSet<Version>> {
    let names = bucket.list(&format!("{prefix}/manifests")).await?;
    Ok(names.keys().filter_map(|name| Version::of_manifest(name)).collect())
}

/// The objects of a partition's remote segments, and its bases.
pub async fn list_remote_segments(bucket: &impl Bucket, prefix: &str) -> TierResult<Sizes> {
    bucket.list(&format!("{prefix}/pieces")).await
}

/// Reads the highest manifest of the partition at `prefix`; `None` if nothing was ever copied.
pub async fn newest_manifest(bucket: &impl Bucket, prefix: &str) -> TierResult<Option<Manifest>> {
    for _ in 1..READ_ATTEMPTS {
        match read_newest(bucket, prefix).await {
            Err(TierError::Missing(_) | TierError::NoManifest(_)) => {}
            read => return read,
        }
    }
    read_newest(bucket, prefix).await
}

/// What is left if [`newest_manifest`] has lost only its base. One [`RemoteSegment::is_unknown`] stands for
/// the remote segments of that.
pub async fn manifest_without_base(bucket: &impl Bucket, prefix: &str) -> TierResult<Option<Manifest>> {
    let Some(newest) = newest_version(bucket, prefix).await? else { return Ok(None) };
    let Some(mut manifest) = unless_lost(read(bucket, manifest_name(prefix, newest)).await)? else {
        return Ok(None);
    };
    let Some(Base { end, .. }) = manifest.base.take() else { return Ok(None) };

    manifest.remote_segments.insert(0, RemoteSegment::unknown(manifest.start..end));
    Ok(Some(manifest))
}

async fn newest_version(bucket: &impl Bucket, prefix: &str) -> TierResult<Option<Version>> {
    Ok(manifests(bucket, prefix).await?.into_iter().rfind(|version| version.number != CLAIM))
}

async fn read_newest(bucket: &impl Bucket, prefix: &str) -> TierResult<Option<Manifest>> {
    let Some(newest) = newest_version(bucket, prefix).await? else {
        // A leader commits before its first upload. Taken for an empty tier, these remote segments would be
        // deleted as orphans (rule R7).
        let remote_segments = list_remote_segments(bucket, prefix).await?;
        let is_new = remote_segments.is_empty() || mutated(Mutation::R7AbsentIsEmpty);
        return if is_new { Ok(None) } else { Err(TierError::NoManifest(prefix.to_owned())) };
    };
    let mut manifest = read(bucket, manifest_name(prefix, newest)).await?;
    if let Some(Base { name, .. }) = &manifest.base {
        let base = read(bucket, format!("{prefix}/{name}")).await?;
        manifest.remote_segments.splice(..0, base.remote_segments_from(manifest.start).iter().copied());
    }
    Ok(Some(manifest))
}

pub(super) async fn read(bucket: &impl Bucket, name: String) -> TierResult<Manifest> {
    Manifest::decode(&bucket.get(&name).await?).ok_or(TierError::Damaged(name))
}
