//! Fifty members in one process join, leave, die and restart while records are produced.

use std::collections::BTreeMap;

use harness::Weight;
use serde_json::{Value, json};

use super::member::{Member, Partition, all_consumed, all_of, committed, produce, settled};
use super::variant::{Variant, long, together};
use crate::clients::family::Family;
use crate::clients::fixture::{Clients, SHORT_SESSION_MS, broker_with_sessions};

const PARTITIONS: u64 = 60;
const MEMBERS_MAX: usize = 50;
/// Number of static members; they are the first ones.
const STATIC: usize = 10;

/// A group under load, and the invariants that it must keep.
struct LargeGroup<'a> {
    clients: &'a Clients,
    variant: Variant,
    topic: String,
    members: Vec<Member<'a>>,
    joined: usize,
    consumed: Vec<(Partition, u64)>,
    end: u64,
    committed: BTreeMap<u64, u64>,
}

impl<'a> LargeGroup<'a> {
    fn joining(&self, number: usize) -> Value {
        let mut joining = self.variant.joining(&self.topic, &self.topic);
        joining["session_ms"] = json!(SHORT_SESSION_MS);
        joining["commit"] = json!("batch");
        if number < STATIC {
            joining["instance"] = json!(format!("static-{number}"));
        }
        joining
    }

    fn join(&mut self, count: usize) {
        for _ in 0..count {
            let joining = self.joining(self.joined);
            self.members.push(Member::join(self.clients, self.variant, &joining));
            self.joined += 1;
        }
        self.more();
    }

    /// Produces some records to every partition, and checks that no committed offset went backwards.
    fn more(&mut self) {
        produce(self.clients, self.variant, &self.topic, PARTITIONS, 5);
        self.end += 5;
        let now = committed(self.clients, self.variant, &self.topic, &self.topic);
        for (partition, before) in &self.committed {
            let now = now.get(partition).copied().unwrap_or_default();
            assert!(now >= *before, "the commit of {partition} went back from {before} to {now}");
        }
        self.committed = now;
    }

    /// Every partition has one owner, every record was consumed, and all events that the members saw were
    /// valid.
    fn settle(&mut self) {
        let all = all_of(&self.topic, PARTITIONS);
        let mut members: Vec<&mut Member<'_>> = self.members.iter_mut().collect();
        settled(&mut members, &all);
        all_consumed(&mut members, &self.consumed, &all, self.end);
        let watched = self.clients.ask(Family::FranzGo, &json!({"do": "watched", "group": self.topic}));
        assert_eq!(watched["broken"], json!([]), "{}", self.variant.name());
    }

    fn end(&mut self, number: usize, how: &str) {
        let mut member = self.members.remove(number);
        member.end(how);
        self.consumed.append(&mut member.records);
    }
}

#[test]
fn group_of_fifty_survives_joins_leaves_deaths_and_restarts_under_load() {
    let variants = [(false, None), (false, Some("range")), (true, None)];
    let variants = variants.map(|(modern, strategy)| Variant { family: Family::FranzGo, modern, strategy });
    let _permit = Weight::Medium.take();
    let broker = broker_with_sessions(SHORT_SESSION_MS);
    together(&variants, |variant| {
        // Each variant has its own program, so that its commands do not wait for those of another.
        let clients = &Clients::of(&broker);
        let topic = variant.own("many");
        clients.create_topic(clients.creator(), &topic, u32::try_from(PARTITIONS).expect("few"), &json!({}));
        let mut crowd = LargeGroup {
            clients,
            variant,
            topic,
            members: Vec::new(),
            joined: 0,
            consumed: Vec::new(),
            end: 0,
            committed: BTreeMap::new(),
        };
        crowd.join(1);
        crowd.settle();
        for _ in 0..long(1) {
            while crowd.members.len() < MEMBERS_MAX {
                crowd.join(7.min(MEMBERS_MAX - crowd.members.len()));
            }
            crowd.settle();

            // Ten members die, five leave, then the static members restart.
            (0..10).for_each(|_| crowd.end(STATIC, "die"));
            crowd.more();
            (0..5).for_each(|_| crowd.end(STATIC, "leave"));
            crowd.more();
            crowd.settle();
            for number in 0..STATIC {
                crowd.end(number, "leave");
                let joining = crowd.joining(number);
                crowd.members.insert(number, Member::join(clients, variant, &joining));
            }
            crowd.more();
            crowd.settle();
            // Dead members may be static; they are not restarted.
            if crowd.joined < 2 * MEMBERS_MAX {
                (0..3).for_each(|_| crowd.end(STATIC - 3, "die"));
            }
            crowd.join(10);
            crowd.settle();
        }
        while crowd.members.len() > 1 {
            crowd.end(1, "leave");
        }
        crowd.more();
        crowd.settle();
        let end = crowd.end;
        clients.until(
            Family::FranzGo,
            &json!({"do": "committed", "group": crowd.topic, "topic": crowd.topic}),
            |response| {
                let offsets = response["offsets"].as_object().expect("offsets");
                offsets.len() == 60 && offsets.values().all(|offset| *offset == end)
            },
        );
        crowd.end(0, "leave");
    });
}
