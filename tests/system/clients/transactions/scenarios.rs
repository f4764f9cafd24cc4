//! The test cases about transactions that all clients with transactions run.

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::Isolation::{Committed, Uncommitted};
use super::{PARTITIONS, Producer, by_partition, create, read};
use crate::clients::family::Family;
use crate::clients::fixture::{Clients, with};

const INVALID_PRODUCER_EPOCH: i64 = 47;
/// Codes that tell a producer that a newer one has its transactional id: `INVALID_PRODUCER_EPOCH`,
/// `PRODUCER_FENCED`, and the code that librdkafka has for both.
const FENCED: [i64; 3] = [INVALID_PRODUCER_EPOCH, 90, -144];

/// A name for topics, groups and transactional ids, also unique on a broker that an earlier test run used.
pub fn own(family: Family, what: &str) -> String {
    format!("{what}-{}-{}", family.name(), std::process::id())
}

pub fn transactions_are_all_or_nothing(family: Family) {
    let Some(clients) = &with(family) else { return };
    all_or_nothing(clients, family, &own(family, "transactions"));
}

/// `name` is that of the topic and the transactional id.
pub fn all_or_nothing(clients: &Clients, family: Family, name: &str) {
    create(clients, family, name);
    let producer = Producer::open(clients, family, name);
    producer.send(name, 0..30);
    producer.commit();
    producer.send(name, 30..60);
    producer.abort();
    producer.send(name, 60..90);
    producer.commit();
    // This transaction stays open while the consumers read.
    producer.send(name, 90..120);
    let ended = (0..30).chain(60..90);
    assert_eq!(read(clients, family, name, Committed, 60), by_partition(ended.clone()));
    assert_eq!(read(clients, family, name, Uncommitted, 120), by_partition(0..120));
    producer.commit();
    assert_eq!(read(clients, family, name, Committed, 90), by_partition(ended.chain(90..120)));
}

pub fn offsets_commit_with_the_transaction(family: Family) {
    let Some(clients) = &with(family) else { return };
    offsets_commit(clients, family, &own(family, "offsets"));
}

/// `name` is that of the group and the transactional id, and begins the names of the topics.
pub fn offsets_commit(clients: &Clients, family: Family, name: &str) {
    let from = format!("{name}-from");
    let to = format!("{name}-to");
    create(clients, family, &from);
    create(clients, family, &to);
    let source = Producer::open(clients, family, &from);
    source.send(&from, 0..30);
    source.commit();
    let observer = if family.administers() { family } else { clients.creator() };
    // The group has consumed the numbers 0 and 3.
    let earlier =
        json!({"do": "commit_standalone", "group": name, "topic": from, "partition": 0, "offset": 2});
    clients.ask(observer, &earlier);
    let copy = |outcome: &str| {
        let copy = json!({
            "do": "transaction_copy", "id": name, "group": name, "topic": from, "to": to,
            "partitions": PARTITIONS, "count": 28, "outcome": outcome,
        });
        clients.ask(family, &copy);
    };
    let committed = json!({"do": "committed", "group": name, "topic": from});
    copy("abort");
    // The next producer with this id gets its producer id after the end of the transaction.
    Producer::open(clients, family, name);
    assert_eq!(clients.ask(observer, &committed)["offsets"], json!({"0": 2}));
    copy("commit");
    let all = json!({"0": 10, "1": 10, "2": 10});
    clients.until(observer, &committed, |response| response["offsets"] == all);
    let copied = (0..30).filter(|number| ![0, 3].contains(number));
    assert_eq!(read(clients, family, &to, Committed, 28), by_partition(copied));
}

pub fn producer_continues_after_its_transaction_timed_out(family: Family) {
    let Some(clients) = &with(family) else { return };
    // The timeout also applies to the steps that must succeed. If they take as long on a busy machine, the
    // test needs a longer one.
    let passes = [1, 4, 16, 64].map(Duration::from_secs).into_iter().any(|timeout| {
        let result = continues_after_timeout(clients, family, timeout);
        result
            .inspect_err(|response| {
                println!("retrying, because a step took more than {timeout:?}: {response}")
            })
            .is_ok()
    });
    assert!(passes, "the producer is too slow for every timeout");
}

/// The result of `step`, which may only fail if it takes as long as `timeout`.
fn fails_only_after(timeout: Duration, step: impl FnOnce() -> Result<(), Value>) -> Result<(), Value> {
    let begun = Instant::now();
    step().inspect_err(|response| assert!(begun.elapsed() >= timeout, "{response}"))
}

fn continues_after_timeout(clients: &Clients, family: Family, timeout: Duration) -> Result<(), Value> {
    let name = own(family, &format!("late-{}", timeout.as_secs()));
    create(clients, family, &name);
    let late = Producer::open_with(clients, family, json!({"id": name, "timeout_ms": timeout.as_millis()}));
    fails_only_after(timeout, || late.try_send(&name, 0..3))?;
    let other = Producer::open(clients, family, &format!("{name}-other"));
    other.send(&name, 3..6);
    other.commit();
    assert_eq!(read(clients, family, &name, Committed, 3), by_partition(3..6), "after the time-out");
    let code = late.refused_send(&name, 6..9);
    assert_eq!(code, INVALID_PRODUCER_EPOCH);
    fails_only_after(timeout, || {
        late.recover_and_send(&name, 9..12);
        late.try_commit()
    })?;
    assert_eq!(read(clients, family, &name, Committed, 6), by_partition((3..6).chain(9..12)));
    Ok(())
}

pub fn new_instance_fences_the_old_one(family: Family) {
    let Some(clients) = &with(family) else { return };
    let name = own(family, "fenced");
    create(clients, family, &name);
    let first = Producer::open(clients, family, &name);
    first.send(&name, 0..3);
    let second = Producer::open(clients, family, &name);
    let code = first.refused_commit();
    assert!(FENCED.contains(&code), "the first producer's commit failed with {code}");
    second.send(&name, 3..6);
    let third = Producer::open(clients, family, &name);
    let code = second.refused_send(&name, 6..9);
    assert!(FENCED.contains(&code), "the second producer's records failed with {code}");
    third.send(&name, 9..12);
    third.commit();
    assert_eq!(read(clients, family, &name, Committed, 3), by_partition(9..12));
    assert_eq!(read(clients, family, &name, Uncommitted, 9), by_partition((0..6).chain(9..12)));
}
