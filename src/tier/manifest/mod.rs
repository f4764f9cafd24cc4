//! The list of a partition's remote segments, and the names of its objects.
//!
//! Format: see [`checksum`]. The contents are one JSON object.

mod list;
mod packed;
#[cfg(test)]
mod tests;

use std::fmt;
use std::ops::Range;

use ketcd_base::types::{BrokerEpoch, LeaderEpoch, Millis, Offset, checksum};
use ketcd_log::format::leader_epochs::Epochs;
use ketcd_protocol::records::batch::BatchHeader;
use serde::{Deserialize, Serialize};

pub use self::list::{Iter, RemoteSegments};
use super::store::Sizes;

const TITLE: &str = "ketcd-manifest 1";
/// Follows the name of a remote segment's object in the name of its *damaged copy*, which is what was left of
/// that object when its unreadable records were given up. No manifest lists such a copy.
pub(super) const DAMAGED_SUFFIX: &str = ".damaged";

/// Orders the leaderships of a partition. The leader epoch alone does not: a restore may take it back, and a
/// single replica keeps it across restarts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Term {
    pub restore_generation: u32,
    pub leader_epoch: LeaderEpoch,
    pub broker_epoch: BrokerEpoch,
    /// Counts the leaderships of a process: a role can begin again within an epoch.
    pub count: u64,
}

/// The part of an object's name that no other object has.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Version {
    pub term: Term,
    pub number: u64,
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Term { restore_generation, leader_epoch, broker_epoch, count } = self.term;
        write!(f, "{restore_generation}.{leader_epoch}.{broker_epoch}.{count}-{}", self.number)
    }
}

impl From<Version> for String {
    fn from(version: Version) -> Self {
        version.to_string()
    }
}

impl TryFrom<String> for Version {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        Self::parse(&text).ok_or("a version is malformed")
    }
}

impl Version {
    fn parse(text: &str) -> Option<Self> {
        let (term, number) = text.split_once('-')?;
        let mut parts = term.splitn(4, '.');
        let term = Term {
            restore_generation: parts.next()?.parse().ok()?,
            leader_epoch: LeaderEpoch(parts.next()?.parse().ok()?),
            broker_epoch: BrokerEpoch(parts.next()?.parse().ok()?),
            count: parts.next()?.parse().ok()?,
        };
        Some(Self { term, number: number.parse().ok()? })
    }

    /// `None` if ketcd has not written this name.
    pub fn of_manifest(name: &str) -> Option<Self> {
        let (_folder, version) = name.rsplit_once('/')?;
        Self::parse(version)
    }

    /// `None` if ketcd has not written this name.
    pub(super) fn of_remote_segment(name: &str) -> Option<Self> {
        let stem = [".log", ".meta", ".base"].iter().find_map(|suffix| name.strip_suffix(suffix))?;
        let (_folder, file) = stem.rsplit_once('/')?;
        let (_offset, version) = file.split_once('-')?;
        Self::parse(version)
    }
}

/// The batches from the end of the remote segment before it to the end of a segment of the leader that copied
/// them, or of its committed part.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "RemoteSegmentRow", try_from = "RemoteSegmentRow")]
pub struct RemoteSegment {
    pub start: Offset,
    pub end: Offset,
    pub version: Version,
    pub size_bytes: u64,
    /// The size of its `.meta`.
    pub meta_bytes: usize,
    /// Negative if its records have no timestamps.
    pub largest_timestamp: Millis,
    pub uploaded_ms: Millis,
}

/// A remote segment without the names of its fields, which would double the size of a manifest.
type RemoteSegmentRow = (Offset, Offset, Version, u64, usize, Millis, Millis);

impl From<RemoteSegment> for RemoteSegmentRow {
    fn from(remote_segment: RemoteSegment) -> Self {
        let RemoteSegment { start, end, version, size_bytes, meta_bytes, largest_timestamp, uploaded_ms } =
            remote_segment;
        (start, end, version, size_bytes, meta_bytes, largest_timestamp, uploaded_ms)
    }
}

impl TryFrom<RemoteSegmentRow> for RemoteSegment {
    type Error = &'static str;

    fn try_from(row: RemoteSegmentRow) -> Result<Self, Self::Error> {
        let (start, end, version, size_bytes, meta_bytes, largest_timestamp, uploaded_ms) = row;
        if start.min(end) < Offset::ZERO {
            return Err("an offset is negative");
        }
        Ok(Self { start, end, version, size_bytes, meta_bytes, largest_timestamp, uploaded_ms })
    }
}

/// One of the two objects of a remote segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Object {
    Log,
    Meta,
}

impl RemoteSegment {
    /// Stands for the remote segments of a list that is lost. It has no objects, and as little size and age
    /// as possible, so retention keeps it longest.
    pub(super) fn unknown(offsets: Range<Offset>) -> Self {
        let Range { start, end } = offsets;
        Self { start, end, size_bytes: 1, largest_timestamp: Millis::MAX, ..Self::default() }
    }

    pub fn is_unknown(&self) -> bool {
        self.version == Version::default()
    }

    /// What the names of the remote segments that begin at `start` begin with. They sort by that offset.
    pub fn names_from(prefix: &str, start: Offset) -> String {
        format!("{prefix}/pieces/{:020}", start.get())
    }

    /// The offset in the name of an object. `None` if ketcd has not written this name.
    pub(super) fn start_in_name(name: &str) -> Option<Offset> {
        let (_folder, file) = name.rsplit_once('/')?;
        let (offset, _version) = file.split_once('-')?;
        Offset::new(offset.parse().ok()?)
    }

    /// The object with its batches.
    pub fn log_name(&self, prefix: &str) -> String {
        format!("{}-{}.log", Self::names_from(prefix, self.start), self.version)
    }

    pub fn meta_name(&self, prefix: &str) -> String {
        format!("{}-{}.meta", Self::names_from(prefix, self.start), self.version)
    }

    pub fn name_of(&self, object: Object, prefix: &str) -> String {
        match object {
            Object::Log => self.log_name(prefix),
            Object::Meta => self.meta_name(prefix),
        }
    }

    pub const fn size_of(&self, object: Object) -> u64 {
        match object {
            Object::Log => self.size_bytes,
            Object::Meta => self.meta_bytes as u64,
        }
    }

    /// The names and sizes of both of its objects.
    pub fn objects(&self, prefix: &str) -> [(String, u64); 2] {
        [Object::Log, Object::Meta].map(|object| (self.name_of(object, prefix), self.size_of(object)))
    }

    /// The name of one of its objects that a listing lacks, or shows with another size.
    pub fn missing_object(&self, prefix: &str, listed: &Sizes) -> Option<String> {
        let missing = self.objects(prefix).into_iter().find(|(name, size)| listed.get(name) != Some(size));
        missing.map(|(name, _)| name)
    }

    /// The time from which retention counts.
    pub(super) const fn ages_from(&self) -> Millis {
        if self.largest_timestamp < 0 { self.uploaded_ms } else { self.largest_timestamp }
    }
}

/// The checksum of a batch that is the same in all replicas: compaction has not changed it, and it does not
/// stand for lost offsets.
pub(super) fn fingerprint(batch: &BatchHeader) -> Option<u32> {
    let has_all_records = batch.record_count > batch.last_offset_delta;
    if has_all_records && batch.delete_horizon_ms().is_none() { Some(batch.crc) } else { None }
}

/// The object that lists the older remote segments. The stored manifest leaves those out, so that a commit
/// does not cost more with each one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "(Offset, String)", from = "(Offset, String)")]
pub struct Base {
    /// It lists those before this offset.
    pub end: Offset,
    /// Below the partition's folder.
    pub name: String,
}

impl From<Base> for (Offset, String) {
    fn from(base: Base) -> Self {
        (base.end, base.name)
    }
}

impl From<(Offset, String)> for Base {
    fn from(row: (Offset, String)) -> Self {
        let (end, name) = row;
        Self { end, name }
    }
}

/// What a partition has in the bucket.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// Earlier records are deleted. It may lie inside the first remote segment.
    pub start: Offset,
    /// Earlier records are copied or deleted.
    pub end: Offset,
    #[serde(rename = "pieces")]
    pub remote_segments: RemoteSegments,
    /// The leader epochs of their records.
    pub epochs: Epochs,
    /// The `fingerprint` of the last batch.
    pub last_crc: Option<u32>,
    pub base: Option<Base>,
    /// Remote segments with lower versions are no orphans: a manifest that was lost may have listed them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keeps_unlisted_before: Option<Version>,
}

impl Manifest {
    pub(super) fn encode(&self) -> Vec<u8> {
        let stored = Self {
            remote_segments: self.recent_remote_segments().to_list(),
            epochs: self.epochs.clone(),
            base: self.base.clone(),
            ..*self
        };
        checksum::add_to_json(TITLE, &stored)
    }

    pub(super) fn decode(object: &[u8]) -> Option<Self> {
        serde_json::from_slice(checksum::strip(TITLE, object)?).ok()
    }

    pub fn size_bytes(&self) -> u64 {
        self.remote_segments.iter().size_bytes()
    }

    /// The remote segments that have `offset` or later ones.
    pub fn remote_segments_from(&self, offset: Offset) -> Iter<'_> {
        let first = self.remote_segments.partition_point(|remote_segment| remote_segment.end <= offset);
        self.remote_segments.range(first..self.remote_segments.len())
    }

    /// The offsets of a remote segment that are not deleted.
    pub fn offsets_of(&self, remote_segment: &RemoteSegment) -> Range<Offset> {
        remote_segment.start.max(self.start)..remote_segment.end
    }

    /// Whether all records of the remote segment that began at `start` are deleted.
    pub(super) fn has_dropped(&self, start: Offset) -> bool {
        start < self.start && self.remote_segments.first().is_none_or(|first| start < first.start)
    }

    /// Whether a manifest that was lost may have listed the objects of this version.
    pub(super) fn keeps_unlisted(&self, version: Version) -> bool {
        self.keeps_unlisted_before.is_some_and(|kept| version <= kept)
    }

    /// The remote segments that the base does not list.
    pub(super) fn recent_remote_segments(&self) -> Iter<'_> {
        match &self.base {
            Some(base) => self.remote_segments_from(base.end),
            None => self.remote_segments.iter(),
        }
    }

    /// Whether a local `batch` that begins before the end is certainly not the one that was copied: it is
    /// newer than all of those, or differs from the last one.
    pub(super) fn lacks(&self, batch: &BatchHeader) -> bool {
        let Some(crc) = fingerprint(batch) else { return false };
        if self.remote_segments.is_empty() {
            return false;
        }

        if batch.next_offset() >= self.end.get() {
            return self.last_crc.is_some_and(|last| last != crc);
        }
        self.remote_segments.iter().largest_timestamp() < Some(batch.max_timestamp)
    }

    /// The leader epoch of a copied record.
    pub fn epoch_of(&self, offset: Offset) -> Option<LeaderEpoch> {
        if !(self.start..self.end).contains(&offset) {
            return None;
        }
        self.epochs.epoch_of(offset.get()).map(LeaderEpoch)
    }

    /// The offset of the last copied record, unless that is deleted.
    pub fn last_offset(&self) -> Option<Offset> {
        Offset::new(self.remote_segments.last()?.end.get() - 1)
    }
}
