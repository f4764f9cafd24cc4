//! One cleaning of one log: builds the map of the keys in the dirty part, and applies it to every segment up
//! to there (Kafka's `Cleaner`).

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use ketcd_base::types::{Millis, TopicPartition};
use ketcd_config::{CleanerConfig, TopicConfig};
use ketcd_protocol::records;

use super::Stopped;
use super::choose::CleaningPlan;
use super::control::{Control, Turn};
use super::filter::{self, Filter, LastRecord};
use super::offset_map::OffsetMap;
use super::rewrite::Rewriter;
use super::source::{IoThrottle, Source};
use super::transactions::CleanedTransactions;
use crate::AbortedTransaction;
use crate::error::{ReadError, Unusable};
use crate::format::offset;
use crate::log_dir::offset_checkpoints::Checkpoint;
use crate::partition_log::Log;
use crate::partition_log::segment_list::SegmentList;
use crate::partition_log::writer_queue::{WriterState, Writing};
use crate::segment::Segment;
use crate::segment::rows::Notes;

/// The largest map of keys for a cleaning that interrupts another one. It holds 157,000 keys.
const INTERRUPTING_MAP_BYTES: u64 = 4 << 20;

/// A tombstone that has expired, but is kept for a follower, is looked at again after this time.
const KEPT_TOMBSTONE_RETRY_MS: Millis = 60_000;

/// The result of a cleaning.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cleaned {
    /// The log.
    pub partition: TopicPartition,
    /// The log is clean below this offset.
    pub end_offset: i64,
    /// Keys in the dirty part.
    pub keys: usize,
    /// Bytes that were read.
    pub bytes_read: u64,
    /// Bytes that were written.
    pub bytes_written: u64,
    /// How long it took.
    pub elapsed: Duration,
}

/// Cleans `log` as `plan` describes. Waits for the disk, and for the log's writer.
pub fn clean(log: &Arc<Log>, plan: &CleaningPlan, turn: Turn, control: &Control) -> Result<Cleaned, Stopped> {
    let started = log.log_dir().clock.moment();
    let pace = IoThrottle::new(log, turn, control);
    let run =
        Run { log, config: control.config.load_full(), topic: log.config(), pace: &pace, control, turn };
    let (end_offset, keys) = match run.clean(plan) {
        Err(bad @ Stopped::Bad { .. }) => {
            // If the log is being truncated or deleted, missing bytes are no damage: wait for the end of
            // that.
            control.with_log(log, |_| ())?;
            return Err(pace.check().err().unwrap_or(bad));
        }
        done => done?,
    };
    Ok(Cleaned {
        partition: log.partition().clone(),
        end_offset,
        keys,
        bytes_read: pace.read.get(),
        bytes_written: pace.written.get(),
        elapsed: log.log_dir().clock.moment() - started,
    })
}

pub struct Run<'a> {
    pub log: &'a Arc<Log>,
    pub config: Arc<CleanerConfig>,
    pub topic: Arc<TopicConfig>,
    pub pace: &'a IoThrottle<'a>,
    control: &'a Control,
    turn: Turn,
}

/// What was done with one map of keys.
struct Pass {
    /// The map has the keys below this offset.
    end_offset: i64,
    keys: usize,
    /// The log is clean below `end_offset`.
    is_complete: bool,
    /// When the first of the remaining tombstones and markers may be removed.
    next_horizon: Millis,
}

impl Run<'_> {
    fn clean(&self, plan: &CleaningPlan) -> Result<(i64, usize), Stopped> {
        // The log may have been closed as idle since it was chosen.
        self.log.touch();
        self.control.with_log(self.log, |writing| drop(writing.open()))?;
        let first_dirty = self.first_dirty(plan)?;
        let upper = self.upper(plan)?;
        let has_segments = !self.sealed_before(upper)?.is_empty();
        if plan.has_overdue_tombstones && !has_segments {
            // Retention or a truncation has removed them.
            self.store_cleaned(first_dirty, Millis::MAX)?;
        }
        if !has_segments || (upper <= first_dirty && !plan.has_overdue_tombstones) {
            // On a full disk the log would be due again immediately.
            return if plan.is_disk_full { Err(self.disk_full()) } else { Ok((first_dirty, 0)) };
        }

        // The dirty part is empty if the cleaning is only for tombstones.
        let dirty = first_dirty.min(upper)..upper;
        let mut pass = self.pass(dirty.clone(), dirty.start)?;
        if pass.is_complete {
            let end_offset = pass.end_offset.max(first_dirty);
            self.store_cleaned(end_offset, pass.next_horizon)?;
            return Ok((end_offset, pass.keys));
        }

        // The keys that did not fit into the map may free the space that the next cleaning needs.
        while pass.end_offset < upper {
            pass = self.pass(dirty.clone(), pass.end_offset)?;
        }
        Err(self.disk_full())
    }

    /// A damaged checkpoint that is too high would let tombstones expire, and aborted transactions be
    /// forgotten, before their records.
    fn first_dirty(&self, plan: &CleaningPlan) -> Result<i64, Stopped> {
        let rows = SegmentList::read(&self.log.location())
            .map_err(|error| self.log.log_dir().write_error("cleaning", error))?;
        let noted = rows.notes.cleaned.unwrap_or(i64::MAX).max(self.log.log_start_offset().get());
        Ok(plan.first_dirty.min(noted))
    }

    fn disk_full(&self) -> Stopped {
        Unusable::DiskFull { directory: self.log.log_dir().path() }.into()
    }

    /// The end of the part to clean.
    fn upper(&self, plan: &CleaningPlan) -> Result<i64, Stopped> {
        // It is unknown whether the records of an open transaction count.
        let upper = plan.first_uncleanable.min(self.log.last_stable_offset().get());
        let split = self.sealed_before(upper)?.pop().filter(|last| last.end_offset() > upper);
        match split {
            Some(split) if !plan.is_disk_full => Ok(split.base_offset()),
            _ => Ok(upper),
        }
    }

    /// Whether the segment that `upper` splits has an abort marker in the part that is not cleaned.
    fn aborts_after(&self, upper: i64) -> Result<bool, Stopped> {
        let rest = upper..self.sealed_before(upper)?.last().map_or(upper, |last| last.end_offset());
        Ok(!rest.is_empty()
            && self.aborted(rest.start, rest.end)?.iter().any(|one| rest.contains(&one.last_offset)))
    }

    /// The sealed segments that begin before `offset`.
    fn sealed_before(&self, offset: i64) -> Result<Vec<Arc<Segment>>, Stopped> {
        let all = self.log.segments().ok_or(Stopped::Aborted)?;
        let sealed = all.split_last().map_or(&[][..], |(_, sealed)| sealed);
        Ok(sealed.iter().take_while(|segment| segment.base_offset() < offset).cloned().collect())
    }

    /// Fills one map with the keys from the offset `from` of the `dirty` part on, and removes the records
    /// that they replace.
    fn pass(&self, dirty: Range<i64>, from: i64) -> Result<Pass, Stopped> {
        let aborted = self.aborted(dirty.start, dirty.end)?;
        let mut sources = self.sealed_before(dirty.end)?;
        let map = self.map(&sources, from, dirty.end, &aborted)?;
        let end_offset = map.latest_offset() + 1;
        sources.retain(|segment| segment.base_offset() < end_offset);
        // Without a record in the map, the log was truncated meanwhile.
        if end_offset <= from && !dirty.is_empty() {
            return Err(Stopped::Aborted);
        }
        let newest = sources.last().cloned().ok_or(Stopped::Aborted)?;
        if self.log.recovery_point().get() < end_offset {
            // ORDER: the newest records are on the disk before the older ones that they replace are removed.
            self.log.flush().wait_blocking()?;
        }
        // From here on the log may have gaps, even if this cleaning fails or cleanup.policy changes.
        self.allow_gaps(dirty.start)?;

        let producers = self.producers(dirty.end)?;
        let filter = Filter {
            map: &map,
            first_dirty: dirty.start,
            now: self.log.log_dir().clock.earliest_ms(),
            delete_horizon: Millis::MAX,
            producers: &producers,
            upper: dirty.end,
            transactions: CleanedTransactions::new(&aborted),
            has_left_records: from > dirty.start || self.aborts_after(dirty.end)?,
            kept_from: i64::MAX,
            removed_end: None,
            next_horizon: Millis::MAX,
        };
        let Filter { has_left_records, next_horizon, now, .. } =
            Rewriter::new(self, filter, newest).clean(sources)?;

        let is_kept_for_follower = next_horizon <= now;
        let retry = self.log.log_dir().clock.latest_ms().saturating_add(KEPT_TOMBSTONE_RETRY_MS);
        let next_horizon = if is_kept_for_follower { retry } else { next_horizon };
        Ok(Pass { end_offset, keys: map.len(), is_complete: !has_left_records, next_horizon })
    }

    /// The aborted transactions with records in the dirty part, in the order of their first offsets.
    fn aborted(&self, first_dirty: i64, upper: i64) -> Result<Vec<AbortedTransaction>, Stopped> {
        let found = self.log.aborted_transactions(offset(first_dirty), offset(upper)).wait_blocking();
        let mut aborted = found.map_err(|error| match error {
            ReadError::Unusable(error) => error.into(),
            ReadError::Damaged { segment, position, reason } => {
                Stopped::bad(segment.get(), position, &reason)
            }
            // The log was truncated or deleted meanwhile.
            ReadError::OffsetOutOfRange { .. } => Stopped::Aborted,
        })?;
        aborted.sort_by_key(|transaction| transaction.first_offset);
        Ok(aborted)
    }

    /// Maps each key from `first_dirty` on to its newest offset, for as many records as fit into memory
    /// (`buildOffsetMap`).
    fn map(
        &self,
        sources: &[Arc<Segment>],
        first_dirty: i64,
        upper: i64,
        aborted: &[AbortedTransaction],
    ) -> Result<OffsetMap, Stopped> {
        // No batch of the dirty part has more records than offsets.
        let records = u64::try_from(upper - first_dirty).unwrap_or_default();
        let map_bytes = match self.turn {
            Turn::Whole => self.config.map_bytes(),
            Turn::Interruption => self.config.map_bytes().min(INTERRUPTING_MAP_BYTES),
        };
        let mut map = OffsetMap::new(records, map_bytes, self.config.load_factor);
        map.advance_to(first_dirty - 1);
        // The scan would not find the marker of a transaction that has ended in an earlier segment.
        let aborted: Vec<_> = aborted.iter().filter(|one| one.last_offset >= first_dirty).copied().collect();
        let mut transactions = CleanedTransactions::new(&aborted);
        let mut has_ended = false;
        for segment in sources.iter().filter(|segment| segment.end_offset() > first_dirty) {
            self.pace.needs(segment);
            let source = Source::open(self.log, segment)?;
            source.batches(self.pace, |position, header, bytes| {
                if header.last_offset() >= upper {
                    map.advance_to(header.base_offset.min(upper) - 1);
                    has_ended = true;
                    return Ok(false);
                }
                let bad = |reason: String| source.bad(position, reason);
                let plain = records::plain(header, bytes).map_err(bad)?;
                if header.is_control() {
                    transactions.marker(header, filter::marker(header, &plain).map_err(bad)?);
                } else if !transactions.batch(header) && header.last_offset() >= first_dirty {
                    for record in records::walk(&plain, header.record_count) {
                        let record = record.map_err(|error| bad(error.to_string()))?;
                        let offset = header.base_offset + i64::from(record.offset_delta);
                        if offset >= first_dirty
                            && let Some(key) = record.key
                            && !map.put(key, offset)
                        {
                            // One batch can have more keys than the map holds: the next cleaning begins
                            // within it.
                            map.advance_to(offset - 1);
                            has_ended = true;
                            return Ok(false);
                        }
                    }
                }
                if header.last_offset() >= first_dirty {
                    map.advance_to(header.last_offset());
                }
                Ok(true)
            })?;
            if has_ended {
                break;
            }
            map.advance_to(segment.end_offset().min(upper) - 1);
        }
        Ok(map)
    }

    /// The active producers whose last batch may be in the part to clean.
    fn producers(&self, upper: i64) -> Result<HashMap<i64, LastRecord>, Stopped> {
        let producers = self.with_log(move |writing| {
            let writer = writing.open()?.writer;
            let last = writer.producers.iter().map(|(id, state)| {
                let last_offset = state.batches().last().map(|batch| batch.last_offset);
                (id, LastRecord { last_offset, epoch: state.epoch })
            });
            Ok::<_, Unusable>(last.filter(|(_, last)| last.last_offset.is_none_or(|at| at < upper)).collect())
        })??;
        Ok(producers)
    }

    /// Gives a log that was never cleaned the checkpoint `first_dirty`, which shows that it may have gaps.
    fn allow_gaps(&self, first_dirty: i64) -> Result<(), Stopped> {
        self.with_log(move |writing| {
            // This fails if the log was deleted. Another log may have its name now.
            writing.open()?;
            if writing.log.cleaned_offset().is_some() {
                // A full disk may have no room for the file.
                return Ok(());
            }
            writing.store_cleaned_offset(first_dirty, None)
        })??;
        Ok(())
    }

    /// Stores on the disk that everything below `end` is clean, and when its first tombstone expires.
    fn store_cleaned(&self, end: i64, next_horizon: Millis) -> Result<(), Stopped> {
        self.with_log(move |writing| {
            writing.open()?;
            writing.store_cleaned_offset(end, Some(next_horizon))
        })??;
        self.control.planner.note_next_horizon(self.log, next_horizon);
        Ok(())
    }

    /// Removes the files of the cleaned segment at `base`, which will not be swapped in.
    pub fn discard(&self, base: i64) {
        // If the log is gone, so are its files.
        let _ = self.with_log(move |writing| writing.discard_cleaned(base));
    }

    pub fn with_log<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Writing<'_, WriterState>) -> T + Send + 'static,
    ) -> Result<T, Stopped> {
        self.control.with_log(self.log, work)
    }
}

impl Writing<'_, WriterState> {
    /// Stores that the log is clean below `end`, in its segment list and in the cleaner's checkpoint.
    fn store_cleaned_offset(&self, end: i64, next_horizon: Option<Millis>) -> Result<(), Unusable> {
        self.append_notes(Notes { cleaned: Some(end), next_horizon, ..Notes::default() });
        self.log.store_offset(Checkpoint::Cleaner, offset(end))
    }
}
