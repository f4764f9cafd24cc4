//! Defines [`Log`], which is one partition's offsets, leader epochs and segments. Only this module and its
//! submodules see the fields of that type.
//!
//! A *closed* log has no open file and no memory map, and takes a few hundred bytes. An *open* log has a
//! [`writer`], which is the state that appends change. The [`writer_queue`] gives the writer to one thread at
//! a time, as a [`Writing`](writer_queue::Writing). That type has the methods that only this thread may call.
//! The modules [`mod@write`] and [`read`] use an open log, and [`recovery`] opens and closes it.

mod directory;
mod epochs;
pub(super) mod expiry;
pub(super) mod failing;
mod index_files;
pub(super) mod location;
pub(crate) mod open_limit;
pub(super) mod read;
mod readiness;
pub(super) mod recovery;
pub(super) mod registry;
pub(super) mod segment_list;
pub(super) mod tiering;
pub(super) mod write;
pub(super) mod writer;
pub(super) mod writer_queue;
mod writing;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, AtomicU64, Ordering};

use arc_swap::{ArcSwap, ArcSwapOption};
use ketcd_base::types::{MaybeFuture, Millis, Offset, TopicId, TopicPartition};
use ketcd_config::TopicConfig;
use parking_lot::{Mutex, RwLock};

use self::epochs::EpochCache;
use self::expiry::Expiry;
use self::failing::FailureState;
use self::read::read_committed::UnstableOffsets;
use self::recovery::damage::MissingPart;
use self::registry::{LogRegistry, Usage};
use self::segment_list::SegmentList;
use self::write::sync::Syncs;
use self::writer_queue::{Closed, WriterState, Writes};
use super::callbacks::Callback;
use super::error::Unusable;
use super::format::clean_shutdown::{LogEnd, UNKNOWN};
use super::format::offset;
use super::log_dir::LogDir;
use super::producers::ProducerEntry;
use super::segment::Segment;

/// All logs of a broker, by partition.
pub(super) type LogTable = Mutex<HashMap<TopicPartition, Arc<Log>>>;

/// One partition's log. Cheap while idle; shared by all readers and writers of the partition.
///
/// # Invariants
///
/// While the log is open and no job of its writer queue runs, its offsets are in this order:
///
/// ```text
/// log start <= last stable offset <= high watermark <= log end
///                                    recovery point <= log end
/// ```
///
/// Each field says when its part does not hold. Debug builds check the invariants after each job. Another
/// thread reads the offsets one by one, so it may see values from before and after a change.
#[derive(Debug)]
pub struct Log {
    /// The log directory that has the log's files. It changes only in `Writing::change_dir`.
    log_dir: ArcSwap<LogDir>,
    partition: TopicPartition,
    topic_id: TopicId,
    config: ArcSwap<TopicConfig>,
    /// Invariant: `0 <= log_start <= high_watermark`. Only the holder of the writer changes it.
    ///
    /// It does not hold while a job raises the start, which it does before it raises the high watermark, or
    /// while a job restarts the log at another offset. It may not hold before recovery, because the two
    /// offsets then come from checkpoints of different ages.
    log_start: AtomicI64,
    /// The offset of the next record. Only the holder of the writer changes it. Before recovery it is an
    /// estimate: the recovery point or the log start, whichever is higher.
    log_end: AtomicI64,
    /// Invariant: `high_watermark <= log_end`. Any thread may raise it, up to the end that this thread has
    /// read. Only the holder of the writer lowers it, and does so before it lowers `log_end`.
    ///
    /// It does not hold while a job restarts the log beyond its end. It may not hold before recovery or in a
    /// damaged log, where a stored high watermark beyond the end is the evidence that records are missing.
    high_watermark: AtomicI64,
    /// Invariant: `recovery_point <= log_end`. A sync raises it, and a truncation lowers it first. The lock
    /// `syncs.running` keeps the two apart.
    ///
    /// It has no order with the other offsets: records can be committed or deleted before they are synced. In
    /// a damaged log it may lie beyond the last intact record.
    recovery_point: AtomicI64,
    size_bytes: AtomicU64,
    /// The largest timestamp of the first segment, as the last retention check or the last close found it. It
    /// is [`Millis::MIN`] while it is unknown, which makes a retention check due.
    first_largest_timestamp: AtomicI64,
    /// Whether the log's offsets and open transactions are known. If they are not, for example after an
    /// unclean stop, the log must be opened to find them.
    recovered: AtomicBool,
    /// The segments of an open log; `None` while the log is closed.
    ///
    /// Invariant: their base offsets rise strictly, and the last segment is the one to which the writer
    /// appends. During a roll or a truncation the last segment may be another one, and while a job restarts
    /// the log the list is briefly empty.
    segments: ArcSwapOption<Vec<Arc<Segment>>>,
    /// This lock is held for writing while segment files are renamed, and for reading while a segment file is
    /// opened by its name.
    swapping: RwLock<()>,
    /// The number of readers that may hold records beyond the high watermark. A truncation must not overwrite
    /// their bytes (`read/uncommitted.rs`).
    uncommitted_reads: AtomicU32,
    /// The file `ketcd-segments`. Lock order: `swapping`, the files of a segment's indexes, the lock of this
    /// list.
    list: SegmentList,
    /// What compaction has removed, and which followers are still copying the log. It is `None` unless the
    /// log is compacted.
    expiry: Mutex<Option<Box<Expiry>>>,
    epochs: EpochCache,
    /// The transactions that hold back the last stable offset. That offset is not stored:
    /// [`Log::last_stable_offset`] computes it and limits it to `log_start..=high_watermark`, because
    /// retention may have removed the start of an open transaction.
    undecided: UnstableOffsets,
    writes: Writes,
    syncs: Syncs,
    failure: FailureState,
    usage: Usage,
    /// The listener that [`Log::on_append`] has set.
    appended: Callback<dyn Fn(Offset, usize) + Send + Sync>,
    /// The listener that [`Log::on_damage`] has set.
    damaged: Callback<dyn Fn(Option<MissingPart>) + Send + Sync>,
}

impl Log {
    pub(super) fn new(
        log_dir: Arc<LogDir>,
        registry: &Arc<LogRegistry>,
        partition: TopicPartition,
        topic_id: TopicId,
        config: Arc<TopicConfig>,
        ClosedLogState { closed, recovery_point, end }: ClosedLogState,
    ) -> Arc<Self> {
        let recovered = !matches!(closed, Closed::Unclean) && end.first_undecided != Some(UNKNOWN);
        let log = Arc::new_cyclic(|me| Self {
            usage: Usage::new(registry, me, log_dir.clock.moment()),
            log_dir: ArcSwap::new(log_dir),
            partition,
            topic_id,
            config: ArcSwap::new(config),
            log_start: AtomicI64::new(end.log_start),
            log_end: AtomicI64::new(end.log_end),
            high_watermark: AtomicI64::new(end.high_watermark),
            recovery_point: AtomicI64::new(recovery_point),
            size_bytes: AtomicU64::new(end.size_bytes),
            first_largest_timestamp: AtomicI64::new(end.first_largest_timestamp),
            recovered: AtomicBool::new(recovered),
            segments: ArcSwapOption::empty(),
            swapping: RwLock::new(()),
            uncommitted_reads: AtomicU32::new(0),
            epochs: EpochCache::new(end.epochs),
            list: SegmentList::default(),
            expiry: Mutex::new(None),
            undecided: UnstableOffsets::new(end.first_undecided),
            writes: Writes::new(closed),
            syncs: Syncs::default(),
            failure: FailureState::default(),
            appended: Callback::default(),
            damaged: Callback::default(),
        });
        log.activate();
        log
    }

    pub const fn partition(&self) -> &TopicPartition {
        &self.partition
    }

    pub const fn topic_id(&self) -> TopicId {
        self.topic_id
    }

    /// Returns the offset of the first record that may be read from this log. Retention, DeleteRecords and
    /// tiering raise it. A tiered partition may have earlier records in the bucket.
    #[inline]
    pub fn log_start_offset(&self) -> Offset {
        offset(self.log_start.load(Ordering::Acquire))
    }

    /// Returns the offset that the next record will get. Until [`Log::ready`] has succeeded once, the value
    /// is only a lower bound.
    #[inline]
    pub fn log_end_offset(&self) -> Offset {
        offset(self.log_end.load(Ordering::Acquire))
    }

    /// Returns the offset after the last committed record, which [`Log::update_high_watermark`] raises.
    #[inline]
    pub fn high_watermark(&self) -> Offset {
        offset(self.high_watermark.load(Ordering::Acquire))
    }

    /// Raises the high watermark to `to`, but not beyond the log's end, and returns the new high watermark.
    /// The caller ensures that the records are committed.
    ///
    /// Several threads may call this concurrently, because only a truncation lowers the high watermark.
    pub fn update_high_watermark(&self, to: Offset) -> Offset {
        let to = to.get().min(self.log_end.load(Ordering::Acquire));
        let before = self.high_watermark.fetch_max(to, Ordering::AcqRel);
        self.activate();
        offset(before.max(to))
    }

    /// Returns the offset below which all records are synced to the disk.
    pub fn recovery_point(&self) -> Offset {
        offset(self.recovery_point.load(Ordering::Acquire))
    }

    /// Returns the size of all segments, not counting the zeros that follow the last record in a file.
    pub fn size_bytes(&self) -> u64 {
        self.size_bytes.load(Ordering::Relaxed)
    }

    /// Returns the topic's configuration, as [`Log::update_config`] last set it.
    pub fn config(&self) -> Arc<TopicConfig> {
        self.config.load_full()
    }

    /// Replaces the topic's configuration. The change applies from the next operation on.
    pub fn update_config(&self, config: Arc<TopicConfig>) {
        // Storing a new value is expensive, because it visits every thread.
        if !Arc::ptr_eq(&self.config.load(), &config) {
            self.config.store(config);
        }
    }

    /// Returns the state of the log's idempotent producers, ordered by producer id.
    pub fn producers(self: &Arc<Self>) -> MaybeFuture<Result<Vec<ProducerEntry>, Unusable>> {
        if let WriterState::Open(writer) = &self.writes.queue.lock().state {
            return MaybeFuture::Ready(Ok(writer.producers.describe()));
        }
        self.submit(|writing| writing.open().map(|open| open.writer.producers.describe()))
    }

    /// Borrows the topic's configuration, which is cheaper than [`Log::config`]. Do not keep the result.
    pub fn config_ref(&self) -> arc_swap::Guard<Arc<TopicConfig>> {
        self.config.load()
    }

    /// Returns the segments in offset order, with the active segment last, or `None` while the log is closed.
    pub(super) fn segments(&self) -> Option<Arc<Vec<Arc<Segment>>>> {
        self.segments.load_full()
    }

    pub(super) fn segments_ref(&self) -> arc_swap::Guard<Option<Arc<Vec<Arc<Segment>>>>> {
        self.segments.load()
    }

    pub(super) fn has_segment(&self, segment: &Arc<Segment>) -> bool {
        self.segments_ref().as_ref().is_some_and(|all| contains(all, segment))
    }

    /// Sets the listener that is called after every append, in order, before the append returns. The listener
    /// gets the new end offset and the number of appended bytes. Other appends wait while it runs, so it must
    /// be short and must not append.
    ///
    /// With `ketcd.flush=ack`, the listener is called after each sync instead, once for all appends that the
    /// sync covers. Only the first call of `on_append` has an effect.
    pub fn on_append(&self, listener: impl Fn(Offset, usize) + Send + Sync + 'static) {
        self.appended.set(Box::new(listener));
    }

    /// Sets the listener that is called each time the log's files are opened and found damaged. It gets
    /// the missing part, or `None` if intact records follow the damage. It runs before the error is returned,
    /// on a storage thread that holds no lock. Only the first call of `on_damage` has an effect.
    pub fn on_damage(&self, report: impl Fn(Option<MissingPart>) + Send + Sync + 'static) {
        self.damaged.set(Box::new(report));
    }

    /// Whether the log is open, which means that it has its segments in memory and its active file open.
    pub fn is_open(&self) -> bool {
        self.segments.load().is_some()
    }

    /// Returns the time before which a producer's last write must lie for that producer to be expired at
    /// `now` (`producer.id.expiration.ms`).
    pub(super) fn producers_expire_before(&self, now: Millis) -> Millis {
        now.saturating_sub(self.log_dir().options.producer_id_expiration_ms.load(Ordering::Relaxed))
    }

    pub(super) fn is_removed(&self) -> bool {
        self.syncs.removed.load(Ordering::Acquire)
    }
}

/// Returns the base offset of the first of a log's `segments`, or 0 if there are none. An open log has no
/// segments for a moment while it restarts empty.
fn first_offset(segments: &[Arc<Segment>]) -> Offset {
    segments.first().map_or(Offset::ZERO, |segment| offset(segment.base_offset()))
}

fn are_in_order(segments: &[Arc<Segment>]) -> bool {
    segments.is_sorted_by(|one, next| one.base_offset() < next.base_offset())
}

fn contains(segments: &[Arc<Segment>], segment: &Arc<Segment>) -> bool {
    segments
        .get(read::segment_of(segments, segment.base_offset()))
        .is_some_and(|one| Arc::ptr_eq(one, segment))
}

/// The state of a log before its files are opened.
#[derive(Debug)]
pub(super) struct ClosedLogState {
    pub closed: Closed,
    pub recovery_point: i64,
    pub end: LogEnd,
}

impl ClosedLogState {
    pub fn new_log() -> Self {
        Self { closed: Closed::New, recovery_point: 0, end: LogEnd::of_new_log() }
    }

    /// Returns the state of a log that was closed cleanly at `end`.
    pub const fn clean(end: LogEnd) -> Self {
        let closed = Closed::Clean { active_base: end.active_base, active_position: end.active_position };
        Self { closed, recovery_point: end.log_end, end }
    }
}

#[cfg(test)]
mod tests {
    use std::panic::{AssertUnwindSafe, catch_unwind};

    use super::*;
    use crate::testing::{Fixture, NOW, append_ok, batch, config};

    #[test]
    fn each_offset_beyond_the_end_breaks_an_invariant() {
        let fixture = Fixture::in_memory();
        let log = fixture.log(config());
        append_ok(&log, batch(NOW, &[b"value"]));
        fixture.storage.settle();

        let noticed = log.submit(|writing| {
            let log = writing.log;
            Ok::<_, Unusable>([&log.log_start, &log.high_watermark, &log.recovery_point].map(|field| {
                let right = field.swap(2, Ordering::AcqRel);
                let checked = catch_unwind(AssertUnwindSafe(|| writing.assert_invariants()));
                field.store(right, Ordering::Release);
                checked.is_err()
            }))
        });
        assert_eq!(noticed.wait_blocking().unwrap(), [true; 3]);
    }

    #[test]
    fn idle_log_handle_takes_at_most_528_bytes() {
        assert!(size_of::<Log>() <= 528, "{}", size_of::<Log>());
    }
}
