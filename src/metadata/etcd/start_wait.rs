//! The wait for an unavailable etcd at the start of a broker: its time limit and its log lines.

use std::sync::Arc;
use std::time::Duration;

use ketcd_base::types::{Clock, Moment};
use ketcd_base::{info, warn};
use parking_lot::Mutex;

use crate::error::MetadataError;

/// Time between two log lines during the wait.
const LOG_INTERVAL: Duration = Duration::from_secs(30);

/// The reason why a start is waiting, for probes. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct WaitReason(Arc<Mutex<Option<String>>>);

impl WaitReason {
    /// The last error of etcd; `None` if the start does not wait for it.
    pub fn get(&self) -> Option<String> {
        self.0.lock().clone()
    }

    fn set(&self, reason: Option<String>) {
        *self.0.lock() = reason;
    }
}

/// Measures the wait of one start.
pub(crate) struct StartWait {
    clock: Clock,
    begun: Moment,
    limit: Duration,
    reason: WaitReason,
    logged_at: Option<Moment>,
    /// See [`crate::MetadataOptions::waits_for_operator`].
    pub waits_for_operator: bool,
}

impl StartWait {
    /// `limit` may be [`Duration::MAX`].
    pub fn begin(clock: Clock, limit: Duration, reason: WaitReason) -> Self {
        Self { begun: clock.moment(), clock, limit, reason, logged_at: None, waits_for_operator: false }
    }

    /// Records that an attempt failed.
    ///
    /// Errors: `error` if no wait helps, or when the limit is reached and an operator must act.
    /// [`MetadataError::Unreachable`] when it is reached otherwise.
    pub fn failed(&mut self, error: MetadataError) -> Result<(), MetadataError> {
        let is_retriable = error.retriable();
        // A pod that ends cannot run the command that restores its copy. Elsewhere, an empty etcd is more
        // likely the wrong one.
        let is_lost = error.is_empty_etcd() && self.limit == Duration::MAX;
        let needs_restore = is_lost
            || error.is_older_etcd()
            || matches!(
                error,
                MetadataError::BeingReplaced
                    | MetadataError::RefusedByOther
                    | MetadataError::ClusterInBucket { .. }
                    | MetadataError::BucketUnknown { .. }
            );
        let has_old_broker = matches!(error, MetadataError::OldBroker { .. });
        let waits = is_retriable || has_old_broker || (self.waits_for_operator && needs_restore);
        if !waits {
            return Err(error);
        }
        let why = match &error {
            MetadataError::Unreachable { why, .. } => why.clone(),
            error => error.to_string(),
        };
        let now = self.clock.moment();
        let since = now - self.begun;
        if since >= self.limit {
            return Err(if is_retriable { MetadataError::Unreachable { why, since } } else { error });
        }
        self.reason.set(Some(why.clone()));
        if self.logged_at.is_none_or(|logged| now - logged >= LOG_INTERVAL) {
            self.logged_at = Some(now);
            let limit = if self.limit == Duration::MAX {
                "none".into()
            } else {
                format!("{} s", self.limit.as_secs())
            };
            let what = if is_retriable {
                "etcd is unreachable: the start waits for it"
            } else if has_old_broker {
                "a broker of an old release is registered: the start waits until it has stopped"
            } else if matches!(error, MetadataError::BucketUnknown { .. }) {
                "the bucket cannot be read: the start waits for it"
            } else {
                "etcd lacks metadata that a broker has seen: the start waits for an operator"
            };
            warn!(why, waited_s = since.as_secs(), limit, "{what}");
        }
        Ok(())
    }

    /// Records that etcd responded.
    pub fn end(&self) {
        self.reason.set(None);
        if self.logged_at.is_some() {
            let waited_s = (self.clock.moment() - self.begun).as_secs();
            info!(waited_s, "etcd is reachable: startup continues");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn start_waits_until_its_limit_or_forever_without_one() {
        let second = Duration::from_secs(1);
        let clock = Clock::manual(0);
        let reason = WaitReason::default();
        let mut limited = StartWait::begin(clock.clone(), second * 60, reason.clone());
        let mut unlimited = StartWait::begin(clock.clone(), Duration::MAX, WaitReason::default());
        let refused = || MetadataError::Unreachable { why: "refused".into(), since: Duration::ZERO };
        limited.failed(refused()).unwrap();
        assert_eq!(reason.get().as_deref(), Some("refused"));
        clock.advance(second * 60);
        let error = limited.failed(refused()).unwrap_err();
        assert_eq!(error, MetadataError::Unreachable { why: "refused".into(), since: second * 60 });
        clock.advance(second * 1_000_000);
        unlimited.failed(refused()).unwrap();
        limited.end();
        assert_eq!(reason.get(), None);
    }

    #[test]
    fn start_waits_for_space_but_not_for_an_operator() {
        let mut wait = StartWait::begin(Clock::manual(0), Duration::MAX, WaitReason::default());
        assert_eq!(wait.failed(MetadataError::NoSpace), Ok(()));
        let denied = MetadataError::Refused { what: "registration".into(), why: "permission denied".into() };
        assert_eq!(wait.failed(denied.clone()), Err(denied));
    }
}
