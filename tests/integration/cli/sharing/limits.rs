//! Limits for a prefix of topic names.

use harness::client::{begin_transaction, named, produce_request};
use harness::{Broker, block_on, eventually, eventually_blocking};
use ketcd::client::BrokerConn;
use ketcd::client::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use ketcd::client::messages::{
    AddPartitionsToTxnRequest, EndTxnRequest, InitProducerIdResponse, TransactionalId,
};
use ketcd::protocol::error::ErrorCode;
use ketcd::protocol::records::batch::ATTRIBUTE_TRANSACTIONAL;
use ketcd::protocol::records::{BatchBuilder, NewRecord};
use serde_json::json;

use super::{Secured, assert_refused, json, run};
use crate::broker::fixture::LONG_MS;

#[track_caller]
fn assert_violates(broker: &Broker, words: &str, parts: &[&str]) {
    assert_refused(&run(broker, words), &[&["POLICY_VIOLATION"], parts].concat());
}

#[test]
fn creations_and_changes_that_break_a_limit_are_refused_with_the_value_to_set() {
    let broker = Broker::start_ephemeral(&[]);
    run(&broker, "limit set shop. partitions=5 retention=1d locked=segment.ms").ok();
    run(&broker, "limit set shop.eu. replicas=3").ok();

    assert_violates(&broker, "topic create shop.a", &["retention=1day", "retention.ms=86400000"]);
    assert_violates(&broker, "topic create shop.eu.a -c retention.ms=1h", &["replicas=3"]);
    assert_violates(&broker, "topic create shop.a -p 6 -c retention.ms=1h", &["partitions=5", "at most 5"]);
    assert_violates(&broker, "topic create shop.a shop.b -p 3 -c retention.ms=1h --dry-run", &["6 more"]);
    run(&broker, "topic create shop.a -p 3 -c retention.ms=1h").ok();
    run(&broker, "topic create shopping -p 9").ok();

    assert_violates(&broker, "topic alter shop.a -p 6", &["at most 2"]);
    assert_violates(&broker, "topic alter shop.a -c retention.ms=-1", &["for ever"]);
    assert_violates(
        &broker,
        "topic alter shop.a -c cleanup.policy=compact",
        &["add delete to cleanup.policy"],
    );
    assert_violates(&broker, "topic alter shop.a -c segment.ms=1h", &["locked=segment.ms"]);
    assert_violates(&broker, "topic alter shop.a -c message.timestamp.after.max.ms=9d", &["3600000 or less"]);
    run(&broker, "topic alter shop.a -p 5 -c retention.ms=1d").ok();

    let listed = json(&broker, "limit list");
    assert_eq!((&listed[0]["partitions"], &listed[0]["breaches"]), (&json!(5), &json!([])));
    run(&broker, "limit unset shop.").ok();
    run(&broker, "topic create shop.b -p 6").ok();
}

#[test]
fn existing_topic_that_breaks_a_new_limit_is_listed_and_may_change_unless_that_makes_it_worse() {
    let broker = Broker::start_ephemeral(&[]);
    run(&broker, "topic create shop.old -c retention.ms=30d").ok();
    run(&broker, "topic create shop.inherits").ok();
    let set = run(&broker, "limit set shop. retention=7d replicas=2").ok();
    assert!(set.contains("topic shop.old breaks retention=7days by keeping records for 30days"), "{set}");

    run(&broker, "topic alter shop.old -c retention.ms=20d -c segment.ms=1h").ok();
    assert_violates(&broker, "topic alter shop.old -c retention.ms=21d", &["retention=7days"]);
    assert_violates(&broker, "config set log.retention.ms=8d", &["topic shop.inherits"]);
    run(&broker, "config set log.retention.ms=6d").ok();
}

#[test]
fn topics_that_are_created_at_once_or_undeleted_stay_within_the_partitions() {
    let broker = Broker::start_dev(&["--set", "delete.undo.ms=1h"]);
    run(&broker, "limit set shop. partitions=10").ok();
    run(&broker, "topic create shop.deleted -p 3").ok();
    run(&broker, "topic delete shop.deleted --yes").ok();

    let names: Vec<String> = (0..20).map(|number| format!("shop.{number}")).collect();
    assert_violates(&broker, &format!("topic create {} -p 3", names.join(" ")), &[]);
    assert_eq!(json(&broker, "limit list")[0]["partitions"], 9);
    assert_violates(&broker, "topic undelete shop.deleted", &["partitions=10"]);

    run(&broker, "limit set shop. partitions=12").ok();
    run(&broker, "topic undelete shop.deleted").ok();
}

#[test]
fn prefix_over_its_bytes_refuses_writes_until_a_trim_makes_room() {
    let broker = Broker::start_ephemeral(&["--topic", "shop.a", "--topic", "other"]);
    let produce = |topic, bytes| broker.run_with(&["topic", "produce", topic], &"x".repeat(bytes));
    let health_has = |text| {
        eventually_blocking(text, || run(&broker, "cluster health").ok().contains(text));
    };
    run(&broker, "limit set shop. bytes=100000").ok();

    produce("shop.a", 90_000).ok();
    health_has("will refuse writes");
    produce("shop.a", 20_000).ok();
    health_has("broker refuse writes");
    assert_refused(
        &produce("shop.a", 1),
        &["POLICY_VIOLATION", "prefix shop.", "their limit is 97.7 KiB", "ketcd topic trim shop.a"],
    );
    assert_violates(&broker, "topic alter shop.a -c file.delete.delay.ms=1d", &["delay.ms=60000 or less"]);
    run(&broker, "topic alter shop.a -c file.delete.delay.ms=0").ok();
    produce("other", 200_000).ok();
    assert_eq!(run(&broker, "topic consume shop.a --group g --from start -e").ok().len(), 110_002);

    run(&broker, "topic trim shop.a --before end --yes").ok();
    eventually_blocking("the prefix has room", || produce("shop.a", 1).code == 0);
}

#[test]
fn limits_need_alter_on_the_cluster_a_feature_level_and_a_prefix_without_internal_topics() {
    let secured = Secured::start(&[]);
    assert_refused(&secured.as_shop("limit set shop. partitions=1000"), &["Alter on the cluster"]);
    assert_refused(&secured.as_admin("limit set _ bytes=1"), &["internal topic"]);
    assert_refused(&secured.as_admin("limit set shop.* bytes=1"), &["no topic's name can begin with"]);
    assert_refused(&secured.as_admin("limit unset shop."), &["has no limits"]);

    secured.as_admin("limit set shop. partitions=1").ok();
    assert_refused(&secured.as_admin("cluster features limit.version=0"), &["has limits"]);
    secured.as_admin("limit unset shop. partitions").ok();
    secured.as_admin("cluster features limit.version=0").ok();
    assert_refused(&secured.as_admin("limit set shop. partitions=1"), &["limit.version=1"]);
}

#[test]
fn team_sees_the_limits_of_its_own_topics_and_no_other_topic() {
    let secured = Secured::start(&[]);
    secured.as_admin("topic create shop.a shipping.a").ok();
    for prefix in ["sh", "shop.", "shipping."] {
        secured.as_admin(&format!("limit set {prefix} replicas=2")).ok();
    }
    let listed = secured.as_shop("limit list").ok();
    assert!(listed.contains("sh ") && listed.contains("shop.a") && !listed.contains("shipping"), "{listed}");
    assert_refused(&secured.as_shop("limit unset shipping."), &["Alter on the cluster"]);
    assert_refused(&secured.as_admin("limit set shop. retention=7"), &["needs a unit, such as 7d"]);
}

#[test]
fn limits_are_applied_exported_pruned_and_in_the_history() {
    let broker = Broker::start_ephemeral(&[]);
    let folder = harness::directory();
    let file = folder.path().join("limits.yaml");
    let apply = |text: &str, options: &str| {
        std::fs::write(&file, text).unwrap();
        run(&broker, &format!("apply -f {} {options}", file.display()))
    };
    let with = |limits: &str| format!("kind: ClusterSettings\nspec: {{limits: {{shop.: {{{limits}}}}}}}\n");
    let limits = || json(&broker, "limit list")[0]["limits"].clone();

    assert_refused(&apply(&with("size: 1"), "--yes"), &["spec.limits", "is no limit"]);
    apply(&with("partitions: 4, retention: 7d, locked: [segment.ms]"), "--owner ops").ok();
    assert_eq!(limits(), json!({"partitions": "4", "retention": "604800000", "locked": "segment.ms"}));
    let exported = run(&broker, "export").ok();
    assert!(exported.contains("shop.") && apply(&exported, "--dry-run").code == 0, "{exported}");

    apply(&with("partitions: 5"), "--owner ops --prune --yes").ok();
    assert_eq!(limits(), json!({"partitions": "5"}));
    let entry = "changed limits of prefix shop.: partitions 4 -> 5";
    eventually_blocking("the history has the change", || run(&broker, "history").ok().contains(entry));
}

#[test]
fn retry_of_a_stored_batch_succeeds_while_its_prefix_is_over_its_bytes() {
    let broker = Broker::start_ephemeral(&["--topic", "shop.a:1"]);
    let produce = |sequence| {
        let mut batch = BatchBuilder::new().producer(7, 0, sequence);
        batch.push(NewRecord { timestamp: -1, value: Some(b"v"), ..NewRecord::default() }).unwrap();
        let request = produce_request("shop.a", 0, -1, Some(batch.build()));
        let response = block_on(async { broker.peer().await.call_at(&request, 9).await.unwrap() });
        let partition = &response.responses[0].partition_responses[0];
        (ErrorCode::from_code(partition.error_code).unwrap(), partition.base_offset)
    };
    assert_eq!(produce(0), (ErrorCode::None, 0));

    run(&broker, "limit set shop. bytes=1").ok();
    broker.wait_for_line(0, "a prefix is over its limit");
    assert_eq!(
        [0, 1, 2].map(|sequence| produce(sequence).0),
        [ErrorCode::None, ErrorCode::PolicyViolation, ErrorCode::PolicyViolation]
    );
}

/// Writes one record to `shop.a` in the transaction `app`, as a client does that keeps its epoch.
async fn write_in_transaction(
    peer: &mut BrokerConn,
    producer: &InitProducerIdResponse,
    sequence: i32,
) -> ErrorCode {
    let batch = BatchBuilder::new().producer(producer.producer_id.0, producer.producer_epoch, sequence);
    let mut batch = batch.attributes(ATTRIBUTE_TRANSACTIONAL);
    batch.push(NewRecord { timestamp: -1, value: Some(b"v"), ..NewRecord::default() }).unwrap();
    let request = produce_request("shop.a", 0, -1, Some(batch.build()));
    let response =
        peer.call_at(&request.with_transactional_id(Some(TransactionalId("app".into()))), 11).await;
    ErrorCode::from_code(response.unwrap().responses[0].partition_responses[0].error_code).unwrap()
}

async fn abort_and_begin_again(peer: &mut BrokerConn, producer: &InitProducerIdResponse) {
    let end = EndTxnRequest::default()
        .with_transactional_id(TransactionalId("app".into()))
        .with_producer_id(producer.producer_id)
        .with_producer_epoch(producer.producer_epoch);
    assert_eq!(peer.call_at(&end, 3).await.unwrap().error_code, 0);

    let topic = AddPartitionsToTxnTopic::default().with_name(named("shop.a")).with_partitions(vec![0]);
    let add = AddPartitionsToTxnRequest::default()
        .with_v3_and_below_transactional_id(end.transactional_id)
        .with_v3_and_below_producer_id(producer.producer_id)
        .with_v3_and_below_producer_epoch(producer.producer_epoch)
        .with_v3_and_below_topics(vec![topic]);
    eventually("the next transaction begins", async || {
        let topics = peer.call_at(&add, 3).await.unwrap().results_by_topic_v3_and_below;
        topics[0].results_by_partition[0].partition_error_code == 0
    })
    .await;
}

#[test]
fn transaction_after_a_refusal_may_skip_the_sequences_of_the_refused_batches() {
    let broker = Broker::start_ephemeral(&["--topic", "shop.a:1"]);
    block_on(async {
        let mut peer = broker.peer().await;
        let producer = begin_transaction(&mut peer, "shop.a", "app", LONG_MS).await;
        run(&broker, "limit set shop. bytes=1").ok();
        broker.wait_for_line(0, "a prefix is over its limit");
        assert_eq!(write_in_transaction(&mut peer, &producer, 1).await, ErrorCode::PolicyViolation);
        run(&broker, "limit set shop. bytes=1GiB").ok();
        broker.wait_for_line(0, "a prefix is within its limit again");

        // Within the transaction, a gap would let it commit without the refused batch.
        assert_eq!(write_in_transaction(&mut peer, &producer, 2).await, ErrorCode::OutOfOrderSequenceNumber);
        abort_and_begin_again(&mut peer, &producer).await;
        assert_eq!(write_in_transaction(&mut peer, &producer, 3).await, ErrorCode::None);
    });
}

#[test]
fn trim_of_most_records_makes_room_although_segments_may_be_larger_than_the_limit() {
    let broker = Broker::start_ephemeral(&["--topic", "shop.a:1"]);
    run(&broker, "limit set shop. bytes=100000").ok();
    let produce = |bytes| broker.run_with(&["topic", "produce", "shop.a"], &"x".repeat(bytes));
    produce(90_000).ok();
    eventually_blocking("it is measured", || {
        run(&broker, "cluster health").ok().contains("will refuse writes")
    });
    produce(20_000).ok();
    broker.wait_for_line(0, "a prefix is over its limit");

    run(&broker, "topic trim shop.a --before -1 --yes").ok();
    eventually_blocking("the prefix has room", || produce(1).code == 0);
}

#[test]
fn undelete_that_would_fill_the_prefix_is_refused() {
    let broker = Broker::start_dev(&["--set", "delete.undo.ms=1h", "--topic", "shop.a", "--topic", "shop.b"]);
    let produce = |topic| broker.run_with(&["topic", "produce", topic], &"x".repeat(60_000)).ok();
    produce("shop.a");
    produce("shop.b");
    run(&broker, "topic delete shop.b --yes").ok();
    run(&broker, "limit set shop. bytes=100000").ok();

    assert_violates(&broker, "topic undelete shop.b", &["bytes=97.7 KiB"]);
    run(&broker, "limit set shop. bytes=1GiB").ok();
    run(&broker, "topic undelete shop.b").ok();
}

#[test]
fn apply_loosens_limits_before_it_changes_topics_and_tightens_them_afterwards() {
    let broker = Broker::start_ephemeral(&[]);
    let folder = harness::directory();
    let file = folder.path().join("shop.yaml");
    let apply = |limits: &str, partitions: usize, options: &str| {
        let text = format!(
            "kind: ClusterSettings\nspec: {{limits: {{shop.: {{{limits}}}}}}}\n---\nkind: KafkaTopic\n\
             metadata: {{name: shop.a}}\n\
             spec: {{partitions: {partitions}, config: {{retention.ms: {partitions}000}}}}\n"
        );
        std::fs::write(&file, text).unwrap();
        run(&broker, &format!("apply -f {} {options}", file.display()))
    };

    apply("partitions: 2, retention: 1s", 2, "--yes").ok();
    assert_eq!(apply("partitions: 4, retention: 4s", 4, "--dry-run").code, 3);
    apply("partitions: 4, retention: 4s", 4, "--yes").ok();
    assert_eq!(json(&broker, "limit list")[0]["partitions"], 4);
    assert_ne!(apply("partitions: 5, retention: 9s", 6, "--yes").code, 0);
}
