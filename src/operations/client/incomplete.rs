//! Results with gaps. One broker or partition that fails must not hide what the others know: its error is
//! noted, and reported at the end.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use ketcd_client::messages::metadata_response::MetadataResponseBroker;
use ketcd_client::{BrokerConn, Request};

use super::address_of;
use crate::prelude::*;

/// The most causes that are reported.
const CAUSES_MAX: usize = 5;
/// A probe costs a broker no work, so it gets only a part of the timeout: this fraction, but not less than
/// [`PROBE_TIMEOUT_MIN`].
const PROBE_TIMEOUT_PART: u32 = 4;
const PROBE_TIMEOUT_MIN: Duration = Duration::from_secs(3);

/// Why a result is incomplete.
#[derive(Debug, Default)]
pub struct Gaps {
    errors: Vec<Error>,
    /// Brokers that have not responded. They are not asked again, so that each costs the timeout only once.
    pub(super) unreachable: BTreeMap<i32, Error>,
}

impl Gaps {
    /// Notes that a broker does not respond, and returns the error for all requests to it.
    fn note_unreachable(&mut self, id: i32, error: &Error) -> Error {
        let named = || Error { cause: format!("broker {id}: {}", error.cause), ..error.clone() };
        self.unreachable.entry(id).or_insert_with(named).clone()
    }

    /// The value, if there is one. Otherwise the error is noted, and its cause is returned as the mark of
    /// what is missing.
    pub fn note<T>(&mut self, result: Outcome<T>) -> Result<T, String> {
        result.map_err(|error| {
            let cause = error.cause.clone();
            // The same error for one broker comes from each of its partitions.
            if !self.errors.iter().take(CAUSES_MAX + 1).any(|known| known.cause == cause) {
                self.errors.push(error);
            }
            cause
        })
    }

    /// Forgets the errors that a later attempt would get too, such as a missing permission.
    pub fn keep_temporary(&mut self) {
        self.errors.retain(may_pass);
    }

    /// The first causes.
    pub fn causes(&self) -> Vec<String> {
        let causes = self.errors.iter().take(CAUSES_MAX).map(|error| error.cause.clone());
        causes.chain((self.errors.len() > CAUSES_MAX).then(|| "and more".to_owned())).collect()
    }

    /// Fails if the result is incomplete.
    pub fn check(&self) -> Outcome {
        let Some(first) = self.errors.first() else { return Ok(()) };
        let kind = if self.errors.iter().all(may_pass) { ErrorKind::Temporary } else { ErrorKind::Failed };
        let error = Error::new(kind, "the result is incomplete");
        Err(Error { details: self.causes(), remedies: first.remedies.clone(), ..error })
    }
}

/// Whether a later attempt may succeed.
pub const fn may_pass(error: &Error) -> bool {
    matches!(error.kind, ErrorKind::Temporary | ErrorKind::Unreachable)
}

impl Cluster {
    /// Sends requests to several brokers at the same time, for a result that may be incomplete. Unlike
    /// [`Cluster::call_brokers`], it remembers a broker that does not respond, so that the broker is not
    /// asked again.
    pub async fn poll_brokers<R: Request>(
        &mut self,
        requests: Vec<(i32, R)>,
    ) -> Vec<(i32, Outcome<R::Response>)> {
        let mut responses = self.call_brokers(requests, i16::MAX).await;
        for (id, response) in &mut responses {
            if let Err(error) = response
                && error.kind == ErrorKind::Unreachable
            {
                *error = self.gaps.note_unreachable(*id, error);
            }
        }
        responses
    }

    /// Finds the brokers that do not respond, all at the same time. Later requests to them fail at once.
    pub async fn find_unreachable(&mut self) {
        self.drop_closed();
        let ids: Vec<i32> = self.metadata.brokers.iter().map(|broker| broker.node_id.0).collect();
        let peers: Vec<_> = ids.iter().map(|id| self.peers.remove(id)).collect();
        let probes = join_all(ids.iter().zip(peers).map(|(id, peer)| self.probe(*id, peer))).await;

        for (id, probed) in ids.into_iter().zip(probes) {
            match probed {
                Ok(peer) => self.peers.extend([(id, peer)]),
                Err(error) if error.kind == ErrorKind::Unreachable => {
                    self.gaps.note_unreachable(id, &error);
                }
                Err(_) => {}
            }
        }
    }

    /// Returns `peer` or a new connection, if a broker of this cluster responds on it.
    async fn probe(&self, id: i32, peer: Option<BrokerConn>) -> Outcome<BrokerConn> {
        let exchange = async {
            let mut peer = match peer {
                Some(peer) => peer,
                None => self.open(id).await?,
            };
            self.check_cluster_id(&mut peer).await?;
            Ok(peer)
        };

        let limit = (self.timeout / PROBE_TIMEOUT_PART).max(PROBE_TIMEOUT_MIN);
        tokio::time::timeout(limit, exchange).await.unwrap_or_else(|_| {
            let cause = format!("no response within {}", humantime::format_duration(limit));
            Err(Error::new(ErrorKind::Unreachable, cause).help("--timeout waits longer"))
        })
    }

    /// Sets the addresses at which brokers are asked until the next metadata. A broker that had another
    /// address `before` gets a new attempt.
    pub fn set_brokers(&mut self, brokers: Vec<MetadataResponseBroker>, before: &[MetadataResponseBroker]) {
        for broker in &brokers {
            if before.iter().any(|old| old.node_id == broker.node_id && address_of(old) != address_of(broker))
            {
                self.gaps.unreachable.remove(&broker.node_id.0);
                self.disconnect(broker.node_id.0);
            }
        }
        self.metadata.brokers = brokers;
    }

    /// How long a request is repeated. Once the result is incomplete, the rest of it should come soon.
    pub(super) fn retry_limit(&self) -> Duration {
        if self.gaps.errors.iter().any(may_pass) { Duration::ZERO } else { self.timeout }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_is_temporary_only_if_every_cause_may_pass() {
        let mut gaps = Gaps::default();
        assert_eq!((gaps.note(Ok(1)), gaps.check()), (Ok(1), Ok(())));
        for cause in ["a", "a", "b"] {
            assert_eq!(
                gaps.note::<()>(Err(Error::new(ErrorKind::Unreachable, cause))),
                Err(cause.to_owned())
            );
        }
        let error = gaps.check().unwrap_err();
        assert_eq!((error.kind, error.details), (ErrorKind::Temporary, vec!["a".to_owned(), "b".to_owned()]));
        gaps.note::<()>(Err(Error::failure("denied"))).unwrap_err();
        assert_eq!(gaps.check().unwrap_err().kind, ErrorKind::Failed);
    }
}
