//! Records that only the bucket should have, and that cannot be read there: how they are reported, and given
//! up.

use std::ops::Range;
use std::sync::Arc;

use ketcd_base::types::Offset;
use ketcd_log::{ReadError, RemovalReason};

use super::TierLeader;
use crate::error::{TierError, TierResult, unless_lost};
use crate::fence::Fence;
use crate::manifest::{Manifest, RemoteSegment};
use crate::plan;
use crate::salvage;

#[derive(Debug, Clone)]
pub struct Loss {
    /// The offsets of the affected remote segments. The range covers whole segments, so some of its records
    /// may be intact.
    pub offsets: Range<Offset>,
    pub error: TierError,
}

impl TierLeader {
    /// The first range of unreadable records that is known.
    pub fn loss(&self) -> Option<Loss> {
        let listed = self.status.lock().loss.clone();
        listed.or_else(|| self.damaged_remote_segment().map(|(_, loss)| loss))
    }

    /// The remote segment that a read has found missing or damaged, unless it was deleted or replaced since.
    pub(super) fn damaged_remote_segment(&self) -> Option<(RemoteSegment, Loss)> {
        let read = self.status.lock().failed_read.clone().filter(|read| read.failure.error.is_loss())?;
        let manifest = self.manifest().filter(|manifest| {
            manifest.remote_segments_from(read.offset).next() == Some(read.remote_segment)
        })?;
        Some((
            read.remote_segment,
            Loss { offsets: manifest.offsets_of(&read.remote_segment), error: read.failure.error },
        ))
    }

    /// Keeps the first missing remote segments that are evicted, or the first gap, for health.
    pub(super) fn note_loss(&self, fence: &Fence) {
        let local_start = self.log.log_start_offset();
        let mut first: Option<Loss> = None;
        for (remote_segment, object) in fence.missing() {
            let offsets = fence.wanted().offsets_of(&evicted_part(&remote_segment, local_start));
            match &mut first {
                _ if offsets.is_empty() => break,
                None => {
                    let error = TierError::Missing(remote_segment.name_of(object, &self.prefix));
                    first = Some(Loss { offsets, error });
                }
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

    /// Gives up the unreadable records of the remote segments and gaps within `offsets`. [`crate::salvage`]
    /// says which records those are.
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
        let mut lost = self.lost_remote_segments(&fence, local_start);
        lost.retain(|remote_segment| covers(&fence.wanted().offsets_of(remote_segment)));

        let lacks_manifest = fence.confirmed().is_none();
        let is_covered = if lacks_manifest {
            covers(&unlisted_offsets(fence.wanted(), local_start))
        } else {
            !lost.is_empty()
        };
        if !is_covered {
            return Err(TierError::NothingToGiveUp);
        }

        if lacks_manifest || lost.iter().any(RemoteSegment::is_unknown) {
            fence.keep_unlisted_remote_segments();
        }
        if fence.wanted().remote_segments.is_empty() {
            self.trim(&mut fence, local_start, reason.clone())?;
        }
        for remote_segment in lost {
            let permit = self
                .log
                .permit(reason.clone(), remote_segment.start.get()..remote_segment.end.get())
                .map_err(ReadError::from)?;
            let now = self.storage.clock.latest_ms();
            salvage::replace(store, &mut fence, Some(&self.log), &permit, remote_segment, now).await?;
        }

        self.commit(&mut fence).await?;
        self.status.lock().failed_read = None;
        self.note_loss(&fence);
        Ok(())
    }

    /// The evicted remote segments that are missing or damaged. A gap counts as a remote segment without
    /// objects.
    fn lost_remote_segments(&self, fence: &Fence, local_start: Offset) -> Vec<RemoteSegment> {
        let manifest = fence.wanted();
        let mut lost: Vec<RemoteSegment> =
            fence.missing().map(|(remote_segment, _)| remote_segment).collect();
        let damaged = self.damaged_remote_segment().map(|(remote_segment, _)| remote_segment);
        lost.extend(damaged.filter(|remote_segment| {
            !lost.contains(remote_segment) && manifest.remote_segments.iter().any(|it| it == *remote_segment)
        }));

        // Without remote segments, the partition begins with its log.
        if !manifest.remote_segments.is_empty() {
            lost.extend(plan::gaps(manifest, local_start).map(RemoteSegment::unknown));
        }

        let evicted = lost.iter().map(|remote_segment| evicted_part(remote_segment, local_start));
        evicted.filter(|remote_segment| !manifest.offsets_of(remote_segment).is_empty()).collect()
    }
}

/// The rest can be uploaded again.
fn evicted_part(remote_segment: &RemoteSegment, local_start: Offset) -> RemoteSegment {
    RemoteSegment { end: remote_segment.end.min(local_start), ..*remote_segment }
}

/// The evicted offsets that a manifest lacks which is outdated, or is what is left of a lost one.
fn unlisted_offsets(manifest: &Manifest, local_start: Offset) -> Range<Offset> {
    match manifest.remote_segments.first() {
        Some(base) if base.is_unknown() => base.start..base.end.min(local_start),
        _ => manifest.end..local_start,
    }
}
