//! Tests the checker with handwritten histories: a valid one passes, and each kind of violation is reported
//! as its class.

use harness::load::history::{Entry, Op, Part, Receipt, State, Transfers};

use super::checker::{Violation, check};

const READER: &str = "reader";

fn line(client: &str, op: Op) -> Entry {
    Entry { at: 0, client: client.to_owned(), op }
}

/// A transaction that moves 5 from partition 0 to partition 1.
fn transaction(number: i64, state: State) -> Entry {
    let parts = [(0, -5), (1, 5)].map(|(partition, sum)| Part { partition, count: 2, sum });
    line("a", Op::Transaction { state, producer: 1, number, parts: parts.to_vec(), why: None })
}

/// The records of that transaction in one partition.
fn read(client: &str, partition: i32, offset: i64, number: i64) -> Entry {
    let sum = if partition == 0 { -5 } else { 5 };
    let run = Transfers { offset, producer: 1, number, first: 0, count: 2, sum };
    line(client, Op::Transfers { partition, runs: vec![run] })
}

fn receipt(from: i64, to: i64, count: i64) -> Entry {
    let receipt = Receipt { offset: from, partition: 0, from, to, count };
    line(READER, Op::Receipts { partition: 2, receipts: vec![receipt] })
}

/// Transactions 0 and 1 are committed, 2 is aborted, 3 has an unknown result and took effect.
fn good() -> Vec<Entry> {
    vec![
        transaction(0, State::Ok),
        transaction(1, State::Ok),
        transaction(2, State::Fail),
        transaction(3, State::Unknown),
        read(READER, 0, 0, 0),
        read(READER, 1, 0, 0),
        read(READER, 0, 3, 1),
        read(READER, 0, 9, 3),
        read(READER, 1, 3, 1),
        read(READER, 1, 9, 3),
        receipt(0, 5, 4),
        receipt(5, 11, 2),
    ]
}

/// Asserts that `entries` has violations of these classes only.
#[track_caller]
fn only(entries: &[Entry], classes: &[Violation]) {
    let report = check(entries);
    assert_eq!(report.violations.keys().copied().collect::<Vec<_>>(), classes, "{report}");
}

#[test]
fn valid_transactions_have_no_violations() {
    only(&good(), &[]);
    let report = check(&good());
    assert_eq!((report.committed, report.committed_records, report.aborted), (2, 8, 1));
    assert_eq!((report.unknown, report.readers, report.totals, report.receipts), ((1, 1), 1, 6, 2));
}

#[test]
fn record_of_aborted_transaction_is_reported() {
    let mut entries = good();
    entries[1] = transaction(1, State::Fail);
    only(&entries, &[Violation::Aborted]);
    entries.remove(1);
    only(&entries, &[Violation::Aborted]);
}

#[test]
fn missing_half_of_a_transaction_is_reported() {
    for half in [8, 9] {
        let mut entries = good();
        entries.remove(half);
        only(&entries, &[Violation::Partial]);
    }
}

#[test]
fn missing_committed_transaction_is_reported() {
    let mut entries = good();
    entries.push(transaction(4, State::Ok));
    only(&entries, &[Violation::Lost]);
}

#[test]
fn transaction_read_twice_is_reported() {
    let mut entries = good();
    entries.extend([read(READER, 1, 12, 3)]);
    only(&entries, &[Violation::Partial, Violation::Duplicate]);
}

#[test]
fn transactions_in_another_order_are_reported() {
    let mut entries = good();
    entries[5] = read(READER, 1, 0, 1);
    entries[8] = read(READER, 1, 3, 0);
    only(&entries, &[Violation::Reordered]);
    let mut entries = good();
    entries[8] = read(READER, 1, 1, 1);
    only(&entries, &[Violation::Reordered]);
}

#[test]
fn changed_amount_is_reported() {
    let mut entries = good();
    let Op::Transaction { parts, .. } = &mut entries[0].op else { unreachable!() };
    parts[0].sum = -4;
    let Op::Transfers { runs, .. } = &mut entries[4].op else { unreachable!() };
    runs[0].sum = -4;
    only(&entries, &[Violation::Total]);
}

#[test]
fn readers_that_disagree_are_reported() {
    let mut entries = good();
    let other: Vec<Entry> =
        entries[4..10].iter().map(|entry| Entry { client: "other".to_owned(), ..entry.clone() }).collect();
    entries.extend(
        other
            .into_iter()
            .filter(|entry| !matches!(&entry.op, Op::Transfers { runs, .. } if runs[0].number == 3)),
    );
    only(&entries, &[Violation::Disagreement]);
}

#[test]
fn gaps_and_overlaps_of_receipts_are_reported() {
    let mut entries = good();
    entries.pop();
    only(&entries, &[Violation::Receipts]);
    for from in [4, 6] {
        entries.push(receipt(from, 11, 2));
        only(&entries, &[Violation::Receipts]);
        entries.pop();
    }
}

#[test]
fn errors_of_clients_are_reported() {
    let mut entries = good();
    entries.push(line("a", Op::Error { why: "stopped".to_owned() }));
    only(&entries, &[Violation::ClientError]);
}
