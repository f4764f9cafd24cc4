//! Finds and reads the manifests of a partition.

use std::collections::BTreeSet;

use ketcd_base::types::Offset;
use ketcd_base::types::mutation::{Mutation, mutated};

use crate::error::{TierError, TierResult, unless_lost};
use crate::manifest::{Base, Manifest, RemoteSegment, Version};
use crate::store::{Bucket, Sizes};

/// The number of a claim.
pub(super) const CLAIM: u64 = 0;
/// How often a manifest is looked for that a leader replaces meanwhile.
const READ_ATTEMPTS: usize = 4;
/// A larger manifest is downloaded in its turn, as a base is.
const SHORT_BYTES_MAX: u64 = 32 << 10;

pub(super) fn manifest_name(prefix: &str, version: Version) -> String {
    format!("{prefix}/manifests/{version}")
}

/// The manifests and claims of a partition.
pub(super) async fn manifests(bucket: &impl Bucket, prefix: &str) -> TierResult<BTreeSet<Version>> {
    Ok(list_manifests(bucket, prefix).await?.map(|(version, _)| version).collect())
}

/// The versions and sizes of the manifests and claims of a partition.
async fn list_manifests(
    bucket: &impl Bucket,
    prefix: &str,
) -> TierResult<impl Iterator<Item = (Version, u64)>> {
    let sizes = bucket.list(&format!("{prefix}/manifests")).await?;
    Ok(sizes.into_iter().filter_map(|(name, size)| Some((Version::of_manifest(&name)?, size))))
}

pub(super) fn remote_segments_folder(prefix: &str) -> String {
    format!("{prefix}/pieces")
}

/// The objects of a partition's remote segments, and its bases. This can take megabytes, so a broker uses
/// [`Bucket::scan`] instead.
pub async fn list_remote_segments(bucket: &impl Bucket, prefix: &str) -> TierResult<Sizes> {
    bucket.list(&remote_segments_folder(prefix)).await
}

/// Reads the highest manifest of the partition at `prefix`; `None` if nothing was ever copied.
pub async fn newest_manifest(bucket: &impl Bucket, prefix: &str) -> TierResult<Option<Manifest>> {
    newest_manifest_from(bucket, prefix, Offset::ZERO).await
}

/// The remote segment of the highest manifest that ends at `end`.
pub(crate) async fn remote_segment_before(
    bucket: &impl Bucket,
    prefix: &str,
    end: Offset,
) -> TierResult<Option<RemoteSegment>> {
    let Some(last) = Offset::new(end.get() - 1) else { return Ok(None) };
    let manifest = newest_manifest_from(bucket, prefix, last).await?.unwrap_or_default();
    Ok(manifest.remote_segments_from(last).next().filter(|remote_segment| remote_segment.end == end))
}

/// The highest manifest, which may lack the remote segments before `from`.
async fn newest_manifest_from(
    bucket: &impl Bucket,
    prefix: &str,
    from: Offset,
) -> TierResult<Option<Manifest>> {
    for _ in 1..READ_ATTEMPTS {
        match read_newest(bucket, prefix, from).await {
            Err(TierError::Missing(_) | TierError::NoManifest(_)) => {}
            read => return read,
        }
    }
    read_newest(bucket, prefix, from).await
}

/// What is left if [`newest_manifest`] has lost only its base. One [`RemoteSegment::is_unknown`] stands for
/// the remote segments of that.
pub async fn manifest_without_base(bucket: &impl Bucket, prefix: &str) -> TierResult<Option<Manifest>> {
    let Some(newest) = newest_version(bucket, prefix).await? else { return Ok(None) };
    let Some(mut manifest) = unless_lost(read_listed(bucket, prefix, newest).await)? else {
        return Ok(None);
    };
    let Some(Base { end, .. }) = manifest.base.take() else { return Ok(None) };

    let unknown = RemoteSegment::unknown(manifest.start..end);
    manifest.remote_segments = std::iter::once(unknown).chain(&manifest.remote_segments).collect();
    Ok(Some(manifest))
}

/// The version and the size of the highest manifest.
async fn newest_version(bucket: &impl Bucket, prefix: &str) -> TierResult<Option<(Version, u64)>> {
    Ok(list_manifests(bucket, prefix).await?.filter(|(version, _)| version.number != CLAIM).max())
}

async fn read_newest(bucket: &impl Bucket, prefix: &str, from: Offset) -> TierResult<Option<Manifest>> {
    let Some(newest) = newest_version(bucket, prefix).await? else {
        // A leader commits before its first upload. Taken for an empty tier, these remote segments would be
        // deleted as orphans (rule R7).
        let is_empty = bucket.is_empty(&remote_segments_folder(prefix)).await?;
        let is_new = is_empty || mutated(Mutation::R7AbsentIsEmpty);
        return if is_new { Ok(None) } else { Err(TierError::NoManifest(prefix.to_owned())) };
    };
    let mut manifest = read_listed(bucket, prefix, newest).await?;
    if let Some(Base { name, end }) = &manifest.base
        && from < *end
    {
        let base = read_long(bucket, format!("{prefix}/{name}")).await?;
        let mut all = base.remote_segments_from(manifest.start).to_list();
        all.extend(&manifest.remote_segments);
        manifest.remote_segments = all;
    }
    Ok(Some(manifest))
}

pub(super) async fn read(bucket: &impl Bucket, name: String) -> TierResult<Manifest> {
    Manifest::decode(&bucket.get(&name).await?).ok_or(TierError::Damaged(name))
}

pub(super) async fn read_long(bucket: &impl Bucket, name: String) -> TierResult<Manifest> {
    bucket.load(&name, Manifest::decode).await?.ok_or(TierError::Damaged(name))
}

async fn read_listed(bucket: &impl Bucket, prefix: &str, listed: (Version, u64)) -> TierResult<Manifest> {
    let (version, size_bytes) = listed;
    let name = manifest_name(prefix, version);
    if size_bytes <= SHORT_BYTES_MAX { read(bucket, name).await } else { read_long(bucket, name).await }
}
