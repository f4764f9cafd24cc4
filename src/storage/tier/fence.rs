//! How a leader changes the manifest of a partition, although an earlier leader may still run. No I/O but that of its [`Bucket`].
//!
//! Conditional writes are not dependable: some stores ignore the condition. The fence only needs a listing that shows finished writes.
//!
//! 1. A new leader writes an empty *claim*, lists the manifests, and commits the highest one under its own [`Term`].
//! 2. To *commit*, a leader writes a manifest and lists again. Unless it finds a higher term, the manifest is *confirmed*.
//! 3. After a failure it commits under a new name, so a write that the store applies late replaces nothing.
//!
//! So either the old leader sees the claim, or the new one sees the old one's manifest.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use super::error::{TierError, TierResult};
use super::manifest::{Manifest, Piece, Term, Version};
use super::store::Bucket;
use crate::log::Permit;
use crate::log::format::leader_epochs::Epochs;
use crate::types::Offset;
use crate::types::mutation::{Mutation, mutated};

/// The number of a claim.
const CLAIM: u64 = 0;
/// The last claims stay. The listing of a folder is not atomic: it can miss both an object that is deleted meanwhile and its successor.
const CLAIMS_KEPT: usize = 8;
/// How often a manifest is looked for that a leader replaces meanwhile.
const READ_ATTEMPTS: usize = 4;

/// One leader's changes of a partition's objects.
#[derive(Debug, Default)]
pub struct Fence {
    prefix: String,
    /// With more pieces after its base, a manifest gets a new one.
    recent_max: usize,
    /// The last one that was used.
    version: Version,
    /// `None` until the first commit.
    confirmed: Option<Arc<Manifest>>,
    /// What the next commit writes.
    wanted: Arc<Manifest>,
    /// Objects to delete when `wanted` is confirmed.
    garbage: Vec<String>,
    /// Earlier leaders or failed uploads may have left objects that only a listing shows.
    may_have_orphans: bool,
    /// What a later leader has written.
    later: Option<Version>,
}

impl Fence {
    pub fn new(prefix: String, term: Term, recent_max: usize) -> Self {
        let version = Version { term, number: CLAIM };
        Self { prefix, recent_max, version, may_have_orphans: true, ..Self::default() }
    }

    /// The manifest that every later leader will continue.
    pub fn confirmed(&self) -> Option<&Arc<Manifest>> {
        self.confirmed.as_ref().map(|it| if mutated(Mutation::R2Unconfirmed) { &self.wanted } else { it })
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
        self.later.map_or(Ok(()), |later| Err(TierError::Fenced(manifest_name(&self.prefix, later))))
    }

    /// A version for the name of a new object.
    pub const fn next_version(&mut self) -> Version {
        self.version.number += 1;
        self.version
    }

    /// Fences all earlier leaders, and reads their manifest for the first commit. Returns whether there is one.
    pub async fn claim(&mut self, bucket: &impl Bucket) -> TierResult<bool> {
        self.check_not_replaced()?;
        bucket.check().await?;
        if !mutated(Mutation::R2NoClaim) {
            let claim = Version { number: CLAIM, ..self.version };
            bucket.put(&manifest_name(&self.prefix, claim), Bytes::new()).await?;
        }
        let newest = newest_manifest(bucket, &self.prefix).await?.map(Arc::new);
        // What a failed attempt has given up may be listed again.
        (self.wanted, self.garbage) = (newest.clone().unwrap_or_default(), Vec::new());
        Ok(newest.is_some())
    }

    /// Adds an uploaded piece, whose records have these `epochs`, and whose last batch this checksum.
    pub fn add(&mut self, piece: Piece, epochs: &Epochs, last_crc: Option<u32>) {
        if piece.end <= self.wanted.end {
            // Its records were deleted during the upload.
            return self.note_orphans();
        }
        let manifest = Arc::make_mut(&mut self.wanted);
        if manifest.pieces.is_empty() {
            manifest.start = manifest.start.max(piece.start);
            manifest.epochs.clear();
        }
        for (epoch, start) in epochs.entries() {
            manifest.epochs.assign(*epoch, *start);
        }
        (manifest.end, manifest.last_crc) = (piece.end, last_crc);
        manifest.pieces.push(piece);
    }

    /// Gives up the records before `start`.
    pub fn trim(&mut self, _: &Permit, start: Offset) {
        if start <= self.wanted.start {
            return;
        }
        let manifest = Arc::make_mut(&mut self.wanted);
        (manifest.start, manifest.end) = (start, manifest.end.max(start));
        manifest.epochs.truncate_from_start(start.get());
        let expired = manifest.base.take_if(|(end, _)| *end <= start);
        self.garbage.extend(expired.map(|(_, name)| format!("{}/{name}", self.prefix)));
        for piece in manifest.pieces.extract_if(.., |piece| piece.end <= start) {
            self.garbage.extend([piece.log_name(&self.prefix), piece.meta_name(&self.prefix)]);
        }
    }

    /// To be called after an upload has failed.
    pub const fn note_orphans(&mut self) {
        self.may_have_orphans = true;
    }

    /// To be called while the manifest has a gap: unlisted objects may have the missing records (rule R7).
    pub const fn keep_orphans(&mut self) {
        self.may_have_orphans = false;
    }

    /// Confirms the changes, if there are any.
    pub async fn commit(&mut self, bucket: &impl Bucket) -> TierResult {
        if self.is_committed() {
            return Ok(());
        }
        self.check_not_replaced()?;
        // Nothing is written into a wrong bucket.
        bucket.check().await?;
        if self.wanted.recent_pieces().len() > self.recent_max {
            self.write_base(bucket).await?;
        }
        let version = self.next_version();
        let name = manifest_name(&self.prefix, version);
        bucket.put(&name, self.wanted.encode().into()).await?;
        let mut versions = manifests(bucket, &self.prefix).await?;
        self.later = versions.last().copied().filter(|last| *last > version && !mutated(Mutation::R2NoFence));
        self.check_not_replaced()?;
        if !versions.contains(&version) {
            return Err(TierError::Store(format!("the store does not list {name} after it was written")));
        }
        // A folder may have been unmounted in between.
        bucket.check().await?;
        self.confirmed = Some(Arc::clone(&self.wanted));
        let claims = versions.iter().rev().filter(|other| other.number == CLAIM);
        let kept: Vec<Version> = claims.take(CLAIMS_KEPT).copied().collect();
        versions.retain(|other| *other != version && self.may_delete(*other) && !kept.contains(other));
        self.garbage.retain(|name| Version::of_manifest(name).is_none());
        self.garbage.extend(versions.into_iter().map(|older| manifest_name(&self.prefix, older)));
        Ok(())
    }

    /// Lists all pieces in a new base. It lies among them, because it becomes garbage by the same rules.
    async fn write_base(&mut self, bucket: &impl Bucket) -> TierResult {
        let whole = Manifest { base: None, ..Manifest::clone(&self.wanted) };
        let name = format!("pieces/{:020}-{}.base", whole.end.get(), self.next_version());
        let written = bucket.put(&format!("{}/{name}", self.prefix), whole.encode().into()).await;
        written.inspect_err(|_| self.note_orphans())?;
        let earlier = Arc::make_mut(&mut self.wanted).base.replace((whole.end, name));
        self.garbage.extend(earlier.map(|(_, name)| format!("{}/{name}", self.prefix)));
        Ok(())
    }

    /// Whether an object that is not listed is garbage. One from before a restore may have come back after the restore has missed it (rule R7).
    fn may_delete(&self, version: Version) -> bool {
        version <= self.version && version.term.restore_generation == self.version.term.restore_generation
    }

    /// Deletes the objects that no leader needs any more (rule R3). No upload of this leader may be in progress.
    pub async fn delete_garbage(&mut self, bucket: &impl Bucket) -> TierResult {
        if !self.is_committed() && !mutated(Mutation::R3Unconfirmed) {
            return Ok(());
        }
        if self.may_have_orphans {
            let base = self.wanted.base.as_ref().and_then(|(_, name)| Version::of_piece(name));
            let listed: BTreeSet<_> = self.wanted.pieces.iter().map(|it| it.version).chain(base).collect();
            let is_orphan = |version: Version| {
                !listed.contains(&version) && (self.may_delete(version) || mutated(Mutation::R3LaterTerm))
            };
            let mut names = bucket.list(&format!("{}/pieces", self.prefix)).await?;
            names.retain(|name| Version::of_piece(name).is_some_and(is_orphan));
            self.garbage.extend(names);
            self.may_have_orphans = false;
        }
        if !self.garbage.is_empty() {
            bucket.delete(self.garbage.clone()).await?;
            self.garbage = Vec::new();
        }
        Ok(())
    }
}

fn manifest_name(prefix: &str, version: Version) -> String {
    format!("{prefix}/manifests/{version}")
}

/// The manifests and claims of a partition.
async fn manifests(bucket: &impl Bucket, prefix: &str) -> TierResult<BTreeSet<Version>> {
    let names = bucket.list(&format!("{prefix}/manifests")).await?;
    Ok(names.iter().filter_map(|name| Version::of_manifest(name)).collect())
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

async fn read_newest(bucket: &impl Bucket, prefix: &str) -> TierResult<Option<Manifest>> {
    let newest = manifests(bucket, prefix).await?.into_iter().rfind(|version| version.number != CLAIM);
    let Some(newest) = newest else {
        // A leader commits before its first upload. Taken for an empty tier, these pieces would be deleted as orphans (rule R7).
        let pieces = bucket.list(&format!("{prefix}/pieces")).await?;
        let is_new = pieces.is_empty() || mutated(Mutation::R7AbsentIsEmpty);
        return if is_new { Ok(None) } else { Err(TierError::NoManifest(prefix.to_owned())) };
    };
    let mut manifest = read(bucket, manifest_name(prefix, newest)).await?;
    if let Some((_, name)) = &manifest.base {
        let base = read(bucket, format!("{prefix}/{name}")).await?;
        manifest.pieces.splice(..0, base.pieces_from(manifest.start).iter().copied());
    }
    Ok(Some(manifest))
}

async fn read(bucket: &impl Bucket, name: String) -> TierResult<Manifest> {
    Manifest::decode(&bucket.get(&name).await?).ok_or(TierError::Damaged(name))
}
