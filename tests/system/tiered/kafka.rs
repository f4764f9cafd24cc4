//! The same questions to ketcd and to Apache Kafka with its store in a folder.

use harness::client::{create_topic, now_ms, try_create_topic};
use harness::{Broker, Java, Weight, block_on, eventually, skip};
use ketcd::protocol::error::ErrorCode;

use super::fixture::{KEEP_LOCAL, run, topic_settings};
use super::partition::{END, FIRST_UNCOPIED, LAST_COPIED, LOCAL_START, MAX_TIMESTAMP, Partition, START};

async fn create(address: &str, topic: &str) -> Partition {
    create_topic(address, topic, 1, &topic_settings(&[KEEP_LOCAL])).await;
    Partition { brokers: vec![address.to_owned()], topic: topic.to_owned(), index: 0 }
}

/// Waits for these answers to ListOffsets -1 to -6.
async fn until_offsets(partition: &Partition, wanted: [i64; 6]) {
    eventually(&format!("the offsets are {wanted:?}"), async || {
        let mut offsets = Vec::new();
        for timestamp in [END, START, MAX_TIMESTAMP, LOCAL_START, LAST_COPIED, FIRST_UNCOPIED] {
            offsets.push(partition.offset(timestamp).await);
        }
        (offsets == wanted).then_some(()).ok_or(format!("{offsets:?}"))
    })
    .await;
}

/// `newest_after_eviction` is the answer to ListOffsets -3 when the record with the largest timestamp, at
/// offset 2, has left the disk.
async fn assert_offsets(address: &str, newest_after_eviction: i64) {
    let partition = create(address, "offsets").await;
    let first_ms = now_ms();
    let time = |offset| first_ms + if offset == 2 { 100 } else { offset };
    until_offsets(&partition, [0, 0, -1, 0, -1, -1]).await;
    partition.write_at(0..7, time).await;
    until_offsets(&partition, [7, 0, 2, 0, 5, 6]).await;
    partition.configure(&[("local.retention.bytes", "1")]).await;
    until_offsets(&partition, [7, 0, newest_after_eviction, 6, 5, 6]).await;
    assert_eq!(partition.offset(time(1)).await, 1);
    partition.write_at(7..8, time).await;
    assert_eq!(partition.trim(3).await, Ok(3));
    until_offsets(&partition, [8, 3, 7, 6, 5, 6]).await;
    partition.disable_tiering().await;
    until_offsets(&partition, [8, 6, 7, 6, -1, -1]).await;
}

async fn assert_invalid_settings(address: &str) {
    const NO_COPY: (&str, &str) = ("remote.log.copy.disable", "true");
    let invalid: [&[(&str, &str)]; 8] = [
        &[("cleanup.policy", "compact")],
        &[("cleanup.policy", "compact,delete")],
        &[("retention.ms", "1000"), ("local.retention.ms", "1001")],
        &[("retention.ms", "1000"), ("local.retention.ms", "-1")],
        &[("retention.bytes", "1000"), ("local.retention.bytes", "1001")],
        &[("retention.bytes", "1000"), ("local.retention.bytes", "-1")],
        &[NO_COPY, ("retention.ms", "1000"), ("local.retention.ms", "999")],
        &[NO_COPY, ("retention.bytes", "1000"), ("local.retention.bytes", "999")],
    ];
    let partition = create(address, "settings").await;
    for settings in invalid {
        let all = topic_settings(&[&[KEEP_LOCAL], settings].concat());
        let (created, _) = try_create_topic(address, "refused", 1, &all).await.unwrap();
        let altered = partition.try_configure(settings).await;
        assert_eq!([created, altered], [ErrorCode::InvalidConfig; 2], "{settings:?}");
    }
    assert_eq!(
        partition.try_configure(&[("remote.storage.enable", "false")]).await,
        ErrorCode::InvalidConfig
    );
    partition.configure(&[NO_COPY, ("retention.ms", "1000"), ("local.retention.ms", "1000")]).await;
    partition.disable_tiering().await;
}

#[test]
fn ketcd_lists_the_offsets_and_refuses_the_settings() {
    run(1, &[], async |tiered| {
        let address = &tiered.cluster.bootstraps()[0];
        assert_invalid_settings(address).await;
        assert_offsets(address, 2).await;
    });
}

#[test]
fn kafka_does_the_same_but_misses_the_largest_timestamp_in_its_store() {
    if let Some(why) = Java::Kafka.missing() {
        return skip(&why);
    }
    let _permit = Weight::Heavy.take();
    let settings = [
        "remote.log.manager.task.interval.ms=200",
        "log.retention.check.interval.ms=200",
        "log.initial.task.delay.ms=0",
    ];
    let arguments: Vec<_> = settings.into_iter().flat_map(|it| ["--set", it]).chain(["--tiered"]).collect();
    let kafka = Broker::start_kafka(&arguments);
    block_on(async {
        assert_invalid_settings(&kafka.bootstrap()).await;
        assert_offsets(&kafka.bootstrap(), 6).await;
    });
}
