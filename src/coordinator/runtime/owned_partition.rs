//! One partition of the internal topic that this broker leads, in one leader epoch.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ketcd_base::types::{AtomicMoment, LeaderEpoch, MaybeFuture, Moment, Offset, TopicId, random, task};
use ketcd_base::{error, info};
use ketcd_protocol::error::ErrorCode;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;

use super::active::{Active, Reply, Target, Work};
use super::batches::{self, Replayed};
use super::handle::OwnedPartition;
use super::log::{CoordinatorLog, ShardLogError};
use super::shard::{Context, CoordinatorResult, Shard};
use super::shared::Shared;

/// Pause before a shard is loaded again after it was dropped or failed to load.
const RELOAD_AFTER: Duration = Duration::from_secs(1);

/// Pause before expired deadlines are tried again.
const TICK_RETRY: Duration = Duration::from_millis(100);
/// Pause before the result of a task is tried again.
const TASK_RETRY: Duration = Duration::from_millis(100);

/// The shard of one partition in one leader epoch. A new epoch creates a new value; the old one becomes
/// [`State::Gone`].
pub(super) struct OwnedShard<S: Shard> {
    pub index: i32,
    pub topic: TopicId,
    pub epoch: LeaderEpoch,
    log: Arc<dyn CoordinatorLog>,
    shared: Arc<Shared<S>>,
    /// The next deadline of the shard, [`Moment::NEVER`] if there is none.
    deadline: AtomicMoment,
    /// The image has changed, and the shard has not handled it yet.
    has_new_image: AtomicBool,
    state: Mutex<State<S>>,
}

enum State<S: Shard> {
    /// The log is being replayed; the number of this load.
    Loading(u64),
    Active(Box<Active<S>>),
    /// This broker no longer leads the partition in this epoch.
    Gone,
}

impl<S: Shard> State<S> {
    fn is_loading(&self, attempt: u64) -> bool {
        matches!(self, Self::Loading(now) if *now == attempt)
    }

    /// The error for requests in this state.
    const fn refusal(&self) -> ErrorCode {
        match self {
            Self::Loading(_) => ErrorCode::CoordinatorLoadInProgress,
            Self::Active(_) | Self::Gone => ErrorCode::NotCoordinator,
        }
    }
}

impl<S: Shard> OwnedShard<S> {
    /// Starts to load. Completes immediately if the log is empty.
    pub fn begin(led: OwnedPartition, shared: Arc<Shared<S>>) -> Arc<Self> {
        let OwnedPartition { index, topic, epoch, log } = led;
        let deadline = AtomicMoment::new(Moment::NEVER);
        let has_new_image = AtomicBool::new(false);
        let state = Mutex::new(State::Loading(0));
        let shard = Self { index, topic, epoch, log, shared, deadline, has_new_image, state };
        let shard = Arc::new(shard);
        shard.load(0);
        shard
    }

    fn target(&self) -> Target<'_> {
        Target { log: self.log.as_ref(), epoch: self.epoch, now: self.shared.clock.moment() }
    }

    /// The next deadline.
    pub fn deadline(&self) -> Moment {
        self.deadline.get()
    }

    /// Whether the state was dropped permanently.
    pub fn is_gone(&self) -> bool {
        matches!(&*self.state.lock(), State::Gone)
    }

    /// Passes a command to the shard. The receiver gets the response.
    ///
    /// Errors: COORDINATOR_LOAD_IN_PROGRESS, NOT_COORDINATOR. COORDINATOR_NOT_AVAILABLE if the command needs
    /// records and too few replicas are in sync: the log would refuse them, and the state would be dropped
    /// for all.
    pub fn ask(self: &Arc<Self>, command: S::Command) -> Result<oneshot::Receiver<Reply<S>>, ErrorCode> {
        if S::needs_records(&command) && !self.log.accepts_records() {
            return Err(ShardLogError::NotEnoughReplicas.code());
        }
        let ticket = self.shared.next_ticket();
        let (sender, receiver) = oneshot::channel();
        let mut state = self.state.lock();
        match &mut *state {
            State::Active(active) if !self.shared.is_stopping() => active.wait(ticket, sender),
            state => return Err(state.refusal()),
        }
        self.run_step(state, |shard, context| shard.step(context, ticket, command));
        Ok(receiver)
    }

    /// Handles a new image and expired deadlines. While too few replicas are in sync, they wait: the records
    /// of the step would be refused, and the state dropped and loaded again, with the same deadlines.
    pub fn tick(self: &Arc<Self>) {
        let state = self.state.lock();
        if matches!(&*state, State::Active(_)) && !self.log.accepts_records() {
            let again = self.shared.now().moment + TICK_RETRY;
            self.deadline.set(again);
            drop(state);
            self.shared.timer_waker.set(again);
            return;
        }
        let has_new_image = self.has_new_image.swap(false, Ordering::SeqCst);
        self.run_step(state, |shard, context| {
            if has_new_image {
                shard.image_changed(context);
            }
            shard.tick(context);
        });
    }

    /// Called when the image changed.
    pub fn image_changed(self: &Arc<Self>) {
        self.has_new_image.store(true, Ordering::SeqCst);
        self.tick();
    }

    /// Calls `look` with the shard, if it is loaded.
    pub fn inspect<T>(&self, inspect: impl FnOnce(&S) -> T) -> Option<T> {
        match &*self.state.lock() {
            State::Active(active) => Some(inspect(&active.shard)),
            State::Loading(_) | State::Gone => None,
        }
    }

    /// Ends the parked requests because the broker stops. Responses that wait for the log are still sent.
    pub fn end_parked(&self) {
        if let State::Active(active) = &mut *self.state.lock() {
            active.end_parked(ErrorCode::NotCoordinator);
        }
    }

    /// This broker no longer leads the partition in this epoch: drops all state (rule G2).
    pub fn resign(&self) {
        let before = std::mem::replace(&mut *self.state.lock(), State::Gone);
        self.deadline.set(Moment::NEVER);
        if let State::Active(active) = before {
            active.end(ErrorCode::NotCoordinator);
        }
    }

    /// Runs a step of an active shard. The lock is held from the step to the append.
    fn run_step(
        self: &Arc<Self>,
        mut state: MutexGuard<'_, State<S>>,
        step: impl FnOnce(&mut S, &mut Context<'_, S>),
    ) {
        let State::Active(active) = &mut *state else { return };
        let attempt = active.attempt;
        let mut result = CoordinatorResult::default();
        let mut context: Context<'_, S> = Context {
            now: self.shared.now(),
            epoch: self.epoch,
            load_id: active.load_id,
            batch_bytes_max: self.log.batch_bytes_max(),
            settings: &self.shared.settings.load(),
            image: &self.shared.image.load(),
            timers: &mut active.timers,
            result: &mut result,
        };
        let wall_ms = context.now.wall_ms;
        let stepped = catch_unwind(AssertUnwindSafe(|| step(&mut active.shard, &mut context)));
        let done = stepped
            .map_err(|_| ShardLogError::Panicked)
            .and_then(|()| active.finish_step(result, &self.target(), self.shared.options.codec, wall_ms));
        if let Some(work) = self.after(state, done) {
            let shard = Arc::clone(self);
            task::spawn_on(&self.shared.runtime, async move { shard.wait_for_log(attempt, work).await });
        }
    }

    /// Drops the state if the log refused it; else updates the deadline and starts due tasks.
    fn after(
        self: &Arc<Self>,
        mut state: MutexGuard<'_, State<S>>,
        done: Result<Option<Work>, ShardLogError>,
    ) -> Option<Work> {
        let State::Active(active) = &mut *state else { return None };
        let work = match done {
            Ok(work) => work,
            Err(refused) => {
                self.drop_state(state, &refused);
                return None;
            }
        };
        let has_new_image = self.has_new_image.load(Ordering::SeqCst);
        let next = if has_new_image { Some(self.shared.now().moment) } else { active.timers.next() };
        let deadline = next.unwrap_or(Moment::NEVER);
        self.start_tasks(active);
        self.deadline.set(deadline);
        drop(state);
        self.shared.timer_waker.set(deadline);
        work
    }

    /// Starts the tasks of committed steps.
    fn start_tasks(self: &Arc<Self>, active: &mut Active<S>) {
        // Tasks that are done.
        while active.started.try_join_next().is_some() {}
        for task in active.due.drain(..) {
            let shard = Arc::clone(self);
            let attempt = active.attempt;
            let run = async move {
                let command = (shard.shared.run_task)(task).await;
                // The result may need records.
                while !shard.log.accepts_records() {
                    tokio::time::sleep(TASK_RETRY).await;
                }
                shard.task_done(attempt, command);
            };
            active.started.spawn_on(run, &self.shared.runtime);
        }
    }

    /// Passes the result of a task to the shard, unless it was dropped since.
    fn task_done(self: &Arc<Self>, attempt: u64, command: S::Command) {
        let state = self.state.lock();
        if matches!(&*state, State::Active(active) if active.attempt == attempt) {
            let ticket = self.shared.next_ticket();
            self.run_step(state, |shard, context| shard.step(context, ticket, command));
        }
    }

    /// Waits for appends and for the high watermark until all steps are committed.
    async fn wait_for_log(self: Arc<Self>, attempt: u64, mut work: Work) {
        loop {
            let next = match work {
                Work::Append(append) => {
                    let end = append.await;
                    self.resume(attempt, |active, target| active.append_done(end, target))
                }
                Work::Commit(mut commit) => {
                    let committed = loop {
                        tokio::select! {
                            biased;
                            committed = &mut commit => break committed,
                            () = self.time_out_responses(attempt) => {}
                        }
                    };
                    self.resume(attempt, |active, target| active.commit_done(committed, target))
                }
            };
            let Some(next) = next else { return };
            work = next;
        }
    }

    /// Waits until a request has waited for the replicas for the commit timeout, and answers it with an
    /// error.
    async fn time_out_responses(&self, attempt: u64) {
        let timeout = self.shared.options.commit_timeout;
        let since = match &*self.state.lock() {
            State::Active(active) if active.attempt == attempt => active.waiting_since(),
            _ => None,
        };
        let waited = since.map_or(Duration::ZERO, |since| self.shared.clock.moment() - since);
        // If no response waits now, one may start to wait during the sleep.
        tokio::time::sleep(timeout.saturating_sub(waited)).await;
        if let State::Active(active) = &mut *self.state.lock()
            && active.attempt == attempt
        {
            active.give_up(self.shared.clock.moment() - timeout);
        }
    }

    fn resume(
        self: &Arc<Self>,
        attempt: u64,
        advance: impl FnOnce(&mut Active<S>, &Target<'_>) -> Result<Option<Work>, ShardLogError>,
    ) -> Option<Work> {
        let mut state = self.state.lock();
        let done = match &mut *state {
            State::Active(active) if active.attempt == attempt => advance(active, &self.target()),
            _ => return None,
        };
        self.after(state, done)
    }

    /// Drops a state that is ahead of the log or inconsistent, answers all waiting requests with an error and
    /// loads the shard again.
    fn drop_state(self: &Arc<Self>, mut state: MutexGuard<'_, State<S>>, refused: &ShardLogError) {
        let State::Active(active) = std::mem::replace(&mut *state, State::Gone) else { return };
        let again = active.attempt + 1;
        let leads = !matches!(refused, ShardLogError::NotLeader(_));
        if leads {
            *state = State::Loading(again);
        }
        drop(state);
        self.deadline.set(Moment::NEVER);
        active.end(refused.code());
        if leads {
            self.shared.totals.lock().dropped += 1;
            error!(
                partition = self.index,
                epoch = %self.epoch,
                cause = %refused,
                "{} state dropped; loading it again",
                self.shared.options.name
            );
            self.load_later(again);
        } else {
            info!(partition = self.index, cause = %refused, "{} state dropped", self.shared.options.name);
        }
    }

    fn load_later(self: &Arc<Self>, attempt: u64) {
        let shard = Arc::clone(self);
        task::spawn_on(&self.shared.runtime, async move {
            tokio::time::sleep(RELOAD_AFTER).await;
            if shard.state.lock().is_loading(attempt) {
                shard.load(attempt);
            }
        });
    }

    /// Replays the log up to its present end, where the appends of this epoch start.
    fn load(self: &Arc<Self>, attempt: u64) {
        let ready = matches!(self.log.ready(), MaybeFuture::Ready(Ok(())));
        let end = self.log.end_offset();
        if ready && self.log.start_offset() == end {
            self.activate(attempt, S::default(), end);
            return;
        }
        let this = Arc::clone(self);
        task::spawn_on(&self.shared.runtime, async move {
            let begun = this.shared.clock.moment();
            match this.replayed(attempt).await {
                Ok(Some((shard, end, replayed))) => {
                    let took = this.shared.clock.moment() - begun;
                    this.shared.totals.lock().loaded(took, &replayed);
                    this.log_loaded(took, &replayed);
                    this.activate(attempt, shard, end);
                }
                Ok(None) => {}
                Err(refused) => {
                    let name = this.shared.options.name;
                    error!(
                        partition = this.index, epoch = %this.epoch, cause = %refused,
                        "{name}s cannot be loaded"
                    );
                    this.load_later(attempt);
                }
            }
        });
    }

    fn log_loaded(&self, took: Duration, replayed: &Replayed) {
        let ms = took.as_millis();
        let partition = self.index;
        let records = replayed.records;
        let name = self.shared.options.name;
        if replayed.unknown + replayed.broken > 0 {
            let unknown = replayed.unknown;
            let broken = replayed.broken;
            info!(partition, records, ms, unknown, broken, "{name}s loaded; records were skipped");
        } else {
            info!(partition, records, ms, "{name}s loaded");
        }
    }

    /// The shard after a replay of the log up to its end; `None` if the load was superseded.
    async fn replayed(
        self: &Arc<Self>,
        attempt: u64,
    ) -> Result<Option<(S, Offset, Replayed)>, ShardLogError> {
        self.log.ready().await?;
        let _permit = self.shared.loads.acquire().await;
        let this = Arc::clone(self);
        // A million records take a while, so the replay runs on a blocking thread.
        let replay = task::spawn_blocking(move || this.replay(attempt)).await;
        replay.unwrap_or(Err(ShardLogError::Panicked))
    }

    fn replay(&self, attempt: u64) -> Result<Option<(S, Offset, Replayed)>, ShardLogError> {
        let end = self.log.end_offset();
        let mut from = self.log.start_offset();
        let mut shard = S::default();
        let mut replayed = Replayed::default();
        while from < end {
            if !self.state.lock().is_loading(attempt) {
                return Ok(None);
            }
            let chunks = self.log.read(from, end, self.shared.options.load_bytes).wait_blocking()?;
            let read = chunks.iter().filter_map(|chunk| batches::replay(chunk, &mut replayed, &mut shard));
            // Compaction may have removed all records up to the end.
            let next = read.max().and_then(Offset::new).unwrap_or(end);
            from = if next > from { next } else { end };
        }
        Ok(Some((shard, end, replayed)))
    }

    fn activate(self: &Arc<Self>, attempt: u64, shard: S, end: Offset) {
        let mut state = self.state.lock();
        if !state.is_loading(attempt) {
            return;
        }
        let load_id = random::below(1 << 63).cast_signed();
        *state = State::Active(Box::new(Active::new(shard, attempt, load_id, end)));
        self.run_step(state, S::loaded);
        self.image_changed();
    }
}
