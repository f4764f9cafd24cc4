//! Finds the coordinators of groups and of transactions, and sends requests to them; retries while a
//! coordinator moves or loads.

use std::time::Duration;

use ketcd_client::Request;
use ketcd_coordinator::group::OFFSETS_TOPIC;
use ketcd_coordinator::transaction::STATE_TOPIC;
use ketcd_security::authorizer::ResourceType;

use crate::prelude::*;

/// A little more than the default of `max.poll.interval.ms`.
const REBALANCE_MAX: Duration = Duration::from_secs(310);

/// What a coordinator coordinates, with the number in FindCoordinator.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(i8)]
pub enum Kind {
    Group = 0,
    Transaction = 1,
}

impl Kind {
    /// In messages.
    const fn name(self) -> &'static str {
        match self {
            Self::Group => "group",
            Self::Transaction => "transaction",
        }
    }

    /// The topic whose leaders are the coordinators.
    const fn topic(self) -> &'static str {
        match self {
            Self::Group => OFFSETS_TOPIC,
            Self::Transaction => STATE_TOPIC,
        }
    }
}

impl Cluster {
    /// Sends a request to the coordinator of `id`. `request` builds the request for a version, `code` returns
    /// the error code of the response. While the coordinator moves, is unavailable or loads, it is looked up
    /// again and the request repeated, up to the timeout.
    pub async fn call_coordinator<R: Request>(
        &mut self,
        kind: Kind,
        id: &str,
        request: impl Fn(i16) -> R,
        code: fn(&R::Response) -> i16,
    ) -> Outcome<R::Response> {
        retry_with_failover(self.retry_limit(), async || {
            let coordinator = self.coordinator(kind, id).await?;
            let response = self.call(coordinator, &request).await.and_then(|response| {
                self.check_coordinator(format_args!("{} {id:?}", kind.name()), code(&response))?;
                Ok(response)
            });
            if response.is_err() {
                self.disconnect(coordinator);
                self.forget_coordinator(kind, id);
            }
            response
        })
        .await
    }

    /// Sends a request to every broker, and returns each response with the broker's id, and an error for each
    /// part that is missing. While there is one, all are asked again, up to the timeout: what a lost broker
    /// has coordinated moves to the others.
    pub async fn call_coordinators<R: Request + Clone>(
        &mut self,
        kind: Kind,
        request: &R,
        code: fn(&R::Response) -> i16,
    ) -> Outcome<Vec<Outcome<(i32, R::Response)>>> {
        let mut responses = Vec::new();
        let ended = retry(Some(self.retry_limit()), async || {
            // A broker that refused the connection may be back.
            if !responses.is_empty() {
                self.gaps.unreachable.clear();
            }
            responses = self.call_coordinators_once(kind, request, code).await?;
            responses.iter().find_map(|response| response.as_ref().err()).cloned().map_or(Ok(()), Err)
        });
        let ended = ended.await;
        if responses.is_empty() {
            ended?;
        }
        Ok(responses)
    }

    async fn call_coordinators_once<R: Request + Clone>(
        &mut self,
        kind: Kind,
        request: &R,
        code: fn(&R::Response) -> i16,
    ) -> Outcome<Vec<Outcome<(i32, R::Response)>>> {
        let name = kind.name();
        let brokers = self.brokers().await?;
        let responses =
            self.poll_brokers(brokers.into_iter().map(|id| (id, request.clone())).collect()).await;
        let checked = responses.into_iter().map(|(id, response)| {
            let response = response?;
            self.check(format_args!("the {name}s of broker {id}"), code(&response), &None)?;
            Ok((id, response))
        });
        let mut checked: Vec<_> = checked.collect();
        checked.extend(self.check_leaders(kind).await.err().map(Err));
        Ok(checked)
    }

    /// Fails if some groups or transactions have no coordinator now.
    async fn check_leaders(&mut self, kind: Kind) -> Outcome {
        let topic = kind.topic();
        // The topic may not exist yet, and a client needs no permission for it.
        if !self.may_describe(ResourceType::Topic, topic) || self.hidden_coordinator_topics.contains(&kind) {
            return Ok(());
        }
        let Ok(metadata) = self.refresh(Some(&[topic]), false).await else { return Ok(()) };
        let Some(described) = metadata.topics.first() else { return Ok(()) };
        if described.error_code == ErrorCode::TopicAuthorizationFailed.code() {
            self.hidden_coordinator_topics.insert(kind);
            return Ok(());
        }

        let partitions = &described.partitions;
        let leaderless = partitions.iter().filter(|partition| partition.leader_id.0 < 0).count();
        if leaderless == 0 {
            return Ok(());
        }

        let partitions = count(leaderless, "partition");
        let cause = format!("the {}s in {partitions} of {topic} without a leader are missing", kind.name());
        Err(Error::new(ErrorKind::Temporary, cause).help("see ketcd cluster health"))
    }

    /// Forgets the coordinators of all ids but the `kept` ones. A process that runs for long calls this,
    /// because groups come and go.
    pub fn keep_coordinators_of(&mut self, kept: impl Fn(&str) -> bool) {
        self.coordinators.retain(|(_, id), _| kept(id));
    }

    pub(crate) fn known_coordinator(&self, kind: Kind, id: &str) -> Option<i32> {
        self.coordinators.get(&(kind, id.to_owned())).copied()
    }

    pub(crate) fn note_coordinator(&mut self, kind: Kind, id: &str, broker: i32) {
        self.coordinators.insert((kind, id.to_owned()), broker);
    }

    pub(crate) fn forget_coordinator(&mut self, kind: Kind, id: &str) {
        self.coordinators.remove(&(kind, id.to_owned()));
    }

    /// The id of the coordinator of `id`, cached or looked up.
    pub async fn coordinator(&mut self, kind: Kind, id: &str) -> Outcome<i32> {
        if let Some(found) = self.known_coordinator(kind, id) {
            return Ok(found);
        }
        let version = self.first.version_of::<FindCoordinatorRequest>()?;
        let request = if version >= 4 {
            FindCoordinatorRequest::default().with_coordinator_keys(vec![text(id)])
        } else {
            FindCoordinatorRequest::default().with_key(text(id))
        };
        // Version 0 only finds the coordinators of groups.
        let request = if version >= 1 { request.with_key_type(kind as i8) } else { request };
        let mut response = self.ask_with_failover(&request, version).await?;
        let (found, code, message) = match response.coordinators.pop() {
            Some(found) => (found.node_id.0, found.error_code, found.error_message),
            None => (response.node_id.0, response.error_code, response.error_message),
        };
        self.check(format_args!("the coordinator of {} {id:?}", kind.name()), code, &message)?;
        // For the address of the coordinator.
        self.brokers().await?;
        self.note_coordinator(kind, id, found);
        Ok(found)
    }

    async fn call<R: Request>(&mut self, broker: i32, request: &dyn Fn(i16) -> R) -> Outcome<R::Response> {
        let peer = self.broker(broker).await?;
        let version = peer.version_of::<R>()?;
        // The response to these requests comes only when the other members of the group have joined.
        let waits = R::KEY == JoinGroupRequest::KEY || R::KEY == SyncGroupRequest::KEY;
        let timeout = if waits { REBALANCE_MAX } else { peer.timeout() };
        Ok(peer.call_within(&request(version), version, timeout).await?)
    }

    /// Fails only if the code says that another broker is the coordinator, or that it is not ready.
    fn check_coordinator(&self, what: std::fmt::Arguments<'_>, code: i16) -> Outcome {
        match ErrorCode::from_code(code) {
            Some(
                ErrorCode::CoordinatorLoadInProgress
                | ErrorCode::CoordinatorNotAvailable
                | ErrorCode::NotCoordinator,
            ) => self.check(what, code, &None),
            _ => Ok(()),
        }
    }
}
