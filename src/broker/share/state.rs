//! Asks the share coordinators, here and on other brokers.

use std::sync::{Arc, Weak};
use std::time::Duration;

use ketcd_base::types::{Backoff, TopicId};
use ketcd_base::warn;
use ketcd_coordinator::group::command::{Command, Name, StateChange};
use ketcd_coordinator::runtime::{AnyCoordinator, IntoCommand};
use ketcd_coordinator::share::progress::Progress;
use ketcd_coordinator::share::shard::{OTHER_STATE, ShareShard};
use ketcd_coordinator::share::{ShareCoordinator, ShareKey};
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::messages::share_state::{
    DeleteState, InitializeState, NO_START, PartitionRequest, ReadState, SummarizeState,
};
use ketcd_protocol::state_id::StateId;
use ketcd_replication::Partition;

use super::ShareGroups;
use super::channel::Channel;
use crate::requests::elements::each;

/// How long a request is repeated: long enough for a failover of the coordinator, and shorter than clients
/// wait.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);

/// The pauses before a request is repeated.
const BACKOFF: Backoff = Backoff::from_millis(5, 200);

/// A [`PartitionRequest`] that the share coordinator of this broker handles.
pub trait StateRequest: PartitionRequest {
    /// The coordinator takes its step in the call; the future waits until the response may be sent.
    fn ask(
        &self,
        coordinator: &ShareCoordinator,
        group: &Name,
        topic: TopicId,
    ) -> impl Future<Output = Self::Response> + Send + 'static + use<Self>;
}

impl<Q: PartitionRequest> StateRequest for Q
where
    (ShareKey, Q): IntoCommand<ShareShard, Response = Q::Response>,
{
    fn ask(
        &self,
        coordinator: &ShareCoordinator,
        group: &Name,
        topic: TopicId,
    ) -> impl Future<Output = Q::Response> + Send + 'static + use<Q> {
        let key = ShareKey { group: group.clone(), topic, index: self.index() };
        let response = coordinator.ask(&key.to_string(), (key, self.clone()));
        let request = self.clone();
        async move { response.await.unwrap_or_else(|error| request.refused(error)) }
    }
}

impl ShareGroups {
    /// Asks the coordinator of a share partition, if it has one. The request names `state`, so that it is
    /// harmless if it arrives late. The coordinator's present state replaces `state`, so a request that
    /// fails with [`OTHER_STATE`] can be repeated immediately.
    pub(super) async fn ask_once<Q: StateRequest>(
        &self,
        key: &ShareKey,
        mut request: Q,
        state: &mut StateId,
        is_for_retries: bool,
    ) -> Q::Response {
        *request.state() = Some(*state);
        let mut response = self.send_to_coordinator(key, request, is_for_retries).await;
        *state = Q::state_after(&mut response).unwrap_or(*state);
        response
    }

    /// Sends the request as it is. Only a request that changes nothing may name no state.
    pub(super) async fn send_to_coordinator<Q: StateRequest>(
        &self,
        key: &ShareKey,
        request: Q,
        is_for_retries: bool,
    ) -> Q::Response {
        let coordinator: Arc<dyn AnyCoordinator> = self.coordinators.share.clone();
        let unavailable = request.refused(ErrorCode::CoordinatorNotAvailable);
        match self.coordinators.coordinator_now(&coordinator, &key.to_string()).map(|at| at.id) {
            Ok(to) if to == self.cx.id() => {
                request.ask(&self.coordinators.share, &key.group, key.topic).await
            }
            Ok(to) => {
                self.ask_over(Channel { to, is_for_retries }, key, request).await.unwrap_or(unavailable)
            }
            Err(_) => unavailable,
        }
    }

    /// Asks the coordinator of a share partition. After a retriable error it asks again, until
    /// [`RESPONSE_TIMEOUT`] has passed or this broker stops.
    async fn ask_with_retries<Q: StateRequest>(&self, key: &ShareKey, request: Q) -> Q::Response {
        let deadline = tokio::time::Instant::now() + RESPONSE_TIMEOUT;
        let mut failures = 0;
        let mut state = StateId::default();
        loop {
            let is_retry = failures > 0;
            let response = self.ask_once(key, request.clone(), &mut state, is_retry).await;
            if Q::error(&response) == OTHER_STATE {
                continue;
            }

            let is_over = tokio::time::Instant::now() >= deadline || self.cx.stopping.is_cancelled();
            if is_over || !is_retriable(Q::error(&response)) {
                return response;
            }

            failures += 1;
            tokio::time::sleep(BACKOFF.after(failures)).await;
        }
    }

    /// Sends each request to its coordinator, and again while there is none. The responses are in the order
    /// of the requests.
    pub async fn ask_share_coordinators<Q: StateRequest>(
        &self,
        group: &Name,
        requests: &[(TopicId, Q)],
    ) -> Vec<Q::Response> {
        let responses = each(requests, |(topic, request)| async move {
            let key = ShareKey { group: group.clone(), topic: *topic, index: request.index() };
            self.ask_with_retries(&key, request.clone()).await
        });
        responses.await
    }

    /// The stored progress, read without fencing a leader.
    ///
    /// Errors: INVALID_REQUEST if the group has no state in the partition.
    pub async fn stored_progress(&self, key: &ShareKey) -> Result<Progress, ErrorCode> {
        // A caller's own summary may be seconds old. After a seek, the read would store its outdated leader
        // epoch.
        let summary = self
            .ask_with_retries(key, SummarizeState { index: key.index, ..SummarizeState::default() })
            .await;
        let leader_epoch = checked::<SummarizeState>(summary)?.leader_epoch;

        let read = ReadState { index: key.index, leader_epoch, ..ReadState::default() };
        let state = checked::<ReadState>(self.ask_with_retries(key, read).await)?;
        Ok(Progress::of(state.start_offset, &state.batches))
    }

    /// The offset after the last record that `group` has a state for. `None` if that is not known.
    pub(crate) async fn share_progress_end(&self, group: &Name, partition: &Partition) -> Option<i64> {
        let key =
            ShareKey { group: group.clone(), topic: partition.topic_id(), index: partition.name().partition };
        match self.stored_progress(&key).await {
            Ok(progress) => Some(progress.end()),
            // The group has no state in the partition.
            Err(ErrorCode::InvalidRequest) => Some(0),
            Err(_) => None,
        }
    }

    async fn change_states(&self, group: &Name, change: StateChange) -> Result<(), ErrorCode> {
        let outcomes = match change {
            StateChange::Initialize { state_epoch, offsets } => {
                let coordinator: Arc<dyn AnyCoordinator> = self.coordinators.share.clone();
                self.coordinators.ensure_coordinator_topic(&coordinator).await.map_err(|error| error.code)?;
                let mut requests = Vec::new();
                for ((topic, index), start_offset) in offsets {
                    requests.push((topic, InitializeState { index, state_epoch, start_offset, state: None }));
                }
                let outcomes = self.ask_share_coordinators(group, &requests).await;

                // A load notes the leader epoch in which the offset was chosen, and ends what the leader did
                // with the old state.
                let moved = requests.iter().filter(|(_, request)| request.start_offset != NO_START).map(
                    |(topic, request)| ShareKey { group: group.clone(), topic: *topic, index: request.index },
                );
                self.load_at_leaders(moved.collect()).await;
                outcomes
            }
            StateChange::Delete(partitions) => {
                let mut requests = Vec::new();
                for (topic, indexes) in partitions {
                    requests
                        .extend(indexes.into_iter().map(|index| (topic, DeleteState { index, state: None })));
                }
                self.ask_share_coordinators(group, &requests).await
            }
        };

        match outcomes.iter().find(|outcome| !outcome.error.is_none()) {
            Some(failed) => Err(failed.error),
            None => Ok(()),
        }
    }
}

/// Whether an error means that no coordinator has responded.
pub(super) const fn is_retriable(error: ErrorCode) -> bool {
    use ErrorCode::{CoordinatorLoadInProgress, CoordinatorNotAvailable, NotCoordinator};
    matches!(error, CoordinatorNotAvailable | NotCoordinator | CoordinatorLoadInProgress)
}

/// The response, or its error.
pub(super) fn checked<Q: PartitionRequest>(response: Q::Response) -> Result<Q::Response, ErrorCode> {
    let error = Q::error(&response);
    if error.is_none() { Ok(response) } else { Err(error) }
}

/// Runs the task of a share group. Whatever fails, the client that waits for it may try again.
pub(crate) async fn change(share_groups: Weak<ShareGroups>, task: (Name, StateChange)) -> Command {
    let (group, change) = task;
    let Some(share_groups) = share_groups.upgrade() else { return std::future::pending().await };

    let done = share_groups.change_states(&group, change).await.map_err(|error| {
        warn!(%group, cause = error.message(), "the state of a share group was not changed");
        ErrorCode::CoordinatorNotAvailable
    });
    Command::StatesChanged(group, done)
}
