//! A shard in one leader epoch, without threads: the caller passes the time, lets the log commit, and carries
//! out the tasks.

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use ketcd_base::types::{LeaderEpoch, Moment};
use ketcd_metadata::image::ClusterImage;
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::records::compression::Codec;
use tokio::sync::oneshot;

use super::memory::MemoryLog;
use crate::runtime::active::{Active, Reply, Target, Work};
use crate::runtime::batches::{self, Replayed};
use crate::runtime::{Context, CoordinatorResult, Now, Shard, ShardLogError, Ticket};

const BATCH_BYTES_MAX: usize = 1 << 20;

/// What a turn needs beside its command.
#[derive(Clone, Copy)]
pub struct Input<'a, S: Shard> {
    pub now: Now,
    pub settings: &'a S::Settings,
    pub image: &'a ClusterImage,
}

/// A loaded shard that leads in one epoch.
pub struct Stepped<S: Shard> {
    active: Active<S>,
    pub log: MemoryLog,
    pub epoch: LeaderEpoch,
    committing: Option<BoxFuture<'static, Result<(), ShardLogError>>>,
    replies: Vec<(Ticket, oneshot::Receiver<Reply<S>>)>,
    tickets: u64,
    /// The records of all turns, until the caller takes them.
    pub written: Vec<S::Record>,
}

impl<S: Shard<Record: Clone>> Stepped<S> {
    /// Replays the log, which this broker now leads in `epoch`.
    pub fn load(log: MemoryLog, epoch: LeaderEpoch, input: Input<'_, S>) -> Self {
        let mut shard = S::default();
        let mut replayed = Replayed::default();
        let all: Vec<Bytes> = log.batches();
        for batch in &all {
            batches::replay(batch, &mut replayed, &mut shard);
        }
        assert_eq!((replayed.unknown, replayed.broken), (0, 0));
        let end = crate::runtime::CoordinatorLog::end_offset(&log);
        let active = Active::new(shard, 0, epoch.get().into(), end);
        let replies = Vec::new();
        let written = Vec::new();
        let mut loaded = Self { active, log, epoch, committing: None, replies, tickets: 0, written };
        loaded.result(input, |shard, context| {
            shard.loaded(context);
            shard.image_changed(context);
        });
        loaded
    }

    pub const fn shard(&self) -> &S {
        &self.active.shard
    }

    pub fn next_deadline(&self) -> Option<Moment> {
        self.active.timers.next()
    }

    /// Passes a command to the shard. The answer comes with [`Stepped::answers`].
    pub fn ask(&mut self, input: Input<'_, S>, command: S::Command) -> Ticket {
        self.tickets += 1;
        let ticket = Ticket(self.tickets);
        let (sender, receiver) = oneshot::channel();
        self.active.wait(ticket, sender);
        self.replies.push((ticket, receiver));
        self.result(input, |shard, context| shard.step(context, ticket, command));
        ticket
    }

    /// Passes the result of a task to the shard.
    pub fn tell(&mut self, input: Input<'_, S>, command: S::Command) {
        self.tickets += 1;
        let ticket = Ticket(self.tickets);
        self.result(input, |shard, context| shard.step(context, ticket, command));
    }

    pub fn tick(&mut self, input: Input<'_, S>) {
        self.result(input, S::tick);
    }

    fn result(&mut self, input: Input<'_, S>, step: impl FnOnce(&mut S, &mut Context<'_, S>)) {
        let mut result = CoordinatorResult::default();
        let mut context: Context<'_, S> = Context {
            now: input.now,
            epoch: self.epoch,
            load_id: self.active.load_id,
            batch_bytes_max: BATCH_BYTES_MAX,
            settings: input.settings,
            image: input.image,
            timers: &mut self.active.timers,
            result: &mut result,
        };
        step(&mut self.active.shard, &mut context);
        self.written.extend(result.records.iter().cloned());
        let target = Target { log: &self.log, epoch: self.epoch, now: input.now.moment };
        let work = self.active.finish_step(result, &target, Codec::None, input.now.wall_ms);
        self.wait_for(work.expect("the log accepts every batch"));
        self.pump(input.now);
    }

    fn wait_for(&mut self, work: Option<Work>) {
        match work {
            Some(Work::Commit(committed)) => self.committing = Some(committed),
            Some(Work::Append(_)) => unreachable!("the log appends at once"),
            None => {}
        }
    }

    /// Releases the answers and tasks whose records are committed now.
    pub fn pump(&mut self, now: Now) {
        while let Some(committed) = self.committing.as_mut().and_then(|waits| waits.now_or_never()) {
            self.committing = None;
            let target = Target { log: &self.log, epoch: self.epoch, now: now.moment };
            let work = self.active.commit_done(committed, &target);
            self.wait_for(work.expect("the log has this leader"));
        }
    }

    /// The answers that were sent since the last call.
    pub fn responses(&mut self) -> Vec<(Ticket, Result<S::Response, ErrorCode>)> {
        let mut responses = Vec::new();
        self.replies.retain_mut(|(ticket, receiver)| match receiver.try_recv() {
            Ok(response) => {
                responses.push((*ticket, response));
                false
            }
            Err(oneshot::error::TryRecvError::Empty) => true,
            Err(oneshot::error::TryRecvError::Closed) => false,
        });
        responses
    }

    /// The tasks that may start now.
    pub fn tasks(&mut self) -> Vec<S::Task> {
        std::mem::take(&mut self.active.due)
    }
}
