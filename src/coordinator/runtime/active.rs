//! A loaded shard: its state, the waiting requests, and the steps that are not below the high watermark yet.
//!
//! Steps are appended one after another. While the disk delays one, the steps behind it are queued here: the
//! log never contains a step without all steps before it, also when an append fails.

use std::collections::{HashMap, HashSet, VecDeque};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use ketcd_base::types::mutation::{Mutation, mutated};
use ketcd_base::types::{LeaderEpoch, MaybeFuture, Millis, Moment, Offset};
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::records::compression::Codec;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use super::batches;
use super::log::{CoordinatorLog, ShardLogError};
use super::shard::{CoordinatorResult, Shard, Ticket};
use super::timers::Timers;

/// The result for a waiting request.
pub(super) type Reply<S> = Result<<S as Shard>::Response, ErrorCode>;

/// The log of a shard, and the leader epoch for appends.
pub(super) struct Target<'a> {
    pub log: &'a dyn CoordinatorLog,
    pub epoch: LeaderEpoch,
    /// The time of the call.
    pub now: Moment,
}

/// The output of a step, which waits until the step is committed.
struct Output<S: Shard> {
    responses: Vec<(Ticket, S::Response)>,
    tasks: Vec<S::Task>,
    /// When the responses started to wait.
    since: Moment,
}

type Append = BoxFuture<'static, Result<Offset, ShardLogError>>;
type Commit = BoxFuture<'static, Result<(), ShardLogError>>;

/// What a task has to wait for, without holding the lock.
pub(super) enum Work {
    /// An append that the disk delays.
    Append(Append),
    /// The high watermark.
    Commit(Commit),
}

/// What a task waits for at present.
enum Waiting {
    /// No task waits.
    Nothing,
    /// An append. Steps are queued until it is done.
    Append,
    /// The high watermark. Steps are appended meanwhile, until the disk delays one: the task waits for that
    /// append next.
    Commit { delayed: Option<Append> },
}

/// A loaded shard.
pub(super) struct Active<S: Shard> {
    pub shard: S,
    pub timers: Timers<S::Timer>,
    /// Number of the load. Tasks of an earlier load must not change this state.
    pub attempt: u64,
    /// See [`Context::load_id`](super::Context::load_id).
    pub load_id: i64,
    /// Requests without a response. Bound: requests in flight, which the server bounds.
    requests: HashMap<Ticket, oneshot::Sender<Reply<S>>>,
    /// Steps that are not in the log yet, with the batches that are missing there. Oldest first.
    queued: VecDeque<(VecDeque<Bytes>, Output<S>)>,
    /// Steps that are in the log, with its end after each. Oldest first.
    appended: VecDeque<(Offset, Output<S>)>,
    /// The log's end after the last append.
    end: Offset,
    waiting: Waiting,
    /// Tasks of committed steps, not started yet.
    pub due: Vec<S::Task>,
    /// Started tasks. They end with this state.
    pub started: JoinSet<()>,
}

impl<S: Shard> Active<S> {
    /// A shard whose state matches the log below `end`.
    pub fn new(shard: S, attempt: u64, load_id: i64, end: Offset) -> Self {
        // No response may be sent before all replayed records are committed.
        let loaded = Output { responses: Vec::new(), tasks: Vec::new(), since: Moment::BOOT };
        Self {
            shard,
            timers: Timers::default(),
            attempt,
            load_id,
            requests: HashMap::new(),
            queued: VecDeque::new(),
            appended: VecDeque::from([(end, loaded)]),
            end,
            waiting: Waiting::Nothing,
            due: Vec::new(),
            started: JoinSet::new(),
        }
    }

    /// Registers `sender` for the response to `ticket`.
    pub fn wait(&mut self, ticket: Ticket, sender: oneshot::Sender<Reply<S>>) {
        self.requests.insert(ticket, sender);
    }

    /// Appends the records of a step and sends the responses that are ready. Returns what a new task has to
    /// wait for.
    pub fn finish_step(
        &mut self,
        result: CoordinatorResult<S>,
        target: &Target<'_>,
        codec: Codec,
        wall_ms: Millis,
    ) -> Result<Option<Work>, ShardLogError> {
        let batches = match batches::encode(&result, wall_ms, codec, target.log.batch_bytes_max()) {
            Ok(batches) => batches,
            Err(refused) => {
                // A retry would fail as well for these requests.
                for (ticket, _) in result.responses {
                    self.send(ticket, Err(ErrorCode::UnknownServerError));
                }
                return Err(refused);
            }
        };
        if !batches.is_empty() || !result.responses.is_empty() || !result.tasks.is_empty() {
            let CoordinatorResult { responses, tasks, .. } = result;
            self.queued.push_back((batches, Output { responses, tasks, since: target.now }));
        }
        match self.waiting {
            Waiting::Nothing => return self.advance(target),
            Waiting::Commit { delayed: None } => {
                self.waiting = Waiting::Commit { delayed: self.append(target)? };
            }
            Waiting::Append | Waiting::Commit { delayed: Some(_) } => {}
        }
        Ok(None)
    }

    /// Appends queued records and sends the responses that are ready. Returns what to wait for next.
    fn advance(&mut self, target: &Target<'_>) -> Result<Option<Work>, ShardLogError> {
        let delayed = self.append(target)?;
        let (waiting, work) = match (delayed, self.release(target)?) {
            (Some(append), _) => (Waiting::Append, Some(Work::Append(append))),
            (None, Some(commit)) => (Waiting::Commit { delayed: None }, Some(Work::Commit(commit))),
            (None, None) => (Waiting::Nothing, None),
        };
        self.waiting = waiting;
        Ok(work)
    }

    /// Appends the queued steps. Returns the first append that the disk delays: the others must wait for it.
    fn append(&mut self, target: &Target<'_>) -> Result<Option<Append>, ShardLogError> {
        while let Some((batches, _)) = self.queued.front_mut() {
            if let Some(batch) = batches.pop_front() {
                match target.log.append(batch, target.epoch) {
                    MaybeFuture::Ready(end) => self.end = end?,
                    MaybeFuture::Pending(append) => return Ok(Some(append)),
                }
            } else if let Some((_, output)) = self.queued.pop_front() {
                self.appended.push_back((self.end, output));
            }
        }
        Ok(None)
    }

    /// Sends the responses of steps that are below the high watermark, in the order of the steps (rule G1).
    /// Their tasks are then due. Returns the wait for the first step that is not.
    fn release(&mut self, target: &Target<'_>) -> Result<Option<Commit>, ShardLogError> {
        while let Some((end, _)) = self.appended.front() {
            match target.log.committed(*end, target.epoch) {
                MaybeFuture::Ready(committed) => committed?,
                MaybeFuture::Pending(_) if mutated(Mutation::T4Early) => {}
                MaybeFuture::Pending(commit) => return Ok(Some(commit)),
            }
            let Some((_, output)) = self.appended.pop_front() else { break };
            self.due.extend(output.tasks);
            for (ticket, response) in output.responses {
                self.send(ticket, Ok(response));
            }
        }
        Ok(None)
    }

    /// The delayed append is done. Returns what the task has to wait for next.
    pub fn append_done(
        &mut self,
        end: Result<Offset, ShardLogError>,
        target: &Target<'_>,
    ) -> Result<Option<Work>, ShardLogError> {
        self.end = end?;
        self.advance(target)
    }

    /// The high watermark has moved. Returns what the task has to wait for next.
    pub fn commit_done(
        &mut self,
        committed: Result<(), ShardLogError>,
        target: &Target<'_>,
    ) -> Result<Option<Work>, ShardLogError> {
        committed?;
        if let Waiting::Commit { delayed } = &mut self.waiting
            && let Some(append) = delayed.take()
        {
            self.waiting = Waiting::Append;
            self.release(target)?;
            return Ok(Some(Work::Append(append)));
        }
        self.advance(target)
    }

    /// When the oldest waiting response started to wait; `None` if none does.
    pub fn waiting_since(&self) -> Option<Moment> {
        self.outputs().find(|output| !output.responses.is_empty()).map(|output| output.since)
    }

    /// The steps that are not committed, oldest first.
    fn outputs(&self) -> impl Iterator<Item = &Output<S>> {
        self.appended.iter().map(|(_, output)| output).chain(self.queued.iter().map(|(_, output)| output))
    }

    /// Answers requests that have waited since `until` or longer with COORDINATOR_NOT_AVAILABLE
    /// (`offsets.commit.timeout.ms`). Their records stay in the log and may still be committed.
    pub fn give_up(&mut self, until: Moment) {
        let queued = self.queued.iter_mut().map(|(_, output)| output);
        let output = self.appended.iter_mut().map(|(_, output)| output).chain(queued);
        let late =
            output.take_while(|output| output.since <= until).flat_map(|output| output.responses.drain(..));
        let late: Vec<Ticket> = late.map(|(ticket, _)| ticket).collect();
        for ticket in late {
            self.send(ticket, Err(ErrorCode::CoordinatorNotAvailable));
        }
    }

    fn send(&mut self, ticket: Ticket, reply: Reply<S>) {
        if let Some(sender) = self.requests.remove(&ticket) {
            // The receiver is gone if the connection is closed.
            let _ = sender.send(reply);
        }
    }

    /// Answers all requests that do not wait for the log with `code`.
    pub fn end_parked(&mut self, code: ErrorCode) {
        let decided: HashSet<Ticket> =
            self.outputs().flat_map(|output| output.responses.iter().map(|(ticket, _)| *ticket)).collect();
        let parked: Vec<Ticket> =
            self.requests.keys().filter(|ticket| !decided.contains(ticket)).copied().collect();
        for ticket in parked {
            self.send(ticket, Err(code));
        }
    }

    /// Answers all waiting requests with `code`.
    pub fn end(self, code: ErrorCode) {
        for (_, sender) in self.requests {
            let _ = sender.send(Err(code));
        }
    }
}
