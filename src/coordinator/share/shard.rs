//! One shard: the state of every share partition that belongs to one partition of `__share_group_state`.

use std::collections::{BTreeMap, BTreeSet};

use ketcd_base::types::{Millis, Producer, ProducerId};
use ketcd_metadata::image::ClusterImage;
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::messages::share_group::PartitionOutcome;
use ketcd_protocol::messages::share_state::{
    DeleteState, InitializeState, LoadedState, NO_START, NOT_CHECKED, PartitionRequest, ReadState,
    StateSummary, SummarizeState, WriteState,
};
use ketcd_protocol::records::marker::EndMarker;
use ketcd_protocol::state_id::StateId;

use super::ShareKey;
use super::progress::Progress;
use super::records::{Record, Snapshot};
use super::state_numbers::StateNumbers;
use crate::runtime::{self, Shard, Ticket, ask};

type Context<'a> = runtime::Context<'a, ShareShard>;

/// The leader epoch of a state that no leader has loaded.
pub(crate) const NO_LEADER: i32 = -1;

/// The error for a request that names another state than the present one. Its response names the present
/// state.
pub const OTHER_STATE: ErrorCode = ErrorCode::ConcurrentTransactions;

#[derive(Debug, Clone)]
pub enum Command {
    Initialize((ShareKey, InitializeState)),
    Read((ShareKey, ReadState)),
    Write((ShareKey, WriteState)),
    Delete((ShareKey, DeleteState)),
    Summarize((ShareKey, SummarizeState)),
}

/// The response to the [`Command`] of the same name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Response {
    Initialize(PartitionOutcome),
    Read(LoadedState),
    Write(PartitionOutcome),
    Delete(PartitionOutcome),
    Summarize(StateSummary),
}

ask! {
    ShareShard:
    (ShareKey, InitializeState) => Initialize -> PartitionOutcome;
    (ShareKey, ReadState) => Read -> LoadedState;
    (ShareKey, WriteState) => Write -> PartitionOutcome;
    (ShareKey, DeleteState) => Delete -> PartitionOutcome;
    (ShareKey, SummarizeState) => Summarize -> StateSummary;
}

#[derive(Debug, Default)]
pub struct ShareShard {
    pub(super) states: BTreeMap<ShareKey, State>,
    numbers: StateNumbers,
    /// States that depend on updates of Apache Kafka. Compaction would keep only the last of them, so a
    /// snapshot is written immediately.
    updated: BTreeSet<ShareKey>,
}

/// What is stored about one share partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct State {
    state_epoch: i32,
    /// Only the leader of this epoch may write (rule G4).
    leader_epoch: i32,
    created_ms: Millis,
    written_ms: Millis,
    progress: Progress,
}

impl Shard for ShareShard {
    type Record = Record;
    type Command = Command;
    type Response = Response;
    type Timer = !;
    type Task = !;
    type Settings = ();

    fn needs_records(command: &Command) -> bool {
        !matches!(command, Command::Summarize(_))
    }

    fn replay(&mut self, record: Record, _: Option<Producer>) {
        match record {
            Record::Snapshot(
                key,
                Some(Snapshot {
                    state_epoch,
                    leader_epoch,
                    created_ms,
                    written_ms,
                    start_offset,
                    batches,
                    ..
                }),
            ) => {
                let progress = Progress::of(start_offset, &batches);
                self.updated.remove(&key);
                self.states
                    .insert(key, State { state_epoch, leader_epoch, created_ms, written_ms, progress });
            }
            Record::Snapshot(key, None) => drop(self.states.remove(&key)),
            Record::Update(key, update) => {
                if let Some(state) = self.states.get_mut(&key) {
                    state.leader_epoch = state.leader_epoch.max(update.leader_epoch);
                    state.progress.merge(update.start_offset, &update.batches);
                    self.updated.insert(key);
                }
            }
        }
    }

    fn replay_marker(&mut self, _: ProducerId, _: EndMarker) {}

    fn loaded(&mut self, _: &mut Context<'_>) {}

    fn step(&mut self, context: &mut Context<'_>, ticket: Ticket, command: Command) {
        let response = match command {
            Command::Initialize(asked) => Response::Initialize(self.change(context, asked, Self::initialize)),
            Command::Read(asked) => Response::Read(self.change(context, asked, Self::read)),
            Command::Write(asked) => Response::Write(self.change(context, asked, Self::write)),
            Command::Delete((key, asked)) => {
                // A deletion that finds nothing harms nothing, so it need not name a state.
                let state = if self.states.contains_key(&key) { asked.state } else { None };
                Response::Delete(self.change(context, (key, DeleteState { state, ..asked }), Self::delete))
            }
            Command::Summarize((key, asked)) => {
                let state = asked.state.map(|_| self.state_id(context, &key));
                Response::Summarize(StateSummary { state, ..self.summary(&key) })
            }
        };
        context.respond(ticket, response);
    }

    fn on_timer(&mut self, _: &mut Context<'_>, timer: !) {
        match timer {}
    }

    fn image_changed(&mut self, context: &mut Context<'_>) {
        let image = context.image;
        for (key, _) in self.states.extract_if(.., |key, _| image.is_known_as_deleted(key.topic)) {
            self.numbers.note_deleted(&key);
            context.write(Record::Snapshot(key, None));
        }
        for key in std::mem::take(&mut self.updated) {
            if let Some(state) = self.states.get_mut(&key) {
                state.write(context, &key);
            }
        }
    }
}

impl ShareShard {
    /// The progress in every partition that its group has begun to read, for the lag metrics.
    pub fn progress(&self) -> impl Iterator<Item = (&ShareKey, &Progress)> {
        let all = self.states.iter().map(|(key, state)| (key, &state.progress));
        all.filter(|(_, progress)| progress.start() != NO_START)
    }

    /// When the state of a share partition was last written.
    pub fn written_ms(&self, key: &ShareKey) -> Option<Millis> {
        self.states.get(key).map(|state| state.written_ms)
    }

    /// The start offsets of all states, for a backup.
    pub fn start_offsets(&self) -> impl Iterator<Item = (&ShareKey, i64)> {
        self.states.iter().map(|(key, state)| (key, state.progress.start()))
    }

    /// The states that have dead letters, or a start offset that the present leader of their partition has
    /// not compared with its log. A log loses nothing in its first epoch.
    pub fn to_load(&self, image: &ClusterImage) -> impl Iterator<Item = &ShareKey> {
        self.states.iter().filter_map(|(key, State { leader_epoch, progress, .. })| {
            let epoch = image.partition(key.topic, key.index)?.leader_epoch.get();
            let is_unchecked = progress.start() != NO_START && epoch != *leader_epoch && epoch > 0;
            (is_unchecked || progress.has_dead_letters()).then_some(key)
        })
    }

    fn state_id(&self, context: &Context<'_>, key: &ShareKey) -> StateId {
        StateId { scope: context.load_id, number: self.numbers.of(key, self.states.contains_key(key)) }
    }

    /// Applies a request, unless it names another state than the present one.
    fn change<Q: PartitionRequest>(
        &mut self,
        context: &mut Context<'_>,
        (key, mut asked): (ShareKey, Q),
        apply: impl FnOnce(&mut Self, &mut Context<'_>, &ShareKey, &Q) -> Result<Q::Response, ErrorCode>,
    ) -> Q::Response {
        let named = *asked.state();
        let is_admitted = self.state_id(context, &key).admits(named);
        let applied = if is_admitted { apply(self, context, &key, &asked) } else { Err(OTHER_STATE) };

        let mut response = applied.unwrap_or_else(|error| asked.refused(error));
        *Q::state_after(&mut response) = named.map(|_| self.state_id(context, &key));
        response
    }

    fn initialize(
        &mut self,
        context: &mut Context<'_>,
        key: &ShareKey,
        asked: &InitializeState,
    ) -> Result<PartitionOutcome, ErrorCode> {
        let topic = context.image.topic_by_id(key.topic);
        topic.and_then(|topic| topic.partition(key.index)).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        match self.states.get(key) {
            Some(state) if state.state_epoch > asked.state_epoch => return Err(ErrorCode::FencedStateEpoch),
            // A repeated request must not undo what was acknowledged since.
            Some(state) if state.state_epoch == asked.state_epoch => return Ok(done(asked)),
            _ => {}
        }
        let mut state = State {
            state_epoch: asked.state_epoch,
            leader_epoch: NO_LEADER,
            created_ms: context.now.wall_ms,
            written_ms: context.now.wall_ms,
            progress: Progress::at(asked.start_offset),
        };
        state.write(context, key);
        self.states.insert(key.clone(), state);
        self.numbers.note_replaced(key);
        Ok(done(asked))
    }

    fn delete(
        &mut self,
        context: &mut Context<'_>,
        key: &ShareKey,
        asked: &DeleteState,
    ) -> Result<PartitionOutcome, ErrorCode> {
        if self.states.remove(key).is_some() {
            context.write(Record::Snapshot(key.clone(), None));
        }
        self.numbers.note_deleted(key);
        Ok(done(asked))
    }

    fn read(
        &mut self,
        context: &mut Context<'_>,
        key: &ShareKey,
        asked: &ReadState,
    ) -> Result<LoadedState, ErrorCode> {
        let state = self.states.get_mut(key).ok_or(ErrorCode::InvalidRequest)?;
        // A leader that has checked the stored epoch may have a lower one: epochs can go back with a restore
        // of etcd.
        let is_fenced = match asked.checked_epoch {
            NOT_CHECKED => asked.leader_epoch < state.leader_epoch,
            checked => checked != state.leader_epoch,
        };
        if is_fenced {
            return Err(ErrorCode::FencedLeaderEpoch);
        }
        if asked.checked_epoch != NOT_CHECKED {
            self.numbers.note_replaced(key);
        }
        if state.leader_epoch != asked.leader_epoch || asked.valid_end < state.progress.end() {
            state.leader_epoch = asked.leader_epoch;
            state.progress.truncate(asked.valid_end);
            state.write(context, key);
        }
        Ok(LoadedState {
            index: key.index,
            state_epoch: state.state_epoch,
            start_offset: state.progress.start(),
            batches: state.progress.batches(),
            ..LoadedState::default()
        })
    }

    fn write(
        &mut self,
        context: &mut Context<'_>,
        key: &ShareKey,
        asked: &WriteState,
    ) -> Result<PartitionOutcome, ErrorCode> {
        let state = self.states.get_mut(key).ok_or(ErrorCode::InvalidRequest)?;
        if asked.leader_epoch < state.leader_epoch {
            return Err(ErrorCode::FencedLeaderEpoch);
        }
        // A group that was deleted and created again may use a state epoch twice. But then this leader has
        // not loaded the state.
        if (state.state_epoch, state.leader_epoch) != (asked.state_epoch, asked.leader_epoch) {
            return Err(ErrorCode::FencedStateEpoch);
        }
        state.progress.merge(asked.start_offset, &asked.batches);
        state.write(context, key);
        Ok(done(asked))
    }

    fn summary(&self, key: &ShareKey) -> StateSummary {
        let none = StateSummary { index: key.index, ..StateSummary::default() };
        let Some(state) = self.states.get(key) else { return none };
        StateSummary {
            state_epoch: state.state_epoch,
            leader_epoch: state.leader_epoch,
            start_offset: state.progress.start(),
            finished: state.finished(),
            ..none
        }
    }
}

impl State {
    /// -1 without a start offset.
    fn finished(&self) -> i32 {
        match self.progress.start() {
            NO_START => -1,
            _ => i32::try_from(self.progress.finished()).unwrap_or(i32::MAX),
        }
    }

    fn write(&mut self, context: &mut Context<'_>, key: &ShareKey) {
        self.written_ms = context.now.wall_ms;
        let snapshot = Snapshot {
            snapshot_epoch: 0,
            state_epoch: self.state_epoch,
            leader_epoch: self.leader_epoch,
            start_offset: self.progress.start(),
            finished: self.finished(),
            created_ms: self.created_ms,
            written_ms: self.written_ms,
            batches: self.progress.batches(),
        };
        context.write(Record::Snapshot(key.clone(), Some(snapshot)));
    }
}

fn done(asked: &impl PartitionRequest) -> PartitionOutcome {
    PartitionOutcome { index: asked.index(), ..PartitionOutcome::default() }
}
