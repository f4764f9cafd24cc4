//! Problems of replication: broken links, and followers that cannot fetch or are slow, as they see it and as
//! their leaders do.

use std::collections::BTreeSet;

use ketcd_base::types::words::{count, count_with_first};
use ketcd_client::reports::{LinkState, Message, Problem, ProblemKind};
use ketcd_replication::leader::Leader;

use crate::context::health::LASTING;
use crate::links::linked_brokers;
use crate::reports::Reports;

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
                    "broker {me} cannot reach broker {id} reliably ({cause}); the link is back, and must \
                     work for {:?}",
                    link.pause()
                )),
            }
        }
        if broken.is_empty() {
            return None;
        }

        let problem = Message {
            fact: &broken.join("; "),
            consequence: "replicas on such a link leave the ISR",
            repair: "if a login or a TLS handshake fails, correct sasl.jaas.config or the certificates. \
                Otherwise check firewalls, network policies, proxies and the MTU between the brokers",
        }
        .of(ProblemKind::BrokersUnreachable, broken.len());
        Some(problem)
    }

    fn cut_off_leaders(&self) -> Option<Problem> {
        let stays = |leader: &Leader| leader.is_cut_off() && leader.hand_over().is_none();
        let mut partitions = self.troubled();
        partitions.retain(|partition| partition.with_leader(stays) == Some(true));
        let led = count_with_first(partitions.len(), "partition", partitions.first()?.name());

        let problem = Message {
            fact: &format!("it leads {led} and reaches too few of the replicas"),
            consequence: "writes with acks=all fail",
            repair: &format!(
                "repair its links. If the other brokers reach each other, you can run `ketcd cluster drain \
                 {}` instead. A drain or a stop gives up the records that only this broker has taken with \
                 acks=0 or 1",
                self.cx.id()
            ),
        }
        .of(ProblemKind::LeaderCutOff, partitions.len());
        Some(problem)
    }

    fn slow_followers(&self) -> Option<Problem> {
        let now = self.cx.clock.moment();
        let image = self.cx.image();
        let slow = linked_brokers(&self.cx, &image).filter(|broker| self.cx.links.to(broker.id).is_slow(now));
        let slow: Vec<_> = slow.map(|broker| format!("broker {} is slow", broker.id)).collect();
        if slow.is_empty() {
            return None;
        }

        let problem = Message {
            fact: &slow.join(", "),
            consequence: "writes with acks=all wait more than a second",
            repair: "check the follower's disk and CPU, and its network to this broker",
        }
        .of(ProblemKind::FollowersSlow, slow.len());
        Some(problem)
    }

    fn not_fetched(&self) -> Option<Problem> {
        let failures = self.replicas.fetchers.failures(LASTING);
        let first = failures.first()?;
        let replicas = failures.iter().map(|failure| failure.partitions).sum();

        let problem = Message {
            fact: &format!(
                "{} of this broker cannot fetch from the leader: {}",
                count(replicas, "replica"),
                first.cause
            ),
            consequence: "such a replica falls behind, and leaves the ISR",
            repair: first.repair,
        }
        .of(ProblemKind::ReplicasNotFetched, replicas);
        Some(problem)
    }

    fn stalled_followers(&self) -> Option<Problem> {
        let troubled = self.troubled();
        let waiting = troubled.iter().map(|partition| (partition.name(), partition.waits_for(LASTING)));
        let waiting: Vec<_> = waiting.filter(|(_, followers)| !followers.is_empty()).collect();
        let (first, _) = waiting.first()?;

        let followers: BTreeSet<_> = waiting.iter().flat_map(|(_, followers)| followers).collect();
        let followers: Vec<_> = followers.iter().map(|id| format!("broker {id}")).collect();
        let problem = Message {
            fact: &format!(
                "writes with acks=all to {} have waited for more than {} s for {}",
                count_with_first(waiting.len(), "partition", first),
                LASTING.as_secs(),
                followers.join(" and ")
            ),
            consequence: "they wait until the follower fetches, or leaves the ISR after \
                replica.lag.time.max.ms. Leaving needs etcd",
            repair: "check the follower's problems, and its network to this broker",
        }
        .of(ProblemKind::FollowersStalled, waiting.len());
        Some(problem)
    }
}
