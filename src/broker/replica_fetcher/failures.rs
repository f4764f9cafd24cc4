//! Why a worker cannot fetch, and since when: for the problems of this broker.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use crate::context::partitions::PartitionId;

/// The failures of one worker since their last success.
#[derive(Default)]
pub(super) struct Failures {
    /// The failure of the connection to the leader.
    connection: Option<LastingFailure>,
    partitions: BTreeMap<PartitionId, LastingFailure>,
}

#[derive(Debug, Clone)]
pub struct LastingFailure {
    since: Instant,
    /// How many partitions are not fetched because of it.
    pub partitions: usize,
    /// The last cause.
    pub cause: String,
    pub repair: &'static str,
}

impl Failures {
    /// Returns for how long connections have failed.
    pub fn connection_failed(&mut self, partitions: usize, cause: String) -> Duration {
        let since = self.connection.as_ref().map_or_else(tokio::time::Instant::now, |failure| failure.since);
        let repair = "check that broker, the network, and the settings of the inter-broker listener";
        self.connection = Some(LastingFailure { since, partitions, cause, repair });
        since.elapsed()
    }

    pub fn forget_connection(&mut self) {
        self.connection = None;
    }

    pub fn partition_failed(&mut self, key: PartitionId, cause: String, repair: &'static str) {
        let since = self.partitions.get(&key).map_or_else(tokio::time::Instant::now, |failure| failure.since);
        self.partitions.insert(key, LastingFailure { since, partitions: 1, cause, repair });
    }

    pub fn forget_partition(&mut self, key: PartitionId) {
        self.partitions.remove(&key);
    }

    pub fn failed_partitions(&self) -> Vec<PartitionId> {
        self.partitions.keys().copied().collect()
    }

    /// The failures that began at least `time` ago. A failed connection counts as one failure for all of its
    /// partitions.
    pub fn lasting(&self, time: Duration) -> Vec<LastingFailure> {
        let lasts = |failure: &LastingFailure| failure.since.elapsed() >= time;
        if let Some(connection) = &self.connection
            && lasts(connection)
        {
            return vec![connection.clone()];
        }
        self.partitions.values().filter(|failure| lasts(failure)).cloned().collect()
    }
}
