//! Computes which part of a log may be cleaned, and whether it is due (Kafka's `LogCleanerManager`,
//! `LogToClean`; KIP-58, KIP-354).
//!
//! Pure functions.

use ketcd_base::types::Millis;
use ketcd_config::TopicConfig;

use super::space::ROLLED_BYTES_MIN;

/// The active segment of a log that a coordinator replays is rolled at this size, whatever `segment.bytes`
/// says. That setting cannot simply be lowered, because it also limits the size of a group's record.
pub const REPLAYED_SEGMENT_BYTES: u32 = 4 << 20;

/// The properties of a segment that the decision needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SegmentInfo {
    pub base_offset: i64,
    pub size_bytes: u64,
    /// Largest timestamp; only used with `min.compaction.lag.ms`.
    pub largest_timestamp: Millis,
    /// The time from which `max.compaction.lag.ms` counts, if the segment is dirty and the topic has that
    /// lag.
    pub first_timestamp: Option<Millis>,
}

/// The properties of a log that the decision needs. They are known without opening the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogInfo {
    pub log_start: i64,
    pub log_end: i64,
    /// Records from here on are not committed or not decided: high watermark or last stable offset.
    pub stable_end: i64,
    /// The offset in `cleaner-offset-checkpoint`.
    pub checkpoint: Option<i64>,
    /// When the first tombstone of the clean part expires. It is only used with `max.compaction.lag.ms`.
    pub next_horizon: Millis,
    pub active_base: i64,
    pub active_bytes: u32,
    /// Whether a coordinator reads the whole log when it takes the partition over.
    pub is_replayed: bool,
    pub is_disk_full: bool,
}

/// The decision.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct CleaningPlan {
    /// The first offset that was never cleaned.
    pub first_dirty: i64,
    /// The first offset that must not be cleaned yet. It is the base offset of a segment, unless the disk is
    /// full.
    pub first_uncleanable: i64,
    /// Bytes before the dirty part.
    pub clean_bytes: u64,
    /// Bytes of the dirty part that may be cleaned.
    pub cleanable_bytes: u64,
    /// The dirty part is cleaned whatever `min.cleanable.dirty.ratio` says, because it has exceeded
    /// `max.compaction.lag.ms`, or cannot grow on a full disk.
    pub ignores_ratio: bool,
    pub is_disk_full: bool,
    /// A tombstone has been expired for `max.compaction.lag.ms`, so the log is cleaned even without a dirty
    /// part. The key of a tombstone may itself be the data that must be erased.
    pub has_overdue_tombstones: bool,
    /// The dirty part would be due for cleaning, but must wait until a transaction ends or the high watermark
    /// moves.
    pub is_blocked: bool,
    /// The active segment should be rolled now, so that its records can be cleaned.
    pub rolls: bool,
    /// The log should not wait for other logs: it has exceeded `max.compaction.lag.ms`, or is replayed.
    pub is_urgent: bool,
    /// The decision is valid until this time, unless the log changes.
    pub holds_until: Millis,
}

impl LogInfo {
    /// Whether the part that was clean has been truncated or deleted, so that everything needs cleaning.
    pub fn is_checkpoint_outside(&self) -> bool {
        self.checkpoint.is_some_and(|at| at < self.log_start || at > self.log_end)
    }

    /// Returns the first offset that was never cleaned.
    pub fn first_dirty(&self) -> i64 {
        if self.is_checkpoint_outside() {
            return self.log_start;
        }
        self.checkpoint.unwrap_or(self.log_start)
    }

    /// Whether a plan could find something to do. If not, a closed log can stay closed.
    pub fn may_be_due(&self, config: &TopicConfig) -> bool {
        let first_dirty = self.first_dirty();
        let may_roll = config.max_compaction_lag_ms < Millis::MAX || self.has_large_active_segment();
        self.next_horizon < Millis::MAX
            || self.active_base > first_dirty
            || (self.log_end > first_dirty && may_roll)
    }

    /// Whether the active segment is rolled for its size. On a full disk, it may be what has filled the disk,
    /// and no append will roll it.
    const fn has_large_active_segment(&self) -> bool {
        (self.is_disk_full && self.active_bytes >= ROLLED_BYTES_MIN)
            || (self.is_replayed && self.active_bytes >= REPLAYED_SEGMENT_BYTES)
    }
}

impl CleaningPlan {
    /// Plans the cleaning of a log with these `segments`, of which the last is active (Kafka's
    /// `cleanableOffsets`, `maxCompactionDelay` and `LogToClean`).
    pub fn of(info: &LogInfo, segments: &[SegmentInfo], config: &TopicConfig, now: Millis) -> Self {
        let plan = Self::up_to(info.stable_end, info, segments, config, now);
        let unhindered = Self::up_to(info.log_end, info, segments, config, now);
        Self { is_blocked: unhindered.is_dirty_enough(config) && !plan.is_dirty_enough(config), ..plan }
    }

    /// Plans a cleaning that leaves the records from `stable_end` on as they are.
    fn up_to(
        stable_end: i64,
        info: &LogInfo,
        segments: &[SegmentInfo],
        config: &TopicConfig,
        now: Millis,
    ) -> Self {
        let is_disk_full = info.is_disk_full;
        let first_dirty = info.first_dirty();
        let active_base = segments.last().map_or(0, |active| active.base_offset);
        let sealed = segments.split_last().map_or(&[][..], |(_, sealed)| sealed);
        let dirty = if active_base < first_dirty { &[] } else { from_floor(sealed, first_dirty) };

        let mut holds_until = Millis::MAX;
        let mut limit = stable_end.min(active_base);
        if config.min_compaction_lag_ms > 0 {
            let before = now.saturating_sub(config.min_compaction_lag_ms);
            if let Some(young) = dirty.iter().find(|segment| segment.largest_timestamp > before) {
                limit = limit.min(young.base_offset);
                holds_until = young.largest_timestamp.saturating_add(config.min_compaction_lag_ms);
            }
        }
        let limit = limit.max(first_dirty);
        // A follower with a full disk does not fetch, so its high watermark would never reach the end of the
        // segment.
        let may_split = is_disk_full && limit > first_dirty;
        let first_uncleanable = match from_floor(sealed, limit).first() {
            Some(_) if limit < active_base && may_split => limit,
            Some(segment) if limit < active_base => segment.base_offset,
            _ => active_base,
        };

        let first_timestamp = |segment: &SegmentInfo| segment.first_timestamp;
        let deadlines = [
            dirty.iter().filter_map(first_timestamp).min(),
            segments.last().and_then(first_timestamp),
            Some(info.next_horizon),
        ]
        .map(|since| since.map(|since| since.saturating_add(config.max_compaction_lag_ms.max(0))));
        let [has_overdue_records, is_active_overdue, has_overdue_tombstones] =
            deadlines.map(|at| at.is_some_and(|at| at < now));
        let is_overdue = has_overdue_records || has_overdue_tombstones;
        let holds_until =
            deadlines.into_iter().flatten().filter(|at| *at >= now).fold(holds_until, Millis::min);

        let sum = |segments: &[SegmentInfo]| segments.iter().map(|segment| segment.size_bytes).sum();
        let until = |segments: &[SegmentInfo], end: i64| {
            segments.partition_point(|segment| segment.base_offset < end)
        };
        let cleanable = from_floor(segments, first_dirty.min(first_uncleanable));
        let (cleanable, _) = cleanable.split_at(until(cleanable, first_uncleanable));
        let (clean, _) = segments.split_at(until(segments, first_dirty));
        Self {
            first_dirty,
            first_uncleanable,
            clean_bytes: sum(clean),
            cleanable_bytes: sum(cleanable),
            ignores_ratio: is_overdue || is_disk_full,
            is_disk_full,
            has_overdue_tombstones,
            is_blocked: false,
            rolls: is_active_overdue || info.has_large_active_segment(),
            is_urgent: is_overdue || is_active_overdue || info.is_replayed,
            holds_until,
        }
    }

    /// The fraction of bytes that may be cleaned.
    #[allow(clippy::cast_precision_loss, reason = "a ratio")]
    pub fn ratio(&self) -> f64 {
        let total = self.clean_bytes + self.cleanable_bytes;
        if total == 0 { 0.0 } else { self.cleanable_bytes as f64 / total as f64 }
    }

    /// Whether the sealed segments should be cleaned now.
    pub fn should_clean(&self, config: &TopicConfig) -> bool {
        self.has_overdue_tombstones || self.is_dirty_enough(config)
    }

    fn is_dirty_enough(&self, config: &TopicConfig) -> bool {
        self.cleanable_bytes > 0 && (self.ignores_ratio || self.ratio() > config.min_cleanable_dirty_ratio)
    }
}

/// Returns the segment that contains `offset`, and all later segments.
fn from_floor(segments: &[SegmentInfo], offset: i64) -> &[SegmentInfo] {
    let at = segments.partition_point(|segment| segment.base_offset <= offset).saturating_sub(1);
    segments.get(at..).expect("a search ends within the segments")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::config;

    const NOW: Millis = 1_000_000;

    fn segments() -> Vec<SegmentInfo> {
        (0..5)
            .map(|i| SegmentInfo {
                base_offset: i * 10,
                size_bytes: 100,
                largest_timestamp: NOW - 1000 + i * 100,
                first_timestamp: Some(NOW - 1050 + i * 100),
            })
            .collect()
    }

    fn info(stable_end: i64, checkpoint: Option<i64>) -> LogInfo {
        LogInfo {
            log_start: 0,
            log_end: 45,
            stable_end,
            checkpoint,
            next_horizon: Millis::MAX,
            active_base: 40,
            active_bytes: 100,
            is_replayed: false,
            is_disk_full: false,
        }
    }

    fn plan(stable_end: i64, checkpoint: Option<i64>, config: &TopicConfig) -> CleaningPlan {
        CleaningPlan::of(&info(stable_end, checkpoint), &segments(), config, NOW)
    }

    #[test]
    fn active_segment_and_uncommitted_records_are_not_cleaned() {
        let all = plan(45, None, &config());
        assert_eq!((all.first_dirty, all.first_uncleanable, all.cleanable_bytes), (0, 40, 400));
        let some = plan(25, None, &config());
        assert_eq!((some.first_uncleanable, some.cleanable_bytes), (20, 200), "whole segments only");
        let none = plan(5, None, &config());
        assert_eq!((none.first_uncleanable, none.cleanable_bytes), (0, 0));
        assert!(!none.should_clean(&config()));
    }

    #[test]
    fn log_is_blocked_if_only_its_undecided_records_keep_it_from_being_due() {
        let is_blocked = |stable_end, checkpoint| plan(stable_end, checkpoint, &config()).is_blocked;
        assert!(is_blocked(0, None) && is_blocked(10, Some(10)));
        assert!(is_blocked(25, Some(10)), "too little lies before the transaction");
        assert!(!is_blocked(25, None), "the part before the transaction is due");
        assert!(!is_blocked(30, Some(30)), "it would not be due without the transaction either");
        assert!(!is_blocked(42, None));
    }

    #[test]
    fn dirty_ratio_must_be_above_minimum() {
        let plan = plan(45, Some(20), &config());
        assert_eq!((plan.first_dirty, plan.clean_bytes, plan.cleanable_bytes), (20, 200, 200));
        assert!((plan.ratio() - 0.5).abs() < f64::EPSILON);
        assert!(!plan.should_clean(&config()), "Kafka requires more than the minimum");
        assert!(plan.should_clean(&TopicConfig { min_cleanable_dirty_ratio: 0.49, ..config() }));
    }

    #[test]
    fn young_records_are_not_cleaned_before_min_lag() {
        let config = TopicConfig { min_compaction_lag_ms: 850, ..config() };
        let plan = plan(45, None, &config);
        assert_eq!(plan.first_uncleanable, 20);
        assert_eq!(plan.holds_until, NOW - 1000 + 200 + 850);
    }

    #[test]
    fn records_beyond_max_lag_are_cleaned_with_any_ratio() {
        let config = TopicConfig { max_compaction_lag_ms: 900, min_cleanable_dirty_ratio: 1.0, ..config() };
        assert!(plan(45, None, &config).should_clean(&config));
        let later = plan(45, Some(20), &config);
        assert!(!later.is_urgent && !later.should_clean(&config));
        assert_eq!(later.holds_until, NOW - 850 + 900);
    }

    #[test]
    fn checkpoint_outside_of_log_is_ignored() {
        for (checkpoint, expected) in [(Some(46), 0), (Some(45), 45), (Some(0), 0)] {
            let info = info(45, checkpoint);
            assert_eq!(
                (info.first_dirty(), info.is_checkpoint_outside()),
                (expected, checkpoint == Some(46))
            );
        }
        assert_eq!(LogInfo { log_start: 5, ..info(45, Some(3)) }.first_dirty(), 5);
        let caught_up = plan(45, Some(45), &config());
        assert_eq!((caught_up.cleanable_bytes, caught_up.clean_bytes), (0, 500));
    }
}
