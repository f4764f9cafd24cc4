//! Pending disk accesses of partitions, their results, and retries after errors.

use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::StreamExt as _;
use ketcd_base::{debug, error, warn};

use super::Worker;
use super::partitions::FetchState;
use crate::context::partitions::PartitionId;
use crate::replica_fetcher::Followed;
use crate::replica_fetcher::response::{FetchFailure, ResponseApplied};

/// How long the next fetch waits for pending disk accesses before it is sent without their partitions.
const DISK_GRACE: Duration = Duration::from_millis(2);

/// A pending disk access of a partition.
pub(super) type Job = BoxFuture<'static, FinishedJob>;

pub(super) struct FinishedJob {
    pub key: PartitionId,
    /// The role in which the access began.
    pub followed: Followed,
    pub result: Result<(), FetchFailure>,
}

impl Worker {
    /// Leaves a partition out of the fetches until `access` has ended.
    pub(super) fn begin_job(&mut self, key: PartitionId, access: ResponseApplied) {
        let Some(entry) = self.partitions.get_mut(&key) else { return };
        entry.state = FetchState::Busy;
        self.moved.push(key);
        let followed = entry.followed.clone();
        self.jobs.push(Box::pin(async move { FinishedJob { key, followed, result: access.await } }));
    }

    /// Waits briefly for pending disk accesses: most take less time than a request. The session leaves out
    /// the partitions that are still busy.
    pub(super) async fn wait_for_disks(&mut self) {
        if self.jobs.is_empty() {
            return;
        }

        let until = tokio::time::Instant::now() + DISK_GRACE;
        while !self.jobs.is_empty() {
            tokio::select! {
                biased;
                Some(job) = self.jobs.next() => self.apply_result(job.key, &job.followed, job.result),
                () = tokio::time::sleep_until(until) => break,
            }
        }
    }

    /// Applies the result of a response or of a disk access.
    pub(super) fn apply_result(
        &mut self,
        key: PartitionId,
        followed: &Followed,
        result: Result<(), FetchFailure>,
    ) {
        let Some(entry) = self.partitions.get_mut(&key) else { return };
        if !entry.followed.has_same_role(followed) {
            return;
        }

        self.moved.push(key);
        match result {
            Ok(()) => {
                entry.state = FetchState::Ready;
                if entry.failures > 0 {
                    entry.failures = 0;
                    self.inbox.failures(self.kind).forget_partition(key);
                }
                self.note_progress(key);
            }
            Err(failure) => self.handle_failure(key, &failure),
        }
    }

    /// A response has every error, but leaves out a partition with nothing new. For an idle one, that may be
    /// the only sign of success.
    pub(super) fn finish_omitted_partitions(&mut self) {
        let failed = self.inbox.failures(self.kind).failed_partitions();
        for key in failed {
            if let Some(entry) = self.partitions.get(&key)
                && entry.state == FetchState::Ready
                && self.session.asked(key).is_some()
            {
                self.apply_result(key, &entry.followed.clone(), Ok(()));
            }
        }
    }

    /// Records a failure, and pauses the partition, or stops it if no retry can help.
    fn handle_failure(&mut self, key: PartitionId, failure: &FetchFailure) {
        let Some(entry) = self.partitions.get_mut(&key) else { return };
        let role = Some((entry.followed.leader, entry.followed.epoch));
        let Some(partition) = entry.followed.partition.upgrade() else {
            self.remove_partition(key);
            return;
        };
        if partition.following() != role {
            // The partition stays until reconciliation reports its new role. A replica that was offline for a
            // moment gets the same role again, and then nothing is reported.
            self.pause_partition(key, tokio::time::Instant::now() + self.backoff(1));
            return;
        }

        entry.failures += 1;
        let failures = entry.failures;
        let epoch = entry.followed.epoch;
        let name = partition.name();

        let is_final = matches!(failure, FetchFailure::CommittedDataMissing { .. });
        let repair = if is_final {
            "copy this replica's directory to keep the records that the leader lacks, then restart \
             this broker"
        } else {
            "see the problems of that broker. The fetch is tried again"
        };
        let cause = format!("{name} of broker {} fails ({failure})", self.leader);
        self.inbox.failures(self.kind).partition_failed(key, cause, repair);

        if is_final {
            error!(partition = %name, leader = %self.leader, error = %failure, "replica is stopped");
            entry.state = FetchState::Stopped;
            self.shared.stopped.lock().insert(key);
            return;
        }

        if failures == 1 && !failure.is_expected() {
            warn!(
                partition = %name, leader = %self.leader, %epoch, error = %failure,
                "partition cannot be fetched: trying again"
            );
        } else {
            debug!(
                partition = %name, leader = %self.leader, %epoch, failures, error = %failure,
                "partition cannot be fetched"
            );
        }
        self.pause_partition(key, tokio::time::Instant::now() + self.backoff(failures));
    }
}
