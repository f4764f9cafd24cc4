//! Completes the log of a new leader from its backup in the bucket ([`ketcd_tier::log_backup`]).
//!
//! This happens before the role begins, after a restore from the bucket or an election that may have lost
//! records. For example, the backup ends at offset 10. An empty log gets all ten records. An intact log that
//! ends at offset 10 or later needs nothing. A log that has lost its records from offset 4 on is set aside as
//! a stray, which is a log that no partition uses, and the backup replaces it.

use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use ketcd_base::info;
use ketcd_base::types::{LeaderEpoch, MaybeFuture, Offset};
use ketcd_log::{AppendError, Missing, Unusable};
use ketcd_tier::log_backup::{LogBackup, LogRestore};

use super::transition::RoleTransition;
use super::{Applied, Partition, Role};

/// How long a leader waits for the backup if its log is not known to be incomplete. A log with records is
/// usually complete. If records are missing after all, the health report warns later.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(5);

/// The state of a log whose replica is about to lead.
#[derive(Clone, Copy)]
struct LogBeforeRole {
    end: Offset,
    last_epoch: Option<LeaderEpoch>,
    /// The first offset that the log has lost. A single replica covers its lost offsets with empty batches,
    /// so `end` may be higher.
    lost_from: Option<Offset>,
}

/// What a new leader does with the backup of its log.
#[derive(Debug, PartialEq, Eq)]
enum BackupUse {
    None,
    /// The log gets the records of the backup that follow its own end.
    Append,
    /// The old log is set aside as a stray, and a new log gets all records of the backup.
    Replace,
}

impl LogBeforeRole {
    /// Returns whether the log is empty, has lost records, or ends before `promised_end`, which a restore has
    /// promised ([`LogRestore::end`]).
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
        // What is left of a log after a loss may have records that were never committed, and transactions
        // whose markers are lost.
        if self.lost_from.is_some() {
            return BackupUse::Replace;
        }
        // An earlier leader has begun to append this backup.
        if self.end < promised_end {
            return BackupUse::Append;
        }

        // Later records were acknowledged while the store was unreachable. Only an operator can choose
        // between them and the backup.
        let has_later_records = self.last_epoch.is_some_and(|epoch| epoch.get() > backup_epoch);
        if has_later_records { BackupUse::None } else { BackupUse::Replace }
    }
}

impl Partition {
    /// Returns the leader epoch and the last stable offset, if this broker leads and knows which records are
    /// committed. A new leader knows that when its high watermark has reached the start of its epoch.
    pub fn stable_end(&self) -> Option<(LeaderEpoch, Offset)> {
        let assigned = self.assigned.read();
        let Role::Leader { epoch } = assigned.role else { return None };
        let is_current = self.starting().is_none() && self.latest().is_some();
        is_current.then(|| (epoch, self.log.last_stable_offset()))
    }

    pub fn log_restore(&self) -> Option<Arc<LogRestore>> {
        self.log_restore.load_full()
    }

    /// Sets the backup from which a new leader completes its log. Call this before [`Partition::apply`].
    pub fn set_log_restore(&self, restore: Arc<LogRestore>) {
        self.log_restore.store(Some(restore));
    }

    /// Returns the backup, if the log of a new leader may lack some of its records.
    pub(super) fn due_restore(&self, applied: &Applied) -> Option<Arc<LogRestore>> {
        self.log_restore().filter(|restore| restore.end > Offset::ZERO || self.may_be_behind_bucket(applied))
    }

    /// Appends the records of the backup that the log lacks, before producers can use their offsets again. If
    /// the role ends meanwhile, the next leader continues where this leader has stopped.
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
        // A mirror gets the later records from its source again (rule M5).
        if backup.end() < log.end && !self.log.config().is_mirror {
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

    /// Removes the offsets before `end` from the unreported loss of this replica, because the log has their
    /// records again.
    pub(super) fn note_recovered(&self, end: Offset) {
        self.correct_lost(|lost| {
            if lost.is_empty() {
                return Some(lost);
            }
            (lost.to > end).then(|| Missing { from: lost.from.max(end), to: lost.to })
        });
    }

    /// Downloads the backup, and retries after failures. Returns `None` if the role that `start` belongs to
    /// is no longer starting.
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

    /// Runs `change` with the leader epoch, if the role that `start` belongs to is still starting. The role
    /// cannot change until the log has queued the change.
    pub(super) fn while_starting(
        &self,
        start: &Weak<RoleTransition>,
        change: impl FnOnce(LeaderEpoch) -> MaybeFuture<Result<(), Unusable>>,
    ) -> MaybeFuture<Result<(), Unusable>> {
        let assigned = self.assigned.read();
        if self.is_starting(start) { change(assigned.role.epoch()) } else { MaybeFuture::Ready(Ok(())) }
    }

    /// Appends the batches of `backup` that follow the end of the log, if the role that `start` belongs to is
    /// still starting. The log queues them under the role lock (rule L11).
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
