//! The fetch of a share session: it acquires records in its partitions, and waits if there are none.
//!
//! It checks only the partitions in the session's watch, in their order there. One that had records goes to
//! the end, so none starves; one that had none leaves the watch until a turn reaches the session (see
//! [`turns`](super::turns)), so idle partitions cost nothing.
//!
//! A partition whose state is stored late comes last: it delivers only to a fetch that would otherwise end
//! empty. Each request with its acknowledgements waits for that write, which would delay the other
//! partitions. And a failover delivers its records again until the write is done, so they should be few.

use std::pin::pin;
use std::sync::Arc;

use ketcd_base::telemetry::events;
use ketcd_base::telemetry::metrics::{self, Flow};
use ketcd_coordinator::share::partition::Acquisition;
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::messages::share_fetch::RECORD_LIMIT;

use super::ShareGroups;
use super::loaded::{LeaderPartition, NO_STATE, PendingWrites};
use super::read::AcquireRequest;
use super::request::{GRACE, Limits, PartitionResponses, RequestTimes, ShareRequest};
use super::sessions::{CachedPartition, Session};
use super::turns::{Demand, Turn};
use crate::fetch::FetchError;
use crate::fetch::cold::DiskWait;

pub(super) struct Fetch<'a> {
    pub share_groups: &'a ShareGroups,
    pub asked: &'a ShareRequest<'a>,
    pub session: &'a Session,
    pub limits: Limits,
    pub time: RequestTimes,
}

/// What one check of the partitions has found.
#[derive(Default)]
struct Found {
    records: Vec<(Arc<CachedPartition>, LeaderPartition, AcquireRequest)>,
    errors: Vec<(Arc<CachedPartition>, FetchError)>,
    /// Their state is being loaded, or its write is late.
    not_ready: Vec<Arc<CachedPartition>>,
}

/// Whether a check of the partitions takes records from those whose state is stored late.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LatePartitions {
    Skipped,
    Included,
}

/// Whether the partitions have the minimum of bytes that a fetch asks for.
#[derive(Clone, Copy)]
enum Supply {
    Enough,
    TooLittle,
    /// The partitions that this session can read have too little, but another session may be able to read
    /// more of them.
    Unknown,
}

impl Fetch<'_> {
    /// Ends with the first records, or with an error that is new to the member: it would fetch again
    /// immediately after an old one.
    pub async fn run(self, responses: &mut PartitionResponses) {
        let demand = (self.min_bytes() > 1).then(|| self.session.demand(self.min_bytes()));
        let mut turn = None;
        while !self.session.ended.is_cancelled() {
            let now = tokio::time::Instant::now();
            let has_passed = |deadline| now >= deadline || self.share_groups.cx.stopping.is_cancelled();
            let mut steps = self.share_groups.steps_of(self.session);
            let all_due = self.session.recheck_if_due(now);

            let mut disk_wait = DiskWait::default();
            let supply = if has_passed(self.time.deadline) {
                Supply::Enough
            } else {
                self.supply(&mut steps, &mut disk_wait).await
            };
            let mut found = match (supply, turn) {
                (Supply::Enough, turn) => {
                    self.acquire(&mut steps, &mut disk_wait, turn, LatePartitions::Skipped).await
                }
                (Supply::TooLittle, Some(turn)) => {
                    turn.pass_over(demand);
                    Found::default()
                }
                (_, turn) => {
                    drop(turn);
                    Found::default()
                }
            };
            if found.records.is_empty() && !found.not_ready.is_empty() && has_passed(self.time.deadline) {
                found.records =
                    self.acquire(&mut steps, &mut disk_wait, None, LatePartitions::Included).await.records;
            }
            for (held, source, taking) in found.records {
                deliver(&held, &source, taking, responses);
            }

            let new_errors = found.errors.iter().filter(|(held, error)| held.note(error.code)).count();
            let deadline = self.time.until(!found.not_ready.iter().any(|held| self.is_in_first_load(held)));
            if new_errors > 0 || has_passed(deadline) || responses.records > 0 {
                return add_errors(found.not_ready, found.errors, responses);
            }

            let wakes_at = if has_passed(self.time.deadline) { deadline } else { self.time.deadline };
            turn = self.wait(wakes_at.min(all_due), demand).await;
        }
    }

    fn min_bytes(&self) -> usize {
        usize::try_from(self.asked.request.min_bytes).unwrap_or(0).min(self.limits.max_bytes)
    }

    /// Whether a partition that is not ready has just joined the session, and nothing has failed yet.
    fn is_in_first_load(&self, held: &CachedPartition) -> bool {
        self.share_groups.cx.clock.moment() < held.since + GRACE && !held.slot.load_has_failed()
    }

    /// The source of a partition, if it is ready. The session is in its queue from now on.
    fn source(
        &self,
        held: &CachedPartition,
        late: LatePartitions,
    ) -> Result<Option<LeaderPartition>, FetchError> {
        held.place.enter();

        let Some(source) = self.share_groups.readable_source(self.asked, held)? else { return Ok(None) };
        if source.loaded.is_late() && (late == LatePartitions::Skipped || !self.may_run_ahead(held)) {
            return Ok(None);
        }
        source.partition.watch_as_group(&held.slot.queue);
        Ok(Some(source))
    }

    /// Whether a partition may deliver records although its state is not stored. That ends when health
    /// reports the failure, or when another broker may be delivering the same records.
    fn may_run_ahead(&self, held: &CachedPartition) -> bool {
        let cx = &self.share_groups.cx;
        !cx.may_be_deposed() && held.slot.state_failures.lasting_cause(cx.clock.moment()).is_none()
    }

    /// The supply also counts as enough if the disk takes too long to tell, or if there is a new error.
    async fn supply(&self, steps: &mut PendingWrites<'_>, disk_wait: &mut DiskWait) -> Supply {
        let mut lacking = self.min_bytes();
        if lacking <= 1 {
            return Supply::Enough;
        }

        let mut supply = Supply::TooLittle;
        for held in self.session.marked() {
            match self.source(&held, LatePartitions::Skipped) {
                Ok(Some(source)) => {
                    // After an error, the acquisition finds it again.
                    let available = disk_wait
                        .measure(pin!(source.available_bytes(steps, lacking)))
                        .await
                        .unwrap_or(lacking);
                    lacking = lacking.saturating_sub(available);
                }
                Err(error) if held.is_new(error.code) => return Supply::Enough,
                _ => supply = Supply::Unknown,
            }
            if lacking == 0 || disk_wait.is_over() {
                return Supply::Enough;
            }
        }
        supply
    }

    /// Acquires records in the marked partitions. `turn` is passed on, unless its partition has none left.
    async fn acquire(
        &self,
        steps: &mut PendingWrites<'_>,
        disk_wait: &mut DiskWait,
        mut turn: Option<Turn>,
        late: LatePartitions,
    ) -> Found {
        let request = self.asked.request;
        let watch = &self.session.waiter.watch;
        let mut found = Found::default();
        let completes_batches = request.acquire_mode != RECORD_LIMIT;
        let acquisition =
            Acquisition::new(request.max_records.into(), completes_batches, request.batch_size.into());
        let mut taking = AcquireRequest::new(acquisition, self.limits.max_bytes);

        for _ in 0..watch.marked() {
            let Some(held) = watch.take_first().and_then(|key| self.session.fetched(&key)) else { continue };
            let acquired = disk_wait.measure(pin!(self.acquire_in(&held, steps, &mut taking, late))).await;
            let source = match acquired {
                Ok(Some(source)) => source,
                failed => {
                    watch.mark(&held.watch_key());
                    match failed {
                        Err(error) => found.errors.push((held, error)),
                        Ok(_) => found.not_ready.push(held),
                    }
                    continue;
                }
            };

            let next = taking.of_next_partition();
            let is_complete = taking.is_complete();
            if let Some(turn) = turn.take_if(|turn| turn.is_at(&held.place)) {
                // Records that are still in the bucket get a new turn when their download ends.
                let found_nothing = taking.size_bytes == 0 && !is_complete;
                if found_nothing || !source.has_available(steps) {
                    turn.end();
                }
            }

            if taking.size_bytes > 0 {
                held.place.move_to_end();
                watch.mark(&held.watch_key());
                found.records.push((held, source, taking));
            } else if is_complete {
                // Its next record is too large for the rest of the response, or must come alone.
                watch.mark_first(&held.watch_key());
            }

            // The locks of the acquired records expire while the disk is read. The next fetch begins with the
            // partitions that are left.
            if is_complete || (disk_wait.is_over() && !found.records.is_empty()) {
                break;
            }
            taking = next;
        }
        found
    }

    /// Acquires records of one partition, if it is ready.
    async fn acquire_in(
        &self,
        held: &CachedPartition,
        steps: &mut PendingWrites<'_>,
        taking: &mut AcquireRequest,
        late: LatePartitions,
    ) -> Result<Option<LeaderPartition>, FetchError> {
        let Some(source) = self.source(held, late)? else { return Ok(None) };
        match source.acquire(steps, taking).await {
            Err(error) if taking.size_bytes == 0 => {
                *taking = taking.of_next_partition();
                return Err(error);
            }
            // What is acquired is delivered, also after an error: the next fetch finds that again.
            _ => held.note(ErrorCode::None),
        };
        Ok(Some(source))
    }

    async fn wait(&self, deadline: tokio::time::Instant, demand: Option<Demand>) -> Option<Turn> {
        let waiter = &self.session.waiter;
        let wait = async {
            tokio::select! {
                () = waiter.watch.woken() => events::SHARE_FETCH_WAKEUPS.count(),
                () = tokio::time::sleep_until(deadline) => {}
                () = self.session.ended.cancelled() => {}
                () = self.share_groups.cx.stopping.cancelled() => {}
            }
        };
        waiter.accept_turn(demand, wait).await
    }
}

fn add_errors(
    not_ready: Vec<Arc<CachedPartition>>,
    mut errors: Vec<(Arc<CachedPartition>, FetchError)>,
    responses: &mut PartitionResponses,
) {
    // After an error the client asks for metadata, and may close its session, so that a slow load would
    // begin again. So a partition that is not ready is silent beside records, and as long as nothing fails.
    if responses.records == 0 {
        let failing = not_ready.into_iter().filter(|held| held.slot.is_failing());
        errors.extend(failing.map(|held| (held, NO_STATE.into())));
    }
    for (held, error) in errors {
        responses.failed(held.id(), error).error = error.code;
    }
}

fn deliver(
    held: &CachedPartition,
    source: &LeaderPartition,
    taking: AcquireRequest,
    responses: &mut PartitionResponses,
) {
    let records = taking.acquisition.count();
    responses.records += records;
    responses.size_bytes += taking.size_bytes;
    source.partition.traffic().fetched(taking.size_bytes);
    metrics::count(Flow::FetchedRecords, records.unsigned_abs());
    metrics::count(Flow::FetchedBytes, taking.size_bytes as u64);

    let response = responses.partition(held.id());
    response.records = taking.records;
    response.acquired = taking.acquisition.acquired;
}
