//! The Java client of Kafka 4.4, which sends ApiVersions 5, TxnOffsetCommit 6 and DeleteGroups 3.

use harness::{Broker, Java, Weight, skip};

#[test]
fn offsets_are_committed_in_a_transaction_and_their_group_is_deleted() {
    if let Some(why) = Java::NewestClient.missing() {
        return skip(&why);
    }
    let _permit = Weight::Medium.take();
    let broker = Broker::start_dev(&[]);
    let output = Java::NewestClient.command(&["NewVersions", &broker.bootstrap()]).output().unwrap();
    let expected = "committed 1\nGroupNotEmptyException: The group is not empty.\ndeleted\n";
    assert_eq!(
        String::from_utf8_lossy(&output.stdout),
        expected,
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
}
