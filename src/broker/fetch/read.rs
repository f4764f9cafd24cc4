//! Reads the partitions of a fetch once, in the order of the request unless [`super::cold`] gives another.
//!
//! A client without a session names all its partitions each time. So what they have in common is looked up
//! once, and a partition without new records gets only the checks of its role and its offsets. What runs for
//! each partition is `#[inline]`: the release build does not inline across codegen units, and any change of
//! the crate can move a function to another unit.

use std::ops::Range;
use std::pin::pin;
use std::slice::{self, IterMut};
use std::sync::Arc;
use std::time::Duration;

use ketcd_base::types::Offset;
use ketcd_base::types::mutation::{Mutation, mutated};
use ketcd_log::{AbortedTransaction, FollowerFetch, Log, Read, ReadOptions};
use ketcd_protocol::error::ErrorCode;
use ketcd_replication::fetch_waiter::{FetchWaiter, PartitionKey};
use ketcd_replication::follower::{self, FetchPosition};
use ketcd_replication::replica_selector::{self, FollowerResponse};
use ketcd_replication::{Partition, PartitionError, Role, Source};
use tokio::time::Instant;

use super::behind::{Backlog, DISK_READ_BYTES_MIN};
use super::cold::{DiskWait, FetchRotation, rotated_places};
use super::fetched::{Content, FetchError, Fetched, PartitionData, Records};
use super::gaps::read_for_consumer;
use super::look_up::{check_read, topic_in, why_missing};
use super::session::FetchPartition;
use super::{FetchParams, Fetches};
use crate::context::partitions::{Topic, TopicTable};

/// How long a read waits at least for partitions whose role has not begun. Usually a role begins within
/// milliseconds.
const BEGINS_WITHIN_MIN: Duration = Duration::from_millis(100);

/// The partitions that a read registers a [`FetchWaiter`] with.
#[derive(Clone, Copy)]
pub(super) enum Watching<'a> {
    None,
    /// All, unless enough records are found: the fetch then does not wait.
    UntilEnough(&'a Arc<FetchWaiter>),
    All(&'a Arc<FetchWaiter>),
}

/// What is left to do for a partition.
#[derive(Clone, Copy)]
pub(crate) enum Step {
    AwaitRole(Source),
    ReadRecords { source: Source, from: Offset, end: Offset },
    Done,
}

/// One read of a fetch's partitions.
pub(crate) struct Reader<'a> {
    fetches: &'a Fetches,
    params: &'a FetchParams<'a>,
    /// How long the fetch waits for roles that have not begun, while it lacks records.
    ready_before: Instant,
    /// The same in any case. It is set at the first such role.
    ready_before_min: Option<Instant>,
    /// Otherwise each log is read, because that finds out whether its directory is offline.
    are_all_dirs_online: bool,
    /// It exists only if the reader is behind, which most readers are not.
    backlog: Option<Box<Backlog>>,
    /// The size of the records so far.
    total_bytes: usize,
    committed_wait: DiskWait,
    /// Producers wait for uncommitted records, so these do not queue behind the partitions that a follower
    /// copies.
    uncommitted_wait: DiskWait,
    /// Whether a partition was left out whose records are not in memory.
    has_cold: bool,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(fetches: &'a Fetches, params: &'a FetchParams<'a>, ready_before: Instant) -> Self {
        let are_all_dirs_online = !fetches.cx.log_dirs.has_failed_directory();
        Self {
            fetches,
            params,
            ready_before,
            are_all_dirs_online,
            ready_before_min: None,
            backlog: params.read_ahead.and_then(|share| share.backlog_if_behind(&fetches.cx.clock)),
            total_bytes: 0,
            committed_wait: DiskWait::default(),
            uncommitted_wait: DiskWait::default(),
            has_cold: false,
        }
    }

    /// Reads the partitions that are outdated. Returns the size of their records.
    pub(super) async fn read_all(mut self, fetched: &mut [Fetched], watching: Watching<'_>) -> usize {
        let topics = self.fetches.cx.partitions.table();

        if let Some(first) = self.params.rotation.and_then(FetchRotation::take_first) {
            // This case is rare. Without the box, its future would enlarge the future of every fetch.
            Box::pin(self.read_rotated(&topics, fetched, &first, watching)).await;
        } else {
            self.read_in_order(&topics, fetched, watching).await;
            self.prepare_next_fetch(fetched.iter());
        }
        self.total_bytes
    }

    async fn read_rotated(
        &mut self,
        topics: &TopicTable,
        fetched: &mut [Fetched],
        first: &PartitionKey,
        watching: Watching<'_>,
    ) {
        let places = rotated_places(fetched.iter().map(|one| &one.asked.key), first);
        for place in &places {
            if let Some(one) = fetched.get_mut(*place) {
                self.read_in_order(topics, slice::from_mut(one), watching).await;
            }
        }

        self.prepare_next_fetch(places.iter().filter_map(|place| fetched.get(*place)));
    }

    /// Reads ahead for the next fetch, and lets it begin with the partitions that this one has left on the
    /// disk.
    fn prepare_next_fetch<'f>(&mut self, in_order_of_reads: impl Iterator<Item = &'f Fetched>) {
        if let Some(backlog) = self.backlog.take() {
            self.has_cold |= backlog.read_ahead(&self.fetches.cx.clock);
        }

        if self.has_cold
            && let Some(rotation) = self.params.rotation
        {
            rotation.note_left_out(in_order_of_reads);
        }
    }

    async fn read_in_order(&mut self, topics: &TopicTable, fetched: &mut [Fetched], watching: Watching<'_>) {
        for partitions in fetched.chunk_by_mut(Fetched::has_topic_of) {
            let Some(first) = partitions.iter().find(|one| one.is_outdated) else { continue };
            if let Some(permissions) = self.params.permissions
                && let Err(code) = check_read(permissions, &first.asked.key.topic)
            {
                partitions.iter_mut().for_each(|one| one.fail(code.into()));
                continue;
            }

            let topic = topic_in(topics, &first.asked.key.topic).map(Arc::as_ref);
            let mut rest = partitions.iter_mut();
            while let Some((one, partition, step)) = self.next_unfinished(topic, &mut rest, watching) {
                if let Err(error) = self.finish(partition, one, step).await {
                    one.fail(error);
                }
            }
        }
    }

    /// Reads partitions of one topic until one has a step left that may wait. This loop is not `async`,
    /// because most have none.
    fn next_unfinished<'f, 't>(
        &self,
        topic: Option<&'t Topic>,
        partitions: &mut IterMut<'f, Fetched>,
        watching: Watching<'_>,
    ) -> Option<(&'f mut Fetched, &'t Arc<Partition>, Step)> {
        for one in partitions.filter(|one| one.is_outdated) {
            let Some(partition) = topic.and_then(|topic| topic.partition(one.asked.key.index)) else {
                one.fail(why_missing(&self.fetches.cx, &one.asked.key));
                continue;
            };

            // ORDER: before the read, so that no change is missed.
            self.watch(partition, &one.asked.key, watching);
            match self.begin(partition, one) {
                Ok(Step::Done) => {}
                Ok(step) => return Some((one, partition, step)),
                Err(error) => one.fail(error),
            }
        }
        None
    }

    fn has_enough(&self) -> bool {
        self.total_bytes >= self.params.min_bytes()
    }

    fn watch(&self, partition: &Partition, key: &PartitionKey, watching: Watching<'_>) {
        match watching {
            Watching::All(watch) => partition.watch(watch, key),
            Watching::UntilEnough(watch) if !self.has_enough() => partition.watch(watch, key),
            Watching::UntilEnough(_) | Watching::None => {}
        }
    }

    /// The part of a partition's read that never waits.
    #[inline]
    pub(crate) fn begin(&self, partition: &Partition, one: &mut Fetched) -> Result<Step, FetchError> {
        let source = self.check_role(partition, &one.asked)?;
        if partition.is_role_starting() {
            return Ok(Step::AwaitRole(source));
        }
        self.read_offsets(partition, one, source)
    }

    pub(crate) async fn finish(
        &mut self,
        partition: &Arc<Partition>,
        one: &mut Fetched,
        mut step: Step,
    ) -> Result<(), FetchError> {
        if let Step::AwaitRole(source) = step {
            // This case is rare. Without the box, its future would enlarge the future of every fetch.
            Box::pin(partition.ready_before(self.role_deadline())).await?;
            step = self.read_offsets(partition, one, source)?;
        }

        if let Step::ReadRecords { source, from, end } = step {
            let content = self.read_records(partition, &one.asked, from..end, source).await?;
            if let Ok(data) = &mut one.outcome {
                data.content = content;
            }
        }
        Ok(())
    }

    /// Gives `one` its outcome, without records. As a call, it would return large values through memory for
    /// each idle partition.
    #[inline(always)]
    fn read_offsets(
        &self,
        partition: &Partition,
        one: &mut Fetched,
        source: Source,
    ) -> Result<Step, FetchError> {
        let from = Offset::new(one.asked.fetch_offset).ok_or_else(|| out_of_range(partition))?;
        let redirection = self
            .check_position(partition, &one.asked, from, source)
            .map_err(|error| with_lost_start(error, partition))?;
        let data = self.offsets_of(partition);
        if let Some(content) = redirection {
            one.outcome = Ok(PartitionData { content, ..data });
            return Ok(Step::Done);
        }

        if self.params.follower.is_none() && from > data.high_watermark && mutated(Mutation::C3OutOfRange) {
            return Err(out_of_range(partition)); // what rule C3 forbids
        }
        let end = self.readable_end(partition, &data);
        one.outcome = Ok(data);

        let is_idle = self.are_all_dirs_online && partition.log().is_empty_read(from, end);
        Ok(if is_idle { Step::Done } else { Step::ReadRecords { source, from, end } })
    }

    #[inline]
    fn check_role(&self, partition: &Partition, asked: &FetchPartition) -> Result<Source, FetchError> {
        let known_epoch = if mutated(Mutation::L8NoEpochCheck) { None } else { asked.current_leader_epoch };
        let source = if self.params.may_read_follower {
            partition.check_source(known_epoch)
        } else {
            partition.check_leader(known_epoch).map(|_| Source::Leader)
        };
        source.map_err(|error| self.with_current_leader(error, partition))
    }

    /// Adds the leader to the error of a client with an old epoch (KIP-951).
    #[cold]
    fn with_current_leader(&self, error: PartitionError, partition: &Partition) -> FetchError {
        let mut error = FetchError::from(error);
        if error.code == ErrorCode::FencedLeaderEpoch {
            error.leader = match partition.role() {
                Role::Leader { epoch } => Some((self.fetches.cx.metadata.broker_id(), epoch)),
                Role::NotLeader { leader, epoch } => leader.map(|leader| (leader, epoch)),
            };
        }
        error
    }

    fn role_deadline(&mut self) -> Instant {
        let soon = *self.ready_before_min.get_or_insert_with(|| Instant::now() + BEGINS_WITHIN_MIN);
        // With enough records, the response should not wait for other partitions.
        if self.has_enough() { soon } else { self.ready_before.max(soon) }
    }

    /// Returns what the client gets in the place of records, if it should not read on here. Notes the
    /// position of a follower.
    #[inline(always)]
    fn check_position(
        &self,
        partition: &Partition,
        asked: &FetchPartition,
        from: Offset,
        source: Source,
    ) -> Result<Option<Content>, FetchError> {
        if let Source::Follower { in_sync } = source {
            check_offset_of_follower(partition, from, in_sync)?;
        }

        let log = partition.log();
        let position = FetchPosition { offset: from, last_fetched_epoch: asked.last_fetched_epoch };
        let diverging = match self.params.follower {
            Some(follower) => partition
                .fetched_by_follower(follower, position, asked.log_start, asked.current_leader_epoch)
                .map_err(|error| self.with_current_leader(error, partition))?,
            // Records above a follower's high watermark may still be truncated: they do not prove a
            // divergence.
            None if source != Source::Leader && from > log.high_watermark() => None,
            None => follower::divergence(log.as_ref(), position),
        };
        if let Some((epoch, end)) = diverging {
            return Ok(Some(Content::Diverging { epoch, end }));
        }

        match self.params.near {
            Some((client, image)) if from >= log.log_start_offset() => {
                Ok(partition.nearest(image, client, from).map(Content::Nearest))
            }
            _ => Ok(None),
        }
    }

    #[inline]
    fn offsets_of(&self, partition: &Partition) -> PartitionData {
        let log = partition.log();
        PartitionData {
            high_watermark: log.high_watermark(),
            last_stable_offset: log.last_stable_offset(),
            // Followers get the start of the local log, and evict what the leader has evicted.
            log_start_offset: match self.params.follower {
                Some(_) => log.log_start_offset(),
                None => partition.start_or_zero(),
            },
            content: Content::Nothing,
        }
    }

    fn readable_end(&self, partition: &Partition, data: &PartitionData) -> Offset {
        match self.params.follower {
            Some(_) => partition.log().log_end_offset(),
            None if self.params.read_committed => data.last_stable_offset,
            None => data.high_watermark,
        }
    }

    async fn read_records(
        &mut self,
        partition: &Arc<Partition>,
        asked: &FetchPartition,
        Range { start: from, end }: Range<Offset>,
        source: Source,
    ) -> Result<Content, FetchError> {
        let copy = self.note_copy(partition, from, asked.clean_end);
        let resume = asked.cursor.filter(|resume| resume.topic_id == partition.topic_id());
        let log = partition.log();
        let is_committed = from < log.high_watermark();
        let mut options = ReadOptions {
            max_bytes: usize::try_from(asked.max_bytes).unwrap_or(0),
            min_one_batch: self.total_bytes == 0,
            end,
            cursor: resume.map(|resume| resume.cursor),
        };
        let wanted = options;

        let remaining = self.params.max_bytes.saturating_sub(self.total_bytes);
        if self.total_bytes > 0 && remaining == 0 {
            return Ok(self.leave_out(log, from, &wanted));
        }
        if let Some(follower) = self.params.follower
            && let Some(time) = self.fetches.throttled_for(partition, follower)
        {
            return Ok(Content::Throttled(time));
        }

        options.max_bytes = options.max_bytes.min(remaining);
        if is_committed && self.backlog.is_none() && is_large_disk_read(log, from, &options) {
            // ORDER: before the read. Hundreds of readers may begin at once, and each needs its limit.
            self.begin_backlog();
        }
        if let Some(room) = self.disk_room(is_committed)
            && (room == 0 || room < options.max_bytes)
            && log.read_needs_disk(from, &options)
        {
            if room == 0 {
                return Ok(self.leave_on_disk(log, from, &wanted));
            }
            options.max_bytes = room;
        }

        let wait = if is_committed { &mut self.committed_wait } else { &mut self.uncommitted_wait };
        let (read, aborted) = if self.params.follower.is_some() {
            let read = pin!(log.read(from, options).into_future());
            (wait.measure(read).await.map_err(PartitionError::from)?, Vec::new())
        } else {
            let read = pin!(read_for_consumer(partition, from, options, self.params.read_committed));
            wait.measure(read).await?
        };
        if is_committed {
            self.note_read(log, &read, &wanted);
        }
        if read.size_bytes == 0 {
            // The first batch does not fit. If the reader's share is the reason, only the rotation gives this
            // partition its turn.
            let is_cold = self.total_bytes > 0 && options.max_bytes < wanted.max_bytes.min(remaining);
            return Ok(if is_cold {
                self.leave_on_disk(log, from, &wanted)
            } else {
                self.leave_out(log, from, &wanted)
            });
        }

        self.total_bytes += read.size_bytes;
        let is_from_follower = source != Source::Leader;
        let partition = Arc::clone(partition);
        Ok(Content::Records(Box::new(Records { partition, read, aborted, end, is_from_follower, copy })))
    }

    /// How many more bytes the response may load from the disk, if there is a limit. Producers wait for
    /// uncommitted records, so the share of a follower that is behind does not limit those.
    #[inline]
    fn disk_room(&self, is_committed: bool) -> Option<usize> {
        let wait = if is_committed { &self.committed_wait } else { &self.uncommitted_wait };
        if wait.is_over() {
            return Some(0);
        }
        if !is_committed {
            return None;
        }
        self.backlog.as_ref().map(|backlog| backlog.disk_room())
    }

    /// Leaves the records of a partition to a later fetch. `wanted` has the limits that the client has set.
    fn leave_out(&mut self, log: &Arc<Log>, from: Offset, wanted: &ReadOptions) -> Content {
        if from >= wanted.end {
            return Content::Nothing;
        }

        if let Some(backlog) = &mut self.backlog
            && from < log.high_watermark()
        {
            backlog.note_left_out(log, from, wanted);
        }
        Content::LeftOut
    }

    /// Leaves out a partition whose records are not in memory, and lets the next fetch begin with it.
    #[cold]
    fn leave_on_disk(&mut self, log: &Arc<Log>, from: Offset, wanted: &ReadOptions) -> Content {
        self.has_cold = true;
        self.begin_backlog();
        self.leave_out(log, from, wanted);
        Content::Cold
    }

    /// Counts a read of committed records against the reader's share, if the reader is behind.
    #[inline]
    fn note_read(&mut self, log: &Arc<Log>, read: &Read, wanted: &ReadOptions) {
        let next = read.cursor.filter(|next| read.size_bytes > 0 && next.offset() < wanted.end);
        let behind_at = next.filter(|next| log.is_behind(*next));
        if behind_at.is_some() {
            self.begin_backlog();
        }

        if let Some(backlog) = &mut self.backlog {
            backlog.note_read(log, read, behind_at, wanted);
        }
    }

    /// Counts the reader among those that are behind, unless it already is.
    fn begin_backlog(&mut self) {
        if self.backlog.is_none() {
            let Fetches { read_ahead: budget, cx, .. } = self.fetches;
            self.backlog = self.params.read_ahead.map(|share| share.join(budget, &cx.clock));
        }
    }

    /// Tells the log how far a follower is that lacks committed records (rule F9).
    fn note_copy(&self, partition: &Partition, from: Offset, clean_end: Offset) -> Option<FollowerFetch> {
        let follower = self.params.follower?.id;
        if from >= partition.log().high_watermark() {
            return None;
        }

        let fetch =
            FollowerFetch { follower, offset: from, leader_epoch: partition.role().epoch(), clean_end };
        partition.log().note_fetch(fetch);
        Some(fetch)
    }
}

/// Whether a read would load more than the smallest share allows. Readers at the end of a log pay only for
/// the guess.
#[inline]
fn is_large_disk_read(log: &Log, from: Offset, options: &ReadOptions) -> bool {
    log.may_have_bytes_after(from, DISK_READ_BYTES_MIN) && log.read_needs_disk(from, options)
}

/// Checks that a follower may serve a consumer at this offset.
fn check_offset_of_follower(partition: &Partition, from: Offset, in_sync: bool) -> Result<(), FetchError> {
    let held = partition.offsets(in_sync);
    if from < held.start {
        // Only the leader knows what the bucket has (rule R4).
        partition.tier_leader()?;
    }

    match replica_selector::as_follower(held, from) {
        FollowerResponse::Records => Ok(()),
        // The leader may have the offset, and this error makes the consumer fetch from there.
        FollowerResponse::NotAvailable => Err(ErrorCode::OffsetNotAvailable.into()),
        FollowerResponse::OutOfRange => Err(out_of_range(partition)),
    }
}

fn out_of_range(partition: &Partition) -> FetchError {
    let log = partition.log();
    FetchError {
        bounds: Some((log.log_start_offset(), log.log_end_offset())),
        ..ErrorCode::OffsetOutOfRange.into()
    }
}

/// A follower that begins again at the leader's log start must learn of a loss before it. When it leads, it
/// must not treat the consumers there as out of range.
#[cold]
fn with_lost_start(error: FetchError, partition: &Partition) -> FetchError {
    FetchError { lost_from: error.bounds.and_then(|(start, _)| partition.lost_before(start)), ..error }
}

/// Reads records of either tier and, for `read_committed`, the aborted transactions among them.
pub(crate) async fn read_with_aborted(
    partition: &Partition,
    mut from: Offset,
    options: ReadOptions,
    read_committed: bool,
) -> Result<(Read, Vec<AbortedTransaction>), PartitionError> {
    let log = partition.log();
    loop {
        let seen = log.segments_version();
        let read = log.read(from, options).await;

        // ORDER: after the local read, which an eviction may overtake (rule R4).
        if from < log.log_start_offset() && partition.tier().is_some() {
            let (read, aborted) = partition.read_remote(from, options)?;
            return Ok((read, if read_committed { aborted } else { Vec::new() }));
        }

        if partition.is_lost_before_first_record(from) {
            from = log.log_start_offset();
            continue;
        }

        let read = read?;
        if !read_committed || read.size_bytes == 0 {
            return Ok((read, Vec::new()));
        }

        let to = read.cursor.map_or(options.end, |cursor| cursor.offset());
        let aborted = log.aborted_transactions(from, to).await?;
        // Otherwise a cleaning may have removed the transactions after their records were read.
        if log.has_segments(&seen) {
            return Ok((read, aborted));
        }
    }
}
