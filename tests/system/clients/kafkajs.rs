//! kafkajs (Node.js). It consumes only in groups, so other clients read the records it wrote.

use crate::clients::family::Family::Kafkajs;
use crate::clients::scenarios;
use crate::clients::transactions::scenarios as transactions;

#[test]
fn administers_topics() {
    scenarios::administers_topics(Kafkajs);
}

#[test]
fn deletes_records_before_an_offset() {
    scenarios::deletes_records_before_an_offset(Kafkajs);
}

#[test]
fn writes_and_reads_with_default_settings() {
    scenarios::writes_and_reads_with_default_settings(Kafkajs);
}

#[test]
fn writes_and_reads_with_idempotence() {
    scenarios::writes_and_reads_with_idempotence(Kafkajs);
}

#[test]
fn writes_all_codecs_with_all_acks() {
    scenarios::writes_all_codecs_with_all_acks(Kafkajs);
}

#[test]
fn log_append_time_replaces_client_timestamps() {
    scenarios::log_append_time_replaces_client_timestamps(Kafkajs);
}

#[test]
fn finds_offsets_by_time() {
    scenarios::finds_offsets_by_time(Kafkajs);
}

#[test]
fn keeps_order_of_thousands_of_records_in_three_partitions() {
    scenarios::keeps_order_of_thousands_of_records_in_three_partitions(Kafkajs);
}

#[test]
fn transactions_are_all_or_nothing() {
    transactions::transactions_are_all_or_nothing(Kafkajs);
}

#[test]
fn offsets_commit_with_the_transaction() {
    transactions::offsets_commit_with_the_transaction(Kafkajs);
}

#[test]
fn new_instance_fences_the_old_one() {
    transactions::new_instance_fences_the_old_one(Kafkajs);
}
