//! franz-go (Go).

use crate::clients::family::Family::FranzGo;
use crate::clients::scenarios;
use crate::clients::transactions::scenarios as transactions;

#[test]
fn administers_topics() {
    scenarios::administers_topics(FranzGo);
}

#[test]
fn deletes_records_before_an_offset() {
    scenarios::deletes_records_before_an_offset(FranzGo);
}

#[test]
fn writes_and_reads_with_default_settings() {
    scenarios::writes_and_reads_with_default_settings(FranzGo);
}

#[test]
fn writes_and_reads_with_idempotence() {
    scenarios::writes_and_reads_with_idempotence(FranzGo);
}

#[test]
fn writes_all_codecs_with_all_acks() {
    scenarios::writes_all_codecs_with_all_acks(FranzGo);
}

#[test]
fn reads_records_of_all_clients() {
    scenarios::reads_records_of_all_clients(FranzGo);
}

#[test]
fn log_append_time_replaces_client_timestamps() {
    scenarios::log_append_time_replaces_client_timestamps(FranzGo);
}

#[test]
fn finds_offsets_by_time() {
    scenarios::finds_offsets_by_time(FranzGo);
}

#[test]
fn keeps_order_of_thousands_of_records_in_three_partitions() {
    scenarios::keeps_order_of_thousands_of_records_in_three_partitions(FranzGo);
}

#[test]
fn transactions_are_all_or_nothing() {
    transactions::transactions_are_all_or_nothing(FranzGo);
}

#[test]
fn offsets_commit_with_the_transaction() {
    transactions::offsets_commit_with_the_transaction(FranzGo);
}

#[test]
fn producer_continues_after_its_transaction_timed_out() {
    transactions::producer_continues_after_its_transaction_timed_out(FranzGo);
}

#[test]
fn new_instance_fences_the_old_one() {
    transactions::new_instance_fences_the_old_one(FranzGo);
}
