//! Compares a listing of a partition's objects with its manifest, one object at a time. The objects may come
//! in any order, and the listing is never in memory as a whole.

use std::ops::{ControlFlow, Range};

use ketcd_base::types::Offset;
use rangemap::RangeMap;

use super::garbage::NAMED_MAX;
use crate::error::TierResult;
use crate::manifest::{DAMAGED_SUFFIX, Manifest, Object, RemoteSegment, RemoteSegments, Version};
use crate::store::Bucket;

/// What a complete listing has shown. A listing that fails gives no findings at all (rule R7).
#[derive(Default)]
pub(super) struct Findings {
    /// The offsets of the remote segments that lack an object, or have it with another size.
    pub missing: RangeMap<Offset, Object>,
    pub has_base: bool,
    /// At most [`NAMED_MAX`] objects that the manifest does not need, and that may be deleted.
    pub orphans: Vec<String>,
    pub has_more_orphans: bool,
    /// The first offset of the first damaged copy that has not expired.
    pub first_damaged: Option<Offset>,
}

struct Comparison<'a> {
    prefix: &'a str,
    remote_segments: &'a RemoteSegments,
    /// For each remote segment, whether the listing has shown its `.log` and its `.meta`.
    seen: Vec<(bool, bool)>,
    /// The sorted versions of the remote segments. They are collected only if an object may be an orphan.
    versions: Option<Vec<Version>>,
    findings: Findings,
}

/// Lists the objects of the partition at `prefix`. An object is an orphan if no remote segment has its
/// version, and `may_discard` holds for that version. A damaged copy is an orphan when it has expired, unless
/// the manifest keeps its version.
pub(super) async fn compare(
    bucket: &impl Bucket,
    prefix: &str,
    manifest: &Manifest,
    base: Option<String>,
    may_discard: impl Fn(Version) -> bool,
) -> TierResult<Findings> {
    let remote_segments = &manifest.remote_segments;
    let seen = vec![(false, false); remote_segments.len()];
    let mut comparison =
        Comparison { prefix, remote_segments, seen, versions: None, findings: Findings::default() };

    let visit = |name: String, size| {
        if base.as_ref() == Some(&name) {
            comparison.findings.has_base = true;
        } else if name.ends_with(DAMAGED_SUFFIX) {
            comparison.findings.note_damaged_copy(name, manifest);
        } else if !comparison.note_if_listed(&name, size)
            && let Some(version) = Version::of_remote_segment(&name)
            && may_discard(version)
        {
            comparison.note_if_orphan(name, version);
        }
        ControlFlow::Continue(())
    };
    bucket.scan(&super::read::remote_segments_folder(prefix), visit).await?;
    Ok(comparison.finish())
}

impl Findings {
    fn add_orphan(&mut self, name: String) {
        if self.orphans.len() < NAMED_MAX {
            self.orphans.push(name);
        } else {
            self.has_more_orphans = true;
        }
    }

    fn note_damaged_copy(&mut self, name: String, manifest: &Manifest) {
        let version = name.strip_suffix(DAMAGED_SUFFIX).and_then(Version::of_remote_segment);
        let Some((version, start)) = version.zip(RemoteSegment::start_in_name(&name)) else { return };

        if !manifest.has_dropped(start) {
            self.first_damaged = Some(self.first_damaged.map_or(start, |first| first.min(start)));
        } else if !manifest.keeps_unlisted(version) {
            self.add_orphan(name);
        }
    }
}

impl Comparison<'_> {
    /// Returns whether the manifest lists an object with this name.
    fn note_if_listed(&mut self, name: &str, size: u64) -> bool {
        let Some(start) = RemoteSegment::start_in_name(name) else { return false };
        let index = self.remote_segments.partition_point(|remote_segment| remote_segment.end <= start);
        let Some((remote_segment, (has_log, has_meta))) =
            self.remote_segments.iter().nth(index).zip(self.seen.get_mut(index))
        else {
            return false;
        };

        let (object, is_intact) =
            if name.ends_with(".log") { (Object::Log, has_log) } else { (Object::Meta, has_meta) };
        let is_listed = remote_segment.name_of(object, self.prefix) == name;
        if is_listed {
            *is_intact = size == remote_segment.size_of(object);
        }
        is_listed
    }

    /// A remote segment whose first records were replaced has another first offset than its objects, so the
    /// version decides and not the name.
    fn note_if_orphan(&mut self, name: String, version: Version) {
        let versions = self.versions.get_or_insert_with(|| {
            let mut versions = Vec::from_iter(self.remote_segments.iter().map(|it| it.version));
            versions.sort_unstable();
            versions
        });
        if versions.binary_search(&version).is_err() {
            self.findings.add_orphan(name);
        }
    }

    fn finish(mut self) -> Findings {
        for (remote_segment, seen) in self.remote_segments.iter().zip(self.seen) {
            let lacking = match seen {
                (false, _) => Object::Log,
                (true, false) => Object::Meta,
                (true, true) => continue,
            };
            self.findings.missing.extend(entry(&remote_segment, lacking));
        }
        self.findings
    }
}

/// The entry of [`Findings::missing`] for a remote segment. `None` if it has no offsets.
pub(super) fn entry(remote_segment: &RemoteSegment, lacking: Object) -> Option<(Range<Offset>, Object)> {
    (remote_segment.start < remote_segment.end).then_some((remote_segment.start..remote_segment.end, lacking))
}
