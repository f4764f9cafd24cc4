//! Requests that have to wait for the role, for example while the log is recovered. Their waits have time limits.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared};
use ketcd_base::types::{MaybeFuture, ProducerId, task};
use ketcd_log::{AppendError, AppendInfo, AppendOptions, Unusable};
use ketcd_protocol::records::batch::ProducedBatch;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::time::Instant;

use super::producer_queue::{AppendPermit, producer_of};
use super::{Acks, Appended, Partition, PartitionError};

type TransitionResult = Result<(), Unusable>;

/// The wait for the log during one change of role. All requests use the same wait: clients retry requests that time out, and a separate
/// wait for each would leave a job in the log's queue.
#[derive(Default)]
pub(super) struct RoleTransition(Mutex<Option<Shared<BoxFuture<'static, TransitionResult>>>>);

impl RoleTransition {
    /// Joins the present wait, or begins one with `settle`.
    pub fn join(
        &self,
        settle: impl FnOnce() -> MaybeFuture<TransitionResult>,
    ) -> MaybeFuture<TransitionResult> {
        let mut present = self.0.lock();
        // After an error, the next request tries again.
        let shared = match present.as_ref().filter(|wait| wait.peek().is_none()) {
            Some(wait) => wait.clone(),
            None => match settle() {
                MaybeFuture::Ready(settled) => return MaybeFuture::Ready(settled),
                MaybeFuture::Pending(wait) => present.insert(wait.shared()).clone(),
            },
        };
        MaybeFuture::Pending(Box::pin(shared))
    }
}

impl Partition {
    /// Waits as [`Partition::ready`], at most until `until`: one log in recovery must not delay the response for other partitions.
    ///
    /// Errors: [`PartitionError::RoleNotReady`] if it takes longer, [`PartitionError::Append`] if the log cannot be used.
    pub async fn ready_before(self: &Arc<Self>, until: Instant) -> Result<(), PartitionError> {
        let ready = match self.ready() {
            MaybeFuture::Ready(ready) => ready,
            MaybeFuture::Pending(ready) => {
                let until = self.bucket_wait_left().map_or(until, |left| until.min(Instant::now() + left));
                tokio::time::timeout_at(until, ready).await.map_err(|_| self.role_not_ready())?
            }
        };
        Ok(ready?)
    }

    /// Whether an append of this producer is queued.
    pub fn has_waiting(&self, producer: ProducerId) -> bool {
        self.waiting_appends.has(producer)
    }

    /// Fails the appends that wait, also those whose task cannot run. Their producers send them again.
    pub fn cancel_waiting_appends(&self) {
        self.waiting_appends.cancel();
    }

    /// Appends `batch` as [`Partition::append_as_leader`] does, after the batches of its producer that are already queued. First the
    /// role must have begun, and `confirm` has returned the options for the append.
    ///
    /// If a batch fails before that, so do those that wait behind it: a log without state of the producer could take one of them for the
    /// producer's first.
    pub fn append_in_order<E: From<PartitionError> + Send + 'static>(
        self: &Arc<Self>,
        batch: ProducedBatch,
        acks: Acks,
        confirm: impl Fn() -> BoxFuture<'static, Result<AppendOptions, E>> + Send + Sync + 'static,
    ) -> MaybeFuture<Result<AppendInfo, E>> {
        // The producer's batches that are already queued may keep waiting until the disk responds.
        if let Err(hangs) = self.log.check_responsive() {
            return MaybeFuture::Ready(Err(PartitionError::from(hangs).into()));
        }

        let mut permit = self.waiting_appends.join(producer_of(&batch));
        let this = Arc::clone(self);
        let arrived = self.clock.elapsed();
        // A separate task, because later appends wait for this one even if the caller does not poll the result yet.
        let appended = task::run_on(&Handle::current(), async move {
            permit.acquire().await;
            let appended = tokio::select! {
                biased;
                () = permit.cancelled() => Err(this.role_not_ready().into()),
                // The append may hang forever, but the new leader can take the records.
                error = this.wait_until(|| this.check_leader(None).err()) => Err(error.into()),
                appended = this.append_now(&permit, arrived, batch, acks, confirm) => appended,
            };
            let appended = appended.inspect_err(|_| permit.fail());
            drop(permit);
            Ok(appended?.await?)
        });

        MaybeFuture::Pending(Box::pin(async move {
            // The task is only cancelled when the process ends.
            appended.await.unwrap_or_else(|_| Err(PartitionError::from(Unusable::Closed).into()))
        }))
    }

    async fn append_now<E: From<PartitionError>>(
        self: &Arc<Self>,
        permit: &AppendPermit,
        arrived: Duration,
        batch: ProducedBatch,
        acks: Acks,
        confirm: impl Fn() -> BoxFuture<'static, Result<AppendOptions, E>>,
    ) -> Result<MaybeFuture<Appended>, E> {
        let mut is_repeated = false;
        loop {
            // After its time limit the client sends the batch again, so it must not be stored then.
            let left = acks.role_timeout.checked_sub(self.clock.elapsed().saturating_sub(arrived));
            let Some(left) = left else { return Err(self.role_not_ready().into()) };
            if permit.follows_failure() {
                return Err(self.role_not_ready().into());
            }
            self.ready_before(tokio::time::Instant::now() + left).await?;
            let options = confirm().await?;
            match self.append_in(None, batch.clone(), acks, options) {
                // The previous transaction's marker was appended after the confirmation began, which may have waited for it.
                Some((
                    MaybeFuture::Ready(Err(PartitionError::Append(AppendError::UnverifiedTransaction))),
                    _,
                )) if !is_repeated => {
                    is_repeated = true;
                }
                Some((appended, epoch)) => return Ok(self.wait_for_acks(appended, epoch, acks)),
                // The role has changed.
                None => {}
            }
        }
    }

    fn role_not_ready(&self) -> PartitionError {
        PartitionError::RoleNotReady { partition: self.name.clone() }
    }
}
