//! Replaces the segments of a log that lose records in a cleaning, and leaves the other segments as they are.
//!
//! A segment is first read up to the first batch that changes. If there is none, nothing is written. Adjacent
//! segments that do change are written into one new segment, as far as they fit (Kafka's
//! `groupSegmentsBySize`). Only small segments are merged although they do not change, because a log that is
//! rolled often would otherwise collect ever more of them.

use std::sync::Arc;

use ketcd_config::TopicConfig;
use ketcd_protocol::records::batch::BatchHeader;

use super::filter::{BatchRetention, Filter};
use super::run::Run;
use super::source::Source;
use super::target::Target;
use super::{Stopped, space};
use crate::format::file_names::SegmentFile;
use crate::format::offset;
use crate::partition_log::Log;
use crate::segment::Segment;

/// A segment below this size is merged with its neighbours even if none of its records is removed.
const SMALL_SEGMENT_BYTES: u32 = 1 << 20;

/// Applies one map of keys to the segments of a log, in their order.
pub struct Rewriter<'a> {
    run: &'a Run<'a>,
    filter: Filter<'a>,
    /// The last segment with records in the map.
    newest: Arc<Segment>,
    group: Option<Group>,
}

/// Adjacent segments, and the segment that is being written in their place.
struct Group {
    sources: Vec<Arc<Segment>>,
    extent: Extent,
    target: Target,
}

/// The sizes of adjacent segments before their cleaning.
#[derive(Debug, Clone, Copy)]
struct Extent {
    base_offset: i64,
    end_offset: i64,
    bytes: u64,
    index_bytes: u64,
    time_index_bytes: u64,
}

/// When the files of replaced segments are removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DeleteWhen {
    /// After `file.delete.delay.ms`.
    Later,
    /// After the swap, because the disk is short of space.
    Now,
}

impl<'a> Rewriter<'a> {
    pub const fn new(run: &'a Run<'a>, filter: Filter<'a>, newest: Arc<Segment>) -> Self {
        Self { run, filter, newest, group: None }
    }

    /// Cleans the `segments`, and returns the filter as it is after the last of them.
    pub fn clean(mut self, segments: Vec<Arc<Segment>>) -> Result<Filter<'a>, Stopped> {
        let result = self.clean_each(segments);
        if let Some(unfinished) = self.group {
            self.run.discard(unfinished.extent.base_offset);
        }
        result.map(|()| self.filter)
    }

    fn clean_each(&mut self, segments: Vec<Arc<Segment>>) -> Result<(), Stopped> {
        // The loop owns the segments, because the disk gets the space of a replaced segment back only when
        // its map is dropped.
        let mut segments = segments.into_iter().peekable();
        while let Some(segment) = segments.next() {
            let clock = self.run.log.log_dir().clock.clone();
            // A cleaning can take longer than `delete.retention.ms`, so that time must not count from its
            // beginning.
            self.filter.delete_horizon = clock.latest_ms().saturating_add(self.run.topic.delete_retention_ms);
            self.filter.kept_from = self.run.log.lock_expiry().kept_from(clock.moment());

            self.clean_segment(&segment, segments.peek())?;
        }
        self.finish_group()
    }

    fn clean_segment(&mut self, segment: &Arc<Segment>, next: Option<&Arc<Segment>>) -> Result<(), Stopped> {
        let Run { log, topic, .. } = self.run;
        let extent = Extent::of(log, segment);
        if self.group.as_ref().is_some_and(|group| !group.extent.and(extent).fits(topic)) {
            self.finish_group()?;
        }

        let needed_bytes = extent.bytes + self.group.as_ref().map_or(0, |group| group.extent.bytes);
        if self.filter.has_left_records || log.log_dir().check_space(needed_bytes).is_err() {
            self.finish_group()?;
            return self.clean_if_it_fits(segment, extent);
        }

        let is_small = |segment: &Segment| segment.size_bytes() < SMALL_SEGMENT_BYTES;
        let joins = |next: &Arc<Segment>| is_small(next) && extent.and(Extent::of(log, next)).fits(topic);
        let is_merged = is_small(segment) && (self.group.is_some() || next.is_some_and(joins));
        if !is_merged && self.skip_if_unchanged(segment)? {
            return self.finish_group();
        }
        self.add_to_group(segment, extent)
    }

    /// Returns whether the cleaning keeps all of the segment. Only then has the filter moved past it.
    fn skip_if_unchanged(&mut self, segment: &Arc<Segment>) -> Result<bool, Stopped> {
        let mut filter = self.filter.clone();
        let mut is_unchanged = true;
        filter_batches(self.run, segment, &mut filter, |retention, _, _| {
            is_unchanged = retention == BatchRetention::Whole;
            Ok(is_unchanged)
        })?;

        if is_unchanged {
            self.filter = filter;
        }
        Ok(is_unchanged)
    }

    /// Cleans one segment on a disk that is short of space. The segment is first read to learn how much of it
    /// is kept.
    fn clean_if_it_fits(&mut self, segment: &Arc<Segment>, extent: Extent) -> Result<(), Stopped> {
        let mut filter = self.filter.clone();
        let mut is_unchanged = true;
        let mut kept_bytes = 0;
        filter_batches(self.run, segment, &mut filter, |retention, header, bytes| {
            is_unchanged &= retention == BatchRetention::Whole;
            kept_bytes += retention.kept(header, bytes).map_or(0, |(_, bytes)| bytes.len() as u64);
            Ok(true)
        })?;

        if !is_unchanged && space::has_room(&self.run.log.log_dir(), kept_bytes)? {
            self.add_to_group(segment, extent)?;
            return self.swap_group(DeleteWhen::Now);
        }
        filter.has_left_records |= !is_unchanged;
        self.filter = Filter { removed_end: None, ..filter };
        Ok(())
    }

    /// Writes what is kept of a segment, and begins a group if none is being written.
    fn add_to_group(&mut self, segment: &Arc<Segment>, extent: Extent) -> Result<(), Stopped> {
        let run = self.run;
        let group = match self.group.take() {
            Some(group) => Group { extent: group.extent.and(extent), ..group },
            None => Group { sources: Vec::new(), extent, target: create_target(run, segment)? },
        };
        let group = self.group.insert(group);
        group.sources.push(Arc::clone(segment));

        filter_batches(run, segment, &mut self.filter, |retention, header, bytes| {
            if let Some((header, bytes)) = retention.kept(header, bytes) {
                group.target.add(run.log, run.pace, header, bytes)?;
            }
            Ok(true)
        })
    }

    fn finish_group(&mut self) -> Result<(), Stopped> {
        self.swap_group(if self.run.log.log_dir().is_full() { DeleteWhen::Now } else { DeleteWhen::Later })
    }

    /// Replaces the segments of the group, if there is one, by the segment that was written.
    fn swap_group(&mut self, replaced: DeleteWhen) -> Result<(), Stopped> {
        let Some(Group { sources, extent, target }) = self.group.take() else { return Ok(()) };
        let base = extent.base_offset;
        let mut finished =
            target.finish(self.run.log, self.run.pace).inspect_err(|_| self.run.discard(base))?;
        // A pass that has left records cleans each segment alone, and keeps every marker.
        finished.keeps_txn_index = self.filter.has_left_records;
        finished.removed_end = self.filter.removed_end.take();

        let newest = Arc::clone(&self.newest);
        let keys_end = offset(self.filter.map.latest_offset() + 1);
        self.run.with_log(move |writing| {
            if !writing.log.has_segment(&newest) {
                // The log was truncated, so the older records are the newest ones again.
                writing.discard_cleaned(base);
                return Err(Stopped::Aborted);
            }
            writing.swap(&sources, &finished, keys_end)?;
            if replaced == DeleteWhen::Now {
                writing.remove_replaced(&sources);
            }
            Ok(())
        })?
    }
}

fn create_target(run: &Run<'_>, first: &Arc<Segment>) -> Result<Target, Stopped> {
    run.pace.needs(first);
    run.pace.check()?;

    let base = first.base_offset();
    let buffer_bytes = run.config.write_buffer_bytes();
    Ok(run.with_log(move |writing| Target::create(writing.log, base, buffer_bytes))??)
}

/// Calls `each` with every batch of a segment and with what the filter keeps of it, until it returns false.
fn filter_batches(
    run: &Run<'_>,
    segment: &Arc<Segment>,
    filter: &mut Filter<'_>,
    mut each: impl FnMut(BatchRetention, &BatchHeader, &[u8]) -> Result<bool, Stopped>,
) -> Result<(), Stopped> {
    run.pace.needs(segment);
    let source = Source::open(run.log, segment)?;
    source.batches(run.pace, |position, header, bytes| {
        let retention = filter.keep(header, bytes).map_err(|reason| source.bad(position, reason))?;
        each(retention, header, bytes)
    })
}

impl Extent {
    fn of(log: &Log, segment: &Segment) -> Self {
        let file_bytes = |kind: SegmentFile| {
            let path = kind.path(&log.directory(), segment.base_offset());
            log.log_dir().volume.file_size(&path).ok().flatten().unwrap_or_default()
        };
        Self {
            base_offset: segment.base_offset(),
            end_offset: segment.end_offset(),
            bytes: u64::from(segment.size_bytes()),
            index_bytes: file_bytes(SegmentFile::Index),
            time_index_bytes: file_bytes(SegmentFile::TimeIndex),
        }
    }

    /// Returns the extent of these segments and the `next` ones together.
    const fn and(self, next: Self) -> Self {
        Self {
            base_offset: self.base_offset,
            end_offset: next.end_offset,
            bytes: self.bytes + next.bytes,
            index_bytes: self.index_bytes + next.index_bytes,
            time_index_bytes: self.time_index_bytes + next.time_index_bytes,
        }
    }

    /// Whether one segment can hold all of this, even if no record is removed.
    fn fits(self, topic: &TopicConfig) -> bool {
        self.bytes <= u64::from(topic.segment_bytes)
            && self.index_bytes.max(self.time_index_bytes) <= u64::from(topic.segment_index_bytes)
            && self.end_offset - 1 - self.base_offset <= i64::from(i32::MAX)
    }
}
