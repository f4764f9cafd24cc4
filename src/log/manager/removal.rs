//! Deletes logs. A new log of the same partition waits until the directory name is free.
//!
//! The steps of a deletion: finish the pending requests and close the files, rename the directory, remove the
//! partition from the checkpoints. Logs that are deleted at the same time share the directory syncs and
//! checkpoint writes. A log that is opened under the same name meanwhile queues its requests until the name
//! is free.
//!
//! If a new topic needs the name of a log whose topic was not deleted, that log is kept as a stray, as in
//! Apache Kafka.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ketcd_base::types::{LeaderEpoch, MaybeFuture, TopicPartition};

use super::LogDirs;
use crate::error::Unusable;
use crate::log_dir::gate::PastRemoval;
use crate::log_dir::on_disk::Found;
use crate::log_dir::removals::{Deletion, Disposal, Removal};
use crate::partition_log::Log;
use crate::removal_reason::{RemovalReason, UNKNOWN_END};

impl LogDirs {
    /// Deletes a partition's log: its directory is renamed and removed after `file.delete.delay.ms`; readers
    /// keep their data. A new log can be opened under the same name immediately. Completes when the removal
    /// is on the disk.
    ///
    /// If its records are older than `missed_election`, they are set aside instead (rule F3).
    pub fn delete_log(
        &self,
        log: &Arc<Log>,
        reason: RemovalReason,
        missed_election: Option<LeaderEpoch>,
    ) -> MaybeFuture<Result<(), Unusable>> {
        if missed_election.is_some() {
            // The log's queue runs this first, which syncs the records.
            drop(log.close_files());
        }

        self.close_and_remove(&mut self.shared.logs.lock(), log, move |log| {
            let end = if log.is_recovered() { log.log_end_offset().get() } else { UNKNOWN_END };
            Disposal::Deleted(Deletion {
                reason,
                offsets: log.log_start_offset().get()..end,
                delay_ms: log.config().file_delete_delay_ms,
                missed_election,
                topic: Some(log.topic_id()),
            })
        })
    }

    /// The last removals of a partition's records on this broker, since its start.
    pub fn past_removals(&self, partition: &TopicPartition) -> Vec<PastRemoval> {
        self.shared.log_dirs.iter().flat_map(|log_dir| log_dir.past_removals(partition)).collect()
    }

    /// Closes a log and removes its files. `disposal` sees the log after its pending work.
    pub(super) fn close_and_remove(
        &self,
        logs: &mut HashMap<TopicPartition, Arc<Log>>,
        log: &Arc<Log>,
        disposal: impl FnOnce(&Log) -> Disposal + Send + 'static,
    ) -> MaybeFuture<Result<(), Unusable>> {
        let name = Box::new(self.shared.names.take(log.partition()));
        if logs.get(log.partition()).is_some_and(|open| Arc::ptr_eq(open, log)) {
            logs.remove(log.partition());
            log.log_dir().logs.fetch_sub(1, Ordering::Relaxed);
        }
        let (done, step) = MaybeFuture::promise(|| Err(Unusable::Closed));
        log.close_and_remove(move |log| Removal {
            topic_id: Some(log.topic_id()),
            partition: log.partition().clone(),
            name,
            disposal: disposal(log),
            done,
        });
        step
    }

    /// Deletes a log that was found on the disk and never opened, without waiting for `file.delete.delay.ms`.
    /// Completes when the removal is on the disk. If the log's records are older than `missed_election`, they
    /// are set aside instead (rule F3).
    pub fn delete_unopened(
        &self,
        partition: &TopicPartition,
        reason: RemovalReason,
        missed_election: Option<LeaderEpoch>,
    ) -> MaybeFuture<Result<(), Unusable>> {
        self.remove_unopened(partition, |found| {
            let offsets =
                found.log_start(partition).get()..found.end.as_ref().map_or(UNKNOWN_END, |end| end.log_end);
            Disposal::Deleted(Deletion {
                reason,
                offsets,
                delay_ms: 0,
                missed_election,
                topic: found.topic_id,
            })
        })
    }

    /// Closes and syncs a partition's log, and renames it to a stray for the reason `why`. A new log can
    /// be opened under the same name immediately. Completes when the change is on the disk.
    pub fn keep_log(&self, log: &Arc<Log>, why: &'static str) -> MaybeFuture<Result<(), Unusable>> {
        // The log's queue runs this first. If it fails, a later use recovers the log.
        drop(log.close_files());
        self.close_and_remove(&mut self.shared.logs.lock(), log, move |log| {
            Disposal::Stray(log.log_start_offset()..log.high_watermark(), why)
        })
    }

    /// Renames a log that was found on the disk and never opened to a stray, for the reason `why`.
    pub fn keep_unopened(
        &self,
        partition: &TopicPartition,
        why: &'static str,
    ) -> MaybeFuture<Result<(), Unusable>> {
        self.remove_unopened(partition, |found| Disposal::Stray(found.committed(partition), why))
    }

    fn remove_unopened(
        &self,
        partition: &TopicPartition,
        disposal: impl FnOnce(&Found) -> Disposal,
    ) -> MaybeFuture<Result<(), Unusable>> {
        // Held until the name is reserved: another thread may open the partition at the same time.
        let _logs = self.shared.logs.lock();
        let found = self.shared.found.lock().remove(partition);
        let Some(found) = found else { return MaybeFuture::Ready(Ok(())) };
        self.remove_found(partition, &found, disposal(&found))
    }

    /// Removes the files of a log that was found on the disk.
    pub(super) fn remove_found(
        &self,
        partition: &TopicPartition,
        found: &Found,
        disposal: Disposal,
    ) -> MaybeFuture<Result<(), Unusable>> {
        let (done, step) = MaybeFuture::promise(|| Err(Unusable::Closed));
        let name = Box::new(self.shared.names.take(partition));
        found.log_dir.remove(Removal {
            partition: partition.clone(),
            topic_id: found.topic_id,
            name,
            disposal,
            done,
        });
        step
    }
}
