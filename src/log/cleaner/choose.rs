//! Computes which part of a log may be cleaned, and whether it is due (Kafka's `LogCleanerManager`,
//! `LogToClean`; KIP-58, KIP-354).
//!
//! Pure functions.

use ketcd_base::types::Millis;
use ketcd_config::TopicConfig;

/// The properties of a segment that the decision needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SegmentInfo {
    pub base_offset: i64,
    pub size_bytes: u64,
    /// Largest timestamp; only used with `min.compaction.lag.ms`.
    pub largest_timestamp: Millis,
    /// Timestamp of the first batch, -1 if unknown; only used with `max.compaction.lag.ms`.
    pub first_timestamp: Millis,
}

/// The properties of a log that the decision needs.
#[derive(Debug, Clone, Copy)]
pub struct LogInfo<'a> {
    /// In order, the active one last.
    pub segments: &'a [SegmentInfo],
    pub log_start: i64,
    pub log_end: i64,
    /// Records from here on are not committed or not decided: high watermark or last stable offset.
    pub stable_end: i64,
    /// The offset in `cleaner-offset-checkpoint`.
    pub checkpoint: Option<i64>,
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
    /// `max.compaction.lag.ms` is exceeded.
    pub is_overdue: bool,
    /// The disk is full: the dirty part cannot grow to `min.cleanable.dirty.ratio`.
    pub is_disk_full: bool,
    /// The checkpoint is invalid and must be replaced by `first_dirty`.
    pub resets_checkpoint: bool,
    /// The decision is valid until this time, unless the log changes.
    pub holds_until: Millis,
}

/// The first offset that was never cleaned, and whether the checkpoint is outside of the log.
pub const fn first_dirty(checkpoint: Option<i64>, log_start: i64, log_end: i64) -> (i64, bool) {
    match checkpoint {
        // The part that was clean is truncated or deleted: everything needs cleaning.
        Some(at) if at < log_start || at > log_end => (log_start, true),
        Some(at) => (at, false),
        None => (log_start, false),
    }
}

impl CleaningPlan {
    /// `LogCleanerManager.cleanableOffsets`, `maxCompactionDelay` and `LogToClean`.
    pub fn of(info: LogInfo<'_>, config: &TopicConfig, now: Millis) -> Self {
        let LogInfo { segments, log_start, log_end, stable_end, checkpoint, is_disk_full } = info;
        let (first_dirty, resets_checkpoint) = first_dirty(checkpoint, log_start, log_end);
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

        let oldest = dirty.iter().map(|segment| segment.first_timestamp).filter(|first| *first > 0).min();
        let lag = config.max_compaction_lag_ms.max(0);
        let is_overdue = oldest.is_some_and(|oldest| oldest < now.saturating_sub(lag));
        if !is_overdue && let Some(oldest) = oldest {
            holds_until = holds_until.min(oldest.saturating_add(lag));
        }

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
            is_overdue,
            is_disk_full,
            resets_checkpoint,
            holds_until,
        }
    }

    /// The fraction of bytes that may be cleaned.
    #[allow(clippy::cast_precision_loss, reason = "a ratio")]
    pub fn ratio(&self) -> f64 {
        let total = self.clean_bytes + self.cleanable_bytes;
        if total == 0 { 0.0 } else { self.cleanable_bytes as f64 / total as f64 }
    }

    /// Whether the log should be cleaned now.
    pub fn is_due(&self, config: &TopicConfig) -> bool {
        self.cleanable_bytes > 0
            && (self.is_overdue || self.is_disk_full || self.ratio() > config.min_cleanable_dirty_ratio)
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
                first_timestamp: NOW - 1050 + i * 100,
            })
            .collect()
    }

    fn plan(stable_end: i64, checkpoint: Option<i64>, config: &TopicConfig) -> CleaningPlan {
        let segments = segments();
        CleaningPlan::of(
            LogInfo {
                segments: &segments,
                log_start: 0,
                log_end: 45,
                stable_end,
                checkpoint,
                is_disk_full: false,
            },
            config,
            NOW,
        )
    }

    #[test]
    fn active_segment_and_uncommitted_records_are_not_cleaned() {
        let all = plan(45, None, &config());
        assert_eq!((all.first_dirty, all.first_uncleanable, all.cleanable_bytes), (0, 40, 400));
        let some = plan(25, None, &config());
        assert_eq!((some.first_uncleanable, some.cleanable_bytes), (20, 200), "whole segments only");
        let none = plan(5, None, &config());
        assert_eq!((none.first_uncleanable, none.cleanable_bytes), (0, 0));
        assert!(!none.is_due(&config()));
    }

    #[test]
    fn dirty_ratio_must_be_above_minimum() {
        let plan = plan(45, Some(20), &config());
        assert_eq!((plan.first_dirty, plan.clean_bytes, plan.cleanable_bytes), (20, 200, 200));
        assert!((plan.ratio() - 0.5).abs() < f64::EPSILON);
        assert!(!plan.is_due(&config()), "Kafka requires more than the minimum");
        assert!(plan.is_due(&TopicConfig { min_cleanable_dirty_ratio: 0.49, ..config() }));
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
        assert!(plan(45, None, &config).is_due(&config));
        let later = plan(45, Some(20), &config);
        assert!(!later.is_overdue && !later.is_due(&config));
        assert_eq!(later.holds_until, NOW - 850 + 900);
    }

    #[test]
    fn checkpoint_outside_of_log_is_ignored() {
        for (checkpoint, expected) in [(Some(46), 0), (Some(45), 45), (Some(0), 0)] {
            let plan = plan(45, checkpoint, &config());
            assert_eq!((plan.first_dirty, plan.resets_checkpoint), (expected, checkpoint == Some(46)));
        }
        assert_eq!(first_dirty(Some(3), 5, 9), (5, true));
        let caught_up = plan(45, Some(45), &config());
        assert_eq!((caught_up.cleanable_bytes, caught_up.clean_bytes), (0, 500));
    }
}
