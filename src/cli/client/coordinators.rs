//! Finds the coordinators of groups and of transactions, and sends requests to them; retries while a coordinator moves or loads.

use std::time::Duration;

use crate::cli::prelude::*;
use crate::client::Request;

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
}

impl Cluster {
    /// Sends a request to the coordinator of `id`. `request` builds the request for a version, `code` returns the error code of the
    /// response. While the coordinator moves, is unavailable or loads, it is looked up again and the request repeated, up to the timeout.
    pub async fn call_coordinator<R: Request>(
        &mut self,
        kind: Kind,
        id: &str,
        request: impl Fn(i16) -> R,
        code: impl Fn(&R::Response) -> i16,
    ) -> Outcome<R::Response> {
        retry(Some(self.timeout), async || {
            let coordinator = self.coordinator(kind, id).await?;
            let response = self.call(coordinator, &request).await.and_then(|response| {
                self.check_coordinator(format_args!("{} {id:?}", kind.name()), code(&response))?;
                Ok(response)
            });
            if response.is_err() {
                self.disconnect(coordinator);
                self.coordinators.remove(&(kind, id.to_owned()));
            }
            response
        })
        .await
    }

    /// Sends a request to every broker, and repeats it until the broker has loaded its groups or transactions, up to the timeout.
    pub async fn call_coordinators<R: Request>(
        &mut self,
        kind: Kind,
        request: impl Fn(i16) -> R,
        code: impl Fn(&R::Response) -> i16,
    ) -> Outcome<Vec<(i32, R::Response)>> {
        let mut responses = Vec::new();
        for broker in self.brokers().await? {
            let response = retry(Some(self.timeout), async || {
                let response = self.call(broker, &request).await?;
                self.check(format_args!("the {}s of broker {broker}", kind.name()), code(&response), &None)?;
                Ok(response)
            });
            responses.push((broker, response.await?));
        }
        Ok(responses)
    }

    /// The id of the coordinator of `id`, cached or looked up.
    pub async fn coordinator(&mut self, kind: Kind, id: &str) -> Outcome<i32> {
        if let Some(found) = self.coordinators.get(&(kind, id.to_owned())) {
            return Ok(*found);
        }
        let version = self.first.version_of::<FindCoordinatorRequest>()?;
        let request = if version >= 4 {
            FindCoordinatorRequest::default().with_coordinator_keys(vec![text(id)])
        } else {
            FindCoordinatorRequest::default().with_key(text(id))
        };
        // Version 0 only finds the coordinators of groups.
        let request = if version >= 1 { request.with_key_type(kind as i8) } else { request };
        let mut response = self.first.call_at(&request, version).await?;
        let (found, code, message) = match response.coordinators.pop() {
            Some(found) => (found.node_id.0, found.error_code, found.error_message),
            None => (response.node_id.0, response.error_code, response.error_message),
        };
        self.check(format_args!("the coordinator of {} {id:?}", kind.name()), code, &message)?;
        // For the address of the coordinator.
        self.brokers().await?;
        self.coordinators.insert((kind, id.to_owned()), found);
        Ok(found)
    }

    async fn call<R: Request>(&mut self, broker: i32, request: &impl Fn(i16) -> R) -> Outcome<R::Response> {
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
