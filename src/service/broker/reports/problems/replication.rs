//! Problems of replication: followers that cannot fetch, as they see it and as their leaders do.

use std::collections::BTreeSet;

use crate::broker::context::health::LASTING;
use crate::broker::reports::Reports;
use crate::client::reports::{Problem, ProblemKind};

impl Reports {
    pub(super) fn of_replication(&self) -> impl Iterator<Item = Problem> {
        self.not_fetched().into_iter().chain(self.stalled_followers())
    }

    fn not_fetched(&self) -> Option<Problem> {
        let failures = self.replicas.fetchers.failures(LASTING);
        let count = failures.iter().map(|failure| failure.partitions).sum();
        let text = format!(
            "{count} replicas of this broker cannot fetch from their leaders; {}",
            failures.first()?.text
        );
        Some(Problem::new(ProblemKind::ReplicasNotFetched, count, text))
    }

    fn stalled_followers(&self) -> Option<Problem> {
        let troubled = self.troubled();
        let waiting = troubled.iter().map(|partition| (partition.name(), partition.waits_for(LASTING)));
        let waiting: Vec<_> = waiting.filter(|(_, followers)| !followers.is_empty()).collect();
        let (first, _) = waiting.first()?;
        let followers: BTreeSet<_> = waiting.iter().flat_map(|(_, followers)| followers).collect();
        let followers: Vec<_> = followers.iter().map(ToString::to_string).collect();
        let text = format!(
            "writes with acks=all to {} partitions have waited for more than {} s for the brokers {}, the first is {first}: check their \
             problems, and their network to this broker; they leave the in-sync replicas after replica.lag.time.max.ms",
            waiting.len(),
            LASTING.as_secs(),
            followers.join(", ")
        );
        Some(Problem::new(ProblemKind::FollowersStalled, waiting.len(), text))
    }
}
