//! The ordinary work of the operator.

use harness::{client, eventually_blocking, program};

use super::Operator;
use super::records::{LONG_MS, SHORT_MS, Topic};

pub const COMPACTED: &str = "compacted";
pub const AGING: &str = "aging";

impl Operator {
    /// A compacted topic and one with a long retention. Each would lose its records with the default
    /// settings, the second also with a wrong clock.
    pub(super) async fn create_fixed_topics(&self) {
        for (name, setting) in
            [(COMPACTED, "cleanup.policy=compact"), (AGING, &format!("retention.ms={LONG_MS}"))]
        {
            self.run(&format!("topic create {name} -p 2 -r 3 -c {setting} -c internal.segment.bytes=2000"));
            self.records.topics().entry(name.to_owned()).or_default();
            self.records.write_to_all(name).await;
        }
    }

    /// Returns its name.
    pub(super) async fn create_topic(&mut self, partitions: u64, replicas: u64, is_short: bool) -> String {
        let name = self.new_name("t");
        let retention = if is_short { SHORT_MS } else { "-1" };
        self.run(&format!("topic create {name} -p {partitions} -r {replicas} -c retention.ms={retention}"));
        self.records.topics().insert(name.clone(), Topic::new(is_short));
        self.records.write_to_all(&name).await;
        name
    }

    pub(super) async fn add_partition(&self, topic: &str) {
        let count = self.cluster.view(topic).await.partitions.len() + 1;
        self.run(&format!("topic alter {topic} -p {count}"));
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

    /// Moves all partitions to other brokers.
    pub(super) async fn reassign(&mut self, topic: &str) {
        let mut moves = Vec::new();
        for (index, partition) in self.cluster.view(topic).await.partitions {
            let mut brokers = self.cluster.ids();
            brokers.sort_by_cached_key(|id| (partition.replicas.contains(id), self.random.next()));
            let brokers: Vec<String> =
                brokers.iter().take(partition.replicas.len()).map(i32::to_string).collect();
            moves.push(format!("{index}={}", brokers.join(",")));
        }
        self.run(&format!("topic reassign {topic} {} --wait", moves.join(" ")));
    }

    pub(super) fn delete(&self, topic: &str) {
        let said = self.run(&format!("topic delete {topic} --yes"));
        assert!(said.contains(&format!("topic {topic}: ")) && said.contains("in all replicas"), "{said}");
        self.records.topics().get_mut(topic).unwrap().is_deleted = true;
    }

    pub(super) async fn undelete(&self, topic: String) {
        eventually_blocking("the brokers show the deletion", || {
            self.attempt("topic list --deleted").stdout.contains(&topic)
        });
        self.run(&format!("topic undelete {topic}"));
        self.records.topics().get_mut(&topic).unwrap().is_deleted = false;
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

    pub(super) fn empty_disk(&self, broker: i32) {
        println!("broker {broker} gets a new disk");
        std::fs::remove_dir_all(self.cluster.data_of(broker)).unwrap();
    }
}
