//! Problems of replication: broken links, and followers that cannot fetch or are slow, as they see it and as their leaders do.

use std::collections::BTreeSet;

use crate::broker::context::health::LASTING;
use crate::broker::links::linked_brokers;
use crate::broker::reports::Reports;
use crate::client::reports::{LinkState, Problem, ProblemKind};
use crate::replication::leader::Leader;

impl Reports {
    pub(super) fn of_replication(&self) -> impl Iterator<Item = Problem> {
        let waiting_writes = self.stalled_followers().or_else(|| self.slow_followers());
        [self.broken_links(), self.cut_off_leaders(), self.not_fetched(), waiting_writes]
            .into_iter()
            .flatten()
    }

    fn broken_links(&self) -> Option<Problem> {
        let me = self.cx.id();
        let image = self.cx.image();
        let mut broken = Vec::new();
        for id in linked_brokers(&self.cx, &image).map(|broker| broker.id) {
            let link = self.cx.links.to(id);
            let cause = self.cx.links.cause_of_failure(id);
            match link.own_state() {
                LinkState::Up => {}
                LinkState::Broken => broken.push(format!("broker {me} cannot reach broker {id} ({cause})")),
                LinkState::Recovering => broken.push(format!(
                    "broker {me} cannot reach broker {id} reliably ({cause}); the link is back, and must work for {:?}",
                    link.pause()
                )),
            }
        }

        let text = format!(
            "{}: check firewalls, network policies, proxies and the MTU between them",
            broken.join("; ")
        );
        (!broken.is_empty()).then(|| Problem::new(ProblemKind::BrokersUnreachable, broken.len(), text))
    }

    fn cut_off_leaders(&self) -> Option<Problem> {
        let stays = |leader: &Leader| leader.is_cut_off() && leader.hand_over().is_none();
        let mut partitions = self.troubled();
        partitions.retain(|partition| partition.with_leader(stays) == Some(true));

        let text = format!(
            "it leads {} partitions and reaches too few of their replicas, the first is {}: repair its links; or, if the other brokers reach \
             each other, run `ketcd cluster drain {}`; a drain or a stop gives up the records that only this broker has taken with acks=0 or 1",
            partitions.len(),
            partitions.first()?.name(),
            self.cx.id()
        );
        Some(Problem::new(ProblemKind::LeaderCutOff, partitions.len(), text))
    }

    fn slow_followers(&self) -> Option<Problem> {
        let now = self.cx.clock.elapsed();
        let image = self.cx.image();
        let slow = linked_brokers(&self.cx, &image).filter(|broker| self.cx.links.to(broker.id).is_slow(now));
        let slow: Vec<_> = slow.map(|broker| format!("broker {} is slow", broker.id)).collect();

        let text = format!(
            "{}: writes with acks=all wait more than a second; check the follower's disk and CPU, and its network to this broker",
            slow.join(", ")
        );
        (!slow.is_empty()).then(|| Problem::new(ProblemKind::FollowersSlow, slow.len(), text))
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
