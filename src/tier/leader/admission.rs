//! Keeps a leader from appending at offsets that the bucket has already used (rule R6).
//!
//! If etcd and the disks go back to snapshots together, nothing in the cluster shows that its logs lack
//! records. Only the bucket does. For example, the restored log ends at offset 7, and the manifest at 14. The
//! leader then serves its records, but refuses appends until an operator restores the cluster from the
//! bucket.
//!
//! Such an accident restarts the brokers. So the first append to a log since the start of its broker waits
//! for the comparison with the bucket. It does not wait for a store that fails or hangs (rule R5). The
//! refusal then begins when the store responds again.

use std::task::Poll;
use std::time::Duration;

use super::TierLeader;
use crate::error::{TierError, TierResult};

/// How long after the beginning of its role a leader waits for a store that does not respond.
const COMPARISON_WITHIN: Duration = Duration::from_secs(5);

/// What a leader does with appends.
#[derive(Debug)]
pub(super) enum Admission {
    /// They wait until the log is compared with the bucket.
    Waiting,
    Open,
    /// They are refused for the rest of this leadership.
    Refused(TierError),
}

impl TierLeader {
    /// Whether the log may take an append. While the result is pending, [`TierLeader::admitted`] waits.
    pub fn poll_admission(&self) -> Poll<TierResult> {
        self.storage.store.check_not_outdated()?;
        match &*self.admission.lock() {
            Admission::Waiting => Poll::Pending,
            Admission::Open => Poll::Ready(Ok(())),
            Admission::Refused(error) => Poll::Ready(Err(error.clone())),
        }
    }

    /// Waits until the log may take an append, or must refuse it.
    pub async fn admitted(&self) -> TierResult {
        self.wait(|| self.poll_admission()).await
    }

    /// Decides about appends after a claim or a round has failed with `error`.
    pub(super) fn admit_after(&self, error: &TierError) {
        match error {
            // The store keeps this refusal, because it ends when the metadata turns out to be current.
            TierError::Outdated => {}
            _ if error.refuses_appends() => *self.admission.lock() = Admission::Refused(error.clone()),
            _ => self.end_wait_of_appends(),
        }
    }

    /// Lets the appends go on if they are still waiting.
    pub(super) fn end_wait_of_appends(&self) {
        let mut admission = self.admission.lock();
        if matches!(*admission, Admission::Waiting) {
            *admission = Admission::Open;
            self.changed.notify_waiters();
        }
    }

    pub(super) async fn limit_wait_of_appends(&self) {
        self.starting.cancelled().await;
        if matches!(*self.admission.lock(), Admission::Waiting) {
            tokio::time::sleep(COMPARISON_WITHIN).await;
            self.end_wait_of_appends();
        }
    }
}
