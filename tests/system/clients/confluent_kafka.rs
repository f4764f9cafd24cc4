//! confluent-kafka (C: a current librdkafka under Python).

use crate::clients::family::Family::ConfluentKafka;
use crate::clients::scenarios;
use crate::clients::transactions::scenarios as transactions;

#[test]
fn administers_topics() {
    scenarios::administers_topics(ConfluentKafka);
}

#[test]
fn deletes_records_before_an_offset() {
    scenarios::deletes_records_before_an_offset(ConfluentKafka);
}

#[test]
fn writes_and_reads_with_default_settings() {
    scenarios::writes_and_reads_with_default_settings(ConfluentKafka);
}

#[test]
fn writes_and_reads_with_idempotence() {
    scenarios::writes_and_reads_with_idempotence(ConfluentKafka);
}

#[test]
fn writes_all_codecs_with_all_acks() {
    scenarios::writes_all_codecs_with_all_acks(ConfluentKafka);
}

#[test]
fn reads_records_of_all_clients() {
    scenarios::reads_records_of_all_clients(ConfluentKafka);
}

#[test]
fn log_append_time_replaces_client_timestamps() {
    scenarios::log_append_time_replaces_client_timestamps(ConfluentKafka);
}

#[test]
fn finds_offsets_by_time() {
    scenarios::finds_offsets_by_time(ConfluentKafka);
}

#[test]
fn keeps_order_of_thousands_of_records_in_three_partitions() {
    scenarios::keeps_order_of_thousands_of_records_in_three_partitions(ConfluentKafka);
}

#[test]
fn loses_and_duplicates_nothing_when_broker_is_killed() {
    scenarios::loses_and_duplicates_nothing_when_broker_is_killed(ConfluentKafka);
}

#[test]
fn transactions_are_all_or_nothing() {
    transactions::transactions_are_all_or_nothing(ConfluentKafka);
}

#[test]
fn offsets_commit_with_the_transaction() {
    transactions::offsets_commit_with_the_transaction(ConfluentKafka);
}

#[test]
fn new_instance_fences_the_old_one() {
    transactions::new_instance_fences_the_old_one(ConfluentKafka);
}
