//! The ordinary work of the operator.

use harness::{client, eventually_blocking, program};

use super::records::{LONG_MS, SHORT_MS, Topic};
use super::{Operator, tiers};

pub const COMPACTED: &str = "compacted";
pub const AGING: &str = "aging";

impl Operator {
    /// Does one random thing to a healthy cluster, and leaves it healthy.
    pub(super) async fn change(&mut self) {
        let mut names = self.records.names(false);
        names.retain(|name| !self.records.topics()[name].is_fixed);
        if names.is_empty() {
            return self.create_any_topic().await;
        }
        let topic = self.random.pick(&names);
        self.store_may_go_away();
        match self.random.below(15) {
            0 => self.create_any_topic().await,
            1 | 2 => self.add_partition(&topic).await,
            3 | 4 if self.records.topics()[&topic].is_short => self.set_retention(&topic, "-1").await,
            3 => self.set_retention(&topic, SHORT_MS).await,
            4..=6 => self.reassign(&topic).await,
            7 => self.drain(),
            8 => self.delete(&topic),
            9 => self.undelete_any(&topic).await,
            10 => self.replace_disk().await,
            11 | 12 => self.enable_tiering(&topic).await,
            _ if self.allowed.is_empty() => self.allow(),
            _ => self.revoke(),
        }
        self.store_returns();
        self.repair().await;
        self.take_producer_ids().await;
    }

    pub(super) async fn create_any_topic(&mut self) {
        let partitions = self.random.between(1, 2);
        let replicas = self.random.between(1, 3);
        let topic = Topic::new(self.random.chance(40), self.random.chance(50));
        self.create(partitions, replicas, topic).await;
    }

    /// A compacted topic and one with a long retention. Each would lose its records with the default
    /// settings, the second also with a wrong clock.
    pub(super) async fn create_fixed_topics(&self) {
        for (name, setting) in
            [(COMPACTED, "cleanup.policy=compact"), (AGING, &format!("retention.ms={LONG_MS}"))]
        {
            self.run(&format!("topic create {name} -p 2 -r 3 -c {setting} -c internal.segment.bytes=2000"));
            self.records.topics().entry(name.to_owned()).or_default().is_fixed = true;
            self.records.write_to_all(name).await;
        }
    }

    /// Returns its name.
    pub(super) async fn create_topic(&mut self, partitions: u64, replicas: u64, is_short: bool) -> String {
        self.create(partitions, replicas, Topic::new(is_short, false)).await
    }

    async fn create(&mut self, partitions: u64, replicas: u64, topic: Topic) -> String {
        let name = self.new_name("t");
        let retention = if topic.is_short { SHORT_MS } else { "-1" };
        let tiering =
            if topic.is_tiered { format!(" -c {}", tiers::SETTINGS.join(" -c ")) } else { String::new() };
        self.run(&format!(
            "topic create {name} -p {partitions} -r {replicas} -c retention.ms={retention}{tiering}"
        ));
        self.records.topics().insert(name.clone(), topic);
        self.records.write_to_all(&name).await;
        name
    }

    pub(super) async fn add_partition(&self, topic: &str) {
        let count = self.cluster.view(topic).await.partitions.len() + 1;
        self.run(&format!("topic alter {topic} -p {count}"));
        // The bucket may have records of an earlier partition with this number, so it waits for the store
        // (rule R6).
        if self.records.topics()[topic].was_restored {
            self.store_returns();
        }
        client::until_all(&self.cluster.answering(), topic, "one more partition", |view| {
            view.partitions.len() == count
        })
        .await;
        self.records.write_to_all(topic).await;
    }

    pub(super) async fn set_retention(&self, topic: &str, ms: &str) {
        let expect_short = |is_short| {
            let mut topics = self.records.topics();
            let topic = topics.get_mut(topic).unwrap();
            topic.is_short = is_short;
            topic.give_up();
        };
        expect_short(true);
        self.run(&format!("config set --topic {topic} retention.ms={ms}"));
        self.until_all_describe(topic, ms);
        expect_short(ms == SHORT_MS);
        self.records.write_to_all(topic).await;
    }

    /// Waits until each broker shows this name or value among the settings of a topic.
    pub(super) fn until_all_describe(&self, topic: &str, text: &str) {
        for broker in self.cluster.answering() {
            eventually_blocking("each broker has the setting", || {
                program::run(&["topic", "describe", topic, "-o", "json", "-b", &broker])
                    .stdout
                    .contains(&format!("\"{text}\""))
            });
        }
    }

    /// Moves all partitions to random brokers. A backup may be taken while they move.
    pub(super) async fn reassign(&mut self, topic: &str) {
        let mut moves = Vec::new();
        for (index, partition) in self.cluster.view(topic).await.partitions {
            let mut brokers = self.cluster.ids();
            brokers.sort_by_cached_key(|id| (partition.replicas.contains(id), self.random.next()));
            let brokers: Vec<String> =
                brokers.iter().take(partition.replicas.len()).map(i32::to_string).collect();
            moves.push(format!("{index}={}", brokers.join(",")));
        }
        let line = format!("topic reassign {topic} {}", moves.join(" "));
        if self.random.chance(25) {
            self.run(&line);
            self.save();
        }
        self.run(&format!("{line} --wait"));
    }

    fn drain(&mut self) {
        let broker = self.random.pick(&self.cluster.ids());
        self.run(&format!("cluster drain {broker} --replicas --wait"));
        self.run(&format!("cluster drain {broker} --undo"));
    }

    pub(super) fn delete(&self, topic: &str) {
        let said = self.run(&format!("topic delete {topic} --yes"));
        assert!(said.contains(&format!("topic {topic}: ")) && said.contains("in all replicas"), "{said}");
        self.records.topics().get_mut(topic).unwrap().is_deleted = true;
    }

    /// Brings a deleted topic back, if need be after the deletion of `other`. A backup may be taken while it
    /// is deleted.
    async fn undelete_any(&mut self, other: &str) {
        if self.records.names(true).is_empty() {
            self.delete(other);
        }
        if self.random.chance(50) {
            self.save();
        }
        let topic = self.random.pick(&self.records.names(true));
        self.undelete(topic).await;
    }

    pub(super) async fn undelete(&self, topic: String) {
        eventually_blocking("the brokers show the deletion", || {
            self.attempt("topic list --deleted").stdout.contains(&topic)
        });
        self.run(&format!("topic undelete {topic}"));
        // A tiered partition that comes back waits for the store (rule R6).
        self.store_returns();
        self.records.topics().get_mut(&topic).unwrap().is_deleted = false;
        self.records.topics().get_mut(&topic).unwrap().was_restored = true;
        self.records.write_to_all(&topic).await;
    }

    pub(super) fn allow(&mut self) {
        let user = self.new_name("u");
        self.run(&format!("acl add --user {user} --topic secrets --operation read"));
        self.allowed.insert(user);
    }

    pub(super) fn revoke(&mut self) {
        let user = self.allowed.pop_first().unwrap();
        self.run(&format!("acl delete --user {user} --yes"));
        self.revoked.insert(user);
    }

    async fn replace_disk(&mut self) {
        if let Some(broker) = self.broker_that_can_lose_its_disk().await {
            self.cluster.stop(broker);
            self.empty_disk(broker);
            self.cluster.restart(broker).await;
        }
    }

    /// A broker that has no only copy of anything.
    pub(super) async fn broker_that_can_lose_its_disk(&mut self) -> Option<i32> {
        let broker = self.random.pick(&self.cluster.ids());
        for topic in self.records.names(false) {
            self.cluster.until_in_sync(&topic).await;
            let view = self.cluster.view(&topic).await;
            if view.partitions.values().any(|partition| partition.replicas == [broker]) {
                return None;
            }
        }
        self.records.names(true).is_empty().then_some(broker)
    }

    pub(super) fn empty_disk(&self, broker: i32) {
        println!("broker {broker} gets a new disk");
        std::fs::remove_dir_all(self.cluster.data_of(broker)).unwrap();
    }
}
