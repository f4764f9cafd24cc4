//! One group member, in its client's program.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};

use harness::Wait;
use serde_json::{Value, json};

use super::variant::Variant;
use crate::clients::agent::Agent;
use crate::clients::fixture::Clients;

/// A partition of a topic.
pub type Partition = (String, u64);

/// A member that consumes in the background.
pub struct Member<'a> {
    clients: &'a Clients,
    pub variant: Variant,
    pub name: String,
    /// A separate program, so that it can be killed.
    own: Option<Agent>,
    /// All consumed records, in order.
    pub records: Vec<(Partition, u64)>,
}

/// The state that a member reports.
#[derive(Debug)]
pub struct MemberState {
    pub assigned: BTreeSet<Partition>,
    /// `["assigned" | "revoked" | "lost", [[topic, partition], ...]]`, and other events.
    pub events: Vec<Value>,
    /// The highest acknowledged commit, by partition.
    pub commits: BTreeMap<String, u64>,
    pub failed: Vec<Value>,
    pub alive: bool,
    pub generation: Option<i64>,
}

impl<'a> Member<'a> {
    /// Joins with the configuration `settings`, see [`Variant::joining`], in the program that all tests of
    /// the client share.
    pub fn join(clients: &'a Clients, variant: Variant, settings: &Value) -> Self {
        Self::start(clients, variant, settings, None)
    }

    /// Joins in a separate process.
    pub fn join_alone(clients: &'a Clients, variant: Variant, settings: &Value) -> Self {
        let agent = Agent::start(variant.family.name(), &mut variant.family.command(clients.bootstrap()));
        Self::start(clients, variant, settings, Some(agent))
    }

    fn start(clients: &'a Clients, variant: Variant, settings: &Value, own: Option<Agent>) -> Self {
        static NEXT: AtomicUsize = AtomicUsize::new(0);
        let name = format!("m{}", NEXT.fetch_add(1, Ordering::Relaxed));
        let mut member = Self { clients, variant, name, own, records: Vec::new() };
        member.ask(settings);
        member
    }

    /// Sends `command` for this member.
    pub fn ask(&mut self, command: &Value) -> Value {
        let mut command = command.clone();
        command["member"] = json!(self.name);
        let Some(agent) = self.own.as_mut() else { return self.clients.ask(self.variant.family, &command) };
        let response = agent.ask(&command);
        let response = response.unwrap_or_else(|| panic!("no answer to {command}\n{}", agent.errors()));
        assert!(response.get("error").is_none(), "{}: {command}\nanswered {response}", self.variant.name());
        response
    }

    /// The current state; new records are appended to `records`. Panics if the consumer ended with an error.
    pub fn look(&mut self) -> MemberState {
        let response = self.ask(&json!({"do": "member", "first": self.records.len()}));
        let seen = self.seen(&response);
        assert!(
            seen.alive && seen.failed.is_empty(),
            "{}: {:?}, after {:?}",
            self.variant.name(),
            seen.failed,
            seen.events
        );
        seen
    }

    fn seen(&mut self, response: &Value) -> MemberState {
        for record in response["records"].as_array().expect("records") {
            self.records.push((partition(record), record[2].as_u64().expect("an offset")));
        }
        let commits = response["commits"].as_object().expect("commits");
        MemberState {
            assigned: partitions(&response["assigned"]),
            events: response["events"].as_array().expect("events").clone(),
            commits: commits
                .iter()
                .map(|(name, offset)| (name.clone(), offset.as_u64().expect("an offset")))
                .collect(),
            failed: response["failed"].as_array().expect("failed").clone(),
            alive: response["alive"] == true,
            generation: response["generation"].as_i64(),
        }
    }

    /// Polls the state until `done` returns true.
    pub fn until(&mut self, what: &str, mut done: impl FnMut(&Self, &MemberState) -> bool) -> MemberState {
        let wait = Wait::until(&format!("{}: {what}", self.variant.name()));
        loop {
            let seen = self.look();
            if done(self, &seen) {
                return seen;
            }
            wait.again_blocking(format_args!("{} records, {seen:?}", self.records.len()));
        }
    }

    /// Commits the consumed offsets; returns them by `topic-partition`.
    pub fn commit(&mut self) -> Value {
        self.ask(&json!({"do": "commit"}))["committed"].take()
    }

    /// Closes the consumer, as applications do.
    pub fn leave(&mut self) -> MemberState {
        self.end("leave")
    }

    /// Ends the member with the command `how`.
    pub fn end(&mut self, how: &str) -> MemberState {
        let response = self.ask(&json!({"do": how, "first": self.records.len()}));
        self.seen(&response)
    }

    /// Kills its process with SIGKILL; the member must have a separate process.
    pub fn kill(mut self) -> Vec<(Partition, u64)> {
        self.look();
        drop(self.own.take().expect("a separate process"));
        self.records
    }

    /// The consumed offsets of a partition, in order.
    pub fn offsets(&self, of: &Partition) -> Vec<u64> {
        self.records.iter().filter(|(partition, _)| partition == of).map(|(_, offset)| *offset).collect()
    }
}

fn partition(of: &Value) -> Partition {
    (of[0].as_str().expect("a topic").to_owned(), of[1].as_u64().expect("a partition"))
}

/// Parses `[[topic, partition], ...]`.
pub fn partitions(list: &Value) -> BTreeSet<Partition> {
    list.as_array().expect("partitions").iter().map(partition).collect()
}

/// All partitions in events of this kind.
pub fn in_events(seen: &MemberState, kind: &str) -> BTreeSet<Partition> {
    let of_kind = seen.events.iter().filter(|event| event[0] == kind);
    of_kind.flat_map(|event| partitions(&event[1])).collect()
}

/// The partitions of a topic.
pub fn all_of(topic: &str, count: u64) -> BTreeSet<Partition> {
    (0..count).map(|number| (topic.to_owned(), number)).collect()
}

/// Waits until the members own `all`: each partition has one owner, and each member has a partition.
pub fn settled(members: &mut [&mut Member<'_>], all: &BTreeSet<Partition>) -> Vec<MemberState> {
    let wait = Wait::until(&format!("{}: the group settles", members[0].variant.name()));
    loop {
        let seen: Vec<MemberState> = members.iter_mut().map(|member| member.look()).collect();
        let owned: usize = seen.iter().map(|one| one.assigned.len()).sum();
        let union: BTreeSet<Partition> = seen.iter().flat_map(|one| one.assigned.clone()).collect();
        let busy = seen.iter().all(|one| !one.assigned.is_empty());
        if union == *all && owned == all.len() && busy {
            return seen;
        }
        wait.again_blocking(format_args!("{seen:#?}"));
    }
}

/// Writes numbers to `partitions` partitions in turn, `count` to each.
pub fn produce(clients: &Clients, variant: Variant, topic: &str, partitions: u64, count: u64) {
    let command = json!({
        "do": "produce_numbers", "topic": topic, "partitions": partitions, "count": count * partitions,
    });
    clients.ask(variant.family, &command);
}

/// How often each offset below `end` of each partition was consumed, over all of `consumed`.
pub fn times_consumed<'a>(
    consumed: impl Iterator<Item = &'a [(Partition, u64)]>,
    all: &BTreeSet<Partition>,
    end: u64,
) -> BTreeMap<(Partition, u64), usize> {
    let expected =
        all.iter().flat_map(|partition| (0..end).map(move |offset| ((partition.clone(), offset), 0)));
    let mut times: BTreeMap<(Partition, u64), usize> = expected.collect();
    for record in consumed.flatten() {
        *times.entry(record.clone()).or_default() += 1;
    }
    times
}

/// Waits until the members, together with the records in `before`, have seen every offset below `end` of
/// every partition.
pub fn all_consumed(
    members: &mut [&mut Member<'_>],
    before: &[(Partition, u64)],
    all: &BTreeSet<Partition>,
    end: u64,
) {
    let wait = Wait::until(&format!("{}: all records come", members[0].variant.name()));
    loop {
        let seen: Vec<MemberState> = members.iter_mut().map(|member| member.look()).collect();
        let lists = members.iter().map(|member| member.records.as_slice()).chain([before]);
        let missing: Vec<_> =
            times_consumed(lists, all, end).into_iter().filter(|(_, times)| *times == 0).collect();
        if missing.is_empty() {
            return;
        }
        let first = &missing[..3.min(missing.len())];
        wait.again_blocking(format_args!("{} are missing, first {first:?}\n{seen:#?}", missing.len()));
    }
}

/// The committed offsets of `group` in `topic`, by partition, as `family` reads them.
pub fn committed(clients: &Clients, variant: Variant, group: &str, topic: &str) -> BTreeMap<u64, u64> {
    let command = json!({"do": "committed", "group": group, "topic": topic});
    let response = clients.ask(variant.family, &command);
    let offsets = response["offsets"].as_object().expect("offsets");
    offsets
        .iter()
        .map(|(number, offset)| (number.parse().expect("a number"), offset.as_u64().expect("an offset")))
        .collect()
}
