//! Each rule of the checker finds the smallest history that breaks it, and permits its exceptions.

use super::*;
use crate::history::Topic;

const TOPIC: Topic = Topic(0);

/// A ledger in which these records were acknowledged, each with its id as its offset.
fn ledger(is_compacted: bool, contents: &[Content]) -> Ledger {
    let mut ledger = Ledger::default();
    ledger.create(TOPIC, is_compacted);
    ledger.begin_transaction();
    for content in contents {
        let id = ledger.send(TOPIC, *content);
        ledger.acknowledge(id, id as i64).unwrap();
    }
    ledger
}

fn value(key: usize) -> Content {
    Content { key, ..Content::default() }
}

fn in_transaction(key: usize) -> Content {
    Content { transaction: Some(0), ..value(key) }
}

/// A read of the offsets below 10 with `read_committed`.
fn read(records: &[(i64, RecordId)]) -> Read {
    Read { next: 10, records: records.iter().copied().collect(), is_read_committed: true, ..Read::default() }
}

fn broken(checked: Checked) -> Option<Rule> {
    checked.err().map(|violation| violation.rule)
}

#[test]
fn reader_must_get_each_record_once_at_its_offset() {
    for (records, rule) in [
        (&[(0, 0), (1, 1)][..], None),
        (&[(1, 1)], Some(Rule::LostRecord)),
        (&[(0, 1)], Some(Rule::ReusedOffset)),
        (&[(0, 0), (1, 1), (2, 1)], Some(Rule::Duplicate)),
        (&[(0, 0), (1, 1), (2, 7)], Some(Rule::InventedRecord)),
    ] {
        assert_eq!(broken(ledger(false, &[value(0); 2]).read(TOPIC, &read(records))), rule, "{records:?}");
    }
}

#[test]
fn record_lies_after_those_that_were_known_when_it_was_sent() {
    let mut ledger = ledger(false, &[]);
    let first = ledger.send(TOPIC, value(0));
    ledger.acknowledge(first, 5).unwrap();
    let second = ledger.send(TOPIC, value(0));
    assert_eq!(broken(ledger.acknowledge(second, 4)), Some(Rule::Reordered));
}

#[test]
fn trim_may_take_effect_when_requested_and_must_when_confirmed() {
    let mut ledger = ledger(false, &[value(0); 2]);
    ledger.request_trim(TOPIC, 1);
    assert_eq!(broken(ledger.read(TOPIC, &read(&[(1, 1)]))), None);
    assert_eq!(broken(ledger.read(TOPIC, &read(&[]))), Some(Rule::LostRecord));

    ledger.confirm_trim(TOPIC, 1);
    let late = Read { trimmed_before: ledger.trimmed(TOPIC), ..read(&[(0, 0), (1, 1)]) };
    assert_eq!(broken(ledger.read(TOPIC, &late)), Some(Rule::TrimmedRecordReturned));
}

#[test]
fn transaction_with_unknown_result_is_shown_whole_or_not_at_all() {
    for (is_requested, records, rule) in [
        (true, &[(0, 0), (1, 1)][..], None),
        (true, &[], None),
        (true, &[(1, 1)], Some(Rule::BrokenTransaction)),
        (false, &[(0, 0), (1, 1)], Some(Rule::BrokenTransaction)),
    ] {
        let mut ledger = ledger(false, &[in_transaction(0), in_transaction(1)]);
        if is_requested {
            ledger.request_commit(0);
        }
        assert_eq!(broken(ledger.read(TOPIC, &read(records))), rule, "{records:?}");
    }
}

#[test]
fn commit_is_not_confirmed_after_its_records_were_hidden() {
    let mut ledger = ledger(false, &[in_transaction(0)]);
    ledger.read(TOPIC, &read(&[])).unwrap();
    ledger.request_commit(0);
    assert_eq!(broken(ledger.decide(0, true, String::new)), Some(Rule::BrokenTransaction));
}

#[test]
fn only_a_record_that_may_be_committed_replaces_a_value() {
    assert_eq!(broken(ledger(true, &[value(0), value(0)]).read(TOPIC, &read(&[(1, 1)]))), None);
    assert_eq!(
        broken(ledger(true, &[value(0), value(1)]).read(TOPIC, &read(&[(1, 1)]))),
        Some(Rule::LostRecord)
    );

    let mut ledger = ledger(true, &[value(0), in_transaction(0)]);
    ledger.decide(0, false, String::new).unwrap();
    assert_eq!(broken(ledger.read(TOPIC, &read(&[]))), Some(Rule::LostRecord));
}

#[test]
fn tombstone_goes_only_with_its_value() {
    let ledger = ledger(true, &[value(0), Content { is_tombstone: true, ..value(0) }]);
    let ends = |records| broken(ledger.read_whole(TOPIC, &read(records).records, 10));
    assert_eq!(ends(&[]), None);
    assert_eq!(ends(&[(0, 0), (1, 1)]), None);
    assert_eq!(ends(&[(0, 0)]), Some(Rule::DeletedKeyReturned));
}

#[test]
fn tombstone_stays_for_its_retention() {
    let reads_at = |at| {
        let tombstone = Content { is_tombstone: true, ..value(0) };
        broken(ledger(true, &[tombstone]).read(TOPIC, &Read { at, ..read(&[]) }))
    };
    assert_eq!([TOMBSTONE_RETENTION / 2, TOMBSTONE_RETENTION].map(reads_at), [Some(Rule::LostRecord), None]);
}

#[test]
fn record_that_was_never_seen_replaces_no_value_in_the_end() {
    let mut ledger = ledger(true, &[value(0)]);
    ledger.send(TOPIC, value(0));
    assert_eq!(broken(ledger.read_whole(TOPIC, &read(&[]).records, 10)), Some(Rule::LostRecord));
}

#[test]
fn only_copy_may_lose_records_until_its_repair_but_keeps_the_committed_offsets() {
    let exposed = || {
        let mut ledger = ledger(false, &[value(0); 3]);
        ledger.expose(TOPIC, 2);
        let new = ledger.send(TOPIC, value(0));
        (ledger, new)
    };
    let (mut ledger, new) = exposed();
    assert_eq!(broken(ledger.acknowledge(new, 1)), Some(Rule::ReusedOffset));

    let (mut ledger, new) = exposed();
    ledger.acknowledge(new, 2).unwrap();
    ledger.read(TOPIC, &read(&[(2, new)])).unwrap();
    assert!(ledger.end_exposure(TOPIC, 3));
    assert_eq!(broken(ledger.read(TOPIC, &read(&[(2, new)]))), None);
    assert_eq!(broken(ledger.read(TOPIC, &read(&[]))), Some(Rule::LostRecord));
}

#[test]
fn trim_before_the_loss_of_the_only_copy_excuses_no_later_record() {
    let mut ledger = ledger(false, &[value(0); 3]);
    ledger.request_trim(TOPIC, 3);
    ledger.expose(TOPIC, 0);
    ledger.end_exposure(TOPIC, 0);

    let new = ledger.send(TOPIC, value(0));
    ledger.acknowledge(new, 0).unwrap();
    assert_eq!(broken(ledger.read(TOPIC, &read(&[]))), Some(Rule::LostRecord));
}

#[test]
fn committed_offset_is_the_confirmed_one_or_an_unconfirmed_one() {
    let mut commits = Commits::default();
    assert_eq!(broken(commits.fetched("the offset", 3, true)), Some(Rule::WrongCommittedOffset));
    commits.refuse(3);
    commits.leave_unconfirmed(5);
    commits.acknowledge(8);
    let fetched = [3, 5, 8].map(|offset| broken(commits.fetched("the offset", offset, true)));
    assert_eq!(fetched, [Some(Rule::WrongCommittedOffset), None, None]);
}

#[test]
fn share_group_delivers_again_only_what_was_not_accepted() {
    let mut deliveries = Deliveries::default();
    deliveries.deliver(0..4).unwrap();
    deliveries.accept(0..2);
    assert_eq!(broken(deliveries.deliver(2..4)), None);
    assert_eq!(broken(deliveries.deliver(1..4)), Some(Rule::DeliveredAgain));
}
