//! One ShareFetch or ShareAcknowledge: it enters its session, applies its acknowledgements, and goes on to
//! fetch.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use ketcd_base::telemetry::events;
use ketcd_coordinator::share::partition::{AcknowledgeType, Acknowledgements};
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::messages::fetch_response::CurrentLeader;
use ketcd_protocol::messages::share_fetch::{CLOSES, OPENS, ShareFetch, ShareFetchPartition};
use ketcd_security::authorizer::Operation;
use tokio::time::Instant;

use super::ShareGroups;
use super::fetch::Fetch;
use super::loaded::{LeaderPartition, NO_STATE};
use super::sessions::SessionId;
use super::sessions::{CachedPartition, Session, ShareConnection};
use crate::auth::permissions::Permissions;
use crate::context::partitions::PartitionId;
use crate::fetch::FetchError;

/// The time that the first attempt of a load or a write may take, however short the wait of its request is.
pub(super) const GRACE: Duration = Duration::from_secs(2);

/// A checked request. A ShareAcknowledge has the form of a fetch without [`ShareRequest::limits`].
pub struct ShareRequest<'a> {
    pub id: SessionId,
    pub request: &'a ShareFetch,
    pub limits: Option<Limits>,
    /// `None`: it may read every topic.
    pub permissions: Option<&'a Permissions>,
    pub connection: &'a ShareConnection,
}

/// The limits of a fetch, after the broker's own limits and the quotas were applied.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    pub max_wait: Duration,
    pub max_bytes: usize,
}

/// The partitions of a response: those with acknowledgements, records or an error.
#[derive(Default)]
pub struct PartitionResponses {
    pub partitions: BTreeMap<PartitionId, ShareFetchPartition>,
    pub lock_ms: i32,
    /// The size of the records.
    pub size_bytes: usize,
    /// Their number.
    pub records: i64,
}

impl PartitionResponses {
    pub(super) fn partition(&mut self, id: PartitionId) -> &mut ShareFetchPartition {
        self.partitions
            .entry(id)
            .or_insert_with(|| ShareFetchPartition { index: id.1, ..ShareFetchPartition::default() })
    }

    /// Returns the response for a partition, which is added if it is missing. If `error` names a leader, the
    /// response gets it as the current leader.
    pub(super) fn failed(&mut self, id: PartitionId, error: FetchError) -> &mut ShareFetchPartition {
        let partition = self.partition(id);
        if let Some((leader, epoch)) = error.leader {
            partition.current_leader = CurrentLeader { leader_id: leader.get(), leader_epoch: epoch.get() };
        }
        partition
    }
}

/// When a request began, and until when it may wait.
#[derive(Debug, Clone, Copy)]
pub(super) struct RequestTimes {
    pub began: Instant,
    pub deadline: Instant,
}

impl RequestTimes {
    /// The end of a wait for a load or a write. Unless that `has_failed`, a request that may hardly wait
    /// still gets [`GRACE`].
    pub fn until(self, has_failed: bool) -> Instant {
        if has_failed { self.deadline } else { self.deadline.max(self.began + GRACE) }
    }
}

impl ShareGroups {
    /// Applies the acknowledgements of a request, and fetches records if it asks for them. Only an error of
    /// the share session fails the whole request.
    pub async fn share(&self, asked: ShareRequest<'_>) -> Result<PartitionResponses, ErrorCode> {
        let began = tokio::time::Instant::now();
        let write_timeout = self.cx.broker_config().groups.share.write_timeout;
        let max_wait = asked.limits.map_or(write_timeout, |limits| limits.max_wait);
        let for_writes = RequestTimes { began, deadline: began + max_wait.min(write_timeout) };

        let mut ended = Vec::new();
        let entered = self.enter_share_session(&asked, &mut ended);
        let lock_ms = self.delivery_rules(&asked.id.group).lock_ms;
        let mut responses = PartitionResponses { lock_ms, ..PartitionResponses::default() };
        if let Ok(session) = &entered {
            self.acknowledge(&asked, session, for_writes, &mut responses).await;
        }

        // ORDER: the last request of a session may acknowledge its records.
        for session in &ended {
            // If the write fails, their deliveries are not counted.
            self.release_records(session).wait_until_stored(for_writes).await;
        }

        let ShareFetch { session_epoch, max_records, max_bytes, .. } = *asked.request;
        match (&entered, asked.limits) {
            (Ok(session), Some(limits)) if session_epoch != CLOSES && max_records > 0 && max_bytes > 0 => {
                let time = RequestTimes { began, deadline: began + max_wait };
                Fetch { share_groups: self, asked: &asked, session, limits, time }.run(&mut responses).await
            }
            (Ok(session), Some(_)) if session_epoch == OPENS => {
                join_all(session.marked().iter().map(|held| self.loaded_source(&asked, held, for_writes)))
                    .await;
            }
            // Clients try again immediately.
            (Err(ErrorCode::ShareSessionLimitReached), Some(limits)) => {
                self.cx.stopping.run_until_cancelled(tokio::time::sleep(limits.max_wait)).await;
            }
            _ => {}
        }
        entered.map(|_| responses)
    }

    /// Returns the partition, which this broker must lead, with its share partition, or `None` until the
    /// share partition is loaded. Fails with TOPIC_AUTHORIZATION_FAILED if the client may not read the topic.
    pub(super) fn readable_source(
        &self,
        asked: &ShareRequest<'_>,
        held: &CachedPartition,
    ) -> Result<Option<LeaderPartition>, FetchError> {
        let topic = held.slot.key.topic;
        if asked.permissions.is_some_and(|permissions| !permissions.topic_by_id(Operation::Read, topic)) {
            return Err(ErrorCode::TopicAuthorizationFailed.into());
        }
        self.share_source(held)
    }

    /// Waits until the share partition is loaded, and returns it with its partition. This broker must lead
    /// the partition, and the client must be allowed to read the topic.
    async fn loaded_source(
        &self,
        asked: &ShareRequest<'_>,
        held: &CachedPartition,
        time: RequestTimes,
    ) -> Result<LeaderPartition, FetchError> {
        let source = || self.readable_source(asked, held).transpose();
        held.slot.until(time, source, || held.slot.load_has_failed()).await.unwrap_or(Err(NO_STATE.into()))
    }

    async fn acknowledge(
        &self,
        asked: &ShareRequest<'_>,
        session: &Session,
        time: RequestTimes,
        responses: &mut PartitionResponses,
    ) {
        let mut steps = self.steps_of(session);
        for (topic, partitions) in &asked.request.topics {
            // A fetch also names partitions that only join its session.
            for partition in partitions.iter().filter(|one| asked.limits.is_none() || !one.batches.is_empty())
            {
                let Some(held) = session.held((*topic, partition.index)) else { continue };
                let source = match self.loaded_source(asked, &held, time).await {
                    Ok(source) => source,
                    Err(error) => {
                        responses.failed(held.id(), error).acknowledge_error = error.code;
                        continue;
                    }
                };

                let applied =
                    Acknowledgements::read(&partition.batches, asked.request.renews).and_then(|all| {
                        steps
                            .apply(&source, |core, step| core.acknowledge(step, &all))
                            .map(|()| record_metrics(&all))
                    });
                let response = responses.partition(held.id());
                if let Err((error, message)) = applied {
                    response.acknowledge_error = error;
                    response.acknowledge_message = Some(message.to_owned());
                }
            }
        }

        for id in steps.wait_until_stored(time).await {
            responses.partition(id).acknowledge_error = NO_STATE;
        }
    }
}

fn record_metrics(acknowledgements: &Acknowledgements) {
    let count = |kind| acknowledgements.count(kind) as f64;
    events::SHARE_RECORDS_ACCEPTED.add(count(AcknowledgeType::Accept));
    events::SHARE_RECORDS_RELEASED.add(count(AcknowledgeType::Release));
    events::SHARE_RECORDS_REJECTED.add(count(AcknowledgeType::Reject) + count(AcknowledgeType::Gap));
}
