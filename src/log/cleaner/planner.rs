//! Collects the facts about a log that [`choose`] needs, and remembers each plan, so that a log that has not
//! changed is neither opened nor read.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use ketcd_base::types::{Millis, TopicPartition};
use ketcd_base::warn;
use ketcd_config::TopicConfig;
use ketcd_protocol::records::batch::{BATCH_HEADER_BYTES, BatchHeader};
use parking_lot::Mutex;

use super::choose::{self, CleaningPlan, LogInfo, SegmentInfo};
use crate::background::stop_signal::Stop;
use crate::format::file_names::SegmentFile;
use crate::log_dir::offset_checkpoints::Checkpoint;
use crate::partition_log::Log;
use crate::partition_log::segment_list::SegmentList;
use crate::segment::Segment;

#[derive(Debug, Default)]
pub struct Planner {
    /// Bound: the compacted logs that exist.
    logs: Mutex<HashMap<TopicPartition, Remembered>>,
}

#[derive(Debug, Clone)]
struct Remembered {
    /// Another log may get the same name later.
    log: Weak<Log>,
    last_plan: Option<(LogInfo, Arc<TopicConfig>, CleaningPlan)>,
    /// When the cleaner last rolled the log. The records of the active segment have arrived since then,
    /// whatever their timestamps say.
    rolled_at: Millis,
    /// The note of that name in the log's `ketcd-segments`, once it has been read.
    next_horizon: Option<Millis>,
}

impl Planner {
    /// Decides whether a log needs cleaning. Opens a closed log only if its plan may have changed. Returns
    /// `None` if the log has nothing to clean, or cannot be opened.
    pub fn plan(&self, log: &Arc<Log>, is_disk_full: bool, stop: &Stop) -> Option<CleaningPlan> {
        let topic = log.config();
        let now = log.log_dir().clock.earliest_ms();
        let info = info_of(log, is_disk_full, self.next_horizon(log, &topic))?;
        if !info.may_be_due(&topic) {
            return None;
        }

        let Remembered { last_plan, rolled_at, .. } = self.with_remembered(log, |known| known.clone());
        if let Some((last_info, last_topic, plan)) = last_plan
            && last_info == info
            && Arc::ptr_eq(&last_topic, &topic)
            && now <= plan.holds_until
        {
            return Some(plan);
        }

        if !log.is_open() {
            log.open_and_wait(stop)?.ok()?;
        }
        let segments = log.segments()?;
        let mut segments: Vec<_> =
            segments.iter().map(|segment| segment_info(log, segment, info.first_dirty(), &topic)).collect();
        // Otherwise a producer with old timestamps would have its log rolled and cleaned without a pause.
        if let Some(active) = segments.last_mut() {
            active.first_timestamp = active.first_timestamp.map(|first| first.max(rolled_at));
        }

        let plan = CleaningPlan::of(&info, &segments, &topic, now);
        if info.is_checkpoint_outside() {
            reset_checkpoint(log, &info)?;
        }
        self.with_remembered(log, |known| known.last_plan = Some((info, topic, plan)));
        Some(plan)
    }

    /// Whether the cleaner should look at a log that a coordinator replays before its next pause ends. Either
    /// the active segment is to be rolled, or the segments that blocked the last plan have become stable.
    /// Reads no file.
    pub fn has_outgrown_replay(&self, log: &Arc<Log>) -> bool {
        if !log.config_ref().cleanup_compact || !is_replayed(log) {
            return false;
        }
        let blocked_until = self.with_remembered(log, |known| {
            known.last_plan.as_ref().filter(|(.., plan)| plan.is_blocked).map(|(info, ..)| info.active_base)
        });
        log.active_bytes().is_some_and(|bytes| bytes >= choose::REPLAYED_SEGMENT_BYTES)
            || blocked_until.is_some_and(|end| log.last_stable_offset().get() >= end)
    }

    /// Makes the next plan for the log look at its segments again.
    pub fn forget_plan(&self, log: &Arc<Log>) {
        self.with_remembered(log, |known| known.last_plan = None);
    }

    pub fn note_roll(&self, log: &Arc<Log>) {
        let now = log.log_dir().clock.earliest_ms();
        self.with_remembered(log, |known| known.rolled_at = now);
    }

    pub fn note_next_horizon(&self, log: &Arc<Log>, next_horizon: Millis) {
        self.with_remembered(log, |known| known.next_horizon = Some(next_horizon));
    }

    pub fn forget_deleted_logs(&self) {
        self.logs.lock().retain(|_, known| known.log.strong_count() > 0);
    }

    /// Returns when the first tombstone of a log with `max.compaction.lag.ms` expires. Reads a file only at
    /// the first call.
    fn next_horizon(&self, log: &Arc<Log>, topic: &TopicConfig) -> Millis {
        if topic.max_compaction_lag_ms == Millis::MAX || log.cleaned_offset().is_none() {
            return Millis::MAX;
        }
        if let Some(known) = self.with_remembered(log, |known| known.next_horizon) {
            return known;
        }

        // After an error, the next survey reads again.
        let Ok(rows) = SegmentList::read(&log.location()) else { return Millis::MAX };
        let noted = rows.notes.next_horizon.unwrap_or(Millis::MAX);
        self.with_remembered(log, |known| *known.next_horizon.get_or_insert(noted))
    }

    fn with_remembered<T>(&self, log: &Arc<Log>, work: impl FnOnce(&mut Remembered) -> T) -> T {
        let new = || Remembered {
            log: Arc::downgrade(log),
            last_plan: None,
            rolled_at: Millis::MIN,
            next_horizon: None,
        };
        let mut logs = self.logs.lock();
        let known = logs.entry(log.partition().clone()).or_insert_with(new);
        if !std::ptr::eq(known.log.as_ptr(), Arc::as_ptr(log)) {
            *known = new();
        }
        work(known)
    }
}

/// Whether a coordinator reads the whole log when it takes the partition over.
pub fn is_replayed(log: &Log) -> bool {
    log.log_dir().options.replayed_topics.contains(&log.partition().topic.as_str())
}

/// Reads no file. Returns `None` if the log has no segment, or must be recovered first.
fn info_of(log: &Log, is_disk_full: bool, next_horizon: Millis) -> Option<LogInfo> {
    Some(LogInfo {
        log_start: log.log_start_offset().get(),
        log_end: log.log_end_offset().get(),
        stable_end: log.last_stable_offset().get(),
        checkpoint: log.cleaned_offset(),
        next_horizon,
        active_base: log.active_base()?,
        active_bytes: log.active_bytes()?,
        is_replayed: is_replayed(log),
        is_disk_full,
    })
}

/// Moves a checkpoint that is outside the log to the log start offset.
fn reset_checkpoint(log: &Arc<Log>, info: &LogInfo) -> Option<()> {
    let first_dirty = info.first_dirty();
    // It is normal that retention, a trim or the source of a mirror deletes beyond the checkpoint.
    if info.checkpoint > Some(info.log_end) {
        warn!(
            partition = %log.partition(), checkpoint = info.checkpoint, first_dirty,
            "cleaner checkpoint is outside the log and is reset"
        );
    }
    // The writer reads the offset again, because the log may have restarted at a lower one since `info`.
    let stored =
        log.submit(|writing| writing.log.store_offset(Checkpoint::Cleaner, writing.log.log_start_offset()));
    stored.wait_blocking().ok()
}

/// Reads a file only if the topic has a compaction lag, and at most once for each open segment.
fn segment_info(log: &Log, segment: &Arc<Segment>, first_dirty: i64, topic: &TopicConfig) -> SegmentInfo {
    let is_dirty = segment.end_offset() > first_dirty && segment.size_bytes() > 0;
    let needs_largest = is_dirty && topic.min_compaction_lag_ms > 0;
    let needs_first = is_dirty && topic.max_compaction_lag_ms < Millis::MAX;
    SegmentInfo {
        base_offset: segment.base_offset(),
        size_bytes: u64::from(segment.size_bytes()),
        largest_timestamp: if needs_largest { last_written(log, segment, topic) } else { -1 },
        // A segment that cannot be read now is looked at again after the lag.
        first_timestamp: needs_first
            .then(|| first_written(log, segment).unwrap_or_else(|| log.log_dir().clock.latest_ms())),
    }
}

/// Returns the time from which `min.compaction.lag.ms` counts for a segment: its largest timestamp. If the
/// topic has a maximum lag too, a timestamp in the future must not defeat that, so the modification time of
/// the file then counts.
fn last_written(log: &Log, segment: &Arc<Segment>, topic: &TopicConfig) -> Millis {
    let largest = log.largest_timestamp_of(segment);
    if topic.max_compaction_lag_ms == Millis::MAX || largest <= log.log_dir().clock.latest_ms() {
        return largest;
    }
    modified_ms(log, segment).map_or(largest, |modified| modified.min(largest))
}

fn modified_ms(log: &Log, segment: &Segment) -> Option<Millis> {
    let path = SegmentFile::Log.path(&log.directory(), segment.base_offset());
    log.log_dir().volume.modified_ms(&path).ok()?
}

/// Returns the time from which `max.compaction.lag.ms` counts for a segment: the timestamp of its first
/// batch. If that batch has no timestamp, or one in the future, the modification time of the file counts.
fn first_written(log: &Log, segment: &Segment) -> Option<Millis> {
    if let Some(known) = segment.timestamps.first_written.get() {
        return Some(*known);
    }

    let log_dir = log.log_dir();
    let path = SegmentFile::Log.path(&log.directory(), segment.base_offset());
    let read = || {
        let mut head = [0; BATCH_HEADER_BYTES];
        log_dir.volume.open_file(&path).and_then(|file| file.read_exact_at(&mut head, 0)).ok()?;
        BatchHeader::parse(&head).ok().map(|header| header.max_timestamp)
    };
    let timestamp = segment.listed_end().and_then(|end| end.first_timestamp).or_else(read)?;

    let now = log_dir.clock.latest_ms();
    let written =
        if (0..=now).contains(&timestamp) { timestamp } else { modified_ms(log, segment)?.min(now) };
    Some(*segment.timestamps.first_written.get_or_init(|| written))
}
