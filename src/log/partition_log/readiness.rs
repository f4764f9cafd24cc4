//! Tells whether a log's offsets are known and its queued changes are done, and waits for both.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ketcd_base::types::MaybeFuture;

use super::Log;
use crate::error::Unusable;

impl Log {
    /// Whether the log's offsets are known. If they are not, for example after an unclean stop, the log must
    /// be opened to find them.
    #[inline]
    pub fn is_recovered(&self) -> bool {
        self.recovered.load(Ordering::Acquire)
    }

    /// Whether the log's recovery is queued or running. A recovery that has failed or has found damage counts
    /// as ended.
    pub fn is_recovering(&self) -> bool {
        !self.is_recovered() && self.is_busy() && !self.has_failed() && self.log_dir().check().is_ok()
    }

    /// Waits until the log's offsets are known, recovering it after an unclean shutdown. After a clean start
    /// it is ready immediately, without file access.
    pub fn ready(self: &Arc<Self>) -> MaybeFuture<Result<(), Unusable>> {
        if let Err(error) = self.log_dir().check() {
            return MaybeFuture::Ready(Err(error));
        }
        if self.is_recovered() {
            return MaybeFuture::Ready(Ok(()));
        }
        self.settled()
    }

    /// Whether the log can be used now. If the log still needs its recovery, this call starts it. No second
    /// recovery is queued, so a caller may poll.
    pub fn is_ready(self: &Arc<Self>) -> bool {
        if self.log_dir().check().is_err() {
            return false;
        }
        if !self.is_recovered() && !self.is_busy() {
            drop(self.settled());
        }
        self.is_recovered()
    }

    /// Whether all requested changes of the log are done and, with `ketcd.flush=ack`, synced.
    pub fn is_settled(&self) -> bool {
        !self.is_busy() && self.durable_end_offset() == self.log_end_offset()
    }

    /// Waits until all earlier operations on the log are done, and recovers the log first if it needs that. A
    /// replica that changes its role thus knows that no operation of its earlier role is still in progress.
    ///
    /// With `ketcd.flush=ack`, this also waits for a sync, because only synced records count in such a topic.
    pub fn settled(self: &Arc<Self>) -> MaybeFuture<Result<(), Unusable>> {
        let settled = self.submit(|writing| writing.open().map(drop));
        if !self.config_ref().flush_ack {
            return settled;
        }
        let log = Arc::clone(self);
        MaybeFuture::Pending(Box::pin(async move {
            settled.await?;
            log.flush().await
        }))
    }
}
