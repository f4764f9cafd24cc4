//! The last removals of a partition's records, for `ketcd why`.

use std::time::Duration;

use futures_util::future::join_all;
use ketcd_base::types::TopicPartition;
use ketcd_client::reports::{REMOVALS, RemovalReport};
use ketcd_log::{PastRemoval, UNKNOWN_END};

use super::{Reports, why};

/// The rest of the answer is needed most while brokers do not respond.
const TIMEOUT: Duration = Duration::from_secs(2);

impl Reports {
    /// The value of [`REMOVALS`].
    pub fn own_removals(&self, partition: &TopicPartition) -> Vec<RemovalReport> {
        let report = |PastRemoval { at_ms, label, reason, offsets }| RemovalReport {
            at: why::time(at_ms),
            broker: self.cx.id().get(),
            reason: label.name().to_owned(),
            evidence: reason.to_string(),
            start_offset: offsets.start,
            end_offset: (offsets.end != UNKNOWN_END).then_some(offsets.end),
        };
        self.cx.log_dirs.past_removals(partition).into_iter().map(report).collect()
    }

    /// Returns the removals that brokers report for `partition`, the newest first. All brokers are asked,
    /// because any of them may have been a replica. A broker that does not respond is left out.
    pub async fn removals(&self, partition: &TopicPartition) -> Vec<RemovalReport> {
        let peers = &self.restore.peers;
        let others = peers.others().into_iter().map(|broker| async move {
            tokio::time::timeout(TIMEOUT, peers.report_of(broker, &REMOVALS, partition)).await.ok()?.ok()
        });

        let mut removals = self.own_removals(partition);
        removals.extend(join_all(others).await.into_iter().flatten().flatten());
        removals.sort_by(|one, other| other.at.cmp(&one.at));
        removals
    }
}
