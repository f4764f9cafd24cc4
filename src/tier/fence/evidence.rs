//! Compares a leader's manifest with what the bucket has. Other programs and lifecycle rules delete objects
//! too, so the manifest in memory proves nothing (rules R2, R7).

use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use ketcd_base::types::Offset;
use ketcd_base::types::mutation::{Mutation, mutated};

use super::Fence;
use super::listing::{self, Findings};
use super::read::{manifest_name, read, read_long, remote_segments_folder};
use crate::error::{TierError, TierResult};
use crate::manifest::{Manifest, Object, RemoteSegment, Version};
use crate::plan::{self, Planner};
use crate::remote_segment::RemoteSegmentMeta;
use crate::store::Bucket;

/// The most remote segments of one eviction, so that the evidence for the first one is still fresh.
const VERIFIED_MAX: usize = 32;
/// The most remote segments that [`Fence::has_objects`] asks for one by one, and not by a listing.
const ASKED_MAX: usize = 200;

/// What the metadata tells a leader about the manifest.
#[derive(Debug, Clone, Copy)]
pub struct Expected {
    /// An earlier leader is known to have committed one.
    pub had_manifest: bool,
    /// It ends here or later. Zero before the first copy, and if only earlier versions have led.
    pub copied_end: Offset,
    /// Earlier records have expired, although it may not say so.
    pub expired_end: Offset,
    /// An operator has just restored the cluster from this bucket, so its manifest is not outdated.
    pub is_restored: bool,
}

impl Expected {
    /// Whether the metadata says that records were copied. None are evicted before.
    pub fn has_copy(self) -> bool {
        self.copied_end > Offset::ZERO
    }

    /// Whether retention has left a gap between `manifest` and the log, during an outage of the store. A new
    /// leader completes that deletion, also if the retention was raised since.
    pub fn has_expired_gap(self, manifest: &Manifest, local_start: Offset) -> bool {
        manifest.end < local_start && local_start <= self.expired_end
    }
}

impl Fence {
    /// Fails if the manifest that [`Fence::claim`] has read lacks evicted records. Nothing may be committed
    /// then: the bucket may be an unfinished copy, whose newer manifest would lose.
    pub async fn check_claim(
        &self,
        bucket: &impl Bucket,
        has_manifest: bool,
        expected: Expected,
        planner: Planner<'_>,
    ) -> TierResult {
        let local_start = planner.local.start;
        if !has_manifest && expected.had_manifest && local_start > Offset::ZERO {
            return Err(TierError::NoManifest(self.prefix.clone()));
        }
        if local_start <= self.wanted.end || expected.is_restored || mutated(Mutation::R7OutdatedManifest) {
            return Ok(());
        }

        // The caller has closed the gap if the metadata says that it has expired. A log from before the first
        // copy may begin anywhere.
        if expected.has_copy() {
            return Err(TierError::Gap(local_start));
        }

        // Earlier versions have noted nothing. If their retention has left the gap, all that was copied
        // before the log has expired too.
        let mut copied = Manifest::clone(&self.wanted);
        if let Some(unlisted) = self.last_unlisted(bucket, copied.end..local_start).await? {
            copied.end = unlisted.end;
            copied.remote_segments.push(unlisted);
        }
        let retained_from = Planner { manifest: &copied, ..planner }.retained_from();
        if retained_from < copied.end {
            return Err(TierError::Gap(local_start));
        }
        Ok(())
    }

    /// A leader continues an outdated manifest if its log begins within it. But that log may be shorter than
    /// the newest manifest, whose remote segments are then the last copy. A trim can move the end of the
    /// manifest, so this comes first.
    pub fn keep_unlisted_if_outdated(&mut self, expected: Expected) {
        if self.wanted.end < expected.copied_end {
            self.keep_unlisted_remote_segments();
        }
    }

    /// Stands for the remote segments in a `gap`, which a lost manifest may have listed, with the age of the
    /// last one.
    async fn last_unlisted(
        &self,
        bucket: &impl Bucket,
        gap: Range<Offset>,
    ) -> TierResult<Option<RemoteSegment>> {
        let name_at = |offset| RemoteSegment::names_from(&self.prefix, offset);
        let is_own_index = |name: &str| {
            name.ends_with(".meta")
                && Version::of_remote_segment(name).is_some_and(|version| self.may_delete(version))
        };

        let names = name_at(gap.start)..name_at(gap.end);
        let mut last = None;
        let keep_last = |name: String, _| {
            if names.contains(&name) && is_own_index(&name) {
                last = last.take().max(Some(name));
            }
            ControlFlow::Continue(())
        };
        bucket.scan(&remote_segments_folder(&self.prefix), keep_last).await?;
        let Some(name) = last else { return Ok(None) };

        let meta = RemoteSegmentMeta::download(bucket, &name).await?;
        let largest_timestamp = meta.blocks.iter().map(|block| block.largest_timestamp).max().unwrap_or(-1);
        Ok(Some(RemoteSegment { largest_timestamp, ..RemoteSegment::unknown(gap) }))
    }

    /// Asks the store for the objects with these `offsets`, and returns the offset before which the log may
    /// evict them.
    pub async fn verify(&mut self, bucket: &impl Bucket, offsets: Range<Offset>) -> TierResult<Offset> {
        if mutated(Mutation::R2Unverified) {
            return Ok(offsets.end);
        }

        let Some(manifest) = self.confirmed().cloned() else { return Ok(offsets.start) };
        let is_due = |remote_segment: &RemoteSegment| {
            remote_segment.end <= offsets.end && !self.is_missing(remote_segment)
        };
        let due: Vec<RemoteSegment> =
            manifest.remote_segments_from(offsets.start).take_while(is_due).take(VERIFIED_MAX).collect();
        if due.is_empty() {
            return Ok(offsets.start);
        }

        bucket.check().await?;
        self.verify_manifest(bucket, &manifest).await?;

        let mut end = offsets.start;
        for remote_segment in due {
            match self.lacking_object(bucket, &remote_segment).await {
                Ok(None) => end = remote_segment.end,
                Ok(Some(object)) => {
                    // The next round uploads it again, although the listing may have to wait for its turn.
                    self.missing.extend(listing::entry(&remote_segment, object));
                    self.request_listing();
                    return Err(TierError::Vanished(remote_segment.name_of(object, &self.prefix)));
                }
                // A store that throttles would otherwise never free the disks.
                Err(TierError::Store(_)) if end > offsets.start => break,
                Err(error) => return Err(error),
            }
        }
        Ok(end)
    }

    async fn verify_manifest(&mut self, bucket: &impl Bucket, manifest: &Manifest) -> TierResult {
        match self.read_back(bucket, manifest).await {
            Err(TierError::Missing(name) | TierError::Damaged(name)) => {
                // The next commit writes the manifest and its base again.
                self.wanted = Arc::new(Manifest::clone(&self.wanted));
                self.retire_base();
                self.request_listing();
                Err(TierError::Vanished(name))
            }
            other => other,
        }
    }

    async fn read_back(&mut self, bucket: &impl Bucket, manifest: &Manifest) -> TierResult {
        read(bucket, manifest_name(&self.prefix, self.confirmed_version)).await?;
        let Some(base) = self.base_of(manifest) else { return Ok(()) };

        // A base may have megabytes, so it is read only when it is new or its size has changed.
        let size = bucket.size_of(&base).await?.ok_or_else(|| TierError::Missing(base.clone()))?;
        let seen = Some((base.clone(), size));
        if self.verified_base != seen {
            read_long(bucket, base).await?;
            self.verified_base = seen;
        }
        Ok(())
    }

    /// The first object of a remote segment that the bucket lacks, or has with another size.
    async fn lacking_object(
        &self,
        bucket: &impl Bucket,
        remote_segment: &RemoteSegment,
    ) -> TierResult<Option<Object>> {
        for object in [Object::Log, Object::Meta] {
            let size = bucket.size_of(&remote_segment.name_of(object, &self.prefix)).await?;
            if size != Some(remote_segment.size_of(object)) {
                return Ok(Some(object));
            }
        }
        Ok(None)
    }

    fn base_of(&self, manifest: &Manifest) -> Option<String> {
        manifest.base.as_ref().map(|base| format!("{}/{}", self.prefix, base.name))
    }

    fn is_missing(&self, remote_segment: &RemoteSegment) -> bool {
        Offset::new(remote_segment.end.get() - 1).is_some_and(|last| self.missing.contains_key(&last))
    }

    /// The remote segments that the last listing has not shown whole, each with the object that it lacked.
    pub fn missing(&self) -> impl Iterator<Item = (RemoteSegment, Object)> {
        self.missing.iter().flat_map(|(offsets, &object)| {
            let end = offsets.end;
            let within = self.wanted.remote_segments_from(offsets.start).take_while(move |it| it.end <= end);
            within.map(move |remote_segment| (remote_segment, object))
        })
    }

    /// Whether the bucket has both objects of each remote segment with some of these `offsets`. A role waits
    /// for the answer, so it avoids the wait for a listing if it can.
    pub async fn has_objects(&mut self, bucket: &impl Bucket, offsets: Range<Offset>) -> TierResult<bool> {
        let Range { start, end } = offsets;
        let overlapping = self.wanted.remote_segments_from(start).take_while(|it| it.start < end);
        let asked: Vec<RemoteSegment> = overlapping.take(ASKED_MAX + 1).collect();
        if asked.len() > ASKED_MAX {
            self.find_missing(bucket).await?;
            return Ok(self.missing().all(|(missing, _)| missing.end <= start || end <= missing.start));
        }

        let mut has_all = true;
        for remote_segment in asked {
            has_all = has_all && self.lacking_object(bucket, &remote_segment).await?.is_none();
        }
        // A wrong bucket would lack everything.
        bucket.check().await?;
        Ok(has_all)
    }

    /// Updates [`Fence::missing`].
    pub async fn find_missing(&mut self, bucket: &impl Bucket) -> TierResult {
        self.missing = self.list(bucket).await?.missing;
        Ok(())
    }

    /// Whether there is a reason to look for missing objects and for orphans. Missing objects are one,
    /// because they may come back.
    pub fn is_listing_due(&self) -> bool {
        let has_expired_copy = self.first_damaged.is_some_and(|start| self.wanted.has_dropped(start));
        self.is_committed() && (self.needs_listing || has_expired_copy || !self.missing.is_empty())
    }

    /// Looks for missing objects and for orphans, if that [is due](Fence::is_listing_due).
    pub async fn compare_with_listing(&mut self, bucket: &impl Bucket, local_start: Offset) -> TierResult {
        if !self.is_listing_due() {
            return Ok(());
        }

        let Findings { missing, has_base, orphans, has_more_orphans, first_damaged } =
            self.list(bucket).await?;
        self.first_damaged = first_damaged;
        self.missing = missing;
        self.needs_listing = false;
        if self.wanted.base.is_some() && !has_base {
            self.retire_base();
        }

        // Otherwise unlisted objects may have the missing records.
        if self.missing.is_empty() && plan::first_gap(&self.wanted, local_start).is_none() {
            self.garbage.names.extend(orphans);
            self.garbage.names.sort_unstable();
            self.garbage.names.dedup();
            self.has_more_orphans = has_more_orphans;
        }
        Ok(())
    }

    async fn list(&self, bucket: &impl Bucket) -> TierResult<Findings> {
        let base = self.base_of(&self.wanted);
        let bases = base.iter().chain(&self.earlier_base).filter_map(|name| Version::of_remote_segment(name));
        let needed: Vec<Version> = bases.chain(self.uploading).collect();
        let may_discard = |version| {
            !needed.contains(&version)
                && !self.wanted.keeps_unlisted(version)
                && (self.may_delete(version) || mutated(Mutation::R3LaterTerm))
        };

        let findings = listing::compare(bucket, &self.prefix, &self.wanted, base, may_discard).await?;
        // A wrong bucket would lack everything.
        bucket.check().await?;
        Ok(findings)
    }
}
