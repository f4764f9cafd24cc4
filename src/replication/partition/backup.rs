//! A partition whose log is part of the backup in the bucket ([`ketcd_tier::log_backup`]).

use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use ketcd_base::info;
use ketcd_base::types::{LeaderEpoch, MaybeFuture, Offset};
use ketcd_log::{AppendError, Missing, Unusable};
use ketcd_tier::log_backup::{LogBackup, LogRestore};

use super::transition::RoleTransition;
use super::{Applied, Partition, Role};

/// A log with records is usually complete, so its leader waits only this long for the store. If records are missing, health warns later.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(5);

/// A log whose replica is about to lead.
#[derive(Clone, Copy)]
struct LogBeforeRole {
    end: Offset,
    last_epoch: Option<LeaderEpoch>,
    /// A single replica covers the offsets that it has lost with empty batches. They begin here.
    lost_from: Option<Offset>,
}

#[derive(Debug, PartialEq, Eq)]
enum BackupUse {
    None,
    /// The log gets the records after its end.
    Append,
    /// The log is set aside, and gets all records.
    Replace,
}

impl LogBeforeRole {
    /// `promised_end` is [`LogRestore::end`].
    fn is_known_to_be_incomplete(self, promised_end: Offset) -> bool {
        self.end < promised_end || self.end == Offset::ZERO || self.lost_from.is_some()
    }

    fn use_of_backup(self, backup_end: Offset, backup_epoch: i32, promised_end: Offset) -> BackupUse {
        if backup_end <= self.lost_from.unwrap_or(self.end) {
            return BackupUse::None;
        }
        if self.end == Offset::ZERO {
            return BackupUse::Append;
        }
        // What is left of a log may have records that were never committed, and transactions whose ends are lost.
        if self.lost_from.is_some() {
            return BackupUse::Replace;
        }
        // An earlier leader has begun to append this backup.
        if self.end < promised_end {
            return BackupUse::Append;
        }

        // Later records were acknowledged while the store was unreachable. Only an operator can choose between them and the backup.
        let has_later_records = self.last_epoch.is_some_and(|epoch| epoch.get() > backup_epoch);
        if has_later_records { BackupUse::None } else { BackupUse::Replace }
    }
}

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

        let log = self.log_before_role();
        let download = self.download(&restore, &start);
        let backup = if log.is_known_to_be_incomplete(restore.end) {
            download.await
        } else if restore.is_rehearsal() {
            None
        } else {
            tokio::time::timeout(COMPARISON_TIMEOUT, download).await.ok().flatten()
        };
        let Some(backup) = backup else { return Ok(()) };

        match log.use_of_backup(backup.end(), backup.latest_epoch(), restore.end) {
            BackupUse::None => return Ok(()),
            BackupUse::Append => {}
            BackupUse::Replace => self.while_starting(&start, |_| self.log.set_aside(Offset::ZERO)).await?,
        }
        self.append_before_role(&backup, &start).await.map_err(|error| match error {
            AppendError::Unusable(unusable) => unusable,
            other => Unusable::Io(Arc::new(io::Error::other(other.to_string()))),
        })?;

        self.note_recovered(backup.end());
        if backup.end() < log.end {
            self.while_starting(&start, |epoch| self.log.skip_to(log.end, epoch)).await?;
        }
        Ok(())
    }

    fn log_before_role(&self) -> LogBeforeRole {
        let end = self.log.log_end_offset();
        LogBeforeRole {
            end,
            last_epoch: Offset::new(end.get() - 1).and_then(|last| self.log.epoch_of(last)),
            lost_from: self.lost_at_log_end().map(|lost| lost.from),
        }
    }

    pub(super) fn note_recovered(&self, end: Offset) {
        self.correct_lost(|lost| {
            if lost.is_empty() {
                return Some(lost);
            }
            (lost.to > end).then(|| Missing { from: lost.from.max(end), to: lost.to })
        });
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
    pub(super) fn while_starting(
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backup_replaces_a_shorter_log_unless_that_has_later_records_or_is_its_beginning() {
        let offset = |offset| Offset::new(offset).unwrap();
        let log = |end, epoch| LogBeforeRole {
            end: offset(end),
            last_epoch: Some(LeaderEpoch(epoch)),
            lost_from: None,
        };
        let after_loss = LogBeforeRole { lost_from: Some(offset(4)), ..log(20, 3) };

        for (log, promised_end, expected) in [
            (log(10, 2), 0, BackupUse::None),
            (LogBeforeRole { last_epoch: None, ..log(0, 0) }, 0, BackupUse::Append),
            (log(5, 3), 10, BackupUse::Append),
            (log(5, 2), 0, BackupUse::Replace),
            (log(5, 3), 0, BackupUse::None),
            (after_loss, 0, BackupUse::Replace),
        ] {
            assert_eq!(log.use_of_backup(offset(10), 2, offset(promised_end)), expected, "end {}", log.end);
        }
    }
}
