//! sarama (Go): a client with an older protocol by default. Only the scenarios about transactions.

use crate::clients::family::Family::Sarama;
use crate::clients::transactions::scenarios as transactions;

#[test]
fn transactions_are_all_or_nothing() {
    transactions::transactions_are_all_or_nothing(Sarama);
}

#[test]
fn offsets_commit_with_the_transaction() {
    transactions::offsets_commit_with_the_transaction(Sarama);
}

#[test]
fn new_instance_fences_the_old_one() {
    transactions::new_instance_fences_the_old_one(Sarama);
}
