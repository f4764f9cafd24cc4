//! The start offsets of leader epochs in a log (`LeaderEpochFileCache`), needed for truncation by epoch
//! (rule F2).

use std::ops::Range;

use ketcd_base::types::{LeaderEpoch, Offset};

/// The epochs with records in the log, and those that its leader began, ascending in epoch and start offset.
/// Usually a few entries.
#[derive(Debug, Default, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(transparent)]
pub struct Epochs {
    entries: Vec<(i32, i64)>,
}

impl Epochs {
    /// Creates it from the ascending entries of a checkpoint.
    pub const fn new(entries: Vec<(i32, i64)>) -> Self {
        Self { entries }
    }

    /// All entries, for a checkpoint.
    pub fn entries(&self) -> &[(i32, i64)] {
        &self.entries
    }

    /// The epochs of these offsets, each with its first offset among them.
    pub fn within(&self, offsets: Range<i64>) -> Vec<(i32, i64)> {
        let first = self.entries.partition_point(|(_, start)| *start <= offsets.start).saturating_sub(1);
        let entries = self.entries.iter().skip(first).take_while(|(_, start)| *start < offsets.end);
        entries.map(|&(epoch, start)| (epoch, start.max(offsets.start))).collect()
    }

    /// The newest epoch.
    pub fn latest(&self) -> Option<i32> {
        self.entries.last().map(|(epoch, _)| *epoch)
    }

    /// Adds `epoch` with its start offset. Returns false and changes nothing if the epoch is not newer than
    /// the newest one. Removes empty epochs that begin at or after `start_offset`.
    pub fn assign(&mut self, epoch: i32, start_offset: i64) -> bool {
        if epoch < 0 || self.latest().is_some_and(|latest| epoch <= latest) {
            return false;
        }
        self.entries.retain(|(_, start)| *start < start_offset);
        self.entries.push((epoch, start_offset));
        true
    }

    /// Replaces the entries from the first of the `certain` ones on, and those that contradict it.
    pub fn continue_with(&mut self, certain: &[(i32, i64)]) {
        let Some(&(first, from)) = certain.first() else { return };
        self.entries.retain(|(epoch, start)| *epoch <= first && *start < from);
        for &(epoch, start_offset) in certain {
            self.assign(epoch, start_offset);
        }
    }

    /// The epoch of the record at `offset`.
    pub fn epoch_of(&self, offset: i64) -> Option<i32> {
        let after = self.entries.partition_point(|(_, start)| *start <= offset);
        after.checked_sub(1).and_then(|at| self.entries.get(at)).map(|(epoch, _)| *epoch)
    }

    /// The end of `epoch` in a log that ends at `log_end` (`endOffsetFor`): the largest epoch that is not
    /// above `epoch`, and the start offset of the next one. `None` if `epoch` is newer than all epochs, or
    /// the log has none.
    ///
    /// For an epoch older than the first entry, returns that epoch and the start offset of the first entry.
    pub fn end_offset_for(&self, epoch: LeaderEpoch, log_end: Offset) -> Option<(LeaderEpoch, Offset)> {
        let epoch = epoch.get();
        let latest = self.latest()?;
        if epoch == latest {
            return Some((LeaderEpoch(epoch), log_end));
        }
        if epoch > latest {
            return None;
        }
        let after = self.entries.partition_point(|(known, _)| *known <= epoch);
        let (_, end) = *self.entries.get(after)?;
        let floor =
            after.checked_sub(1).and_then(|at| self.entries.get(at)).map_or(epoch, |(known, _)| *known);
        Some((LeaderEpoch(floor), Offset::new(end)?))
    }

    /// Removes epochs that begin at or after `end_offset`, after the log was truncated there. Returns whether
    /// anything changed.
    pub fn truncate_from_end(&mut self, end_offset: i64) -> bool {
        let before = self.entries.len();
        self.entries.retain(|(_, start)| *start < end_offset);
        self.entries.len() != before
    }

    /// Removes all epochs, when the log restarts empty. Returns whether there were any.
    pub fn clear(&mut self) -> bool {
        !std::mem::take(&mut self.entries).is_empty()
    }

    /// Removes epochs that end at or before `start_offset`, the new log start. Returns whether anything
    /// changed.
    pub fn truncate_from_start(&mut self, start_offset: i64) -> bool {
        let after = self.entries.partition_point(|(_, start)| *start <= start_offset);
        let Some(first) = after.checked_sub(1) else { return false };
        let moved = self.entries.get(first).is_some_and(|(_, start)| *start != start_offset);
        self.entries.drain(..first);
        if let Some(entry) = self.entries.first_mut() {
            entry.1 = start_offset;
        }
        first > 0 || moved
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offset(raw: i64) -> Offset {
        Offset::new(raw).unwrap()
    }

    fn epochs() -> Epochs {
        Epochs::new(vec![(2, 10), (4, 20), (5, 30)])
    }

    #[test]
    fn end_of_epoch_is_start_of_next_epoch() {
        let answer = |epoch| epochs().end_offset_for(LeaderEpoch(epoch), offset(42));
        assert_eq!(answer(5), Some((LeaderEpoch(5), offset(42))));
        assert_eq!(answer(4), Some((LeaderEpoch(4), offset(30))));
        assert_eq!(answer(3), Some((LeaderEpoch(2), offset(20))));
        assert_eq!(answer(1), Some((LeaderEpoch(1), offset(10))));
        assert_eq!(answer(6), None);
        assert_eq!(Epochs::default().end_offset_for(LeaderEpoch(0), offset(0)), None);
    }

    #[test]
    fn new_epoch_replaces_empty_epoch_at_same_offset() {
        let mut epochs = epochs();
        assert!(!epochs.assign(5, 50));
        assert!(!epochs.assign(3, 50));
        assert!(epochs.assign(7, 30));
        assert_eq!(epochs.entries(), [(2, 10), (4, 20), (7, 30)]);
        assert_eq!(epochs.epoch_of(29), Some(4));
        assert_eq!(epochs.epoch_of(9), None);
    }

    #[test]
    fn epochs_are_truncated_at_both_ends() {
        let mut cut = epochs();
        assert!(cut.truncate_from_end(20));
        assert_eq!(cut.entries(), [(2, 10)]);
        assert!(!cut.truncate_from_end(20));
        let mut cut = epochs();
        assert!(cut.truncate_from_start(25));
        assert_eq!(cut.entries(), [(4, 25), (5, 30)]);
        assert!(!cut.truncate_from_start(5));
        assert!(!cut.truncate_from_start(25));
    }
}
