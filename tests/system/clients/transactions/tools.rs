//! `kafka-transactions.sh`, the tool for transactions that stay open.

use serde_json::json;

use super::Isolation::Committed;
use super::scenarios::own;
use super::{Producer, create, read};
use crate::clients::family::Family::Java;
use crate::clients::fixture::with;
use crate::clients::kafka_tools::{Tools, assert_contains};

/// The table that the tool prints: a list of words for each line after the header.
fn rows(printed: &str) -> Vec<Vec<&str>> {
    printed.lines().skip(1).map(|line| line.split_whitespace().collect()).collect()
}

#[test]
fn transactions_command_finds_and_aborts_an_open_transaction() {
    let Some(clients) = &with(Java) else { return };
    let Some(tools) = Tools::here() else { return };
    let command = |arguments: &[&str]| {
        tools.run("TransactionsCommand", &[&["--bootstrap-server", "@"], arguments].concat())
    };
    let name = own(Java, "tool");
    create(clients, Java, &name);
    let producer = Producer::open(clients, Java, &name);
    producer.send(&name, 0..6);

    // TransactionalId Coordinator ProducerId TransactionState
    let listed = command(&["list"]);
    let row = rows(&listed).into_iter().find(|row| row[0] == name);
    let row = row.unwrap_or_else(|| panic!("{name} is not in:\n{listed}"));
    assert_eq!(row[3], "Ongoing");
    let id = row[2];
    let filtered = command(&["list", "--transactional-id-pattern", &format!("{name}.*")]);
    assert_eq!(rows(&filtered), std::slice::from_ref(&row));

    // CoordinatorId TransactionalId ProducerId ProducerEpoch TransactionState ... TopicPartitions
    let described = command(&["describe", "--transactional-id", &name]);
    assert_eq!(rows(&described)[0][1..5], [&name, id, "0", "Ongoing"]);
    for partition in 0..3 {
        assert_contains(&described, &[&format!("{name}-{partition}")]);
    }

    // ProducerId ProducerEpoch LatestCoordinatorEpoch LastSequence LastTimestamp
    // CurrentTransactionStartOffset
    let partition = ["--topic", &name, "--partition", "1"];
    let writing = [&["describe-producers"], &partition[..]].concat();
    let open = command(&writing);
    let open = rows(&open);
    assert_eq!((open.len(), open[0][0], open[0][3], open[0][5]), (1, id, "1", "0"));

    // The transaction is older than 0 minutes, but its coordinator knows it.
    let hanging = command(&["find-hanging", "--topic", &name, "--max-transaction-timeout", "0"]);
    assert_eq!(rows(&hanging), Vec::<Vec<&str>>::new());

    // Kafka's broker aborts what the partition has of the transaction. The coordinator does not know, and the
    // producer continues.
    command(&[&["abort"], &partition[..], &["--start-offset", "0"]].concat());
    assert_eq!(rows(&command(&writing))[0][5], "None");
    producer.commit();
    assert_eq!(read(clients, Java, &name, Committed, 4), json!([[0, 3], [], [2, 5]]));
}
