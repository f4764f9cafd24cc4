//! A partition whose log is part of the backup in the bucket ([`crate::tier::log_backup`]).

use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use ketcd_base::info;

use super::transition::RoleTransition;
use super::{Applied, Partition, Role};
use crate::log::{AppendError, Missing, Unusable};
use crate::tier::log_backup::{LogBackup, LogRestore};
use crate::types::{LeaderEpoch, MaybeFuture, Offset};

/// A log with records is usually complete, so its leader waits only this long for the store. If records are missing, health warns later.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(5);

impl Partition {
    /// The epoch and the last stable offset of a leader that knows all committed records.
    pub fn stable_end(&self) -> Option<(LeaderEpoch, Offset)> {
        let assigned = self.assigned.read();
        let Role::Leader { epoch } = assigned.role else { return None };
        let is_current = self.starting().is_none() && self.latest().is_some();
        is_current.then(|| (epoch, self.log.last_stable_offset()))
    }

    pub fn log_restore(&self) -> Option<Arc<LogRestore>> {
        self.log_restore.load_full()
    }

    /// To be called before [`Partition::apply`].
    pub fn set_log_restore(&self, restore: Arc<LogRestore>) {
        self.log_restore.store(Some(restore));
    }

    /// The backup that a new leader may lack.
    pub(super) fn due_restore(&self, applied: &Applied) -> Option<Arc<LogRestore>> {
        self.log_restore().filter(|restore| restore.end > Offset::ZERO || self.may_be_behind_bucket(applied))
    }

    /// Appends what the log lacks of the backup, before clients use those offsets again. A new leader continues where the last one has
    /// stopped.
    pub(super) async fn append_backup(
        self: Arc<Self>,
        restore: Arc<LogRestore>,
        start: Weak<RoleTransition>,
    ) -> Result<(), Unusable> {
        self.log.settled().await?;

        let log_end = self.log.log_end_offset();
        // A single replica covers the offsets that it has lost with empty batches.
        let lost_from =
            if self.has_new_loss.load(Ordering::Relaxed) { self.lost().map(|lost| lost.from) } else { None };
        let records_end = lost_from.unwrap_or(log_end);

        let download = self.download(&restore, &start);
        let backup = if log_end < restore.end || log_end == Offset::ZERO || lost_from.is_some() {
            download.await
        } else if restore.is_rehearsal() {
            None
        } else {
            tokio::time::timeout(COMPARISON_TIMEOUT, download).await.ok().flatten()
        };
        let Some(backup) = backup.filter(|backup| backup.end() > records_end) else { return Ok(()) };

        // What is left of a log may have records that were never committed, and transactions whose ends are lost.
        if log_end > Offset::ZERO && (log_end >= restore.end || lost_from.is_some()) {
            if lost_from.is_none() && self.has_records_later_than(&backup) {
                return Ok(());
            }
            self.while_starting(&start, |_| self.log.set_aside(Offset::ZERO)).await?;
        }
        self.append_before_role(&backup, &start).await.map_err(|error| match error {
            AppendError::Unusable(unusable) => unusable,
            other => Unusable::Io(Arc::new(io::Error::other(other.to_string()))),
        })?;

        self.note_recovered(backup.end());
        if backup.end() < log_end {
            self.while_starting(&start, |epoch| self.log.skip_to(log_end, epoch)).await?;
        }
        Ok(())
    }

    /// Such records were acknowledged while the store was unreachable. Only an operator can choose between them and the backup.
    fn has_records_later_than(&self, backup: &LogBackup) -> bool {
        let last = Offset::new(self.log.log_end_offset().get() - 1);
        last.and_then(|last| self.log.epoch_of(last)).is_some_and(|epoch| epoch.get() > backup.latest_epoch())
    }

    fn note_recovered(&self, end: Offset) {
        let mut lost = self.lost.lock();
        if let Some(missing) = lost.take_if(|missing| !missing.is_empty())
            && missing.to > end
        {
            *lost = Some(Missing { from: missing.from.max(end), to: missing.to });
        }
    }

    /// Tries until the role ends.
    async fn download(&self, restore: &Arc<LogRestore>, start: &Weak<RoleTransition>) -> Option<LogBackup> {
        while self.is_starting(start) {
            if let Some(backup) = restore.download().await {
                return Some(backup);
            }
        }
        None
    }

    fn is_starting(&self, start: &Weak<RoleTransition>) -> bool {
        self.starting().is_some_and(|present| Arc::as_ptr(&present) == start.as_ptr())
    }

    /// Changes the log, if the role is still to begin.
    fn while_starting(
        &self,
        start: &Weak<RoleTransition>,
        change: impl FnOnce(LeaderEpoch) -> MaybeFuture<Result<(), Unusable>>,
    ) -> MaybeFuture<Result<(), Unusable>> {
        let assigned = self.assigned.read();
        if self.is_starting(start) { change(assigned.role.epoch()) } else { MaybeFuture::Ready(Ok(())) }
    }

    /// The log queues the batches under the lock of the role (rule L11).
    fn append_before_role(
        &self,
        backup: &LogBackup,
        start: &Weak<RoleTransition>,
    ) -> MaybeFuture<Result<(), AppendError>> {
        let assigned = self.assigned.read();
        if !self.is_starting(start) {
            return MaybeFuture::Ready(Ok(()));
        }

        let epoch = assigned.role.epoch();
        let from = self.log.log_end_offset();
        info!(partition = %self.name, %from, end = %backup.end(), "the log gets the records of its backup");
        self.log.append_as_follower_and_unlock(backup.batches_from(from, epoch), epoch, assigned)
    }
}
