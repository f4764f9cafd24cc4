//! Asks the share coordinators, here and on other brokers.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use tracing::warn;

use crate::broker::Broker;
use crate::broker::links::Newest;
use crate::coordinator::group::command::{Command, Name, StateChange};
use crate::coordinator::runtime::{AnyCoordinator, Ask};
use crate::coordinator::share::progress::Progress;
use crate::coordinator::share::shard::ShareShard;
use crate::coordinator::share::{ShareCoordinator, ShareKey};
use crate::protocol::error::ErrorCode;
use crate::protocol::share_state::{DeleteState, InitializeState, Question, ReadState, by_topic};
use crate::replication::Partition;
use crate::types::{BrokerId, TopicId};

/// How long a question is repeated: long enough for a failover of the coordinator, and shorter than clients wait.
const ANSWERED_WITHIN: Duration = Duration::from_secs(15);

/// Pause before a question is repeated. It doubles up to [`PAUSE_MAX`].
const PAUSE: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// A [`Question`] that the share coordinator of this broker answers.
pub trait StateQuestion: Question {
    /// The coordinator takes its step in the call; the future waits until the answer may be sent.
    fn ask(
        &self,
        coordinator: &ShareCoordinator,
        group: &Name,
        topic: TopicId,
    ) -> impl Future<Output = Self::Answer> + Send + 'static + use<Self>;
}

impl<Q: Question> StateQuestion for Q
where
    (ShareKey, Q): Ask<ShareShard, Answer = Q::Answer>,
{
    fn ask(
        &self,
        coordinator: &ShareCoordinator,
        group: &Name,
        topic: TopicId,
    ) -> impl Future<Output = Q::Answer> + Send + 'static + use<Q> {
        let key = ShareKey { group: group.clone(), topic, index: self.index() };
        let answer = coordinator.ask(&key.to_string(), (key, self.clone()));
        let question = self.clone();
        async move { answer.await.unwrap_or_else(|error| question.refused(error)) }
    }
}

impl Broker {
    /// Asks each question at its coordinator, with one request for each broker, and again while there is none. The answers are in the
    /// order of the questions.
    pub async fn ask_share_coordinators<Q: StateQuestion>(
        &self,
        group: &Name,
        questions: &[(TopicId, Q)],
    ) -> Vec<Q::Answer> {
        let coordinator: Arc<dyn AnyCoordinator> = self.shares.clone();
        let mut answers: Vec<_> =
            questions.iter().map(|(_, one)| one.refused(ErrorCode::CoordinatorNotAvailable)).collect();
        let (deadline, mut pause) = (tokio::time::Instant::now() + ANSWERED_WITHIN, PAUSE);
        loop {
            let mut by_broker: BTreeMap<BrokerId, (Vec<_>, Vec<_>)> = BTreeMap::new();
            for (asked @ (topic, question), answer) in questions.iter().zip(&mut answers) {
                let key = ShareKey { group: group.clone(), topic: *topic, index: question.index() };
                if is_open::<Q>(answer)
                    && let Ok(at) = self.coordinator_now(&coordinator, &key.to_string())
                {
                    by_broker.entry(at.id).or_default().extend([(asked, answer)]);
                }
            }
            let requests = by_broker.into_iter().map(|(at, (asked, places))| async move {
                for (place, answer) in places.into_iter().zip(self.ask_on(at, group, asked).await) {
                    *place = answer;
                }
            });
            join_all(requests.collect::<Vec<_>>()).await;
            if !answers.iter().any(is_open::<Q>)
                || tokio::time::Instant::now() >= deadline
                || self.fetches_end.is_cancelled()
            {
                return answers;
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    /// The offset after the last record that `group` has a state for, in a partition that this broker leads. `None` if that is not known.
    pub(in crate::broker) async fn share_progress_end(
        &self,
        group: &Name,
        partition: &Partition,
    ) -> Option<i64> {
        let read =
            ReadState { index: partition.name().partition, leader_epoch: partition.role().epoch().get() };
        let state = self.ask_share_coordinators(group, &[(partition.topic_id(), read)]).await.pop()?;
        match state.error {
            ErrorCode::None => Some(Progress::of(state.start_offset, &state.batches).end()),
            // The group does not read the partition.
            ErrorCode::InvalidRequest => Some(0),
            _ => None,
        }
    }

    /// No answers if the broker cannot be reached.
    async fn ask_on<Q: StateQuestion>(
        &self,
        at: BrokerId,
        group: &Name,
        questions: Vec<&(TopicId, Q)>,
    ) -> Vec<Q::Answer> {
        if at == self.id() {
            let answers: Vec<_> =
                questions.iter().map(|(topic, one)| one.ask(&self.shares, group, *topic)).collect();
            return join_all(answers).await;
        }
        let request = Q::request(group.clone(), by_topic(questions.into_iter().cloned()));
        let topics = self.ask_broker(at, &Newest(request)).await.map(Q::answers).unwrap_or_default();
        topics.into_iter().flat_map(|(_, answers)| answers).collect()
    }

    async fn change_states(self: &Arc<Self>, group: &Name, change: StateChange) -> Result<(), ErrorCode> {
        let outcomes = match change {
            StateChange::Initialize { state_epoch, offsets } => {
                let coordinator: Arc<dyn AnyCoordinator> = self.shares.clone();
                self.ensure_coordinator_topic(&coordinator).await.map_err(|refusal| refusal.code)?;
                let mut questions = Vec::new();
                for ((topic, index), start_offset) in offsets {
                    questions.push((topic, InitializeState { index, state_epoch, start_offset }));
                }
                self.ask_share_coordinators(group, &questions).await
            }
            StateChange::Delete(partitions) => {
                let mut questions = Vec::new();
                for (topic, indexes) in partitions {
                    questions.extend(indexes.into_iter().map(|index| (topic, DeleteState { index })));
                }
                self.ask_share_coordinators(group, &questions).await
            }
        };
        outcomes.iter().find(|outcome| !outcome.error.is_none()).map_or(Ok(()), |failed| Err(failed.error))
    }
}

/// Whether no coordinator has answered yet.
fn is_open<Q: Question>(answer: &Q::Answer) -> bool {
    use ErrorCode::{CoordinatorLoadInProgress, CoordinatorNotAvailable, NotCoordinator};
    matches!(Q::error(answer), CoordinatorNotAvailable | NotCoordinator | CoordinatorLoadInProgress)
}

/// Runs the task of a share group. Whatever fails, the client that waits for it may try again.
pub(in crate::broker) async fn change(broker: Weak<Broker>, group: Name, change: StateChange) -> Command {
    let Some(broker) = broker.upgrade() else { return std::future::pending().await };
    let done = broker.change_states(&group, change).await.map_err(|error| {
        warn!(%group, cause = error.message(), "the state of a share group was not changed");
        ErrorCode::CoordinatorNotAvailable
    });
    Command::StatesChanged(group, done)
}
