//! One ShareFetch or ShareAcknowledge: it enters its session, applies its acknowledgements, and goes on to fetch.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;

use super::fetch::Fetch;
use super::loaded::NO_STATE;
use super::read::Source;
use super::sessions::{Held, Session, ShareConnection};
use crate::broker::Broker;
use crate::broker::access::Rights;
use crate::broker::fetch::FetchError;
use crate::broker::partitions::PartitionId;
use crate::coordinator::group::command::Name;
use crate::coordinator::share::partition::Acknowledgements;
use crate::coordinator::share::progress::Outcome;
use crate::protocol::error::ErrorCode;
use crate::protocol::fetch_body::CurrentLeader;
use crate::protocol::share_fetch::{CLOSES, ShareFetch, SharedRecords};
use crate::security::access::Operation;
use crate::telemetry::events;

/// A checked request. A ShareAcknowledge has the form of a fetch without [`ShareRequest::limits`].
pub struct ShareRequest<'a> {
    /// Its group and its member.
    pub id: (Name, Name),
    pub request: &'a ShareFetch,
    pub limits: Option<Limits>,
    /// `None`: it may read every topic.
    pub rights: Option<&'a Rights>,
    pub connection: &'a ShareConnection,
}

/// The limits of a fetch, after those of the broker and of quotas.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    pub max_wait: Duration,
    pub max_bytes: usize,
}

/// The partitions of a response: those with acknowledgements, records or an error.
#[derive(Default)]
pub struct Answered {
    pub partitions: BTreeMap<PartitionId, SharedRecords>,
    pub lock_ms: i32,
    /// The size of the records.
    pub size_bytes: usize,
    /// Their number.
    pub records: i64,
}

impl Answered {
    pub(super) fn partition(&mut self, id: PartitionId) -> &mut SharedRecords {
        self.partitions.entry(id).or_insert_with(|| SharedRecords { index: id.1, ..SharedRecords::default() })
    }

    /// As [`Answered::partition`], with the leader that `error` names.
    pub(super) fn failed(&mut self, id: PartitionId, error: FetchError) -> &mut SharedRecords {
        let partition = self.partition(id);
        if let Some((leader, epoch)) = error.leader {
            partition.current_leader = CurrentLeader { leader_id: leader.get(), leader_epoch: epoch.get() };
        }
        partition
    }
}

impl Broker {
    /// Errors: those of the session.
    pub async fn share(self: &Arc<Self>, asked: ShareRequest<'_>) -> Result<Answered, ErrorCode> {
        let mut ended = Vec::new();
        let entered = self.enter_share_session(&asked, &mut ended);
        let mut answered =
            Answered { lock_ms: self.delivery_rules(&asked.id.0).lock_ms, ..Answered::default() };
        if let Ok(session) = &entered {
            self.acknowledge(&asked, session, &mut answered).await;
        }
        // ORDER: the last request of a session may acknowledge its records.
        for session in &ended {
            self.release_records(session).await;
        }
        let wants_records = asked.request.session_epoch != CLOSES && asked.request.max_records > 0;
        match (&entered, asked.limits) {
            (Ok(session), Some(limits)) if wants_records => {
                Fetch::new(self, &asked, limits, session).run(&mut answered).await
            }
            // Clients try again at once.
            (Err(ErrorCode::ShareSessionLimitReached), Some(limits)) => {
                self.fetches_end.run_until_cancelled(tokio::time::sleep(limits.max_wait)).await;
            }
            _ => {}
        }
        entered.map(|_| answered)
    }

    /// Loads the share partitions that the client may read, concurrently.
    pub(super) async fn sources(
        &self,
        asked: &ShareRequest<'_>,
        held: &[&Held],
    ) -> Vec<Result<Source, FetchError>> {
        let source = async |held: &Held| {
            if asked.rights.is_some_and(|rights| !rights.topic_by_id(Operation::Read, held.key.topic)) {
                return Err(ErrorCode::TopicAuthorizationFailed.into());
            }
            self.share_source(held).await
        };
        let mut sources = Vec::with_capacity(held.len());
        for held in held {
            sources.push(source(held));
        }
        join_all(sources).await
    }

    async fn acknowledge(&self, asked: &ShareRequest<'_>, session: &Session, answered: &mut Answered) {
        let (mut held, mut batches) = (Vec::new(), Vec::new());
        for (topic, partitions) in &asked.request.topics {
            // A fetch also names partitions that only join its session.
            for partition in partitions.iter().filter(|one| asked.limits.is_none() || !one.batches.is_empty())
            {
                if let Some(one) = session.partitions.get(&(*topic, partition.index)) {
                    held.push(one.as_ref());
                    batches.push(&partition.batches);
                }
            }
        }
        let sources = self.sources(asked, &held).await;
        let mut steps = self.steps_of(session);
        for ((held, batches), source) in held.iter().zip(batches).zip(sources) {
            let source = match source {
                Ok(source) => source,
                Err(error) => {
                    answered.failed(held.id(), error).acknowledge_error = error.code;
                    continue;
                }
            };
            let applied = Acknowledgements::read(batches, asked.request.renews).and_then(|all| {
                steps.take(&source.loaded, |core, step| core.acknowledge(step, &all)).map(|()| count(&all))
            });
            let partition = answered.partition(held.id());
            if let Err((error, message)) = applied {
                (partition.acknowledge_error, partition.acknowledge_message) =
                    (error, Some(message.to_owned()));
            }
        }
        for id in self.store_steps(steps).await {
            answered.partition(id).acknowledge_error = NO_STATE;
        }
    }
}

fn count(acknowledgements: &Acknowledgements) {
    events::SHARE_RECORDS_ACCEPTED.add(acknowledgements.count(Outcome::Acknowledged) as f64);
    events::SHARE_RECORDS_RELEASED.add(acknowledgements.count(Outcome::Unfinished) as f64);
    events::SHARE_RECORDS_REJECTED.add(acknowledgements.count(Outcome::Archived) as f64);
}
