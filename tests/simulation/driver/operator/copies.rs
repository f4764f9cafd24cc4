//! Checks that repairs, elections and reassignments never prefer a damaged or dead replica to a good one.

use std::time::Duration;

use support::FileFault;

use super::Operator;
use crate::checker::{Checked, Rule};
use crate::history::{Accident, Broker, Outage, Topic};
use crate::journal::{fail, pause};

/// The brokers have seen an operator's change within this time.
const CHANGE_SPREADS: Duration = Duration::from_secs(1);

impl Operator {
    /// Checks that a damaged replica does not leave the ISR for its repair while writes need it (rule S9).
    pub(super) fn check_repair_lets_writes_go_on(&self) -> Checked {
        let Some(topic) = self.topic_with_writable_damage() else {
            return Ok(());
        };
        let Some(acted_at) = self.acted_at.get() else {
            return Ok(());
        };
        let calm_since = acted_at.max(self.troubled_at.get()) + CHANGE_SPREADS;
        let have_stopped =
            self.clients.topic(topic).is_some_and(|state| state.writes.have_stopped_since(calm_since));
        if have_stopped && self.trouble.borrow().brokers.is_empty() {
            let text = format!("{topic} has worked with its damage, and then had too few replicas in sync");
            return Err(Rule::RepairStopsWrites.broken(text));
        }
        Ok(())
    }

    /// Elects the preferred leaders, and checks that no damaged replica takes over (rule U4).
    pub(super) async fn elect(&self) -> bool {
        let damaged = self.damaged_follower().await;
        let is_done = self.cluster.ask("cluster elect").await.succeeded;
        if let Some((topic, broker)) = damaged
            && self.look_at(topic).await.is_some_and(|partition| partition.leader == Some(broker))
            && self.is_known_to_be_damaged(broker).await
        {
            fail(Rule::DamagedReplicaElected.broken(format!("broker {broker} leads {topic}")));
        }
        is_done
    }

    /// Runs a reassignment, and checks that it gives up no working copy while it keeps a dead one (rule U4).
    pub(super) async fn move_replicas(&self, topic: Topic, target: &str) -> bool {
        let words = format!("topic reassign {topic} {target}");
        let Some(dead) = self.dead_broker() else { return self.administer(&words).await };

        let before = self.look_at(topic).await;
        let is_done = self.administer(&words).await;
        pause(CHANGE_SPREADS.as_millis() as u64).await;
        if let Some((before, after)) = before.zip(self.look_at(topic).await) {
            let living = |brokers: &[Broker]| brokers.iter().filter(|broker| **broker != dead).count();
            if after.replicas.contains(&dead) && living(&after.replicas) < living(&before.isr) {
                let text = format!("{topic} had the ISR {:?}, and keeps {:?}", before.isr, after.replicas);
                fail(Rule::DeadReplicaKept.broken(text));
            }
        }
        is_done
    }

    /// The topic with the damaged file, unless the damage itself may keep its replica from writing.
    fn topic_with_writable_damage(&self) -> Option<Topic> {
        let Some(Accident::FileDamaged { topic, fault, outage, .. }) = *self.accident.borrow() else {
            return None;
        };
        let keeps_length = !matches!(fault, FileFault::Removed | FileFault::Emptied | FileFault::Cut);
        (keeps_length || outage != Outage::Nobody).then_some(topic)
    }

    /// The replica whose damage health reports, if a broker without trouble leads its partition.
    async fn damaged_follower(&self) -> Option<(Topic, Broker)> {
        let Some(Accident::FileDamaged { topic, .. }) = *self.accident.borrow() else { return None };
        let broker = self.harmed.get()?;
        if !self.is_known_to_be_damaged(broker).await {
            return None;
        }
        let leader = self.look_at(topic).await?.leader?;
        (leader != broker && !self.trouble.borrow().brokers.contains(&leader)).then_some((topic, broker))
    }

    async fn is_known_to_be_damaged(&self, broker: Broker) -> bool {
        self.health().await.is_some_and(|health| health.reports(broker, "damaged_records"))
    }
}
