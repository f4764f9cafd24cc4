//! Results with gaps. One broker or partition that fails must not hide what the others know: its error is noted, and reported at the end.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::admin::prelude::*;
use crate::client::Request;

/// The most causes that are reported.
const CAUSES_MAX: usize = 5;

/// Why a result is incomplete.
#[derive(Debug, Default)]
pub struct Gaps {
    errors: Vec<Error>,
    /// Brokers that have not responded. They are not asked again, so that each costs the timeout only once.
    pub(super) unreachable: BTreeMap<i32, Error>,
}

impl Gaps {
    /// The value, if there is one. Otherwise the error is noted, and its cause is returned as the mark of what is missing.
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
    /// As [`Cluster::call_brokers`], for a result that may be incomplete: a broker that does not respond is not asked again.
    pub async fn poll_brokers<R: Request>(
        &mut self,
        requests: Vec<(i32, R)>,
    ) -> Vec<(i32, Outcome<R::Response>)> {
        let mut responses = self.call_brokers(requests, i16::MAX).await;
        for (id, response) in &mut responses {
            if let Err(error) = response
                && error.kind == ErrorKind::Unreachable
            {
                let named = || Error { cause: format!("broker {id}: {}", error.cause), ..error.clone() };
                *error = self.gaps.unreachable.entry(*id).or_insert_with(named).clone();
            }
        }
        responses
    }

    /// Finds the brokers that do not respond, all at the same time. Later requests to them fail at once.
    pub async fn find_unreachable(&mut self) {
        self.gaps.unreachable.clear();
        let brokers = self.metadata.brokers.iter();
        let request = || MetadataRequest::default().with_topics(Some(Vec::new()));
        self.poll_brokers(brokers.map(|broker| (broker.node_id.0, request())).collect()).await;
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
