//! Tests the checker with handwritten histories: a valid one passes, and each kind of violation is reported
//! as its class.

use harness::load::checker::{FINAL, Violation, check};
use harness::load::history::{Entry, Op, Run, State, runs};

/// Two batches of one producer, acknowledged; a reader and the final read see both.
fn good() -> Vec<Entry> {
    let mut entries = Vec::new();
    entries.extend([
        line("a", Op::Producer { producer: 1, idempotent: true }),
        send(State::Invoke, 0, 10, None),
        send(State::Ok, 0, 10, Some(0)),
        send(State::Invoke, 10, 5, None),
        send(State::Ok, 10, 5, Some(10)),
    ]);
    for client in ["reader", FINAL] {
        entries.push(line(client, Op::Assign { partition: 0, offset: Some(0) }));
        entries.push(poll(client, &[(0, 1, 0, 10)]));
        entries.push(poll(client, &[(10, 1, 10, 5)]));
    }
    entries
}

fn line(client: &str, op: Op) -> Entry {
    Entry { at: 0, client: client.to_owned(), op }
}

fn send(state: State, first: i64, count: i64, offset: Option<i64>) -> Entry {
    line("a", Op::Send { state, partition: 0, producer: 1, first, count, offset, why: None })
}

fn poll(client: &str, runs: &[(i64, i64, i64, i64)]) -> Entry {
    let runs =
        runs.iter().map(|&(offset, producer, first, count)| Run { offset, producer, first, count }).collect();
    line(client, Op::Poll { partition: 0, runs })
}

/// Asserts that `entries` has violations of this class only.
#[track_caller]
fn only(entries: &[Entry], class: Violation) {
    let report = check(entries);
    assert_eq!(report.violations.keys().copied().collect::<Vec<_>>(), [class], "{report}");
}

#[test]
fn valid_history_has_no_violations() {
    let report = check(&good());
    assert!(report.violations.is_empty(), "{report}");
    assert_eq!((report.acked_ops, report.acked_records, report.lost()), (2, 15, 0));
    assert_eq!((report.polled_records, report.final_records), (15, 15));
}

#[test]
fn acked_record_missing_from_final_read_is_lost_write() {
    let mut entries = good();
    entries.pop();
    only(&entries, Violation::LostWrite);
    assert_eq!(check(&entries).lost(), 5);
}

#[test]
fn record_acked_without_offset_must_exist() {
    let mut entries = good();
    entries[4] = send(State::Ok, 10, 5, None);
    assert!(check(&entries).violations.is_empty());
    entries.pop();
    only(&entries, Violation::LostWrite);
    assert_eq!(check(&entries).lost(), 5);
}

#[test]
fn record_of_failed_send_is_g1a() {
    let mut entries = good();
    entries.extend([
        send(State::Invoke, 15, 1, None),
        send(State::Fail, 15, 1, None),
        poll("reader", &[(15, 1, 15, 1)]),
        poll(FINAL, &[(15, 1, 15, 1)]),
    ]);
    only(&entries, Violation::G1a);
    // The result of the send is unknown, so the record may be read.
    entries[12] = send(State::Unknown, 15, 1, None);
    assert!(check(&entries).violations.is_empty());
}

#[test]
fn record_that_was_never_sent_is_g1a() {
    let mut entries = good();
    entries.extend([poll("reader", &[(15, 7, 0, 1)]), poll(FINAL, &[(15, 7, 0, 1)])]);
    only(&entries, Violation::G1a);
}

#[test]
fn two_values_at_one_offset_are_inconsistent() {
    let mut entries = good();
    entries.extend([
        send(State::Invoke, 15, 2, None),
        send(State::Unknown, 15, 2, None),
        poll("reader", &[(15, 1, 15, 1)]),
        poll(FINAL, &[(15, 1, 16, 1)]),
    ]);
    only(&entries, Violation::InconsistentOffsets);
}

#[test]
fn ack_with_wrong_offset_is_inconsistent() {
    let mut entries = good();
    entries[4] = send(State::Ok, 10, 5, Some(11));
    let report = check(&entries);
    assert_eq!(report.count(Violation::InconsistentOffsets), 5, "{report}");
}

#[test]
fn value_at_two_offsets_is_duplicate() {
    let mut entries = good();
    entries.extend([poll("reader", &[(15, 1, 14, 1)]), poll(FINAL, &[(15, 1, 14, 1)])]);
    only(&entries, Violation::Duplicate);
}

#[test]
fn records_out_of_send_order_are_reordered() {
    let mut entries = good();
    entries.extend([
        send(State::Invoke, 15, 2, None),
        send(State::Unknown, 15, 2, None),
        poll("reader", &[(15, 1, 16, 1), (16, 1, 15, 1)]),
        poll(FINAL, &[(15, 1, 16, 1), (16, 1, 15, 1)]),
    ]);
    only(&entries, Violation::Reordered);
    // Without idempotence, a producer does not guarantee the order.
    entries[0] = line("a", Op::Producer { producer: 1, idempotent: false });
    assert!(check(&entries).violations.is_empty());
}

#[test]
fn decreasing_poll_offsets_are_nonmonotonic() {
    let mut entries = good();
    entries.push(poll("reader", &[(3, 1, 3, 12)]));
    only(&entries, Violation::NonmonotonicPoll);
    // A new assignment may start anywhere.
    entries.insert(entries.len() - 1, line("reader", Op::Assign { partition: 0, offset: Some(3) }));
    assert!(check(&entries).violations.is_empty());
}

#[test]
fn skipped_record_is_poll_skip_and_unseen() {
    let mut entries = good();
    entries[6] = poll("reader", &[(0, 1, 0, 9)]);
    let report = check(&entries);
    let classes: Vec<_> = report.violations.keys().copied().collect();
    assert_eq!(classes, [Violation::PollSkip, Violation::Unseen], "{report}");
}

#[test]
fn record_that_reader_never_reached_is_unseen() {
    let mut entries = good();
    entries.remove(7);
    only(&entries, Violation::Unseen);
}

#[test]
fn group_members_together_see_all_records() {
    let mut entries = good();
    entries.extend([
        line("g/1", Op::Assign { partition: 0, offset: None }),
        poll("g/1", &[(0, 1, 0, 10)]),
        line("g/2", Op::Assign { partition: 0, offset: None }),
        poll("g/2", &[(10, 1, 10, 5)]),
    ]);
    assert!(check(&entries).violations.is_empty());
    entries.pop();
    only(&entries, Violation::Unseen);
}

#[test]
fn decreasing_latest_offset_is_reported() {
    let mut entries = good();
    entries.extend([15, 14].map(|offset| line("reader", Op::Latest { partition: 0, offset })));
    only(&entries, Violation::LatestWentBack);
}

#[test]
fn two_leaders_of_one_epoch_are_reported() {
    let mut entries = good();
    let led = |leader, epoch| line("a", Op::Leader { partition: 0, leader, epoch });
    entries.extend([led(1, 4), led(2, 5), led(-1, 6), led(2, 6), led(1, 4)]);
    assert!(check(&entries).violations.is_empty());
    entries.push(led(1, 5));
    only(&entries, Violation::TwoLeaders);
}

#[test]
fn decreasing_committed_offset_is_reported() {
    let commit = |client, offset| line(client, Op::Commit { state: State::Ok, partition: 0, offset });
    let mut entries = good();
    entries.extend([commit("g/1", 5), commit("g/2", 4)]);
    only(&entries, Violation::CommitWentBack);
    let mut entries = good();
    entries.extend([commit("g/1", 5), line("g/admin", Op::Committed { partition: 0, offset: 4 })]);
    only(&entries, Violation::CommitWentBack);
}

#[test]
fn client_error_is_a_violation() {
    let mut entries = good();
    entries.push(line("a", Op::Error { why: "OUT_OF_ORDER_SEQUENCE_NUMBER".to_owned() }));
    only(&entries, Violation::ClientError);
}

#[test]
fn history_lines_round_trip() {
    for entry in good() {
        let text = serde_json::to_string(&entry).unwrap();
        let back: Entry = serde_json::from_str(&text).unwrap();
        assert_eq!(serde_json::to_string(&back).unwrap(), text);
    }
    let line = concat!(
        r#"{"at":5,"client":"x","op":"send","state":"ok","partition":1,"producer":2,"first":3,"#,
        r#""count":4,"offset":5}"#,
    );
    let entry: Entry = serde_json::from_str(line).unwrap();
    assert_eq!(serde_json::to_string(&entry).unwrap(), line);
}

#[test]
fn records_fold_into_runs() {
    let found = runs([(0, 1, 0), (1, 1, 1), (2, 2, 2), (3, 2, 3), (5, 2, 4)]);
    let expected = [(0, 1, 0, 2), (2, 2, 2, 2), (5, 2, 4, 1)].map(|(offset, producer, first, count)| Run {
        offset,
        producer,
        first,
        count,
    });
    assert_eq!(found, expected);
}
