//! Only the source adds records to a mirror (rule M1).

use harness::client::share_member::{REJECT, configure};
use harness::client::{batch, connect, named, now_ms, produce, produce_values, text};
use harness::eventually;
use ketcd::client::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use ketcd::client::messages::{
    AddPartitionsToTxnRequest, DescribeTransactionsRequest, EndTxnRequest, TransactionalId,
};
use ketcd::protocol::messages::transactions::{Partitions, TxnMarker, WriteTxnMarkers};

use super::*;
use crate::broker::delete_records::delete;
use crate::broker::fixture::{LONG_MS, OwnBroker, fresh_name, peer, topic};
use crate::broker::problems;
use crate::broker::share::{member, queue};

async fn abort(peer: &mut BrokerConn, topic: &Topic, producer: i64) -> ErrorCode {
    let mut partitions = Partitions::default();
    partitions.insert(&topic.name.as_str().into(), 0);
    let marker = TxnMarker {
        producer: Producer { id: ProducerId(producer), epoch: ProducerEpoch(0) },
        commits: false,
        partitions,
        coordinator_epoch: 9,
        ..TxnMarker::default()
    };
    let response = peer.call_at(&WriteTxnMarkers { markers: vec![marker] }, 1).await.unwrap();
    response.markers[0].1[0].1[0].error
}

#[tokio::test]
async fn producer_is_refused_with_the_remedy_until_the_promotion() {
    let mut peer = peer().await;
    let topic = mirror(&mut peer, &[("retention.ms", "-1")]).await;
    copy(&mut peer, &topic, &[record(0, "copied")], 0).await;

    let refused = produce(&mut peer, &topic.name, 0, batch(&["early"])).await;
    assert_eq!(code(refused.error_code), ErrorCode::PolicyViolation);
    let message = refused.error_message.unwrap();
    let remedy = format!("`ketcd mirror promote {}`", topic.name);
    assert!(message.contains("read-only mirror") && message.contains(&remedy), "{message}");

    promote(&mut peer, &topic).await;
    produce_values(&mut peer, &topic.name, 0, &["own"]).await;
    let late = try_copy(&mut peer, &topic, &[record(2, "late")]).await;
    assert_eq!(code(late.error_code), ErrorCode::PolicyViolation);
    assert_eq!(read(&mut peer, &topic, 0).await, ["0=copied", "1=own"]);
}

#[tokio::test]
async fn records_are_deleted_only_after_the_promotion() {
    let mut peer = peer().await;
    let topic = mirror(&mut peer, &[("retention.ms", "-1")]).await;
    copy(&mut peer, &topic, &[record(0, "a"), record(1, "b")], 0).await;

    assert_eq!(code(delete(&mut peer, &topic.name, 0, 1).await.0), ErrorCode::PolicyViolation);
    assert_eq!(start_of(&mut peer, &topic).await, 0);

    promote(&mut peer, &topic).await;
    assert_eq!(delete(&mut peer, &topic.name, 0, 1).await, (0, 1));
}

#[tokio::test]
async fn transaction_that_has_added_a_mirror_is_aborted_without_a_marker_there() {
    let mut peer = peer().await;
    let ordinary = topic(&mut peer, "beside-mirror").await;
    let topic = mirror(&mut peer, &[]).await;
    let name = fresh_name("adds-mirror");
    let id = TransactionalId(text(&name));
    let producer = harness::client::begin_transaction(&mut peer, &ordinary.name, &name, LONG_MS).await;

    let added = AddPartitionsToTxnTopic::default().with_name(named(&topic.name)).with_partitions(vec![0]);
    let add = AddPartitionsToTxnRequest::default()
        .with_v3_and_below_transactional_id(id.clone())
        .with_v3_and_below_producer_id(producer.producer_id)
        .with_v3_and_below_producer_epoch(producer.producer_epoch)
        .with_v3_and_below_topics(vec![added]);
    let added = peer.call_at(&add, 3).await.unwrap().results_by_topic_v3_and_below;
    assert_eq!(added[0].results_by_partition[0].partition_error_code, 0);

    let builder = BatchBuilder::new().producer(producer.producer_id.0, producer.producer_epoch, 0);
    let records = build(builder.attributes(ATTRIBUTE_TRANSACTIONAL), &[(now_ms(), "refused")]);
    let request = produce_request(&topic.name, 0, -1, Some(records)).with_transactional_id(Some(id.clone()));
    let response = peer.call_at(&request, 11).await.unwrap();
    assert_eq!(code(response.responses[0].partition_responses[0].error_code), ErrorCode::PolicyViolation);

    let end = EndTxnRequest::default()
        .with_transactional_id(id.clone())
        .with_producer_id(producer.producer_id)
        .with_producer_epoch(producer.producer_epoch);
    assert_eq!(peer.call_at(&end, 3).await.unwrap().error_code, 0);
    let describe = DescribeTransactionsRequest::default().with_transactional_ids(vec![id]);
    eventually("the transaction is complete", async || {
        let described = peer.call_at(&describe, 0).await.unwrap().transaction_states;
        described[0].transaction_state.as_str() == "CompleteAbort"
    })
    .await;
    assert_eq!([end_of(&mut peer, &ordinary).await, end_of(&mut peer, &topic).await], [2, 0]);
}

#[tokio::test]
async fn transaction_of_the_source_can_be_aborted_only_after_the_promotion() {
    let mut peer = peer().await;
    let topic = mirror(&mut peer, &[("retention.ms", "-1")]).await;
    copy(&mut peer, &topic, &[in_transaction(0, COPIED_PRODUCER, "open")], 0).await;

    assert_eq!(abort(&mut peer, &topic, COPIED_PRODUCER).await, ErrorCode::PolicyViolation);
    assert_eq!(transactions(&mut peer, &topic).await, (0, vec![]));

    promote(&mut peer, &topic).await;
    assert_eq!(abort(&mut peer, &topic, COPIED_PRODUCER).await, ErrorCode::None);
    assert_eq!(transactions(&mut peer, &topic).await, (2, vec![(COPIED_PRODUCER, 0)]));
}

#[tokio::test]
async fn dead_letters_wait_while_their_topic_is_a_mirror() {
    let data = harness::directory();
    let broker = OwnBroker::start(data.path(), &["errors.deadletterqueue.topic.name.prefix=mirror"]).await;
    let mut peer = connect(&broker.address).await;
    let topic = mirror(&mut peer, &[("errors.deadletterqueue.group.enable", "true")]).await;
    let (_, group) = queue(&broker.address, &["rejected"]).await;
    configure(&broker.address, &group, "errors.deadletterqueue.topic.name", &topic.name).await;

    let mut member = member(&broker.address, &group, "m").await;
    member.fetch().await;
    assert_eq!(member.acknowledge(0..1, REJECT).await, ErrorCode::None);
    problems::until(&mut peer, &[("dead_letters_not_written", 1)]).await;
    assert!(broker.node().broker().reports.problems()[0].text.contains("read-only mirror"));
    assert_eq!(end_of(&mut peer, &topic).await, 0);

    promote(&mut peer, &topic).await;
    eventually("the dead letter is written", async || end_of(&mut peer, &topic).await == 1).await;
    broker.stop().await;
}
