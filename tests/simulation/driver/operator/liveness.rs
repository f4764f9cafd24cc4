//! What the cluster owes its clients during an accident, and the task that checks it.

use std::time::Duration;

use super::{Operator, REPLICAS};
use crate::checker::Rule;
use crate::clients::{Connections, Failure, Need, Pace, Partition, REQUEST_TIMEOUT, Wait};
use crate::history::{Accident, Action, Broker, LinkFault, Topic, TopicKind};
use crate::journal::{check, fail, now, pause, wall_clock};

/// How long after the last failure or return of a server the clients must be served again.
const OUTAGE_MAX: Duration = Duration::from_secs(60);

/// How long clients may fail while health is good.
const UNNOTICED_MAX: Duration = Duration::from_secs(15);

impl Operator {
    /// Checks for ever that no server exits, and that clients are served.
    pub(super) async fn watch(&self) {
        let mut hidden_since = None;
        loop {
            pause(5000).await;
            self.cluster.check_exits();
            check(self.check_repair_lets_writes_go_on());
            if !self.were_several_down.get() {
                check(self.check_internal_topics().map_err(|text| Rule::TooFewReplicas.broken(text)));
            }

            if self.clients.pace.get() == Pace::Held {
                self.clients.waits.excuse(|_| true);
                continue;
            }
            self.clients.waits.excuse(|need| !self.owes(need));
            let mut waits = self.clients.waits.open();
            waits.retain(|wait| wait.need.topic().is_none_or(|topic| self.clients.is_live(topic)));
            let is_overdue = |wait: &&Wait| now() - wait.owed_since.max(self.troubled_at.get()) > OUTAGE_MAX;
            if let Some(wait) = waits.iter().find(is_overdue) {
                self.health().await;
                fail(Rule::Unavailable.broken(wait));
            }
            self.drain_cut_off_leader(&waits).await;
            hidden_since = self.check_health_notices(waits.first(), hidden_since).await;
        }
    }

    /// Waits for the operations that the clients have begun by now, unless the cluster cannot serve them.
    /// After the jump of a clock, it first waits until the records must have the right time again.
    pub(super) async fn await_service(&self) {
        if matches!(*self.accident.borrow(), Some(Accident::ClockJumps { .. })) {
            let left_ms = self.clients.clocks_settle_at.get() - wall_clock().as_millis() as i64;
            pause(left_ms.try_into().unwrap_or(0)).await;
        }
        pause(1000).await;
        let began = now();
        while self.clients.waits.open().iter().any(|wait| wait.since < began && self.owes(wait.need)) {
            pause(500).await;
        }
    }

    /// An internal topic has all its replicas even if it is created while a broker is down. If several are
    /// down, it gets the missing replicas later.
    pub(super) fn check_internal_topics(&self) -> Result<(), String> {
        let view = self.clients.view.borrow();
        let mut internal = view.partitions.values().filter(|partition| partition.topic.starts_with("__"));
        let small = internal.find(|partition| partition.replicas.len() < REPLICAS);
        small.map_or(Ok(()), |small| Err(format!("{} has the replicas {:?}", small.topic, small.replicas)))
    }

    /// Returns since when health has been good although the oldest operation of the clients fails.
    async fn check_health_notices(&self, oldest: Option<&Wait>, since: Option<Duration>) -> Option<Duration> {
        let wait = oldest.filter(|wait| now() - wait.since > UNNOTICED_MAX)?;
        if !self.health().await.is_some_and(|health| health.healthy) {
            return None;
        }
        // Health may have become good only a moment ago, and a client needs time to try again.
        let since = since.filter(|since| *since > wait.since).unwrap_or_else(now);
        let still_waits = self.clients.waits.open().iter().any(|open| open.since == wait.since);
        if still_waits && now() - since > REQUEST_TIMEOUT {
            fail(Rule::HealthHidesFailure.broken(wait));
        }
        Some(since)
    }

    /// A leader that is cut off goes on while a follower restarts, and so collects a backlog of records with
    /// `acks=1`. A hand-over would lose them, so health advises a drain instead (rule L15).
    async fn drain_cut_off_leader(&self, waits: &[Wait]) {
        let Some(Accident::Links { from, .. }) = *self.accident.borrow() else { return };
        let has_acks_1 = |topic| self.clients.topic(topic).is_some_and(|state| state.has_acks_1);
        let may_have_backlog = self.were_several_down.get()
            && waits.iter().any(|wait| {
                now() - wait.owed_since > UNNOTICED_MAX && wait.need.topic().is_some_and(has_acks_1)
            });
        if may_have_backlog
            && self.health().await.is_some_and(|health| health.reports(from, "leader_cut_off"))
        {
            self.act(&Action::Drain { broker: from, moves_replicas: false }).await;
            if !self.drained.borrow().contains(&from) || self.trouble.borrow().brokers.is_empty() {
                // The accident has healed meanwhile.
                self.insist(&format!("cluster drain {from} --undo")).await;
            }
        }
    }

    fn owes(&self, need: Need) -> bool {
        // A transaction knows its topics by name, so its marker may go to a later topic of that name.
        let topics = self.clients.topics.borrow();
        let needs_markers = |topic: &Topic| {
            topics.iter().any(|(other, state)| other.has_name_of(*topic) && state.settings.has_transactions)
        };
        let mut transactional = self.clients.live_topics().into_iter().filter(needs_markers);
        self.owes_administration()
            && match need {
                Need::InternalTopics => true,
                Need::Topic(topic) => self.clients.is_live(topic) && self.owes_topic(topic),
                Need::Transaction(_) => transactional.all(|topic| self.owes_transactions(topic)),
            }
    }

    /// Whether etcd and all brokers but one work, which is also enough for the internal topics.
    pub(super) fn owes_administration(&self) -> bool {
        let trouble = self.trouble.borrow();
        !trouble.etcd && trouble.brokers.len() <= 1
    }

    /// Whether a topic has as many working replicas as its writes need, and its records are within reach.
    pub(super) fn owes_topic(&self, topic: Topic) -> bool {
        let settings = self.settings(topic);
        let replicas = self.replicas(topic).unwrap_or_default();
        let lacks_bucket = self.trouble.borrow().bucket && settings.kind == TopicKind::Tiered;
        self.working_replicas(topic, &replicas) >= settings.min_isr.min(replicas.len())
            && !lacks_bucket
            && !self.clients.ledger.borrow().is_exposed(topic)
    }

    /// A leader that is cut off from the coordinators cannot serve transactions. It keeps its partition if it
    /// has only one follower, or if it can go on alone and a hand-over could lose records (rule L15).
    fn owes_transactions(&self, topic: Topic) -> bool {
        let leader = self.clients.view.borrow().partitions.get(&topic.to_string()).and_then(|one| one.leader);
        let may_be_cut_off = match (&*self.accident.borrow(), leader) {
            (Some(Accident::Links { fault: LinkFault::Slow, .. }), _) => false,
            (Some(Accident::Links { from, to, .. }), Some(leader)) => leader == *from || to.contains(&leader),
            _ => false,
        };
        let has_one_follower = self.replicas(topic).is_some_and(|replicas| replicas.len() < REPLICAS);
        let goes_on_alone = self.settings(topic).min_isr == 1
            && self.clients.topic(topic).is_some_and(|state| state.has_acks_1);
        self.owes_topic(topic) && !(may_be_cut_off && (has_one_follower || goes_on_alone))
    }

    /// How many of these replicas can serve. Those that were added during the accident need one to copy from.
    /// And no reassignment may prefer a broker that was dead from the beginning to one that works (rule U4).
    fn working_replicas(&self, topic: Topic, replicas: &[Broker]) -> usize {
        let trouble = self.trouble.borrow();
        let count =
            |replicas: &[Broker]| replicas.iter().filter(|one| !trouble.brokers.contains(one)).count();
        match self.replicas_before.borrow().get(&topic.to_string()).map(|before| count(&before.replicas)) {
            Some(0) => 0,
            Some(before) if self.dead_broker().is_some() => before.max(count(replicas)),
            _ => count(replicas),
        }
    }

    /// The broker that has not run since the accident began.
    pub(super) fn dead_broker(&self) -> Option<Broker> {
        match *self.accident.borrow().as_ref()? {
            Accident::Killed(broker)
            | Accident::Stopped(broker)
            | Accident::Paused(broker)
            | Accident::PowerFails(broker) => Some(broker),
            _ => None,
        }
    }

    /// The partition of a topic according to some broker that answers.
    pub(super) async fn look_at(&self, topic: Topic) -> Option<Partition> {
        self.look().await.ok()?.into_iter().find(|partition| partition.topic == topic.to_string())
    }

    /// The replicas of a topic, as the clients have last seen them.
    pub(super) fn replicas(&self, topic: Topic) -> Option<Vec<Broker>> {
        Some(self.clients.view.borrow().partitions.get(&topic.to_string())?.replicas.clone())
    }

    /// All partitions according to some broker that answers.
    pub(super) async fn look(&self) -> Result<Vec<Partition>, Failure> {
        let mut connections = Connections::new(self.clients);
        let mut result = connections.refresh().await;
        for _ in 0..20 {
            if result.is_err() {
                result = connections.refresh().await;
            }
        }
        result
    }
}
