//! The broker is killed during commits and rebalances: acknowledged commits survive, and every group
//! continues.

use std::collections::BTreeMap;
use std::time::Duration;

use harness::{Wait, Weight, pause_blocking, skip};
use serde_json::{Value, json};

use super::member::{Member, Partition, all_consumed, all_of, settled};
use super::variant::{Variant, long};
use crate::clients::family::Family::{self, ConfluentKafka, FranzGo, Java};
use crate::clients::fixture::{Clients, SHORT_SESSION_MS, broker_with_sessions};

const PARTITIONS: u64 = 4;
const TOPIC: &str = "killed";

/// One group of one variant: two permanent members, and one that joins and leaves.
struct Group<'a> {
    clients: &'a Clients,
    variant: Variant,
    name: String,
    members: Vec<Member<'a>>,
    gone: Vec<(Partition, u64)>,
    /// The highest commit that was acknowledged to a member, by partition.
    acknowledged: BTreeMap<String, u64>,
}

impl<'a> Group<'a> {
    fn join(&mut self) {
        let mut joining = self.variant.joining(&self.name, TOPIC);
        joining["session_ms"] = json!(SHORT_SESSION_MS);
        joining["commit"] = json!("batch");
        self.members.push(Member::join(self.clients, self.variant, &joining));
    }

    fn look(&mut self) -> u64 {
        for member in &mut self.members {
            for (partition, offset) in member.look().commits {
                let known = self.acknowledged.entry(partition).or_default();
                *known = offset.max(*known);
            }
        }
        self.acknowledged.values().sum()
    }

    /// Waits for further commits.
    fn progress(&mut self) {
        let start = self.look();
        let wait = Wait::until(&format!("{} commits more", self.name));
        while self.look() < start + 200 {
            wait.again_blocking(format_args!("{:?}", self.acknowledged));
        }
    }

    /// The committed offsets, read with `reader`, are at least those that were acknowledged. (librdkafka's
    /// admin client may take longer than a minute to reconnect.)
    fn expect_commits(&self, reader: Family, before: &BTreeMap<String, u64>) {
        let command = json!({"do": "committed", "group": self.name, "topic": TOPIC});
        let response = self.clients.until(reader, &command, |response| response.get("offsets").is_some());
        for (partition, offset) in before {
            let number = partition.rsplit('-').next().expect("a number");
            let stored = response["offsets"][number].as_u64().unwrap_or_default();
            assert!(
                stored >= *offset,
                "{}: {partition} was committed up to {offset}, now {response}",
                self.name
            );
        }
    }

    fn part(&mut self) {
        let mut member = self.members.pop().expect("a third member");
        member.end("leave");
        self.gone.append(&mut member.records);
    }

    fn settle(&mut self) {
        settled(&mut self.members.iter_mut().collect::<Vec<_>>(), &all_of(TOPIC, PARTITIONS));
    }
}

#[test]
fn groups_keep_commits_and_continue_after_broker_is_killed() {
    let variants = [
        Variant { family: ConfluentKafka, modern: false, strategy: Some("range") },
        Variant { family: ConfluentKafka, modern: true, strategy: None },
        Variant { family: Java, modern: false, strategy: Some("cooperative-sticky") },
        Variant { family: Java, modern: true, strategy: None },
    ];
    let there: Vec<Variant> = variants
        .into_iter()
        .filter(|variant| variant.family.missing().inspect(|why| skip(why)).is_none())
        .collect();
    let Some(writer) = there.first().map(|variant| variant.family) else { return };
    let readers = [FranzGo, Java, ConfluentKafka];
    let reader = readers.into_iter().find(|family| family.missing().is_none()).expect("at least the writer");
    let _permit = Weight::Heavy.take();
    let mut broker = broker_with_sessions(SHORT_SESSION_MS);
    let clients = Clients::of(&broker);
    clients.create_topic(writer, TOPIC, u32::try_from(PARTITIONS).expect("few"), &json!({}));
    clients.ask(
        writer,
        &json!({"do": "stream_start", "topic": TOPIC, "partitions": PARTITIONS, "pause_ms": 15}),
    );
    let mut groups: Vec<Group<'_>> = there
        .into_iter()
        .map(|variant| Group {
            clients: &clients,
            variant,
            name: variant.own("killed"),
            members: Vec::new(),
            gone: Vec::new(),
            acknowledged: BTreeMap::new(),
        })
        .collect();
    for group in &mut groups {
        group.join();
        group.join();
    }
    groups.iter_mut().for_each(Group::settle);
    groups.iter_mut().for_each(Group::progress);

    for number in 0..2 * long(1) {
        // A third member joins or leaves, so that the kill happens at different moments of a rebalance.
        for group in &mut groups {
            if group.members.len() == 2 { group.join() } else { group.part() }
        }
        pause_blocking(Duration::from_millis(number * 137 % 500));
        broker.kill();
        for group in &mut groups {
            group.look();
        }
        let before: Vec<_> = groups.iter().map(|group| group.acknowledged.clone()).collect();
        broker.start();
        for (group, before) in groups.iter().zip(&before) {
            group.expect_commits(reader, before);
        }
        groups.iter_mut().for_each(Group::settle);
        groups.iter_mut().for_each(Group::progress);
    }

    let response = clients.ask(writer, &json!({"do": "stream_stop"}));
    assert_eq!(response["failed"], json!([]), "{response}");
    let shortest =
        response["acknowledged"].as_array().expect("counts").iter().filter_map(Value::as_u64).min();
    let end = shortest.expect("partitions");
    for group in &mut groups {
        let mut members: Vec<&mut Member<'_>> = group.members.iter_mut().collect();
        all_consumed(&mut members, &group.gone, &all_of(TOPIC, PARTITIONS), end);
        while !group.members.is_empty() {
            group.part();
        }
    }
}
