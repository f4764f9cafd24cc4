//! The dead-letter topic of a share group.

use harness::client::share_member::{ACCEPT, REJECT, RELEASE, configure, lags};
use harness::client::{BROKER, TOPIC, alter_config, connect, fetch, now_ms, produce, text};
use harness::eventually;
use ketcd::client::BrokerConn;
use ketcd::client::messages::{DeleteGroupsRequest, GroupId};
use ketcd::protocol::error::ErrorCode;
use ketcd::protocol::records::batch::{self, BATCH_HEADER_BYTES};
use ketcd::protocol::records::compression::Codec;
use ketcd::protocol::records::{self, BatchBuilder, NewRecord};

use crate::broker::delete_records::delete;
use crate::broker::fixture::{OwnBroker, create_topic, shared};
use crate::broker::problems;
use crate::broker::share::{member, queue};

const ENABLE: &str = "errors.deadletterqueue.group.enable";
const NAME: &str = "errors.deadletterqueue.topic.name";

/// Lets a group copy its failed records to `dlq.GROUP`, and returns that name.
async fn use_dead_letters(address: &str, group: &str) -> String {
    let topic = format!("dlq.{group}");
    for (key, value) in [(NAME, topic.as_str()), ("errors.deadletterqueue.copy.record.enable", "true")] {
        assert_eq!(configure(address, group, key, value).await, ErrorCode::None);
    }
    topic
}

/// Waits until the group has no lag. Returns key, value and headers of each dead letter, as text.
async fn letters(peer: &mut BrokerConn, group: &str) -> Vec<String> {
    eventually("all records are finished", async || lags(peer, group).await[0].1 == 0).await;
    let text =
        |bytes: Option<&[u8]>| bytes.map_or("-".into(), |bytes| String::from_utf8_lossy(bytes).into_owned());
    let fetched = fetch(peer, &format!("dlq.{group}"), 0, 0).await.records.unwrap_or_default();
    let mut letters = Vec::new();
    for (header, bytes) in batch::split(&fetched).map(Result::unwrap) {
        for record in records::walk(&bytes[BATCH_HEADER_BYTES..], header.record_count).map(Result::unwrap) {
            let headers = record.headers().map(|it| format!("{}={}", text(Some(it.key)), text(it.value)));
            letters.push(
                [text(record.key), text(record.value)]
                    .into_iter()
                    .chain(headers)
                    .collect::<Vec<_>>()
                    .join(" "),
            );
        }
    }
    letters
}

fn letter(content: &str, name: &str, offset: i64, deliveries: i16, message: &str) -> String {
    format!(
        "{content} __dlq.errors.topic={name} __dlq.errors.partition=0 __dlq.errors.offset={offset} \
         __dlq.errors.group={name} __dlq.errors.delivery.count={deliveries} __dlq.errors.message=Offset \
         {message}."
    )
}

#[tokio::test]
async fn rejected_and_exhausted_records_get_kafkas_headers_and_a_large_one_loses_its_value() {
    let (mut peer, name) = queue(shared(), &["accepted"]).await;
    let topic = use_dead_letters(shared(), &name).await;
    create_topic(&mut peer, &topic, 1, &[(ENABLE, "true"), ("max.message.bytes", "1000")]).await;
    configure(shared(), &name, "share.delivery.count.limit", "2").await;
    let mut batch = BatchBuilder::new().codec(Codec::Gzip, None);
    let large = "x".repeat(1_000);
    for value in ["rejected", &large, "released", "rejected at last"] {
        let record =
            NewRecord { timestamp: now_ms(), key: Some(b"k"), value: Some(value.as_bytes()), headers: &[] };
        batch.push(record).unwrap();
    }
    assert_eq!(produce(&mut peer, &name, 0, batch.build()).await.error_code, 0);
    let mut member = member(shared(), &name, "m").await;
    assert_eq!(member.fetch().await, [(0..5, 1)]);
    for (offsets, kind) in [(0..1, ACCEPT), (1..3, REJECT), (3..5, RELEASE)] {
        assert_eq!(member.acknowledge(offsets, kind).await, ErrorCode::None);
    }
    for (offset, kind) in [(3, RELEASE), (4, REJECT)] {
        assert_eq!(member.fetch().await, [(offset..offset + 1, 2)]);
        member.acknowledge(offset..offset + 1, kind).await;
    }
    let expected = [
        letter("k rejected", &name, 1, 1, "rejected by client"),
        letter("k -", &name, 2, 1, "rejected by client"),
        letter("k released", &name, 3, 2, "delivery count exceeded the threshold"),
        letter("k rejected at last", &name, 4, 2, "rejected by client"),
    ];
    assert_eq!(letters(&mut peer, &name).await, expected);
}

#[tokio::test]
async fn record_waits_without_a_member_through_restart_and_deletion_for_a_topic_that_allows_dead_letters() {
    let data = harness::directory();
    let broker = OwnBroker::start(data.path(), &[]).await;
    let (mut peer, name) = queue(&broker.address, &["deleted", "kept", "accepted"]).await;
    let topic = use_dead_letters(&broker.address, &name).await;
    create_topic(&mut peer, &topic, 1, &[]).await;
    let mut before = member(&broker.address, &name, "m").await;
    before.fetch().await;
    assert_eq!(
        [before.acknowledge(0..2, REJECT).await, before.acknowledge(2..3, ACCEPT).await],
        [ErrorCode::None; 2]
    );
    before.close().await;
    problems::until(&mut peer, &[("dead_letters_not_written", 1)]).await;
    assert!(
        broker.node().broker().reports.problems()[0].text.contains(&format!("--topic {topic} {ENABLE}=true"))
    );
    assert_eq!(lags(&mut peer, &name).await, [(0, 2)]);
    delete(&mut peer, &name, 0, 1).await;
    broker.stop().await;

    let broker = OwnBroker::start(data.path(), &[]).await;
    alter_config(&broker.address, (TOPIC, &topic), ENABLE, Some("true")).await.unwrap();
    let expected = [("- -", 0), ("key kept", 1)]
        .map(|(content, offset)| letter(content, &name, offset, 1, "rejected by client"));
    assert_eq!(letters(&mut connect(&broker.address).await, &name).await, expected);
    broker.stop().await;
}

#[tokio::test]
async fn topic_is_created_if_the_settings_of_the_brokers_allow_its_name_and_gets_only_headers_by_default() {
    let data = harness::directory();
    let prefix = "errors.deadletterqueue.topic.name.prefix";
    let keys = ["errors.deadletterqueue.auto.create.topics.enable=true", &format!("{prefix}=failed.")];
    let broker = OwnBroker::start(data.path(), &keys).await;
    let (mut peer, name) = queue(&broker.address, &["a"]).await;
    for wrong in ["__consumer_offsets", "no topic"] {
        assert_eq!(configure(&broker.address, &name, NAME, wrong).await, ErrorCode::InvalidConfig);
    }
    configure(&broker.address, &name, NAME, &format!("dlq.{name}")).await;
    let mut member = member(&broker.address, &name, "m").await;
    member.fetch().await;
    member.acknowledge(0..1, REJECT).await;
    problems::until(&mut peer, &[("dead_letters_not_written", 1)]).await;
    alter_config(&broker.address, (BROKER, ""), prefix, Some("")).await.unwrap();
    assert_eq!(letters(&mut peer, &name).await, [letter("- -", &name, 0, 1, "rejected by client")]);
    problems::until(&mut peer, &[]).await;
    broker.stop().await;
}

#[tokio::test]
async fn waiting_record_is_given_up_when_its_group_has_no_dead_letter_topic_any_more() {
    let data = harness::directory();
    let broker = harness::Broker::dev(data.path(), &[]).started();
    let address = broker.bootstrap();
    let (mut peer, name) = queue(&address, &["a"]).await;
    use_dead_letters(&address, &name).await;
    let mut member = member(&address, &name, "m").await;
    member.fetch().await;
    member.acknowledge(0..1, REJECT).await;
    broker.wait_for_line(0, "it does not exist");
    let lower = ["cluster", "features", "share.version=1"];
    assert!(broker.run(&lower).stderr.contains("has a dead-letter topic"));
    broker.run(&["config", "unset", "--group", &name, NAME]).ok();
    assert_eq!(letters(&mut peer, &name).await, [""; 0]);
    broker.wait_for_line(0, "are given up");
    assert_eq!(broker.metric("ketcd_share_records_given_up_total"), 1.0);
    broker.run(&lower).ok();
    assert_eq!(configure(&address, &name, NAME, "dlq.again").await, ErrorCode::InvalidConfig);
}

#[tokio::test]
async fn lock_of_the_last_delivery_expires_without_a_request() {
    let data = harness::directory();
    let keys = ["group.share.min.record.lock.duration.ms=1000", "group.share.record.lock.duration.ms=1000"];
    let broker = OwnBroker::start(data.path(), &keys).await;
    let (mut peer, name) = queue(&broker.address, &["a"]).await;
    let topic = use_dead_letters(&broker.address, &name).await;
    create_topic(&mut peer, &topic, 1, &[(ENABLE, "true")]).await;
    configure(&broker.address, &name, "share.delivery.count.limit", "2").await;
    let mut hanging = member(&broker.address, &name, "m").await;
    assert_eq!([hanging.fetch().await, hanging.wait().await], [[(0..1, 1)], [(0..1, 2)]]);
    let expected = letter("key a", &name, 0, 2, "delivery count exceeded the threshold");
    assert_eq!(letters(&mut peer, &name).await, [expected]);
    broker.stop().await;
}

#[tokio::test]
async fn records_of_a_deleted_group_do_not_wait_for_its_dead_letter_topic() {
    let data = harness::directory();
    let broker = OwnBroker::start(data.path(), &[]).await;
    let (mut peer, name) = queue(&broker.address, &["a"]).await;
    use_dead_letters(&broker.address, &name).await;
    let mut member = member(&broker.address, &name, "m").await;
    member.fetch().await;
    member.acknowledge(0..1, REJECT).await;
    member.close().await;
    problems::until(&mut peer, &[("dead_letters_not_written", 1)]).await;
    let request = DeleteGroupsRequest::default().with_groups_names(vec![GroupId(text(&name))]);
    assert_eq!(peer.call(&request).await.unwrap().results[0].error_code, 0);
    problems::until(&mut peer, &[]).await;
    broker.stop().await;
}
