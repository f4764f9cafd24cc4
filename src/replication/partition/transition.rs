//! Requests that have to wait until a role begins, for example while the log is recovered. Each of these
//! waits has a time limit.

use std::sync::Arc;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared};
use ketcd_base::types::{MaybeFuture, Moment, ProducerId, task};
use ketcd_log::{AppendError, AppendInfo, AppendOptions, Unusable};
use ketcd_protocol::records::batch::ProducedBatch;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::time::Instant;

use super::producer_queue::{AppendPermit, producer_of};
use super::{Acks, Appended, Partition, PartitionError};

type TransitionResult = Result<(), Unusable>;

/// The wait for the log during one change of the role. All requests share this wait, because clients retry
/// requests that time out, and a separate wait for each attempt would leave a job in the log's queue.
#[derive(Default)]
pub(super) struct RoleTransition(Mutex<Option<Shared<BoxFuture<'static, TransitionResult>>>>);

impl RoleTransition {
    /// Joins the wait that is in progress, or calls `settle` to begin a new wait.
    pub fn join(
        &self,
        settle: impl FnOnce() -> MaybeFuture<TransitionResult>,
    ) -> MaybeFuture<TransitionResult> {
        let mut present = self.0.lock();
        // A wait that has finished is not reused, so the next request tries again after an error.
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
    /// Waits until the role has begun, but not beyond `until`: one log in recovery must not delay the
    /// response for other partitions. The wait is shorter if the role waits for the bucket (rule R5).
    ///
    /// Fails with [`PartitionError::RoleNotReady`] if the time passes, and with [`PartitionError::Append`] if
    /// the log cannot be used.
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

    /// Returns whether an append of this producer is waiting in the partition's queue.
    pub fn has_waiting(&self, producer: ProducerId) -> bool {
        self.waiting_appends.has(producer)
    }

    /// Fails all waiting appends, including those whose task cannot run because its thread is blocked. Their
    /// producers send them again.
    pub fn cancel_waiting_appends(&self) {
        self.waiting_appends.cancel();
    }

    /// Appends `batch` as leader after the batches that its producer has already queued, and waits for the
    /// acknowledgement that `acks` requires. Before the append, this waits for the role to begin, and then
    /// for `confirm`, which returns the options of the append.
    ///
    /// If a batch fails while it waits, the batches behind it fail too. Otherwise a log that has no state of
    /// the producer could take a later batch for the producer's first.
    pub fn append_in_order<E: From<PartitionError> + Send + 'static>(
        self: &Arc<Self>,
        batch: ProducedBatch,
        acks: Acks,
        confirm: impl Fn() -> BoxFuture<'static, Result<AppendOptions, E>> + Send + Sync + 'static,
    ) -> MaybeFuture<Result<AppendInfo, E>> {
        // A disk that hangs refuses only this batch. The batches that the producer has already queued may
        // keep waiting until the disk responds.
        if let Err(hangs) = self.log.check_responsive() {
            return MaybeFuture::Ready(Err(PartitionError::from(hangs).into()));
        }

        let mut permit = self.waiting_appends.join(producer_of(&batch));
        let this = Arc::clone(self);
        let arrived = self.clock.moment();
        // The append runs in its own task, because later appends wait for it even if the caller does not poll
        // the result yet.
        let appended = task::run_on(&Handle::current(), async move {
            permit.acquire().await;
            let appended = tokio::select! {
                biased;
                () = permit.cancelled() => Err(this.role_not_ready().into()),
                // The append may hang forever. The wait ends with the leadership, so that the producer can
                // send its records to the new leader.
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
        arrived: Moment,
        batch: ProducedBatch,
        acks: Acks,
        confirm: impl Fn() -> BoxFuture<'static, Result<AppendOptions, E>>,
    ) -> Result<MaybeFuture<Appended>, E> {
        let mut is_repeated = false;
        loop {
            // After its time limit the client sends the batch again, so this attempt must not be stored any
            // more.
            let left = acks.role_timeout.checked_sub(self.clock.moment() - arrived);
            let Some(left) = left else { return Err(self.role_not_ready().into()) };
            if permit.follows_failure() {
                return Err(self.role_not_ready().into());
            }
            self.ready_before(tokio::time::Instant::now() + left).await?;
            self.admitted_by_bucket(left).await?;
            let options = confirm().await?;
            match self.append_in(None, batch.clone(), acks, options) {
                // The marker of the previous transaction was appended after `confirm` began, perhaps because
                // `confirm` waited for it. So the transaction is confirmed once more.
                Some((
                    MaybeFuture::Ready(Err(PartitionError::Append(AppendError::UnverifiedTransaction))),
                    _,
                )) if !is_repeated => {
                    is_repeated = true;
                }
                Some((appended, epoch)) => return Ok(self.wait_for_acks(appended, epoch, acks)),
                // The role has changed during `confirm`, and the new role has not begun yet.
                None => {}
            }
        }
    }

    pub(super) fn role_not_ready(&self) -> PartitionError {
        PartitionError::RoleNotReady { partition: self.name.clone() }
    }
}
