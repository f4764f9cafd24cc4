//! Remembers for how long the source has kept the tombstones of one topic. It does no I/O.
//!
//! The source's present `delete.retention.ms` is not enough. For example, the copy pauses for two days while
//! the value is one day, and an operator then raises it to a week. A tombstone of the first day is gone,
//! although the pause is shorter than a week. So a lower value counts until the mirror has got past the time
//! at which the higher value was first seen.

use ketcd_base::types::Millis;
use ketcd_base::types::mirror::MirrorMark;

/// The values of `delete.retention.ms` that matter to a mirror. A topic that is not compacted has none.
#[derive(Debug, Clone, Copy, Default)]
pub struct TombstoneRetention {
    /// Whether the source's settings were read yet.
    is_known: bool,
    present_ms: Option<i64>,
    lower: Option<Lower>,
}

/// A value that the source may have had until a time.
#[derive(Debug, Clone, Copy)]
struct Lower {
    kept_ms: i64,
    until_ms: Millis,
}

impl TombstoneRetention {
    /// Notes the value that the source has at `now_ms`.
    pub fn note(&mut self, present_ms: Option<i64>, now_ms: Millis, mark: &MirrorMark) {
        let last_ms = if self.is_known { self.present_ms } else { mark.tombstone_retention_ms };
        self.lower = self.lower.filter(|lower| lower.until_ms > mark.synced_ms);
        if let Some(last_ms) = last_ms
            && present_ms.is_none_or(|present_ms| last_ms < present_ms)
        {
            let kept_ms = self.lower.map_or(last_ms, |lower| lower.kept_ms.min(last_ms));
            self.lower = Some(Lower { kept_ms, until_ms: now_ms });
        }
        self.present_ms = present_ms;
        self.is_known = true;
    }

    pub const fn is_known(&self) -> bool {
        self.is_known
    }

    /// Returns the lowest value that the source has had since `synced_ms`.
    pub fn since(&self, synced_ms: Millis) -> Option<i64> {
        let lower = self.lower.filter(|lower| lower.until_ms > synced_ms);
        lower.map(|lower| lower.kept_ms).into_iter().chain(self.present_ms).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(stored: Option<i64>, readings: &[(Millis, Option<i64>)]) -> TombstoneRetention {
        let mark = MirrorMark { tombstone_retention_ms: stored, ..MirrorMark::default() };
        let mut retention = TombstoneRetention::default();
        readings.iter().for_each(|(at_ms, kept_ms)| retention.note(*kept_ms, *at_ms, &mark));
        retention
    }

    #[test]
    fn value_in_the_mark_counts_until_the_mirror_has_passed_the_first_reading() {
        let raised = after(Some(5), &[(100, Some(50)), (200, Some(50))]);
        assert_eq!([99, 100].map(|synced_ms| raised.since(synced_ms)), [Some(5), Some(50)]);

        let no_longer_compacted = after(Some(5), &[(100, None)]);
        assert_eq!([99, 100].map(|synced_ms| no_longer_compacted.since(synced_ms)), [Some(5), None]);
    }

    #[test]
    fn lower_value_counts_at_once_and_also_after_it_is_raised_again() {
        assert_eq!(after(Some(50), &[(100, Some(5))]).since(0), Some(5));
        assert_eq!(after(None, &[(100, Some(5)), (200, Some(9)), (300, Some(50))]).since(250), Some(5));
    }
}
