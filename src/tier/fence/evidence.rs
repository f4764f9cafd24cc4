//! Compares a leader's manifest with what the bucket has. Other programs and lifecycle rules delete objects
//! too, so the manifest in memory proves nothing (rules R2, R7).

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use ketcd_base::types::Offset;
use ketcd_base::types::mutation::{Mutation, mutated};

use super::Fence;
use super::read::{list_remote_segments, manifest_name, read};
use crate::error::{TierError, TierResult};
use crate::manifest::{Manifest, RemoteSegment, Version};
use crate::plan::{self, Planner};
use crate::remote_segment::RemoteSegmentMeta;
use crate::store::{Bucket, Sizes};

/// The most remote segments of one eviction, so that the evidence for the first one is still fresh.
const VERIFIED_MAX: usize = 32;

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
        let is_own_index = |name: &&String| {
            name.ends_with(".meta")
                && Version::of_remote_segment(name).is_some_and(|version| self.may_delete(version))
        };

        let listed = list_remote_segments(bucket, &self.prefix).await?;
        let last =
            listed.range(name_at(gap.start)..name_at(gap.end)).map(|(name, _)| name).rfind(is_own_index);
        let Some(name) = last else { return Ok(None) };

        let meta = RemoteSegmentMeta::download(bucket, name).await?;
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
        let is_due = |remote_segment: &&RemoteSegment| {
            remote_segment.end <= offsets.end && !self.missing.contains_key(&remote_segment.version)
        };
        let due: Vec<&RemoteSegment> = manifest
            .remote_segments_from(offsets.start)
            .iter()
            .take_while(is_due)
            .take(VERIFIED_MAX)
            .collect();
        if due.is_empty() {
            return Ok(offsets.start);
        }

        bucket.check().await?;
        self.verify_manifest(bucket, &manifest).await?;

        let mut end = offsets.start;
        for remote_segment in due {
            match self.verify_remote_segment(bucket, remote_segment).await {
                Ok(()) => end = remote_segment.end,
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
            read(bucket, base).await?;
            self.verified_base = seen;
        }
        Ok(())
    }

    async fn verify_remote_segment(
        &mut self,
        bucket: &impl Bucket,
        remote_segment: &RemoteSegment,
    ) -> TierResult {
        for (name, size) in remote_segment.objects(&self.prefix) {
            if bucket.size_of(&name).await? != Some(size) {
                self.request_listing();
                return Err(TierError::Vanished(name));
            }
        }
        Ok(())
    }

    fn base_of(&self, manifest: &Manifest) -> Option<String> {
        manifest.base.as_ref().map(|base| format!("{}/{}", self.prefix, base.name))
    }

    /// The remote segments that the last listing has not shown whole, each with the object that it lacked.
    pub fn missing(&self) -> impl Iterator<Item = (&RemoteSegment, &String)> {
        self.wanted
            .remote_segments
            .iter()
            .filter_map(|remote_segment| {
                let name = self.missing.get(&remote_segment.version)?;
                Some((remote_segment, name))
            })
            // This ends the search after the last one, and immediately if none is missing.
            .take(self.missing.len())
    }

    /// Updates [`Fence::missing`], and returns the listing.
    pub async fn find_missing(&mut self, bucket: &impl Bucket) -> TierResult<Sizes> {
        let listed = list_remote_segments(bucket, &self.prefix).await?;
        // A wrong bucket would lack everything.
        bucket.check().await?;

        let missing = |remote_segment: &RemoteSegment| {
            let name = remote_segment.missing_object(&self.prefix, &listed)?;
            Some((remote_segment.version, name))
        };
        self.missing = self.wanted.remote_segments.iter().filter_map(missing).collect();
        Ok(listed)
    }

    /// Looks for missing objects and for orphans, if there is a reason to. Missing objects are one, because
    /// they may come back.
    pub async fn compare_with_listing(&mut self, bucket: &impl Bucket, local_start: Offset) -> TierResult {
        if !self.is_committed() || (!self.needs_listing && self.missing.is_empty()) {
            return Ok(());
        }

        let listed = self.find_missing(bucket).await?;
        self.needs_listing = false;
        if self.base_of(&self.wanted).is_some_and(|base| !listed.contains_key(&base)) {
            self.retire_base();
        }

        // Otherwise unlisted objects may have the missing records.
        if self.missing.is_empty() && plan::first_gap(&self.wanted, local_start).is_none() {
            self.discard_orphans(listed);
        }
        Ok(())
    }

    /// The versions of the bases and remote segments that a manifest or an upload needs.
    fn needed_versions(&self) -> BTreeSet<Version> {
        let bases = self.base_of(&self.wanted).into_iter().chain(self.earlier_base.clone());
        let mut needed: BTreeSet<Version> =
            bases.filter_map(|name| Version::of_remote_segment(&name)).collect();
        needed.extend(self.wanted.remote_segments.iter().map(|remote_segment| remote_segment.version));
        needed.extend(self.uploading);
        needed
    }

    fn discard_orphans(&mut self, listed: Sizes) {
        let needed = self.needed_versions();
        for name in listed.into_keys() {
            if let Some(version) = Version::of_remote_segment(&name)
                && !needed.contains(&version)
                && self.wanted.keeps_unlisted_before.is_none_or(|kept| version > kept)
                && (self.may_delete(version) || mutated(Mutation::R3LaterTerm))
            {
                self.garbage.push(name);
            }
        }

        self.garbage.sort_unstable();
        self.garbage.dedup();
    }
}
