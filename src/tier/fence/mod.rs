//! How a leader changes the manifest of a partition, although an earlier leader may still run. This module
//! does I/O only through its [`Bucket`].
//!
//! Conditional writes are not dependable: some stores ignore the condition. The fence only needs a listing
//! that shows finished writes.
//!
//! 1. A new leader writes an empty *claim*, lists the manifests, and commits the highest one under its own
//!    [`Term`].
//! 2. To *commit*, a leader writes a manifest and lists again. Unless it finds a higher term, the manifest is
//!    *confirmed*.
//! 3. After a failure it commits under a new name, so a write that the store applies late replaces nothing.
//!
//! So either the old leader sees the claim, or the new one sees the old one's manifest.

mod evidence;
mod garbage;
mod listing;
mod read;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use ketcd_base::types::Offset;
use ketcd_base::types::mutation::{Mutation, mutated};
use ketcd_log::Permit;
use ketcd_log::format::leader_epochs::Epochs;
use rangemap::RangeMap;

pub use self::evidence::Expected;
use self::garbage::Garbage;
pub(super) use self::read::remote_segment_before;
use self::read::{CLAIM, manifest_name, manifests};
pub use self::read::{list_remote_segments, manifest_without_base, newest_manifest};
use super::error::{TierError, TierResult};
use super::manifest::{Base, Manifest, Object, RemoteSegment, Term, Version};
use super::store::Bucket;

/// The last claims stay. The listing of a folder is not atomic: it can miss both an object that is deleted
/// meanwhile and its successor.
const CLAIMS_KEPT: usize = 8;

/// How much a manifest lists itself, and how many manifests stay. The simulation has lower limits.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// With more remote segments after its base, a manifest gets a new one: see [`Manifest::base`].
    pub recent_remote_segments: usize,
    /// So many of the last manifests stay, because a tool that copies the bucket reads an object long after
    /// it has listed it.
    pub manifests: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self { recent_remote_segments: 100, manifests: 100 }
    }
}

/// One leader's changes of a partition's objects.
#[derive(Debug, Default)]
pub struct Fence {
    prefix: String,
    limits: Limits,
    /// The last version that was used.
    version: Version,
    /// `None` until the first commit.
    confirmed: Option<Arc<Manifest>>,
    confirmed_version: Version,
    /// What the next commit writes.
    wanted: Arc<Manifest>,
    /// The name of the base of earlier manifests.
    earlier_base: Option<String>,
    /// The name and the size of the last base that was read before an eviction.
    verified_base: Option<(String, u64)>,
    /// The remote segment whose upload has not ended.
    uploading: Option<Version>,
    /// Objects to delete when `wanted` is confirmed.
    garbage: Garbage,
    /// The last listing has shown more orphans than `garbage` takes at a time.
    has_more_orphans: bool,
    /// Objects may be missing, or left over from earlier leaders and failed uploads.
    needs_listing: bool,
    /// The offsets of the remote segments that the last listing or a later eviction has not found whole, with
    /// the object that they lacked. A remote segment is missing if this has its last offset.
    missing: RangeMap<Offset, Object>,
    /// The first offset of the first damaged copy that the last listing has left in the bucket. When
    /// retention has passed its remote segment, the next listing finds the copy again and discards it.
    first_damaged: Option<Offset>,
    /// What a later leader has written.
    later: Option<Version>,
}

impl Fence {
    pub fn new(prefix: String, term: Term, limits: Limits) -> Self {
        let version = Version { term, number: CLAIM };
        Self { prefix, limits, version, needs_listing: true, ..Self::default() }
    }

    /// A fence for a restore. The leaders of the restored cluster have higher terms, because they begin a
    /// generation.
    pub(super) async fn after_last_leader(bucket: &impl Bucket, prefix: &str) -> TierResult<Self> {
        let last = manifests(bucket, prefix).await?.pop_last().unwrap_or_default().term;
        let term = Term { count: last.count.saturating_add(1), ..last };
        Ok(Self::new(prefix.to_owned(), term, Limits::default()))
    }

    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    /// The manifest that every later leader will continue.
    pub fn confirmed(&self) -> Option<&Arc<Manifest>> {
        let confirmed = self.confirmed.as_ref()?;
        if mutated(Mutation::R2Unconfirmed) {
            return Some(&self.wanted);
        }
        Some(confirmed)
    }

    /// The manifest with the changes since the last commit.
    pub const fn wanted(&self) -> &Arc<Manifest> {
        &self.wanted
    }

    fn is_committed(&self) -> bool {
        self.confirmed.as_ref().is_some_and(|confirmed| Arc::ptr_eq(confirmed, &self.wanted))
    }

    /// Fails once a commit has found a later leader. This one would only leave garbage from then on.
    pub fn check_not_replaced(&self) -> TierResult {
        match self.later {
            Some(later) => Err(TierError::Fenced(manifest_name(&self.prefix, later))),
            None => Ok(()),
        }
    }

    /// A version for the name of a new object.
    pub const fn next_version(&mut self) -> Version {
        self.version.number += 1;
        self.version
    }

    /// Fences all earlier leaders, and reads their manifest for the first commit. Returns whether there is
    /// one. If it is lost, [`Fence::wanted`] has what is left of it.
    pub async fn claim(&mut self, bucket: &impl Bucket) -> TierResult<bool> {
        if self.confirmed.is_some() {
            return Ok(true);
        }

        // What a failed attempt has given up may be listed again.
        self.wanted = Arc::default();
        self.earlier_base = None;
        self.garbage = Garbage::default();
        self.missing.clear();

        self.check_not_replaced()?;
        bucket.check().await?;
        if !mutated(Mutation::R2NoClaim) {
            let claim = Version { number: CLAIM, ..self.version };
            bucket.put(&manifest_name(&self.prefix, claim), Bytes::new()).await?;
        }

        let newest = newest_manifest(bucket, &self.prefix).await;
        if newest.as_ref().is_err_and(TierError::is_loss) {
            self.wanted = Arc::new(manifest_without_base(bucket, &self.prefix).await?.unwrap_or_default());
        }

        let Some(newest) = newest? else { return Ok(false) };
        self.wanted = Arc::new(newest);
        Ok(true)
    }

    /// The version of a new remote segment. Its objects are no orphans until [`Fence::add`] or
    /// [`Fence::abandon_upload`].
    pub const fn begin_upload(&mut self) -> Version {
        let version = self.next_version();
        self.uploading = Some(version);
        version
    }

    pub const fn abandon_upload(&mut self) {
        self.uploading = None;
        self.request_listing();
    }

    /// Adds an uploaded remote segment, whose records have these `epochs`, and whose last batch this
    /// checksum. It may replace a missing one.
    pub fn add(&mut self, remote_segment: RemoteSegment, epochs: &Epochs, last_crc: Option<u32>) {
        if remote_segment.end <= self.wanted.start {
            // Its records were deleted during the upload.
            return self.abandon_upload();
        }

        self.uploading = None;
        if remote_segment.end <= self.wanted.end {
            return self.replace(remote_segment);
        }

        let manifest = Arc::make_mut(&mut self.wanted);
        if manifest.remote_segments.is_empty() {
            manifest.start = manifest.start.max(remote_segment.start);
            manifest.epochs.clear();
        }
        for (epoch, start) in epochs.entries() {
            manifest.epochs.assign(*epoch, *start);
        }
        manifest.end = remote_segment.end;
        manifest.last_crc = last_crc;
        manifest.remote_segments.push(remote_segment);
    }

    /// Puts `remote_segment` in the place of a gap, or of the remote segment that has its first offset. If
    /// that one is longer, its rest is missing.
    pub(super) fn replace(&mut self, remote_segment: RemoteSegment) {
        let manifest = Arc::make_mut(&mut self.wanted);
        let before = manifest.remote_segments.partition_point(|old| old.end <= remote_segment.start);
        let mut replaced = manifest.remote_segments.range(0..before).to_list();
        let mut later = manifest.remote_segments_from(remote_segment.end);
        let next =
            later.next().map(|next| RemoteSegment { start: next.start.max(remote_segment.end), ..next });
        replaced.extend(std::iter::once(remote_segment).chain(next).chain(later));
        manifest.remote_segments = replaced;

        if remote_segment.start < remote_segment.end {
            self.missing.remove(remote_segment.start..remote_segment.end);
        }
        if manifest.end < remote_segment.end {
            manifest.end = remote_segment.end;
            manifest.last_crc = None;
        }
        if manifest.base.as_ref().is_some_and(|base| remote_segment.start < base.end) {
            self.retire_base();
        }
        self.request_listing();
    }

    /// Gives up the records before `start`.
    pub fn trim(&mut self, _: &Permit, start: Offset) {
        if start <= self.wanted.start {
            return;
        }

        let manifest = Arc::make_mut(&mut self.wanted);
        manifest.start = start;
        manifest.end = manifest.end.max(start);
        manifest.epochs.truncate_from_start(start.get());

        if let Some(Base { name: expired, .. }) = manifest.base.take_if(|base| base.end <= start) {
            self.garbage.names.push(format!("{}/{expired}", self.prefix));
            self.garbage.names.extend(self.earlier_base.take());
        }
        let deleted = manifest.remote_segments.partition_point(|remote_segment| remote_segment.end <= start);
        self.garbage.add(&self.prefix, manifest.remote_segments.take_first(deleted));
    }

    /// To be called when the partition goes on without a lost manifest.
    pub(super) fn keep_unlisted_remote_segments(&mut self) {
        Arc::make_mut(&mut self.wanted).keeps_unlisted_before = Some(self.version);
    }

    /// To be called if objects may be missing or left over: see [`Fence::compare_with_listing`].
    pub const fn request_listing(&mut self) {
        self.needs_listing = true;
    }

    /// Confirms the changes, if there are any.
    pub async fn commit(&mut self, bucket: &impl Bucket) -> TierResult {
        if self.is_committed() {
            return Ok(());
        }

        self.check_not_replaced()?;
        // Nothing is written into a wrong bucket.
        bucket.check().await?;
        if self.is_base_due(bucket) {
            self.write_base(bucket).await?;
        }

        let version = self.next_version();
        let name = manifest_name(&self.prefix, version);
        bucket.put(&name, self.wanted.encode().into()).await?;

        let versions = manifests(bucket, &self.prefix).await?;
        if !mutated(Mutation::R2NoFence) {
            self.later = versions.last().copied().filter(|last| *last > version);
        }
        self.check_not_replaced()?;
        if !versions.contains(&version) {
            return Err(TierError::Store(format!(
                "the object store does not list {name} after it was written"
            )));
        }
        // A folder may have been unmounted in between.
        bucket.check().await?;

        if !versions.contains(&self.confirmed_version) {
            self.request_listing();
        }
        self.confirmed = Some(Arc::clone(&self.wanted));
        self.confirmed_version = version;
        self.discard_old_manifests(&versions);
        Ok(())
    }

    /// Partitions that were created together need their bases at the same time. A later commit can write the
    /// base as well, so a commit waits for other partitions only if its manifest would be far too long.
    fn is_base_due(&self, bucket: &impl Bucket) -> bool {
        let recent = self.wanted.recent_remote_segments().len();
        let limit = self.limits.recent_remote_segments;
        recent > 2 * limit || (recent > limit && bucket.can_save_at_once())
    }

    fn discard_old_manifests(&mut self, versions: &BTreeSet<Version>) {
        let newest_first = versions.iter().rev().copied();
        let claims = newest_first.clone().filter(|version| version.number == CLAIM).skip(CLAIMS_KEPT);
        let manifests = newest_first.filter(|version| version.number != CLAIM).skip(self.limits.manifests);

        self.garbage.names.retain(|name| Version::of_manifest(name).is_none());
        for old in claims.chain(manifests) {
            if self.may_delete(old) {
                self.garbage.names.push(manifest_name(&self.prefix, old));
            }
        }
    }

    /// Lists all remote segments in a new base. It lies among them, because it becomes garbage by the same
    /// rules.
    async fn write_base(&mut self, bucket: &impl Bucket) -> TierResult {
        let whole = Manifest { base: None, ..Manifest::clone(&self.wanted) };
        let name = format!("pieces/{:020}-{}.base", whole.end.get(), self.next_version());
        let written = bucket.save(&format!("{}/{name}", self.prefix), || whole.encode()).await;
        if let Err(error) = written {
            // The store may have the object although the call has failed.
            self.request_listing();
            return Err(error);
        }

        self.retire_base();
        Arc::make_mut(&mut self.wanted).base = Some(Base { end: whole.end, name });
        Ok(())
    }

    /// The next commit lists all remote segments itself, or in a new base. The present one stays for the
    /// earlier manifests.
    fn retire_base(&mut self) {
        if let Some(Base { name, .. }) = Arc::make_mut(&mut self.wanted).base.take() {
            self.garbage.names.extend(self.earlier_base.replace(format!("{}/{name}", self.prefix)));
        }
    }

    /// Whether an object that is not listed is garbage. One from before a restore may have come back after
    /// the restore has missed it (rule R7).
    fn may_delete(&self, version: Version) -> bool {
        version <= self.version && version.term.restore_generation == self.version.term.restore_generation
    }

    /// Whether [`Fence::delete_garbage`] has more than a few objects to delete.
    pub fn has_deletion_backlog(&self) -> bool {
        self.is_committed() && self.garbage.has_backlog()
    }

    /// Deletes some hundred of the objects that no leader needs any more (rule R3).
    pub async fn delete_garbage(&mut self, bucket: &impl Bucket) -> TierResult {
        if self.garbage.is_empty() {
            return Ok(());
        }
        if !self.is_committed() && !mutated(Mutation::R3Unconfirmed) {
            return Ok(());
        }

        // A repetition may come after another cluster has taken the bucket over.
        bucket.check().await?;
        self.garbage.delete_next(bucket, &self.prefix).await?;
        if self.garbage.is_empty() && std::mem::take(&mut self.has_more_orphans) {
            self.request_listing();
        }
        Ok(())
    }
}
