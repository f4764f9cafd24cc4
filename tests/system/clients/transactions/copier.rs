//! Kafka's own program for tests of exactly-once processing.

use harness::{Weight, skip};
use serde_json::{Value, json};

use super::Isolation::Committed;
use super::scenarios::own;
use super::{PARTITIONS, by_partition, create, read};
use crate::clients::agent::Agent;
use crate::clients::family::Family::Java;
use crate::clients::fixture::with;

/// Records in each partition that is copied, and in each transaction.
const COUNT: usize = 1000;
const TRANSACTION: usize = 50;

/// Copies `from` to `to`. Prints its progress after each transaction, and aborts some of them on purpose.
fn copier(bootstrap: &str, from: &str, to: &str) -> Agent {
    let mut command = harness::Java::Kafka
        .command(&["-Dlog4j2.level=ERROR", "org.apache.kafka.tools.TransactionalMessageCopier"]);
    // Without a group, it reads its offset before it ends the transaction of its predecessor. That read never
    // ends if the transaction has offsets.
    command.args([
        "--broker-list",
        bootstrap,
        "--input-topic",
        from,
        "--input-partition",
        "0",
        "--group-mode",
    ]);
    command.args(["--output-topic", to, "--consumer-group", from, "--transactional-id", from]);
    command.args(["--transaction-size", &TRANSACTION.to_string()]);
    command.args(["--transaction-timeout", "600000"]);
    command.args(["--use-group-metadata", "--enable-random-aborts"]);
    Agent::start("the copier", &mut command)
}

/// Waits until the copier prints a line that `done` accepts.
fn until(copier: &mut Agent, done: impl Fn(&Value) -> bool) {
    loop {
        match copier.next() {
            Some(progress) if done(&progress) => return,
            Some(_) => {}
            None => panic!("the copier prints nothing\n{}", copier.errors()),
        }
    }
}

#[test]
fn transactional_message_copier_copies_exactly_once_although_it_is_killed() {
    if let Some(why) = harness::Java::Kafka.missing() {
        return skip(&why);
    }
    let _permit = Weight::Heavy.take();
    let Some(clients) = &with(Java) else { return };
    let from = own(Java, "copied");
    let to = format!("{from}-to");
    create(clients, Java, &from);
    create(clients, Java, &to);
    let count = COUNT * PARTITIONS;
    clients.ask(
        Java,
        &json!({"do": "produce_numbers", "topic": from, "partitions": PARTITIONS, "count": count}),
    );
    let mut first = copier(clients.bootstrap(), &from, &to);
    until(&mut first, |progress| progress["totalProcessed"].as_u64() >= Some(10 * TRANSACTION as u64));
    // SIGKILL, while the next transaction is open.
    drop(first);
    let mut second = copier(clients.bootstrap(), &from, &to);
    until(&mut second, |progress| progress["stage"] == "ShutdownComplete");
    assert_eq!(
        read(clients, Java, &to, Committed, count),
        by_partition(0..count),
        "each number once, in order"
    );
}
