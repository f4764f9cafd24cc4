//! What a bucket has of a tiered partition, by its manifest and by a listing of its objects.

use std::ops::Range;

use ketcd_base::types::{LeaderEpoch, Millis};
use ketcd_tier::fence::{list_remote_segments, manifest_without_base};
use ketcd_tier::{self as tier, Loss, Manifest, RemoteSegment, Sizes, Store, TierError, TierResult};

#[derive(Default)]
pub struct CopiedRecords {
    pub folder: String,
    pub offsets: Range<i64>,
    /// The largest timestamp of the last remote segment.
    pub last_ms: Option<Millis>,
    pub leader_epoch: Option<LeaderEpoch>,
    /// The remote segments that the manifest lists and the bucket lacks.
    pub missing: Vec<Loss>,
    /// How many remote segments the bucket has after the end of the manifest.
    pub unlisted_remote_segments: usize,
    pub manifest: ManifestState,
}

#[derive(Default)]
pub enum ManifestState {
    Intact,
    /// The partition has no objects.
    #[default]
    Absent,
    Lost(TierError),
}

impl CopiedRecords {
    /// Fails only if a call does, which does not show that records are lost.
    pub async fn read(store: &Store, folder: String) -> TierResult<Self> {
        match tier::newest_manifest(store, &folder).await {
            Ok(Some(manifest)) => Self::of_manifest(store, folder, manifest, None).await,
            Ok(None) => Ok(Self { folder, ..Self::default() }),
            Err(error) if error.is_loss() => match manifest_without_base(store, &folder).await? {
                Some(rest) => Self::of_manifest(store, folder, rest, Some(error)).await,
                None => Ok(Self { folder, manifest: ManifestState::Lost(error), ..Self::default() }),
            },
            Err(error) => Err(error),
        }
    }

    async fn of_manifest(
        store: &Store,
        folder: String,
        mut manifest: Manifest,
        lost_base: Option<TierError>,
    ) -> TierResult<Self> {
        let listed = list_remote_segments(store, &folder).await?;
        let mut missing = missing(&manifest, &folder, &listed);
        match (missing.first_mut(), lost_base) {
            (Some(first), Some(error)) => first.error = error,
            // The retention of a cluster that still runs may have deleted remote segments in between.
            (Some(_), None) => {
                let later = tier::newest_manifest(store, &folder).await?.unwrap_or_default();
                manifest.start = manifest.start.max(later.start).min(manifest.end);
                missing.retain(|loss| loss.offsets.end > manifest.start);
            }
            (None, _) => {}
        }

        let later_objects = listed.range(RemoteSegment::names_from(&folder, manifest.end)..);
        Ok(Self {
            offsets: manifest.start.get()..manifest.end.get(),
            last_ms: manifest
                .remote_segments
                .last()
                .map(|remote_segment| remote_segment.largest_timestamp)
                .filter(|ms| *ms >= 0),
            leader_epoch: manifest.epochs.latest().map(LeaderEpoch),
            missing,
            unlisted_remote_segments: later_objects.filter(|(name, _)| name.ends_with(".log")).count(),
            manifest: ManifestState::Intact,
            folder,
        })
    }

    /// Whether consumers would stop at records that cannot be read.
    pub const fn is_incomplete(&self) -> bool {
        !self.missing.is_empty() || matches!(self.manifest, ManifestState::Lost(_))
    }
}

fn missing(manifest: &Manifest, folder: &str, listed: &Sizes) -> Vec<Loss> {
    let loss = |remote_segment: RemoteSegment| {
        Some(Loss {
            offsets: manifest.offsets_of(&remote_segment),
            error: TierError::Missing(remote_segment.missing_object(folder, listed)?),
        })
    };
    manifest.remote_segments_from(manifest.start).filter_map(loss).collect()
}
