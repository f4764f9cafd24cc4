//! Records that only the bucket should have, and that cannot be read there: how they are reported, and given up.

use std::ops::Range;
use std::sync::Arc;

use super::TierLeader;
use crate::log::{ReadError, RemovalReason};
use crate::tier::error::{TierError, TierResult, unless_lost};
use crate::tier::fence::Fence;
use crate::tier::manifest::{Manifest, Piece};
use crate::tier::plan;
use crate::tier::salvage;
use crate::types::Offset;

#[derive(Debug, Clone)]
pub struct Loss {
    /// Those of whole pieces, of which some records may be intact.
    pub offsets: Range<Offset>,
    pub error: TierError,
}

impl TierLeader {
    /// The first range of unreadable records that is known.
    pub fn loss(&self) -> Option<Loss> {
        let listed = self.status.lock().loss.clone();
        listed.or_else(|| self.damaged_piece().map(|(_, loss)| loss))
    }

    /// The piece that a read has found missing or damaged, unless it was deleted or replaced since.
    pub(super) fn damaged_piece(&self) -> Option<(Piece, Loss)> {
        let read = self.status.lock().failed_read.clone().filter(|read| read.failure.error.is_loss())?;
        let manifest = self
            .manifest()
            .filter(|manifest| manifest.pieces_from(read.offset).first() == Some(&read.piece))?;
        Some((read.piece, Loss { offsets: manifest.offsets_of(&read.piece), error: read.failure.error }))
    }

    /// Keeps the first missing pieces that are evicted, or the first gap, for health.
    pub(super) fn note_loss(&self, fence: &Fence) {
        let local_start = self.log.log_start_offset();
        let mut first: Option<Loss> = None;
        for (piece, name) in fence.missing() {
            let offsets = fence.wanted().offsets_of(&evicted_part(piece, local_start));
            match &mut first {
                _ if offsets.is_empty() => break,
                None => first = Some(Loss { offsets, error: TierError::Missing(name.clone()) }),
                Some(loss) if loss.offsets.end == offsets.start => loss.offsets.end = offsets.end,
                Some(_) => break,
            }
        }

        let gap = plan::first_gap(fence.wanted(), local_start)
            .map(|gap| Loss { error: TierError::Gap(gap.end), offsets: gap });
        self.status.lock().loss = first.or(gap);
    }

    /// Keeps the offsets that a claim has failed for.
    pub(super) fn note_failed_claim(&self, fence: &Fence, error: &TierError) {
        let offsets = unlisted_offsets(fence.wanted(), self.log.log_start_offset());
        self.status.lock().loss = error.is_loss().then(|| Loss { offsets, error: error.clone() });
    }

    /// Gives up the unreadable records of the pieces and gaps within `offsets`. All others stay.
    pub async fn give_up(self: &Arc<Self>, offsets: Range<Offset>, who: &str) -> TierResult {
        self.storage.store.check_writable()?;
        let leader = Arc::clone(self);
        let reason = RemovalReason::DeleteRecords { who: who.to_owned() };
        self.storage.run(async move { leader.replace_unreadable(offsets, reason).await }).await
    }

    async fn replace_unreadable(&self, offsets: Range<Offset>, reason: RemovalReason) -> TierResult {
        let store = &self.storage.store;
        let mut fence = self.fence.lock().await;
        let local_start = self.log.log_start_offset();
        let covers = |lost: &Range<Offset>| offsets.start <= lost.start && lost.end <= offsets.end;

        // The objects may have come back since they were reported.
        match fence.claim(store).await {
            Err(error) if error.is_damaged_manifest() => return Err(TierError::NothingToGiveUp),
            claimed => unless_lost(claimed)?,
        };
        fence.find_missing(store).await?;
        let mut lost = self.lost_pieces(&fence, local_start);
        lost.retain(|piece| covers(&fence.wanted().offsets_of(piece)));

        let lacks_manifest = fence.confirmed().is_none();
        let is_covered = if lacks_manifest {
            covers(&unlisted_offsets(fence.wanted(), local_start))
        } else {
            !lost.is_empty()
        };
        if !is_covered {
            return Err(TierError::NothingToGiveUp);
        }

        if lacks_manifest || lost.iter().any(Piece::is_unknown) {
            fence.keep_unlisted_pieces();
        }
        if fence.wanted().pieces.is_empty() {
            self.trim(&mut fence, local_start, reason.clone())?;
        }
        for piece in lost {
            let permit = self
                .log
                .permit(reason.clone(), piece.start.get()..piece.end.get())
                .map_err(ReadError::from)?;
            salvage::replace(store, &mut fence, &permit, piece, self.storage.clock.latest_ms()).await?;
        }

        self.commit(&mut fence).await?;
        self.status.lock().failed_read = None;
        self.note_loss(&fence);
        Ok(())
    }

    /// The evicted pieces that are missing or damaged. A gap counts as a piece without objects.
    fn lost_pieces(&self, fence: &Fence, local_start: Offset) -> Vec<Piece> {
        let manifest = fence.wanted();
        let mut lost: Vec<Piece> = fence.missing().map(|(piece, _)| *piece).collect();
        let damaged = self.damaged_piece().map(|(piece, _)| piece);
        lost.extend(damaged.filter(|piece| !lost.contains(piece) && manifest.pieces.contains(piece)));

        // Without pieces, the partition begins with its log.
        if !manifest.pieces.is_empty() {
            lost.extend(plan::gaps(manifest, local_start).map(Piece::unknown));
        }

        let evicted = lost.iter().map(|piece| evicted_part(piece, local_start));
        evicted.filter(|piece| !manifest.offsets_of(piece).is_empty()).collect()
    }
}

/// The rest can be uploaded again.
fn evicted_part(piece: &Piece, local_start: Offset) -> Piece {
    Piece { end: piece.end.min(local_start), ..*piece }
}

/// The evicted offsets that a manifest lacks which is outdated, or is what is left of a lost one.
fn unlisted_offsets(manifest: &Manifest, local_start: Offset) -> Range<Offset> {
    match manifest.pieces.first() {
        Some(base) if base.is_unknown() => base.start..base.end.min(local_start),
        _ => manifest.end..local_start,
    }
}
