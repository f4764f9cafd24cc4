//! Pending disk accesses of partitions, their results, and retries after errors.

use futures_util::stream::StreamExt as _;
use ketcd_base::{debug, error, warn};
use tokio::time::Instant;

use super::{DISK_GRACE, FetchState, Worker};
use crate::broker::context::partitions::PartitionId;
use crate::broker::replica_fetcher::Followed;
use crate::broker::replica_fetcher::response::{FetchFailure, ResponseApplied};

impl Worker {
    pub(super) fn begin_job(&mut self, key: PartitionId, step: ResponseApplied) {
        let Some(part) = self.parts.get_mut(&key) else { return };
        part.state = FetchState::Busy;
        self.moved.insert(key);
        let followed = part.followed.clone();
        self.jobs.push(Box::pin(async move { (key, followed, step.await) }));
    }

    /// Waits briefly for pending disk accesses: most take less time than a request. The session leaves out the partitions that are still
    /// busy.
    pub(super) async fn wait_for_disks(&mut self) {
        if self.jobs.is_empty() {
            return;
        }

        let until = tokio::time::Instant::now() + DISK_GRACE;
        while !self.jobs.is_empty() {
            tokio::select! {
                biased;
                Some((key, followed, done)) = self.jobs.next() => self.finish(key, &followed, done),
                () = tokio::time::sleep_until(until) => break,
            }
        }
    }

    /// Applies the result of a response or of a disk access.
    pub(super) fn finish(&mut self, key: PartitionId, followed: &Followed, done: Result<(), FetchFailure>) {
        let Some(part) = self.parts.get_mut(&key) else { return };
        if !part.followed.has_same_role(followed) {
            return;
        }
        self.moved.insert(key);
        match done {
            Ok(()) => {
                part.state = FetchState::Ready;
                if std::mem::take(&mut part.failures) > 0 {
                    self.inbox.failures.lock().forget_partition(key);
                }
            }
            Err(failure) => self.failure(key, &failure),
        }
    }

    /// A response has every error, but leaves out a partition with nothing new. For an idle one, that may be the only sign of success.
    pub(super) fn finish_omitted_partitions(&mut self) {
        let failed = self.inbox.failures.lock().failed_partitions();
        for key in failed {
            if let Some(part) = self.parts.get(&key)
                && part.state == FetchState::Ready
                && self.session.asked(key).is_some()
            {
                self.finish(key, &part.followed.clone(), Ok(()));
            }
        }
    }

    fn failure(&mut self, key: PartitionId, failure: &FetchFailure) {
        let Some(part) = self.parts.get_mut(&key) else { return };
        let role = Some((part.followed.leader, part.followed.epoch));
        let partition = part.followed.partition.upgrade().filter(|partition| partition.following() == role);
        let Some(partition) = partition else {
            // The role has changed: reconciliation reports the new leader to its worker.
            self.leave(key);
            return;
        };
        part.failures += 1;
        let failures = part.failures;
        let epoch = part.followed.epoch;
        let name = partition.name();
        let is_final = matches!(failure, FetchFailure::CommittedDataMissing { .. });
        let repair = if is_final {
            "copy its directory to keep the records that the leader lacks, then restart this broker"
        } else {
            "see the problems of that broker. The fetch is tried again"
        };
        let cause = format!("{name} of broker {} fails ({failure})", self.leader);
        self.inbox.failures.lock().partition_failed(key, cause, repair);
        if is_final {
            error!(partition = %name, leader = %self.leader, error = %failure, "replica is stopped");
            part.state = FetchState::Stopped;
            self.shared.stopped.lock().insert(key);
            return;
        }
        if failures == 1 && !failure.is_expected() {
            warn!(partition = %name, leader = %self.leader, %epoch, error = %failure, "partition cannot be fetched: trying again");
        } else {
            debug!(partition = %name, leader = %self.leader, %epoch, failures, error = %failure, "partition cannot be fetched");
        }
        self.rest(key, tokio::time::Instant::now() + self.pause_after(failures));
    }

    /// Does not fetch a partition before `until`.
    pub(super) fn rest(&mut self, key: PartitionId, until: Instant) {
        if let Some(part) = self.parts.get_mut(&key) {
            part.state = FetchState::Pausing(until);
        }
        self.pausing.insert((until, key));
        self.session.forget(key);
    }
}
