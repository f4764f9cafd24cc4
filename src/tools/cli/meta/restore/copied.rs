//! What a bucket has of a tiered partition, by its manifest and by a listing of its objects.

use std::ops::Range;

use crate::tier::fence::list_pieces;
use crate::tier::{self, Loss, Manifest, Sizes, Store, TierError, TierResult};
use crate::types::{LeaderEpoch, Millis};

#[derive(Default)]
pub struct CopiedRecords {
    pub folder: String,
    pub offsets: Range<i64>,
    /// The largest timestamp of the last piece.
    pub last_ms: Option<Millis>,
    pub leader_epoch: Option<LeaderEpoch>,
    /// The pieces that the manifest lists and the bucket lacks.
    pub missing: Vec<Loss>,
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
        let mut manifest = match tier::newest_manifest(store, &folder).await {
            Ok(Some(manifest)) => manifest,
            Ok(None) => return Ok(Self { folder, ..Self::default() }),
            Err(error) if error.is_loss() => {
                return Ok(Self { folder, manifest: ManifestState::Lost(error), ..Self::default() });
            }
            Err(error) => return Err(error),
        };

        let listed = list_pieces(store, &folder).await?;
        // The retention of a cluster that still runs may have deleted pieces in between.
        if !missing(&manifest, &folder, &listed).is_empty()
            && let Some(later) = tier::newest_manifest(store, &folder).await?
        {
            manifest.start = later.start.min(manifest.end);
        }

        Ok(Self {
            offsets: manifest.start.get()..manifest.end.get(),
            last_ms: manifest.pieces.last().map(|piece| piece.largest_timestamp).filter(|ms| *ms >= 0),
            leader_epoch: manifest.epochs.latest().map(LeaderEpoch),
            missing: missing(&manifest, &folder, &listed),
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
    let loss = |piece| {
        Some(Loss {
            offsets: manifest.offsets_of(piece),
            error: TierError::Missing(piece.missing_object(folder, listed)?),
        })
    };
    manifest.pieces_from(manifest.start).iter().filter_map(loss).collect()
}
