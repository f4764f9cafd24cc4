//! What the operator does, with the program's own commands.

use std::time::Duration;

use libc::{SIGKILL, SIGTERM};

use super::Operator;
use crate::checker::{Rule, TOMBSTONE_RETENTION};
use crate::clients::{Partition, Presence};
use crate::cluster::Output;
use crate::history::{Accident, Action, Broker, Outage, Topic, TopicKind, TopicSettings};
use crate::journal::{fail, now, pause};

/// How long a command may keep failing although the cluster could serve it.
const PATIENCE: Duration = Duration::from_secs(60);

impl Operator {
    /// Returns whether the action was done. It is left out if it has lost its topic or the manual forbids it.
    pub(super) async fn act(&self, action: &Action) -> bool {
        let clients = self.clients;
        match *action {
            Action::Create { topic, .. } if clients.topic(topic).is_some() || !self.is_name_free(topic) => {
                return false;
            }
            Action::Undelete(topic) if !self.can_undelete(topic) => return false,
            Action::Alter { topic, .. }
            | Action::Trim { topic, .. }
            | Action::Delete(topic)
            | Action::Reassign { topic, .. }
            | Action::ChangeReplicationFactor { topic, .. }
            | Action::Prefer { topic, .. }
                if !clients.is_live(topic) =>
            {
                return false;
            }

            Action::Create { topic, settings } => {
                clients.free_name(topic);
                self.replicas_before.borrow_mut().remove(&topic.to_string());
                if !self.complete(action, &creation(topic, settings)).await {
                    return false;
                }
                clients.add_topic(topic, settings);
            }
            Action::Alter { topic, min_isr } => return self.set_min_isr(topic, min_isr).await,
            Action::Trim { topic, keep } => return self.trim(topic, keep).await,
            Action::Delete(topic) => {
                clients.set_presence(topic, Presence::Deleted);
                return self.complete(action, &format!("topic delete {topic} --if-exists --yes")).await;
            }
            Action::Undelete(topic) => return self.undelete(topic).await,
            Action::Reassign { topic, ref to } => return self.reassign_to(topic, to).await,
            Action::ChangeReplicationFactor { topic, replicas } => {
                return self.reassign(topic, replicas, &format!("--replication-factor {replicas}")).await;
            }
            Action::Prefer { topic, broker } => return self.prefer(topic, broker).await,
            Action::Elect => return self.elect().await,
            Action::Drain { broker, moves_replicas } => {
                self.drained.borrow_mut().insert(broker);
                let replicas = if moves_replicas { "--replicas" } else { "" };
                return self.cluster.ask(&format!("cluster drain {broker} {replicas}")).await.succeeded;
            }
            Action::Rebalance => return self.administer("cluster rebalance").await,
            Action::Restore(seconds) => return self.back_up_and_restore(seconds).await,
            Action::Restart { broker, kills, seconds } => return self.restart(broker, kills, seconds).await,
            Action::Stop(broker) => return self.stop(broker).await,
        }
        true
    }

    /// Brings back the topics that have vanished, repeats what was postponed, and ends the drains.
    pub(super) async fn finish_actions(&self) {
        self.adopt_vanished_topics().await;
        for action in self.postponed.take() {
            match action {
                Action::Create { topic, settings } => {
                    self.insist(&creation(topic, settings)).await;
                    self.clients.add_topic(topic, settings);
                }
                Action::Delete(topic) => {
                    self.insist(&format!("topic delete {topic} --if-exists --yes")).await
                }
                Action::Undelete(topic) => self.undelete_after_repair(topic).await,
                _ => drop(self.act(&action).await),
            }
        }
        for broker in self.drained.take() {
            self.insist(&format!("cluster drain {broker} --undo")).await;
        }
    }

    /// Repeats a command until it succeeds, which it must.
    pub(super) async fn insist(&self, words: &str) {
        self.repeat(words, async || self.cluster.ask(words).await, || true).await;
    }

    /// Repeats a command while it fails and its success `is_owed`. Returns whether it has succeeded.
    pub(super) async fn repeat(
        &self,
        words: &str,
        run: impl AsyncFn() -> Output,
        is_owed: impl Fn() -> bool,
    ) -> bool {
        let deadline = now() + PATIENCE;
        loop {
            let is_last = now() > deadline;
            let output = run().await;
            if output.succeeded || !is_owed() {
                return output.succeeded;
            }
            if is_last {
                fail(Rule::CommandFails.broken(format!("ketcd {words}: {}", output.errors.trim())));
            }
            pause(3000).await;
        }
    }

    /// Runs a command that must succeed while one broker is down.
    pub(super) async fn administer(&self, words: &str) -> bool {
        self.repeat(words, async || self.cluster.ask(words).await, || self.owes_administration()).await
    }

    /// [`Operator::administer`], but postpones the action if more is wrong.
    async fn complete(&self, action: &Action, words: &str) -> bool {
        let is_done = self.administer(words).await;
        self.postponed.borrow_mut().extend((!is_done).then(|| action.clone()));
        is_done
    }

    pub(super) async fn set_min_isr(&self, topic: Topic, min_isr: usize) -> bool {
        let expect = |min_isr| self.clients.change_topic(topic, |state| state.settings.min_isr = min_isr);
        // Until the command has succeeded, either value may apply.
        expect(min_isr.max(self.settings(topic).min_isr));
        let words = format!("topic alter {topic} -c min.insync.replicas={min_isr}");
        let is_done = self.complete(&Action::Alter { topic, min_isr }, &words).await;
        if is_done {
            expect(min_isr);
        }
        is_done
    }

    async fn trim(&self, topic: Topic, keep: i64) -> bool {
        let ledger = &self.clients.ledger;
        let before = ledger.borrow().latest(topic) - keep;
        if before <= 0 || self.settings(topic).kind == TopicKind::Compacted {
            return false;
        }
        ledger.borrow_mut().request_trim(topic, before);
        let words = format!("topic trim {topic} --before {before} --yes");
        let is_owed = || self.owes_administration() && self.owes_topic(topic);
        let is_done = self.repeat(&words, async || self.cluster.ask(&words).await, is_owed).await;
        if is_done {
            ledger.borrow_mut().confirm_trim(topic, before);
        }
        is_done
    }

    /// A transaction that was open at the deletion stays open, so a topic with transactions stays deleted.
    fn can_undelete(&self, topic: Topic) -> bool {
        let is_deleted = self.clients.topic(topic).is_some_and(|state| state.presence == Presence::Deleted);
        is_deleted
            && !self.settings(topic).has_transactions
            && self.is_last_of_its_name(topic)
            && self.is_name_free(topic)
    }

    /// Whether no topic has this topic's name, or may get or lose it by a command that was postponed.
    fn is_name_free(&self, topic: Topic) -> bool {
        let is_postponed = self.postponed.borrow().iter().any(|action| match action {
            Action::Delete(other) | Action::Create { topic: other, .. } => other.has_name_of(topic),
            _ => false,
        });
        let topics = self.clients.topics.borrow();
        let mut namesakes = topics.iter().filter(|(other, _)| other.has_name_of(topic));
        !is_postponed && namesakes.all(|(_, state)| state.presence == Presence::Deleted)
    }

    pub(super) fn is_last_of_its_name(&self, topic: Topic) -> bool {
        self.clients.topics.borrow().keys().all(|other| *other <= topic || !other.has_name_of(topic))
    }

    /// The command refuses while the only complete log may be offline, so a failure postpones the action.
    async fn undelete(&self, topic: Topic) -> bool {
        let is_done = self.cluster.ask(&format!("topic undelete {topic}")).await.succeeded;
        if is_done {
            self.clients.set_presence(topic, Presence::Live);
        } else {
            self.postponed.borrow_mut().push(Action::Undelete(topic));
        }
        is_done
    }

    /// A full disk makes deletions final, and a lost only copy may leave nothing to bring back.
    async fn undelete_after_repair(&self, topic: Topic) {
        if !self.can_undelete(topic)
            || self.was_disk_full.get()
            || self.clients.ledger.borrow().was_exposed(topic)
        {
            return;
        }
        let undelete = async || {
            let output = self.cluster.ask(&format!("topic undelete {topic}")).await;
            // A replica outside the ISR may have all acknowledged records. The ledger notices if it has not.
            if output.errors.contains("another disk or a power failure") {
                return self.cluster.ask(&format!("topic undelete {topic} --unclean")).await;
            }
            // An attempt that got no response may have succeeded.
            let exists = self.cluster.ask(&format!("topic describe {topic}")).await.succeeded;
            Output { succeeded: output.succeeded || exists, ..output }
        };
        self.repeat("topic undelete", undelete, || true).await;
        self.clients.set_presence(topic, Presence::Live);
    }

    async fn prefer(&self, topic: Topic, broker: Broker) -> bool {
        // The replicas of a partition that moves are both its old and its new ones.
        if self.reassignments().await.is_ok_and(|moving| moving.contains(&topic.to_string())) {
            return false;
        }
        let Some(Partition { mut replicas, .. }) = self.look_at(topic).await else { return false };
        let place = replicas.iter().position(|replica| *replica == broker).unwrap_or(0);
        replicas[place] = replicas[0];
        replicas[0] = broker;
        let is_preferred = self.reassign_to(topic, &replicas).await;
        pause(1000).await;
        is_preferred && self.elect().await
    }

    async fn reassign_to(&self, topic: Topic, brokers: &[Broker]) -> bool {
        let list: Vec<String> = brokers.iter().map(Broker::to_string).collect();
        self.reassign(topic, brokers.len(), &format!("0={}", list.join(","))).await
    }

    async fn reassign(&self, topic: Topic, replicas: usize, target: &str) -> bool {
        let settings = self.settings(topic);
        if replicas == 1 && settings.has_transactions {
            return false;
        }
        if replicas < settings.min_isr {
            self.set_min_isr(topic, replicas).await;
        }
        let is_done = self.move_replicas(topic, target).await;
        self.clients.change_topic(topic, |state| state.replicas = is_done.then_some(replicas));
        is_done
    }

    /// Whether a broker runs, and its stop would not end the accident.
    fn can_stop(&self, broker: Broker) -> bool {
        match *self.accident.borrow() {
            Some(Accident::Paused(victim) | Accident::KilledAtFileOperation { broker: victim, .. })
                if victim == broker =>
            {
                false
            }
            _ => self.cluster.process(broker).is_some(),
        }
    }

    async fn stop(&self, broker: Broker) -> bool {
        // The other brokers could accept records of which a later accident, or the replacement of a failing
        // disk, would destroy the only copy.
        let may_leave_only_copy = matches!(*self.accident.borrow(), None | Some(Accident::DiskFails(_)));
        if may_leave_only_copy || !self.can_stop(broker) {
            return false;
        }
        if self.prolongs_outage(broker).await {
            self.change_trouble(|trouble| trouble.brokers.extend(self.cluster.brokers()));
        }
        self.change_trouble(|trouble| {
            trouble.brokers.extend(self.harmed.get().into_iter().chain([broker]));
            trouble.etcd |= self.has_just_restored();
        });
        self.cluster.stop([broker], SIGTERM).await;
        true
    }

    /// Whether the stop of a broker comes before the end of an outage of all brokers, in which its files were
    /// harmed. It was the last member of the ISRs then, so the elections wait for it (rule U1).
    async fn prolongs_outage(&self, broker: Broker) -> bool {
        let outage = self.accident.borrow().as_ref().and_then(Accident::outage);
        outage == Some(Outage::AllStopped)
            && self.harmed.get() == Some(broker)
            && self.look().await.is_ok_and(|all| all.iter().any(|partition| partition.leader.is_none()))
    }

    async fn restart(&self, broker: Broker, kills: bool, seconds: u64) -> bool {
        // No broker can start without etcd.
        if !self.can_stop(broker) || self.trouble.borrow().etcd {
            return false;
        }
        let before = self.trouble.borrow().clone();
        self.change_trouble(|trouble| trouble.brokers.extend([broker]));
        self.cluster.stop([broker], if kills { SIGKILL } else { SIGTERM }).await;
        pause(seconds * 1000).await;
        self.cluster.start(broker);
        self.change_trouble(|trouble| *trouble = before);
        true
    }

    pub(super) fn settings(&self, topic: Topic) -> TopicSettings {
        self.clients.topic(topic).expect("the topic was created").settings
    }
}

fn creation(topic: Topic, settings: TopicSettings) -> String {
    format!("topic create {topic} --if-not-exists -p 1 -r {} {}", settings.replicas, configuration(settings))
}

/// The options with which a command gives a topic these settings.
pub(super) fn configuration(settings: TopicSettings) -> String {
    let TopicSettings { kind, min_isr, segment_bytes, .. } = settings;
    let of_kind = match kind {
        TopicKind::Plain => "",
        TopicKind::LogAppendTime => "-c message.timestamp.type=LogAppendTime",
        TopicKind::Compacted => "-c cleanup.policy=compact -c min.cleanable.dirty.ratio=0.1",
        TopicKind::Tiered => "-c remote.storage.enable=true -c local.retention.bytes=1",
    };
    format!(
        "-c min.insync.replicas={min_isr} -c internal.segment.bytes={segment_bytes} \
         -c delete.retention.ms={} -c follower.replication.throttled.replicas=* {of_kind}",
        TOMBSTONE_RETENTION.as_millis()
    )
}
