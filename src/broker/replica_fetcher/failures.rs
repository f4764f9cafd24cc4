//! Why a worker cannot fetch, and since when: for the problems of this broker.

use std::collections::BTreeMap;
use std::time::Duration;

use ketcd_base::types::Failing;
use tokio::time::Instant;

use crate::context::partitions::PartitionId;

/// The failures of one worker since their last success.
#[derive(Default)]
pub(super) struct Failures {
    /// The failure of the connection to the leader.
    connection: Failing<FailureReport, Instant>,
    partitions: BTreeMap<PartitionId, Failing<FailureReport, Instant>>,
}

/// Why some partitions cannot be fetched, and what an operator can do about it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FailureReport {
    /// How many partitions are not fetched because of it.
    pub partitions: usize,
    /// The last cause.
    pub cause: String,
    pub repair: &'static str,
}

impl Failures {
    /// Returns for how long connections have failed.
    pub fn connection_failed(&mut self, partitions: usize, cause: String) -> Duration {
        let now = Instant::now();
        let repair = "check that broker, the network, and the settings of the inter-broker listener";
        self.connection.note(FailureReport { partitions, cause, repair }, now);
        self.connection.lasted(now)
    }

    pub fn forget_connection(&mut self) {
        self.connection.end();
    }

    pub fn partition_failed(&mut self, key: PartitionId, cause: String, repair: &'static str) {
        let failure = FailureReport { partitions: 1, cause, repair };
        self.partitions.entry(key).or_default().note(failure, Instant::now());
    }

    pub fn forget_partition(&mut self, key: PartitionId) {
        self.partitions.remove(&key);
    }

    pub fn failed_partitions(&self) -> Vec<PartitionId> {
        self.partitions.keys().copied().collect()
    }

    /// The failures that began at least `time` ago. A failed connection counts as one failure for all of its
    /// partitions.
    pub fn lasting(&self, time: Duration) -> Vec<FailureReport> {
        let now = Instant::now();
        if let Some(connection) = self.connection.lasting_cause(time, now) {
            return vec![connection.clone()];
        }
        self.partitions.values().filter_map(|failing| failing.lasting_cause(time, now)).cloned().collect()
    }
}
