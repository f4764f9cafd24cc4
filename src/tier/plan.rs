//! Decides what the leader of a tiered partition copies, evicts from its disk, and deletes. This module does
//! no I/O.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use ketcd_base::types::mutation::{Mutation, mutated};
use ketcd_base::types::{LeaderEpoch, Millis, Offset};
use ketcd_config::{StoreConfig, TopicConfig};
use ketcd_log::{RemovalReason, SegmentSummary};
use ketcd_protocol::records::batch::BatchHeader;

use super::manifest::{Manifest, RemoteSegment};

/// The limit of the copy lag is at least so many rounds, so that a trickle of records does not make a remote
/// segment in each.
const COPY_LAG_ROUNDS_MIN: u32 = 20;

/// How long a record of a topic may wait to be copied.
pub fn copy_lag_max(store: &StoreConfig, topic: &TopicConfig) -> Duration {
    let local_retention =
        topic.local_retention_ms.map_or(Duration::MAX, |ms| Duration::from_millis(ms.unsigned_abs()));
    store.copy_lag_max.min(local_retention).max(store.task_interval.saturating_mul(COPY_LAG_ROUNDS_MIN))
}

/// When the leader has first seen the records that are not copied. Their timestamps do not tell: producers
/// may set any.
#[derive(Debug, Clone, Default)]
pub struct Arrivals {
    /// By the ends of the segments.
    first_seen_ms: BTreeMap<Offset, Millis>,
}

impl Arrivals {
    /// Only timestamps tell how long records have waited under earlier leaders, which have kept the limit.
    /// One in the future tells nothing.
    pub fn of_inherited(timestamp: Millis, now: Millis, lag_max: Duration) -> Millis {
        let earliest = now.saturating_sub(Millis::try_from(lag_max.as_millis()).unwrap_or(Millis::MAX));
        if (earliest..=now).contains(&timestamp) { timestamp } else { earliest }
    }

    /// Notes when the records of the `uncopied` segments, which begin at `start`, were first seen. Records
    /// that the last update did not cover count as having arrived `now`.
    pub fn update(&mut self, mut start: Offset, uncopied: &[SegmentSummary], now: Millis) {
        let earlier = std::mem::take(&mut self.first_seen_ms);
        for segment in uncopied {
            let seen_ms = earlier.range(start.advance(1)..).next().map_or(now, |(_, seen_ms)| *seen_ms);
            self.first_seen_ms.insert(segment.end, seen_ms);
            start = segment.end;
        }
    }

    pub fn oldest_ms(&self) -> Option<Millis> {
        self.first_seen_ms.values().next().copied()
    }
}

/// The local log, as far as decisions need it.
#[derive(Debug, Clone, Default)]
pub struct Local {
    pub start: Offset,
    pub last_stable_offset: Offset,
    pub high_watermark: Offset,
    /// The records after the manifest's end, by segment. So each offset counts once, wherever the replicas
    /// have rolled.
    pub uncopied: Vec<SegmentSummary>,
    /// The log has had no append since this time.
    pub idle_since_ms: Millis,
    pub arrivals: Arrivals,
}

impl Local {
    pub fn uncopied_bytes(&self) -> u64 {
        self.uncopied.iter().map(|segment| segment.size_bytes).sum()
    }
}

/// The state of a partition at the time `now`.
#[derive(Debug, Clone, Copy)]
pub struct Planner<'a> {
    pub manifest: &'a Manifest,
    pub local: &'a Local,
    pub config: &'a TopicConfig,
    pub now: Millis,
}

/// Records that retention removes together.
struct Extent {
    end: Offset,
    size_bytes: u64,
    ages_from: Millis,
}

impl Extent {
    const fn of_remote_segment(remote_segment: RemoteSegment) -> Self {
        Self {
            end: remote_segment.end,
            size_bytes: remote_segment.size_bytes,
            ages_from: remote_segment.ages_from(),
        }
    }

    const fn of_segment(segment: &SegmentSummary) -> Self {
        Self { end: segment.end, size_bytes: segment.size_bytes, ages_from: segment.last_written_ms }
    }
}

impl Planner<'_> {
    /// The first offset that `retention.ms` and `retention.bytes` keep, in either tier.
    pub fn retained_from(self) -> Offset {
        if !self.config.has_retention() {
            return self.manifest.start;
        }

        let excess = self.config.retention_bytes.map_or(0, |most| self.size_bytes().saturating_sub(most));
        let released = self.released(self.extents(), excess, self.config.retention_ms);
        released.unwrap_or(self.manifest.start)
    }

    /// The evidence for [`Planner::retained_from`].
    pub fn retention_reason(self) -> RemovalReason {
        let start = self.retained_from();
        let released = self.extents().take_while(|extent| extent.end <= start);
        let newest = released.filter(|extent| extent.size_bytes > 0).map(|extent| extent.ages_from).max();
        newest.map_or(RemovalReason::Unused, |newest| {
            RemovalReason::of_retention(self.config, self.now.saturating_sub(newest), self.size_bytes())
        })
    }

    fn extents(self) -> impl Iterator<Item = Extent> {
        let remote_segments = self.manifest.remote_segments.iter().map(Extent::of_remote_segment);
        remote_segments.chain(self.local.uncopied.iter().map(Extent::of_segment))
    }

    fn size_bytes(self) -> u64 {
        self.manifest.size_bytes() + self.local.uncopied_bytes()
    }

    /// The first offset that the local log keeps. The manifest must be confirmed (rule R2).
    pub fn local_from(self) -> Offset {
        // While copying is disabled, the bucket is on its way out.
        if self.config.remote_copy_disable {
            return self.local.start;
        }

        let remote_segments = self.manifest.remote_segments_from(self.local.start);
        let local_bytes = || remote_segments.clone().size_bytes() + self.local.uncopied_bytes();
        let excess = self.config.local_retention_bytes.map_or(0, |most| local_bytes().saturating_sub(most));
        let mut copied_end = self.local.start.max(self.manifest.start);
        // This log may have records that a gap in the bucket lacks.
        let without_gap =
            remote_segments.take_while(|it| it.start <= std::mem::replace(&mut copied_end, it.end));
        // A timestamp in the future must not keep records on the disk.
        let extents = without_gap.map(|remote_segment| {
            let extent = Extent::of_remote_segment(remote_segment);
            Extent { ages_from: extent.ages_from.min(remote_segment.uploaded_ms), ..extent }
        });
        let released = self.released(extents, excess, self.config.local_retention_ms);
        released.unwrap_or(self.local.start)
    }

    /// The end of the first `extents` that are too old, or fit into the `excess` of bytes
    /// (`UnifiedLog.deleteOldSegments`).
    fn released(
        self,
        extents: impl Iterator<Item = Extent>,
        mut excess: u64,
        age_max: Option<Millis>,
    ) -> Option<Offset> {
        let released = extents.take_while(|extent| {
            let is_surplus = excess >= extent.size_bytes;
            excess = excess.saturating_sub(extent.size_bytes);
            let is_old = age_max.is_some_and(|most| self.now.saturating_sub(extent.ages_from) > most);
            (is_surplus || is_old) && extent.end <= self.local.high_watermark
        });
        released.last().map(|extent| extent.end)
    }

    /// Whether the active segment is sealed now. Otherwise the records of a quiet partition would wait for
    /// days.
    pub fn should_roll(self, store: &StoreConfig) -> bool {
        // While earlier segments wait, another one would only be small.
        let [active] = self.local.uncopied.as_slice() else { return false };
        if active.is_sealed || self.config.remote_copy_disable {
            return false;
        }

        let idle_max = self.config.local_retention_ms.unwrap_or(Millis::MAX).min(self.config.segment_ms);
        let idle_ms = self.now.saturating_sub(active.last_written_ms.min(self.local.idle_since_ms));

        idle_ms > idle_max || self.is_copy_due(store) || self.config.local_retention_bytes == Some(0)
    }

    /// Whether the oldest record that is not copied can wait no longer.
    fn is_copy_due(self, store: &StoreConfig) -> bool {
        // It may have come a round before it was seen, and the next round would be too late.
        let lag_max = copy_lag_max(store, self.config).saturating_sub(store.task_interval.saturating_mul(2));
        age(self.local.arrivals.oldest_ms().unwrap_or(self.now), self.now) >= lag_max
    }

    /// The offsets of the next remote segment: one of the `missing` that the log still has, or the rest of a
    /// sealed segment. Its records are committed, and their transactions decided (rule R1).
    pub fn next_remote_segment(
        self,
        store: &StoreConfig,
        missing: impl Iterator<Item = RemoteSegment>,
    ) -> Option<Range<Offset>> {
        let again = missing
            .map(|remote_segment| self.manifest.offsets_of(&remote_segment))
            .find(|offsets| offsets.start >= self.local.start);
        let next = again.or_else(|| self.rest_of_sealed_segment(store))?;

        let is_stable = next.end <= self.local.last_stable_offset || mutated(Mutation::R1Unstable);
        (is_stable && !next.is_empty() && !self.config.remote_copy_disable).then_some(next)
    }

    fn rest_of_sealed_segment(self, store: &StoreConfig) -> Option<Range<Offset>> {
        let sealed = self.local.uncopied.first().filter(|first| first.is_sealed)?;
        // Its last records may wait for followers whose disks are full of the earlier ones.
        let end =
            if self.is_copy_due(store) { sealed.end.min(self.local.last_stable_offset) } else { sealed.end };
        Some(self.manifest.end.max(self.local.start)..end)
    }
}

/// The time since `since_ms`; zero if that is in the future.
pub fn age(since_ms: Millis, now: Millis) -> Duration {
    Duration::from_millis(now.saturating_sub(since_ms).max(0).unsigned_abs())
}

/// The first offset of a partition in either tier. `None` if only the missing manifest could tell (rule R4).
pub fn start(manifest: Option<&Manifest>, local_start: Offset) -> Option<Offset> {
    match manifest {
        Some(manifest) if manifest.remote_segments.is_empty() => Some(local_start),
        Some(manifest) => Some(manifest.start.min(local_start)),
        None => (local_start == Offset::ZERO || mutated(Mutation::R4UnknownIsDeleted)).then_some(local_start),
    }
}

/// The ranges of offsets after the manifest's start that neither it nor the log has.
pub fn gaps(manifest: &Manifest, local_start: Offset) -> impl Iterator<Item = Range<Offset>> {
    let covered = manifest.remote_segments.iter().covered_offsets();
    let mut end = manifest.start;
    covered
        .chain(std::iter::once(local_start..local_start))
        .map(move |next| std::mem::replace(&mut end, next.end)..next.start.min(local_start))
        .filter(|gap| !gap.is_empty())
}

/// The offsets that neither tier has, although earlier ones are kept.
pub fn first_gap(manifest: &Manifest, local_start: Offset) -> Option<Range<Offset>> {
    if manifest.remote_segments.is_empty() { None } else { gaps(manifest, local_start).next() }
}

/// Where the two tiers of a leader meet. During an outage of the store, retention can open a gap between
/// them.
#[derive(Debug, Clone, Copy)]
pub struct Progress {
    /// The end of the confirmed manifest.
    pub confirmed_end: Offset,
    /// The partition's start. All earlier records are deleted for clients, in both tiers.
    pub start: Offset,
}

impl Progress {
    /// Where the log may begin, if the metadata has this `expired_end`. The next leader takes any other gap
    /// for a lost manifest (rule R7).
    pub fn allowed_start(self, expired_end: Offset) -> Offset {
        self.start.min(self.confirmed_end.max(expired_end))
    }
}

/// How a leader's log relates to the bucket (rule R6).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Comparison {
    /// It has the same history, up to the manifest's end.
    Continues,
    /// It ends earlier, and the manifest shows no other history.
    Behind,
    /// It may have records that the bucket lacks, at offsets that the bucket has used.
    Diverges,
}

/// Compares a log with these `offsets` and the manifest, by the last record that both have: its epoch, and
/// its `batch` in the log. For `is_restored` see [`Expected`](super::fence::Expected).
pub fn compare(
    manifest: &Manifest,
    offsets: Range<Offset>,
    batch: Option<BatchHeader>,
    is_restored: bool,
    epoch_of: impl Fn(Offset) -> Option<LeaderEpoch>,
) -> Comparison {
    // Epochs do not show a log that went back together with the metadata, because it uses them again.
    let begins_later = !manifest.remote_segments.is_empty() && manifest.end < offsets.start;
    if batch.is_some_and(|batch| manifest.lacks(&batch)) || (is_restored && begins_later) {
        return Comparison::Diverges;
    }

    let last = Offset::new(offsets.end.min(manifest.end).get() - 1).filter(|last| offsets.contains(last));
    let epochs = last.and_then(|last| epoch_of(last).zip(manifest.epoch_of(last)));
    match epochs {
        Some((local, remote)) if local != remote && !mutated(Mutation::R6AnyEpoch) => Comparison::Diverges,
        _ if offsets.end < manifest.end && !mutated(Mutation::R6ShortLog) => Comparison::Behind,
        _ => Comparison::Continues,
    }
}
